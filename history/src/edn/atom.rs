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

/// What Clojure prints for the elements beyond `*print-length*`.
pub(super) const ELISION: &str = "...";

/// Characters that Clojure prints within a name, as in `:rabbit@n1`, but does not read there.
const UNREADABLE: [char; 4] = ['^', '`', '~', '@'];

const fn is_delimiter(byte: u8) -> bool {
    matches!(
        byte,
        0..=b' ' | b',' | b'"' | b';' | b'(' | b')' | b'[' | b']' | b'{' | b'}' | b'\\' | 0x7f
    )
}

/// Returns whether a byte is whitespace, which in EDN includes the comma.
pub(super) const fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\n' | b',' | b'\t' | b'\r' | 0x0b | 0x0c)
}

/// Parses a leading integer of at most 18 digits without a leading zero, and returns it with its
/// length in bytes. This is a fast path: if it returns `None`, the caller falls back to [`atom`].
#[inline]
pub(crate) fn plain_integer(text: &[u8]) -> Option<(i64, usize)> {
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
        _ if word.starts_with(UNREADABLE) => Err("expected a value"),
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
    let sign = &word[..word.len() - magnitude.len()];
    let number = if let Some((numerator, denominator)) = magnitude.split_once('/') {
        ratio(sign, numerator, denominator)
    } else if let Some((radix, digits)) = radix_and_digits(magnitude) {
        i128::from_str_radix(&format!("{sign}{digits}"), radix)
            .ok()
            .and_then(|number| Value::integer(&number.to_string()))
    } else if let Some(decimal) = word.strip_suffix('M') {
        Value::big_decimal(decimal)
    } else {
        Value::decimal(word)
    };
    number.ok_or("expected a number")
}

/// Splits an integer such as `0x1f` or `36rZ`.
fn radix_and_digits(magnitude: &str) -> Option<(u32, &str)> {
    let (radix, digits) = match magnitude.split_once(['x', 'X', 'r'])? {
        ("0", digits) if !magnitude.starts_with("0r") => (16, digits),
        (radix, digits) if magnitude[radix.len()..].starts_with('r') => {
            (radix.parse().ok().filter(|radix| (2..=36).contains(radix))?, digits)
        }
        _ => return None,
    };
    digits.bytes().all(|byte| byte.is_ascii_alphanumeric()).then_some((radix, digits))
}

/// Returns the number that a ratio equals. One that has no finite decimal expansion becomes a
/// symbol, which is enough to compare it: Clojure prints ratios in their lowest terms.
fn ratio(sign: &str, numerator: &str, denominator: &str) -> Option<Value> {
    let is_natural =
        |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_natural(numerator) || !is_natural(denominator) {
        return None;
    }
    match expansion(numerator, denominator) {
        Some(decimal) => Value::big_decimal(&format!("{sign}{decimal}")),
        None => Some(Value::Symbol(format!("{sign}{numerator}/{denominator}").into())),
    }
}

/// Divides two natural numbers of 64 bits. Returns `None` if the digits do not end.
fn expansion(numerator: &str, denominator: &str) -> Option<String> {
    let numerator = u128::from(numerator.parse::<u64>().ok()?);
    let denominator = u128::from(denominator.parse::<u64>().ok()?);
    let mut decimal = format!("{}.", numerator.checked_div(denominator)?);
    let mut remainder = numerator % denominator;
    // An expansion that ends has at most as many digits as the denominator has bits.
    for _ in 0..u64::BITS {
        decimal += &(10 * remainder / denominator).to_string();
        remainder = 10 * remainder % denominator;
        if remainder == 0 {
            return Some(decimal);
        }
    }
    None
}

/// Returns whether `name` round-trips as a keyword.
pub(super) fn is_keyword(name: &str) -> bool {
    !name.is_empty() && !name.starts_with(':') && is_plain(name)
}

/// Returns whether `name` round-trips as a symbol.
pub(super) fn is_symbol(name: &str) -> bool {
    name != ELISION && is_plain(name) && matches!(atom(name), Ok(Value::Symbol(_)))
}

/// Returns whether `name` round-trips as a tag. Names that start with `labrys/` do not, because
/// they are reserved for Labrys's own tags.
pub(super) fn is_tag(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && is_plain(name)
        && !name.starts_with(super::tag::PREFIX)
}

fn is_plain(name: &str) -> bool {
    name.bytes().all(is_word)
        && !name.contains(UNREADABLE)
        && !name.contains(|c: char| c.is_whitespace() || c.is_control())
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
