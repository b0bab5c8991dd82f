//! [`ViolationSummary`]: the violations of a run that are reported as one.

use labrys_checker::violation::ViolationId;
use serde::{Deserialize, Serialize};

use crate::describe::shortened;

const NEEDS_CLOCK_STEP: &str = "needs a clock step: it does not show if the same run has steady \
    clocks. If the system may rely on them, add `relies-on-clocks = true` to its description";

/// The violations of a run that look like the same known bug, or else that are
/// [alike](labrys_checker::violation::ViolationId::is_alike).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct ViolationSummary {
    /// The name of the known bug, or else the checker and which crash or invariant it is. It is the
    /// same in other runs.
    pub name: String,
    /// The name by which the run's report knows it, if `name` is that of a known bug.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_report: Option<String>,
    /// The first of the violations, in words.
    pub message: String,
    /// The known bug, with its fix and its report.
    pub known: Option<String>,
    /// Whether it went away when the run was repeated with steady clocks.
    pub needs_clock_step: bool,
    /// Whether it only makes the verdict unknown.
    pub is_undecided: bool,
}

impl ViolationSummary {
    /// Returns the name of the violations that are alike to `id`.
    #[must_use]
    pub fn name_of(id: &ViolationId) -> String {
        ViolationId { anomaly: None, ..id.clone() }.to_string()
    }

    /// Returns what makes the violations of two runs the same.
    #[must_use]
    pub fn identity(&self) -> (&str, bool, bool) {
        (&self.name, self.needs_clock_step, self.is_undecided)
    }

    /// Returns what is known about it, as phrases such as `looks like …`.
    pub(crate) fn labels(&self) -> impl Iterator<Item = String> {
        let known = self.known.iter().map(|known| format!("looks like {}", shortened(known, 300)));
        known.chain(self.needs_clock_step.then(|| NEEDS_CLOCK_STEP.to_owned()))
    }
}

/// Returns a sentence for each label of a run's violations.
pub(crate) fn notes(violations: &[ViolationSummary]) -> impl Iterator<Item = String> {
    violations.iter().flat_map(move |violation| {
        let subject = if violations.len() == 1 {
            "This".to_owned()
        } else {
            format!("`{}`", shortened(&violation.message, 110))
        };
        violation.labels().map(move |label| format!("{subject} {label}"))
    })
}
