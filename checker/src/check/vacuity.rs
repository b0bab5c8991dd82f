//! Finds out whether a history tested anything. It did not if a store that drops every update could
//! have given the same results.
//!
//! A model answers that itself ([`Checker::shows_update`]), and so do the checkers of isolation
//! levels and session guarantees, as a part of their verdicts. The other checkers have no model, so
//! for them only the outcomes of the operations count.

use std::collections::BTreeMap;
use std::sync::Arc;

use labrys_history::{Completion, History, Operation, OrderBy, Outcome, Value};

use super::question::{Judge, Property, Question};
use super::{CheckSpec, readings};
use crate::builtin::declaration::{self, Declaration, Mode, Returns, Time};
use crate::builtin::inference::FromInitial;
use crate::types::checker::{Checker, Context};
use crate::types::model::elements;

/// Returns why a history without a violation is not valid, if it tested nothing.
pub(super) fn reason(
    history: &History,
    spec: &CheckSpec,
    question: &Question,
    context: &Context<'_>,
) -> Option<String> {
    let history = &*readings::history_under(history, spec);
    let shows_update = match question.judge {
        Judge::Own(_, ref own) => return reason_of_own(own, history, spec, context),
        Judge::BuiltIn(_, Property::Isolation(..) | Property::Sessions(_)) => return None,
        Judge::BuiltIn(model, Property::Linearizable) => {
            let declaration::Property::Linearizable { start, .. } = model.property else {
                return None;
            };
            let initial = readings::initial_under(history, spec, question).ok()?;
            FromInitial { model, start, initial }.shows_update(history, context)?
        }
        Judge::BuiltIn(model, Property::Workload) => {
            let may_be_by_time = spec.read.order_by != Some(OrderBy::Record);
            let reads = |history: &History| reads_after_update(history, model);
            reads(history)
                || (may_be_by_time && history.ordered_by_time().as_ref().is_some_and(reads))
        }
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

/// Returns whether some key has a successful update, and a result that may have come after it.
fn reads_after_update(history: &History, model: &Declaration) -> bool {
    let has_both = |operations: &[Operation<'_>]| {
        let mut updated_at = None;
        let mut read_at = None;
        for operation in operations {
            let Completion::Ok { value, .. } = operation.completion() else { continue };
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
            let has_found_nothing = function.result == Returns::Value
                && (value.is_nil() || elements(value).is_some_and(<[Value]>::is_empty));
            if reads && !has_found_nothing {
                read_at = read_at.max(operation.completed_at());
            }
        }
        let (Some(updated_at), Some(read_at)) = (updated_at, read_at) else { return false };
        updated_at <= read_at || matches!(model.time, Time::Ignored)
    };
    history.by_key().iter().any(|(_, operations)| has_both(operations))
}
