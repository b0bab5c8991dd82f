//! The `watch` workload.

use std::collections::BTreeSet;

use labrys_history::{Event, EventKind, Value};
use labrys_workloads::Op;
use labrys_workloads::testing::Simulated;
use labrys_workloads::watch::{WatchOp, delivered};

use crate::support::{count, run_on_map};

/// Returns the key and the last offset of each non-empty poll.
fn last_delivered(simulated: &Simulated) -> Vec<(Option<Value>, i64)> {
    let polls =
        simulated.events.iter().filter(|event| event.kind == EventKind::Ok && &*event.f == "poll");
    let last = |event: &Event| {
        let last = event.value.as_sequence()?.last()?.as_sequence()?.first()?.as_int()?;
        Some((event.key.clone(), last))
    };
    polls.filter_map(last).collect()
}

#[test]
fn every_watch_resumes_after_a_delivered_change() {
    let (simulated, _) = run_on_map("watch");
    let delivered: BTreeSet<(Option<Value>, i64)> =
        last_delivered(&simulated).into_iter().collect();
    let mut from_the_first = 0;
    let mut resumed = 0;
    for event in simulated.invocations().filter(|event| &*event.f == "poll") {
        match event.value.as_sequence() {
            None => from_the_first += 1,
            Some(cursor) => {
                let known = cursor[0].as_int().expect("a number");
                assert!(delivered.contains(&(event.key.clone(), known - 1)), "{event:?}");
                resumed += 1;
            }
        }
    }
    assert!(from_the_first > 50 && resumed > 3_000, "{from_the_first} {resumed}");
    assert!(count(&simulated, "send") > 4_000);
}

#[test]
fn the_final_phase_watches_each_key_to_its_last_change() {
    let (main, last) = run_on_map("watch");
    let keys: BTreeSet<Option<Value>> = main.invocations().map(|event| event.key.clone()).collect();
    assert_eq!(last.invocations().count(), keys.len());
    let mut resumed = 0;
    for invocation in last.invocations() {
        let known = invocation
            .value
            .as_sequence()
            .map_or(0, |cursor| cursor[0].as_int().expect("a number"));
        let is_completion =
            |event: &&Event| event.kind == EventKind::Ok && event.key == invocation.key;
        let completion = last.events.iter().find(is_completion).expect("a completion");
        let rest = completion.value.as_sequence().expect("changes").len();
        let is_sent = |event: &&Event| &*event.f == "send" && event.key == invocation.key;
        resumed += usize::from(known > 0);
        assert_eq!(
            known as usize + rest,
            main.invocations().filter(is_sent).count(),
            "{invocation:?}"
        );
    }
    assert!(resumed > 40, "{resumed}");
}

#[test]
fn poll_results_are_numbered_from_the_cursor() {
    let poll = |value| WatchOp::parse(&Op::new("poll", value));
    let position = Value::from("here");
    let cursor = Value::vector(vec![Value::Int(2), position.clone()]);
    assert_eq!(poll(Value::Nil), Some(WatchOp::Poll { known: 0, position: Value::Nil }));
    assert_eq!(poll(cursor), Some(WatchOp::Poll { known: 2, position: position.clone() }));
    assert_eq!(poll(Value::Int(2)), None);
    let changes = [(Value::from("a"), Value::Nil), (Value::from("b"), position)];
    assert_eq!(delivered(2, changes).to_string(), "[[2 \"a\" nil] [3 \"b\" \"here\"]]");
}
