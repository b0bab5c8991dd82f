//! Tests the workloads for weak guarantees, such as eventual consistency, against simulated systems
//! that keep or break those guarantees.

use std::collections::{BTreeMap, VecDeque};

use labrys_checker::verdict::UnknownKind;
use labrys_checker::verdict::Validity::{self, Invalid, Unknown, Valid};
use labrys_workloads::Outcome;
use labrys_workloads::clients::in_memory::{Breakage, InMemory};
use labrys_workloads::testing::Reply;

use super::*;

const NODES: usize = 3;

/// Runs a workload for about 400 operations, and returns the worst check's validity and reason.
/// `system` performs each operation, given the index of the node that receives it.
fn run(
    options: &str,
    mut system: impl FnMut(usize, &Op) -> Outcome + 'static,
) -> (Validity, String) {
    let options =
        format!("{options}\ntime-limit = '400ms'\nnodes = {NODES}\nconcurrency = 7\nkey-count = 2");
    let verdict = simulated::run(&options, move |at, op| Reply {
        latency_ns: 1_000_000,
        outcome: system(at.thread % NODES, op),
    });
    let mut checks = verdict.checks.into_iter();
    let worst = checks.find(|check| check.validity.agrees_with(verdict.validity)).unwrap();
    (worst.validity, worst.reason)
}

#[track_caller]
fn assert_verdict((validity, reason): (Validity, String), expected: Validity, expected_text: &str) {
    assert!(validity == expected && reason.contains(expected_text), "{validity:?}: {reason}");
}

/// Replicas that apply each other's updates 500 operations late. The last replica never receives an
/// update if `is_lost` holds for the number of its operation.
fn lagging_replicas(is_lost: fn(u64) -> bool) -> impl FnMut(usize, &Op) -> Outcome {
    let replicas = [(); NODES].map(|()| InMemory::new(Breakage::None));
    let mut in_transit = VecDeque::<(u64, usize, Op)>::new();
    let mut now = 0;
    move |node, op| {
        now += 1;
        while let Some((_, to, update)) = in_transit.front().filter(|(sent, ..)| sent + 500 < now) {
            replicas[*to].perform(update);
            in_transit.pop_front();
        }
        let others = (0..NODES)
            .filter(|to| *to != node && &*op.f != "read" && !(*to == NODES - 1 && is_lost(now)));
        in_transit.extend(others.map(|to| (now, to, op.clone())));
        replicas[node].perform(op)
    }
}

#[test]
fn replicas_may_lag_but_each_must_converge() {
    for (workload, model, anomaly) in
        [("set", "set-full", "diverging-reads"), ("counter", "eventual-counter", "lost")]
    {
        let strict = format!("workload = '{workload}'");
        let weak = format!("{strict}\nmodel = '{model}'");
        assert_verdict(run(&strict, lagging_replicas(|_| false)), Invalid, "");
        assert_verdict(run(&weak, lagging_replicas(|_| false)), Valid, "");
        assert_verdict(run(&weak, lagging_replicas(|now| now % 20 == 0)), Invalid, anomaly);
        let mut replicas = lagging_replicas(|_| false);
        let one_is_down_at_the_end = move |node, op: &Op| {
            if node == 1 && !op.fields.is_empty() {
                Reply::fail(0).outcome
            } else {
                replicas(node, op)
            }
        };
        assert_verdict(
            run(&weak, one_is_down_at_the_end),
            Unknown(UnknownKind::Incomplete),
            "convergence was not observed",
        );
    }
}

/// A queue that stores each element `copies(element)` times.
fn queue(copies: fn(i64) -> usize) -> impl FnMut(usize, &Op) -> Outcome {
    let mut queues: BTreeMap<Option<Value>, VecDeque<Value>> = BTreeMap::new();
    move |_, op| {
        let queue = queues.entry(op.key.clone()).or_default();
        let Some(element) = op.value.as_int() else {
            return Outcome::Ok(queue.pop_front().unwrap_or_default());
        };
        queue.extend(vec![op.value.clone(); copies(element)]);
        Outcome::Ok(op.value.clone())
    }
}

#[test]
fn an_at_least_once_queue_may_redeliver_but_not_lose() {
    let weak = "workload = 'queue'\nmodel = 'total-queue'";
    let redelivers = |element| 1 + usize::from(element % 10 == 0);
    assert_verdict(run("workload = 'queue'", queue(redelivers)), Invalid, "");
    assert_verdict(run(weak, queue(redelivers)), Valid, "");
    assert_verdict(run(weak, queue(|element| usize::from(element != 30))), Invalid, "2 × lost");
    // Key 0 is dequeued from only at the end.
    let mut healthy = queue(|_| 1);
    let cannot_be_drained = move |node, op: &Op| match (&op.key, op.value.is_nil()) {
        (Some(Value::Int(0)), true) => Reply::fail(0).outcome,
        _ => healthy(node, op),
    };
    assert_verdict(run(weak, cannot_be_drained), Unknown(UnknownKind::Incomplete), "not drained");
}

#[test]
fn a_log_may_be_fetched_in_parts_but_must_keep_its_records() {
    let log = |is_kept: fn(i64) -> bool| {
        let map = InMemory::new(Breakage::None);
        move |_, op: &Op| match map.perform(op) {
            Outcome::Ok(records) if &*op.f == "fetch" => {
                let is_kept =
                    |record: &&Value| is_kept(record.as_sequence().unwrap()[0].as_int().unwrap());
                Outcome::Ok(Value::vector(
                    records
                        .as_sequence()
                        .unwrap()
                        .iter()
                        .filter(is_kept)
                        .take(3)
                        .cloned()
                        .collect::<Vec<_>>(),
                ))
            }
            outcome => outcome,
        }
    };
    assert_verdict(run("workload = 'kafka'", log(|_| true)), Valid, "");
    // Two logs in the main phase, and two in the final phase.
    let (validity, reason) = run("workload = 'kafka'", log(|offset| offset != 0));
    assert!(
        validity == Invalid && reason.contains("4 × lost") && reason.contains("skipped"),
        "{reason}"
    );
    assert_verdict(
        run("workload = 'kafka'", log(|offset| offset < 20)),
        Unknown(UnknownKind::Incomplete),
        "may be lost",
    );
}

#[test]
fn conditional_writes_need_etags_and_must_compare_them() {
    let workload = "workload = 'conditional-write'";
    let map = InMemory::new(Breakage::SetsWithoutComparing);
    assert_verdict(run(workload, move |_, op| map.perform(op)), Invalid, "");
    let map = InMemory::new(Breakage::None);
    assert_verdict(
        run(workload, move |_, op| map.perform(op).without_fields()),
        Unknown(UnknownKind::NothingTested),
        "`put` never succeeded",
    );
}

#[test]
fn every_probe_is_answered_each_time() {
    let map = InMemory::new(Breakage::None);
    for (entry, key) in labrys_workloads::WORKLOADS.iter().zip(0..) {
        let probe = (entry.probe)(Value::Int(key));
        assert!(
            map.perform(&probe).is_answer() && map.perform(&probe).is_answer(),
            "{}",
            entry.name
        );
    }
}
