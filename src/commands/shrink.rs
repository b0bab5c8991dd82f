//! `labrys shrink`: reduces a failing run to a smaller run that fails the same way, and writes it to a file. Under the supervisor, it goes on
//! to find the cause.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use labrys_campaign::files::from_here;
use labrys_campaign::shrink::real::RealRuns;
use labrys_campaign::shrink::{Limits, Shrunk, Size, reproductions, shrink};
use labrys_campaign::{configure, diagram};
use labrys_checker::observer::{Observation, observations};
use labrys_harness::config::{TestConfig, TestOptions, TestbedKind, unknown_name};
use labrys_harness::faults::planned;
use labrys_harness::interrupt;
use labrys_history::{ReadOptions, read_history};
use labrys_nemesis::FaultList;
use labrys_reports::cause::{Cause, Rate};
use labrys_store_simulator::failure::Failure as Violation;
use labrys_systems::reference_store;
use serde_json::json;

use super::at_least_one;
use super::sim::simulated_options;
use crate::exit::{Failure, Outcome};
use crate::output::{print_json, write_file};
use crate::progress;

const EXAMPLES: &str = "\
Examples:
  labrys shrink labrys-runs/latest                          write shrunk.toml into the run directory
  labrys shrink labrys-runs/latest --budget 1h              on real nodes; run it again to resume
  labrys shrink --seed 7 --defect quorum-off-by-one         shrink this run of `labrys sim`
  labrys shrink shrunk.toml --file smaller.toml --runs 900  shrink further

A run is shrunk in the simulator if it fails there, unless --testbed says otherwise. For your own system, the answer then names the faults
that are needed, and the moment at which the failure became inevitable.
Exit codes: 0 written, 2 the failure could not be reproduced, 254 usage error, 255 environment failure.";

const DOES_NOT_FAIL: u8 = 2;
const SIMULATED_REPEATS: u64 = 20;
const REAL_REPEATS: u64 = 10;
/// Time added when a real run is truncated for simulation, because the simulated run may take longer to reach the violation.
const SLACK: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Run directory or campaign file
    #[arg(value_name = "RUN_DIR|FILE")]
    from: Option<PathBuf>,
    #[command(flatten)]
    options: TestOptions,
    /// Property or checker that must still be violated [default: the first violated]
    #[arg(long, value_name = "NAME")]
    property: Option<String>,
    /// Maximum number of runs
    #[arg(long, value_name = "N", default_value_t = Limits::default().runs,
        value_parser = at_least_one)]
    runs: u64,
    /// Time to spend, except in the reference store's simulator
    #[arg(long, value_name = "DURATION", default_value = "20m", value_parser = humantime::parse_duration)]
    budget: Duration,
    /// Number of seeds to try for each smaller configuration. On real nodes, a rare failure gets more
    #[arg(long, value_name = "N", default_value_t = Limits::default().seeds,
        value_parser = at_least_one)]
    seeds_per_step: u64,
    /// First try up to N times to reproduce the failure. At the end, run the result N times to measure how often it fails [default: 20
    /// simulated, 10 real]
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    repeat: Option<u64>,
    /// Output file [default: RUN_DIR/shrunk.toml]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
}

impl Arguments {
    fn limits(&self) -> Limits {
        Limits { runs: self.runs, seeds: self.seeds_per_step }
    }

    fn run_directory(&self) -> Option<&Path> {
        self.from.as_deref().filter(|from| from.is_dir())
    }

    fn output(&self) -> PathBuf {
        let default = || self.run_directory().unwrap_or(Path::new(".")).join("shrunk.toml");
        self.file.clone().unwrap_or_else(default)
    }

    /// Returns the directory of the shrunk run whose cause was looked for.
    fn kept_run(&self) -> PathBuf {
        self.output().with_extension("run")
    }
}

/// What the command has found.
struct Found {
    shrunk: Shrunk,
    /// How often the shrunk run fails in the same way.
    rate: Rate,
    cause: Option<Cause>,
}

pub fn run(mut arguments: Arguments) -> Outcome {
    // `labrys-runs/latest` moves with the next run, so the commands that are printed must name the run itself.
    if let Some(link) = arguments.from.as_mut().filter(|from| from.components().as_path().is_symlink())
        && let Ok(target) = link.canonicalize()
    {
        *link = target;
    }
    let arguments = &arguments;
    let file = read_options(arguments).map_err(Failure::usage)?;
    let given = &arguments.options;
    let system = given.system.as_ref().or(file.as_ref().and_then(|file| file.system.as_ref()));
    let is_real = system.is_some_and(|system| system != reference_store::NAME)
        || given.testbed.is_some_and(|testbed| testbed != TestbedKind::Sim)
        || file.as_ref().is_some_and(|file| file.testbed == Some(TestbedKind::Supervised));
    // Some shrinking steps, such as dropping an option, leave the size unchanged. Do not print the same size twice.
    let mut printed = String::new();
    let mut report = |size: &Size, runs: u64| {
        if std::mem::replace(&mut printed, size.describe()) != printed {
            eprintln!("run {runs}: {printed}");
        }
    };
    let started = Instant::now();
    let found = if is_real {
        on_real_nodes(arguments, file, &mut report)?
    } else {
        in_simulator(arguments, file, &mut report)?
    };
    found.map_or(Ok(DOES_NOT_FAIL), |found| report_result(arguments, &found, started.elapsed()))
}

fn on_real_nodes(
    arguments: &Arguments,
    file: Option<TestOptions>,
    report: &mut dyn FnMut(&Size, u64),
) -> Result<Option<Found>, Failure> {
    interrupt::install()?;
    let options = arguments.options.clone().or(file.unwrap_or_default());
    let config = configured(&TestOptions { swarm: Some(false), ..options }).map_err(Failure::usage)?;
    let (runner, repeats) = (super::runner()?, arguments.repeat.unwrap_or(REAL_REPEATS));
    let journal = arguments.output().with_extension("trials.jsonl");
    let mut runs = RealRuns::open(&runner, &journal, arguments.budget, arguments.property.clone())?;
    let tries = (repeats, arguments.options.testbed.is_none());
    let shrunk = runs.shrink(&config, arguments.run_directory(), arguments.limits(), tries, report);
    let Some(shrunk) = shrunk.map_err(Failure::of_run)? else {
        if interrupt::received().is_some() {
            return Err(Failure::interrupted());
        }
        eprintln!(
            "labrys: nothing to shrink: the failure did not come back. Try a larger --repeat or --budget"
        );
        return Ok(None);
    };
    let mut cause = None;
    if shrunk.config.testbed == TestbedKind::Supervised && interrupt::received().is_none() {
        eprintln!("looking for the cause");
        let explained = runs.explain(&shrunk, &arguments.kept_run(), arguments.run_directory());
        cause = explained.inspect_err(|error| eprintln!("labrys: warning: no cause: {error:#}")).ok();
    }
    let (failed, runs) = runs.measure(&shrunk.config, repeats);
    Ok(Some(Found { shrunk, rate: Rate { failed, runs }, cause }))
}

fn in_simulator(
    arguments: &Arguments,
    file: Option<TestOptions>,
    report: &mut dyn FnMut(&Size, u64),
) -> Result<Option<Found>, Failure> {
    let (mut config, was_real) = simulated_config(arguments, file).map_err(Failure::usage)?;
    let known = config.simulation.violates.clone();
    let property = arguments.property.as_deref().or(known.as_deref());
    property.map_or(Ok(()), check_name).map_err(Failure::usage)?;
    let repeats = arguments.repeat.unwrap_or(SIMULATED_REPEATS);
    if was_real {
        let beginning = arguments.run_directory().and_then(|directory| until_stopped(&config, directory));
        let candidates: Vec<&TestConfig> = beginning.iter().chain([&config]).collect();
        config = first_failing(&candidates, property, repeats).map_err(Failure::of_run)?.unwrap_or(config);
    }
    let Some(shrunk) = shrink(&config, property, arguments.limits(), report).map_err(Failure::of_run)? else {
        let what = property.map_or_else(|| "fail".to_owned(), |property| format!("violate {property}"));
        let fix = if was_real { ". To shrink it on real nodes, add --testbed netns" } else { "" };
        eprintln!("labrys: nothing to shrink: the run does not {what} in the simulator{fix}");
        return Ok(None);
    };
    let (mut failed, bar) = (0, progress::counter(Some(repeats), "other seeds"));
    for (_, run) in (0..repeats).zip(reproductions(&shrunk.config, Some(&shrunk.failure.name))) {
        failed += u64::from(run.map_err(Failure::of_run)?.is_some());
        bar.inc(1);
    }
    bar.finish_and_clear();
    Ok(Some(Found { shrunk, rate: Rate { failed, runs: repeats }, cause: None }))
}

/// Simulates each of the configurations in `candidates` with up to `seeds` seeds, and returns the first configuration that fails.
fn first_failing(
    candidates: &[&TestConfig],
    property: Option<&str>,
    seeds: u64,
) -> anyhow::Result<Option<TestConfig>> {
    for config in candidates {
        eprintln!("simulating {} of the real run", humantime::format_duration(config.time_limit));
        for (number, run) in (1..=seeds).zip(reproductions(config, property)) {
            let run = run?;
            eprintln!("seed {number} of {seeds} {}", if run.is_some() { "fails" } else { "does not fail" });
            if run.is_some() {
                return Ok(run);
            }
        }
    }
    Ok(None)
}

/// Returns `config` with a time limit shortly after the point where `--fail-fast` stopped the run, or after the end of the last planned
/// fault if that is later. Returns `None` if the run was not stopped early, its history is unreadable, or the limit would be no shorter.
fn until_stopped(config: &TestConfig, directory: &Path) -> Option<TestConfig> {
    let history = read_history(directory.join("history.jsonl"), &ReadOptions::default()).ok()?.history;
    let (stopped, _) =
        observations(&history).find(|(_, seen)| matches!(seen, Observation::StoppedEarly { .. }))?;
    let ends_ms = planned(config)
        .ok()?
        .schedule
        .faults
        .into_iter()
        .map(|fault| fault.at_ms.saturating_add(fault.duration_ms));
    let last_ms = ends_ms.fold(stopped.time_ns / 1_000_000, u64::max);
    let time_limit = Duration::from_secs(last_ms.div_ceil(1_000)) + SLACK;
    (time_limit < config.time_limit).then(|| TestConfig { time_limit, ..config.clone() })
}

/// Rejects an unknown property, which no run could violate.
fn check_name(property: &str) -> anyhow::Result<()> {
    let names = Violation::names();
    let violation = Violation { name: property.to_owned(), message: String::new() };
    if names.iter().any(|name| name == labrys_campaign::checker_of(&violation)) {
        return Ok(());
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    bail!("--property: {}", unknown_name("property or checker", property, &names))
}

/// Reads the options of the run directory or the campaign file, if one is given.
fn read_options(arguments: &Arguments) -> anyhow::Result<Option<TestOptions>> {
    let Some(from) = &arguments.from else { return Ok(None) };
    let fix = "Give the directory of a run, or a TOML file with its options";
    anyhow::ensure!(from.exists(), "{}: there is no such file or directory. {fix}", from.display());
    Ok(Some(TestOptions::read(&if from.is_dir() { from.join("test.toml") } else { from.clone() })?))
}

/// Returns the run to simulate, and whether it ran on real nodes.
fn simulated_config(
    arguments: &Arguments,
    mut file: Option<TestOptions>,
) -> anyhow::Result<(TestConfig, bool)> {
    let real = arguments.run_directory().zip(file.as_mut());
    let real = real.filter(|(_, options)| options.testbed != Some(TestbedKind::Sim));
    let was_real = real.is_some();
    if let Some((directory, options)) = real {
        // A run that injected no faults has no `schedule.jsonl`.
        let schedule = directory.join("schedule.jsonl");
        options.faults = schedule.exists().then(|| FaultList::read(&schedule)).transpose()?;
        // Replay only the recorded faults, even if there are none: do not plan random faults, or require that any take effect.
        options.nemesis = Some(vec!["none".to_owned()]);
        options.require_effect = None;
    }
    Ok((configured(&simulated_options(&arguments.options, file)?)?, was_real))
}

fn configured(options: &TestOptions) -> anyhow::Result<TestConfig> {
    let missing = || anyhow!("the run to shrink is missing. Add --seed U64, a run directory or a file");
    Ok(configure(options, options.seed.ok_or_else(missing)?)?.0)
}

/// Writes and prints the result.
fn report_result(arguments: &Arguments, found: &Found, elapsed: Duration) -> Outcome {
    let Found { shrunk, rate, cause } = found;
    let (file, wall_s, is_simulated) =
        (arguments.output(), elapsed.as_secs_f64(), shrunk.config.is_simulated());
    let how = if is_simulated || shrunk.config.testbed == TestbedKind::Supervised {
        "the same faults with other seeds"
    } else {
        "repeated"
    };
    let measured = format!("{how}: {rate} runs fail in the same way");
    write_file(&file, format!("{}\n# {measured}\n", shrunk.to_toml()))?;
    let picture = is_simulated.then(|| file.with_extension("svg"));
    picture.as_ref().map_or(Ok(()), |picture| diagram::draw_failure(&shrunk.config, picture))?;
    eprintln!("{}", shrunk.failure);
    eprintln!("before: {}\nafter:  {}", shrunk.before.describe(), shrunk.after.describe());
    let end = match (shrunk.is_minimal, shrunk.runs >= arguments.runs) {
        (true, _) => "nothing left to try",
        (false, true) => "stopped at the limit of --runs",
        (false, false) => "stopped early; shrink the same run again to resume",
    };
    let drawn = picture.as_ref().map(|picture| format!(" and {}", picture.display())).unwrap_or_default();
    eprintln!(
        "{} runs, not counting the final repeats, in {wall_s:.1} s, {end}; written to {}{drawn}",
        shrunk.runs,
        file.display()
    );
    eprintln!("{measured}");
    if let Some(cause) = cause {
        let run = from_here(arguments.kept_run());
        eprintln!("\n{}\nreport  {run}/report/index.html", cause.text());
        if cause.moment().is_some() {
            eprintln!("inside  labrys inspect {run}");
        }
    }
    eprintln!("repeat  {} {}", shrunk.config.testbed.command(), file.display());
    if arguments.json {
        print_json(&json!({
            "schema": 1,
            "file": file.display().to_string(),
            "picture": picture.map(|picture| picture.display().to_string()),
            "violates": shrunk.failure.name,
            "what": shrunk.failure.message,
            "before": shrunk.before.to_json(),
            "after": shrunk.after.to_json(),
            "runs": shrunk.runs,
            "is_minimal": shrunk.is_minimal,
            "reproduced": rate.failed,
            "reproductions": rate.runs,
            "cause": cause,
            "needed": cause.iter().flat_map(|cause| &cause.faults).filter(|fault| fault.is_needed() == Some(true)).map(|fault| &fault.what).collect::<Vec<_>>(),
            "moment_ns": cause.as_ref().and_then(Cause::moment).map(|points| points.map(|(time_ns, _)| time_ns)),
            "wall_s": wall_s,
        }))?;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_property_gets_a_suggestion() {
        check_name("leader-completeness").expect("a property");
        check_name("replicas-agree").expect("a checker");
        let error = check_name("replica-agree").expect_err("an unknown name").to_string();
        assert!(error.starts_with("--property: unknown property or checker `replica-agree`"), "{error}");
        assert!(error.ends_with("Did you mean `replicas-agree`?"), "{error}");
    }
}
