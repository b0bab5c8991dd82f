//! [`check_with`]: checks the operations with the user's own checkers in place of a built-in model.

use std::sync::Arc;

use labrys_history::{
    Completion, Details, EventKind, History, Operation, Outcome, Value, argument, code, is_read,
};
use labrys_sort::SharedSort as _;

use super::question::{Judge, Question};
use super::{
    COMPLETE_INPUT, CheckSpec, Compare, NilRead, complete, has_operations, is_run, readings, usage,
};
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::verdict::{CheckVerdict, UnknownKind, Validity, Verdict};

/// Like [`check`](super::check), but the checkers in `own` judge the operations, and `spec.model`
/// is only the name under which they are reported. If `own` is empty or `spec.model` is unset, this
/// is the same as `check`.
///
/// # Errors
/// Fails if a checker returns an error, or if `spec` has options that only built-in models use.
pub fn check_with(
    history: &History,
    spec: &CheckSpec,
    own: &[Arc<dyn Checker>],
    context: &Context<'_>,
) -> Result<Verdict, CheckError> {
    let _notation = history.notation().enter();
    let model = if own.is_empty() { None } else { spec.model.clone() };
    let Some(model) = model else {
        return super::check(history, spec, context);
    };
    let context = &super::context_for(spec, context);
    let nil = "nil".to_owned();
    let unused = [
        ("initial", spec.initial.as_ref().is_some_and(|initial| *initial != nil)),
        ("consistency", spec.consistency.is_some()),
        ("assume", spec.assume.is_some()),
        ("nil-read", spec.nil_read.is_some()),
        ("compare", spec.compare.is_some()),
    ];
    if let Some((option, _)) = unused.into_iter().find(|(_, is_set)| *is_set) {
        return usage(format!(
            "--{option} does nothing: it applies only to built-in models, not to {model}. Remove \
             the option"
        ));
    }
    let judge = Judge::Own(model, own.to_vec());
    let is_run = is_run(history, spec);
    let question = Question { judge, is_detected: false, are_transactions: false, is_run };
    // Fix every option that could give several readings, except the order of events.
    let literal = CheckSpec {
        initial: Some(nil),
        nil_read: Some(NilRead::Absent),
        compare: Some(Compare::Exact),
        ..spec.clone()
    };
    let mut verdict = if has_operations(history) {
        readings::check(history, &literal, &question, context)?
    } else {
        Verdict { spec: literal, ..Verdict::of(Vec::new()) }
    };
    for spec in
        verdict.readings.iter_mut().map(|reading| &mut reading.spec).chain([&mut verdict.spec])
    {
        (spec.initial, spec.nil_read, spec.compare) = (None, None, None);
    }
    let mut verdict = complete(verdict, history, spec, &question, context)?;
    if verdict.validity == Validity::Valid
        && let Some(reason) = unexplained_absence(history, spec, own, context)
    {
        verdict.validity = Validity::Unknown(UnknownKind::Ambiguous);
        let check = CheckVerdict::new(COMPLETE_INPUT, verdict.validity, reason, Vec::new());
        verdict.checks.insert(0, check);
    }
    Ok(verdict)
}

/// Returns why the history is not valid, if a model has skipped reads that found no key, and does
/// not accept them as reads of nil. That proves no violation, because the model may have another
/// value for an absent key.
fn unexplained_absence(
    history: &History,
    spec: &CheckSpec,
    own: &[Arc<dyn Checker>],
    context: &Context<'_>,
) -> Option<String> {
    let model = own.iter().find(|checker| checker.skips_failed_operations())?;
    let mut absent = Vec::new();
    for operation in history.each_operation() {
        if let Completion::Fail { index, error: Some(error), .. } = operation.completion()
            && spec.read.outcome(error) == Some(Outcome::NotFound)
            && may_be_read(&operation)
        {
            absent.push((index, operation.f(), code(error)));
        }
    }
    absent.shared_sort();
    let (_, f, error) = absent.first()?;
    let mut events = history.events().to_vec();
    for event in &mut events {
        if absent.binary_search_by_key(&event.index, |(index, ..)| *index).is_ok() {
            (event.kind, event.value) = (EventKind::Ok, Value::Nil);
            event.details = Details::new(None, event.extra().to_vec());
        }
    }
    let as_reads = model.check(&history.with_events(events), context);
    if as_reads.is_ok_and(|verdict| verdict.validity == Validity::Valid) {
        return None;
    }
    let outcome = |name| argument("outcome", &format!("{error}={name}"));
    let remedy = if is_run(history, spec) {
        "record null as the result".to_owned()
    } else if is_read(f) {
        format!("add {}", outcome("not-found"))
    } else {
        format!("record null as the result. If no read fails in this way, add {}", outcome("fail"))
    };
    Some(format!(
        "a key may have been lost: a {f} failed with {error}, and the model does not get failed \
         operations. If that is a read of null, {remedy}. To let the model judge the error, give \
         it `include = [\"failed\"]`"
    ))
}

/// Returns whether `operation` may be a read. A user's reads can have any name, such as `lookup`.
fn may_be_read(operation: &Operation<'_>) -> bool {
    const UPDATES: [&str; 7] = ["del", "delete", "release", "remove", "renew", "revoke", "unlock"];
    let is_update = operation
        .f()
        .to_lowercase()
        .split(['-', '_'])
        .next()
        .is_some_and(|verb| UPDATES.contains(&verb));
    is_read(operation.f()) || operation.value().is_nil() && !is_update
}

impl Checker for Arc<dyn Checker> {
    fn name(&self) -> &str {
        (**self).name()
    }

    fn skips_failed_operations(&self) -> bool {
        (**self).skips_failed_operations()
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        (**self).check(history, context)
    }
}
