//! The library as its users see it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use labrys_linearizability::formats::{Completion, Record, read_history};
use labrys_linearizability::{Checker, Hints, Model, Operation, Validity, check, write_timeline};

#[derive(Debug, PartialEq, Eq, Hash)]
enum Op {
    Write(&'static str, u32),
    Read(&'static str, u32),
}
use Op::{Read, Write};

/// One register for each key. The key "" has no partition.
struct Registers;

impl Model for Registers {
    type State = u32;
    type Op = Op;

    fn init(&self) -> u32 {
        0
    }

    fn step(&self, &state: &u32, op: &Op) -> Option<u32> {
        match *op {
            Write(_, value) => Some(value),
            Read(_, value) => (value == state).then_some(state),
        }
    }

    fn partition(&self, (Write(key, _) | Read(key, _)): &Op) -> Option<String> {
        (!key.is_empty()).then(|| (*key).to_owned())
    }
}

/// A deliberately wrong hint: it claims that writes are read-only too.
impl Hints for Registers {
    fn is_read_only(&self, _: &Op) -> bool {
        true
    }
}

fn done(client: u64, op: Op, start: u64, end: u64) -> Operation<Op> {
    Operation::completed(client, op, start, end)
}

fn validity(history: &[Operation<Op>]) -> Validity {
    check(&Registers, history).validity()
}

#[test]
fn real_time_orders_operations_within_a_partition() {
    let read_at = |key, start| [done(1, Read(key, 0), start, 30), done(0, Write("x", 1), 0, 10)];
    assert_eq!(validity(&read_at("x", 11)), Validity::Invalid);
    assert_eq!(validity(&read_at("x", 10)), Validity::Valid);
    assert_eq!(validity(&read_at("y", 11)), Validity::Valid);
}

#[test]
fn a_client_keeps_its_order_when_times_are_equal() {
    assert_eq!(
        validity(&[done(0, Write("x", 1), 5, 5), done(0, Read("x", 0), 5, 5)]),
        Validity::Invalid
    );
    assert_eq!(
        validity(&[done(0, Write("x", 1), 5, 5), done(1, Read("x", 0), 5, 5)]),
        Validity::Valid
    );
}

#[test]
fn an_unknown_operation_takes_effect_late_or_never_but_only_once() {
    let reads = |first, second| {
        let write = Operation::unknown(0, Write("x", 1), 0);
        validity(&[write, done(0, Read("x", first), 10, 20), done(0, Read("x", second), 30, 40)])
    };
    assert_eq!(
        [reads(0, 0), reads(0, 1), reads(1, 0)],
        [Validity::Valid, Validity::Valid, Validity::Invalid]
    );
}

#[test]
fn a_counterexample_leaves_out_reads_without_a_hint() {
    let mut history = vec![done(0, Write("x", 1), 0, 1)];
    history.extend((1..500).map(|n| done(1, Read("x", 1), 10 * n, 10 * n + 1)));
    history.push(done(2, Read("x", 0), 9_000, 9_001));
    let verdict = check(&Registers, &history);
    assert_eq!(verdict.counterexample(), [0, 500], "{verdict}");
    assert!(verdict.to_string().contains(r#"Read("x", 0)"#), "{verdict}");

    let directory = tempfile::tempdir().unwrap();
    let page = write_timeline(directory.path(), &Registers, &history).unwrap();
    assert!(std::fs::read_to_string(page).unwrap().contains("state = 1"));
}

#[test]
fn malformed_histories_limits_and_false_hints_are_never_valid() {
    let stale = [done(0, Write("x", 1), 0, 10), done(1, Read("x", 0), 20, 30)];
    let verdicts = [
        (check(&Registers, &[]), "no completed operation"),
        (check(&Registers, &[done(0, Write("x", 1), 2, 1)]), "operation 0 ends before it starts"),
        (
            check(&Registers, &[done(0, Write("", 1), 0, 1), done(0, Read("x", 0), 2, 3)]),
            "no partition",
        ),
        (Checker::new(&Registers).time_limit(Duration::ZERO).check(&stale), "time limit"),
        (Checker::new(&Registers).memory_limit(1).check(&stale), "memory limit"),
        (Checker::with_hints(&Registers).check(&stale), "is illegal in the linearization"),
    ];
    for (verdict, reason) in verdicts {
        assert_eq!(verdict.validity(), Validity::Unknown, "{verdict}");
        assert!(verdict.to_string().contains(reason), "{verdict}");
    }
}

#[test]
fn a_history_is_read_from_a_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history.edn");
    let events = [
        (0, "invoke", "write", "1"),
        (0, "info", "write", "1"),
        (1, "invoke", "read", "nil"),
        (1, "ok", "read", "1"),
    ];
    let line = |(process, kind, f, value)| {
        format!("{{:process {process} :type :{kind} :f :{f} :value {value}}}\n")
    };
    std::fs::write(&path, events.map(line).concat()).unwrap();
    let interpret = |record: &Record| match (record.f(), record.completion()) {
        ("write", _) => Some(Write("x", record.value().as_int()? as u32)),
        (_, Completion::Ok { value, .. }) => Some(Read("x", value.as_int()? as u32)),
        _ => None,
    };
    let history = read_history(&path, interpret).unwrap();
    assert_eq!(history, [Operation::unknown(0, Write("x", 1), 0), done(1, Read("x", 1), 2, 3)]);
}

/// Strings that count the steps taken on the key "hard".
#[derive(Default)]
struct Appends(AtomicU64);

impl Model for Appends {
    type State = String;
    type Op = Op;

    fn init(&self) -> String {
        String::new()
    }

    fn step(&self, state: &String, op: &Op) -> Option<String> {
        self.0.fetch_add(u64::from(matches!(op, Write("hard", _))), Ordering::Relaxed);
        match op {
            Write(_, value) => Some(format!("{state}{value} ")),
            Read(..) => None,
        }
    }

    fn partition(&self, op: &Op) -> Option<String> {
        Registers.partition(op)
    }
}

#[test]
fn a_hard_partition_does_not_delay_the_verdict_of_an_easy_one() {
    let mut history: Vec<_> = (0..20).map(|n| done(n, Write("hard", n as u32), 0, 10)).collect();
    history.extend([done(0, Read("hard", 0), 20, 30), done(0, Read("easy", 0), 40, 50)]);
    let model = Appends::default();
    assert_eq!(check(&model, &history).counterexample(), [21]);
    let steps = model.0.into_inner();
    assert!(steps < 20_000, "{steps} steps");
}
