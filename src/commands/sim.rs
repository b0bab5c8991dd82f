//! `labrys sim`: `labrys test` in the simulator.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::Context;
use labrys_campaign::{diagram, simulate};
use labrys_checker::verdict::Validity;
use labrys_harness::config::{ConfigError, TestConfig, TestOptions, TestbedKind, invalid};
use labrys_harness::interrupt;
use labrys_harness::memory::memory_budget_bytes;
use labrys_harness::run_directory::RunDirectory;
use labrys_history::write_json_lines;
use labrys_nemesis::{DiskKind, ScheduleWriter};
use labrys_store_simulator::{Ended, Simulated};

use super::run_output::create_directory;
use super::test::{RunArguments, execute};
use crate::exit::{Failure, Outcome};
use crate::pipeline::Pipeline;

const SIMULATORS: [TestbedKind; 2] = [TestbedKind::Sim, TestbedKind::Supervised];

const EXAMPLES: &str = "\
Examples:
  labrys sim --system etcd --seed 7                      one deterministic run of etcd
  labrys sim --system my-db --test-count 20              twenty seeds of your own system
  labrys sim labrys-runs/latest/test.toml                replay the last run
  labrys sim --seed 42                                   one run of the reference store
  labrys sim --test-count 1000                           seeds 1 to 1000, until a run is invalid
  labrys sim --test-count 20 --defect quorum-off-by-one  enable a known bug";

const MORE_EXAMPLES: &str = "
  labrys sim --budget 10m --seed 5000 --keep-going       as many seeds as fit into ten minutes
  labrys sim --test-count 100000 --shard 3/10            the third of ten shards of the seeds
  labrys sim shrunk.toml                                 replay a run that `labrys shrink` wrote";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}{MORE_EXAMPLES}"))]
pub struct Arguments {
    /// TOML file with options; the command line overrides it
    #[arg(value_name = "CAMPAIGN.TOML")]
    campaign: Option<PathBuf>,
    #[command(flatten)]
    run: RunArguments,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let mut pipeline = Pipeline::new(&arguments.run.outputs);
    let file = arguments.campaign.as_deref().map(TestOptions::read).transpose();
    let options =
        file.and_then(|file| simulated_options(&arguments.run.given()?, file)).map_err(Failure::usage);
    let outcome = options
        .and_then(|options| execute(&options, &arguments.run, arguments.campaign.as_deref(), &mut pipeline));
    pipeline.finish(outcome)
}

/// Merges the command line with a campaign file, for the simulator.
///
/// # Errors
/// Fails if the command line names a testbed other than the simulator. A testbed in the file is ignored, because the file can come from a
/// real run.
pub(super) fn simulated_options(
    given: &TestOptions,
    file: Option<TestOptions>,
) -> Result<TestOptions, ConfigError> {
    if let Some(testbed) = given.testbed.filter(|testbed| !SIMULATORS.contains(testbed)) {
        let problem = format!("this command runs in the simulator, not on `{testbed}`. Remove --testbed");
        return Err(invalid("--testbed", problem));
    }
    let randomize = file.is_none();
    // These options apply only to real nodes.
    let file = file.map(|file| TestOptions {
        hosts: None,
        clock_by: None,
        disk: file.disk.filter(|disk| *disk != DiskKind::Ext4),
        ..file
    });
    let options = given.clone().or(file.unwrap_or_default());
    let swarm = options.swarm.or(Some(randomize));
    let testbed = options.testbed.filter(|testbed| SIMULATORS.contains(testbed)).unwrap_or(TestbedKind::Sim);
    Ok(TestOptions { testbed: Some(testbed), swarm, ..options })
}

/// Simulates one run, and writes the same files as a real run does.
pub(super) fn record(config: &TestConfig) -> Result<RunDirectory, Failure> {
    let directory = create_directory(config)?;
    let started = Instant::now();
    let simulated = simulate(config, memory_budget_bytes(), false).map_err(Failure::of_run)?;
    write_run(&directory, config, &simulated)?;
    eprintln!(
        "simulated {:.1} s in {:.2} s: {} events{}",
        simulated.simulated.as_secs_f64(),
        started.elapsed().as_secs_f64(),
        simulated.events,
        match simulated.ended {
            Ended::Completed => String::new(),
            Ended::Interrupted(interrupted) => format!("; {interrupted}"),
            _ => "; ended early".to_owned(),
        },
    );
    Ok(directory)
}

fn write_run(directory: &RunDirectory, config: &TestConfig, simulated: &Simulated) -> anyhow::Result<()> {
    let path = directory.history();
    let file = std::fs::File::create(&path).with_context(|| path.display().to_string())?;
    let mut file = std::io::BufWriter::new(file);
    write_json_lines(&mut file, simulated.history.events())?;
    file.flush().with_context(|| path.display().to_string())?;
    let mut schedule = ScheduleWriter::open(&directory.schedule())?;
    for fault in &simulated.schedule {
        schedule.append(fault)?;
    }
    directory.write_verdict(&simulated.verdict)?;
    // The diagram needs a second simulation, which cannot finish after an interrupt.
    if simulated.verdict.validity == Validity::Invalid && interrupt::received().is_none() {
        diagram::trace_failure(config, directory)?;
    }
    Ok(())
}
