//! Checkers for Jepsen's workloads whose property is not linearizability: it is weaker, or it spans several
//! objects.
//!
//! Each checker is named as in Jepsen, or gives Jepsen's name in its description. Each counts anomalies in one pass, without a
//! search. An indeterminate operation may or may not have happened, and an anomaly is reported only if neither case explains it.

pub(crate) mod bank;
pub(crate) mod causal_reverse;
pub(crate) mod echo;
pub(crate) mod eventual_counter;
mod findings;
pub(crate) mod ids;
pub(crate) mod kafka;
pub(crate) mod long_fork;
pub(crate) mod set_full;
pub(crate) mod total_queue;
pub(crate) mod write_skew;

use labrys_history::{History, Operation, Value};

use crate::builtin::declaration::{Declaration, Inference};
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::initial::{Candidates, Initial};
use crate::types::verdict::{CheckVerdict, Validity};
use findings::Findings;

/// The spellings of the field that marks a final read.
const FINAL_FIELDS: &[&str] = &["final", "final?"];

/// Returns whether an operation has the field `final` (Maelstrom's `final?`), which says that the system had time to converge
/// before the operation was invoked.
fn is_marked_final(operation: &Operation<'_>) -> bool {
    operation
        .fields()
        .iter()
        .any(|(name, value)| FINAL_FIELDS.contains(&&**name) && *value == Value::Bool(true))
}

/// Checks the operations on one independent key, given its initial value.
type Check = fn(&[Operation<'_>], &Initial, &mut Findings) -> Result<(), CheckError>;

/// The checker of a workload, with its initial state.
struct WorkloadChecker {
    model: &'static Declaration,
    check: Check,
    initial: Initial,
}

impl WorkloadChecker {
    fn boxed(model: &'static Declaration, check: Check, initial: Initial) -> Box<dyn Checker> {
        Box::new(WorkloadChecker { model, check, initial })
    }

    /// Checks one key from the first of nil and `candidates` that gives no violation, or else from the likeliest candidate.
    fn check_unknown(
        &self,
        operations: &[Operation<'_>],
        candidates: Candidates,
        findings: &mut Findings,
    ) -> Result<(), CheckError> {
        let likeliest = candidates.values.first().cloned().unwrap_or_default();
        for value in std::iter::once(Value::Nil).chain(candidates.values) {
            let (initial, mut trial) = (Initial::Value(value), Findings::default());
            trial.recovered_at = findings.recovered_at;
            (self.check)(operations, &initial, &mut trial)?;
            if trial.verdict(self.model.name).validity != Validity::Invalid {
                return (self.check)(operations, &initial, findings);
            }
        }
        if candidates.is_complete {
            return (self.check)(operations, &Initial::Value(likeliest), findings);
        }
        findings.mark_unknown(
            "there are too many possible initial values to try. Give the right one with --initial".to_owned(),
        );
        findings.observe(1);
        Ok(())
    }
}

impl Checker for WorkloadChecker {
    fn name(&self) -> &str {
        self.model.name
    }

    fn check(&self, history: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let mut findings = Findings::default();
        findings.recovered_at = crate::types::observer::recovery(history).map(|(event, _)| event.index);
        for (key, operations) in history.by_key() {
            findings.key = key.map(Value::to_string);
            if let (Initial::Unknown, Inference::Candidates { candidates, .. }) =
                (&self.initial, self.model.inference)
            {
                self.check_unknown(&operations, candidates(&operations), &mut findings)?;
            } else {
                (self.check)(&operations, &self.initial.under(key), &mut findings)?;
            }
        }
        Ok(findings.verdict(self.model.name))
    }
}
