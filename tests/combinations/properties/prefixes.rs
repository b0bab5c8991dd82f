//! Nothing is invented about the part of a run that never happened.

use labrys_checker::ModelId;

use super::samples::{Amount, Edit, Generated, Sample, Tally, corpus, generated};
use super::sheet::{Cell, Sheet, word_of};
use crate::data::Data;
use crate::history::{History, Operation, Outcome};
use crate::writers::Style;

/// Returns what the clients had recorded by the time `now`.
fn recorded_by(operations: &[Operation], now: usize) -> Vec<Operation> {
    let mut begun: Vec<Operation> =
        operations.iter().filter(|operation| operation.start <= now).cloned().collect();
    for operation in begun.iter_mut().filter(|operation| operation.end > Some(now)) {
        (operation.end, operation.outcome) = (None, Outcome::Unknown);
    }
    begun
}

/// Returns whether a transaction had by `now` read a value whose writer began later. Most isolation
/// levels allow that, but the prefix then lacks the write, so it is exempt.
fn has_read_the_future(operations: &[Operation], now: usize) -> bool {
    let later = operations.iter().filter(|operation| operation.start > now);
    let future: Vec<&Data> = later.flat_map(|operation| operation.call.argument.items()).collect();
    let past = recorded_by(operations, now);
    past.iter().filter_map(|operation| operation.outcome.result()).flat_map(Data::items).any(
        |read| {
            future.iter().any(|write| match (read.items(), write.items()) {
                ([Data::Name("r"), key, seen], [Data::Name("w" | "append"), written, value]) => {
                    key == written && (seen == value || seen.items().contains(value))
                }
                _ => false,
            })
        },
    )
}

/// Returns the file as it was after each event, if its style can express that.
fn prefixes_in_time(generated: &Generated) -> Vec<Edit> {
    let all = &generated.history.operations;
    let mut edits = Vec::new();
    for now in all.iter().flat_map(|operation| [Some(operation.start), operation.end]).flatten() {
        let prefix = History {
            operations: recorded_by(all, now),
            initial: Data::Nil,
            oracle: None,
            ..*generated.history
        };
        if generated.style.can_hold(&prefix) && !has_read_the_future(all, now) {
            edits.push(Edit {
                description: format!("until tick {now}"),
                text: generated.text_of(&prefix.operations),
            });
        }
    }
    edits
}

/// Returns the first rows of a file, wherever its times do not contradict that all other rows
/// happened later.
fn first_rows(sheet: &Sheet) -> Vec<Edit> {
    let times = |rows: &[Vec<Cell>], names: &[&str]| -> Vec<f64> {
        rows.iter().filter_map(|row| word_of(row, names)?.parse().ok()).collect()
    };
    let mut edits = Vec::new();
    for count in 1..sheet.rows.len() {
        let (first, rest) = sheet.rows.split_at(count);
        let ends = times(first, &["end", "return", "time"]);
        let starts = times(rest, &["start", "call", "time"]);
        if ends.iter().all(|end| starts.iter().all(|start| end < start)) {
            let text = Sheet { rows: first.to_vec(), ..*sheet }.text();
            edits.push(Edit { description: format!("until row {count}"), text });
        }
    }
    edits
}

/// Returns whether the user has chosen a model that judges how a run ends. A file alone does not
/// show that its end is missing, so it is exempt. The directory of a run does show it.
fn judges_the_end(sample: &Sample) -> bool {
    matches!(sample.model(), Some(ModelId::SetFull))
}

#[test]
fn a_prefix_of_a_valid_history_is_never_invalid() {
    let amount = Amount {
        histories_per_model: 4,
        histories_per_level: 1,
        styles_per_history: 1,
        has_invalid: false,
    };
    let mut tally = Tally::default();
    for sample in generated(&amount).iter().chain(&corpus()).filter(|sample| sample.is_valid) {
        let edits = match (&sample.generated, sample.sheet()) {
            _ if judges_the_end(sample) => continue,
            (Some(generated), _) => prefixes_in_time(generated),
            (None, Some(sheet)) => sample.some(2, first_rows(&sheet)),
            (None, None) => continue,
        };
        for edit in edits {
            tally.forbid(false, sample, &edit);
        }
    }
    // An interrupted run of Jepsen leaves only its log.
    for sample in
        generated(&Amount { histories_per_level: 0, styles_per_history: usize::MAX, ..amount })
    {
        if let Some(generated @ Generated { style: Style::JepsenLog, .. }) = &sample.generated
            && judges_the_end(&sample)
        {
            for mut edit in prefixes_in_time(generated) {
                edit.text = edit.text.replace("INFO  jepsen.core - Run complete\n", "");
                tally.forbid_to_user(false, &sample, &edit, "run/jepsen.log");
                tally.count("interrupted run");
            }
        }
    }
    tally.finish(&[
        ("generated, decided", 1_000),
        ("corpus, decided", 25),
        ("interrupted run", 20),
    ]);
}
