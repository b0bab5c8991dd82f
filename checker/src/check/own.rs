//! [`check_with`]: checks the operations with the user's own checkers in place of a built-in model.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use labrys_history::{
    Completion, Details, EventKind, History, Operation, Outcome, Value, argument, code,
};

use super::input::says_nothing;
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
    let absences = Absences::of(history, spec, own);
    let are_reads = spec.read.outcomes.values().any(|outcome| *outcome == Outcome::NotFound);
    let (history, doubtful) = match &absences {
        Some(absences) if are_reads => (&absences.as_reads, None),
        _ => (history, absences.as_ref()),
    };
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
    if verdict.validity == Validity::Valid
        && let Some(absences) = doubtful
        && !absences.are_accepted(context)
    {
        let doubt = Some((UnknownKind::Ambiguous, absences.doubt(is_run)));
        verdict.checks.insert(0, CheckVerdict::unknown_if(COMPLETE_INPUT, doubt));
    }
    complete(verdict, history, spec, &question, context)
}

/// The operations that failed with `not-found` and may be reads, if the model does not get failed
/// operations. Skipping them would hide a lost key.
struct Absences<'a> {
    model: &'a dyn Checker,
    functions: BTreeSet<&'a str>,
    /// The first error.
    error: String,
    /// The history in which they have succeeded with nil.
    as_reads: History,
}

impl<'a> Absences<'a> {
    fn of(
        history: &'a History,
        spec: &CheckSpec,
        own: &'a [Arc<dyn Checker>],
    ) -> Option<Absences<'a>> {
        let model = own.iter().find(|checker| checker.skips_failed_operations())?;
        let mut is_read = BTreeMap::new();
        let mut functions = BTreeSet::new();
        let mut errors = BTreeMap::new();
        for operation in history.each_operation() {
            if let Completion::Fail { index, error: Some(error), .. } = operation.completion()
                && spec.read.outcome(error) == Some(Outcome::NotFound)
                && *is_read
                    .entry((operation.f(), operation.value().is_nil()))
                    .or_insert_with(|| may_be_read(&operation, history))
            {
                functions.insert(operation.f());
                errors.insert(index, error);
            }
        }
        let error = code(errors.values().next()?);
        let mut events = history.events().to_vec();
        for event in events.iter_mut().filter(|event| errors.contains_key(&event.index)) {
            (event.kind, event.value) = (EventKind::Ok, Value::Nil);
            event.details = Details::new(None, event.extra().to_vec());
        }
        Some(Absences { model, functions, error, as_reads: history.with_events(events) })
    }

    /// Returns whether the model accepts them as reads of nil. If not, that proves no violation,
    /// because the model may have another value for an absent key.
    fn are_accepted(&self, context: &Context<'_>) -> bool {
        let verdict = self.model.check(&self.as_reads, context);
        verdict.is_ok_and(|verdict| verdict.validity == Validity::Valid)
    }

    fn doubt(&self, is_run: bool) -> String {
        let error = &self.error;
        let functions = self.functions.iter().copied().collect::<Vec<_>>().join(" and a ");
        let outcome = |name| argument("outcome", &format!("{error}={name}"));
        let remedy = if is_run {
            "record null as the result".to_owned()
        } else {
            format!("add {}. If it says nothing, add {}", outcome("not-found"), outcome("fail"))
        };
        format!(
            "a key may have been lost: a {functions} failed with {error}, and the model does not \
             get failed operations. If that always is a read of null, {remedy}. To let the model \
             judge the error, give it `include = [\"failed\"]`"
        )
    }
}

/// Returns whether the operation `failed` may be a read. It is none if its function succeeds
/// without returning anything, or only acknowledges an argument.
fn may_be_read(failed: &Operation<'_>, history: &History) -> bool {
    let mut has_succeeded = false;
    for other in history.each_operation().filter(|other| other.f() == failed.f()) {
        let Completion::Ok { value, .. } = other.completion() else { continue };
        let acknowledges = says_nothing(&other, value) || *value == Value::Bool(true);
        if !acknowledges || (failed.value().is_nil() && !value.is_nil()) {
            return true;
        }
        has_succeeded = true;
    }
    !has_succeeded
}

impl Checker for Arc<dyn Checker> {
    fn name(&self) -> &str {
        (**self).name()
    }

    fn skips_failed_operations(&self) -> bool {
        (**self).skips_failed_operations()
    }

    fn shows_update(&self, history: &History, context: &Context<'_>) -> Option<bool> {
        (**self).shows_update(history, context)
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        (**self).check(history, context)
    }
}
