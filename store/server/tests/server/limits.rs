//! Request limits and metrics. A refused request must never take effect.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use labrys_raft::NodeId;
use labrys_store::api::TimedRequest;
use labrys_store::api::limits::{MAX_MESSAGE_BYTES, MAX_REQUEST_BYTES};
use labrys_store::api::node_client::NodeClient;
use labrys_store::client::AttemptError;
use labrys_store::client::logic::Reply;
use labrys_store::machine::{Command, Operation, SessionId, WriteId};
use labrys_store::server::ClientRequest;
use tonic::transport::Channel;

use crate::common::process::free_address;
use crate::common::{Cluster, GetAndPut, TIMEOUT, block_on};

/// Sends one put in a new session, without retries.
async fn put(
    channel: Channel,
    number: u64,
    value_bytes: usize,
    timeout_ms: u64,
) -> Result<Reply, tonic::Status> {
    let write_id = WriteId { session: SessionId(number.into()), sequence: 1, established: false };
    let operation = Operation::put(format!("{number}"), vec![7; value_bytes]);
    let request = ClientRequest::Write(Command { write_id, operation });
    let reply = NodeClient::new(channel).ask(TimedRequest { request, timeout_ms }).await?;
    Ok(reply.into_inner())
}

async fn channel(cluster: &Cluster) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{}", cluster.addresses()[0])).unwrap();
    endpoint.connect().await.unwrap()
}

/// Sends waves of concurrent puts until some succeed and some are refused, then checks that exactly
/// the successful ones took effect.
#[test]
fn a_write_refused_as_overloaded_never_takes_effect() {
    block_on(async {
        let cluster = Cluster::start_adjusted(1, |options| options.raft.max_pending = 2);
        cluster.leader().await;
        let before = cluster.settled().await[0].last_index;
        let channel = channel(&cluster).await;
        let mut done = Vec::new();
        let mut refused = Vec::new();
        let deadline = Instant::now() + TIMEOUT;
        for wave in 0.. {
            let put = |number| tokio::spawn(put(channel.clone(), number, 1, 30_000));
            let attempts: Vec<_> =
                (wave * 32..(wave + 1) * 32).map(|number| (number, put(number))).collect();
            for (number, attempt) in attempts {
                match attempt.await.unwrap().unwrap() {
                    Reply::Ok(_) => done.push(number),
                    Reply::Failed { error: AttemptError::Overloaded, .. } => refused.push(number),
                    other => panic!("{number}: {other:?}"),
                }
            }
            if !done.is_empty() && !refused.is_empty() {
                break;
            }
            assert!(Instant::now() < deadline, "{} done, {} refused", done.len(), refused.len());
        }
        let status = &cluster.settled().await[0];
        assert_eq!(status.last_index - before, done.len() as u64, "one entry per successful write");
        let mut client = cluster.client(0);
        for (numbers, exists) in [(done, true), (refused, false)] {
            for number in numbers {
                let value = client.get(format!("{number}"), TIMEOUT).await.unwrap();
                assert_eq!(value.is_some(), exists, "{number}");
            }
        }
    });
}

/// Returns the HTTP status code and body.
async fn fetch(address: &str, path: &str) -> (u16, String) {
    let address = address.to_owned();
    let path = path.to_owned();
    let fetch = move || {
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n")
            .unwrap();
        let mut reply = String::new();
        stream.read_to_string(&mut reply).unwrap();
        let (head, body) = reply.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
    };
    tokio::task::spawn_blocking(fetch).await.unwrap()
}

#[test]
fn oversized_and_expired_requests_are_refused_and_counted() {
    block_on(async {
        let address = free_address();
        let metrics_listen = address.clone();
        let cluster = Cluster::start_adjusted(1, move |options| {
            options.metrics_listen = Some(metrics_listen.clone());
        });
        cluster.leader().await;
        let before = cluster.settled().await[0].last_index;
        let channel = channel(&cluster).await;
        for (bytes, timeout_ms, expected) in [
            (MAX_REQUEST_BYTES, 1000, AttemptError::TooLarge),
            (1, 0, AttemptError::DeadlineExpired),
        ] {
            let reply = put(channel.clone(), 1, bytes, timeout_ms).await.unwrap();
            assert!(matches!(reply, Reply::Failed { error, .. } if error == expected), "{reply:?}");
        }
        // This request exceeds the gRPC message limit, so the transport rejects it before decoding
        // it.
        assert!(put(channel, 1, MAX_MESSAGE_BYTES, 1000).await.is_err());
        let mut client = cluster.client(0);
        let error = client.put("x", vec![7; MAX_MESSAGE_BYTES], TIMEOUT).await.unwrap_err();
        assert_eq!((error.error, error.definite), (AttemptError::TooLarge, true), "{error}");
        assert_eq!(cluster.settled().await[0].last_index, before);
        client.put("x", "1", TIMEOUT).await.unwrap();

        let (code, text) = fetch(&address, "/metrics").await;
        assert_eq!(code, 200, "{text}");
        for line in [
            "labrys_store_requests_total{result=\"ok\"} 1",
            "labrys_store_requests_total{result=\"too-large\"} 1",
            "labrys_store_requests_total{result=\"deadline-expired\"} 1",
            "labrys_store_is_leader 1",
            "labrys_store_keys 1",
            "labrys_store_inflight_requests 0",
        ] {
            assert!(text.lines().any(|found| found == line), "no `{line}` in:\n{text}");
        }
        // Each metric has its help, its type and a value.
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (name, value) = line.split_once([' ', '{']).unwrap();
            let name = ["_bucket", "_sum", "_count"]
                .iter()
                .find_map(|part| name.strip_suffix(part))
                .unwrap_or(name);
            assert!(
                text.contains(&format!("# HELP {name} "))
                    && text.contains(&format!("# TYPE {name} "))
            );
            assert!(value.rsplit(' ').next().unwrap().parse::<f64>().is_ok(), "{line}");
        }
        assert_eq!(fetch(&address, "/nonsense").await.0, 404);
    });
}

/// The node loses its leader when a majority is killed, and regains one after a restart.
#[test]
fn a_node_is_healthy_while_it_knows_a_leader() {
    block_on(async {
        let address = free_address();
        let metrics_listen = address.clone();
        let mut cluster = Cluster::start_adjusted(3, move |options| {
            let is_first = options.raft.id == NodeId(1);
            options.metrics_listen = is_first.then(|| metrics_listen.clone());
        });
        let until = async |expected: u16| {
            let deadline = Instant::now() + TIMEOUT;
            while fetch(&address, "/health").await.0 != expected {
                assert!(Instant::now() < deadline, "/health never returned {expected}");
            }
        };
        until(200).await;
        cluster.kill(2);
        cluster.kill(3);
        until(503).await;
        cluster.restart(2);
        until(200).await;
    });
}
