//! What a verdict presumes: that keys are independent, that an update was observed, and that the
//! types fit the detected model.

use labrys_checker::verdict::UnknownKind;
use labrys_checker::verdict::Validity::{self, Invalid, Unknown, Valid};
use labrys_checker::{CheckSpec, Context};
use labrys_history::{Event, EventKind, History, Process, Value, read_value};

/// Checks consecutive operations, each written as `[process f key argument result]`. Without a
/// result, it repeats its argument.
fn check(spec: &CheckSpec, text: &str) -> Result<Validity, String> {
    let mut events = Vec::new();
    for operation in read_value(&format!("[{text}]")).unwrap().as_sequence().unwrap() {
        let Some([Value::Int(process), f, key, argument, result @ ..]) = operation.as_sequence()
        else {
            panic!("{operation}")
        };
        for (kind, value) in
            [(EventKind::Invoke, argument), (EventKind::Ok, result.first().unwrap_or(argument))]
        {
            let index = events.len() as u64;
            let process = Process::Client(process.unsigned_abs());
            let mut event =
                Event::new(index, index, process, kind, f.as_name().unwrap(), value.clone());
            event.key = (!key.is_nil()).then(|| key.clone());
            events.push(event);
        }
    }
    let mut spec = spec.clone();
    spec.read.independent = Some(false);
    let verdict = labrys_import::check(&History::new(events).unwrap(), &spec, &Context::default());
    verdict.map(|verdict| verdict.validity).map_err(|error| error.to_string())
}

fn spec(model: &str, level: &str, initial: &str) -> CheckSpec {
    CheckSpec {
        consistency: Some(level.to_owned()),
        initial: Some(initial.to_owned()),
        ..CheckSpec::of_model(model)
    }
}

#[test]
fn sessions_connect_the_databases_of_independent_keys() {
    for (model, write, initial, old, new) in [
        ("rw-register", ":w", "nil", "nil", "1"),
        ("rw-register", ":w", "{:a {:x 7} :b 7}", "7", "1"),
        ("rw-register", ":w", "unknown", "7", "1"),
        ("list-append", ":append", "nil", "[]", "[1]"),
    ] {
        let history = |last: &str| {
            format!(
                "[0 txn :a [[{write} :x 1]]] [0 txn :b [[{write} :x 1]]] [1 txn :b [[:r :x nil]] \
                 [[:r :x {new}]]] [1 txn :a [[:r :x nil]] [[:r :x {last}]]]"
            )
        };
        for level in [
            "strong-session-causal",
            "strong-session-snapshot-isolation",
            "strong-session-serializable",
        ] {
            assert_eq!(
                check(&spec(model, level, initial), &history(old)),
                Ok(Invalid),
                "{model} {level} {initial}"
            );
            assert_eq!(
                check(&spec(model, level, initial), &history(new)),
                Ok(Valid),
                "{model} {level} {initial}"
            );
        }
        for level in ["serializable", "strong-session-read-atomic"] {
            assert_eq!(
                check(&spec(model, level, initial), &history(old)),
                Ok(Valid),
                "{model} {level} {initial}"
            );
        }
    }
}

#[test]
fn an_initial_map_does_not_separate_transactions_from_single_operations() {
    let spec = spec("kv", "linearizable", "{:x 1 :y 2}");
    assert_eq!(check(&spec, "[0 txn nil [[:w :x 3]]] [0 get :x nil 1]"), Ok(Invalid));
    assert_eq!(
        check(&spec, "[0 txn nil [[:w :x 3]]] [0 get :x nil 3] [0 get :y nil 2]"),
        Ok(Valid)
    );
}

#[test]
fn a_key_that_separates_only_some_operations_is_refused() {
    for (model, text) in [
        ("kv", "[0 put :x 1] [0 txn :x [[:w :x 2]]] [0 get :x nil 1]"),
        ("list-append", "[0 txn :x [[:append :x 1]]] [0 txn nil [[:r :x nil]] [[:r :x [1]]]]"),
        ("long-fork", "[0 write :x [[:w :x 1]]] [0 read nil [[:r :x nil]] [[:r :x 1]]]"),
        ("kafka", "[0 produce :x 5 0] [0 poll nil [[:poll]] [[:poll {:x [[0 5]]}]]]"),
    ] {
        let error = check(&CheckSpec::of_model(model), text).expect_err(text);
        assert!(error.contains("would be checked apart"), "{error}");
    }
}

#[test]
fn a_history_is_unknown_if_no_result_can_show_an_update() {
    for (model, text, expected) in [
        ("set", "[0 add nil 1] [0 contains nil 2 false]", Unknown(UnknownKind::NothingTested)),
        (
            "set",
            "[0 add :a 1] [0 contains :b 1 false] [0 read :b nil []]",
            Unknown(UnknownKind::NothingTested),
        ),
        ("set", "[0 add nil 1] [0 contains nil 2 true]", Invalid),
        ("set", "[0 add nil 1] [0 contains nil 1 true]", Valid),
        ("set", "[0 add nil 1] [0 read nil nil [1]]", Valid),
        ("register", "[0 read nil nil] [0 write nil 1]", Unknown(UnknownKind::NothingTested)),
        (
            "register",
            "[0 write :a 1] [0 read :b nil] [0 write :b 1]",
            Unknown(UnknownKind::NothingTested),
        ),
        ("register", "[0 read nil nil 1] [0 write nil 1]", Invalid),
        ("register", "[0 read nil nil] [0 write nil 1] [0 read nil nil 1] [0 write nil 2]", Valid),
        ("queue", "[0 dequeue nil nil] [0 enqueue nil 1]", Unknown(UnknownKind::NothingTested)),
        // The model checks no offset if every one may be an echo.
        ("log", "[0 send nil 0 0] [0 send nil 1 1]", Unknown(UnknownKind::NothingTested)),
        ("log", "[0 send nil 0 0] [0 send nil 5 1]", Valid),
        ("unique-ids", "[0 generate nil nil 1] [0 generate nil nil 2]", Valid),
    ] {
        assert_eq!(check(&CheckSpec::of_model(model), text), Ok(expected), "{text}");
    }
    assert_eq!(
        check(&spec("register", "sequential", "nil"), "[0 read nil nil 1] [1 write nil 1]"),
        Ok(Valid)
    );
}

#[test]
fn a_model_is_detected_only_if_the_types_fit() {
    let spec = CheckSpec { initial: Some("nil".to_owned()), ..CheckSpec::default() };
    for text in [
        "[0 txn nil [[:w :s 1]]] [0 txn nil [[:r :s nil]] [[:r :s [1]]]]",
        "[0 write nil 1] [0 read nil nil [1]]",
        "[0 write nil {:id 1}] [0 read nil nil [{:id 1}]]",
        "[0 write nil [1 2]] [0 read nil nil [[1 2]]]",
        "[0 write nil {:v 1}] [0 read nil nil 1] [0 write nil {:v 2}] [0 read nil nil 2]",
        r#"[0 write nil 1] [0 read nil nil "MQ=="] [0 write nil 2] [0 read nil nil "Mg=="]"#,
        "[0 put nil [:k 1]] [0 get nil :k [1]]",
        "[0 enqueue nil 1] [0 dequeue nil nil {:body 1}]",
        "[0 add nil 1] [0 read nil nil [{:id 1}]]",
        "[0 txn nil [[:append :s 1]]] [0 txn nil [[:r :s nil]] [[:r :s [[0 1]]]]]",
    ] {
        let error = check(&spec, text).expect_err(text);
        assert!(error.contains("have another type"), "{text}: {error}");
    }
    for (text, expected) in [
        ("[0 write nil 1] [0 read nil nil [1]] [0 read nil nil 1]", Invalid),
        ("[0 write nil :a] [0 read nil nil 0]", Invalid),
        ("[0 add nil 1] [0 read nil nil []]", Invalid),
        ("[0 put nil [:k 1]] [0 get nil :k [:k nil]]", Invalid),
        ("[0 put nil [:k 1]] [0 get nil :k [:k 1]]", Valid),
        ("[0 put nil [:k [1 2]]] [0 get nil :k [1 2]]", Valid),
        ("[0 put :j 1] [0 append :k 1] [0 get :k nil [1]]", Valid),
    ] {
        assert_eq!(check(&spec, text), Ok(expected), "{text}");
    }
}
