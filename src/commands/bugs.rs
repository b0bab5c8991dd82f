//! `labrys system bugs`: reproduces published bugs, each with a control run in which the bug must not occur.

use std::path::PathBuf;

use anyhow::anyhow;
use labrys_campaign::{RunResult, Runner, Seeds, Series, Shard, detection_times};
use labrys_checker::verdict::Validity;
use labrys_harness::config::{TestOptions, TestbedKind};
use labrys_harness::system::find_programs;
use labrys_systems::bugs::{self, Bug};
use serde::Serialize;

use super::{at_least_one, runner};
use crate::exit::{Failure, Outcome};
use crate::output::print_json;

const EXAMPLES: &str = "\
Examples:
  labrys system bugs --list
  labrys system bugs --system nats --test-count 1
  labrys system bugs --install      install the missing versions and test all bugs

Exit codes: 0 all bugs found and all controls valid, 1 otherwise (including a skipped bug), 254 usage error, 255 a run had no verdict.";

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
    /// Install missing versions
    #[arg(long)]
    install: bool,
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

#[derive(Serialize)]
struct Row {
    system: String,
    bug: String,
    summary: String,
    report: String,
    control_is: String,
    runs: Vec<RunResult>,
    controls: Vec<RunResult>,
    skipped: Option<String>,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let seeds =
        Seeds::consecutive(1, Some(arguments.test_count), Shard::default()).map_err(Failure::usage)?;
    let (series, runner) = (Series::of(seeds), runner()?);
    let mut rows = Vec::new();
    for bug in selected(arguments)? {
        if arguments.list {
            println!("{} --bug {}\n    {}\n    {}", bug.system, bug.name, bug.summary, bug.report);
        }
        rows.push(if arguments.list { row(&bug, None) } else { test(&bug, arguments, &series, &runner) });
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
    let all = || rows.iter().flat_map(|row| row.runs.iter().chain(&row.controls));
    if let Some(run) = all().find(|run| run.error.is_some()) {
        return Err(Failure::environment(anyhow!("a run ended without a verdict: {run}")));
    }
    let is_as_expected = |row: &Row| {
        row.skipped.is_none()
            && row.runs.iter().all(|run| run.is(Validity::Invalid))
            && row.controls.iter().all(|run| run.is(Validity::Valid))
    };
    Ok(u8::from(!rows.iter().all(is_as_expected)))
}

fn selected(arguments: &Arguments) -> Result<Vec<Bug>, Failure> {
    let systems: Vec<String> = match &arguments.system {
        Some(system) => vec![labrys_systems::find(system).map_err(Failure::usage)?.name],
        None => labrys_systems::names()
            .into_iter()
            .filter(|name| *name != bugs::TEXTBOOK)
            .map(str::to_owned)
            .collect(),
    };
    let mut selected = Vec::new();
    for system in systems {
        selected.extend(bugs::of(&system).map_err(Failure::usage)?);
    }
    selected.retain(|bug| arguments.bug.as_ref().is_none_or(|name| *name == bug.name));
    if selected.is_empty() {
        return Err(Failure::usage(anyhow!("no such bug. `labrys system bugs --list` lists the bugs")));
    }
    Ok(selected)
}

fn row(bug: &Bug, skipped: Option<String>) -> Row {
    Row {
        system: bug.system.clone(),
        bug: bug.name.clone(),
        summary: bug.summary.clone(),
        report: bug.report.clone(),
        control_is: bug.control_is.clone(),
        runs: Vec::new(),
        controls: Vec::new(),
        skipped,
    }
}

fn test(bug: &Bug, arguments: &Arguments, series: &Series, runner: &Runner) -> Row {
    if let Err(missing) = prepare(bug, arguments.install) {
        eprintln!("{} {}: skipped: {missing}", bug.system, bug.name);
        return row(bug, Some(missing));
    }
    let run = |is_control: bool| {
        // A run that should show the bug can stop at its first violation.
        let overrides = TestOptions {
            out: Some(arguments.out.clone()),
            testbed: arguments.testbed,
            fail_fast: (!is_control).then_some(true),
            ..TestOptions::default()
        };
        let kind = if is_control { " control" } else { "" };
        let print = |run: &RunResult| eprintln!("{} {}{kind} seed {}: {run}", bug.system, bug.name, run.seed);
        runner.run_series(&overrides.or(bug.options(is_control)), series, print)
    };
    Row { runs: run(false), controls: run(true), ..row(bug, None) }
}

/// Checks that the versions for the bug and for its control are installed; with `install`, installs them.
fn prepare(bug: &Bug, install: bool) -> Result<(), String> {
    for is_control in [false, true] {
        let system = bug.options(is_control).system.unwrap_or_else(|| bug.system.clone());
        if install {
            labrys_systems::install(&system).map_err(|error| error.to_string())?;
        }
        let found = labrys_systems::find(&system).map_err(|error| error.to_string())?;
        let command = found.description.install.as_deref().unwrap_or_default();
        find_programs(&found).map_err(|_| format!("{system} is not installed ({command})"))?;
    }
    Ok(())
}

fn markdown(rows: &[Row]) -> String {
    let mut text = String::from(
        "| bug | what a client sees | found | time until it was seen | control, which must be valid |\n| --- | --- | --- | --- | --- |\n",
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
