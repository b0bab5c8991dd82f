//! The child process that takes one measurement. It reads a [`Job`] as a line of JSON and writes
//! [`Reply`]s.
//!
//! It leads its own process group, and kills that group when its standard input closes. So nothing
//! outlives the parent.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;
use labrys_checker::linearizable::{Algorithm, Search};
use labrys_checker::transactions::consistency::Level;
use labrys_checker::verdict::{UnknownKind, Validity, Verdict};
use labrys_checker::{Budget, CheckSpec};
use labrys_config::verdict::spec_of_model;
use labrys_history::{Format, History, ReadOptions, read_history};
use labrys_seed::Seed;
use nix::sys::resource::{Resource, UsageWho, getrusage, setrlimit};
use nix::sys::signal::{Signal, killpg};
use nix::sys::time::TimeValLike as _;
use nix::unistd::{Pid, getpgrp};
use procfs_core::process::Status;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::rows::Row;
use crate::simulation::{self, Runs};
use crate::{files, own};

/// A fast check is repeated for up to this long. The fastest round is reported, because noise only
/// ever adds time.
const REPEAT_FOR: Duration = Duration::from_millis(200);
const ROUNDS_LIMIT: usize = 20;

/// The search that a check does without, if any, as its position in [`Search::ALL`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Without(pub Option<usize>);

impl Without {
    pub const NONE: Without = Without(None);

    fn algorithm(self) -> Algorithm {
        self.0.map_or(Algorithm::Auto, |position| Algorithm::Without(Search::ALL[position]))
    }
}

/// A history for a built-in model.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Source {
    Generated {
        row: Row,
        seed: u64,
    },
    /// Its model is inferred.
    File(PathBuf),
}

impl Source {
    fn load(&self) -> anyhow::Result<(History, CheckSpec)> {
        let (history, spec) = match self {
            Source::Generated { row, seed } => (
                row.recipe().history(Seed(*seed))?,
                spec_of_model(row.kind.model(), Level::default().name()),
            ),
            Source::File(path) => {
                (read_history(path, &ReadOptions::default())?.history, CheckSpec::default())
            }
        };
        Ok((history, CheckSpec { allow_vacuous: true, ..spec }))
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Job {
    /// Check a history once. Returns [`own::Cell`].
    CheckOnce { source: Source, without: Without, time_limit: Duration },
    /// Generate the history of a row and check it. Returns [`Checked`].
    Check { row: Row, seed: u64, time_limit: Duration, memory_limit_bytes: usize },
    /// Generate the history of a row and write it to a file. Returns `()`.
    Write { row: Row, seed: u64, format: Format, file: PathBuf },
    /// Read a file with the bare parser. Returns its CPU seconds.
    Parse { file: PathBuf },
    /// Check a file with a user's model in Rust. Returns [`own::Cell`].
    CheckOwn { kind: own::Kind, file: PathBuf, limit_seconds: u64, without: Without },
    /// Simulate the store. Returns [`simulation::Cost`].
    Simulate(Runs),
    /// Run a shell command. Returns [`Ran`].
    Run { command: String, memory_limit_bytes: usize },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// Preparation is complete, and the time limit starts.
    Ready,
    Done(Value),
    Failed(String),
}

/// The verdict and the cost of a shell command.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ran {
    /// The meaning of the exit code, if it is a verdict.
    #[serde(flatten)]
    pub validity: Option<Validity>,
    /// How the command ended.
    pub note: String,
    pub milliseconds: f64,
    pub cpu_seconds: f64,
    /// Peak memory of its largest process.
    pub peak_bytes: u64,
}

/// The verdict and the cost of a check.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Checked {
    #[serde(flatten)]
    pub validity: Validity,
    pub reason: String,
    pub algorithm: String,
    /// Wall-clock time of the fastest round.
    pub milliseconds: f64,
    /// Wall-clock time of the first round.
    pub first_milliseconds: f64,
    /// CPU time of the fastest round, summed over all threads. Unlike wall-clock time, it hardly
    /// depends on the machine's load.
    pub cpu_milliseconds: f64,
    pub rounds: usize,
    /// Resident memory before the first round: the program and the history.
    pub loaded_bytes: u64,
    /// Peak resident memory since the first round began.
    pub peak_bytes: u64,
}

/// Reads a job from standard input, runs it, and writes the result to standard output.
pub fn serve_row() -> anyhow::Result<()> {
    let mut job = String::new();
    std::io::stdin().read_line(&mut job)?;
    let job: Job = serde_json::from_str(&job).context("reading the job")?;
    std::thread::spawn(exit_with_parent);
    send(&execute(job).map_or_else(|error| Reply::Failed(format!("{error:#}")), Reply::Done))
}

/// Kills this process group when standard input closes.
fn exit_with_parent() {
    let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    // If this process was started by hand, the group may be the shell's.
    if getpgrp() == Pid::this() {
        let _ = killpg(getpgrp(), Signal::SIGKILL);
    }
    std::process::exit(1);
}

fn send(reply: &Reply) -> anyhow::Result<()> {
    Ok(writeln!(std::io::stdout(), "{}", serde_json::to_string(reply)?)?)
}

fn execute(job: Job) -> anyhow::Result<Value> {
    match job {
        Job::Check { row, seed, time_limit, memory_limit_bytes } => {
            Ok(json!(check_row(&row, seed, time_limit, memory_limit_bytes)?))
        }
        Job::Write { row, seed, format, file } => {
            files::write(&row, seed, format, &file)?;
            Ok(Value::Null)
        }
        Job::Parse { file } => Ok(json!(files::parse(&file)?)),
        Job::CheckOnce { source, without, time_limit } => {
            Ok(json!(check_once(&source, without, time_limit)?))
        }
        Job::CheckOwn { kind, file, limit_seconds, without } => {
            send(&Reply::Ready)?;
            Ok(json!(own::check_in_rust(kind, &file, limit_seconds, without.algorithm())?))
        }
        Job::Simulate(runs) => {
            send(&Reply::Ready)?;
            Ok(json!(simulation::execute(&runs)?))
        }
        Job::Run { command, memory_limit_bytes } => {
            Ok(json!(run_command(&command, memory_limit_bytes)?))
        }
    }
}

fn check_once(
    source: &Source,
    without: Without,
    time_limit: Duration,
) -> anyhow::Result<own::Cell> {
    let (history, spec) = source.load()?;
    send(&Reply::Ready)?;
    let before = cpu_used()?;
    let started = Instant::now();
    let clock = move || started.elapsed();
    let budget = Budget::unlimited().with_time_limit(&clock, time_limit);
    let algorithm = without.algorithm();
    let context = labrys_checker::Context { budget, algorithm, ..Default::default() };
    let validity = labrys_import::check(&history, &spec, &context)?.validity;
    let cpu_seconds = cpu_used()?.saturating_sub(before).as_secs_f64();
    Ok(if validity.is_unknown() {
        own::Cell::OverLimit
    } else {
        own::Cell::Decided { validity, cpu_seconds }
    })
}

fn check_row(
    row: &Row,
    seed: u64,
    time_limit: Duration,
    memory_limit_bytes: usize,
) -> anyhow::Result<Checked> {
    let (history, spec) = Source::Generated { row: *row, seed }.load()?;
    // The checker enforces its own limit; this is a backstop for memory that it does not track.
    let data_bytes = status_bytes(|status| status.vmdata)?;
    limit_memory(
        data_bytes + memory_limit_bytes as u64 + memory_limit_bytes as u64 / 2 + (64 << 20),
    )?;
    // Reset the kernel's record of peak memory. If that fails, the peak also covers the generation
    // of the history. That is harmless, because generating needs no more memory than the history
    // itself.
    let _ = std::fs::write("/proc/self/clear_refs", "5");
    let loaded_bytes = status_bytes(|status| status.vmrss)?;
    send(&Reply::Ready)?;
    let mut times: Vec<(Duration, Duration)> = Vec::new();
    let begun = Instant::now();
    let verdict = loop {
        let before = cpu_used()?;
        let started = Instant::now();
        let clock = move || started.elapsed();
        let budget = Budget::unlimited().with_time_limit(&clock, time_limit);
        let budget = budget.with_memory_limit_bytes(memory_limit_bytes);
        let context = labrys_checker::Context {
            budget,
            algorithm: row.kind.algorithm(),
            ..Default::default()
        };
        let verdict = labrys_import::check(&history, &spec, &context)?;
        times.push((started.elapsed(), cpu_used()?.saturating_sub(before)));
        if begun.elapsed() >= REPEAT_FOR || times.len() >= ROUNDS_LIMIT {
            break verdict;
        }
    };
    let check = verdict.checks.first().context("no check in the verdict")?;
    let milliseconds = |time: Duration| time.as_secs_f64() * 1e3;
    let (time, cpu_time) = times.iter().min().copied().unwrap_or_default();
    Ok(Checked {
        validity: verdict.validity,
        reason: check.reason.clone(),
        algorithm: algorithm(&verdict),
        milliseconds: milliseconds(time),
        first_milliseconds: times.first().map_or(0.0, |(time, _)| milliseconds(*time)),
        cpu_milliseconds: milliseconds(cpu_time),
        rounds: times.len(),
        loaded_bytes,
        peak_bytes: status_bytes(|status| status.vmhwm)?,
    })
}

/// Returns the names of the algorithms that decided the partitions.
fn algorithm(verdict: &Verdict) -> String {
    let partitions = verdict.checks.iter().flat_map(|check| &check.partitions);
    let names: BTreeSet<&str> = partitions.map(|partition| partition.algorithm.as_str()).collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}

fn run_command(command: &str, memory_limit_bytes: usize) -> anyhow::Result<Ran> {
    limit_memory(memory_limit_bytes as u64)?;
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(command).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    send(&Reply::Ready)?;
    let started = Instant::now();
    let status = shell.status().context("starting sh")?;
    let milliseconds = started.elapsed().as_secs_f64() * 1e3;
    // The peak of the largest child process, in KiB.
    let peak_kibibytes = getrusage(UsageWho::RUSAGE_CHILDREN)?.max_rss();
    Ok(Ran {
        validity: match status.code() {
            Some(0) => Some(Validity::Valid),
            Some(1) => Some(Validity::Invalid),
            Some(2) => Some(Validity::Unknown(UnknownKind::Limit)),
            _ => None,
        },
        note: status.code().map_or("killed".to_owned(), |code| format!("exit {code}")),
        milliseconds,
        cpu_seconds: cpu_used_by(UsageWho::RUSAGE_CHILDREN)?.as_secs_f64(),
        peak_bytes: u64::try_from(peak_kibibytes).unwrap_or(0) * 1024,
    })
}

/// Limits the private memory of this process and of each of its children.
fn limit_memory(bytes: u64) -> anyhow::Result<()> {
    Ok(setrlimit(Resource::RLIMIT_DATA, bytes, bytes)?)
}

/// Returns the CPU time of this process so far.
pub(crate) fn cpu_used() -> anyhow::Result<Duration> {
    cpu_used_by(UsageWho::RUSAGE_SELF)
}

fn cpu_used_by(who: UsageWho) -> anyhow::Result<Duration> {
    let usage = getrusage(who)?;
    Ok(Duration::from_micros(u64::try_from(
        (usage.user_time() + usage.system_time()).num_microseconds(),
    )?))
}

/// Returns a size from `/proc/self/status`, in bytes.
pub(crate) fn status_bytes(field: fn(Status) -> Option<u64>) -> anyhow::Result<u64> {
    let kibibytes = labrys_host::proc::status(std::process::id().cast_signed()).and_then(field);
    Ok(1024 * kibibytes.context("/proc/self/status lacks a size")?)
}
