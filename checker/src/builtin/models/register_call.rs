//! [`RegisterCall`]: the calls that registers, lists and the keys of maps share.

use labrys_history::Value;

use crate::types::access::Effect;
use crate::types::class::ClassCall;

/// A call on a register, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RegisterCall {
    /// A read that returned this value.
    Read(Value),
    /// A write of this value.
    Write(Value),
    /// Appends a string to a string, or an element to a vector.
    Append(Value),
    /// A compare-and-set that found the expected value and replaced it.
    Cas {
        /// The old value.
        expected: Value,
        /// The new value.
        new: Value,
    },
    /// A failed compare-and-set that expected this value.
    CasUnequal(Value),
}

impl RegisterCall {
    /// Returns the register's value after the call, or `None` if the call is illegal while the
    /// register holds `current`.
    pub(super) fn after(&self, current: &Value) -> Option<Value> {
        match self {
            RegisterCall::Read(read) => (read == current).then(|| current.clone()),
            RegisterCall::Write(value) => Some(value.clone()),
            RegisterCall::Append(value) => appended(current, value),
            RegisterCall::Cas { expected, new } => (expected == current).then(|| new.clone()),
            RegisterCall::CasUnequal(expected) => (expected != current).then(|| current.clone()),
        }
    }

    pub(super) fn role(&self) -> ClassCall<'_> {
        match self {
            RegisterCall::Read(value) => ClassCall::Read(value),
            RegisterCall::Write(value) => ClassCall::Write(value),
            RegisterCall::Append(value) => ClassCall::Append(value),
            RegisterCall::Cas { expected, new } => ClassCall::CompareAndSet { expected, new },
            RegisterCall::CasUnequal(expected) => ClassCall::CompareUnequal(expected),
        }
    }

    /// Returns what the call found in the register, and what it did to it.
    pub(super) fn effects(&self) -> [Option<Effect<'_>>; 2] {
        match self {
            RegisterCall::Read(value) => [Some(Effect::Found(value)), None],
            RegisterCall::Write(value) => [None, Some(Effect::Wrote(value))],
            RegisterCall::Append(_) => [None, Some(Effect::Changed)],
            RegisterCall::Cas { expected, new } => {
                [Some(Effect::Expected(expected)), Some(Effect::Wrote(new))]
            }
            RegisterCall::CasUnequal(_) => [None, None],
        }
    }

    /// Describes the call in the past tense.
    pub(super) fn past_tense(&self) -> String {
        match self {
            RegisterCall::Read(value) => format!("read {value}"),
            RegisterCall::Write(value) => format!("wrote {value}"),
            RegisterCall::Append(value) => format!("appended {value}"),
            RegisterCall::Cas { expected, .. } => format!("compared equal to {expected}"),
            RegisterCall::CasUnequal(expected) => format!("compared unequal to {expected}"),
        }
    }
}

/// Appends `value` to a string, a sequence or nil. Returns `None` for other types.
fn appended(current: &Value, value: &Value) -> Option<Value> {
    match (current, value) {
        (Value::Nil, Value::String(_)) => Some(value.clone()),
        (Value::Nil, _) => Some(Value::vector(vec![value.clone()])),
        (Value::String(text), Value::String(more)) => Some(Value::string(format!("{text}{more}"))),
        (Value::Vector(elements) | Value::List(elements), _) => {
            Some(Value::Vector(elements.iter().chain([value]).cloned().collect()))
        }
        _ => None,
    }
}
