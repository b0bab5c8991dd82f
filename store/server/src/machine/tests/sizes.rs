//! Size limits of the history and of transactions.

use super::properties::events;
use super::*;

fn with(change: impl FnOnce(&mut MachineOptions)) -> Driver {
    let mut options = options();
    change(&mut options);
    Driver::with(options, Defects::NONE)
}

#[test]
fn a_history_of_large_values_is_compacted_by_its_bytes() {
    let max_history_bytes = 100_000;
    let mut driver = with(|options| options.max_history_bytes = max_history_bytes);
    let value = "v".repeat(10_000);
    for round in 1..=50_u64 {
        driver.done(put("x", &value));
        assert!(driver.machine.state.keys.history_bytes() <= max_history_bytes, "round {round}");
    }
    let compacted = driver.machine.read(&Query::Revision).compacted.0;
    assert!(
        (40..45).contains(&compacted),
        "nine or so of the old values fit, not {}",
        50 - compacted
    );
    assert_eq!(driver.at(compacted, "x").unwrap().unwrap().len(), value.len());
    assert_eq!(
        driver.at(compacted - 1, "x"),
        Err(RevisionProblem::Compacted { first: Revision(compacted) })
    );
}

#[test]
fn small_appends_to_large_values_hit_the_write_limit() {
    let mut driver = with(|options| options.max_transaction_bytes = 10_000);
    for key in ["a", "b", "c"] {
        driver.done(put(key, &"v".repeat(4_000)));
    }
    assert_eq!(
        driver.append_to(&["a", "b", "c"]),
        Done::Aborted { held: true, step: 2, problem: StepProblem::WritesTooLarge }
    );
    assert_eq!(driver.value("a").unwrap().len(), 4_000, "the transaction changed nothing");
    assert_eq!(
        driver.append_to(&["a", "a", "a"]),
        Done::Aborted { held: true, step: 2, problem: StepProblem::WritesTooLarge },
        "overwritten values count too"
    );
    assert!(matches!(driver.append_to(&["a", "b"]), Done::Transaction { held: true, .. }));
}

#[test]
fn lease_expiry_is_split_into_bounded_revisions() {
    let mut driver = with(|options| options.max_transaction_bytes = 10_000);
    let lease = driver.lease(1_000);
    for number in 0..20 {
        let key = bytes(&format!("{number:02}{}", "k".repeat(1_998)));
        driver.done(Operation::Step(Step::Put { key, value: bytes(""), lease: Some(lease) }));
    }
    let before = driver.machine.revision();
    driver.advance(1_000);
    let all = RangeQuery { start: Bytes::new(), end: None, limit: 0 };
    let batch = driver.machine.changes(before.next(), &all, usize::MAX, usize::MAX).unwrap();
    let sizes: Vec<usize> = batch.revisions.iter().map(|revision| revision.changes.len()).collect();
    assert_eq!(sizes, [4, 4, 4, 4, 4], "each key counts 2064 bytes");
    assert_eq!(driver.machine.key_count(), 0);
}

#[test]
fn ranges_in_a_transaction_stop_at_the_result_limit() {
    let mut driver = with(|options| options.max_transaction_bytes = 1_000);
    for number in 0..50 {
        driver.done(put(&format!("{number:02}"), "v"));
    }
    let all = || Step::Range(RangeQuery { start: Bytes::new(), end: None, limit: 0 });
    let done =
        driver.transact(Vec::new(), vec![Step::Delete { key: bytes("01") }, all()], Vec::new());
    let Done::Transaction { results, .. } = done else { panic!("{done:?}") };
    let StepResult::Range(range) = &results[1] else { panic!("{results:?}") };
    let keys: Vec<&[u8]> = range.items.iter().take(3).map(|(key, _)| &key[..]).collect();
    assert_eq!(keys, [b"00", b"02", b"03"]);
    assert!(range.more && range.items.len() < 20, "{}", range.items.len());
    let twice = driver.transact(Vec::new(), vec![all(), all()], Vec::new());
    assert_eq!(twice, Done::Aborted { held: true, step: 1, problem: StepProblem::ResultTooLarge });
}

proptest! {
    /// The incrementally tracked size equals the recomputed one, for any events and limit.
    #[test]
    fn tracked_history_size_matches_a_recount(
        events in events(),
        max_history_bytes in 0..3_000u64,
    ) {
        let mut driver = with(|options| options.max_history_bytes = max_history_bytes);
        for event in events {
            driver.event(event);
            driver.machine.state.keys.recount();
            // As in etcd, the latest revision can always be watched.
            let keys = &driver.machine.state.keys;
            prop_assert!(
                keys.history_bytes() <= max_history_bytes
                    || keys.changed_from(Revision(0)).count() == 1
            );
        }
    }
}

#[test]
fn the_oldest_large_replies_are_forgotten_and_their_writes_are_not_repeated() {
    let mut driver =
        Driver::with(MachineOptions { max_reply_bytes: 2500, ..options() }, Defects::NONE);
    let small = driver.run(9, 1, false, put("x", &"v".repeat(1000)));
    let take = || {
        let read = Step::Get { key: bytes("x") };
        let then =
            vec![read, Step::Put { key: bytes("x"), value: bytes(&"w".repeat(1000)), lease: None }];
        Operation::Transaction(Transaction { conditions: Vec::new(), then, otherwise: Vec::new() })
    };
    let mut first = [1, 2, 3].map(|session| driver.run(session, 1, false, take()));
    driver.done(Operation::Step(Step::Delete { key: "x".into() }));
    first[0] = Outcome::Forgotten;
    assert_eq!([1, 2, 3].map(|session| driver.run(session, 1, false, take())), first);
    assert_eq!(driver.run(9, 1, false, put("x", "")), small);
    assert_eq!(driver.value("x"), None);
}

#[test]
fn a_command_compares_its_ranges_with_only_so_many_changes() {
    let mut driver =
        Driver::with(MachineOptions { max_scanned_changes: 4, ..options() }, Defects::NONE);
    let from = |start| RangeQuery { start: bytes(start), end: None, limit: 0 };
    driver.append_to(&["a", "b", "c"]);
    driver.append_to(&["a", "b", "c"]);
    let refused = Done::Revision(RevisionProblem::Compacted { first: Revision(2) });
    for (snapshot, expected) in [(Revision(1), refused), (Revision(2), Done::Committed)] {
        let commit = Commit {
            snapshot,
            isolation: Isolation::Serializable,
            reads: vec![ReadItem::Range(from("x"))],
            writes: Vec::new(),
        };
        assert_eq!(driver.done(Operation::Commit(commit)), expected);
    }
    let done = driver.transact(Vec::new(), vec![Step::DeleteRange(from("")); 3], Vec::new());
    assert_eq!(done, Done::Aborted { held: true, step: 2, problem: StepProblem::TooMuchWork });
    assert_eq!(driver.machine.key_count(), 3);
}

#[test]
fn a_lease_takes_only_so_many_keys_and_full_ones_expire_one_at_a_time() {
    let mut driver = with(|options| options.max_lease_bytes = 100);
    for [first, second] in [["a", "b"], ["c", "d"]] {
        let lease = driver.lease(10);
        let put = |key| {
            Operation::Step(Step::Put { key: bytes(key), value: bytes(""), lease: Some(lease) })
        };
        for key in [first, second, first] {
            assert_eq!(driver.done(put(key)), step(StepResult::Put));
        }
        for more in [put("e"), Operation::AcquireLock { name: bytes("e"), lease }] {
            assert_eq!(driver.done(more), step(StepResult::Problem(StepProblem::LeaseFull)));
        }
    }
    for left in [2, 0] {
        driver.advance(10);
        assert_eq!(driver.machine.key_count(), left);
    }
    assert_eq!(driver.machine.data_bytes(), 0);
}

#[test]
fn large_values_are_not_moved_by_a_deletion_nor_compared_without_end() {
    let mut driver = with(|options| options.max_examined_bytes = 200_000);
    driver.done(put("x", &"v".repeat(100_000)));
    driver.restart();
    let condition = Condition::Key {
        key: bytes("x"),
        relation: Relation::Greater,
        operand: Operand::Value(bytes("a")),
    };
    let mut delete = |count| {
        driver.transact(
            vec![condition.clone(); count],
            vec![Step::Delete { key: bytes("x") }],
            Vec::new(),
        )
    };
    assert!(matches!(delete(3), Done::Aborted { problem: StepProblem::TooMuchWork, .. }));
    assert!(matches!(delete(2), Done::Transaction { held: true, .. }));
    assert!(driver.machine.unsaved_bytes() < 10_000);
}
