//! `cargo xtask store`: the command line of the store's simulator.

#![allow(
    clippy::disallowed_methods,
    reason = "only the simulation must not observe the real world"
)]

mod explore;
mod scenario;
mod shrink;
mod sim;

use std::fmt::Display;
use std::process::ExitCode;

use clap::Parser;
use labrys_checker::verdict::Validity;
use labrys_config::error::ErrorKind;
use labrys_config::{ConfigError, invalid};

const USAGE: u8 = 254;
const ENVIRONMENT: u8 = 255;

/// Test the reference store in one process, with oracles that see inside its nodes
#[derive(Parser)]
#[command(bin_name = "cargo xtask store", after_help = "The exit codes are those of `labrys`.")]
enum Task {
    /// Run the store with random clients and faults
    Sim(Box<sim::Arguments>),
    /// Reduce a failing run, and draw its messages
    Shrink(Box<shrink::Arguments>),
    /// List the scripted examples from the literature, or run one
    Scenario(scenario::Arguments),
    /// Check every state that a small cluster can reach
    Explore(explore::Arguments),
}

/// The exit code of a task, or its error.
type Outcome = anyhow::Result<u8>;

fn main() -> ExitCode {
    labrys_store_simulator::silence_panics_of_the_store();
    let outcome = match Task::try_parse() {
        Ok(Task::Sim(arguments)) => sim::run(&arguments),
        Ok(Task::Shrink(arguments)) => shrink::run(&arguments),
        Ok(Task::Scenario(arguments)) => scenario::run(&arguments),
        Ok(Task::Explore(arguments)) => explore::run(&arguments),
        Err(error) => {
            error.print().map(|()| if error.use_stderr() { USAGE } else { 0 }).map_err(Into::into)
        }
    };
    ExitCode::from(outcome.unwrap_or_else(|error| {
        if ErrorKind::of(&error) == ErrorKind::Usage {
            eprintln!("error: {error}");
            return USAGE;
        }
        eprintln!("error: {error:#}");
        ENVIRONMENT
    }))
}

fn exit_code(validity: Validity) -> u8 {
    match validity {
        Validity::Valid => 0,
        Validity::Invalid => 1,
        Validity::Unknown(_) => 2,
    }
}

/// Returns a function that blames an error on the arguments of `task`.
fn usage<E: Display>(task: &'static str) -> impl Fn(E) -> ConfigError {
    move |error| invalid(task, format!("{error:#}"))
}

fn print_json(value: &impl serde::Serialize) -> anyhow::Result<()> {
    println!("{}", serde_json::to_string_pretty(value)?);
    Ok(())
}
