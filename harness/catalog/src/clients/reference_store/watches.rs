//! Resumable watches. A poll reads the key to learn its latest revision, and then watches from the
//! last known change up to that revision.

use std::time::{Duration, Instant};

use bytes::Bytes;
use labrys_history::Value;
use labrys_store::client::logic::Request;
use labrys_store::client::{Success, Watch, WatchEvent};
use labrys_store::machine::{
    Found, Operation, Query, RangeQuery, Reading, Record, Revision, RevisionChanges,
};
use labrys_workloads::client::error;
use labrys_workloads::watch::{WatchOp, delivered};
use labrys_workloads::{Op, Outcome};

use super::client::{Next, decode, decode_record, encode, key_of, outcome_of};

/// A watch that collects all changes of one key up to a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingWatch {
    /// A range that contains only the key.
    pub range: RangeQuery,
    /// The next revision to receive.
    pub from: Revision,
    until: Revision,
    /// Number of changes delivered by earlier polls.
    known: u64,
    changes: Vec<(Value, Value)>,
}

impl PendingWatch {
    /// Watches `key` for changes after `position`. Earlier polls have delivered `known` changes,
    /// the last of them at `position`.
    fn new(key: Bytes, record: &Record, known: u64, position: &Value) -> PendingWatch {
        let revision_after = |position: i64| Revision(position.cast_unsigned()).next();
        let from = position.as_int().map_or(record.created, revision_after);
        let end = Some(Bytes::from([&key[..], b"\0"].concat()));
        let range = RangeQuery { start: key, end, limit: 0 };
        PendingWatch { range, from, until: record.modified, known, changes: Vec::new() }
    }

    /// Records changes from a node. The node has now sent every change up to revision `through`.
    /// Returns the poll's outcome once `through` reaches the key's latest revision as of the start
    /// of the poll, and `None` until then.
    pub fn receive(
        &mut self,
        revisions: Vec<RevisionChanges>,
        through: Revision,
    ) -> Option<Outcome> {
        for RevisionChanges { revision, changes } in revisions {
            let position = Value::Int(revision.0.cast_signed());
            let values = changes.iter().map(|change| decode_record(change.record.as_ref()));
            self.changes.extend(values.map(|value| (value, position.clone())));
        }
        self.from = through.next();
        let changes = (through >= self.until).then(|| std::mem::take(&mut self.changes))?;
        Some(Outcome::Ok(delivered(self.known, changes)))
    }
}

/// Returns the outcome of a poll whose watch ended early.
pub fn watch_ended(why: impl ToString) -> Outcome {
    Outcome::Fail { error: error("watch-ended", &why.to_string()) }
}

/// Returns the next step of a watch operation, given the store's replies so far.
pub(super) fn next(op: &Op, watch_op: WatchOp, replies: &[Success]) -> Next {
    let key = key_of(op);
    match (watch_op, replies.first()) {
        (WatchOp::Send(value), None) => match encode_text(&value) {
            Ok(value) => Next::Send(Request::Write(Operation::put(key, value))),
            Err(unsent) => Next::Done(unsent),
        },
        (WatchOp::Send(_), Some(reply)) => Next::Done(outcome_of(op, reply)),
        (WatchOp::Poll { .. }, None) => {
            Next::Send(Request::Read(Query::Get { key, revision: None }))
        }
        (WatchOp::Poll { known, position }, Some(reply)) => {
            if let Success::Read(Reading { found: Found::Value(Some(record)), .. }) = reply {
                let watching = PendingWatch::new(key, record, known, &position);
                if watching.from <= watching.until {
                    return Next::Watch(watching);
                }
            }
            // Nothing has changed.
            Next::Done(Outcome::Ok(delivered(known, [])))
        }
    }
}

/// Encodes a string for storage.
///
/// # Errors
/// A `fail` outcome if decoding the stored bytes would not return the same value.
fn encode_text(value: &Value) -> Result<Bytes, Outcome> {
    let bytes = Bytes::from(value.as_text().unwrap_or_default().to_owned());
    if decode(&bytes) == *value { Ok(bytes) } else { encode(value) }
}

/// Runs the watch on a separate connection, starting with the node at index `node`.
pub(super) async fn watch(
    nodes: &[String],
    node: usize,
    mut watching: PendingWatch,
    timeout: Duration,
) -> Outcome {
    let began = Instant::now();
    let range = watching.range.clone();
    let mut watch = match Watch::new(nodes, node, range, Some(watching.from)) {
        Ok(watch) => watch,
        Err(error) => return watch_ended(error),
    };
    loop {
        let (revisions, through) = match watch.next(timeout.saturating_sub(began.elapsed())).await {
            Ok(WatchEvent::Changes(changes)) => {
                let revision = changes.revision;
                (vec![changes], revision)
            }
            Ok(WatchEvent::Through(through)) => (Vec::new(), through),
            Err(end) => return watch_ended(end),
        };
        if let Some(outcome) = watching.receive(revisions, through) {
            return outcome;
        }
    }
}

#[cfg(test)]
mod tests {
    use labrys_raft::Defects;
    use labrys_store::machine::Isolation;

    use super::super::one_replica::Store;
    use super::super::{Execution, TransactionMode};
    use super::*;

    const TRANSACTIONS: TransactionMode = TransactionMode::Interactive(Isolation::Serializable);

    fn op(f: &str, value: Value) -> Op {
        Op::new(f, value).on_key(Value::Int(0))
    }

    fn run(store: &mut Store, f: &str, value: Value) -> String {
        match store.run(op(f, value), TRANSACTIONS) {
            Outcome::Ok(value) => value.to_string(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_resumed_watch_reports_the_changes_since_its_cursor() {
        let mut store = Store::new(Defects::NONE);
        assert_eq!(run(&mut store, "poll", Value::Nil), "[]");
        for text in ["#1", "#2"] {
            assert_eq!(run(&mut store, "send", Value::from(text)), format!("\"{text}\""));
            let other = Op::new("send", Value::from(text)).on_key(Value::Int(1));
            assert!(matches!(store.run(other, TRANSACTIONS), Outcome::Ok(_)));
        }
        assert_eq!(run(&mut store, "poll", Value::Nil), "[[0 \"#1\" 2] [1 \"#2\" 4]]");
        let cursor = |known, revision| Value::vector(vec![Value::Int(known), Value::Int(revision)]);
        assert_eq!(run(&mut store, "poll", cursor(1, 2)), "[[1 \"#2\" 4]]");
        assert_eq!(run(&mut store, "poll", cursor(2, 4)), "[]");
    }

    #[test]
    fn a_string_that_would_not_round_trip_is_not_sent() {
        for value in [Value::from("7"), Value::from("7 "), Value::keyword("a")] {
            let (_, next) = Execution::begin(op("send", value), TRANSACTIONS);
            assert!(matches!(next, Next::Done(Outcome::Fail { .. })), "{next:?}");
        }
    }

    #[test]
    fn a_watch_continues_until_it_reaches_the_latest_revision() {
        let mut store = Store::new(Defects::NONE);
        run(&mut store, "send", Value::from("#1"));
        let (mut execution, next) = Execution::begin(op("poll", Value::Nil), TRANSACTIONS);
        let Next::Watch(mut watching) = store.drive(&mut execution, next, 1) else {
            panic!("a watch")
        };
        assert_eq!((watching.from, watching.until), (Revision(2), Revision(2)));
        assert_eq!(watching.receive(Vec::new(), Revision(1)), None);
        let nothing = Outcome::Ok(Value::vector(Vec::<Value>::new()));
        assert_eq!(
            watching.receive(Vec::new(), Revision(2)),
            Some(nothing),
            "a change that the node omits must be missing from the result"
        );
    }
}
