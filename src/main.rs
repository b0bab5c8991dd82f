//! The `labrys` command: arguments, progress, exit codes. The libraries do the work.
//!
//! The result of a command goes to standard output, everything else to standard error; see `output.rs`.

// First, for its macros.
#[macro_use]
mod output;

mod commands;
mod diagram;
mod exit;
mod pipeline;
mod progress;
mod shard;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::anyhow;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use labrys_harness::config::{SIMULATOR, TestConfig};
use labrys_harness::swarm;
use labrys_simulator::is_in_store;

use crate::commands::processes;
use crate::exit::{Failure, Outcome};

#[cfg(target_env = "musl")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXAMPLES: &str = "\
Examples:
  labrys test                                        run a Raft cluster with clients and faults for 30 s
  labrys test --nodes 3 --nemesis partition:leader --time-limit 1m
  labrys test --swarm false --defect follower-read   enable a known bug: the verdict is invalid
  labrys test --system etcd                          test another system; `labrys systems` lists them
  labrys sim --seeds 1000                            simulate 1,000 runs
  labrys gate gate.toml                              run several campaigns in CI; see docs/gate.md
  labrys check history.edn --model cas-register --initial 0
  labrys convert history.edn history.jsonl           convert a history of Jepsen
  labrys doctor                                      check whether this machine can run tests

Exit codes: 0 valid, 1 invalid, 2 unknown, 254 wrong usage or configuration, 255 the harness or the environment failed.";

/// Inject faults into a distributed system and check its history for linearizability
#[derive(Parser)]
#[command(name = "labrys", version, after_help = EXAMPLES, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a cluster with clients and faults, check the history, write a report
    Test(Box<commands::test::Arguments>),
    /// Run the reference store in a deterministic simulator, with one or many seeds
    Sim(Box<commands::sim::Arguments>),
    /// Run campaigns within a time budget; fail only on new violations
    Gate(commands::gate::Arguments),
    /// Join the results of a gate that ran on several machines
    Merge(commands::merge::Arguments),
    /// Run a gate on workers, through a queue on NATS JetStream
    Submit(commands::gate::submit::Arguments),
    /// Execute the runs of `labrys submit`, one after the other
    Worker(commands::gate::worker::Arguments),
    /// Run a scripted Raft scenario, with or without a defect
    Scenario(commands::scenario::Arguments),
    /// Reduce a failing run to a smaller one that fails the same way
    Shrink(Box<commands::shrink::Arguments>),
    /// List the systems that can be tested
    Systems(commands::system::ListArguments),
    /// Describe a system of your own, and check the description
    System(commands::system::Arguments),
    /// Check that Labrys finds published bugs of other systems
    Bugs(commands::bugs::Arguments),
    /// Check recorded histories
    Check(commands::check::Arguments),
    /// Convert a history from one format to another
    Convert(commands::convert::Arguments),
    /// Rebuild the report of a run directory
    Report(commands::report::Arguments),
    /// Check whether this machine can run tests, and how to fix problems
    Doctor(commands::doctor::Arguments),
    /// Undo the faults that an interrupted run left behind
    Heal(commands::heal::Arguments),
    /// Test Labrys itself: check that it finds the store's known defects
    Defects(commands::defects::Arguments),
    /// Measure the speed of the checker, the store and the simulator
    Bench(commands::bench::Arguments),
    /// Print completions of commands and options for a shell
    Completions(commands::completions::Arguments),
    /// Write the manual pages
    Man(commands::man::Arguments),
    /// Run one measurement; started by `labrys bench`
    #[command(name = labrys_bench::ROW_COMMAND, hide = true)]
    BenchRow,
    /// Run nodes and faults on another machine; started by `labrys test --testbed ssh`
    #[command(name = commands::agent::NAME, hide = true)]
    Agent(commands::agent::Arguments),
    /// Apply and undo faults; started by `labrys test`
    #[command(name = "nemesis-process", hide = true)]
    NemesisProcess {
        #[arg(long)]
        setup: PathBuf,
    },
    /// Serve the disk of a node; started by `labrys test`
    #[command(name = processes::DISK, hide = true)]
    DiskProcess { commands: PathBuf },
    /// Delay and change packets; started by the nemesis
    #[command(name = processes::PACKETS, hide = true)]
    PacketProcess { commands: PathBuf },
    /// Limit the CPU time of a process; started by the nemesis
    #[command(name = processes::CPU, hide = true)]
    CpuProcess { commands: PathBuf },
}

fn main() -> ExitCode {
    // Panics of the simulated store end a node, and are in the verdict. They are not bugs of Labrys, and not printed.
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !is_in_store() {
            print(panic);
        }
    }));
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
    // A panic has printed its message. The exit code must not be that of a verdict.
    match catch_unwind(AssertUnwindSafe(|| run(cli.command))) {
        Ok(Ok(code)) => ExitCode::from(code),
        Ok(Err(failure)) => failure.report(),
        Err(_) => Failure::environment(anyhow!("this is a bug in Labrys, please report it")).report(),
    }
}

/// Whether the command was given with `--json`.
fn has_json(matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some((_, matches)) => has_json(matches),
        // Some commands do not have the option.
        None => matches!(matches.try_get_one::<bool>("json"), Ok(Some(true))),
    }
}

/// The command line, with the defaults and the kinds of faults, which only the libraries know.
fn command() -> clap::Command {
    let real = TestConfig::defaults();
    let simulated = TestConfig { testbed: SIMULATOR.to_owned(), ..real.clone() };
    Cli::command()
        .mut_subcommand("test", |test| with_defaults(test, &real).after_help(commands::test::after_help()))
        .mut_subcommand("sim", |sim| with_defaults(sim, &simulated))
        .mut_subcommand("shrink", |shrink| with_defaults(shrink, &simulated))
}

/// Appends the value in `defaults` to the help of each option of a test. Some are drawn, and have it only without `--swarm`.
fn with_defaults(command: clap::Command, defaults: &TestConfig) -> clap::Command {
    let defaults: toml::Table = defaults.to_toml().parse().unwrap_or_default();
    command.mut_args(|argument| {
        let name = argument.get_id().as_str().replace('_', "-");
        let Some(default) = defaults.get(&name).filter(|_| name != "seed").map(in_words) else {
            return argument;
        };
        let default = match swarm::DRAWN.contains(&name.as_str()) {
            true => format!("drawn; {default} with --swarm false"),
            false => default,
        };
        let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
        argument.help(format!("{help} [default: {default}]"))
    })
}

fn in_words(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Array(elements) if elements.is_empty() => "none".to_owned(),
        toml::Value::Table(fields) if fields.is_empty() => "none".to_owned(),
        toml::Value::Array(elements) => elements.iter().map(in_words).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

fn run(command: Command) -> Outcome {
    match command {
        Command::Test(arguments) => commands::test::run(*arguments),
        Command::Sim(arguments) => commands::sim::run(*arguments),
        Command::Gate(arguments) => commands::gate::run(&arguments),
        Command::Merge(arguments) => commands::merge::run(&arguments),
        Command::Submit(arguments) => commands::gate::submit::run(&arguments),
        Command::Worker(arguments) => commands::gate::worker::run(&arguments),
        Command::Scenario(arguments) => commands::scenario::run(&arguments),
        Command::Shrink(arguments) => commands::shrink::run(&arguments),
        Command::Systems(arguments) => commands::system::list(&arguments),
        Command::System(arguments) => commands::system::run(arguments),
        Command::Bugs(arguments) => commands::bugs::run(&arguments),
        Command::Check(arguments) => commands::check::run(&arguments),
        Command::Convert(arguments) => commands::convert::run(&arguments),
        Command::Report(arguments) => commands::report::run(&arguments),
        Command::Doctor(arguments) => commands::doctor::run(&arguments),
        Command::Heal(arguments) => commands::heal::run(&arguments),
        Command::Defects(arguments) => commands::defects::run(&arguments),
        Command::Bench(arguments) => commands::bench::run(&arguments),
        Command::Completions(arguments) => commands::completions::run(&arguments),
        Command::Man(arguments) => commands::man::run(&arguments),
        Command::BenchRow => commands::bench::run_row(),
        Command::Agent(arguments) => commands::agent::run(&arguments),
        Command::NemesisProcess { setup } => processes::serve_nemesis(&setup),
        Command::DiskProcess { commands } => processes::serve_disk(&commands),
        Command::PacketProcess { commands } => processes::change_packets(&commands),
        Command::CpuProcess { commands } => processes::limit_cpu_time(&commands),
    }
}

fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(Failure::environment)
}
