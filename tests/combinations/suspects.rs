//! If one result of a valid history is changed, the explanation marks that operation, and its
//! counterexample is invalid by itself.

use std::fmt::Write as _;
use std::fs;

use labrys_checker::verdict::{Evidence, NonLinearizable};
use labrys_checker::{Context, ModelId};
use labrys_history::read_bytes;
use labrys_prerequisites::requires;
use labrys_seed::Seed;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use crate::case::{Case, Results};
use crate::history::{Operation, Outcome, Start};
use crate::planted::{expect_culprit, explained_by_own_model};
use crate::table::Subject;
use crate::writers::Style;
use crate::{seeds, table};

/// Returns each history in which one operation has the result of another, with the position of that
/// operation.
fn variants(valid: &[Operation]) -> Vec<(usize, Vec<Operation>)> {
    let mut all = Vec::new();
    for (position, one) in valid.iter().enumerate().filter(|(_, one)| one.outcome.is_ok()) {
        // The result of a transaction repeats its steps.
        let others = valid.iter().filter(|other| {
            other.call.f == one.call.f
                && (one.call.f != "txn" || other.call.argument == one.call.argument)
        });
        for other in others.filter(|other| other.outcome.is_ok() && other.outcome != one.outcome) {
            let mut changed = valid.to_vec();
            changed[position].outcome = other.outcome.clone();
            all.push((position, changed));
        }
    }
    all
}

/// Returns the operations of the counterexample, if it begins in the initial state.
fn counterexample(
    found: &NonLinearizable,
    indexed: &[(u64, &Operation)],
) -> Option<Vec<Operation>> {
    let minimal = found.minimal.as_ref().filter(|minimal| minimal.start.is_none())?;
    let shown = minimal.operations.iter().map(|shown| {
        indexed.iter().find(|(index, _)| *index == shown.operation).unwrap().1.clone()
    });
    Some(shown.collect())
}

#[test]
fn a_changed_result_is_marked_under_every_built_in_model() {
    let (mut failures, mut checked) = (Vec::new(), 0);
    // Their evidence is a cycle, whose culprit `planted` tests.
    let is_object =
        |one: &&Subject| !matches!(one.model, ModelId::ListAppend | ModelId::RwRegister);
    let subjects = table::models();
    for subject in
        subjects.iter().filter(is_object).filter(|one| one.starts.contains(&Start::Empty))
    {
        for seed in seeds(subject, 60) {
            let origin = format!("LABRYS_COMBINATION={}/{seed}", subject.name());
            let mut results = Results::default();
            let wanted = (Start::Empty, true);
            let case =
                Case::generate(subject, wanted, Seed(seed as u64), origin.clone(), &mut results);
            let case = case.unwrap();
            let Some(is_valid) = &case.history.oracle else { continue };
            for (position, operations) in variants(&case.history.operations) {
                if is_valid(&operations) {
                    continue;
                }
                let text = Style::Native.text(&Style::Native.records(&operations));
                let spec = case.spec(Style::Native);
                let history = read_bytes(text.as_bytes(), "history", &spec.read).unwrap().history;
                let Ok(verdict) = labrys_import::check(&history, &spec, &Context::default()) else {
                    continue;
                };
                let mut by_start: Vec<&Operation> = operations.iter().collect();
                by_start.sort_by_key(|operation| operation.start);
                let indices = history.operations().into_iter().map(|one| one.invoke_index());
                let indexed: Vec<(u64, &Operation)> = indices.zip(by_start).collect();
                let is_changed =
                    |one: &&(u64, &Operation)| one.1.start == operations[position].start;
                let changed = indexed.iter().find(is_changed).unwrap().0;
                for evidence in verdict.checks.iter().flat_map(|check| check.violations()) {
                    let Evidence::NonLinearizable(found) = evidence else { continue };
                    checked += 1;
                    let is_marked = match &found.suspects[..] {
                        [] => found.operation == changed,
                        suspects => suspects.iter().any(|suspect| suspect.operation == changed),
                    };
                    if !is_marked {
                        failures.push(format!("{origin}: not #{changed}: {}\n{text}", found.what));
                    }
                    let shown = counterexample(found, &indexed);
                    // The oracle leaves a failed write out, as the search does.
                    let has_no_failure = |shown: &Vec<Operation>| {
                        shown.iter().all(|one| one.outcome != Outcome::Failed)
                    };
                    if shown.filter(has_no_failure).is_some_and(|shown| is_valid(&shown)) {
                        failures.push(format!("{origin}: legal: {}\n{text}", found.what));
                    }
                }
            }
        }
    }
    let first = failures.iter().take(12).map(String::as_str).collect::<Vec<_>>().join("\n");
    assert!(failures.is_empty(), "{} of {checked}:\n{first}", failures.len());
    assert!(checked > 200, "{checked}");
}

/// A user's model, and what its functions do to a number: each returns the next state and a result.
struct Own {
    source: &'static str,
    functions: [(&'static str, Function); 2],
}

type Function = fn(i64, i64) -> (i64, i64);

/// The first refuses an operation without a result, the second allows it, and the third raises an
/// error.
const OWN: [Own; 3] = [
    Own {
        source: "initial = 0\ndef step(state, op):\n    \
                 next = state + (op.value if op.f == 'add' else 0)\n    \
                 if op.result == next: yield next\n",
        functions: [("add", |n, value| (n + value, n + value)), ("get", |n, _| (n, n))],
    },
    Own {
        source: "initial = 0\ndef step(state, op):\n    \
                 if op.unknown or op.result == state: \
                 yield op.value if op.f == 'swap' else state\n",
        functions: [("swap", |n, value| (value, n)), ("get", |n, _| (n, n))],
    },
    Own {
        source: "initial = 0\ndef step(state, op):\n    \
                 next = state + op.value if op.f == 'deposit' else max(0, state - op.value)\n    \
                 if op.result - next == 0: yield next\n",
        functions: [
            ("deposit", |n, value| (n + value, n + value)),
            ("withdraw", |n, value| ((n - value).max(0), (n - value).max(0))),
        ],
    },
];

/// Returns a history of three clients as CSV, and the index of the operation with a wrong result.
fn history(model: &Own, seed: Seed) -> (String, u64) {
    let mut rng = seed.rng();
    let mut spans = Vec::new();
    for client in 0..3 {
        let mut start = client;
        for _ in 0..10 {
            // No two clients have the same time.
            let [point, end] = [0, 1].map(|_| 3 * rng.random_range(1..30));
            spans.push((start + point, start, start + point + end, client));
            start += point + end + 3;
        }
    }
    spans.sort_unstable();
    let wrong = rng.random_range(5..25);
    let mut text = "client,op,value,result,start,end\n".to_owned();
    let mut state = 0;
    for (number, &(_, start, end, client)) in spans.iter().enumerate() {
        let (f, function) = model.functions.choose(&mut rng).unwrap();
        let (value, result) =
            (rng.random_range(1..1_000), if number == wrong { 100_000 } else { 0 });
        let (next, right) = function(state, value);
        state = next;
        writeln!(text, "{client},{f},{value},{},{start},{end}", right + result).unwrap();
    }
    let events = spans.iter().flat_map(|&(_, start, end, _)| [start, end]);
    (text, events.filter(|&time| time < spans[wrong].1).count() as u64)
}

#[test]
#[requires("python3")]
fn a_changed_result_is_marked_under_models_of_a_user() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("model.py");
    for model in &OWN {
        fs::write(&path, model.source).unwrap();
        for number in 0..3 {
            let (text, wrong) = history(model, Seed(number).fork(model.source));
            let summary = explained_by_own_model(&path, &text);
            expect_culprit(&summary, wrong).unwrap_or_else(|problem| panic!("{problem}\n{text}"));
        }
    }
}
