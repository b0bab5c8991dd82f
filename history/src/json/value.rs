//! serde for [`Value`].

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::ser::{Serialize, Serializer};
use smallvec::SmallVec;

use super::{Name, too_deep};
use crate::names::{self, Names, OpenVector};
use crate::{Items, MAX_DEPTH, Text, Value};

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Value::Nil => serializer.serialize_unit(),
            Value::Bool(b) => serializer.serialize_bool(*b),
            Value::Int(number) => serializer.serialize_i64(*number),
            Value::BigInt(digits) => serializer.collect_map([("$integer", digits)]),
            Value::Decimal(text) => serializer.collect_map([("$decimal", text)]),
            Value::Float(number) if number.is_finite() => serializer.serialize_f64(*number),
            Value::Float(number) if number.is_nan() => serializer.collect_map([("$float", "NaN")]),
            Value::Float(number) if *number > 0.0 => {
                serializer.collect_map([("$float", "Infinity")])
            }
            Value::Float(_) => serializer.collect_map([("$float", "-Infinity")]),
            Value::String(text) => serializer.serialize_str(text),
            Value::Keyword(name) => serializer.collect_map([("$keyword", name)]),
            Value::Symbol(name) => serializer.collect_map([("$symbol", name)]),
            Value::Char(c) => serializer.collect_map([("$char", c)]),
            Value::List(elements) => serializer.collect_map([("$list", &elements[..])]),
            Value::Vector(elements) => serializer.collect_seq(elements),
            Value::Map(entries) if is_object(entries) => serializer.collect_map(
                entries.iter().map(|(key, value)| (key.as_text().unwrap_or_default(), value)),
            ),
            Value::Map(entries) => serializer.collect_map([("$map", &entries[..])]),
            Value::Set(elements) => serializer.collect_map([("$set", &elements[..])]),
            Value::Tagged(tagged) => serializer.collect_map([("$tagged", &**tagged)]),
        }
    }
}

/// Returns whether the map round-trips as a plain JSON object.
fn is_object(entries: &[(Value, Value)]) -> bool {
    entries.iter().all(|(key, _)| matches!(key, Value::String(name) if !name.starts_with('$')))
}

impl<'de> de::Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        ValueSeed::TOP.deserialize(deserializer)
    }
}

/// Deserializes a value that is nested at most `depth` deep.
#[derive(Clone, Copy)]
pub(crate) struct ValueSeed<'n> {
    depth: usize,
    /// The interner for vectors.
    names: Option<&'n Names>,
    /// Whether it is for strings too, because they are expected to repeat.
    is_name: bool,
}

impl<'n> ValueSeed<'n> {
    pub(crate) const TOP: ValueSeed<'static> =
        ValueSeed { depth: MAX_DEPTH, names: None, is_name: false };

    /// Returns a seed that interns strings, for values that repeat, such as keys.
    pub(crate) fn shared(names: &'n Names) -> ValueSeed<'n> {
        ValueSeed { is_name: true, ..ValueSeed::data(names) }
    }

    /// Returns a seed for arguments and results, which interns only vectors.
    pub(crate) fn data(names: &'n Names) -> ValueSeed<'n> {
        ValueSeed { names: Some(names), ..ValueSeed::TOP }
    }

    /// Allows `objects` more levels of nesting, for wrappers around values.
    pub(crate) fn around(self, objects: usize) -> ValueSeed<'n> {
        ValueSeed { depth: self.depth + objects, ..self }
    }

    /// Returns the seed for a value that is one level deeper.
    fn inside<E: de::Error>(self) -> Result<ValueSeed<'n>, E> {
        match self.depth.checked_sub(1) {
            Some(depth) => Ok(ValueSeed { depth, ..self }),
            None => Err(E::custom(too_deep())),
        }
    }

    fn text(self, text: &str) -> Text {
        match self.names {
            Some(names) if self.is_name => names.intern(text),
            Some(_) | None => names::constant(text).unwrap_or_else(|| text.into()),
        }
    }

    /// Deserializes the rest of an object whose first field, `form`, names a type, as in
    /// `{"$set":[…]}`. Returns `None` if `form` is an ordinary field name.
    fn form<'de, A: MapAccess<'de>>(
        self,
        form: &str,
        map: &mut A,
    ) -> Result<Option<Value>, A::Error> {
        let wrong =
            |expected: &str| -> A::Error { de::Error::custom(format!("expected {expected}")) };
        let value = match form {
            "$keyword" => Value::keyword(&*map.next_value::<Name<'de>>()?.0),
            "$symbol" => Value::Symbol(map.next_value()?),
            "$char" => Value::Char(map.next_value()?),
            "$integer" => Value::integer(&map.next_value::<Text>()?)
                .ok_or_else(|| wrong("the decimal digits of an integer"))?,
            "$decimal" => Value::decimal(&map.next_value::<Text>()?)
                .ok_or_else(|| wrong("a decimal number"))?,
            "$float" => Value::Float(match &*map.next_value::<Text>()? {
                "NaN" => f64::NAN,
                "Infinity" => f64::INFINITY,
                "-Infinity" => f64::NEG_INFINITY,
                _ => return Err(wrong("\"NaN\", \"Infinity\" or \"-Infinity\"")),
            }),
            "$list" => Value::List(map.next_value_seed(Elements(self.inside()?))?),
            "$set" => Value::Set(map.next_value_seed(Elements(self.inside()?))?),
            "$map" => {
                let entries = map.next_value_seed(Elements(Elements(self.inside()?)))?;
                let entry = |pair: &Items<Value>| match &pair[..] {
                    [key, value] => Some((key.clone(), value.clone())),
                    _ => None,
                };
                let entries: Option<Vec<(Value, Value)>> = entries.iter().map(entry).collect();
                Value::map(entries.ok_or_else(|| wrong("[key, value]"))?)
            }
            "$tagged" => match &map.next_value_seed(Elements(self.inside()?))?[..] {
                [Value::String(tag), value] => Value::tagged(tag, value.clone()),
                _ => return Err(wrong("[tag, value]")),
            },
            _ => return Ok(None),
        };
        match map.next_key::<IgnoredAny>()? {
            None => Ok(Some(value)),
            Some(_) => Err(wrong(&format!("`{form}` to be the only field"))),
        }
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Nil)
    }

    fn visit_bool<E>(self, b: bool) -> Result<Value, E> {
        Ok(Value::Bool(b))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Int(number))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        Ok(i64::try_from(number)
            .map_or_else(|_| Value::BigInt(number.to_string().into()), Value::Int))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        super::HAS_SEEN_FLOAT.set(true);
        Ok(Value::Float(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::String(self.text(text)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Value, A::Error> {
        let inside = self.inside()?;
        let mut elements = OpenVector::new();
        while let Some(element) = sequence.next_element_seed(inside)? {
            elements.push(element);
        }
        Ok(Value::Vector(match self.names {
            Some(names) => names.vector(&mut elements),
            None => Items::of(elements.drain(..)),
        }))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut entries: SmallVec<(Value, Value), 4> = SmallVec::new();
        while let Some(Name(name)) = map.next_key()? {
            // Only the first field can name a type.
            if entries.is_empty()
                && name.starts_with('$')
                && let Some(value) = self.form(&name, &mut map)?
            {
                return Ok(value);
            }
            let inside = self.inside()?;
            entries.push((Value::String(self.text(&name)), map.next_value_seed(inside)?));
        }
        Ok(Value::Map(Items::of(entries)))
    }
}

/// Deserializes an array, with one seed for all elements.
#[derive(Clone, Copy)]
struct Elements<S>(S);

impl<'de, S: DeserializeSeed<'de> + Copy> DeserializeSeed<'de> for Elements<S> {
    type Value = Items<S::Value>;

    fn deserialize<D: Deserializer<'de>>(
        self,
        deserializer: D,
    ) -> Result<Items<S::Value>, D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de, S: DeserializeSeed<'de> + Copy> Visitor<'de> for Elements<S> {
    type Value = Items<S::Value>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array of elements")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Items<S::Value>, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = sequence.next_element_seed(self.0)? {
            elements.push(element);
        }
        Ok(Items::of(elements))
    }
}
