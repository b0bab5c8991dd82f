//! Finds out whether a history tested anything. It did not if a store that drops every update could
//! have given the same results.
//!
//! A model answers that itself ([`Checker::shows_update`]), and so do the checkers of isolation
//! levels and session guarantees, as a part of their verdicts. The other checkers have no model, so
//! for them only the outcomes of the operations count.

use std::collections::BTreeMap;
use std::sync::Arc;

use labrys_history::{Completion, History, Operation, Outcome};

use super::CheckSpec;
use super::question::{Judge, Property, Question};
use crate::builtin::declaration::{self, Declaration, Mode, Returns, Time};
use crate::builtin::inference::FromInitial;
use crate::run::coverage;
use crate::types::checker::{Checker, Context};
use crate::types::initial::Initial;
use crate::types::model::elements;

/// Returns why a history without a violation is not valid, if it tested nothing.
pub(super) fn reason(
    history: &History,
    spec: &CheckSpec,
    question: &Question,
    initial: Initial,
    context: &Context<'_>,
) -> Option<String> {
    // In a run, the user's own checkers are tried on scrambled results instead.
    if spec.allow_vacuous || (question.model().is_none() && coverage::applies_to(history)) {
        return None;
    }
    let shows_update = match question.judge {
        Judge::Own(_, ref own) => return reason_of_own(own, history, spec, context),
        Judge::BuiltIn(_, Property::Isolation(..) | Property::Sessions(_)) => return None,
        Judge::BuiltIn(model, Property::Linearizable) => {
            let declaration::Property::Linearizable { start, .. } = model.property else {
                return None;
            };
            FromInitial { model, start, initial }.shows_update(history, context)?
        }
        Judge::BuiltIn(model, Property::Workload) => reads_after_update(history, model, &initial),
    };
    (!shows_update).then(|| no_update_shown(spec))
}

fn no_update_shown(spec: &CheckSpec) -> String {
    let problem = "no result depends on an update, so a store that drops everything would pass";
    if spec.run.is_some() {
        return problem.to_owned();
    }
    format!(
        "{problem}. Record reads of the same keys after the updates, with their results, or add \
         --allow-vacuous"
    )
}

fn reason_of_own(
    own: &[Arc<dyn Checker>],
    history: &History,
    spec: &CheckSpec,
    context: &Context<'_>,
) -> Option<String> {
    let answers: Vec<Option<bool>> =
        own.iter().map(|checker| checker.shows_update(history, context)).collect();
    if answers.contains(&Some(true)) {
        return None;
    }
    if !answers.contains(&None) {
        return Some(no_update_shown(spec));
    }
    // Any function may be the one whose results the user's checker looks at.
    let mut is_answered: BTreeMap<&str, bool> = BTreeMap::new();
    for operation in history.each_operation() {
        *is_answered.entry(operation.f()).or_default() |= match operation.completion() {
            Completion::Ok { .. } => true,
            Completion::Fail { error: Some(error), .. } => {
                spec.read.outcome(error) == Some(Outcome::PreconditionFailed)
            }
            Completion::Fail { error: None, .. } | Completion::Info { .. } => false,
        };
    }
    let (f, _) = is_answered.into_iter().find(|(_, is_answered)| !is_answered)?;
    Some(format!(
        "{f} never succeeded, so the checker may have had nothing to check. If you expect that, \
         add --allow-vacuous"
    ))
}

/// Returns whether some key has a successful update, and a result that may have come after it and
/// is not the initial value.
fn reads_after_update(history: &History, model: &Declaration, initial: &Initial) -> bool {
    let has_both = |operations: &[Operation<'_>]| {
        let mut updated_at = None;
        let mut read_at = None;
        for operation in operations {
            let Some(value) = operation.result() else { continue };
            let Some(function) = model.function(operation.f()) else { continue };
            let (updates, reads) = match function.mode {
                Mode::Unrelated => (false, false),
                Mode::Read => (false, true),
                Mode::Write => (true, function.result == Returns::Value),
                Mode::ReadWrite | Mode::Conditional => (true, true),
            };
            if updates {
                updated_at.get_or_insert(operation.invoked_at());
            }
            let is_untouched = || {
                let before = initial.of(operation.key());
                match (elements(value), elements(&before)) {
                    (Some(now), Some(before)) => now.iter().all(|found| before.contains(found)),
                    _ => value.is_nil() || *value == before,
                }
            };
            if reads && !(function.result == Returns::Value && is_untouched()) {
                read_at = read_at.max(operation.completed_at());
            }
        }
        let (Some(updated_at), Some(read_at)) = (updated_at, read_at) else { return false };
        updated_at <= read_at || matches!(model.time, Time::Ignored)
    };
    history.by_key().iter().any(|(_, operations)| has_both(operations))
}
