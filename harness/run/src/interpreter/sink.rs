//! [`EventSink`]: the destination of the interpreter's events.

use std::sync::{Arc, Mutex};

use labrys_history::{Clock, Draft, Event, RecordError, Recorder};
use labrys_testbed::process::lock;

/// Orders and stores events.
pub trait EventSink: Send + Sync {
    /// Assigns the event its index and timestamp under one lock, so that index order agrees with
    /// time order, and stores it. An error ends the run.
    fn record(&self, draft: Draft) -> Result<Event, RecordError>;
}

impl EventSink for Recorder {
    fn record(&self, draft: Draft) -> Result<Event, RecordError> {
        crate::idle::end();
        Recorder::record(self, draft)
    }
}

/// An in-memory sink for tests. It does not validate events.
pub struct MemorySink {
    clock: Arc<dyn Clock>,
    events: Mutex<Vec<Event>>,
}

impl MemorySink {
    /// Creates an empty sink.
    pub fn new(clock: Arc<dyn Clock>) -> MemorySink {
        MemorySink { clock, events: Mutex::default() }
    }

    /// Returns a copy of the events so far.
    pub fn events(&self) -> Vec<Event> {
        lock(&self.events).clone()
    }
}

impl EventSink for MemorySink {
    fn record(&self, draft: Draft) -> Result<Event, RecordError> {
        let mut events = lock(&self.events);
        let event = draft.at(events.len() as u64, self.clock.now_ns());
        events.push(event.clone());
        Ok(event)
    }
}
