//! Restarts from checkpoints.

use super::properties::{Event, events};
use super::*;
use crate::percolator::{Timestamp, shard};
use crate::snapshots::tests::stream;

#[test]
fn only_with_dedup_lost_in_snapshot_is_a_retry_applied_again() {
    for (defects, expected) in
        [(Defects::NONE, "1"), (Defects::NONE.with(Defect::DedupLostInSnapshot), "2")]
    {
        let mut driver = Driver::new(8, defects);
        for _ in 0..2 {
            driver.run(1, 1, false, Operation::Step(Step::Increment { key: bytes("n"), by: 1 }));
            driver.restart();
        }
        assert_eq!(driver.value("n"), Some(bytes(expected)));
    }
}

#[test]
fn all_parts_of_a_shard_survive_a_restart() {
    use shard::Command::*;
    let mut driver = Driver::new(8, Defects::NONE);
    let txn = Timestamp(2);
    let writes = ["a", "b", "c"].map(|key| (bytes(key), Some(bytes("1")))).to_vec();
    for command in [
        Prewrite { txn, snapshot: Timestamp(1), primary: bytes("a"), writes },
        Commit { txn, at: Timestamp(3), keys: vec![bytes("a")] },
        Rollback { txn, keys: vec![bytes("b")] },
        RaiseSafePoint(Timestamp(4)),
        Collect(Timestamp(4)),
    ] {
        let before = driver.machine.state.shard.clone();
        driver.done(Operation::Shard(command));
        let after = driver.machine.state.shard.clone();
        driver.restart();
        assert!(driver.machine.state.shard == after && after != before);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn a_restarted_machine_is_indistinguishable_from_one_without_a_disk(
        before in events(),
        after in events(),
    ) {
        let mut original = Driver::new(8, Defects::NONE);
        let mut copy = Driver::new(8, Defects::NONE);
        for events in [before, after] {
            let frozen = copy.machine.clone();
            let bytes = stream(&copy.machine);
            for event in events {
                let expected = if matches!(event, Event::Checkpoint) {
                    None
                } else {
                    original.event(event.clone())
                };
                prop_assert_eq!(copy.event(event), expected);
            }
            copy.restart();
            prop_assert_eq!(&copy.machine.state, &original.machine.state);
            prop_assert_eq!(
                stream(&copy.machine),
                stream(&original.machine),
                "equal digests and rows"
            );
            prop_assert_eq!(stream(&frozen), bytes, "a copy is immutable");
        }
    }
}
