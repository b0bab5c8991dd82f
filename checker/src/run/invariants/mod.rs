//! Checkers of invariants beyond the workload's model: node state, availability and the
//! completeness of the run. Many defects are hard to detect from client operations alone.
//!
//! Most of these checkers read observer events ([`crate::observer`]). **Without such events they
//! pass**, with the statistic `events` at 0, so that a history does not become unknown just because
//! another tool recorded it or the system exposes no internal state. [`crate::coverage`] checks
//! that the run exercised something.

mod available;
mod commands;
mod crash;
pub(crate) mod disturbances;
mod nodes;
mod run;

pub(crate) use available::outcomes;
pub use available::{Available, COUNTED_OUTAGE};
pub use commands::{COMMANDS_DECIDED, COMMANDS_PASS};
pub(crate) use commands::{add_command_scope, command_checkers, excused_errors, has_commands};
pub use crash::report_position;
pub use nodes::{
    NO_CRASHES, NODE_INVARIANTS, ONE_LEADER_PER_TERM, Observed, RECOVERY, REPLICAS_AGREE,
    environment_exit,
};
pub use run::{RUN_COMPLETED, RecordedCheck};

use std::collections::BTreeMap;

use crate::types::verdict::{CheckVerdict, Evidence, Validity};

/// Maximum number of pieces of evidence per kind of violation. The verdict's `reason` still counts
/// all violations.
const EVIDENCE_LIMIT: usize = 20;

/// Builds a verdict from statistics and from violations in history order.
pub(crate) fn verdict(
    checker: &str,
    mut statistics: Vec<(&str, serde_json::Value)>,
    mut violations: Vec<Evidence>,
) -> CheckVerdict {
    let more = match violations.len() {
        0 | 1 => String::new(),
        several => format!(" (and {} more)", several - 1),
    };
    let reason = match violations.first() {
        Some(Evidence::Broken(first)) => format!("{}{more}", first.what),
        _ => String::new(),
    };
    statistics.push(("broken", violations.len().into()));
    let validity = if violations.is_empty() { Validity::Valid } else { Validity::Invalid };
    let mut counts = BTreeMap::new();
    violations.retain(|evidence| {
        let kind = (evidence.anomaly(), evidence.name().map(str::to_owned));
        *counts.entry(kind).and_modify(|count| *count += 1).or_insert(1) <= EVIDENCE_LIMIT
    });
    CheckVerdict {
        evidence: violations,
        ..CheckVerdict::new(checker, validity, reason, statistics)
    }
}
