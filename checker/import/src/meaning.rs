//! [`Meaning`]: what an unknown field may stand for. Only its values decide, never its name.

use std::collections::BTreeSet;

use labrys_history::{History, Operation, Value};

/// Up to this many operations, a different value in each does not show that a field is an ID.
const FEW_OPERATIONS: usize = 10;

/// A part of an operation without which a history can still be read, but means something else.
#[derive(Clone, Copy, Debug)]
pub enum Meaning {
    Key,
    Result,
    Outcome,
}

impl Meaning {
    pub const ALL: [Meaning; 3] = [Meaning::Key, Meaning::Result, Meaning::Outcome];

    /// Returns the standard fields that have this meaning.
    pub fn fields(self) -> &'static [&'static str] {
        match self {
            Meaning::Key => &["key"],
            Meaning::Result => &["result"],
            Meaning::Outcome => &["ok", "status"],
        }
    }

    /// Returns what such a field does, to complete "If FIELD …".
    pub fn condition(self) -> &'static str {
        match self {
            Meaning::Key => "names the object of an operation",
            Meaning::Result => "is what an operation returned",
            Meaning::Outcome => "says whether an operation succeeded",
        }
    }

    /// Returns whether no operation of `history` has this part.
    pub fn is_missing_from(self, history: &History) -> bool {
        match self {
            Meaning::Key => !history.has_keys(),
            Meaning::Result => !history.each_operation().any(|one| has_result(&one)),
            Meaning::Outcome => history.each_operation().all(|one| one.is_ok()),
        }
    }

    /// Returns whether a field makes a difference, if `history` was read with it as this part.
    pub fn matters_in(self, history: &History) -> bool {
        match self {
            Meaning::Key => {
                // An operation that lacks the field does not make the others share an object.
                let each_key = || history.each_operation().filter_map(|operation| operation.key());
                let keys: BTreeSet<_> = each_key().collect();
                let is_id = keys.len() == each_key().count() && keys.len() > FEW_OPERATIONS;
                let is_flag = keys.iter().all(|key| matches!(key, Value::Bool(_)));
                keys.len() > 1 && !is_id && !is_flag
            }
            // A query has no argument, and a field that updates have too says something else.
            Meaning::Result => {
                let mut returning = history.each_operation().filter(has_result).peekable();
                returning.peek().is_some() && returning.all(|one| one.value().is_nil())
            }
            Meaning::Outcome => {
                !self.is_missing_from(history) && history.each_operation().any(|one| one.is_ok())
            }
        }
    }
}

fn has_result(operation: &Operation<'_>) -> bool {
    operation.result().is_some_and(|result| !result.is_nil() && result != operation.value())
}
