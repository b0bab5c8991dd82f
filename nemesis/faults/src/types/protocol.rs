//! The protocol between the harness and the nemesis process: JSON Lines, each [`Request`] followed
//! by its [`Outcome`].
//!
//! ```text
//! {"apply":{"fault_id":0,"resolved":{"kind":"pause","target":["n2"]}}}
//! {"Ok":[{"fault_id":0,"evidence":{"took_effect":true,"details":[…]},"failures":[]}]}
//! "undo-all"
//! ```
//!
//! The nemesis process handles requests sequentially. This module has only the types;
//! `labrys_nemesis::serve` and `labrys_nemesis::NemesisClient` are the two ends.

use std::collections::BTreeMap;
use std::fmt;

use labrys_host::DaemonSpec;
use serde::{Deserialize, Serialize};

use super::evidence::{Evidence, NodeFailure};
use super::fault::{Fault, Nodes};

/// A request to the nemesis. Fault ids are never reused within a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "documented at the variants")]
pub enum Request {
    /// Applies and verifies a fault. If that fails on any node, it is rolled back.
    Apply { fault_id: u64, resolved: Fault<Nodes> },
    /// Undoes a fault and verifies that it is gone. Idempotent.
    Undo { fault_id: u64 },
    /// Undoes all faults.
    UndoAll,
    /// Sets the daemon specifications of these nodes. A kill is refused on a node that has no
    /// specification, because the daemon could not be restarted.
    SetDaemons { daemons: BTreeMap<String, DaemonSpec> },
}

/// The response to a request: the reports of the faults concerned.
pub type Outcome = Result<Vec<FaultReport>, Failure>;

/// All evidence and failures of a fault so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultReport {
    /// The fault's id.
    pub fault_id: u64,
    /// The accumulated evidence.
    pub evidence: Evidence,
    /// The accumulated failures. In a successful response, the nemesis has recovered from all of
    /// them.
    pub failures: Vec<NodeFailure>,
}

impl FaultReport {
    /// Returns the report of a fault about which nothing is known yet.
    pub fn new(fault_id: u64) -> FaultReport {
        FaultReport { fault_id, ..FaultReport::default() }
    }
}

/// A fault that is, or may be, applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActiveFault {
    /// The fault.
    pub resolved: Fault<Nodes>,
    /// Its evidence and failures.
    pub report: FaultReport,
}

/// A request failed, fully or in part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// A one-line description.
    pub message: String,
    /// The reports of the faults concerned.
    pub faults: Vec<FaultReport>,
    /// Ids of the faults that may still be active. They stay in the journal. Undoing them is tried
    /// again on an `undo` or `undo-all` request, when the nemesis exits, and by `labrys heal`.
    pub left_behind: Vec<u64>,
}

impl Failure {
    /// Returns a failure that concerns no fault.
    pub fn new(message: impl ToString) -> Failure {
        Failure { message: message.to_string(), faults: Vec::new(), left_behind: Vec::new() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)?;
        // Nodes that failed in the same way are named together.
        let mut merged: Vec<NodeFailure> = Vec::new();
        for failure in self.faults.iter().flat_map(|report| &report.failures) {
            match merged
                .iter_mut()
                .find(|known| (known.step, &known.detail) == (failure.step, &failure.detail))
            {
                Some(same) if same.node.split(", ").any(|node| node == failure.node) => {}
                Some(same) => same.node = format!("{}, {}", same.node, failure.node),
                None => merged.push(failure.clone()),
            }
        }
        for failure in merged {
            write!(formatter, "; {failure}")?;
        }
        if !self.left_behind.is_empty() {
            write!(formatter, "; faults that may be left behind: {:?}", self.left_behind)?;
        }
        Ok(())
    }
}

impl std::error::Error for Failure {}
