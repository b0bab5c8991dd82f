//! Examples of the operations, and cases that the random tests in `properties` do not reach. The
//! examples are not exhaustive, because the random tests already cover all steps, conditions and
//! conflicts.

use super::*;

fn compare(key: &str, relation: Relation, operand: Operand) -> Condition {
    Condition::Key { key: bytes(key), relation, operand }
}

fn get(key: &str) -> Step {
    Step::Get { key: bytes(key) }
}

fn put_step(key: &str, value: &str) -> Step {
    Step::Put { key: bytes(key), value: bytes(value), lease: None }
}

fn increment(key: &str, by: i64) -> Step {
    Step::Increment { key: bytes(key), by }
}

fn append(key: &str, suffix: &str) -> Step {
    Step::Append { key: bytes(key), suffix: bytes(suffix) }
}

fn all(start: &str) -> RangeQuery {
    RangeQuery { start: bytes(start), end: None, limit: 0 }
}

fn values(results: &[StepResult]) -> Vec<Option<Bytes>> {
    let value = |result: &StepResult| match result {
        StepResult::Value(record) => record.as_ref().map(|record| record.value.clone()),
        other => panic!("{other:?}"),
    };
    results.iter().map(value).collect()
}

#[test]
fn every_revision_can_be_read_until_it_is_compacted() {
    let mut driver = Driver::new(8, Defects::NONE);
    driver.done(put("a", "1")); // Revision 2.
    driver.done(put("b", "1"));
    driver.done(put("a", "2"));
    driver.done(Operation::Step(Step::Delete { key: "b".into() }));
    driver.done(put("b", "3")); // Revision 6.
    let history = |driver: &Driver| (1..=6).map(|at| driver.at(at, "b")).collect::<Vec<_>>();
    let some = |text| Ok(Some(bytes(text)));
    assert_eq!(history(&driver), [Ok(None), Ok(None), some("1"), some("1"), Ok(None), some("3")]);
    assert_eq!(driver.at(3, "a"), some("1"));
    assert_eq!(driver.at(7, "a"), Err(RevisionProblem::Future { current: Revision(6) }));

    let compact = |revision| Operation::Compact { revision: Revision(revision) };
    assert_eq!(
        driver.done(compact(7)),
        Done::Revision(RevisionProblem::Future { current: Revision(6) })
    );
    assert_eq!(driver.done(compact(5)), Done::Compacted { first: Revision(5) });
    assert_eq!(
        driver.done(compact(3)),
        Done::Revision(RevisionProblem::Compacted { first: Revision(5) }),
        "the compaction point never moves back"
    );
    let gone = Err(RevisionProblem::Compacted { first: Revision(5) });
    assert_eq!(history(&driver)[2..], [gone.clone(), gone.clone(), Ok(None), some("3")]);
    assert_eq!(driver.at(5, "a"), some("2"));
    let watch = |from| {
        driver.machine.changes(Revision(from), &all(""), 10, 1000).map(|batch| batch.through)
    };
    assert_eq!(watch(4), Err(Revision(5)));
    assert_eq!(watch(5), Ok(Revision(6)), "the changes at the compaction point stay");
    driver.done(compact(6));
    assert_eq!(driver.machine.state.keys.past_len(), 0, "unreadable versions are freed");
}

#[test]
fn old_revisions_are_compacted_automatically() {
    let mut driver =
        Driver::with(MachineOptions { retained_revisions: 10, ..options() }, Defects::NONE);
    for number in 0..1000 {
        driver.done(put("x", &number.to_string()));
        assert!(driver.machine.state.keys.past_len() <= 11);
    }
    assert_eq!(driver.at(990, "x"), Err(RevisionProblem::Compacted { first: Revision(991) }));
    assert_eq!(driver.at(991, "x"), Ok(Some(bytes("989"))));
}

#[test]
fn transaction_runs_one_branch_and_its_steps_see_each_other() {
    let mut driver = Driver::new(8, Defects::NONE);
    driver.done(put("x", "1"));
    let conditions = vec![compare("x", Relation::Equal, Operand::Value(bytes("1")))];
    let then =
        vec![get("x"), put_step("x", "2"), append("x", "!"), get("x"), increment("n", 3), get("n")];
    let done = driver.transact(conditions.clone(), then.clone(), vec![get("x")]);
    let Done::Transaction { held: true, results } = done else { panic!("{done:?}") };
    assert_eq!(
        values(&[results[0].clone(), results[3].clone(), results[5].clone()]),
        ["1", "2!", "3"].map(|text| Some(bytes(text)))
    );
    let StepResult::Value(Some(record)) = &results[3] else { panic!("{results:?}") };
    assert_eq!((record.version, record.created, record.modified), (2, Revision(2), Revision(3)));
    assert_eq!(driver.machine.revision(), Revision(3), "a transaction is one revision");

    let done = driver.transact(conditions, then, vec![get("x")]);
    let Done::Transaction { held: false, results } = done else { panic!("{done:?}") };
    assert_eq!(values(&results), [Some(bytes("2!"))]);
    assert_eq!(driver.machine.revision(), Revision(3), "a read-only transaction adds no revision");
}

#[test]
fn transaction_and_range_results_are_size_limited() {
    let options = MachineOptions { max_transaction_bytes: 1000, ..options() };
    let mut driver = Driver::with(options, Defects::NONE);
    for key in ["a", "b", "c"] {
        driver.done(put(key, &"v".repeat(400)));
    }
    let query = Query::Range { range: all(""), revision: None };
    let Found::Range(found) = driver.machine.read(&query).found else { panic!("not a range") };
    assert_eq!((found.items.len(), found.more), (2, true));
    let done = driver.transact(vec![], vec![get("a"), get("b"), get("c")], vec![]);
    assert_eq!(done, Done::Aborted { held: true, step: 2, problem: StepProblem::ResultTooLarge });
}

fn put_with(key: &str, lease: LeaseId) -> Operation {
    Operation::Step(Step::Put { key: bytes(key), value: bytes("v"), lease: Some(lease) })
}

#[test]
fn lease_expires_by_log_time_and_deletes_its_keys() {
    let mut driver = Driver::new(8, Defects::NONE);
    let lease = driver.lease(100);
    driver.done(put_with("kept", lease));
    driver.done(put_with("moved", lease));
    driver.done(put_with("set anew", lease));
    driver.done(put("set anew", "without a lease"));
    let other = driver.lease(1000);
    driver.done(put_with("moved", other));
    driver.done(Operation::Step(append("kept", "still with its lease")));
    driver.advance(99);
    assert_eq!(driver.done(Operation::RenewLease { lease }), Done::LeaseRenewed { ttl_ms: 100 });
    driver.advance(99);
    assert!(driver.value("kept").is_some());
    let before = driver.machine.revision();
    driver.advance(1);
    assert_eq!(driver.value("kept"), None);
    assert!(driver.value("moved").is_some() && driver.value("set anew").is_some());
    assert_eq!(driver.machine.revision(), before.next(), "a lease's expiry creates a revision");
    assert_eq!(driver.done(Operation::RenewLease { lease }), Done::LeaseUnknown);
    assert_eq!(
        driver.done(put_with("x", lease)),
        step(StepResult::Problem(StepProblem::LeaseUnknown))
    );
    assert_eq!(driver.done(Operation::RevokeLease { lease: other }), Done::LeaseRevoked);
    assert_eq!(driver.value("moved"), None);
    assert_eq!(driver.done(Operation::RevokeLease { lease: other }), Done::LeaseUnknown);
}

#[test]
fn log_time_is_monotonic() {
    let mut driver = Driver::new(8, Defects::NONE);
    driver.time_ms = 1000;
    let lease = driver.lease(100);
    driver.time_ms = 5;
    driver.done(put("x", "a leader whose clock is behind"));
    assert_eq!(driver.machine.time_ms(), 1000);
    assert_eq!(driver.machine.next_expiry(), Some((1100, lease)));
    driver.time_ms = u64::MAX;
    driver.lease(u64::MAX);
    assert_eq!(driver.machine.time_ms(), u64::MAX);
}

#[test]
fn number_of_leases_is_limited() {
    let mut driver = Driver::with(MachineOptions { max_leases: 1, ..options() }, Defects::NONE);
    let lease = driver.lease(100);
    assert_eq!(driver.done(Operation::GrantLease { ttl_ms: 1 }), Done::TooManyLeases);
    driver.done(Operation::RevokeLease { lease });
    assert_eq!(driver.lease(100), LeaseId(2), "lease ids are never reused");
}

#[test]
fn lock_is_exclusive_and_tokens_increase() {
    let mut driver = Driver::new(8, Defects::NONE);
    let first = driver.lease(100);
    let second = driver.lease(1000);
    let acquire = |lease| Operation::AcquireLock { name: bytes("l"), lease };
    let token = LockToken(1);
    assert_eq!(driver.done(acquire(first)), Done::LockAcquired { token });
    assert_eq!(driver.done(acquire(first)), Done::LockAcquired { token }, "the same acquisition");
    let holder = LockHolder { lease: first, token };
    assert_eq!(driver.done(acquire(second)), Done::LockBusy { holder });
    let release = |token| Operation::ReleaseLock { name: bytes("l"), token };
    assert_eq!(driver.done(release(LockToken(7))), Done::LockNotHeld);
    let fenced = |token| vec![Condition::LockHeld { name: bytes("l"), token }];
    let held = |held| Done::Transaction { held, results: vec![] };
    assert_eq!(driver.transact(fenced(token), vec![], vec![]), held(true));
    driver.advance(100);
    assert_eq!(driver.transact(fenced(token), vec![], vec![]), held(false), "the lease has ended");
    assert_eq!(driver.done(acquire(first)), Done::LeaseUnknown);
    assert_eq!(driver.done(acquire(second)), Done::LockAcquired { token: LockToken(2) });
    assert_eq!(
        driver.done(release(token)),
        Done::LockNotHeld,
        "a late release frees nobody else's lock"
    );
    assert_eq!(driver.done(release(LockToken(2))), Done::LockReleased);
    assert_eq!(driver.done(acquire(second)), Done::LockAcquired { token: LockToken(3) });
}
