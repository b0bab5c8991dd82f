//! Makes a run with busy loops replay.
//!
//! A busy loop replays only if it is slowed down. But that can hide a bug that needs many
//! iterations, or make a test miss its deadline, so the slowed execution is used only if its
//! outcome is the same.

use anyhow::{Context, Result, anyhow};
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_checker::violation::{Violation, ViolationId};
use labrys_config::error::ErrorKind;
use labrys_config::interrupt;
use labrys_simulator::Summary;

use super::{Execution, Run};
use crate::phases::Recorded;
use crate::runner::child::{Message, tell};

impl Run<'_> {
    /// Replaces an execution that has ended by one that replays, if it has busy loops.
    pub(super) fn slow_down_busy_loops(
        &mut self,
        summary: Summary,
        recorded: Recorded,
    ) -> Result<(Summary, Recorded)> {
        if summary.busy_loops.is_empty() {
            // A replay need not look for any.
            self.execution.supervision.busy_loops.get_or_insert_default();
            return Ok((summary, recorded));
        }
        // An interrupted run does not replay in any case.
        if interrupt::received().is_some() {
            return Ok((summary, recorded));
        }
        let outcome = self.outcome_of(&self.execution, recorded.clone())?;
        if !self.ends_alike_when_slowed(&summary, &outcome)? {
            let warning = "the command ends differently if its busy loops are slowed down. The \
                verdict is that at full speed";
            tell(Message::Warning(warning.to_owned()));
            return Ok((summary, recorded));
        }

        self.execution.supervision.busy_loops = Some(summary.busy_loops);
        self.execution.directory.clear().context("emptying the run directory")?;
        self.execution.directory.write_config(self.config)?;
        let (summary, recorded) = self.execution.perform(&|_| ())?;
        let is_same = self.outcome_of(&self.execution, recorded.clone())? == outcome;
        if !is_same && outcome.0 != Validity::Valid {
            return Err(ErrorKind::Undecided(UnknownKind::Suspect).wrap(anyhow!(
                "the command has busy loops, and its result changed after two attempts that did \
                 not pass. Repeat the run"
            )));
        }
        Ok((summary, recorded))
    }

    fn ends_alike_when_slowed(&self, summary: &Summary, outcome: &Outcome) -> Result<bool> {
        let probes = self.execution.supervision.probes.clone();
        let mut slowed = self.execution.again(self.config, probes)?;
        slowed.supervision.busy_loops = Some(summary.busy_loops.clone());
        let when_slowed =
            slowed.perform(&|_| ()).and_then(|(_, recorded)| self.outcome_of(&slowed, recorded));
        Ok(when_slowed.is_ok_and(|other| other == *outcome))
    }

    fn outcome_of(&self, execution: &Execution, recorded: Recorded) -> Result<Outcome> {
        let verdict = self.check(execution, recorded)?.verdict;
        let violations = Violation::all(&verdict).into_iter().map(|violation| violation.id);
        Ok((verdict.validity, violations.collect()))
    }
}

type Outcome = (Validity, Vec<ViolationId>);
