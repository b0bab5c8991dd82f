//! `labrys system bugs`: reproduces published bugs, each with a control run in which the bug must
//! not occur.

use std::path::PathBuf;

use anyhow::anyhow;
use labrys_campaign::bugs::{Attempt, select};
use labrys_campaign::{Seeds, Series};
use labrys_checker::verdict::Validity;
use labrys_config::shard::Shard;
use labrys_config::{TestOptions, TestbedKind, interrupt};
use labrys_recorded::result::detection_times;

use super::{at_least_one, tester};
use crate::exit::{Failure, Outcome};
use crate::output::print_json;

const EXAMPLES: &str = "Examples:
  labrys system bugs --list
  labrys system bugs --system nats --test-count 1

A bug is skipped if its version is missing; `labrys system install NAME@VERSION` installs it.
Exit codes: 0 all bugs found and all controls valid, 1 otherwise (including a skipped bug), 254 \
    usage error, 255 a run had no verdict.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Test only the bugs of this system [default: all built-in systems except `textbook`]
    #[arg(long, value_name = "NAME|PATH")]
    system: Option<String>,
    /// Test only this bug
    #[arg(long, value_name = "NAME")]
    bug: Option<String>,
    /// Number of runs of each bug and each control
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = at_least_one)]
    test_count: u64,
    /// Where the nodes run [default: netns]
    #[arg(long, value_name = "NAME")]
    testbed: Option<TestbedKind>,
    /// Directory for the run directories
    #[arg(long, value_name = "DIR", default_value = "labrys-runs")]
    out: PathBuf,
    /// List the bugs without testing them
    #[arg(long)]
    list: bool,
    /// Print the results as JSON on standard output
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let seeds = Seeds::consecutive(1, Some(arguments.test_count), Shard::default())
        .map_err(Failure::usage)?;
    let series = Series::of(seeds);
    let tester = tester()?;
    interrupt::install()?;
    let mut rows = Vec::new();
    let overrides = TestOptions {
        out: Some(arguments.out.clone()),
        testbed: arguments.testbed,
        ..TestOptions::default()
    };
    for bug in
        select(arguments.system.as_deref(), arguments.bug.as_deref()).map_err(Failure::usage)?
    {
        if arguments.list {
            println!("{} --bug {}\n    {}\n    {}", bug.system, bug.name, bug.summary, bug.report);
        }
        interrupt::check().map_err(Failure::of)?;
        rows.push(if arguments.list {
            Attempt::of(&bug)
        } else {
            Attempt::make(&bug, &overrides, &series, &tester)
        });
    }
    if arguments.json {
        print_json(&rows)?;
    }
    if arguments.list {
        return Ok(0);
    }
    let table = markdown(&rows);
    println!("\n{table}");
    if arguments.out.is_dir() {
        super::run_output::write_index(&arguments.out);
    }
    interrupt::check().map_err(Failure::of)?;
    let all = || rows.iter().flat_map(|row| row.runs.iter().chain(&row.controls));
    if let Some(run) = all().find(|run| run.failure.error.is_some()) {
        return Err(Failure::environment(anyhow!("a run ended without a verdict: {run}")));
    }
    Ok(u8::from(!rows.iter().all(Attempt::is_as_expected)))
}

fn markdown(rows: &[Attempt]) -> String {
    let mut text = String::from(
        "| bug | what a client sees | found | time until it was seen | control, which must be \
         valid |\n| --- | --- | --- | --- | --- |\n",
    );
    for row in rows.iter().filter(|row| row.skipped.is_none()) {
        let found = row.runs.iter().filter(|run| run.is(Validity::Invalid)).count();
        let valid = row.controls.iter().filter(|run| run.is(Validity::Valid)).count();
        text.push_str(&format!(
            "| `--system {} --bug {}` | [{}]({}) | {found}/{} | {} | {valid}/{}: {} |\n",
            row.system,
            row.bug,
            row.summary,
            row.report,
            row.runs.len(),
            detection_times(&row.runs),
            row.controls.len(),
            row.control_is,
        ));
    }
    for row in rows {
        if let Some(missing) = &row.skipped {
            text.push_str(&format!("\nNot tested: {} {}: {missing}\n", row.system, row.bug));
        }
    }
    text
}
