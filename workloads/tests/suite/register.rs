//! The `register` workload.

use std::collections::BTreeSet;

use labrys_history::{Event, EventKind, Process, Value};
use labrys_seed::Seed;
use labrys_workloads::register::RegisterOp;
use labrys_workloads::testing::{Reply, Simulation};
use labrys_workloads::{Op, WorkloadOptions, WrittenValues};

use crate::support::{MILLISECOND_NS, build, by_key, count, key_of, ok_at_the_third_attempt, run};

fn options() -> WorkloadOptions {
    WorkloadOptions { time_limit_ms: 1_000, seed: Seed(11), ..WorkloadOptions::default() }
}

#[test]
fn two_of_five_threads_read_and_two_thirds_of_updates_are_cas() {
    let simulated = run("register", &options());
    // Ten threads for 1,000 ms, at 1 ms per operation.
    assert_eq!(simulated.invocations().count(), 10_000);
    let [reads, writes, sets] = ["read", "write", "cas"].map(|f| count(&simulated, f));
    assert_eq!(reads + writes + sets, 10_000);
    assert!(reads.abs_diff(4_000) < 100, "two readers in five: {reads}");
    assert!(sets.abs_diff(2 * writes) < 400, "{writes} {sets}");
}

#[test]
fn all_operations_are_register_operations_with_small_values() {
    for event in run("register", &options()).invocations() {
        let op = Op { key: event.key.clone(), ..Op::new(event.f.clone(), event.value.clone()) };
        let values = match RegisterOp::parse(&op).expect("an operation on a register") {
            RegisterOp::Read => vec![],
            RegisterOp::Write(value) => vec![value],
            RegisterOp::CompareAndSet { expected, new } => vec![expected, new],
        };
        assert!(
            values
                .iter()
                .all(|value| value.as_int().is_some_and(|number| (0..5).contains(&number)))
        );
    }
}

#[test]
fn unique_values_are_unique_on_their_key() {
    let simulated =
        run("register", &WorkloadOptions { values: WrittenValues::Unique, ..options() });
    let written = |event: &&Event| match &*event.f {
        "write" => event.value.as_int(),
        "cas" => event.value.as_sequence().and_then(|pair| pair[1].as_int()),
        _ => None,
    };
    for (key, events) in by_key(simulated.invocations()) {
        let values: Vec<i64> = events.iter().filter_map(written).collect();
        let distinct: BTreeSet<_> = values.iter().collect();
        assert_eq!(distinct.len(), values.len(), "key {key}");
    }
}

#[test]
fn ops_per_key_and_key_count_are_respected() {
    let options = WorkloadOptions { ops_per_key: 50, key_count: 2, ..options() };
    let simulated = run("register", &options);
    let per_key = by_key(simulated.invocations());
    assert_eq!(per_key.keys().copied().collect::<Vec<_>>(), (0..200).collect::<Vec<_>>());
    assert!(per_key.values().all(|operations| operations.len() == 50));
    for window in simulated.invocations().map(key_of).collect::<Vec<_>>().windows(10) {
        let keys: BTreeSet<_> = window.iter().collect();
        assert!(keys.len() <= 4, "at most two current keys and their two predecessors: {window:?}");
    }
}

#[test]
fn a_key_is_abandoned_before_it_exceeds_the_process_limit() {
    let options = WorkloadOptions { processes_per_key: Some(12), ..options() };
    let simulated = Simulation::new(10)
        .reply(|_| Reply::info(10 * MILLISECOND_NS))
        .run(build("register", &options).generator);
    let keys = by_key(simulated.invocations());
    assert!(keys.len() > 50);
    for (key, events) in keys {
        let processes: BTreeSet<&Process> = events.iter().map(|event| &event.process).collect();
        assert!(processes.len() <= 12, "key {key}: {}", processes.len());
    }
}

#[test]
fn the_rate_is_respected() {
    let options = WorkloadOptions { rate_per_second: Some(500.0), ..options() };
    let operations = run("register", &options).invocations().count();
    assert!(operations.abs_diff(500) < 60, "{operations}");
}

#[test]
fn keys_are_independent() {
    let of_key_0 = |slow_key: i64| -> Vec<(String, Value)> {
        let simulated = Simulation::new(2)
            .reply(move |invocation| {
                let slow = invocation.op.key.as_ref().and_then(Value::as_int) == Some(slow_key);
                Reply::ok(&invocation.op, if slow { 50 * MILLISECOND_NS } else { MILLISECOND_NS })
            })
            .run(
                build("register", &WorkloadOptions { concurrency: 2, key_count: 2, ..options() })
                    .generator,
            );
        let mine = simulated.invocations().filter(|event| key_of(event) == 0);
        mine.map(|event| (event.f.to_string(), event.value.clone())).collect()
    };
    assert_eq!(of_key_0(1), of_key_0(-1));
}

#[test]
fn the_final_reads_read_every_touched_key_until_one_is_ok() {
    let workload =
        build("register", &WorkloadOptions { ops_per_key: 10, time_limit_ms: 20, ..options() });
    let main = Simulation::new(10).run(workload.generator);
    let touched = main.invocations().map(key_of).max().unwrap();
    let last = Simulation::new(10).reply(ok_at_the_third_attempt()).run(workload.final_generator);
    let ok = last.events.iter().filter(|event| event.kind == EventKind::Ok);
    let mut read: Vec<i64> = ok.map(key_of).collect();
    read.sort_unstable();
    assert_eq!(read, (0..=touched).collect::<Vec<_>>());
    assert!(last.invocations().all(|event| *event.f == *"read"));
}

#[test]
fn the_final_reads_give_up_on_a_key_that_cannot_be_read() {
    let workload =
        build("register", &WorkloadOptions { ops_per_key: 10, time_limit_ms: 1, ..options() });
    Simulation::new(10).run(workload.generator);
    let last = Simulation::new(10).reply(|_| Reply::fail(1)).run(workload.final_generator);
    assert_eq!(by_key(last.invocations()).len(), 2);
    let tried_for_ms = last.events.last().unwrap().time_ns / MILLISECOND_NS;
    assert!(
        (29_800..=30_000).contains(&tried_for_ms),
        "{tried_for_ms} ms, but the recovery timeout is 30 s"
    );
}

#[test]
fn the_history_of_a_seed_never_changes_between_versions() {
    let simulated = run(
        "register",
        &WorkloadOptions { time_limit_ms: 2, concurrency: 3, key_count: 1, ..options() },
    );
    let lines: Vec<String> = simulated
        .invocations()
        .map(|event| {
            let process = &event.process;
            let key = key_of(event);
            format!("{process} {} {key} {}", event.f, event.value)
        })
        .collect();
    // Golden values: changing them changes the meaning of every seed that users have committed.
    assert_eq!(lines, RECORDED);
}

const RECORDED: [&str; 6] = [
    "0 read 0 nil",
    "1 cas 0 [4 1]",
    "2 cas 0 [3 0]",
    "2 cas 0 [0 2]",
    "0 read 0 nil",
    "1 write 0 4",
];

#[test]
fn no_write_is_the_first_to_succeed_after_an_outage() {
    let hides = |workload: &str, reads_after_outages: bool, seed: u64| {
        let options = WorkloadOptions {
            reads_after_outages,
            seed: labrys_seed::Seed(seed),
            key_count: 1,
            compare_and_set: false,
            rate_per_second: Some(100.0),
            time_limit_ms: 1_000,
            ..WorkloadOptions::default()
        };
        let outage_ns = 200_000_000..600_000_000;
        let end_ns = outage_ns.end;
        let reply = move |time_ns, invocation: &labrys_workloads::generator::Invocation| {
            if outage_ns.contains(&time_ns) { Reply::fail(1) } else { Reply::ok(&invocation.op, 1) }
        };
        let generator = labrys_workloads::build(workload, &options).unwrap().generator;
        let events = Simulation::new(options.concurrency).reply_at(reply).run(generator).events;
        // For each key, whether each access after the outage is a write.
        let mut writes = std::collections::BTreeMap::<_, Vec<bool>>::new();
        for event in events.iter().filter(|event| event.time_ns >= end_ns) {
            if &*event.f != "txn" {
                writes.entry(event.key.clone()).or_default().push(&*event.f == "write");
                continue;
            }
            for step in labrys_workloads::transactions::steps_in(&event.value).unwrap() {
                let is_write = step.action == labrys_workloads::transactions::Action::Write;
                writes.entry(Some(step.key)).or_default().push(is_write);
            }
        }
        assert!(writes.values().all(|writes| writes.contains(&true)), "the writes must resume");
        writes.values().any(|writes| writes[0])
    };
    for workload in ["register", "sessions", "rw-register"] {
        let hiding = |reads: bool| (0..30).filter(|seed| hides(workload, reads, *seed)).count();
        assert!(hiding(false) > 0 && hiding(true) == 0, "{workload}");
    }
}
