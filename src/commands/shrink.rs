//! `labrys shrink`: reduces a failing run to a smaller simulated run that fails the same way, and writes it to a file.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use labrys_campaign::{configure, diagram, size_json};
use labrys_harness::config::{SIMULATOR, TestConfig, TestOptions, unknown_name};
use labrys_harness::faults::planned;
use labrys_history::{Process, ReadOptions, read_history};
use labrys_nemesis::FaultList;
use labrys_simulator::failure::Failure as Violation;
use labrys_simulator::shrink::{Limits, Shrunk, Size, reproductions, shrink};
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
  labrys shrink --seed 7 --defect quorum-off-by-one         shrink this run of `labrys sim`
  labrys shrink shrunk.toml --file smaller.toml --runs 900  shrink further

A real run cannot be replayed exactly, so its faults are simulated with several seeds.
Exit codes: 0 written, 2 the run does not fail in the simulator, 254 usage error, 255 environment failure.";

const DOES_NOT_FAIL: u8 = 2;
const REPRODUCTION_SEEDS: u64 = 20;
/// Extra time for a simulated run to reach the violation of a real one.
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
    /// Maximum number of simulated runs
    #[arg(long, value_name = "N", default_value_t = Limits::default().runs,
        value_parser = at_least_one)]
    runs: u64,
    /// Number of seeds to try for each candidate
    #[arg(long, value_name = "N", default_value_t = Limits::default().seeds,
        value_parser = at_least_one)]
    seeds_per_step: u64,
    /// Number of seeds for replaying the faults of a real run, and those of the result
    #[arg(long, value_name = "N", default_value_t = REPRODUCTION_SEEDS, value_parser = at_least_one)]
    reproduction_seeds: u64,
    /// Output file; its diagram is written next to it [default: RUN_DIR/shrunk.toml]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let (mut config, was_real) = load(arguments).map_err(Failure::usage)?;
    let known = config.simulation.violates.clone();
    let property = arguments.property.as_deref().or(known.as_deref());
    property.map_or(Ok(()), check_name).map_err(Failure::usage)?;
    let started = Instant::now();
    if was_real {
        let beginning = arguments.from.as_deref().and_then(|directory| until_stopped(&config, directory));
        let candidates: Vec<&TestConfig> = beginning.iter().chain([&config]).collect();
        let failing =
            first_failing(&candidates, property, arguments.reproduction_seeds).map_err(Failure::of_run)?;
        config = failing.unwrap_or(config);
    }
    let limits = Limits { runs: arguments.runs, seeds: arguments.seeds_per_step };
    // Dropping an option does not change the size, so skip repeated lines.
    let mut printed = String::new();
    let mut report = |size: &Size, runs: u64| {
        if std::mem::replace(&mut printed, size.describe()) != printed {
            eprintln!("run {runs}: {printed}");
        }
    };
    let Some(shrunk) = shrink(&config, property, limits, &mut report).map_err(Failure::of_run)? else {
        let what = property.map_or_else(|| "fail".to_owned(), |property| format!("violate {property}"));
        eprintln!("labrys: nothing to shrink: the run does not {what} in the simulator");
        return Ok(DOES_NOT_FAIL);
    };
    let wall_s = started.elapsed().as_secs_f64();
    let (mut failed, bar) = (0, progress::counter(Some(arguments.reproduction_seeds), "other seeds"));
    for (_, run) in
        (0..arguments.reproduction_seeds).zip(reproductions(&shrunk.config, Some(&shrunk.failure.name)))
    {
        failed += u64::from(run.map_err(Failure::of_run)?.is_some());
        bar.inc(1);
    }
    bar.finish_and_clear();
    report_result(arguments, &shrunk, failed, wall_s)
}

/// Simulates each candidate with up to `seeds` seeds, and returns the first configuration that fails.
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

/// Truncates the run to the point where `--fail-fast` stopped it. Returns `None` if it was not stopped or its history is unreadable.
fn until_stopped(config: &TestConfig, directory: &Path) -> Option<TestConfig> {
    let history = read_history(directory.join("history.jsonl"), &ReadOptions::default()).ok()?.history;
    let stopped = history.named(Process::OBSERVER).find(|event| &*event.f == "stopped-early")?;
    let ends_ms =
        planned(config).ok()?.faults.into_iter().map(|fault| fault.at_ms.saturating_add(fault.duration_ms));
    let last_ms = ends_ms.fold(stopped.time_ns / 1_000_000, u64::max);
    let time_limit = Duration::from_secs(last_ms.div_ceil(1_000)) + SLACK;
    (time_limit < config.time_limit).then(|| TestConfig { time_limit, ..config.clone() })
}

/// Rejects an unknown property, which no run could violate.
fn check_name(property: &str) -> anyhow::Result<()> {
    let names = Violation::names();
    if names.iter().any(|name| name == property) {
        return Ok(());
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    bail!("--property: {}", unknown_name("property or checker", property, &names))
}

/// Returns the run to shrink, and whether it ran on real nodes.
fn load(arguments: &Arguments) -> anyhow::Result<(TestConfig, bool)> {
    let (mut file, mut was_real) = (None, false);
    if let Some(from) = &arguments.from {
        let fix = "Give the directory of a run, or a TOML file with its options";
        anyhow::ensure!(from.exists(), "{}: there is no such file or directory. {fix}", from.display());
        let is_run = from.is_dir();
        let path = if is_run { from.join("test.toml") } else { from.clone() };
        let mut options = TestOptions::read(&path)?;
        was_real = is_run && options.testbed.as_deref() != Some(SIMULATOR);
        if let Some(system) = options.system.as_ref().filter(|system| *system != reference_store::NAME) {
            bail!(
                "{}: a run of `{system}` cannot be shrunk, because the simulator runs only `{}`. To see how often it fails: labrys test {0} --repeat 5",
                path.display(),
                reference_store::NAME
            );
        }
        if was_real {
            // A run without faults has no such file.
            let schedule = from.join("schedule.jsonl");
            options.faults = schedule.exists().then(|| FaultList::read(&schedule)).transpose()?;
            // Plan and require no faults, even if the real run injected none.
            options.nemesis = Some(vec!["none".to_owned()]);
            options.require_effect = None;
        }
        file = Some(options);
    }
    let options = simulated_options(&arguments.options, file)?;
    let seed = options
        .seed
        .ok_or_else(|| anyhow!("the run to shrink is missing. Add --seed U64, a run directory or a file"))?;
    Ok((configure(&options, seed)?.0, was_real))
}

/// Writes and prints the result, which fails with `failed` of the `--reproduction-seeds`.
fn report_result(arguments: &Arguments, shrunk: &Shrunk, failed: u64, wall_s: f64) -> Outcome {
    let directory = arguments.from.as_deref().filter(|from| from.is_dir()).unwrap_or(Path::new("."));
    let file = arguments.file.clone().unwrap_or_else(|| directory.join("shrunk.toml"));
    write_file(&file, shrunk.to_toml())?;
    let picture = file.with_extension("svg");
    diagram::draw_failure(&shrunk.config, &picture)?;
    eprintln!("{}", shrunk.failure);
    eprintln!("before: {}\nafter:  {}", shrunk.before.describe(), shrunk.after.describe());
    let end = if shrunk.is_minimal { "nothing left to try" } else { "stopped at the limit of --runs" };
    eprintln!(
        "{} runs in {wall_s:.1} s, {end}; written to {} and {}",
        shrunk.runs,
        file.display(),
        picture.display()
    );
    let seeds = arguments.reproduction_seeds;
    eprintln!("the same faults with other seeds: {failed} of {seeds} runs fail in the same way");
    eprintln!("repeat  labrys test {}", file.display());
    if arguments.json {
        print_json(&json!({
            "schema": 1,
            "file": file.display().to_string(),
            "picture": picture.display().to_string(),
            "violates": shrunk.failure.name,
            "what": shrunk.failure.message,
            "before": size_json(&shrunk.before),
            "after": size_json(&shrunk.after),
            "runs": shrunk.runs,
            "is_minimal": shrunk.is_minimal,
            "reproduced": failed,
            "reproductions": seeds,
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
        let error = check_name("replica-agree").expect_err("neither").to_string();
        assert!(error.starts_with("--property: unknown property or checker `replica-agree`"), "{error}");
        assert!(error.ends_with("Did you mean `replicas-agree`?"), "{error}");
    }
}
