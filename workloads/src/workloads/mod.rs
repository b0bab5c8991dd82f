//! The table of workloads and their shared code. A [`Workload`] is built from [`WorkloadOptions`],
//! which come from the command line or a campaign file.

pub mod additions;
mod again;
pub mod bank;
pub(crate) mod conditional;
mod eventual;
pub(crate) mod kafka;
pub mod lease;
pub mod lock;
mod old_keys;
mod outages;
pub mod parts;
pub mod register;
mod restarts;
pub mod sessions;
pub mod transactions;
pub mod watch;
pub mod write_skew;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use labrys_checker::ModelId;
use labrys_checker::transactions::sessions::Sessions;
use labrys_history::{Event, EventKind, Value, is_answer};
use labrys_seed::Seed;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::again::{Again, Kinds};
use self::old_keys::Update;
use self::parts::Division;
use crate::Op;
use crate::generator::{
    Bounded, BoxGenerator, GeneratorExt, clients as on_clients, concurrent_keys, from_iter,
    with_retries,
};
use crate::shared::Shared;

/// All workloads.
pub const WORKLOADS: &[WorkloadEntry] = &[
    WorkloadEntry {
        name: register::NAME,
        summary: "reads, writes and compare-and-set on independent keys; must be linearizable",
        checked_by: CheckedBy::Model(ModelId::CasRegister),
        weight: 3,
        sensitivity: Sensitivity::LastWrite,
        build: register::build,
        weaker: None,
        probe: |key| register::read().on_key(key),
        division: Division::ByKeys,
    },
    WorkloadEntry {
        name: lease::NAME,
        summary: "keys attached to leases; none may expire early or reappear",
        checked_by: CheckedBy::Model(ModelId::Lease),
        weight: 2,
        sensitivity: Sensitivity::Other,
        build: lease::build,
        weaker: None,
        probe: |key| register::read().on_key(key),
        division: Division::None,
    },
    WorkloadEntry {
        name: transactions::LIST_APPEND,
        summary: "transactions that append to lists and read them; must satisfy the isolation \
                  level",
        checked_by: CheckedBy::Model(ModelId::ListAppend),
        // A list preserves a lost or duplicated write forever; in a register, the next write hides
        // it.
        weight: 6,
        sensitivity: Sensitivity::LossAndOrder,
        build: transactions::list_append,
        weaker: None,
        probe: transactions::read,
        division: Division::ByKeys,
    },
    WorkloadEntry {
        name: transactions::RW_REGISTER,
        summary: "transactions that read and write registers; must satisfy the isolation level",
        checked_by: CheckedBy::Model(ModelId::RwRegister),
        weight: 1,
        sensitivity: Sensitivity::Other,
        build: transactions::rw_register,
        weaker: None,
        probe: transactions::read,
        division: Division::ByKeys,
    },
    WorkloadEntry {
        name: lock::NAME,
        summary: "writes guarded by a lock; a stale fencing token must be rejected",
        checked_by: CheckedBy::Model(ModelId::FencedRegister),
        weight: 2,
        sensitivity: Sensitivity::Other,
        build: lock::build,
        weaker: None,
        probe: |key| register::read().on_key(key),
        division: Division::ByKeys,
    },
    WorkloadEntry {
        name: watch::NAME,
        summary: "writes and resumed watches; every change must be delivered exactly once, in \
                  order",
        checked_by: CheckedBy::Model(ModelId::Log),
        weight: 2,
        sensitivity: Sensitivity::Other,
        build: watch::build,
        weaker: None,
        probe: |key| Op::new("poll", Value::Nil).on_key(key),
        division: Division::None,
    },
    WorkloadEntry {
        name: additions::SET,
        summary: "additions to sets; no element may be lost or duplicated",
        checked_by: CheckedBy::Model(ModelId::Set),
        weight: 1,
        sensitivity: Sensitivity::Loss,
        build: additions::set,
        weaker: Some((ModelId::SetFull, eventual::set)),
        probe: |key| additions::read_set().on_key(key),
        division: Division::ByKeys,
    },
    WorkloadEntry {
        name: additions::COUNTER,
        summary: "counter increments; each must count exactly once",
        checked_by: CheckedBy::Model(ModelId::Counter),
        weight: 1,
        sensitivity: Sensitivity::Other,
        build: additions::counter,
        weaker: Some((ModelId::EventualCounter, eventual::counter)),
        probe: |key| additions::read_counter().on_key(key),
        division: Division::ByKeys,
    },
    WorkloadEntry {
        name: bank::NAME,
        summary: "transfers between accounts; the sum of all balances must stay the same",
        checked_by: CheckedBy::Model(ModelId::Bank),
        weight: 1,
        sensitivity: Sensitivity::Other,
        build: bank::build,
        weaker: None,
        probe: |key| bank::read(0).on_key(key),
        // Only a read after the recovery shows a lost transfer, and no part has that of an old key.
        division: Division::None,
    },
    WorkloadEntry {
        name: additions::QUEUE,
        summary: "enqueues and dequeues; no element may be dequeued twice or out of order",
        checked_by: CheckedBy::Model(ModelId::Queue),
        weight: 0,
        sensitivity: Sensitivity::Other,
        build: additions::queue,
        weaker: Some((ModelId::TotalQueue, eventual::queue)),
        probe: |key| additions::dequeue().on_key(key),
        division: Division::None,
    },
    WorkloadEntry {
        name: sessions::NAME,
        summary: "writes and possibly stale reads; must satisfy the session guarantees",
        checked_by: CheckedBy::SessionGuarantees,
        weight: 0,
        sensitivity: Sensitivity::Other,
        build: sessions::build,
        weaker: None,
        probe: |key| register::read().on_key(key),
        division: Division::ByKeys,
    },
    WorkloadEntry {
        name: additions::IDS,
        summary: "ID generation; every ID must be unique",
        checked_by: CheckedBy::Model(ModelId::UniqueIds),
        weight: 0,
        sensitivity: Sensitivity::Other,
        build: additions::ids,
        weaker: None,
        probe: |key| additions::generate().on_key(key),
        division: Division::ByResults,
    },
    WorkloadEntry {
        name: write_skew::NAME,
        summary: "concurrent inserts into an empty range; at most one may succeed",
        checked_by: CheckedBy::Model(ModelId::WriteSkew),
        weight: 0,
        sensitivity: Sensitivity::Other,
        build: write_skew::build,
        weaker: None,
        probe: |key| write_skew::insertion(1).on_key(key),
        division: Division::None,
    },
    WorkloadEntry {
        name: kafka::NAME,
        summary: "records appended to logs and fetched by offset; none may be lost, skipped or \
                  duplicated",
        checked_by: CheckedBy::Model(ModelId::Kafka),
        weight: 1,
        sensitivity: Sensitivity::LossAndOrder,
        build: kafka::build,
        weaker: None,
        probe: |key| kafka::fetch(0).on_key(key),
        division: Division::None,
    },
    WorkloadEntry {
        name: conditional::NAME,
        summary: "writes on the condition of an ETag or version; must be linearizable",
        checked_by: CheckedBy::Model(ModelId::VersionedRegister),
        weight: 2,
        sensitivity: Sensitivity::LastWrite,
        build: conditional::build,
        weaker: None,
        probe: |key| conditional::get().on_key(key),
        division: Division::ByKeys,
    },
];

/// Bounds on the rate of [`Workload::again`], in operations per second. A low rate would leave too
/// few attempts for a rare function, and no limit would flood the history if the system refuses
/// everything.
const AGAIN_RATES: (f64, f64) = (200.0, 1_000.0);

/// The generators that drive the clients of a run. They share state, so each must not be peeked
/// until the one before is exhausted.
pub struct Workload {
    /// The main phase, including rate and time limit. Uses only client threads; add nemesis
    /// operations with [`any`](crate::generator::any).
    pub generator: BoxGenerator,
    /// Goes on where the main phase has stopped, at a low rate and without a time limit.
    pub prolonged: BoxGenerator,
    /// The first part of the final phase, run once the system has recovered: the workload's
    /// operations, until each kind has succeeded, for at most [`WorkloadOptions::recovery_ms`].
    /// Built-in workloads use fresh keys, since a new write could hide the loss of an old one.
    pub again: BoxGenerator,
    /// The second part: one more update of each key of the main phase, after a read if it would
    /// hide a loss.
    pub old_keys: BoxGenerator,
    /// The final reads. They are retried until none has succeeded for
    /// [`WorkloadOptions::recovery_ms`].
    pub final_generator: BoxGenerator,
}

impl Workload {
    /// Returns the workload of a run without clients.
    pub fn none() -> Workload {
        let nothing = || on_clients(from_iter([])).boxed();
        Workload {
            generator: nothing(),
            prolonged: nothing(),
            again: nothing(),
            old_keys: nothing(),
            final_generator: nothing(),
        }
    }
}

/// The most operations per second of [`Workload::prolonged`]. About a third are writes of healthy
/// nodes, which times an outage to a tenth of a second.
const PROLONGED_RATE: f64 = 30.0;

/// The two occasions on which a workload generates its operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Round {
    /// [`Workload::generator`].
    Main,
    /// [`Workload::again`], in which each kind of operation should succeed soon.
    Again,
}

/// How written values are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WrittenValues {
    /// Random integers in `0..bound`. A small range lets compare-and-set succeed often.
    Below(u32),
    /// Unique per key, so that every read identifies the write that it saw.
    Unique,
}

/// User-configurable options of a workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct WorkloadOptions {
    /// Number of client threads.
    pub concurrency: usize,
    /// Mean operations per second across all threads, as a Poisson process. `None` means unlimited.
    pub rate_per_second: Option<f64>,
    /// Number of keys in use at a time, each by its own group of threads.
    pub key_count: usize,
    /// Number of operations after which a group moves to a new key.
    pub ops_per_key: u64,
    /// Maximum number of processes per key. Every `info` outcome starts a new process, and the old
    /// one stays concurrent with the rest of the key's history. Defaults to twice the threads per
    /// key, and at least 20.
    pub processes_per_key: Option<usize>,
    /// How written values are chosen.
    pub values: WrittenValues,
    /// Whether register workloads include compare-and-set.
    pub compare_and_set: bool,
    /// Whether a key that was unavailable is read before it is overwritten. The reference store's
    /// simulator needs no such help, because it sees lost entries in the nodes.
    #[serde(skip)]
    pub reads_after_outages: bool,
    /// Duration of the main phase. No operation is invoked after it.
    pub time_limit_ms: u64,
    /// Approximate time that the system needs to elect a new leader.
    pub failover_ms: u64,
    /// The seed of the run.
    pub seed: Seed,
    /// Number of nodes. Thread `t` uses node `t % nodes`.
    pub nodes: usize,
    /// How long the final phase may wait for the system, e.g. for its replicas to converge.
    pub recovery_ms: u64,
    /// The model that will check the history. It matters only if it names the workload's weaker
    /// checker, which needs a different variant of the workload. See [`WorkloadEntry::weaker`].
    pub model: String,
    /// Whether the keys are moved away from a cluster's own data. A user's workload then fails at
    /// an operation whose keys cannot be moved.
    #[serde(skip)]
    pub moves_keys: bool,
    /// The first key, if this is a later part of a long run.
    #[serde(skip)]
    pub first_key: Option<i64>,
}

impl Default for WorkloadOptions {
    fn default() -> WorkloadOptions {
        WorkloadOptions {
            concurrency: 10,
            rate_per_second: None,
            key_count: 2,
            ops_per_key: 200,
            processes_per_key: None,
            values: WrittenValues::Below(5),
            compare_and_set: true,
            reads_after_outages: false,
            time_limit_ms: 30_000,
            failover_ms: 1_000,
            seed: Seed(0),
            nodes: 1,
            recovery_ms: 30_000,
            model: String::new(),
            moves_keys: false,
            first_key: None,
        }
    }
}

impl WorkloadOptions {
    /// Returns the number of threads per key. The last group also gets the remainder.
    pub fn threads_per_key(&self) -> usize {
        (self.concurrency / self.key_count.max(1)).max(1)
    }

    /// Returns [`WorkloadOptions::recovery_ms`].
    pub(crate) fn recovery(&self) -> Duration {
        Duration::from_millis(self.recovery_ms)
    }

    /// Builds a workload from one generator, which is stopped at the time limit and resumed in the
    /// final phase. It may have used up what it can change by then, so a rejection such as
    /// `precondition-failed` counts as a success there.
    pub fn resumed_workload(
        &self,
        operations: BoxGenerator,
        final_generator: BoxGenerator,
    ) -> Workload {
        let operations = Shared::new(operations);
        self.workload_with(
            |_| operations.clone().boxed(),
            final_generator,
            |event| is_answer(event.kind, event.error()),
        )
    }

    /// Builds a workload from the endless generator of each round, and applies the rates and the
    /// time limits.
    pub(crate) fn workload(
        &self,
        operations: impl Fn(Round) -> BoxGenerator,
        final_generator: BoxGenerator,
    ) -> Workload {
        self.workload_with(operations, final_generator, |event| event.kind == EventKind::Ok)
    }

    fn workload_with(
        &self,
        operations: impl Fn(Round) -> BoxGenerator,
        final_generator: BoxGenerator,
        is_success: fn(&Event) -> bool,
    ) -> Workload {
        let paced = |operations: BoxGenerator, rate: Option<f64>| match rate {
            None => operations,
            Some(rate) => operations
                .stagger(Duration::from_secs_f64(1.0 / rate), self.seed.fork("rate"))
                .boxed(),
        };
        let kinds = Kinds::default();
        let shared = Shared::new(operations(Round::Main));
        let main = paced(shared.clone().boxed(), self.rate_per_second)
            .time_limit(Duration::from_millis(self.time_limit_ms));
        let rate = self.rate_per_second.unwrap_or(f64::MAX);
        let prolonged = paced(shared.boxed(), Some(rate.min(PROLONGED_RATE)));
        let again = paced(operations(Round::Again), Some(rate.clamp(AGAIN_RATES.0, AGAIN_RATES.1)));
        // A later part may be too short to have tried each kind.
        let known_kinds = self.first_key.is_none().then(|| kinds.clone());
        let again = Bounded(again, Again::new(known_kinds, is_success));
        let recorded = |generator: BoxGenerator| {
            let kinds = kinds.clone();
            on_clients(generator.inspect(move |event| kinds.record(event))).boxed()
        };
        Workload {
            generator: recorded(main.boxed()),
            prolonged: recorded(prolonged),
            again: on_clients(again.time_limit(self.recovery())).boxed(),
            old_keys: on_clients(from_iter([])).boxed(),
            final_generator: on_clients(final_generator).boxed(),
        }
    }

    /// Builds a workload over [independent keys](Self::on_keys). The final reads run `last` on
    /// every used key.
    pub(crate) fn per_key_workload(
        &self,
        name: &str,
        operations: impl Fn(&Value, Seed, Round) -> BoxGenerator + Clone + Send + 'static,
        last: impl Fn(&Value) -> Op + Send + 'static,
    ) -> Workload {
        let used = self.key_counter();
        self.workload(self.on_keys(name, &used, operations), self.final_reads(&used, last))
    }

    /// Returns a counter that has the next key to use.
    pub(crate) fn key_counter(&self) -> Arc<AtomicI64> {
        Arc::new(AtomicI64::new(self.first_key.unwrap_or(0)))
    }

    /// Iterates over the keys before the one in `used`. That is read at each step, so it may still
    /// grow after this call.
    pub(crate) fn used_keys(
        &self,
        used: &Arc<AtomicI64>,
    ) -> impl Iterator<Item = Value> + Send + use<> {
        let used = Arc::clone(used);
        let keys = self.first_key.unwrap_or(0)..;
        keys.take_while(move |key| *key < used.load(Ordering::SeqCst)).map(Value::Int)
    }

    /// Returns the generators of a workload over the independent keys 0, 1, 2, … Each key runs
    /// `operations` with its own seed, up to the per-key limits. `used` counts the keys, so that
    /// each round has its own.
    pub(crate) fn on_keys(
        &self,
        name: &str,
        used: &Arc<AtomicI64>,
        operations: impl Fn(&Value, Seed, Round) -> BoxGenerator + Clone + Send + 'static,
    ) -> impl Fn(Round) -> BoxGenerator {
        let seed = self.seed.fork(name);
        let ops_per_key = self.ops_per_key;
        let processes_per_key = self.process_limit();
        move |round| {
            let used = Arc::clone(used);
            let operations = operations.clone();
            let keys =
                std::iter::from_fn(move || Some(Value::Int(used.fetch_add(1, Ordering::SeqCst))));
            let on_key = move |key: &Value| {
                let seed = seed.fork_index(key.as_int().unwrap_or(0).cast_unsigned());
                operations(key, seed, round)
                    .limit(ops_per_key)
                    .process_limit(processes_per_key)
                    .boxed()
            };
            concurrent_keys(self.threads_per_key(), keys, on_key).boxed()
        }
    }

    /// Returns a generator that runs `last` on each used key, with retries. `used` is read
    /// only when the generator runs, so it may still grow after this call.
    pub(crate) fn final_reads(
        &self,
        used: &Arc<AtomicI64>,
        last: impl Fn(&Value) -> Op + Send + 'static,
    ) -> BoxGenerator {
        let reads = self.used_keys(used).map(move |key| last(&key).on_key(key));
        with_retries(reads).patience(self.recovery()).boxed()
    }

    /// Rejects options that no workload can use.
    pub fn validate(&self) -> Result<(), WorkloadError> {
        let at_least_one = [
            ("concurrency", self.concurrency as u64),
            ("key-count", self.key_count as u64),
            ("ops-per-key", self.ops_per_key),
        ];
        for (option, value) in at_least_one {
            if value == 0 {
                return Err(WorkloadError::option(option, "0", "must be at least 1"));
            }
        }
        if self.concurrency > MAX_CONCURRENCY {
            let reason = format!("must be at most {MAX_CONCURRENCY}");
            return Err(WorkloadError::option("concurrency", self.concurrency, reason));
        }
        if self.key_count > self.concurrency {
            let reason = format!("must not exceed the number of threads ({})", self.concurrency);
            return Err(WorkloadError::option("key-count", self.key_count, reason));
        }
        if self.process_limit() < self.largest_group() {
            let reason = format!(
                "must be at least the number of threads per key ({})",
                self.largest_group()
            );
            return Err(WorkloadError::option("processes-per-key", self.process_limit(), reason));
        }
        if self.values == WrittenValues::Below(0) {
            return Err(WorkloadError::option("values", "below 0", "the bound must be at least 1"));
        }
        match self.rate_per_second {
            // The lower bound keeps 1/rate within the range of `Duration`.
            Some(rate) if !(rate.is_finite() && rate >= 1e-6) => {
                Err(WorkloadError::option("rate", rate, "must be a number of at least 0.000001"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the maximum number of processes per key.
    pub fn process_limit(&self) -> usize {
        self.processes_per_key.unwrap_or_else(|| (2 * self.largest_group()).max(20))
    }

    fn largest_group(&self) -> usize {
        let per_key = self.threads_per_key();
        per_key + self.concurrency.saturating_sub(per_key * self.key_count)
    }
}

/// Maximum number of client threads. It only catches mistakes: one machine cannot drive this many.
const MAX_CONCURRENCY: usize = 100_000;

/// An error in building a workload.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{0}")]
pub struct WorkloadError(String);

impl WorkloadError {
    fn option(option: &str, value: impl fmt::Display, reason: impl fmt::Display) -> WorkloadError {
        WorkloadError(format!("{option} = {value}: {reason}"))
    }
}

/// How surely a workload shows that a log has lost or reordered one entry. Later ones are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sensitivity {
    /// It tests something else, and may not notice.
    Other,
    /// It notices a lost write until the next one hides that.
    LastWrite,
    /// It notices each lost write.
    Loss,
    /// It notices each lost or reordered write.
    LossAndOrder,
}

/// A row of [`WORKLOADS`].
#[derive(Clone, Copy, Debug)]
pub struct WorkloadEntry {
    /// The name, as given to `--workload`.
    pub name: &'static str,
    /// One-line description for users.
    pub summary: &'static str,
    /// What checks the workload's histories, starting from an empty state.
    pub checked_by: CheckedBy,
    /// Relative probability of being picked when `--workload` is not given. A workload of weight 0
    /// is left out if the system lists many others, and otherwise has weight 1.
    pub weight: u32,
    /// Runs of handovers use the most sensitive workloads of a system.
    pub sensitivity: Sensitivity,
    /// Builds the workload from validated options.
    pub build: fn(&WorkloadOptions) -> Workload,
    /// A checker for a weaker guarantee, and the builder of the workload variant that this checker
    /// needs.
    pub weaker: Option<(ModelId, fn(&WorkloadOptions) -> Workload)>,
    /// Returns an operation on the given key. The harness sends it to find out whether a node is
    /// ready to serve clients.
    pub probe: fn(Value) -> Op,
    /// How a long run of it is divided into parts.
    pub division: Division,
}

impl WorkloadEntry {
    /// Returns the name of the workload whose operations a client must implement. Every system
    /// that supports `register` also supports `sessions`.
    pub fn clients(&self) -> &'static str {
        if self.name == sessions::NAME { register::NAME } else { self.name }
    }

    /// Builds the variant of the workload that validated `options` ask for.
    pub fn build_under(&self, options: &WorkloadOptions) -> Workload {
        let weaker =
            self.weaker.filter(|(model, _)| ModelId::named(&options.model) == Some(*model));
        weaker.map_or(self.build, |(_, build)| build)(options)
    }

    /// Returns whether a thread may go on as a new process on another node. The final phase of a
    /// [weaker](WorkloadEntry::weaker) variant relies on the node that it has seen catch up.
    pub fn lets_clients_move(&self, options: &WorkloadOptions) -> bool {
        self.weaker.is_none_or(|(model, _)| ModelId::named(&options.model) != Some(model))
    }
}

/// Validates `options` and builds the workload called `name`.
pub fn build(name: &str, options: &WorkloadOptions) -> Result<Workload, WorkloadError> {
    let entry = entry(name)?;
    options.validate()?;
    Ok(entry.build_under(options))
}

/// Looks up the workload called `name`.
pub fn entry(name: &str) -> Result<&'static WorkloadEntry, WorkloadError> {
    WORKLOADS.iter().find(|entry| entry.name == name).ok_or_else(|| {
        let known: Vec<_> = WORKLOADS.iter().map(|entry| entry.name).collect();
        WorkloadError(format!("unknown workload `{name}`. Use {}", known.join(", ")))
    })
}

/// What checks the history of a workload, unless the user chooses a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckedBy {
    /// A built-in model.
    Model(ModelId),
    /// The guarantee that `--consistency` selects, on registers.
    SessionGuarantees,
}

impl CheckedBy {
    /// Returns the name of the model or checker.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            CheckedBy::Model(model) => model.name(),
            CheckedBy::SessionGuarantees => Sessions::NAME,
        }
    }

    /// Returns whether `--consistency` selects what is checked.
    #[must_use]
    pub fn has_levels(self) -> bool {
        match self {
            CheckedBy::Model(model) => model.data_model().is_some(),
            CheckedBy::SessionGuarantees => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Simulation;

    #[test]
    fn every_workload_is_a_function_of_its_seed() {
        for entry in WORKLOADS {
            let run = |seed| {
                let options =
                    WorkloadOptions { seed: Seed(seed), time_limit_ms: 200, ..Default::default() };
                let workload = build(entry.name, &options).expect(entry.name);
                Simulation::new(options.concurrency).run(workload.generator)
            };
            assert_eq!(run(1), run(1), "{}", entry.name);
            assert_ne!(run(1), run(2), "{}", entry.name);
        }
    }

    #[test]
    fn every_node_with_a_client_gets_writes_in_every_workload() {
        let is_write = |event: &&Event| match transactions::steps_in(&event.value) {
            Some(steps) if &*event.f == "txn" => {
                steps.iter().any(|step| step.action != transactions::Action::Read)
            }
            _ => !["read", "get", "poll", "fetch"].contains(&&*event.f),
        };
        for entry in WORKLOADS {
            let most = if entry.name == register::NAME { 12 } else { 4 };
            let sizes =
                (1..=most).flat_map(|threads| (1..=threads).map(move |keys| (threads, keys)));
            for ((concurrency, key_count), nodes) in sizes.flat_map(|it| [(it, 3), (it, 5)]) {
                let options =
                    WorkloadOptions { concurrency, key_count, nodes, ..Default::default() };
                let generator = build(entry.name, &options).expect(entry.name).generator;
                let simulated = Simulation::new(concurrency).operation_limit(300).run(generator);
                let node_of = |event: &Event| {
                    event.process.number().expect("a client") as usize % concurrency % nodes
                };
                let written: std::collections::BTreeSet<usize> =
                    simulated.invocations().filter(is_write).map(node_of).collect();
                assert_eq!(written.len(), nodes.min(concurrency), "{}: {options:?}", entry.name);
            }
        }
    }

    #[test]
    fn an_unknown_workload_is_an_error_that_names_the_known_ones() {
        let error = build("registry", &WorkloadOptions::default()).err().expect("it is unknown");
        let names: Vec<&str> = WORKLOADS.iter().map(|entry| entry.name).collect();
        assert_eq!(
            error.to_string(),
            format!("unknown workload `registry`. Use {}", names.join(", "))
        );
    }

    #[test]
    fn the_defaults_are_valid_for_any_concurrency() {
        for concurrency in [2, 3, 7, 50, 1000] {
            build("register", &WorkloadOptions { concurrency, ..WorkloadOptions::default() })
                .expect("valid options");
        }
    }

    #[test]
    fn invalid_options_are_rejected_by_name() {
        let refused = [
            (WorkloadOptions { concurrency: 0, ..WorkloadOptions::default() }, "concurrency"),
            (WorkloadOptions { concurrency: 1 << 40, ..WorkloadOptions::default() }, "concurrency"),
            (WorkloadOptions { key_count: 0, ..WorkloadOptions::default() }, "key-count"),
            (WorkloadOptions { key_count: 11, ..WorkloadOptions::default() }, "key-count"),
            (WorkloadOptions { ops_per_key: 0, ..WorkloadOptions::default() }, "ops-per-key"),
            (
                WorkloadOptions { processes_per_key: Some(4), ..WorkloadOptions::default() },
                "processes-per-key",
            ),
            (
                WorkloadOptions { values: WrittenValues::Below(0), ..WorkloadOptions::default() },
                "values",
            ),
            (WorkloadOptions { rate_per_second: Some(0.0), ..WorkloadOptions::default() }, "rate"),
            (WorkloadOptions { rate_per_second: Some(-1.0), ..WorkloadOptions::default() }, "rate"),
            (
                WorkloadOptions { rate_per_second: Some(f64::NAN), ..WorkloadOptions::default() },
                "rate",
            ),
        ];
        for (options, expected) in refused {
            let error = build("register", &options).err().expect(expected).to_string();
            assert!(error.starts_with(&format!("{expected} = ")), "{expected}: {error}");
        }
    }
}
