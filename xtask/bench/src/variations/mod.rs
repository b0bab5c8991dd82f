//! Two benchmarks that change one thing at a time: [`cliffs`] changes the history, and
//! [`searches`] switches off a search.

mod cases;
pub mod cliffs;
pub mod searches;

use std::time::Duration;

use labrys_config::invalid;
use labrys_seed::Seed;

use self::cases::Case;
use crate::files::MEMORY_LIMIT_BYTES;
use crate::jobs::{self, Ended};
use crate::own::{self, Cell};
use crate::row_process::{Job, Source, Without};

/// Shorter times count as this one. They are mostly noise, and nobody waits for them.
const FLOOR_SECONDS: f64 = 0.02;

/// Selects the histories and their limit.
#[derive(Clone, Debug, clap::Args)]
pub struct VariationOptions {
    /// Measure only the rows whose name has all these words, e.g. `own kv`; repeatable
    #[arg(long, value_name = "FILTER")]
    pub only: Vec<String>,
    /// The seed of all histories
    #[arg(long, value_name = "U64", default_value_t = 1)]
    pub seed: u64,
    /// Time limit of each check
    #[arg(long, value_name = "DURATION", default_value = "3s")]
    #[arg(value_parser = humantime::parse_duration)]
    pub row_time_limit: Duration,
}

impl VariationOptions {
    /// Returns those of `cases` that `--only` selects.
    fn chosen(&self, mut cases: Vec<Case>) -> anyhow::Result<Vec<Case>> {
        let only = &self.only;
        cases.retain(|case| only.is_empty() || only.iter().any(|filter| case.matches(filter)));
        if cases.is_empty() {
            return Err(invalid("--only", "no row matches; try `set` or `own kv`").into());
        }
        Ok(cases)
    }
}

/// Takes the measurements of one benchmark.
struct Bench<'o> {
    options: &'o VariationOptions,
    own: own::Session,
}

impl Bench<'_> {
    fn new(options: &VariationOptions) -> anyhow::Result<Bench<'_>> {
        let VariationOptions { seed, row_time_limit, .. } = options;
        jobs::handle_signals()?;
        let own = own::Session::new(Seed(*seed), *row_time_limit, MEMORY_LIMIT_BYTES)?;
        Ok(Bench { options, own })
    }

    /// Checks a case with the built-in model, or with the user's model in Rust.
    fn in_rust(&self, case: Case, without: Without) -> anyhow::Result<Cell> {
        match case {
            Case::BuiltIn(row) => {
                self.built_in(Source::Generated { row, seed: self.options.seed }, without)
            }
            Case::Own(row) => {
                self.own.write(row)?;
                self.own.in_rust(row.kind, without)
            }
        }
    }

    fn built_in(&self, source: Source, without: Without) -> anyhow::Result<Cell> {
        let time_limit = self.options.row_time_limit;
        // The search for a counterexample has a limit of its own.
        let kill_after = 3 * time_limit;
        Ok(match jobs::execute(&Job::CheckOnce { source, without, time_limit }, kill_after)? {
            Ok(cell) => cell,
            Err(Ended::TimedOut(_) | Ended::OutOfCpuTime | Ended::OutOfMemory) => Cell::OverLimit,
            Err(ended @ (Ended::Failed(_) | Ended::Exited(_))) => Cell::Missing(ended.to_string()),
        })
    }
}

/// Returns how many times as long `after` has taken as `before`, if both have a verdict.
fn ratio(before: &Cell, after: &Cell) -> Option<f64> {
    Some(after.cpu_seconds()?.max(FLOOR_SECONDS) / before.cpu_seconds()?.max(FLOOR_SECONDS))
}
