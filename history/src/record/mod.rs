//! The one record that any program can write: a JSON object, or a row of a table.
//! `docs/schemas/history.schema.json` describes it.
//!
//! A record is an event with a `type`, or a whole operation with a `start` and an `end`. Each field
//! must have a standard name ([`field`]), be mapped to one, or be ignored by the user, and each
//! outcome must be a standard code or be mapped. What a record means never depends on other
//! records. One whose fields are all ignored, such as a header, is skipped.

mod extras;
mod field;
mod interpret;
pub(crate) mod intervals;
mod outcome;

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use rustc_hash::FxHashMap;
use serde::de::{MapAccess, Visitor};

pub(crate) use field::FieldKind;
use field::{Field, NAMES};
pub use field::{field_names, is_field_name};

use crate::foreign::ForeignEvent;
use crate::json::{Name, ValueSeed};
use crate::names::Names;
use crate::times::Time;
use crate::value::without_colon;
use crate::{EventKind, Format, Outcome, Process, ReadOptions, Refusal, Text, Value, code};

/// The content of a record.
pub(crate) enum Content {
    Event(ForeignEvent),
    /// A completion, which has no time if the operation never ended, and what only its invocation
    /// has.
    Operation {
        completion: ForeignEvent,
        start: Time,
        argument: Value,
        given: Vec<(Text, Value)>,
    },
    Skipped,
    /// It cannot be read, because these fields are not standard.
    Unknown(Vec<Text>),
}

/// How to treat a field.
#[derive(Clone, Copy)]
pub(crate) enum Binding {
    Standard(Field),
    /// An object whose fields are mapped one by one.
    Nested,
    Ignored,
    /// The model reads it, under the name that the user or the format gives it.
    Kept,
    Unknown,
}

impl Binding {
    /// Returns the role of the field, if it has one.
    pub(crate) fn role(self) -> Option<FieldKind> {
        let Binding::Standard(field) = self else { return None };
        Some(field.role)
    }
}

/// The names of the fields and functions that a file has. A user's mapping for any other is an
/// error.
pub(crate) type Used = Mutex<BTreeSet<Text>>;

/// Interprets the records of one thread's part of a file.
pub(crate) struct Interpreter<'a> {
    format: Format,
    options: &'a ReadOptions,
    used: &'a Used,
    pub(crate) names: Names,
    bindings: FxHashMap<Text, Binding>,
    /// The first field that a JSON object had at each position. Most objects repeat them.
    layout: Vec<(Text, Binding)>,
    functions: FxHashMap<Value, Text>,
}

/// The fields of a record.
#[derive(Default)]
pub(crate) struct Record {
    /// By role.
    standard: [Option<Value>; NAMES.len()],
    /// For each time, the nanoseconds in the unit that its name has, or 0.
    units_ns: [u32; NAMES.len()],
    extra: Vec<(Text, Value)>,
    /// The extra fields that belong only to the invocation: those of Porcupine's `Input`.
    given: Vec<(Text, Value)>,
    /// Likewise for the completion and `Output`.
    returned: Vec<(Text, Value)>,
    unknown: Vec<(Text, Value)>,
    /// Whether this is an event in Jepsen's terms, in whatever format. It may have Jepsen's
    /// metadata, and any error.
    is_jepsen: bool,
}

impl<'a> Interpreter<'a> {
    pub(crate) fn new(format: Format, options: &'a ReadOptions, used: &'a Used) -> Interpreter<'a> {
        Interpreter {
            format,
            options,
            used,
            names: Names::default(),
            bindings: FxHashMap::default(),
            layout: Vec::new(),
            functions: FxHashMap::default(),
        }
    }

    /// Returns whether `record` is an event with one of Jepsen's types, and with its names for the
    /// process and the function, or else with an index and a time too.
    fn is_jepsens_event(&self, record: &Record) -> bool {
        let kind = record.get(FieldKind::Type).and_then(Value::as_name).and_then(EventKind::named);
        if kind.is_none() || !record.has(FieldKind::Process) || record.has(FieldKind::Start) {
            return false;
        }
        let is_numbered = record.has(FieldKind::Index) && record.has(FieldKind::Time);
        let is_named = |role: FieldKind| self.bindings.contains_key(role.name());
        record.has(FieldKind::F)
            && (is_numbered || [FieldKind::Process, FieldKind::F].into_iter().all(is_named))
    }

    /// Interprets a record.
    ///
    /// # Errors
    /// Returns what was expected, if all fields are accounted for and the record is still neither
    /// an event nor an operation.
    pub(crate) fn interpret(&mut self, record: &mut Record) -> Result<Content, Refusal> {
        record.is_jepsen |= self.is_jepsens_event(record);
        if record.is_jepsen && !record.unknown.is_empty() {
            record.keep_metadata();
        }
        if record.unknown.is_empty() {
            let is_ignored =
                |(name, _): &(Text, Value)| self.options.ignore_fields.contains(&**name);
            let is_skipped = !record.extra.is_empty()
                && record.extra.iter().all(is_ignored)
                && record.is_bare(self.options);
            return if is_skipped { Ok(Content::Skipped) } else { self.content(record) };
        }
        let unknown =
            Content::Unknown(record.unknown.iter().map(|(name, _)| name.clone()).collect());
        if !self.options.keep_fields || record.is_bare(self.options) {
            return Ok(unknown);
        }
        record.extra.append(&mut record.unknown);
        Ok(self.content(record).unwrap_or(unknown))
    }

    /// Returns the file's name for the time with this role, which has no unit.
    fn name_without_unit(&self, role: FieldKind) -> Text {
        let names = self.bindings.iter().filter_map(|(name, binding)| match binding {
            Binding::Standard(field) if field.role == role && field.unit_ns == 0 => Some(name),
            _ => None,
        });
        names.min().cloned().unwrap_or_else(|| role.name().into())
    }

    /// Adds a field to `record`. Fails if it contradicts an earlier one.
    pub(crate) fn add(
        &mut self,
        record: &mut Record,
        name: &str,
        value: Value,
    ) -> Result<(), String> {
        let binding = self.binding(name);
        self.add_bound(record, name, binding, value)
    }

    /// Like [`Interpreter::add`], for a field whose binding is known.
    pub(crate) fn add_bound(
        &mut self,
        record: &mut Record,
        name: &str,
        binding: Binding,
        value: Value,
    ) -> Result<(), String> {
        let kept_name = match (binding, &value) {
            (Binding::Standard(field), _) => return record.set(field, value),
            (_, Value::Nil) => return Ok(()),
            _ if crate::marks::is_mark(name) => return Ok(()),
            (Binding::Nested, Value::Map(entries)) => {
                return entries.iter().try_for_each(|(inner, value)| {
                    self.add(record, &format!("{name}.{}", code(inner)), value.clone())
                });
            }
            (Binding::Nested | Binding::Unknown, _) => {
                record.unknown.push((self.names.intern(name), value));
                return Ok(());
            }
            (Binding::Ignored, _) => name,
            (Binding::Kept, _) => {
                self.options.fields.get(name).map_or(self.default_name(name), String::as_str)
            }
        };
        let side = match (self.format, name.split_once('.')) {
            (Format::Porcupine, Some(("Input", _))) => &mut record.given,
            (Format::Porcupine, Some(("Output", _))) => &mut record.returned,
            _ => &mut record.extra,
        };
        side.push((self.names.intern(kept_name), value));
        Ok(())
    }

    fn default_name<'n>(&self, name: &'n str) -> &'n str {
        if self.format == Format::Porcupine {
            crate::formats::porcupine::standard_name(name).unwrap_or(name)
        } else {
            name
        }
    }

    fn mark_used(&self, name: &str) {
        self.used.lock().unwrap_or_else(PoisonError::into_inner).insert(name.into());
    }

    /// Like [`Interpreter::binding`], for the field at `position` of an object.
    #[inline]
    fn binding_at(&mut self, position: usize, name: &str) -> Binding {
        if let Some((known, binding)) = self.layout.get(position)
            && known == name
        {
            return *binding;
        }
        let binding = self.binding(name);
        if position == self.layout.len() {
            self.layout.push((name.into(), binding));
        }
        binding
    }

    pub(crate) fn binding(&mut self, name: &str) -> Binding {
        if let Some(binding) = self.bindings.get(name) {
            return *binding;
        }
        self.mark_used(name);
        let options = self.options;
        let is_inside =
            |path: &String| path.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'));
        let mapped = options.fields.get(name);
        let default = self.default_name(name);
        let binding = match Field::named(mapped.map_or(default, String::as_str)) {
            _ if options.ignore_fields.contains(name) => Binding::Ignored,
            _ if options.fields.keys().chain(&options.ignore_fields).any(is_inside) => {
                Binding::Nested
            }
            Some(field) if options.literal && field.role.is_function_specific() => {
                if mapped.is_some() { Binding::Kept } else { Binding::Unknown }
            }
            Some(field) => Binding::Standard(field),
            None if mapped.is_some() => Binding::Kept,
            None if options.accepts(name) || extras::KNOWN.contains(&name) => Binding::Ignored,
            None if options.model_reads(default) => Binding::Kept,
            None => Binding::Unknown,
        };
        self.bindings.insert(name.into(), binding);
        binding
    }
}

/// Reads a JSON object. The inner error is about its meaning.
impl<'de> Visitor<'de> for &mut Interpreter<'_> {
    type Value = Result<Content, Refusal>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut record = Record::default();
        let mut all_added = Ok(());
        for position in 0.. {
            let Some(Name(name)) = map.next_key()? else { break };
            let name = without_colon(&name);
            let added = match self.binding_at(position, name) {
                Binding::Standard(field) if field.role.is_data() || field.role.is_time() => {
                    record.set(field, map.next_value_seed(ValueSeed::data(&self.names))?)
                }
                Binding::Standard(field) => {
                    record.set(field, map.next_value_seed(ValueSeed::shared(&self.names))?)
                }
                other => self.add_bound(&mut record, name, other, map.next_value()?),
            };
            if all_added.is_ok() {
                all_added = added;
            }
        }
        Ok(all_added.map_err(Refusal::from).and_then(|()| self.interpret(&mut record)))
    }
}

impl Record {
    /// Returns whether the record has nothing that an operation or an event has, except perhaps
    /// times, or the type of a remark.
    fn is_bare(&self, options: &ReadOptions) -> bool {
        NAMES.iter().all(|&(role, _)| match (role, self.get(role)) {
            (_, None | Some(Value::Nil)) | (FieldKind::Index | FieldKind::Node, _) => true,
            (FieldKind::Type, Some(kind)) => {
                matches!(options.outcome(kind), None | Some(Outcome::Info))
            }
            _ => role.is_time(),
        })
    }

    /// Makes extra fields of the unknown ones that are Jepsen's metadata.
    fn keep_metadata(&mut self) {
        let name_in = |role| self.get(role).and_then(Value::as_name);
        let is_fault = name_in(FieldKind::Process) == Some(Process::NEMESIS);
        let kind = name_in(FieldKind::Type).and_then(EventKind::named);
        let f = name_in(FieldKind::F).unwrap_or_default().to_owned();
        let lacks_error = kind == Some(EventKind::Fail) && !self.has(FieldKind::Error);
        self.extra.extend(self.unknown.extract_if(.., |(name, value)| {
            is_fault
                || extras::is_metadata(name, kind)
                    && !(lacks_error && extras::may_be_the_error(&f, name, value))
        }));
    }

    /// Sets a standard field. Null counts as missing, except in data. A second field with the same
    /// role must agree with the first, or be null.
    #[inline]
    fn set(&mut self, Field { role, unit_ns }: Field, value: Value) -> Result<(), String> {
        match &mut self.standard[role as usize] {
            slot if value.is_nil() && (slot.is_some() || !role.is_data()) => {}
            slot @ (None | Some(Value::Nil)) => {
                (*slot, self.units_ns[role as usize]) = (Some(value), unit_ns)
            }
            Some(first) if *first == value => {}
            Some(_) => {
                return Err(format!(
                    "expected one `{}`, found two fields with that meaning. Ignore or rename one",
                    role.name()
                ));
            }
        }
        Ok(())
    }

    fn has(&self, role: FieldKind) -> bool {
        self.get(role).is_some()
    }

    fn get(&self, role: FieldKind) -> Option<&Value> {
        self.standard[role as usize].as_ref()
    }

    fn take(&mut self, role: FieldKind) -> Option<Value> {
        self.standard[role as usize].take()
    }

    fn take_flag(&mut self, role: FieldKind) -> Result<Option<bool>, String> {
        match self.take(role) {
            None => Ok(None),
            Some(Value::Bool(flag)) => Ok(Some(flag)),
            Some(Value::Int(flag @ (0 | 1))) => Ok(Some(flag == 1)),
            Some(other) => Err(format!(
                "expected true or false in `{}`, found {}",
                role.name(),
                crate::diagnostic::visible(other)
            )),
        }
    }
}
