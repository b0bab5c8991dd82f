//! `labrys sim`: `labrys test` in the simulator.

use labrys_config::{ConfigError, TestOptions, TestbedKind, invalid};
use labrys_run::resolve::chosen;

use super::test::RunArguments;
use crate::exit::Outcome;

const EXAMPLES: &str = "\
Examples:
  labrys sim --system etcd --seed 7                      one deterministic run of etcd
  labrys sim --system my-db --test-count 20              twenty seeds of your own system
  labrys sim labrys-runs/latest/test.toml                replay the last run, or test a fix
  labrys sim --system shop --finally ./check -- ./order  sweep a driver, one fault at a time";

const MORE_EXAMPLES: &str = "
  labrys sim --test-count 100 -- ./my-test               turn a flaky test into a seed
  labrys sim --seed 42 --defect follower-read            the reference store with a defect
  labrys sim --budget 10m --seed 5000 --keep-going       as many seeds as fit into ten minutes
  labrys sim --test-count 1000 --shard 3/10              the third of ten shards of the seeds
  labrys sim shrunk.toml                                 replay a run that `labrys shrink` wrote";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}{MORE_EXAMPLES}"))]
pub struct Arguments {
    #[command(flatten)]
    shared: RunArguments,
}

pub fn run(arguments: &Arguments) -> Outcome {
    arguments.shared.run(simulated_options)
}

/// Merges the command line with a campaign file, for the simulator.
///
/// # Errors
/// Fails if the command line names a testbed other than the simulator. A testbed in the file is
/// ignored, because the file can come from a real run.
pub(super) fn simulated_options(
    given: TestOptions,
    file: Option<TestOptions>,
) -> Result<TestOptions, ConfigError> {
    if let Some(testbed) = given.testbed.filter(|testbed| *testbed != TestbedKind::Sim) {
        let problem =
            format!("this command runs in the simulator, not on `{testbed}`. Remove --testbed");
        return Err(invalid("--testbed", problem));
    }
    chosen(TestOptions { testbed: Some(TestbedKind::Sim), ..given }, file)
}
