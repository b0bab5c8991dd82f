//! Session guarantees: one history for each violation, and a brute-force comparison on small
//! histories.
//!
//! A history is a sequence of operations: `0wx1` means that process 0 writes 1 to x, `0rx1` reads
//! 1, `0rx` reads nil, and `0cx12` is a cas from 1 to 2. A trailing `?` makes the outcome unknown.

use std::collections::BTreeSet;
use std::time::Duration;

use labrys_checker::initial::Initial;
use labrys_checker::transactions::sessions::{Guarantee, Sessions};
use labrys_checker::verdict::{CheckVerdict, Evidence, UnknownKind, Validity};
use labrys_checker::{Budget, CheckConfig};
use labrys_history::{Event, EventKind, History, Process, Value};
use labrys_seed::{Rng, Seed};
use rand::RngExt as _;

use super::names;
use crate::support::histories;

/// An operation on a key.
#[derive(Clone, Debug)]
struct Op {
    process: u64,
    is_known: bool,
    key: Value,
    read: Option<Value>,
    written: Option<Value>,
}

fn parse(text: &str) -> Vec<Op> {
    let value = |text: &str| text.parse().map_or(Value::Nil, Value::Int);
    let operation = |word: &str| {
        let (word, is_known) = word.strip_suffix('?').map_or((word, true), |word| (word, false));
        let f = &word[1..2];
        let values = &word[3..];
        let (read, written) = match f {
            "r" => (Some(value(values)), None),
            "w" => (None, Some(value(values))),
            _ => (Some(value(&values[..1])), Some(value(&values[1..]))),
        };
        let process = word[..1].parse().expect("a process");
        Op { process, is_known, key: Value::keyword(&word[2..3]), read, written }
    };
    text.split_whitespace().map(operation).collect()
}

fn history_of(ops: &[Op]) -> History {
    let mut events = Vec::new();
    for op in ops {
        let (f, argument, result) = match (&op.read, &op.written) {
            (Some(expected), Some(new)) => {
                let pair = Value::vector([expected.clone(), new.clone()]);
                ("cas", pair.clone(), pair)
            }
            (Some(read), None) => ("read", Value::Nil, read.clone()),
            (None, written) => {
                let written = written.clone().unwrap_or_default();
                ("write", written.clone(), written)
            }
        };
        let end = if op.is_known { EventKind::Ok } else { EventKind::Info };
        for (kind, value) in [(EventKind::Invoke, argument), (end, result)] {
            let index = events.len() as u64;
            let mut event = Event::new(index, index, Process::Client(op.process), kind, f, value);
            event.key = Some(op.key.clone());
            events.push(event);
        }
    }
    History::new(events).expect("a valid history")
}

/// Returns the check of `guarantee` for registers that start as nil.
fn sessions(guarantee: Guarantee) -> Sessions {
    Sessions {
        model: labrys_checker::ModelId::CasRegister.declaration(),
        initial: Initial::Value(Value::Nil),
        guarantee,
    }
}

fn check_history(history: &History, sessions: Sessions) -> CheckVerdict {
    let verdict = CheckConfig::default().with(sessions).check(history);
    verdict.unwrap_or_else(|error| panic!("{error}")).checks.remove(0)
}

fn check_operations(ops: &[Op], guarantee: Guarantee) -> CheckVerdict {
    check_history(&history_of(ops), sessions(guarantee))
}

#[test]
fn reports_the_weakest_violated_and_strongest_satisfied_guarantees() {
    let set =
        |names: &str| names.split_whitespace().map(str::to_owned).collect::<BTreeSet<String>>();
    for (text, not, holds) in [
        // A read of a value that the process had overwritten.
        ("0wx1 0rx", "read-your-writes", "monotonic-writes writes-follow-reads"),
        ("0wx1 0wx2 0rx1", "read-your-writes", "monotonic-writes writes-follow-reads"),
        ("0wx1 0cx12 0rx1", "read-your-writes", "monotonic-writes writes-follow-reads"),
        // A non-monotonic read.
        ("1wx1 0rx1 0rx", "monotonic-reads", "read-your-writes"),
        ("1wx1 1wx2 0rx1 0rx2 0rx1", "monotonic-reads", "read-your-writes"),
        // A write is visible, but an earlier write of the same process is not.
        ("1wx1 1wy1 0ry1 0rx", "monotonic-writes", "read-your-writes writes-follow-reads"),
        // A write is visible, but a write that its process had read before is not.
        ("1wx1 2rx1 2wy1 0ry1 0rx", "writes-follow-reads", "pram"),
        // A read from the future, directly or through another process.
        ("0rx1 0wx1", "monotonic-reads read-your-writes", ""),
        ("0rx1 0wx1?", "monotonic-reads read-your-writes", ""),
        ("0rx2 0wx1 1cx12", "monotonic-reads read-your-writes", ""),
        ("0rx1 0wy1 1ry1 1wx1", "monotonic-reads read-your-writes", ""),
        // A cas of unknown outcome may take effect late, but not early.
        ("0cx12? 0wx1 1rx2", "", "sequential"),
        ("0wx1 0wx2 0cx13? 1rx3", "read-your-writes", "monotonic-writes writes-follow-reads"),
        // Each of the four session guarantees holds by itself, but their combination does not.
        ("1wx2 0wx1 0rx2 0rx1", "pram", "monotonic-writes read-your-writes writes-follow-reads"),
        ("0wx1 2rx1 2wx2 2rx1", "causal", "pram writes-follow-reads"),
        // Processes see the writes in different orders.
        ("1wx1 2wx2 3rx1 3rx2 4rx2 4rx1", "causal-convergence", "causal"),
        // Under last-writer-wins, a write can be ordered before one that its process had seen.
        ("1wz1 1wx1 1wy1 2wx2 2rz 2ry1 2rx2", "sequential", "causal-convergence"),
        // Each of two processes misses the other's write.
        ("0wx1 0ry 1wy2 1rx", "sequential", "causal-convergence"),
        ("0wx1 1rx 1rx1 0rx1", "", "sequential"),
        // A write of unknown outcome counts only if it was read.
        ("0wx1? 0rx 1wx2 1rx2", "", "sequential"),
        ("0wx1? 1rx1 1rx", "monotonic-reads", "read-your-writes"),
    ] {
        let verdict = check_operations(&parse(text), Guarantee::Sequential);
        assert_eq!(names(&verdict, "not"), set(not), "{text}: {verdict:#?}");
        assert_eq!(names(&verdict, "holds"), set(holds), "{text}: {verdict:#?}");
        let validity = if not.is_empty() { Validity::Valid } else { Validity::Invalid };
        assert_eq!(verdict.validity, validity, "{text}");
    }
}

#[test]
fn a_guarantee_is_checked_by_its_own_violations() {
    let ops = parse("1wx1 1wy1 0ry1 0rx");
    assert_eq!(check_operations(&ops, Guarantee::ReadYourWrites).validity, Validity::Valid);
    assert_eq!(check_operations(&ops, Guarantee::Pram).validity, Validity::Invalid);
    assert_eq!(
        check_operations(&parse("0wx1 1rx"), Guarantee::Causal).validity,
        Validity::Unknown(UnknownKind::NothingTested),
        "no read observed a write"
    );
}

#[test]
fn a_violation_is_explained_operation_by_operation() {
    let what = |text: &str| {
        let verdict = check_operations(&parse(text), Guarantee::Causal);
        let [Evidence::Anomaly(anomaly)] = &verdict.evidence[..] else { panic!("{verdict:#?}") };
        assert!(verdict.reason.contains(&anomaly.what), "{verdict:#?}");
        assert_eq!(anomaly.culprit, Some(anomaly.transactions[0].operation));
        (anomaly.name.to_string(), anomaly.sentences().collect::<Vec<_>>().join("; "))
    };
    let (name, stale) = what("0wx1 0wx2 0rx1");
    assert_eq!(name, "stale-read");
    assert_eq!(
        stale,
        "T1 read 1 from key :x, which #0 wrote before T2 wrote 2, so T1 comes before T2; \
         process 0 executed T2 before T1, so T2 comes before T1"
    );
    let (_, missed) = what("1wx1 2rx1 2wy1 0ry1 0rx");
    assert_eq!(
        missed,
        "T1 did not see 1, which T2 wrote to key :x, so T1 comes before T2; \
         T3 read 1 from key :x, which T2 wrote, so T2 comes before T3; \
         process 2 executed T3 before T4, so T3 comes before T4; \
         T5 read 1 from key :y, which T4 wrote, so T4 comes before T5; \
         process 0 executed T5 before T1, so T5 comes before T1"
    );
}

#[test]
fn of_reads_that_contradict_each_other_the_outdated_one_is_the_culprit() {
    for (text, culprit) in [
        ("0wx1 1wx2 2rx1 2rx2 2rx1", 8),
        ("0wx1 1wx2 2rx2 2rx1 2rx2", 6),
        ("0wx1 1wx2 2rx2 2rx1 2rx2 2rx1", 6),
        ("0wx1 1wx2 1rx1 1rx2", 4),
        ("0wx1 1wx2 0rx2 0rx1", 6),
        // The first write may have taken effect last, so no value is known to be outdated.
        ("0wx1? 1wx2 2rx2 2rx1 2rx2", 8),
    ] {
        let verdict = check_operations(&parse(text), Guarantee::Sequential);
        let [Evidence::Anomaly(anomaly)] = &verdict.evidence[..] else { panic!("{verdict:#?}") };
        assert_eq!(anomaly.culprit, Some(culprit), "{text}: {verdict:#?}");
        let headline = format!("Stale read: #{culprit} read");
        assert!(verdict.reason.starts_with(&headline), "{text}: {}", verdict.reason);
    }
}

#[test]
fn a_value_that_no_operation_wrote_violates_everything() {
    // A cas observes the value that it replaces.
    for text in ["0wx1 1rx7", "0cx78? 1rx8"] {
        let verdict = check_operations(&parse(text), Guarantee::ReadYourWrites);
        assert_eq!(verdict.validity, Validity::Invalid, "{text}");
        assert!(
            verdict.reason.contains("returned a value that no operation had written"),
            "{verdict:#?}"
        );
    }
}

#[test]
fn a_failed_cas_is_a_read_if_it_reports_the_value_found() {
    let validity = |found: Value| {
        let mut events = history_of(&parse("0wx1 0wx2 1rx2")).events().to_vec();
        let argument = Value::vector([Value::Int(2), Value::Int(3)]);
        for (kind, value, error) in [
            (EventKind::Invoke, argument, None),
            (EventKind::Fail, found, Some("precondition-failed".into())),
        ] {
            let index = events.len() as u64;
            let event =
                Event::new(index, index, Process::Client(0), kind, "cas", value).with_error(error);
            events.push(Event { key: Some(Value::keyword("x")), ..event });
        }
        let history = History::new(events).expect("a valid history");
        check_history(&history, sessions(Guarantee::Causal)).validity
    };
    assert_eq!(validity(Value::Int(1)), Validity::Invalid, "process 0 had written 2");
    let argument = Value::vector([Value::Int(2), Value::Int(3)]);
    for silent in [argument, Value::Nil, Value::Bool(false)] {
        assert_eq!(validity(silent), Validity::Valid);
    }
}

#[test]
fn an_inferred_initial_value_is_unique_per_key() {
    let validity = |text: &str| {
        let sessions = Sessions { initial: Initial::Unknown, ..sessions(Guarantee::Causal) };
        check_history(&history_of(&parse(text)), sessions).validity
    };
    assert_eq!(validity("0rx7 1rx7 0wx1 1rx1"), Validity::Valid);
    assert_eq!(validity("0rx7 1rx8 0wx1 1rx1"), Validity::Invalid);
    assert_eq!(validity("0rx7 0wx1 0rx 1rx1"), Validity::Invalid);
}

#[test]
fn the_value_of_a_failed_write_is_initial_only_if_the_user_allows_it() {
    let mut events = history_of(&parse("0wx5 1rx5 0wy1 1ry1")).events().to_vec();
    events[1].kind = EventKind::Fail;
    let history = History::new(events).expect("a valid history");
    for (initial, validity) in [
        (Initial::Unknown, Validity::Valid),
        (Initial::Value(Value::Nil), Validity::Invalid),
        (Initial::Value(Value::Int(5)), Validity::Valid),
    ] {
        let verdict = check_history(&history, Sessions { initial, ..sessions(Guarantee::Causal) });
        assert_eq!(verdict.validity, validity, "{verdict:#?}");
    }
    let not_said =
        labrys_checker::CheckSpec { consistency: Some("causal".to_owned()), ..Default::default() };
    let verdict =
        labrys_import::check(&history, &not_said, &Default::default()).expect("registers");
    assert_eq!(verdict.validity, Validity::Invalid, "{verdict:#?}");
}

#[test]
fn the_initial_value_of_a_register_can_be_a_map() {
    let map = Value::map(vec![(Value::keyword("a"), Value::Int(1))]);
    let mut ops = parse("0rx 0wy1 1ry1");
    ops[0].read = Some(map.clone());
    let sessions = Sessions { initial: Initial::Value(map), ..sessions(Guarantee::Causal) };
    assert_eq!(check_history(&history_of(&ops), sessions).validity, Validity::Valid);
}

#[test]
fn a_value_that_is_written_twice_is_refused() {
    let config = CheckConfig::default().with(sessions(Guarantee::Causal));
    let error = config.check(&history_of(&parse("0wx1 1wx1"))).unwrap_err();
    assert!(error.to_string().contains("each value written only once"), "{error}");
}

#[test]
fn the_verdict_is_unknown_if_the_time_limit_is_reached() {
    let clock = || Duration::from_secs(1);
    let budget = Budget::unlimited().with_time_limit(&clock, Duration::from_secs(1));
    let config = CheckConfig::default().with(sessions(Guarantee::Sequential)).within(budget);
    let verdict = config.check(&history_of(&parse("0wx1 1rx1"))).unwrap();
    assert_eq!(verdict.validity, Validity::Unknown(UnknownKind::Limit));
    assert!(verdict.checks[0].reason.contains("time limit"), "{verdict:#?}");
}

/// Sets of operations, as bits.
type Set = u32;

/// Evaluates the definitions by trying all orders of the writes.
struct Oracle<'o> {
    ops: &'o [Op],
    /// The writer of each operation's read.
    source: Vec<Option<usize>>,
    /// For each operation, the writes visible to its read, and those that precede its write.
    seen: Vec<Set>,
    before: Vec<Set>,
}

impl Oracle<'_> {
    fn new(ops: &[Op], guarantee: Guarantee) -> Oracle<'_> {
        let writer = |op: &Op| {
            let read = op.read.as_ref()?;
            ops.iter().position(|other| other.key == op.key && other.written.as_ref() == Some(read))
        };
        let source = ops.iter().map(writer).collect();
        let mut oracle =
            Oracle { ops, source, seen: vec![0; ops.len()], before: vec![0; ops.len()] };
        while oracle.grow(guarantee) {}
        oracle
    }

    /// Applies the rules once. Returns whether anything changed.
    fn grow(&mut self, guarantee: Guarantee) -> bool {
        let implies = |other| guarantee.implies(other);
        let writes_in_order =
            implies(Guarantee::MonotonicWrites) || guarantee == Guarantee::ReadYourWrites;
        let earlier_sets = (self.seen.clone(), self.before.clone());
        for later in 0..self.ops.len() {
            if let Some(source) = self.source[later] {
                let shown = 1 << source | self.before[source];
                self.seen[later] |= shown;
                if implies(Guarantee::WritesFollowReads) {
                    self.before[later] |= shown;
                }
            }
            for earlier in 0..later {
                let first = &self.ops[earlier];
                let second = &self.ops[later];
                if first.process != second.process || !first.is_known {
                    continue;
                }
                let read = if first.read.is_some() { self.seen[earlier] } else { 0 };
                let written =
                    if first.written.is_some() { 1 << earlier | self.before[earlier] } else { 0 };
                let kept = |is_kept: bool, set: Set| if is_kept { set } else { 0 };
                self.seen[later] |= kept(implies(Guarantee::MonotonicReads), read)
                    | kept(implies(Guarantee::ReadYourWrites), written);
                self.before[later] |= kept(implies(Guarantee::WritesFollowReads), read)
                    | kept(writes_in_order, written);
            }
        }
        earlier_sets != (self.seen.clone(), self.before.clone())
    }

    /// Returns whether some order of the writes explains the reads of the selected processes.
    fn is_explained(&self, order: &mut Vec<usize>, is_reader: &dyn Fn(u64) -> bool) -> bool {
        let placed: Set = order.iter().fold(0, |set, write| set | 1 << write);
        let writes = (0..self.ops.len()).filter(|op| self.ops[*op].written.is_some());
        let left: Vec<usize> = writes.filter(|write| placed >> write & 1 == 0).collect();
        if left.is_empty() {
            return (0..self.ops.len())
                .all(|op| !is_reader(self.ops[op].process) || self.is_right(order, op));
        }
        left.iter().any(|&next| {
            let replaced = self.source[next].map_or(0, |source| 1 << source);
            if (self.before[next] | replaced) & !placed != 0 {
                return false;
            }
            order.push(next);
            let is_explained = self.is_explained(order, is_reader);
            order.pop();
            is_explained
        })
    }

    /// Returns whether an operation read the last visible write.
    fn is_right(&self, order: &[usize], op: usize) -> bool {
        let is_seen = |write: &&usize| {
            self.seen[op] >> **write & 1 == 1 && self.ops[**write].key == self.ops[op].key
        };
        self.ops[op].read.is_none() || order.iter().rev().find(is_seen).copied() == self.source[op]
    }

    /// Returns whether the operations can be issued so that every read comes after the write that
    /// it returns.
    fn is_acyclic(&self) -> bool {
        let ops = self.ops;
        let mut issued: Set = 0;
        for op in (0..ops.len()).cycle().take(ops.len() * ops.len()) {
            let earlier = (0..op)
                .filter(|other| ops[*other].is_known && ops[*other].process == ops[op].process);
            if earlier.chain(self.source[op]).all(|other| issued >> other & 1 == 1) {
                issued |= 1 << op;
            }
        }
        issued.count_ones() as usize == ops.len()
    }

    fn holds(&self, guarantee: Guarantee) -> bool {
        match guarantee {
            _ if !self.is_acyclic() => false,
            Guarantee::Sequential => is_sequential(self.ops, &self.source, 0, &mut Vec::new()),
            Guarantee::CausalConvergence => self.is_explained(&mut Vec::new(), &|_| true),
            _ => self
                .ops
                .iter()
                .all(|op| self.is_explained(&mut Vec::new(), &|process| process == op.process)),
        }
    }
}

/// Returns whether the operations that are not `placed` can follow the writes in `order`.
fn is_sequential(
    ops: &[Op],
    source: &[Option<usize>],
    placed: Set,
    order: &mut Vec<usize>,
) -> bool {
    let is_placed = |op: usize| placed >> op & 1 == 1;
    if (0..ops.len()).all(is_placed) {
        return true;
    }
    (0..ops.len()).filter(|op| !is_placed(*op)).any(|next| {
        let waits = (0..next)
            .any(|op| !is_placed(op) && ops[op].is_known && ops[op].process == ops[next].process);
        let held = order.iter().rev().find(|write| ops[**write].key == ops[next].key).copied();
        if waits || (ops[next].read.is_some() && held != source[next]) {
            return false;
        }
        let length = order.len();
        if ops[next].written.is_some() {
            order.push(next);
        }
        let is_sequential = is_sequential(ops, source, placed | 1 << next, order);
        order.truncate(length);
        is_sequential
    })
}

/// Returns a few operations with arbitrary reads.
fn random(rng: &mut Rng) -> Vec<Op> {
    let number = rng.random_range(2..8);
    let keys = rng.random_range(1..3);
    let mut ops: Vec<Op> = (0..number)
        .map(|op| {
            let kind = rng.random_range(0..5);
            Op {
                process: rng.random_range(0..3),
                is_known: true,
                key: Value::Int(rng.random_range(0..keys)),
                read: (kind != 0 && kind != 1).then_some(Value::Nil),
                written: (kind < 3).then_some(Value::Int(op)),
            }
        })
        .collect();
    for op in 0..ops.len() {
        let is_source = |other: &usize| {
            *other != op && ops[*other].key == ops[op].key && ops[*other].written.is_some()
        };
        let sources: Vec<usize> = (0..ops.len()).filter(is_source).collect();
        if ops[op].read.is_some() && !sources.is_empty() && rng.random_bool(0.8) {
            let earlier = sources.iter().filter(|other| **other < op).count();
            let limit = if earlier > 0 && rng.random_bool(0.9) { earlier } else { sources.len() };
            ops[op].read = ops[sources[rng.random_range(0..limit)]].written.clone();
        }
    }
    // A write, or a cas that is last in its process, may have an unknown outcome if a read shows
    // that it took effect.
    for op in 0..ops.len() {
        let shows = |other: &Op| {
            other.key == ops[op].key && other.read == ops[op].written && other.written.is_none()
        };
        let is_last = ops[op + 1..].iter().all(|other| other.process != ops[op].process);
        let may_be_unknown = ops[op].read.is_none() || is_last;
        if may_be_unknown && ops.iter().any(shows) && rng.random_bool(0.3) {
            ops[op].is_known = false;
        }
    }
    ops
}

#[test]
fn each_guarantee_holds_if_and_only_if_some_order_of_the_writes_explains_the_reads() {
    let mut violated = [0_u64; Guarantee::ALL.len()];
    let number_of_histories = histories(5_000);
    for number in 0..number_of_histories {
        let ops = random(&mut Seed(0x5e55).fork_index(number).rng());
        let verdict = check_operations(&ops, Guarantee::Sequential);
        let not: Vec<Guarantee> =
            names(&verdict, "not").iter().filter_map(|name| Guarantee::named(name)).collect();
        for (position, guarantee) in Guarantee::ALL.into_iter().enumerate() {
            let expected = Oracle::new(&ops, guarantee).holds(guarantee);
            let found = !not.iter().any(|weaker| guarantee.implies(*weaker));
            assert_eq!(found, expected, "history {number}, {guarantee}: {ops:#?} {verdict:#?}");
            violated[position] += u64::from(!expected);
        }
    }
    // Both outcomes must be common.
    let is_tried =
        |count: &u64| (number_of_histories / 50..number_of_histories * 49 / 50).contains(count);
    assert!(violated.iter().all(is_tried), "{violated:?}");
}
