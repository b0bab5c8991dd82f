//! [`Validity`]: the three values of a verdict, and the kinds of `unknown`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The result of a check. `unknown` is not a pass.
///
/// Values are ordered by severity, and several checks combine to their maximum. In JSON this is the
/// two fields `validity` and `unknown_kind`, so a field of this type needs `#[serde(flatten)]`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(from = "Fields", into = "Fields")]
pub enum Validity {
    /// The check was complete and found no violation.
    Valid,
    /// The check found no violation, but cannot rule one out.
    Unknown(UnknownKind),
    /// The check found a violation.
    Invalid,
}

impl Validity {
    /// Returns the kind, if this is unknown.
    #[must_use]
    pub fn unknown_kind(self) -> Option<UnknownKind> {
        match self {
            Validity::Unknown(kind) => Some(kind),
            Validity::Valid | Validity::Invalid => None,
        }
    }

    /// Returns whether this is unknown, of any kind.
    #[must_use]
    pub fn is_unknown(self) -> bool {
        self.unknown_kind().is_some()
    }

    /// Returns whether a run with this verdict counts in a series.
    #[must_use]
    pub fn counts(self) -> bool {
        self != Validity::Unknown(UnknownKind::FaultMissed)
    }

    /// Returns the verdict of a series: the worst of the runs that [count](Validity::counts),
    /// which must be most of them.
    #[must_use]
    pub fn of_series(runs: impl IntoIterator<Item = Validity>) -> Validity {
        let (counted, missed): (Vec<_>, Vec<_>) = runs.into_iter().partition(|run| run.counts());
        let are_most = counted.len() > missed.len();
        let judged = counted.iter().chain(if are_most { &[][..] } else { &missed });
        judged.copied().max().unwrap_or(Validity::Unknown(UnknownKind::NothingTested))
    }

    /// Returns `valid`, `unknown` or `invalid`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Validity::Valid => "valid",
            Validity::Unknown(_) => "unknown",
            Validity::Invalid => "invalid",
        }
    }

    /// Returns whether both are valid, both are invalid, or both are unknown, of whatever kinds.
    #[must_use]
    pub fn agrees_with(self, other: Validity) -> bool {
        self.name() == other.name()
    }
}

/// Why a result is unknown. If several kinds apply, the last one of this list counts, because it
/// may have caused the others.
// The two paragraphs of each comment are the columns of `docs/reference/unknown.md`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum UnknownKind {
    /// All that is missing is a random fault that took effect. A series replaces such a run, and is
    /// unknown only if half of its runs are like this.
    ///
    /// Try other seeds. If that does not help, see the reason for what the fault lacks.
    FaultMissed,
    /// A broken system could have passed too. For example, a function never succeeded, a listed
    /// fault had no effect, or too few runs confirm a fix.
    ///
    /// Change the test so that it does what the reason says is missing.
    NothingTested,
    /// The history lacks something that the check needs, such as times, clients, results or final
    /// reads.
    ///
    /// Record it, or choose a model or level that does not need it.
    Incomplete,
    /// The check could not be finished: the time, the memory or the budget did not suffice, no
    /// exact check exists for the level, or a checker failed.
    ///
    /// Raise the limit that the reason names, or use more keys, fewer clients for each, and unique
    /// values.
    Limit,
    /// The input can be read in several ways, and they give different verdicts.
    ///
    /// Add the option that the reason names.
    Ambiguous,
    /// Operations kept failing while no fault was active.
    ///
    /// Read the nodes' logs, since this may be a bug. If the system is only slow, raise
    /// `--failover-time`.
    Unavailable,
    /// The system did not come back after the faults, so its final state was not seen.
    ///
    /// Read the nodes' logs, since this may be a bug. If the system is only slow, raise
    /// `--recovery-timeout`.
    NotRecovered,
    /// Something went wrong, such as the exit of a node or a command that hung, but it is not
    /// certain that the system is to blame.
    ///
    /// Read the log or the run that the reason names, since this may be a bug.
    Suspect,
    /// The environment interfered. For example, a machine was lost, a disk was full, or a fault
    /// could not be undone.
    ///
    /// Repair the environment, and repeat the run.
    Disturbed,
    /// The run was stopped before its end, or so were the further runs that it needs.
    ///
    /// Repeat it, or go on with `--resume`.
    Interrupted,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Fields {
    validity: Name,
    /// The kind of an unknown result, by default `incomplete`. Absent for the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unknown_kind: Option<UnknownKind>,
}

/// The result of a check. `unknown` is not a pass.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "Validity")]
enum Name {
    /// The check was complete and found no violation.
    Valid,
    /// The check found no violation, but cannot rule one out.
    Unknown,
    /// The check found a violation.
    Invalid,
}

impl From<Validity> for Fields {
    fn from(validity: Validity) -> Fields {
        let name = match validity {
            Validity::Valid => Name::Valid,
            Validity::Unknown(_) => Name::Unknown,
            Validity::Invalid => Name::Invalid,
        };
        Fields { validity: name, unknown_kind: validity.unknown_kind() }
    }
}

impl From<Fields> for Validity {
    fn from(fields: Fields) -> Validity {
        match fields.validity {
            Name::Valid => Validity::Valid,
            Name::Unknown => {
                Validity::Unknown(fields.unknown_kind.unwrap_or(UnknownKind::Incomplete))
            }
            Name::Invalid => Validity::Invalid,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::types::verdict::{CheckVerdict, Verdict};

    #[test]
    fn a_verdict_has_the_kind_of_the_likeliest_cause_beside_its_validity() {
        let check = |kind| CheckVerdict::new("a", Validity::Unknown(kind), String::new(), vec![]);
        let kinds = [UnknownKind::NothingTested, UnknownKind::Interrupted, UnknownKind::Limit];
        let verdict = Verdict::of(kinds.map(check).into());
        let written = json!(verdict);
        assert_eq!([&written["validity"], &written["unknown_kind"]], ["unknown", "interrupted"]);
        assert_eq!(written["checks"][0]["unknown_kind"], "nothing-tested");
        assert_eq!(serde_json::from_value::<Verdict>(written).unwrap(), verdict);
    }

    #[test]
    fn only_an_unknown_result_has_a_kind_and_an_old_one_stays_unknown() {
        assert_eq!(json!(Validity::Valid), json!({"validity": "valid"}));
        let old: Validity = serde_json::from_value(json!({"validity": "unknown"})).unwrap();
        assert!(old.is_unknown());
    }
}
