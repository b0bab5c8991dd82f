//! `labrys worker`: makes the runs of `labrys submit`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use async_nats::ServerAddr;
use labrys_harness::config::TestOptions;

use super::campaign::{Campaign, Plan};
use super::queue::{QueuedRun, serve};
use crate::commands::child_run::RunResult;
use crate::exit::{Failure, Outcome};

const EXAMPLES: &str = "\
Examples:
  labrys worker --queue nats://10.0.0.1:4222

A worker executes one run at a time, until it is stopped. Then another worker repeats its last run. For simulated runs, start a worker for each \
core. Paths in a campaign, e.g. that of `system`, are relative to the working directory of the worker.

Exit codes: 254 wrong usage, 255 the queue cannot be used.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Address of a NATS server with JetStream, e.g. nats://10.0.0.1:4222
    #[arg(long, value_name = "URL")]
    queue: ServerAddr,
    /// Directory for the run directories
    #[arg(long, value_name = "DIR", default_value = "labrys-runs")]
    out: PathBuf,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let out = arguments.out.clone();
    crate::runtime()?.block_on(serve(&arguments.queue, move |run| {
        let result = result_of(run, &out);
        with_host(result.unwrap_or_else(|failure| RunResult::failed(run.seed, &failure.error)))
    }))?;
    Ok(0)
}

fn result_of(run: &QueuedRun, out: &Path) -> Result<RunResult, Failure> {
    let options = TestOptions::parse(&run.options, Path::new("the queue"))?;
    let plan = Plan { out: out.to_owned(), ..Plan::default() };
    let campaign = Campaign::new(run.campaign.clone(), options, &plan)?;
    let result = campaign.perform(vec![run.seed]).pop();
    result.context("the run has no result").map_err(Failure::environment)
}

/// Adds the name of this machine to an error and to the run directory, which becomes `HOST:PATH`, as for `scp`.
fn with_host(run: RunResult) -> RunResult {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let host = host.trim();
    RunResult {
        run_directory: run.run_directory.map(|path| format!("{host}:{}", path.display()).into()),
        error: run.error.map(|error| format!("{host}: {error}")),
        ..run
    }
}
