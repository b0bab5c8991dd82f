//! The engine: applies and undoes faults, and keeps the journal consistent with them.
//!
//! To apply a fault, the engine journals the *intent*, looks up and journals the state needed for
//! undo, applies and verifies the fault, and journals *applied*. To undo a fault, it reverts the
//! fault, verifies that it is gone, and journals *undone*. If any of these steps fails, the fault
//! stays active, in memory and in the journal, until its undo has been verified on every node.
//!
//! An engine runs one step at a time, and a [`SharedEngine`] one for each lane. Within a step,
//! nodes are handled in parallel.

mod shared;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use labrys_host::{DaemonSpec, Host};

pub use shared::SharedEngine;

use labrys_faults::types::{
    ActiveFault, Failure, Family, Fault, FaultReport, InjectionPhase, NodeFailure, Nodes, Outcome,
    Request,
};

use super::injector::StepReport;
use super::journal::{Entry, Journal, JournalError, JournalState, RunTag};
use super::state::{Programs, RunState, lock};
use super::step;
use crate::poll::{Timeouts, machine_us};

/// Owns the active faults of a run. It normally acts on all nodes. In an agent, which is a nemesis
/// process that runs on a node's own machine, it acts only on that node.
#[derive(Clone)]
pub struct Engine {
    run: RunState,
    undone: BTreeSet<u64>,
    /// Faults whose first undo failed.
    failed_undos: BTreeSet<u64>,
}

impl Engine {
    /// Creates an engine that takes over the journal's outstanding faults.
    pub fn new(
        run_tag: RunTag,
        hosts: Vec<Arc<dyn Host>>,
        timeouts: Timeouts,
        (journal, state): (Journal, JournalState),
    ) -> Engine {
        let undone = state.undone.iter().copied().collect();
        Engine {
            run: RunState::new(run_tag, hosts, timeouts, (journal, state)),
            undone,
            failed_undos: BTreeSet::new(),
        }
    }

    /// Sets the helper programs.
    pub fn with_programs(self, programs: Programs) -> Engine {
        Engine { run: RunState { programs, ..self.run }, ..self }
    }

    /// Restricts the engine to one node; the other nodes have their own engines. This engine uses
    /// only the names and addresses of the other nodes' hosts.
    pub fn acting_only_on(self, node: String) -> Engine {
        Engine { run: RunState { only: Some(node), ..self.run }, ..self }
    }

    /// Returns the active faults, including those that may be partly applied after a failure.
    pub fn active(&self) -> impl Iterator<Item = &ActiveFault> {
        self.run.active.values()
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
        if daemons
            .iter()
            .any(|(node, specification)| self.run.daemons.get(node) != Some(specification))
        {
            self.append_to_journal(&Entry::Daemons { daemons: daemons.clone() })
                .map_err(journal_failure)?;
            self.run.daemons.extend(daemons);
        }
        Ok(())
    }

    /// Applies and verifies a fault. Rolls it back on failure.
    ///
    /// # Errors
    /// The fault could not be applied. [`Failure::left_behind`] says whether it may still be
    /// active.
    pub fn apply(&mut self, fault_id: u64, resolved: Fault<Nodes>) -> Result<FaultReport, Failure> {
        if self.run.active.contains_key(&fault_id) || self.undone.contains(&fault_id) {
            return Err(Failure::new(format!("duplicate fault id {fault_id}")));
        }
        let mut fault = ActiveFault { resolved, report: FaultReport::new(fault_id) };
        let failures = step::check_preconditions(&self.run, &fault);
        if !failures.is_empty() {
            fault.report.failures = failures;
            let message = format!("fault {fault_id} ({}) was not applied", fault.resolved);
            return Err(Failure { message, faults: vec![fault.report], left_behind: Vec::new() });
        }
        self.append_to_journal(&Entry::Intent { fault_id, resolved: fault.resolved.clone() })
            .map_err(journal_failure)?;
        self.run.active.insert(fault_id, fault);

        self.prepare(fault_id)?;
        let mut is_applied = self.step(fault_id, InjectionPhase::Apply)
            && self.step(fault_id, InjectionPhase::Verify);
        let evidence = self.report(fault_id).evidence;
        if let Err(error) = self.append_to_journal(&Entry::Applied { fault_id, evidence }) {
            self.record_journal_failure(fault_id, &error);
            is_applied = false;
        }
        if is_applied { Ok(self.report(fault_id)) } else { Err(self.roll_back(fault_id)) }
    }

    /// Like [`Engine::undo`], but uses a shorter timeout if an earlier undo of this fault has
    /// failed, so that the retries do not delay other faults.
    fn undo_scheduled(&mut self, fault_id: u64) -> Result<FaultReport, Failure> {
        let timeouts = self.run.timeouts;
        if self.failed_undos.contains(&fault_id) {
            self.run.timeouts.settle_ms /= 4;
        }
        let undone = self.undo(fault_id);
        self.run.timeouts = timeouts;
        if undone.is_err() {
            self.failed_undos.insert(fault_id);
        }
        undone
    }

    /// Runs the prepare step, and journals the state needed for undo before anything is changed.
    fn prepare(&mut self, fault_id: u64) -> Result<(), Failure> {
        if !self.step(fault_id, InjectionPhase::Prepare) {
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
            return Ok(FaultReport::new(fault_id));
        }
        if !self.run.active.contains_key(&fault_id) {
            return Err(Failure::new(format!("fault {fault_id} was never applied")));
        }
        if self.step(fault_id, InjectionPhase::Undo)
            && self.step(fault_id, InjectionPhase::VerifyUndone)
        {
            // The undo has succeeded even if it cannot be journalled. At worst, `heal` later tries
            // to undo the fault again, which is harmless.
            if let Err(error) = self.append_to_journal(&Entry::Undone { fault_id }) {
                self.record_journal_failure(fault_id, &error);
            }
            let report = self.report(fault_id);
            self.run.active.remove(&fault_id);
            self.undone.insert(fault_id);
            return Ok(report);
        }
        Err(Failure {
            message: format!("fault {fault_id} could not be undone"),
            faults: vec![self.report(fault_id)],
            left_behind: vec![fault_id],
        })
    }

    /// Undoes all faults ahead of schedule, with retries. Skips actions that a fault performs only
    /// at its scheduled end, such as restoring old data.
    pub fn undo_all(&mut self) -> Result<Vec<FaultReport>, Failure> {
        let mut reports = BTreeMap::new();
        let timeouts = self.run.timeouts;
        let is_done = timeouts.retry_undo(|| {
            let ids: Vec<u64> = self.run.active.keys().copied().collect();
            for fault_id in ids {
                let report = self.undo_early(fault_id).unwrap_or_else(|_| self.report(fault_id));
                reports.insert(fault_id, report);
            }
            self.run.active.is_empty()
        });
        if is_done {
            return Ok(reports.into_values().collect());
        }
        Err(Failure {
            message: "some faults could not be undone".to_owned(),
            faults: reports.into_values().collect(),
            left_behind: self.run.active.keys().copied().collect(),
        })
    }

    /// Undoes what an earlier process has left, and returns the reports of the faults that are
    /// gone. A reboot stays, and keeps the node down for its duration.
    pub fn undo_inherited(&mut self) -> Vec<FaultReport> {
        let ids = self.active_ids(|family| family != Family::Reboot);
        let mut reports = BTreeMap::new();
        let timeouts = self.run.timeouts;
        timeouts.retry_undo(|| {
            for &fault_id in &ids {
                match self.undo_early(fault_id) {
                    Ok(report) => drop(reports.entry(fault_id).or_insert(report)),
                    Err(failure) => {
                        tracing::warn!(%failure, "cannot undo a fault of the previous process")
                    }
                }
            }
            reports.len() == ids.len()
        });
        reports.into_values().collect()
    }

    /// Like [`Engine::undo`], but ahead of schedule.
    fn undo_early(&mut self, fault_id: u64) -> Result<FaultReport, Failure> {
        self.run.is_early = true;
        let undone = self.undo(fault_id);
        self.run.is_early = false;
        undone
    }

    /// Marks the nodes as shut down permanently. No daemon is started afterwards.
    pub fn shut_down_nodes(&mut self) {
        self.run.is_shut_down = true;
    }

    /// Marks the faults of these families as undone without touching the hosts. For use after
    /// [`Engine::shut_down_nodes`], when there is nothing to restore.
    pub fn settle(&mut self, families: &[Family]) {
        for fault_id in self.active_ids(|family| families.contains(&family)) {
            // As in `undo`, a journal failure is harmless, because the fault is already gone.
            if let Err(error) = self.append_to_journal(&Entry::Undone { fault_id }) {
                tracing::warn!(fault_id, %error, "the journal cannot be written");
            }
            self.run.active.remove(&fault_id);
            self.undone.insert(fault_id);
        }
    }

    /// Returns the ids of the active faults of some families.
    fn active_ids(&self, is_wanted: impl Fn(Family) -> bool) -> Vec<u64> {
        let wanted = self.active().filter(|fault| is_wanted(fault.resolved.family()));
        wanted.map(|fault| fault.report.fault_id).collect()
    }

    fn roll_back(&mut self, fault_id: u64) -> Failure {
        let resolved = self.run.active[&fault_id].resolved.to_string();
        let (report, outcome, left_behind) = match self.undo_early(fault_id) {
            Ok(report) => (report, "it was rolled back", Vec::new()),
            Err(_) => (self.report(fault_id), "the rollback failed too", vec![fault_id]),
        };
        let message = format!("fault {fault_id} ({resolved}) could not be applied; {outcome}");
        Failure { message, faults: vec![report], left_behind }
    }

    /// Runs one step of an active fault and records its observations. Returns whether it succeeded
    /// on all nodes.
    fn step(&mut self, fault_id: u64, step: InjectionPhase) -> bool {
        self.run.step_began_us = machine_us();
        let fault = &self.run.active[&fault_id];
        let StepReport { observations, failures, daemons } = step::take(&self.run, fault, step);
        let succeeded = failures.is_empty();
        self.run.daemons.extend(daemons);
        if let Some(fault) = self.run.active.get_mut(&fault_id) {
            fault.report.evidence.extend(observations);
            fault.report.failures.extend(failures);
        }
        succeeded
    }

    /// Returns the report of an active fault.
    fn report(&self, fault_id: u64) -> FaultReport {
        self.run.active[&fault_id].report.clone()
    }

    fn append_to_journal(&self, entry: &Entry) -> Result<(), JournalError> {
        lock(&self.run.journal).append(entry)
    }

    /// Records a journal failure under the pseudo-node `journal`.
    fn record_journal_failure(&mut self, fault_id: u64, error: &JournalError) {
        tracing::warn!(fault_id, %error, "the journal cannot be written");
        if let Some(fault) = self.run.active.get_mut(&fault_id) {
            let detail = error.to_string();
            fault.report.failures.push(NodeFailure {
                node: "journal".to_owned(),
                step: InjectionPhase::Apply,
                detail,
            });
        }
    }
}

/// Undoes and verifies all outstanding faults of a journal, after the run's nemesis has died.
/// Idempotent. `hosts` must be those of the run; [`crate::read_journal`] identifies its testbed.
///
/// # Errors
/// The journal is unusable or locked by a live nemesis, or a fault could not be undone and remains
/// outstanding.
pub fn heal(
    hosts: Vec<Arc<dyn Host>>,
    journal: &Path,
    timeouts: Timeouts,
) -> Result<Vec<FaultReport>, Failure> {
    let opened = Journal::open_existing(journal).map_err(Failure::new)?;
    let Some(run) = opened.1.run.clone() else { return Ok(Vec::new()) };
    Engine::new(run.run_tag, hosts, timeouts, opened).undo_all()
}

fn journal_failure(error: JournalError) -> Failure {
    Failure::new(format!(
        "nothing was changed, because the request could not be journalled: {error}"
    ))
}

#[cfg(test)]
pub(crate) mod tests;
