//! The transactional workloads.

use std::collections::{BTreeMap, BTreeSet};

use labrys_history::{EventKind, Value};
use labrys_seed::Seed;
use labrys_workloads::WorkloadOptions;
use labrys_workloads::testing::{Simulated, Simulation};
use labrys_workloads::transactions::{Action, TransactionStep, steps_in};

use crate::support::{build, ok_at_the_third_attempt, run};

const NAMES: [&str; 2] = ["list-append", "rw-register"];

fn options() -> WorkloadOptions {
    WorkloadOptions {
        time_limit_ms: 1_000,
        key_count: 3,
        seed: Seed(11),
        ..WorkloadOptions::default()
    }
}

/// The steps of each transaction, in order.
fn transactions(simulated: &Simulated) -> Vec<Vec<TransactionStep>> {
    simulated.invocations().map(|event| steps_in(&event.value).expect("a transaction")).collect()
}

#[test]
fn a_few_transactions_are_long_and_a_quarter_are_read_only() {
    for name in NAMES {
        let all = transactions(&run(name, &options()));
        assert_eq!(all.len(), 10_000);
        let long = all.iter().filter(|steps| steps.len() > 4).count();
        assert!((300..700).contains(&long), "{name}: {long}");
        assert!(all.iter().all(|steps| (1..=16).contains(&steps.len())));
        let several = all.iter().filter(|steps| steps.len() > 3);
        let (only_read, write): (Vec<_>, Vec<_>) =
            several.partition(|steps| steps.iter().all(|step| step.action == Action::Read));
        assert!(
            (only_read.len() * 2..only_read.len() * 3).contains(&write.len()),
            "{}",
            write.len()
        );
    }
}

#[test]
fn a_value_is_written_once_and_a_key_is_replaced_after_its_steps() {
    for (name, write) in NAMES.into_iter().zip([Action::Append, Action::Write]) {
        let mut written: BTreeSet<(Value, Value)> = BTreeSet::new();
        let mut steps_of_key: BTreeMap<Value, u64> = BTreeMap::new();
        for TransactionStep { action, key, value } in
            transactions(&run(name, &options())).into_iter().flatten()
        {
            *steps_of_key.entry(key.clone()).or_default() += 1;
            if action != Action::Read {
                assert_eq!(action, write);
                assert!(written.insert((key, value)), "{name}");
            }
        }
        assert!(steps_of_key.len() > 100, "{name}: {}", steps_of_key.len());
        let incomplete = steps_of_key.values().filter(|steps| **steps != 200).count();
        assert!(
            incomplete <= 3 && steps_of_key.values().all(|steps| *steps <= 200),
            "{name}: {incomplete}"
        );
    }
}

#[test]
fn there_are_always_two_keys_for_a_transaction_to_access() {
    let all = transactions(&run("list-append", &WorkloadOptions { key_count: 1, ..options() }));
    let keys = |steps: &[TransactionStep]| {
        steps.iter().map(|step| step.key.clone()).collect::<BTreeSet<Value>>().len()
    };
    assert!(all.iter().any(|steps| keys(steps) == 2));
}

#[test]
fn at_the_end_every_key_is_read_until_that_succeeds() {
    let workload = build("list-append", &WorkloadOptions { ops_per_key: 20, ..options() });
    let main = Simulation::new(10).run(workload.generator);
    let used: BTreeSet<Value> =
        transactions(&main).into_iter().flatten().map(|step| step.key).collect();
    let last = Simulation::new(10).reply(ok_at_the_third_attempt()).run(workload.final_generator);
    let ok = last.events.iter().filter(|event| event.kind == EventKind::Ok);
    let read: Vec<Value> = ok
        .flat_map(|event| steps_in(&event.value).expect("a transaction"))
        .map(|step| step.key)
        .collect();
    let once: BTreeSet<Value> = read.iter().cloned().collect();
    assert_eq!(read.len(), once.len(), "each key is read only once");
    assert!(once.is_superset(&used));
}
