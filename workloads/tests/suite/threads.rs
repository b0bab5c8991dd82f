//! Thread routing, process retirement and independent keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use labrys_history::{Event, EventKind, Process, Value};
use labrys_seed::Seed;
use labrys_workloads::generator::{
    GeneratorExt, Thread, any, clients, concurrent_keys, each_thread, nemesis, reserve,
};
use labrys_workloads::testing::{End, Reply, Simulated, Simulation};

use crate::support::{by_key, count, forever, functions, key_of, numbered, thread};

#[test]
fn reserve_gives_the_write_range_only_writes() {
    let reserved =
        reserve(vec![(2, forever("write")), (3, forever("cas"))], forever("read")).limit(5_000);
    let simulated = Simulation::new(10).run(clients(reserved));
    for event in simulated.invocations() {
        let expected = match thread(event, 10).expect("a client") {
            0..2 => "write",
            2..5 => "cas",
            _ => "read",
        };
        assert_eq!(&*event.f, expected);
    }
    assert!(["write", "cas", "read"].iter().all(|f| count(&simulated, f) > 0));
}

#[test]
fn reserve_under_a_rate_serves_its_parts_in_proportion_to_their_threads() {
    let reserved = reserve(vec![(2, forever("write"))], forever("read"));
    let paced = reserved.stagger(Duration::from_millis(1), Seed(1)).limit(10_000);
    let simulated = Simulation::new(8).latency_ns(1).run(clients(paced));
    assert!(count(&simulated, "write").abs_diff(2_500) < 150, "{}", count(&simulated, "write"));
}

#[test]
fn reserve_leaves_out_parts_for_which_there_are_no_threads() {
    let reserved = reserve(vec![(2, numbered("a", 5)), (2, numbered("b", 5))], numbered("c", 5));
    let simulated = Simulation::new(2).run(clients(reserved));
    assert_eq!(functions(&simulated), ["a"; 5]);
    assert_eq!(simulated.end, End::Exhausted);
}

#[test]
fn operations_for_the_nemesis_go_to_the_nemesis_and_those_for_clients_do_not() {
    let both =
        any(vec![clients(numbered("read", 50)).boxed(), nemesis(numbered("break", 5)).boxed()]);
    let simulated = Simulation::new(3).run(both);
    for event in &simulated.events {
        assert_eq!(event.process == Process::nemesis(), *event.f == *"break");
        if *event.f == *"break" {
            assert_eq!(event.kind, EventKind::Info);
        }
    }
    assert_eq!((count(&simulated, "read"), count(&simulated, "break")), (50, 5));
}

#[test]
fn each_thread_gets_its_own_generator() {
    let own = each_thread(|thread| match thread {
        Thread::Client(number) => numbered(&format!("of-{number}"), 3),
        Thread::Nemesis(_) => numbered("of-nemesis", 2),
    });
    let simulated = Simulation::new(3).run(own);
    for event in simulated.invocations() {
        let expected =
            thread(event, 3).map_or("of-nemesis".to_owned(), |number| format!("of-{number}"));
        assert_eq!(*event.f, *expected);
    }
    assert_eq!(simulated.invocations().count(), 11);
}

#[test]
fn slow_operations_spread_over_all_threads() {
    let slow = forever("read").stagger(Duration::from_millis(10), Seed(1));
    let simulated = Simulation::new(5).latency_ns(1).run(clients(slow.limit(1000)));
    let mut per_thread = [0_u32; 5];
    for event in simulated.invocations() {
        per_thread[thread(event, 5).unwrap() as usize] += 1;
    }
    assert!(per_thread.iter().all(|count| count.abs_diff(200) < 50), "{per_thread:?}");
}

#[test]
fn info_increments_the_process_id_by_the_thread_count() {
    let mut number = 0;
    let simulated = Simulation::new(3)
        .reply(move |invocation| {
            number += 1;
            if number % 4 == 0 { Reply::info(1) } else { Reply::ok(&invocation.op, 1) }
        })
        .run(clients(forever("read").limit(1000)));
    let mut current: Vec<u64> = vec![0, 1, 2];
    let mut infos = 0;
    for event in &simulated.events {
        let Process::Client(process) = event.process else { panic!("{event:?}") };
        let thread = (process % 3) as usize;
        assert_eq!(process, current[thread], "{event:?}");
        if event.kind == EventKind::Info {
            current[thread] += 3;
            infos += 1;
        }
    }
    assert_eq!(infos, 250);
}

fn keys(count: i64) -> impl Iterator<Item = Value> + Send {
    (0..count).map(Value::Int)
}

/// Threads by key.
fn threads_by_key(simulated: &Simulated, client_count: u64) -> BTreeMap<i64, BTreeSet<u64>> {
    let threads = |events: Vec<&Event>| {
        events.into_iter().filter_map(|event| thread(event, client_count)).collect()
    };
    by_key(simulated.invocations())
        .into_iter()
        .map(|(key, events)| (key, threads(events)))
        .collect()
}

#[test]
fn every_key_is_worked_on_by_one_group_of_threads() {
    let generator = concurrent_keys(3, keys(12), |_| forever("read").limit(50).boxed());
    let simulated = Simulation::new(6).run(clients(generator));
    let threads = threads_by_key(&simulated, 6);
    assert_eq!(threads.len(), 12);
    for (key, members) in &threads {
        let group: BTreeSet<u64> =
            if members.contains(&0) { (0..3).collect() } else { (3..6).collect() };
        assert_eq!(*members, group, "key {key}");
    }
    for key in 0..12 {
        assert_eq!(simulated.invocations().filter(|event| key_of(event) == key).count(), 50);
    }
}

#[test]
fn groups_work_on_their_keys_at_the_same_time() {
    let generator = concurrent_keys(2, keys(3), |_| forever("read").limit(100).boxed());
    let simulated = Simulation::new(6).run(clients(generator));
    let first: Vec<i64> = simulated.invocations().take(6).map(key_of).collect();
    assert_eq!(first.iter().collect::<BTreeSet<_>>().len(), 3, "{first:?}");
}

#[test]
fn the_last_group_gets_the_remaining_threads() {
    let generator = concurrent_keys(2, keys(2), |_| forever("read").limit(200).boxed());
    let simulated = Simulation::new(5).run(clients(generator));
    let sizes: Vec<usize> = threads_by_key(&simulated, 5).values().map(BTreeSet::len).collect();
    assert_eq!(sizes, [2, 3]);
}

#[test]
fn fewer_threads_than_a_group_needs_are_one_group() {
    let generator = concurrent_keys(9, keys(2), |_| forever("read").limit(20).boxed());
    let simulated = Simulation::new(4).run(clients(generator));
    assert_eq!(simulated.invocations().count(), 40);
}

#[test]
fn a_group_takes_keys_in_order_and_skips_empty_ones() {
    let generator = concurrent_keys(usize::MAX, keys(4), |key| {
        numbered("read", if key.as_int() == Some(2) { 0 } else { 25 })
    });
    let simulated = Simulation::new(4).run(clients(generator));
    let order: Vec<i64> = simulated.invocations().map(key_of).collect();
    assert_eq!(order, [[0; 25], [1; 25], [3; 25]].concat());
}

#[test]
fn a_late_completion_of_the_previous_key_does_not_count_for_the_next() {
    // Key 0 is exhausted after two invocations. They succeed after the group has moved on to key 1,
    // and must not reach its generator.
    let generator = concurrent_keys(usize::MAX, keys(2), |key| match key.as_int() {
        Some(0) => forever("read").limit(2).boxed(),
        _ => forever("read").limit(3).inspect(|event| assert_eq!(key_of(event), 1)).boxed(),
    });
    let simulated = Simulation::new(3)
        .reply(|invocation| match invocation.op.key {
            Some(Value::Int(0)) => Reply::ok(&invocation.op, 10),
            // The first attempt on key 1 ends after key 0's successes have arrived.
            _ => Reply::fail(20),
        })
        .run(clients(generator));
    assert_eq!(simulated.invocations().filter(|event| key_of(event) == 1).count(), 3);
}
