//! [`Diagnostic`]: a message about a position in a text.

use crate::{Refusal, Remedy};

/// An error or a warning, before its offset is converted to a line and a column.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Diagnostic {
    /// Bytes from the start of the text.
    pub(crate) offset: usize,
    /// For an error: what was expected, what was found, and how to fix it.
    pub(crate) message: String,
    /// Boxed, because every result of a parser has room for it.
    pub(crate) remedy: Option<Box<Remedy>>,
}

impl Diagnostic {
    pub(crate) fn new(offset: usize, refusal: impl Into<Refusal>) -> Diagnostic {
        let Refusal { message, remedy } = refusal.into();
        Diagnostic { offset, message, remedy: remedy.map(Box::new) }
    }
}

/// Returns untrusted text in a form that is safe to show in a message: its first 40 characters,
/// with control characters escaped.
pub(crate) fn visible(text: impl std::fmt::Display) -> String {
    const MAX_CHARACTERS: usize = 40;
    let text = text.to_string();
    let mut shown = String::new();
    for c in text.chars().take(MAX_CHARACTERS) {
        if c.is_control() {
            shown.extend(c.escape_debug());
        } else {
            shown.push(c);
        }
    }
    if text.chars().nth(MAX_CHARACTERS).is_some() {
        shown.push('…');
    }
    shown
}

/// Returns the error for finding something other than `expected` at `offset` of `text`.
pub(crate) fn unexpected(text: &str, offset: usize, expected: &str) -> Diagnostic {
    let message = match text[offset..].chars().next() {
        Some(found) => format!("expected {expected}, found `{}`", visible(found)),
        None => format!("expected {expected}, found the end of the file"),
    };
    Diagnostic::new(offset, message)
}
