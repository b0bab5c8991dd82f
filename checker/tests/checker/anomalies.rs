//! The reason of an invalid verdict starts with the name of the anomaly.

use labrys_checker::CheckConfig;
use labrys_history::{Event, EventKind, History, Process, Value};

use crate::support::{mini, proofs};

/// Checks sequential operations, given as `FUNCTION ARGUMENT RESULT` in JSON and separated by `;`.
fn reason(model: &str, operations: &str) -> String {
    let mut events = Vec::new();
    for operation in operations.split("; ") {
        let [f, argument, result] = operation.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{operation}")
        };
        for (kind, value) in [(EventKind::Invoke, argument), (EventKind::Ok, result)] {
            let index = events.len() as u64;
            let value = serde_json::from_str::<Value>(value).unwrap();
            events.push(Event::new(index, index, Process::Client(0), kind, f, value));
        }
    }
    let config = CheckConfig::linearizable(model, None).unwrap();
    config.check(&History::from_validated(events)).unwrap().checks.remove(0).reason
}

#[test]
fn linearizability_violations_are_named() {
    for (model, operations, name) in [
        ("queue", "enqueue 1 1; dequeue null 1; dequeue null 1", "Duplicate delivery"),
        ("queue", "enqueue 1 1; enqueue 2 2; dequeue null 2", "Out-of-order delivery"),
        ("queue", "enqueue 1 1; dequeue null 7", "Unexpected element"),
        ("queue", "enqueue 1 1; enqueue 2 2; dequeue null 2; dequeue null null", "Lost message"),
        ("queue", "enqueue 1 1; dequeue null null; dequeue null 1", "Missing element"),
        ("list", "append 1 1; read null [1,1]", "Duplicate element"),
        ("list", "append 1 1; read null [1,7]", "Unexpected element"),
        ("list", "append 1 1; append 2 2; read null [2,1]", "Reordered elements"),
        ("session-register", "write 1 1; write 2 2; read null 1", "Stale read"),
        ("session-register", "write 1 1; read null 7", "Read of an unwritten value"),
        ("fenced-register", "acquire null 2; acquire null 1", "Non-monotonic identifier"),
        ("counter", "add 1 1; add 2 2; read null 2", "Missing increment"),
        ("counter", "add 1 1; read null 2", "Extra increment"),
        ("counter", "add 1 1; add -1 -1; read null 1", "Impossible result"),
        ("set", "add 1 1; read null []; read null []", "Lost write"),
        ("set", "add 1 1; read null []; read null [1]", "Stale read"),
        ("register", "write 1 1; read null null", "Stale empty read"),
        ("register", "read null 1; write 1 1", "Read from the future"),
        ("mutex", "acquire null null; acquire null null", "Mutual exclusion violation"),
        ("cas-register", "write 1 1; cas [2,3] [2,3]", "Impossible compare-and-set"),
    ] {
        let reason = reason(model, operations);
        assert!(reason.starts_with(&format!("{name}: ")), "{operations}: {reason}");
    }
}

#[test]
fn the_culprit_is_the_dequeue_that_overtook_although_a_timeout_excuses_it_at_first() {
    let history = mini::history(
        "9 inv dequeue; 9 info; 0 inv enqueue 1; 0 ok; 0 inv enqueue 2; 0 ok; 0 inv dequeue; \
         0 ok 2; 0 inv dequeue; 0 ok 1",
    );
    let verdict = CheckConfig::linearizable("queue", None).unwrap().check(&history).unwrap();
    let proof = proofs(&verdict)[0].1;
    assert_eq!((proof.operation, proof.prefix_end), (6, 9));
    assert_eq!(
        proof.headline,
        "#6 got 2 while 1, which #2 had added, should still have been there"
    );
}

#[test]
fn an_element_of_a_failed_enqueue_is_traced_to_it() {
    let history = mini::history("0 inv enqueue 1; 0 fail; 0 inv dequeue; 0 ok 1");
    let verdict = CheckConfig::linearizable("queue", None).unwrap().check(&history).unwrap();
    let proof = proofs(&verdict)[0].1;
    assert_eq!((proof.anomaly.name(), &proof.named[..]), ("read-of-failed-write", &[2, 0][..]));
}
