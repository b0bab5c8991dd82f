//! The `lock` workload.

use std::collections::BTreeSet;

use labrys_history::{Event, EventKind, Value};

use crate::support::{count, run_on_map};

#[test]
fn writes_use_issued_tokens_and_some_are_stale() {
    let (simulated, _) = run_on_map("lock");
    let ok = |event: &&Event| event.kind == EventKind::Ok;
    let given = simulated.events.iter().filter(ok).filter(|event| &*event.f == "acquire");
    let given: BTreeSet<Value> = given.map(|event| event.value.clone()).collect();
    let written = simulated.events.iter().filter(|event| &*event.f == "write-if-held");
    let (succeeded, others): (Vec<&Event>, Vec<&Event>) =
        written.filter(|event| event.kind != EventKind::Invoke).partition(ok);
    assert!(given.len() > 50 && succeeded.len() > 1_000, "{} {}", given.len(), succeeded.len());
    assert!(others.len() > 300, "{}", others.len());
    for event in succeeded.into_iter().chain(others) {
        let token = event.value.as_sequence().expect("a token and a value")[0].clone();
        assert!(given.contains(&token), "{event:?}");
    }
    assert!(count(&simulated, "read") > 1_000);
}
