//! Records the operations of a test, in the `jsonl` format of `docs/formats.md`.

use std::fmt::Display;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::Instant;

use serde::Serialize;
use serde_json::{Value, json};

use super::Cluster;

#[derive(Debug, Default)]
pub(super) struct History {
    /// Created with the first event, because a test without operations has no history to check.
    file: Option<(File, Instant)>,
    idle_processes: Vec<u64>,
    processes: u64,
}

impl History {
    fn write(&mut self, mut event: Value) {
        let (file, start) = self.file.get_or_insert_with(|| {
            event["labrys-history"] = json!(2);
            let directory = std::env::var_os("LABRYS_HISTORIES").expect("a run sets it");
            let file = File::create(Path::new(&directory).join("history-of-test.jsonl"));
            (file.expect("creating the history"), Instant::now())
        });
        event["time_ns"] = json!(start.elapsed().as_nanos() as u64);
        file.write_all(format!("{event}\n").as_bytes()).expect("writing the history");
    }
}

/// An operation in flight. If it is dropped, its outcome is unknown.
#[must_use = "record its outcome with `ok`, `fail` or `unknown`"]
#[derive(Debug)]
pub struct Pending<'a> {
    cluster: &'a Cluster,
    invocation: Value,
    process: u64,
}

impl Cluster {
    /// Records the invocation of `f`, which is checked at the end of the test. Pass `()` as the key
    /// if there is only one object, and as the value if there is no argument.
    pub fn operation(&self, f: &str, key: impl Serialize, value: impl Serialize) -> Pending<'_> {
        let mut invocation = json!({"kind": "invoke", "f": f, "key": key, "value": value});
        let mut history = self.history.lock().expect("an earlier event was lost");
        let process = history.idle_processes.pop().unwrap_or(history.processes);
        history.processes = history.processes.max(process + 1);
        invocation["process"] = json!(process);
        history.write(invocation.clone());
        Pending { cluster: self, invocation, process }
    }
}

impl Pending<'_> {
    /// Records that the operation has succeeded. The result of a write is its argument.
    pub fn ok(self, result: impl Serialize) {
        self.complete("ok", "value", json!(result));
    }

    /// Records that the operation did not take effect and never will.
    pub fn fail(self, reason: impl Display) {
        self.complete("fail", "error", json!(reason.to_string()));
    }

    /// Records that the operation may have taken effect or may do so later, as after a timeout.
    pub fn unknown(self, reason: impl Display) {
        self.complete("info", "error", json!(reason.to_string()));
    }

    fn complete(self, kind: &str, field: &str, value: Value) {
        let mut event = self.invocation;
        event["kind"] = json!(kind);
        event["value"] = Value::Null;
        event[field] = value;
        let mut history = self.cluster.history.lock().expect("an earlier event was lost");
        history.write(event);
        // An operation with an unknown outcome keeps its process forever.
        if kind != "info" {
            history.idle_processes.push(self.process);
        }
    }
}
