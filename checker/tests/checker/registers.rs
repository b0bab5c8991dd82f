//! Tests how the register models interpret operations.

use labrys_checker::CheckSpec;
use labrys_checker::models::{PRECONDITION_FAILED, Register, RegisterCall};
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_checker::{CheckConfig, Meaning, Model, ModelError};
use labrys_history::{Event, History, Value};

use crate::support::mini;

/// Interprets the only operation of a history with `cas-register`.
fn meaning(history: &History) -> Result<Meaning<RegisterCall>, ModelError> {
    let operations = history.operations();
    assert_eq!(operations.len(), 1, "{history:?}");
    Register::with_cas(Value::Nil).meaning(&operations[0])
}

/// Parses a history and applies `changed` to its second event.
fn with_completion(text: &str, changed: impl FnOnce(Event) -> Event) -> History {
    let mut events = mini::history(text).events().to_vec();
    let completion = changed(events.remove(1));
    events.push(completion);
    History::from_validated(events)
}

#[test]
fn each_completion_has_its_documented_meaning() {
    let cas = || RegisterCall::Cas { expected: Value::Int(1), new: Value::Int(2) };
    let unequal = || RegisterCall::CasUnequal(Value::Int(1));
    for (text, expected) in [
        ("0 inv r; 0 ok 3", Meaning::Completed(RegisterCall::Read(Value::Int(3)))),
        ("0 inv r; 0 ok nil", Meaning::Completed(RegisterCall::Read(Value::Nil))),
        ("0 inv r; 0 fail timed-out", Meaning::Nothing),
        ("0 inv r; 0 info", Meaning::Nothing),
        ("0 inv r", Meaning::Nothing),
        ("0 inv w1; 0 ok", Meaning::Completed(RegisterCall::Write(Value::Int(1)))),
        ("0 inv w1; 0 fail timed-out", Meaning::Nothing),
        ("0 inv w1; 0 info", Meaning::Crashed(RegisterCall::Write(Value::Int(1)))),
        ("0 inv w1", Meaning::Crashed(RegisterCall::Write(Value::Int(1)))),
        ("0 inv c1>2; 0 ok", Meaning::Completed(cas())),
        ("0 inv c1>2; 0 fail", Meaning::Nothing),
        ("0 inv c1>2; 0 fail precondition-failed", Meaning::Completed(unequal())),
        ("0 inv c1>2; 0 fail timed-out", Meaning::Nothing),
        ("0 inv c1>2; 0 info timed-out", Meaning::Crashed(cas())),
        ("0 inv c1>2", Meaning::Crashed(cas())),
    ] {
        assert_eq!(meaning(&mini::history(text)), Ok(expected), "{text}");
    }
}

#[test]
fn the_error_precondition_failed_may_be_a_string_or_a_keyword() {
    for error in [Value::string(PRECONDITION_FAILED), Value::keyword(PRECONDITION_FAILED)] {
        let failed = |event: Event| Event { value: Value::Nil, ..event.with_error(Some(error)) };
        let history = with_completion("0 inv c1>2; 0 fail", failed);
        assert_eq!(
            meaning(&history),
            Ok(Meaning::Completed(RegisterCall::CasUnequal(Value::Int(1))))
        );
    }
}

fn error_of(history: &History, model: &str) -> String {
    CheckConfig::linearizable(model, None)
        .unwrap()
        .check(history)
        .expect_err("an error")
        .to_string()
}

#[test]
fn an_operation_that_the_model_does_not_know_is_named_with_its_event() {
    let history = mini::history("0 inv w1; 0 ok; 0 inv enqueue; 0 ok");
    assert_eq!(
        error_of(&history, "cas-register"),
        "event 2: the model cas-register has no function \"enqueue\"; it supports read, write, cas"
    );
    assert_eq!(
        error_of(&mini::history("0 inv c1>2; 0 ok"), "register"),
        "event 0: the model register has no function \"cas\"; it supports read, write"
    );
}

#[test]
fn a_cas_without_a_pair_is_reported_with_its_argument() {
    let history = mini::history("0 inv w1; 0 ok; 0 inv cas; 0 ok");
    assert_eq!(
        error_of(&history, "cas-register"),
        "event 2: `cas` of the model cas-register: expected a pair [expected new], found nil"
    );
}

#[test]
fn a_read_of_nil_is_an_observation() {
    let config = CheckConfig::linearizable("cas-register", Some(Value::Int(0))).unwrap();
    assert_eq!(
        config.check(&mini::history("0 inv w1; 0 ok; 1 inv r; 1 ok nil")).unwrap().validity,
        Validity::Invalid
    );
}

fn without_initial(model: &str) -> CheckSpec {
    CheckSpec { initial: None, allow_vacuous: true, ..CheckSpec::of_model(model) }
}

#[test]
fn the_value_of_a_failed_write_is_not_taken_for_the_initial_value() {
    let verdict = |text: &str| {
        labrys_import::check(
            &mini::history(text),
            &without_initial("register"),
            &Default::default(),
        )
        .expect("a verdict")
    };
    let visible = verdict("0 inv w1; 0 fail rejected; 1 inv r; 1 ok 1");
    assert_eq!(visible.validity, Validity::Invalid, "{visible:#?}");
    assert!(visible.checks[0].reason.contains("That operation failed"), "{visible:#?}");
    let before = verdict("1 inv r; 1 ok 1; 0 inv w1; 0 fail rejected");
    assert_eq!(before.validity, Validity::Unknown(UnknownKind::Ambiguous), "{before:#?}");
}

#[test]
fn the_element_of_a_failed_append_is_not_taken_for_an_initial_one() {
    let validity = |text: &str| {
        labrys_import::check(&mini::history(text), &without_initial("list"), &Default::default())
            .expect("a verdict")
            .validity
    };
    assert_eq!(validity("0 inv append 1; 0 fail; 1 inv read; 1 ok [1]"), Validity::Invalid);
    assert_eq!(
        validity("0 inv append 2; 0 fail; 1 inv read; 1 ok [1]"),
        Validity::Unknown(UnknownKind::Ambiguous)
    );
}

#[test]
fn a_history_that_needs_an_initial_value_is_valid_only_with_initial_unknown() {
    for (model, text, unknown, unspecified) in [
        (
            "register",
            "0 inv r; 0 ok 0; 0 inv w3; 0 ok; 0 inv w0; 0 ok",
            Validity::Valid,
            Validity::Unknown(UnknownKind::Ambiguous),
        ),
        ("register", "0 inv w3; 0 ok; 0 inv r; 0 ok 0", Validity::Invalid, Validity::Invalid),
        (
            "cas-register",
            "0 inv c2>2; 0 ok",
            Validity::Valid,
            Validity::Unknown(UnknownKind::Ambiguous),
        ),
        (
            "cas-register",
            "0 inv c0>1; 0 info; 1 inv r; 1 ok 1",
            Validity::Valid,
            Validity::Unknown(UnknownKind::Ambiguous),
        ),
        (
            "list",
            "0 inv append 1; 0 ok; 1 inv read; 1 ok [5 1]",
            Validity::Valid,
            Validity::Unknown(UnknownKind::Ambiguous),
        ),
    ] {
        for (initial, expected) in
            [(Some(CheckSpec::UNKNOWN.to_owned()), unknown), (None, unspecified)]
        {
            let spec = CheckSpec { initial, allow_vacuous: true, ..CheckSpec::of_model(model) };
            let verdict =
                labrys_import::check(&mini::history(text), &spec, &Default::default()).unwrap();
            assert_eq!(verdict.validity, expected, "{text}, {spec:?}: {verdict:#?}");
        }
    }
}
