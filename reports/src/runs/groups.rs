//! Groups runs by their violations. A run is in one group for each of its violations, so that a
//! frequent one hides no other.

use std::collections::BTreeMap;

use labrys_sort::SharedSort as _;

use super::RunSummary;
use crate::ViolationSummary;

/// The runs of one system, with the same enabled defects, that have the same violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group<'a> {
    /// The violation, as the smallest run has it.
    pub violation: &'a ViolationSummary,
    /// The run with the fewest faults.
    pub smallest: &'a RunSummary,
    /// Indices of the group's runs in the slice that was grouped.
    pub members: Vec<usize>,
    /// Total number of runs of that system with those defects.
    pub out_of: usize,
}

/// Returns the groups of `runs`: violations before undecided checks, and the largest first.
#[must_use]
pub fn groups(runs: &[RunSummary]) -> Vec<Group<'_>> {
    let mut totals = BTreeMap::new();
    for run in runs {
        *totals.entry((&run.system, &run.defects)).or_insert(0) += 1;
    }
    let mut by_size: Vec<_> = runs.iter().enumerate().collect();
    by_size.shared_sort_by_key(|(_, run)| {
        (run.fault_count.unwrap_or(usize::MAX), run.duration_ms, run.seed)
    });
    let mut groups = BTreeMap::new();
    for (position, run) in by_size {
        let subject = (&run.system, &run.defects);
        for violation in &run.violations {
            let group = groups.entry((subject, violation.identity()));
            let empty =
                Group { violation, smallest: run, members: Vec::new(), out_of: totals[&subject] };
            group.or_insert(empty).members.push(position);
        }
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.shared_sort_by_key(|group| {
        (group.violation.is_undecided, std::cmp::Reverse(group.members.len()))
    });
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_violation_that_only_comes_with_a_more_frequent_one_has_its_own_group() {
        let run = |(system, names, faults): (&str, &str, usize)| RunSummary {
            system: system.to_owned(),
            violations: names
                .split_whitespace()
                .map(|name| ViolationSummary {
                    name: name.to_owned(),
                    ..ViolationSummary::default()
                })
                .collect(),
            fault_count: Some(faults),
            ..RunSummary::default()
        };
        let runs =
            [("a", "crash loss", 9), ("a", "crash", 2), ("a", "", 1), ("b", "crash", 5)].map(run);
        let found = groups(&runs).into_iter().map(|group| {
            (&*group.violation.name, group.smallest.fault_count, group.members, group.out_of)
        });
        let expected = [
            ("crash", Some(2), vec![1, 0], 3),
            ("loss", Some(9), vec![0], 3),
            ("crash", Some(5), vec![3], 1),
        ];
        assert_eq!(found.collect::<Vec<_>>(), expected);
    }
}
