//! [`check_with`]: checks the operations with the user's own checkers in place of a built-in model.

use std::sync::Arc;

use labrys_history::History;

use super::question::{Judge, Question};
use super::{CheckSpec, Compare, NilRead, complete, has_operations, is_run, readings, usage};
use crate::types::checker::{CheckError, Checker, Context};
use crate::types::verdict::{CheckVerdict, Verdict};

/// Like [`check`](super::check), but the checkers in `own` judge the operations, and `spec.model` is only the name under which
/// they are reported. If `own` is empty or `spec.model` is unset, this is the same as `check`.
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
            "--{option} does nothing: it applies only to built-in models, not to {model}. Remove the option"
        ));
    }
    let (judge, is_run) = (Judge::Own(model, own.to_vec()), is_run(history, spec));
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
    for spec in verdict.readings.iter_mut().map(|reading| &mut reading.spec).chain([&mut verdict.spec]) {
        (spec.initial, spec.nil_read, spec.compare) = (None, None, None);
    }
    complete(verdict, history, spec, &question, context)
}

impl Checker for Arc<dyn Checker> {
    fn name(&self) -> &str {
        (**self).name()
    }

    fn check(&self, history: &History, context: &Context<'_>) -> Result<CheckVerdict, CheckError> {
        (**self).check(history, context)
    }
}
