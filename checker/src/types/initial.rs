//! [`Initial`]: the state before the first operation. [`crate::inference`] finds an unknown one.

use std::collections::BTreeMap;

use labrys_history::Value;

/// The state before the first operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Initial {
    /// The same value under every key.
    Value(Value),
    /// A value for each independent key, and nil under all others.
    ByKey(BTreeMap<Value, Value>),
    /// Any state that explains the history.
    Unknown,
}

impl From<Option<Value>> for Initial {
    fn from(value: Option<Value>) -> Initial {
        Initial::Value(value.unwrap_or_default())
    }
}

impl Initial {
    /// Returns the initial value of an independent key; nil if it is not given.
    pub(crate) fn of(&self, key: Option<&Value>) -> Value {
        match self {
            Initial::Value(value) => value.clone(),
            Initial::ByKey(by_key) => {
                key.and_then(|key| by_key.get(key)).cloned().unwrap_or_default()
            }
            Initial::Unknown => Value::Nil,
        }
    }

    /// Restricts the initial state to one independent key.
    pub(crate) fn under(&self, key: Option<&Value>) -> Initial {
        match self {
            Initial::ByKey(_) => Initial::Value(self.of(key)),
            Initial::Value(_) | Initial::Unknown => self.clone(),
        }
    }

    /// Returns the values that are given.
    pub fn values(&self) -> Vec<&Value> {
        match self {
            Initial::Value(value) => vec![value],
            Initial::ByKey(by_key) => by_key.values().collect(),
            Initial::Unknown => Vec::new(),
        }
    }
}

/// Initial values that may explain the operations of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidates {
    /// The values, as `--initial` takes them, with the most likely one first. Nil is always tried,
    /// and is not among them.
    pub values: Vec<Value>,
    /// Whether nil or one of the values explains the operations if any initial state does.
    pub is_complete: bool,
}

impl Candidates {
    /// The maximum number of values. Each may cost a whole check.
    const LIMIT: usize = 256;

    /// Collects a list of values that is complete, unless it has to be cut short.
    pub(crate) fn all(values: impl IntoIterator<Item = Value>) -> Candidates {
        let mut distinct = Vec::new();
        for value in values {
            if value.is_nil() || distinct.contains(&value) {
                continue;
            }
            if distinct.len() == Candidates::LIMIT {
                return Candidates { values: distinct, is_complete: false };
            }
            distinct.push(value);
        }
        Candidates { values: distinct, is_complete: true }
    }

    /// Collects likely values.
    pub(crate) fn guesses(values: impl IntoIterator<Item = Value>) -> Candidates {
        Candidates { is_complete: false, ..Candidates::all(values) }
    }
}

/// The name of the symbol that stands for an initial value that exists, but that no result shows.
const NEVER_OBSERVED: &str = "never-observed";

/// Returns the stand-in for an initial value that exists, but that no result shows.
pub(crate) fn never_observed() -> Value {
    Value::Symbol(NEVER_OBSERVED.into())
}

/// Returns whether `value` is or contains [`never_observed`].
pub(crate) fn is_never_observed(value: &Value) -> bool {
    match value {
        Value::Map(entries) => entries.iter().any(|(_, value)| is_never_observed(value)),
        Value::Vector(elements) => elements.iter().any(is_never_observed),
        scalar => *scalar == never_observed(),
    }
}
