//! Finds out whether any result concerns an object that the history updates. If none does, a store that drops everything would pass. O(n).

use labrys_history::{Completion, History, Operation, Outcome, Step, Value, is_read};
use rustc_hash::FxHashSet;

use super::question::keys_in_argument;
use super::{CheckSpec, Compare, NilRead};
use crate::builtin::declaration::{Declaration, Function, Keys, Mode, Returns};
use crate::builtin::models::field_in;
use crate::types::model::elements;

/// The key field of an operation, and a key in its argument.
type Object = Vec<Value>;

#[derive(Default)]
struct Objects {
    named: FxHashSet<Object>,
    /// Whether a range is among them, whose keys only the model knows.
    has_unnamed: bool,
}

impl Objects {
    /// Adds an object, or `None` for unnamed ones. Returns whether `others` may have it too.
    fn add(&mut self, object: Option<Object>, others: &Objects) -> bool {
        let is_shared = object.as_ref().map_or(!others.named.is_empty(), |it| others.named.contains(it));
        self.has_unnamed |= object.is_none();
        self.named.extend(object);
        is_shared || others.has_unnamed
    }
}

pub(super) fn is_any_update_observed(history: &History, spec: &CheckSpec, model: &Declaration) -> bool {
    let (mut updated, mut observed) = (Objects::default(), Objects::default());
    let comparable = |key: &Value| match key.as_text() {
        _ if spec.compare != Some(Compare::Loose) => key.clone(),
        Some(text) => Value::keyword(text),
        None => Value::keyword(key.to_string()),
    };
    for operation in history.operations() {
        let Some(function) = model.function(operation.f()) else { continue };
        for (keys, mode) in parts(&operation, function, model) {
            let object: Option<Object> = keys.map(|keys| keys.into_iter().map(comparable).collect());
            if may_update(&operation, function, mode) && updated.add(object.clone(), &observed)
                || has_result(&operation, function, mode, spec, model) && observed.add(object, &updated)
            {
                return true;
            }
        }
    }
    false
}

/// Returns the keys that name each object of an operation, and what it does with that object.
fn parts<'h>(
    operation: &Operation<'h>,
    function: &Function,
    model: &Declaration,
) -> Vec<(Option<Vec<&'h Value>>, Mode)> {
    let object = |inner: Option<&'h Value>| Some(operation.key().into_iter().chain(inner).collect());
    let value = if let Completion::Ok { value, .. } = operation.completion() { value } else { &Value::Nil };
    match model.keys {
        Keys::InArguments if function.names.contains(&"txn") => {
            let steps = Step::all_in(if value.is_nil() { operation.value() } else { value });
            steps
                .map(|step| (object(Some(step.key)), if step.f == "r" { Mode::Read } else { Mode::Write }))
                .collect()
        }
        Keys::InArguments => vec![(object(keys_in_argument(operation).pop()), function.mode)],
        Keys::InField if operation.f() == "batch" => {
            let steps =
                operation.value().as_sequence().unwrap_or_default().iter().filter_map(Value::as_sequence);
            let reads = |step: &[Value]| step.first().and_then(Value::as_name).is_some_and(is_read);
            steps
                .map(|step| (object(step.get(1)), if reads(step) { Mode::Read } else { Mode::Write }))
                .collect()
        }
        Keys::InField
            if operation.key().is_none()
                || operation.f() == "list"
                || is_conditional(operation, function) =>
        {
            let has_found_nothing = function.mode == Mode::Read
                && (elements(value).is_some_and(<[Value]>::is_empty) || *value == Value::map([]));
            vec![(if has_found_nothing { object(None) } else { None }, function.mode)]
        }
        Keys::InField | Keys::Independent => vec![(object(None), function.mode)],
    }
}

/// Returns whether a field says when or where an operation applies, such as a version or a prefix.
fn is_conditional(operation: &Operation<'_>, function: &Function) -> bool {
    function.given.iter().any(|name| field_in(operation.fields(), name).is_some())
}

fn may_update(operation: &Operation<'_>, function: &Function, mode: Mode) -> bool {
    match (mode, operation.completion()) {
        (Mode::Read, _) | (_, Completion::Fail { .. }) => false,
        // A dequeue that has found nothing.
        (Mode::ReadWrite, Completion::Ok { value: Value::Nil, .. }) => {
            function.result != Returns::Value || !operation.value().is_nil()
        }
        (Mode::Write | Mode::ReadWrite, _) => true,
    }
}

fn has_result(
    operation: &Operation<'_>,
    function: &Function,
    mode: Mode,
    spec: &CheckSpec,
    model: &Declaration,
) -> bool {
    let can_answer = matches!(function.result, Returns::Value | Returns::Boolean);
    match (operation.completion(), mode) {
        (Completion::Info { .. }, _) => false,
        (Completion::Fail { error, .. }, _) => {
            let answers = [Outcome::NotFound.name(), Outcome::PreconditionFailed.name(), "present", "absent"];
            (can_answer || mode == Mode::ReadWrite)
                && error.and_then(Value::as_text).is_some_and(|it| answers.contains(&it))
        }
        (Completion::Ok { value, .. }, Mode::Read) => !value.is_nil() || spec.nil_read != Some(NilRead::Any),
        (Completion::Ok { .. }, Mode::ReadWrite) => true,
        // The results of a transaction are those of its reads.
        (Completion::Ok { value, .. }, Mode::Write)
            if operation.f() == "batch" || Step::all_in(value).next().is_some() =>
        {
            false
        }
        (Completion::Ok { value, .. }, Mode::Write) => {
            can_answer && !super::input::says_nothing(operation, value)
                || model.keys != Keys::InField && is_conditional(operation, function)
                || function.returned.iter().any(|name| field_in(operation.result_fields(), name).is_some())
        }
    }
}
