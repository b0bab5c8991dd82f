//! Rewrites the errors of serde_json as "expected …, found …".

use crate::diagnostic::{Diagnostic, visible};

/// Converts an error in `text`, which begins at the offset `start` of its file. `whole` names the
/// text in messages: "line" or "file".
pub(super) fn diagnostic(
    error: &serde_json::Error,
    text: &str,
    start: usize,
    whole: &str,
) -> Diagnostic {
    let offset = offset(error, text);
    let message = error.to_string();
    // Drop serde_json's position, which is relative to `text`.
    let message = message.rfind(" at line ").map_or(message.as_str(), |end| &message[..end]);
    Diagnostic::new(start + offset, reworded(message, &text[offset..], whole))
}

/// Returns the byte offset of an error. serde_json counts lines and byte columns from 1; column 0
/// is before the start of a line.
fn offset(error: &serde_json::Error, text: &str) -> usize {
    if error.is_eof() {
        return text.len();
    }
    let lines_before = text.split_inclusive('\n').take(error.line().saturating_sub(1));
    let line_start: usize = lines_before.map(str::len).sum();
    let offset = (line_start + error.column().saturating_sub(1)).min(text.len());
    // Round down to a character boundary.
    (0..=offset).rev().find(|offset| text.is_char_boundary(*offset)).unwrap_or(0)
}

/// Rewrites a `message` of serde_json. `rest` is the text from the error on.
fn reworded(message: &str, rest: &str, whole: &str) -> String {
    if let Some(unfinished) = message.strip_prefix("EOF while parsing ") {
        return format!("expected the rest of {unfinished}, found the end of the {whole}");
    }
    if let Some(name) = message.strip_prefix("missing field ") {
        return format!("expected the field {name}, found none");
    }
    if let Some(name) = message.strip_prefix("duplicate field ") {
        return format!("expected the field {name} once, found it again");
    }
    let wrong = ["invalid type: ", "invalid value: ", "unknown variant "];
    let found_and_expected = wrong.into_iter().find_map(|wrong| message.strip_prefix(wrong));
    if let Some((found, expected)) =
        found_and_expected.and_then(|rest| rest.rsplit_once(", expected "))
    {
        let expected = if expected == "u64" { "an integer from 0" } else { expected };
        return format!("expected {expected}, found {found}");
    }
    if message == "expected value" {
        let length = rest.find([',', '}', ']', '\n']).filter(|length| *length > 0);
        return format!(
            "expected a value, found `{}`",
            visible(&rest[..length.unwrap_or(rest.len())])
        );
    }
    syntax(message).map_or_else(|| message.to_owned(), |expected| format!("expected {expected}"))
}

/// Returns what was expected, for a syntax error whose serde_json message does not say.
fn syntax(message: &str) -> Option<&'static str> {
    Some(match message {
        "expected ident" => "null, true or false",
        "invalid escape" => "an escape: \\n \\t \\r \\b \\f \\/ \\\" \\\\ or \\u and four digits",
        "invalid number" => "a number",
        "number out of range" => "a number that a 64-bit float can hold",
        "invalid unicode code point"
        | "lone leading surrogate in hex escape"
        | "unexpected end of hex escape" => "a \\u escape that is a character, not half of one",
        "control character (\\u0000-\\u001F) found while parsing a string" => {
            "control characters in strings to be escaped"
        }
        "key must be a string" => "the name of a field: a string",
        "trailing comma" => "another element after the comma",
        "trailing characters" => "nothing after the object",
        _ => return None,
    })
}
