//! Failures whose errors speak of a timeout. `fail` means that an operation had no effect, but a
//! client that gave up cannot know that. No history is invalid for such a failure alone. O(n).

use std::collections::BTreeSet;

use labrys_checker::{CheckError, CheckSpec, Question};
use labrys_history::{
    EventKind, EventRef, History, Outcome, ReadOptions, Remedy, Value, code, is_read_by_a_model,
};

/// Errors can be sentences that all differ, and a command must stay readable.
const MAX_REMEDIES: usize = 20;

/// Returns the history in which these failures have unknown outcomes, and the refusal for a
/// violation that it lacks. Returns `None` if there are no such failures.
pub(super) fn as_unknown(
    history: &History,
    spec: &CheckSpec,
    question: &Question,
) -> Option<(History, CheckError)> {
    if question.is_run {
        return None;
    }
    let is_jepsen = history.source().is_jepsen;
    let is_doubtful = |event: EventRef<'_>| {
        event.kind == EventKind::Fail
            && event.process.is_client()
            && event
                .error()
                .is_some_and(|error| speaks_of_timeout(event.f, error, &spec.read, is_jepsen))
            && !question.model().is_some_and(|model| model.reads_state(event.f))
    };
    let failures = || history.events().iter().filter(|event| is_doubtful(*event));
    let EventRef { index, f, .. } = failures().next()?;
    let codes: BTreeSet<String> = failures().filter_map(EventRef::error).map(code).collect();
    let remedy = |code: String| Remedy::Outcome(code.into(), Some(Outcome::Info));
    let refusal = CheckError::Record {
        message: format!(
            "event {index}: this {f} is marked as failed, but its error says that it may have \
             taken effect, and the verdict depends on such failures. Say with --outcome whether \
             the error means `info` or `fail`"
        ),
        offset: None,
        event: Some(index),
        remedies: codes.into_iter().take(MAX_REMEDIES).map(remedy).collect(),
    };
    let history = history.rewritten(is_doubtful, |event| event.kind = EventKind::Info);
    Some((history, refusal))
}

/// Returns whether `error` is a code that leaves the outcome unknown, or speaks of a timeout. What
/// the user has mapped is settled.
fn speaks_of_timeout(f: &str, error: &Value, options: &ReadOptions, is_jepsen: bool) -> bool {
    let code = code(error);
    if options.outcomes.contains_key(&code) {
        return false;
    }
    if code.parse::<u16>().is_ok() {
        return options.outcome(error) == Some(Outcome::Info);
    }
    if !is_jepsen && options.outcome(error) == Some(Outcome::Info) {
        // A semaphore that is `unavailable` has answered, unlike a server.
        return !is_read_by_a_model(f, &code);
    }
    let text = format!(" {} ", code.to_lowercase().replace(|c: char| !c.is_alphabetic(), " "));
    let phrases = ["timeout", "timed out", "timedout", "deadline exceeded", "deadlineexceeded"];
    // A test of Jepsen decides for each class of exception whether it is a definite failure.
    let border = if is_jepsen { " " } else { "" };
    phrases.iter().any(|phrase| text.contains(&format!("{border}{phrase}{border}")))
}
