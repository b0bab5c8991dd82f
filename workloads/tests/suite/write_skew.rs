//! The `write-skew` workload.

use labrys_history::EventKind;
use labrys_seed::Seed;
use labrys_workloads::WorkloadOptions;
use labrys_workloads::clients::in_memory::{Breakage, InMemory};
use labrys_workloads::testing::Simulation;

use crate::support::{build, by_key, reply};

#[test]
fn two_to_four_clients_insert_a_row_under_each_key_and_one_of_them_succeeds() {
    let options =
        WorkloadOptions { time_limit_ms: 1_000, seed: Seed(1), ..WorkloadOptions::default() };
    let map = InMemory::new(Breakage::None);
    let simulated = Simulation::new(options.concurrency)
        .reply(move |invocation| reply(&map, &invocation.op))
        .run(build("write-skew", &options).generator);
    let keys = by_key(&simulated.events);
    assert!(keys.len() > 2_000, "{} keys", keys.len());
    // The last keys are cut off by the time limit.
    for (key, events) in keys.iter().take(keys.len() - 4) {
        let of_kind = |kind| events.iter().filter(|event| event.kind == kind).count();
        assert!((2..=4).contains(&of_kind(EventKind::Invoke)), "key {key}: {events:?}");
        assert_eq!(of_kind(EventKind::Ok), 1, "key {key}: {events:?}");
    }
}
