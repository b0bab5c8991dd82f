//! Three nodes in this process, with real sockets and real disks.

use std::time::Duration;

use bytes::Bytes;
use labrys_raft::{Defect, Defects};
use labrys_store::client::{ClientOptions, StoreClient};
use labrys_store::machine::{Done, Found, Operation, Query, Step, StepResult};
use labrys_store::server::ServerOptions;

use crate::common::{Cluster, GetAndPut, TIMEOUT, block_on, status};

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

#[test]
fn clients_of_any_node_see_each_others_writes() {
    block_on(async {
        let cluster = Cluster::start(3);
        let mut first = cluster.client(0);
        let mut second = cluster.client(1);
        assert_eq!(first.get("x", TIMEOUT).await.unwrap(), None);
        first.put("x", "1", TIMEOUT).await.unwrap();
        assert_eq!(second.get("x", TIMEOUT).await.unwrap(), Some(bytes("1")));
        let swap = || Operation::compare_and_set("x", Some(bytes("1")), "2");
        let swapped = second.write(swap(), TIMEOUT).await.unwrap().done;
        assert_eq!(swapped, Done::Transaction { held: true, results: vec![StepResult::Put] });
        let missed = first.write(swap(), TIMEOUT).await.unwrap().done;
        assert_eq!(missed, Done::Transaction { held: false, results: Vec::new() });
        let earlier = cluster.settled().await[0].applied_index - 2;
        let mut digests = Vec::new();
        for address in cluster.peers.values() {
            digests.push(status(address, Some(earlier)).await.unwrap().digest_at_index);
        }
        assert!(
            digests[0].is_some() && digests.iter().all(|digest| *digest == digests[0]),
            "{digests:?}"
        );
    });
}

#[test]
fn nothing_acknowledged_is_lost_when_leaders_crash_and_restart() {
    block_on(async {
        let mut cluster = Cluster::start(3);
        let mut client = cluster.client(0);
        let mut expected = Vec::new();
        for round in 0..3 {
            for number in 0..20 {
                let key = format!("{round}-{number}");
                client.put(key.clone(), key.clone(), TIMEOUT).await.unwrap();
                expected.push(key);
            }
            let leader = cluster.leader().await;
            cluster.kill(leader);
            let key = format!("{round}-after");
            client.put(key.clone(), key.clone(), TIMEOUT).await.unwrap();
            expected.push(key);
            cluster.restart(leader);
        }
        for key in &expected {
            let found = client.get(key.clone(), TIMEOUT).await.unwrap();
            assert_eq!(found.as_deref(), Some(key.as_bytes()));
        }
        cluster.settled().await;
    });
}

#[test]
fn a_cluster_that_was_stopped_as_a_whole_starts_from_its_disks() {
    block_on(async {
        let mut cluster = Cluster::start(3);
        let mut client = cluster.client(2);
        for number in 0..50 {
            client.put(format!("{number}"), "value", TIMEOUT).await.unwrap();
        }
        for id in 1..=3 {
            let server = cluster.nodes.remove(&id).unwrap();
            server.stop().await.unwrap();
        }
        for id in 1..=3 {
            cluster.restart(id);
        }
        let mut client = cluster.client(1);
        for number in 0..50 {
            assert_eq!(
                client.get(format!("{number}"), TIMEOUT).await.unwrap(),
                Some(bytes("value"))
            );
        }
    });
}

/// Two clients with the same session act as one client that retries over another connection.
#[test]
fn retry_is_executed_once() {
    block_on(async {
        let cluster = Cluster::start(3);
        let mut outcomes = Vec::new();
        for preferred in [0, 1] {
            let options = ClientOptions { session: Some(9), ..ClientOptions::default() };
            let mut client = StoreClient::connect(cluster.addresses(), preferred, options).unwrap();
            let swap = Operation::compare_and_set("x", None, "1");
            outcomes.push(client.write(swap, TIMEOUT).await.unwrap());
            cluster
                .client(0)
                .write(Operation::Step(Step::Delete { key: "x".into() }), TIMEOUT)
                .await
                .unwrap();
        }
        assert_eq!(
            outcomes[0], outcomes[1],
            "the retry gets the original reply, including its index"
        );
        assert_eq!(cluster.client(0).get("x", TIMEOUT).await.unwrap(), None);
    });
}

#[test]
fn without_a_majority_a_write_ends_indefinite_and_a_read_definite() {
    block_on(async {
        let mut cluster = Cluster::start(3);
        let leader = cluster.leader().await;
        let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
        let mut client = cluster.client(usize::try_from(leader).unwrap() - 1);
        client.put("x", "1", TIMEOUT).await.unwrap();
        for id in others {
            cluster.kill(id);
        }
        let error = client.put("x", "2", Duration::from_secs(2)).await.unwrap_err();
        assert!(!error.definite, "{error}");
        let error = client.get("x", Duration::from_millis(500)).await.unwrap_err();
        assert!(error.definite, "{error}");
    });
}

/// The client prefers a follower. A correct follower would redirect the client to the leader. With
/// the `follower-read` defect, the follower serves reads itself, so the client keeps reading there
/// while it writes to the leader.
#[test]
fn with_follower_read_a_client_stays_with_its_follower() {
    block_on(async {
        let mut cluster = Cluster::start_with(3, Defects::NONE.with(Defect::FollowerRead));
        let leader = cluster.leader().await;
        let follower = usize::try_from(leader % 3).unwrap();
        let mut client = cluster.client(follower);
        client.put("x", "1", TIMEOUT).await.unwrap();
        let settled = cluster.settled().await[0].applied_index;
        assert_eq!(client.get("x", TIMEOUT).await.unwrap(), Some(bytes("1")));
        // Without a quorum, only a node that reads its local state can serve reads.
        let others: Vec<u64> = (1..=3).filter(|id| *id != leader % 3 + 1).collect();
        others.into_iter().for_each(|id| cluster.kill(id));
        for _ in 0..20 {
            let query = Query::Get { key: bytes("x"), revision: None };
            let reading = client.read(query, TIMEOUT).await.unwrap();
            let Found::Value(Some(record)) = reading.found else { panic!("{reading:?}") };
            assert_eq!((&record.value, reading.applied.0), (&bytes("1"), settled));
        }
    });
}

/// Without the `follower-read` defect, the follower redirects the client, so reads fail once the
/// leader is gone.
#[test]
fn correct_follower_redirects_reads_to_the_leader() {
    block_on(async {
        let mut cluster = Cluster::start(3);
        let leader = cluster.leader().await;
        let mut client = cluster.client(usize::try_from(leader % 3).unwrap());
        client.put("x", "1", TIMEOUT).await.unwrap();
        cluster.settled().await;
        let others: Vec<u64> = (1..=3).filter(|id| *id != leader % 3 + 1).collect();
        others.into_iter().for_each(|id| cluster.kill(id));
        let error = client.get("x", Duration::from_millis(500)).await.unwrap_err();
        assert!(error.definite, "{error}");
    });
}

/// Configures a snapshot every 20 entries, 5 log entries kept after compaction, and small log
/// segments.
fn small_snapshots(options: &mut ServerOptions) {
    options.snapshots.entries = 20;
    options.raft.kept_entries = 5;
    options.segment_bytes = 2000;
}

/// Returns the sorted names of a node's files that start with `prefix`.
fn files(cluster: &Cluster, id: u64, prefix: &str) -> Vec<String> {
    let directory = cluster.directory.path().join(format!("node-{id}"));
    let names = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name());
    let mut names: Vec<String> = names.filter_map(|name| name.into_string().ok()).collect();
    names.retain(|name| name.starts_with(prefix));
    names.sort();
    names
}

#[test]
fn lagging_node_gets_a_snapshot_and_all_nodes_restart_from_snapshots() {
    block_on(async {
        let mut cluster = Cluster::start_adjusted(3, small_snapshots);
        let mut client = cluster.client(0);
        client.put("first", "1", TIMEOUT).await.unwrap();
        let settled = cluster.settled().await[0].applied_index;
        let follower = cluster.leader().await % 3 + 1;
        cluster.kill(follower);
        for number in 0..100 {
            client.put(format!("{number}"), "value", TIMEOUT).await.unwrap();
        }
        cluster.restart(follower);
        cluster.settled().await;
        let newcomer = status(&cluster.peers[&follower], None).await.unwrap();
        assert!(
            newcomer.first_index > settled + 1,
            "its log starts after a snapshot: {newcomer:?}"
        );

        // All nodes restart, although none has the start of the log.
        for id in 1..=3 {
            let deadline = std::time::Instant::now() + TIMEOUT;
            let first_segment = "wal-0000000001-00000000000000000001.log";
            let is_compacted = || {
                // The follower that installed a snapshot has little log to compact.
                let has_dropped = id == follower || files(&cluster, id, "wal-")[0] != first_segment;
                has_dropped && files(&cluster, id, "state-").len() == 2
            };
            while !is_compacted() {
                assert!(
                    std::time::Instant::now() < deadline,
                    "node {id}: {:?}",
                    files(&cluster, id, "")
                );
                tokio::task::yield_now().await;
            }
            cluster.kill(id);
        }
        (1..=3).for_each(|id| cluster.restart(id));
        let mut client = cluster.client(1);
        for key in ["first", "0", "99"] {
            assert!(client.get(key, TIMEOUT).await.unwrap().is_some(), "{key}");
        }
        client.put("last", "1", TIMEOUT).await.unwrap();
        cluster.settled().await;
    });
}
