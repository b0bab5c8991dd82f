//! Numbers that serde_json would round to floats: integers beyond 64 bits, and decimals with too
//! many digits.

use std::borrow::Cow;

use crate::Value;

/// A number of at most this many characters, without an exponent, always fits in an `i64` or a
/// float.
const EXACT_LENGTH: usize = 15;

/// Rewrites each number that serde_json would round as `{"$integer":"…"}` or `{"$decimal":"…"}`,
/// from which [`Value`] is deserialized exactly. Line numbers do not change. O(n).
#[must_use]
pub fn with_exact_numbers(json: &[u8]) -> Cow<'_, [u8]> {
    let mut rewritten = Vec::new();
    let mut copied = 0;
    let mut at = 0;
    while let Some(&byte) = json.get(at) {
        let start = at;
        at += 1;
        if byte == b'"' {
            at = end_of_string(json, at);
        } else if byte == b'-' || byte.is_ascii_digit() {
            at += json[at..]
                .iter()
                .take_while(|byte| matches!(byte, b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-'))
                .count();
            if let Some(form) = exact_form(&json[start..at]) {
                let object =
                    [b"{\"$", form.as_bytes(), b"\":\"", &json[start..at], b"\"}"].concat();
                rewritten.extend(json[copied..start].iter().chain(&object));
                copied = at;
            }
        }
    }
    if copied == 0 {
        return json.into();
    }
    rewritten.extend(&json[copied..]);
    rewritten.into()
}

fn end_of_string(json: &[u8], mut at: usize) -> usize {
    while let Some(length) = json.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        at += length + 1;
        if json[at - 1] == b'"' {
            return at;
        }
        at += 1;
    }
    json.len()
}

/// Returns the name, without its `$`, of the field that keeps `number` exact; `None` if it needs
/// none, or is malformed.
fn exact_form(number: &[u8]) -> Option<&'static str> {
    if number.len() <= EXACT_LENGTH && !number.iter().any(|byte| matches!(byte, b'e' | b'E')) {
        return None;
    }
    let text = std::str::from_utf8(number).ok()?;
    if number[1..].iter().all(u8::is_ascii_digit) {
        (text.parse::<u64>().is_err() && text.parse::<i64>().is_err()).then_some("integer")
    } else {
        (!matches!(Value::decimal(text)?, Value::Float(_))).then_some("decimal")
    }
}
