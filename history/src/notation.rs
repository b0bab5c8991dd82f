//! [`Notation`]: whether messages show values as EDN or as JSON.

use std::cell::Cell;
use std::fmt::{self, Write};
use std::marker::PhantomData;

use crate::Value;
use crate::decimal::shortest;

/// The notation in which [`Value`] is displayed. Messages about a history show its values as its
/// file has them.
///
/// Almost every message of every model and checker contains a value, so the notation is a setting
/// of the thread, like a locale, rather than an argument of each message. It affects only
/// `Display`: files are written and values are compared without it.
///
/// ```
/// use labrys_history::{Notation, Value};
///
/// let value = Value::fields([("a", Value::vector([Value::Int(1), Value::Nil]))]);
/// assert_eq!(value.to_string(), r#"{"a" [1 nil]}"#);
/// let _notation = Notation::Json.enter();
/// assert_eq!(value.to_string(), r#"{"a": [1, null]}"#);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Notation {
    /// `nil`, `[1 2]`, `{:a 1}`.
    #[default]
    Edn,
    /// `null`, `[1, 2]`, `{"a": 1}`. Keywords are shown as strings, and sets as arrays.
    Json,
}

thread_local! {
    static CURRENT: Cell<Notation> = const { Cell::new(Notation::Edn) };
}

/// Restores the thread's previous notation when it is dropped.
#[derive(Debug)]
pub struct NotationGuard {
    previous: Notation,
    not_send: PhantomData<*const ()>,
}

impl Drop for NotationGuard {
    fn drop(&mut self) {
        CURRENT.set(self.previous);
    }
}

impl Notation {
    /// Returns the notation of this thread.
    #[must_use]
    pub fn current() -> Notation {
        CURRENT.get()
    }

    /// Makes this the notation of this thread, until the guard is dropped.
    #[must_use]
    pub fn enter(self) -> NotationGuard {
        NotationGuard { previous: CURRENT.replace(self), not_send: PhantomData }
    }

    /// Returns the text between two elements of a list.
    #[must_use]
    pub fn separator(self) -> &'static str {
        match self {
            Notation::Edn => " ",
            Notation::Json => ", ",
        }
    }
}

/// Formats the value on one line, in the current [`Notation`]: EDN by default.
impl fmt::Display for Value {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Notation::current() {
            Notation::Edn => crate::edn::write_value(out, self),
            Notation::Json => write_json(out, self),
        }
    }
}

fn write_json(out: &mut fmt::Formatter<'_>, value: &Value) -> fmt::Result {
    match value {
        Value::Nil => out.write_str("null"),
        Value::Bool(b) => write!(out, "{b}"),
        Value::Int(number) => write!(out, "{number}"),
        Value::BigInt(text) | Value::Decimal(text) => out.write_str(text),
        Value::Float(number) if number.is_finite() => out.write_str(&shortest(*number)),
        Value::Float(number) => write!(out, "{number:?}"),
        Value::String(text) | Value::Keyword(text) | Value::Symbol(text) => write_string(out, text),
        Value::Char(c) => write_string(out, c.encode_utf8(&mut [0; 4])),
        Value::List(elements) | Value::Vector(elements) | Value::Set(elements) => {
            out.write_char('[')?;
            for (position, element) in elements.iter().enumerate() {
                out.write_str(if position > 0 { ", " } else { "" })?;
                write_json(out, element)?;
            }
            out.write_char(']')
        }
        Value::Map(entries) => {
            out.write_char('{')?;
            for (position, (key, value)) in entries.iter().enumerate() {
                out.write_str(if position > 0 { ", " } else { "" })?;
                match key.as_text() {
                    Some(name) => write_string(out, name)?,
                    None => write_string(out, &key.to_string())?,
                }
                out.write_str(": ")?;
                write_json(out, value)?;
            }
            out.write_char('}')
        }
        Value::Tagged(tagged) => write_json(out, &tagged.1),
    }
}

fn write_string(out: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    out.write_char('"')?;
    for c in text.chars() {
        match c {
            '"' | '\\' => write!(out, "\\{c}")?,
            '\n' => out.write_str("\\n")?,
            '\t' => out.write_str("\\t")?,
            c if c.is_control() => write!(out, "\\u{:04x}", u32::from(c))?,
            c => out.write_char(c)?,
        }
    }
    out.write_char('"')
}
