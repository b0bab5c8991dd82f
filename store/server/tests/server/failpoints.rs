//! Failpoints of real nodes: what happens to those who pass, and what is left of it.

use std::path::Path;
use std::time::Duration;

use crate::common::process::{Node, binary, free_address, single};
use crate::common::{Cluster, PATIENCE, block_on, client};
use labrys_store::client::logic::Request;
use labrys_store::client::{ClientOptions, StatusClient, StoreClient};
use labrys_store::raft::{NodeId, ReadMode};
use labrys_store::server::failpoints::{Action, FailpointCommand, Point, PointStatus};

/// Longer than any test waits: it is cleared.
const PAUSE: Action = Action::Pause(Duration::from_secs(300));

async fn command(address: &str, command: FailpointCommand) -> Vec<PointStatus> {
    StatusClient::new(address).unwrap().failpoints(command, PATIENCE).await.unwrap()
}

async fn set(address: &str, point: Point, action: Action, times: Option<u64>) {
    command(address, FailpointCommand::Set { point, action, times }).await;
}

async fn status_of(address: &str, point: Point) -> PointStatus {
    let listed = command(address, FailpointCommand::List).await;
    listed.into_iter().find(|status| status.point == point).unwrap()
}

async fn wait_until_reached(address: &str, point: Point) {
    let deadline = std::time::Instant::now() + PATIENCE;
    while status_of(address, point).await.struck == 0 {
        assert!(std::time::Instant::now() < deadline, "nobody has passed {}", point.name());
        tokio::task::yield_now().await;
    }
}

/// A single node that takes orders.
fn node(address: &str, data_dir: &Path) -> Node {
    let mut command = binary();
    command.env("LABRYS_FAILPOINTS", "1").args(single(address, data_dir)).arg("--failpoints");
    let node = Node::spawn(command);
    node.event("failpoints");
    node.event("leader");
    node
}

/// Whoever waits for the log waits, the node itself does not; and nothing is lost.
#[test]
fn a_pause_before_a_sync_holds_writes_back_until_it_is_cleared() {
    block_on(async {
        let (directory, address) = (tempfile::tempdir().unwrap(), free_address());
        let _node = node(&address, directory.path());
        client(&address).put("x", "1", PATIENCE).await.unwrap();
        let passes = status_of(&address, Point::BeforeWalSync).await.passes;
        assert!(passes > 0);
        set(&address, Point::BeforeWalSync, PAUSE, None).await;
        let written = tokio::spawn({
            let address = address.clone();
            async move { client(&address).put("x", "2", PATIENCE).await }
        });
        wait_until_reached(&address, Point::BeforeWalSync).await;
        assert_eq!(client(&address).get("x", PATIENCE).await.unwrap().unwrap(), "1");
        assert!(!written.is_finished());
        let cleared = command(&address, FailpointCommand::Clear { point: None }).await;
        assert!(cleared.iter().all(|status| status.action.is_none()), "{cleared:?}");
        written.await.unwrap().unwrap();
        assert_eq!(client(&address).get("x", PATIENCE).await.unwrap().unwrap(), "2");
    });
}

/// At each point where a write can lead: the process is gone with the code for it, and on the next start everything that was
/// acknowledged is there.
#[test]
fn a_node_ends_at_its_failpoint_and_keeps_what_it_acknowledged() {
    block_on(async {
        let (directory, address) = (tempfile::tempdir().unwrap(), free_address());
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
                    continue; // Nobody ends of it.
                }
                let mut node = node(&address, directory.path());
                let value = format!("{round} {action}");
                client(&address).put("acknowledged", value.clone(), PATIENCE).await.unwrap();
                // It may end at the failpoint before it has answered. Its exit code says whether it got the order.
                let order = FailpointCommand::Set { point, action, times: None };
                let _ = StatusClient::new(&address).unwrap().failpoints(order, PATIENCE).await;
                let deadline = std::time::Instant::now() + PATIENCE;
                let status = loop {
                    if let Some(status) = node.child.try_wait().unwrap() {
                        break status;
                    }
                    assert!(std::time::Instant::now() < deadline, "{point:?} {action}: it goes on");
                    let _ = client(&address).put("x", "1", Duration::from_millis(200)).await;
                };
                assert_eq!(status.code(), Some(14), "{point:?} {action}: {status}");
                drop(node);

                let node = self::node(&address, directory.path());
                let found = client(&address).get("acknowledged", PATIENCE).await.unwrap();
                assert_eq!(found.as_deref(), Some(value.as_bytes()), "{point:?} {action}");
                assert_eq!(status_of(&address, point).await.action, None, "orders end with the process");
                drop(node);
            }
        }
    });
}

#[test]
fn an_error_before_an_answer_refuses_a_read_and_leaves_a_write_in_doubt() {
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
        assert_eq!(client.get("x", PATIENCE).await.unwrap().unwrap(), "1", "it was applied");
        assert!(status_of(address, Point::BeforeReadAnswer).await.struck > 0);
    });
}

#[test]
fn without_acknowledgements_of_followers_nothing_is_committed() {
    block_on(async {
        let cluster = Cluster::start_adjusted(3, |options| options.failpoints = true);
        let leader = cluster.leader().await;
        let followers: Vec<&String> =
            cluster.peers.iter().filter(|(id, _)| **id != leader).map(|(_, address)| address).collect();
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
        client.put("x", "2", PATIENCE).await.unwrap();
    });
}

#[test]
fn snapshots_and_what_they_make_superfluous_have_their_points() {
    block_on(async {
        let cluster = Cluster::start_adjusted(1, |options| {
            (options.failpoints, options.raft.kept_entries) = (true, 0);
        });
        cluster.leader().await;
        let address = &cluster.peers[&1];
        cluster.client(0).put("x", "1", PATIENCE).await.unwrap();
        StatusClient::new(address).unwrap().take_snapshot(true, PATIENCE).await.unwrap();
        assert!(status_of(address, Point::BeforeSnapshotRename).await.passes > 0);
        assert!(status_of(address, Point::BeforeLogRemove).await.passes > 0);
    });
}

/// The leader stands still with a look at the clock behind it and requests before it, and somebody else leads and writes meanwhile.
#[test]
fn after_a_pause_a_leader_reads_under_its_lease_what_others_have_written_meanwhile() {
    block_on(async {
        let cluster = Cluster::start_adjusted(3, |options| options.failpoints = true);
        let leader = cluster.leader().await;
        let old = cluster.peers[&leader].clone();
        let options = ClientOptions { read_mode: ReadMode::Lease, ..ClientOptions::default() };
        for point in [Point::BeforeIntake, Point::BeforeStep, Point::BeforeReadAnswer] {
            let mut writer = cluster.client(usize::try_from(leader % 3).unwrap());
            writer.put("x", "old", PATIENCE).await.unwrap();
            set(&old, point, PAUSE, Some(1)).await;
            let mut reader = StoreClient::connect(vec![old.clone()], 0, options.clone()).unwrap();
            let first = tokio::spawn(async move { reader.get("x", PATIENCE).await });
            wait_until_reached(&old, point).await;
            writer.put("x", "new", PATIENCE).await.unwrap();
            let mut reader = StoreClient::connect(vec![old.clone()], 0, options.clone()).unwrap();
            let second = tokio::spawn(async move { reader.get("x", PATIENCE).await });
            command(&old, FailpointCommand::Clear { point: Some(point) }).await;
            assert!(first.await.unwrap().unwrap().is_some());
            assert_eq!(second.await.unwrap().unwrap().unwrap(), "new", "{point:?}");
            // Another one leads now; the old one is to lead again.
            writer.perform(Request::Transfer(Some(NodeId(leader))), PATIENCE).await.unwrap();
            assert_eq!(cluster.leader().await, leader);
        }
    });
}
