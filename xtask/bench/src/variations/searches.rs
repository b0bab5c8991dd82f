//! `cargo xtask bench searches`: measures what each general search is worth, by switching it off.

use std::path::PathBuf;

use labrys_checker::linearizable::Search;
use serde::Serialize;
use serde_json::json;
use walkdir::WalkDir;

use super::cases::Case;
use super::{Bench, VariationOptions, ratio};
use crate::Report;
use crate::measure::WRONG_VERDICT;
use crate::own::Cell;
use crate::row_process::{Source, Without};
use crate::table::Table;

/// The text below the options in `--help`.
pub const AFTER_HELP: &str = "It checks the histories of `bench cliffs`, of `bench check --quick` \
    and of each CORPUS with all searches, and then without each. A search is worth keeping if some \
    history is undecided without it, or takes twice as long. Times below 20 ms count as 20 ms. A \
    file is left out if it is no history, or if its model cannot be inferred.

Exit codes: 0; 1 if two verdicts on a history differ.";

/// Selects the histories.
#[derive(Clone, Debug, clap::Args)]
pub struct SearchOptions {
    #[command(flatten)]
    variations: VariationOptions,
    /// Files or directories with further histories
    corpus: Vec<PathBuf>,
}

/// The checks of one history.
#[derive(Serialize)]
struct Line {
    name: String,
    with_all: Cell,
    /// In the order of [`Search::ALL`].
    without: Vec<Cell>,
}

impl Line {
    /// Returns `None` if there is no verdict even with all searches.
    fn measure(
        name: String,
        check: impl Fn(Without) -> anyhow::Result<Cell>,
    ) -> anyhow::Result<Option<Line>> {
        let with_all = check(Without::NONE)?;
        if with_all.is_valid().is_none() {
            return Ok(None);
        }
        let without = (0..Search::ALL.len()).map(|position| check(Without(Some(position))));
        Ok(Some(Line { name, with_all, without: without.collect::<Result<_, _>>()? }))
    }

    fn is_wrong(&self) -> bool {
        let mut verdicts = self.without.iter().filter_map(Cell::is_valid);
        verdicts.any(|is_valid| Some(is_valid) != self.with_all.is_valid())
    }

    /// Returns how many times as long the check takes without each search, if it has a verdict.
    fn ratios(&self) -> Vec<Option<f64>> {
        self.without.iter().map(|cell| ratio(&self.with_all, cell)).collect()
    }

    /// Prints nothing unless some search matters.
    fn print(&self, table: &mut Table) {
        let ratios = self.ratios();
        if !self.is_wrong() && ratios.iter().all(|ratio| ratio.is_some_and(|ratio| ratio < 2.0)) {
            return;
        }
        let text = |ratio: Option<f64>| {
            ratio.map_or("undecided".to_owned(), |ratio| format!("{ratio:.1} ×"))
        };
        let mut cells: Vec<String> = ratios.into_iter().map(text).collect();
        if self.is_wrong() {
            cells.push(WRONG_VERDICT.to_owned());
        }
        table.row(&self.name, &cells);
    }
}

/// Measures the histories, and prints each on which a search matters.
pub fn run(options: &SearchOptions, to_stderr: bool) -> anyhow::Result<Report> {
    let mut files = Vec::new();
    for entry in options.corpus.iter().flat_map(|path| WalkDir::new(path).sort_by_file_name()) {
        let path = entry?.into_path();
        if path.is_file() {
            files.push(path);
        }
    }
    let cases = options.variations.chosen(Case::all())?;
    let bench = Bench::new(&options.variations)?;
    let mut table = Table { to_stderr, text: String::new() };
    table.row("time without", &Search::ALL.map(Search::name));
    let mut lines = Vec::new();
    let mut add = |line: Option<Line>| {
        if let Some(line) = line {
            line.print(&mut table);
            lines.push(line);
        }
    };
    for case in cases {
        add(Line::measure(case.to_string(), |without| bench.in_rust(case, without))?);
    }
    for file in files {
        let check = |without| bench.built_in(Source::File(file.clone()), without);
        add(Line::measure(file.display().to_string(), check)?);
    }
    let counts = |is_counted: fn(Option<f64>) -> bool| -> Vec<usize> {
        let count = |search| lines.iter().filter(|line| is_counted(line.ratios()[search])).count();
        (0..Search::ALL.len()).map(count).collect()
    };
    let total = lines.len();
    table.row(
        format!("of {total} histories, decided only with it"),
        &counts(|ratio| ratio.is_none()),
    );
    table.row("decided twice as soon", &counts(|ratio| ratio.is_some_and(|ratio| ratio >= 2.0)));
    let is_wrong = lines.iter().any(Line::is_wrong);
    Ok(Report { results: json!(lines), table: table.text, is_wrong })
}
