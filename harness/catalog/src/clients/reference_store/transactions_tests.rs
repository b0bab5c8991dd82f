//! Transactions against an in-process store.

use labrys_raft::{Defect, Defects};
use labrys_workloads::transactions::{steps_in, transaction};

use super::*;
use crate::clients::reference_store::Execution;
use crate::clients::reference_store::one_replica::Store;

fn run(store: &mut Store, steps: &[TransactionStep], transactions: TransactionMode) -> Outcome {
    store.run(transaction(steps), transactions)
}

fn append(key: i64, value: i64) -> TransactionStep {
    TransactionStep { action: Action::Append, key: Value::Int(key), value: Value::Int(value) }
}

fn read(key: i64) -> TransactionStep {
    TransactionStep::read(Value::Int(key))
}

/// Returns the values that a transaction read.
fn seen(outcome: Outcome) -> Vec<String> {
    let Outcome::Ok(value) = outcome else { panic!("{outcome:?}") };
    let steps = steps_in(&value).expect("the steps").into_iter();
    steps.filter(|step| step.action == Action::Read).map(|step| step.value.to_string()).collect()
}

const INTERACTIVE: TransactionMode = TransactionMode::Interactive(Isolation::Serializable);

#[test]
fn both_modes_agree_and_see_each_others_writes() {
    let mut store = Store::new(Defects::NONE);
    for (round, transactions) in
        [TransactionMode::OneShot, INTERACTIVE, TransactionMode::OneShot].into_iter().enumerate()
    {
        let value = round as i64 + 1;
        let steps = [read(1), append(1, value), read(1), append(2, value)];
        let lists = ["nil", "[1]", "[1 2]", "[1 2 3]"];
        assert_eq!(seen(run(&mut store, &steps, transactions)), [lists[round], lists[round + 1]]);
    }
    let write = TransactionStep { action: Action::Write, key: Value::Int(3), value: Value::Int(7) };
    for transactions in [TransactionMode::OneShot, INTERACTIVE] {
        assert_eq!(
            seen(run(&mut store, &[write.clone(), read(3), read(4)], transactions)),
            ["7", "nil"]
        );
    }
}

#[test]
fn an_interactive_transaction_that_only_reads_sees_one_state_and_needs_no_commit() {
    let mut store = Store::new(Defects::NONE);
    run(&mut store, &[append(1, 1), append(2, 1)], TransactionMode::OneShot);
    store.requests = 0;
    let (mut execution, next) =
        Execution::begin(transaction(&[read(1), read(2), read(1)]), INTERACTIVE);
    let next = store.drive(&mut execution, next, 2);
    run(&mut store, &[append(1, 2), append(2, 2)], TransactionMode::OneShot);
    let Next::Done(outcome) = store.drive(&mut execution, next, 100) else {
        panic!("the transaction did not complete")
    };
    assert_eq!(seen(outcome), ["[1]", "[1]", "[1]"]);
    assert_eq!(store.requests, 4, "the revision, two keys, and the other transaction");
}

/// Returns the outcome of a transaction while a concurrent one appends 9 to key 1.
fn with_concurrent(steps: &[TransactionStep], isolation: Isolation) -> Outcome {
    with_concurrent_and_defects(Defects::NONE, steps, isolation)
}

fn with_concurrent_and_defects(
    defects: Defects,
    steps: &[TransactionStep],
    isolation: Isolation,
) -> Outcome {
    let mut store = Store::new(defects);
    let (mut execution, next) =
        Execution::begin(transaction(steps), TransactionMode::Interactive(isolation));
    let next = store.drive(&mut execution, next, 1);
    run(&mut store, &[append(1, 9)], TransactionMode::OneShot);
    match store.drive(&mut execution, next, 100) {
        Next::Done(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

#[test]
fn concurrent_writes_conflict_according_to_the_level() {
    let conflict = Outcome::Fail { error: Value::keyword("conflict") };
    for isolation in [Isolation::Serializable, Isolation::Snapshot] {
        assert_eq!(with_concurrent(&[append(1, 1)], isolation), conflict);
        assert!(matches!(with_concurrent(&[append(2, 1)], isolation), Outcome::Ok(_)));
    }
    let skew = [read(1), append(2, 1)];
    assert_eq!(with_concurrent(&skew, Isolation::Serializable), conflict);
    assert!(matches!(with_concurrent(&skew, Isolation::Snapshot), Outcome::Ok(_)));
}

#[test]
fn each_defect_permits_an_anomaly() {
    let with = |defect: Defect, steps: &[TransactionStep]| {
        seen(with_concurrent_and_defects(
            [defect].into_iter().collect(),
            steps,
            Isolation::Serializable,
        ))
    };
    assert_eq!(with(Defect::TxnCommitSkipsWriteCheck, &[append(1, 1)]), Vec::<String>::new());
    assert_eq!(with(Defect::TxnCommitSkipsReadCheck, &[read(1), append(2, 1)]), ["nil"]);
    assert_eq!(with(Defect::TxnReadsLatest, &[read(1)]), ["[9]"]);
}

#[test]
fn every_second_client_is_interactive_at_the_requested_level() {
    let snapshot = TransactionMode::Interactive(Isolation::Snapshot);
    assert_eq!(
        TransactionMode::for_client(4, "strong-snapshot-isolation"),
        TransactionMode::OneShot
    );
    assert_eq!(TransactionMode::for_client(5, "strong-snapshot-isolation"), snapshot);
    assert_eq!(TransactionMode::for_client(5, "strict-serializable"), INTERACTIVE);
}

#[test]
fn a_value_that_cannot_be_stored_is_not_sent() {
    let step = TransactionStep { value: Value::from("one"), ..append(1, 1) };
    for transactions in [TransactionMode::OneShot, INTERACTIVE] {
        let (_, next) = Execution::begin(transaction(std::slice::from_ref(&step)), transactions);
        assert!(matches!(next, Next::Done(Outcome::Fail { .. })), "{next:?}");
    }
}
