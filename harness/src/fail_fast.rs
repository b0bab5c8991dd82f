//! [`FailFast`]: a recorder that checks what it records, and stops the run at the first violation.
//!
//! The checking is the checker's [`online`](labrys_checker::online) search, in a thread of its own: whoever records waits for
//! the recording only. That thread may lag behind, by a million events at most; then, or when the search's budget runs
//! out, it gives up, and the run goes on to its end as if nobody had looked.
//!
//! What it is not: a verdict. The history so far is checked as a whole afterwards, with evidence, by all checkers.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use labrys_checker::models::ModelChoiceError;
use labrys_checker::online::{Status, Violation};
use labrys_checker::{Budget, Linearizable, models};
use labrys_history::{Draft, Event, RecordError};
use labrys_testbed::process::lock;

use crate::interpreter::{EventSink, Stop};

/// The check is given up when so many events wait for it: it would stop the run too late to be of use, and they take memory.
const MOST_BEHIND: usize = 1_000_000;

/// What the check came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It saw no violation among what was complete.
    Fine,
    /// It saw one, and stopped the run.
    Violated(Violation),
    /// It gave up, for this reason, and the run went on without it.
    GaveUp(String),
}

pub struct FailFast {
    sink: Arc<dyn EventSink>,
    /// Under one lock with the recording, so that events arrive in the order of their indices. `None`: nobody listens (any more).
    queue: Mutex<Option<Sender<Event>>>,
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<Ending>>>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Events that wait; one more than [`MOST_BEHIND`] when they became too many.
    behind: AtomicUsize,
    is_over: AtomicBool,
}

#[derive(Clone, Copy, Debug)]
pub struct Means {
    pub time_limit: Duration,
    pub memory_limit_bytes: usize,
}

impl FailFast {
    /// Whether histories of this model can be checked while they grow. Transactions and accounts are checked as a whole.
    pub fn can_follow(model: &str) -> bool {
        models::find(model, None).is_ok()
    }

    /// Records with `sink`, and gives `stop` when what is recorded violates `model`.
    pub fn start(
        sink: Arc<dyn EventSink>,
        model: &str,
        means: Means,
        stop: Stop,
    ) -> Result<Arc<FailFast>, ModelChoiceError> {
        let model = models::find(model, None)?;
        let (sender, events) = channel();
        let shared = Arc::new(Shared::default());
        let its_share = Arc::clone(&shared);
        let thread = std::thread::spawn(move || follow(model, &events, &its_share, means, &stop));
        let queue = Mutex::new(Some(sender));
        Ok(Arc::new(FailFast { sink, queue, shared, thread: Mutex::new(Some(thread)) }))
    }

    /// Ends the checking at once, when the clients are done: what waits is left to the check of the whole history. What it came
    /// to; a second time: fine.
    pub fn finish(&self) -> Ending {
        self.shared.is_over.store(true, Ordering::Relaxed);
        *lock(&self.queue) = None;
        let thread = lock(&self.thread).take();
        match thread.map(JoinHandle::join) {
            None => Ending::Fine,
            Some(Ok(ending)) => ending,
            Some(Err(panic)) => std::panic::resume_unwind(panic),
        }
    }
}

impl EventSink for FailFast {
    fn record(&self, draft: Draft) -> Result<Event, RecordError> {
        let mut queue = lock(&self.queue);
        let event = self.sink.record(draft)?;
        if let Some(sender) = &*queue {
            let is_taken = self.shared.behind.fetch_add(1, Ordering::Relaxed) < MOST_BEHIND
                && sender.send(event.clone()).is_ok();
            if !is_taken {
                *queue = None;
            }
        }
        Ok(event)
    }
}

/// The checking thread: until a violation, the end of the events, or the end of its means.
fn follow(
    model: Linearizable,
    events: &Receiver<Event>,
    shared: &Shared,
    means: Means,
    stop: &Stop,
) -> Ending {
    let started = Instant::now();
    let nanoseconds = || u64::try_from(started.elapsed().as_nanos()).unwrap_or(u64::MAX);
    let step_began_ns = AtomicU64::new(0);
    let clock = || Duration::from_nanos(nanoseconds() - step_began_ns.load(Ordering::Relaxed));
    let budget = Budget { cancelled: Some(&shared.is_over), ..Budget::unlimited() };
    let budget = budget.with_memory_limit_bytes(means.memory_limit_bytes);
    let mut online = model.online(budget.with_time_limit(&clock, means.time_limit));
    for event in events {
        if shared.is_over.load(Ordering::Relaxed) {
            break;
        }
        if shared.behind.fetch_sub(1, Ordering::Relaxed) > MOST_BEHIND {
            return Ending::GaveUp(format!("it fell behind by {MOST_BEHIND} events"));
        }
        step_began_ns.store(nanoseconds(), Ordering::Relaxed);
        match online.event(&event) {
            Ok(Status::Fine) => {}
            Ok(Status::Violated(violation)) => {
                stop.give();
                return Ending::Violated(violation.clone());
            }
            Ok(Status::Unknown(_)) if shared.is_over.load(Ordering::Relaxed) => break,
            Ok(Status::Unknown(reason)) => return Ending::GaveUp(reason.clone()),
            // The check of the whole history will say the same, as an error.
            Err(error) => return Ending::GaveUp(error.to_string()),
        }
    }
    Ending::Fine
}

#[cfg(test)]
mod tests {
    use labrys_history::{EventKind, MonotonicClock, Process, Value};

    use super::*;
    use crate::interpreter::MemorySink;

    const MEANS: Means = Means { time_limit: Duration::from_secs(60), memory_limit_bytes: 1 << 30 };

    fn checking(means: Means, stop: &Stop) -> Arc<FailFast> {
        let sink = Arc::new(MemorySink::new(Arc::new(MonotonicClock::start())));
        FailFast::start(sink, "cas-register", means, stop.clone()).expect("a known model")
    }

    fn operate(sink: &FailFast, f: &str, invoked: Value, value: Value) {
        for (kind, value) in [(EventKind::Invoke, invoked), (EventKind::Ok, value)] {
            let draft = Draft::new(Process::Client(0), kind, f, value).with_key(Some(Value::Int(1)));
            sink.record(draft).expect("memory takes everything");
        }
    }

    #[tokio::test]
    async fn the_first_violation_stops_the_run_and_is_named() {
        let stop = Stop::new();
        let sink = checking(MEANS, &stop);
        operate(&sink, "write", Value::Int(1), Value::Int(1));
        operate(&sink, "read", Value::Nil, Value::Int(2));
        // Time moves on; nothing is checked before it does.
        operate(&sink, "read", Value::Nil, Value::Int(1));
        stop.given().await;
        let expected = Violation { key: Some(Value::Int(1)), prefix_end: 3, operation: 2 };
        assert_eq!(sink.finish(), Ending::Violated(expected));
        operate(&sink, "read", Value::Nil, Value::Int(1));
        assert_eq!(sink.finish(), Ending::Fine, "nobody looks any more");
    }

    #[tokio::test]
    async fn a_linearizable_history_does_not_stop_the_run() {
        let stop = Stop::new();
        let sink = checking(MEANS, &stop);
        for value in 0..1000 {
            operate(&sink, "write", Value::Int(value), Value::Int(value));
            operate(&sink, "read", Value::Nil, Value::Int(value));
        }
        assert_eq!(sink.finish(), Ending::Fine);
        assert!(!stop.is_given());
    }

    #[tokio::test]
    async fn a_budget_that_runs_out_ends_the_check_and_not_the_run() {
        let stop = Stop::new();
        let sink = checking(Means { memory_limit_bytes: 0, ..MEANS }, &stop);
        let has_ended = || sink.thread.lock().unwrap().as_ref().is_none_or(JoinHandle::is_finished);
        while !has_ended() {
            operate(&sink, "write", Value::Int(1), Value::Int(1));
            tokio::task::yield_now().await;
        }
        match sink.finish() {
            Ending::GaveUp(reason) => assert!(reason.contains("memory limit"), "{reason}"),
            other => panic!("{other:?}"),
        }
        assert!(!stop.is_given());
    }
}
