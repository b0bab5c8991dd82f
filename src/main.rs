//! The `labrys` command: arguments, progress and exit codes. The libraries do the work.
//!
//! The result of a command goes to standard output, everything else to standard error; see
//! `output.rs`.

// Must come first, because it overrides the print macros.
#[macro_use]
mod output;

mod commands;
mod exit;
mod help;
mod pipeline;
#[cfg(test)]
mod reference;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::ExitCode;

use anyhow::anyhow;
use clap::{ArgMatches, Args as _, CommandFactory, FromArgMatches, Parser, Subcommand};
use labrys_import::allocator::Allocator;

use crate::exit::{Failure, Outcome};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

const EXAMPLES: &str = "Options that you leave unset are randomized; with --swarm false they keep \
    fixed defaults.

Examples:
  labrys test --swarm false --defect follower-read  catch a defect of the reference store
  labrys test --system etcd --test-count 10         test etcd ten times, with randomized faults
  labrys check history.edn                          check a history from Jepsen

`labrys COMMAND -h` shows the common options, --help all, and `labrys help COMMAND` their details.
Exit codes: 0 valid, 1 invalid, 2 unknown, 254 usage or input error, 255 harness or environment \
    failure.";

/// Tests distributed systems for consistency under faults
#[derive(Parser)]
#[command(name = "labrys", version = env!("VERSION_WITH_COMMIT"), after_help = EXAMPLES)]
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
    /// Reduce an invalid run to a smaller one with the same violation, and find its cause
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
    #[cfg(target_os = "linux")]
    #[command(flatten)]
    Internal(commands::processes::Command),
}

fn main() -> ExitCode {
    let parser = parser();
    let parsed = parser.try_get_matches().and_then(|matches| {
        if has_json(&matches) {
            output::keep_for_json();
        }
        Cli::from_arg_matches(&matches)
    });
    let cli = match parsed {
        Ok(cli) => cli,
        Err(error) => {
            let first = std::env::args_os().nth(1).unwrap_or_default();
            if error.kind() == clap::error::ErrorKind::InvalidSubcommand
                && Path::new(&first).exists()
            {
                let file = first.to_string_lossy();
                eprintln!(
                    "labrys: {file} is not a command. To check a history, run `labrys check {}`",
                    labrys_sanitize::shell::path(&first)
                );
                return ExitCode::from(exit::USAGE);
            }
            if error.use_stderr() {
                // Not `error.print()`: the message quotes arguments, which may be untrusted file
                // names or contain passwords.
                eprint!("{}", error.render());
                return ExitCode::from(exit::USAGE);
            }
            // Help and version are not errors; clap prints them to standard output.
            let _ = error.print();
            return ExitCode::SUCCESS;
        }
    };
    // Catch panics, so that they exit with 255, a code that cannot be mistaken for a verdict. The
    // hook has already printed the message.
    match catch_unwind(AssertUnwindSafe(|| run(cli.command))) {
        Ok(Ok(code)) => ExitCode::from(code),
        Ok(Err(failure)) => failure.report(),
        Err(_) => {
            Failure::environment(anyhow!("this is a bug in Labrys, please report it")).report()
        }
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

/// Returns a parser that suffices for the arguments of this process.
fn parser() -> clap::Command {
    let has = |option: &str| std::env::args_os().any(|word| word == option);
    if std::env::args_os().nth(1).is_some_and(|word| word == "check") {
        if has("-h") || has("--help") {
            return Cli::command();
        }
        // Building the other commands takes longer than checking a short history.
        let check = commands::check::Arguments::augment_args(clap::Command::new("check"));
        return clap::Command::new("labrys").subcommand(check);
    }
    #[cfg(target_os = "linux")]
    if has("--help") {
        return commands::help::condense(command());
    }
    command()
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
        #[cfg(target_os = "linux")]
        Command::Internal(command) => commands::processes::run(command),
    }
}
