//! Checkers of the run itself: whether it completed, and the findings that the harness or the simulator recorded.
//!
//! Some facts are known only while a run is in progress: a simulator oracle saw two leaders, or a fault could not be undone. They
//! are recorded as observer events ([`crate::observer`]), so that the verdict is a function of the history alone.

use labrys_history::{Event, History, Process, Value};

use super::Observed;
use crate::checker::{CheckError, Checker, Context};
use crate::observer::{FINDING, RUN_ENDED, STOPPED_EARLY, observed, parse_event, text};
use crate::verdict::{CheckVerdict, Validity};

/// The run was not stopped early, and its history is complete. Otherwise the verdict is *unknown*.
///
/// The history of a run begins with an observer event and ends with `run-ended`, so any truncation that leaves at least one event
/// is detected. A history without observer events was not recorded by the harness, and passes.
pub const RUN_COMPLETED: Observed = Observed { name: "run-completed", check: run_completed };

fn run_completed(history: &History, name: &str) -> Result<CheckVerdict, CheckError> {
    let stops = observed(history, STOPPED_EARLY, "{what: string}", |value| text(value, "what"))?;
    let is_end = |event: &Event| event.process == Process::observer() && &*event.f == RUN_ENDED;
    let is_truncated =
        history.named(Process::OBSERVER).next().is_some() && !history.events().last().is_some_and(is_end);
    let (validity, reason) = match stops.into_iter().next() {
        Some((_, reason)) => (Validity::Unknown, reason),
        None if is_truncated => {
            let reason = format!(
                "the history is incomplete: its last event is not `{RUN_ENDED}`. The run was killed, or the file is truncated"
            );
            (Validity::Unknown, reason)
        }
        None => (Validity::Valid, String::new()),
    };
    Ok(CheckVerdict::new(name, validity, reason, Vec::new()))
}

/// Reports one `finding` event as a check of its own, under the name that the event gives.
#[derive(Clone, Debug)]
pub struct RecordedFinding(Event);

impl RecordedFinding {
    /// Returns a checker for each `finding` event of `history`, in history order.
    pub fn all_in(history: &History) -> impl Iterator<Item = RecordedFinding> {
        history.named(Process::OBSERVER).filter(|event| &*event.f == FINDING).cloned().map(RecordedFinding)
    }
}

impl Checker for RecordedFinding {
    fn name(&self) -> &str {
        self.0.value.get("check").and_then(Value::as_text).unwrap_or(FINDING)
    }

    fn check(&self, _: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let expected = "{check: string, validity: valid | invalid | unknown, reason: string}";
        parse_event(&self.0, expected, |value| {
            let validity = serde_json::from_value(text(value, "validity")?.into()).ok()?;
            Some(CheckVerdict::new(&text(value, "check")?, validity, text(value, "reason")?, Vec::new()))
        })
    }
}
