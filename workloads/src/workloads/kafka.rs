//! The `kafka` workload: each key is a log, to which clients append records and from which they
//! fetch them by offset.
//!
//! - `produce` is invoked with a unique string. It is `ok` with its offset.
//! - `fetch` is invoked with an offset. It is `ok` with `[[offset value] …]`: any number of
//!   consecutive records from there on.
//!
//! Offsets may have gaps, and a fetch may be stale. At the end, one more record is produced to each
//! log, and the log is fetched from its start up to that record. This exposes records that were
//! lost from the end of the log: either the fetch skips their offsets, or the new record reuses one
//! of them.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use labrys_history::{Event, EventKind, Value};
use labrys_seed::{Rng, Seed};
use rand::RngExt as _;

use super::{Workload, WorkloadOptions};
use crate::Op;
use crate::generator::{
    BoxGenerator, Context, Generator, GeneratorExt, Invocation, Next, assign, concurrent_keys,
    in_sequence,
};

pub(crate) const NAME: &str = "kafka";
pub(crate) const PRODUCE: &str = "produce";
pub(crate) const FETCH: &str = "fetch";

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After the recovery deadline, the final read of a log is retried at most this many times when an
/// attempt makes no progress.
const LATE_ATTEMPTS: u32 = 2;

pub(crate) fn fetch(offset: i64) -> Op {
    Op::new(FETCH, Value::Int(offset))
}

/// Returns a `produce` operation. Its value is a string: a completion may echo the operation's
/// value, and an integer there would be mistaken for an offset.
fn produce(name: impl std::fmt::Display) -> Op {
    Op::new(PRODUCE, Value::from(format!("#{name}")))
}

/// Returns the offset after the last record that a successful fetch returned.
fn end_of(event: &Event) -> Option<i64> {
    if *event.f != *FETCH || event.kind != EventKind::Ok {
        return None;
    }
    let records = event.value.as_sequence()?;
    records.last()?.as_sequence()?.first()?.as_int()?.checked_add(1)
}

pub(crate) fn build(options: &WorkloadOptions) -> Workload {
    let keys = Arc::default();
    let logs = options.on_keys(NAME, &keys, |_, seed: Seed, _| {
        Log { rng: seed.rng(), produced: 0, end: 0 }.boxed()
    });
    let recovery_ns = options.recovery_ms.saturating_mul(1_000_000);
    let deadline_ns = Arc::new(OnceLock::new());
    let read_all = move |_: &Value| {
        let deadline_ns = Arc::clone(&deadline_ns);
        read_to_end(move |now_ns| {
            now_ns >= *deadline_ns.get_or_init(|| now_ns.saturating_add(recovery_ns))
        })
    };
    options.workload(logs, concurrent_keys(1, options.used_keys(&keys), read_all).boxed())
}

/// Produces a last record, and fetches all records up to it.
fn read_to_end(is_overdue: impl Fn(u64) -> bool + Send + 'static) -> BoxGenerator {
    let mut last_offset = None;
    let mut position = 0;
    let mut attempts = 0;
    let mut late_attempts = 0;
    let next = move |now_ns, previous: Option<&Event>| {
        let is_overdue = is_overdue(now_ns);
        if let Some(event) = previous {
            let is_produced = *event.f == *PRODUCE && event.kind == EventKind::Ok;
            let produced = if is_produced { event.value.as_int() } else { None };
            match (produced, end_of(event).filter(|end| *end > position)) {
                (Some(offset), _) => last_offset = Some(offset),
                (_, Some(end)) => position = end,
                _ => {
                    late_attempts += u32::from(is_overdue);
                    return if late_attempts > LATE_ATTEMPTS {
                        Next::Done
                    } else {
                        Next::Wait(POLL_INTERVAL)
                    };
                }
            }
        }
        attempts += 1;
        match last_offset {
            None => Next::Run(produce(format!("last-{attempts}"))),
            Some(offset) if position <= offset => Next::Run(fetch(position)),
            Some(_) => Next::Done,
        }
    };
    in_sequence(next).boxed()
}

/// The producers and consumers of one log.
struct Log {
    rng: Rng,
    produced: u64,
    /// The offset after the last record that was fetched.
    end: i64,
}

impl Generator for Log {
    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let op = match self.rng.random_range(0..8) {
            0..4 => {
                self.produced += 1;
                produce(self.produced)
            }
            4 => fetch(self.rng.random_range(0..=self.end)),
            _ => fetch(self.end),
        };
        assign(context, op)
    }

    fn update(&mut self, _: &Context<'_>, event: &Event) {
        self.end = self.end.max(end_of(event).unwrap_or(0));
    }
}
