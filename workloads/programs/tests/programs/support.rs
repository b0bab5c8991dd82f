//! Histories and programs for the tests.

use std::path::{Path, PathBuf};
use std::time::Duration;

use labrys_checker::Context;
use labrys_checker::verdict::CheckVerdict;
use labrys_history::{Details, Event, EventKind, History, Process, Text, Value};
use labrys_programs::Program;
use serde_json::Value as Json;

/// Resolves `path` against the root of the repository.
pub fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

/// Builds a history in which each operation has its own process. An operation is an object with
/// `f`, and optionally `key`, `value`, `result`, `outcome`, `error`, `fields` and
/// `during: [start, end]`. By default the operations are `ok` and sequential.
pub fn history(operations: &[Json]) -> History {
    let value = |json: &Json| serde_json::from_value::<Value>(json.clone()).unwrap();
    let mut events = Vec::new();
    for (number, op) in (0..).zip(operations) {
        let [start, end] =
            serde_json::from_value(op["during"].clone()).unwrap_or([10 * number, 10 * number + 5]);
        let outcome = EventKind::named(op["outcome"].as_str().unwrap_or("ok")).unwrap();
        let fields = op["fields"].as_object().into_iter().flatten();
        let fields: Vec<(Text, Value)> =
            fields.map(|(name, json)| (name.into(), value(json))).collect();
        let ends = [
            (start, EventKind::Invoke, &op["value"], Details::new(None, fields)),
            (
                end,
                outcome,
                op.get("result").unwrap_or(&op["value"]),
                Details::new(op.get("error").map(value), vec![]),
            ),
        ];
        for (time, kind, json, details) in ends {
            let event = Event::new(
                0,
                time,
                Process::Client(number),
                kind,
                op["f"].as_str().unwrap(),
                value(json),
            );
            events.push(Event { key: op.get("key").map(value), details, ..event });
        }
    }
    events.sort_by_key(|event| event.time_ns);
    (0..).zip(&mut events).for_each(|(index, event)| event.index = index);
    History::from_validated(events)
}

/// Returns the verdict of a program's first checker on every partition, or the error message.
pub fn check(program: &Program, history: &History) -> Result<CheckVerdict, String> {
    let checkers = program.checkers().map_err(|error| error.to_string())?;
    checkers[0]
        .check(history, &Context { all: true, ..Context::default() })
        .map_err(|error| error.to_string())
}

/// Writes `source` to a file called `name`, and calls `body` with the loaded program.
pub fn with_program<T>(
    name: &str,
    source: &str,
    body: impl FnOnce(Program) -> Result<T, String>,
) -> Result<T, String> {
    use std::os::unix::fs::PermissionsExt as _;

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join(name);
    std::fs::write(&path, source).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    let program = loop {
        match Program::load(&path) {
            // Another test forked while the file was open for writing.
            Err(error) if error.to_string().contains("Text file busy") => std::thread::yield_now(),
            loaded => break loaded.map_err(|error| error.to_string())?,
        }
    };
    body(program.with_timeout(Duration::from_secs(60)))
}
