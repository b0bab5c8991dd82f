//! Leases and watches over the network: nodes in this process, with real sockets and real disks.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use labrys_raft::{Defect, Defects};
use labrys_store::api::limits::MAX_TRANSACTION_BYTES;
use labrys_store::client::{StoreClient, Watch, WatchEnd, WatchEvent};
use labrys_store::machine::{
    Done, LeaseId, Operation, Query, RangeQuery, Revision, Step, Transaction,
};

use crate::common::{Cluster, GetAndPut, TIMEOUT, block_on};

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str) -> Step {
    Step::Put { key: bytes(key), value: bytes(value), lease: None }
}

fn everything() -> RangeQuery {
    RangeQuery { start: Bytes::new(), end: None, limit: 0 }
}

/// Runs the steps as one transaction and returns its revision.
async fn transact(client: &mut StoreClient, then: Vec<Step>) -> Revision {
    let transaction = Operation::Transaction(Transaction { then, ..Transaction::default() });
    let written = client.write(transaction, TIMEOUT).await.unwrap();
    assert!(matches!(written.done, Done::Transaction { .. }), "{written:?}");
    written.revision
}

async fn grant(client: &mut StoreClient, ttl_ms: u64) -> LeaseId {
    match client.write(Operation::GrantLease { ttl_ms }, TIMEOUT).await.unwrap().done {
        Done::LeaseGranted { lease } => lease,
        other => panic!("{other:?}"),
    }
}

#[test]
fn lease_expires_without_client_writes_even_across_a_leader_change() {
    block_on(async {
        let mut cluster = Cluster::start(3);
        let mut client = cluster.client(0);
        for round in ["under one leader", "under the next"] {
            let lease = Some(grant(&mut client, 3_000).await);
            transact(&mut client, vec![Step::Put { key: bytes("x"), value: bytes("1"), lease }])
                .await;
            if round == "under the next" {
                let leader = cluster.leader().await;
                cluster.kill(leader);
            }
            let deadline = Instant::now() + TIMEOUT;
            while client.get("x", TIMEOUT).await.unwrap().is_some() {
                assert!(Instant::now() < deadline, "{round}, the key outlives its lease");
            }
        }
    });
}

/// Collects a watch's changes by revision, until it has seen `last`.
async fn collect(watch: &mut Watch, last: Revision) -> Vec<(u64, Vec<(Bytes, Option<Bytes>)>)> {
    let mut seen = Vec::new();
    loop {
        let through = match watch.next(TIMEOUT).await.unwrap() {
            WatchEvent::Through(through) => through,
            WatchEvent::Changes(changes) => {
                let value = |change: labrys_store::machine::Change| {
                    (change.key, change.record.map(|record| record.value.clone()))
                };
                seen.push((changes.revision.0, changes.changes.into_iter().map(value).collect()));
                changes.revision
            }
        };
        if through >= last {
            return seen;
        }
    }
}

#[test]
fn watch_sees_every_change_once_in_order_across_disconnects_and_crashes() {
    block_on(async {
        let mut cluster = Cluster::start(3);
        let mut client = cluster.client(0);
        let watched = RangeQuery { start: bytes("w/"), end: Some(bytes("w0")), limit: 0 };
        let mut watch = Watch::new(&cluster.addresses(), 0, watched, Some(Revision(1))).unwrap();
        let mut expected = Vec::new();
        let mut seen = Vec::new();
        for round in 0..3u64 {
            for number in 0..20u64 {
                let key = format!("w/{}", number % 3);
                let value = format!("{round}-{number}");
                let steps =
                    vec![put(&key, &value), put("other", "not watched"), put("w/all", &value)];
                let revision = transact(&mut client, steps).await;
                let changes =
                    vec![(bytes(&key), Some(bytes(&value))), (bytes("w/all"), Some(bytes(&value)))];
                expected.push((revision.0, changes));
                client.put("other", value, TIMEOUT).await.unwrap();
                // Occasionally read part of the changes, disconnect, and resume on another node.
                if number % 7 == round {
                    seen.extend(collect(&mut watch, Revision(revision.0.saturating_sub(5))).await);
                    watch.disconnect();
                }
            }
            let leader = cluster.leader().await;
            cluster.kill(leader);
            client.put("other", "after", TIMEOUT).await.unwrap();
            cluster.restart(leader);
        }
        let last = transact(&mut client, vec![Step::Delete { key: bytes("w/0") }]).await;
        expected.push((last.0, vec![(bytes("w/0"), None)]));
        seen.extend(collect(&mut watch, last).await);
        assert_eq!(seen, expected);
    });
}

#[test]
fn with_watch_gap_on_reconnect_a_resumed_watch_misses_changes() {
    let sees_earlier_change = |defects| {
        block_on(async {
            let cluster = Cluster::start_with(1, defects);
            cluster.client(0).put("x", "1", TIMEOUT).await.unwrap();
            let mut watch =
                Watch::new(&cluster.addresses(), 0, everything(), Some(Revision(1))).unwrap();
            matches!(watch.next(TIMEOUT).await, Ok(WatchEvent::Changes(_)))
        })
    };
    assert!(sees_earlier_change(Defects::NONE));
    assert!(!sees_earlier_change(Defects::NONE.with(Defect::WatchGapOnReconnect)));
}

#[test]
fn watch_does_not_block_shutdown() {
    block_on(async {
        let mut cluster = Cluster::start(1);
        cluster.leader().await;
        // A watch from the maximum revision must not overflow.
        for from in [None, Some(Revision(u64::MAX))] {
            let mut watch = Watch::new(&cluster.addresses(), 0, everything(), from).unwrap();
            assert!(matches!(watch.next(TIMEOUT).await, Ok(WatchEvent::Through(_))));
            cluster.client(0).put("x", "the watch looks again", TIMEOUT).await.unwrap();
            cluster.nodes.remove(&1).unwrap().stop().await.unwrap();
            let end = loop {
                match watch.next(Duration::from_millis(200)).await {
                    Ok(_) => {}
                    Err(end) => break end,
                }
            };
            assert!(matches!(end, WatchEnd::Timeout { .. }), "{end}");
            cluster.restart(1);
        }
    });
}

/// The watcher stops reading, and meanwhile a client writes far more data than the watch's buffers
/// can hold.
#[test]
fn slow_watcher_gets_the_oldest_available_revision() {
    block_on(async {
        let cluster = Cluster::start(1);
        let mut client = cluster.client(0);
        let mut watch =
            Watch::new(&cluster.addresses(), 0, everything(), Some(Revision(1))).unwrap();
        assert_eq!(watch.next(TIMEOUT).await, Ok(WatchEvent::Through(Revision(1))));
        for _ in 0..100 {
            client.put("x", vec![b'v'; 512 * 1024], TIMEOUT).await.unwrap();
        }
        client.write(Operation::Compact { revision: Revision(101) }, TIMEOUT).await.unwrap();
        let mut expected = 2;
        let first = loop {
            match watch.next(TIMEOUT).await {
                Ok(WatchEvent::Changes(changes)) => {
                    assert_eq!(changes.revision, Revision(expected), "in order, without a gap");
                    expected += 1;
                }
                Ok(WatchEvent::Through(through)) => assert_eq!(through, Revision(expected - 1)),
                Err(WatchEnd::Compacted { first }) => break first,
                Err(end) => panic!("{end}"),
            }
        };
        assert_eq!(first, Revision(101));
        assert!(expected < 100, "the buffered changes are bounded");
    });
}

#[test]
fn revisions_of_the_maximum_size_reach_a_watch() {
    block_on(async {
        let cluster = Cluster::start(1);
        let mut client = cluster.client(0);
        let value_bytes = 1024 * 1024;
        let counted = 1 + 64;
        let rest = MAX_TRANSACTION_BYTES - 3 * (value_bytes + counted) - counted;
        let keys = [("a", value_bytes), ("b", value_bytes), ("c", value_bytes), ("d", rest)];
        for (key, bytes) in keys {
            client.put(key, vec![b'v'; bytes - 1], TIMEOUT).await.unwrap();
        }
        let append = |key: &str| Step::Append { key: bytes(key), suffix: bytes("1") };
        let revision =
            transact(&mut client, keys.iter().map(|(key, _)| append(key)).collect()).await;
        let mut watch = Watch::new(&cluster.addresses(), 0, everything(), Some(revision)).unwrap();
        let WatchEvent::Changes(seen) = watch.next(TIMEOUT).await.unwrap() else {
            panic!("expected changes")
        };
        let sizes = seen.changes.iter().map(|change| change.record.as_ref().unwrap().value.len());
        assert_eq!(sizes.collect::<Vec<_>>(), keys.map(|(_, bytes)| bytes));

        let lease = grant(&mut client, 3_600_000).await;
        let key = |number: usize| Bytes::from(format!("{number:04096}"));
        for first in (0..1024).step_by(128) {
            let put =
                |number| Step::Put { key: key(number), value: Bytes::new(), lease: Some(lease) };
            transact(&mut client, (first..first + 128).map(put).collect()).await;
        }
        let before = client.read(Query::Revision, TIMEOUT).await.unwrap().revision;
        let last = client.write(Operation::RevokeLease { lease }, TIMEOUT).await.unwrap().revision;
        let mut watch =
            Watch::new(&cluster.addresses(), 0, everything(), Some(before.next())).unwrap();
        let ended: Vec<usize> =
            collect(&mut watch, last).await.iter().map(|(_, changes)| changes.len()).collect();
        let fit = MAX_TRANSACTION_BYTES / (4096 + 64);
        assert_eq!(ended, [fit, 1024 - fit]);
    });
}

/// Starts a TCP proxy to `to`. Returns its address and a flag. Setting the flag makes the proxy
/// drop all traffic, like a paused process or a partition.
fn proxy(to: String) -> (String, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let is_black_hole = Arc::<AtomicBool>::default();
    let drops_traffic = Arc::clone(&is_black_hole);
    std::thread::spawn(move || {
        while let Ok((near, _)) = listener.accept() {
            let far = TcpStream::connect(&to).unwrap();
            for (from, to) in [(&near, &far), (&far, &near)] {
                let mut from = from.try_clone().unwrap();
                let mut to = to.try_clone().unwrap();
                let drops_traffic = Arc::clone(&drops_traffic);
                std::thread::spawn(move || {
                    let mut buffer = [0; 4096];
                    while let Ok(count @ 1..) = from.read(&mut buffer) {
                        if !drops_traffic.load(Ordering::Relaxed)
                            && to.write_all(&buffer[..count]).is_err()
                        {
                            break;
                        }
                    }
                });
            }
        }
    });
    (address, is_black_hole)
}

#[test]
fn watch_fails_over_from_a_silent_node() {
    block_on(async {
        let cluster = Cluster::start(3);
        let mut client = cluster.client(0);
        client.put("x", "1", TIMEOUT).await.unwrap();
        let (address, is_black_hole) = proxy(cluster.addresses()[0].clone());
        let nodes = vec![address, cluster.addresses()[1].clone()];
        let mut watch = Watch::new(&nodes, 0, everything(), Some(Revision(1))).unwrap();
        assert_eq!(collect(&mut watch, Revision(2)).await.len(), 1);
        is_black_hole.store(true, Ordering::Relaxed);
        client.put("x", "2", TIMEOUT).await.unwrap();
        let seen = collect(&mut watch, Revision(3)).await;
        assert_eq!(seen, [(3, vec![(bytes("x"), Some(bytes("2")))])]);
    });
}

#[test]
fn an_idle_watch_outlives_the_compaction_of_other_keys() {
    block_on(async {
        let cluster = Cluster::start_adjusted(1, |options| options.machine.retained_revisions = 2);
        let mut client = cluster.client(0);
        let mut watch = Watch::new(
            &cluster.addresses(),
            0,
            RangeQuery { start: bytes("x"), end: None, limit: 0 },
            None,
        )
        .unwrap();
        assert_eq!(watch.next(TIMEOUT).await, Ok(WatchEvent::Through(Revision(1))));
        for key in ["a", "b", "c", "d", "e", "x"] {
            client.put(key, "", TIMEOUT).await.unwrap();
        }
        assert_eq!(collect(&mut watch, Revision(7)).await.len(), 1);
    });
}
