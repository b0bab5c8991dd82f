//! Checkers of the run itself: whether it completed, and the results of checks that the harness or
//! the simulator recorded.
//!
//! Some facts are known only while a run is in progress: a simulator oracle saw two leaders, or a
//! fault could not be undone. They are recorded as observer events ([`crate::observer`]), so that
//! the verdict is a function of the history alone.

use labrys_history::History;

use super::Observed;
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::observer::{Observation, first_host_lost, observations, well_formed};
use crate::types::verdict::{CheckVerdict, UnknownKind};

/// The run was not stopped early, and its history is complete. Otherwise the verdict is *unknown*.
///
/// The history of a run begins with an observer event and ends with `run-ended`, so any truncation
/// that leaves at least one event is detected. A history without observer events was not recorded
/// by the harness, and passes.
pub const RUN_COMPLETED: Observed = Observed { name: "run-completed", check: run_completed };

fn run_completed(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let seen = well_formed(history)?;
    let is_truncated = seen.last().is_some_and(|(event, last)| {
        *last != Observation::RunEnded || history.events().last() != Some(*event)
    });
    let stop = seen.into_iter().find_map(|(_, seen)| {
        let Observation::StoppedEarly { what, .. } = seen else { return None };
        Some(what)
    });
    let doubt = match (first_host_lost(history, true), stop) {
        (Some((_, what)), _) => {
            Some((UnknownKind::Disturbed, format!("a machine was lost: {what}")))
        }
        (None, Some(what)) => Some((UnknownKind::Interrupted, what)),
        (None, None) if is_truncated => {
            let reason = "the history is incomplete: its last event is not `run-ended`. The run \
                was killed, or the file is truncated";
            Some((UnknownKind::Interrupted, reason.to_owned()))
        }
        (None, None) => None,
    };
    Ok(CheckVerdict::unknown_if(name, doubt))
}

/// Reports one `check-result` event as a check of its own, under the name that the event gives.
#[derive(Clone, Debug)]
pub struct RecordedCheck(CheckVerdict);

impl RecordedCheck {
    /// Returns a checker for each `check-result` event of `history`, in history order.
    pub fn all_in(history: &History) -> impl Iterator<Item = RecordedCheck> {
        observations(history).filter_map(|(_, seen)| {
            let Observation::CheckResult { check, validity, reason } = seen else { return None };
            Some(RecordedCheck(CheckVerdict::new(&check, validity, reason, Vec::new())))
        })
    }
}

impl Checker for RecordedCheck {
    fn name(&self) -> &str {
        &self.0.checker
    }

    fn check(&self, _: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        Ok(self.0.clone())
    }
}
