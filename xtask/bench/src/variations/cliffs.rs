//! `cargo xtask bench cliffs`: finds the small changes of a history that make its check much
//! harder.

use serde::Serialize;
use serde_json::json;

use super::cases::{Case, Change};
use super::{Bench, VariationOptions, ratio};
use crate::Report;
use crate::measure::WRONG_VERDICT;
use crate::own::Cell;
use crate::row_process::Without;
use crate::table::Table;

/// The text below the options in `--help`.
pub const AFTER_HELP: &str = "Each row has the CPU seconds for an easy history of one model, and \
    then how many times as long each operation takes after one change. A change that costs over \
    five times as much, or the verdict, is a cliff, and is marked with `!`. Times below 20 ms \
    count as 20 ms. Users' models are checked in Rust, Go and Python.

Exit codes: 0, even with cliffs; 1 if a verdict is wrong.";

/// A change that multiplies the time of each operation by more is a cliff.
const CLIFF: f64 = 5.0;

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Language {
    Rust,
    Go,
    Python,
}

/// A change of an easy history, and what it costs.
#[derive(Serialize)]
struct Step {
    change: Change,
    cell: Cell,
    /// The time of each operation, relative to that in the easy history.
    ratio: Option<f64>,
    is_cliff: bool,
}

impl Step {
    fn new(change: Change, easy: &Cell, cell: Cell) -> Step {
        let ratio = ratio(easy, &cell).map(|ratio| ratio / change.growth());
        let has_lost_verdict = easy.is_valid().is_some() && cell.is_valid().is_none();
        let is_cliff = has_lost_verdict || ratio.is_some_and(|ratio| ratio > CLIFF);
        Step { change, cell, ratio, is_cliff }
    }

    fn text(&self) -> String {
        let cost = self.ratio.map_or(text_of(&self.cell), |ratio| format!("{ratio:.1} ×"));
        if self.is_cliff { format!("! {cost}") } else { cost }
    }
}

#[derive(Serialize)]
struct Line {
    case: Case,
    language: Language,
    easy: Cell,
    steps: Vec<Step>,
}

impl Line {
    fn is_wrong(&self) -> bool {
        let mut cells = self.steps.iter().map(|step| &step.cell).chain([&self.easy]);
        cells.any(|cell| cell.is_valid() == Some(!self.case.is_valid()))
    }

    fn print(&self, table: &mut Table) {
        let mut cells = vec![text_of(&self.easy)];
        cells.extend(Change::ALL.map(|change| {
            self.steps.iter().find(|step| step.change == change).map_or("–".to_owned(), Step::text)
        }));
        if self.is_wrong() {
            cells.push(WRONG_VERDICT.to_owned());
        }
        match self.case {
            Case::BuiltIn(_) => table.row(self.case, &cells),
            Case::Own(_) => table.row(format!("{} in {:?}", self.case, self.language), &cells),
        }
    }
}

fn text_of(cell: &Cell) -> String {
    match cell {
        Cell::Decided { cpu_seconds, .. } => format!("{cpu_seconds:.3}"),
        Cell::OverLimit => "undecided".to_owned(),
        Cell::Missing(reason) => reason.clone(),
    }
}

/// Measures the chosen models, and prints each row at once.
pub fn run(options: &VariationOptions, to_stderr: bool) -> anyhow::Result<Report> {
    let cases = options.chosen(Case::easy())?;
    let bench = Bench::new(options)?;
    let mut table = Table { to_stderr, text: String::new() };
    let headings: Vec<&str> =
        ["CPU s"].into_iter().chain(Change::ALL.map(Change::heading)).collect();
    table.row("easy history", &headings);
    let mut lines = Vec::new();
    for case in cases {
        let languages: &[Language] = match case {
            Case::BuiltIn(_) => &[Language::Rust],
            Case::Own(_) => &[Language::Rust, Language::Go, Language::Python],
        };
        for &language in languages {
            let line = measure_line(&bench, case, language)?;
            line.print(&mut table);
            lines.push(line);
        }
    }
    let steps: Vec<&Step> = lines.iter().flat_map(|line| &line.steps).collect();
    let cliffs = steps.iter().filter(|step| step.is_cliff).count();
    table.line(&format!("{cliffs} of {} changes are cliffs.", steps.len()));
    let is_wrong = lines.iter().any(Line::is_wrong);
    Ok(Report { results: json!(lines), table: table.text, is_wrong })
}

fn measure_line(bench: &Bench<'_>, case: Case, language: Language) -> anyhow::Result<Line> {
    let easy = measure(bench, case, language)?;
    let mut steps = Vec::new();
    // Without a verdict on the easy history, there is nothing to compare with.
    if easy.is_valid().is_none() {
        return Ok(Line { case, language, easy, steps });
    }
    for change in Change::ALL {
        if let Some(changed) = case.changed(change) {
            steps.push(Step::new(change, &easy, measure(bench, changed, language)?));
        }
    }
    Ok(Line { case, language, easy, steps })
}

fn measure(bench: &Bench<'_>, case: Case, language: Language) -> anyhow::Result<Cell> {
    match (case, language) {
        (Case::BuiltIn(_), _) | (Case::Own(_), Language::Rust) => {
            bench.in_rust(case, Without::NONE)
        }
        (Case::Own(row), Language::Go) => {
            bench.own.write(row)?;
            bench.own.in_go(row.kind)
        }
        (Case::Own(row), Language::Python) => {
            bench.own.write(row)?;
            bench.own.in_python(row.kind)
        }
    }
}

#[cfg(test)]
mod tests {
    use labrys_checker::verdict::Validity;

    use super::*;

    #[test]
    fn a_cliff_costs_over_five_times_as_much_for_each_operation_or_the_verdict() {
        let took = |cpu_seconds| Cell::Decided { validity: Validity::Valid, cpu_seconds };
        for (change, before, after, is_cliff) in [
            (Change::Timeouts, 0.1, took(0.49), false),
            (Change::Timeouts, 0.1, took(0.51), true),
            (Change::Timeouts, 0.001, took(0.09), false),
            (Change::Length, 0.1, took(4.9), false),
            (Change::Length, 0.1, took(5.1), true),
            (Change::Clients, 0.1, Cell::OverLimit, true),
        ] {
            assert_eq!(Step::new(change, &took(before), after).is_cliff, is_cliff, "{change:?}");
        }
    }
}
