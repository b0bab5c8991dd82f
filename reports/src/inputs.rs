//! The inputs of a report.

use std::collections::BTreeMap;

use labrys_checker::verdict::Verdict;
use labrys_history::History;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cause::Cause;
use crate::story::Story;
use crate::violation_summary::ViolationSummary;

/// Everything that a report depends on.
#[derive(Clone, Copy, Debug)]
pub struct Inputs<'a> {
    /// Operations, faults (process `nemesis`) and observations (process `observer`).
    pub history: &'a History,
    /// The checkers' verdict on the history.
    pub verdict: &'a Verdict,
    /// Metadata of the run.
    pub run: &'a RunDescription,
}

/// Metadata of a run. Reports display these fields; only `concurrency` affects the layout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunDescription {
    /// The name of the test, e.g. `register`, or of the file that was checked.
    pub name: String,
    /// The system under test, with its version if that is known. Empty for an imported history.
    pub system: String,
    /// The defects that were enabled in the system.
    pub defects: Vec<String>,
    /// The workload.
    pub workload: String,
    /// The names of the nodes.
    pub nodes: Vec<String>,
    /// For a system with roles, the name of each group and its nodes.
    pub groups: Vec<(String, Vec<String>)>,
    /// Where the nodes ran, e.g. `simulated`.
    pub testbed: String,
    /// The requested fault kinds.
    pub faults: Vec<String>,
    /// The nodes' log files. Only the HTML report reads them.
    pub logs: Vec<NodeLog>,
    /// Path of the history file, which reports use to cite line numbers. Empty unless every event
    /// is on line `index + 1` of that file.
    pub history: String,
    /// Start time, formatted for display: `2026-11-21T03:33:56Z`. Empty if unknown.
    pub started: String,
    /// The seed, if there was one.
    pub seed: Option<u64>,
    /// The command line that repeats the run. Empty if unknown.
    pub command: String,
    /// The number of client threads. Process `p` ran on thread `p mod concurrency` and is drawn in
    /// that thread's lane. If `None`, the lanes are derived from the history.
    pub concurrency: Option<u64>,
    /// The resolved configuration as (name, value), in display order.
    pub configuration: Vec<(String, String)>,
    /// Links to other files of the run, as (label, path relative to the report).
    pub files: Vec<(String, String)>,
    /// Versions of Labrys, the system under test and the kernel, as (name, version).
    pub versions: Vec<(String, String)>,
    /// The cause of the violation, if `labrys shrink` has looked for it. Only the HTML report reads
    /// it.
    pub cause: Option<Cause>,
    /// The story of the violation, if the run was simulated.
    pub story: Option<Story>,
    /// Why the run is not valid.
    pub violations: Vec<ViolationSummary>,
}

/// A log file of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeLog {
    /// The node's name.
    pub node: String,
    /// The file's path relative to the report.
    pub path: String,
    /// The file's contents.
    pub text: String,
    /// When its lines arrived, in order. Empty if Labrys did not follow the file.
    pub arrivals: Vec<Arrival>,
}

/// The lines that one look at a log has found to be new.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Arrival {
    /// The number of lines in the log at that time.
    pub lines: u64,
    /// The time of the look before, if there was one.
    pub after_unix_us: Option<i64>,
    /// The time of this look.
    pub by_unix_us: i64,
}

/// The arrivals of the logs of a run, by their path in `nodes/`.
pub type Arrivals = BTreeMap<String, Vec<Arrival>>;
