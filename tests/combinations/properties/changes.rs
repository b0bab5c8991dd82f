//! Everything in a record is used or refused.

use labrys_history::{ReadOptions, read_bytes};

use super::samples::{Amount, Edit, Generated, Sample, Tally, corpus, generated};
use super::sheet::{Cell, word_of};
use crate::data::Data;
use crate::history::{Fields, Operation, Outcome};

/// Returns copies of `fields` in which one number is greater.
fn incremented(fields: &Fields) -> Vec<Fields> {
    let mut copies = Vec::new();
    for (position, (name, value)) in fields.iter().enumerate() {
        // The oracle knows only the limit 1.
        if let Data::Int(number) = value
            && *name != "limit"
        {
            copies.push(fields.clone());
            copies.last_mut().unwrap()[position].1 = Data::Int(number + 1);
        }
    }
    copies
}

/// Returns copies of a successful operation that differ from it in one field, each with the kind of
/// that field. New values come from similar operations among `all`, so that they have the right
/// type.
fn variants(operation: &Operation, all: &[Operation]) -> Vec<(&'static str, Operation)> {
    let Outcome::Ok(result, result_fields) = &operation.outcome else { return Vec::new() };
    let mut variants = Vec::new();
    let mut vary = |kind, change: &dyn Fn(&mut Operation)| {
        let mut copy = operation.clone();
        change(&mut copy);
        variants.push((kind, copy));
    };
    let last = all.iter().map(|other| other.end.unwrap_or(other.start)).max().unwrap();
    let new_process = all.iter().map(|other| other.process + 1).max().unwrap();
    vary("outcome", &|copy| copy.outcome = Outcome::Failed);
    vary("process", &|copy| copy.process = new_process);
    vary("time", &|copy| (copy.start, copy.end) = (last + 100, Some(last + 300)));
    for fields in incremented(&operation.call.fields) {
        vary("field of a call", &|copy| copy.call.fields.clone_from(&fields));
    }
    for fields in incremented(result_fields) {
        vary("field of a result", &|copy| {
            copy.outcome = Outcome::Ok(result.clone(), fields.clone())
        });
    }
    let is_similar = |other: &&Operation| {
        other.call.f == operation.call.f && other.call.fields == operation.call.fields
    };
    for other in all.iter().filter(is_similar) {
        vary("key", &|copy| copy.call.key.clone_from(&other.call.key));
        // The result of a transaction repeats its argument, and some styles write only one of the
        // two.
        if let ("txn" | "batch", true) = (other.call.f, other.outcome.is_ok()) {
            vary("steps", &|copy| {
                (copy.call, copy.outcome) = (other.call.clone(), other.outcome.clone())
            });
        } else if let Outcome::Ok(result, _) = &other.outcome {
            vary("argument", &|copy| copy.call.argument = other.call.argument.clone());
            vary("result", &|copy| {
                copy.outcome = Outcome::Ok(result.clone(), result_fields.clone())
            });
        }
    }
    variants
}

/// Checks that the verdict does not survive a change that reverses the oracle's. If an invocation
/// and its completion both have the field, it must not survive the change of either.
fn change_operations(sample: &Sample, generated: &Generated, tally: &mut Tally) {
    let (Some(oracle), all) = (&generated.history.oracle, &generated.history.operations) else {
        return;
    };
    for (position, operation) in all.iter().enumerate() {
        for (kind, variant) in variants(operation, all) {
            let mut changed = all.clone();
            changed[position] = variant;
            if oracle(&changed) == sample.is_valid {
                continue;
            }
            tally.count(kind);
            let description = format!("with another {kind} in operation {position}");
            let edit = Edit { description, text: generated.text_of(&changed) };
            tally.forbid(sample.is_valid, sample, &edit);
            if !["key", "argument", "field of a call"].contains(&kind) {
                continue;
            }
            let lines: Vec<&str> = sample.text.lines().collect();
            for (number, line) in edit.text.lines().enumerate() {
                let text =
                    [&lines[..number], &[line], &lines[number + 1..]].concat().join("\n") + "\n";
                if text != sample.text && text != edit.text {
                    let description = format!("with another {kind} only in line {}", number + 1);
                    tally.forbid(sample.is_valid, sample, &Edit { description, text });
                    tally.count("one side");
                }
            }
        }
    }
}

/// Checks that another number in a key, an argument or a result reaches the checker, or is refused.
/// This is for the files whose verdicts were planted, so that there is no oracle to ask again.
fn change_cells(sample: &Sample, tally: &mut Tally) {
    let model_fields = sample.model().map_or(&[][..], |model| model.declaration().fields);
    let options = ReadOptions { model_fields, ..ReadOptions::default() };
    let read =
        |text: &str| read_bytes(text.as_bytes(), "history", &options).ok().map(|read| read.history);
    let Some(sheet) = sample.sheet() else { return };
    let Some(original) = read(&sheet.text()) else { return };
    let is_data = |cell: &Cell| {
        cell.is(&["key", "value", "result", "expected", "new"]) || cell.is(model_fields)
    };
    for (number, row) in sheet.rows.iter().enumerate() {
        // No oracle reads the result of an operation that did not succeed.
        if matches!(word_of(row, &["type", "kind"]), Some("fail" | "info")) {
            continue;
        }
        // Porcupine's own model for etcd reads `Value` only if `Exists` is true.
        if word_of(row, &["exists"]) == Some("false") {
            continue;
        }
        for (column, cell) in row.iter().enumerate().filter(|(_, cell)| is_data(cell)) {
            let Some(digit) = cell.text.rfind(|c: char| c.is_ascii_digit()) else { continue };
            let mut changed = sheet.clone();
            changed.rows[number][column].text.insert(digit, '7');
            let description = format!("with another {} in row {}", cell.name, number + 1);
            let edit = Edit { description, text: changed.text() };
            if read(&edit.text).as_ref() == Some(&original) {
                tally.fail(sample, &edit, "It is read as the same history.\n");
            }
            tally.count(if sample.generated.is_some() {
                "generated cell"
            } else {
                "cell of the corpus"
            });
        }
    }
}

#[test]
fn changing_a_field_that_the_oracle_reads_is_never_without_effect() {
    let amount = Amount {
        histories_per_model: 6,
        histories_per_level: 1,
        styles_per_history: 2,
        has_invalid: true,
    };
    let mut tally = Tally::default();
    for sample in generated(&amount).iter().chain(&corpus()) {
        match &sample.generated {
            Some(generated) if generated.history.oracle.is_some() => {
                change_operations(sample, generated, &mut tally)
            }
            Some(_) | None => change_cells(sample, &mut tally),
        }
    }
    let kinds = [
        "outcome",
        "process",
        "time",
        "key",
        "argument",
        "result",
        "steps",
        "field of a call",
        "field of a result",
    ];
    let totals = [
        ("generated, decided", 500),
        ("one side", 100),
        ("generated cell", 1_000),
        ("cell of the corpus", 300),
    ];
    tally.finish(&[&kinds.map(|kind| (kind, 1))[..], &totals].concat());
}
