//! Records written by any program: JSON objects, or the rows of a table.
//!
//! A record is an event with a `type`, or a whole operation with a `start` and an `end`. Each field must have a standard name
//! ([`field`]), be mapped to one, or be ignored by the user; each outcome must be a standard code or be mapped. Otherwise the file is
//! refused, with [the meanings](crate::proposal) that it could have. A record whose fields are all ignored, such as a header, is skipped.

mod extras;
mod field;
mod interpret;
mod intervals;
pub(crate) mod meanings;
mod survey;

use rustc_hash::{FxHashMap, FxHashSet};

pub(crate) use extras::Extras;
pub(crate) use field::Role;
use field::{Field, NAMES};
pub use field::{field_names, is_field_name};
pub(crate) use intervals::{Interval, to_events};
use survey::Sighting;
pub(crate) use survey::{Survey, describe_field};

use crate::foreign::ForeignEvent;
use crate::functions::mapped;
use crate::names::Names;
use crate::proposal::Need;
use crate::{EventKind, Process, ReadOptions, Text, Value, code};

/// The content of a record.
pub(crate) enum Content {
    Event(ForeignEvent),
    Operation(Interval),
}

/// A note about the options that a file needs or uses.
pub(crate) enum Note {
    /// The record needs an option. An interpreter attaches a need only to the first record that has it.
    Need(Need),
    /// The record has fields that are not standard.
    Unknown(Box<Sighting>),
    /// The user's option for this field or function was used.
    Used(Text),
}

/// An interpreted record. It has no content if it cannot be read without further options.
pub(crate) struct Interpreted {
    pub(crate) content: Option<Content>,
    pub(crate) notes: Vec<Note>,
}

/// How a format treats fields that are not standard.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Others {
    /// They need an option, except for Jepsen's own metadata.
    Metadata,
    /// They need an option.
    Refused,
}

/// How to treat a field.
#[derive(Clone, Copy)]
enum Binding {
    Standard(Field),
    /// An object whose fields are mapped one by one.
    Nested,
    Ignored,
    /// The model reads it, under the name that the user or the format gives it.
    Kept,
    Unknown,
}

/// Interprets the records of one thread's part of a file.
#[derive(Default)]
pub(crate) struct Interpreter {
    pub(crate) names: Names,
    /// The format's own mapping of field names to standard ones. The user's `--field` options override it.
    pub(crate) defaults: Option<fn(&str) -> Option<&str>>,
    bindings: FxHashMap<Text, Binding>,
    functions: FxHashMap<Value, Text>,
    needs: FxHashSet<Need>,
    seen: Seen,
    notes: Vec<Note>,
}

/// The shapes of the records seen so far. Each shape is harmless alone, but some are ambiguous when they occur in the same file.
#[derive(Default)]
struct Seen {
    /// For each function: whether a record had the status `ok`, and whether one had no outcome at all.
    statuses: FxHashMap<String, (bool, bool)>,
    /// The indices of whole operations.
    indices: FxHashSet<Value>,
    no_expected: bool,
    /// `F:NAME` for the field `expected`, if that field was null in a write. Such a write may mean "only if the key is absent".
    null_expected: Option<String>,
}

/// The fields of a record, by role.
#[derive(Default)]
struct Record {
    standard: [Option<(Text, Field, Value)>; NAMES.len()],
    extra: Vec<(Text, Value)>,
    /// The extra fields of Porcupine's `Input`, which belong only to the invocation.
    given: Vec<(Text, Value)>,
    /// The extra fields of Porcupine's `Output`, which belong only to the completion.
    returned: Vec<(Text, Value)>,
    unknown: Vec<(Text, Value)>,
}

impl Interpreter {
    /// Interprets a record.
    ///
    /// # Errors
    /// Returns what was expected, if all fields are accounted for and the record is still neither an event nor an operation.
    pub(crate) fn interpret(
        &mut self,
        fields: Vec<(Text, Value)>,
        options: &ReadOptions,
    ) -> Result<Interpreted, String> {
        // elle-cli reads Jepsen's own format as JSON.
        let is_jepsen = ["index", "time", "type", "process", "f"]
            .iter()
            .all(|known| fields.iter().any(|(name, _)| name == known));
        self.interpret_as(fields, if is_jepsen { Others::Metadata } else { Others::Refused }, options)
    }

    /// Returns the role of the field `name`, if it has one.
    pub(crate) fn role(&mut self, name: &Text, options: &ReadOptions) -> Option<Role> {
        let Binding::Standard(field) = self.binding(name, options) else { return None };
        Some(field.role)
    }

    fn interpret_as(
        &mut self,
        fields: Vec<(Text, Value)>,
        others: Others,
        options: &ReadOptions,
    ) -> Result<Interpreted, String> {
        let mut record = Record::default();
        for (name, value) in fields {
            let (is_input, is_output) = (name.starts_with("Input."), name.starts_with("Output."));
            let known = record.extra.len();
            self.add(&mut record, name, value, options)?;
            if self.defaults.is_some() && (is_input || is_output) {
                let side = if is_input { &mut record.given } else { &mut record.returned };
                side.extend(record.extra.drain(known..));
            }
        }
        if others == Others::Metadata {
            let is_fault = record.get(Role::Process).and_then(Value::as_name) == Some(Process::NEMESIS);
            let kind = record.get(Role::Type).and_then(Value::as_name).and_then(EventKind::named);
            let lacks_error =
                kind == Some(EventKind::Fail) && record.get(Role::Error).is_none_or(Value::is_nil);
            let f = record.get(Role::F).filter(|_| lacks_error).cloned();
            record.extra.extend(record.unknown.extract_if(.., |(name, value)| {
                let is_error =
                    f.as_ref().and_then(Value::as_name).is_some_and(|f| extras::may_be_the_error(f, value));
                is_fault || extras::is_metadata(name, kind) && !is_error
            }));
        }
        let unknown = std::mem::take(&mut record.unknown);
        let sighting = (!unknown.is_empty()).then(|| record.sighting(options));
        let is_ignored = |(name, _): &(Text, Value)| options.ignore_fields.contains(&**name);
        let is_skipped =
            !record.extra.is_empty() && record.extra.iter().all(is_ignored) && record.is_bare(options);
        let content = if is_skipped && unknown.is_empty() {
            Ok(None)
        } else {
            self.content(record, if options.keep_fields { &unknown } else { &[] }, others, options)
        };
        let content = match sighting {
            Some(mut sighting) if !options.keep_fields || sighting.is_bare || content.is_err() => {
                sighting.fields = unknown;
                self.notes.push(Note::Unknown(Box::new(sighting)));
                None
            }
            _ => content?,
        };
        Ok(Interpreted { content, notes: std::mem::take(&mut self.notes) })
    }

    fn add(
        &mut self,
        record: &mut Record,
        name: Text,
        value: Value,
        options: &ReadOptions,
    ) -> Result<(), String> {
        match (self.binding(&name, options), value) {
            // A null field counts as missing, except in fields that hold data, because null is a value that can be written and read.
            (Binding::Standard(field), value) if !value.is_nil() || field.role.is_data() => {
                record.set(name, field, value)?
            }
            (Binding::Standard(_), _) | (_, Value::Nil) => {}
            (Binding::Nested, Value::Map(entries)) => {
                for (inner, value) in &entries {
                    let path = self.names.intern(&format!("{name}.{}", code(inner)));
                    self.add(record, path, value.clone(), options)?;
                }
            }
            (Binding::Ignored, value) => record.extra.push((name, value)),
            (Binding::Kept, value) => {
                let name = options.fields.get(&*name).map_or(self.default_name(&name), String::as_str);
                record.extra.push((self.names.intern(name), value));
            }
            (Binding::Nested | Binding::Unknown, value) => record.unknown.push((name, value)),
        }
        Ok(())
    }

    fn default_name<'n>(&self, name: &'n str) -> &'n str {
        self.defaults.and_then(|defaults| defaults(name)).unwrap_or(name)
    }

    fn binding(&mut self, name: &Text, options: &ReadOptions) -> Binding {
        if let Some(binding) = self.bindings.get(name) {
            return *binding;
        }
        let is_inside = |path: &String| path.strip_prefix(&**name).is_some_and(|rest| rest.starts_with('.'));
        let mapped = options.fields.get(&**name);
        let is_ignored = options.ignore_fields.contains(&**name);
        if mapped.is_some() || is_ignored {
            self.notes.push(Note::Used(name.clone()));
        }
        let default = self.default_name(name);
        let binding = match Field::named(mapped.map_or(default, String::as_str)) {
            _ if is_ignored => Binding::Ignored,
            _ if options.fields.keys().chain(&options.ignore_fields).any(is_inside) => Binding::Nested,
            Some(field) if options.literal && mapped.is_none() && field.role.is_function_specific() => {
                Binding::Unknown
            }
            Some(field) => Binding::Standard(field),
            None if mapped.is_some() => Binding::Kept,
            None if options.accepts(name) || extras::KNOWN.contains(&&**name) => Binding::Ignored,
            None if options.model_reads(default) => Binding::Kept,
            None => Binding::Unknown,
        };
        self.bindings.insert(name.clone(), binding);
        binding
    }

    fn need(&mut self, need: Need) {
        if self.needs.insert(need.clone()) {
            self.notes.push(Note::Need(need));
        }
    }
}

impl Record {
    /// Returns whether the record has nothing that an operation or an event has, except perhaps times.
    fn is_bare(&self, options: &ReadOptions) -> bool {
        self.standard.iter().flatten().all(|(_, Field { role, .. }, value)| {
            role.is_time()
                || matches!(role, Role::Index | Role::Node)
                || *role == Role::Type && options.outcome(value).is_none()
        })
    }

    /// Describes the standard fields for the survey.
    fn sighting(&self, options: &ReadOptions) -> Sighting {
        let f = self.get(Role::F).map(|name| mapped(&code(name), options).to_owned());
        let present = self.standard.iter().flatten().filter(|(.., value)| !value.is_nil());
        let roles = present.map(|(_, field, _)| field.role).collect();
        Sighting { fields: Vec::new(), roles, is_bare: self.is_bare(options), f }
    }

    /// Sets a standard field. A second field with the same role must agree with the first, or be null.
    fn set(&mut self, name: Text, field: Field, value: Value) -> Result<(), String> {
        match &mut self.standard[field.role as usize] {
            Some((first, ..)) if *first == name => {
                return Err(format!("expected the field `{name}` once, found it again"));
            }
            Some((_, _, first)) if value.is_nil() || *first == value => {}
            Some((_, _, first)) if !first.is_nil() => self.unknown.push((name, value)),
            slot => *slot = Some((name, field, value)),
        }
        Ok(())
    }

    fn get(&self, role: Role) -> Option<&Value> {
        self.standard[role as usize].as_ref().map(|(_, _, value)| value)
    }

    fn take(&mut self, role: Role) -> Option<Value> {
        self.standard[role as usize].take().map(|(_, _, value)| value)
    }
}
