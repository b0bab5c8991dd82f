//! Time and memory limits are enforced, and a check that hits one is unknown and says why.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use labrys_checker::initial::Initial;
use labrys_checker::linearizable::{Algorithm, Search};
use labrys_checker::models::{List, Map, Queue};
use labrys_checker::verdict::{
    CheckVerdict, CutShort, Evidence, ExplanationPart, UnknownKind, Validity,
};
use labrys_checker::{Budget, CheckConfig, Linearizable, Model};
use labrys_history::{Event, EventKind, History, Process, Value};
use labrys_synthetic::histories;

use crate::support::watched::{ModelCall, Watched};
use crate::support::{Call, Op, history_of, mini, proofs};

/// Returns a hard history: many concurrent compare-and-sets on repeated values, and meanwhile three
/// separate reads of a value that is written only twice.
fn hard() -> History {
    let writes = (0..130).map(|n| Op {
        key: 0,
        call: Call::Write(n + 1),
        invoked: 0,
        completed: Some(1_000),
    });
    let cas = (0..130).map(|n| Op {
        key: 0,
        call: Call::Cas(1 + n * 7 % 130, 1 + n * 11 % 130),
        invoked: 0,
        completed: Some(1_001),
    });
    let twice =
        (0..2).map(|_| Op { key: 0, call: Call::Write(-1), invoked: 0, completed: Some(999) });
    let read = |(n, value): (u64, _)| Op {
        key: 0,
        call: Call::Read(value),
        invoked: 2 * n,
        completed: Some(2 * n + 1),
    };
    let reads = (1..).zip([-1, 1, -1, 2, -1]).map(read);
    history_of(&writes.chain(cas).chain(twice).chain(reads).collect::<Vec<_>>()).0
}

fn linearizable_within(budget: Budget<'_>) -> CheckVerdict {
    let config =
        CheckConfig::linearizable("cas-register", Some(Value::Int(0))).unwrap().within(budget);
    let verdict = config.check(&hard()).unwrap();
    verdict.checks.into_iter().next().unwrap()
}

#[test]
fn the_time_limit_is_measured_by_the_injected_clock() {
    // The clock advances by a millisecond on each read.
    let readings = AtomicU64::new(0);
    let clock = || Duration::from_millis(readings.fetch_add(1, Ordering::Relaxed));
    let verdict =
        linearizable_within(Budget::unlimited().with_time_limit(&clock, Duration::from_millis(50)));
    assert_eq!(verdict.validity, Validity::Unknown(UnknownKind::Limit));
    let begin = "Key 0: the time limit of 50ms ran out after linearizing ";
    let end = " of 267 completed operations; up to 263 were concurrent and 0 crashed";
    assert!(
        verdict.reason.starts_with(begin) && verdict.reason.ends_with(end),
        "{}",
        verdict.reason
    );
    assert_eq!(readings.into_inner(), 51, "the clock is not read again once it reaches 50 ms");
}

#[test]
fn the_memory_limit_is_enforced() {
    let limit = 8 << 20;
    let verdict = linearizable_within(Budget::unlimited().with_memory_limit_bytes(limit));
    assert_eq!(verdict.validity, Validity::Unknown(UnknownKind::Limit));
    assert!(
        verdict.reason.starts_with("Key 0: the memory limit of 8 MiB was reached"),
        "{}",
        verdict.reason
    );
    let peak =
        verdict.partitions[0].statistics.get("peak-bytes").unwrap().as_u64().unwrap() as usize;
    assert!(peak <= limit + limit / 5, "{peak}");
    assert!(peak > limit / 4, "{peak}: the search gave up long before the limit");
}

/// Seven concurrent appends of 1 KiB to one key, followed by a read that shows none: 13,700 states,
/// 82 MiB.
#[test]
fn heap_memory_of_states_counts_towards_the_limit() {
    let pair = |value| Value::vector([Value::Int(0), value]);
    let text = |n: u64| pair(Value::string(n.to_string().repeat(1 << 10)));
    let history = concurrent(7, "append", text, ("get", pair(Value::Nil), Value::string("none")));
    let verdict_within = |budget| {
        let mut config = CheckConfig::linearizable("kv", None).unwrap().within(budget);
        config.context.algorithm = Algorithm::General;
        config.check(&history).unwrap().validity
    };
    assert_eq!(
        verdict_within(Budget::unlimited().with_memory_limit_bytes(8 << 20)),
        Validity::Unknown(UnknownKind::Limit)
    );
    assert_eq!(verdict_within(Budget::unlimited()), Validity::Invalid);
}

#[test]
fn a_cancelled_check_is_unknown() {
    let cancelled = AtomicBool::new(true);
    let verdict =
        linearizable_within(Budget { cancelled: Some(&cancelled), ..Budget::unlimited() });
    assert_eq!(verdict.validity, Validity::Unknown(UnknownKind::Limit));
    assert!(verdict.reason.contains("the check was cancelled"), "{}", verdict.reason);
}

#[test]
fn a_violation_that_another_initial_value_may_explain_is_unknown() {
    let history = mini::history("0 inv r; 0 ok 0; 0 inv w3; 0 ok; 0 inv w0; 0 ok");
    let validity_within = |limit_ms| {
        // The clock advances by a millisecond on each read.
        let readings = AtomicU64::new(0);
        let clock = || Duration::from_millis(readings.fetch_add(1, Ordering::Relaxed));
        let budget = Budget::unlimited().with_time_limit(&clock, Duration::from_millis(limit_ms));
        let mut config =
            CheckConfig::linearizable("register", Initial::Unknown).unwrap().within(budget);
        config.context.algorithm = Algorithm::General;
        config.check(&history).unwrap().validity
    };
    let found: Vec<Validity> = (0..1_000).map(validity_within).collect();
    assert!(!found.contains(&Validity::Invalid), "{found:?}");
    assert_eq!((found[0], found[999]), (Validity::Unknown(UnknownKind::Limit), Validity::Valid));
}

#[test]
fn an_invalid_partition_outweighs_an_undecided_one() {
    let hard_events = hard();
    let bad_read = Op { key: 1, call: Call::Read(9), invoked: 0, completed: Some(1) };
    let (bad, _) = history_of(&[bad_read]);
    let mut events: Vec<_> = [bad.events().to_vec(), hard_events.events().to_vec()].concat();
    for (index, event) in events.iter_mut().enumerate() {
        event.index = index as u64;
    }
    let budget = Budget::unlimited().with_memory_limit_bytes(1 << 20);
    let config =
        CheckConfig::linearizable("cas-register", Some(Value::Int(0))).unwrap().within(budget);
    let verdict = config.check(&History::from_validated(events)).unwrap();
    assert_eq!(verdict.validity, Validity::Invalid);
    let validities: Vec<_> = verdict.checks[0].partitions.iter().map(|p| p.validity).collect();
    // The other partition does not affect the verdict, whether its search hit the memory limit or
    // used up its turn (partitions take turns).
    assert_eq!(validities.last(), Some(&Validity::Invalid));
}

/// Returns the verdict under a work limit, and the work done. A step costs one, plus one per 128
/// bytes of state.
fn checked_within<M: Model + 'static>(
    model: M,
    history: &History,
    limit: u64,
    algorithm: Algorithm,
) -> (CheckVerdict, u64) {
    let work = Arc::new(AtomicU64::new(0));
    let clock = || Duration::from_micros(work.load(Ordering::Relaxed));
    let budget = Budget::unlimited().with_time_limit(&clock, Duration::from_micros(limit));
    let counted = work.clone();
    let watch = move |call: ModelCall| {
        if let ModelCall::State(bytes) = call {
            counted.fetch_add(1 + bytes as u64 / 128, Ordering::Relaxed);
        }
    };
    let checker = Linearizable::new(Watched { model, watch });
    let mut config = CheckConfig::default().with(checker).within(budget);
    config.context.algorithm = algorithm;
    let verdict = config.check(history).unwrap().checks.swap_remove(0);
    (verdict, work.load(Ordering::Relaxed))
}

/// Returns many concurrent operations of one kind, followed by an impossible one.
fn concurrent(
    number: u64,
    f: &str,
    value: impl Fn(u64) -> Value,
    last: (&str, Value, Value),
) -> History {
    let event = |index, process, kind, f: &str, value| {
        Event::new(index, index, Process::Client(process), kind, f, value)
    };
    let mut events: Vec<Event> =
        (0..number).map(|n| event(n, n, EventKind::Invoke, f, value(n))).collect();
    events.extend((0..number).map(|n| event(number + n, n, EventKind::Ok, f, value(n))));
    events.push(event(2 * number, 0, EventKind::Invoke, last.0, last.1));
    events.push(event(2 * number + 1, 0, EventKind::Ok, last.0, last.2));
    History::from_validated(events)
}

/// How far the work may exceed a limit: the work done between two budget checks, with states as
/// large as those in these histories.
const SLACK: u64 = 30_000;

fn assert_time_limit_holds<M: Model + 'static>(
    make: impl Fn() -> M,
    history: &History,
    name: &str,
) {
    for algorithm in
        [Algorithm::Auto, Algorithm::Only(Search::DepthFirst), Algorithm::Only(Search::JustInTime)]
    {
        for limit in [0, 20_000, 200_000, 500_000] {
            let (verdict, work) = checked_within(make(), history, limit, algorithm);
            assert!(work <= limit + limit / 10 + SLACK, "{name}, {algorithm:?}: {work} of {limit}");
            assert_eq!(
                verdict.validity,
                Validity::Unknown(UnknownKind::Limit),
                "{name}, {algorithm:?}, {limit}: {}",
                verdict.reason
            );
        }
    }
}

#[test]
#[ignore = "slow: needs large states"]
fn the_time_limit_holds_where_states_are_large_and_many() {
    let texts = |n: u64| Value::string(char::from(b'a' + n as u8 % 26).to_string().repeat(1 << 10));
    let pair = |value: Value| Value::vector([Value::Int(0), value]);
    let kv = concurrent(
        20,
        "append",
        |n| pair(texts(n)),
        ("get", pair(Value::Nil), pair(Value::string("none"))),
    );
    assert_time_limit_holds(|| Map::new(&Value::Nil), &kv, "kv");
    let number = |n: u64| Value::Int(n as i64 % 40);
    let list =
        concurrent(60, "append", number, ("read", Value::Nil, Value::vector([Value::Int(-1)])));
    assert_time_limit_holds(List::default, &list, "list");
    let queue = concurrent(60, "enqueue", number, ("dequeue", Value::Nil, Value::Int(-1)));
    assert_time_limit_holds(Queue::default, &queue, "queue");
}

/// The history appends long strings one after another, and ends with a wrong read. Explaining it
/// costs as much as the search.
#[test]
#[ignore = "slow: needs a long history"]
fn a_timeout_in_the_explanation_is_reported_and_keeps_the_verdict() {
    let pair = |value: Value| Value::vector([Value::Int(0), value]);
    let event =
        |index, kind, f: &str, value| Event::new(index, index, Process::Client(0), kind, f, value);
    let mut events = Vec::new();
    for n in 0..400 {
        let text = pair(Value::string("x".repeat(1 << 10)));
        events.push(event(2 * n, EventKind::Invoke, "append", text.clone()));
        events.push(event(2 * n + 1, EventKind::Ok, "append", text));
    }
    events.push(event(800, EventKind::Invoke, "get", pair(Value::Nil)));
    events.push(event(801, EventKind::Ok, "get", pair(Value::string("y"))));
    let history = History::from_validated(events);
    let model = || Map::new(&Value::Nil);
    let (all, whole) = checked_within(model(), &history, u64::MAX >> 1, Algorithm::Auto);
    assert_eq!(all.validity, Validity::Invalid);
    let mut cut_short = BTreeSet::new();
    // Each check hashes 400 strings of up to 400 KiB several times, which is slow in a debug build.
    let parts = histories(20).clamp(6, 20);
    for part in 1..parts {
        let limit = whole * part / parts;
        let (verdict, work) = checked_within(model(), &history, limit, Algorithm::Auto);
        assert!(work <= 2 * limit + limit / 10 + SLACK, "{work} of {limit}");
        let evidence = verdict.partitions[0].evidence.first();
        assert_eq!(evidence.is_some(), verdict.validity == Validity::Invalid, "{}", verdict.reason);
        if let Some(Evidence::NonLinearizable(evidence)) = evidence {
            assert_eq!((evidence.operation, evidence.prefix_end), (800, 801));
            let is_complete = evidence.minimal.as_ref().is_some_and(|minimal| minimal.is_minimal)
                && !evidence.state.is_empty();
            assert!(is_complete || !evidence.cut_short.is_empty(), "{limit}: {evidence:?}");
            cut_short.extend(evidence.cut_short.iter().map(|cut| format!("{:?}", cut.part)));
        }
    }
    assert!(cut_short.contains("LongestLinearization"), "{cut_short:?}");
}

/// Returns 3,000 consecutive updates by one client, with a read of 7 after a third of them, and the
/// index of that read's completion.
fn read_of_seven(f: &str, value: impl Fn(i64) -> i64) -> (History, u64) {
    let mut events = Vec::new();
    let mut call = |f: &str, argument: Value, result: Value| {
        for (kind, value) in [(EventKind::Invoke, argument), (EventKind::Ok, result)] {
            let index = events.len() as u64;
            events.push(Event::new(index, index, Process::Client(0), kind, f, value));
        }
    };
    for n in 1..=3_000 {
        call(f, Value::Int(value(n)), Value::Int(value(n)));
        if n == 1_000 {
            call("read", Value::Nil, Value::Int(7));
        }
    }
    (History::from_validated(events), 2_001)
}

#[test]
fn a_witness_names_the_culprit_however_little_time_there_is() {
    let (history, shortest) = read_of_seven("write", |n| n);
    for limit in [0, 1, 1_000] {
        // The clock advances on each read.
        let readings = AtomicU64::new(0);
        let clock = || Duration::from_millis(readings.fetch_add(1, Ordering::Relaxed));
        let budget = Budget::unlimited().with_time_limit(&clock, Duration::from_millis(limit));
        let config =
            CheckConfig::linearizable("register", Some(Value::Int(0))).unwrap().within(budget);
        let verdict = config.check(&history).unwrap();
        assert_eq!(proofs(&verdict)[0].1.prefix_end, shortest, "{limit}");
    }
}

/// The algorithm for counters has no witness, so it finds the shortest invalid prefix by bisection.
#[test]
fn an_interrupted_bisection_still_reports_a_non_linearizable_prefix() {
    let (history, shortest) = read_of_seven("add", |_| 1);
    let mut longer = 0;
    let mut exact = 0;
    for limit in 1..60 {
        // The clock advances on each read.
        let readings = AtomicU64::new(0);
        let clock = || Duration::from_millis(readings.fetch_add(1, Ordering::Relaxed));
        let budget = Budget::unlimited().with_time_limit(&clock, Duration::from_millis(limit));
        let config =
            CheckConfig::linearizable("counter", Some(Value::Int(0))).unwrap().within(budget);
        let verdict = config.check(&history).unwrap();
        let evidence = proofs(&verdict)[0].1;
        assert!(evidence.prefix_end >= shortest, "{limit}: {}", evidence.prefix_end);
        let is_shortest_prefix = |cut: &CutShort| cut.part == ExplanationPart::ShortestPrefix;
        if evidence.cut_short.iter().any(is_shortest_prefix) {
            longer += u64::from(evidence.prefix_end > shortest);
        } else {
            assert_eq!(evidence.prefix_end, shortest, "{limit}");
            exact += 1;
        }
        let is_done = evidence.cut_short.is_empty();
        // The explanation has as much time again as the check.
        let readings = readings.into_inner();
        assert!(readings <= 2 * limit + 10, "{limit}: {readings} clock reads");
        assert!(is_done || readings > limit, "{limit}: {evidence:?}");
    }
    assert!(longer > 3 && exact > 3, "{longer} longer, {exact} exact");
}
