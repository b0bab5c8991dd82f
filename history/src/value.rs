//! [`Value`]: keys, arguments, results and errors. It covers both JSON and EDN.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use smallvec::SmallVec;

use crate::decimal::Decimal;
use crate::names::constant;
use crate::{Items, Text};

/// The maximum nesting depth of a value in a file, which protects the stack. A scalar has depth 0;
/// a collection or tagged literal is one deeper than its deepest element.
pub const MAX_DEPTH: usize = 128;

/// An EDN or JSON value. Jepsen's histories round-trip through it without loss.
///
/// Values are totally ordered, and compare by their meaning and not by how they are written.
/// Numbers compare numerically and exactly, so `1` equals `1.0`; NaN equals itself and is greater
/// than all other numbers. A list equals the vector of its elements. The order of a map's entries
/// or a set's elements does not matter. Apart from that, values of different variants compare in
/// the order in which the variants are declared.
///
/// A value takes two words. Its contents are immutable and reference-counted, so cloning is O(1).
#[derive(Clone, Debug, Default)]
pub enum Value {
    /// EDN `nil` or JSON `null`: an absent value, or the argument of a read.
    #[default]
    Nil,
    /// `true` or `false`.
    Bool(bool),
    /// A 64-bit integer.
    Int(i64),
    /// A larger integer, as decimal digits without leading zeros (EDN `123…N`).
    BigInt(Text),
    /// A floating-point number, including NaN and the infinities (EDN `##NaN`, `##Inf`).
    Float(f64),
    /// A fraction with more digits than a float keeps, as [`Value::decimal`] spells it. It equals
    /// no integer and no float.
    Decimal(Text),
    /// A string.
    String(Text),
    /// An EDN keyword, without its colon: `:timed-out` is `Keyword("timed-out")`.
    Keyword(Text),
    /// An EDN symbol.
    Symbol(Text),
    /// An EDN character.
    Char(char),
    /// An EDN list, `(1 2)`.
    List(Items<Value>),
    /// An EDN vector or JSON array, `[1 2]`.
    Vector(Items<Value>),
    /// A map, in the order written.
    Map(Items<(Value, Value)>),
    /// An EDN set, in the order written.
    Set(Items<Value>),
    /// An EDN tagged literal such as `#inst "2026-11-21"`: the tag without its `#`, and the value.
    Tagged(Arc<(Text, Value)>),
}

impl Value {
    /// Creates a string.
    pub fn string(text: impl Into<Text>) -> Value {
        Value::String(text.into())
    }

    /// Creates a keyword from its name without the colon. Common names are interned.
    pub fn keyword(name: impl AsRef<str> + Into<Text>) -> Value {
        Value::Keyword(constant(name.as_ref()).unwrap_or_else(|| name.into()))
    }

    /// Creates a vector.
    pub fn vector(elements: impl Into<Items<Value>>) -> Value {
        Value::Vector(elements.into())
    }

    /// Creates a map, and keeps the order of the entries.
    pub fn map(entries: impl Into<Items<(Value, Value)>>) -> Value {
        Value::Map(entries.into())
    }

    /// Creates a map from named fields.
    pub fn fields<'a>(fields: impl IntoIterator<Item = (&'a str, Value)>) -> Value {
        Value::Map(fields.into_iter().map(|(name, value)| (Value::from(name), value)).collect())
    }

    /// Creates a tagged literal. `tag` excludes the `#`.
    pub fn tagged(tag: impl Into<Text>, value: Value) -> Value {
        Value::Tagged(Arc::new((tag.into(), value)))
    }

    /// Parses a decimal integer of any size, with an optional sign. The result is a [`Value::Int`]
    /// if it fits in 64 bits.
    #[must_use]
    pub fn integer(digits: &str) -> Option<Value> {
        let sign = if digits.starts_with('-') { "-" } else { "" };
        let magnitude = digits.strip_prefix(['+', '-']).unwrap_or(digits);
        if magnitude.is_empty() || !magnitude.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        if let Ok(number) = digits.parse() {
            return Some(Value::Int(number));
        }
        Some(Value::BigInt(format!("{sign}{}", magnitude.trim_start_matches('0')).into()))
    }

    /// Returns whether this is [`Value::Nil`].
    #[must_use]
    #[inline]
    pub fn is_nil(&self) -> bool {
        matches!(self, Value::Nil)
    }

    /// Returns the integer that this number equals, if it fits in 64 bits.
    #[must_use]
    #[inline]
    pub fn as_int(&self) -> Option<i64> {
        match *self {
            Value::Int(number) => Some(number),
            Value::Float(number)
                if number.fract() == 0.0 && (-TWO_TO_63..TWO_TO_63).contains(&number) =>
            {
                Some(number as i64)
            }
            _ => None,
        }
    }

    /// Returns the text of a string, keyword or symbol.
    #[must_use]
    #[inline]
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Value::String(text) | Value::Keyword(text) | Value::Symbol(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the text of a value that names something, such as a micro-operation or a field.
    /// `:w`, `"w"` and `":w"` are the same name: JSON has no keywords, and programs that convert
    /// EDN to JSON either keep the colon or drop it.
    #[must_use]
    #[inline]
    pub fn as_name(&self) -> Option<&str> {
        self.as_text().map(without_colon)
    }

    /// Formats the value, without quotes if it is a string.
    #[must_use]
    pub fn unquoted(&self) -> String {
        self.as_text().map_or_else(|| self.to_string(), str::to_owned)
    }

    /// Returns the elements of a vector or list.
    #[must_use]
    #[inline]
    pub fn as_sequence(&self) -> Option<&[Value]> {
        match self {
            Value::Vector(elements) | Value::List(elements) => Some(elements),
            _ => None,
        }
    }

    /// Looks up the string or keyword `name` in a map.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Value> {
        let Value::Map(entries) = self else { return None };
        entries.iter().find(|(key, _)| key.as_name() == Some(name)).map(|(_, value)| value)
    }

    /// Returns the nesting depth; see [`MAX_DEPTH`].
    pub(crate) fn depth(&self) -> usize {
        match self {
            Value::List(elements) | Value::Vector(elements) | Value::Set(elements) => {
                1 + elements.iter().map(Value::depth).max().unwrap_or(0)
            }
            Value::Map(entries) => {
                1 + entries
                    .iter()
                    .map(|(key, value)| key.depth().max(value.depth()))
                    .max()
                    .unwrap_or(0)
            }
            Value::Tagged(tagged) => 1 + tagged.1.depth(),
            _ => 0,
        }
    }

    /// Returns the rank by which values of different variants are ordered. All numbers share one
    /// rank, and lists share theirs with vectors.
    #[inline]
    fn rank(&self) -> u8 {
        match self {
            Value::Nil => 0,
            Value::Bool(_) => 1,
            Value::Int(_) | Value::BigInt(_) | Value::Float(_) | Value::Decimal(_) => 2,
            Value::String(_) => 5,
            Value::Keyword(_) => 6,
            Value::Symbol(_) => 7,
            Value::Char(_) => 8,
            Value::List(_) | Value::Vector(_) => 9,
            Value::Map(_) => 11,
            Value::Set(_) => 12,
            Value::Tagged(_) => 13,
        }
    }
}

/// Removes the colon from a name that is written like a keyword.
#[inline]
pub(crate) fn without_colon(name: &str) -> &str {
    name.strip_prefix(':').unwrap_or(name)
}

const TWO_TO_63: f64 = 9_223_372_036_854_775_808.0;

/// Compares two numbers exactly.
fn compare_numbers(a: &Value, b: &Value) -> Ordering {
    let float = |number: &Value| if let Value::Float(float) = number { *float } else { 0.0 };
    let x = float(a);
    let y = float(b);
    if matches!((a, b), (Value::Float(_), Value::Float(_))) || !x.is_finite() || !y.is_finite() {
        return x.partial_cmp(&y).unwrap_or_else(|| x.is_nan().cmp(&y.is_nan()));
    }
    Decimal::of(a).cmp(&Decimal::of(b))
}

fn sorted<T: Ord>(elements: &[T]) -> SmallVec<&T, 8> {
    let mut sorted: SmallVec<&T, 8> = elements.iter().collect();
    sorted.sort_unstable();
    sorted
}

// Most values are integers. These three traits handle those where they are called, and leave the
// rest to functions that are recursive, and so cannot be inlined.
impl Ord for Value {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Value::Int(a), Value::Int(b)) => a.cmp(b),
            _ => self.compare(other),
        }
    }
}

impl PartialEq for Value {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Value::Int(a), Value::Int(b)) => a == b,
            _ => self.equals(other),
        }
    }
}

impl Hash for Value {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.rank().hash(state);
        match self {
            Value::Int(number) => number.hash(state),
            _ => self.hash_content(state),
        }
    }
}

impl PartialOrd for Value {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Eq for Value {}

impl Value {
    fn compare(&self, other: &Value) -> Ordering {
        match (self, other) {
            (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
            (Value::String(a), Value::String(b))
            | (Value::Keyword(a), Value::Keyword(b))
            | (Value::Symbol(a), Value::Symbol(b)) => a.cmp(b),
            (Value::Char(a), Value::Char(b)) => a.cmp(b),
            (Value::List(a) | Value::Vector(a), Value::List(b) | Value::Vector(b)) => a[..].cmp(b),
            (Value::Set(a), Value::Set(b)) => sorted(a).cmp(&sorted(b)),
            (Value::Map(a), Value::Map(b)) => sorted(a).cmp(&sorted(b)),
            (Value::Tagged(a), Value::Tagged(b)) => a.cmp(b),
            (
                Value::Int(_) | Value::BigInt(_) | Value::Float(_) | Value::Decimal(_),
                Value::Int(_) | Value::BigInt(_) | Value::Float(_) | Value::Decimal(_),
            ) => compare_numbers(self, other),
            _ => self.rank().cmp(&other.rank()),
        }
    }

    fn equals(&self, other: &Value) -> bool {
        match (self, other) {
            (Value::String(a), Value::String(b)) => a == b,
            (Value::Vector(a), Value::Vector(b)) => std::ptr::eq(&**a, &**b) || a[..] == b[..],
            (Value::Nil, other) | (other, Value::Nil) => other.is_nil(),
            _ => self.compare(other) == Ordering::Equal,
        }
    }

    #[inline(never)]
    fn hash_content<H: Hasher>(&self, state: &mut H) {
        match self {
            Value::Nil => {}
            Value::Bool(b) => b.hash(state),
            Value::Int(number) => number.hash(state),
            Value::Float(number) => match self.as_int() {
                Some(integer) => integer.hash(state),
                None if number.is_nan() => {}
                None => number.to_bits().hash(state),
            },
            // Hash it as a float, because a float that equals this integer must have the same hash.
            Value::BigInt(digits) => {
                digits.parse::<f64>().unwrap_or_default().to_bits().hash(state)
            }
            Value::Decimal(text)
            | Value::String(text)
            | Value::Keyword(text)
            | Value::Symbol(text) => text.hash(state),
            Value::Char(c) => c.hash(state),
            Value::List(elements) | Value::Vector(elements) => elements[..].hash(state),
            Value::Set(elements) => sorted(elements).hash(state),
            Value::Map(entries) => sorted(entries).hash(state),
            Value::Tagged(tagged) => tagged.hash(state),
        }
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Value::Int(number)
    }
}

impl From<bool> for Value {
    fn from(b: bool) -> Self {
        Value::Bool(b)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Value::String(text.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Value::String(text.into())
    }
}

impl From<Vec<Value>> for Value {
    fn from(elements: Vec<Value>) -> Self {
        Value::vector(elements)
    }
}
