//! [`Recorder`]: appends events to a file as they happen, from many threads.
//!
//! An event gets its index, its timestamp and its place in the buffer under one lock, so all three
//! orders agree. A background thread flushes the buffer with one `write` at least every
//! [`FLUSH_INTERVAL_MS`] milliseconds, and whenever it is large. Flushed events survive SIGKILL,
//! although the last line may be torn; readers tolerate that. They do not survive a power failure:
//! only [`Recorder::finish`] syncs.
//!
//! Memory is bounded: `record` blocks while [`BUFFER_LIMIT_BYTES`] are unwritten. The first I/O
//! error is sticky, and every later call returns it.
//!
//! `record` is synchronous and O(length of the line). It takes well under a microsecond unless the
//! disk is behind, so async tasks may call it.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use thiserror::Error;

use crate::validate::Validator;
use crate::{Clock, Draft, Event, Problem};

/// The flush interval. An event should reach the file within 100 ms, and half of that is left for
/// the write itself.
const FLUSH_INTERVAL_MS: u64 = 50;
/// The buffer size that triggers an immediate flush.
const BUFFER_HIGH_WATER_BYTES: usize = 256 * 1024;
/// The buffer size at which `record` blocks.
const BUFFER_LIMIT_BYTES: usize = 64 * 1024 * 1024;

/// Why an event was not recorded.
#[derive(Clone, Debug, Error)]
pub enum RecordError {
    /// Creating, writing or syncing the file failed. This error is sticky.
    #[error("cannot {what} {}: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The failed action, such as `create`, `write` or `sync`.
        what: &'static str,
        /// The underlying error.
        source: Arc<io::Error>,
    },
    /// The event violates an invariant, which is a bug in the caller. The recorder remains usable.
    #[error("this event cannot be recorded: {0}")]
    Problem(#[from] Problem),
    /// [`Recorder::finish`] has been called.
    #[error("the recording is finished")]
    Finished,
}

/// The destination of the lines: a file, or a fake in tests.
pub trait Sink: Write + Send {
    /// Makes what was written durable.
    fn sync(&mut self) -> io::Result<()>;
}

impl Sink for File {
    fn sync(&mut self) -> io::Result<()> {
        self.sync_all()
    }
}

/// Appends events to a history file. Share it between threads by reference.
pub struct Recorder {
    shared: Arc<Shared>,
    flusher: Mutex<Option<JoinHandle<()>>>,
}

struct Shared {
    path: PathBuf,
    clock: Box<dyn Clock>,
    state: Mutex<State>,
    /// Signals the flusher that the buffer is large, or that it must stop.
    wake: Condvar,
    /// Signals blocked callers of `record` that the buffer has room.
    room: Condvar,
    /// Lock order: `output` before `state`.
    output: Mutex<Output>,
    /// The bytes that have been written to the present file.
    length_bytes: AtomicU64,
}

#[derive(Default)]
struct State {
    events: u64,
    last_time_ns: u64,
    validator: Validator,
    buffer: Vec<u8>,
    failure: Option<RecordError>,
    finished: bool,
    /// Whether the present file has its first event, which states the version.
    has_version: bool,
    censor: Option<Censor>,
}

type Censor = fn(&Event) -> Option<Event>;

struct Output {
    sink: Box<dyn Sink>,
    /// The buffer being written. It is swapped with the state's buffer, so that neither is
    /// reallocated.
    writing: Vec<u8>,
}

impl Recorder {
    /// Creates a recorder for a new file. Fails if `path` exists.
    pub fn create(
        path: impl AsRef<Path>,
        clock: impl Clock + 'static,
    ) -> Result<Recorder, RecordError> {
        let path = path.as_ref();
        let file = OpenOptions::new().append(true).create_new(true).open(path);
        let file = file.map_err(|error| io_error(path, "create", error))?;
        Recorder::with_sink(path, Box::new(file), clock)
    }

    /// Creates a recorder that writes to `sink`. `path` is used in errors.
    pub fn with_sink(
        path: impl AsRef<Path>,
        sink: Box<dyn Sink>,
        clock: impl Clock + 'static,
    ) -> Result<Recorder, RecordError> {
        let shared = Arc::new(Shared {
            path: path.as_ref().to_owned(),
            clock: Box::new(clock),
            state: Mutex::default(),
            wake: Condvar::new(),
            room: Condvar::new(),
            output: Mutex::new(Output { sink, writing: Vec::new() }),
            length_bytes: AtomicU64::new(0),
        });
        let flusher_shared = Arc::clone(&shared);
        let flusher = std::thread::Builder::new()
            .name("history-flusher".to_owned())
            .spawn(move || flusher_shared.flush_until_finished())
            .map_err(|error| io_error(path.as_ref(), "start the writer thread for", error))?;
        Ok(Recorder { shared, flusher: Mutex::new(Some(flusher)) })
    }

    /// Passes each later event through `censor`, which may return another to write in its place.
    /// [`Recorder::record`] still returns the original.
    #[must_use]
    pub fn with_censor(self, censor: fn(&Event) -> Option<Event>) -> Recorder {
        lock(&self.shared.state).censor = Some(censor);
        self
    }

    /// Assigns the next index and the current time to an event, records it, and returns it.
    ///
    /// Record an invocation before sending any of the request, and a completion after receiving the
    /// whole response.
    pub fn record(&self, draft: Draft) -> Result<Event, RecordError> {
        let mut state = lock(&self.shared.state);
        while state.buffer.len() >= BUFFER_LIMIT_BYTES && state.failure.is_none() {
            state = self.shared.room.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.check()?;
        let time_ns = self.shared.clock.now_ns().max(state.last_time_ns);
        let event = draft.at(state.events, time_ns);
        let length_before = state.buffer.len();
        state.append(&event)?;
        if length_before == 0
            || length_before < BUFFER_HIGH_WATER_BYTES
                && state.buffer.len() >= BUFFER_HIGH_WATER_BYTES
        {
            self.shared.wake.notify_one();
        }
        Ok(event)
    }

    /// Writes all recorded events to the file now. The next call of another method reports any
    /// error.
    pub fn flush(&self) {
        self.shared.flush();
    }

    /// Returns the length of the file, without what is still buffered.
    pub fn length_bytes(&self) -> u64 {
        self.shared.length_bytes.load(Ordering::Relaxed)
    }

    /// Renames the file to `finished`, and goes on in a new one, which begins with `first`. The two
    /// files together are one history.
    pub fn begin_part(&self, finished: &Path, first: Draft) -> Result<(), RecordError> {
        let Shared { path, clock, .. } = &*self.shared;
        let mut output = lock(&self.shared.output);
        let mut state = lock(&self.shared.state);
        state.check()?;
        let mut replace = || -> io::Result<()> {
            output.sink.write_all(&std::mem::take(&mut state.buffer))?;
            std::fs::rename(path, finished)?;
            output.sink = Box::new(OpenOptions::new().append(true).create_new(true).open(path)?);
            Ok(())
        };
        if let Err(error) = replace() {
            return Err(state.failure.insert(io_error(path, "begin a part in", error)).clone());
        }
        self.shared.length_bytes.store(0, Ordering::Relaxed);
        state.has_version = false;
        let event = first.at(state.events, clock.now_ns().max(state.last_time_ns));
        state.append(&event)?;
        drop((state, output));
        self.flush();
        Ok(())
    }

    /// Flushes and syncs the file. Afterwards `record` fails, and calling `finish` again returns
    /// the same result. Dropping the recorder also flushes, but cannot report errors.
    pub fn finish(&self) -> Result<(), RecordError> {
        self.stop();
        self.shared.flush();
        self.shared.sync();
        lock(&self.shared.state).failure.clone().map_or(Ok(()), Err)
    }

    fn stop(&self) {
        lock(&self.shared.state).finished = true;
        self.shared.wake.notify_one();
        if let Some(flusher) = lock(&self.flusher).take() {
            // If the flusher panicked, the caller's flush writes whatever it left.
            let _ = flusher.join();
        }
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.stop();
    }
}

impl State {
    fn check(&self) -> Result<(), RecordError> {
        match &self.failure {
            Some(failure) => Err(failure.clone()),
            None if self.finished => Err(RecordError::Finished),
            None => Ok(()),
        }
    }

    /// Validates and buffers the event. On an error, the state is unchanged.
    fn append(&mut self, event: &Event) -> Result<(), RecordError> {
        self.validator.accept(event)?;
        let censored = self.censor.and_then(|censor| censor(event));
        let written = censored.as_ref().unwrap_or(event);
        serde_json::to_writer(&mut self.buffer, written).expect("every event has a form in JSON");
        if !std::mem::replace(&mut self.has_version, true) {
            crate::marks::add_version(&mut self.buffer);
        }
        self.buffer.push(b'\n');
        (self.events, self.last_time_ns) = (event.index + 1, event.time_ns);
        Ok(())
    }
}

impl Shared {
    /// The flusher's main loop.
    fn flush_until_finished(&self) {
        loop {
            let idle =
                |state: &mut State| !state.finished && state.buffer.len() < BUFFER_HIGH_WATER_BYTES;
            let interval = Duration::from_millis(FLUSH_INTERVAL_MS);
            let is_empty = |state: &mut State| !state.finished && state.buffer.is_empty();
            let state = self
                .wake
                .wait_while(lock(&self.state), is_empty)
                .unwrap_or_else(PoisonError::into_inner);
            let waited = self.wake.wait_timeout_while(state, interval, idle);
            let finished = waited.unwrap_or_else(PoisonError::into_inner).0.finished;
            self.flush();
            if finished {
                return;
            }
        }
    }

    /// Writes the buffer. Nothing is written after an error, because a torn line must stay the last
    /// one.
    fn flush(&self) {
        let mut output = lock(&self.output);
        let Output { sink, writing } = &mut *output;
        {
            let mut state = lock(&self.state);
            std::mem::swap(&mut state.buffer, writing);
            if state.failure.is_some() {
                writing.clear();
            }
        }
        self.room.notify_all();
        if !writing.is_empty() {
            let written = sink.write_all(writing).and_then(|()| sink.flush());
            self.length_bytes.fetch_add(writing.len() as u64, Ordering::Relaxed);
            writing.clear();
            self.set_failure("write", written);
        }
    }

    fn sync(&self) {
        let mut output = lock(&self.output);
        if lock(&self.state).failure.is_none() {
            let synced = output.sink.sync();
            self.set_failure("sync", synced);
        }
    }

    fn set_failure(&self, what: &'static str, result: io::Result<()>) {
        if let Err(error) = result {
            lock(&self.state).failure.get_or_insert(io_error(&self.path, what, error));
            self.room.notify_all();
        }
    }
}

fn io_error(path: &Path, what: &'static str, error: io::Error) -> RecordError {
    RecordError::Io { path: path.to_owned(), what, source: Arc::new(error) }
}

/// Locks `mutex`, and ignores poisoning: the state is updated last, so a panic cannot leave it
/// inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
