//! [`Steps`]: records the calls of a test in the history, for its report.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use labrys_checker::observer::Observation;
use labrys_checker::test_step::{StepResult, TestStep};
use labrys_config::milliseconds;
use labrys_sanitize::{secrets, shell};
use labrys_testbed::process::lock;
use serde_json::Value;

use super::protocol::{Call, CallError, PlacedCall, Until};
use crate::interpreter::EventSink;

/// How much of a command and of its output the history keeps: a few lines of the report.
const MAX_CHARS: usize = 500;

pub(super) struct Steps {
    sink: Arc<dyn EventSink>,
    /// The calls that have not returned, by their number.
    pending: Mutex<BTreeMap<u64, (PlacedCall, Instant)>>,
    calls: AtomicU64,
}

impl Steps {
    pub fn new(sink: Arc<dyn EventSink>) -> Steps {
        Steps { sink, pending: Mutex::default(), calls: AtomicU64::new(0) }
    }

    /// Calls `perform`, and records the call with its result.
    pub fn record(
        &self,
        placed: PlacedCall,
        perform: impl FnOnce(Call) -> Result<Value, CallError>,
    ) -> Result<Value, CallError> {
        let number = self.calls.fetch_add(1, Ordering::Relaxed);
        let call = placed.call.clone();
        lock(&self.pending).insert(number, (placed, Instant::now()));
        let result = perform(call);
        let pending = lock(&self.pending).remove(&number);
        // Only now, because the call may have made secrets known.
        if let Some((PlacedCall { at, call }, began)) = pending
            && let Some(mut what) = describe(&call)
        {
            let shown = match (&call, &result) {
                (Call::Begin { .. }, Ok(begun)) => {
                    what = text_of(&begun["what"]);
                    StepResult::Ok(format!("fault {}", begun["id"]))
                }
                (Call::Log { .. }, Ok(_)) => StepResult::Ok(String::new()),
                (_, Ok(value)) => StepResult::Ok(excerpt(&text_of(value))),
                (_, Err(error)) => StepResult::Error(excerpt(&error.message)),
            };
            self.write(&what, at, milliseconds(began.elapsed()), shown);
        }
        result
    }

    /// Records a step that the test has performed by itself.
    pub fn add(&self, what: &str, at: Option<String>, took_ms: u64, error: Option<String>) {
        let result = match error {
            Some(error) => StepResult::Error(excerpt(&error)),
            None => StepResult::Ok(String::new()),
        };
        self.write(what, at, took_ms, result);
    }

    /// Records the calls that have not returned, because the test is over.
    pub fn abandon(&self) {
        for (PlacedCall { at, call }, began) in
            std::mem::take(&mut *lock(&self.pending)).into_values()
        {
            if let Some(what) = describe(&call) {
                self.write(&what, at, milliseconds(began.elapsed()), StepResult::Unfinished);
            }
        }
    }

    fn write(&self, what: &str, at: Option<String>, took_ms: u64, result: StepResult) {
        let step = TestStep { what: excerpt(what), at, took_ms, result };
        // The run's next event fails alike, and ends it. Until then, the test can still fail.
        let _ = self.sink.record(Observation::Step(step).draft());
    }
}

/// Returns the start of `text`. It is masked first, because a part of a secret is not recognized.
fn excerpt(text: &str) -> String {
    let masked = secrets::mask(text.trim_end());
    match masked.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}…", &masked[..end]),
        None => masked,
    }
}

fn text_of(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(elements) => elements.iter().map(text_of).collect::<Vec<_>>().join(", "),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

fn command_line<'a>(words: impl IntoIterator<Item = &'a String>) -> String {
    // Quoting may change a secret, so that it is not recognized any more.
    let words = words.into_iter().map(|word| shell::word(&secrets::mask(word)));
    words.collect::<Vec<_>>().join(" ")
}

/// Returns a call in words, unless libraries make it unasked.
fn describe(call: &Call) -> Option<String> {
    Some(match call {
        Call::Leaders => "ask who leads".to_owned(),
        Call::Begin { fault } => format!("begin {}", fault.fault.kind_name()),
        Call::End { id } => format!("end fault {id}"),
        Call::Heal => "heal".to_owned(),
        Call::Start(start) => {
            let nodes = start.nodes.join(", ");
            let words = command_line(start.command.iter().chain(&start.arguments).flatten());
            if words.is_empty() {
                format!("start {nodes}")
            } else {
                format!("start {nodes}: {words}")
            }
        }
        Call::Remove { nodes } => format!("remove {}", nodes.join(", ")),
        Call::FormCluster => "form the cluster".to_owned(),
        Call::MayExit { node, allowed: true } => format!("let {node} exit"),
        Call::MayExit { node, allowed: false } => format!("no longer let {node} exit"),
        Call::Run { command, node: Some(node), .. } => format!("{node}$ {}", command_line(command)),
        Call::Run { command, node: None, .. } => format!("$ {}", command_line(command)),
        Call::Log { node, .. } => format!("read the log of {node}"),
        Call::Wait { until, .. } => format!("wait for {}", awaited(until)),
        Call::Hello { .. }
        | Call::Nodes
        | Call::Step { .. }
        | Call::BeginTest { .. }
        | Call::EndTest
        | Call::Finish(_)
        | Call::Note { .. } => return None,
    })
}

fn awaited(until: &Until) -> String {
    match until {
        Until::Leader { other_than, .. } if other_than.is_empty() => "a leader".to_owned(),
        Until::Leader { other_than, .. } => {
            format!("a leader other than {}", other_than.join(", "))
        }
        Until::Ready { node } => format!("{node} to be ready"),
        Until::Exit { node } => format!("{node} to exit"),
        Until::Recovery => "the cluster to recover".to_owned(),
        Until::Log { node, pattern, .. } => format!("{node} to log `{pattern}`"),
        Until::Event { event } => format!("`{event}`"),
        Until::State { state } => format!("`{state}`"),
    }
}
