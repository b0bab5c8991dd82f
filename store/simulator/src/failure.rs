//! How a simulated run failed. Two runs fail in the same way if they violate the same oracle property or checker.

use labrys_checker::failure::Failure;
use labrys_checker::verdict::Verdict;

use crate::oracles::Property;

/// Returns the failures of a run. The oracles' come first, because they are closer to the cause than what the clients see.
pub fn all(verdict: &Verdict) -> Vec<Failure> {
    let mut failures = Failure::all(verdict);
    failures.sort_by_key(|failure| !Property::NAMES.contains(&failure.id.checker.as_str()));
    failures
}

/// Returns the failure of the property, checker or anomaly `name`, or the first failure if no name is given.
pub fn first(verdict: &Verdict, name: Option<&str>) -> Option<Failure> {
    all(verdict).into_iter().find(|failure| name.is_none_or(|name| failure.id.is_called(name)))
}
