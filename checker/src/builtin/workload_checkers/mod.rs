//! Checkers for Jepsen's workloads whose property is not linearizability: it is weaker, or it spans
//! several objects.
//!
//! Each checker is named as in Jepsen, or gives Jepsen's name in its description. Each counts
//! anomalies in one pass, without a search. An indeterminate operation may or may not have
//! happened, and an anomaly is reported only if neither case explains it.

pub(crate) mod bank;
pub(crate) mod causal_reverse;
pub(crate) mod counter_bounds;
pub(crate) mod echo;
pub(crate) mod eventual_counter;
pub(crate) mod ids;
pub(crate) mod kafka;
pub(crate) mod long_fork;
pub(crate) mod set_full;
pub(crate) mod total_queue;
pub(crate) mod write_skew;

use labrys_history::{EventKind, History, Operation, Process, Value};

use crate::builtin::declaration::{Check, Declaration, Inference};
use crate::builtin::violations::Violations;
use crate::run::invariants::RUN_COMPLETED;
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::initial::{Candidates, Initial};
use crate::types::verdict::{CheckVerdict, UnknownKind, Validity};

/// The spellings of the field that marks a final read.
const FINAL_FIELDS: &[&str] = &["final", "final?"];

/// Returns whether an operation has the field `final` (Maelstrom's `final?`), which says that the
/// system had time to converge before the operation was invoked.
fn is_marked_final(operation: &Operation<'_>) -> bool {
    operation
        .fields()
        .iter()
        .any(|(name, value)| FINAL_FIELDS.contains(&&**name) && *value == Value::Bool(true))
}

/// Returns whether the last reads of a history are set apart from its other operations: they are a
/// drain, they follow a long wait, or nothing was read until the updates had ended.
fn has_final_phase(history: &History) -> bool {
    /// How long Maelstrom, and most tests of Jepsen, wait before their final reads.
    const RECOVERY_NS: u64 = 10_000_000_000;
    let mut updated_ns = None;
    let mut read_ns = None;
    let mut reads_throughout = false;
    for event in history.events().iter().filter(|event| event.process.is_client()) {
        match (event.f.as_str(), event.kind) {
            ("read" | "dequeue" | "poll" | "fetch", EventKind::Invoke) => {
                read_ns = Some(event.time_ns)
            }
            (f @ ("add" | "append" | "broadcast" | "enqueue" | "send" | "produce" | "txn"), _) => {
                updated_ns = Some(event.time_ns);
                // Maelstrom always mixes broadcasts with reads.
                reads_throughout |= read_ns.is_some() || f == "broadcast";
            }
            _ => {}
        }
    }
    history.source().has_drain
        || !reads_throughout
        || read_ns >= updated_ns.map(|ns| ns.saturating_add(RECOVERY_NS))
}

/// The checker of a workload, with its initial state.
pub(crate) struct WorkloadChecker {
    pub model: &'static Declaration,
    pub check: Check,
    pub initial: Initial,
}

impl WorkloadChecker {
    /// Checks one key from the first of nil and `candidates` that gives no violation, or else from
    /// the likeliest candidate.
    fn check_unknown(
        &self,
        operations: &[Operation<'_>],
        candidates: Candidates,
        violations: &mut Violations,
    ) -> Result<(), CheckError> {
        let likeliest = candidates.values.first().cloned().unwrap_or_default();
        for value in std::iter::once(Value::Nil).chain(candidates.values) {
            let initial = Initial::Value(value);
            let mut trial = Violations::default();
            (trial.recovered_at, trial.is_finished) =
                (violations.recovered_at, violations.is_finished);
            (self.check)(operations, &initial, &mut trial)?;
            if trial.verdict(self.model.name).validity != Validity::Invalid {
                return (self.check)(operations, &initial, violations);
            }
        }
        if candidates.is_complete {
            return (self.check)(operations, &Initial::Value(likeliest), violations);
        }
        violations.mark_unknown(
            UnknownKind::Limit,
            "there are too many possible initial values to try. Give the right one with --initial"
                .to_owned(),
        );
        violations.observe(1);
        Ok(())
    }
}

impl Checker for WorkloadChecker {
    fn name(&self) -> &str {
        self.model.name
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let mut violations = Violations::default();
        violations.recovered_at =
            crate::types::observer::recovery(history).map(|(event, _)| event.index);
        violations.is_finished = match context.finished {
            Some(finished) => finished,
            None if history.named(Process::OBSERVER).next().is_some() => {
                RUN_COMPLETED.check(history, context)?.validity == Validity::Valid
            }
            None => has_final_phase(history),
        };
        for (key, operations) in history.by_key() {
            violations.key = key.map(Value::to_string);
            if let (Initial::Unknown, Inference::Candidates { candidates, .. }) =
                (&self.initial, self.model.inference)
            {
                self.check_unknown(&operations, candidates(&operations), &mut violations)?;
            } else {
                (self.check)(&operations, &self.initial.under(key), &mut violations)?;
            }
        }
        Ok(violations.verdict(self.model.name))
    }
}
