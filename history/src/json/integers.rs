//! Integers beyond 64 bits, which serde_json would round to floats.

use std::borrow::Cow;

/// An integer with fewer digits than this always fits in an `i64`.
const MIN_DIGITS: usize = 19;

/// Rewrites each integer literal that exceeds 64 bits as `{"$integer":"…"}`. Line numbers do not change. O(n).
pub(crate) fn with_exact_integers(json: &[u8]) -> Cow<'_, [u8]> {
    let (mut rewritten, mut copied, mut at) = (Vec::new(), 0, 0);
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
            if is_too_large(&json[start..at]) {
                rewritten
                    .extend([&json[copied..start], b"{\"$integer\":\"", &json[start..at], b"\"}"].concat());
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

fn is_too_large(number: &[u8]) -> bool {
    number.len() >= MIN_DIGITS
        && number[1..].iter().all(u8::is_ascii_digit)
        && std::str::from_utf8(number)
            .is_ok_and(|text| text.parse::<u64>().is_err() && text.parse::<i64>().is_err())
}
