//! What a program can express, and what happens when it misbehaves.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use labrys_checker::verdict::{Anomaly, CheckVerdict, Evidence, UnknownKind, Validity};
use labrys_checker::{Budget, Context};
use labrys_history::History;
use labrys_prerequisites::requires;
use serde_json::json;

use crate::support::{check, history, with_program};

const REGISTER: &str = r#"
initial = None
def step(state, op):
    if op.f == "write":
        yield op.value
    elif op.unknown or op.result == state:
        yield state
"#;

fn python(source: &str, history: &History) -> Result<CheckVerdict, String> {
    with_program("model.py", source, |program| check(&program, history))
}

fn write_then_read(result: i64) -> History {
    history(&[
        json!({"f": "write", "key": "x", "value": 1}),
        json!({"f": "read", "result": result}),
    ])
}

fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in: {text}");
}

#[requires("python3")]
#[test]
fn a_counterexample_is_minimal_and_uses_the_descriptions_of_the_model() {
    let mut operations = vec![json!({"f": "write", "value": 1}), json!({"f": "write", "value": 2})];
    operations.extend(std::iter::repeat_n(json!({"f": "read", "result": 2}), 300));
    operations.push(json!({"f": "read", "result": 1}));
    let describers = "def describe(op): return f'{op.f}!{op.result}'\n\
        def describe_state(state): return f'<{state}>'";
    for (more, state, steps) in [
        ("", "state = 2", ["write 1", "write 2", "read → 1"]),
        (describers, "state = <2>", ["write!1", "write!2", "read!1"]),
    ] {
        let verdict = python(&format!("{REGISTER}{more}"), &history(&operations)).unwrap();
        let Some(Evidence::NonLinearizable(evidence)) = verdict.all_evidence().next() else {
            panic!("{verdict:?}")
        };
        assert_eq!(evidence.state, state);
        let minimal = &evidence.minimal.as_ref().unwrap().operations;
        assert_eq!(minimal.iter().map(|op| op.description.as_str()).collect::<Vec<_>>(), steps);
    }
}

#[requires("python3")]
#[test]
fn the_suspects_of_many_violations_are_tried_in_one_process() {
    let directory = tempfile::tempdir().unwrap();
    let starts = directory.path().join("starts");
    let counter = format!(
        "with open({starts:?}, 'a') as file: file.write('.')
initial = 0
def partition(op): return op.key
def step(state, op):
    if op.unknown or op.result == state + op.value:
        yield state + op.value"
    );
    let add = |key: u64, total: u64| json!({"f": "add", "key": key, "value": 1, "result": total});
    // The second total is wrong. Only a check without the first one shows that this is right.
    let operations: Vec<_> = (0..20).flat_map(|key| [1, 7, 3].map(|sum| add(key, sum))).collect();
    let verdict = python(&counter, &history(&operations)).unwrap();
    let blamed = |evidence: &Evidence| match evidence {
        Evidence::NonLinearizable(found) => (found.operation % 6, found.suspects.len()),
        other => panic!("{other:?}"),
    };
    assert_eq!(verdict.all_evidence().map(blamed).collect::<Vec<_>>(), [(2, 0); 20]);
    // One answers `hello`, one checks the history, and one tries the suspects.
    assert_eq!(std::fs::read_to_string(starts).unwrap(), "...");
}

#[requires("python3")]
#[test]
fn a_function_that_the_model_never_accepts_is_pointed_out() {
    let has_hint = |source: &str| {
        let operations = [json!({"f": "write", "value": 1}), json!({"f": "read", "result": null})];
        format!("{:?}", python(source, &history(&operations)).unwrap())
            .contains("accepted no `read`")
    };
    assert!(has_hint(&REGISTER.replace("op.unknown or op.result == state", "op.f == 'get'")));
    assert!(!has_hint(REGISTER));
}

#[requires("python3")]
#[test]
fn a_read_decides_between_the_states_of_a_nondeterministic_model() {
    let lossy = REGISTER.replace("yield op.value", "yield op.value; yield state");
    for hint in ["", "def read_only(op): return op.f == 'read'"] {
        let reads = |first: Option<i64>, second: Option<i64>| {
            let read = |result| json!({"f": "read", "result": result});
            let history = history(&[json!({"f": "write", "value": 1}), read(first), read(second)]);
            python(&format!("{lossy}{hint}"), &history).unwrap().validity
        };
        let found = [reads(None, None), reads(Some(1), Some(1)), reads(None, Some(1))];
        assert_eq!(found, [Validity::Valid, Validity::Valid, Validity::Invalid], "{hint}");
    }
}

#[requires("python3")]
#[test]
fn lists_and_objects_can_be_states_and_compare_by_content() {
    let source =
        REGISTER.replace("op.result == state", "op.result == state == {'a': [1, [2]], 'b': 2**70}");
    let big = json!({"$integer": "1180591620717411303424"});
    let write = json!({"f": "write", "value": {"a": [1, [2]], "b": big}});
    let read = json!({
        "f": "read",
        "result": {"$map": [["b", big], [{"$keyword": "a"}, {"$list": [1, [2]]}]]},
    });
    assert_eq!(python(&source, &history(&[write, read])).unwrap().validity, Validity::Valid);
}

#[requires("python3")]
#[test]
fn every_misbehaviour_of_a_python_model_is_an_error_that_says_where() {
    let on_read = |code: &str| REGISTER.replace("yield state", code);
    let cases: &[(String, &[&str])] = &[
        (
            on_read("yield 1 / 0"),
            &["model.py failed on #2 (read → 1)", "line 7, in step", "ZeroDivisionError"],
        ),
        (on_read("print('hello'); yield state"), &["#2", "printed to standard output", "line 7"]),
        (on_read("yield [state]"), &["#2", "the state [1] is not hashable"]),
        (on_read("yield op['version']"), &["no field 'version'"]),
        (on_read("yield op.process"), &[r#"add `include = ["process"]`"#]),
        (on_read("import sys; sys.exit(0)"), &["SystemExit"]),
        (on_read("import os; os._exit(0)"), &["exited without responding (exit status: 0)"]),
        (
            on_read("seen.append(0); yield len(seen)") + "seen = []",
            &["#2", "two different results"],
        ),
        (on_read("yield object()"), &["states must compare by value"]),
        (
            "initial = 0\ndef step(state, op): return (state, 1)".into(),
            &["`step` must yield, but it returned (0, 1)"],
        ),
        ("initial = 0\ndef step(state, op): yield False".into(), &["Yield only the next state"]),
        (
            "initial = ()\ndef step(state, op): yield True, state".into(),
            &["Yield only the next state"],
        ),
        (
            "initial = 0\ndef step(state, op):\n  return 1\n  yield".into(),
            &["`step` must yield, but it returned 1"],
        ),
        (format!("{REGISTER}def read_only(op): return True"), &["#0", "`step` changed the state"]),
        (format!("{REGISTER}def partition(op): return op.key"), &["#2", "no partition"]),
        (format!("{REGISTER}include = ['times']"), &["unknown variant `times`"]),
        (REGISTER.replace("initial", "start"), &["not the state `initial`"]),
        (REGISTER.replace("def step", "def stop"), &["neither `step` nor `check`"]),
        ("def step(:".into(), &["SyntaxError", "line 1"]),
    ];
    for (source, expected) in cases {
        assert_contains(&python(source, &write_then_read(1)).expect_err(source), expected);
    }
}

#[requires("python3")]
#[test]
fn an_error_in_a_description_is_reported_too() {
    let source = format!("{REGISTER}def describe_state(state): raise KeyError('oops')");
    assert_contains(
        &python(&source, &write_then_read(2)).unwrap_err(),
        &["in describe_state", "oops"],
    );
}

#[requires("python3")]
#[test]
fn a_model_that_hangs_is_stopped_with_its_traceback() {
    let source = REGISTER.replace("yield state", "while True: pass");
    let hung = with_program("model.py", &source, |program| {
        check(&program.with_timeout(Duration::from_secs(2)), &write_then_read(1))
    });
    assert_contains(
        &hung.unwrap_err(),
        &["failed on #2", "did not answer within 2s", "line 7, in step"],
    );
}

/// The clock is the number of steps that the model has logged, so the test does not depend on the
/// machine's speed.
#[requires("python3")]
#[test]
fn a_slow_model_gets_few_steps_after_the_time_limit_and_no_blame() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let slow = format!(
        "import time\ninitial = ()\nlog = open({:?}, 'ab', buffering=0)\n\
         def step(state, op):\n  time.sleep(0.02); log.write(b'.')\n  if op.f == 'append': yield \
         state + (op.value,)",
        log.path()
    );
    let mut operations: Vec<_> = (0..12)
        .map(|value| json!({"f": "append", "value": value, "during": [value, 50]}))
        .collect();
    operations.push(json!({"f": "read", "during": [60, 70]}));
    let steps = || log.as_file().metadata().unwrap().len();
    let clock = || Duration::from_millis(20 * steps());
    let budget = Budget::unlimited().with_time_limit(&clock, Duration::from_millis(200));
    let verdict = with_program("model.py", &slow, |program| {
        Ok(program.checkers().unwrap()[0]
            .check(&history(&operations), &Context { budget, ..Context::default() }))
    });
    let verdict = verdict.unwrap().unwrap();
    assert_eq!(verdict.validity, Validity::Unknown(UnknownKind::Limit));
    assert_contains(&verdict.reason, &["the time limit of 200ms ran out"]);
    assert!(steps() <= 62, "{} steps", steps());
}

#[test]
fn every_breach_of_the_protocol_is_an_error() {
    let script = |response: &str| {
        // Labrys may ask again after a wrong response.
        let greeting = r#"read -r line; echo '{"provides":["step"]}'; read -r line; echo '{}'"#;
        format!("#!/bin/sh\n{greeting}; while read -r line; do {response}; done")
    };
    for (response, expected) in [
        ("echo starting", "printed `starting`"),
        ("echo '{}'", "missing field `states`"),
        (r#"echo '{"states":[[0],[0]]}'"#, "has 2 elements instead of 1"),
        (r#"printf '{"states":[[0],[0]]}\n{"states":[[0],[0]]}\n'"#, "not a valid response"),
        (r#"echo '{"error":"no","error_operation":2}'"#, "model failed on #2 (read → 1): no"),
        ("exit 3", "exit status: 3"),
    ] {
        let checked = with_program("model", &script(response), |program| {
            check(&program, &write_then_read(1))
        });
        assert_contains(&checked.expect_err(response), &[expected]);
    }
}

const MONOTONIC: &str = r#"
import labrys
def check(history):
    reads = [op for op in history if op.f == "read" and op.ok]
    if not reads:
        yield labrys.Unknown("no read")
    for a in reads:
        for b in reads:
            if a.before(b) and a.result > b.result:
                yield f"process {b.process} went back to {b.result}", a, b
"#;

#[requires("python3")]
#[test]
fn a_checker_yields_violations_with_their_operations() {
    let reads = |during| {
        let second = json!({"f": "read", "result": 1, "during": during});
        python(MONOTONIC, &history(&[json!({"f": "read", "result": 2, "during": [0, 5]}), second]))
            .unwrap()
    };
    assert_eq!(reads([4, 9]).validity, Validity::Valid);
    let verdict = reads([6, 9]);
    assert_eq!((verdict.checker.as_str(), verdict.validity), ("model.py", Validity::Invalid));
    assert_eq!(
        verdict.evidence,
        [Evidence::broken(Anomaly::BrokenInvariant, "process 1 went back to 1".into(), vec![0, 2])]
    );
}

#[requires("python3")]
#[test]
fn a_frequent_violation_does_not_hide_one_with_another_name() {
    let source = r#"
import labrys
def check(history):
    for _ in range(100):
        yield labrys.Violation("frequent", "again", history[0])
    yield labrys.Violation("rare", "once", history)
"#;
    let verdict = python(source, &write_then_read(1)).unwrap();
    let first = &verdict.evidence[0];
    let last = verdict.evidence.last().unwrap();
    assert_eq!([first.name(), last.name()], [Some("frequent"), Some("rare")]);
    assert_eq!(last.summary(), "Broken invariant rare: once");
    let error = python(&source.replace("rare", "a/b"), &write_then_read(1)).unwrap_err();
    assert_contains(&error, &["Use only letters"]);
}

#[requires("python3")]
#[test]
fn a_checker_that_decides_nothing_is_not_valid() {
    let failed = history(&[json!({"f": "read", "outcome": "fail"})]);
    for (source, reason) in
        [(MONOTONIC, "no read"), ("def check(history): return []", "no operation succeeded")]
    {
        let verdict = python(source, &failed).unwrap();
        assert_eq!(verdict.validity, Validity::Unknown(UnknownKind::NothingTested));
        assert_contains(&verdict.reason, &[reason]);
    }
    for (body, expected) in [
        ("return False", "`check` must yield"),
        ("return 'lost'; yield", "`check` must yield"),
        ("yield 3", "a message and operations"),
    ] {
        assert_contains(
            &python(&format!("def check(history): {body}"), &failed).unwrap_err(),
            &[expected],
        );
    }
    let ticks = AtomicU64::new(0);
    let clock = || Duration::from_secs(ticks.fetch_add(1, Ordering::Relaxed));
    let budget = Budget::unlimited().with_time_limit(&clock, Duration::from_secs(10));
    let hung = with_program("model.py", "def check(history):\n  while True: pass", |program| {
        Ok(program.checkers().unwrap()[0]
            .check(&write_then_read(1), &Context { budget, ..Context::default() }))
    });
    let verdict = hung.unwrap().unwrap();
    assert_eq!(verdict.validity, Validity::Unknown(UnknownKind::Limit));
    assert_contains(&verdict.reason, &["the time limit ran out"]);
}
