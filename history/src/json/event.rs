//! serde for [`Event`].

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, Visitor};
use serde::ser::{Serialize, SerializeMap, Serializer};

use super::value::ValueSeed;
use super::{LOST, Name};
use crate::event::{MISSING, process};
use crate::foreign::Recorded;
use crate::marks::{PART_FIELD, VERSION, VERSION_FIELD, is_mark};
use crate::names::Names;
use crate::{Details, Event, EventRef, Text, Value};

/// The field that holds extra fields whose names are reserved.
const EXTRA: &str = "$extra";

/// The standard fields.
pub(crate) const FIELDS: [&str; 8] =
    ["index", "time_ns", "process", "kind", "f", "key", "value", "error"];

impl Serialize for Event {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        EventRef::from(self).serialize(serializer)
    }
}

impl Serialize for EventRef<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("index", &self.index)?;
        map.serialize_entry("time_ns", &self.time_ns)?;
        map.serialize_entry("process", self.process)?;
        map.serialize_entry("kind", &self.kind)?;
        map.serialize_entry("f", self.f.as_str())?;
        if let Some(key) = self.key {
            map.serialize_entry("key", key)?;
        }
        map.serialize_entry("value", self.value)?;
        if let Some(error) = self.error() {
            map.serialize_entry("error", error)?;
        }
        let is_reserved =
            |name: &str| FIELDS.contains(&name) || name.starts_with('$') || is_mark(name);
        if !self.extra().iter().any(|(name, _)| is_reserved(name)) {
            for (name, value) in self.extra() {
                map.serialize_entry(name, value)?;
            }
        } else {
            map.serialize_entry(EXTRA, self.extra())?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for Event {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (event, _) = deserializer.deserialize_map(EventSeed { names: &Names::default() })?;
        match (event.index, event.time_ns) {
            (MISSING, _) => Err(de::Error::missing_field("index")),
            (_, MISSING) => Err(de::Error::missing_field("time_ns")),
            _ => Ok(event),
        }
    }
}

/// Deserializes an event and interns its names. A missing index or time becomes [`MISSING`].
pub(crate) struct EventSeed<'n> {
    pub(crate) names: &'n Names,
}

/// Sets `slot`, or fails if the field is a duplicate.
fn fill<T, E: de::Error>(slot: &mut Option<T>, name: &'static str, value: T) -> Result<(), E> {
    if slot.replace(value).is_some() {
        return Err(E::duplicate_field(name));
    }
    Ok(())
}

impl<'de> Visitor<'de> for EventSeed<'_> {
    type Value = (Event, Recorded);

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an event: an object with index, time_ns, process, kind, f and value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let shared = ValueSeed::shared(self.names);
        let data = ValueSeed::data(self.names);
        let wrong = |expected: &str, found: &Value| -> A::Error {
            de::Error::custom(format!("expected {expected}, found {found}"))
        };
        let mut index = None;
        let mut time_ns = None;
        let mut event_process = None;
        let mut kind = None;
        let mut f = None;
        let mut key = None;
        let mut value = None;
        let mut error = None;
        let mut extra = Vec::new();
        while let Some(Name(name)) = map.next_key()? {
            match &*name {
                "index" => fill(&mut index, "index", map.next_value::<u64>()?)?,
                "time_ns" => fill(&mut time_ns, "time_ns", map.next_value::<u64>()?)?,
                "process" => {
                    let named = map.next_value_seed(shared)?;
                    let process = process(&named, self.names);
                    let process = process
                        .ok_or_else(|| wrong("a process: a number from 0, or a name", &named))?;
                    fill(&mut event_process, "process", process)?;
                }
                "kind" => fill(&mut kind, "kind", map.next_value()?)?,
                "f" => match map.next_value_seed(shared)? {
                    Value::String(name) => fill(&mut f, "f", name)?,
                    other => return Err(wrong("the name of a function: a string", &other)),
                },
                "key" => fill(&mut key, "key", map.next_value_seed(shared)?)?,
                "value" => fill(&mut value, "value", map.next_value_seed(data)?)?,
                "error" => fill(&mut error, "error", map.next_value_seed(ValueSeed::TOP)?)?,
                EXTRA => extra.extend(map.next_value::<Vec<(Text, Value)>>()?),
                VERSION_FIELD => {
                    let version: u32 = map.next_value()?;
                    if version > VERSION {
                        return Err(de::Error::custom(format!(
                            "expected a history up to version {VERSION}, found version {version}. \
                             Upgrade Labrys"
                        )));
                    }
                }
                PART_FIELD => {
                    map.next_value::<u32>()?;
                }
                LOST => {
                    let why: Text = map.next_value()?;
                    return Err(de::Error::custom(format!(
                        "expected an event, but the history is incomplete: {why}"
                    )));
                }
                name => extra.push((self.names.intern(name), map.next_value_seed(ValueSeed::TOP)?)),
            }
        }
        let recorded = Recorded::value(value.is_some());
        let event = Event {
            index: index.unwrap_or(MISSING),
            time_ns: time_ns.unwrap_or(MISSING),
            process: event_process.ok_or_else(|| de::Error::missing_field("process"))?,
            kind: kind.ok_or_else(|| de::Error::missing_field("kind"))?,
            f: f.ok_or_else(|| de::Error::missing_field("f"))?,
            key,
            value: value.unwrap_or_default(),
            details: Details::new(error, extra),
        };
        Ok((event, recorded))
    }
}
