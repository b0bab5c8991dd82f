//! `labrys test`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::SystemTime;

use anyhow::Context;
use labrys_campaign::shrink::cause::Experiment;
use labrys_campaign::{JSON_MESSAGES, Message, configure};
use labrys_harness::config::{ConfigError, TestConfig, TestOptions, TestbedKind};
use labrys_harness::interrupt;
use labrys_harness::progress::Progress;
use labrys_harness::run_directory::RunDirectory;
use labrys_harness::runner::{Ran, RunOutcome, run as run_test};
use labrys_harness::system::System;
use labrys_sanitize::secrets::MaskingWriter;
use labrys_seed::Seed;
use labrys_testbed::Inventory;
use labrys_testbed::namespaces::{self, Entered, TestNamespaces};
use tokio::sync::watch;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;

use super::fix::Replayed;
use super::run_output::{self, report};
use super::series::{self, SeriesArguments};
use super::supervised;
use crate::exit::{Failure, Outcome};
use crate::pipeline::{Pipeline, PipelineFiles};
use crate::{output, progress};

const EXAMPLES: &str = "\
Examples:
  labrys test --system etcd --test-count 10         ten runs, with unset options randomized
  labrys test --nemesis partition:leader,kill --time-limit 60s
  labrys test labrys-runs/latest/test.toml          repeat the last run";

const MORE_EXAMPLES: &str = "
  labrys test labrys-runs/latest/test.toml --repeat 5
  labrys test --swarm false --defect follower-read  enable a known bug: the verdict is invalid
  labrys test --system shop -- pytest tests/        run your own tests under faults
  labrys test --budget 1h --jobs 2                  two runs at a time, for up to an hour
  labrys test --testbed ssh --hosts hosts.toml      run the nodes on other machines
  labrys test --attach hosts.toml --system etcd     test a cluster that is already running
  labrys test --system nats --bug kv-stale-read     reproduce a published bug
  labrys test --faults labrys-runs/latest/schedule.jsonl

A campaign file accepts the options of a run, and some that have no flag: see docs/runs.md.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}{MORE_EXAMPLES}"))]
pub struct Arguments {
    /// TOML file with options; the command line overrides it
    #[arg(value_name = "CAMPAIGN.TOML")]
    campaign: Option<PathBuf>,
    #[command(flatten)]
    run: RunArguments,
    /// Test the running cluster listed in this file. Labrys does not start or stop its nodes, and injects faults only if the file allows
    /// it; see docs/ssh.md
    #[arg(long, value_name = "HOSTS.TOML", conflicts_with_all = ["testbed", "hosts"])]
    attach: Option<Inventory>,
    /// The complete configuration as TOML, passed by a parent process
    #[arg(long, hide = true, value_name = "TOML")]
    resolved: Option<String>,
}

/// The options that `labrys test` and `labrys sim` share.
#[derive(clap::Args)]
pub struct RunArguments {
    #[command(flatten)]
    pub options: TestOptions,
    #[command(flatten)]
    series: SeriesArguments,
    /// Use the options that reproduce a published bug of the system; see `labrys system bugs --list`
    #[arg(long, value_name = "NAME", requires = "system", conflicts_with = "campaign")]
    bug: Option<String>,
    /// With --bug: run its control, in which the bug must not occur
    #[arg(long, requires = "bug")]
    control: bool,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
    /// An experiment on a simulated run as JSON, passed by a parent process
    #[arg(long, hide = true, value_name = "JSON", value_parser = |json: &str| serde_json::from_str::<Experiment>(json))]
    experiment: Option<Experiment>,
    #[command(flatten)]
    pub outputs: PipelineFiles,
    /// A command, or a directory of commands, to run as the workload; see docs/services.md
    #[arg(last = true, value_name = "COMMAND")]
    words: Vec<String>,
}

impl RunArguments {
    /// Returns the options of the command line, and those that reproduce the bug named by `--bug`.
    pub(super) fn given(&self) -> Result<TestOptions, ConfigError> {
        let mut given = self.options.clone();
        given.command = (!self.words.is_empty()).then(|| self.words.clone());
        let Some(name) = &self.bug else { return Ok(given) };
        let system = given.system.take().unwrap_or_default();
        let options = given.or(labrys_systems::bugs::find(&system, name)?.options(self.control));
        Ok(TestOptions { swarm: options.swarm.or(Some(false)), ..options })
    }
}

pub fn run(arguments: &Arguments) -> Outcome {
    Pipeline::run(&arguments.run.outputs, |pipeline| {
        let options = merged_options(arguments).map_err(Failure::usage)?;
        execute(&options, &arguments.run, arguments.campaign.as_deref(), pipeline)
    })
}

/// Merges the command line with the campaign file.
fn merged_options(arguments: &Arguments) -> Result<TestOptions, ConfigError> {
    if let Some(resolved) = &arguments.resolved {
        return TestOptions::parse(resolved, Path::new("--resolved"));
    }
    let from_file = arguments.campaign.as_deref().map(super::setting::adopt).transpose()?;
    // `labrys sim` replays a simulated run. This command tries its faults on real nodes.
    let from_file = from_file.map(|mut file| {
        file.testbed.take_if(|testbed| *testbed == TestbedKind::Sim);
        file
    });
    let mut given = arguments.run.given()?;
    if let Some(hosts) = &arguments.attach {
        (given.testbed, given.hosts) = (Some(TestbedKind::Attached), Some(hosts.clone()));
    }
    // A file describes one particular test, so nothing is randomized by default.
    let randomize = from_file.is_none();
    let options = given.or(from_file.unwrap_or_default());
    Ok(TestOptions { swarm: options.swarm.or(Some(randomize)), ..options })
}

/// Executes one run or a series, on any testbed. `file` is the campaign file, if the options come from one.
pub(super) fn execute(
    options: &TestOptions,
    arguments: &RunArguments,
    file: Option<&Path>,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    interrupt::install()?;
    let json = arguments.json;
    if let Some(series) = arguments.series.series(options).map_err(Failure::usage)? {
        if options.failure.is_some() && options.testbed == Some(TestbedKind::Sim) {
            warning!(
                "a series does not decide whether this file's failure is fixed. For that, run it without --test-count, --repeat and --budget"
            );
        }
        return series::run(&TestOptions { failure: None, ..options.clone() }, &series, json, pipeline);
    }
    let (config, system) =
        configure(options, options.seed.unwrap_or_else(random_seed)).map_err(Failure::usage)?;
    run_output::print_randomized(options, &config, &system);
    run_output::print_missing_faults(options, &config, &system);
    let exit_code = match config.testbed {
        TestbedKind::Sim => {
            let replayed = Replayed::find(options, &arguments.given().map_err(Failure::usage)?, file);
            let directory = supervised::record(&config, &system, file, arguments.experiment.as_ref())?;
            let (config, directory) = match replayed {
                Some(replayed) => replayed.verify(&config, directory)?,
                None => (config.clone(), directory),
            };
            report(&config, &directory, json, pipeline)?
        }
        // Nodes on other machines need no local namespaces, and would be unreachable from inside those namespaces.
        TestbedKind::Ssh | TestbedKind::Attached => {
            report(&config, &record(&config, &system, None)?, json, pipeline)?
        }
        TestbedKind::Netns => run_in_namespaces(&config, &system, json, pipeline)?,
    };
    // Only the parent process prints the coverage, not the child that performs the run inside the namespaces.
    if exit_code == 0 && namespaces::test_namespaces()?.is_none() {
        run_output::print_reached(std::slice::from_ref(&config), &system);
        run_output::print_more_seeds(options, &[config], &system);
    }
    Ok(exit_code)
}

/// Returns a seed that is short enough to retype.
pub(super) fn random_seed() -> Seed {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Seed(Seed(now.as_nanos() as u64).fork("fresh").0 >> 32)
}

/// Re-executes this program in new namespaces and waits for it. The child process reaches this function too, finds that it is inside the
/// namespaces, and performs the run.
fn run_in_namespaces(
    config: &TestConfig,
    system: &System,
    json: bool,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    super::system::fetch_images(system, false)?;
    // The original arguments cannot be reused: they may name a pipe that was already read, and the seed may be random.
    let mut inside: Vec<OsString> = Vec::from_iter(output::has_json_messages().then(|| JSON_MESSAGES.into()));
    inside.extend(["test".into(), "--resolved".into(), config.to_toml().into()]);
    inside.extend(json.then(|| "--json".into()));
    let results = pipeline.file_for_inside(&config.out)?;
    if let Some(file) = &results {
        inside.extend(["--results".into(), file.path().into()]);
    }
    match namespaces::enter(Some(inside))? {
        Entered::Inside(namespaces) => {
            report(config, &record(config, system, Some(namespaces))?, json, pipeline)
        }
        Entered::Finished { exit_code, message, .. } => {
            if let Some(message) = &message {
                output::tell(&Message::Error(message.clone()));
            }
            if let Some(file) = &results {
                let error = message.unwrap_or_else(|| format!("the run ended with exit code {exit_code}"));
                pipeline.add_from_inside(file, &config.name, &error);
            }
            Ok(exit_code)
        }
    }
}

/// Performs a run on real nodes and returns its directory.
fn record(
    config: &TestConfig,
    system: &System,
    namespaces: Option<TestNamespaces>,
) -> Result<RunDirectory, Failure> {
    let directory = run_output::create_directory(config)?;
    if let Ran::Checked(outcome) = perform(config, system, namespaces, &directory)? {
        print_warnings(&outcome);
    }
    Ok(directory)
}

/// Performs a run in this process.
pub(super) fn perform(
    config: &TestConfig,
    system: &System,
    namespaces: Option<TestNamespaces>,
    directory: &RunDirectory,
) -> Result<Ran, Failure> {
    start_log(directory)?;
    // Spawn the run on one of tokio's worker threads. From the main thread, every handoff to another task would be a system call, which
    // makes the interpreter five times slower (harness/src/interpreter/OPTIMIZATIONS.md).
    let (config, system, run_directory) = (config.clone(), system.clone(), directory.clone());
    let run = async move {
        let (sender, receiver) = watch::channel(Progress::default());
        let shown = tokio::spawn(progress::show(receiver));
        let outcome = run_test(&config, &system, namespaces.as_ref(), &run_directory, sender).await;
        // The sender has been dropped, so the display clears its line and exits.
        let _ = shown.await;
        outcome
    };
    let runtime = crate::runtime()?;
    let outcome = runtime.block_on(async { tokio::spawn(run).await });
    // Do not wait for blocked tasks, such as a hung nemesis or an abandoned client.
    runtime.shutdown_background();
    outcome?.inspect_err(|error| tracing::error!("{error:#}")).map_err(Failure::of_run)
}

pub(super) fn print_warnings(outcome: &RunOutcome) {
    if let Some(why) = &outcome.stopped_early {
        eprintln!("labrys: {why}");
    }
    for warning in &outcome.warnings {
        warning!("{warning}");
    }
}

fn start_log(directory: &RunDirectory) -> Result<(), Failure> {
    let path = directory.log();
    let file = std::fs::File::create(&path).with_context(|| path.display().to_string())?;
    // Parse `RUST_LOG` as `Targets`, because `EnvFilter` would pull in a regex engine.
    let chosen = std::env::var("RUST_LOG").ok().and_then(|text| text.parse().ok());
    let targets: Targets = chosen.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let lines =
        tracing_subscriber::fmt::layer().with_ansi(false).with_writer(Mutex::new(MaskingWriter(file)));
    let subscriber = tracing_subscriber::registry().with(lines).with(targets);
    subscriber.try_init().map_err(|error| Failure::environment(anyhow::anyhow!("{error}")))
}
