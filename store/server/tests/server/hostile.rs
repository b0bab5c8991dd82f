//! A cluster survives connection floods and Raft messages from non-members.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use labrys_raft::{LogIndex, Message, MessageBody, NodeId, Term};
use labrys_store::api::node_client::NodeClient;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::common::process::{Node, free_address, run};
use crate::common::{GetAndPut, TIMEOUT, block_on, client, leader_of};

/// Opens 1,030 connections that stay idle. Every other one sends the HTTP/2 preface first.
fn flood(address: &str) -> Vec<TcpStream> {
    let open = |number: usize| {
        let mut stream = TcpStream::connect_timeout(&address.parse().unwrap(), TIMEOUT).unwrap();
        if number.is_multiple_of(2) {
            stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
        }
        if number.is_multiple_of(64) {
            // Let the node catch up by waiting for its response. If its listen backlog overflowed,
            // each further connection would have to wait a second for TCP to retry.
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            let response = stream.read(&mut [0]).map_err(|error| error.kind());
            assert_ne!(
                response,
                Err(std::io::ErrorKind::WouldBlock),
                "connection {number} was not accepted"
            );
        }
        stream
    };
    (0..1030).map(open).collect()
}

/// Starts node `id` of a two-node cluster, with a hard limit of 1,024 file descriptors.
fn start(directory: &Path, [first, second]: [&String; 2], id: u64, more: &[String]) -> Node {
    let data_dir = directory.join(id.to_string()).display().to_string();
    let flags = [
        format!("--id={id}"),
        format!("--peers=1={first},2={second}"),
        format!("--data-dir={data_dir}"),
    ];
    let node = Node::start_in_shell(&[], "ulimit -n 1024 && exec \"$@\"", &[&flags, more].concat());
    node.event("listening");
    node
}

/// The cluster has two nodes, so every successful write proves that they still reach each other.
#[test]
fn a_node_with_1024_file_descriptors_survives_1030_idle_connections() {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let first = free_address();
    let second = free_address();
    let metrics = free_address();
    let start = |id, more: &[String]| start(directory.path(), [&first, &second], id, more);
    let write_and_snapshot = |value: &'static str| {
        block_on(async {
            leader_of(&[&first, &second]).await;
            client(&first).put("x", value, TIMEOUT).await.unwrap();
        });
        let snapshot = run(&["ctl", "--timeout-ms=30000", "--endpoints", &first, "snapshot"]);
        assert!(snapshot.status.success(), "{}", String::from_utf8_lossy(&snapshot.stderr));
    };
    let mut flooded = start(1, &[format!("--metrics-listen={metrics}")]);
    let peer = start(2, &[]);
    block_on(leader_of(&[&first, &second]));

    let _idle = flood(&first);
    write_and_snapshot("1");
    let _idle_at_metrics_port = flood(&metrics);
    // A restarted peer needs new connections in both directions.
    drop(peer);
    let _peer = start(2, &[]);
    write_and_snapshot("2");
    assert_eq!(flooded.child.try_wait().unwrap(), None, "the node exited");
}

#[test]
fn a_cluster_survives_huge_terms_from_a_non_member() {
    let directory = tempfile::tempdir().unwrap();
    let addresses = [free_address(), free_address()];
    let addresses = addresses.each_ref();
    let _nodes = [1, 2].map(|id| start(directory.path(), addresses, id, &[]));
    let prev_index = LogIndex(0);
    let prev_term = Term(0);
    let commit = LogIndex(0);
    let bodies = [
        MessageBody::Append { prev_index, prev_term, entries: Vec::new(), commit, round: 1 },
        MessageBody::Vote { last_index: prev_index, last_term: prev_term, is_transfer: true },
        MessageBody::VoteReply { granted: false },
    ];
    block_on(async {
        leader_of(&addresses).await;
        for (id, address) in (1..).zip(addresses) {
            let mut intruder = NodeClient::connect(format!("http://{address}")).await.unwrap();
            for term in [u64::MAX, 1 << 40, (1 << 62) - 1].map(Term) {
                let forge = |body| Message { from: NodeId(99), to: NodeId(id), term, body };
                intruder
                    .deliver(tokio_stream::once(bodies.clone().map(forge).to_vec()))
                    .await
                    .unwrap();
            }
        }
        client(addresses[0]).put("x", "1", TIMEOUT).await.unwrap();
        let (_, term) = leader_of(&addresses).await;
        assert!(term < 1 << 40, "term {term}");
    });
}
