//! Labrys never chooses the meaning of a name that it does not know.

use std::collections::BTreeSet;

use rand::seq::IndexedRandom as _;

use super::samples::{Amount, Edit, Sample, Tally, corpus, generated};
use super::sheet::{Cell, Sheet, word_of};

/// Names that are not standard. Most suggest a meaning, and usually the wrong one.
const FIELDS: &[&str] =
    &["q", "trace_id", "remark", "shard", "tid", "t1", "val", "reply", "expected_version"];
const OUTCOMES: &[&str] = &["E42", "conflict", "failed", "reset", "missing", "accepted", "busy"];

const OUTCOME_COLUMNS: &[&str] = &["type", "kind", "status", "error"];

fn renamed_fields(sample: &Sample, sheet: &Sheet) -> Vec<Edit> {
    let columns = sheet.columns();
    let mut rng = sample.rng();
    let unused: Vec<&str> = FIELDS.iter().copied().filter(|name| !columns.contains(name)).collect();
    let rename = |old: &str| {
        let new = *unused.choose(&mut rng).unwrap();
        let text = sheet.edited(|row| {
            row.iter_mut()
                .filter(|cell| cell.name == old)
                .for_each(|cell| cell.name = new.to_owned());
        });
        Edit { description: format!("with the field {old} as {new}"), text }
    };
    columns.into_iter().map(rename).collect()
}

/// Returns whether a violation may rest on `cell` as the reason of a failure. Any text may be such
/// a reason, and one that Labrys does not know says only that nothing happened. Renaming it is
/// exempt, because that removes an observation.
fn is_exempt(sample: &Sample, row: &[Cell], cell: &Cell) -> bool {
    !sample.is_valid
        && cell.is(&["error"])
        && ["type", "kind", "status"].iter().any(|name| word_of(row, &[name]) == Some("fail"))
}

fn renamed_outcomes(sample: &Sample, sheet: &Sheet) -> Vec<Edit> {
    let mut outcomes = BTreeSet::new();
    let mut rng = sample.rng();
    for row in &sheet.rows {
        let is_outcome = |cell: &&Cell| {
            cell.is(OUTCOME_COLUMNS) && !cell.text.is_empty() && !is_exempt(sample, row, cell)
        };
        outcomes.extend(row.iter().filter(is_outcome).map(Cell::word));
    }
    let unused: Vec<&str> =
        OUTCOMES.iter().copied().filter(|name| !sample.text.contains(name)).collect();
    let rename = |old: &str| {
        let new = *unused.choose(&mut rng).unwrap();
        let text = sheet.edited(|row| {
            for cell in row.iter_mut().filter(|cell| cell.is(OUTCOME_COLUMNS) && cell.word() == old)
            {
                cell.text = sheet.spelled(new);
            }
        });
        Edit { description: format!("with the outcome {old} as {new}"), text }
    };
    outcomes.into_iter().map(rename).collect()
}

#[test]
fn renaming_a_field_or_an_outcome_never_gives_the_opposite_verdict() {
    let amount = Amount {
        histories_per_model: 2,
        histories_per_level: 1,
        styles_per_history: 1,
        has_invalid: true,
    };
    let mut tally = Tally::default();
    for sample in generated(&amount).iter().chain(&corpus()) {
        let Some(sheet) = sample.sheet() else { continue };
        let fields = renamed_fields(sample, &sheet).into_iter().map(|edit| ("field", edit));
        let outcomes = renamed_outcomes(sample, &sheet).into_iter().map(|edit| ("outcome", edit));
        let edits: Vec<_> = fields.chain(outcomes).collect();
        if sample.generated.is_some() {
            edits.iter().for_each(|(_, edit)| tally.forbid(!sample.is_valid, sample, edit));
        }
        for (kind, edit) in sample.some(1, edits) {
            tally.forbid_to_user(!sample.is_valid, sample, &edit, &sample.path);
            tally.count(kind);
        }
    }
    tally.finish(&[
        ("field", 100),
        ("outcome", 30),
        ("generated, decided", 10),
        ("corpus, undecided", 100),
    ]);
}
