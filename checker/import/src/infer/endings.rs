//! A file that ends without a line break may have been cut off in its last cell. A violation stands
//! only if no other ending of that cell removes it.
//!
//! Most violations remain if the outcome of the last row is unknown, which one further check shows.
//! Otherwise the file is read and checked again with each ending that could matter. People often
//! save a file without the line break, so merely doubting its last row would lose real violations.

use std::collections::BTreeSet;

use labrys_checker::verdict::{CheckVerdict, UnknownKind, Validity, Verdict};
use labrys_checker::{COMPLETE_INPUT, CheckError, CheckSpec, rewrite};
use labrys_history::{
    Column, EventKind, EventRef, FUNCTIONS, History, Input, NULL_WORDS, OpenCell, Outcome, Value,
    is_read, is_update, read_value,
};
use labrys_sanitize::text;

use super::written::{computes_results, magnitude, scalars};

/// The most endings that are tried. It covers two further digits of a number, and bounds the time.
const MAX_TRIALS: usize = 256;

/// A history that is invalid as it was read.
pub struct Suspect<'a> {
    pub history: &'a History,
    pub input: &'a Input,
    pub spec: &'a CheckSpec,
    pub check: &'a dyn Fn(&History) -> Result<Verdict, CheckError>,
}

impl Suspect<'_> {
    /// Returns `invalid` if it holds for all endings, and otherwise an unknown verdict.
    pub fn confirm(&self, invalid: Verdict) -> Verdict {
        let mut harmless = Vec::new();
        let mut deciding = Vec::new();
        let mut without_harmless = None;
        for cell in &self.history.source().open_cells {
            let Some(completion) = self.completion_with(cell) else {
                deciding.push(cell);
                continue;
            };
            harmless.push(completion);
            match (self.check)(&with_unknown_outcomes(self.history, &harmless)) {
                Ok(verdict) if verdict.validity == Validity::Invalid => {
                    without_harmless = Some(verdict);
                }
                Ok(_) | Err(_) => {
                    harmless.pop();
                    deciding.push(cell);
                }
            }
        }
        if let Some(cell) = self.excuse(&deciding, &harmless) {
            return self.undecided(cell, invalid);
        }
        // The first proof may blame a cell that is incomplete, although there is another.
        let reasons = |verdict: &Verdict| -> Vec<String> {
            let violated = verdict.checks.iter().filter(|one| one.validity == Validity::Invalid);
            violated.map(|check| check.reason.clone()).collect()
        };
        match without_harmless {
            Some(other) if reasons(&other) != reasons(&invalid) => other,
            Some(_) | None => invalid,
        }
    }

    /// Returns a cell whose ending may remove the violation, alone or with those of the others.
    fn excuse<'c>(&self, cells: &[&'c OpenCell], harmless: &[u64]) -> Option<&'c OpenCell> {
        let mut trials: Vec<Vec<(usize, String)>> = vec![Vec::new()];
        for &cell in cells {
            let endings = self.endings(cell);
            let Some(endings) = endings.filter(|all| trials.len() * (all.len() + 1) <= MAX_TRIALS)
            else {
                return Some(cell);
            };
            for trial in trials.clone() {
                let longer = endings.iter().map(|ending| vec![(cell.end, ending.clone())]);
                trials.extend(longer.map(|ending| [trial.clone(), ending].concat()));
            }
        }
        let removing = trials[1..].iter().find(|trial| self.is_removed_by(trial, harmless))?;
        cells.iter().copied().find(|cell| cell.end == removing[0].0)
    }

    /// An ending with which the file is refused cannot have been the real one.
    fn is_removed_by(&self, endings: &[(usize, String)], harmless: &[u64]) -> bool {
        let read = self.input.with_endings(endings).and_then(|input| input.read(&self.spec.read));
        let Ok(read) = read else { return false };
        let history = read.history.timed_from_start();
        // An ending can reorder the events, so the rows are identified by their position.
        let cells = self.history.source().open_cells.iter().zip(&history.source().open_cells);
        let harmless: Vec<u64> = cells
            .filter(|(before, _)| before.events.last().is_some_and(|last| harmless.contains(last)))
            .filter_map(|(_, after)| after.events.last().copied())
            .collect();
        (self.check)(&with_unknown_outcomes(&history, &harmless))
            .is_ok_and(|verdict| verdict.validity != Validity::Invalid)
    }

    fn last_event(&self, cell: &OpenCell) -> Option<EventRef<'_>> {
        self.history.event(*cell.events.last()?)
    }

    /// Returns the index of the completion in the row of `cell`, if an unknown outcome in its place
    /// allows all that any ending could.
    fn completion_with(&self, cell: &OpenCell) -> Option<u64> {
        let event = self.last_event(cell).filter(|event| event.kind != EventKind::Invoke)?;
        let is_covered = match cell.column {
            Column::Result | Column::Outcome | Column::End => true,
            Column::Key | Column::Value | Column::Extra => {
                cell.events.len() == 1 || is_read(event.f) && !self.spec.read.literal
            }
            Column::Client | Column::Function => false,
        };
        is_covered.then_some(event.index)
    }

    /// Returns the texts that could follow `cell` and matter, or `None` if there are too many.
    fn endings(&self, cell: &OpenCell) -> Option<BTreeSet<String>> {
        if cell.is_in_quotes {
            return None;
        }
        let events = || rewrite::client_events(self.history);
        // This stands for all the names and values that occur nowhere else.
        let unused = format!("{}0", cell.text);
        let mut words = vec![unused];
        match cell.column {
            Column::End => return Some(later_times(cell)),
            Column::Client => words.extend(events().map(|event| event.process.to_string())),
            Column::Key => words.extend(events().flat_map(|event| event.key).flat_map(scalars)),
            Column::Function => {
                words.extend(events().map(|event| event.f.to_string()));
                words.extend(FUNCTIONS.concat().into_iter().map(str::to_owned));
            }
            Column::Outcome => {
                let codes = Outcome::CODES.iter().flat_map(|(_, codes)| *codes);
                words = codes.chain(&["true", "false"]).map(|code| (*code).to_owned()).collect();
                words.extend(self.spec.read.outcomes.keys().cloned());
            }
            Column::Value | Column::Result | Column::Extra => words.extend(self.values(cell)?),
        }
        let endings = words.iter().filter_map(|word| word.strip_prefix(&cell.text));
        Some(endings.filter(|ending| !ending.is_empty()).map(str::to_owned).collect())
    }

    /// Returns the values that the operation of `cell` could have taken or returned.
    fn values(&self, cell: &OpenCell) -> Option<Vec<String>> {
        let constants = NULL_WORDS.iter().chain(&["null", "true", "false"]);
        let mut words: Vec<String> = constants.map(|word| (*word).to_owned()).collect();
        let last = self.last_event(cell);
        let is_literal = self.spec.read.literal;
        let only_acknowledges = cell.column == Column::Result
            && !is_literal
            && last.is_some_and(|event| is_update(event.f));
        if only_acknowledges || words.contains(&cell.text) {
            return Some(words);
        }
        let initial = self.spec.initial.as_deref().and_then(|text| read_value(text).ok());
        let mut values: Vec<&Value> = initial.iter().collect();
        let key = last.and_then(|event| event.key);
        for event in rewrite::client_events(self.history) {
            if cell.column == Column::Extra {
                values.extend(event.extra().iter().map(|(_, value)| value));
            } else if key.is_none() || event.key == key {
                values.push(event.value);
            }
        }
        words.extend(values.iter().copied().flat_map(scalars));
        let is_computed =
            is_literal || cell.column == Column::Extra || computes_results(self.history);
        if is_computed {
            let bound = values.into_iter().map(magnitude).fold(0, u64::saturating_add);
            words.extend(longer_numbers(&cell.text, bound)?);
        } else if cell.text.is_empty() && values.iter().any(|value| is_collection(value)) {
            words.extend(values.into_iter().filter(|value| is_collection(value)).map(quoted));
        }
        Some(words)
    }

    fn undecided(&self, cell: &OpenCell, invalid: Verdict) -> Verdict {
        let location = self.input.location(cell.end);
        let reason = format!(
            "a violation rests on the last cell of {}, which may be cut off: line {} has no line \
             break. If the file is whole, add one",
            text::line(location.file.display()),
            location.line
        );
        let unknown = Validity::Unknown(UnknownKind::Ambiguous);
        let check = CheckVerdict::new(COMPLETE_INPUT, unknown, reason, Vec::new());
        Verdict { spec: invalid.spec, assumptions: invalid.assumptions, ..Verdict::of(vec![check]) }
    }
}

fn with_unknown_outcomes(history: &History, completions: &[u64]) -> History {
    history.rewritten(
        |event| event.process.is_client() && completions.contains(&event.index),
        |event| event.kind = EventKind::Info,
    )
}

fn is_collection(value: &Value) -> bool {
    value.as_sequence().is_some() || matches!(value, Value::Map(_))
}

/// Returns `value` as a cell in quotes.
fn quoted(value: &Value) -> String {
    let json = serde_json::to_string(value).expect("every value has a form in JSON");
    format!("\"{}\"", json.replace('"', "\"\""))
}

/// Returns digits that move a time to each decimal place, up to one beyond all others. The latest
/// time is not enough, because the client may have a next operation before it.
fn later_times(cell: &OpenCell) -> BTreeSet<String> {
    let mut endings = BTreeSet::new();
    // An operation without an end may take effect at any time already.
    if cell.text.is_empty() {
        return endings;
    }
    for further in 0..=cell.widest_bytes.saturating_sub(cell.text.len()) {
        endings.insert("0".repeat(further + 1));
        endings.extend((0..10).map(|digit| format!("{digit}{}", "9".repeat(further))));
    }
    endings
}

/// Returns the integers up to a magnitude of `bound` that begin with `text`, or `None` if that is
/// no integer or there are too many.
fn longer_numbers(text: &str, bound: u64) -> Option<Vec<String>> {
    let sign = if text.starts_with('-') { "-" } else { "" };
    let mut first = u128::from(text.parse::<i64>().ok()?.unsigned_abs());
    let mut last = first;
    let mut numbers = Vec::new();
    // No integer continues after a leading zero.
    while first > 0 && first <= bound.into() {
        (first, last) = (10 * first, 10 * last + 9);
        let within = first..=last.min(bound.into());
        numbers.extend(within.take(MAX_TRIALS + 1).map(|number| format!("{sign}{number}")));
        if numbers.len() > MAX_TRIALS {
            return None;
        }
    }
    Some(numbers)
}
