//! How a run failed, simulated or real. Two runs fail in the same way if they violate the same oracle property or checker.

use std::collections::BTreeSet;
use std::fmt;

use labrys_checker::CheckConfig;
use labrys_checker::invariants::Available;
use labrys_checker::verdict::{CheckVerdict, Evidence, Validity, Verdict};
use labrys_harness::verdict::spec_of_model;
use labrys_workloads::WORKLOADS;
use serde::{Deserialize, Serialize};

use crate::oracles::Property;

/// A violated property or checker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Name of the oracle property or checker, e.g. `leader-completeness` or `linearizable`. In [`Failure::by_anomaly`], the anomaly
    /// follows: `linearizable/stale-read`.
    pub name: String,
    /// Description of the violation.
    pub message: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Oracle messages already start with the property's name.
        match self.message.strip_prefix(self.name.as_str()) {
            Some(_) => formatter.write_str(&self.message),
            None => write!(formatter, "{}: {}", self.name, self.message),
        }
    }
}

impl From<&CheckVerdict> for Failure {
    fn from(check: &CheckVerdict) -> Failure {
        Failure { name: check.checker.clone(), message: check.reason.clone() }
    }
}

impl Failure {
    /// Returns one failure per violated property or checker: properties first, in order of detection, then checkers. Empty if the
    /// run is valid or unknown.
    pub fn all(verdict: &Verdict) -> Vec<Failure> {
        let mut seen = BTreeSet::new();
        let invalid = verdict.checks.iter().filter(|check| check.validity == Validity::Invalid);
        let distinct = invalid.filter(|check| seen.insert(check.checker.as_str()));
        let (properties, checkers): (Vec<&CheckVerdict>, Vec<&CheckVerdict>) =
            distinct.partition(|check| Property::NAMES.contains(&check.checker.as_str()));
        properties.into_iter().chain(checkers).map(Failure::from).collect()
    }

    /// Like [`Failure::all`], but with one failure for each distinct anomaly of a checker that has evidence.
    pub fn by_anomaly(verdict: &Verdict) -> Vec<Failure> {
        let mut failures: Vec<Failure> = Vec::new();
        for whole in Failure::all(verdict) {
            let before = failures.len();
            for check in verdict
                .checks
                .iter()
                .filter(|check| check.checker == whole.name && check.validity == Validity::Invalid)
            {
                let mut seen = BTreeSet::new();
                let distinct = check.violations().filter(|evidence| seen.insert(evidence.signature()));
                failures.extend(distinct.map(|evidence| Failure::of_evidence(check, evidence)));
            }
            if failures.len() == before {
                failures.push(whole);
            }
        }
        failures
    }

    /// Returns the failure that a piece of the evidence of `check` shows.
    pub fn of_evidence(check: &CheckVerdict, evidence: &Evidence) -> Failure {
        Failure { name: format!("{}/{}", check.checker, evidence.signature()), message: evidence.summary() }
    }

    /// Returns every name that a failure can have, without duplicates: the oracle properties, then the workloads' checkers, then
    /// the checkers that apply to every run.
    pub fn names() -> Vec<String> {
        let run_checkers = CheckConfig::default()
            .with_run_checkers(&labrys_history::History::default())
            .with(Available::default());
        let workload_checkers = WORKLOADS
            .iter()
            .filter_map(|row| labrys_checker::checker_names(&spec_of_model(row.checked_by.name(), "")).ok());
        let mut names = Property::NAMES.map(str::to_owned).to_vec();
        for name in workload_checkers
            .flatten()
            .chain(run_checkers.checkers.iter().map(|checker| checker.name().to_owned()))
            .chain([labrys_checker::coverage::NAME.to_owned()])
        {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    /// Returns the failure of the property, checker or anomaly `name`, or the first failure if no name is given.
    pub fn first_of(verdict: &Verdict, name: Option<&str>) -> Option<Failure> {
        let mut failures = Failure::all(verdict).into_iter().chain(Failure::by_anomaly(verdict));
        failures.find(|failure| name.is_none_or(|name| failure.name == name))
    }
}

#[cfg(test)]
mod tests {
    use labrys_harness::config::TestOptions;
    use labrys_seed::Seed;

    use super::*;
    use crate::simulate;

    #[test]
    fn names_are_complete_and_unique() {
        let names = Failure::names();
        for workload in ["lease", "list-append", "bank"] {
            let toml = format!(
                "testbed = 'sim'\nworkload = '{workload}'\ntime-limit = '2s'\nnemesis = ['kill']\nmax-outage = '9s'"
            );
            let options = TestOptions::parse(&toml, "test.toml".as_ref()).expect("options");
            let simulated =
                simulate(&options.resolve(Seed(1)).expect("a configuration")).expect("the simulation runs");
            for check in simulated.verdict.checks.iter().filter(|check| check.checker != "oracles") {
                assert!(names.contains(&check.checker), "{} is not in {names:?}", check.checker);
            }
        }
        let mut deduplicated = names.clone();
        deduplicated.sort_unstable();
        deduplicated.dedup();
        assert_eq!(deduplicated.len(), names.len(), "{names:?}");
    }
}
