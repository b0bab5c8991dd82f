//! `labrys shrink`: reduces a failing run to a smaller run that fails the same way, and writes it
//! to a file. In the simulator, it first finds the cause.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use labrys_campaign::shrink::{Explained, Limits, Shrinker, Shrunk, Size};
use labrys_config::files::{from_here, write_file};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{Sweep, TestOptions, interrupt};
use labrys_reports::cause::{Cause, Rate};
use labrys_run::campaign_file::CampaignFile;
use labrys_run::resolve::chosen;
use labrys_run::runner::RunRequest;
use labrys_sanitize::shell;
use serde_json::json;

use super::at_least_one;
use super::progress::tell;
use super::sim::simulated_options;
use crate::exit::{Failure, Outcome};
use crate::output::print_json;

const EXAMPLES: &str = "Examples:
  labrys shrink labrys-runs/latest                          write shrunk.toml into the run \
    directory
  labrys shrink labrys-runs/latest --budget 1h              take longer; run it again to resume
  labrys shrink --seed 7 --defect follower-read             shrink this run of `labrys sim`
  labrys shrink shrunk.toml --file smaller.toml --runs 900  shrink further

A run is shrunk in the simulator if the violation occurs there, unless --testbed says otherwise. \
    The command then prints the events that led to the violation, the faults that it needs, the \
    moment at which it became inevitable, and the smaller run.
Exit codes: 0 written, 2 the violation could not be reproduced, 254 usage error, 255 environment \
    failure.";

const DOES_NOT_FAIL: u8 = 2;

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Run directory or campaign file
    #[arg(value_name = "RUN_DIR|FILE")]
    from: Option<PathBuf>,
    #[command(flatten)]
    options: TestOptions,
    /// Violation to preserve, e.g. linearizable or linearizable/stale-read [default: the first of
    /// the run]
    #[arg(long, value_name = "NAME")]
    property: Option<String>,
    /// Maximum number of runs in the search for a smaller run
    #[arg(long, value_name = "N", default_value_t = Limits::default().runs,
        value_parser = at_least_one)]
    runs: u64,
    /// Time to spend. Runs that are in progress at its end are stopped
    #[arg(
        long,
        value_name = "DURATION",
        default_value = "20m",
        value_parser = humantime::parse_duration
    )]
    budget: Duration,
    /// First try up to N times to reproduce the violation. At the end, run the result N times to
    /// measure how often it recurs
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = at_least_one)]
    repeat: u64,
    /// Output file [default: RUN_DIR/shrunk.toml]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
}

impl Arguments {
    fn run_directory(&self) -> Option<&Path> {
        self.from.as_deref().filter(|from| from.is_dir())
    }

    fn output(&self) -> PathBuf {
        let default = || self.run_directory().unwrap_or(Path::new(".")).join("shrunk.toml");
        self.file.clone().unwrap_or_else(default)
    }
}

pub fn run(mut arguments: Arguments) -> Outcome {
    // `labrys-runs/latest` moves with the next run, so the commands that are printed must name the
    // run itself.
    if let Some(link) =
        arguments.from.as_mut().filter(|from| from.components().as_path().is_symlink())
        && let Ok(target) = link.canonicalize()
    {
        *link = target;
    }
    arguments.options.hosts.iter_mut().try_for_each(super::machines::discover)?;
    let arguments = &arguments;
    let request = request(arguments).map_err(Failure::usage)?;
    let (config, _) = request.configure().map_err(Failure::usage)?;
    if config.sweep == Sweep::WHOLE {
        return Err(Failure::usage(anyhow::anyhow!(
            "nothing to shrink in a whole sweep. If it has found a violation, its verdict names a \
             run that has only the one fault"
        )));
    }
    if config.sweep != Sweep::OFF {
        return Err(Failure::usage(anyhow::anyhow!(
            "nothing to shrink: the sweep already narrowed the violation down to one fault. \
             `sweep` in the run's test.toml names the fault, and `labrys sim` replays that file"
        )));
    }
    // Some shrinking steps, such as dropping an option, leave the size unchanged. Do not print the
    // same size twice.
    let mut printed = String::new();
    let mut report = |size: &Size, runs: u64| {
        if std::mem::replace(&mut printed, size.describe()) != printed {
            eprintln!("  run {runs}: {printed}");
        }
    };
    if arguments.file.is_none() {
        let is_own = |start: &str| start.lines().any(|line| line.starts_with("# Shrunk from "));
        labrys_config::files::check_own_file(&arguments.output(), &is_own)
            .map_err(|error| Failure::usage(anyhow::anyhow!("{error:#}, or name a --file")))?;
    }
    let started = Instant::now();
    interrupt::install()?;
    let tester = super::tester()?;
    let journal = match (arguments.run_directory(), &arguments.file) {
        (Some(run), None) => RunDirectory::open(run).map_err(Failure::usage)?.attempts(),
        (None, _) | (_, Some(_)) => arguments.output().with_extension("trials.jsonl"),
    };
    let mut runs =
        Shrinker::open(&tester, &request, &journal, arguments.budget, arguments.property.clone())?;
    let prefers_simulator = arguments.options.testbed.is_none();
    let start =
        runs.reproduce(&config, arguments.run_directory(), arguments.repeat, prefers_simulator);
    let Some(mut start) = start.map_err(Failure::of)? else {
        interrupt::check().map_err(Failure::of)?;
        eprintln!(
            "labrys: nothing to shrink: the violation did not reproduce. Try a larger --repeat or \
             --budget"
        );
        return Ok(DOES_NOT_FAIL);
    };
    let mut explained = None;
    if start.config.capabilities().replays {
        let kept = arguments.output().with_extension("cause");
        let result = runs.explain(&mut start, &kept, arguments.run_directory());
        explained = result.inspect_err(|error| warning!("no cause: {error:#}")).ok();
    }
    eprintln!("A smaller run");
    let limits = Limits { runs: arguments.runs, ..Limits::default() };
    let shrunk = runs.shrink(&start, limits, &mut report);
    let rate = runs.measure(&shrunk.config, arguments.repeat);
    report_result(arguments, &shrunk, rate, explained.as_ref(), started.elapsed())
}

/// Reads the options of the run directory or the campaign file, if one is given.
fn read_campaign(arguments: &Arguments) -> anyhow::Result<Option<CampaignFile>> {
    let Some(from) = &arguments.from else { return Ok(None) };
    let fix = "Give the directory of a run, or a TOML file with its options";
    anyhow::ensure!(from.exists(), "{}: there is no such file or directory. {fix}", from.display());
    let file = if from.is_dir() { RunDirectory::open(from)?.config() } else { from.clone() };
    CampaignFile::read(&file, &tell).map(Some)
}

/// Returns the run to shrink. Options without a file or a testbed mean what they mean to
/// `labrys sim`.
fn request(arguments: &Arguments) -> anyhow::Result<RunRequest> {
    let given = arguments.options.clone();
    let request = match read_campaign(arguments)? {
        Some(file) => file.request(chosen(given, Some(file.options.clone()))?),
        None if given.testbed.is_none() => RunRequest::new(simulated_options(given, None)?),
        // On a named testbed, only the flags describe the run, as if they were a campaign.
        None => RunRequest::new(chosen(given, Some(TestOptions::default()))?),
    };
    anyhow::ensure!(
        request.options.seed.is_some(),
        "the run to shrink is missing. Add --seed U64, a run directory or a file"
    );
    Ok(request)
}

/// Writes and prints the result. `rate` is how often the shrunk run fails in the same way.
fn report_result(
    arguments: &Arguments,
    shrunk: &Shrunk,
    rate: Rate,
    explained: Option<&Explained>,
    elapsed: Duration,
) -> Outcome {
    let cause = explained.map(|explained| &explained.cause);
    let file = arguments.output();
    let wall_s = elapsed.as_secs_f64();
    let how = if shrunk.config.capabilities().replays {
        "the same faults with other seeds"
    } else {
        "repeated"
    };
    let measured = if rate.runs == 0 {
        "no time was left to measure how often it fails".to_owned()
    } else {
        format!("{how}: {rate} runs fail in the same way")
    };
    write_file(&file, format!("{}\n# {measured}\n", shrunk.to_toml(rate)))?;
    eprintln!("{}", shrunk.violation);
    eprintln!("before: {}\nafter:  {}", shrunk.before.describe(), shrunk.after.describe());
    let end = match (shrunk.is_minimal, shrunk.runs >= arguments.runs) {
        (true, _) => "nothing left to try",
        (false, true) => "stopped at the limit of --runs",
        (false, false) => "stopped early; shrink the same run again to resume",
    };
    eprintln!("took {wall_s:.1} s, {end}; written to {}", file.display());
    eprintln!("{measured}");
    if let Some(Explained { cause, run }) = explained {
        let run = from_here(run.path());
        eprintln!("\nreport  {run}/report/index.html");
        if cause.moment().is_some() {
            eprintln!("inside  labrys inspect {}", shell::path(&run));
        }
    }
    eprintln!("repeat  {} {}", shrunk.config.testbed.command(), shell::path(&file));
    if arguments.json {
        let needed: Vec<_> = cause
            .iter()
            .flat_map(|cause| &cause.faults)
            .filter(|fault| fault.is_needed() == Some(true))
            .map(|fault| &fault.what)
            .collect();
        let moment_ns =
            cause.and_then(Cause::moment).map(|points| points.map(|(time_ns, _)| time_ns));
        print_json(&json!({
            "schema": 1,
            "file": file.display().to_string(),
            "violates": shrunk.violation.id.to_string(),
            "what": shrunk.violation.message,
            "before": shrunk.before.to_json(),
            "after": shrunk.after.to_json(),
            "runs": shrunk.runs,
            "is_minimal": shrunk.is_minimal,
            "reproduced": rate.failed,
            "reproductions": rate.runs,
            "cause": cause,
            "needed": needed,
            "moment_ns": moment_ns,
            "wall_s": wall_s,
        }))?;
    }
    Ok(0)
}
