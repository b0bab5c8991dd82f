//! Tests of single steps of the protocol. [`interleavings`] has the randomized tests.

mod interleavings;

use bytes::Bytes;
use labrys_raft::Defects;

use super::shard::{Command, Lock, Query, Reply, Shard, Status};
use super::{KeyRange, Page, Timestamp};

const KEY: Bytes = Bytes::from_static(b"key");

fn apply(shard: &mut Shard, command: Command) -> Reply {
    shard.apply(command, Defects::NONE)
}

/// Prewrites for the transaction `txn`, with `txn - 1` as its snapshot.
fn prewrite(shard: &mut Shard, txn: u64, value: Option<&'static str>) -> Reply {
    let writes = vec![(KEY, value.map(Bytes::from))];
    apply(
        shard,
        Command::Prewrite {
            txn: Timestamp(txn),
            snapshot: Timestamp(txn - 1),
            primary: KEY,
            writes,
        },
    )
}

fn commit(shard: &mut Shard, txn: u64, at: u64) -> Reply {
    apply(shard, Command::Commit { txn: Timestamp(txn), at: Timestamp(at), keys: vec![KEY] })
}

fn roll_back(shard: &mut Shard, txn: u64) -> Reply {
    apply(shard, Command::Rollback { txn: Timestamp(txn), keys: vec![KEY] })
}

fn scan(shard: &Shard, snapshot: u64) -> Reply {
    shard.read(
        &Query::Scan { range: KeyRange::default(), snapshot: Timestamp(snapshot) },
        Defects::NONE,
    )
}

fn page(value: Option<&'static str>) -> Reply {
    Reply::Page(Page {
        rows: value.map(|value| (KEY, value.into())).into_iter().collect(),
        next: None,
    })
}

#[test]
fn a_lock_blocks_writers_and_later_snapshots_until_it_is_committed() {
    let shard = &mut Shard::default();
    assert_eq!(prewrite(shard, 10, Some("a")), Reply::Done);
    let locked = Reply::Locked(Lock { key: KEY, txn: Timestamp(10), primary: KEY });
    assert_eq!((scan(shard, 9), scan(shard, 11)), (page(None), locked.clone()));
    assert_eq!(prewrite(shard, 12, Some("b")), locked);
    let committed = Reply::Status(Status::Committed(Timestamp(20)));
    assert_eq!(commit(shard, 10, 20), committed);
    assert_eq!((scan(shard, 19), scan(shard, 21)), (page(None), page(Some("a"))));
    assert_eq!(prewrite(shard, 12, Some("b")), Reply::Conflict(KEY), "the first committer wins");
    assert_eq!((commit(shard, 10, 20), roll_back(shard, 10)), (committed.clone(), committed));
}

#[test]
fn a_rollback_refuses_a_late_prewrite_and_a_late_commit_and_spares_other_locks() {
    let shard = &mut Shard::default();
    let rolled_back = Reply::Status(Status::RolledBack);
    assert_eq!(roll_back(shard, 10), rolled_back);
    assert_eq!(prewrite(shard, 10, Some("a")), rolled_back);
    assert_eq!(prewrite(shard, 12, Some("b")), Reply::Done);
    assert_eq!((roll_back(shard, 10), commit(shard, 10, 20)), (rolled_back.clone(), rolled_back));
    assert_eq!(commit(shard, 12, 21), Reply::Status(Status::Committed(Timestamp(21))));
}

#[test]
fn collection_keeps_the_version_at_the_safe_point_and_never_calls_a_commit_rolled_back() {
    let shard = &mut Shard::default();
    for (txn, value) in [(10, Some("a")), (20, Some("b")), (30, None)] {
        prewrite(shard, txn, value);
        commit(shard, txn, txn + 1);
    }
    let collect = |shard: &mut Shard, below| {
        apply(shard, Command::RaiseSafePoint(Timestamp(below)));
        apply(shard, Command::Collect(Timestamp(below)));
    };
    collect(shard, 25);
    assert_eq!((scan(shard, 24), scan(shard, 25)), (Reply::TooOld, page(Some("b"))));
    assert_eq!(prewrite(shard, 24, Some("c")), Reply::TooOld);
    assert_eq!(commit(shard, 10, 11), Reply::Status(Status::Forgotten));
    collect(shard, 35);
    let rows: usize = shard.tables().iter().map(|(id, rows)| rows.all(*id).count()).sum();
    assert_eq!((rows, shard.marks.data_bytes), (0, 0), "nothing is left of a deleted key");
}
