//! [`Failure`]: in which way a run failed, simulated or not. Two runs fail in the same way if they violate the same property of an oracle,
//! or if the same checker reports a violation.

use std::collections::BTreeSet;
use std::fmt;

use labrys_checker::CheckConfig;
use labrys_checker::invariants::{Available, FaultCoverage};
use labrys_checker::transactions::consistency::Level;
use labrys_checker::verdict::{CheckVerdict, Validity, Verdict};
use labrys_harness::verdict::checkers_of;
use labrys_workloads::WORKLOADS;
use serde::{Deserialize, Serialize};

use crate::oracles::Property;

/// What a run violates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The oracle's property or the checker: `leader-completeness`, `linearizable`.
    pub of: String,
    /// What it says.
    pub what: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        // What an oracle says begins with its name.
        match self.what.strip_prefix(self.of.as_str()) {
            Some(_) => formatter.write_str(&self.what),
            None => write!(formatter, "{}: {}", self.of, self.what),
        }
    }
}

impl From<&CheckVerdict> for Failure {
    fn from(check: &CheckVerdict) -> Failure {
        Failure { of: check.checker.clone(), what: check.reason.clone() }
    }
}

impl Failure {
    /// All that a run violates, each property and checker once: first properties, in the order in which the oracles saw them violated, then
    /// what checkers report. Empty if the run is valid or unknown.
    pub fn all(verdict: &Verdict) -> Vec<Failure> {
        let mut seen = BTreeSet::new();
        let invalid = verdict.checks.iter().filter(|check| check.validity == Validity::Invalid);
        let once = invalid.filter(|check| seen.insert(check.checker.as_str()));
        let (properties, checkers): (Vec<&CheckVerdict>, Vec<&CheckVerdict>) =
            once.partition(|check| Property::NAMES.contains(&check.checker.as_str()));
        properties.into_iter().chain(checkers).map(Failure::from).collect()
    }

    /// The names of all that may report a violation, each once: the oracles' properties, in the order of their table, then the checkers of
    /// all workloads, and those of every run.
    pub fn names() -> Vec<String> {
        let of_every_run = CheckConfig::default()
            .with_run_checkers(true)
            .with(Available::default())
            .with(FaultCoverage::default());
        let of_workloads =
            WORKLOADS.iter().filter_map(|row| checkers_of(row.model, Level::default().name()).ok());
        let mut names = Property::NAMES.map(str::to_owned).to_vec();
        for checker in of_workloads.chain([of_every_run]).flat_map(|config| config.checkers) {
            if !names.iter().any(|name| name == checker.name()) {
                names.push(checker.name().to_owned());
            }
        }
        names
    }

    /// The violation of this property, or the one that this checker reports; without a name, the first of all.
    pub fn first_of(verdict: &Verdict, name: Option<&str>) -> Option<Failure> {
        Failure::all(verdict).into_iter().find(|failure| name.is_none_or(|name| failure.of == name))
    }
}

#[cfg(test)]
mod tests {
    use labrys_harness::config::TestOptions;
    use labrys_seed::Seed;

    use super::*;
    use crate::shrink::simulate;

    #[test]
    fn every_checker_has_a_name_of_its_own() {
        let names = Failure::names();
        for workload in ["lease", "list-append", "bank"] {
            let toml = format!(
                "testbed = 'sim'\nworkload = '{workload}'\ntime-limit = '2s'\nnemesis = ['kill']\nmax-outage = '9s'"
            );
            let options = TestOptions::parse(&toml, "test.toml".as_ref()).expect("options");
            let simulated =
                simulate(&options.resolve(Seed(1)).expect("a configuration")).expect("it can be simulated");
            for check in simulated.verdict.checks.iter().filter(|check| check.checker != "oracles") {
                assert!(names.contains(&check.checker), "{} is not in {names:?}", check.checker);
            }
        }
        let mut once = names.clone();
        once.sort_unstable();
        once.dedup();
        assert_eq!(once.len(), names.len(), "{names:?}");
    }
}
