//! Tests that a user's checker looks at the history, by giving it histories that are wrong. This is
//! mutation testing, with the history as the mutant. A checker that misspells a function's name
//! accepts them all.

use std::collections::BTreeMap;

use labrys_history::{Event, EventKind, History, Text, Value};

use crate::types::checker::{Checker, Context};
use crate::types::verdict::Validity;

/// Changes the completions of one function, which are in history order.
type Scramble = fn(&mut [&mut Event]);

/// Each breaks another sort of property: freshness, durability, uniqueness, ranges, exclusion, and
/// that results have causes.
const SCRAMBLES: [Scramble; 6] = [reverse, erase, repeat, corrupt, accept_all, reject_half];

/// Returns whether `checker` does not accept some scrambled form of `history`. An error counts too,
/// because a result has caused it. Runs the checker at most once for each scramble.
pub(super) fn objects(checker: &dyn Checker, history: &History, context: &Context<'_>) -> bool {
    SCRAMBLES.into_iter().any(|scramble| {
        !checker
            .check(&scrambled(history, scramble), context)
            .is_ok_and(|verdict| verdict.validity == Validity::Valid)
    })
}

fn scrambled(history: &History, scramble: Scramble) -> History {
    let mut events = history.events().to_vec();
    let mut by_function: BTreeMap<Text, Vec<&mut Event>> = BTreeMap::new();
    for event in &mut events {
        if event.process.is_client() && matches!(event.kind, EventKind::Ok | EventKind::Fail) {
            by_function.entry(event.f.clone()).or_default().push(event);
        }
    }
    by_function.values_mut().for_each(|completions| scramble(completions));
    history.with_events(events)
}

fn successes<'a>(
    completions: &'a mut [&mut Event],
) -> impl DoubleEndedIterator<Item = &'a mut Event> {
    completions.iter_mut().map(|event| &mut **event).filter(|event| event.kind == EventKind::Ok)
}

/// Hands out the results in reverse order.
fn reverse(completions: &mut [&mut Event]) {
    let mut events = successes(completions);
    while let (Some(early), Some(late)) = (events.next(), events.next_back()) {
        std::mem::swap(&mut early.value, &mut late.value);
        std::mem::swap(&mut early.details, &mut late.details);
    }
}

/// Empties the results of the second half.
fn erase(completions: &mut [&mut Event]) {
    let half = completions.len() / 2;
    for event in successes(&mut completions[half..]) {
        event.value =
            if event.value.as_sequence().is_some() { Value::from(Vec::new()) } else { Value::Nil };
    }
}

/// Gives every operation the last result.
fn repeat(completions: &mut [&mut Event]) {
    let mut events = successes(completions);
    let Some(last) = events.next_back() else { return };
    for event in events {
        (event.value, event.details) = (last.value.clone(), last.details.clone());
    }
}

/// Replaces the numbers and strings in the results by ones that were never written, alternately
/// very high and very low.
fn corrupt(completions: &mut [&mut Event]) {
    for (event, shift) in
        successes(completions).zip([1_000_000_007, -1_000_000_007].into_iter().cycle())
    {
        event.value = corrupted(&event.value, shift);
    }
}

fn corrupted(value: &Value, shift: i64) -> Value {
    if let Some(elements) = value.as_sequence() {
        Value::Vector(elements.iter().map(|element| corrupted(element, shift)).collect())
    } else if let Value::Map(entries) = value {
        Value::Map(
            entries.iter().map(|(name, field)| (name.clone(), corrupted(field, shift))).collect(),
        )
    } else if let Value::Bool(flag) = value {
        Value::Bool(!flag)
    } else if let Some(text) = value.as_text() {
        Value::from(format!("{shift}{text}"))
    } else {
        Value::Int(value.as_int().unwrap_or(0).wrapping_add(shift))
    }
}

/// Lets every rejected operation succeed.
fn accept_all(completions: &mut [&mut Event]) {
    completions.iter_mut().for_each(|event| event.kind = EventKind::Ok);
}

/// Rejects every second successful operation.
fn reject_half(completions: &mut [&mut Event]) {
    successes(completions).step_by(2).for_each(|event| event.kind = EventKind::Fail);
}
