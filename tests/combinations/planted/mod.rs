//! Plants one anomaly of each kind in a long correct history of each model, with and without
//! timeouts. With no option but the model, the verdict must be invalid, with a short headline.
//! Where values are unique, the counterexample must be small and contain the planted operation,
//! and the report must mark the operation whose result is wrong.
//!
//! `rows` has the anomalies, `script` their notation, and `system` makes the histories.
//! `own_models` checks the same histories with models that a user might write, and `defects` checks
//! which node is blamed for a defect of the reference store.
//! `LABRYS_COMBINATION=queue` checks one model, and `LABRYS_COMBINATIONS=N` tries N seeds.

mod defects;
mod own_models;
mod rows;
mod script;
pub mod system;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use labrys_checker::verdict::{Evidence, UnknownKind, Validity, Verdict};
use labrys_checker::{Budget, CheckSpec, Context, ModelId};
use labrys_history::{History, read_bytes};
use labrys_programs::Model;
use labrys_reports::summary::{self, Colour};
use labrys_reports::{Inputs, RunDescription};
use labrys_seed::Seed;
use nix::time::ClockId;

use system::{Plant, Recorded};

const MAX_HEADLINE_CHARS: usize = 200;

/// Only keeps a test that fails from running forever. A check takes milliseconds.
const TIME_LIMIT: Duration = Duration::from_secs(20);

/// The rows that are left out, because `docs/checker.md` lists them as hard. Both are correct
/// histories in which removals time out.
const HARD_CASES: [&str; 2] =
    ["priority-queue: nothing, with timeouts", "stack: nothing, with timeouts"];

fn check(model: ModelId, history: &Recorded) -> Result<(History, Verdict), String> {
    let mut spec = CheckSpec { model: Some(model.name().to_owned()), ..CheckSpec::default() };
    spec.read.model_fields = labrys_checker::fields_of(model.name());
    let read = read_bytes(history.text.as_bytes(), "history.edn", &spec.read)
        .map_err(|error| error.to_string())?;
    // A test that waits for the CPU must not use up its time.
    let cpu_time = || Duration::from(ClockId::CLOCK_PROCESS_CPUTIME_ID.now().unwrap());
    let started = cpu_time();
    let clock = || cpu_time().saturating_sub(started);
    let budget = Budget::unlimited().with_time_limit(&clock, TIME_LIMIT);
    // The results of a test of Jepsen say that it ran to its end. Otherwise nothing is ever lost.
    let context = Context { budget, finished: Some(true), ..Context::default() };
    let history = read.history.timed_from_start();
    let verdict = labrys_import::check(&history, &spec, &context);
    Ok((history, verdict.map_err(|error| error.to_string())?))
}

/// Returns the operations that a summary lists on lines that end with `mark`.
fn listed(summary: &str, mark: &str) -> BTreeSet<u64> {
    let index = |line: &str| {
        let (_, rest) = line.split_once('#')?;
        rest.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
    };
    let is_listing = |line: &&str| line.starts_with("    ") || line.starts_with("  T");
    let lines = summary.lines().filter(is_listing).filter(|line| line.ends_with(mark));
    lines.filter_map(index).collect()
}

/// Checks that a summary marks `culprit` as the only culprit, or as one of several candidates.
pub fn expect_culprit(summary: &str, culprit: u64) -> Result<(), String> {
    let culprits = listed(summary, "← culprit");
    let candidates = listed(summary, "← candidate");
    if culprits == [culprit].into() || (culprits.is_empty() && candidates.contains(&culprit)) {
        Ok(())
    } else {
        Err(format!("the culprit is #{culprit}:\n{summary}"))
    }
}

/// Returns the summary of a `history` that is invalid under the Python model at `path`. Unlike
/// `labrys check`, this has no time limit, so a busy machine cannot cut the explanation short.
pub fn explained_by_own_model(path: &Path, history: &str) -> String {
    let model = Model::load(path.to_str().unwrap()).unwrap();
    let mut spec = CheckSpec { model: Some(model.name), ..CheckSpec::default() };
    (spec.read.literal, spec.read.keep_fields) = (true, true);
    let read = read_bytes(history.as_bytes(), "history", &spec.read).unwrap();
    let history = read.history.timed_from_start();
    let verdict =
        labrys_import::check_with(&history, &spec, &model.checkers, &Context::default()).unwrap();
    assert_eq!(verdict.validity, Validity::Invalid);
    let inputs = Inputs { history: &history, verdict: &verdict, run: &RunDescription::default() };
    summary::text(&inputs, None, Colour::Never)
}

fn counterexample(evidence: &Evidence) -> BTreeSet<u64> {
    match evidence {
        Evidence::NonLinearizable(proof) => {
            let shown = proof.minimal.iter().flat_map(|minimal| &minimal.operations);
            shown.map(|shown| shown.operation).collect()
        }
        Evidence::Broken(broken) => broken.events.iter().copied().collect(),
        Evidence::Anomaly(found) => found.transactions.iter().map(|txn| txn.operation).collect(),
    }
}

/// Checks a history with an anomaly. Returns what is wrong with its verdict.
fn expect_proof(
    model: ModelId,
    history: &Recorded,
    is_unique: bool,
    has_culprit: bool,
) -> Result<(), String> {
    let (read, verdict) = check(model, history)?;
    let worst = verdict.checks.iter().find(|check| check.validity == verdict.validity).unwrap();
    if verdict.validity != Validity::Invalid {
        return Err(format!("{:?}: {}", verdict.validity, worst.reason));
    }
    let evidence = worst.violations().next().ok_or("no evidence")?;
    let headline = &worst.reason;
    if !(1..=MAX_HEADLINE_CHARS).contains(&headline.chars().count()) {
        return Err(format!("a headline of {} characters: {headline}", headline.chars().count()));
    }
    let shown = counterexample(evidence);
    if !is_unique {
        return Ok(());
    }
    let Recorded { needed, culprit, proof_size, .. } = history;
    if !shown.contains(needed) || shown.len() > 2 * proof_size {
        return Err(format!("{proof_size} operations with #{needed} suffice, not {shown:?}"));
    }
    if !has_culprit {
        return Ok(());
    }
    let inputs = Inputs { history: &read, verdict: &verdict, run: &RunDescription::default() };
    expect_culprit(&summary::text(&inputs, None, Colour::Never), *culprit)
}

/// Checks that the history around the anomalies is not to blame for their verdicts.
fn expect_no_violation(model: ModelId, history: &Recorded) -> Result<(), String> {
    let (_, verdict) = check(model, history)?;
    let wrong = [Validity::Invalid, Validity::Unknown(UnknownKind::Limit)];
    match verdict.checks.iter().find(|check| wrong.contains(&check.validity)) {
        Some(check) => Err(check.reason.clone()),
        None => Ok(()),
    }
}

/// Returns what is wrong with each row of `model` that fails.
fn failures(model: ModelId, has_timeouts: bool, seed: u64) -> Vec<String> {
    let rows = rows::of(model);
    let suffix = if has_timeouts { ", with timeouts" } else { "" };
    let mut failures = Vec::new();
    for plant in rows.plants.iter().chain([&Plant::NOTHING]) {
        let name = format!("{}: {}{suffix}", model.name(), plant.name);
        if HARD_CASES.contains(&&*name) {
            continue;
        }
        let history = (rows.record)(plant, has_timeouts, Seed(seed).fork(&name));
        let result = if plant.script.is_empty() {
            expect_no_violation(model, &history)
        } else {
            expect_proof(model, &history, rows.has_unique_values, plant.has_culprit)
        };
        if let Err(problem) = result {
            failures.push(format!("{name} (seed {seed}): {problem}"));
        }
    }
    failures
}

#[test]
fn every_planted_anomaly_gets_a_small_proof() {
    let is_wanted = |model: &ModelId| crate::only().is_none_or(|only| only == model.name());
    let mut all = Vec::new();
    for model in ModelId::ALL.into_iter().filter(is_wanted) {
        for seed in 0..crate::scale() as u64 {
            all.extend(failures(model, false, seed));
            all.extend(failures(model, true, seed));
        }
    }
    assert!(all.is_empty(), "\n{}", all.join("\n"));
}
