//! Encodes operations as JSON for external models and checkers, and formats them for people.

use std::fmt::Write as _;
use std::hash::BuildHasher as _;

use labrys_checker::model::Mention;
use labrys_history::{Completion, Operation, Process, Text, Value};
use rustc_hash::FxBuildHasher;
use serde::Deserialize;

use crate::process::{Failure, Include};

/// Maximum number of operations or steps in one request, so that the timeout does not depend on the
/// size of the history.
pub(crate) const BATCH: usize = 1_000;

/// All optional data. Whole-history checkers always receive it.
pub(crate) const ALL: &[Include] = &[Include::Failed, Include::Process, Include::Time];

/// The response to `operations`. Each list has one element for each operation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OperationsResponse {
    pub partitions: Option<Vec<Value>>,
    pub read_only: Option<Vec<bool>>,
    pub values: Option<Vec<Value>>,
}

/// Returns the request that defines these operations, each given by its ID and its [`members`].
pub(crate) fn operations_request<S: AsRef<str>>(
    operations: impl Iterator<Item = (u64, S)>,
) -> String {
    let mut request = r#"{"request":"operations","operations":"#.to_owned();
    list(&mut request, ['[', ']'], operations, |out, (id, members)| {
        let _ = write!(out, r#"{{"id":{id},{}}}"#, members.as_ref());
    });
    request + "}"
}

/// Returns the `"name":value` members of an operation's JSON object, without the ID and the braces.
/// Two operations give the same text if a model cannot tell them apart.
pub(crate) fn members(operation: &Operation, include: &[Include]) -> String {
    let mut out = r#""f":"#.to_owned();
    string(&mut out, operation.f());
    let completion = operation.completion();
    let _ = write!(out, r#","outcome":"{}""#, completion.kind());
    let (result, error) = match completion {
        Completion::Ok { value, .. } => (Some(value), None),
        Completion::Fail { error, .. } | Completion::Info { error, .. } => (None, error),
    };
    let values = [
        ("key", operation.key()),
        ("value", Some(operation.value())),
        ("result", result),
        ("error", error),
    ];
    for (name, value) in values {
        if let Some(value) = value.filter(|value| !value.is_nil()) {
            let _ = write!(out, r#","{name}":"#);
            json(&mut out, value);
        }
    }
    let returned = operation
        .result_fields()
        .iter()
        .filter(|field| include.contains(&Include::Process) || !is_routing(field));
    for (name, fields) in [
        ("fields", operation.fields().iter().collect::<Vec<_>>()),
        ("result_fields", returned.collect()),
    ] {
        if !fields.is_empty() {
            let _ = write!(out, r#","{name}":"#);
            object(&mut out, fields.iter().map(|(name, value)| (name.to_string(), value)));
        }
    }
    if include.contains(&Include::Process) {
        out.push_str(r#","process":"#);
        match operation.process() {
            Process::Client(number) => out.push_str(&number.to_string()),
            Process::Named(name) => string(&mut out, name),
        }
    }
    if include.contains(&Include::Time) {
        times(&mut out, operation);
    }
    out
}

/// Returns the parts of what [`members`] tells a model, apart from times.
pub(crate) fn mentions(operation: &Operation, include: &[Include]) -> Vec<Mention> {
    let completion = operation.completion();
    let mut out = vec![tag((operation.f(), completion.kind() as u8))];
    let outcome = match completion {
        Completion::Ok { value, .. } => Some(value),
        Completion::Fail { error, .. } => error,
        Completion::Info { .. } => None,
    };
    let fields = operation.fields().iter().chain(operation.result_fields());
    let fields = fields.filter(|field| !is_routing(field)).map(|(_, value)| value);
    for value in
        [Some(operation.value()), outcome, operation.key()].into_iter().flatten().chain(fields)
    {
        add_mentions(&mut out, value);
    }
    if include.contains(&Include::Process) {
        out.push(tag(operation.process()));
    }
    out
}

fn tag(of: impl std::hash::Hash) -> Mention {
    Mention::Tag(FxBuildHasher.hash_one(of))
}

/// Appends the numbers and texts in `value`. Those that a model gets as equal are equal.
pub(crate) fn add_mentions(out: &mut Vec<Mention>, value: &Value) {
    match value {
        Value::Nil | Value::Bool(_) => out.push(tag(value)),
        Value::Int(number) => out.push(Mention::Number((*number).into())),
        Value::Float(number) if number.fract() == 0.0 => out.push(Mention::Number(*number as i128)),
        Value::String(text) | Value::Keyword(text) | Value::Symbol(text) => {
            out.push(Mention::Text(text.as_bytes().into()))
        }
        Value::List(elements) | Value::Vector(elements) | Value::Set(elements) => {
            elements.iter().for_each(|element| add_mentions(out, element))
        }
        Value::Map(entries) => entries.iter().for_each(|(key, value)| {
            add_mentions(out, key);
            add_mentions(out, value);
        }),
        _ => out.push(Mention::Text(value.to_string().into_bytes().into())),
    }
}

/// Returns whether a field of a completion only says which node served the operation.
fn is_routing((name, _): &(Text, Value)) -> bool {
    name == "node"
}

fn times(out: &mut String, operation: &Operation) {
    let _ = write!(
        out,
        r#","start_ns":{},"invoked_at":{}"#,
        operation.invoke_time_ns(),
        operation.invoked_at()
    );
    // An operation with an unknown outcome gets no end time, because it may take effect after its
    // client gave up.
    if let Completion::Ok { time_ns, .. } | Completion::Fail { time_ns, .. } =
        operation.completion()
        && let Some(at) = operation.completed_at()
    {
        let _ = write!(out, r#","end_ns":{time_ns},"completed_at":{at}"#);
    }
}

/// Appends `value` as plain JSON. Keywords become strings, and lists and sets become arrays. Sets
/// and maps are sorted.
pub(crate) fn json(out: &mut String, value: &Value) {
    // What JSON lacks is sent as EDN, whichever file it came from.
    let _notation = labrys_history::Notation::Edn.enter();
    match value {
        Value::Nil => out.push_str("null"),
        Value::Bool(_) | Value::Int(_) => out.push_str(&value.to_string()),
        Value::BigInt(digits) => out.push_str(digits),
        Value::Float(number) if number.is_finite() => out.push_str(&format!("{number:?}")),
        Value::String(text) | Value::Keyword(text) | Value::Symbol(text) => string(out, text),
        Value::List(elements) | Value::Vector(elements) => {
            list(out, ['[', ']'], elements.iter(), json)
        }
        Value::Set(elements) => {
            let mut sorted: Vec<&Value> = elements.iter().collect();
            sorted.sort_unstable();
            list(out, ['[', ']'], sorted.into_iter(), json);
        }
        Value::Map(entries) => {
            let name = |key: &Value| key.as_text().map_or_else(|| key.to_string(), str::to_owned);
            object(out, entries.iter().map(|(key, value)| (name(key), value)));
        }
        _ => string(out, &value.to_string()),
    }
}

fn object<'v>(out: &mut String, entries: impl Iterator<Item = (String, &'v Value)>) {
    let mut sorted: Vec<(String, &Value)> = entries.collect();
    sorted.sort_unstable();
    list(out, ['{', '}'], sorted.into_iter(), |out, (name, value)| {
        string(out, &name);
        out.push(':');
        json(out, value);
    });
}

fn string(out: &mut String, text: &str) {
    out.push_str(&serde_json::to_string(text).expect("every string can be written as JSON"));
}

/// Appends `items` between `brackets`, separated by commas.
pub(crate) fn list<T>(
    out: &mut String,
    brackets: [char; 2],
    items: impl Iterator<Item = T>,
    mut append: impl FnMut(&mut String, T),
) {
    out.push(brackets[0]);
    for (position, item) in items.enumerate() {
        if position > 0 {
            out.push(',');
        }
        append(out, item);
    }
    out.push(brackets[1]);
}

/// Describes an operation: `put "x" 3 version=1`, `get "x" → 3`. The key is left out if it names
/// the operation's `partition`.
pub(crate) fn describe(operation: &Operation, partition: Option<&Value>) -> String {
    let show = |(name, value): &(Text, Value)| format!(" {name}={value}");
    let key = operation.key().filter(|&key| Some(key) != partition);
    let arguments = key.into_iter().chain(Some(operation.value()).filter(|value| !value.is_nil()));
    let arguments: String = arguments.map(|value| format!(" {value}")).collect();
    let outcome = match operation.completion() {
        Completion::Ok { value, .. }
            if !operation.value().is_nil() && (value == operation.value() || value.is_nil()) =>
        {
            String::new()
        }
        Completion::Ok { value, .. } => format!(" → {value}"),
        Completion::Fail { error: Some(error), .. } => format!(" → failed with {error}"),
        Completion::Fail { .. } => " → failed".to_owned(),
        Completion::Info { .. } => " → unknown".to_owned(),
    };
    let given: String = operation.fields().iter().map(show).collect();
    // An operation that was read from a single record has the same fields on its invocation and its
    // completion. Show them once.
    let returned: String = operation
        .result_fields()
        .iter()
        .filter(|field| !is_routing(field) && !operation.fields().contains(field))
        .map(show)
        .collect();
    format!("{}{arguments}{given}{outcome}{returned}", operation.f())
}

/// Returns a function that describes an operation by its ID, for error messages.
pub(crate) fn by_id<'o>(operations: &'o [Operation]) -> impl Fn(u64) -> Option<String> + 'o {
    |id| {
        let operation = operations.iter().find(|operation| operation.invoke_index() == id)?;
        Some(format!("#{id} ({})", describe(operation, None)))
    }
}

/// Fails unless the list `name` in a response has `expected` elements, one for each item of the
/// request.
pub(crate) fn expect_length<T>(
    name: &str,
    responses: &[T],
    expected: usize,
) -> Result<(), Failure> {
    let length = responses.len();
    if length == expected {
        return Ok(());
    }
    Err(format!("`{name}` in its response has {length} elements instead of {expected}").into())
}
