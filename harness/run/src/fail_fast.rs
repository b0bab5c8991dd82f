//! [`FailFast`]: an event sink that checks the history as it grows, and stops the run at the first violation.
//!
//! The [`online`](labrys_checker::online) search runs on its own thread, so it never delays recording. It gives up if
//! it lags by a million events or exhausts its budget, and the run then continues unchecked.
//!
//! This does not produce the verdict: all checkers still run on the recorded history afterwards.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use labrys_checker::models::ModelChoiceError;
use labrys_checker::online::{Status, Violation};
use labrys_checker::{Budget, Linearizable, catalog};
use labrys_history::{Draft, Event, RecordError};
use labrys_testbed::process::lock;

use crate::interpreter::{EventSink, Stop};

/// With a longer backlog, the check would use too much memory and stop the run too late to be useful.
const MAX_BACKLOG: usize = 1_000_000;

/// The outcome of the online check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnlineOutcome {
    /// No violation was found.
    Fine,
    /// A violation was found, and the run was stopped.
    Violated(Violation),
    /// The check gave up for this reason, and the run continued.
    GaveUp(String),
}

pub struct FailFast {
    sink: Arc<dyn EventSink>,
    /// Locked while recording, so that events are queued in index order. `None` once the check has ended.
    queue: Mutex<Option<Sender<Event>>>,
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<OnlineOutcome>>>,
}

#[derive(Debug, Default)]
struct Shared {
    /// The number of queued events. Exceeds [`MAX_BACKLOG`] after an overflow.
    backlog: AtomicUsize,
    is_cancelled: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub time_limit: Duration,
    pub memory_limit_bytes: usize,
}

impl FailFast {
    /// Returns whether this model can be checked online. Transactions and bank accounts need the whole history.
    pub fn supports(model: &str) -> bool {
        catalog::find(model, None).is_ok()
    }

    /// Forwards events to `sink`, and requests `stop` when they violate `model`.
    pub fn start(
        sink: Arc<dyn EventSink>,
        model: &str,
        limits: Limits,
        stop: Stop,
    ) -> Result<Arc<FailFast>, ModelChoiceError> {
        let model = catalog::find(model, None)?;
        let (sender, events) = channel();
        let shared = Arc::new(Shared::default());
        let thread_shared = Arc::clone(&shared);
        let thread = std::thread::spawn(move || check_events(model, &events, &thread_shared, limits, &stop));
        let queue = Mutex::new(Some(sender));
        Ok(Arc::new(FailFast { sink, queue, shared, thread: Mutex::new(Some(thread)) }))
    }

    /// Cancels the check and returns its outcome. Events that are still queued are checked only by the checkers that run after the test.
    /// Later calls return `Fine`.
    pub fn finish(&self) -> OnlineOutcome {
        self.shared.is_cancelled.store(true, Ordering::Relaxed);
        *lock(&self.queue) = None;
        let thread = lock(&self.thread).take();
        match thread.map(JoinHandle::join) {
            None => OnlineOutcome::Fine,
            Some(Ok(outcome)) => outcome,
            Some(Err(panic)) => std::panic::resume_unwind(panic),
        }
    }
}

impl EventSink for FailFast {
    fn record(&self, draft: Draft) -> Result<Event, RecordError> {
        let mut queue = lock(&self.queue);
        let event = self.sink.record(draft)?;
        if let Some(sender) = &*queue {
            let is_queued = self.shared.backlog.fetch_add(1, Ordering::Relaxed) < MAX_BACKLOG
                && sender.send(event.clone()).is_ok();
            if !is_queued {
                *queue = None;
            }
        }
        Ok(event)
    }
}

/// Checks events until it finds a violation, the queue closes, or the budget is exhausted.
fn check_events(
    model: Linearizable,
    events: &Receiver<Event>,
    shared: &Shared,
    limits: Limits,
    stop: &Stop,
) -> OnlineOutcome {
    let started = Instant::now();
    let nanoseconds = || u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX);
    let step_began_ns = AtomicU64::new(0);
    let clock = || Duration::from_nanos(nanoseconds() - step_began_ns.load(Ordering::Relaxed));
    let budget = Budget { cancelled: Some(&shared.is_cancelled), ..Budget::unlimited() };
    let budget = budget.with_memory_limit_bytes(limits.memory_limit_bytes);
    let mut online = model.online(budget.with_time_limit(&clock, limits.time_limit));
    for event in events {
        if shared.is_cancelled.load(Ordering::Relaxed) {
            break;
        }
        if shared.backlog.fetch_sub(1, Ordering::Relaxed) > MAX_BACKLOG {
            return OnlineOutcome::GaveUp(format!("it fell behind by {MAX_BACKLOG} events"));
        }
        step_began_ns.store(nanoseconds(), Ordering::Relaxed);
        match online.event(&event) {
            Ok(Status::Fine) => {}
            Ok(Status::Violated(violation)) => {
                stop.request();
                return OnlineOutcome::Violated(violation.clone());
            }
            Ok(Status::Unknown(_)) if shared.is_cancelled.load(Ordering::Relaxed) => break,
            Ok(Status::Unknown(reason)) => return OnlineOutcome::GaveUp(reason.clone()),
            // The checkers that run after the test will report the same error.
            Err(error) => return OnlineOutcome::GaveUp(error.to_string()),
        }
    }
    OnlineOutcome::Fine
}

#[cfg(test)]
mod tests {
    use labrys_history::{EventKind, MonotonicClock, Process, Value};

    use super::*;
    use crate::interpreter::MemorySink;

    const LIMITS: Limits = Limits { time_limit: Duration::from_secs(60), memory_limit_bytes: 1 << 30 };

    fn checking(limits: Limits, stop: &Stop) -> Arc<FailFast> {
        let sink = Arc::new(MemorySink::new(Arc::new(MonotonicClock::start())));
        FailFast::start(sink, "cas-register", limits, stop.clone()).expect("a known model")
    }

    fn operate(sink: &FailFast, f: &str, invoked: Value, value: Value) {
        for (kind, value) in [(EventKind::Invoke, invoked), (EventKind::Ok, value)] {
            let draft = Draft::new(Process::Client(0), kind, f, value).with_key(Some(Value::Int(1)));
            sink.record(draft).expect("the in-memory sink cannot fail");
        }
    }

    #[tokio::test]
    async fn the_first_violation_stops_the_run_and_is_named() {
        let stop = Stop::new();
        let sink = checking(LIMITS, &stop);
        operate(&sink, "write", Value::Int(1), Value::Int(1));
        operate(&sink, "read", Value::Nil, Value::Int(2));
        // An event is checked only after a later one arrives.
        operate(&sink, "read", Value::Nil, Value::Int(1));
        stop.requested().await;
        let expected = Violation { key: Some(Value::Int(1)), prefix_end: 3, operation: 2 };
        assert_eq!(sink.finish(), OnlineOutcome::Violated(expected));
        operate(&sink, "read", Value::Nil, Value::Int(1));
        assert_eq!(sink.finish(), OnlineOutcome::Fine, "the check has ended");
    }

    #[tokio::test]
    async fn a_linearizable_history_does_not_stop_the_run() {
        let stop = Stop::new();
        let sink = checking(LIMITS, &stop);
        for value in 0..1000 {
            operate(&sink, "write", Value::Int(value), Value::Int(value));
            operate(&sink, "read", Value::Nil, Value::Int(value));
        }
        assert_eq!(sink.finish(), OnlineOutcome::Fine);
        assert!(!stop.is_requested());
    }

    #[tokio::test]
    async fn an_exhausted_budget_ends_the_check_but_not_the_run() {
        let stop = Stop::new();
        let sink = checking(Limits { memory_limit_bytes: 0, ..LIMITS }, &stop);
        let has_ended = || sink.thread.lock().unwrap().as_ref().is_none_or(JoinHandle::is_finished);
        while !has_ended() {
            operate(&sink, "write", Value::Int(1), Value::Int(1));
            tokio::task::yield_now().await;
        }
        match sink.finish() {
            OnlineOutcome::GaveUp(reason) => assert!(reason.contains("memory limit"), "{reason}"),
            other => panic!("{other:?}"),
        }
        assert!(!stop.is_requested());
    }
}
