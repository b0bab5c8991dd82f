//! The [`Injector`] trait, and the per-node context in which it runs.
//!
//! Invariants: every step is idempotent. `undo` needs only the fault's description: it must work
//! whether the fault was applied fully, partly or not at all, and whether or not there is evidence.
//! A step on one node does not depend on other nodes. If overlapping faults share some state (a
//! stopped process, a dead node, a chain of rules), that state is reverted only when the last of
//! them is undone.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::mem::discriminant;

use labrys_faults::types::{ActiveFault, Effect, Fault, NodeFailure, Observation};
use labrys_host::{DaemonSpec, Host, HostError, ProcessIdentity, ProcessState, Signal};

use super::state::RunState;

/// The error of a step on a node. It is only displayed, never matched.
pub(crate) type StepError = Box<dyn std::error::Error + Send + Sync>;

/// The result of a step on a node. Observations made before a failure are kept.
pub(crate) type StepResult = Result<(), StepError>;

/// Applies and undoes the faults of one family, on one node at a time.
pub(crate) trait Injector: Sync {
    /// Checks the preconditions for applying and undoing the fault, without touching the host.
    fn check(&self, _node: &Node<'_>) -> StepResult {
        Ok(())
    }
    /// Records the state that undo will need. It is journalled before [`Injector::apply`].
    fn prepare(&self, _node: &Node<'_>) -> StepResult {
        Ok(())
    }
    fn apply(&self, node: &Node<'_>) -> StepResult;
    fn verify(&self, _node: &Node<'_>) -> StepResult {
        Ok(())
    }
    fn undo(&self, node: &Node<'_>) -> StepResult;
    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        node.verify_running()
    }
}

#[derive(Debug, Default)]
pub(crate) struct StepReport {
    pub observations: Vec<Observation>,
    pub failures: Vec<NodeFailure>,
    /// Changed daemon specifications, by node. They are already journalled.
    pub daemons: BTreeMap<String, DaemonSpec>,
}

pub(crate) struct Node<'a> {
    pub run: &'a RunState,
    /// The fault, with the evidence of its earlier steps.
    pub fault: &'a ActiveFault,
    pub name: &'a str,
    pub host: &'a dyn Host,
    report: RefCell<StepReport>,
}

impl<'a> Node<'a> {
    pub fn new(
        run: &'a RunState,
        fault: &'a ActiveFault,
        name: &'a str,
    ) -> Result<Node<'a>, StepError> {
        Ok(Node { run, fault, name, host: run.host(name)?, report: RefCell::default() })
    }

    pub fn into_report(self) -> StepReport {
        self.report.into_inner()
    }

    pub fn record(&self, effect: Effect) {
        self.record_on(self.name, effect);
    }

    /// Records an effect unless an earlier step recorded one of the same variant on this node. This
    /// avoids duplicates when an undo is retried.
    pub fn record_once(&self, effect: Effect) {
        if !self.earlier().any(|seen| discriminant(seen) == discriminant(&effect)) {
            self.record(effect);
        }
    }

    /// Records an observation that does not count as an effect. `description` completes a sentence
    /// that starts with the node's name.
    pub fn note(&self, description: impl Into<String>) {
        self.record(Effect::Other { description: description.into(), is_effect: false });
    }

    /// Records an effect on any node.
    pub fn record_on(&self, node: &str, effect: Effect) {
        self.report.borrow_mut().observations.push(Observation { node: node.to_owned(), effect });
    }

    pub fn set_daemon_spec(&self, node: &str, daemon: DaemonSpec) {
        self.report.borrow_mut().daemons.insert(node.to_owned(), daemon);
    }

    pub fn fault_id(&self) -> u64 {
        self.fault.report.fault_id
    }

    /// Returns the effects that this fault's earlier steps recorded on this node.
    pub fn earlier(&self) -> impl Iterator<Item = &'a Effect> {
        self.fault.report.evidence.on(self.name)
    }

    /// Returns the other active faults that target this node.
    pub fn others(&self) -> impl Iterator<Item = &'a ActiveFault> {
        let name = self.name;
        let is_here = move |other: &&ActiveFault| other.resolved.nodes().contains(&name);
        self.run.active_except(self.fault_id()).filter(is_here)
    }

    /// Returns the effects that other active faults recorded on this node.
    pub fn effects_of_others(&self) -> impl Iterator<Item = &'a Effect> {
        let name = self.name;
        self.run
            .active_except(self.fault_id())
            .flat_map(move |other| other.report.evidence.on(name))
    }

    pub fn daemon(&self) -> Result<&'a DaemonSpec, StepError> {
        Ok(self.run.daemons.get(self.name).ok_or("the daemon's start command is unknown")?)
    }

    /// Returns the daemon and its state, if it is alive.
    pub fn live_daemon(&self) -> Result<Option<(ProcessIdentity, ProcessState)>, HostError> {
        let Some(process) = self.host.daemon()? else { return Ok(None) };
        let state = self.host.process_state(process)?;
        Ok((state != ProcessState::Gone).then_some((process, state)))
    }

    /// Maps an error to `None` if the process has exited.
    pub fn unless_gone<T, E: Into<StepError>>(
        &self,
        process: ProcessIdentity,
        result: Result<T, E>,
    ) -> Result<Option<T>, StepError> {
        match result {
            Ok(result) => Ok(Some(result)),
            Err(_) if self.host.is_gone(process)? => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends a signal. Returns `false` if the process had already exited.
    pub fn signal(&self, process: ProcessIdentity, signal: Signal) -> Result<bool, StepError> {
        Ok(self.unless_gone(process, self.host.signal(process, signal))?.is_some())
    }

    /// Waits until the process's state satisfies `is_settled`. On a timeout, `otherwise` becomes
    /// part of the error message, e.g. "is still stopped".
    pub fn settled(
        &self,
        process: ProcessIdentity,
        otherwise: &str,
        is_settled: impl Fn(ProcessState) -> bool,
    ) -> Result<ProcessState, StepError> {
        let timeouts = self.run.timeouts;
        let settled = timeouts.wait_for(|| {
            let state = self.host.process_state(process)?;
            Ok::<_, HostError>(is_settled(state).then_some(state))
        })?;
        let timed_out =
            || format!("process {} {otherwise} after {} ms", process.pid, timeouts.settle_ms);
        Ok(settled.ok_or_else(timed_out)?)
    }

    /// Sends SIGCONT and waits until the process is no longer stopped.
    pub fn resume(&self, process: ProcessIdentity) -> StepResult {
        self.signal(process, Signal::Continue)?;
        self.settled(process, "is still stopped", |state| {
            state != ProcessState::Stopped || self.has_message_fault()
        })
        .map(drop)
    }

    pub fn wait_for_exit(&self, process: ProcessIdentity) -> StepResult {
        self.settled(process, "is not gone", |state| state == ProcessState::Gone).map(drop)
    }

    /// Returns whether the daemon has exited by itself or because of this fault, rather than
    /// because of another fault or the shutdown.
    pub fn has_exited(&self, process: ProcessIdentity) -> Result<bool, HostError> {
        Ok(self.should_be_running()
            && self.host.is_gone(process)?
            && self.host.daemon()? == Some(process))
    }

    /// Kills the node and waits until it is gone. Returns the daemon, or `None` if it was already
    /// dead.
    pub fn kill(&self) -> Result<Option<ProcessIdentity>, StepError> {
        let Some((process, _)) = self.live_daemon()? else { return Ok(None) };
        if !self.signal(process, Signal::Kill)? {
            return Ok(None);
        }
        self.wait_for_exit(process)?;
        self.verify_no_unknown_listener()?;
        Ok(Some(process))
    }

    /// Verifies that a kill or a pause has reached the server: the node's port must not be served
    /// by a process that the signal missed.
    pub fn verify_no_unknown_listener(&self) -> StepResult {
        let Some(port) = self.run.daemons.get(self.name).and_then(|daemon| daemon.port) else {
            return Ok(());
        };
        let closed =
            || self.host.has_unknown_listener(port).map(|is_open| (!is_open).then_some(()));
        let still_open = || {
            format!(
                "port {port} still accepts connections: its server is not a process of this node. \
                 Run the server from the `start` command, not through a service such as dockerd \
                 or systemd"
            )
        };
        Ok(self.run.timeouts.wait_for(closed)?.ok_or_else(still_open)?)
    }

    /// Verifies that the node is down.
    pub fn verify_down(&self) -> StepResult {
        match self.live_daemon()? {
            None => self.verify_no_unknown_listener(),
            Some((process, _)) => {
                Err(format!("something else restarted the daemon as process {}", process.pid)
                    .into())
            }
        }
    }

    /// Returns whether another fault requires the node to stay down. One at an I/O point does so
    /// only once it has fired.
    pub fn is_held_down(&self) -> bool {
        let has_fired = |id| {
            let pids = super::disk::remote(self).ok().and_then(|disk| disk.hit_pids(id).ok());
            pids.is_none_or(|pids| !pids.is_empty())
        };
        let mut others = self.others().filter(|other| other.resolved.holds_down());
        others.any(|other| {
            !matches!(other.resolved, Fault::IoPoint { .. }) || has_fired(other.report.fault_id)
        })
    }

    /// Returns whether another fault affects the node's disk, which may make a restarted daemon
    /// exit at once.
    pub fn has_disk_fault(&self) -> bool {
        self.others()
            .any(|other| matches!(other.resolved, Fault::Disk { .. } | Fault::IoPoint { .. }))
    }

    /// Returns whether another fault may kill or stop the node at any moment.
    pub fn has_message_fault(&self) -> bool {
        self.others().any(|other| matches!(other.resolved, Fault::Message { .. }))
    }

    /// Returns whether the daemon must be alive after this fault is undone.
    pub fn should_be_running(&self) -> bool {
        !self.is_held_down() && !self.has_disk_fault() && !self.stays_down()
    }

    /// Returns whether the node is absent, or all nodes have been shut down.
    fn stays_down(&self) -> bool {
        self.run.is_shut_down || self.daemon().is_ok_and(|daemon| daemon.is_absent)
    }

    /// Restarts the daemon, unless it is alive, another fault keeps the node down, or it stays
    /// down for good.
    pub fn restart(&self) -> StepResult {
        if self.stays_down() {
            return Ok(());
        }
        self.record(if self.is_held_down() {
            Effect::StillHeld
        } else if let Some((process, _)) = self.live_daemon()? {
            Effect::AlreadyRunning { process }
        } else {
            Effect::Restarted { process: self.host.start_daemon(self.daemon()?)? }
        });
        Ok(())
    }

    /// Verifies that the daemon is alive, if it should be.
    pub fn verify_running(&self) -> StepResult {
        let may_be_dead =
            self.daemon().is_ok_and(|daemon| daemon.may_exit) || self.has_message_fault();
        if self.should_be_running() && !may_be_dead && self.live_daemon()?.is_none() {
            return Err("the daemon exited right after it was started".into());
        }
        Ok(())
    }
}

/// Returns whether another active pause has stopped the process.
pub(super) fn is_paused(node: &Node<'_>, process: ProcessIdentity) -> bool {
    node.effects_of_others().filter_map(stopped).any(|other| other == process)
}

/// Returns the process that an effect reports as stopped.
pub(super) fn stopped(effect: &Effect) -> Option<ProcessIdentity> {
    match effect {
        Effect::ProcessStopped { process } => Some(*process),
        _ => None,
    }
}
