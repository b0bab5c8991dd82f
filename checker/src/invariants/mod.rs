//! Checkers of what must hold of the nodes themselves, whatever clients saw: a client history alone is weak evidence for many
//! defects.
//!
//! They read the observer's events ([`crate::observer`]). **Without such events they are valid**, with the statistic
//! `events` at 0: a history from elsewhere, or a database that tells nothing of itself, must not become unknown for it, and
//! that the run did exercise something is for [`crate::statistics`] and [`FaultsOverlapped`] to say. A reader who relies on
//! one of them looks at the statistic.

mod available;
mod fault_coverage;
mod faults_overlapped;
mod leases_last;
mod locks_exclude;
mod nodes;
mod run;

pub(crate) use available::attempts;
pub use available::{Available, COUNTED_OUTAGE, seconds_with_success};
pub use fault_coverage::{FAULT_COVERAGE, FaultCoverage, KindCoverage};
pub use faults_overlapped::FaultsOverlapped;
pub use leases_last::{APART, DRIFT_PERCENT, LATE, LeasesLast};
pub use locks_exclude::LocksExclude;
pub use nodes::{
    ENDED_BY_ENVIRONMENT, FINAL_READS, NO_CRASHES, NODE_INVARIANTS, ONE_LEADER_PER_TERM, Observed, RECOVERY,
    REPLICAS_AGREE,
};
pub use run::{RUN_COMPLETED, RecordedFinding};

use crate::verdict::{CheckVerdict, Evidence, Validity};

/// The most pieces of evidence that one of these checkers gives; the reason says how many there are.
const EVIDENCE_LIMIT: usize = 20;

/// The verdict of a checker that counted something, and found `broken`, in order of the history.
fn verdict(
    checker: &str,
    mut numbers: Vec<(&str, serde_json::Value)>,
    mut broken: Vec<Evidence>,
) -> CheckVerdict {
    let more = match broken.len() {
        0 | 1 => String::new(),
        several => format!(" (and {} more)", several - 1),
    };
    let reason = match broken.first() {
        Some(Evidence::Broken { what, .. }) => format!("{what}{more}"),
        _ => String::new(),
    };
    numbers.push(("broken", broken.len().into()));
    let validity = if broken.is_empty() { Validity::Valid } else { Validity::Invalid };
    broken.truncate(EVIDENCE_LIMIT);
    CheckVerdict { evidence: broken, ..CheckVerdict::new(checker, validity, reason, numbers) }
}
