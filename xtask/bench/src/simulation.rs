//! `cargo xtask bench store-sim`: how fast the store's simulator is, and how much memory a run uses.
//!
//! Each row runs in its own process on one core: one long run for memory, then several seeds for speed. A run includes the oracles and the
//! checkers.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::{Context, bail};
use labrys_checker::Budget;
use labrys_checker::verdict::Validity;
use labrys_harness::config::{Concurrency, TestOptions};
use labrys_seed::Seed;
use labrys_store_simulator::{Config, Options, run as simulate};
use serde::{Deserialize, Serialize};

use crate::jobs;
use crate::row_process::{Job, Reply, cpu_used, status_bytes};
use crate::table;

/// The text below the options in `--help`.
pub const AFTER_HELP: &str = "\
Each row: the register workload with 10 clients and 100 operations a second on 3 or 5 nodes; without faults, or with every family of \
faults (--nemesis all). Times are single-core seconds for whole runs, from node start-up to the verdict. Memory is \
the peak of a ten-minute run, including the history and the checkers, scaled to one hour.

Examples:
  cargo xtask bench store-sim
  cargo xtask bench store-sim --seeds 50 --json
  cargo xtask bench store-sim --markdown docs/performance.md

Exit codes: 0, even if a row is slow; 1 if a run was not valid; 255 if a process cannot be started, or at Ctrl-C.";

/// Options of `cargo xtask bench store-sim`.
#[derive(Clone, Debug, clap::Args)]
pub struct SimulationOptions {
    /// Number of runs per row, starting at seed 1
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    pub seeds: u64,
    /// Simulated length of each run
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = crate::store::parse_positive)]
    pub length: Duration,
    /// Simulated length of the run that measures memory
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = crate::store::parse_positive)]
    pub memory_length: Duration,
    /// Print the results as JSON on standard output, and the table on standard error
    #[arg(long)]
    pub json: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Runs {
    nodes: usize,
    clients: usize,
    has_faults: bool,
    seeds: u64,
    length: Duration,
    memory_length: Duration,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Cost {
    /// Total simulated time.
    simulated_s: f64,
    /// CPU time.
    core_s: f64,
    events: u64,
    /// Resident memory that the long run added, and its simulated length.
    held_bytes: u64,
    held_after_s: f64,
    not_valid: u64,
}

/// A row of the table.
#[derive(Clone, Debug, Serialize)]
pub struct SimulationRow {
    nodes: usize,
    clients: usize,
    has_faults: bool,
    /// Simulated seconds per CPU second.
    simulated_s_per_s: f64,
    events_per_s: f64,
    events_per_simulated_s: f64,
    bytes_per_simulated_hour: f64,
    runs: u64,
    not_valid: u64,
}

/// The results.
#[derive(Clone, Debug, Serialize)]
pub struct SimulationReport {
    /// Description of the machine.
    pub machine: String,
    /// One row per configuration.
    pub rows: Vec<SimulationRow>,
}

impl SimulationReport {
    /// Returns whether any run was not valid. No defect is enabled, so every run should be valid.
    #[must_use]
    pub fn is_wrong(&self) -> bool {
        self.rows.iter().any(|row| row.not_valid > 0)
    }

    /// Formats the results as a Markdown table.
    #[must_use]
    pub fn markdown(&self) -> String {
        let mut text = format!(
            "Machine: {}. Times are single-core seconds.\n\n\
             | nodes | clients | faults | simulated seconds per second | events per second | events per simulated second | memory per simulated hour | runs |\n\
             | --- | --- | --- | --- | --- | --- | --- | --- |\n",
            self.machine
        );
        for row in &self.rows {
            text.push_str(&format!(
                "| {} | {} | {} | {:.0} × | {:.2} million | {:.0} | {:.0} MB | {} |\n",
                row.nodes,
                row.clients,
                if row.has_faults { "all kinds" } else { "none" },
                row.simulated_s_per_s,
                row.events_per_s / 1e6,
                row.events_per_simulated_s,
                row.bytes_per_simulated_hour / 1e6,
                row.runs,
            ));
        }
        text
    }
}

const ROW_TIME_LIMIT: Duration = Duration::from_secs(1_800);

/// Measures all rows.
pub fn run(options: &SimulationOptions) -> anyhow::Result<SimulationReport> {
    let interrupted = jobs::interrupted()?;
    let mut report = SimulationReport { machine: table::machine(), rows: Vec::new() };
    for (nodes, has_faults) in [(3, false), (5, false), (3, true), (5, true)] {
        let runs = Runs {
            nodes,
            clients: 10,
            has_faults,
            seeds: options.seeds,
            length: options.length,
            memory_length: options.memory_length,
        };
        eprintln!("{nodes} nodes, {}", if has_faults { "all kinds of faults" } else { "no faults" });
        report.rows.push(row(&runs, measured(&runs, &interrupted)?));
    }
    Ok(report)
}

fn measured(runs: &Runs, interrupted: &AtomicBool) -> anyhow::Result<Cost> {
    match jobs::execute(&Job::Simulate(*runs), ROW_TIME_LIMIT, interrupted)? {
        Ok(Reply::Simulated(cost)) => Ok(cost),
        Ok(other) => bail!("not measured: {other:?}"),
        Err(ended) => bail!("not measured: the process {}", ended.describe()),
    }
}

fn row(runs: &Runs, cost: Cost) -> SimulationRow {
    SimulationRow {
        nodes: runs.nodes,
        clients: runs.clients,
        has_faults: runs.has_faults,
        simulated_s_per_s: cost.simulated_s / cost.core_s,
        events_per_s: cost.events as f64 / cost.core_s,
        events_per_simulated_s: cost.events as f64 / cost.simulated_s,
        bytes_per_simulated_hour: cost.held_bytes as f64 / cost.held_after_s * 3_600.0,
        runs: runs.seeds,
        not_valid: cost.not_valid,
    }
}

fn config(runs: &Runs, seed: u64, length: Duration) -> anyhow::Result<Config> {
    let options = TestOptions {
        nodes: Some(runs.nodes),
        concurrency: Some(Concurrency::Threads(runs.clients)),
        nemesis: Some(vec![if runs.has_faults { "all" } else { "none" }.to_owned()]),
        nemesis_interval: Some(Duration::from_secs(2)),
        rate: Some(100.0),
        time_limit: Some(length),
        ..TestOptions::default()
    };
    Ok(Options::from(options).resolve(Seed(seed))?)
}

/// Takes the measurement, in the child process.
pub(crate) fn execute(runs: &Runs) -> anyhow::Result<Cost> {
    let mut cost =
        Cost { simulated_s: 0.0, core_s: 0.0, events: 0, held_bytes: 0, held_after_s: 0.0, not_valid: 0 };
    // The long run comes first, because memory freed by earlier runs would hide its allocations.
    let before_bytes = status_bytes("VmRSS")?;
    let long = simulate(&config(runs, 1, runs.memory_length)?, Budget::unlimited(), false)?;
    cost.held_bytes = status_bytes("VmHWM")?.saturating_sub(before_bytes);
    cost.held_after_s = long.simulated.as_secs_f64();
    drop(long);
    for seed in 1..=runs.seeds {
        let config = config(runs, seed, runs.length)?;
        let before = cpu_used()?;
        let simulated =
            simulate(&config, Budget::unlimited(), false).with_context(|| format!("seed {seed}"))?;
        cost.core_s += cpu_used()?.saturating_sub(before).as_secs_f64();
        cost.simulated_s += simulated.simulated.as_secs_f64();
        cost.events += simulated.events;
        cost.not_valid += u64::from(simulated.verdict.validity != Validity::Valid);
    }
    Ok(cost)
}
