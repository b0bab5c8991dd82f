//! Tests that each defect of the state machine breaks a property that holds without the defect.

use super::*;

/// Runs `scenario` without and with the defect.
fn without_and_with<T>(defect: Defect, scenario: impl Fn(Defects) -> T) -> [T; 2] {
    [scenario(Defects::NONE), scenario(Defects::NONE.with(defect))]
}

/// Returns whether two replicas have equal digests after `commands`. Their clocks differ by
/// `apart_ms`, and the first replica is the one that proposed every entry.
fn replicas_agree(
    defects: Defects,
    apart_ms: u64,
    options: MachineOptions,
    commands: impl Fn(&mut Driver),
) -> bool {
    let digest = |clock_ms, proposed_here| {
        let mut driver = Driver::with(options, defects);
        driver.machine.set_local_context(LocalContext { clock_ms, proposed_here });
        commands(&mut driver);
        driver.machine.digest(driver.machine.applied())
    };
    digest(0, true) == digest(apart_ms, false)
}

fn increment(driver: &mut Driver, session: u128) {
    driver.run(session, 1, false, Operation::Step(Step::Increment { key: bytes("n"), by: 1 }));
}

#[test]
fn dedup_not_replicated_makes_replicas_count_a_retry_differently() {
    let agree = without_and_with(Defect::DedupNotReplicated, |defects| {
        replicas_agree(defects, 0, options(), |driver| {
            increment(driver, 1);
            increment(driver, 1);
        })
    });
    assert_eq!(agree, [true, false]);
}

#[test]
fn dedup_expiry_clock_makes_replicas_forget_sessions_at_different_times() {
    let mut short = options();
    (short.sessions.ttl_ms, short.sessions.first_write_ms) = (100, 100);
    let agree = without_and_with(Defect::DedupExpiryClock, |defects| {
        replicas_agree(defects, 0, short, |driver| {
            increment(driver, 1);
            let_own_clocks_drift(driver);
            increment(driver, 1);
        })
    });
    assert_eq!(agree, [true, false]);
}

/// Advances the second replica's clock, but not the log time.
fn let_own_clocks_drift(driver: &mut Driver) {
    let proposed_here = driver.machine.config.context.proposed_here;
    let clock_ms = if proposed_here { 0 } else { 100 };
    driver.machine.set_local_context(LocalContext { clock_ms, proposed_here });
}

#[test]
fn nondeterministic_apply_makes_replicas_differ_after_any_change() {
    let agree = without_and_with(Defect::NondeterministicApply, |defects| {
        replicas_agree(defects, 7, options(), |driver| {
            driver.done(put("x", "1"));
        })
    });
    assert_eq!(agree, [true, false]);
}

#[test]
fn ttl_wall_clock_ends_a_lease_on_one_replica_and_not_on_the_other() {
    let agree = without_and_with(Defect::TtlWallClock, |defects| {
        replicas_agree(defects, 0, options(), |driver| {
            let lease = driver.lease(100);
            driver.done(Operation::Step(Step::Put {
                key: bytes("x"),
                value: bytes("1"),
                lease: Some(lease),
            }));
            let_own_clocks_drift(driver);
            driver.advance(1);
        })
    });
    assert_eq!(agree, [true, false]);
}

#[test]
fn txn_not_atomic_shows_half_a_transaction() {
    let seen = without_and_with(Defect::TxnNotAtomic, |defects| {
        let mut driver = Driver::new(8, defects);
        let set = |key| Step::Put { key: bytes(key), value: bytes("1"), lease: None };
        driver.transact(vec![], vec![set("x"), set("y")], vec![]);
        let at_once = [driver.value("x").is_some(), driver.value("y").is_some()];
        driver.advance(1);
        assert!(driver.value("y").is_some(), "the deferred write is applied later");
        at_once
    });
    assert_eq!(seen, [[true, true], [true, false]]);
}

fn commits(defects: Defects, isolation: Isolation, writes: [&str; 2]) -> [bool; 2] {
    let mut driver = Driver::new(8, defects);
    writes.map(|key| {
        let reads = vec![ReadItem::Key(bytes("x")), ReadItem::Key(bytes("y"))];
        let writes = vec![(bytes(key), Some(bytes("1")))];
        let commit = Commit { snapshot: Revision(0), isolation, reads, writes };
        driver.done(Operation::Commit(commit)) == Done::Committed
    })
}

#[test]
fn commit_without_the_write_check_loses_an_update() {
    let both = without_and_with(Defect::TxnCommitSkipsWriteCheck, |defects| {
        commits(defects, Isolation::Snapshot, ["x", "x"])
    });
    assert_eq!(both, [[true, false], [true, true]]);
}

#[test]
fn commit_without_the_read_check_lets_write_skew_through_at_serializable() {
    let both = without_and_with(Defect::TxnCommitSkipsReadCheck, |defects| {
        commits(defects, Isolation::Serializable, ["x", "y"])
    });
    assert_eq!(both, [[true, false], [true, true]]);
}

#[test]
fn txn_reads_latest_shows_what_was_written_after_the_snapshot() {
    let seen = without_and_with(Defect::TxnReadsLatest, |defects| {
        let mut driver = Driver::new(8, defects);
        driver.done(put("x", "1"));
        driver.done(put("x", "2"));
        driver.at(2, "x")
    });
    assert_eq!(seen, [Ok(Some(bytes("1"))), Ok(Some(bytes("2")))]);
}

#[test]
fn lock_without_fencing_lets_a_holder_write_after_its_lease_has_expired() {
    let held = without_and_with(Defect::LockWithoutFencing, |defects| {
        let mut driver = Driver::new(8, defects);
        let lease = driver.lease(100);
        let acquired = driver.done(Operation::AcquireLock { name: bytes("l"), lease });
        let Done::LockAcquired { token } = acquired else { panic!("{acquired:?}") };
        driver.advance(100);
        let fence = Condition::LockHeld { name: bytes("l"), token };
        matches!(driver.transact(vec![fence], vec![], vec![]), Done::Transaction { held: true, .. })
    });
    assert_eq!(held, [false, true]);
}
