//! Describes what a verdict leaves unchecked, in sentences. O(n).

use std::collections::BTreeSet;

use labrys_history::argument;
use labrys_history::{EventKind, FOUND, Format, History, Operation, Outcome, Value, code};

use super::{CheckSpec, Question, models_with_field};
use crate::builtin::declaration::{Declaration, Time};
use crate::types::verdict::{Validity, Verdict};

/// Maximum number of keys or errors that a sentence lists.
const LISTED: usize = 3;

/// Returns why the history cannot be called valid even if no violation is found.
pub(super) fn gap(history: &History, question: &Question) -> Option<String> {
    let source = history.source();
    let level = match (question.are_transactions, source.lacks_clients) {
        (true, true) => "serializable",
        (true, false) => "strong-session-serializable",
        (false, _) => "sequential",
    };
    source.omissions.first().cloned().or_else(|| {
        (source.lacks_real_time && question.needs_real_time()).then(|| {
            format!(
                "no violation was found, but the file has no real-time order. Check a level that \
                 needs none, e.g. --consistency {level}"
            )
        })
    })
}

/// Returns the first few items, and the number of the others.
pub fn listed(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<String> = items.into_iter().collect();
    match items.split_at_checked(LISTED) {
        Some((first, more @ [_, ..])) => format!("{}, and {} more", first.join(", "), more.len()),
        _ => items.join(", "),
    }
}

pub(super) fn not_checked(
    history: &History,
    question: &Question,
    verdict: &Verdict,
) -> Vec<String> {
    let spec = &verdict.spec;
    let mut gaps = history.source().omissions.clone();
    let ignored = spec
        .read
        .ignore_fields
        .iter()
        .map(|name| if name == "*" { "all that are not standard" } else { name });
    if !spec.read.ignore_fields.is_empty() {
        gaps.push(format!("the ignored fields: {}", ignored.collect::<Vec<_>>().join(", ")));
    }
    if spec.allow_vacuous {
        gaps.push("whether any result depends on an update (--allow-vacuous)".to_owned());
    }
    gaps.extend(verdict.checks.iter().flat_map(|check| &check.not_checked).cloned());
    if !question.is_run {
        gaps.extend(metadata(history, spec));
    }
    if let Some(model) = question.model() {
        gaps.extend(model.not_checked.iter().map(|gap| (*gap).to_owned()));
        if !question.is_run
            && let Time::DurationsInRuns { what, .. } = model.time
        {
            gaps.push(format!("{what}, because the unit of the times is not known"));
        }
    }
    if !question.is_run
        && verdict.validity == Validity::Valid
        && let Some(model) = question.model()
    {
        gaps.extend(unobserved(history, model));
        gaps.extend(unanswered_reads(history, spec, model));
        gaps.extend(echoed_amounts(history, model));
    }
    gaps
}

/// Lists the extra fields of operations that no checker read. Jepsen's formats define extra fields
/// as metadata, so they are not an input error there.
fn metadata(history: &History, spec: &CheckSpec) -> Option<String> {
    let clients = history.detailed_events();
    let names: BTreeSet<&str> =
        clients.flat_map(|event| event.extra()).map(|(name, _)| &**name).collect();
    let is_new = |name: &&str| {
        !["node", FOUND, "original-time", "transaction-order"].contains(name)
            && !spec.read.ignore_fields.contains(*name)
            && !models_with_field(name).any(|model| Some(model) == spec.model.as_deref())
    };
    let names: Vec<&str> = names.into_iter().filter(is_new).collect();
    let are_unread = !spec.read.keep_fields && !spec.read.ignore_fields.contains("*");
    (are_unread && !names.is_empty())
        .then(|| format!("fields that are metadata in Jepsen's formats: {}", names.join(", ")))
}

/// Describes a property that could not be checked in a history from another program, because no
/// result observes it.
fn unobserved(history: &History, model: &Declaration) -> Option<String> {
    let failures = history.detailed_events().filter(|event| event.kind == EventKind::Fail);
    if failures.clone().any(|event| event.f == "acquire") {
        return Some("whether the lock was held when an acquire failed".to_owned());
    }
    let errors = failures
        .filter(|event| model.reads_state(event.f))
        .filter_map(|event| event.error().map(code));
    let errors: BTreeSet<String> = errors.collect();
    (!errors.is_empty()).then(|| {
        format!(
            "reads that failed with {}. If an error means that the key is absent, add --outcome \
             ERROR=not-found",
            listed(errors)
        )
    })
}

/// Describes the reads that ended with an unknown outcome for another reason than a timeout or the
/// like. An exception in a test, such as Python's `KeyError`, may have been the answer.
fn unanswered_reads(history: &History, spec: &CheckSpec, model: &Declaration) -> Option<String> {
    // That is known without a pass over the events.
    history.each_operation().find(Operation::is_unknown)?;
    let mut count = 0_usize;
    let mut errors = BTreeSet::new();
    for event in history.events() {
        if event.kind == EventKind::Info
            && event.process.is_client()
            && model.reads_state(event.f)
            && event.error().and_then(|error| spec.read.outcome(error)) != Some(Outcome::Info)
        {
            count += 1;
            errors.extend(event.error().map(code));
        }
    }
    let reads = match count {
        0 => return None,
        1 => "1 read".to_owned(),
        _ => format!("{count} reads"),
    };
    let errors = if errors.is_empty() { String::new() } else { format!(" ({})", listed(errors)) };
    Some(format!(
        "{reads} with an unknown outcome{errors}. If that means a missing key, record a read of {}",
        Value::Nil
    ))
}

/// Describes the updates of a counter that complete with their own argument. Recorders write that
/// for no result, but a counter that is stuck returns it too.
fn echoed_amounts(history: &History, model: &Declaration) -> Option<String> {
    let has_variants = model.functions.iter().any(|function| function.returning_variant.is_some());
    if !has_variants || history.source().format != Some(Format::JsonLines) {
        return None;
    }
    let is_echo = |operation: &Operation<'_>| {
        operation.result().is_some_and(|result| !result.is_nil() && result == operation.value())
    };
    let (f, variant) = history
        .each_operation()
        .filter(is_echo)
        .find_map(|echo| Some((echo.f(), model.function(echo.f())?.returning_variant?)))?;
    Some(format!(
        "the result of {f}, which repeats its argument. Only if your test recorded the counter's \
         new value, add {}",
        argument("function", &format!("{f}={variant}"))
    ))
}
