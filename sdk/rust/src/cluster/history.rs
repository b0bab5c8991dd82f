//! Records the operations of a test, in the `jsonl` format of `docs/formats.md`.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use serde::Serialize;
use serde_json::{Value, json};

use super::Cluster;

/// The history of a test. All its processes append to one file, because they are clients of the
/// same cluster.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Opened with the first event, because a test without operations has no history to check.
    file: Option<Opened>,
    idle_processes: Vec<u64>,
    /// The ID of the operating system's process to which those belong. A forked child has another.
    owner: u32,
}

#[derive(Debug)]
struct Opened {
    file: File,
    at: Instant,
    /// The same moment on a clock that other processes can read too.
    since_epoch: Duration,
}

impl History {
    fn write(&mut self, mut event: Value) {
        let Opened { file, at, since_epoch } = self.file.get_or_insert_with(|| {
            event["labrys-history"] = json!(2);
            let file = open("history-of-test.jsonl").expect("creating the history");
            let since_epoch = UNIX_EPOCH.elapsed().expect("it is after 1970");
            Opened { file, at: Instant::now(), since_epoch }
        });
        event["time_ns"] = json!((*since_epoch + at.elapsed()).as_nanos() as u64);
        file.write_all(format!("{event}\n").as_bytes()).expect("writing the history");
    }

    fn idle_process(&mut self) -> u64 {
        if self.owner != std::process::id() {
            self.owner = std::process::id();
            self.idle_processes.clear();
        }
        self.idle_processes.pop().unwrap_or_else(|| new_process().expect("numbering a client"))
    }
}

/// Returns a number that no other client of the test has: the position of a byte that it appends.
fn new_process() -> io::Result<u64> {
    let mut clients = open("history-of-test.clients")?;
    clients.write_all(b".")?;
    Ok(clients.stream_position()? - 1)
}

fn open(name: &str) -> io::Result<File> {
    let directory = std::env::var_os("LABRYS_HISTORIES").expect("a run sets it");
    File::options().append(true).create(true).open(Path::new(&directory).join(name))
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
        let process = history.idle_process();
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
