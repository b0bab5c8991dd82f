//! A compact notation for histories. Statements are separated by `;`. Each advances the time,
//! unless it starts with `=`.
//!
//! | statement | event |
//! | --- | --- |
//! | `0 inv w1`, `0 inv r`, `0 inv c1>2` | process 0 invokes write 1, read, cas 1 → 2 |
//! | `0 inv add 7` | any other function, with an argument |
//! | `0 ok`, `0 ok 3`, `0 ok nil` | success, with the result of a read |
//! | `0 fail`, `0 fail timeout` | failure, optionally with an error |
//! | `0 unequal` | a `cas` fails because it found another value |
//! | `0 info` | unknown outcome |
//!
//! A key is a prefix of the function: `a:w1`.

use std::collections::BTreeMap;

use labrys_history::{Event, EventKind, History, OrderBy, Process, Value, read_value};

/// Parses a history.
pub fn history(text: &str) -> History {
    let mut open: BTreeMap<u64, Event> = BTreeMap::new();
    let mut events: Vec<Event> = Vec::new();
    for statement in text.split(';').map(str::trim).filter(|statement| !statement.is_empty()) {
        let (is_same_moment, statement) = match statement.strip_prefix('=') {
            Some(rest) => (true, rest.trim()),
            None => (false, statement),
        };
        let last_ns = events.last().map_or(0, |event| event.time_ns);
        let time_ns = if is_same_moment { last_ns } else { last_ns + 1 };
        let words: Vec<&str> = statement.split_whitespace().collect();
        let process: u64 =
            words[0].parse().unwrap_or_else(|_| panic!("no process in {statement:?}"));
        let rest = words[2..].join(" ");
        let mut event = if words[1] == "inv" {
            invocation(&rest)
        } else {
            completion(open.remove(&process).expect("an open operation"), words[1], &rest)
        };
        (event.index, event.time_ns, event.process) =
            (events.len() as u64, time_ns, Process::Client(process));
        if event.kind == EventKind::Invoke {
            open.insert(process, event.clone());
        }
        events.push(event);
    }
    History::from_validated(events).ordered_by(OrderBy::Time)
}

fn invocation(text: &str) -> Event {
    let (key, call) = match text.split_once(':') {
        Some((key, call)) => (Some(Value::from(key)), call),
        None => (None, text),
    };
    let (f, value) = match call.split_at(1) {
        ("r", "") => ("read", Value::Nil),
        ("w", argument) => ("write", value(argument)),
        ("c", arguments) if arguments.contains('>') => {
            let pair = arguments.split('>').map(value).collect();
            ("cas", Value::Vector(pair))
        }
        _ => call.split_once(' ').map_or((call, Value::Nil), |(f, argument)| (f, value(argument))),
    };
    let mut event = Event::new(0, 0, Process::Client(0), EventKind::Invoke, f, value);
    event.key = key;
    event
}

fn completion(invoked: Event, kind: &str, text: &str) -> Event {
    let (kind, text) =
        if kind == "unequal" { ("fail", "precondition-failed") } else { (kind, text) };
    let kind = EventKind::named(kind).unwrap_or_else(|| panic!("no such kind: {kind}"));
    let event = Event { kind, ..invoked };
    match kind {
        _ if text.is_empty() => event,
        EventKind::Ok => Event { value: value(text), ..event },
        _ => event.with_error(Some(Value::keyword(text))),
    }
}

fn value(text: &str) -> Value {
    read_value(text).expect("EDN")
}
