//! The models that read extra fields: `versioned-register` and `ordered-kv`.

use labrys_checker::verdict::Validity;
use labrys_checker::{Checker as _, Context, catalog};
use labrys_history::{Details, Event, EventKind, History, Process, Value, read_value};

/// Parses sequential operations, separated by `;`, each as
/// `f key value {fields} -> result {fields}` in EDN. Trailing parts are optional. The result `?`
/// means that the outcome is unknown. A keyword as the result means that the operation failed with
/// that error.
pub fn history(text: &str) -> History {
    let mut events = Vec::new();
    for (process, operation) in (0..).zip(text.split(';')) {
        let (call, result) = operation.split_once("->").unwrap_or((operation, ""));
        let parts = |text: &str| {
            read_value(&format!("[{text} nil nil nil]")).unwrap().as_sequence().unwrap().to_vec()
        };
        let call = parts(call);
        let result = parts(result);
        let fields = |map: &Value| match map {
            Value::Map(entries) => entries
                .iter()
                .map(|(name, value)| (name.as_text().unwrap().into(), value.clone()))
                .collect(),
            _ => Vec::new(),
        };
        let (kind, value, error) = match &result[0] {
            Value::Symbol(_) => (EventKind::Info, Value::Nil, None),
            error @ Value::Keyword(_) => (EventKind::Fail, Value::Nil, Some(error.clone())),
            value => (EventKind::Ok, value.clone(), None),
        };
        let ends = [
            (EventKind::Invoke, call[2].clone(), Details::new(None, fields(&call[3]))),
            (kind, value, Details::new(error, fields(&result[1]))),
        ];
        for (kind, value, details) in ends {
            let index = events.len() as u64;
            let event = Event::new(
                index,
                index,
                Process::Client(process),
                kind,
                call[0].as_text().unwrap(),
                value,
            );
            events.push(Event {
                key: Some(call[1].clone()).filter(|key| !key.is_nil()),
                details,
                ..event
            });
        }
    }
    History::from_validated(events)
}

/// Each case is a prefix, a last operation that is valid after it, and one that is not.
fn assert_cases(model: &str, cases: &[(&str, &str, &str)]) {
    for (prefix, valid, invalid) in cases {
        for (last, expected) in [(valid, Validity::Valid), (invalid, Validity::Invalid)] {
            let history = history(&format!("{prefix}; {last}"));
            let verdict =
                catalog::find(model, None).unwrap().check(&history, &Context::default()).unwrap();
            assert_eq!(verdict.validity, expected, "{prefix}; {last}: {}", verdict.reason);
        }
    }
}

#[test]
fn versions_count_the_writes_since_a_key_was_created() {
    let two = "put 0 7 {:version 0}; put 0 8 {:Version 1}";
    assert_cases(
        "versioned-register",
        &[
            (two, "put 0 9 {:version 2}", "put 0 9 {:version 1}"),
            (two, "get 0 -> 8 {:version 2}", "get 0 -> 8 {:version 1}"),
            (
                two,
                "put 0 9 {:version 2} -> nil {:version 3}",
                "put 0 9 {:version 2} -> nil {:version 1}",
            ),
            (two, "put 0 9 -> nil {:new_version 3}", "put 0 9 -> nil {:new_version 2}"),
            (
                two,
                "put 0 9 {:version 1} -> :precondition-failed",
                "put 0 9 {:version 2} -> :precondition-failed",
            ),
            ("put 0 7; delete 0", "put 0 9 {:if_version 0}", "put 0 9 {:if_version 1}"),
            ("put 0 7 -> ?", "get 0 -> 7 {:version 1}", "get 0 -> 7 {:version 0}"),
        ],
    );
}

#[test]
fn etags_identify_values() {
    let two = r#"put 0 7 -> nil {:etag "a"}; put 0 8 {:If-Match "a"} -> nil {:etag "b"}"#;
    let lost = r#"put 0 7 -> nil {:etag "a"}; put 0 8 -> ?; get 0 -> 8"#;
    let learned = r#"put 0 8 -> ?; get 0 -> 8 {:etag "b"}"#;
    assert_cases(
        "versioned-register",
        &[
            (two, r#"put 0 9 {:if_match "b"}"#, r#"put 0 9 {:if_match "a"}"#),
            (two, r#"delete 0 nil {:if_match "*"}"#, r#"put 0 9 {:if_none_match "*"}"#),
            (two, r#"put 0 9 {:if_none_match "a"}"#, r#"put 0 9 {:if_none_match "b"}"#),
            (
                two,
                r#"put 0 9 {:if_match "a"} -> :precondition-failed"#,
                r#"put 0 9 {:if_match "b"} -> :precondition-failed"#,
            ),
            (lost, r#"put 0 9 {:if_match "b"}"#, r#"put 0 9 {:if_match "a"}"#),
            (learned, r#"get 0 -> 8 {:etag "b"}"#, r#"get 0 -> 8 {:etag "c"}"#),
        ],
    );
}

#[test]
fn revisions_never_go_back() {
    let one = "put 0 7 -> nil {:revision 5}";
    assert_cases(
        "versioned-register",
        &[
            (one, "put 0 8 -> nil {:revision 9}", "put 0 8 -> nil {:revision 5}"),
            (one, "put 0 8 {:if_revision 5}", "put 0 8 {:if_revision 0}"),
            (one, "get 0 -> 7 {:revision 5}", "get 0 -> 7 {:revision 6}"),
            (&format!("{one}; delete 0"), "put 0 8 {:if_revision 0}", "put 0 8 {:if_revision 5}"),
            (
                &format!("{one}; put 0 8 -> ?"),
                "get 0 -> 8 {:revision 6}",
                "get 0 -> 8 {:revision 5}",
            ),
        ],
    );
}

#[test]
fn existence_is_a_condition_and_a_result() {
    assert_cases(
        "versioned-register",
        &[
            ("put 0 7 {:nx true}", "put 0 8 {:nx true} -> false", "put 0 8 {:nx true} -> true"),
            ("put 1 7", "put 0 8 {:xx true} -> 0", "put 0 8 {:if_absent true} -> 0"),
            ("put 0 7; delete 0 -> 1", "delete 0 -> 0", "delete 0 -> 1"),
            ("put 0 7", "get 1 -> :not-found", "delete 0 -> :not-found"),
            ("put 0 7", "cas 0 [7 8]", "cas 0 [7 8] {:version 0}"),
        ],
    );
}

#[test]
fn ranges_and_batches_are_atomic() {
    let three = r#"put "a/1" 1; put "a/2" 2; put "b" 3"#;
    let batch = r#"batch nil [["put" "x" 1] ["put" "y" 2]] -> ?; get "x" -> 1"#;
    assert_cases(
        "ordered-kv",
        &[
            (three, r#"list "a/" -> ["a/1" "a/2"]"#, r#"list "a/" -> ["a/2" "a/1"]"#),
            (three, r#"list nil nil {:limit 1} -> ["a/1"]"#, r#"list nil -> ["a/1"]"#),
            (
                three,
                r#"get "a/" nil {:prefix true} -> {"a/2" 2 "a/1" 1}"#,
                r#"get "a/" nil {:prefix true} -> {"a/2" 2 "a/1" 2}"#,
            ),
            (
                three,
                r#"get "a/2" nil {:range_end "b"} -> [["a/2" 2]]"#,
                r#"get "a/2" nil {:range_end "b"} -> [["a/2" 2] ["b" 3]]"#,
            ),
            (
                three,
                r#"delete "a/" nil {:prefix true} -> 2"#,
                r#"delete "a/" nil {:prefix true} -> 3"#,
            ),
            (
                &format!(r#"{three}; delete "a/" nil {{:prefix true}}"#),
                r#"get "b" -> 3"#,
                r#"get "a/1" -> 1"#,
            ),
            (r#"put "a" 1; delete "a" -> true"#, r#"delete "a" -> false"#, r#"delete "a" -> 1"#),
            (batch, r#"get "y" -> 2"#, r#"get "y" -> :not-found"#),
            (
                three,
                r#"batch nil [["delete" "b"] ["get" "b"]] -> [["delete" "b"] ["get" "b" nil]]"#,
                r#"batch nil [["get" "b"]] -> [["get" "b" 4]]"#,
            ),
        ],
    );
}
