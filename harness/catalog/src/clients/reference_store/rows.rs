//! Conditional row insertion: reads the range of rows that belongs to the key, and writes a row
//! only if that range is empty. The commit lists the range in its read set, so under
//! serializability a concurrent insertion is a conflict. Snapshot isolation allows both.

use bytes::Bytes;
use labrys_store::client::logic::Request;
use labrys_store::client::{Success, Written};
use labrys_store::machine::{
    Commit, Done, Found, Isolation, Operation, Query, RangeQuery, ReadItem, Reading,
};
use labrys_workloads::write_skew::NOT_EMPTY;
use labrys_workloads::{Op, Outcome};

use super::client::{Next, key_of};
use super::transactions::TransactionMode;

/// Returns the next step of inserting `row`, given the store's replies so far. The store has no
/// single command for this, so every client uses an interactive transaction.
pub(super) fn next(op: &Op, row: i64, transactions: TransactionMode, replies: &[Success]) -> Next {
    let key = String::from_utf8_lossy(&key_of(op)).into_owned();
    // `0` follows `/` in ASCII, so this range holds exactly the keys with the prefix `KEY/`.
    let range = RangeQuery {
        start: Bytes::from(format!("{key}/")),
        end: Some(Bytes::from(format!("{key}0"))),
        limit: 1,
    };
    match replies {
        [] => Next::Send(Request::Read(Query::Range { range, revision: None })),
        [Success::Read(Reading { revision, found: Found::Range(rows), .. })]
            if rows.items.is_empty() =>
        {
            let isolation = match transactions {
                TransactionMode::OneShot => Isolation::Serializable,
                TransactionMode::Interactive(isolation) => isolation,
            };
            let written = (Bytes::from(format!("{key}/{row}")), Some(Bytes::from(row.to_string())));
            let reads = vec![ReadItem::Range(range)];
            let writes = vec![written];
            let commit = Commit { snapshot: *revision, isolation, reads, writes };
            Next::Send(Request::Write(Operation::Commit(commit)))
        }
        [_] => Next::fail(NOT_EMPTY),
        [_, Success::Written(Written { done: Done::Committed, .. }), ..] => {
            Next::Done(Outcome::Ok(op.value.clone()))
        }
        _ => Next::fail("conflict"),
    }
}

#[cfg(test)]
mod tests {
    use labrys_history::Value;
    use labrys_raft::{Defect, Defects};

    use super::super::Execution;
    use super::super::one_replica::Store;
    use super::*;

    fn insertion(key: i64, row: i64) -> Op {
        Op::new("insert", Value::vector(vec![Value::Int(row), Value::Nil])).on_key(Value::Int(key))
    }

    /// Returns the outcome of an insertion that races with another one under the same key.
    fn with_concurrent(defects: Defects, isolation: Isolation) -> Outcome {
        let mut store = Store::new(defects);
        let (mut execution, next) =
            Execution::begin(insertion(1, 1), TransactionMode::Interactive(isolation));
        let next = store.drive(&mut execution, next, 1);
        assert!(matches!(store.run(insertion(1, 2), TransactionMode::OneShot), Outcome::Ok(_)));
        match store.drive(&mut execution, next, 100) {
            Next::Done(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_key_gets_one_row() {
        let mut store = Store::new(Defects::NONE);
        let not_empty = Outcome::Fail { error: Value::keyword(NOT_EMPTY) };
        // The range of key 1 must not cover the rows of key 10.
        for key in [1, 10] {
            let first = insertion(key, 1);
            assert_eq!(
                store.run(first.clone(), TransactionMode::OneShot),
                Outcome::Ok(first.value)
            );
            assert_eq!(store.run(insertion(key, 2), TransactionMode::OneShot), not_empty);
        }
    }

    #[test]
    fn a_concurrent_insertion_conflicts_only_under_serializability() {
        let conflict = Outcome::Fail { error: Value::keyword("conflict") };
        assert_eq!(with_concurrent(Defects::NONE, Isolation::Serializable), conflict);
        assert!(matches!(with_concurrent(Defects::NONE, Isolation::Snapshot), Outcome::Ok(_)));
        let defective: Defects = [Defect::TxnCommitSkipsReadCheck].into_iter().collect();
        assert!(matches!(with_concurrent(defective, Isolation::Serializable), Outcome::Ok(_)));
    }
}
