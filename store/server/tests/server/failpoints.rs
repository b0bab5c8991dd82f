//! Failpoints on real nodes.

use std::path::Path;
use std::time::Duration;

use labrys_raft::{NodeId, ReadMode};
use labrys_store::client::logic::Request;
use labrys_store::client::{ClientOptions, StatusClient, StoreClient};
use labrys_store::server::failpoints::{Action, FailpointCommand, Point, PointStatus};

use crate::common::process::{Node, binary, free_address, single_node_arguments};
use crate::common::{Cluster, GetAndPut, TIMEOUT, block_on, client};

/// A pause that is longer than any test. Tests end it by clearing the failpoint.
const PAUSE: Action = Action::Pause(Duration::from_secs(300));

async fn command(address: &str, command: FailpointCommand) -> Vec<PointStatus> {
    StatusClient::new(address).unwrap().failpoints(command, TIMEOUT).await.unwrap()
}

async fn set(address: &str, point: Point, action: Action, times: Option<u64>) {
    command(address, FailpointCommand::Set { point, action, times }).await;
}

async fn status_of(address: &str, point: Point) -> PointStatus {
    let listed = command(address, FailpointCommand::List).await;
    listed.into_iter().find(|status| status.point == point).unwrap()
}

async fn wait_until_reached(address: &str, point: Point) {
    let deadline = std::time::Instant::now() + TIMEOUT;
    while status_of(address, point).await.hits == 0 {
        assert!(std::time::Instant::now() < deadline, "{} has not fired", point.name());
        tokio::task::yield_now().await;
    }
}

/// Starts a single node with failpoints enabled.
fn node(address: &str, data_dir: &Path) -> Node {
    let mut command = binary();
    command
        .env("LABRYS_FAILPOINTS", "1")
        .args(single_node_arguments(address, data_dir))
        .arg("--failpoints");
    let node = Node::spawn(command);
    node.event("failpoints");
    node.event("leader");
    node
}

/// While the log writer is paused, writes wait, but the node keeps serving reads.
#[test]
fn a_pause_before_a_sync_holds_writes_back_until_it_is_cleared() {
    block_on(async {
        let directory = tempfile::tempdir().unwrap();
        let address = free_address();
        let _node = node(&address, directory.path());
        client(&address).put("x", "1", TIMEOUT).await.unwrap();
        let passes = status_of(&address, Point::BeforeWalSync).await.passes;
        assert!(passes > 0);
        set(&address, Point::BeforeWalSync, PAUSE, None).await;
        let written = tokio::spawn({
            let address = address.clone();
            async move { client(&address).put("x", "2", TIMEOUT).await }
        });
        wait_until_reached(&address, Point::BeforeWalSync).await;
        assert_eq!(client(&address).get("x", TIMEOUT).await.unwrap().unwrap(), "1");
        assert!(!written.is_finished());
        let cleared = command(&address, FailpointCommand::Clear { point: None }).await;
        assert!(cleared.iter().all(|status| status.action.is_none()), "{cleared:?}");
        written.await.unwrap().unwrap();
        assert_eq!(client(&address).get("x", TIMEOUT).await.unwrap().unwrap(), "2");
    });
}

/// At each failpoint on the write path, the node exits with the exit code for failpoints (14).
/// After a restart, it still has all acknowledged writes.
#[test]
fn a_node_exits_at_its_failpoint_and_keeps_acknowledged_writes() {
    block_on(async {
        let directory = tempfile::tempdir().unwrap();
        let address = free_address();
        let points = [
            Point::BeforeIntake,
            Point::BeforeStep,
            Point::BeforeWalSync,
            Point::AfterWalSync,
            Point::BeforeWriteAnswer,
        ];
        for (round, point) in points.into_iter().enumerate() {
            for action in [Action::Exit, Action::Error] {
                if (point, action) == (Point::BeforeWriteAnswer, Action::Error) {
                    continue; // This error is not fatal.
                }
                let mut node = node(&address, directory.path());
                let value = format!("{round} {action}");
                client(&address).put("acknowledged", value.clone(), TIMEOUT).await.unwrap();
                // The node may exit before it replies. Its exit code shows whether it got the
                // command.
                let set_command = FailpointCommand::Set { point, action, times: None };
                let _ = StatusClient::new(&address).unwrap().failpoints(set_command, TIMEOUT).await;
                let deadline = std::time::Instant::now() + TIMEOUT;
                let status = loop {
                    if let Some(status) = node.child.try_wait().unwrap() {
                        break status;
                    }
                    assert!(
                        std::time::Instant::now() < deadline,
                        "{point:?} {action}: the node is still running"
                    );
                    let _ = client(&address).put("x", "1", Duration::from_millis(200)).await;
                };
                assert_eq!(status.code(), Some(14), "{point:?} {action}: {status}");
                drop(node);

                let node = self::node(&address, directory.path());
                let found = client(&address).get("acknowledged", TIMEOUT).await.unwrap();
                assert_eq!(found.as_deref(), Some(value.as_bytes()), "{point:?} {action}");
                assert_eq!(
                    status_of(&address, point).await.action,
                    None,
                    "commands are not persisted"
                );
                drop(node);
            }
        }
    });
}

#[test]
fn an_error_before_a_reply_refuses_a_read_and_leaves_a_write_in_doubt() {
    block_on(async {
        let cluster = Cluster::start_adjusted(1, |options| options.failpoints = true);
        cluster.leader().await;
        let address = &cluster.peers[&1];
        let mut client = cluster.client(0);
        set(address, Point::BeforeWriteAnswer, Action::Error, None).await;
        set(address, Point::BeforeReadAnswer, Action::Error, None).await;
        let error = client.put("x", "1", Duration::from_secs(3)).await.unwrap_err();
        assert!(!error.definite, "{error}");
        assert!(client.get("x", Duration::from_secs(3)).await.is_err());
        command(address, FailpointCommand::Clear { point: None }).await;
        assert_eq!(client.get("x", TIMEOUT).await.unwrap().unwrap(), "1", "the write was applied");
        assert!(status_of(address, Point::BeforeReadAnswer).await.hits > 0);
    });
}

#[test]
fn without_acknowledgements_of_followers_nothing_is_committed() {
    block_on(async {
        let cluster = Cluster::start_adjusted(3, |options| options.failpoints = true);
        let leader = cluster.leader().await;
        let followers: Vec<&String> = cluster
            .peers
            .iter()
            .filter(|(id, _)| **id != leader)
            .map(|(_, address)| address)
            .collect();
        for follower in &followers {
            set(follower, Point::BeforeAppendReply, Action::Error, None).await;
            set(follower, Point::BeforeVoteReply, Action::Error, None).await;
        }
        let mut client = cluster.client(usize::try_from(leader).unwrap() - 1);
        assert!(client.put("x", "1", Duration::from_millis(500)).await.is_err());
        for follower in &followers {
            wait_until_reached(follower, Point::BeforeAppendReply).await;
            command(follower, FailpointCommand::Clear { point: None }).await;
        }
        client.put("x", "2", TIMEOUT).await.unwrap();
    });
}

#[test]
fn snapshot_and_compaction_reach_their_failpoints() {
    block_on(async {
        let cluster = Cluster::start_adjusted(1, |options| {
            (options.failpoints, options.raft.kept_entries) = (true, 0);
        });
        cluster.leader().await;
        let address = &cluster.peers[&1];
        cluster.client(0).put("x", "1", TIMEOUT).await.unwrap();
        StatusClient::new(address).unwrap().take_snapshot(true, TIMEOUT).await.unwrap();
        assert!(status_of(address, Point::BeforeSnapshotRename).await.passes > 0);
        assert!(status_of(address, Point::BeforeLogRemove).await.passes > 0);
    });
}

/// The leader is paused with requests queued, while a new leader is elected and accepts a write.
#[test]
fn paused_leader_does_not_serve_stale_lease_reads() {
    block_on(async {
        let cluster = Cluster::start_adjusted(3, |options| options.failpoints = true);
        let leader = cluster.leader().await;
        let old = cluster.peers[&leader].clone();
        let options = ClientOptions { read_mode: ReadMode::Lease, ..ClientOptions::default() };
        for point in [Point::BeforeIntake, Point::BeforeStep, Point::BeforeReadAnswer] {
            let mut writer = cluster.client(usize::try_from(leader % 3).unwrap());
            writer.put("x", "old", TIMEOUT).await.unwrap();
            set(&old, point, PAUSE, Some(1)).await;
            let mut reader = StoreClient::connect(vec![old.clone()], 0, options.clone()).unwrap();
            let first = tokio::spawn(async move { reader.get("x", TIMEOUT).await });
            wait_until_reached(&old, point).await;
            writer.put("x", "new", TIMEOUT).await.unwrap();
            let mut reader = StoreClient::connect(vec![old.clone()], 0, options.clone()).unwrap();
            let second = tokio::spawn(async move { reader.get("x", TIMEOUT).await });
            command(&old, FailpointCommand::Clear { point: Some(point) }).await;
            assert!(first.await.unwrap().unwrap().is_some());
            assert_eq!(second.await.unwrap().unwrap().unwrap(), "new", "{point:?}");
            // Transfer leadership back for the next round.
            writer.perform(Request::Transfer(Some(NodeId(leader))), TIMEOUT).await.unwrap();
            assert_eq!(cluster.leader().await, leader);
        }
    });
}
