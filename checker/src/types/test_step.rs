//! What a test that drives the cluster has done, as its history records it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A call, a command or a wait of a test.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct TestStep {
    /// The step in words, such as `wait for a leader`.
    pub what: String,
    /// Its place in the test's source, as `FILE:LINE`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// The time from its start to its event.
    pub took_ms: u64,
    /// How it has ended.
    pub result: StepResult,
}

/// How a step of a test has ended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StepResult {
    /// It has returned this, which may be empty.
    Ok(String),
    /// It has failed, for this reason.
    Error(String),
    /// The test was over first.
    Unfinished,
}

/// A line of a test's source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct SourceLine {
    /// Its place, as `FILE:LINE`.
    pub at: String,
    /// Its text; empty if the file was not found.
    pub text: String,
}
