//! The verdicts on runs of each workload against a map in memory.

use std::path::Path;

use labrys_checker::verdict::{Validity, Verdict};
use labrys_checker::{CheckSpec, Context, Isolation};
use labrys_config::TestOptions;
use labrys_config::verdict::spec_of_model;
use labrys_history::{Event, EventKind, History, Process, Value, read_value};
use labrys_seed::Seed;
use labrys_workloads::WORKLOADS;
use labrys_workloads::clients::in_memory::{Breakage, InMemory};
use labrys_workloads::testing::Reply;

use crate::workload::simulated;

/// Returns the verdict on a run of a workload against an in-memory map with this bug.
fn verdict(name: &str, breakage: Breakage) -> Verdict {
    let map = InMemory::new(breakage);
    let options = format!("workload = '{name}'\ntime-limit = '2s'\nkey-count = 2");
    simulated::run(&options, move |at, op| Reply {
        latency_ns: 1_000_000,
        outcome: map.perform_at(at.time_ns, op),
    })
}

#[test]
fn every_workload_is_valid_on_a_correct_map_and_invalid_on_one_with_stale_reads() {
    for entry in WORKLOADS {
        let correct = verdict(entry.name, Breakage::None);
        let reasons: Vec<&str> = correct.checks.iter().map(|check| check.reason.as_str()).collect();
        assert_eq!(correct.validity, Validity::Valid, "{}: {reasons:?}", entry.name);
        let broken = verdict(entry.name, Breakage::StaleReads);
        assert_eq!(broken.validity, Validity::Invalid, "{}", entry.name);
    }
}

#[test]
fn a_lock_without_fencing_that_several_clients_get_is_found() {
    let verdict = verdict("lock", Breakage::SetsWithoutComparing);
    let invalid = verdict.checks.iter().filter(|check| check.validity == Validity::Invalid);
    let by: Vec<&str> = invalid.map(|check| check.checker.as_str()).collect();
    assert_eq!(by, ["linearizable", "locks-exclude"]);
}

#[test]
fn sessions_are_checked_for_the_guarantee_that_is_requested() {
    let guarantee = |consistency: &str| {
        let text = format!("workload = 'sessions'\n{consistency}");
        let options = TestOptions::parse(&text, Path::new("test.toml")).expect("options");
        options.resolve(Seed(1)).expect("a configuration").consistency
    };
    assert_eq!([guarantee(""), guarantee("consistency = 'pram'")], ["causal", "pram"]);
    // One client misses its own last write. Another reads both values in order.
    let event = |(index, (process, kind, f, value)): (u64, (u64, EventKind, &str, Value))| {
        let mut event = Event::new(index, index, Process::Client(process), kind, f, value);
        event.key = Some(Value::Int(0));
        event
    };
    let operation = |process: u64, f: &'static str, argument: Value, result: Value| {
        [(process, EventKind::Invoke, f, argument), (process, EventKind::Ok, f, result)]
    };
    let write =
        |process, value: i64| operation(process, "write", Value::Int(value), Value::Int(value));
    let read = |process, value: i64| operation(process, "read", Value::Nil, Value::Int(value));
    let operations =
        [write(0, 1), write(0, 2), read(0, 1), read(1, 1), read(1, 2)].into_iter().flatten();
    let history = History::new((0..).zip(operations).map(event).collect()).expect("a history");
    for (guarantee, expected) in
        [("monotonic-reads", Validity::Valid), ("read-your-writes", Validity::Invalid)]
    {
        let spec = spec_of_model("session-guarantees", guarantee);
        assert_eq!(
            labrys_checker::check(&history, &spec, &Context::default())
                .expect("registers")
                .validity,
            expected,
            "{guarantee}"
        );
    }
}

#[test]
fn transactions_are_checked_at_the_requested_level() {
    for name in ["list-append", "rw-register"] {
        let verdict = verdict(name, Breakage::None);
        assert_eq!(verdict.checks[0].checker, Isolation::NAME);
        assert_eq!(
            verdict.checks[0].levels.as_ref().expect("levels").requested,
            "strict-serializable"
        );
    }
}

#[test]
fn transactions_on_registers_are_decided_where_no_anomaly_is_found() {
    // The third transaction sees half of each of the other two.
    let transactions = ["[[:w :x 1] [:w :y 1]]", "[[:w :x 2] [:w :y 2]]", "[[:r :x 1] [:r :y 2]]"];
    let mut events = Vec::new();
    for kind in [EventKind::Invoke, EventKind::Ok] {
        for (process, steps) in (0..).zip(transactions) {
            let index = events.len() as u64;
            let steps = read_value(steps).expect("EDN");
            events.push(Event::new(index, index, Process::Client(process), kind, "txn", steps));
        }
    }
    let spec = CheckSpec::of_model("rw-register");
    let verdict = labrys_checker::check(
        &History::new(events).expect("a history"),
        &spec,
        &Context::default(),
    )
    .expect("transactions");
    assert_eq!(verdict.validity, Validity::Invalid);
}
