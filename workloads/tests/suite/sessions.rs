//! The `sessions` workload.

use std::collections::{BTreeMap, BTreeSet};

use labrys_history::{Process, Value};

use crate::support::{by_key, count, key_of, run_on_map};

#[test]
fn half_of_the_operations_write_unique_values_and_every_process_uses_several_keys() {
    let (simulated, last) = run_on_map("sessions");
    assert!(count(&simulated, "read").abs_diff(5_000) < 250, "{}", count(&simulated, "read"));
    assert_eq!(count(&simulated, "read") + count(&simulated, "write"), 10_000);
    let mut written: BTreeSet<(i64, Value)> = BTreeSet::new();
    let mut keys: BTreeMap<&Process, BTreeSet<i64>> = BTreeMap::new();
    for event in simulated.invocations() {
        keys.entry(&event.process).or_default().insert(key_of(event));
        assert!(
            &*event.f == "read" || written.insert((key_of(event), event.value.clone())),
            "{event:?}"
        );
    }
    assert!(keys.values().all(|keys| keys.len() > 10), "{keys:?}");
    let used: Vec<i64> = by_key(simulated.invocations()).into_keys().collect();
    assert_eq!(by_key(last.invocations()).into_keys().collect::<Vec<i64>>(), used);
}
