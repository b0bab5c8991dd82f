//! The standard function names, and the shape of transactions.

use crate::options::is_same_name;
use crate::{ReadOptions, Value};

/// The standard functions, each followed by its aliases. Case, `_` and `-` do not matter.
pub const FUNCTIONS: [&[&str]; 23] = [
    &["read"],
    &["write"],
    &["get"],
    &["put", "set"],
    &["append"],
    &["cas", "compare-and-set", "compare-and-swap"],
    &["delete", "del"],
    &["add"],
    &["remove"],
    &["contains"],
    &["increment", "incr"],
    &["decrement", "decr"],
    &["enqueue"],
    &["dequeue"],
    &["drain"],
    &["push"],
    &["pop"],
    &["insert"],
    &["remove-min"],
    &["acquire", "lock"],
    &["release", "unlock"],
    &["transfer"],
    &["txn", "transaction"],
];

/// Returns the standard name of a function, if it has one.
pub(crate) fn standard(name: &str) -> Option<&'static str> {
    FUNCTIONS
        .iter()
        .find(|names| names.iter().any(|known| is_same_name(known, name)))
        .map(|names| names[0])
}

/// Returns the name under which models see the file's function `name`.
pub(crate) fn mapped<'n>(name: &'n str, options: &'n ReadOptions) -> &'n str {
    let standard = if options.literal { name } else { standard(name).unwrap_or(name) };
    options.functions.get(name).or(options.functions.get(standard)).map_or(standard, String::as_str)
}

/// What a function takes and returns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// It returns a value without changing it.
    Read,
    /// It updates, and has a result but no argument.
    Take,
    /// It stores its argument, and only acknowledges that.
    Store,
    /// It is another update that needs no result.
    Change,
    Other,
}

/// What a reader must know about a function. A file is read before its model is chosen, so this is
/// only what all built-in models agree on.
pub(crate) struct Signature {
    form: Form,
    /// Whether it can fail because of the state, so that the reason for a failure matters.
    pub may_observe: bool,
    /// The errors that say something about the state, besides the standard outcomes.
    pub answers: &'static [&'static str],
}

impl Signature {
    #[inline]
    pub(crate) fn of(f: &str) -> Signature {
        let (form, may_observe, answers): (Form, bool, &[&str]) = match f {
            "read" | "r" | "get" => (Form::Read, true, &[]),
            "dequeue" | "pop" | "remove-min" => (Form::Take, true, &["empty"]),
            "drain" | "generate" => (Form::Take, true, &[]),
            "write" | "w" | "put" | "append" => (Form::Store, false, &[]),
            "enqueue" | "push" | "insert" | "transfer" => (Form::Store, false, &[]),
            "cas" => (Form::Store, true, &[]),
            "add" => (Form::Change, true, &["present"]),
            "delete" => (Form::Change, true, &[]),
            "increment" | "decrement" | "release" => (Form::Change, false, &[]),
            "remove" => (Form::Other, true, &["absent", "empty"]),
            "contains" => (Form::Other, true, &[]),
            "acquire" => (Form::Other, false, &["unavailable"]),
            _ => (Form::Other, false, &[]),
        };
        Signature { form, may_observe, answers }
    }
}

/// Returns whether `f` reads a value without changing it.
#[must_use]
pub fn is_read(f: &str) -> bool {
    Signature::of(f).form == Form::Read
}

impl ReadOptions {
    /// Like [`is_read`], but false for a user's model, whose names mean nothing to Labrys.
    pub(crate) fn is_read(&self, f: &str) -> bool {
        !self.literal && is_read(f)
    }

    /// Returns whether `f` is a standard function, which none of a user's model is.
    pub(crate) fn is_standard(&self, f: &str) -> bool {
        !self.literal && standard(f).is_some()
    }
}

/// Returns whether `f` has a result but no argument.
#[must_use]
pub fn only_returns(f: &str) -> bool {
    matches!(Signature::of(f).form, Form::Read | Form::Take)
}

/// Returns whether `f` stores its argument.
pub(crate) fn stores_argument(f: &str) -> bool {
    Signature::of(f).form == Form::Store
}

/// Returns whether the built-in models expect no result from `f`, other than an acknowledgement.
#[must_use]
pub fn is_update(f: &str) -> bool {
    matches!(Signature::of(f).form, Form::Store | Form::Change)
}

/// Returns whether an operation is known to change the stored data if it succeeds, so that no
/// replica or cache can answer it alone.
#[must_use]
pub fn is_write(f: &str, value: &Value) -> bool {
    is_update(f)
        || matches!(f, "acquire" | "send" | "grant")
        || is_transaction(value) && MicroOp::all_in(value).any(|step| step.f != "r")
}

/// A micro-operation of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MicroOp<'v> {
    /// `r`, `w` or `append`.
    pub f: &'static str,
    /// The key.
    pub key: &'v Value,
    /// The value read, written or appended.
    pub value: &'v Value,
}

impl<'v> MicroOp<'v> {
    /// Parses `[f key value]` or `[f key]`.
    #[must_use]
    #[inline]
    pub fn parse(step: &'v Value) -> Option<MicroOp<'v>> {
        let (f, key, value) = match step.as_sequence()? {
            [f, key] => (f, key, &Value::Nil),
            [f, key, value] => (f, key, value),
            _ => return None,
        };
        let f = match f.as_name()? {
            "r" | "read" => "r",
            "w" | "write" => "w",
            "append" => "append",
            _ => return None,
        };
        Some(MicroOp { f, key, value })
    }

    /// Returns the micro-operations of a transaction. The iterator is empty for any other value.
    pub fn all_in(transaction: &'v Value) -> impl Iterator<Item = MicroOp<'v>> {
        transaction.as_sequence().unwrap_or_default().iter().filter_map(MicroOp::parse)
    }

    /// Returns the micro-operation in Elle's notation.
    #[must_use]
    pub fn to_value(self) -> Value {
        Value::vector([Value::keyword(self.f), self.key.clone(), self.value.clone()])
    }
}

/// Returns whether `value` is a non-empty list of micro-operations.
pub(crate) fn is_transaction(value: &Value) -> bool {
    value.as_sequence().is_some_and(|steps| {
        !steps.is_empty() && steps.iter().all(|step| MicroOp::parse(step).is_some())
    })
}

/// Returns whether an operation with the function `f` and this value can be a transaction. Jepsen's
/// workloads call a transaction that only reads a `read`, and one that writes a `write` or an
/// `append`.
pub(crate) fn can_be_transaction(f: &str, value: &Value) -> bool {
    let only_reads = || MicroOp::all_in(value).all(|step| step.f == "r");
    if !is_transaction(value) {
        return false;
    }
    // This is the usual name, and the last that `standard` would try.
    if f == "txn" {
        return true;
    }
    match standard(f) {
        None | Some("txn") => true,
        Some("read") => only_reads(),
        Some("write" | "append") => !only_reads(),
        Some(_) => false,
    }
}

/// Returns the argument with which an operation that has this result was invoked.
pub(crate) fn argument_of(f: &str, result: &Value) -> Value {
    let invoked = |step: &Value| match step.as_sequence() {
        Some([f, key, _]) if f.as_name().is_some_and(is_read) => {
            Value::vector([f.clone(), key.clone(), Value::Nil])
        }
        _ => step.clone(),
    };
    match result.as_sequence() {
        Some(steps) if can_be_transaction(f, result) => {
            Value::Vector(steps.iter().map(invoked).collect())
        }
        _ if only_returns(f) => Value::Nil,
        _ => result.clone(),
    }
}
