//! Models written as programs must give the same verdicts on random histories as the built-in
//! models. Each random history has its own key, so that all of them can be merged and checked at
//! once.

use std::path::Path;
use std::process::Command;

use labrys_checker::verdict::{CheckVerdict, Validity};
use labrys_checker::{Checker as _, Context, catalog};
use labrys_prerequisites::requires;
use labrys_programs::Program;
use labrys_seed::{Rng, Seed};
use rand::RngExt as _;
use serde_json::{Value as Json, json};

use crate::support::{history, in_repository};

/// Chooses an operation, applies it to the state, and returns it with its result.
type Object = fn(&mut Json, &mut Rng) -> Json;

fn register(state: &mut Json, rng: &mut Rng) -> Json {
    let old = rng.random_range(0..3);
    let new = rng.random_range(0..3);
    let op = match rng.random_range(0..4) {
        0 => json!({"f": "write", "value": new}),
        1 if *state == old => json!({"f": "cas", "value": [old, new]}),
        1 => {
            return json!({
                "f": "cas",
                "value": [old, new],
                "outcome": "fail",
                "error": "precondition-failed",
            });
        }
        _ => return json!({"f": "read", "result": state}),
    };
    *state = new.into();
    op
}

fn queue(state: &mut Json, rng: &mut Rng) -> Json {
    let mut elements = state.as_array().cloned().unwrap_or_default();
    let op = if rng.random() {
        elements.push(rng.random_range(0..6).into());
        json!({"f": "enqueue", "value": elements.last()})
    } else {
        json!({"f": "dequeue", "result": (!elements.is_empty()).then(|| elements.remove(0))})
    };
    *state = elements.into();
    op
}

fn kv(state: &mut Json, rng: &mut Rng) -> Json {
    let text = ["a", "b", "c"][rng.random_range(0..3)];
    let op;
    (op, *state) = match rng.random_range(0..7) {
        0 => (json!({"f": "put", "value": text}), text.into()),
        1 | 2 => (
            json!({"f": "append", "value": text}),
            format!("{}{text}", state.as_str().unwrap_or("")).into(),
        ),
        3 => (json!({"f": "delete"}), Json::Null),
        _ => (json!({"f": "get", "result": state}), state.clone()),
    };
    op
}

fn versioned(state: &mut Json, rng: &mut Rng) -> Json {
    if rng.random() {
        return json!({"f": "get", "result": state[0]});
    }
    let value = rng.random_range(0..3);
    let version = state[1].as_i64().unwrap_or(0);
    *state = json!([value, version + 1]);
    json!({"f": "put", "value": value, "fields": {"version": version}})
}

/// Returns overlapping operations on `key`. Some have unknown outcomes, and the object sometimes
/// loses an update.
fn random_history(object: Object, key: u64, rng: &mut Rng) -> Vec<Json> {
    let mut state = Json::Null;
    let operation = |step: u64| {
        let before = state.clone();
        let mut op = object(&mut state, rng);
        let at = 1_000 * key + 10 * step + 50;
        op["during"] = json!([at - rng.random_range(1..20), at + rng.random_range(1..20)]);
        op["key"] = key.into();
        if rng.random_ratio(1, 6) {
            (op["outcome"], op["error"], op["result"]) =
                ("info".into(), "timeout".into(), op["value"].clone());
        }
        if rng.random_ratio(1, 4) {
            state = before;
        }
        op
    };
    (0..12).map(operation).collect()
}

fn assert_agreement(program: &Path, model: &str, object: Object, count: u64) {
    let mut rng = Seed(41).fork(model).rng();
    let operations: Vec<Json> =
        (0..count).flat_map(|key| random_history(object, key, &mut rng)).collect();
    let history = history(&operations);
    let by_key = |verdict: CheckVerdict| -> Vec<(Json, Validity)> {
        verdict
            .partitions
            .into_iter()
            .map(|partition| (partition.key, partition.validity))
            .collect()
    };
    // Explaining thousands of violations would take most of the time.
    let context = Context { all: true, skips_explanation: true, ..Context::default() };
    let expected = by_key(catalog::find(model, None).unwrap().check(&history, &context).unwrap());
    let checkers = Program::load(program).unwrap().checkers().unwrap();
    let found = by_key(checkers[0].check(&history, &context).unwrap());
    assert_eq!((expected.len() as u64, found.len() as u64), (count, count));
    assert_eq!(
        expected.iter().zip(&found).find(|(expected, found)| expected != found),
        None,
        "{model}"
    );
    for validity in [Validity::Valid, Validity::Invalid] {
        let share = found.iter().filter(|(_, found)| *found == validity).count() as u64;
        println!("{model}: {share} of {count} histories are {validity:?}");
        assert!(share * 10 > count, "{model}: too few are {validity:?}");
    }
}

fn assert_python_models_agree(count: u64) {
    let models: [(&str, &str, Object); 4] = [
        ("workloads/programs/tests/programs/models/register.py", "cas-register", register),
        ("workloads/programs/tests/programs/models/queue.py", "queue", queue),
        ("workloads/programs/tests/programs/models/kv.py", "kv", kv),
        ("docs/examples/versioned.py", "versioned-register", versioned),
    ];
    for (path, model, object) in models {
        assert_agreement(&in_repository(path), model, object, count);
    }
}

/// Uses enough operations that the partitions are checked in parallel.
#[requires("python3")]
#[test]
fn python_models_agree_with_the_built_in_ones() {
    assert_python_models_agree(350);
}

#[test]
#[ignore = "long"]
fn python_models_agree_with_the_built_in_ones_on_10_000_histories() {
    assert_python_models_agree(10_000);
}

#[requires("go")]
#[test]
fn the_go_example_agrees_with_the_built_in_model() {
    let directory = tempfile::tempdir().unwrap();
    let binary = directory.path().join("versioned");
    let mut go = Command::new("go");
    go.args(["build", "-o"]).arg(&binary).arg(in_repository("docs/examples/versioned.go"));
    assert!(go.status().unwrap().success());
    assert_agreement(&binary, "versioned-register", versioned, 350);
}
