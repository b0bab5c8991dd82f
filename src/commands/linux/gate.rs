//! `labrys gate`, with `merge`, `submit` and `worker`.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use labrys_campaign::gate::{
    FILE, Gate, GateFile, MAX_SEED, Observer, Report, Results, ServerAddr, Settings, Summary,
    serve_as_worker,
};
use labrys_config::interrupt;

use super::series::Limits;
use super::{progress, run_output, tester};
use crate::exit::{Failure, Outcome};
use crate::output::print_json;
use crate::pipeline::{Pipeline, PipelineFiles, after_writing};

const EXAMPLES: &str = "Examples:
  labrys gate gate.toml                               run the campaigns until the budget is spent
  labrys gate gate.toml --budget 2h                   search longer, e.g. nightly
  labrys gate gate.toml --seed 20261121 --shard 3/10  the third of ten shards of that day's runs

See docs/gate.md. --test-count counts the runs of each campaign.
Exit codes: 0 no new violation, 1 a new violation, 2 unknown or interrupted, 254 usage error, 255 \
    the harness or the environment failed.";

const MERGE_EXAMPLES: &str = "Example:
  labrys gate merge shard-*/

A shard may appear twice, e.g. after a retry; the worse result of each run counts. Exit codes are \
    those of `labrys gate`. A missing shard gives exit code 255, unless there is a new violation.";

const SUBMIT_EXAMPLES: &str = "\
Examples:
  labrys gate submit gate.toml --queue nats://10.0.0.1:4222
  labrys gate submit campaign.toml --test-count 1000 --queue nats://10.0.0.1:4222

Start `labrys gate worker` on any number of machines. Exit codes are those of `labrys gate`.";

const WORKER_EXAMPLES: &str = "Example:
  labrys gate worker --queue nats://10.0.0.1:4222

A worker executes one run at a time until it is stopped; another worker then repeats its \
    unfinished run. For simulated runs, start one worker per core. Paths in a campaign are \
    relative to the worker's working directory.";

#[derive(clap::Args)]
#[command(
    after_help = EXAMPLES,
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    disable_help_subcommand = true
)]
pub struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    gate: GateArguments,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Merge the results of a gate that ran in several shards
    #[command(after_help = MERGE_EXAMPLES)]
    Merge {
        /// Output directories of the shards, each with a gate.json
        #[arg(value_name = "DIR", required = true)]
        directories: Vec<PathBuf>,
        #[command(flatten)]
        output: Output,
    },
    /// Run a gate on workers, through a NATS JetStream queue
    #[command(after_help = SUBMIT_EXAMPLES)]
    Submit {
        /// URL of the NATS server
        #[arg(long, value_name = "URL")]
        queue: ServerAddr,
        #[command(flatten)]
        gate: Box<GateArguments>,
    },
    /// Execute runs from the queue
    #[command(after_help = WORKER_EXAMPLES)]
    Worker {
        /// URL of the NATS server
        #[arg(long, value_name = "URL")]
        queue: ServerAddr,
        /// Directory for the run directories
        #[arg(long, value_name = "DIR", default_value = "labrys-runs")]
        out: PathBuf,
    },
}

#[derive(clap::Args)]
struct GateArguments {
    /// Gate file, or the file of a single campaign. The command line overrides its limits
    #[arg(value_name = "GATE.TOML", required = true)]
    file: Option<PathBuf>,
    #[command(flatten)]
    limits: Limits,
    /// Seed from which the seeds of all runs derive [default: today's UTC date, e.g. 20261121]
    #[arg(long, value_name = "U64", value_parser = clap::value_parser!(u64).range(..=MAX_SEED))]
    seed: Option<u64>,
    /// Directory for gate.json and the run directories
    #[arg(long, value_name = "DIR", default_value = "labrys-runs")]
    out: PathBuf,
    #[command(flatten)]
    output: Output,
}

#[derive(clap::Args)]
struct Output {
    /// Print the results as JSON on standard output
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    files: PipelineFiles,
}

pub fn run(arguments: &Arguments) -> Outcome {
    match &arguments.command {
        None => Pipeline::run(&arguments.gate.output.files, |pipeline| {
            run_gate(&arguments.gate, None, pipeline)
        }),
        Some(Command::Submit { queue, gate }) => {
            Pipeline::run(&gate.output.files, |pipeline| run_gate(gate, Some(queue), pipeline))
        }
        Some(Command::Merge { directories, output }) => {
            Pipeline::run(&output.files, |pipeline| merge(directories, output.json, pipeline))
        }
        Some(Command::Worker { queue, out }) => {
            serve_as_worker(queue, out.clone(), tester()?)?;
            Ok(0)
        }
    }
}

fn run_gate(
    arguments: &GateArguments,
    queue: Option<&ServerAddr>,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    let GateArguments { file, limits, seed, out, output } = arguments;
    let path = file.as_deref().unwrap_or_else(|| unreachable!("clap requires the file"));
    let file = read(path, limits, queue.is_some()).map_err(Failure::usage)?;
    let shard = limits.shard.unwrap_or_default();
    let settings =
        Settings { seed: *seed, shard, jobs: limits.jobs, out: out.clone(), resume: limits.resume };
    Results::check_replaceable(out).map_err(Failure::usage)?;
    interrupt::install()?;
    let mut gate = Gate::new(file, &settings, pipeline.tester()?).map_err(Failure::of)?;
    let progress = progress::Campaign::start(gate.remaining_runs(), gate.ledger.budget_left());
    let observer = Observer {
        on_result: &|run| progress.add(run),
        save: &|results| pipeline.save(Summary::of(results, Vec::new()).suites()),
    };
    match queue {
        Some(queue) => gate.run_on_workers(queue, &observer)?,
        None => gate.run_locally(&observer),
    }
    drop(progress);
    let notes = gate.ledger.conclude();
    let written = gate.write_results().inspect(|()| gate.ledger.close());
    let outcome =
        after_writing(written, report(&gate.results(), Vec::new(), output.json, pipeline));
    print!("{notes}");
    run_output::write_index(out);
    outcome
}

/// Reads the gate file and applies the limits of the command line.
fn read(path: &Path, limits: &Limits, is_queued: bool) -> anyhow::Result<GateFile> {
    let mut file = GateFile::read(path)?;
    file.test_count = limits.test_count.or(file.test_count);
    file.budget = limits.budget.or(file.budget);
    let path = path.display();
    ensure!(
        file.test_count.is_some() || !is_queued,
        "{path}: a queue needs a number of runs. Add --test-count, or `test-count` to the file"
    );
    ensure!(
        file.test_count.is_some() || file.budget.is_some(),
        "{path}: the gate would never end. Add --budget or --test-count"
    );
    Ok(file)
}

fn merge(directories: &[PathBuf], json: bool, pipeline: &mut Pipeline<'_>) -> Outcome {
    let (finished, unfinished): (Vec<&PathBuf>, Vec<&PathBuf>) =
        directories.iter().partition(|directory| directory.join(FILE).exists());
    for directory in unfinished {
        warning!("{}: {FILE} is missing, so this shard has not finished", directory.display());
    }
    let [first, others @ ..] = &finished[..] else {
        return Err(Failure::usage(anyhow!(
            "no directory has a {FILE}. Pass the directories of `labrys gate --out`"
        )));
    };
    let mut results = Results::read(first).map_err(Failure::usage)?;
    for directory in others {
        Results::read(directory)
            .and_then(|other| results.join(other).with_context(|| directory.display().to_string()))
            .map_err(Failure::usage)?;
    }
    report(&results, results.missing_shards(), json, pipeline)
}

/// Prints the results and returns their exit code.
fn report(
    results: &Results,
    missing_shards: Vec<u64>,
    json: bool,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    let summary = &Summary::of(results, missing_shards);
    print!("\n{}", summary.text());
    for suite in summary.suites() {
        pipeline.add(suite);
    }
    if json {
        print_json(&Report { results, summary })?;
    }
    Ok(summary.outcome()?)
}
