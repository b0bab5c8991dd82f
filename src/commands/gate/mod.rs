//! `labrys gate`: several campaigns within a time budget. Only failures that are not known make it fail.

mod campaign;
mod file;
mod findings;
mod queue;
mod results;
pub mod submit;
mod summary;
pub mod worker;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, anyhow};
use labrys_checker::verdict::Validity;
use labrys_harness::interrupt;
use labrys_simulator::failure::Failure as Violation;
use serde::Serialize;

use self::campaign::{Campaign, Plan};
use self::file::GateFile;
use self::findings::{Day, signature};
use self::results::Status;
pub use self::results::{FILE, Results};
use self::summary::Summary;
use super::child_run::RunResult;
use crate::exit::{self, Failure, Outcome};
use crate::output::{print_json, write_file};
use crate::pipeline::{Pipeline, PipelineFiles, after_writing};
use crate::shard::Shard;

const EXAMPLES: &str = "\
Examples:
  labrys gate gate.toml                               run the campaigns of the file until its budget ends
  labrys gate gate.toml --budget 2h                   search longer, e.g. every night
  labrys gate gate.toml --seed 20261121               repeat the runs of that day
  labrys gate gate.toml --seed 20261121 --shard 3/10  run a tenth of them, on the third of ten machines

docs/gate.md explains the file, known failures, and several machines.

Exit codes: 0 no new failure, 1 a new failure, 2 a result is unknown, 254 wrong usage, 255 a run ended without a verdict.";

/// Largest seed of a gate. The seeds of its runs have six more digits, and a run can record 63 bits.
const LARGEST_SEED: u64 = 9_000_000_000_000;
/// How often the number of runs is printed.
const PRINT: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    #[command(flatten)]
    gate: GateOptions,
    /// Part of the runs: NUMBER/COUNT, e.g. 3/10 on the third of ten machines; `labrys merge` joins the results [default: all runs]
    #[arg(long, value_name = "K/N")]
    shard: Option<Shard>,
}

/// The options that `labrys submit` has, too.
#[derive(clap::Args)]
pub struct GateOptions {
    /// TOML file with the campaigns and their time budget
    #[arg(value_name = "GATE.TOML")]
    file: PathBuf,
    /// Time for all campaigns; no run begins later [default: `budget` in the file]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    budget: Option<Duration>,
    /// Seed of all random choices [default: today's date in UTC, e.g. 20261121]
    #[arg(long, value_name = "U64", value_parser = clap::value_parser!(u64).range(..=LARGEST_SEED))]
    seed: Option<u64>,
    /// Directory for the results, gate.json, and for the run directories
    #[arg(long, value_name = "DIR", default_value = "labrys-runs")]
    out: PathBuf,
    /// Print the results as JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    outputs: PipelineFiles,
}

pub fn run(arguments: &Arguments) -> Outcome {
    interrupt::install()?;
    let options = &arguments.gate;
    let mut pipeline = Pipeline::new(&options.outputs);
    let outcome = GateFile::read(&options.file).map_err(Failure::usage).and_then(|file| {
        let shard = arguments.shard.unwrap_or_default();
        run_gate(options, file, shard, &mut pipeline, |campaigns, budget, results| {
            run_all(campaigns, budget, results);
            Ok(())
        })
    });
    pipeline.finish(outcome)
}

/// Runs a gate. `run_all` makes the runs of the campaigns within the budget, and adds them to the results.
fn run_gate(
    options: &GateOptions,
    file: GateFile,
    shard: Shard,
    pipeline: &mut Pipeline<'_>,
    run_all: impl FnOnce(Vec<Campaign<'_>>, Duration, &mut Results) -> Result<(), Failure>,
) -> Outcome {
    let day = Day::of(SystemTime::now());
    let plan = Plan {
        seed: options.seed.unwrap_or(day.as_number()),
        shard,
        runs: file.runs,
        repetitions: file.repetitions,
        shrink_runs: file.shrink_runs,
        out: prepared(&options.out)?,
    };
    let mut results = Results {
        schema: Results::SCHEMA,
        seed: plan.seed,
        day,
        shard_count: plan.shard.count,
        shards: BTreeSet::from([plan.shard.number]),
        campaigns: file.campaigns.keys().map(|name| (name.clone(), Vec::new())).collect(),
        findings: file.findings,
        reproductions: BTreeMap::new(),
    };
    let campaigns = file.campaigns.into_iter().map(|(name, options)| Campaign::new(name, options, &plan));
    let campaigns = campaigns.collect::<Result<Vec<_>, _>>()?;
    eprintln!("seed {}  {}", plan.seed, plan.out.display());
    run_all(campaigns, options.budget.unwrap_or(file.budget), &mut results)?;
    let written = write(&results, &plan.out);
    let concluded = conclude(&results, Vec::new(), options.json, &options.file, pipeline);
    after_writing(written, concluded)
}

/// The directory of the results, without those of an earlier gate: they must not count if this one is interrupted.
fn prepared(out: &Path) -> anyhow::Result<PathBuf> {
    let in_directory = || out.display().to_string();
    fs::create_dir_all(out).with_context(in_directory)?;
    let out = fs::canonicalize(out).with_context(in_directory)?;
    match fs::remove_file(out.join(FILE)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error).with_context(in_directory),
        _ => Ok(out),
    }
}

/// Runs the campaigns until the budget ends. Each begins once before any failure is repeated, which takes time. After that, the next run is
/// always of the campaign that has had the least time.
fn run_all(mut campaigns: Vec<Campaign<'_>>, budget: Duration, results: &mut Results) {
    let started = Instant::now();
    let mut first_runs = Vec::new();
    for campaign in campaigns.iter_mut().take_while(|_| started.elapsed() < budget) {
        let turn = Instant::now();
        let runs = campaign.next_runs();
        for run in &runs {
            print(run, campaign, results);
        }
        campaign.spent += turn.elapsed();
        first_runs.push(runs);
    }
    for (campaign, runs) in campaigns.iter_mut().zip(first_runs) {
        let turn = Instant::now();
        for run in runs {
            add(run, campaign, results);
        }
        campaign.spent += turn.elapsed();
    }
    let mut printed = started;
    // After a signal, runs are unknown at once. One of them is recorded, so that gate.json cannot pass in `labrys merge`.
    let mut is_interrupted = false;
    while started.elapsed() < budget && !is_interrupted {
        is_interrupted = interrupt::received().is_some();
        let open = campaigns.iter_mut().filter(|campaign| campaign.goes_on());
        let Some(campaign) = open.min_by_key(|campaign| campaign.spent) else { break };
        let turn = Instant::now();
        for run in campaign.next_runs() {
            print(&run, campaign, results);
            add(run, campaign, results);
        }
        campaign.spent += turn.elapsed();
        if printed.elapsed() >= PRINT {
            printed = Instant::now();
            let runs: usize = results.campaigns.values().map(Vec::len).sum();
            let so_far = Duration::from_secs(started.elapsed().as_secs());
            eprintln!(
                "{} of {}, runs: {runs}",
                humantime::format_duration(so_far),
                humantime::format_duration(budget)
            );
        }
    }
}

/// The violations of a run that are not known, and have not been repeated.
fn new_violations(run: &RunResult, campaign: &Campaign<'_>, results: &Results) -> Vec<Violation> {
    let is_new = |violation: &&Violation| {
        let signature = signature(&campaign.name, &violation.of);
        results.status(&signature) != Status::Known && !results.reproductions.contains_key(&signature)
    };
    run.violates.iter().filter(is_new).cloned().collect()
}

/// Prints a run; of thousands of simulated ones only those that say something.
fn print(run: &RunResult, campaign: &Campaign<'_>, results: &Results) {
    let is_new = !new_violations(run, campaign, results).is_empty();
    if is_new || run.error.is_some() || run.is(Validity::Unknown) || !campaign.is_simulated() {
        eprintln!("{} seed {}: {}", campaign.name, run.seed, run.in_words());
    }
}

/// Adds a run to the results. If it fails in a new way, it is repeated.
fn add(mut run: RunResult, campaign: &Campaign<'_>, results: &mut Results) {
    let new = new_violations(&run, campaign, results);
    if !new.is_empty() {
        match campaign.reproduce(&mut run, &new) {
            // Interrupted repetitions say nothing about the failure.
            _ if interrupt::received().is_some() => {}
            Ok(reproductions) => results.reproductions.extend(reproductions),
            // The failure counts all the same.
            Err(failure) => eprintln!("labrys: warning: {}", exit::in_words(&failure.error)),
        }
    }
    results.campaigns.entry(campaign.name.clone()).or_default().push(run);
}

/// The results in `gate.json` and of `--json`.
#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    results: &'a Results,
    summary: &'a Summary<'a>,
}

fn write(results: &Results, out: &Path) -> anyhow::Result<()> {
    let results = &results.relative_to(out);
    let summary = &Summary::of(results, Vec::new());
    write_file(&out.join(FILE), serde_json::to_vec_pretty(&Report { results, summary })?)
}

/// Prints the results, and ends with their exit code. `missing_shards` are those that should be in the results, but are not. The results are
/// about `file` in the pipeline.
pub fn conclude(
    results: &Results,
    missing_shards: Vec<u64>,
    json: bool,
    file: &Path,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    let summary = &Summary::of(results, missing_shards);
    print!("\n{}", summary.text());
    for suite in summary.suites(file) {
        pipeline.add(suite);
    }
    if json {
        print_json(&Report { results, summary })?;
    }
    match (summary.exit_code, &summary.first_error) {
        (exit::ENVIRONMENT, Some(error)) => {
            Err(Failure::environment(anyhow!("runs ended without a verdict; the first: {error}")))
        }
        (exit::ENVIRONMENT, None) => Err(Failure::environment(anyhow!("the results of shards are missing"))),
        (code, _) => Ok(code),
    }
}

#[cfg(test)]
mod tests;
