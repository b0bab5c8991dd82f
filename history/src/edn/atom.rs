//! EDN tokens: numbers, symbols, keywords and tags.

use crate::Value;

/// Returns whether a byte can occur in a keyword, symbol or number. All non-ASCII bytes can.
#[inline]
pub(super) fn is_word(byte: u8) -> bool {
    const TABLE: [bool; 256] = {
        let mut table = [true; 256];
        let mut byte = 0;
        while byte < 128 {
            table[byte as usize] = !is_delimiter(byte);
            byte += 1;
        }
        table
    };
    TABLE[usize::from(byte)]
}

const fn is_delimiter(byte: u8) -> bool {
    matches!(
        byte,
        0..=b' '
            | b','
            | b'"'
            | b';'
            | b'('
            | b')'
            | b'['
            | b']'
            | b'{'
            | b'}'
            | b'\\'
            | b'^'
            | b'`'
            | b'~'
            | b'@'
            | 0x7f
    )
}

/// Returns whether a byte is whitespace, which in EDN includes the comma.
pub(super) const fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\n' | b',' | b'\t' | b'\r' | 0x0b | 0x0c)
}

/// Parses a leading integer of at most 18 digits without a leading zero, and returns it with its
/// length in bytes. This is a fast path: if it returns `None`, the caller falls back to [`atom`].
#[inline]
pub(super) fn plain_integer(text: &[u8]) -> Option<(i64, usize)> {
    let mut number = 0;
    let mut length = 0;
    for digit in text.iter().take(18).take_while(|byte| byte.is_ascii_digit()) {
        number = 10 * number + i64::from(digit - b'0');
        length += 1;
    }
    let is_entire_token = text.get(length).is_none_or(|next| !is_word(*next));
    let has_leading_zero = length > 1 && text[0] == b'0';
    (is_entire_token && length > 0 && !has_leading_zero).then_some((number, length))
}

/// Parses a token that is neither a keyword nor a tag. The error says what was expected.
pub(super) fn atom(word: &str) -> Result<Value, &'static str> {
    match word {
        "nil" => return Ok(Value::Nil),
        "true" => return Ok(Value::Bool(true)),
        "false" => return Ok(Value::Bool(false)),
        _ => {}
    }
    match word.as_bytes() {
        [b'0'..=b'9', ..] | [b'+' | b'-', b'0'..=b'9', ..] => number(word),
        [] | [b':' | b'#' | b'\'', ..] => Err("expected a value"),
        _ => Ok(Value::Symbol(word.into())),
    }
}

fn number(word: &str) -> Result<Value, &'static str> {
    let magnitude = word.strip_prefix(['+', '-']).unwrap_or(word);
    let digits = magnitude.strip_suffix('N').unwrap_or(magnitude);
    if digits.bytes().all(|byte| byte.is_ascii_digit()) {
        if digits.len() > 1 && digits.starts_with('0') {
            return Err("expected a decimal number without leading zeros");
        }
        return Value::integer(&word[..word.len() - (magnitude.len() - digits.len())])
            .ok_or("expected an integer");
    }
    if is_clojure_number(magnitude) {
        return Ok(Value::Symbol(word.into()));
    }
    Value::decimal(word).ok_or("expected a number")
}

/// Recognizes Clojure's ratios (`1/2`), decimals (`1.5M`) and radix integers (`0x1f`, `36rZ`),
/// which [`Value`] cannot represent. `magnitude` must start with a digit.
fn is_clojure_number(magnitude: &str) -> bool {
    let all_digits =
        |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let all_alphanumeric =
        |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if let Some((numerator, denominator)) = magnitude.split_once('/') {
        return all_digits(numerator) && all_digits(denominator);
    }
    if let Some(decimal) = magnitude.strip_suffix('M') {
        return decimal
            .bytes()
            .all(|byte| byte.is_ascii_digit() || matches!(byte, b'.' | b'e' | b'E' | b'+' | b'-'));
    }
    match magnitude.split_once(['x', 'X', 'r']) {
        Some((radix, digits)) => all_digits(radix) && all_alphanumeric(digits),
        None => false,
    }
}

/// Returns whether `name` round-trips as a keyword.
pub(super) fn is_keyword(name: &str) -> bool {
    !name.is_empty() && !name.starts_with(':') && is_plain(name)
}

/// Returns whether `name` round-trips as a symbol.
pub(super) fn is_symbol(name: &str) -> bool {
    is_plain(name) && matches!(atom(name), Ok(Value::Symbol(_)))
}

/// Returns whether `name` round-trips as a tag. Names that start with `labrys/` do not, because
/// they are reserved for Labrys's own tags.
pub(super) fn is_tag(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && is_plain(name)
        && !name.starts_with(super::tag::PREFIX)
}

fn is_plain(name: &str) -> bool {
    name.bytes().all(is_word) && !name.contains(|c: char| c.is_whitespace() || c.is_control())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_integer_fast_path_agrees_with_the_general_parser() {
        for word in ["0", "7", "10", "999999999999999999"] {
            for end in ["", " 1", "]", ","] {
                let (number, length) =
                    plain_integer(format!("{word}{end}").as_bytes()).expect(word);
                assert_eq!((Ok(Value::Int(number)), length), (atom(word), word.len()));
            }
        }
        for word in ["", "]", "x1", "007", "-1", "1.5", "1N", "1/2", "1e3", "9999999999999999999"] {
            assert_eq!(plain_integer(word.as_bytes()), None, "{word}");
        }
    }
}
