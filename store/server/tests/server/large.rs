//! Nodes with more data than memory.

use std::path::Path;
use std::time::{Duration, Instant};

use labrys_store::api::etcd::services::k_v_client::KVClient;
use labrys_store::api::etcd::services::watch_client::WatchClient;
use labrys_store::api::etcd::{
    RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
};
use labrys_store::client::{ClientOptions, StoreClient};
use labrys_store::machine::{Done, Operation, Step, Transaction};
use prost::Message as _;
use tonic::Code;
use tonic::transport::Channel;

use crate::common::process::{Node, free_address, single_node_arguments};
use crate::common::{GetAndPut, TIMEOUT, block_on, client, status};

const KEYS: u64 = 256 * 1024;
const BATCH_KEYS: u64 = 128;

/// Consecutive numbers are far apart in the tree.
fn key(number: u64) -> String {
    format!("{:016x}", number.reverse_bits())
}

/// 4 KiB.
fn value(number: u64) -> String {
    key(number).repeat(256)
}

/// Starts a node that returns large buffers to the kernel when it frees them. By default, glibc
/// keeps them in its heap, which adds 30 to 130 MB to the peak, depending on the threads' timing.
fn start_without_heap_slack(arguments: &[String]) -> Node {
    Node::start_in_shell(&[], "MALLOC_MMAP_THRESHOLD_=262144 exec \"$@\"", arguments)
}

/// The peak of all resident memory, which includes the program's code.
fn assert_small(node: &Node) {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.child.id())).unwrap();
    let peak_kib: u64 = status
        .split_whitespace()
        .skip_while(|word| *word != "VmHWM:")
        .nth(1)
        .unwrap()
        .parse()
        .unwrap();
    println!("peak: {peak_kib} KiB");
    assert!(peak_kib * 1024 < 256_000_000);
}

#[test]
#[ignore = "writes several GB: cargo xtask test --all"]
fn a_node_with_a_gigabyte_restarts_serves_and_catches_up_a_follower_in_256_megabytes() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let addresses = [(); 3].map(|()| free_address());
    let start = |id: usize| {
        let [one, two, three] = &addresses;
        let data = directory.path().join(id.to_string());
        let flags = [
            format!("--id={id}"),
            format!("--peers=1={one},2={two},3={three}"),
            format!("--data-dir={}", data.display()),
        ];
        Node::start(&flags, false)
    };
    block_on(async {
        let mut client =
            StoreClient::connect(addresses.to_vec(), 0, ClientOptions::default()).unwrap();
        let founders = [1, 2].map(start);
        for first in (0..KEYS).step_by(BATCH_KEYS as usize) {
            let put = |number| Step::Put {
                key: key(number).into(),
                value: value(number).into(),
                lease: None,
            };
            let batch = Transaction {
                then: (first..first + BATCH_KEYS).map(put).collect(),
                ..Transaction::default()
            };
            assert!(matches!(
                client.write(Operation::Transaction(batch), TIMEOUT).await.unwrap().done,
                Done::Transaction { .. }
            ));
        }
        founders.into_iter().for_each(|node| assert_small(&node));

        let nodes = [1, 2, 3].map(start);
        let deadline = Instant::now() + Duration::from_secs(900);
        for number in (0..).step_by(7919).map(|number| number % KEYS) {
            assert_eq!(client.get(key(number), TIMEOUT).await.unwrap().unwrap(), value(number));
            client.put(key(number), value(number), TIMEOUT).await.unwrap();
            if status(&addresses[2], None).await.is_some_and(|status| status.key_count == KEYS) {
                break;
            }
            assert!(Instant::now() < deadline, "the third node does not catch up");
        }
        assert!(nodes[2].event("snapshot_installed")["bytes"].as_u64().unwrap() > 1_000_000_000);
        nodes.iter().for_each(assert_small);
    });
}

#[test]
fn a_client_that_takes_no_replies_cannot_fill_the_memory() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let get = RangeRequest { key: "large".into(), ..RangeRequest::default() };
    let step = RequestOp { range: Some(get.clone()), ..RequestOp::default() };
    let txn = TxnRequest { success: vec![step.encode_to_vec().into()], ..TxnRequest::default() };
    block_on(async {
        let node = start_without_heap_slack(&single_node_arguments(&address, directory.path()));
        client(&address).put("large", vec![7; 1 << 20], TIMEOUT).await.unwrap();
        let endpoint = Channel::from_shared(format!("http://{address}")).unwrap();
        // Without a window it receives no data, only errors.
        let channel = endpoint.initial_stream_window_size(0).connect().await.unwrap();
        let stalled = KVClient::new(channel);
        let mut calls = tokio::task::JoinSet::new();
        for _ in 0..256 {
            let mut reader = stalled.clone();
            let mut writer = stalled.clone();
            let get = get.clone();
            let txn = txn.clone();
            calls.spawn(async move {
                (reader.range(get).await.unwrap_err().code(), Code::ResourceExhausted)
            });
            calls.spawn(
                async move { (writer.txn(txn).await.unwrap_err().code(), Code::Unavailable) },
            );
        }
        // A reply is not counted while it is being encoded, so somewhat more than 128 may be
        // admitted.
        for _ in 0..512 - 160 {
            let (code, expected) = calls.join_next().await.unwrap().unwrap();
            assert_eq!(code, expected);
        }
        client(&address).put("small", "1", TIMEOUT).await.unwrap();
        // This succeeds once the node has closed the other connection.
        assert_eq!(
            client(&address).get("large", 3 * TIMEOUT).await.unwrap().unwrap().len(),
            1 << 20
        );
        assert_small(&node);
    });
}

#[test]
fn watchers_that_take_no_events_only_delay_another() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let create = WatchCreateRequest {
        key: "large".into(),
        start_revision: 1,
        ..WatchCreateRequest::default()
    };
    let watch = async |channel: Channel| {
        let request = WatchRequest { create: Some(create.clone()), ..WatchRequest::default() };
        let mut responses = WatchClient::new(channel)
            .watch(tokio_stream::once(request))
            .await
            .unwrap()
            .into_inner();
        assert!(responses.message().await.unwrap().unwrap().created);
        responses
    };
    block_on(async {
        let node = start_without_heap_slack(&single_node_arguments(&address, directory.path()));
        client(&address).put("large", vec![7; 1 << 20], TIMEOUT).await.unwrap();
        let endpoint = Channel::from_shared(format!("http://{address}")).unwrap();
        let narrow = endpoint.clone().initial_stream_window_size(1024).connect().await.unwrap();
        let mut stalled = Vec::new();
        for _ in 0..400 {
            stalled.push(watch(narrow.clone()).await);
        }
        let mut healthy = watch(endpoint.connect().await.unwrap()).await;
        let response = tokio::time::timeout(3 * TIMEOUT, healthy.message()).await.unwrap();
        assert_eq!(response.unwrap().unwrap().events.len(), 1);
        assert_small(&node);
    });
}

fn flip_a_bit_of(text: &str, file: &Path) {
    let mut bytes = std::fs::read(file).unwrap();
    let position = bytes.windows(text.len()).position(|window| window == text.as_bytes()).unwrap();
    bytes[position] ^= 1;
    std::fs::write(file, bytes).unwrap();
}

#[test]
fn a_node_exits_when_it_reads_a_damaged_value_or_has_lost_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let start = || start_without_heap_slack(&single_node_arguments(&address, directory.path()));
    let ctl = |words: &[&str]| {
        crate::common::process::run(&[&["ctl", "--endpoints", &address], words].concat())
            .status
            .success()
    };
    block_on(async {
        let node = start();
        for number in 0..9 {
            client(&address).put(key(number), value(number), TIMEOUT).await.unwrap();
        }
        assert!(ctl(&["snapshot"]));
        drop(node);
        flip_a_bit_of(&value(4), &directory.path().join("state-1.redb"));
        let mut node = start();
        assert_eq!(client(&address).get(key(0), TIMEOUT).await.unwrap().unwrap(), value(0));
        assert!(!ctl(&["--timeout-ms=2000", "get", &key(4)]));
        let (error, code) = node.fatal();
        assert!(code == 5 && error.starts_with("state-1.redb is damaged"), "{code}: {error}");

        std::fs::write(directory.path().join("wal-0000000001-00000000000000000001.log"), "")
            .unwrap();
        assert_eq!(start().fatal().1, 5);
        let (error, code) = start().fatal();
        assert!(code == 5 && error.starts_with("the log is missing"), "{code}: {error}");
    });
}
