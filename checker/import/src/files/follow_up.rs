//! [`FollowUp`]: a result that rests on many runs, of which only the first is kept.

use labrys_checker::verdict::{CheckVerdict, UnknownKind, Validity, Verdict};
use serde::{Deserialize, Serialize};

/// What goes on after a first run has passed, and has a directory and a verdict of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FollowUp {
    /// A sweep. Its first run lists the points.
    Sweep,
    /// The check of a fix. Its first run replays the violation.
    Fix,
}

impl FollowUp {
    /// Returns the name of the check that has its result.
    pub const fn check_name(self) -> &'static str {
        match self {
            FollowUp::Sweep => "sweep",
            FollowUp::Fix => "fixed",
        }
    }

    /// Returns the verdict of a `first` run without its doubts, or `None` if it has not passed.
    pub fn passed(first: &Verdict) -> Option<Verdict> {
        // In a shrunk run, often no fault overlaps an operation. That is acceptable here, because
        // the other runs decide, and each of those needs such an overlap.
        if first.validity != Validity::Valid && !first.has_only_missed_operations() {
            return None;
        }
        let mut passed = Verdict { validity: Validity::Valid, ..first.clone() };
        passed.checks.retain(|check| check.validity == Validity::Valid);
        if let Some(coverage) = &mut passed.coverage {
            coverage.gaps.retain(|gap| !gap.is_decisive());
        }
        Some(passed)
    }

    /// Returns the verdict of the whole, given that of its `first` run and the `stored` one.
    pub(super) fn verdict(self, first: Verdict, stored: Option<Verdict>) -> Verdict {
        // No stored result makes up for a history that does not pass.
        let Some(mut passed) = FollowUp::passed(&first) else { return first };
        let has_result =
            |stored: &Verdict| stored.checks.iter().any(|check| check.checker == self.check_name());
        if let Some(stored) = stored.filter(has_result) {
            return Verdict { spec: passed.spec, ..stored };
        }
        let reason = match self {
            FollowUp::Sweep => "the sweep's points were only listed, not tried",
            FollowUp::Fix => "not shown to be fixed: only the replay has passed",
        };
        passed.validity = Validity::Unknown(UnknownKind::Interrupted);
        let check =
            CheckVerdict::new(self.check_name(), passed.validity, reason.to_owned(), Vec::new());
        passed.checks.push(check);
        passed
    }
}
