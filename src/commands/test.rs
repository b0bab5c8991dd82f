//! `labrys test`: from the configuration to the exit code.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::SystemTime;

use anyhow::Context;
use labrys_checker::verdict::{Validity, Verdict};
use labrys_harness::config::{ATTACHED, ConfigError, NETNS, TestConfig, TestOptions, WORKLOADS};
use labrys_harness::doctor::missing_families;
use labrys_harness::faults::planned;
use labrys_harness::interrupt;
use labrys_harness::progress::Progress;
use labrys_harness::run_directory::RunDirectory;
use labrys_harness::runner::{RunOutcome, run as run_test};
use labrys_harness::swarm;
use labrys_harness::system::System;
use labrys_history::{ReadOptions, read_history};
use labrys_nemesis::{Fault, FaultKind, Scheduled};
use labrys_reports::ci::Suite;
use labrys_reports::{Inputs, report, summary};
use labrys_sanitize::secrets::MaskingWriter;
use labrys_seed::Seed;
use labrys_systems::reference_store;
use labrys_testbed::Inventory;
use labrys_testbed::supervisor::{self, Entered, TestNamespaces};
use serde_json::json;
use tokio::sync::watch;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

use crate::commands::at_least_one;
use crate::commands::child_run::first_violation;
use crate::commands::describe_run;
use crate::commands::sim::failure;
use crate::exit::{self, Failure, Outcome};
use crate::output::print_json;
use crate::pipeline::{Pipeline, PipelineFiles, from_here};
use crate::progress;

const EXAMPLES: &str = "\
Examples:
  labrys test                                       cluster, clients and faults are drawn from the seed
  labrys test --swarm false                         the same cluster, clients and kinds of faults in every run
  labrys test --nodes 3 --concurrency 2n --time-limit 60s
  labrys test --nemesis partition:leader,kill --nemesis-interval 2s
  labrys test campaign.toml --seed 7                options from a file; the command line has precedence
  labrys test labrys-runs/latest/test.toml          repeat the last run
  labrys test labrys-runs/latest/test.toml --repeat 5
  labrys test --swarm false --defect follower-read  enable a known bug: the verdict is invalid
  labrys test --time-limit 1h --fail-fast           stop at the first violation
  labrys test --testbed ssh --hosts hosts.toml      run the nodes on other machines; see docs/ssh.md
  labrys test --attach hosts.toml --system etcd     test a cluster that is already running; see docs/ssh.md
  labrys test --test-count 24 --seed 1              24 runs, seeds 1 to 24; stop at the first that is not valid
  labrys test --option snapshot-entries=50          set an option of the system under test
  labrys test --system etcd --nodes 3               test another system; `labrys systems` lists them
  labrys test --system nats --bug kv-stale-read     find a published bug again
  labrys test --nemesis partition=10s,kill=3s --fault-free 10s --fault-free-every 60s
  labrys test --nemesis kill,clock --require-effect all
  labrys test --faults plan.toml                    inject the faults of a file; see docs/faults.md
  labrys test --faults labrys-runs/latest/schedule.jsonl

Fault kinds; each can have a target, e.g. kill:leader or pause:\"one of followers\" (see docs/faults.md):
";

/// `docs/results.md` has what so many runs find.
const ENOUGH_FOR_COMMON_BUGS: usize = 10;

#[derive(clap::Args)]
pub struct Arguments {
    /// TOML file with any of the options of this command
    #[arg(value_name = "CAMPAIGN.TOML")]
    campaign: Option<PathBuf>,
    #[command(flatten)]
    options: TestOptions,
    /// Test a cluster that is already running: a file with the addresses of its nodes. Labrys does not start or stop them, and injects
    /// faults only if the file allows it; see docs/ssh.md
    #[arg(long, value_name = "HOSTS.TOML", conflicts_with_all = ["testbed", "hosts"])]
    attach: Option<Inventory>,
    /// Show a published bug of the system: use the options that are known to; `labrys bugs --list` lists them
    #[arg(long, value_name = "NAME", requires = "system", conflicts_with = "campaign")]
    bug: Option<String>,
    /// With --bug: use the options with which the bug must not show
    #[arg(long, requires = "bug")]
    control: bool,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    outputs: PipelineFiles,
    /// Number of runs, with seeds from --seed on; stops at the first that is not valid
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = at_least_one)]
    test_count: u64,
    /// Number of runs with the same seed. Real nodes run a little differently each time; prints how many runs are invalid
    #[arg(long, value_name = "N", conflicts_with = "test_count", value_parser = at_least_one)]
    repeat: Option<u64>,
    /// Complete configuration as TOML, from the process outside the namespaces to the process inside
    #[arg(long, hide = true, value_name = "TOML")]
    resolved: Option<String>,
}

/// The text below the options in `--help`.
pub fn after_help() -> String {
    // Clap would continue a long line below the name.
    let row = |name: &str, summary: &str| {
        let lines = labrys_reports::wrapped(summary, 70, usize::MAX);
        format!("  {name:<28}{}\n", lines.join(&format!("\n{:30}", "")))
    };
    let kinds: String = FaultKind::all().map(|kind| row(kind.what(), kind.summary())).collect();
    let workloads: String = WORKLOADS.iter().map(|workload| row(workload.name, workload.summary)).collect();
    format!("{EXAMPLES}{kinds}\nWorkloads (see docs/workloads.md):\n{workloads}")
}

pub fn run(arguments: Arguments) -> Outcome {
    interrupt::install()?;
    let mut pipeline = Pipeline::new(&arguments.outputs);
    let outcome = run_all(&arguments, &mut pipeline);
    pipeline.finish(outcome)
}

fn run_all(arguments: &Arguments, pipeline: &mut Pipeline<'_>) -> Outcome {
    let options = given(arguments).map_err(Failure::usage)?;
    let first = options.seed.unwrap_or_else(|| first_of(arguments.test_count, fresh_seed()));
    let (config, system) = run_of(&options, first).map_err(Failure::usage)?;
    check_number_of_runs(arguments, &config)?;
    if config.is_simulated() {
        print_drawn(&options, &config, &system);
        return super::sim::run_one(&config, arguments.json, pipeline);
    }
    if config.has_machines() {
        print_drawn(&options, &config, &system);
        // The machines are not in here, and what ends with the isolation is on them.
        return run_and_report(&config, &system, None, arguments, pipeline);
    }
    if let Some(count) = arguments.repeat.filter(|_| arguments.resolved.is_none()) {
        print_drawn(&options, &config, &system);
        return repeated(&config, &system, count, arguments, pipeline);
    }
    let mut valid = Vec::new();
    for number in 0..arguments.test_count {
        if arguments.test_count > 1 {
            eprintln!("run {} of {}", number + 1, arguments.test_count);
        }
        let (config, system) = run_of(&options, Seed(first.0 + number)).map_err(Failure::usage)?;
        print_drawn(&options, &config, &system);
        match one_run(&config, &system, arguments, pipeline)? {
            Ran { exit_code: 0, was_asked_to_end: false } => valid.push(config),
            Ran { exit_code: 0, was_asked_to_end: true } => return Err(Failure::interrupted()),
            Ran { exit_code, .. } => return Ok(exit_code),
        }
    }
    print_worth(&options, &valid, &system);
    Ok(0)
}

/// After runs that were all valid: what their seeds have left out, and how to test more.
fn print_worth(options: &TestOptions, runs: &[TestConfig], system: &System) {
    if let [first, .., last] = runs {
        println!("\nall {} runs were valid: seeds {} to {}", runs.len(), first.seed, last.seed);
    }
    if options.swarm != Some(true) {
        return;
    }
    let given = options.clone().or(system.description.defaults.clone());
    let not_drawn = swarm::not_drawn(&given, runs, &system.description);
    if !not_drawn.is_empty() {
        println!("not drawn: {}", not_drawn.join("; "));
    }
    if runs.len() < ENOUGH_FOR_COMMON_BUGS {
        println!(
            "next    add --test-count {ENOUGH_FOR_COMMON_BUGS}: each seed draws other faults, clients and options"
        );
    }
}

/// Refuses several runs where one command makes only one, or where their seeds would be too large. `config` is that of the first run.
fn check_number_of_runs(arguments: &Arguments, config: &TestConfig) -> Result<(), Failure> {
    let (testbed, count, first) = (&config.testbed, arguments.test_count, config.seed);
    let problem = if arguments.repeat.is_some() && testbed != NETNS {
        format!("--repeat does not work with --testbed {testbed}. Remove it")
    } else if count > 1 && config.is_simulated() {
        format!("--test-count does not work with --testbed sim. Use `labrys sim --seeds {count}`")
    } else if count > 1 && config.has_machines() {
        format!("--test-count does not work with --testbed {testbed}. Repeat the command with another --seed")
    } else if first.0.checked_add(count - 1).is_none_or(|last| last > i64::MAX as u64) {
        format!(
            "--test-count: {count} seeds from {first} on exceed the largest seed, {}. Use a smaller --seed",
            i64::MAX
        )
    } else {
        return Ok(());
    };
    Err(Failure::usage(anyhow::anyhow!(problem)))
}

/// Makes the same run `count` times, and prints how many of them were invalid.
fn repeated(
    config: &TestConfig,
    system: &System,
    count: u64,
    arguments: &Arguments,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    let (mut codes, mut is_interrupted) = (Vec::new(), false);
    for number in 1..=count {
        eprintln!("run {number} of {count}");
        let ran = one_run(config, system, arguments, pipeline)?;
        codes.push(ran.exit_code);
        is_interrupted = ran.was_asked_to_end;
        if is_interrupted {
            break;
        }
    }
    let invalid = exit::of(Validity::Invalid);
    let failed = codes.iter().filter(|code| **code == invalid).count();
    println!("{failed} of {} runs with seed {} were invalid", codes.len(), config.seed);
    match codes.into_iter().max().unwrap_or(0) {
        _ if failed > 0 => Ok(invalid),
        0 if is_interrupted => Err(Failure::interrupted()),
        code => Ok(code),
    }
}

/// The run with this seed. If the options leave anything to the seed, each one has another configuration.
pub(super) fn run_of(options: &TestOptions, seed: Seed) -> Result<(TestConfig, System), ConfigError> {
    labrys_systems::resolve(TestOptions { seed: Some(seed), ..options.clone() }, seed)
}

/// Prints what the seed has drawn, if that was left to it.
pub(super) fn print_drawn(options: &TestOptions, config: &TestConfig, system: &System) {
    if options.swarm == Some(true) {
        let given = options.clone().or(system.description.defaults.clone());
        eprintln!("drawn from seed {}: {}", config.seed, swarm::in_words(&given, config));
        let is_left_to_seed = given.nemesis.is_none() && given.faults.is_none();
        if is_left_to_seed && config.testbed == NETNS {
            for family in missing_families(NETNS) {
                eprintln!("no seed draws faults of the kind `{family}` on this machine: see `labrys doctor`");
            }
        }
    }
}

struct Ran {
    exit_code: u8,
    /// By a signal to this process, which meant whatever was still to come as well.
    was_asked_to_end: bool,
}

/// A run, in namespaces of its own: in there the run itself, outside the wait for its end.
fn one_run(
    config: &TestConfig,
    system: &System,
    arguments: &Arguments,
    pipeline: &mut Pipeline<'_>,
) -> Result<Ran, Failure> {
    // A signal between two runs of a series. Inside the namespaces, the run itself records it.
    if interrupt::received().is_some() && arguments.resolved.is_none() {
        return Ok(Ran { exit_code: 0, was_asked_to_end: true });
    }
    // Not the same arguments again: what they name may be readable but once (a pipe), and no seed would be the same.
    let mut inside: Vec<OsString> = vec!["test".into(), "--resolved".into(), config.to_toml().into()];
    inside.extend(arguments.json.then(|| "--json".into()));
    // One run, which then does not suggest to repeat it.
    inside.extend(arguments.repeat.map(|_| "--repeat=1".into()));
    let results = pipeline.file_for_inside(&config.out)?;
    if let Some(file) = &results {
        inside.extend(["--results".into(), file.path().into()]);
    }
    match supervisor::enter(Some(inside))? {
        Entered::Finished { exit_code, message, was_asked_to_end } => {
            if let Some(message) = &message {
                eprintln!("labrys: {message}");
            }
            if let Some(file) = &results {
                let error = message.unwrap_or_else(|| format!("the run ended with exit code {exit_code}"));
                pipeline.add_from_inside(file, &config.name, &error);
            }
            Ok(Ran { exit_code, was_asked_to_end })
        }
        Entered::Inside(namespaces) => {
            let exit_code = run_and_report(config, system, Some(&namespaces), arguments, pipeline)?;
            Ok(Ran { exit_code, was_asked_to_end: false })
        }
    }
}

/// The options, or what another process has made of them.
fn given(arguments: &Arguments) -> Result<TestOptions, ConfigError> {
    if let Some(resolved) = &arguments.resolved {
        return TestOptions::parse(resolved, Path::new("--resolved"));
    }
    let from_file = arguments.campaign.as_deref().map(TestOptions::read).transpose()?;
    let mut given = arguments.options.clone();
    if let Some(hosts) = &arguments.attach {
        (given.testbed, given.hosts) = (Some(ATTACHED.to_owned()), Some(hosts.clone()));
    }
    if let Some(name) = &arguments.bug {
        // The bug knows which version of the system has it, unless the command line names one.
        let system = given.system.take_if(|system| !system.contains('@')).unwrap_or_default();
        let of_system = given.system.clone().unwrap_or(system);
        given = given.or(labrys_systems::bugs::find(&of_system, name)?.options(arguments.control));
    }
    // What a file or a bug describes is one run, and not a family of runs.
    let is_free = from_file.is_none() && arguments.bug.is_none();
    let options = given.or(from_file.unwrap_or_default());
    Ok(TestOptions { swarm: options.swarm.or(Some(is_free)), ..options })
}

/// Small enough to be typed again.
pub fn fresh_seed() -> Seed {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Seed(Seed(now.as_nanos() as u64).fork("fresh").0 >> 32)
}

/// The first seed of `count` runs. Ten or more begin with a block, to differ as much as they can. Fewer must not: some workloads have only odd seeds.
fn first_of(count: u64, fresh: Seed) -> Seed {
    if count < swarm::SEEDS_IN_A_BLOCK { fresh } else { Seed(fresh.0 - fresh.0 % swarm::SEEDS_IN_A_BLOCK) }
}

/// Creates the run directory, and prints what runs.
pub(super) fn begin(config: &TestConfig) -> Result<RunDirectory, Failure> {
    let directory = RunDirectory::create(&config.out, &config.name, SystemTime::now(), config.seed)
        .and_then(|directory| directory.write_config(config).map(|()| directory))?;
    eprintln!("seed {}  {}", config.seed, directory.path().display());
    if !config.defect.is_empty() {
        eprintln!("defects enabled: {}", config.defect.join(", "));
    }
    Ok(directory)
}

fn run_and_report(
    config: &TestConfig,
    system: &System,
    namespaces: Option<&TestNamespaces>,
    arguments: &Arguments,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    let directory = begin(config)?;
    start_log(&directory)?;
    // On a worker of the runtime: from the main thread every hand-over to a worker would be a system call. The interpreter is five times
    // slower there (harness/src/interpreter/OPTIMIZATIONS.md).
    let (run_config, run_system) = (config.clone(), system.clone());
    let (run_namespaces, run_directory) = (namespaces.cloned(), directory.clone());
    let run = async move { watched(&run_config, &run_system, run_namespaces.as_ref(), &run_directory).await };
    let runtime = crate::runtime()?;
    let outcome = runtime.block_on(async { tokio::spawn(run).await });
    // What still blocks (a nemesis that hangs, an abandoned client) ends with the process, and is not waited for.
    runtime.shutdown_background();
    let outcome = outcome?;
    let outcome = outcome.map_err(|error| {
        tracing::error!("{error:#}");
        failure(error)
    })?;
    if let Some(why) = &outcome.stopped_early {
        eprintln!("labrys: {why}");
    }
    for warning in &outcome.warnings {
        eprintln!("labrys: warning: {warning}");
    }
    let exit_code = print_result(config, &directory, &outcome.verdict, arguments.json, pipeline)?;
    if arguments.repeat.is_none() {
        print_next_step(config, &directory, &outcome.verdict);
    }
    Ok(exit_code)
}

fn start_log(directory: &RunDirectory) -> Result<(), Failure> {
    let path = directory.log();
    let file = std::fs::File::create(&path).with_context(|| path.display().to_string())?;
    // Not `EnvFilter`, which brings an engine for regular expressions.
    let chosen = std::env::var("RUST_LOG").ok().and_then(|text| text.parse().ok());
    let targets: Targets = chosen.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let lines =
        tracing_subscriber::fmt::layer().with_ansi(false).with_writer(Mutex::new(MaskingWriter(file)));
    let subscriber = tracing_subscriber::registry().with(lines).with(targets);
    subscriber.try_init().map_err(|error| Failure::environment(anyhow::anyhow!("{error}")))
}

/// Runs the test and shows its progress.
async fn watched(
    config: &TestConfig,
    system: &System,
    namespaces: Option<&TestNamespaces>,
    directory: &RunDirectory,
) -> anyhow::Result<RunOutcome> {
    let (sender, receiver) = watch::channel(Progress::default());
    let shown = tokio::spawn(progress::show(receiver));
    let outcome = run_test(config, system, namespaces, directory, sender).await;
    // The sender is gone: the display ends by itself, and leaves the line clean.
    let _ = shown.await;
    outcome
}

pub fn print_result(
    config: &TestConfig,
    directory: &RunDirectory,
    verdict: &Verdict,
    json: bool,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    let history = read_history(directory.history(), ReadOptions::default())?.history;
    let run = describe_run(config, directory);
    let inputs = Inputs { history: &history, verdict, run: &run };
    let page = report::write(&directory.report(), &inputs).context("writing the report")?;
    print!("{}", summary::text(&inputs, Some(Path::new(&from_here(&page))), exit::colour()));
    pipeline.add(Suite::of(&inputs, &directory.history(), Some(&page)));
    if json {
        let detected = first_violation(&history, verdict, config.consistency_level());
        let mut reasons = verdict.checks.iter().filter(|check| check.validity == verdict.validity);
        let reason = reasons.find(|check| !check.reason.is_empty()).map_or("", |check| check.reason.as_str());
        print_json(&json!({
            "schema": 1,
            "validity": verdict.validity,
            "reason": reason,
            "seed": config.seed.0,
            "run_directory": directory.path().display().to_string(),
            "report": page.display().to_string(),
            "detected_after_s": detected.as_ref().map(|(time_ns, _)| *time_ns as f64 / 1e9),
            "detected_by": detected.map(|(_, checker)| checker),
        }))?;
    }
    Ok(exit::of(verdict.validity))
}

/// Prints the command that shows more about a run that failed: a smaller one, where the simulator has all of it, or else how often it fails.
pub(super) fn print_next_step(config: &TestConfig, directory: &RunDirectory, verdict: &Verdict) {
    let is_shrunk = config.is_simulated() && config.simulation.violates.is_some();
    if verdict.validity != Validity::Invalid || is_shrunk {
        return;
    }
    let is_simulated = |scheduled: &Scheduled| match &scheduled.fault {
        Fault::Disk { fault, .. } => !fault.needs_real_nodes(),
        fault => !fault.family().needs_real_nodes(),
    };
    let are_numbered = (1..).zip(config.node_names()).all(|(number, name)| name == format!("n{number}"));
    let has_all = config.system == reference_store::NAME
        && are_numbered
        && planned(config).is_ok_and(|schedule| schedule.faults.iter().all(is_simulated));
    let (run, file) = (from_here(directory.path()), from_here(directory.config()));
    match config.testbed.as_str() {
        _ if has_all => println!("next    labrys shrink {run}"),
        NETNS => println!("next    labrys test {file} --repeat 5"),
        _ => println!("next    labrys test {file}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ten_runs_or_more_begin_with_a_block_of_seeds() {
        assert_eq!([1, 9, 10, 25].map(|count| first_of(count, Seed(137)).0), [137, 137, 130, 130]);
    }
}
