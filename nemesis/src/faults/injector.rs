//! What an injector is, and what it works with on a node.
//!
//! Invariants: every step may be repeated; `undo` works from the fault alone, whether it was applied wholly, in part or not at all, with or
//! without its evidence; a step on one node does not depend on another node. What a fault shares with others that overlap it (a stopped
//! process, a dead node, a chain of rules) goes when the last of them is undone.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::mem::discriminant;

use super::{Fault, injector_of, network};
use crate::engine::Engine;
use crate::evidence::{Effect, NodeFailure, Observation, Step};
use crate::host::{DaemonSpec, Host, HostError, ProcessIdentity, ProcessState, Signal};
use crate::protocol::ActiveFault;

/// Why a step failed on a node: only people read it.
pub(crate) type Problem = Box<dyn std::error::Error + Send + Sync>;

/// What came of a step on a node. What was seen before it failed counts all the same.
pub(crate) type Done = Result<(), Problem>;

/// Applies and undoes the faults of one family, on one node at a time.
pub(crate) trait Injector: Sync {
    /// Why the fault could not be undone, and hence must not be applied, by what is known: the host is not touched.
    fn check(&self, _node: &Node<'_>) -> Done {
        Ok(())
    }
    /// Looks at what it will be done to. What is seen is journalled before [`Injector::apply`].
    fn prepare(&self, _node: &Node<'_>) -> Done {
        Ok(())
    }
    fn apply(&self, node: &Node<'_>) -> Done;
    fn verify(&self, _node: &Node<'_>) -> Done {
        Ok(())
    }
    fn undo(&self, node: &Node<'_>) -> Done;
    fn verify_undone(&self, node: &Node<'_>) -> Done {
        node.has_come_back()
    }
}

#[derive(Debug, Default)]
pub(crate) struct StepReport {
    pub observations: Vec<Observation>,
    pub failures: Vec<NodeFailure>,
    /// How these nodes' daemons are started from now on, where that has changed; it is in the journal already.
    pub daemons: BTreeMap<String, DaemonSpec>,
}

const NO_SUCH_NODE: &str = "unknown node";

impl Engine {
    pub(crate) fn host(&self, name: &str) -> Result<&dyn Host, Problem> {
        Ok(self.hosts.get(name).ok_or(NO_SUCH_NODE)?.as_ref())
    }

    /// The nodes on which something is to be done for a fault.
    fn nodes_of<'a>(&'a self, fault: &'a ActiveFault) -> Vec<&'a str> {
        match &fault.resolved {
            Fault::Network { .. } => network::receivers(self, fault),
            // The cluster is changed from one place.
            Fault::Membership { .. } => fault.resolved.nodes().into_iter().take(1).collect(),
            resolved => resolved.nodes(),
        }
    }

    pub(crate) fn objections(&self, fault: &ActiveFault) -> Vec<NodeFailure> {
        let mut named = fault.resolved.nodes();
        if let Fault::Partition(cut) = &fault.resolved {
            named.extend(cut.links.iter().map(|link| link.from.as_str()));
        }
        named.retain(|name| !self.hosts.contains_key(*name));
        if !named.is_empty() {
            return named.into_iter().map(|name| failure(name, Step::Apply, &NO_SUCH_NODE.into())).collect();
        }
        let check = |name: &str| {
            let node = Node::new(self, fault, name)?;
            injector_of(&node).check(&node)
        };
        let objection = |name: &str| Some(failure(name, Step::Apply, &check(name).err()?));
        self.nodes_of(fault).into_iter().filter_map(objection).collect()
    }

    /// Takes a step on all nodes that are acted upon here, on each in a thread of its own.
    pub(crate) fn take(&self, fault: &ActiveFault, step: Step) -> StepReport {
        let only = self.only.as_deref();
        let nodes = self.nodes_of(fault).into_iter().filter(|node| only.is_none_or(|only| only == *node));
        let mut report = StepReport::default();
        std::thread::scope(|threads| {
            let workers: Vec<_> =
                nodes.map(|name| (name, threads.spawn(move || take_on(self, fault, name, step)))).collect();
            for (name, worker) in workers {
                let of_node = worker.join().unwrap_or_else(|_| StepReport {
                    failures: vec![failure(name, step, &"the injector panicked".into())],
                    ..StepReport::default()
                });
                report.observations.extend(of_node.observations);
                report.failures.extend(of_node.failures);
                report.daemons.extend(of_node.daemons);
            }
        });
        report
    }
}

fn take_on(engine: &Engine, fault: &ActiveFault, name: &str, step: Step) -> StepReport {
    let node = match Node::new(engine, fault, name) {
        Ok(node) => node,
        Err(problem) => {
            return StepReport { failures: vec![failure(name, step, &problem)], ..StepReport::default() };
        }
    };
    let injector = injector_of(&node);
    let done = match step {
        Step::Prepare => injector.prepare(&node),
        Step::Apply => injector.apply(&node),
        Step::Verify => injector.verify(&node),
        Step::Undo => injector.undo(&node),
        Step::VerifyUndone => injector.verify_undone(&node),
    };
    let mut report = node.report.into_inner();
    report.failures.extend(done.err().map(|problem| failure(name, step, &problem)));
    report
}

fn failure(node: &str, step: Step, problem: &Problem) -> NodeFailure {
    NodeFailure { node: node.to_owned(), step, detail: problem.to_string() }
}

pub(crate) struct Node<'a> {
    pub engine: &'a Engine,
    /// With what has been seen of it so far.
    pub fault: &'a ActiveFault,
    pub name: &'a str,
    pub host: &'a dyn Host,
    report: RefCell<StepReport>,
}

impl<'a> Node<'a> {
    pub fn new(engine: &'a Engine, fault: &'a ActiveFault, name: &'a str) -> Result<Node<'a>, Problem> {
        Ok(Node { engine, fault, name, host: engine.host(name)?, report: RefCell::default() })
    }

    pub fn saw(&self, effect: Effect) {
        self.saw_on(self.name, effect);
    }

    /// Notes it unless an earlier step of the fault has seen such a thing here: an undoing may be repeated.
    pub fn saw_once(&self, effect: Effect) {
        if !self.earlier().any(|seen| discriminant(seen) == discriminant(&effect)) {
            self.saw(effect);
        }
    }

    /// Notes what was seen on a node, this or another one.
    pub fn saw_on(&self, node: &str, effect: Effect) {
        self.report.borrow_mut().observations.push(Observation { node: node.to_owned(), effect });
    }

    pub fn starts_from_now_on(&self, node: &str, daemon: DaemonSpec) {
        self.report.borrow_mut().daemons.insert(node.to_owned(), daemon);
    }

    pub fn fault_id(&self) -> u64 {
        self.fault.report.fault_id
    }

    /// What earlier steps of the fault have seen here.
    pub fn earlier(&self) -> impl Iterator<Item = &'a Effect> {
        self.fault.report.evidence.on(self.name)
    }

    /// The other faults that are applied here, or may be.
    pub fn others(&self) -> impl Iterator<Item = &'a ActiveFault> {
        let name = self.name;
        let is_here = move |other: &&ActiveFault| other.resolved.nodes().contains(&name);
        self.engine.active_besides(self.fault_id()).filter(is_here)
    }

    /// What has been seen here of other faults.
    pub fn effects_of_others(&self) -> impl Iterator<Item = &'a Effect> {
        let name = self.name;
        self.engine.active_besides(self.fault_id()).flat_map(move |other| other.report.evidence.on(name))
    }

    pub fn daemon(&self) -> Result<&'a DaemonSpec, Problem> {
        Ok(self.engine.daemons.get(self.name).ok_or("it is not known how to start its daemon")?)
    }

    /// Its daemon and what that does; `None` if there is none that is alive.
    pub fn living(&self) -> Result<Option<(ProcessIdentity, ProcessState)>, HostError> {
        let Some(process) = self.host.daemon()? else { return Ok(None) };
        let state = self.host.process_state(process)?;
        Ok((state != ProcessState::Gone).then_some((process, state)))
    }

    pub fn is_gone(&self, process: ProcessIdentity) -> Result<bool, HostError> {
        Ok(self.host.process_state(process)? == ProcessState::Gone)
    }

    /// What came of something done to a process; `None` if it failed because the process is gone.
    pub fn unless_gone<T, E: Into<Problem>>(
        &self,
        process: ProcessIdentity,
        done: Result<T, E>,
    ) -> Result<Option<T>, Problem> {
        match done {
            Ok(done) => Ok(Some(done)),
            Err(_) if self.is_gone(process)? => Ok(None),
            Err(problem) => Err(problem.into()),
        }
    }

    /// Sends a signal; `false` if the process died before it could be sent.
    pub fn signal(&self, process: ProcessIdentity, signal: Signal) -> Result<bool, Problem> {
        Ok(self.unless_gone(process, self.host.signal(process, signal))?.is_some())
    }

    /// The state of a process once `is_settled` holds of it. `otherwise` says what it has not done, or still does, if that takes too long.
    pub fn settled(
        &self,
        process: ProcessIdentity,
        otherwise: &str,
        is_settled: impl Fn(ProcessState) -> bool,
    ) -> Result<ProcessState, Problem> {
        let patience = self.engine.patience;
        let settled = patience.wait_for(|| {
            let state = self.host.process_state(process)?;
            Ok::<_, HostError>(is_settled(state).then_some(state))
        })?;
        let late = || format!("process {} {otherwise} after {} ms", process.pid, patience.settle_ms);
        Ok(settled.ok_or_else(late)?)
    }

    /// Has a process that may be stopped go on.
    pub fn go_on(&self, process: ProcessIdentity) -> Done {
        self.signal(process, Signal::Continue)?;
        self.settled(process, "is still stopped", |state| state != ProcessState::Stopped).map(drop)
    }

    pub fn wait_for_end(&self, process: ProcessIdentity) -> Done {
        self.settled(process, "is not gone", |state| state == ProcessState::Gone).map(drop)
    }

    /// Whether a process has ended by itself, or of the fault at hand: not of another fault, nor because the nodes are over.
    pub fn has_ended(&self, process: ProcessIdentity) -> Result<bool, HostError> {
        Ok(self.is_to_live() && self.is_gone(process)? && self.host.daemon()? == Some(process))
    }

    /// Kills the daemon and sees that it is gone; `None`: it was dead already.
    pub fn kill(&self) -> Result<Option<ProcessIdentity>, Problem> {
        let Some((process, _)) = self.living()? else { return Ok(None) };
        if !self.signal(process, Signal::Kill)? {
            return Ok(None);
        }
        self.wait_for_end(process)?;
        self.verify_no_unknown_listener()?;
        Ok(Some(process))
    }

    /// Verifies a kill or a pause from outside: no process that the signal missed serves the node's port.
    pub fn verify_no_unknown_listener(&self) -> Done {
        let Some(port) = self.engine.daemons.get(self.name).and_then(|daemon| daemon.port) else {
            return Ok(());
        };
        let closed = || self.host.has_unknown_listener(port).map(|is_open| (!is_open).then_some(()));
        let still_open = || {
            format!(
                "port {port} still accepts connections: its server is not a process of this node. Run the server from the `start` command, not \
                 through a service such as dockerd or systemd"
            )
        };
        Ok(self.engine.patience.wait_for(closed)?.ok_or_else(still_open)?)
    }

    /// Sees that the daemon is dead.
    pub fn is_down(&self) -> Done {
        match self.living()? {
            None => self.verify_no_unknown_listener(),
            Some((process, _)) => {
                Err(format!("something else has started the daemon again, as process {}", process.pid).into())
            }
        }
    }

    /// Whether another fault goes on to hold the node down.
    pub fn is_held_down(&self) -> bool {
        self.others().any(|other| other.resolved.holds_down())
    }

    /// Whether another fault may end a daemon by its disk, as soon as it is started.
    pub fn has_disk_fault(&self) -> bool {
        self.others().any(|other| matches!(other.resolved, Fault::Disk { .. }))
    }

    /// Whether its daemon must be alive when the fault at hand is undone.
    pub fn is_to_live(&self) -> bool {
        !self.is_held_down() && !self.has_disk_fault() && !self.engine.nodes_are_over
    }

    /// Starts the daemon, unless it lives, another fault holds the node down, or nodes are over.
    pub fn start_again(&self) -> Done {
        if self.engine.nodes_are_over {
            return Ok(());
        }
        self.saw(if self.is_held_down() {
            Effect::StillHeld
        } else if let Some((process, _)) = self.living()? {
            Effect::AlreadyRunning { process }
        } else {
            Effect::Restarted { process: self.host.start_daemon(self.daemon()?)? }
        });
        Ok(())
    }

    /// Sees that the daemon is alive, if it must be.
    pub fn has_come_back(&self) -> Done {
        if self.is_to_live() && self.living()?.is_none() {
            return Err("the daemon exited right after it was started".into());
        }
        Ok(())
    }
}
