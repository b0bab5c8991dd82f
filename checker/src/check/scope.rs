//! Describes a verdict's assumptions and the properties that it leaves unchecked, as human-readable
//! sentences. O(n).

use std::collections::BTreeSet;

use labrys_history::{
    Completion, EventKind, FOUND, Format, History, OrderBy, Outcome, Value, code,
};

use super::observed::may_mix_clocks;
use super::question::{Judge, Property, Question};
use super::{CheckSpec, Compare, NilRead, models_with_field};
use crate::builtin::catalog::ModelId;
use crate::builtin::declaration::{DataModel, Declaration, InitialValue, Returns, Time};
use crate::builtin::transactions::Isolation;
use crate::builtin::transactions::consistency::Level;
use crate::run::coverage;
use crate::run::invariants::{ONE_LEADER_PER_TERM, REPLICAS_AGREE};
use crate::types::checker::{Checker as _, Context};
use crate::types::observer::{Observation, observations};
use crate::types::verdict::{Validity, Verdict};

/// Maximum number of keys or errors that a sentence lists.
const LISTED: usize = 3;

fn needs_real_time(question: &Question) -> bool {
    match question.judge {
        Judge::BuiltIn(_, Property::Isolation(_, level, _)) => level.orders_by_real_time(),
        Judge::BuiltIn(_, Property::Sessions(_)) => false,
        Judge::BuiltIn(model, Property::Linearizable | Property::Workload) => {
            !matches!(model.time, Time::Ignored)
        }
        Judge::Own(..) => true,
    }
}

/// Returns why the history cannot be called valid even if no violation is found.
pub(super) fn gap(history: &History, question: &Question) -> Option<String> {
    let source = history.source();
    let level = match (question.are_transactions, source.lacks_clients) {
        (true, true) => "serializable",
        (true, false) => "strong-session-serializable",
        (false, _) => "sequential",
    };
    source.omissions.first().cloned().or_else(|| {
        (source.lacks_real_time && needs_real_time(question)).then(|| {
            format!(
                "no violation was found, but the file has no real-time order. Check a level that \
                 needs none, e.g. --consistency {level}"
            )
        })
    })
}

/// Returns why a history without a violation could not have had one.
pub(super) fn vacuity(
    history: &History,
    spec: &CheckSpec,
    question: &Question,
    context: &Context<'_>,
) -> Option<String> {
    // In a run, the user's own checkers are tried on scrambled results instead.
    if spec.allow_vacuous || (question.model().is_none() && coverage::applies_to(history)) {
        return None;
    }
    if !question.is_run && needs_real_time(question) && may_mix_clocks(history) {
        let reason = "operations last hundreds of times as long as the time between their starts, \
            so they are hardly ordered. Check that starts and ends have the same unit and clock. \
            If they do, add --allow-vacuous";
        return Some(reason.to_owned());
    }
    super::vacuity::reason(history, spec, question, context)
}

pub(super) fn assumptions(
    history: &History,
    question: &Question,
    verdict: &Verdict,
) -> Vec<String> {
    let spec = &verdict.spec;
    let mut assumptions = Vec::new();
    let detected = if question.is_detected {
        " (detected from the operations; change with --model)"
    } else {
        ""
    };
    let is_by_anomalies = verdict.checks.iter().any(|check| check.checker == Isolation::NAME);
    let mut model = question.name().to_owned();
    let rw_register = DataModel::RwRegister.name();
    let level = match question.property() {
        // See `AnomaliesFirst`.
        Some(Property::Linearizable) if is_by_anomalies => {
            model = if question.is_detected {
                rw_register.to_owned()
            } else {
                format!("{model}, checked as {rw_register}")
            };
            Some(Level::default().name())
        }
        Some(Property::Linearizable) => Some("linearizable"),
        Some(Property::Isolation(_, level, _)) => Some(level.name()),
        Some(Property::Sessions(guarantee)) => Some(guarantee.name()),
        Some(Property::Workload) | None => None,
    };
    let level =
        level.map(|level| format!(", and the consistency level is {level}")).unwrap_or_default();
    assumptions.push(format!("the model is {model}{detected}{level}"));
    assumptions.extend(initial_state(history, question, verdict));
    assumptions.extend(
        spec.assume.as_ref().map(|property| format!("single keys satisfy {property} (--assume)")),
    );
    if spec.nil_read == Some(NilRead::Any) {
        assumptions.push(format!(
            "a read of {} has no result, and matches any state (--nil-read)",
            Value::Nil
        ));
    }
    if spec.compare == Some(Compare::Loose) {
        assumptions.push(format!(
            "\"1\" equals 1, \"\" equals {}, and 0.10000000000000001 equals 0.1 (--compare)",
            Value::Nil
        ));
    }
    let read = &spec.read;
    let outcomes =
        read.outcomes.iter().map(|(text, outcome)| format!("{text:?} means {}", outcome.name()));
    let names =
        read.fields.iter().chain(&read.functions).map(|(from, to)| format!("{from} means {to}"));
    let mappings: Vec<String> = names.chain(outcomes).collect();
    if !mappings.is_empty() {
        assumptions.push(mappings.join(", "));
    }
    if history.order_by() == OrderBy::Time
        && history.has_keys()
        && matches!(question.property(), Some(Property::Linearizable))
    {
        assumptions.push(
            "operations on different keys that touch in time are concurrent, even those of one \
             client"
                .to_owned(),
        );
    }
    assumptions.extend(history.source().assumptions.iter().cloned());
    assumptions
}

fn initial_state(history: &History, question: &Question, verdict: &Verdict) -> Option<String> {
    if let Some("nil" | CheckSpec::UNKNOWN) = verdict.spec.initial.as_deref()
        && let Some(InitialValue::MapOrObserved(assumption)) =
            question.model().map(|model| model.initial)
    {
        return Some(format!("{assumption} (--initial)"));
    }
    Some(match verdict.spec.initial.as_deref() {
        None => {
            format!("the initial value is {}, as the file says", history.source().initial.as_ref()?)
        }

        Some("nil") => "the initial state is empty (change with --initial)".to_owned(),
        Some(CheckSpec::UNKNOWN) => {
            let held: Vec<String> =
                verdict.checks.iter().flat_map(|check| &check.held_before).cloned().collect();
            let examples =
                if held.is_empty() { String::new() } else { format!(": {}", listed(held)) };
            format!("the initial state is whatever explains the results{examples} (--initial)")
        }
        Some(value) => format!("the initial value is {value}"),
    })
}

fn listed(items: impl IntoIterator<Item = String>) -> String {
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
    if question.is_run {
        gaps.extend(hidden_node_state(history, verdict));
    } else if verdict.validity == Validity::Valid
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

fn hidden_node_state(history: &History, verdict: &Verdict) -> Option<String> {
    let of_nodes = [ONE_LEADER_PER_TERM, REPLICAS_AGREE];
    let missing = of_nodes
        .iter()
        .map(|checker| checker.name())
        .filter(|name| !verdict.checks.iter().any(|check| check.checker == *name));
    let missing: Vec<&str> = missing.collect();
    let is_black_box = verdict.spec.run.as_ref().is_some_and(|run| run.is_black_box);
    let why = if is_black_box {
        "the nodes are checked as black boxes"
    } else if missing == [ONE_LEADER_PER_TERM.name()] {
        "this system's client does not report each node's election term"
    } else {
        "this system's client reports no election terms, and no `digest` of the nodes' data was \
         compared"
    };
    let has_leader = observations(history)
        .any(|(_, seen)| matches!(seen, Observation::Leader { .. } | Observation::Primary { .. }));
    (!missing.is_empty() && has_leader).then(|| format!("{}, because {why}", missing.join(", ")))
}

/// Describes a property that could not be checked in a history from another program, because no
/// result observes it.
fn unobserved(history: &History, model: &Declaration) -> Option<String> {
    let failures = history.detailed_events().filter(|event| event.kind == EventKind::Fail);
    if failures.clone().any(|event| event.f == "acquire") {
        return Some("whether the lock was held when an acquire failed".to_owned());
    }
    let errors = failures
        .filter(|event| model.reads_state(&event.f))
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
    let mut count = 0_usize;
    let mut errors = BTreeSet::new();
    for event in history.events() {
        if event.kind == EventKind::Info
            && event.process.is_client()
            && model.reads_state(&event.f)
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
        "{reads} with an unknown outcome{errors}. Record a missing key as a read of {}",
        Value::Nil
    ))
}

/// Describes the updates of a counter that complete with their own argument. Recorders write that
/// for no result, but a counter that is stuck returns it too.
fn echoed_amounts(history: &History, model: &Declaration) -> Option<String> {
    if model != ModelId::Counter.declaration() || history.source().format != Some(Format::JsonLines)
    {
        return None;
    }
    let echo = history.each_operation().find(|operation| {
        let Completion::Ok { value, .. } = operation.completion() else { return false };
        !value.is_nil()
            && value == operation.value()
            && model
                .function(operation.f())
                .is_some_and(|function| function.result != Returns::Value)
    })?;
    let f = echo.f();
    Some(format!(
        "the result of {f}, which repeats its argument. Only if your test recorded the counter's \
         new value, add --function {f}={f}-and-get"
    ))
}
