//! Lets the user's programs drive the cluster of a run: their own faults, and their own tests.
//!
//! Both make the calls of [`protocol`], which a `Session` answers. The program of a fault makes
//! them on its standard output (`own_faults`), and a test on a socket (`socket`). Every fault that
//! they begin passes through the [`FaultDriver`].
//!
//! Calls block, so they run outside the runtime's workers.

mod faults;
mod lines;
mod nodes;
mod own_faults;
mod program;
pub mod protocol;
mod secrets;
mod socket;
mod steps;
mod wait;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use labrys_config::{TestConfig, milliseconds};
use labrys_host::DaemonSpec;
use labrys_testbed::process::lock;
use serde::Serialize;
use tokio::runtime::Handle;

pub(crate) use self::own_faults::OwnFaults;
use self::protocol::{Call, CallError, Greeting, PlacedCall, Reply, VERSION};
pub(crate) use self::socket::FindingCheck;
pub use self::socket::{Asked, ControlSocket, TestCall};
use crate::faults::FaultDriver;
use crate::interpreter::{Counters, Stop};
use crate::under_test::{Cluster, Excuse};

/// What the calls of all programs act on.
pub struct Control {
    config: TestConfig,
    cluster: Arc<Cluster>,
    /// Ends every wait.
    stop: Stop,
    runtime: Handle,
    /// The completed operations of the workload, once it has clients.
    pub(crate) counters: OnceLock<Arc<Counters>>,
}

impl Control {
    /// Must be called within the runtime.
    pub(crate) fn new(config: &TestConfig, cluster: &Arc<Cluster>, stop: &Stop) -> Control {
        Control {
            config: config.clone(),
            cluster: Arc::clone(cluster),
            stop: stop.clone(),
            runtime: Handle::current(),
            counters: OnceLock::new(),
        }
    }

    /// Returns the index of the node with this name.
    fn node(&self, name: &str) -> Result<usize, CallError> {
        let names = self.cluster.node_names();
        names.iter().position(|known| known == name).ok_or_else(|| {
            CallError::refused(format!("unknown node `{name}`. Use {}", names.join(", ")))
        })
    }

    fn nodes(&self, names: &[String]) -> Result<Vec<usize>, CallError> {
        names.iter().map(|name| self.node(name)).collect()
    }

    fn timeout(&self, given_ms: Option<u64>) -> Duration {
        given_ms.map_or(self.config.recovery_timeout(), Duration::from_millis)
    }
}

/// What one test, or one occurrence of a user's fault, has done to the cluster.
#[derive(Default)]
struct Scope {
    /// The id of the fault; `None` for a test.
    within: Option<u64>,
    /// The nodes that its calls have hit.
    hit: Mutex<BTreeSet<String>>,
    /// The exits that it has asked for.
    excuses: Mutex<Vec<Excuse>>,
    /// For a fault that a start has ended, the one that keeps its other nodes down.
    successors: Mutex<BTreeMap<u64, u64>>,
    /// The nodes whose version a start has switched before it failed. A retry must not undo that.
    switched: Mutex<BTreeSet<String>>,
    /// For each node that has not yet come up with a changed start, how it started before. Until it
    /// has, its exit may be the program's mistake, and is excused.
    unproven_starts: Mutex<BTreeMap<usize, (DaemonSpec, Excuse)>>,
    /// Whether it has switched a node to its other version.
    has_upgraded: AtomicBool,
}

impl Scope {
    /// Returns the id of the fault that now stands for the one that was begun as `id`.
    fn current(&self, mut id: u64) -> u64 {
        let successors = lock(&self.successors);
        while let Some(successor) = successors.get(&id) {
            id = *successor;
        }
        id
    }
}

/// Answers the calls of one scope.
#[derive(Clone, Copy)]
struct Session<'a> {
    control: &'a Control,
    driver: &'a FaultDriver,
    scope: &'a Scope,
}

impl Session<'_> {
    /// Answers a line of a fault's program.
    fn answer(self, line: serde_json::Value) -> Reply {
        parse(line).and_then(|placed| self.perform(placed.call)).into()
    }

    fn perform(self, call: Call) -> Result<serde_json::Value, CallError> {
        fn json(value: impl Serialize) -> serde_json::Value {
            serde_json::json!(value)
        }
        let control = self.control;
        crate::idle::end();
        match call {
            Call::Hello { protocol } => self.greet(protocol, control.config.time_limit).map(json),
            Call::Nodes => self.list_nodes().map(json),
            Call::Leaders => self.leaders().map(json),
            Call::Begin { fault } if fault.optional => self.begin_optional(&fault.fault).map(json),
            Call::Begin { fault } => self.begin(&fault.fault).map(json),
            Call::End { id } => self.end_and_wait(&[self.scope.current(id)]).map(json),
            Call::Heal => self.end_and_wait(&self.own_fault_ids()).map(json),
            Call::Start(start) => self.start(&start).map(json),
            Call::Remove { nodes } => self.remove(&nodes).map(json),
            Call::FormCluster => self.form_cluster().map(json),
            Call::MayExit { node, allowed } => self.may_exit(&node, allowed).map(json),
            Call::Run { command, node, timeout_ms } => {
                self.run(command, node.as_deref(), control.timeout(timeout_ms)).map(json)
            }
            Call::Log { node, since } => self.log(&node, since).map(json),
            Call::Wait { until, timeout_ms } => {
                self.wait(until, control.timeout(timeout_ms)).map(json)
            }
            Call::Step { .. }
            | Call::BeginTest { .. }
            | Call::EndTest
            | Call::Finish(_)
            | Call::Note { .. } => Err(CallError::refused("only a test can make this call")),
        }
    }

    fn greet(self, protocol: u32, time_left: Duration) -> Result<Greeting, CallError> {
        check_version(protocol).map_err(CallError::refused)?;
        let config = &self.control.config;
        Ok(Greeting {
            protocol: VERSION,
            test: config.own_test.clone(),
            seed: config.seed.fork("own-test").0 as u32,
            timeout_ms: milliseconds(config.recovery_timeout()),
            time_limit_ms: milliseconds(config.time_limit),
            time_left_ms: milliseconds(time_left),
        })
    }
}

fn parse(line: serde_json::Value) -> Result<PlacedCall, CallError> {
    serde_json::from_value(line).map_err(|error| {
        CallError::refused(format!("not a valid call: {error}. See docs/control.md"))
    })
}

/// Checks the version of the protocol that a library speaks.
///
/// # Errors
/// A message for its user, if Labrys speaks another.
pub fn check_version(protocol: u32) -> Result<(), String> {
    if protocol == VERSION {
        return Ok(());
    }
    Err(format!(
        "the library speaks version {protocol} of the control protocol, and this labrys version \
         {VERSION}. Install both from the same release"
    ))
}
