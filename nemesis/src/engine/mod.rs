//! The engine: applies and undoes faults, and keeps the journal consistent with them.
//!
//! To apply a fault, the engine journals the *intent*, looks up and journals the state needed for undo, applies and verifies the
//! fault, and journals *applied*. To undo a fault, it reverts the fault, verifies that it is gone, and journals *undone*. If any of
//! these steps fails, the fault stays active, in memory and in the journal, until its undo has been verified on every node.
//!
//! Steps run one at a time. Within a step, nodes are handled in parallel.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use serde::{Deserialize, Serialize};

use crate::evidence::{NodeFailure, Step};
use crate::faults::injector::StepReport;
use crate::faults::{Family, Fault, Nodes};
use crate::host::{DaemonSpec, Host};
use crate::journal::{Entry, Journal, JournalError, JournalState, RunTag};
use crate::poll::{Timeouts, machine_us};
use crate::protocol::{ActiveFault, Failure, FaultReport, Outcome, Request};

/// Owns the active faults of a run. It normally acts on all nodes. In an agent, which is a nemesis process that runs on a node's own
/// machine, it acts only on that node.
pub struct Engine {
    pub(crate) run_tag: RunTag,
    pub(crate) hosts: BTreeMap<String, Arc<dyn Host>>,
    pub(crate) daemons: BTreeMap<String, DaemonSpec>,
    pub(crate) timeouts: Timeouts,
    pub(crate) programs: Programs,
    /// In an agent, the only node to act on. `None` if the engine acts on all nodes.
    pub(crate) only: Option<String>,
    pub(crate) journal: Mutex<Journal>,
    active: BTreeMap<u64, ActiveFault>,
    undone: BTreeSet<u64>,
    /// Faults whose first undo failed.
    failed_undos: BTreeSet<u64>,
    /// Faults that an earlier process applied.
    inherited: BTreeSet<u64>,
    /// Whether the current undo is ahead of schedule.
    is_early: bool,
    /// Whether the nodes have been shut down permanently. No daemon is started afterwards.
    pub(crate) is_shut_down: bool,
    /// Start of the current step on CLOCK_MONOTONIC, the same for all nodes.
    pub(crate) step_began_us: u64,
}

/// Command lines of helper processes. The path of a command file is appended to each. A fault is refused if the command line of the
/// helper that it needs is empty. Packet and CPU faults can still be undone without their command lines.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Programs {
    /// Delays packets: [`hold_packets`](crate::hold_packets).
    pub packets: Vec<String>,
    /// Throttles CPU time: [`limit_cpu`](crate::limit_cpu).
    pub cpu: Vec<String>,
    /// Changes the machine's clock: [`execute`](crate::machine_clock::execute). This helper takes its command as arguments instead of
    /// in a file. If the command line is empty, clock faults affect only the daemons' clocks.
    pub clock: Vec<String>,
}

impl Engine {
    /// Creates an engine that takes over the journal's outstanding faults.
    pub fn new(
        run_tag: RunTag,
        hosts: Vec<Arc<dyn Host>>,
        timeouts: Timeouts,
        (journal, state): (Journal, JournalState),
    ) -> Engine {
        Engine {
            run_tag,
            hosts: hosts.into_iter().map(|host| (host.name().to_owned(), host)).collect(),
            daemons: state.daemons,
            timeouts,
            programs: Programs::default(),
            only: None,
            journal: Mutex::new(journal),
            inherited: state.outstanding.keys().copied().collect(),
            active: state.outstanding,
            undone: state.undone.into_iter().collect(),
            failed_undos: BTreeSet::new(),
            is_early: false,
            is_shut_down: false,
            step_began_us: 0,
        }
    }

    /// Sets the helper programs.
    pub fn with_programs(self, programs: Programs) -> Engine {
        Engine { programs, ..self }
    }

    /// Restricts the engine to one node; the other nodes have their own engines. This engine uses only the names and addresses of the
    /// other nodes' hosts.
    pub fn acting_only_on(self, node: String) -> Engine {
        Engine { only: Some(node), ..self }
    }

    /// Returns the active faults, including those that may be partly applied after a failure.
    pub fn active(&self) -> impl Iterator<Item = &ActiveFault> {
        self.active.values()
    }

    /// Returns the active faults other than `fault_id`.
    pub(crate) fn active_except(&self, fault_id: u64) -> impl Iterator<Item = &ActiveFault> {
        self.active.iter().filter(move |(id, _)| **id != fault_id).map(|(_, fault)| fault)
    }

    /// Handles a request.
    pub fn answer(&mut self, request: Request) -> Outcome {
        match request {
            Request::Apply { fault_id, resolved } => {
                self.apply(fault_id, resolved).map(|report| vec![report])
            }
            Request::Undo { fault_id } => self.undo_scheduled(fault_id).map(|report| vec![report]),
            Request::UndoAll => self.undo_all(),
            Request::SetDaemons { daemons } => self.set_daemons(daemons).map(|()| Vec::new()),
        }
    }

    /// Sets and journals the daemon specifications.
    pub fn set_daemons(&mut self, daemons: BTreeMap<String, DaemonSpec>) -> Result<(), Failure> {
        if daemons.iter().any(|(node, specification)| self.daemons.get(node) != Some(specification)) {
            self.append_to_journal(&Entry::Daemons { daemons: daemons.clone() }).map_err(journal_failure)?;
            self.daemons.extend(daemons);
        }
        Ok(())
    }

    /// Applies and verifies a fault. Rolls it back on failure.
    ///
    /// # Errors
    /// The fault could not be applied. [`Failure::left_behind`] says whether it may still be active.
    pub fn apply(&mut self, fault_id: u64, resolved: Fault<Nodes>) -> Result<FaultReport, Failure> {
        if self.active.contains_key(&fault_id) || self.undone.contains(&fault_id) {
            return Err(failure_without_faults(format!("duplicate fault id {fault_id}")));
        }
        let mut fault = ActiveFault { resolved, report: FaultReport { fault_id, ..FaultReport::default() } };
        let failures = self.check_preconditions(&fault);
        if !failures.is_empty() {
            fault.report.failures = failures;
            let message = format!("fault {fault_id} ({}) was not applied", fault.resolved);
            return Err(Failure { message, faults: vec![fault.report], left_behind: Vec::new() });
        }
        self.append_to_journal(&Entry::Intent { fault_id, resolved: fault.resolved.clone() })
            .map_err(journal_failure)?;
        self.active.insert(fault_id, fault);

        self.prepare(fault_id)?;
        let mut is_applied = self.step(fault_id, Step::Apply) && self.step(fault_id, Step::Verify);
        let evidence = self.report(fault_id).evidence;
        if let Err(error) = self.append_to_journal(&Entry::Applied { fault_id, evidence }) {
            self.record_journal_failure(fault_id, &error);
            is_applied = false;
        }
        if is_applied { Ok(self.report(fault_id)) } else { Err(self.roll_back(fault_id)) }
    }

    /// Like [`Engine::undo`], but uses a shorter timeout if an earlier undo of this fault has failed, so that the retries do not delay
    /// other faults.
    fn undo_scheduled(&mut self, fault_id: u64) -> Result<FaultReport, Failure> {
        let timeouts = self.timeouts;
        if self.failed_undos.contains(&fault_id) {
            self.timeouts.settle_ms /= 4;
        }
        let undone = self.undo(fault_id);
        self.timeouts = timeouts;
        if undone.is_err() {
            self.failed_undos.insert(fault_id);
        }
        undone
    }

    /// Runs the prepare step, and journals the state needed for undo before anything is changed.
    fn prepare(&mut self, fault_id: u64) -> Result<(), Failure> {
        if !self.step(fault_id, Step::Prepare) {
            return Err(self.roll_back(fault_id));
        }
        let evidence = self.report(fault_id).evidence;
        if evidence.details.is_empty() {
            return Ok(());
        }
        self.append_to_journal(&Entry::Applied { fault_id, evidence }).map_err(|error| {
            self.record_journal_failure(fault_id, &error);
            self.roll_back(fault_id)
        })
    }

    /// Undoes a fault at its scheduled end, and verifies that it is gone.
    ///
    /// # Errors
    /// The fault may still be active, or was never applied.
    pub fn undo(&mut self, fault_id: u64) -> Result<FaultReport, Failure> {
        if self.undone.contains(&fault_id) {
            return Ok(FaultReport { fault_id, ..FaultReport::default() });
        }
        if !self.active.contains_key(&fault_id) {
            return Err(failure_without_faults(format!("fault {fault_id} was never applied")));
        }
        if self.step(fault_id, Step::Undo) && self.step(fault_id, Step::VerifyUndone) {
            // The undo has succeeded even if it cannot be journalled. At worst, `heal` later tries to undo the fault again, which is
            // harmless.
            if let Err(error) = self.append_to_journal(&Entry::Undone { fault_id }) {
                self.record_journal_failure(fault_id, &error);
            }
            let report = self.report(fault_id);
            self.active.remove(&fault_id);
            self.undone.insert(fault_id);
            return Ok(report);
        }
        Err(Failure {
            message: format!("fault {fault_id} could not be undone"),
            faults: vec![self.report(fault_id)],
            left_behind: vec![fault_id],
        })
    }

    /// Undoes all faults ahead of schedule, with retries. Skips actions that a fault performs only at its scheduled end, such as
    /// restoring old data.
    pub fn undo_all(&mut self) -> Result<Vec<FaultReport>, Failure> {
        self.ahead_of_schedule(Engine::undo_all_with_retries)
    }

    fn ahead_of_schedule<T>(&mut self, undo: impl FnOnce(&mut Engine) -> T) -> T {
        let before = std::mem::replace(&mut self.is_early, true);
        let undone = undo(self);
        self.is_early = before;
        undone
    }

    fn undo_all_with_retries(&mut self) -> Result<Vec<FaultReport>, Failure> {
        let mut reports = BTreeMap::new();
        let timeouts = self.timeouts;
        let is_done = timeouts.retry_undo(|| {
            let ids: Vec<u64> = self.active.keys().copied().collect();
            for fault_id in ids {
                let report = self.undo(fault_id).unwrap_or_else(|_| self.report(fault_id));
                reports.insert(fault_id, report);
            }
            self.active.is_empty()
        });
        if is_done {
            return Ok(reports.into_values().collect());
        }
        Err(Failure {
            message: "some faults could not be undone".to_owned(),
            faults: reports.into_values().collect(),
            left_behind: self.active.keys().copied().collect(),
        })
    }

    /// Marks the nodes as shut down permanently. No daemon is started afterwards.
    pub fn shut_down_nodes(&mut self) {
        self.is_shut_down = true;
    }

    /// Marks the faults of these families as undone without touching the hosts. For use after [`Engine::shut_down_nodes`], when there
    /// is nothing to restore.
    pub fn settle(&mut self, families: &[Family]) {
        let is_settled = |fault: &ActiveFault| families.contains(&fault.resolved.family());
        let ids: Vec<u64> =
            self.active.iter().filter(|(_, fault)| is_settled(fault)).map(|(id, _)| *id).collect();
        for fault_id in ids {
            // As in `undo`, a journal failure is harmless, because the fault is already gone.
            if let Err(error) = self.append_to_journal(&Entry::Undone { fault_id }) {
                tracing::warn!(fault_id, %error, "the journal cannot be written");
            }
            self.active.remove(&fault_id);
            self.undone.insert(fault_id);
        }
    }

    fn roll_back(&mut self, fault_id: u64) -> Failure {
        let resolved = self.active.get(&fault_id).map(|fault| fault.resolved.to_string()).unwrap_or_default();
        let (report, outcome, left_behind) = match self.ahead_of_schedule(|engine| engine.undo(fault_id)) {
            Ok(report) => (report, "it was rolled back", Vec::new()),
            Err(_) => (self.report(fault_id), "the rollback failed too", vec![fault_id]),
        };
        let message = format!("fault {fault_id} ({resolved}) could not be applied; {outcome}");
        Failure { message, faults: vec![report], left_behind }
    }

    /// Runs one step of an active fault and records its observations. Returns whether it succeeded on all nodes.
    fn step(&mut self, fault_id: u64, step: Step) -> bool {
        self.step_began_us = machine_us();
        let Some(fault) = self.active.get(&fault_id) else { return false };
        let StepReport { observations, failures, daemons } = self.take(fault, step);
        let succeeded = failures.is_empty();
        self.daemons.extend(daemons);
        if let Some(fault) = self.active.get_mut(&fault_id) {
            fault.report.evidence.extend(observations);
            fault.report.failures.extend(failures);
        }
        succeeded
    }

    /// Returns whether a fault is being undone ahead of schedule: in a rollback, at the end of the run, or by a nemesis that took it
    /// over from a dead one.
    pub(crate) fn is_undone_early(&self, fault_id: u64) -> bool {
        self.is_early || self.inherited.contains(&fault_id)
    }

    fn report(&self, fault_id: u64) -> FaultReport {
        let unknown = || FaultReport { fault_id, ..FaultReport::default() };
        self.active.get(&fault_id).map_or_else(unknown, |fault| fault.report.clone())
    }

    fn append_to_journal(&self, entry: &Entry) -> Result<(), JournalError> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner).append(entry)
    }

    /// Records a journal failure under the pseudo-node `journal`.
    fn record_journal_failure(&mut self, fault_id: u64, error: &JournalError) {
        tracing::warn!(fault_id, %error, "the journal cannot be written");
        if let Some(fault) = self.active.get_mut(&fault_id) {
            let detail = error.to_string();
            fault.report.failures.push(NodeFailure { node: "journal".to_owned(), step: Step::Apply, detail });
        }
    }
}

/// Undoes and verifies all outstanding faults of a journal, after the run's nemesis has died. Idempotent. `hosts` must be those
/// of the run; [`crate::read_journal`] identifies its testbed.
///
/// # Errors
/// The journal is unusable or locked by a live nemesis, or a fault could not be undone and remains outstanding.
pub fn heal(
    hosts: Vec<Arc<dyn Host>>,
    journal: &Path,
    timeouts: Timeouts,
) -> Result<Vec<FaultReport>, Failure> {
    let opened =
        Journal::open_existing(journal).map_err(|error| failure_without_faults(error.to_string()))?;
    let Some(run) = opened.1.run.clone() else { return Ok(Vec::new()) };
    Engine::new(run.run_tag, hosts, timeouts, opened).undo_all()
}

fn failure_without_faults(message: String) -> Failure {
    Failure { message, faults: Vec::new(), left_behind: Vec::new() }
}

fn journal_failure(error: JournalError) -> Failure {
    failure_without_faults(format!(
        "nothing was changed, because the request could not be journalled: {error}"
    ))
}

#[cfg(test)]
pub(crate) mod tests;
