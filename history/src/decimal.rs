//! [`Decimal`]: the exact value of a number, for those that a 64-bit float would round.

use std::cmp::Ordering;
use std::fmt;

use crate::Value;

/// A number of the form ±0.`digits` × 10^`exponent`. Each number has one representation.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Decimal {
    is_negative: bool,
    /// Without leading and trailing zeros, and so empty for 0.
    digits: String,
    exponent: i64,
}

/// Returns the shortest decimal that rounds to the finite `number`. Of two that are equally near,
/// `{:?}` takes the upper one. This takes the even one, as serde_json, Python, Go and JavaScript
/// do.
pub(crate) fn shortest(number: f64) -> String {
    serde_json::Value::from(number).to_string().replace('+', "")
}

impl Decimal {
    /// Parses a number such as `-1.5e3`.
    fn parse(text: &str) -> Option<Decimal> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let magnitude = mantissa.strip_prefix(['+', '-']).unwrap_or(mantissa);
        let (whole, fraction) = magnitude.split_once('.').unwrap_or((magnitude, ""));
        let all = [whole, fraction].concat();
        if whole.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let significant = all.trim_start_matches('0');
        if significant.is_empty() {
            return Some(Decimal::default());
        }
        Some(Decimal {
            is_negative: mantissa.starts_with('-'),
            digits: significant.trim_end_matches('0').to_owned(),
            exponent: i64::from(exponent.parse::<i32>().ok()?) + significant.len() as i64
                - fraction.len() as i64,
        })
    }

    /// Returns the value of a finite number. A float with a fraction stands for its shortest
    /// spelling, because no other is read as one.
    pub(crate) fn of(number: &Value) -> Option<Decimal> {
        match number {
            Value::Int(number) => Decimal::parse(&number.to_string()),
            Value::BigInt(text) | Value::Decimal(text) => Decimal::parse(text),
            Value::Float(number) if number.fract() == 0.0 => {
                Decimal::parse(&format!("{number:.0}"))
            }
            Value::Float(number) => Decimal::parse(&shortest(*number)),
            _ => None,
        }
    }

    fn is_integer(&self) -> bool {
        self.exponent >= self.digits.len() as i64
    }
}

impl Value {
    /// Parses a number with a fraction or an exponent, without rounding it. The result is a
    /// [`Value::Float`] if that has the same digits. Returns `None` if `text` is not a number, or
    /// is beyond the greatest float.
    #[must_use]
    pub fn decimal(text: &str) -> Option<Value> {
        let exact = Decimal::parse(text)?;
        let float = text.parse::<f64>().ok().filter(|float| float.is_finite())?;
        if exact == Decimal::parse(&shortest(float))? {
            Some(Value::Float(float))
        } else if exact.is_integer() {
            Value::integer(&exact.to_string())
        } else {
            Some(Value::Decimal(exact.to_string().into()))
        }
    }

    /// Like [`Value::decimal`], for Java's `BigDecimal`, which is never a float: `100.00` gives an
    /// integer, as the models of counters and banks need one.
    pub(crate) fn big_decimal(text: &str) -> Option<Value> {
        if let Some(integer) = Value::integer(text) {
            return Some(integer);
        }
        // This comes first because it bounds the exponent, and so the number of digits.
        let number = Value::decimal(text)?;
        let exact = Decimal::parse(text)?;
        if exact.is_integer() { Value::integer(&exact.to_string()) } else { Some(number) }
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Decimal) -> Ordering {
        let by_magnitude = (!self.digits.is_empty(), self.exponent, &self.digits).cmp(&(
            !other.digits.is_empty(),
            other.exponent,
            &other.digits,
        ));
        let by_sign = other.is_negative.cmp(&self.is_negative);
        by_sign.then(if self.is_negative { by_magnitude.reverse() } else { by_magnitude })
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Decimal) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Formats the number so that both JSON and EDN can read it.
impl fmt::Display for Decimal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        let digits = &self.digits;
        match usize::try_from(self.exponent) {
            Ok(whole) if self.is_integer() => {
                write!(out, "{sign}{digits:0<width$}", width = whole.max(1))
            }
            Ok(0) => write!(out, "{sign}0.{digits}"),
            Ok(whole) => write!(out, "{sign}{}.{}", &digits[..whole], &digits[whole..]),
            Err(_) => write!(out, "{sign}0.{digits}e{}", self.exponent),
        }
    }
}
