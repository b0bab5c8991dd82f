//! What a test does to its cluster, and what it waits for.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Cluster, Error, Node, Nodes, Result, names};

/// A fault that is in effect, until [`Fault::end`] or the end of the test. Dropping it does not end
/// it.
#[derive(Debug)]
pub struct Fault {
    /// The nodes on which it is applied.
    pub nodes: Vec<Node>,
    id: u64,
    cluster: Cluster,
}

impl Fault {
    /// Ends the fault, unless it has ended. Nodes that it has kept down are started.
    #[track_caller]
    pub fn end(&self) -> Result {
        self.cluster.call(json!({"call": "end", "id": self.id}))
    }
}

/// How nodes start, this time and later.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Changes<'a> {
    /// Arguments that follow the description's.
    pub arguments: Option<&'a [&'a str]>,
    /// A program and its arguments, in place of the description's.
    pub command: Option<&'a [&'a str]>,
    /// Variables to add to the environment.
    pub environment: Option<BTreeMap<&'a str, &'a str>>,
    /// Whether the nodes switch to their other version, as in an `upgrade`.
    pub other_version: bool,
    /// With `Some(false)`, this call returns before the nodes are ready.
    pub wait: Option<bool>,
}

#[derive(Deserialize)]
struct Begun {
    id: u64,
    nodes: Vec<String>,
}

#[derive(Deserialize)]
struct LogPart {
    text: String,
    end: u64,
}

impl Cluster {
    #[track_caller]
    fn wait<T: DeserializeOwned>(&self, until: Value) -> Result<T> {
        self.call(json!({"call": "wait", "until": until, "timeout_ms": self.greeting.timeout_ms}))
    }

    /// Waits until one node leads, and returns it.
    #[track_caller]
    pub fn wait_for_leader(&self) -> Result<Node> {
        self.wait_for_leader_of(None, None::<Node>)
    }

    /// Waits until one node leads that is none of `old`, and returns it.
    #[track_caller]
    pub fn wait_for_leader_other_than(&self, old: impl Nodes) -> Result<Node> {
        self.wait_for_leader_of(None, old)
    }

    /// Waits until one node of a replication group or role leads that is none of `old`.
    #[track_caller]
    pub fn wait_for_leader_of(&self, group: Option<&str>, old: impl Nodes) -> Result<Node> {
        let until = json!({"for": "leader", "group": group, "other_than": names(old)});
        self.node(&self.wait::<String>(until)?)
    }

    /// Waits until all nodes are ready, and agree on the leader.
    #[track_caller]
    pub fn wait_until_recovered(&self) -> Result {
        self.wait(json!({"for": "recovery"}))
    }

    /// Waits until a node is ready for clients.
    #[track_caller]
    pub fn wait_until_ready(&self, node: &Node) -> Result {
        self.wait(json!({"for": "ready", "node": node.name}))
    }

    /// Waits until a node has no process.
    #[track_caller]
    pub fn wait_for_exit(&self, node: &Node) -> Result {
        self.wait(json!({"for": "exit", "node": node.name}))
    }

    /// Waits for the next such event, as a schedule's `after` does: `100 operations succeeded`.
    #[track_caller]
    pub fn wait_for(&self, event: &str) -> Result {
        self.wait(json!({"for": "event", "event": event}))
    }

    /// Waits until a condition holds, as a schedule's `while` does: `no leader`.
    #[track_caller]
    pub fn wait_for_state(&self, state: &str) -> Result {
        self.wait(json!({"for": "state", "state": state}))
    }

    /// Returns the first line after the position `since` that contains a regular expression.
    #[track_caller]
    pub fn wait_for_log(&self, node: &Node, pattern: &str, since: u64) -> Result<String> {
        self.wait(json!({"for": "log", "node": node.name, "pattern": pattern, "since": since}))
    }

    /// Calls `condition` until it succeeds, and returns its value.
    #[track_caller]
    pub fn wait_until<T, E: Display>(
        &self,
        mut condition: impl FnMut() -> std::result::Result<T, E>,
    ) -> Result<T> {
        let began = Instant::now();
        let limit = Duration::from_millis(self.greeting.timeout_ms);
        let mut result = condition();
        while result.is_err() && began.elapsed() < limit {
            let pause = began.elapsed() / 8;
            std::thread::sleep(pause.clamp(Duration::from_millis(5), Duration::from_millis(200)));
            result = condition();
        }
        let waited = began.elapsed();
        let result = result.map_err(|error| format!("it last returned: {error:#}"));
        self.call::<()>(json!({
            "call": "step", "what": "wait for a condition",
            "took_ms": waited.as_millis() as u64, "error": result.as_ref().err(),
        }))?;
        result.map_err(|seen| {
            Error::Timeout(format!("waited {waited:.1?} for a condition, but {seen}"))
        })
    }

    /// Returns the position of the end of a node's log, which spans all its starts.
    #[track_caller]
    pub fn mark(&self, node: &Node) -> Result<u64> {
        Ok(self.call::<LogPart>(json!({"call": "log", "node": node.name}))?.end)
    }

    /// Returns what a node has printed after the position `since`.
    #[track_caller]
    pub fn log(&self, node: &Node, since: u64) -> Result<String> {
        Ok(self.call::<LogPart>(json!({"call": "log", "node": node.name, "since": since}))?.text)
    }

    /// Begins any fault: a [`FaultKind`](super::FaultKind) with its nodes, as in
    /// `FaultKind::Disk(Disk::Full).on(&node)`, or a value as in a schedule, such as
    /// `json!({"kind": "pause", "target": "leader"})`.
    #[track_caller]
    pub fn begin(&self, fault: impl Serialize) -> Result<Fault> {
        let Begun { id, nodes } = self.call(json!({"call": "begin", "fault": fault}))?;
        let nodes = self.all.iter().filter(|node| nodes.contains(&node.name)).cloned().collect();
        Ok(Fault { nodes, id, cluster: self.clone() })
    }

    /// Asks nodes to exit with SIGTERM, and keeps them down.
    #[track_caller]
    pub fn stop(&self, nodes: impl Nodes) -> Result<Fault> {
        self.begin(json!({"kind": "restart", "data": "intact", "target": target(nodes)}))
    }

    /// Kills nodes with SIGKILL, and keeps them down.
    #[track_caller]
    pub fn kill(&self, nodes: impl Nodes) -> Result<Fault> {
        self.begin(json!({"kind": "kill", "target": target(nodes)}))
    }

    /// Kills nodes at once, and discards what they have not synced.
    #[track_caller]
    pub fn power_cut(&self, nodes: impl Nodes) -> Result<Fault> {
        self.begin(json!({"kind": "power-cut", "loss": "everything", "target": target(nodes)}))
    }

    /// Kills nodes, and empties their data directories.
    #[track_caller]
    pub fn wipe(&self, nodes: impl Nodes) -> Result<Fault> {
        self.begin(json!({"kind": "restart", "data": "empty", "target": target(nodes)}))
    }

    /// Stops nodes with SIGSTOP.
    #[track_caller]
    pub fn pause(&self, nodes: impl Nodes) -> Result<Fault> {
        self.begin(json!({"kind": "pause", "target": target(nodes)}))
    }

    /// Cuts nodes off from the other nodes, but not from each other or from clients.
    #[track_caller]
    pub fn isolate(&self, nodes: impl Nodes) -> Result<Fault> {
        self.begin(json!({"kind": "partition", "shape": {"apart": target(nodes)}}))
    }

    /// Drops the packets from one node to another.
    #[track_caller]
    pub fn cut(&self, from: &Node, to: &Node) -> Result<Fault> {
        let link = json!({"from": from.name, "to": to.name});
        self.begin(json!({"kind": "partition", "shape": {"links": [link]}}))
    }

    /// Ends all faults that the test has begun.
    #[track_caller]
    pub fn heal(&self) -> Result {
        self.call(json!({"call": "heal"}))
    }

    /// Starts nodes that are down, or adds spares. It waits until they accept connections and, if
    /// no fault is active, until the cluster is ready.
    #[track_caller]
    pub fn start(&self, nodes: impl Nodes) -> Result {
        self.start_with(nodes, Changes::default())
    }

    /// Like [`Cluster::start`], with changes.
    #[track_caller]
    pub fn start_with(&self, nodes: impl Nodes, changes: Changes) -> Result {
        let mut call = json!(changes);
        call["call"] = json!("start");
        call["nodes"] = json!(names(nodes));
        self.call(call)
    }

    /// Stops nodes with SIGTERM, and starts them.
    #[track_caller]
    pub fn restart(&self, nodes: impl Nodes) -> Result {
        self.start(self.stop(nodes)?.nodes)
    }

    /// Stops nodes for good, and makes them spares. Telling the system about it is up to you.
    #[track_caller]
    pub fn remove(&self, nodes: impl Nodes) -> Result {
        self.call(json!({"call": "remove", "nodes": names(nodes)}))
    }

    /// Starts the nodes that are down, and runs the description's `form-cluster` again, as is
    /// needed after all were wiped.
    #[track_caller]
    pub fn form_cluster(&self) -> Result {
        self.call(json!({"call": "form-cluster"}))
    }

    /// Says whether an exit of a node is no crash from now on.
    #[track_caller]
    pub fn may_exit(&self, node: &Node, is_allowed: bool) -> Result {
        self.call(json!({"call": "may-exit", "node": node.name, "allowed": is_allowed}))
    }

    /// Runs a command in the clients' network, without a shell, and returns its output.
    #[track_caller]
    pub fn run(&self, command: &[&str]) -> Result<String> {
        let limit = self.greeting.timeout_ms;
        self.call(json!({"call": "run", "command": command, "timeout_ms": limit}))
    }

    /// Like [`Cluster::run`], on a node's machine. The command may shut the node down.
    #[track_caller]
    pub fn run_on(&self, node: &Node, command: &[&str]) -> Result<String> {
        let limit = self.greeting.timeout_ms;
        self.call(
            json!({"call": "run", "command": command, "node": node.name, "timeout_ms": limit}),
        )
    }
}

pub(super) fn target(nodes: impl Nodes) -> Value {
    json!({"named": names(nodes)})
}
