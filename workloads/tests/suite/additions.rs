//! The `set`, `counter`, `queue` and `ids` workloads.

use std::collections::BTreeSet;

use labrys_history::Value;
use labrys_workloads::additions::Addition;
use labrys_workloads::clients::in_memory::{Breakage, InMemory};
use labrys_workloads::testing::Simulated;
use labrys_workloads::{Op, Outcome};

use crate::support::{by_key, count, run_on_map};

#[test]
fn the_set_workload_is_one_third_reads_and_adds_unique_elements() {
    let set = run_on_map("set").0;
    let counter = run_on_map("counter").0;
    assert!((3_000..3_700).contains(&count(&set, "read")), "{}", count(&set, "read"));
    assert_eq!(count(&counter, "read") + count(&counter, "increment"), 10_000);
    let mut added = BTreeSet::new();
    for event in set.invocations().filter(|event| &*event.f == "add") {
        assert!(added.insert((event.key.clone(), event.value.clone())), "{event:?}");
    }
}

#[test]
fn a_read_of_a_missing_key_returns_the_default_in_its_invocation() {
    let map = InMemory::new(Breakage::None);
    let perform = |f: &str, value: Value, key| match map
        .perform(&Op::new(f, value).on_key(Value::Int(key)))
    {
        Outcome::Ok(value) => value.to_string(),
        other => panic!("{other:?}"),
    };
    let nothing = || Value::vector(Vec::<Value>::new());
    assert_eq!(perform("read", nothing(), 0), "[]");
    assert_eq!(perform("read", Value::Int(0), 1), "0");
    for number in [1, 2] {
        perform("add", Value::Int(number), 0);
        perform("increment", Value::Int(number), 1);
    }
    assert_eq!(perform("read", nothing(), 0), "[1 2]");
    assert_eq!(perform("read", Value::Int(0), 1), "3");
    perform("enqueue", Value::Int(3), 0);
    let dequeued = [(); 4].map(|()| perform("dequeue", Value::Nil, 0));
    assert_eq!(dequeued, ["1", "2", "3", "nil"]);
    assert_eq!([(); 2].map(|()| perform("generate", Value::Nil, 2)), ["1", "2"]);
    assert_eq!(Addition::parse(&Op::new("increment", Value::Nil)), None);
}

#[test]
fn ids_uses_the_same_keys_throughout_the_run() {
    let (simulated, last) = run_on_map("ids");
    assert_eq!(count(&simulated, "generate"), 10_000);
    let keys = |simulated: &Simulated| -> Vec<i64> {
        by_key(simulated.invocations()).into_keys().collect()
    };
    assert_eq!([keys(&simulated), keys(&last)], [[0, 1], [0, 1]]);
}
