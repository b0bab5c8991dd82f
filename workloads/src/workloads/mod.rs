//! The table of workloads, and what they have in common: a [`Workload`] is built from [`WorkloadOptions`], which is what a command line or a
//! campaign file says.

pub mod additions;
pub mod bank;
pub mod lease;
pub mod lock;
pub mod register;
pub mod sessions;
pub mod transactions;
pub mod watch;
pub mod write_skew;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use labrys_history::Value;
use labrys_seed::Seed;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::generator::{BoxGenerator, GeneratorExt, clients as on_clients, concurrent_keys, repeat};
use crate::{Generator, Op};

/// The workloads.
pub const WORKLOADS: &[WorkloadEntry] = &[
    WorkloadEntry {
        name: register::NAME,
        summary: "reads, writes and compare-and-set on independent keys; must be linearizable",
        model: "cas-register",
        clients: register::NAME,
        weight: 3,
        build: register::build,
    },
    WorkloadEntry {
        name: lease::NAME,
        summary: "keys under leases, kept alive for a while; none may be gone before its time, or come back",
        model: "lease",
        clients: lease::NAME,
        weight: 2,
        build: lease::build,
    },
    WorkloadEntry {
        name: transactions::LIST_APPEND,
        summary: "transactions that append to lists and read them; must be isolated from each other",
        model: "list-append",
        clients: transactions::LIST_APPEND,
        // A list shows a lost or repeated write for ever; in a register, the next write hides it.
        weight: 6,
        build: transactions::list_append,
    },
    WorkloadEntry {
        name: transactions::RW_REGISTER,
        summary: "transactions that write to registers and read them; must be isolated from each other",
        model: "rw-register",
        clients: transactions::RW_REGISTER,
        weight: 1,
        build: transactions::rw_register,
    },
    WorkloadEntry {
        name: lock::NAME,
        summary: "keys that only the holder of a lock may write; no write with an old token may succeed",
        model: "fenced-register",
        clients: lock::NAME,
        weight: 2,
        build: lock::build,
    },
    WorkloadEntry {
        name: watch::NAME,
        summary: "writes and watches that are resumed; every change must come once, in order, and none may be missing",
        model: "log",
        clients: watch::NAME,
        weight: 2,
        build: watch::build,
    },
    WorkloadEntry {
        name: additions::SET,
        summary: "elements that are added to sets; none may be missing, or there twice",
        model: "set",
        clients: additions::SET,
        weight: 1,
        build: additions::set,
    },
    WorkloadEntry {
        name: additions::COUNTER,
        summary: "counters that are incremented; every increment must count once",
        model: "counter",
        clients: additions::COUNTER,
        weight: 1,
        build: additions::counter,
    },
    WorkloadEntry {
        name: bank::NAME,
        summary: "transfers between accounts; the sum of all balances must stay the same",
        model: "bank",
        clients: bank::NAME,
        weight: 1,
        build: bank::build,
    },
    WorkloadEntry {
        name: additions::QUEUE,
        summary: "queues; every element must come out once, in the order in which they were put in",
        model: "queue",
        clients: additions::QUEUE,
        // With more workloads, ten runs would no longer have each of those above whose weight is 2 or more.
        weight: 0,
        build: additions::queue,
    },
    WorkloadEntry {
        name: sessions::NAME,
        summary: "reads that may be stale, and writes; each client must see at least what it has seen or written before",
        model: "session-guarantees",
        clients: register::NAME,
        weight: 0,
        build: sessions::build,
    },
    WorkloadEntry {
        name: additions::IDS,
        summary: "generators of identifiers; none may come twice",
        model: "unique-ids",
        clients: additions::IDS,
        weight: 0,
        build: additions::ids,
    },
    WorkloadEntry {
        name: write_skew::NAME,
        summary: "clients that insert a row if there is none; only one of them may succeed",
        model: "write-skew",
        clients: write_skew::NAME,
        weight: 0,
        build: write_skew::build,
    },
];

/// How often the last operation on a key is tried until it is `ok`.
pub(crate) const LAST_ATTEMPTS: u64 = 5;

/// What the clients of a run do.
pub struct Workload {
    /// What the client threads do, with rate and time limit. Runs on client threads only: join the nemesis's operations to
    /// it with [`any`](crate::generator::any).
    pub generator: BoxGenerator,
    /// What the client threads do at the end, when everything has been healed. It knows what `generator` did, so it must not be
    /// asked before that one is done.
    pub final_generator: Option<BoxGenerator>,
}

/// Which values are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WrittenValues {
    /// Random integers from 0 below this bound: compare-and-set succeeds often enough to matter.
    Below(u32),
    /// Never the same twice on a key: every read tells exactly which write it saw.
    Unique,
}

/// What a user can choose about a workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct WorkloadOptions {
    /// Number of client threads.
    pub concurrency: usize,
    /// Operations per second of all threads together, at the times of a Poisson process; as many as the system can take if
    /// absent.
    pub rate_per_second: Option<f64>,
    /// How many keys are worked on at a time, by as many groups of threads.
    pub key_count: usize,
    /// After so many operations a key is done, and its group goes on to a new one.
    pub ops_per_key: u64,
    /// A key is done, too, when so many processes may have worked on it: every operation that ended `info` makes a new
    /// process, and all of them stay concurrent with the rest of the key's history. If absent, twice as many as there are
    /// threads that work on it, and at least 20.
    pub processes_per_key: Option<usize>,
    /// Which values are written.
    pub values: WrittenValues,
    /// Whether registers are compared-and-set, besides reads and writes.
    pub compare_and_set: bool,
    /// No operation is invoked later than so long after the first.
    pub time_limit_ms: u64,
    /// About how long the system needs to choose a new leader.
    pub failover_ms: u64,
    /// The seed of the run.
    pub seed: Seed,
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
            time_limit_ms: 30_000,
            failover_ms: 1_000,
            seed: Seed(0),
        }
    }
}

impl WorkloadOptions {
    /// How many threads work on a key; the last key gets what remains of the division as well.
    pub fn threads_per_key(&self) -> usize {
        (self.concurrency / self.key_count.max(1)).max(1)
    }

    /// `generator` on the client threads, with the rate and the time limit.
    pub(crate) fn paced(&self, generator: impl Generator + 'static) -> BoxGenerator {
        let time_limit = Duration::from_millis(self.time_limit_ms);
        match self.rate_per_second {
            None => on_clients(generator.time_limit(time_limit)).boxed(),
            Some(rate) => {
                let mean = Duration::from_secs_f64(1.0 / rate);
                on_clients(generator.stagger(mean, self.seed.fork("rate")).time_limit(time_limit)).boxed()
            }
        }
    }

    /// The workload `name` on the keys 0, 1, 2, …, each for one group of threads. `operations` are those on a key, which gets a seed of
    /// its own, until one of the limits of a key is reached. At the end, `last` is tried on every key that was used until it is `ok`.
    pub(crate) fn key_by_key(
        &self,
        name: &str,
        operations: impl Fn(&Value, Seed) -> BoxGenerator + Send + 'static,
        last: impl Fn(&Value) -> Op + Send + 'static,
    ) -> Workload {
        let used = Arc::new(AtomicI64::new(0));
        let counter = Arc::clone(&used);
        let keys = std::iter::from_fn(move || Some(Value::Int(counter.fetch_add(1, Ordering::SeqCst))));
        let seed = self.seed.fork(name);
        let (ops_per_key, processes_per_key) = (self.ops_per_key, self.process_limit());
        let on_key = move |key: &Value| {
            let seed = seed.fork_index(key.as_int().unwrap_or(0).cast_unsigned());
            operations(key, seed).limit(ops_per_key).process_limit(processes_per_key).boxed()
        };
        let generator = self.paced(concurrent_keys(self.threads_per_key(), keys, on_key));
        Workload { generator, final_generator: Some(at_the_end(used, last)) }
    }

    fn validate(&self) -> Result<(), WorkloadError> {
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
        if self.concurrency > MAXIMUM_CONCURRENCY {
            let reason = format!("must be at most {MAXIMUM_CONCURRENCY}");
            return Err(WorkloadError::option("concurrency", self.concurrency, reason));
        }
        if self.key_count > self.concurrency {
            let reason = format!("more keys at a time than there are threads ({})", self.concurrency);
            return Err(WorkloadError::option("key-count", self.key_count, reason));
        }
        if self.process_limit() < self.largest_group() {
            let reason = format!("{} threads work on a key", self.largest_group());
            return Err(WorkloadError::option("processes-per-key", self.process_limit(), reason));
        }
        if self.values == WrittenValues::Below(0) {
            return Err(WorkloadError::option("values", "below 0", "no integer from 0 is below 0"));
        }
        match self.rate_per_second {
            // The lower bound keeps 1/rate within what a Duration can say.
            Some(rate) if !(rate.is_finite() && rate >= 1e-6) => {
                Err(WorkloadError::option("rate", rate, "must be a number of at least 0.000001"))
            }
            _ => Ok(()),
        }
    }

    /// How many processes may work on a key.
    pub fn process_limit(&self) -> usize {
        self.processes_per_key.unwrap_or_else(|| (2 * self.largest_group()).max(20))
    }

    fn largest_group(&self) -> usize {
        let per_key = self.threads_per_key();
        per_key + self.concurrency.saturating_sub(per_key * self.key_count)
    }
}

/// `last` on each of the keys 0, 1, 2, …, of which `used` is the number by then, until it is `ok`.
pub(crate) fn at_the_end(used: Arc<AtomicI64>, last: impl Fn(&Value) -> Op + Send + 'static) -> BoxGenerator {
    let mut next = 0;
    let used_keys = std::iter::from_fn(move || {
        (next < used.load(Ordering::SeqCst)).then(|| {
            next += 1;
            Value::Int(next - 1)
        })
    });
    let until_ok = move |key: &Value| repeat(last(key)).until_ok().limit(LAST_ATTEMPTS).boxed();
    on_clients(concurrent_keys(1, used_keys, until_ok)).boxed()
}

/// More threads than any machine of ours serves: a limit on everything.
const MAXIMUM_CONCURRENCY: usize = 100_000;

/// A workload cannot be built as asked.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[allow(missing_docs, reason = "the messages say what it is")]
pub enum WorkloadError {
    #[error("unknown workload `{name}`. Use {}", known.join(", "))]
    UnknownWorkload { name: String, known: Vec<&'static str> },
    #[error("{option} = {value}: {reason}")]
    Option { option: &'static str, value: String, reason: String },
}

impl WorkloadError {
    pub(crate) fn option(
        option: &'static str,
        value: impl fmt::Display,
        reason: impl Into<String>,
    ) -> WorkloadError {
        WorkloadError::Option { option, value: value.to_string(), reason: reason.into() }
    }
}

/// A line of the table of workloads.
#[derive(Clone, Copy, Debug)]
pub struct WorkloadEntry {
    /// Its name.
    pub name: &'static str,
    /// One line for a person.
    pub summary: &'static str,
    /// The model that checks its histories, as `labrys check --model` calls it, or the checker of session guarantees. Nothing was there before the
    /// first operation.
    pub model: &'static str,
    /// The workload whose operations its clients must have: itself, or another one, with which a system then has this one too.
    pub clients: &'static str,
    /// Its share of the runs without `--workload`, if the system names it, is in proportion to this. 0: only for systems that
    /// name no other.
    pub weight: u32,
    /// Builds it. The options have been validated.
    pub build: fn(&WorkloadOptions) -> Workload,
}

/// The workload called `name`.
pub fn build(name: &str, options: &WorkloadOptions) -> Result<Workload, WorkloadError> {
    let entry = entry(name)?;
    options.validate()?;
    Ok((entry.build)(options))
}

/// The row of the workload called `name`.
pub fn entry(name: &str) -> Result<&'static WorkloadEntry, WorkloadError> {
    WORKLOADS.iter().find(|entry| entry.name == name).ok_or_else(|| WorkloadError::UnknownWorkload {
        name: name.to_owned(),
        known: WORKLOADS.iter().map(|entry| entry.name).collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Simulation;

    #[test]
    fn the_seed_decides_the_operations_of_every_workload() {
        for entry in WORKLOADS {
            let run = |seed| {
                let options =
                    WorkloadOptions { seed: Seed(seed), time_limit_ms: 1_000, ..Default::default() };
                let workload = build(entry.name, &options).expect(entry.name);
                Simulation::new(options.concurrency).run(workload.generator)
            };
            assert_eq!(run(1), run(1), "{}", entry.name);
            assert_ne!(run(1), run(2), "{}", entry.name);
        }
    }

    #[test]
    fn an_unknown_workload_is_an_error_that_names_the_known_ones() {
        let error = build("registry", &WorkloadOptions::default()).err().expect("it is unknown");
        let names: Vec<&str> = WORKLOADS.iter().map(|entry| entry.name).collect();
        assert_eq!(error.to_string(), format!("unknown workload `registry`. Use {}", names.join(", ")));
    }

    #[test]
    fn any_number_of_threads_is_right_with_the_defaults() {
        for concurrency in [2, 3, 7, 50, 1000] {
            build("register", &WorkloadOptions { concurrency, ..WorkloadOptions::default() })
                .expect("nothing else was asked for");
        }
    }

    #[test]
    fn options_that_make_no_sense_are_errors_that_name_the_option() {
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
            (WorkloadOptions { values: WrittenValues::Below(0), ..WorkloadOptions::default() }, "values"),
            (WorkloadOptions { rate_per_second: Some(0.0), ..WorkloadOptions::default() }, "rate"),
            (WorkloadOptions { rate_per_second: Some(-1.0), ..WorkloadOptions::default() }, "rate"),
            (WorkloadOptions { rate_per_second: Some(f64::NAN), ..WorkloadOptions::default() }, "rate"),
        ];
        for (options, expected) in refused {
            match build("register", &options).err() {
                Some(WorkloadError::Option { option, .. }) => assert_eq!(option, expected),
                other => panic!("{expected}: {other:?}"),
            }
        }
    }
}
