//! The planted anomalies under models in Python, of which Labrys knows only `step`.

use std::fs;

use labrys_checker::ModelId;
use labrys_prerequisites::requires;
use labrys_seed::Seed;

use super::{expect_culprit, explained_by_own_model, listed, rows};

const REGISTER: &str = r#"
initial = None
def step(state, op):
    if op.f == "write":
        yield op.value
    elif op.f == "cas":
        if state == op.value[0]:
            yield op.value[1]
    elif op.unknown or op.result == state:
        yield state
"#;

const QUEUE: &str = r#"
initial = ()
independent_values = True
def step(state, op):
    if op.f == "enqueue":
        yield state + (op.value,)
    elif op.unknown or op.result == (state[0] if state else None):
        yield state[1:]
"#;

/// Checks that the summary marks the culprit of each anomaly of `model`, and shows the
/// operations that were planted before it.
fn expect_culprits(model: ModelId, source: &str) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("model.py");
    fs::write(&path, source).unwrap();
    let rows = rows::of(model);
    let mut failures = Vec::new();
    // A proof from independent values cannot use a dequeue that found nothing, so it blames the
    // next one that passes over the lost value.
    for plant in rows.plants.iter().filter(|plant| plant.name != "lost value") {
        let history = (rows.record)(plant, false, Seed(0).fork(plant.name));
        let summary = explained_by_own_model(&path, &history.text);
        let mut result = expect_culprit(&summary, history.culprit);
        if !listed(&summary, "").contains(&history.needed) {
            result = Err(format!("#{} is not shown:\n{summary}", history.needed));
        }
        if let Err(problem) = result {
            failures.push(format!("{}: {problem}", plant.name));
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

#[test]
#[requires("python3")]
fn a_users_register_gets_the_culprit_of_each_planted_anomaly() {
    expect_culprits(ModelId::CasRegister, REGISTER);
}

#[test]
#[requires("python3")]
fn a_users_queue_gets_the_culprit_of_each_planted_anomaly() {
    expect_culprits(ModelId::Queue, QUEUE);
}
