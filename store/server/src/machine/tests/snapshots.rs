//! Snapshot round trips and invalid snapshots.

use super::properties::events;
use super::*;

fn written(machine: &Machine) -> Vec<u8> {
    let mut bytes = Vec::new();
    machine.snapshot().write_to(&mut bytes).unwrap();
    bytes
}

fn restored(bytes: &[u8], applied: LogIndex) -> std::io::Result<Machine> {
    Machine::restore(&mut &bytes[..], applied, options(), Defects::NONE)
}

#[test]
fn restored_machine_deduplicates_retries_and_continues_with_the_same_digests() {
    let mut original = Driver::new(8, Defects::NONE);
    original.run(1, 1, false, put("x", "0"));
    original.entry(Payload::Noop);
    let first = original.run(2, 1, false, cas("x", Some("0"), "1"));
    let frozen = original.machine.snapshot();
    let applied = original.machine.applied();
    original.run(3, 1, false, put("x", "later"));
    let mut bytes = Vec::new();
    frozen.write_to(&mut bytes).unwrap();

    let mut copy = Driver { machine: restored(&bytes, frozen.applied()).unwrap(), time_ms: 0, sequence: 0 };
    assert_eq!((copy.machine.applied(), copy.value("x")), (applied, Some(&b"1"[..])));
    assert_eq!(copy.run(3, 1, false, put("x", "later")), done_at(applied.0 + 1, 4, step(StepResult::Put)));
    for driver in [&mut original, &mut copy] {
        assert_eq!(driver.run(2, 1, false, cas("x", Some("0"), "1")), first, "a retry is recognised");
    }
    let last = original.machine.applied();
    assert_eq!(copy.machine.digest(last), original.machine.digest(last));
    assert!(copy.machine.digest(last).is_some());
    assert_eq!(written(&copy.machine), written(&original.machine), "equal states have equal snapshots");
}

#[test]
fn with_dedup_lost_in_snapshot_a_retry_is_applied_again() {
    let mut original = Driver::new(8, Defects::NONE);
    original.run(1, 1, false, Operation::Step(Step::Increment { key: bytes("n"), by: 1 }));
    let bytes = written(&original.machine);
    for (defects, expected) in
        [(Defects::NONE, &b"1"[..]), (Defects::NONE.with(Defect::DedupLostInSnapshot), b"2")]
    {
        let machine = Machine::restore(&mut &bytes[..], LogIndex(1), options(), defects).unwrap();
        let mut copy = Driver { machine, time_ms: 0, sequence: 0 };
        copy.run(1, 1, false, Operation::Step(Step::Increment { key: super::bytes("n"), by: 1 }));
        assert_eq!(copy.value("n"), Some(expected));
    }
}

#[test]
fn truncated_or_misframed_snapshot_is_refused() {
    let mut driver = Driver::new(8, Defects::NONE);
    driver.run(1, 1, false, put("x", "0"));
    let bytes = written(&driver.machine);
    for length in 0..bytes.len() {
        assert!(restored(&bytes[..length], LogIndex(1)).is_err(), "{length} of {} bytes", bytes.len());
    }
    let longer = [&bytes[..], &[0]].concat();
    assert!(restored(&longer, LogIndex(1)).unwrap_err().to_string().contains("trailing data"));
    let huge = [0xff; 8];
    assert!(restored(&huge, LogIndex(1)).unwrap_err().to_string().contains("claims to have"));
    assert!(restored(&bytes, LogIndex(1)).is_ok());
}

proptest! {
    /// For any events before and after the snapshot, the restored machine has the same state, outcomes, digests and
    /// snapshot bytes as the original.
    #[test]
    fn restored_machine_is_indistinguishable_from_the_original(before in events(), after in events()) {
        let mut original = Driver::new(8, Defects::NONE);
        for event in before {
            original.event(event);
        }
        let frozen = original.machine.snapshot();
        let bytes = written(&original.machine);
        let mut copy = Driver {
            machine: restored(&bytes, original.machine.applied()).unwrap(),
            time_ms: original.time_ms,
            sequence: original.sequence,
        };
        prop_assert_eq!(&copy.machine.state, &original.machine.state);
        for event in after {
            prop_assert_eq!(copy.event(event.clone()), original.event(event));
        }
        prop_assert_eq!(&copy.machine.state, &original.machine.state);
        let last = original.machine.applied();
        prop_assert_eq!(copy.machine.digest(last), original.machine.digest(last));
        prop_assert_eq!(written(&copy.machine), written(&original.machine));
        let mut again = Vec::new();
        frozen.write_to(&mut again).unwrap();
        prop_assert_eq!(again, bytes, "the snapshot is immutable");
    }
}
