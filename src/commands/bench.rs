//! `labrys bench`: prints the measurements of `labrys-bench`, and runs one of them in a process of its own.

use std::path::PathBuf;

use labrys_bench::simulation::SimulationOptions;
use labrys_bench::store::{StoreOptions, StoreReport};
use labrys_bench::{BenchError, CheckOptions};
use labrys_testbed::supervisor::{self, Entered, TestNamespaces};

use crate::commands::generated_part;
use crate::commands::question::word;
use crate::exit::{Failure, Outcome};
use crate::output::print_json;

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    bench: Bench,
    /// Write the table into the generated part of this file
    #[arg(long, global = true, value_name = "FILE")]
    markdown: Option<PathBuf>,
}

#[derive(clap::Subcommand)]
enum Bench {
    /// Measure the checker on generated histories, and other checkers on the same histories
    #[command(after_help = labrys_bench::AFTER_HELP)]
    Check(CheckOptions),
    /// Measure the reference store, and etcd if it is installed, under the same load
    #[command(after_help = labrys_bench::store::AFTER_HELP)]
    Store(StoreOptions),
    /// Measure the simulator
    #[command(after_help = labrys_bench::simulation::AFTER_HELP)]
    Sim(SimulationOptions),
}

pub fn run(arguments: &Arguments) -> Outcome {
    let write = |command: &str, table: &str| match &arguments.markdown {
        Some(file) => generated_part::replace(file, command, table).map_err(Failure::environment),
        None => Ok(()),
    };
    match &arguments.bench {
        Bench::Check(options) => {
            let report = labrys_bench::run(options).map_err(|error| match error {
                BenchError::Usage(_) => Failure::usage(error),
                BenchError::Environment(error) => Failure::environment(error),
            })?;
            let Some(report) = report else { return Ok(0) };
            if options.json {
                print_json(&report.results)?;
            }
            // Each choice of rows has a part of its own.
            let only = options.only.iter().map(|filter| format!(" --only {}", word(filter)));
            let command = format!("labrys bench check{}", only.collect::<String>());
            write(&command, &format!("```text\n{}```\n", report.table))?;
            Ok(u8::from(report.is_wrong))
        }
        Bench::Store(options) => match supervisor::enter(None) {
            Err(error) => Err(Failure::environment(error)),
            Ok(Entered::Finished { exit_code, message, .. }) => {
                message.iter().for_each(|message| eprintln!("labrys: {message}"));
                Ok(exit_code)
            }
            Ok(Entered::Inside(namespaces)) => {
                let report = measure_store(options.clone(), namespaces)?;
                let tables = report.markdown();
                println!("\n{tables}");
                if options.json {
                    print_json(&report)?;
                }
                write("labrys bench store", &tables)?;
                Ok(0)
            }
        },
        Bench::Sim(options) => {
            let report = labrys_bench::simulation::run(options)?;
            let table = report.markdown();
            println!("\n{table}");
            if options.json {
                print_json(&report)?;
            }
            write("labrys bench sim", &table)?;
            Ok(u8::from(report.is_wrong()))
        }
    }
}

fn measure_store(options: StoreOptions, namespaces: TestNamespaces) -> Result<StoreReport, Failure> {
    // On a worker of the runtime, where the load's hand-overs are faster.
    let measuring = async move { labrys_bench::store::run(&options, &namespaces).await };
    let measured = crate::runtime()?.block_on(async { tokio::spawn(measuring).await });
    measured?.map_err(Failure::environment)
}

/// Runs one measurement for the `labrys bench` that started this process.
pub fn run_row() -> Outcome {
    labrys_bench::serve_row().map_err(Failure::usage)?;
    Ok(0)
}
