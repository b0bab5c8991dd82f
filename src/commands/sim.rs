//! `labrys sim`: one simulated run with a report, or many runs with a line for each that fails.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::Context;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use labrys_checker::verdict::Validity;
use labrys_harness::config::{ConfigError, SIMULATOR, TestConfig, TestOptions};
use labrys_harness::interrupt;
use labrys_harness::memory::half_of_the_memory_bytes;
use labrys_harness::run_directory::RunDirectory;
use labrys_harness::runner::is_usage;
use labrys_history::write_json_lines;
use labrys_nemesis::ScheduleWriter;
use labrys_reports::ci::Suite;
use labrys_seed::Seed;
use labrys_simulator::{Ended, Simulated};
use serde_json::{Value, json};

use super::at_least_one;
use super::child_run::RunResult;
use super::in_parallel::jobs;
use super::many_seeds::{Brief, HowToSimulate, simulate_seeds, simulate_within};
use super::test::{begin, fresh_seed, print_drawn, print_next_step, print_result, run_of};
use crate::diagram;
use crate::exit::{self, Failure, Outcome};
use crate::output::print_json;
use crate::pipeline::{Pipeline, PipelineFiles, after_writing};
use crate::shard::Shard;

const EXAMPLES: &str = "\
Examples:
  labrys sim --seed 42                              one run with a report; a seed always gives the same history
  labrys sim --seeds 1000                           seeds 1 to 1000; stop at the first run that fails
  labrys sim --seeds 1000 --seed 5000 --keep-going  seeds 5000 to 5999, all of them
  labrys sim --seeds 20 --defect quorum-off-by-one  enable a known bug
  labrys sim --seeds 100000 --shard 3/10            a tenth of the seeds, on the third of ten machines
  labrys sim shrunk.toml                            repeat the run of a file, here one of labrys shrink
  labrys sim --seeds 200 --nemesis power-cut,disk --nemesis-interval 500ms

Exit codes: 0 all valid, 1 a run was invalid or the store unavailable, 2 a verdict is unknown, 254 wrong usage, 255 the machine failed.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// TOML file with any of the options of `labrys test`
    #[arg(value_name = "CAMPAIGN.TOML")]
    campaign: Option<PathBuf>,
    #[command(flatten)]
    options: TestOptions,
    /// Number of runs, with seeds from --seed on, or from 1. Unset: one run, with a report
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    seeds: Option<u64>,
    /// Continue after a run that failed
    #[arg(long, requires = "seeds")]
    keep_going: bool,
    /// Part of the runs: NUMBER/COUNT, e.g. 3/10 on the third of ten machines [default: all runs]
    #[arg(long, value_name = "K/N", requires = "seeds")]
    shard: Option<Shard>,
    /// Number of runs at the same time [default: number of cores]
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    jobs: Option<u64>,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    outputs: PipelineFiles,
}

pub fn run(arguments: Arguments) -> Outcome {
    interrupt::install()?;
    let mut pipeline = Pipeline::new(&arguments.outputs);
    let outcome = run_all(&arguments, &mut pipeline);
    pipeline.finish(outcome)
}

fn run_all(arguments: &Arguments, pipeline: &mut Pipeline<'_>) -> Outcome {
    let file = arguments.campaign.as_deref().map(TestOptions::read).transpose().map_err(Failure::usage)?;
    let options = described(&arguments.options, file).map_err(Failure::usage)?;
    let usual = || if arguments.seeds.is_some() { Seed(1) } else { fresh_seed() };
    let first = options.seed.unwrap_or_else(usual);
    let (config, system) = run_of(&options, first).map_err(Failure::usage)?;
    match arguments.seeds {
        None => {
            print_drawn(&options, &config, &system);
            run_one(&config, arguments.json, pipeline)
        }
        Some(count) => run_many(&options, &config, count, arguments, pipeline),
    }
}

/// The simulated run that the command line and a file describe. A file means the same run to every command.
///
/// # Errors
/// The command line names another testbed. A file may name one: it may be the file of a real run.
pub(super) fn described(given: &TestOptions, file: Option<TestOptions>) -> Result<TestOptions, ConfigError> {
    if let Some(testbed) = given.testbed.as_ref().filter(|testbed| *testbed != SIMULATOR) {
        let problem = format!("this command runs in the simulator, not on `{testbed}`. Remove --testbed");
        return Err(ConfigError::Invalid { option: "--testbed", problem });
    }
    let is_free = file.is_none();
    // Only real nodes have machines, a file system and clocks that can be chosen.
    let file = file.map(|file| TestOptions { hosts: None, disk: None, clock_by: None, ..file });
    let options = given.clone().or(file.unwrap_or_default());
    let swarm = options.swarm.or(Some(is_free));
    Ok(TestOptions { testbed: Some(SIMULATOR.to_owned()), swarm, ..options })
}

/// Whether the options are wrong, or the run.
pub(super) fn failure(error: anyhow::Error) -> Failure {
    if is_usage(&error) { Failure::usage(error) } else { Failure::environment(error) }
}

/// One run, with the files that a real run writes.
pub fn run_one(config: &TestConfig, json: bool, pipeline: &mut Pipeline<'_>) -> Outcome {
    run_with_report(config, json, pipeline).map(|(exit_code, _)| exit_code)
}

fn run_with_report(
    config: &TestConfig,
    json: bool,
    pipeline: &mut Pipeline<'_>,
) -> Result<(u8, RunDirectory), Failure> {
    let directory = begin(config)?;
    let started = Instant::now();
    let simulated = simulate_within(config, half_of_the_memory_bytes(), false).map_err(failure)?;
    write_run(&directory, config, &simulated)?;
    eprintln!(
        "simulated {:.1} s in {:.2} s: {} events{}",
        simulated.simulated.as_secs_f64(),
        started.elapsed().as_secs_f64(),
        simulated.events,
        match simulated.ended {
            Ended::Whole => String::new(),
            Ended::Interrupted(interrupted) => format!("; {interrupted}"),
            _ => "; ended early".to_owned(),
        },
    );
    let exit_code = print_result(config, &directory, &simulated.verdict, json, pipeline)?;
    print_next_step(config, &directory, &simulated.verdict);
    Ok((exit_code, directory))
}

fn write_run(directory: &RunDirectory, config: &TestConfig, simulated: &Simulated) -> anyhow::Result<()> {
    let path = directory.history();
    let file = std::fs::File::create(&path).with_context(|| path.display().to_string())?;
    let mut file = std::io::BufWriter::new(file);
    write_json_lines(&mut file, simulated.history.events())?;
    std::io::Write::flush(&mut file).with_context(|| path.display().to_string())?;
    let mut schedule = ScheduleWriter::open(&directory.schedule())?;
    for fault in &simulated.schedule {
        schedule.append(fault)?;
    }
    directory.write_verdict(&simulated.verdict)?;
    // The diagram needs the run to be simulated again.
    if simulated.verdict.validity == Validity::Invalid && interrupt::received().is_none() {
        diagram::draw_failure(config, &directory.messages())?;
    }
    Ok(())
}

/// Runs many seeds. `first` is the configuration of the first one; the others may have drawn another.
fn run_many(
    options: &TestOptions,
    first: &TestConfig,
    count: u64,
    arguments: &Arguments,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    let started = Instant::now();
    if !first.defect.is_empty() {
        eprintln!("defects enabled: {}", first.defect.join(", "));
    }
    let mut errors: Vec<Failure> = Vec::new();
    let results = all_seeds(options, first.seed, count, arguments)?.into_iter();
    let briefs = results.filter_map(|(seed, result)| {
        let named = |Failure { code, error }| Failure { code, error: error.context(format!("seed {seed}")) };
        result.map_err(|error| errors.push(named(failure(error)))).ok()
    });
    let briefs: Vec<Brief> = briefs.collect();
    if briefs.is_empty() && !errors.is_empty() {
        return Err(errors.swap_remove(0));
    }
    if let Some(interrupted) = interrupt::received() {
        eprintln!("labrys: {interrupted} after {} of {count} runs", briefs.len());
    }
    let simulated_s: f64 = briefs.iter().map(|brief| brief.simulated.as_secs_f64()).sum();
    let wall_s = started.elapsed().as_secs_f64();
    let failed: Vec<&RunResult> =
        briefs.iter().map(|brief| &brief.run).filter(|run| !run.is(Validity::Valid)).collect();
    println!(
        "{} runs, seeds {} to {}: {simulated_s:.0} simulated s in {wall_s:.1} s ({:.0} x), {} failed",
        briefs.len(),
        first.seed,
        briefs.iter().map(|brief| brief.run.seed).max().unwrap_or(first.seed.0),
        simulated_s / wall_s.max(1e-9),
        failed.len(),
    );
    let reported = failed.first().filter(|_| interrupt::received().is_none());
    let (directory, written) = match reported.map(|run| report_on(run.seed, options, pipeline)).transpose() {
        Ok(directory) => (directory, Ok(())),
        Err(failure) => (None, Err(failure.error)),
    };
    // The first that failed has results of its own, with its report.
    let others = failed
        .iter()
        .skip(reported.iter().len())
        .filter_map(|run| Some((run.seed, run.validity?, run.reason.as_str())));
    let others: Vec<_> = others.collect();
    let file = directory.as_ref().map(RunDirectory::campaign);
    pipeline.add(Suite::of_seeds(&first.name, file.as_deref(), briefs.len() - failed.len(), &others));
    let without_verdict = (!errors.is_empty()).then_some(Validity::Unknown);
    let all = failed.iter().filter_map(|run| run.validity).chain(without_verdict);
    let validity = all.max().unwrap_or(Validity::Valid);
    if arguments.json {
        let failures: Vec<Value> = failed
            .iter()
            .map(|run| json!({ "seed": run.seed, "validity": run.validity, "reason": run.reason }))
            .collect();
        let checksums = briefs.iter().map(|brief| brief.history_crc32c);
        print_json(&json!({
            "schema": 1,
            "validity": validity,
            "first_seed": first.seed.0,
            "runs": briefs.len(),
            "simulated_s": simulated_s,
            "wall_s": wall_s,
            "events": briefs.iter().map(|brief| brief.events).sum::<u64>(),
            // Of all histories, in the order of the seeds: the same on every machine and for any number of jobs.
            "histories_crc32c": checksums.fold(0, |all, one| crc32c::crc32c_append(all, &one.to_le_bytes())),
            "failures": failures,
            "errors": errors.iter().map(|failure| exit::in_words(&failure.error)).collect::<Vec<_>>(),
            "run_directory": directory.as_ref().map(|directory| directory.path().display().to_string()),
        }))?;
    }
    let outcome = match errors.into_iter().next() {
        Some(failure) if validity != Validity::Invalid => Err(failure),
        _ => Ok(exit::of(validity)),
    };
    after_writing(written, outcome)
}

/// Runs one of many seeds again, with a report. The options of all of them are written beside it.
fn report_on(seed: u64, options: &TestOptions, pipeline: &mut Pipeline<'_>) -> Result<RunDirectory, Failure> {
    eprintln!("running seed {seed} again, with a report:");
    let (config, system) = run_of(options, Seed(seed)).map_err(Failure::usage)?;
    print_drawn(options, &config, &system);
    let (_, directory) = run_with_report(&config, false, pipeline)?;
    directory.write_campaign(options)?;
    Ok(directory)
}

/// Simulates the seeds of the shard, with a progress bar, and a line for each that is not valid.
fn all_seeds(
    options: &TestOptions,
    first: Seed,
    count: u64,
    arguments: &Arguments,
) -> Result<Vec<(u64, anyhow::Result<Brief>)>, Failure> {
    let shard = arguments.shard.unwrap_or_default();
    let share = shard.share_of(count)?;
    let seeds = (0..share).map(|position| first.0.wrapping_add(shard.run_at(position)));
    let how = HowToSimulate {
        jobs: jobs(arguments.jobs, share),
        keep_going: arguments.keep_going,
        is_summed: arguments.json,
    };
    let bar = progress_bar(share, "runs");
    let failed = AtomicU64::new(0);
    let on_end = |seed: u64, result: &anyhow::Result<Brief>| {
        let problem = match result {
            Ok(brief) => (!brief.run.is(Validity::Valid)).then(|| brief.run.in_words()),
            Err(error) => Some(format!("no verdict: {error}")),
        };
        if let Some(problem) = problem {
            let failed = failed.fetch_add(1, Ordering::Relaxed) + 1;
            bar.suspend(|| println!("seed {seed}: {problem}"));
            bar.set_message(format!("{failed} failed"));
        }
        bar.inc(1);
    };
    let results = simulate_seeds(seeds, options, &how, on_end);
    bar.finish_and_clear();
    Ok(results)
}

/// Shows how many of `count` things of a kind, `what`, are done.
pub(super) fn progress_bar(count: u64, what: &str) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(count), ProgressDrawTarget::stderr());
    if let Ok(style) = ProgressStyle::with_template(&format!("{{pos}}/{{len}} {what}  {{per_sec}}  {{msg}}"))
    {
        bar.set_style(style);
    }
    bar
}
