//! [`RecordedViolation`]: what a campaign file says about the violation that it once reproduced.

use labrys_checker::violation::ViolationId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A violation in a simulated run, and how often its faults caused it with other seeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordedViolation {
    /// The checker that reported it.
    pub checker: String,
    /// Which crash or broken invariant it was, if it was one.
    pub name: Option<String>,
    /// Number of runs that showed this violation.
    pub failed: u64,
    /// Number of runs with other seeds; 0 if none was made.
    pub runs: u64,
}

impl RecordedViolation {
    /// Returns a violation whose rate has not been measured.
    pub fn of(id: &ViolationId) -> RecordedViolation {
        RecordedViolation { checker: id.checker.clone(), name: id.name.clone(), failed: 0, runs: 0 }
    }

    /// Returns whether `id` is [alike](ViolationId::is_alike).
    pub fn is_alike(&self, id: &ViolationId) -> bool {
        id.is_alike(&ViolationId {
            name: self.name.clone(),
            ..ViolationId::of_checker(&self.checker)
        })
    }

    /// Returns the text of a `campaign` file with this violation as its first line.
    pub fn added_to(&self, campaign: &str) -> String {
        let value = toml::Value::try_from(self).expect("the counts are from TOML, or small");
        format!("violation = {value}\n{campaign}")
    }
}
