//! Nothing is invented in place of a column that a file lacks.

use std::collections::BTreeSet;

use labrys_checker::ModelId;

use super::samples::{Amount, Edit, Sample, Tally, corpus, generated};
use super::sheet::{Cell, Sheet, Syntax};

/// Returns whether the file without `column` is the complete record of another history.
fn is_exempt(sample: &Sample, sheet: &Sheet, column: &str) -> bool {
    let values: BTreeSet<&str> =
        sheet.cells().filter(|cell| cell.name == column).map(Cell::word).collect();
    let has_function = |names: &[&str]| sheet.cells().any(|cell| names.contains(&cell.word()));
    match column.to_lowercase().as_str() {
        // Without keys, there is one object. An initial map is then its value.
        "key" => {
            values.len() > 1
                || sample.option("--initial").is_some_and(|initial| initial.starts_with('{'))
        }
        // Without an amount, these functions count 1.
        "value" => {
            sample.model() == Some(ModelId::Semaphore)
                || has_function(&["increment", "decrement"]) && !has_function(&["add"])
        }
        // A read may have its result in `value`, and an empty cell is nil.
        // A lock that returns nothing is one that waits until it has succeeded.
        "result" => {
            sheet.syntax == Syntax::Csv && sheet.columns().contains("value")
                || has_function(&["lock", "acquire"])
        }
        // Without outcomes, every operation that ended has succeeded.
        "status" | "ok" | "unknown" => values != BTreeSet::from(["ok"]),
        // Without the timeout that the user lets overrule it, a failure is certain.
        "error" => sample.option("--outcome").is_some_and(|outcome| outcome.ends_with("=info")),
        // Only the mark of final reads says that the system promises no more than convergence,
        // unless the user names the model.
        "final" | "final?" => sample.option("--model").is_none(),
        // Without these, a request is for one key, or for a whole range.
        "prefix" | "range_end" | "limit" => true,
        _ => false,
    }
}

#[test]
fn removing_a_column_never_creates_a_violation() {
    let amount = Amount {
        histories_per_model: 4,
        histories_per_level: 1,
        styles_per_history: 4,
        has_invalid: false,
    };
    let mut tally = Tally::default();
    for sample in generated(&amount).iter().chain(&corpus()).filter(|sample| sample.is_valid) {
        let Some(sheet) = sample.sheet() else { continue };
        let mut columns: Vec<_> = sheet.columns().into_iter().collect();
        columns.retain(|column| !is_exempt(sample, &sheet, column));
        for column in if sample.generated.is_some() { columns } else { sample.some(2, columns) } {
            let text = sheet.edited(|row| row.retain(|cell| cell.name != column));
            tally.forbid(false, sample, &Edit { description: format!("without {column}"), text });
        }
    }
    tally.finish(&[
        ("generated, decided", 400),
        ("generated, undecided", 400),
        ("corpus, decided", 10),
    ]);
}
