//! `labrys test`.

use std::path::PathBuf;
use std::sync::Mutex;

use labrys_campaign::{Caller, is_sweep, random_seed};
use labrys_checker::verdict::Validity;
use labrys_config::inventory::Inventory;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{ConfigError, TestConfig, TestOptions, TestbedKind, interrupt};
use labrys_recorded::result::RunResult;
use labrys_recorded::runs;
use labrys_run::campaign_file::CampaignFile;
use labrys_run::resolve::chosen;
use labrys_run::runner::RunRequest;
use labrys_testbed::process::lock;

use super::run_output::{RunPrinter, warn_of};
use super::series::{self, SeriesArguments};
use super::{progress, run_output};
use crate::exit::{self, Failure, Outcome};
use crate::pipeline::{Pipeline, PipelineFiles, after_writing};

const EXAMPLES: &str = "\
Examples:
  labrys test --system etcd --test-count 10         ten runs, with unset options randomized
  labrys test --nemesis partition:leader,kill --time-limit 60s
  labrys test labrys-runs/latest/test.toml          repeat the last run";

const MORE_EXAMPLES: &str = "
  labrys test --swarm false --defect follower-read  enable a defect: the verdict is invalid
  labrys test --system shop -- ./order              run your own driver under faults
  labrys test --budget 1h --jobs 2                  two runs at a time, for up to an hour
  labrys test --testbed ssh --hosts hosts.toml      run the nodes on other machines
  labrys test --attach hosts.toml --system etcd     test a cluster that is already running
  labrys test --system nats --bug kv-stale-read     reproduce a published bug
  labrys test --faults labrys-runs/latest/internal/schedule.jsonl

A campaign file accepts the options of a run, and some that have no flag: see docs/runs.md.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}{MORE_EXAMPLES}"))]
pub struct Arguments {
    #[command(flatten)]
    shared: RunArguments,
    /// Test the running cluster listed in this file
    ///
    /// Labrys does not start or stop its nodes, and injects faults only if the file allows it; see
    /// docs/attach.md
    #[arg(long, value_name = "HOSTS.TOML", conflicts_with_all = ["testbed", "hosts"])]
    attach: Option<Inventory>,
}

/// The options that `labrys test` and `labrys sim` share.
#[derive(clap::Args)]
pub struct RunArguments {
    /// TOML file with options; the command line overrides it
    #[arg(value_name = "CAMPAIGN.TOML")]
    campaign: Option<PathBuf>,
    #[command(flatten)]
    options: TestOptions,
    #[command(flatten)]
    series: SeriesArguments,
    /// Reproduce a published bug from `labrys system bugs --list`
    #[arg(long, value_name = "NAME", requires = "system", conflicts_with = "campaign")]
    bug: Option<String>,
    /// With --bug: run its control, in which the bug must not occur
    #[arg(long, requires = "bug")]
    control: bool,
    /// Print the result as JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    outputs: PipelineFiles,
    /// The workload as a command, or a directory of them; see docs/services.md
    #[arg(last = true, value_name = "COMMAND")]
    words: Vec<String>,
}

impl RunArguments {
    /// Returns the options of the command line.
    fn given(&self) -> TestOptions {
        let command = (!self.words.is_empty()).then(|| self.words.clone());
        TestOptions { command, ..self.options.clone() }
    }

    /// Returns the options of the command line, and those of the campaign `file` or of `--bug`.
    fn sources(
        &self,
        file: Option<&CampaignFile>,
    ) -> Result<(TestOptions, Option<TestOptions>), ConfigError> {
        let mut given = self.given();
        let Some(name) = &self.bug else {
            return Ok((given, file.map(|file| file.options.clone())));
        };
        // The bug's test names the system again, with the version that it needs.
        let bug = labrys_catalog::bugs::find(&given.system.take().unwrap_or_default(), name)?;
        let test = bug.options(self.control);
        // Unlike a campaign file, it runs on the testbed that it names.
        given.testbed = given.testbed.or(test.testbed);
        Ok((given, Some(test)))
    }

    /// Runs the test. `merge` gets the options of the command line, and those of the campaign.
    pub(super) fn run(
        &self,
        merge: impl FnOnce(TestOptions, Option<TestOptions>) -> Result<TestOptions, ConfigError>,
    ) -> Outcome {
        Pipeline::run(&self.outputs, |pipeline| {
            let file = self.campaign.as_ref().map(|path| CampaignFile::read(path, &progress::tell));
            let file = file.transpose().map_err(Failure::of)?;
            let (mut given, campaign) = self.sources(file.as_ref()).map_err(Failure::usage)?;
            given.hosts.iter_mut().try_for_each(super::machines::discover)?;
            execute(merge(given, campaign).map_err(Failure::usage)?, self, file.as_ref(), pipeline)
        })
    }
}

pub fn run(arguments: &Arguments) -> Outcome {
    arguments.shared.run(|mut given, campaign| {
        if let Some(hosts) = &arguments.attach {
            (given.testbed, given.hosts) = (Some(TestbedKind::Attached), Some(hosts.clone()));
        }
        // `labrys sim` replays a simulated run. This command tries its faults on real nodes.
        let is_simulated = |campaign: &TestOptions| campaign.testbed == Some(TestbedKind::Sim);
        if campaign.as_ref().is_some_and(is_simulated) && given.hosts.is_none() {
            given.testbed.get_or_insert_default();
        }
        chosen(given, campaign)
    })
}

/// Executes one run or a series, on any testbed. `file` is the campaign file, if the options come
/// from one.
fn execute(
    mut options: TestOptions,
    arguments: &RunArguments,
    file: Option<&CampaignFile>,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    interrupt::install()?;
    let is_sweep = is_sweep(&options);
    let limits = if is_sweep { arguments.series.for_sweep() } else { arguments.series.clone() };
    if limits.is_series(is_sweep || options.violation.is_some()).map_err(Failure::usage)? {
        if options.violation.is_some() && options.capabilities().replays {
            warning!(
                "a series does not decide whether this file's violation is fixed. For that, run \
                 it without --test-count, --repeat and --budget"
            );
        }
        let request = match file {
            Some(file) => file.request(options),
            None => RunRequest::new(options),
        };
        let as_written = arguments.options.swarm.or(file.and_then(|file| file.options.swarm));
        let has_campaign = file.is_some() || arguments.bug.is_some();
        let earlier_swarm = as_written.or(Some(!has_campaign));
        return series::run(&request, earlier_swarm, &limits, arguments.json, pipeline);
    }
    options.seed.get_or_insert_with(random_seed);
    let request = match file {
        Some(file) => file.single_request(options, &arguments.given()),
        None => RunRequest::new(options),
    };
    let (config, system) = request.configure().map_err(Failure::usage)?;
    run_output::print_missing_faults(&request.options, &config, &system);
    run_output::print_defects(&config);
    let mut tester = pipeline.tester()?;
    tester.sweep = limits.sweep_limits(None);
    let config_of = |directory: &RunDirectory| {
        // The test of a fix may report a variation of the run.
        if request.options.violation.is_some() {
            Ok(TestConfig { groups: config.groups.clone(), ..directory.read_config()? })
        } else {
            run_output::as_performed(config.clone(), directory)
        }
    };
    let printer = Mutex::new(RunPrinter::new(file, arguments.json));
    let announce = |result: &RunResult| {
        let directory = result.directory()?;
        lock(&printer).announce(&config_of(&directory)?, &directory)
    };
    let result = progress::of_run(|listener| {
        let announce = |result: &RunResult| progress::suspend(|| warn_of(announce(result)));
        tester.run_for(&request, Caller { announce: &announce, ..Caller::new(listener) })
    });
    if let (Some(path), Some(_)) = (&result.run_directory, &result.failure.error) {
        // What was recorded before the error has been checked.
        RunPrinter::new(file, false).report(&config, &RunDirectory::open(path)?, Some(pipeline))?;
    }
    let directory = result.directory().map_err(Failure::of)?;
    let config = config_of(&directory)?;
    run_output::print_sweep(&result);
    let exit_code = match lock(&printer).report(&config, &directory, Some(pipeline)) {
        Err(failure) if result.is(Validity::Invalid) && !directory.has_verdict() => {
            println!("{result}");
            pipeline.add(runs::suite(&config.name, vec![runs::case(&result)], Validity::Invalid));
            after_writing(Err(failure.error), Ok(exit::of(Validity::Invalid)))?
        }
        outcome => outcome?,
    };
    if exit_code == 0 {
        run_output::print_more_seeds(&request.options, &config, 1);
    }
    Ok(exit_code)
}
