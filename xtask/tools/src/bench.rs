//! `cargo xtask bench`: the command line of `labrys-bench`.

use std::path::PathBuf;

use labrys_bench::files::{self, FileOptions};
use labrys_bench::simulation::SimulationOptions;
use labrys_bench::store::{self, LoadOptions, StoreOptions, sharded};
use labrys_bench::variations::searches::{self, SearchOptions};
use labrys_bench::variations::{VariationOptions, cliffs};
use labrys_bench::{CheckOptions, Report};
use labrys_testbed::namespaces::{self, Entered, TestNamespaces};

use crate::{cost, docs, print_result};

#[derive(clap::Args)]
pub struct Arguments {
    #[command(subcommand)]
    bench: Bench,
    /// Write the table into the generated part of this file
    #[arg(long, global = true, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// Print the results as JSON on standard output, and the table on standard error
    #[arg(long, global = true)]
    json: bool,
}

#[derive(clap::Subcommand)]
enum Bench {
    /// Measure the checker on generated histories, and other checkers on the same histories
    #[command(after_help = labrys_bench::AFTER_HELP)]
    Check(CheckOptions),
    /// Find the small changes of a history that make its check much harder
    #[command(after_help = cliffs::AFTER_HELP)]
    Cliffs(VariationOptions),
    /// Measure what each search of the checker is worth, by switching it off
    #[command(after_help = searches::AFTER_HELP)]
    Searches(SearchOptions),
    /// Measure `labrys check` on files of each format, beside a bare parser
    #[command(after_help = files::AFTER_HELP)]
    Files(FileOptions),
    /// Measure the reference store, and etcd if it is installed, under the same load
    #[command(after_help = store::AFTER_HELP)]
    Store(StoreOptions),
    /// Measure transactions on the sharded store, and its timestamp oracle
    #[command(after_help = sharded::AFTER_HELP)]
    Sharded(LoadOptions),
    /// Measure the store's own simulator
    #[command(after_help = labrys_bench::simulation::AFTER_HELP)]
    StoreSim(SimulationOptions),
    /// Measure what `labrys sim` costs, by program, and compare it with `labrys test`
    Sim(cost::Options),
}

/// Runs the chosen benchmark and returns the exit code: 0, or 1 if a verdict was wrong. For
/// `store`, the exit code of the process inside the namespaces is passed on.
pub fn run(arguments: &Arguments) -> anyhow::Result<u8> {
    let write = |bench: &str, table: &str| match &arguments.markdown {
        Some(file) => docs::replace(file, &format!("cargo xtask bench {bench}"), table),
        None => Ok(()),
    };
    let conclude = |bench: &str, report: Report| {
        print_result(&report.table, arguments.json.then_some(&report.results))?;
        write(bench, &report.table)?;
        anyhow::Ok(u8::from(report.is_wrong))
    };
    let conclude_printed = |bench: &str, report: Report| {
        // The table has been printed row by row.
        print_result("", arguments.json.then_some(&report.results))?;
        write(bench, &format!("```text\n{}```\n", report.table))?;
        anyhow::Ok(u8::from(report.is_wrong))
    };
    match &arguments.bench {
        Bench::Check(options) => {
            let Some(report) = labrys_bench::run(options, arguments.json)? else { return Ok(0) };
            // Each selection of rows has its own section in the file.
            let only = options
                .only
                .iter()
                .map(|filter| format!(" --only {}", labrys_sanitize::shell::word(filter)));
            conclude_printed(&format!("check{}", only.collect::<String>()), report)
        }
        Bench::Cliffs(options) => conclude_printed("cliffs", cliffs::run(options, arguments.json)?),
        Bench::Searches(options) => {
            conclude_printed("searches", searches::run(options, arguments.json)?)
        }
        Bench::Files(options) => conclude("files", files::run(options)?),
        Bench::Store(options) => in_namespaces(|inside| {
            conclude("store", on_worker(store::run(options.clone(), inside))?)
        }),
        Bench::Sharded(options) => in_namespaces(|inside| {
            conclude("sharded", on_worker(sharded::run(options.clone(), inside))?)
        }),
        Bench::Sim(options) => conclude("sim", cost::measure(options)?),
        Bench::StoreSim(options) => conclude("store-sim", labrys_bench::simulation::run(options)?),
    }
}

fn in_namespaces(measure: impl FnOnce(TestNamespaces) -> anyhow::Result<u8>) -> anyhow::Result<u8> {
    match namespaces::enter()? {
        Entered::Finished { exit_code, message, .. } => {
            message.iter().for_each(|message| eprintln!("error: {message}"));
            Ok(exit_code)
        }
        Entered::Inside(namespaces) => measure(namespaces),
    }
}

/// Runs `measure` on a worker thread, where handoffs between tasks are faster.
fn on_worker<T: Send + 'static>(
    measure: impl Future<Output = anyhow::Result<T>> + Send + 'static,
) -> anyhow::Result<T> {
    tokio::runtime::Runtime::new()?.block_on(async { tokio::spawn(measure).await })?
}
