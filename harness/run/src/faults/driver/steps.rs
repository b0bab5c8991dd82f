//! Applies or undoes one fault, between the two events that record the step.

use std::sync::PoisonError;

use anyhow::{Context, Result, anyhow};
use labrys_faults::types::{Effect, Family, Fault, FaultReport, Nodes, Observation, Request};
use labrys_history::Event;
use labrys_history::faults::{Action, FaultEvent, Phase};
use labrys_host::NodeCommandName;
use labrys_nemesis::ClientError;
use labrys_testbed::process::lock;

use super::{Active, FaultDriver, OwnEffect, OwnProgress, UserFaults};
use crate::faults::implied::{Ended, reach};

impl FaultDriver {
    /// Records `invocation`, takes its step, and records the result. Returns that event and the
    /// result. The outer error means that the history cannot be written.
    pub(super) fn take_step(&self, invocation: FaultEvent) -> Result<(Event, Result<FaultReport>)> {
        self.take_step_by(invocation, |active, action| match action {
            Action::Apply => self.apply(active),
            Action::Undo => self.undo(active),
        })
    }

    fn take_step_by(
        &self,
        invocation: FaultEvent,
        perform: impl FnOnce(&Active, Action) -> Result<FaultReport>,
    ) -> Result<(Event, Result<FaultReport>)> {
        let (id, action) = invocation.id.zip(invocation.action).context("a step has no fault")?;
        let Some(active) = lock(&self.0.state).active.get(&id).cloned() else {
            // It has ended already, so there is nothing to record.
            let completion = FaultEvent { phase: Some(Phase::Complete), ..invocation };
            let event = completion.draft().at(0, self.0.clock.now_ns());
            return Ok((event, Ok(FaultReport::new(id))));
        };
        // The nemesis must not be asked to undo everything in the middle of a step. A user's fault
        // consists of steps that take this lock themselves.
        let _step = (active.injected.resolved.family() != Family::Own)
            .then(|| self.0.steps.read().unwrap_or_else(PoisonError::into_inner));
        self.0.history.record(active.introduced(invocation).draft())?;
        let mut outcome = perform(&active, action);
        let active = self.note(id, action, &outcome).unwrap_or(active);
        if let (Action::Undo, Ok(report)) = (action, &outcome)
            && let Err(error) = self.record_end(id, Ok(Some(report)))
        {
            outcome = Err(error);
        }
        let end = outcome.as_ref().map(Some).map_err(|error| format!("{error:#}"));
        Ok((self.0.history.record(active.completion(action, end).draft())?, outcome))
    }

    /// Does `work` to a node at once, and records that as a fault called `name`.
    pub(crate) fn record_step(
        &self,
        name: &str,
        node: &str,
        within: Option<u64>,
        work: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let id = self.next_id();
        let fault = Fault::Own { name: name.to_owned(), target: vec![node.to_owned()], seed: None };
        self.activate(id, None, fault, within);
        let invocation = |action| FaultEvent::new(id, action, Phase::Invoke, Family::Own);
        let done = || report_of(id, name, "was done".to_owned(), true);
        let (_, outcome) =
            self.take_step_by(invocation(Action::Apply), |_, _| work().map(|()| done()))?;
        let report = outcome.as_ref().map_or_else(|_| FaultReport::new(id), Clone::clone);
        self.take_step_by(invocation(Action::Undo), |_, _| Ok(report))?.1?;
        outcome.map(drop)
    }

    pub(super) fn user_faults(&self) -> Result<&dyn UserFaults> {
        self.0.user_faults.as_deref().context("this run has no faults of the user's")
    }

    fn apply(&self, active: &Active) -> Result<FaultReport> {
        let id = active.injected.id;
        let resolved = &active.injected.resolved;
        if let Fault::Own { name, seed, target } = resolved {
            let OwnEffect { nodes, result, progress } =
                self.user_faults()?.begin(self, id, name, *seed, target)?;
            lock(&self.0.state).active.entry(id).and_modify(|active| {
                active.hit = Some(nodes);
                active.is_partial = progress == OwnProgress::Partial;
            });
            return Ok(report_of(id, name, result, progress != OwnProgress::Nothing));
        }
        if let Some(nodes) = nodes_of_command(resolved) {
            self.user_faults()?.begin_command(self, id, nodes)?;
        }
        (self.0.before_step)(id, resolved, Action::Apply);
        let request = Request::Apply { fault_id: id, resolved: resolved.clone() };
        let response = self.0.nemesis.request_one(request);
        response.map_err(|error| anyhow!("the nemesis could not apply `{resolved}`: {error}"))
    }

    fn undo(&self, active: &Active) -> Result<FaultReport> {
        let id = active.injected.id;
        let resolved = &active.injected.resolved;
        if let Fault::Own { name, .. } = resolved {
            self.user_faults()?.end(self, id, Some(name))?;
            return Ok(FaultReport {
                evidence: active.injected.evidence.clone(),
                ..FaultReport::new(id)
            });
        }
        if nodes_of_command(resolved).is_some() {
            // Its `undo` may need the node that it has stopped.
            self.user_faults()?.end(self, id, None)?;
        }
        (self.0.before_step)(id, resolved, Action::Undo);
        match self.0.nemesis.request_one(Request::Undo { fault_id: id }) {
            Ok(report) => Ok(report),
            // The nemesis has refused it before changing anything.
            Err(ClientError::Refused(failure))
                if failure.left_behind.is_empty() && active.injected.applied_at_ms.is_none() =>
            {
                Ok(FaultReport::new(id))
            }
            Err(error) => {
                self.warn_of_late_end(active, &error);
                Err(anyhow!("the nemesis could not undo `{resolved}`: {error}"))
            }
        }
    }

    /// Notes the first failure to undo a fault. The cause may be a node that crashes on every
    /// restart. That is a bug in the system, and the history shows it.
    fn warn_of_late_end(&self, active: &Active, error: &ClientError) {
        let resolved = &active.injected.resolved;
        // These need a working cluster, which other faults may keep down for a while.
        if resolved.family() == Family::Membership || nodes_of_command(resolved).is_some() {
            return;
        }
        let cause = match error {
            ClientError::Refused(failure) => {
                // Whether it is left behind is known only at the end of the run.
                labrys_faults::types::Failure { left_behind: Vec::new(), ..failure.clone() }
                    .to_string()
            }
            other => other.to_string(),
        };
        let warning = format!("the nemesis could not undo `{resolved}` on time: {cause}");
        lock(&self.0.state).late_ends.entry(active.injected.id).or_insert(warning);
    }

    /// Adds the outcome of a step to its fault, and returns that.
    fn note(&self, id: u64, action: Action, outcome: &Result<FaultReport>) -> Option<Active> {
        let mut state = lock(&self.0.state);
        let active = state.active.get_mut(&id)?;
        match outcome {
            Ok(report) if action == Action::Apply => {
                active.injected.applied_at_ms = Some(self.now_ms());
                active.injected.took_effect = report.evidence.took_effect;
                active.injected.evidence = report.evidence.clone();
            }
            Ok(_) => {}
            Err(error) => active.injected.errors.push(error.to_string()),
        }
        Some(active.clone())
    }

    /// Appends a fault to `schedule.jsonl`, with its final report or the error that prevented its
    /// undo.
    pub(super) fn record_end(
        &self,
        id: u64,
        end: Result<Option<&FaultReport>, String>,
    ) -> Result<()> {
        let mut state = lock(&self.0.state);
        let Some(Active { mut injected, within, is_named, .. }) = state.active.remove(&id) else {
            return Ok(());
        };
        injected.due_ms = self.0.due_times.of(id);
        match end {
            Ok(report) => {
                injected.undone_at_ms = Some(self.now_ms());
                if let Some(report) = report {
                    injected.took_effect = report.evidence.took_effect;
                    injected.evidence = report.evidence.clone();
                    injected.errors.extend(report.failures.iter().map(ToString::to_string));
                    injected.errors.dedup();
                }
            }
            Err(error) => injected.errors.push(error),
        }
        if let Some(points) = &self.0.io_points {
            points.record(&injected);
        }
        state.writer.append(&injected)?;
        let reach = reach(&injected.resolved, &injected.evidence);
        let took_effect = injected.took_effect;
        let ended = Ended { fault: injected.resolved, within, is_named, reach, took_effect };
        state.ended.insert(id, ended);
        Ok(())
    }
}

/// Returns the nodes of a fault that runs one of the user's commands.
pub(super) fn nodes_of_command(fault: &Fault<Nodes>) -> Option<&Nodes> {
    match fault {
        Fault::Application { command: NodeCommandName::Command(_), target } => Some(target),
        _ => None,
    }
}

/// Returns the report of a fault that the nemesis knows nothing of.
fn report_of(id: u64, name: &str, description: String, is_effect: bool) -> FaultReport {
    let mut report = FaultReport::new(id);
    let effect = Effect::Other { description, is_effect };
    report.evidence.extend([Observation { node: name.to_owned(), effect }]);
    report
}
