//! Tests on a cluster of your servers, under `cargo test` or nextest. They need the program
//! `labrys` in `PATH`. With `LABRYS_SIM=1`, they run in the simulator.
//!
//! ```no_run
//! # use labrys_linearizability::cluster;
//! cluster::test("etcd").set("workload", "register").set("needs", "power-cut").run(|cluster| {
//!     cluster.wait_for("100 operations succeeded")?;
//!     cluster.power_cut(cluster.nodes()?)?.end()?;
//!     cluster.wait_for("100 operations succeeded")?;
//!     Ok(())
//! });
//! ```

mod faults;
mod history;
mod inside;
mod outside;
mod runner;
mod shared;
mod verbs;
mod watchdog;

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, iter};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub use self::faults::{
    Clock, Disk, FaultKind, Link, MessageAction, PointAction, PowerLoss, Resource,
};
pub use self::history::Pending;
pub use self::runner::{Failure, Test, test};
pub use self::shared::Shared;
pub use self::verbs::{Changes, Fault};

const PROTOCOL: u32 = 1;

/// Why a call has failed.
#[derive(Debug, Deserialize)]
#[serde(tag = "kind", content = "message", rename_all = "kebab-case")]
pub enum Error {
    /// A wait has passed its deadline. The message says what was seen instead.
    Timeout(String),
    /// A command or a node has failed. The call may work later.
    Failed(String),
    /// The call is wrong, or this run cannot perform it.
    Refused(String),
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        let (Error::Timeout(message) | Error::Failed(message) | Error::Refused(message)) = self;
        formatter.write_str(message)
    }
}

impl std::error::Error for Error {}

/// The result of a call.
pub type Result<T = ()> = std::result::Result<T, Error>;

/// What does not change about a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Node {
    /// Its name, such as `n1`.
    pub name: String,
    /// Its IP address.
    pub host: String,
    /// Its client port.
    pub port: u16,
    /// `host:port`.
    pub address: String,
    /// Its role; empty in a system without roles.
    pub role: String,
    /// Its replication group; empty in a system without roles.
    pub group: String,
    /// Its data directory.
    pub data: PathBuf,
    /// The values of the description's variables.
    pub variables: BTreeMap<String, String>,
}

/// What a node is doing now.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    name: String,
    /// The state of its process.
    pub state: State,
    /// The program and the arguments with which it starts.
    pub command: Vec<String>,
}

/// The state of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// It runs.
    Running,
    /// It is stopped by SIGSTOP.
    Paused,
    /// There is none.
    Down,
    /// The node is a spare, or has been removed.
    Absent,
}

/// One node or several: `&node`, `[&a, &b]`, or a `Vec<Node>`.
pub trait Nodes: IntoIterator<Item: Borrow<Node>> {}

impl<T: IntoIterator<Item: Borrow<Node>>> Nodes for T {}

impl<'a> IntoIterator for &'a Node {
    type Item = &'a Node;
    type IntoIter = iter::Once<&'a Node>;

    fn into_iter(self) -> Self::IntoIter {
        iter::once(self)
    }
}

fn names(nodes: impl Nodes) -> Vec<String> {
    nodes.into_iter().map(|node| node.borrow().name.clone()).collect()
}

/// The running cluster. A call returns once its effect is verified. Threads can share it.
#[derive(Clone, Debug)]
pub struct Cluster {
    socket: PathBuf,
    greeting: Greeting,
    all: Arc<[Node]>,
    history: Arc<Mutex<history::History>>,
}

#[derive(Clone, Debug, Deserialize)]
struct Greeting {
    test: String,
    seed: u64,
    timeout_ms: u64,
    time_limit_ms: u64,
    time_left_ms: u64,
}

fn place(location: &Location<'_>) -> String {
    format!("{}:{}", location.file(), location.line())
}

fn exchange<T: DeserializeOwned>(socket: &Path, call: Value) -> Result<T> {
    #[derive(Deserialize)]
    #[serde(rename_all = "kebab-case")]
    enum Reply<T> {
        Ok(T),
        Error(Error),
    }
    let converse = || -> io::Result<Reply<T>> {
        let mut stream = UnixStream::connect(socket)?;
        stream.write_all(format!("{call}\n").as_bytes())?;
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    };
    match converse() {
        Ok(Reply::Ok(value)) => Ok(value),
        Ok(Reply::Error(error)) => Err(error),
        Err(error) => Err(Error::Refused(format!("the run does not answer: {error}"))),
    }
}

impl Cluster {
    fn connect(socket: PathBuf) -> Result<Cluster> {
        let greeting = exchange(&socket, json!({"call": "hello", "protocol": PROTOCOL}))?;
        let all: Vec<Node> = exchange(&socket, json!({"call": "nodes"}))?;
        Ok(Cluster { socket, greeting, all: all.into(), history: Arc::default() })
    }

    #[track_caller]
    fn call<T: DeserializeOwned>(&self, mut call: Value) -> Result<T> {
        call["at"] = json!(place(Location::caller()));
        exchange(&self.socket, call)
    }

    /// Returns the cluster with another deadline for waits and commands than `recovery-timeout`.
    pub fn within(&self, limit: Duration) -> Cluster {
        let mut cluster = self.clone();
        cluster.greeting.timeout_ms = limit.as_millis() as u64;
        cluster
    }

    /// Returns a seed for the test's random choices.
    pub fn seed(&self) -> u64 {
        self.greeting.seed
    }

    /// Returns the node with a name such as `n1`.
    pub fn node(&self, name: &str) -> Result<Node> {
        let found = self.all.iter().find(|node| node.name == name).cloned();
        let known = || names(&*self.all).join(", ");
        found.ok_or_else(|| Error::Refused(format!("unknown node `{name}`. Use {}", known())))
    }

    fn nodes_where(&self, is_wanted: impl Fn(&Status) -> bool) -> Result<Vec<Node>> {
        let all: Vec<Status> = self.call(json!({"call": "nodes"}))?;
        all.into_iter().filter(is_wanted).map(|status| self.node(&status.name)).collect()
    }

    /// Returns the nodes, whether or not they are up, without spares and removed ones.
    pub fn nodes(&self) -> Result<Vec<Node>> {
        self.nodes_where(|status| status.state != State::Absent)
    }

    /// Returns [`Cluster::nodes`] without the given ones.
    pub fn others(&self, than: impl Nodes) -> Result<Vec<Node>> {
        let than = names(than);
        self.nodes_where(|status| status.state != State::Absent && !than.contains(&status.name))
    }

    /// Returns the nodes that `start` can add: those of `spare-nodes`, and removed ones.
    pub fn spares(&self) -> Result<Vec<Node>> {
        self.nodes_where(|status| status.state == State::Absent)
    }

    /// Returns what a node is doing now.
    pub fn status(&self, node: &Node) -> Result<Status> {
        let all: Vec<Status> = self.call(json!({"call": "nodes"}))?;
        let found = all.into_iter().find(|status| status.name == node.name);
        found.ok_or_else(|| Error::Refused(format!("unknown node `{}`", node.name)))
    }

    /// Returns the nodes that claim to lead now, newest term first.
    #[track_caller]
    pub fn leaders(&self) -> Result<Vec<Node>> {
        let names: Vec<String> = self.call(json!({"call": "leaders"}))?;
        names.iter().map(|name| self.node(name)).collect()
    }
}
