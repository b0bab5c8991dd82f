//! Tests operation counts, and the detection of runs that exercised nothing.

use labrys_checker::CheckConfig;
use labrys_checker::statistics::Statistics;
use labrys_checker::verdict::{CheckVerdict, UnknownKind, Validity};
use labrys_history::{Event, EventKind, History, Process, Value};
use serde_json::json;

use crate::support::mini;

fn checked(history: &History) -> CheckVerdict {
    let config = CheckConfig::default().with(Statistics);
    config.check(history).unwrap().checks.remove(0)
}

fn statistics_of(text: &str) -> CheckVerdict {
    checked(&mini::history(text))
}

#[test]
fn completions_are_counted_by_function_and_an_open_operation_is_info() {
    let verdict = statistics_of(
        "0 inv w1; 0 ok; 0 inv w1; 0 info; 1 inv r; 1 ok 1; 1 inv r; 1 fail; 2 inv r",
    );
    assert_eq!(verdict.validity, Validity::Valid);
    assert_eq!(verdict.statistics["f.write"], json!({"ok": 1, "fail": 0, "info": 1}));
    assert_eq!(verdict.statistics["f.read"], json!({"ok": 1, "fail": 1, "info": 1}));
    assert_eq!(verdict.statistics["total"], json!({"ok": 2, "fail": 1, "info": 2}));
}

#[test]
fn a_run_that_exercised_nothing_is_unknown() {
    for (text, reason) in [
        ("", "the history has no client operations"),
        (
            "0 inv w1; 0 info; 1 inv r; 1 fail",
            "no operation succeeded: read (attempts: 1), write (attempts: 1)",
        ),
    ] {
        let verdict = statistics_of(text);
        assert_eq!(
            (verdict.validity, verdict.reason.as_str()),
            (Validity::Unknown(UnknownKind::NothingTested), reason),
            "{text}"
        );
    }
}

#[test]
fn a_function_that_never_succeeded_is_reported_with_its_own_error() {
    let mut events = Vec::new();
    let failures =
        [("cas", "conflict"); 3].into_iter().chain([("write", "read-only"), ("append", "no-auth")]);
    for (f, error) in
        failures.map(|(f, error)| (f, Some(Value::from(error)))).chain([("read", None)])
    {
        let end = if error.is_some() { EventKind::Fail } else { EventKind::Ok };
        let event = |kind, at| Event::new(at, at, Process::Client(0), kind, f, Value::Nil);
        let at = events.len() as u64;
        events.extend([event(EventKind::Invoke, at), event(end, at + 1).with_error(error)]);
    }
    assert_eq!(
        checked(&History::new(events).unwrap()).not_checked,
        ["what never succeeded: append (attempts: 1; the most frequent error, 1 times: \
          \"no-auth\"), cas (attempts: 3; the most frequent error, 3 times: \"conflict\"), write \
          (attempts: 1; the most frequent error, 1 times: \"read-only\")"]
    );
}
