//! The violations of a simulated run. Two runs have the same one if they violate the same oracle
//! property or checker.

use labrys_checker::verdict::Verdict;
use labrys_checker::violation::Violation;

use crate::oracles::Property;

/// Returns the violations of a run. The oracles' come first, because they are closer to the cause
/// than what the clients see.
pub fn all(verdict: &Verdict) -> Vec<Violation> {
    let mut violations = Violation::all(verdict);
    violations.sort_by_key(|violation| !Property::NAMES.contains(&violation.id.checker.as_str()));
    violations
}

/// Returns the violation of the property, checker or anomaly `name`, or the first violation if no
/// name is given.
pub fn first(verdict: &Verdict, name: Option<&str>) -> Option<Violation> {
    all(verdict).into_iter().find(|violation| name.is_none_or(|name| violation.id.is_called(name)))
}
