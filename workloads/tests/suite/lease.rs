//! The `lease` workload.

use std::collections::BTreeMap;

use labrys_history::{Event, EventKind, Value};
use labrys_seed::Seed;
use labrys_workloads::clients::in_memory::{Breakage, InMemory};
use labrys_workloads::testing::{Reply, Simulated, Simulation};
use labrys_workloads::{Outcome, WorkloadOptions};

use crate::support::{MILLISECOND_NS, build, by_key, count, reply};

fn options() -> WorkloadOptions {
    WorkloadOptions {
        concurrency: 12,
        key_count: 4,
        ops_per_key: 2_000,
        time_limit_ms: 300_000,
        seed: Seed(5),
        ..WorkloadOptions::default()
    }
}

/// Runs against a map whose leases never expire.
fn run(options: &WorkloadOptions) -> Simulated {
    let map = InMemory::new(Breakage::None);
    Simulation::new(options.concurrency)
        .seed(options.seed)
        .reply(move |invocation| reply(&map, &invocation.op))
        .run(build("lease", options).generator)
}

fn invoked<'e>(events: &[&'e Event], f: &str) -> Vec<&'e Event> {
    events
        .iter()
        .copied()
        .filter(|event| event.kind == EventKind::Invoke && *event.f == *f)
        .collect()
}

#[test]
fn a_key_gets_one_lease_and_one_put_and_is_renewed_three_times_per_ttl() {
    let simulated = run(&options());
    let keys = by_key(&simulated.events);
    assert!(keys.len() > 20, "{} keys in five minutes", keys.len());
    let mut renewals = 0;
    for (key, events) in &keys {
        let grants = invoked(events, "grant");
        let puts = invoked(events, "put");
        assert_eq!((grants.len(), puts.len()), (1, 1), "key {key}");
        let ttl_ms = grants[0].value.as_int().expect("a time to live").cast_unsigned();
        assert!((1_000..=3_000).contains(&ttl_ms));
        let times: Vec<u64> = puts
            .into_iter()
            .chain(invoked(events, "keep-alive"))
            .map(|event| event.time_ns)
            .collect();
        for pair in times.windows(2) {
            let gap_ns = pair[1] - pair[0];
            assert!(gap_ns >= ttl_ms * MILLISECOND_NS / 3, "key {key}: {gap_ns} ns");
            assert!(gap_ns < ttl_ms * MILLISECOND_NS / 2, "key {key}: {gap_ns} ns");
        }
        renewals = renewals.max(times.len());
    }
    assert!(renewals > 15, "no lease was renewed often: {renewals}");
}

#[test]
fn ttls_scale_with_the_failover_time() {
    for (failover_ms, expected) in [(0, 100..=300), (150, 450..=1_350), (u64::MAX, 1_000..=3_000)] {
        let simulated = run(&WorkloadOptions { failover_ms, time_limit_ms: 60_000, ..options() });
        let grants = simulated.invocations().filter(|event| *event.f == *"grant");
        let ttls_ms: Vec<i64> = grants.filter_map(|event| event.value.as_int()).collect();
        assert!(ttls_ms.len() > 4 && ttls_ms.iter().all(|ms| expected.contains(ms)), "{ttls_ms:?}");
    }
}

#[test]
fn leases_are_revoked_or_left_to_expire_and_then_read() {
    let simulated = run(&options());
    let keys = by_key(&simulated.events);
    let mut revoked = 0;
    let mut left_alone = 0;
    // The last keys are cut off by the time limit.
    for (key, events) in keys.iter().take(keys.len() - 4) {
        let last = events.iter().rposition(|event| *event.f != *"read").expect("a grant");
        let reads: Vec<bool> = events[last..]
            .iter()
            .filter(|event| *event.f == *"read" && event.kind == EventKind::Ok)
            .map(|event| event.value.is_nil())
            .collect();
        if invoked(events, "revoke").is_empty() {
            left_alone += 1;
            // Leases never expire in this map, so the key must be read for long enough that the
            // checker could prove the missing expiry.
            let watched_ns = events.last().expect("events").time_ns - events[last].time_ns;
            assert!(watched_ns >= 15_000 * MILLISECOND_NS, "key {key}: {watched_ns} ns");
            assert!(reads.iter().all(|is_nil| !is_nil), "key {key}");
        } else {
            revoked += 1;
            assert!(reads.iter().filter(|is_nil| **is_nil).count() >= 4, "key {key}: {reads:?}");
        }
    }
    assert!(revoked > 3 && left_alone > 3, "{revoked} revoked, {left_alone} left alone");
}

#[test]
fn failed_operations_are_retried_unless_the_lease_has_ended() {
    let map = InMemory::new(Breakage::None);
    let mut attempts: BTreeMap<(String, Option<Value>), u64> = BTreeMap::new();
    let simulated = Simulation::new(3)
        .reply(move |invocation| {
            let op = &invocation.op;
            let attempt = attempts.entry((op.f.to_string(), op.key.clone())).or_default();
            *attempt += 1;
            match (&*op.f, *attempt) {
                ("read", _) => reply(&map, op),
                (_, 1) => Reply::fail(MILLISECOND_NS),
                (_, 2) => Reply::info(MILLISECOND_NS),
                ("keep-alive", 6) => {
                    let error = Value::keyword("lease-unknown");
                    Reply { latency_ns: MILLISECOND_NS, outcome: Outcome::Fail { error } }
                }
                _ => reply(&map, op),
            }
        })
        .run(
            build("lease", &WorkloadOptions { concurrency: 3, key_count: 1, ..options() })
                .generator,
        );
    let keys = by_key(&simulated.events);
    let mut ended = 0;
    for (key, events) in keys.iter().take(keys.len() - 1) {
        assert_eq!(invoked(events, "grant").len(), 3, "key {key}");
        let puts = invoked(events, "put");
        assert_eq!(puts.len(), 3, "key {key}");
        assert!(
            puts.windows(2).all(|pair| pair[0].value != pair[1].value),
            "values must be unique"
        );
        let renewals = invoked(events, "keep-alive").len();
        assert!(renewals <= 6, "key {key}: an ended lease was renewed");
        if renewals == 6 {
            ended += 1;
            assert!(invoked(events, "revoke").is_empty(), "key {key}");
        }
    }
    assert!(ended > 0);
}

#[test]
fn one_thread_stays_free_for_the_holder_when_reads_hang() {
    let map = InMemory::new(Breakage::None);
    let simulated = Simulation::new(2)
        .reply(move |invocation| {
            let reply = reply(&map, &invocation.op);
            let latency_ns =
                if *invocation.op.f == *"read" { 900 * MILLISECOND_NS } else { MILLISECOND_NS };
            Reply { latency_ns, ..reply }
        })
        .run(
            build("lease", &WorkloadOptions { concurrency: 2, key_count: 1, ..options() })
                .generator,
        );
    assert!(count(&simulated, "keep-alive") > 30);
    for events in by_key(&simulated.events).values() {
        let ttl_ms =
            invoked(events, "grant")[0].value.as_int().expect("a time to live").cast_unsigned();
        for pair in invoked(events, "keep-alive").windows(2) {
            let gap_ns = pair[1].time_ns - pair[0].time_ns;
            assert!(gap_ns < ttl_ms * MILLISECOND_NS / 3 + 2 * MILLISECOND_NS, "{gap_ns} ns");
        }
    }
}

#[test]
fn a_single_thread_both_renews_and_reads() {
    let simulated = run(&WorkloadOptions { concurrency: 1, key_count: 1, ..options() });
    assert!(count(&simulated, "keep-alive") > 10 && count(&simulated, "read") > 100);
}

#[test]
fn the_history_of_a_seed_never_changes_between_versions() {
    let simulated =
        run(&WorkloadOptions { time_limit_ms: 1_000, concurrency: 2, key_count: 1, ..options() });
    let lines: Vec<String> = simulated
        .invocations()
        .take(6)
        .map(|event| format!("{} {} {}", event.process, event.f, event.value))
        .collect();
    // Golden values: changing them changes the meaning of every seed that users have committed.
    assert_eq!(lines, RECORDED);
}

const RECORDED: [&str; 6] =
    ["0 grant 2667", "0 put [1 1]", "0 read nil", "1 read nil", "1 read nil", "1 read nil"];
