//! Writes values and events as single-line EDN.

use std::fmt::{self, Write};

use super::operations::Field;
use super::{NAMED_CHARS, atom, field, tag};
use crate::decimal::shortest;
use crate::{EventRef, Process, Text, Value};

/// Writes `value` so that it round-trips.
pub(crate) fn write_value(out: &mut impl Write, value: &Value) -> fmt::Result {
    match value {
        Value::Nil => out.write_str("nil"),
        Value::Bool(b) => write!(out, "{b}"),
        Value::Int(number) => write!(out, "{number}"),
        Value::BigInt(digits) => write!(out, "{digits}N"),
        Value::Float(number) if number.is_nan() => out.write_str("##NaN"),
        Value::Float(number) if number.is_infinite() => {
            out.write_str(if *number > 0.0 { "##Inf" } else { "##-Inf" })
        }
        Value::Float(number) => out.write_str(&shortest(*number)),
        Value::Decimal(text) => out.write_str(text),
        Value::String(text) => write_string(out, text),
        Value::Keyword(name) if atom::is_keyword(name) => write!(out, ":{name}"),
        Value::Keyword(name) => write_tagged_name(out, tag::KEYWORD, name),
        Value::Symbol(name) if atom::is_symbol(name) => out.write_str(name),
        Value::Symbol(name) => write_tagged_name(out, tag::SYMBOL, name),
        Value::Char(c) => write_char(out, *c),
        Value::List(elements) => write_sequence(out, "(", elements, ")"),
        Value::Vector(elements) => write_sequence(out, "[", elements, "]"),
        Value::Set(elements) => write_sequence(out, "#{", elements, "}"),
        Value::Map(entries) => write_map(out, entries),
        Value::Tagged(tagged) => write_tagged(out, &tagged.0, &tagged.1),
    }
}

/// Writes `event` as a Jepsen operation map.
pub(crate) fn write_event(out: &mut impl Write, event: EventRef<'_>) -> fmt::Result {
    write!(out, "{{:index {}, :type :{}, :process ", event.index, event.kind)?;
    match event.process {
        Process::Client(number) => write!(out, "{number}")?,
        Process::Named(name) => write_name(out, name)?,
    }
    out.write_str(", :f ")?;
    write_name(out, event.f)?;
    out.write_str(", :value ")?;
    let transaction = with_keywords(event);
    let value = transaction.as_ref().unwrap_or(event.value);
    match event.key {
        None => write_value(out, value)?,
        Some(key) => write_pair(out, key, value)?,
    }
    write!(out, ", :time {}", event.time_ns)?;
    if let Some(error) = event.error() {
        out.write_str(", :error ")?;
        write_value(out, error)?;
    }
    if event.key.is_some() {
        write!(out, ", :{} true", field::INDEPENDENT)?;
    }
    write_extra(out, event.extra())?;
    out.write_str("}")
}

/// Returns the value of a transaction with its micro-operations named by keywords, or `None` if no
/// name needs to change. Elle needs keywords: it rejects `["r" 1 nil]`.
#[must_use]
pub fn with_keywords(event: EventRef<'_>) -> Option<Value> {
    let (Value::Vector(steps), "txn") = (event.value, event.f.as_str()) else { return None };
    let renamed = |step: &Value| {
        let Value::Vector(step) = step else { return None };
        let [Value::String(name), rest @ ..] = &step[..] else { return None };
        Some(Value::Vector(
            std::iter::once(Value::keyword(crate::value::without_colon(name)))
                .chain(rest.iter().cloned())
                .collect(),
        ))
    };
    steps.iter().find_map(renamed)?;
    Some(Value::Vector(
        steps.iter().map(|step| renamed(step).unwrap_or_else(|| step.clone())).collect(),
    ))
}

/// Returns whether an extra field can be written directly in the operation map.
fn can_write_inline(name: &str) -> bool {
    atom::is_keyword(name) && !name.starts_with(tag::PREFIX) && Field::named(name).is_none()
}

fn write_extra(out: &mut impl Write, extra: &[(Text, Value)]) -> fmt::Result {
    let is_unique =
        |position: usize, name: &str| extra[..position].iter().all(|(before, _)| **before != *name);
    // Clojure rejects maps with duplicate keys, so fields are written inline only if their names
    // are unique.
    if extra
        .iter()
        .enumerate()
        .all(|(position, (name, _))| can_write_inline(name) && is_unique(position, name))
    {
        for (name, value) in extra {
            write!(out, ", :{name} ")?;
            write_value(out, value)?;
        }
        return Ok(());
    }
    write!(out, ", :{} [", field::EXTRA)?;
    for (name, value) in extra {
        write_pair(out, &Value::String(name.clone()), value)?;
    }
    out.write_str("]")
}

fn write_pair(out: &mut impl Write, key: &Value, value: &Value) -> fmt::Result {
    out.write_str("[")?;
    write_value(out, key)?;
    out.write_str(" ")?;
    write_value(out, value)?;
    out.write_str("]")
}

/// Writes a function or process name, as a keyword if possible.
fn write_name(out: &mut impl Write, name: &str) -> fmt::Result {
    if atom::is_keyword(name) { write!(out, ":{name}") } else { write_string(out, name) }
}

fn write_tagged_name(out: &mut impl Write, tag: &str, name: &str) -> fmt::Result {
    write!(out, "#{tag} ")?;
    write_string(out, name)
}

fn write_tagged(out: &mut impl Write, tag: &Text, value: &Value) -> fmt::Result {
    if atom::is_tag(tag) {
        write!(out, "#{tag} ")?;
        return write_value(out, value);
    }
    write!(out, "#{} ", tag::TAGGED)?;
    write_pair(out, &Value::String(tag.clone()), value)
}

fn write_char(out: &mut impl Write, c: char) -> fmt::Result {
    if let Some((name, _)) = NAMED_CHARS.into_iter().find(|(_, named)| *named == c) {
        write!(out, "\\{name}")
    } else if (c.is_control() || c.is_whitespace()) && c <= '\u{ffff}' {
        write!(out, "\\u{:04x}", u32::from(c))
    } else {
        write!(out, "\\{c}")
    }
}

fn write_sequence(
    out: &mut impl Write,
    open: &str,
    elements: &[Value],
    close: &str,
) -> fmt::Result {
    out.write_str(open)?;
    for (position, element) in elements.iter().enumerate() {
        if position > 0 {
            out.write_str(" ")?;
        }
        write_value(out, element)?;
    }
    out.write_str(close)
}

fn write_map(out: &mut impl Write, entries: &[(Value, Value)]) -> fmt::Result {
    out.write_str("{")?;
    for (position, (key, value)) in entries.iter().enumerate() {
        if position > 0 {
            out.write_str(", ")?;
        }
        write_value(out, key)?;
        out.write_str(" ")?;
        write_value(out, value)?;
    }
    out.write_str("}")
}

fn write_string(out: &mut impl Write, text: &str) -> fmt::Result {
    out.write_str("\"")?;
    let mut written = 0;
    for (position, byte) in text.bytes().enumerate() {
        let escape = match byte {
            b'"' => "\\\"",
            b'\\' => "\\\\",
            b'\n' => "\\n",
            b'\r' => "\\r",
            b'\t' => "\\t",
            0x8 => "\\b",
            0xc => "\\f",
            _ => continue,
        };
        out.write_str(&text[written..position])?;
        out.write_str(escape)?;
        written = position + 1;
    }
    out.write_str(&text[written..])?;
    out.write_str("\"")
}
