//! Failures with `not-found` under the user's own model, which may be reads of a lost key. O(n).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use labrys_checker::verdict::Validity;
use labrys_checker::{CheckSpec, Checker, Context};
use labrys_history::{
    Completion, Details, EventKind, History, Operation, Outcome, Value, argument, code,
};

use super::input::says_nothing;

/// The operations that failed with `not-found` and may be reads, if the model does not get failed
/// operations. Skipping them would hide a lost key.
pub(super) struct Absences<'a> {
    model: &'a dyn Checker,
    functions: BTreeSet<&'a str>,
    /// The first error.
    error: String,
    /// The history in which they have succeeded with nil.
    pub as_reads: History,
}

impl<'a> Absences<'a> {
    pub fn of(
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
        let as_reads = history.rewritten(
            |event| errors.contains_key(&event.index),
            |event| {
                (event.kind, event.value) = (EventKind::Ok, Value::Nil);
                event.details = Details::new(None, event.extra().to_vec());
            },
        );
        Some(Absences { model: model.as_ref(), functions, error, as_reads })
    }

    /// Returns whether the model accepts them as reads of nil. If not, that proves no violation,
    /// because the model may have another value for an absent key.
    pub fn are_accepted(&self, context: &Context<'_>) -> bool {
        let verdict = self.model.check(&self.as_reads, context);
        verdict.is_ok_and(|verdict| verdict.validity == Validity::Valid)
    }

    pub fn doubt(&self, is_run: bool) -> String {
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
        let Some(value) = other.result() else { continue };
        let acknowledges = says_nothing(&other, value) || *value == Value::Bool(true);
        if !acknowledges || (failed.value().is_nil() && !value.is_nil()) {
            return true;
        }
        has_succeeded = true;
    }
    !has_succeeded
}
