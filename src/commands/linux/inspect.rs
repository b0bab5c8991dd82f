//! `labrys inspect`: replays a supervised run up to some time, and runs a command among its stopped
//! processes.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::Context;
use labrys_config::run_directory::RunDirectory;
use labrys_run::inspect::{Place, inspect};

use super::progress::tell;
use crate::exit::{self, Failure, Outcome};

const EXAMPLES: &str = "Examples:
  labrys inspect labrys-runs/latest --at 3.2s                  a shell; `ps ax` lists the \
    processes, for `gdb -p PID`
  labrys inspect labrys-runs/latest --at '#120' -- ls -lR nodes
  labrys inspect labrys-runs/latest                            at the moment that `labrys shrink` \
    has found

The processes are stopped, and cannot go on. What you change there is thrown away. The exit code \
    is that of the command.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Directory of a run of `labrys sim`
    #[arg(value_name = "RUN_DIR")]
    run: PathBuf,
    /// Where to stop: a time of the history, or the number of an operation or another event
    /// [default: the moment that `labrys shrink` has found, or the end of a cluster test]
    #[arg(long, value_name = "DURATION|#N", value_parser = place)]
    at: Option<Place>,
    /// What to run there, in the run's directory [default: your shell]
    #[arg(last = true)]
    command: Vec<OsString>,
}

fn place(text: &str) -> Result<Place, String> {
    let place = match text.strip_prefix('#') {
        Some(number) => number.parse().ok().map(Place::Event),
        None => humantime::parse_duration(text).ok().map(Place::Time),
    };
    place.ok_or_else(|| "use a time such as 3.2s, or an event such as '#120'".to_owned())
}

pub fn run(arguments: &Arguments) -> Outcome {
    // A long history would be read by a pool of threads, and a process that has threads cannot
    // enter a user namespace.
    let pool = rayon::ThreadPoolBuilder::new().num_threads(1).use_current_thread();
    pool.build_global().context("keeping to one thread")?;
    let run = RunDirectory::open(&arguments.run).map_err(Failure::usage)?;
    let status = inspect(&run, arguments.at, &arguments.command, &tell).map_err(Failure::of)?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(exit::ENVIRONMENT))
}
