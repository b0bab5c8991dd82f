//! The `labrys` command: arguments, progress and exit codes. The libraries do the work.
//!
//! The result of a command goes to standard output, everything else to standard error; see `output.rs`.

// Must come first, because it overrides the print macros.
#[macro_use]
mod output;

mod commands;
mod exit;
mod help;
mod pipeline;
mod progress;
#[cfg(test)]
mod reference;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::anyhow;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use labrys_campaign::{run, system_check};

use crate::commands::processes;
use crate::exit::{Failure, Outcome};

const EXAMPLES: &str = "\
Options that you leave unset are randomized; with --swarm false they keep fixed defaults.

Examples:
  labrys test --swarm false --defect follower-read  catch a known bug in the built-in Raft store
  labrys test --system etcd --test-count 10         test etcd ten times, with randomized faults
  labrys check history.edn                          check a history from Jepsen

`labrys COMMAND -h` shows the common options, and --help shows all.
Exit codes: 0 valid, 1 invalid, 2 unknown, 254 usage or input error, 255 harness or environment failure.";

/// Tests distributed systems for consistency under faults
#[derive(Parser)]
#[command(name = "labrys", version, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a cluster with clients and faults, check the history, and write a report
    Test(Box<commands::test::Arguments>),
    /// List, install and describe systems under test
    System(commands::system::Arguments),
    /// Run a system deterministically, on virtual time: the same seed gives the same run
    Sim(Box<commands::sim::Arguments>),
    /// Reduce a failing run to a smaller one with the same violation, and find its cause
    Shrink(Box<commands::shrink::Arguments>),
    /// Replay a simulated run up to some time, and look at its files and processes there
    Inspect(commands::inspect::Arguments),
    /// Check histories from Jepsen, Porcupine or your own tests
    Check(Box<commands::check::Arguments>),
    /// Convert a history to another format
    Convert(commands::convert::Arguments),
    /// Rebuild the report of a run, or write an index of many runs
    Report(commands::report::Arguments),
    /// Browse and watch runs in a local web server
    Serve(commands::serve::Arguments),
    /// Run several campaigns (files of test options); fail only on new violations
    Gate(Box<commands::gate::Arguments>),
    /// Check whether this machine can run tests, and suggest fixes
    Doctor(commands::doctor::Arguments),
    /// Undo the faults that an interrupted run left behind
    Heal(commands::heal::Arguments),
    /// Print a shell completion script
    Completions(commands::completions::Arguments),
    /// Write the manual pages
    Man(commands::man::Arguments),
    /// Run nodes and faults on another machine; started by `labrys test --testbed ssh`
    #[command(name = commands::agent::NAME, hide = true)]
    Agent(commands::agent::Arguments),
    /// Apply and undo faults; started by `labrys test`
    #[command(name = "nemesis-process", hide = true)]
    NemesisProcess {
        #[arg(long)]
        setup: PathBuf,
    },
    /// Perform one run; started by every command that makes runs
    #[command(name = run::COMMAND, hide = true)]
    RunProcess,
    /// Try a description; started by `labrys system check`
    #[command(name = system_check::COMMAND, hide = true)]
    SystemCheckProcess,
    /// Run a program deterministically; started by `labrys sim`
    #[command(name = run::SUPERVISOR, hide = true)]
    SupervisorProcess,
    /// Perform a run under the supervisor; started by it
    #[command(name = run::SUPERVISED, hide = true)]
    SupervisedRun,
    /// Serve the disk of a node; started by `labrys test`
    #[command(name = processes::DISK, hide = true)]
    DiskProcess { commands: PathBuf },
    /// Execute a program in the image of a node; the interpreter of a launcher
    #[command(name = processes::CONTAINER, hide = true)]
    ContainerProcess {
        /// The launcher and its arguments
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<std::ffi::OsString>,
    },
    /// Delay, reorder and corrupt packets; started by the nemesis
    #[command(name = processes::PACKETS, hide = true)]
    PacketProcess { commands: PathBuf },
    /// Limit the CPU time of a process; started by the nemesis
    #[command(name = processes::CPU, hide = true)]
    CpuProcess { commands: PathBuf },
}

fn main() -> ExitCode {
    let parsed = command().try_get_matches_from(std::env::args_os()).and_then(|matches| {
        if has_json(&matches) {
            output::keep_for_json();
        }
        Cli::from_arg_matches(&matches)
    });
    let cli = match parsed {
        Ok(cli) => cli,
        Err(error) => {
            let first = std::env::args_os().nth(1).unwrap_or_default();
            if error.kind() == clap::error::ErrorKind::InvalidSubcommand && Path::new(&first).exists() {
                let file = first.to_string_lossy();
                eprintln!("labrys: {file} is not a command. To check a history, run `labrys check {file}`");
                return ExitCode::from(exit::USAGE);
            }
            if error.use_stderr() {
                // Not `error.print()`: the message quotes arguments, which may be untrusted file names or contain passwords.
                eprint!("{}", error.render());
                return ExitCode::from(exit::USAGE);
            }
            // Help and version are not errors; clap prints them to standard output.
            let _ = error.print();
            return ExitCode::SUCCESS;
        }
    };
    // Catch panics, so that they exit with 255, a code that cannot be mistaken for a verdict. The hook has already printed the message.
    match catch_unwind(AssertUnwindSafe(|| run(cli.command))) {
        Ok(Ok(code)) => ExitCode::from(code),
        Ok(Err(failure)) => failure.report(),
        Err(_) => Failure::environment(anyhow!("this is a bug in Labrys, please report it")).report(),
    }
}

/// Returns whether the innermost subcommand has `--json`.
fn has_json(matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some((_, matches)) => has_json(matches),
        // Some commands do not have the option.
        None => matches!(matches.try_get_one::<bool>("json"), Ok(Some(true))),
    }
}

fn command() -> clap::Command {
    help::apply(Cli::command())
}

fn run(command: Command) -> Outcome {
    match command {
        Command::Test(arguments) => commands::test::run(&arguments),
        Command::System(arguments) => commands::system::run(arguments),
        Command::Sim(arguments) => commands::sim::run(&arguments),
        Command::Shrink(arguments) => commands::shrink::run(*arguments),
        Command::Inspect(arguments) => commands::inspect::run(&arguments),
        Command::Gate(arguments) => commands::gate::run(&arguments),
        Command::Check(arguments) => commands::check::run(&arguments),
        Command::Convert(arguments) => commands::convert::run(&arguments),
        Command::Report(arguments) => commands::report::run(&arguments),
        Command::Serve(arguments) => commands::serve::run(&arguments),
        Command::Doctor(arguments) => commands::doctor::run(&arguments),
        Command::Heal(arguments) => commands::heal::run(&arguments),
        Command::Completions(arguments) => commands::completions::run(&arguments),
        Command::Man(arguments) => commands::man::run(&arguments),
        Command::Agent(arguments) => commands::agent::run(&arguments),
        Command::NemesisProcess { setup } => processes::serve_nemesis(&setup),
        Command::RunProcess => Ok(run::serve().map(|()| 0)?),
        Command::SystemCheckProcess => Ok(system_check::serve().map(|()| 0)?),
        Command::SupervisorProcess => Ok(run::serve_supervisor().map(|()| 0)?),
        Command::SupervisedRun => Ok(run::serve_supervised().map(|()| 0)?),
        Command::DiskProcess { commands } => Ok(labrys_nemesis::run_disk(&commands).map(|()| 0)?),
        Command::ContainerProcess { words } => processes::enter_image(&words),
        Command::PacketProcess { commands } => Ok(labrys_nemesis::hold_packets(&commands).map(|()| 0)?),
        Command::CpuProcess { commands } => Ok(labrys_nemesis::limit_cpu(&commands).map(|()| 0)?),
    }
}
