//! Porcupine's histories as Go's `encoding/json` writes them: a `[]porcupine.Operation` or a
//! `[]porcupine.Event`.
//!
//! The types are in `model.go` of <https://github.com/anishathalye/porcupine>. `Input` and `Output`
//! are the user's own types, so their fields are interpreted as those of a [record](crate::record),
//! under names such as `Input.Key`. The conventions of Porcupine's own examples apply:
//!
//! - With a key, `Op` 0 is get, 1 is put and 2 is append. Without a key, an `Op` of `true` is a
//!   read and `false` is a write.
//! - With `Arg1` and `Arg2`, `Op` 0 is read, 1 is write and 2 is cas.
//! - Go's zero value in a read's input or in an update's output is ignored, except as a count of
//!   deleted keys. As the value of a key, `""` means that the key is absent.
//! - `Unknown: true` marks an unknown outcome.

mod etcd;

use rustc_hash::FxHashMap;
use serde::Deserializer as _;

use crate::diagnostic::{Diagnostic, visible};
use crate::functions::{is_update, mapped, only_returns};
use crate::json::Fields;
use crate::json::objects;
use crate::names::Names;
use crate::parts::Parsed;
use crate::reader::Reader;
use crate::record::{Content, Interpreter, Record};
use crate::{Format, ReadOptions, Text, Value, code};

/// A `porcupine.Operation`.
#[derive(Default)]
struct Operation {
    client: Value,
    input: Value,
    call: Value,
    output: Value,
    returned: Value,
    /// Fields that Porcupine's types do not have.
    others: Vec<(Text, Value)>,
}

pub(super) fn read<'a>(reader: &mut Reader<'a>) -> Result<(), Diagnostic> {
    let mut interpreter = Interpreter::new(Format::Porcupine, reader.options, reader.used);
    let mut etcd = etcd::Requests::default();
    let mut events = Events::default();
    let mut push = |reader: &mut Reader<'a>, operation: Operation, offset: usize| {
        if etcd::is_request(&operation.input) {
            return etcd.push(reader, &operation, offset);
        }
        let mut record = Record::default();
        for (name, value) in operation.into_fields(reader.options) {
            interpreter
                .add(&mut record, &name, value)
                .map_err(|message| reader.batch.refuse(offset, message))?;
        }
        let mut record = interpreter.interpret(&mut record);
        if let Ok(Content::Operation { argument, completion, .. }) = &mut record
            && !reader.options.literal
        {
            empty_text_is_absent(argument, completion);
        }
        reader.batch.push_record(record, offset)
    };
    for Parsed { base, items, result } in objects::read_all(
        reader.utf8_span()?,
        "an operation: a JSON object",
        || (Names::default(), Vec::new()),
        |json, names| json.deserialize_map(Fields(names)),
        |objects, fields, offset| {
            objects.push((offset, fields));
            Ok(())
        },
    ) {
        for (offset, fields) in items {
            let offset = base + offset;
            let accepted = events.accept(fields, offset);
            if let Some((operation, offset)) =
                accepted.map_err(|message| reader.batch.refuse(offset, message))?
            {
                push(reader, operation, offset)?;
            }
        }
        result?;
    }
    reader.source.untimed += events.position.unsigned_abs();
    for (operation, offset) in events.into_open() {
        push(reader, operation, offset)?;
    }
    etcd.finish(reader)
}

/// Maps the fields of `Input` and `Output` to standard names.
pub(crate) fn standard_name(path: &str) -> Option<&str> {
    match path.split_once('.').unwrap_or((path, "value")) {
        ("Input", name)
            if name.eq_ignore_ascii_case("kind") || name.eq_ignore_ascii_case("type") =>
        {
            Some("f")
        }
        ("Output", name) if name.eq_ignore_ascii_case("value") => Some("result"),
        ("Output", name) if name.eq_ignore_ascii_case("kind") => Some("status"),
        ("Input" | "Output", name) => Some(name),
        _ => None,
    }
}

fn field<'v>(object: &'v Value, name: &str) -> Option<&'v Value> {
    let Value::Map(entries) = object else { return None };
    entries
        .iter()
        .find(|(key, _)| key.as_text().is_some_and(|key| key.eq_ignore_ascii_case(name)))
        .map(|(_, value)| value)
}

fn is_zero(value: &Value) -> bool {
    matches!(value, Value::Nil | Value::Int(0)) || value.as_text() == Some("")
}

fn empty_text_is_absent(argument: &mut Value, completion: &mut crate::foreign::ForeignEvent) {
    if completion.key.is_some() && completion.f.as_deref() != Some("append") {
        let absent =
            |value: &Value| if value.as_text() == Some("") { Value::Nil } else { value.clone() };
        for value in [argument, &mut completion.value] {
            *value = match value.as_sequence() {
                Some(pair) if completion.f.as_deref() == Some("cas") => {
                    Value::Vector(pair.iter().map(absent).collect())
                }
                _ => absent(value),
            };
        }
    }
}

impl Operation {
    /// Returns the function that `Op` stands for in Porcupine's examples, unless the user maps it.
    fn conventional_function(&self, options: &ReadOptions) -> Option<&'static str> {
        let op =
            field(&self.input, "op").filter(|op| !options.functions.contains_key(&code(op)))?;
        match (op, field(&self.input, "key").is_some()) {
            (Value::Int(0), true) => Some("get"),
            (Value::Int(1), true) => Some("put"),
            // Many programs use 2 for a delete instead. A delete has no value, so 2 means append
            // only if there is a value.
            (Value::Int(2), true)
                if field(&self.input, "value").is_some_and(|value| !is_zero(value)) =>
            {
                Some("append")
            }
            (Value::Bool(is_read), false) => Some(if *is_read { "read" } else { "write" }),
            _ => None,
        }
    }

    /// Translates the types of Porcupine's example for etcd, `{Op, Arg1, Arg2}` and
    /// `{Ok, Exists, Value, Unknown}`, to standard fields.
    fn as_cas_register(&self) -> Option<(Value, Value)> {
        let has_length = |payload: &Value, length| match payload {
            Value::Map(entries) => entries.len() == length,
            _ => false,
        };
        let [op, first, second] =
            ["op", "arg1", "arg2"].map(|name| field(&self.input, name).cloned());
        let [ok, exists, value, unknown] =
            ["ok", "exists", "value", "unknown"].map(|name| field(&self.output, name).cloned());
        if !has_length(&self.input, 3) || !has_length(&self.output, 4) {
            return None;
        }
        let (input, output) = match op?.as_int()? {
            0 => (vec![("op", "read".into())], vec![("found", exists?), ("value", value?)]),
            1 => (vec![("op", "write".into()), ("value", first?)], Vec::new()),
            2 => (
                vec![("op", "cas".into()), ("value", Value::vector([first?, second?]))],
                vec![(
                    "status",
                    if ok? == Value::Bool(true) { "ok" } else { "precondition-failed" }.into(),
                )],
            ),
            _ => return None,
        };
        Some((
            Value::fields(input),
            Value::fields(output.into_iter().chain([("unknown", unknown?)])),
        ))
    }

    /// Flattens the operation into the fields of a record, omitting Go's zero values in fields that
    /// the operation's function does not use.
    fn into_fields(mut self, options: &ReadOptions) -> Vec<(Text, Value)> {
        if let Some((input, output)) = self.as_cas_register()
            && options.functions.is_empty()
            && options.fields.is_empty()
        {
            (self.input, self.output) = (input, output);
        }
        let conventional = self.conventional_function(options);
        let has_returned = self.returned != Value::Int(i64::MAX);
        let mut fields: Vec<(Text, Value)> = vec![
            ("ClientId".into(), self.client),
            ("Call".into(), self.call),
            ("Return".into(), self.returned),
        ];
        for (part, payload) in [("Input", self.input), ("Output", self.output)] {
            let Value::Map(entries) = &payload else {
                fields.push((part.into(), payload));
                continue;
            };
            fields.extend(entries.iter().map(|(name, value)| match conventional {
                Some(f) if part == "Input" && code(name).eq_ignore_ascii_case("op") => {
                    ("f".into(), f.into())
                }
                _ => (format!("{part}.{}", code(name)).into(), value.clone()),
            }));
        }
        let has_role = |path: &str, names: &[&str]| {
            let name = options
                .fields
                .get(path)
                .map(String::as_str)
                .or(standard_name(path))
                .unwrap_or(path);
            names.iter().any(|known| name.eq_ignore_ascii_case(known))
        };
        let f = fields
            .iter()
            .find(|(path, _)| has_role(path, &["f", "op", "operation", "function", "method"]))
            .map(|(_, f)| code(f));
        let f = mapped(f.as_deref().unwrap_or_default(), options);
        // Some models check how many keys a delete removed. A 0 is that count, unless it is in a
        // field for values that are integers.
        let has_integers = fields
            .iter()
            .any(|(path, value)| has_role(path, &["value"]) && *value == Value::Int(0));
        let is_count = |path: &str, value: &Value| {
            f == "delete"
                && !options.model_fields.is_empty()
                && *value == Value::Int(0)
                && !(has_integers && path.eq_ignore_ascii_case("Output.Value"))
        };
        let is_irrelevant = |path: &str, value: &Value| {
            if has_role(path, &["result"]) {
                return !has_returned || is_update(f) && !is_count(path, value);
            }
            if has_role(path, &["value"]) && (only_returns(f) || f == "delete") {
                return true;
            }
            if has_role(path, &["expected", "new"]) && f != "cas" {
                return true;
            }
            path.starts_with("Output.") && has_role(path, &["version"]) && is_update(f)
        };
        if !options.literal {
            fields.retain(|(path, value)| !(is_irrelevant(path, value) && is_zero(value)));
        }
        fields.extend(self.others);
        fields
    }
}

/// Pairs the calls and returns of a `[]porcupine.Event`. Their positions serve as times.
#[derive(Default)]
struct Events {
    position: i64,
    /// Calls without a return yet, by `Id`.
    open: FxHashMap<Value, (Operation, usize)>,
}

impl Events {
    /// Accepts the next JSON object. If it is a whole operation, or the return that completes an
    /// earlier call, returns that operation and its offset. For a call, returns `None`.
    fn accept(
        &mut self,
        fields: Vec<(Text, Value)>,
        offset: usize,
    ) -> Result<Option<(Operation, usize)>, String> {
        // A missing output has no fields, whereas null is a result.
        let mut payload = Value::Map([].into());
        let mut operation = Operation { output: payload.clone(), ..Operation::default() };
        let mut kind = None;
        let mut id = None;
        let is_event = !fields.iter().any(|(name, _)| {
            name.eq_ignore_ascii_case("call") || name.eq_ignore_ascii_case("input")
        });
        for (name, value) in fields {
            match &*name.to_ascii_lowercase() {
                // Go's `int` may be negative. Such a client gets a name.
                "clientid" if matches!(value, Value::Int(..0)) => {
                    operation.client = value.to_string().into()
                }
                "clientid" => operation.client = value,
                "input" | "request" => operation.input = value,
                "call" => operation.call = value,
                "output" | "response" => operation.output = value,
                "return" => operation.returned = value,
                // Porcupine only displays it.
                "metadata" => {}
                "kind" if is_event => kind = Some(value),
                "id" if is_event => id = Some(value),
                "value" if is_event => payload = value,
                _ => operation.others.push((name, value)),
            }
        }
        if !is_event {
            return Ok(Some((operation, offset)));
        }
        let (Some(Value::Bool(is_return)), Some(id)) = (kind, id) else {
            return Err(
                "expected an operation with `Input` and `Call`, or an event with a boolean `Kind` \
                 and an `Id`"
                    .to_owned(),
            );
        };
        self.position += 1;
        let time = Value::Int(self.position);
        if !is_return {
            let call = Operation { input: payload, call: time, ..operation };
            return match self.open.insert(id.clone(), (call, offset)) {
                Some(_) => {
                    Err(format!("expected the return of Id {} before its next call", visible(id)))
                }
                None => Ok(None),
            };
        }
        let (mut call, offset) = self
            .open
            .remove(&id)
            .ok_or_else(|| format!("expected a call with Id {} before its return", visible(id)))?;
        call.others.extend(operation.others);
        Ok(Some((Operation { output: payload, returned: time, ..call }, offset)))
    }

    /// Returns the calls that never returned, in file order.
    fn into_open(self) -> Vec<(Operation, usize)> {
        let mut open: Vec<(Operation, usize)> = self.open.into_values().collect();
        open.sort_unstable_by_key(|(_, offset)| *offset);
        open
    }
}
