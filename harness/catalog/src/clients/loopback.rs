//! Scripted fake nodes on loopback, for testing protocols.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use labrys_history::Value;
use labrys_seed::Seed;
use labrys_workloads::{Client, Op, Outcome};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::clients::Endpoints;
use crate::clients::registers::{RegisterProtocol, protocol};
use crate::description::Variables;

/// The bytes that a node sends in reply to the next request, and whether it then closes the
/// connection.
#[derive(Clone, Debug)]
pub struct Reaction(Vec<u8>, bool);

/// Returns a reaction that replies with `bytes`. If `bytes` is empty, the node stays silent.
pub fn replies_with(bytes: impl Into<Vec<u8>>) -> Reaction {
    Reaction(bytes.into(), false)
}

/// Returns a reaction that replies with `bytes` and closes the connection.
pub fn replies_and_closes(bytes: impl Into<Vec<u8>>) -> Reaction {
    Reaction(bytes.into(), true)
}

/// Outcomes of a read, a write and a cas that were never sent.
pub const UNSENT: [&str; 3] = ["fail [:cannot-connect"; 3];
/// Outcomes when the node rejects the operations.
pub const REFUSED: [&str; 3] = ["fail [:refused"; 3];
/// Outcomes when the reply is inconclusive.
pub const UNKNOWN: [&str; 3] = ["fail [:no-answer", "info [:no-answer", "info [:no-answer"];
/// Outcomes when the reply is garbled.
pub const UNREADABLE: [&str; 3] =
    ["fail [:unreadable-reply", "info [:unreadable-reply", "info [:unreadable-reply"];
/// Outcomes when the node never replies.
pub const TIMED_OUT: [&str; 3] = ["fail :timeout", "info :timeout", "info :timeout"];

/// Starts a node and returns its address. On each connection, the node answers successive requests
/// with `reactions`, in order. It then ignores further requests until the client disconnects.
pub async fn node(reactions: Vec<Reaction>) -> String {
    recording_node(reactions).await.0
}

/// The requests that a node has answered.
pub type Requests = Arc<Mutex<Vec<String>>>;

/// Like [`node`], and also returns its requests.
pub async fn recording_node(reactions: Vec<Reaction>) -> (String, Requests) {
    let requests = Requests::default();
    let recorded = Arc::clone(&requests);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
    let address = listener.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(react(stream, reactions.clone(), Arc::clone(&recorded)));
        }
    });
    (address, requests)
}

/// Returns an address on which nothing listens.
pub async fn unused_address() -> String {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
    listener.local_addr().expect("an address").to_string()
}

async fn react(mut stream: TcpStream, reactions: Vec<Reaction>, requests: Requests) {
    let mut request = vec![0; 1 << 12];
    for Reaction(bytes, closes) in reactions {
        let Ok(length @ 1..) = stream.read(&mut request).await else { return };
        let text = String::from_utf8_lossy(&request[..length]).into_owned();
        requests.lock().expect("no panic").push(text);
        if stream.write_all(&bytes).await.is_err() || closes {
            return;
        }
    }
    while stream.read(&mut request).await.is_ok_and(|length| length > 0) {}
}

/// Returns the outcomes of a read, a write of 1 and a cas from 1 to 2 against a node that plays
/// `reactions`.
pub async fn outcomes<P: RegisterProtocol>(settings: &str, reactions: &[Reaction]) -> [String; 3] {
    outcomes_at::<P>(settings, &node(reactions.to_vec()).await).await
}

/// Like [`outcomes`], against the node at `address`.
pub async fn outcomes_at<P: RegisterProtocol>(settings: &str, address: &str) -> [String; 3] {
    let pair = Value::vector(vec![Value::Int(1), Value::Int(2)]);
    let (read, write, cas) = tokio::join!(
        outcome::<P>(settings, address, Op::new("read", Value::Nil)),
        outcome::<P>(settings, address, Op::new("write", Value::Int(1))),
        outcome::<P>(settings, address, Op::new("cas", pair)),
    );
    [read, write, cas]
}

async fn outcome<P: RegisterProtocol>(settings: &str, address: &str, op: Op) -> String {
    let settings = toml::Value::Table(settings.parse().expect("a table"));
    let made = protocol::<P>(&settings, &Variables::default()).expect("settings");
    let clients = made.clients(&endpoints(address)).expect("clients");
    let mut client = clients.open(0, 0).await.expect("clients connect lazily");
    // Long enough for any reply, but kept short, because tests that expect a timeout wait this
    // long.
    format_outcome(&mut *client, &op.on_key(Value::Int(3)), Duration::from_secs(2)).await
}

/// Returns the endpoints of a single-node cluster.
pub fn endpoints(address: &str) -> Endpoints {
    Endpoints {
        addresses: vec![address.to_owned()],
        options: BTreeMap::new(),
        consistency: String::new(),
        variables: vec![Variables::default()],
        seed: Seed(1),
    }
}

/// Invokes `op` and formats its outcome.
pub async fn format_outcome(client: &mut dyn Client, op: &Op, timeout: Duration) -> String {
    match client.invoke(op, timeout).await {
        Outcome::Ok(value) => format!("ok {value}"),
        Outcome::Fail { error } => format!("fail {error}"),
        Outcome::Info { error } => format!("info {error}"),
        with_fields => format!("{with_fields:?}"),
    }
}

/// Asserts that each outcome starts with the expected prefix.
pub fn assert_prefixes(outcomes: &[String; 3], expected: [&str; 3]) {
    let begin =
        outcomes.iter().zip(expected).all(|(outcome, expected)| outcome.starts_with(expected));
    assert!(begin, "{outcomes:?} instead of {expected:?}");
}
