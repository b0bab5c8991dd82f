//! `cargo xtask store sim`: one run, or a series.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, bail};
use indicatif::ProgressBar;
use labrys_campaign::{Seeds, Series};
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_config::files::{from_here, write_file};
use labrys_config::run_directory::RunDirectory;
use labrys_config::shard::Shard;
use labrys_config::{ConfigError, TestOptions, TestbedKind, interrupt, invalid};
use labrys_faults::plan::FaultList;
use labrys_faults::types::ScheduleWriter;
use labrys_history::write_json_lines;
use labrys_recorded::result::RunResult;
use labrys_recorded::runs;
use labrys_reports::summary::{self, Colour};
use labrys_reports::{Inputs, RunDescription};
use labrys_run::parallel::job_count;
use labrys_seed::Seed;
use labrys_store_simulator::{Config, Options, Simulated, diagram, simulate, violation};
use serde_json::json;

use crate::{Outcome, exit_code, print_json};

/// The file of a run directory that has all its options. `test.toml` has only those that `labrys`
/// knows.
const CAMPAIGN: &str = "store.toml";

const EXAMPLES: &str = "Examples:
  cargo xtask store sim --seed 42
  cargo xtask store sim --test-count 1000                           seeds 1 to 1000, until a run \
    is invalid
  cargo xtask store sim --test-count 20 --defect quorum-off-by-one  find a known bug
  cargo xtask store sim labrys-runs/latest                          repeat a run, or try the \
    faults of one of `labrys`";

// Where the options of a run come from.
#[derive(clap::Args)]
pub struct Source {
    /// Run directory or campaign file; the command line overrides it
    #[arg(value_name = "RUN_DIR|FILE")]
    pub from: Option<PathBuf>,
    #[command(flatten, next_help_heading = "Options of a run, as in `labrys test`")]
    options: TestOptions,
}

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Number of runs, with consecutive seeds
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    test_count: Option<u64>,
    /// Start runs until this time is spent, e.g. 10m
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    budget: Option<Duration>,
    /// Number of concurrent runs [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    jobs: Option<u64>,
    /// Run only a part of the seeds, e.g. 3/10 on the third of ten machines
    #[arg(long, value_name = "K/N")]
    shard: Option<Shard>,
    /// Do not stop at the first invalid run
    #[arg(long)]
    keep_going: bool,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: Source,
}

impl Source {
    /// Merges the command line with the file. Without a file, unset options are random.
    pub fn options(&self) -> Result<Options> {
        let mut given = self.options.clone();
        if given.testbed.is_some_and(|testbed| testbed != TestbedKind::Sim) {
            bail!(invalid(
                "--testbed",
                "this command only simulates. Use `labrys test`".to_owned()
            ));
        }
        // As in `labrys test`, a fault that the user has named must take effect.
        if given
            .nemesis
            .as_ref()
            .is_some_and(|kinds| !kinds.iter().any(|kind| kind.starts_with("all")))
        {
            given.require_effect.get_or_insert_with(|| vec!["all".to_owned()]);
        }
        let file = match &self.from {
            None => TestOptions { swarm: Some(true), ..TestOptions::default() }.into(),
            Some(run) if self.is_run_of_labrys() => {
                with_recorded_faults(&RunDirectory::open(run)?)?.into()
            }
            Some(run) if run.is_dir() => read(&run.join(CAMPAIGN))?,
            Some(file) => read(file)?,
        };
        Ok(Options { test: given.or(file.test), ..file })
    }

    /// Returns whether the options are those of a run of real programs, whose seed means another
    /// run here.
    pub fn is_run_of_labrys(&self) -> bool {
        self.from.as_ref().is_some_and(|from| from.is_dir() && !from.join(CAMPAIGN).exists())
    }
}

fn read(path: &Path) -> Result<Options, ConfigError> {
    Options::parse(&labrys_config::files::read_input(path)?, path)
}

fn with_recorded_faults(run: &RunDirectory) -> Result<TestOptions> {
    // A run that injected no faults has no such file.
    let faults = run.schedule().exists().then(|| FaultList::read(&run.schedule())).transpose()?;
    let nemesis = Some(vec!["none".to_owned()]);
    let options = TestOptions::read(&run.config())?;
    Ok(TestOptions {
        faults,
        nemesis,
        require_effect: None,
        hosts: None,
        clock_by: None,
        disk: None,
        ..options
    })
}

pub fn run(arguments: &Arguments) -> Outcome {
    interrupt::install()?;
    let mut options = arguments.source.options()?;
    let first = options.test.seed.take().unwrap_or(Seed(1));
    let config = options.clone().resolve(first)?;
    if arguments.test_count.is_some() || arguments.budget.is_some() {
        return run_series(&options, first, arguments);
    }
    let result = record(&config)?;
    if arguments.json {
        print_json(&result)?;
    }
    Ok(exit_code(result.validity_or_unknown()))
}

/// Runs many seeds, and records the worst. The results do not depend on the number of jobs.
fn run_series(options: &Options, first: Seed, arguments: &Arguments) -> Outcome {
    let &Arguments { test_count, budget, jobs, shard, keep_going, json, .. } = arguments;
    let seeds = Seeds::consecutive(first.0, test_count, shard.unwrap_or_default())?;
    let bar = if test_count.is_some() {
        ProgressBar::new(seeds.remaining())
    } else {
        ProgressBar::new_spinner()
    };
    let series = Series { seeds, budget, jobs, keep_going };
    let checksums = Mutex::new(BTreeMap::new());
    let started = Instant::now();
    let run = |seed| -> Result<RunResult> {
        let config = options.clone().resolve(Seed(seed))?;
        let simulated = simulate(&config)?;
        if json {
            let checksum = crc32c::crc32c(&history_of(&simulated)?);
            checksums.lock().expect("nothing panics under the lock").insert(seed, checksum);
        }
        bar.inc(1);
        Ok(result_of(&config, &simulated))
    };
    let jobs = job_count(jobs, series.seeds.remaining());
    let mut runs = series
        .execute(jobs, |seed| run(seed).unwrap_or_else(|error| RunResult::failed(seed, &error)));
    bar.finish_and_clear();
    if let Some(last) = runs.iter().position(|run| series.stops_at(run)) {
        runs.truncate(last + 1);
    }
    let not_valid: Vec<&RunResult> = runs.iter().filter(|run| !run.is(Validity::Valid)).collect();
    not_valid.iter().for_each(|run| eprintln!("seed {}: {run}", run.seed));
    eprintln!(
        "{} of {} runs were valid, in {:.1?}",
        runs.len() - not_valid.len(),
        runs.len(),
        started.elapsed()
    );
    let validity = conclude(options, &runs)?;
    if json {
        let checksums = checksums.into_inner().expect("nothing panics under the lock");
        let checksums = runs.iter().filter_map(|run| checksums.get(&run.seed));
        let checksum = checksums.fold(0, |all, one| crc32c::crc32c_append(all, &one.to_le_bytes()));
        print_json(&json!({
            "validity": validity.name(),
            "unknown_kind": validity.unknown_kind(),
            "runs": runs.len(),
            "runs_not_valid": not_valid,
            "histories_crc32c": checksum,
        }))?;
    }
    Ok(exit_code(validity))
}

/// Returns the verdict on a series, and records the first run that has that verdict, unless it is
/// valid.
fn conclude(options: &Options, runs: &[RunResult]) -> Result<Validity> {
    let worst = runs
        .iter()
        .filter_map(|run| run.validity)
        .max()
        .unwrap_or(Validity::Unknown(UnknownKind::NothingTested));
    if interrupt::received().is_some() {
        return Ok(worst.max(Validity::Unknown(UnknownKind::Interrupted)));
    }
    if worst != Validity::Valid
        && let Some(run) = runs.iter().find(|run| run.is(worst))
    {
        record(&options.clone().resolve(Seed(run.seed))?)?;
    }
    if worst != Validity::Invalid
        && let Some(run) = runs.iter().find(|run| run.failure.error.is_some())
    {
        bail!("seed {} has no verdict", run.seed);
    }
    Ok(worst)
}

fn result_of(config: &Config, simulated: &Simulated) -> RunResult {
    RunResult {
        violates: violation::all(&simulated.verdict),
        ..RunResult::of_verdict(&config.test, &simulated.verdict)
    }
}

pub fn history_of(simulated: &Simulated) -> Result<Vec<u8>> {
    let mut lines = Vec::new();
    write_json_lines(&mut lines, simulated.history.events())?;
    Ok(lines)
}

/// Simulates one run, writes the same files as `labrys test` does, and prints its summary.
fn record(config: &Config) -> Result<RunResult> {
    let test = &config.test;
    let simulated = simulate(config)?;
    let directory = RunDirectory::create(&test.out, &test.name, SystemTime::now(), test.seed)?;
    directory.write_config(test)?;
    write_file(
        &directory.path().join(CAMPAIGN),
        config.to_campaign("A run of `cargo xtask store sim`."),
    )?;
    write_file(&directory.history(), history_of(&simulated)?)?;
    let mut schedule = ScheduleWriter::open(&directory.schedule())?;
    for fault in &simulated.schedule {
        schedule.append(fault)?;
    }
    directory.write_verdict(&simulated.verdict)?;
    let path = from_here(directory.path());
    let mut run = RunDescription {
        command: format!("cargo xtask store sim {path}"),
        ..runs::describe(test, &directory)
    };
    let has_failed = simulated.verdict.validity == Validity::Invalid;
    // The diagram needs a second simulation, which cannot finish after an interrupt.
    if has_failed && interrupt::received().is_none() {
        diagram::trace_violation(config, &directory)?;
        run.files.push(("Messages before the violation".to_owned(), "../messages.svg".to_owned()));
    }
    let inputs = Inputs { history: &simulated.history, verdict: &simulated.verdict, run: &run };
    let page = from_here(runs::write_report(test, &directory, &inputs)?);
    eprint!("{}", summary::text(&inputs, Some(Path::new(&page)), Colour::Never));
    if has_failed {
        eprintln!("next    cargo xtask store shrink {path}");
    }
    Ok(RunResult {
        run_directory: Some(directory.path().to_owned()),
        ..result_of(config, &simulated)
    })
}
