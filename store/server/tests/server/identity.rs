//! A node records the cluster's initial members when it first starts.

use std::path::Path;

use crate::common::process::{Node, free_address, run};
use crate::common::{GetAndPut, TIMEOUT, block_on, client};

fn arguments(id: u64, peers: &[(u64, &str)], data_dir: &Path, more: &[&str]) -> Vec<String> {
    let peers: Vec<String> = peers.iter().map(|(id, address)| format!("{id}={address}")).collect();
    let id = id.to_string();
    let data_dir = data_dir.display().to_string();
    let flags = ["--id", &id, "--peers", &peers.join(","), "--data-dir", &data_dir];
    flags.iter().chain(more).map(|word| (*word).to_owned()).collect()
}

fn start(id: u64, peers: &[(u64, &str)], data_dir: &Path, more: &[&str]) -> Node {
    Node::start(&arguments(id, peers, data_dir, more), false)
}

fn refused_start(mut node: Node) -> String {
    let (error, code) = node.fatal();
    assert_eq!(code, 2, "{error}");
    error
}

/// If a node took its members from `--peers` at every start, then one node of three, restarted with
/// only itself in `--peers`, would elect itself without a real majority.
#[test]
fn changed_peers_are_refused_until_the_log_has_a_configuration() {
    let directory = tempfile::tempdir().unwrap();
    let data_dir = directory.path();
    let one = free_address();
    let two = free_address();
    let three = free_address();
    let all = [(1, one.as_str()), (2, two.as_str()), (3, three.as_str())];
    start(1, &all, data_dir, &[]).event("listening");
    for (peers, more) in [(&all[..1], &[][..]), (&all[..2], &[]), (&all[..], &["--join"])] {
        let error = refused_start(start(1, peers, data_dir, more));
        assert!(
            error.contains("was created with --peers 1=") && error.contains("ctl members"),
            "{peers:?} {more:?}: {error}"
        );
    }
    let elsewhere = free_address();
    start(1, &[(1, &elsewhere), all[1], all[2]], data_dir, &[]).event("listening");
}

#[test]
fn joining_node_does_not_found_a_cluster_when_restarted_without_the_flag() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    start(4, &[(4, &address)], directory.path(), &["--join"]).event("listening");
    let error = refused_start(start(4, &[(4, &address)], directory.path(), &[]));
    assert!(error.contains("was created with --join"), "{error}");
}

#[test]
fn peers_only_give_addresses_once_the_log_has_a_configuration() {
    let directory = tempfile::tempdir().unwrap();
    let one = free_address();
    let first = start(1, &[(1, &one)], directory.path(), &[]);
    first.event("leader");
    let added = run(&[
        "ctl",
        "--timeout-ms",
        "30000",
        "--endpoints",
        &one,
        "members",
        "add",
        "4",
        "127.0.0.1:1",
    ]);
    assert!(added.status.success(), "{}", String::from_utf8_lossy(&added.stderr));
    drop(first);
    // Node 9 is in `--peers` but not in the log's configuration, so it does not become a member.
    let first = start(1, &[(1, &one), (9, "127.0.0.1:1")], directory.path(), &[]);
    let message = first.event("peers_give_addresses_only");
    assert_eq!(
        message["configuration"].as_str().map(|text| text.contains('9')),
        Some(false),
        "{message}"
    );
    first.event("leader");
    block_on(async {
        client(&one).put("x", "1", TIMEOUT).await.unwrap();
    });
}

#[test]
fn neither_a_founder_nor_a_node_that_has_joined_listens_to_another_cluster() {
    let [one, two, stranger] = [(); 3].map(|()| (free_address(), tempfile::tempdir().unwrap()));
    let founder = start(1, &[(1, &one.0)], one.1.path(), &[]);
    founder.event("leader");
    let join = || start(2, &[(2, &two.0)], two.1.path(), &["--join"]);
    assert!(
        run(&["ctl", "--timeout-ms=30000", "--endpoints", &one.0, "members", "add", "2", &two.0])
            .status
            .success()
    );
    join().event("membership");

    let stranger = start(3, &[(1, &one.0), (2, &two.0), (3, &stranger.0)], stranger.1.path(), &[]);
    let expect_refusal_by = |peer: u64| {
        let (_, refusal) = stranger.event_matching("peer_refused", |event| event["peer"] == peer);
        assert!(refusal["error"].as_str().unwrap().contains("belongs to cluster"), "{refusal}");
    };
    expect_refusal_by(1);
    drop(founder);
    let _restarted = join();
    expect_refusal_by(2);
}
