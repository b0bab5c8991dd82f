//! Hard histories, on which a model is also run in states that no real order reaches.

use std::time::Duration;

use labrys_checker::verdict::{CheckVerdict, Evidence, Validity};
use labrys_checker::{Budget, Context};
use labrys_prerequisites::requires;
use serde_json::{Value as Json, json};

use crate::support::{history, with_program};

const QUEUE: &str = r#"
initial = ()
def step(state, op):
    if op.f == "offer":
        yield state + (op.value,)
    elif op.f == "size":
        if op.result == len(state):
            yield state
    elif op.unknown or op.result == (state[0] if state else None):
        yield state[1:]
"#;
const DECLARED: &str = "independent_values = True";

/// Checks with a clock that advances each time that it is read.
fn python(source: &str, operations: &[Json]) -> Result<CheckVerdict, String> {
    let reads = std::sync::atomic::AtomicU64::new(0);
    let clock = || Duration::from_micros(reads.fetch_add(1, std::sync::atomic::Ordering::Relaxed));
    let budget = Budget::unlimited().with_time_limit(&clock, Duration::from_millis(3));
    let context = Context { budget, ..Context::default() };
    with_program("model.py", source, |program| {
        let checked = program.checkers().unwrap()[0].check(&history(operations), &context);
        checked.map_err(|error| error.to_string())
    })
}

/// Returns `count` concurrent offers, then `between`, and then polls in the opposite order.
fn reversed(count: u64, between: &[Json]) -> Vec<Json> {
    let offer = |n| json!({"f": "offer", "value": 100 + n, "during": [n, 100 + n]});
    let poll =
        |n| json!({"f": "poll", "result": 99 + count - n, "during": [400 + 2 * n, 401 + 2 * n]});
    (0..count).map(offer).chain(between.iter().cloned()).chain((0..count).map(poll)).collect()
}

fn overtaking() -> [Json; 2] {
    [
        json!({"f": "offer", "value": 7, "during": [200, 201]}),
        json!({"f": "poll", "result": 7, "during": [202, 203]}),
    ]
}

#[test]
#[requires("python3")]
fn the_declaration_turns_suspects_into_a_counterexample() {
    assert_eq!(python(QUEUE, &reversed(20, &[])).unwrap().validity, Validity::Valid);
    let operations = reversed(20, &overtaking());
    let unknown = python(QUEUE, &operations).unwrap();
    assert!(matches!(unknown.validity, Validity::Unknown(_)), "{unknown:?}");
    assert!(
        unknown.reason.contains("(poll → 7)") && unknown.reason.contains(DECLARED),
        "{unknown:?}"
    );
    let invalid = python(&format!("{QUEUE}{DECLARED}"), &operations).unwrap();
    let Some(Evidence::NonLinearizable(proof)) = invalid.all_evidence().next() else {
        panic!("{invalid:?}")
    };
    assert!(proof.what.contains("poll → 7"), "{}", proof.what);
    assert!(proof.what.contains("rests on") && proof.what.contains(DECLARED), "{}", proof.what);
    assert_eq!(proof.minimal.as_ref().unwrap().operations.len(), 3);
}

#[test]
#[requires("python3")]
fn polls_that_timed_out_excuse_values_that_nobody_saw() {
    let mut operations = reversed(12, &overtaking());
    operations.truncate(14);
    let lost = |n| json!({"f": "poll", "outcome": "info", "during": [150 + n, 170 + n]});
    operations.extend((0..12).map(lost));
    let verdict = python(&format!("{QUEUE}{DECLARED}"), &operations).unwrap();
    assert_eq!(verdict.validity, Validity::Valid);
}

#[test]
#[requires("python3")]
fn a_false_declaration_is_refused() {
    let operations = reversed(3, &[json!({"f": "size", "result": 3, "during": [200, 201]})]);
    let error = python(&format!("{QUEUE}{DECLARED}"), &operations).unwrap_err();
    assert!(error.contains("but they are not") && error.contains("size → 3"), "{error}");
}

#[test]
#[requires("python3")]
fn a_model_may_raise_or_die_where_no_real_order_leads() {
    // Only a poll in the initial state finds the queue empty.
    for failure in ["raise IndexError", "__import__('os')._exit(1)"] {
        let guard = format!("    elif not state:\n        {failure}\n    elif op.unknown");
        let source = QUEUE.replace("    elif op.unknown", &guard);
        let mut operations = reversed(5, &[]);
        operations.push(json!({"f": "offer", "value": 1, "during": [300, 301]}));
        assert_eq!(python(&source, &operations).unwrap().validity, Validity::Valid, "{failure}");
    }
}

#[test]
#[requires("python3")]
fn a_true_declaration_holds_whatever_a_timeout_mentions_and_however_texts_are_joined() {
    let in_turn = |operations: Vec<Json>| -> Vec<Json> {
        let timed = |(turn, mut operation): (u64, Json)| {
            operation["during"] = json!([2 * turn, 2 * turn + 1]);
            operation
        };
        (0..).zip(operations).map(timed).collect()
    };
    let offer = |value| json!({"f": "offer", "value": value});
    let poll = |result| json!({"f": "poll", "result": result});
    let lost = json!({"f": "poll", "value": 5, "outcome": "info"});
    let operations = in_turn(vec![offer(5), poll(5), offer(1), offer(2), lost, poll(2)]);
    let verdict = python(&format!("{QUEUE}{DECLARED}"), &operations).unwrap();
    assert_eq!(verdict.validity, Validity::Valid);

    let append = |text| json!({"f": "append", "value": text});
    let read = |text| json!({"f": "read", "result": text});
    for (separator, operations) in [
        (";", vec![append("a"), read("a;")]),
        (" -- ", vec![append("a"), append("b"), read("a -- b -- ")]),
        ("", vec![append("1"), append("2"), read("12"), append("12")]),
    ] {
        let log = format!(
            "{DECLARED}\ninitial = ''\ndef step(state, op):\n  \
             if op.f == 'append': yield state + op.value + '{separator}'\n  \
             elif op.result == state: yield state"
        );
        assert_eq!(python(&log, &in_turn(operations)).unwrap().validity, Validity::Valid);
    }
}
