//! A proof that is said to hold from any initial state does, and no limit takes it away.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use labrys_checker::verdict::{Anomaly, CheckVerdict, UnknownKind, Validity, Verdict};
use labrys_checker::{Budget, CheckSpec, Context, ModelId, Question};
use labrys_history::{History, read_bytes};
use labrys_seed::Seed;

use crate::history::{Draw, Keys, Start};
use crate::planted::system::{draw, edn};
use crate::table;

const HISTORIES_PER_MODEL: u64 = 250;

/// The models that have such proofs.
const MODELS: [ModelId; 8] = [
    ModelId::CasRegister,
    ModelId::Kv,
    ModelId::ListAppend,
    ModelId::OrderedKv,
    ModelId::Register,
    ModelId::RwRegister,
    ModelId::Set,
    ModelId::VersionedRegister,
];

fn read(text: &str, model: ModelId) -> (History, CheckSpec) {
    let mut spec = CheckSpec { model: Some(model.name().to_owned()), ..CheckSpec::default() };
    spec.read.model_fields = labrys_checker::fields_of(model.name());
    let read = read_bytes(text.as_bytes(), "history.edn", &spec.read).unwrap();
    (read.history.timed_from_start(), spec)
}

/// The oracle tries every initial state and every order.
#[test]
fn no_initial_state_excuses_a_proof_that_holds_from_any_start() {
    let mut proven = BTreeSet::new();
    for subject in table::models().iter().filter(|subject| MODELS.contains(&subject.model)) {
        for number in 0..HISTORIES_PER_MODEL * crate::scale() as u64 {
            let mut draw = draw(false, Seed(number).fork(&subject.name()));
            draw = Draw {
                start: Start::Unknown,
                is_valid: draw.chance(0.3),
                keys: draw.pick(Keys::ALL),
                has_failures: draw.chance(0.5),
                has_timeouts: draw.chance(0.6),
                repeats_values: draw.chance(0.6),
                drawn: 0,
                ..draw
            };
            let Some(generated) = (subject.generate)(&mut draw) else { continue };
            let text = edn(&generated.operations);
            let (history, spec) = read(&text, subject.model);
            let question = Question::of(&history, &spec, &[]).unwrap();
            let context = Context { all: true, ..Context::default() };
            let from_nil = question.check(&history, &spec, &context).unwrap();
            if question.is_invalid_from_any_start(&history, &from_nil).unwrap() {
                assert!(!generated.is_valid, "{} {number}:\n{text}", subject.name());
                proven.insert(subject.model.name());
            }
        }
    }
    assert_eq!(proven, MODELS.map(ModelId::name).into());
}

/// Returns a history of operations in sequence, each given as its outcome, function and value.
fn in_sequence(operations: &[(&str, &str, &str)]) -> String {
    let mut text = String::new();
    for (process, (outcome, f, value)) in operations.iter().enumerate() {
        let argument = if *f == "read" { "nil" } else { value };
        text += &format!("{{:process {process} :f :{f} :value {argument} :type :invoke}}\n");
        text += &format!("{{:process {process} :f :{f} :value {value} :type {outcome}}}\n");
    }
    text
}

/// Returns the verdicts with ever more time, up to the first that had enough. Each look at the
/// clock takes a second.
fn verdicts_by_limit(text: &str, model: ModelId) -> Vec<Verdict> {
    let (history, spec) = read(text, model);
    let mut verdicts = Vec::new();
    for limit in 0.. {
        let looks = AtomicU64::new(0);
        let clock = || Duration::from_secs(looks.fetch_add(1, Ordering::Relaxed));
        let budget = Budget::unlimited().with_time_limit(&clock, Duration::from_secs(limit));
        let context = Context { budget, ..Context::default() };
        verdicts.push(labrys_import::check(&history, &spec, &context).unwrap());
        if 2 * looks.into_inner() < limit {
            break;
        }
    }
    verdicts
}

#[test]
fn a_limit_is_not_blamed_on_the_initial_value() {
    // Only the first read fails from nil. Repeated values make the next check a search.
    let mut operations = vec![(":ok", "read", "7")];
    operations.extend([(":ok", "write", "1"), (":ok", "write", "2")].repeat(300));
    operations.push((":ok", "read", "1"));
    let verdicts = verdicts_by_limit(&in_sequence(&operations), ModelId::Register);
    let validities: BTreeSet<Validity> = verdicts.iter().map(|verdict| verdict.validity).collect();
    assert_eq!(validities, [Validity::Unknown(UnknownKind::Limit), Validity::Invalid].into());
    assert!(
        verdicts.iter().any(|verdict| !verdict.readings.is_empty()),
        "no recheck was cut short"
    );
}

#[test]
fn a_violation_that_remains_without_doubtful_failures_is_the_one_shown() {
    let text = in_sequence(&[
        (":fail :error :timeout", "write", "1"),
        (":ok", "read", "1"),
        (":ok", "write", "2"),
        (":ok", "write", "3"),
        (":ok", "read", "2"),
    ]);
    let (history, spec) = read(&text, ModelId::Register);
    let verdict = labrys_import::check(&history, &spec, &Context::default()).unwrap();
    let violations = verdict.checks.iter().flat_map(CheckVerdict::violations);
    let anomalies: Vec<Anomaly> = violations.map(|evidence| evidence.anomaly()).collect();
    assert_eq!(anomalies, [Anomaly::StaleRead]);
}
