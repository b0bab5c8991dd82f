//! [`ViolationId`]: what makes the violations of two runs the same. Gates, shrinking and the index
//! of runs all compare violations by it.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::verdict::{Anomaly, CheckVerdict, Evidence, Validity, Verdict};
pub use crate::support::slug::slug;

/// The identity of a violation. It has no keys, values, nodes or times, so it stays the same when
/// the violation recurs with another seed.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
pub struct ViolationId {
    /// The checker that objects, e.g. `linearizable`.
    pub checker: String,
    /// The kind of the violation; `None` if the checker gives no evidence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anomaly: Option<Anomaly>,
    /// Which invariant is broken, or which crash it is: [`Evidence::name`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

impl ViolationId {
    /// Returns the identity of a violation without evidence.
    #[must_use]
    pub fn of_checker(checker: &str) -> ViolationId {
        ViolationId { checker: checker.to_owned(), anomaly: None, name: None }
    }

    /// Returns the identity of the violation that a piece of the evidence of `check` shows.
    #[must_use]
    pub fn of_evidence(check: &CheckVerdict, evidence: &Evidence) -> ViolationId {
        ViolationId {
            checker: check.checker.clone(),
            anomaly: Some(evidence.anomaly()),
            name: evidence.name().map(str::to_owned),
        }
    }

    /// Returns whether a user who writes `text` can mean this violation: by its checker, by that
    /// and its anomaly, or in full.
    #[must_use]
    pub fn is_called(&self, text: &str) -> bool {
        let without_name = ViolationId { name: None, ..self.clone() };
        text == self.checker || text == without_name.to_string() || text == self.to_string()
    }

    /// Returns whether only the exit code of a command is known. The same identity may then stand
    /// for quite different errors.
    #[must_use]
    pub fn is_bare_exit_code(&self) -> bool {
        matches!(self.anomaly, Some(Anomaly::FailedCommand | Anomaly::FailsWithoutFaults))
    }

    /// Returns the checker of consistency that objects, if one does. One bug can show to it in many
    /// ways.
    #[must_use]
    pub fn consistency_checker(&self) -> Option<&str> {
        let others = [
            Anomaly::NodeCrash,
            Anomaly::NoRecovery,
            Anomaly::Unavailable,
            Anomaly::BrokenInvariant,
            Anomaly::FailedTest,
            Anomaly::TestFailsWithoutFaults,
        ];
        if self.is_bare_exit_code() || others.contains(&self.anomaly?) {
            return None;
        }
        // A violation in a history that a command has recorded is named after the checker of that
        // history.
        Some(self.name.as_deref().unwrap_or(&self.checker))
    }

    /// Returns whether two violations can be taken for symptoms of one cause. Which anomaly the
    /// clients see depends on what they happen to do next, so that may differ. But a crash or a
    /// broken invariant must be the same one.
    #[must_use]
    pub fn is_alike(&self, other: &ViolationId) -> bool {
        self.checker == other.checker && self.name == other.name
    }
}

/// Formats it as `CHECKER/ANOMALY/NAME`, without the parts that it lacks.
impl fmt::Display for ViolationId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.checker)?;
        for part in [self.anomaly.map(Anomaly::name), self.name.as_deref()].into_iter().flatten() {
            write!(formatter, "/{part}")?;
        }
        Ok(())
    }
}

/// Something that a run shows and a correct system cannot do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Violation {
    /// Which violation it is.
    #[serde(flatten)]
    pub id: ViolationId,
    /// Its first occurrence in this run, in words.
    pub message: String,
}

impl Violation {
    /// Returns the distinct violations of a verdict, in the order of its checks. Empty unless it is
    /// invalid.
    #[must_use]
    pub fn all(verdict: &Verdict) -> Vec<Violation> {
        let mut violations = Vec::new();
        for check in verdict.checks.iter().filter(|check| check.validity == Validity::Invalid) {
            if check.violations().next().is_none() {
                violations.push(Violation::from(check));
            }
            for evidence in check.violations() {
                violations.push(Violation {
                    id: ViolationId::of_evidence(check, evidence),
                    message: evidence.summary(),
                });
            }
        }
        let mut seen = BTreeSet::new();
        violations.retain(|violation| seen.insert(violation.id.clone()));
        violations
    }
}

impl From<&CheckVerdict> for Violation {
    fn from(check: &CheckVerdict) -> Violation {
        Violation { id: ViolationId::of_checker(&check.checker), message: check.reason.clone() }
    }
}

/// Formats it as `CHECKER/ANOMALY: MESSAGE`. The name is left out, because the message says the
/// same.
impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.message.starts_with(&self.id.checker) {
            write!(formatter, "{}: ", ViolationId { name: None, ..self.id.clone() })?;
        }
        formatter.write_str(&self.message)
    }
}
