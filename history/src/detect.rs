//! Which format a text is in, and which part of it is the history.

use std::ops::Range;
use std::path::Path;

use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::json::Name;
use crate::names::is_one_of;
use crate::record::{Field, Fields, Role, make_a_history, missing_columns};
use crate::{Format, Value};

/// The format that the text is in, or what it looks like instead. The file's name decides only what the text leaves open.
pub(crate) fn detect(text: &[u8], file: &Path) -> Result<Format, String> {
    let mut visible = text.iter().copied().filter(|byte| !byte.is_ascii_whitespace());
    match (visible.next(), visible.next(), visible.next()) {
        (Some(b'{'), Some(b'\''), _) | (Some(b'['), Some(b'{'), Some(b'\'')) => Err(
            "expected JSON, found dictionaries of Python. Write each record with `json.dumps(record, default=str)`"
                .to_owned(),
        ),
        (Some(b'{'), Some(b'"'), _) => {
            let object = Object::first_of(text, false);
            if object.is_of_columns() {
                return Err("expected records, found the columns of a table, as pandas writes them. Write the records: \
                            `table.to_json(file, orient=\"records\")`"
                    .to_owned());
            }
            Ok(object.format().unwrap_or(Format::JsonLines))
        }
        (Some(b'['), Some(b'{'), Some(b'"')) => {
            Ok(Object::first_of(text, false).format().unwrap_or(Format::Json))
        }
        (Some(b'['), Some(b']') | None, None) if has_extension(file, "json") => Ok(Format::Json),
        (None, ..) | (Some(b'{'), None, _) if !has_extension(file, "edn") => Ok(Format::JsonLines),
        (None | Some(b'{' | b'[' | b'(' | b'#' | b';'), ..) => Ok(Format::Edn),
        _ => Format::of_other_text(text).ok_or_else(|| {
            let start = String::from_utf8_lossy(&text[..text.len().min(20)]).into_owned();
            let example = Format::Json.example();
            let unknown = format!("expected a history, with lines such as `{example}`, found {start:?}");
            missing_columns(text).unwrap_or(unknown)
        }),
    }
}

/// The part of `text` that is the history: what stands behind a byte order mark and comments such as `# made by`. If that is an object with
/// a single array of records, as in `{"seed": 7, "operations": […]}`, it is the array. An `initial_value` beside it is the second result.
pub(crate) fn history_in(text: &[u8]) -> (Range<usize>, Option<Value>) {
    // The mark that some editors put before UTF-8.
    let mut start = if text.starts_with(b"\xef\xbb\xbf") { 3 } else { 0 };
    while text[start..].starts_with(b"# ") {
        start = memchr::memchr(b'\n', &text[start..]).map_or(text.len(), |length| start + length + 1);
    }
    if !text[start..].trim_ascii_start().starts_with(b"{") {
        return (start..text.len(), None);
    }
    let object = Object::first_of(&text[start..], true);
    match (&object.records[..], object.has(Role::Function)) {
        ([records], false) if object.is_all => {
            let start = records.as_ptr().addr() - text.as_ptr().addr();
            (start..start + records.len(), object.initial.and_then(|value| serde_json::from_str(value).ok()))
        }
        _ => (start..text.len(), None),
    }
}

fn has_extension(file: &Path, extension: &str) -> bool {
    file.extension().is_some_and(|found| found.eq_ignore_ascii_case(extension))
}

/// What is to be known of the first object of a text, which may be torn.
#[derive(Default)]
struct Object<'t> {
    fields: Vec<Field>,
    /// Whether arrays of records are looked for.
    may_have_records: bool,
    /// The arrays in it whose first element says what a record of a history says.
    records: Vec<&'t str>,
    /// What was there before the first operation.
    initial: Option<&'t str>,
    /// The number of its fields that are objects with the fields `0`, `1`, ….
    numbered: usize,
    /// Whether it ends, and all its fields were seen.
    is_whole: bool,
    /// Whether nothing stands behind it.
    is_all: bool,
}

impl<'t> Object<'t> {
    fn first_of(text: &'t [u8], may_have_records: bool) -> Object<'t> {
        let mut object = Object { may_have_records, ..Object::default() };
        let start = text.iter().position(|byte| *byte == b'{').unwrap_or(text.len());
        let mut deserializer = serde_json::Deserializer::from_slice(&text[start..]);
        // Stops behind the object, or where it is torn; what was seen until then is in `object`.
        object.is_whole = deserializer.deserialize_map(&mut object).is_ok();
        object.is_all = object.is_whole && deserializer.end().is_ok();
        object
    }

    fn has(&self, role: Role) -> bool {
        self.fields.iter().any(|field| field.role == Some(role))
    }

    fn has_named(&self, name: &str) -> bool {
        self.fields.iter().any(|field| &*field.name == name)
    }

    /// Whether this is a table by columns, in one of two forms that pandas writes.
    fn is_of_columns(&self) -> bool {
        self.has_named("columns") && self.has_named("data")
            || self.numbered > 1 && self.numbered == self.fields.len()
    }

    /// The format whose objects have such fields.
    fn format(&self) -> Option<Format> {
        let has = |name: &str| self.has_named(name);
        let has_in_any_case =
            |name: &&&str| self.fields.iter().any(|field| field.name.eq_ignore_ascii_case(name));
        let is_ours = has("kind") || has("time_ns");
        if is_ours && (has("process") && has("kind") && has("f") || !self.is_whole) {
            return Some(Format::JsonLines);
        }
        let is_porcupine = ["ClientId", "Input", "Call", "Output", "Return"].into_iter().any(has)
            || ["input", "call", "output", "return"].iter().filter(has_in_any_case).count() >= 3;
        if is_porcupine && !self.has(Role::Function) {
            return Some(Format::Porcupine);
        }
        let kind_for_all = ["index", "process", "f", "key", "value", "error"];
        let has_others = self.fields.iter().any(|field| !kind_for_all.contains(&&*field.name));
        (is_ours || has_others).then_some(Format::Json)
    }
}

impl<'t> Visitor<'t> for &mut Object<'t> {
    type Value = ();

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'t>>(self, mut map: A) -> Result<(), A::Error> {
        let mut known = Fields::default();
        while let Some(Name(name)) = map.next_key()? {
            self.fields.push(known.named(&name));
            let value = map.next_value::<&RawValue>()?.get();
            let is_numbered = |object: &str| object.trim_start().starts_with("\"0\":");
            self.numbered += usize::from(value.strip_prefix('{').is_some_and(is_numbered));
            if is_one_of(&name, "initialvalue initialstate") {
                self.initial = Some(value);
            }
            let is_of_objects = |array: &str| array.trim_start().starts_with('{');
            if self.may_have_records
                && value.strip_prefix('[').is_some_and(is_of_objects)
                && make_a_history(&Object::first_of(value.as_bytes(), false).fields)
            {
                self.records.push(value);
            }
        }
        Ok(())
    }
}
