//! `cargo xtask bench`: the command line of `labrys-bench`.

use std::path::PathBuf;

use labrys_bench::CheckOptions;
use labrys_bench::simulation::SimulationOptions;
use labrys_bench::store::StoreOptions;
use labrys_bench::store::sharded::{self, ShardedOptions};
use labrys_testbed::namespaces::{self, Entered, TestNamespaces};

use crate::{cost, docs, print_result};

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
    /// Measure transactions on the sharded store, and its timestamp oracle
    #[command(after_help = sharded::AFTER_HELP)]
    Sharded(ShardedOptions),
    /// Measure the store's own simulator
    #[command(after_help = labrys_bench::simulation::AFTER_HELP)]
    StoreSim(SimulationOptions),
    /// Measure what `labrys sim` costs, by program, and compare it with `labrys test`
    Sim(cost::Options),
}

/// Runs the chosen benchmark and returns the exit code: 0, or 1 if a verdict was wrong. For `store`, the exit code of the process
/// inside the namespaces is passed on.
pub fn run(arguments: &Arguments) -> anyhow::Result<u8> {
    let write = |bench: &str, table: &str| match &arguments.markdown {
        Some(file) => docs::replace(file, &format!("cargo xtask bench {bench}"), table),
        None => Ok(()),
    };
    match &arguments.bench {
        Bench::Check(options) => {
            let Some(report) = labrys_bench::run(options)? else { return Ok(0) };
            // The table has been printed row by row.
            print_result("", options.json.then_some(&report.results))?;
            // Each selection of rows has its own section in the file.
            let only = options
                .only
                .iter()
                .map(|filter| format!(" --only {}", shlex::try_quote(filter).unwrap_or_default()));
            write(&format!("check{}", only.collect::<String>()), &format!("```text\n{}```\n", report.table))?;
            Ok(u8::from(report.is_wrong))
        }
        Bench::Store(options) => in_namespaces(|namespaces| {
            let own = options.clone();
            let report = on_worker(async move { labrys_bench::store::run(&own, &namespaces).await })?;
            print_result(&report.markdown(), options.json.then_some(&report))?;
            write("store", &report.markdown())
        }),
        Bench::Sharded(options) => in_namespaces(|namespaces| {
            let own = options.clone();
            let report = on_worker(async move { sharded::run(&own, &namespaces).await })?;
            print_result(&report.markdown(), options.json.then_some(&report))?;
            write("sharded", &report.markdown())
        }),
        Bench::Sim(options) => {
            let table = cost::measure(options)?;
            println!("{table}");
            write("sim", &table).map(|()| 0)
        }
        Bench::StoreSim(options) => {
            let report = labrys_bench::simulation::run(options)?;
            print_result(&report.markdown(), options.json.then_some(&report))?;
            write("store-sim", &report.markdown())?;
            Ok(u8::from(report.is_wrong()))
        }
    }
}

fn in_namespaces(measure: impl FnOnce(TestNamespaces) -> anyhow::Result<()>) -> anyhow::Result<u8> {
    match namespaces::enter(None)? {
        Entered::Finished { exit_code, message, .. } => {
            message.iter().for_each(|message| eprintln!("error: {message}"));
            Ok(exit_code)
        }
        Entered::Inside(namespaces) => measure(namespaces).map(|()| 0),
    }
}

/// Runs `measure` on a worker thread, where handoffs between tasks are faster.
fn on_worker<T: Send + 'static>(
    measure: impl Future<Output = anyhow::Result<T>> + Send + 'static,
) -> anyhow::Result<T> {
    tokio::runtime::Runtime::new()?.block_on(async { tokio::spawn(measure).await })?
}
