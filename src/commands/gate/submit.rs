//! `labrys submit`: a gate whose runs are made by workers.

use std::time::{Duration, Instant};

use anyhow::ensure;
use async_nats::ServerAddr;
use labrys_checker::verdict::Validity;

use super::campaign::Campaign;
use super::file::GateFile;
use super::queue::{QueuedResults, QueuedRun, perform};
use super::results::Results;
use super::{GateOptions, PRINT, add, print, run_gate};
use crate::commands::at_least_one;
use crate::exit::{Failure, Outcome};
use crate::pipeline::Pipeline;
use crate::shard::Shard;

const EXAMPLES: &str = "\
Examples:
  labrys submit gate.toml --queue nats://10.0.0.1:4222
  labrys submit campaign.toml --seeds 1000 --queue nats://10.0.0.1:4222

`labrys worker` executes the runs, on any number of machines. See docs/gate.md.

Exit codes: those of `labrys gate`.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Address of a NATS server with JetStream, e.g. nats://10.0.0.1:4222
    #[arg(long, value_name = "URL")]
    queue: ServerAddr,
    /// Number of runs of a single campaign: the file has options of `labrys test`. The time is not limited, unless --budget is set
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    seeds: Option<u64>,
    #[command(flatten)]
    gate: GateOptions,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let mut pipeline = Pipeline::new(&arguments.gate.outputs);
    let outcome = read(arguments).map_err(Failure::usage).and_then(|file| {
        run_gate(&arguments.gate, file, Shard::default(), &mut pipeline, |campaigns, budget, results| {
            run_all(&arguments.queue, &campaigns, budget, results)
        })
    });
    pipeline.finish(outcome)
}

fn read(arguments: &Arguments) -> anyhow::Result<GateFile> {
    let path = &arguments.gate.file;
    if let Some(runs) = arguments.seeds {
        return GateFile::of_campaign(path, runs);
    }
    let file = GateFile::read(path)?;
    ensure!(file.runs.is_some(), "{}: `runs` is missing. Add e.g. `runs = 1000`", path.display());
    Ok(file)
}

/// Lets workers make all runs. New failures are repeated here.
fn run_all(
    queue: &ServerAddr,
    campaigns: &[Campaign<'_>],
    budget: Duration,
    results: &mut Results,
) -> Result<(), Failure> {
    let mut runs: Vec<QueuedRun> = campaigns.iter().flat_map(|campaign| campaign.queued()).collect();
    // The campaigns have the same seeds, so they take turns.
    runs.sort_by_key(|run| run.seed);
    eprintln!("runs for `labrys worker`: {}", runs.len());
    let mut printed = Instant::now();
    let on_result = |results: &QueuedResults| {
        if printed.elapsed() >= PRINT {
            printed = Instant::now();
            let invalid = results.values().filter(|run| run.is(Validity::Invalid)).count();
            eprintln!("results: {} of {}, invalid: {invalid}", results.len(), runs.len());
        }
    };
    let queued = crate::runtime()?.block_on(perform(queue, &runs, budget, on_result))?;
    if queued.len() < runs.len() {
        eprintln!("the budget has ended: results: {} of {}", queued.len(), runs.len());
    }
    for ((name, _), run) in queued {
        if let Some(campaign) = campaigns.iter().find(|campaign| campaign.name == name) {
            print(&run, campaign, results);
            add(run, campaign, results);
        }
    }
    Ok(())
}
