//! [`OperationsDuringFaults`]: at least one fault took effect while an operation was in flight.
//!
//! A run is *unknown* if all its faults occurred while the clients were idle, or had no effect (a partition without traffic, a
//! kill of a dead node). A fault whose events do not say whether it took effect counts as effective ([`crate::observer`]).
//! In a run without clients, it is enough that a fault took effect.
//!
//! A fault is active from the completion of its apply step to the start of its undo step, or to the end of the history. Intervals
//! are closed. O(n log n) for n faults and operations.

use labrys_history::History;

use super::fault_coverage::{merged, overlaps, span};
use crate::checker::{CheckError, Checker, Context};
use crate::observer::{AppliedFault, applied_faults};
use crate::verdict::{CheckVerdict, Validity};

/// The checker `operations-during-faults`.
#[derive(Clone, Copy, Debug, Default)]
pub struct OperationsDuringFaults {
    /// Whether faults were requested. If not, the check always passes.
    pub requested: bool,
}

impl Checker for OperationsDuringFaults {
    fn name(&self) -> &str {
        "operations-during-faults"
    }

    fn check(&self, history: &History, _: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        let faults = applied_faults(history);
        let in_flight = merged(history.operations().iter().map(span).collect());
        let effective: Vec<&AppliedFault> =
            faults.iter().filter(|fault| fault.took_effect != Some(false)).collect();
        let active = effective.iter().map(|fault| (fault.applied_ns, fault.undo_ns.unwrap_or(u64::MAX)));
        let overlapping =
            active.filter(|active| in_flight.is_empty() || overlaps(*active, &in_flight)).count();
        let missed = self.requested && overlapping == 0;
        let reason = match (missed, faults.len(), effective.len()) {
            (false, ..) => String::new(),
            (true, 0, _) => "faults were requested, but none was applied".to_owned(),
            (true, faults, 0) => format!("no fault took effect ({faults} applied)"),
            (true, faults, _) => format!("no fault overlapped a client operation ({faults} applied)"),
        };
        let numbers = vec![
            ("faults", faults.len().into()),
            ("faults-with-effect", effective.len().into()),
            ("faults-overlapping-operations", overlapping.into()),
        ];
        let validity = if missed { Validity::Unknown } else { Validity::Valid };
        Ok(CheckVerdict::new(self.name(), validity, reason, numbers))
    }
}
