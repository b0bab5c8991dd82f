//! `labrys report`: rebuilds the report of a run directory.

use std::path::{Path, PathBuf};

use anyhow::Context;
use labrys_campaign::files::from_here;
use labrys_checker::verdict::Verdict;
use labrys_harness::config::TestConfig;
use labrys_harness::run_directory::RunDirectory;
use labrys_harness::runner::check_recorded_run;
use labrys_history::{ReadOptions, read_history};
use labrys_reports::{Inputs, report, summary};

use crate::commands::describe_run;
use crate::exit::{self, Failure, Outcome};

const EXAMPLES: &str = "\
Examples:
  labrys report labrys-runs/latest
  labrys report labrys-runs/labrys/20261121T033356Z-7

If the run was interrupted before its verdict, the command checks the history first.
Exit codes: 0 valid, 1 invalid, 2 unknown, 254 usage error or not a run directory, 255 the report cannot be written.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Run directory
    #[arg(value_name = "RUN_DIR")]
    run_directory: PathBuf,
}

pub fn run(arguments: &Arguments) -> Outcome {
    let directory = RunDirectory::open(&arguments.run_directory).map_err(Failure::usage)?;
    let config = directory.read_config().map_err(Failure::usage)?;
    let verdict = if directory.verdict().exists() {
        directory.read_verdict().map_err(Failure::usage)?
    } else {
        check_now(&config, &directory)?
    };
    let history = read_history(directory.history(), ReadOptions::default()).map_err(Failure::usage)?;
    for warning in &history.warnings {
        eprintln!("labrys: warning: {warning}");
    }
    let run = describe_run(&config, &directory);
    let inputs = Inputs { history: &history.history, verdict: &verdict, run: &run };
    let page = report::write(&directory.report(), &inputs).context("writing the report")?;
    print!("{}", summary::text(&inputs, Some(Path::new(&from_here(&page))), exit::colour()));
    Ok(exit::of(verdict.validity))
}

/// Checks the history of a run that ended without a verdict.
fn check_now(config: &TestConfig, directory: &RunDirectory) -> Result<Verdict, Failure> {
    eprintln!("labrys: the run was interrupted before its verdict; checking its history");
    let verdict = check_recorded_run(config, directory).map_err(Failure::usage)?;
    directory.write_verdict(&verdict)?;
    Ok(verdict)
}
