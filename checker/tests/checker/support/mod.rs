//! Shared test support: small register histories as data, their conversion to a
//! [`labrys_history::History`], an independent brute-force oracle, a generator and a mini language.

pub mod brute_force;
pub mod generate;
pub mod mini;
pub mod watched;

use labrys_checker::Removal;
use labrys_checker::linearizable::{Completed, Interval};
use labrys_checker::models::RegisterCall;
use labrys_checker::verdict::{Evidence, NonLinearizable, PartitionVerdict, Verdict};
use labrys_history::{Event, EventKind, History, OrderBy, Process, Value};
pub use labrys_synthetic::histories;

/// A call with its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    Read(i64),
    Write(i64),
    Cas(i64, i64),
    /// A compare-and-set from the first value to the second that failed its comparison.
    CasUnequal(i64, i64),
}

/// An operation on a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Op {
    pub key: i64,
    pub call: Call,
    pub invoked: u64,
    /// `None` if it crashed.
    pub completed: Option<u64>,
}

/// Returns the history of `ops`, each in its own process, and the event indices of each operation.
pub fn history_of(ops: &[Op]) -> (History, Vec<(u64, Option<u64>)>) {
    // (time, position, is completion). Ties are arbitrary, except that an invocation precedes its
    // own completion.
    let mut ends: Vec<(u64, usize, bool)> = Vec::new();
    for (position, op) in ops.iter().enumerate() {
        ends.push((op.invoked, position, false));
        ends.extend(op.completed.map(|time| (time, position, true)));
    }
    ends.sort_unstable();
    let mut indices = vec![(0, None); ops.len()];
    let events = ends.iter().enumerate().map(|(index, &(time, position, is_completion))| {
        let index = index as u64;
        let op = &ops[position];
        if is_completion {
            indices[position].1 = Some(index);
        } else {
            indices[position].0 = index;
        }
        event_of(index, time, position as u64, is_completion, op)
    });
    let events = events.collect();
    (History::from_validated(events).ordered_by(OrderBy::Time), indices)
}

fn event_of(index: u64, time: u64, process: u64, is_completion: bool, op: &Op) -> Event {
    let pair = |a: i64, b: i64| Value::vector(vec![Value::Int(a), Value::Int(b)]);
    let (f, argument, result) = match op.call {
        Call::Read(value) => ("read", Value::Nil, Value::Int(value)),
        Call::Write(value) => ("write", Value::Int(value), Value::Int(value)),
        Call::Cas(a, b) | Call::CasUnequal(a, b) => ("cas", pair(a, b), pair(a, b)),
    };
    let (kind, value) = match (is_completion, op.call) {
        (false, _) => (EventKind::Invoke, argument),
        (true, Call::CasUnequal(..)) => (EventKind::Fail, result),
        (true, _) => (EventKind::Ok, result),
    };
    let mut event = Event::new(index, time, Process::Client(process), kind, f, value);
    event.key = Some(Value::Int(op.key));
    event.with_error((kind == EventKind::Fail).then(|| Value::from("precondition-failed")))
}

/// Converts an operation to an interval whose ID is its position.
pub fn interval_of(position: u64, op: &Op) -> Interval<RegisterCall> {
    Interval {
        call: match op.call {
            Call::Read(value) => RegisterCall::Read(Value::Int(value)),
            Call::Write(value) => RegisterCall::Write(Value::Int(value)),
            Call::Cas(expected, new) => {
                RegisterCall::Cas { expected: Value::Int(expected), new: Value::Int(new) }
            }
            Call::CasUnequal(expected, _) => RegisterCall::CasUnequal(Value::Int(expected)),
        },
        operation: position,
        invoked_at: op.invoked,
        completed: op.completed.map(|at| Completed { at, index: 1_000 + position }),
    }
}

/// Returns each invalid partition with its evidence.
pub fn proofs(verdict: &Verdict) -> Vec<(&PartitionVerdict, &NonLinearizable)> {
    let partitions = verdict.checks[0].partitions.iter();
    let proofs = partitions.filter_map(|partition| {
        // Further evidence is about other anomalies, which `agreement` checks separately.
        partition.evidence.first().map(move |evidence| match evidence {
            Evidence::NonLinearizable(proof) => (partition, proof),
            other => panic!("{other:?}"),
        })
    });
    proofs.collect()
}

/// Returns the operations that must be dropped with `first`, or `None` if one of them is not
/// removable.
pub fn unit(removal: &Removal, first: usize) -> Option<Vec<usize>> {
    let mut unit = vec![first];
    let mut next = 0;
    while let Some(&position) = unit.get(next) {
        if !removal.removable[position] {
            return None;
        }
        for &(from, to) in &removal.bonds {
            if from as usize == position && !unit.contains(&(to as usize)) {
                unit.push(to as usize);
            }
        }
        next += 1;
    }
    Some(unit)
}
