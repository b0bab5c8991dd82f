//! Parses timestamps from other programs: integers, fractions and dates.
//!
//! Only their order affects linearizability, so a unit that the file does not name can be
//! guessed, once per file.

use crate::Value;
use crate::event::MISSING;

/// A timestamp in the file's unit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Time {
    /// An integer.
    Whole(u64),
    /// A non-negative number: its integer part, and the rest. One `f64` would round a Unix time to
    /// 240 ns, and so order fewer operations.
    Fraction(u64, f64),
}

/// The description of a timestamp in error messages.
pub(crate) const EXPECTED: &str = "a time: an integer of nanoseconds, a fraction of seconds, or a \
    date such as \"2026-01-05T10:00:00.5Z\"";

impl Time {
    /// Parses a timestamp. Returns `Some(None)` for nil and negative numbers, which mean "unknown",
    /// and `None` if `value` is not a timestamp.
    pub(crate) fn of(value: &Value) -> Option<Option<Time>> {
        match value {
            Value::Nil => Some(None),
            Value::Int(number) => Some(u64::try_from(*number).ok().map(Time::Whole)),
            Value::BigInt(digits) => digits.parse().ok().map(|number| Some(Time::Whole(number))),
            Value::Float(number) if number.is_finite() => {
                Some((*number >= 0.0).then(|| of_float(*number)))
            }
            Value::Decimal(text) => match of_digits(text) {
                Some(time) => Some(Some(time)),
                None => Time::of(&Value::Float(text.parse().ok()?)),
            },
            // A cell of a table such as `-1.000` is text.
            Value::String(text)
                if text.parse::<f64>().is_ok_and(|number| number.is_finite() && number < 0.0) =>
            {
                Some(None)
            }
            Value::String(text) => of_text(text).map(Some),
            Value::Tagged(tagged) if &*tagged.0 == "inst" => Time::of(&tagged.1),
            Value::Map(_) => of_parts(value).map(Some),
            _ => None,
        }
    }

    /// Converts to nanoseconds, given the file's unit. The conversion is monotonic.
    pub(crate) fn in_ns(self, unit_ns: u64) -> u64 {
        let ns = match self {
            Time::Whole(number) => number.saturating_mul(unit_ns),
            Time::Fraction(whole, rest) => {
                let fraction_ns = (rest * unit_ns as f64).round() as u64;
                whole.saturating_mul(unit_ns).saturating_add(fraction_ns)
            }
        };
        ns.min(MISSING - 1)
    }

    pub(crate) fn number(self) -> f64 {
        match self {
            Time::Whole(number) => number as f64,
            Time::Fraction(whole, rest) => whole as f64 + rest,
        }
    }
}

/// Parses a map of seconds and nanoseconds, as serde writes Rust's `Duration` and `SystemTime`.
fn of_parts(value: &Value) -> Option<Time> {
    let part = |names: [&str; 2]| {
        let part = names.into_iter().find_map(|name| value.get(name))?;
        u64::try_from(part.as_int()?).ok()
    };
    let seconds = part(["secs", "secs_since_epoch"])?;
    let nanos = part(["nanos", "nanos_since_epoch"])?;
    Some(Time::Whole(seconds.saturating_mul(1_000_000_000).saturating_add(nanos)))
}

/// Parses a number without a minus sign, such as `17.5` or `1.75e1`, and keeps all its digits.
fn of_digits(text: &str) -> Option<Time> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, rest) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = [whole, rest].concat();
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let point = whole.len().cast_signed() + isize::from(exponent.parse::<i16>().ok()?);
    let Ok(point) = usize::try_from(point) else {
        return Some(Time::Fraction(0, text.parse().ok()?));
    };
    let digits = format!("{digits:0<point$}");
    let (whole, rest) = digits.split_at(point);
    Some(Time::Fraction(format!("0{whole}").parse().ok()?, format!("0.{rest}").parse().ok()?))
}

/// A float stands for its shortest decimal form, which the file had. Only that compares correctly
/// with times that have more digits.
fn of_float(number: f64) -> Time {
    of_digits(&number.to_string()).unwrap_or(Time::Fraction(number as u64, 0.0))
}

fn of_text(text: &str) -> Option<Time> {
    if let Ok(number) = text.parse() {
        return Some(Time::Whole(number));
    }
    if let Ok(number) = text.parse::<f64>() {
        return (number.is_finite() && number >= 0.0)
            .then(|| of_digits(text).unwrap_or_else(|| of_float(number)));
    }
    let date = text.parse::<jiff::Timestamp>().ok().or_else(|| {
        // Dates without a time zone are taken as UTC.
        jiff::tz::TimeZone::UTC.to_timestamp(text.parse().ok()?).ok()
    });
    let ns = match date {
        Some(date) => date.as_nanosecond(),
        // A duration such as `3.2ms`, or a time of day such as `10:00:00.5`.
        None => text.parse::<jiff::SignedDuration>().ok()?.as_nanos(),
    };
    u64::try_from(ns).ok().map(Time::Whole)
}

/// Returns whether a timestamp carries its unit: a date, seconds with nanoseconds, or a string such
/// as `3.2ms`.
pub(crate) fn has_unit(value: &Value) -> bool {
    matches!(value, Value::Tagged(_) | Value::Map(_))
        || value.as_text().is_some_and(|text| text.parse::<f64>().is_err())
}

/// Returns whether a date has a time zone; `None` for any other timestamp.
pub(crate) fn has_zone(value: &Value) -> Option<bool> {
    let (_, time) = value.as_text()?.split_once(':')?;
    Some(time.contains(['Z', 'z', '+', '-']))
}

/// Returns whether a timestamp is a time of day, such as `10:00:00.5`.
pub(crate) fn is_time_of_day(value: &Value) -> bool {
    let is_clock = |text: &str| text.contains(':') && text.parse::<jiff::SignedDuration>().is_ok();
    value.as_text().is_some_and(is_clock)
}

/// Returns whether numbers without a unit are all Unix times, but not in one unit.
pub(crate) fn mix_units(times: impl Iterator<Item = Time> + Clone) -> bool {
    // The unit in which a number is a Unix time between 2008 and 2049.
    let unit = |time: Time| {
        [1.0, 1e3, 1e6, 1e9]
            .into_iter()
            .position(|second| (1.2e9..2.5e9).contains(&(time.number() / second)))
    };
    let mut units = times.map(unit);
    let first = units.clone().next().flatten();
    units.clone().all(|unit| unit.is_some()) && units.any(|unit| unit != first)
}

/// Returns whether times of day are all in the evening or the night, and in both.
pub(crate) fn cross_midnight(times: impl Iterator<Item = Time> + Clone) -> bool {
    const HOUR_NS: f64 = 3.6e12;
    let has_hours = |hours: std::ops::Range<f64>| {
        times.clone().any(|time| hours.contains(&(time.number() / HOUR_NS)))
    };
    has_hours(0.0..6.0)
        && has_hours(18.0..24.0)
        && !has_hours(6.0..18.0)
        && !has_hours(24.0..f64::INFINITY)
}

/// The candidate units, in nanoseconds.
const UNITS_NS: [u64; 3] = [1_000_000_000, 1_000_000, 1_000];

/// Guesses a file's unit of time, in nanoseconds. Fractions are seconds unless that would overflow.
/// Integers are nanoseconds unless they are recent Unix times in another unit.
pub(crate) fn guess_unit_ns(times: impl Iterator<Item = Time>) -> u64 {
    let mut has_fraction = false;
    let mut least = f64::INFINITY;
    let mut greatest = 0.0_f64;
    for time in times {
        has_fraction |= matches!(time, Time::Fraction(..));
        (least, greatest) = (least.min(time.number()), greatest.max(time.number()));
    }
    let fits = |unit_ns: &u64| {
        let second = 1e9 / *unit_ns as f64;
        if has_fraction {
            greatest < 1e10 * second
        } else {
            // From 2008 to 2049, all within eleven days.
            least >= 1.2e9 * second && greatest < 2.5e9 * second && greatest - least < 1e6 * second
        }
    };
    UNITS_NS.into_iter().find(fits).unwrap_or(1)
}
