//! The main phase of a long run, as a sequence of parts that share no keys.
//!
//! Each part is the ordinary workload, built anew on the next keys. At a border, the open
//! operations end or time out, each key of the part is read once more, and the history goes on in
//! a new file. Later parts keep reading a sample of the retired keys, and the run ends with a read
//! of them all.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use labrys_history::{Event, EventKind, Value, is_answer};
use labrys_seed::Rng;
use rand::RngExt as _;

use super::old_keys::keys_of;
use super::{Workload, WorkloadEntry, WorkloadOptions};
use crate::Op;
use crate::generator::{
    BoxGenerator, Context, Generator, GeneratorExt, Invocation, Peek, clients, repeat, with_retries,
};
use crate::shared::Shared;

/// A run with this time limit is divided only if the memory demands it.
pub const SHORT_RUN: Duration = Duration::from_secs(300);

/// One in so many operations reads a retired key. With 200 operations on a key,
/// each is read twice on average.
const LATE_READ_ONE_IN: u64 = 100;

/// The last reads of a part are given up once none has succeeded for this long. No write is tried
/// meanwhile, so an outage would go unmeasured.
const CLOSING_PATIENCE: Duration = Duration::from_millis(500);

/// How often the clients ask whether the next part may begin.
const POLL_NS: u64 = 10_000_000;

/// How a long run of a workload is divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Division {
    /// It is not, because no plain read shows all that a key must still hold.
    None,
    /// Each part has keys of its own, and the workload's [probe](WorkloadEntry::probe) reads one.
    ByKeys,
    /// The keys stay, and the check remembers the results, which must all differ.
    ByResults,
}

/// The harness's side of the borders between parts.
pub trait Borders: Send + Sync {
    /// Returns whether the present part is full.
    fn is_due(&self) -> bool;

    /// Records that all operations on the keys of the present part have ended.
    fn retire_keys(&self);

    /// Returns whether the checks have kept up, so that a further part may begin.
    fn has_room(&self) -> bool;

    /// Begins the next part. No operation is open.
    fn begin_part(&self, first_key: i64);
}

/// Builds the workload of one part.
pub type Build = Box<dyn FnMut(&WorkloadOptions) -> Workload + Send>;

/// A workload in parts. Clones share it.
#[derive(Clone)]
pub struct Parts(Shared<State>);

struct State {
    options: WorkloadOptions,
    /// The read of a key, if each part has keys of its own.
    read: Option<fn(Value) -> Op>,
    build: Build,
    borders: Arc<dyn Borders>,
    workload: Workload,
    stage: Stage,
    /// When the main phase ends.
    end_ns: Option<u64>,
    /// The keys of the present part are those from the first to before the next.
    first_key: i64,
    next_key: i64,
    /// The keys whose last read in their part has failed. Any later read costs a check of that
    /// part, so they are read only at the end.
    unsettled: BTreeSet<i64>,
    /// Whether the last operation has succeeded. A border in an outage would prolong the pause.
    is_serving: bool,
    /// Chooses the thread of a late read.
    any_client: BoxGenerator,
    open: usize,
    taken: u64,
    number: u64,
    rng: Rng,
}

enum Stage {
    Running,
    /// Waits for the open operations.
    Draining,
    /// Reads each key once more.
    Closing(BoxGenerator),
    /// Waits for those reads, and for the checks.
    Waiting,
}

impl Parts {
    /// Builds the first part. A run that ends within it has the operations of `build(options)`.
    pub fn new(
        options: &WorkloadOptions,
        entry: &WorkloadEntry,
        mut build: Build,
        borders: Arc<dyn Borders>,
    ) -> Parts {
        Parts(Shared::new(State {
            options: options.clone(),
            read: (entry.division == Division::ByKeys).then_some(entry.probe),
            workload: build(options),
            build,
            borders,
            stage: Stage::Running,
            end_ns: None,
            first_key: 0,
            next_key: 0,
            unsettled: BTreeSet::new(),
            is_serving: false,
            any_client: clients(repeat(Op::new("read", Value::Nil))).boxed(),
            open: 0,
            taken: 0,
            number: 1,
            rng: options.seed.fork("late reads").rng(),
        }))
    }

    /// Returns the generator of the main phase.
    pub fn main_phase(&self) -> BoxGenerator {
        self.clone().boxed()
    }

    /// Returns the workload of the last part, once the main phase is over and no operation is open.
    pub fn last_part(&self) -> Workload {
        let state = &mut *self.0.lock();
        // The final phase updates the keys of its part, so these must not have been retired.
        if matches!(state.stage, Stage::Closing(_) | Stage::Waiting) {
            state.begin_part(0);
        }
        std::mem::replace(&mut state.workload, Workload::none())
    }

    /// Returns a generator that reads each retired key, if there is one. These reads may fill
    /// further parts.
    pub fn all_retired_keys(&self) -> Option<BoxGenerator> {
        let state = self.0.lock();
        let reads = state.reads(0..state.first_key).filter(|_| state.first_key > 0)?;
        let reads = reads.patience(state.options.recovery()).boxed();
        let borders = Arc::clone(&state.borders);
        Some(clients(LastReads { reads, borders, first_key: state.first_key }).boxed())
    }
}

impl State {
    fn reads(&self, keys: std::ops::Range<i64>) -> Option<BoxGenerator> {
        Some(with_retries(keys.map(Value::Int).map(self.read?)).boxed())
    }

    fn retire_keys(&mut self) {
        let keys = self.first_key..self.next_key;
        self.stage = match self.reads(keys.clone()) {
            Some(reads) => {
                self.borders.retire_keys();
                self.unsettled.extend(keys);
                Stage::Closing(clients(reads.patience(CLOSING_PATIENCE)).boxed())
            }
            None => Stage::Waiting,
        };
    }

    fn begin_part(&mut self, left_ns: u64) {
        self.first_key = self.next_key;
        self.number += 1;
        self.borders.begin_part(self.first_key);
        self.workload = (self.build)(&WorkloadOptions {
            first_key: Some(self.first_key),
            time_limit_ms: left_ns / 1_000_000,
            seed: self.options.seed.fork("part").fork_index(self.number),
            ..self.options.clone()
        });
        self.stage = Stage::Running;
    }

    fn late_read(&mut self) -> Option<Op> {
        self.taken += 1;
        let read = self.read?;
        if self.first_key == 0 || !self.taken.is_multiple_of(LATE_READ_ONE_IN) {
            return None;
        }
        let key = self.rng.random_range(0..self.first_key);
        (!self.unsettled.contains(&key)).then(|| read(Value::Int(key)))
    }
}

impl Generator for Parts {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        let state = &mut *self.0.lock();
        let limit_ns = state.options.time_limit_ms.saturating_mul(1_000_000);
        let end_ns = *state.end_ns.get_or_insert(context.time_ns.saturating_add(limit_ns));
        loop {
            match &mut state.stage {
                Stage::Running => match state.workload.generator.peek(context) {
                    Peek::At(_) if state.is_serving && state.borders.is_due() => {
                        state.stage = Stage::Draining;
                    }
                    peeked => return peeked,
                },
                Stage::Draining | Stage::Waiting if state.open > 0 => return Peek::Pending,
                Stage::Draining => state.retire_keys(),
                Stage::Closing(reads) => match reads.peek(context) {
                    Peek::Exhausted => state.stage = Stage::Waiting,
                    peeked => return peeked,
                },
                Stage::Waiting if context.time_ns >= end_ns || state.borders.has_room() => {
                    state.begin_part(end_ns.saturating_sub(context.time_ns));
                }
                Stage::Waiting => return Peek::At(context.time_ns + POLL_NS),
            }
        }
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        let state = &mut *self.0.lock();
        state.open += 1;
        if let Stage::Closing(reads) = &mut state.stage {
            return reads.take(context);
        }
        match state.late_read() {
            Some(op) => Invocation { op, ..state.any_client.take(context) },
            None => state.workload.generator.take(context),
        }
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        let state = &mut *self.0.lock();
        if !event.process.is_client() {
            return state.workload.generator.update(context, event);
        }
        state.open -= 1;
        let keys = if state.read.is_some() { keys_of(event) } else { Vec::new() };
        let last_key = keys.iter().filter_map(Value::as_int).max();
        match &mut state.stage {
            // The workload does not know of the late reads.
            Stage::Running | Stage::Draining
                if last_key.is_some_and(|key| key < state.first_key) => {}
            Stage::Running | Stage::Draining => {
                state.is_serving = event.kind == EventKind::Ok;
                state.next_key = state.next_key.max(last_key.map_or(0, |key| key + 1));
                state.workload.generator.update(context, event);
            }
            Stage::Closing(reads) => reads.update(context, event),
            Stage::Waiting => {}
        }
        if let (Stage::Closing(_) | Stage::Waiting, Some(key)) = (&state.stage, last_key)
            && is_answer(event.kind, event.error())
        {
            state.unsettled.remove(&key);
        }
    }
}

/// The reads of all retired keys, with a border whenever a part is full.
struct LastReads {
    reads: BoxGenerator,
    borders: Arc<dyn Borders>,
    first_key: i64,
}

impl Generator for LastReads {
    fn peek(&mut self, context: &Context<'_>) -> Peek {
        let peeked = self.reads.peek(context);
        if matches!(peeked, Peek::At(_)) && self.borders.is_due() {
            if !context.all_free() {
                return Peek::Pending;
            }
            self.borders.begin_part(self.first_key);
        }
        peeked
    }

    fn take(&mut self, context: &Context<'_>) -> Invocation {
        self.reads.take(context)
    }

    fn update(&mut self, context: &Context<'_>, event: &Event) {
        self.reads.update(context, event);
    }
}
