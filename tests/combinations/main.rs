//! One test over all combinations: `labrys check` must agree with an independent oracle for every
//! model and level, however the history is written down.
//!
//! - `table`: each model's generator, and what it refuses.
//! - `linearizable`, `objects`, `transactions`, `sessions`, `workloads`: generators and oracles,
//!   which share no code with Labrys.
//! - `writers`, `habits`: formats, non-standard names, and directories.
//! - `case`: the commands for one history, and the questions that Labrys may ask before it gives a
//!   verdict.
//! - `user`, `hints`: run the commands that Labrys proposes.
//! - `properties`: four more tests, which edit these histories and those of the corpus.
//! - `planted`: a test of the proofs of anomalies in long histories.
//! - `suspects`: tests of the operations that an explanation marks.
//! - `excuses`: tests of the proofs that no other reading can excuse.
//! - `invariance`: tests of the changes that must leave a verdict as it is.
//!
//! `LABRYS_COMBINATIONS=N` checks N times the full number of histories; by default, about a third
//! is checked. A failure prints a line such as `LABRYS_COMBINATION=queue/7`: the subject and the
//! seed of its history. With that variable, only this history is checked.

#[path = "../common/mod.rs"]
mod common;

mod case;
mod data;
mod excuses;
mod habits;
mod hints;
mod history;
mod invariance;
mod linearizable;
mod objects;
mod planted;
mod properties;
mod sessions;
mod suspects;
mod table;
mod transactions;
mod user;
mod workloads;
mod writers;

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Mutex;
use std::{env, thread};

use labrys_seed::Seed;

use case::{Case, Results, label};
use data::Shape;
use habits::{Layout, Quirk};
use history::{Keys, Outcome, Start};
use table::Subject;
use writers::Style;

/// The number of histories for each model, and for each level.
const HISTORIES_PER_MODEL: usize = 50;
const HISTORIES_PER_LEVEL: usize = 14;

/// Every history is checked in every format. One in this many is also given to the program, as a
/// user would give it. The number is coprime to those of verdicts and of starts.
const SPACING: usize = 7;

/// The advice that the generated histories must provoke.
const ADVICE: &[&str] = &[
    "reading --compare",
    "reading --independent",
    "reading --initial",
    "reading --nil-read",
    "reading --order-by",
    "refusal --field",
    "refusal --files",
    "refusal --function",
    "refusal --ignore-field",
    "refusal --model",
    "refusal --outcome",
    "repeat",
    "weaker guarantee",
    "weaker isolation level",
];

fn scale() -> usize {
    env::var("LABRYS_COMBINATIONS").map_or(1, |scale| scale.parse().expect("a number"))
}

fn only() -> Option<String> {
    env::var("LABRYS_COMBINATION").ok()
}

/// Returns the seeds of the histories of `subject`: `count` of them, unless the environment says
/// otherwise.
fn seeds(subject: &Subject, count: usize) -> Range<usize> {
    match only().as_deref().map(|only| only.split_once('/').unwrap_or((only, ""))) {
        Some((name, _)) if name != subject.name() => 0..0,
        Some((_, seed)) => seed.parse::<usize>().map_or(0..count * scale(), |seed| seed..seed + 1),
        None => 0..count * scale(),
    }
}

/// Generates and checks one history of `subject`. Consecutive seeds take turns with the verdicts
/// and the starts.
fn check(subject: &Subject, seed: usize, results: &mut Results) {
    let name = subject.name();
    let origin = format!("LABRYS_COMBINATION={name}/{seed}");
    let start = subject.starts[(seed / 2 + name.len()) % subject.starts.len()];
    let wanted = (start, seed.is_multiple_of(2));
    let random = Seed(seed as u64).fork(&name);
    let Some(mut case) = Case::generate(subject, wanted, random, origin, results) else { return };
    case.check_in_every_style();
    if seed.is_multiple_of(SPACING) {
        case.check_as_a_user_has_it();
    }
    if let (Some(refused), None) = (subject.refused_starts.get(seed), subject.level) {
        case.expect_refusal(*refused);
    }
}

/// Checks the histories on all cores.
fn check_all(histories: &[(&Subject, usize)]) -> Results {
    let queue = Mutex::new(histories.iter());
    let next = || queue.lock().unwrap().next();
    let work = || {
        let mut results = Results::default();
        while let Some((subject, seed)) = next() {
            check(subject, *seed, &mut results);
        }
        results
    };
    let mut all = Results::default();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..thread::available_parallelism().unwrap().get())
            .map(|_| scope.spawn(work))
            .collect();
        for Results { covered, followed, failures } in
            workers.into_iter().map(|worker| worker.join().unwrap())
        {
            all.covered.extend(covered);
            all.followed.extend(followed);
            all.failures.extend(failures);
        }
    });
    all.failures.sort();
    all
}

/// Returns the choices that were not tested with both a valid and an invalid history, and the
/// advice that was never followed.
fn gaps(subjects: &[Subject], results: &Results) -> Vec<String> {
    fn labels<T: Debug>(dimension: &str, choices: impl IntoIterator<Item = T>) -> Vec<String> {
        choices.into_iter().map(|choice| label(dimension, choice)).collect()
    }
    let choices = [
        labels("subject", subjects.iter().map(Subject::name)),
        labels("start", Start::ALL),
        labels("keys", Keys::ALL),
        labels("key shape", Shape::ALL),
        labels("values", Shape::ALL),
        labels("outcome", [Outcome::Failed, Outcome::Unknown, Outcome::NOT_FOUND]),
        labels("style", Style::all()),
        labels("layout", Layout::ALL),
        labels("quirk", Quirk::ALL.iter().map(Some)),
        labels("detected", [false, true]),
    ];
    let required =
        choices.concat().into_iter().flat_map(|label| [(label.clone(), false), (label, true)]);
    let uncovered = required.filter(|choice| !results.covered.contains(choice));
    let unfollowed = ADVICE.iter().filter(|advice| !results.followed.contains(**advice));
    uncovered
        .map(|(label, is_valid)| format!("{label} with validity {is_valid}"))
        .chain(unfollowed.map(ToString::to_string))
        .collect()
}

#[test]
fn every_combination_gets_the_verdict_of_the_oracle() {
    let only = only();
    let subjects: Vec<Subject> = table::models().into_iter().chain(table::levels()).collect();
    let mut histories = Vec::new();
    for subject in &subjects {
        let count = if subject.level.is_none() { HISTORIES_PER_MODEL } else { HISTORIES_PER_LEVEL };
        // All that the program gets are needed to provoke every piece of advice. Of the others,
        // most wait for the night.
        let is_wanted = |seed: &usize| {
            env::var_os("LABRYS_COMBINATIONS").is_some()
                || only.is_some()
                || *seed < count / 4
                || seed.is_multiple_of(SPACING)
        };
        histories.extend(seeds(subject, count).filter(is_wanted).map(|seed| (subject, seed)));
    }
    assert!(!histories.is_empty(), "there is no subject {only:?}");
    let results = check_all(&histories);
    let failures = &results.failures;
    let gaps = if only.is_none() { gaps(&subjects, &results) } else { Vec::new() };
    assert!(
        failures.is_empty() && gaps.is_empty(),
        "\n{}\n{} failures in {} histories. Not tested: {gaps:?}",
        failures.join("\n"),
        failures.len(),
        histories.len()
    );
}
