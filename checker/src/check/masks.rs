//! Finds the histories whose verdict the masks of secrets could change.
//!
//! A run writes a mask such as `[****1]` in place of each secret, and keeps different texts
//! different. That is all that a model needs if it only compares values for equality. One that
//! orders, joins or parses texts would judge the masks instead.

use labrys_history::{EventKind, EventRef, History, Value};

use super::question::{Judge, Question};
use crate::builtin::declaration::{Declaration, Texts};

/// How every mask begins.
const MASK: &str = "[****";

/// Returns why `history` cannot be judged, if the model might tell a secret from its mask.
pub(super) fn doubt(history: &History, question: &Question) -> Option<String> {
    let operations = || history.events().iter().filter(|event| event.process.is_client());
    let masked = match &question.judge {
        Judge::BuiltIn(model, _) if reads_texts(model, operations()) => {
            operations().find(|event| has_masked_data(*event))
        }
        Judge::BuiltIn(..) => None,
        // Such a model gets errors only as the reason why an outcome is unknown.
        Judge::Own(_, own) if own.iter().all(|checker| checker.skips_failed_operations()) => {
            operations().find(|event| event.kind != EventKind::Fail && has_masked_data(*event))
        }
        Judge::Own(..) => operations()
            .find(|event| has_masked_data(*event) || event.error().is_some_and(has_mask)),
    }?;
    Some(format!(
        "event {} has a mask in place of a secret or of the password of a URL, and the model may \
         depend on the text that it hides. Keep secrets out of the operations, or use a built-in \
         model that only compares values, such as `register`",
        masked.index
    ))
}

/// Returns whether a built-in model does more with the texts of `operations` than to compare them
/// for equality.
fn reads_texts<'h>(
    model: &Declaration,
    mut operations: impl Iterator<Item = EventRef<'h>>,
) -> bool {
    match model.texts {
        Texts::Compared => false,
        Texts::JoinedBy(function) => {
            let joins = |text: &str| text == function;
            operations.any(|event| joins(event.f) || has_text(event.value, &joins))
        }
        Texts::Interpreted => true,
    }
}

fn has_masked_data(event: EventRef<'_>) -> bool {
    let fields = event.extra().iter().filter(|(name, _)| name != "node").map(|(_, value)| value);
    event.key.into_iter().chain([event.value]).chain(fields).any(has_mask)
}

fn has_mask(value: &Value) -> bool {
    has_text(value, &|text| text.contains(MASK))
}

fn has_text(value: &Value, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    let has = |value| has_text(value, is_wanted);
    match value {
        Value::Nil
        | Value::Bool(_)
        | Value::Int(_)
        | Value::BigInt(_)
        | Value::Float(_)
        | Value::Decimal(_)
        | Value::Char(_) => false,
        Value::String(text) | Value::Keyword(text) | Value::Symbol(text) => is_wanted(text),
        Value::List(items) | Value::Vector(items) | Value::Set(items) => items.iter().any(has),
        Value::Map(entries) => entries.iter().any(|(key, value)| has(key) || has(value)),
        Value::Tagged(tagged) => has(&tagged.1),
    }
}
