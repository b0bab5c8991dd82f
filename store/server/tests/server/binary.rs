//! Tests that run the store's binary as a child process: flags, exit codes, signals, restarts.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use labrys_raft::{LogIndex, Message, MessageBody, NodeId, Term};
use labrys_store::api::node_client::NodeClient;
use labrys_store::client::{ClientOptions, StoreClient};
use labrys_store::machine::{Condition, Done, Operation, Step, Transaction};
use nix::sys::signal::Signal;

use crate::common::process::{Node, free_address, refused, run, single_node_arguments};
use crate::common::{GetAndPut, TIMEOUT, block_on, client, leader_of};

/// Writes until the node stops replying, and returns the number of acknowledged writes.
fn write_until_exit(address: &str) -> usize {
    block_on(async {
        let mut client = client(address);
        let mut acknowledged = 0;
        // The write in flight when the node exits fails with a lost connection.
        while client
            .put(format!("{acknowledged}"), vec![7; 4096], Duration::from_secs(5))
            .await
            .is_ok()
        {
            acknowledged += 1;
            assert!(acknowledged < 10_000, "the disk limit has no effect");
        }
        acknowledged
    })
}

/// Asserts that a node restarted from `data_dir` has all acknowledged writes, which are numbered
/// from 0.
fn assert_has_writes(data_dir: &Path, acknowledged: usize) {
    let address = free_address();
    let node = Node::start(&single_node_arguments(&address, data_dir), false);
    node.event("leader");
    block_on(async {
        let mut client = client(&address);
        for number in 0..acknowledged {
            let found = client.get(format!("{number}"), TIMEOUT).await.unwrap();
            assert_eq!(found.as_deref(), Some(&[7; 4096][..]), "write {number} of {acknowledged}");
        }
    });
}

#[test]
fn wrong_flags_print_one_line_and_exit_with_code_2() {
    let base = ["--id", "1", "--peers", "1=127.0.0.1:1", "--data-dir", "/nonexistent/labrys"];
    let with = |more: &[&'static str]| [&base[..], more].concat();
    for (arguments, expected) in [
        (vec![], "--id is required"),
        (vec!["--nonsense"], "--nonsense"),
        (vec!["--id", "x"], "invalid value"),
        (vec!["--id", "1", "--peers", "1"], "id=host:port"),
        (vec!["--id", "2", "--peers", "1=a:1", "--data-dir", "d"], "node 2 is not in --peers"),
        (with(&["--defect", "follower-read"]), "LABRYS_DEFECTS=1"),
        (with(&["--clock-file", "clock"]), "LABRYS_CLOCK_FAULTS=1"),
        (with(&["--wall-clock"]), "LABRYS_CLOCK_FAULTS=1"),
        (with(&["--failpoints"]), "LABRYS_FAILPOINTS=1"),
        (with(&["--wall-clock", "--clock-file", "clock"]), "cannot be used with"),
    ] {
        let (code, text) = refused(&arguments);
        assert_eq!(code, 2, "{arguments:?}: {text}");
        assert!(text.contains(expected), "{arguments:?}: {text}");
    }
}

#[test]
fn invalid_timing_exits_with_code_2() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let data_dir = directory.path().display().to_string();
    let peers = format!("1={address}");
    let arguments =
        ["--id", "1", "--peers", &peers, "--data-dir", &data_dir, "--election-timeout-ms", "0"];
    let (error, code) = Node::start(&arguments.map(str::to_owned), false).fatal();
    assert_eq!(code, 2, "{error}");
}

#[test]
fn defects_are_listed_and_logged() {
    let output = run(&["defects"]);
    assert!(output.status.success());
    let text = String::from_utf8(output.stdout).unwrap();
    for name in
        ["local-leader-read", "follower-read", "no-request-deduplication", "async-replication-ack"]
    {
        assert!(text.contains(name), "{text}");
    }
    let directory = tempfile::tempdir().unwrap();
    let mut arguments = single_node_arguments(&free_address(), directory.path());
    arguments.extend(
        ["--defect", "follower-read", "--defect", "async-replication-ack"].map(str::to_owned),
    );
    let node = Node::start(&arguments, true);
    assert_eq!(node.event("starting")["defects"], "async-replication-ack,follower-read");
}

#[test]
fn an_address_in_use_exits_with_code_3() {
    let directory = tempfile::tempdir().unwrap();
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut node = Node::start(
        &single_node_arguments(&holder.local_addr().unwrap().to_string(), directory.path()),
        false,
    );
    let (error, code) = node.fatal();
    assert!(code == 3 && error.contains("cannot listen on 127.0.0.1"), "{code}: {error}");
}

#[test]
fn the_data_directory_of_another_node_exits_with_code_4() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    Node::start(&single_node_arguments(&address, directory.path()), false).event("leader");
    let other = free_address();
    let arguments: Vec<String> = single_node_arguments(&other, directory.path())
        .into_iter()
        .map(|argument| argument.replace("1=", "2="))
        .map(|argument| if argument == "1" { "2".to_owned() } else { argument })
        .collect();
    let mut node = Node::start(&arguments, false);
    let (error, code) = node.fatal();
    assert!(code == 4 && error.contains("belongs to node 1, not to node 2"), "{code}: {error}");
}

#[test]
fn a_damaged_log_exits_with_code_5_and_names_file_and_offset() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let node = Node::start(&single_node_arguments(&address, directory.path()), false);
    node.event("leader");
    block_on(async {
        let mut client = client(&address);
        for number in 0..5 {
            client.put("x", format!("{number}"), TIMEOUT).await.unwrap();
        }
    });
    drop(node);
    let log = directory.path().join("wal-0000000001-00000000000000000001.log");
    let mut bytes = fs::read(&log).unwrap();
    bytes[60] ^= 1;
    fs::write(&log, bytes).unwrap();
    let mut node = Node::start(&single_node_arguments(&address, directory.path()), false);
    let (error, code) = node.fatal();
    assert!(
        code == 5 && error.contains("wal-0000000001-00000000000000000001.log at byte"),
        "{code}: {error}"
    );
}

/// The node runs on a small tmpfs in its own user, mount and PID namespaces, so that nothing
/// outlives it. Its data is copied out before the tmpfs disappears.
#[test]
fn a_full_disk_exits_with_code_6_and_loses_nothing_acknowledged() {
    const NAMESPACE: [&str; 3] = ["unshare", "-rmpf", "--kill-child"];
    let directory = tempfile::tempdir().unwrap();
    let disk = directory.path().join("disk");
    let copy = directory.path().join("copy");
    fs::create_dir_all(&disk).unwrap();
    fs::create_dir_all(&copy).unwrap();
    let mount = format!("mount -t tmpfs -o size=256k none {disk:?}");
    let possible =
        Command::new(NAMESPACE[0]).args(&NAMESPACE[1..]).args(["sh", "-c", &mount]).output();
    let is_possible = possible.is_ok_and(|output| output.status.success());
    assert!(is_possible, "this test needs `unshare -rmpf` and a tmpfs mount inside it");
    let address = free_address();
    let script = format!("{mount} && {{ \"$@\"; code=$?; cp {disk:?}/* {copy:?}; exit $code; }}");
    let mut node =
        Node::start_in_shell(&NAMESPACE, &script, &single_node_arguments(&address, &disk));
    node.event("leader");
    let acknowledged = write_until_exit(&address);
    let (error, code) = node.fatal();
    assert!(code == 6 && error.contains("the disk is full"), "{code}: {error}");
    assert!(acknowledged > 20, "256 KiB hold more than {acknowledged} writes of 4 KiB");
    assert_has_writes(&copy, acknowledged);
}

/// A file size limit simulates a disk that fails writes without being full.
#[test]
fn a_disk_that_fails_exits_with_code_7_and_loses_nothing_acknowledged() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    // SIGXFSZ is ignored, so that the write fails instead of killing the node. The unit of
    // `ulimit -f` is 512 or 1024 bytes, depending on the shell.
    let script = "trap '' XFSZ; ulimit -f 256; exec \"$@\"";
    let mut node =
        Node::start_in_shell(&[], script, &single_node_arguments(&address, directory.path()));
    node.event("leader");
    let acknowledged = write_until_exit(&address);
    let (error, code) = node.fatal();
    assert!(
        code == 7 && error.contains("cannot append to wal-0000000001-00000000000000000001.log"),
        "{code}: {error}"
    );
    assert!(acknowledged > 20, "128 KiB hold more than {acknowledged} writes of 4 KiB");
    assert_has_writes(directory.path(), acknowledged);
}

/// Two peers both claim to lead term 5. The node cannot continue safely, so it exits.
#[test]
fn a_broken_invariant_exits_with_code_8() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let members = BTreeMap::from([(1, address.clone()), (2, free_address()), (3, free_address())]);
    let peers: Vec<String> =
        members.iter().map(|(id, address)| format!("{id}={address}")).collect();
    let data_dir = directory.path().display().to_string();
    let arguments =
        ["--id", "1", "--peers", &peers.join(","), "--data-dir", &data_dir].map(str::to_owned);
    let mut node = Node::start(&arguments, false);
    node.event("listening");
    let claim = |from| Message {
        from: NodeId(from),
        to: NodeId(1),
        term: Term(5),
        body: MessageBody::Append {
            prev_index: LogIndex(0),
            prev_term: Term(0),
            entries: Vec::new(),
            commit: LogIndex(0),
            round: 1,
        },
    };
    let messages = vec![claim(2), claim(3)];
    block_on(async {
        let mut peer = NodeClient::connect(format!("http://{address}")).await.unwrap();
        // The node may exit before it replies.
        let _ = peer.deliver(tokio_stream::once(messages)).await;
    });
    let (error, code) = node.fatal();
    assert!(code == 8 && error.contains("term 5 has two leaders"), "{code}: {error}");
}

#[test]
fn sigterm_stops_a_node_with_exit_code_0() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = Node::start(&single_node_arguments(&free_address(), directory.path()), false);
    let leader = node.event("leader");
    assert_eq!(
        (&leader["node"], leader["term"].is_u64()),
        (&serde_json::json!(1), true),
        "{leader}"
    );
    node.signal(Signal::SIGTERM);
    node.event("stopped");
    assert_eq!(node.child.wait().unwrap().code(), Some(0));
}

#[test]
fn acknowledged_writes_survive_repeated_sigkill() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let mut expected = BTreeMap::new();
    for round in 0..5 {
        let node = Node::start(&single_node_arguments(&address, directory.path()), false);
        node.event("leader");
        block_on(async {
            let mut client = client(&address);
            for (key, value) in &expected {
                let found = client.get(format!("{key}"), TIMEOUT).await.unwrap();
                assert_eq!(found.as_deref(), Some(format!("{value}").as_bytes()));
            }
            for key in 0..10 {
                client.put(format!("{key}"), format!("{round}"), TIMEOUT).await.unwrap();
                expected.insert(key, round);
            }
            // Leave one more write in flight during the kill; its outcome is unknown.
            let unfinished =
                tokio::time::timeout(Duration::from_millis(1), client.put("other", "x", TIMEOUT));
            let _ = unfinished.await;
        });
        node.signal(Signal::SIGKILL);
        drop(node);
    }
}

/// Executes a write and returns its result.
async fn done(client: &mut StoreClient, operation: Operation) -> Done {
    client.write(operation, TIMEOUT).await.unwrap().done
}

/// A lock holder's lease expires while the leader is paused. A later write that is conditional on
/// the old holder's fencing token must fail.
#[test]
fn a_paused_leader_becomes_a_follower_when_it_resumes_and_nothing_is_lost() {
    let directory = tempfile::tempdir().unwrap();
    let listeners: Vec<TcpListener> =
        (0..3).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    let addresses: Vec<String> =
        listeners.iter().map(|listener| listener.local_addr().unwrap().to_string()).collect();
    drop(listeners);
    let peers: Vec<String> =
        (1..).zip(&addresses).map(|(id, address)| format!("{id}={address}")).collect();
    let start = |id: usize| {
        let data_dir = directory.path().join(id.to_string()).display().to_string();
        let arguments =
            ["--id", &id.to_string(), "--peers", &peers.join(","), "--data-dir", &data_dir]
                .map(str::to_owned);
        Node::start(&arguments, false)
    };
    let nodes: Vec<Node> = (1..=3).map(start).collect();
    block_on(async {
        let mut client =
            StoreClient::connect(addresses.clone(), 0, ClientOptions::default()).unwrap();
        client.put("x", "before", TIMEOUT).await.unwrap();
        let name = || Bytes::from("lock");
        let acquire = |lease| Operation::AcquireLock { name: name(), lease };
        let short = done(&mut client, Operation::GrantLease { ttl_ms: 4_000 }).await;
        let Done::LeaseGranted { lease } = short else { panic!("{short:?}") };
        let taken = done(&mut client, acquire(lease)).await;
        let Done::LockAcquired { token } = taken else { panic!("{taken:?}") };
        let all: Vec<&String> = addresses.iter().collect();
        let (paused, term) = leader_of(&all).await;
        let paused = usize::try_from(paused).unwrap() - 1;
        nodes[paused].signal(Signal::SIGSTOP);
        client.put("x", "during", TIMEOUT).await.unwrap();
        let long = done(&mut client, Operation::GrantLease { ttl_ms: 3_600_000 }).await;
        let Done::LeaseGranted { lease } = long else { panic!("{long:?}") };
        let deadline = Instant::now() + TIMEOUT;
        let next = loop {
            match done(&mut client, acquire(lease)).await {
                Done::LockAcquired { token } => break token,
                busy => {
                    assert!(Instant::now() < deadline, "the first lease does not expire: {busy:?}")
                }
            }
        };
        assert!(next > token);
        nodes[paused].signal(Signal::SIGCONT);
        let mut woken =
            StoreClient::connect(addresses.clone(), paused, ClientOptions::default()).unwrap();
        assert_eq!(woken.get("x", TIMEOUT).await.unwrap().as_deref(), Some(&b"during"[..]));
        let late = Operation::Transaction(Transaction {
            conditions: vec![Condition::LockHeld { name: name(), token }],
            then: vec![Step::Delete { key: Bytes::from("x") }],
            ..Transaction::default()
        });
        let late = done(&mut woken, late).await;
        assert!(matches!(late, Done::Transaction { held: false, .. }), "{late:?}");
        let (_, new_term) = leader_of(&all).await;
        assert!(new_term > term, "term {term}, then {new_term}");
    });
}
