//! Pages about several runs, or about a run that has not finished: the [`index`] and the [`live`]
//! view.

mod groups;
mod index;
mod live;

use labrys_checker::coverage::OutageTable;
use labrys_checker::verdict::{CheckVerdict, Validity, Verdict};
use serde::{Deserialize, Serialize};

pub use self::groups::{Group, groups};
pub use self::index::{Links, counts, index, text, violations};
pub use self::live::live;
use crate::{RunDescription, ViolationSummary};

/// One row of the index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct RunSummary {
    /// The name of the test or campaign.
    pub name: String,
    /// The system under test, with its version if that is known.
    pub system: String,
    /// The defects that were enabled in the system.
    pub defects: Vec<String>,
    /// The workload.
    pub workload: String,
    /// The requested fault kinds.
    pub faults: Vec<String>,
    /// Where the nodes ran.
    pub testbed: String,
    /// The seed.
    pub seed: Option<u64>,
    /// Start time in RFC 3339 format; empty if unknown.
    pub started: String,
    /// Length of the run, if it is known.
    pub duration_ms: Option<u64>,
    /// The verdict; `None` if the run has none.
    #[serde(flatten)]
    pub validity: Option<Validity>,
    /// The name of the first anomaly, e.g. `Stale read`. Empty unless the run is invalid.
    pub anomaly: String,
    /// Why the run is not valid.
    pub reason: String,
    /// Its distinct violations.
    pub violations: Vec<ViolationSummary>,
    /// Number of faults in the run, if it is known.
    pub fault_count: Option<usize>,
    /// Its outages under each kind of fault.
    #[serde(skip_serializing_if = "OutageTable::is_empty")]
    pub outages: OutageTable,
    /// The command that repeats the run; empty if unknown.
    pub command: String,
    /// The run directory relative to the index; empty if the run has none.
    #[serde(skip)]
    pub path: String,
    /// Whether the run directory has a report.
    #[serde(skip)]
    pub has_report: bool,
    /// Whether the run is still in progress.
    #[serde(skip)]
    pub is_running: bool,
}

impl RunSummary {
    /// Returns the summary of a run that has no verdict yet.
    #[must_use]
    pub fn of(run: RunDescription) -> RunSummary {
        RunSummary {
            name: run.name,
            system: run.system,
            defects: run.defects,
            workload: run.workload,
            faults: run.faults,
            testbed: run.testbed,
            seed: run.seed,
            started: run.started,
            command: run.command,
            violations: run.violations,
            ..RunSummary::default()
        }
    }
}

/// Adds a link to the server's index to the navigation of a report, which begins with `start`. The
/// file itself has none, because it may be copied anywhere.
#[must_use]
pub fn with_link_to_index(mut start: Vec<u8>) -> Vec<u8> {
    const NAVIGATION: &[u8] = br#"<nav aria-label="Sections">"#;
    if let Some(at) = start.windows(NAVIGATION.len()).position(|text| text == NAVIGATION) {
        let end = at + NAVIGATION.len();
        start.splice(end..end, *br#"<a href="/">All runs</a>"#);
    }
    start
}

/// Returns the invalid check that the page of a run leads with.
#[must_use]
pub fn leading_check(verdict: &Verdict) -> Option<&CheckVerdict> {
    crate::proof::leading(verdict).map(|(check, _)| check)
}

/// Returns the name of the first anomaly in a verdict, or an empty string unless the verdict is
/// invalid.
#[must_use]
pub fn anomaly(verdict: &Verdict) -> String {
    let Some((check, evidence)) = crate::proof::leading(verdict) else { return String::new() };
    match evidence {
        Some(evidence) => evidence.anomaly().title().to_owned(),
        None => format!("Violation of {}", crate::describe::display_name(&check.checker)),
    }
}
