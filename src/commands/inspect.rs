//! `labrys inspect`: replays a supervised run up to some time, and runs a command among its stopped processes.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use labrys_campaign::configure;
use labrys_harness::config::TestbedKind;
use labrys_harness::run_directory::RunDirectory;
use labrys_history::{ReadOptions, read_history};
use labrys_reports::cause::Cause;
use labrys_simulator::DIRECTORY;

use super::supervised;
use crate::exit::{self, Failure, Outcome};

const EXAMPLES: &str = "\
Examples:
  labrys inspect labrys-runs/latest --at 3.2s                  a shell; `ps ax` lists the processes, for `gdb -p PID`
  labrys inspect labrys-runs/latest --at '#120' -- ls -lR nodes
  labrys inspect labrys-runs/latest                            at the moment that `labrys shrink` has found

The processes are stopped, and cannot go on. What you change there is thrown away. The exit code is that of the command.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Directory of a run of `labrys sim`
    #[arg(value_name = "RUN_DIR")]
    run: PathBuf,
    /// Where to stop: a time of the history, or the number of an operation or another event [default: the moment of the run's cause]
    #[arg(long, value_name = "DURATION|#N", value_parser = place)]
    at: Option<Place>,
    /// What to run there, in the run's directory [default: your shell]
    #[arg(last = true)]
    command: Vec<OsString>,
}

#[derive(Clone, Copy)]
enum Place {
    Time(Duration),
    Event(u64),
}

fn place(text: &str) -> Result<Place, String> {
    let place = match text.strip_prefix('#') {
        Some(number) => number.parse().ok().map(Place::Event),
        None => humantime::parse_duration(text).ok().map(Place::Time),
    };
    place.ok_or_else(|| "use a time such as 3.2s, or an event such as '#120'".to_owned())
}

pub fn run(arguments: &Arguments) -> Outcome {
    // A long history would be read by a pool of threads, and a process that has threads cannot enter a user namespace.
    let pool = rayon::ThreadPoolBuilder::new().num_threads(1).use_current_thread();
    pool.build_global().context("keeping to one thread")?;
    let run = RunDirectory::open(&arguments.run).map_err(Failure::usage)?;
    let options = super::setting::adopt(&run.config()).map_err(Failure::usage)?;
    let seed = if options.testbed == Some(TestbedKind::Sim) { options.seed } else { None };
    let Some(seed) = seed else {
        let fix = format!("Simulate it first: labrys sim {}", run.config().display());
        return Err(Failure::usage(anyhow!("only a simulated run can be replayed to a moment. {fix}")));
    };
    let at = time_of(arguments.at, &run).map_err(Failure::usage)?;
    let (config, system) = configure(&options, seed).map_err(Failure::usage)?;
    eprintln!("replaying up to {:.6} s", at.as_secs_f64());
    let mut outcome = None;
    supervised::replay_until(&config, &system, &run, at, |mounts| {
        outcome = Some(visit(mounts, &arguments.command))
    })?;
    outcome.ok_or_else(|| {
        anyhow!("the replay has ended before that time, so it differs from the recorded run")
    })?
}

fn time_of(place: Option<Place>, run: &RunDirectory) -> Result<Duration> {
    let history = read_history(run.history(), &ReadOptions::default())?.history;
    let time_ns = match place {
        Some(Place::Time(time)) => u64::try_from(time.as_nanos()).unwrap_or(u64::MAX),
        Some(Place::Event(index)) => {
            history.event(index).with_context(|| format!("--at: the history has no event #{index}"))?.time_ns
        }
        None => {
            let cause = super::read_json::<Cause>(&run.cause());
            // The times of a cause that names a report belong to that other run.
            let moment = cause.filter(|cause| cause.report.is_none()).and_then(|cause| cause.moment());
            let Some([_, (time_ns, _)]) = moment else { bail!("say where to stop, e.g. with --at 3.2s") };
            time_ns
        }
    };
    let end_ns = history.events().last().map_or(0, |event| event.time_ns);
    ensure!(time_ns <= end_ns, "--at: the history ends at {:.3} s", end_ns as f64 / 1e9);
    Ok(Duration::from_nanos(time_ns))
}

/// Runs `command` in the mount namespace `mounts`, and returns its exit code.
fn visit(mounts: &Path, command: &[OsString]) -> Outcome {
    let shell = [std::env::var_os("SHELL").unwrap_or_else(|| "sh".into())];
    if command.is_empty() {
        eprintln!(
            "stopped: the nodes' files are below nodes/, and `ps ax` lists the processes. Leave with `exit`"
        );
    }
    let mut enter = Command::new("nsenter");
    enter.arg(format!("--mount={}", mounts.display()));
    enter.args(["--preserve-credentials", "env", "--chdir", DIRECTORY]);
    let status = enter.args(if command.is_empty() { &shell } else { command }).status();
    let code = status.context("starting nsenter, which comes with util-linux")?.code();
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(exit::ENVIRONMENT))
}
