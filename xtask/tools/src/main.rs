//! The tasks of `cargo xtask` that need the Labrys libraries. They start the `labrys` binary next
//! to this one.

mod bench;
mod cost;
mod defects;
mod docs;

use std::process::ExitCode;

use clap::Parser;
use labrys_campaign::Tester;
use labrys_config::error::ErrorKind;

const USAGE: u8 = 254;
const ENVIRONMENT: u8 = 255;

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Check that Labrys finds the known defects of the reference store
    Defects(defects::Arguments),
    /// Measure the checker, the reference store or the simulator
    Bench(bench::Arguments),
    /// Regenerate tables and pictures in docs/
    #[command(subcommand)]
    Docs(docs::Target),
    /// Run one measurement for `bench`
    #[command(name = labrys_bench::ROW_COMMAND, hide = true)]
    BenchRow,
}

fn main() -> ExitCode {
    labrys_store_simulator::silence_panics_of_the_store();
    let outcome = match Task::try_parse() {
        Ok(Task::Defects(arguments)) => defects::run(&arguments),
        Ok(Task::Bench(arguments)) => bench::run(&arguments),
        Ok(Task::Docs(target)) => docs::run(&target).map(|()| 0),
        Ok(Task::BenchRow) => labrys_bench::serve_row().map(|()| 0),
        Err(error) => {
            error.print().map(|()| if error.use_stderr() { USAGE } else { 0 }).map_err(Into::into)
        }
    };
    ExitCode::from(outcome.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        if ErrorKind::of(&error) == ErrorKind::Usage { USAGE } else { ENVIRONMENT }
    }))
}

fn tester() -> Tester {
    let program = std::env::current_exe().unwrap_or_default().with_file_name("labrys");
    Tester::new(program, |line| eprintln!("{line}"))
}

/// Prints `text`. If `json` is given, prints that on standard output instead, and `text` on
/// standard error.
fn print_result(text: &str, json: Option<&impl serde::Serialize>) -> anyhow::Result<()> {
    match json {
        Some(json) => {
            eprintln!("{text}");
            println!("{}", serde_json::to_string_pretty(json)?);
        }
        None => println!("{text}"),
    }
    Ok(())
}
