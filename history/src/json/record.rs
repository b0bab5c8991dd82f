//! JSON objects as lists of fields, and elle-cli's conventions for keywords.
//!
//! JSON has no keywords, so elle-cli turns certain strings into keywords. This reader does the same:
//! - The field names of an object are keywords: `{"from":3}` is `{:from 3}`.
//! - The first element of each micro-operation is a keyword: `[["append","x",1]]` is `[[:append "x" 1]]`.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, Visitor};

use super::value::ValueSeed;
use super::{Name, read_all, with_exact_integers};
use crate::edn::is_keyword;
use crate::names::Names;
use crate::{Items, Text, Value};

/// Reads the fields of an object, in order. The `usize` is the number of nesting levels that the fields' values may have beyond
/// [`crate::MAX_DEPTH`].
pub(crate) struct FieldsSeed<'n>(pub(crate) &'n Names, pub(crate) usize);

impl<'de> DeserializeSeed<'de> for FieldsSeed<'_> {
    type Value = Vec<(Text, Value)>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for FieldsSeed<'_> {
    type Value = Vec<(Text, Value)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut fields = Vec::with_capacity(8);
        while let Some(Name(name)) = map.next_key()? {
            fields.push((self.0.intern(&name), map.next_value_seed(ValueSeed::TOP.around(self.1))?));
        }
        Ok(fields)
    }
}

/// Parses a JSON text.
pub(crate) fn parse_value(text: &str) -> Option<Value> {
    let text = with_exact_integers(text.as_bytes());
    read_all(std::str::from_utf8(&text).ok()?, ValueSeed::TOP).ok()
}

/// Turns the strings in `value` into keywords wherever elle-cli would.
pub(crate) fn for_elle(value: Value) -> Value {
    with_micro_operations(with_keywords(value))
}

/// Turns the field names of objects into keywords.
fn with_keywords(value: Value) -> Value {
    match value {
        Value::Vector(elements) if elements.iter().any(is_collection) => {
            Value::Vector(Items::of(elements.iter().cloned().map(with_keywords)))
        }
        Value::Map(entries) => {
            let entry = |(name, value): &(Value, Value)| (with_keyword(name), with_keywords(value.clone()));
            Value::Map(Items::of(entries.iter().map(entry)))
        }
        other => other,
    }
}

fn is_collection(value: &Value) -> bool {
    matches!(value, Value::Vector(_) | Value::Map(_))
}

fn with_keyword(name: &Value) -> Value {
    match name {
        Value::String(name) if is_keyword(name) => Value::Keyword(name.clone()),
        other => other.clone(),
    }
}

/// Turns the first element of each micro-operation into a keyword.
fn with_micro_operations(value: Value) -> Value {
    let Value::Vector(elements) = &value else { return value };
    if !matches!(elements.first().and_then(first_element), Some(Value::String(_))) {
        return value;
    }
    let micro_operation = |element: &Value| match element {
        Value::Vector(parts) => {
            let part = |(position, part): (usize, &Value)| {
                if position == 0 { with_keyword(part) } else { part.clone() }
            };
            Value::Vector(Items::of(parts.iter().enumerate().map(part)))
        }
        other => other.clone(),
    };
    Value::Vector(Items::of(elements.iter().map(micro_operation)))
}

fn first_element(value: &Value) -> Option<&Value> {
    if let Value::Vector(elements) = value { elements.first() } else { None }
}
