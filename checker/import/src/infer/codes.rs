//! Results that may be outcomes. Many programs record `timeout` or 404 where a read's value would
//! be. No history is invalid only for such a result, if nobody wrote it. O(n).

use std::collections::BTreeMap;

use labrys_checker::{CheckError, CheckSpec, Question, rewrite};
use labrys_history::{
    EventKind, EventRef, History, Outcome, Remedy, Value, code, only_returns, read_value,
};

use super::written::{computes_results, magnitude, scalars};

/// Returns the history in which the operations with these results have unknown outcomes, and the
/// refusal for a violation that it lacks. Returns `None` if there are no such results.
pub(super) fn as_unknown(
    history: &History,
    spec: &CheckSpec,
    question: &Question,
) -> Option<(History, CheckError)> {
    if question.is_run {
        return None;
    }
    let outcome_in = |event: EventRef<'_>| {
        let is_scalar = event.value.as_name().is_some() || matches!(event.value, Value::Int(_));
        if event.kind != EventKind::Ok || !is_scalar || !only_returns(event.f) {
            return None;
        }
        let outcome = spec.read.outcome(event.value)?;
        // What the user has mapped is settled.
        (!spec.read.outcomes.contains_key(&code(event.value))).then_some(outcome)
    };
    let events = || rewrite::client_events(history);
    let with_code =
        |event: EventRef<'_>| outcome_in(event).map(|outcome| (code(event.value), outcome));
    let mut codes: BTreeMap<String, Outcome> = events().filter_map(with_code).collect();
    if codes.is_empty() {
        return None;
    }

    let initial = spec.initial.as_deref().filter(|text| *text != CheckSpec::UNKNOWN);
    let initial = initial.and_then(|text| read_value(text).ok());
    let written = || {
        let updates = events().filter(|e| e.kind == EventKind::Invoke && !only_returns(e.f));
        updates.map(|event| event.value).chain(&initial).chain(&history.source().initial)
    };
    for word in written().flat_map(scalars) {
        codes.remove(&word);
        if codes.is_empty() {
            return None;
        }
    }
    if computes_results(history) {
        // The updates of a counter have written each total that they can add up to.
        let total = written().map(magnitude).fold(0, u64::saturating_add);
        codes.retain(|code, _| !code.parse::<u64>().is_ok_and(|number| number <= total));
    }

    let is_doubtful = |event: EventRef<'_>| {
        event.process.is_client()
            && outcome_in(event).is_some()
            && codes.contains_key(&code(event.value))
    };
    let EventRef { index, f, value, .. } = events().find(|event| is_doubtful(*event))?;
    let remedy = |(code, outcome): (&String, &Outcome)| {
        let outcome = match outcome {
            Outcome::Fail | Outcome::NotFound => *outcome,
            // After a success without its value, too, nothing is known about the state.
            Outcome::Invoke
            | Outcome::Return
            | Outcome::Ok
            | Outcome::Info
            | Outcome::PreconditionFailed => Outcome::Info,
        };
        Remedy::Outcome(code.into(), Some(outcome))
    };
    let refusal = CheckError::Record {
        message: format!(
            "event {index}: this {f} returned {value}, which nobody wrote and which is a code for \
             an outcome, and the verdict depends on such results. If it is really a value, add \
             {}. Otherwise say which outcome it is",
            Remedy::Outcome(code(value).into(), Some(Outcome::Ok)).argument()
        ),
        offset: None,
        event: Some(index),
        remedies: codes.iter().map(remedy).collect(),
    };
    let history = history.rewritten(is_doubtful, |event| event.kind = EventKind::Info);
    Some((history, refusal))
}
