//! Measures the coverage of a series: which of the states in the system's description its runs have
//! reached. If the system has no such states, counts the distinct log statements instead.
//!
//! Each run appends a line to a file in the output directory, because a valid run may keep no
//! directory of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write as _;
use std::path::Path;

use labrys_catalog::description::Description;
use labrys_config::TestConfig;
use serde::{Deserialize, Serialize};

const FILE: &str = labrys_config::output::REACHED;

/// If more states than this were reached, they are only counted, to keep the summary short. States
/// that were never reached are always listed.
const MAX_LISTED: usize = 6;

#[derive(Serialize, Deserialize)]
struct Line {
    system: String,
    seed: u64,
    /// How often the nodes together reached each state.
    states: BTreeMap<String, u64>,
    statements: BTreeSet<u64>,
}

/// Records a finished run. No verdict depends on this, so an error is only logged.
pub(crate) fn record(
    config: &TestConfig,
    states: BTreeMap<String, u64>,
    statements: BTreeSet<u64>,
) {
    let statements = if states.is_empty() { statements } else { BTreeSet::new() };
    let line = Line { system: config.system.clone(), seed: config.seed.0, states, statements };
    let path = config.out.join(FILE);
    let text = serde_json::to_string(&line).expect("a line is plain data") + "\n";
    let file = File::options().create(true).append(true).open(&path);
    if let Err(error) = file.and_then(|mut file| file.write_all(text.as_bytes())) {
        tracing::warn!(
            "{}: {error}; the states that this run reached will not be reported",
            path.display()
        );
    }
}

/// Moves the records of a run that had the output directory `from` to the output directory `to`. An
/// error is only logged.
pub fn move_records(from: &Path, to: &Path) {
    for name in
        [FILE, crate::faults::IO_POINTS_FILE].into_iter().filter(|name| from.join(name).exists())
    {
        let moved = std::fs::read(from.join(name)).and_then(|lines| {
            File::options().create(true).append(true).open(to.join(name))?.write_all(&lines)?;
            std::fs::remove_file(from.join(name))
        });
        if let Err(error) = moved {
            tracing::warn!("{name}: {error}; what this run reached will not be reported");
        }
    }
}

/// Describes what `runs` have reached, in lines for the terminal. The runs must share their system
/// and output directory.
pub fn describe(runs: &[TestConfig], description: &Description) -> Vec<String> {
    let Some(first) = runs.first() else { return Vec::new() };
    let seeds: BTreeSet<u64> = runs.iter().map(|run| run.seed.0).collect();
    let text = std::fs::read_to_string(first.out.join(FILE)).unwrap_or_default();
    let lines =
        text.lines().filter_map(|line| serde_json::from_slice::<Line>(line.as_bytes()).ok());
    let mut lines: Vec<Line> =
        lines.filter(|line| line.system == first.system && seeds.contains(&line.seed)).collect();
    // Earlier series may have used the same seeds.
    lines.drain(..lines.len().saturating_sub(runs.len()));
    let mut states: BTreeMap<&str, (u64, usize)> = BTreeMap::new();
    for (name, count) in lines.iter().flat_map(|line| &line.states) {
        let (total, in_runs) = states.entry(name).or_default();
        (*total, *in_runs) = (total.saturating_add(*count), *in_runs + usize::from(*count > 0));
    }
    if states.is_empty() {
        return describe_statements(&lines).into_iter().collect();
    }
    let describe_state = |(name, (total, in_runs)): (&str, (u64, usize))| {
        let needs = description.states.get(name).and_then(|state| state.needs.as_ref());
        let name = labrys_sanitize::text::line(name);
        match (total, needs) {
            (0, Some(needs)) => format!("never reached: {name}; try {needs}"),
            (0, None) => format!("never reached: {name}"),
            _ => format!("reached: {name}, {total} × in {in_runs} of {} runs", lines.len()),
        }
    };
    let reached = states.values().filter(|(total, _)| *total > 0).count();
    let summary = (reached > MAX_LISTED)
        .then(|| format!("reached: {reached} of {} states and assertions", states.len()));
    states.retain(|_, (total, _)| summary.is_none() || *total == 0);
    summary.into_iter().chain(states.into_iter().map(describe_state)).collect()
}

/// Describes how many distinct statements the runs have logged, and how many of them occur in only
/// one run. Those rare ones suggest that further runs would still reach new code.
fn describe_statements(lines: &[Line]) -> Option<String> {
    let mut in_runs: BTreeMap<u64, usize> = BTreeMap::new();
    for statement in lines.iter().flat_map(|line| &line.statements) {
        *in_runs.entry(*statement).or_default() += 1;
    }
    let rare = in_runs.values().filter(|runs| **runs == 1).count();
    (lines.len() > 1 && !in_runs.is_empty()).then(|| {
        format!(
            "reached: {} distinct log statements, {rare} of them in only one run",
            in_runs.len()
        )
    })
}
