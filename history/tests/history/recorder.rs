//! Tests the recorder within one process. The module `crash` tests what happens when the recording
//! process is killed.

use std::io::{self, Write};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use labrys_history::{
    Clock, Draft, Event, EventKind, MonotonicClock, Process, ReadOptions, RecordError, Recorder,
    Sink, Value, read_history,
};

/// A manually advanced clock.
#[derive(Debug, Default)]
struct ManualClock {
    now_ns: AtomicU64,
}

impl ManualClock {
    /// Returns a clock that reads `now_ns`.
    fn at(now_ns: u64) -> ManualClock {
        ManualClock { now_ns: AtomicU64::new(now_ns) }
    }

    /// Sets the time. It may go backwards: a [`Recorder`] keeps timestamps
    /// monotonic.
    fn set(&self, now_ns: u64) {
        self.now_ns.store(now_ns, Ordering::SeqCst);
    }

    /// Advances the time by `by_ns`.
    fn advance(&self, by_ns: u64) {
        self.now_ns.fetch_add(by_ns, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now_ns(&self) -> u64 {
        self.now_ns.load(Ordering::SeqCst)
    }
}

fn read(path: &Path) -> Vec<Event> {
    let report =
        read_history(path, &ReadOptions::default()).expect("what the recorder wrote can be read");
    assert_eq!(report.warnings, []);
    report.history.events().to_vec()
}

fn write_of(process: u64, number: i64) -> Draft {
    Draft::new(Process::Client(process), EventKind::Invoke, "write", Value::Int(number))
}

/// The deadline that turns a hang into a failure.
const HANG_TIMEOUT: Duration = Duration::from_secs(60);

/// A fake disk that can stall or fill up.
#[derive(Clone, Default)]
struct Disk(Arc<(Mutex<State>, Condvar)>);

#[derive(Default)]
struct State {
    has_write_started: bool,
    /// Whether writes block.
    is_stalled: bool,
    /// The capacity of the disk, in bytes. Once it is reached, the next write fails and the limit
    /// is lifted.
    room_bytes: Option<usize>,
    bytes: usize,
    lines: usize,
    syncs: u32,
}

impl Disk {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().unwrap()
    }

    /// Waits until `condition` holds.
    fn wait_for(&self, condition: impl Fn(&State) -> bool) {
        let waited =
            self.0.1.wait_timeout_while(self.state(), HANG_TIMEOUT, |state| !condition(state));
        if waited.unwrap().1.timed_out() {
            // Dropping the recorder flushes, which must not block.
            self.release();
            panic!("timed out waiting for the state of the fake disk");
        }
    }

    fn release(&self) {
        self.state().is_stalled = false;
        self.0.1.notify_all();
    }
}

impl Write for Disk {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let changed = &self.0.1;
        let mut state = self.state();
        state.has_write_started = true;
        changed.notify_all();
        let mut state = changed.wait_while(state, |state| state.is_stalled).unwrap();
        let room = state.room_bytes.map_or(usize::MAX, |room| room - state.bytes);
        if room == 0 {
            // Lift the limit, to test that the recorder keeps failing even when the disk has space
            // again.
            state.room_bytes = None;
            return Err(io::ErrorKind::StorageFull.into());
        }
        let taken = &bytes[..bytes.len().min(room)];
        state.bytes += taken.len();
        state.lines += taken.iter().filter(|byte| **byte == b'\n').count();
        changed.notify_all();
        Ok(taken.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Sink for Disk {
    fn sync(&mut self) -> io::Result<()> {
        self.state().syncs += 1;
        Ok(())
    }
}

fn recorder_to(disk: &Disk) -> Recorder {
    Recorder::with_sink("the-file", Box::new(disk.clone()), ManualClock::default()).unwrap()
}

#[test]
fn an_event_gets_the_next_index_and_the_time_of_the_clock() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history.jsonl");
    let clock = Arc::new(ManualClock::at(5));
    let recorder = Recorder::create(&path, Arc::clone(&clock)).unwrap();
    let invocation = recorder.record(write_of(3, 1).with_key(Some(Value::Int(7)))).unwrap();
    clock.advance(10);
    let completion = Draft::completion(&invocation, EventKind::Info, Value::Nil)
        .with_error(Some(Value::keyword("timed-out")));
    let completion = recorder.record(completion).unwrap();
    assert_eq!((invocation.index, invocation.time_ns), (0, 5));
    assert_eq!((completion.index, completion.time_ns), (1, 15));
    recorder.finish().unwrap();
    let text = std::fs::read_to_string(&path).unwrap();
    assert_eq!(
        text,
        "{\"index\":0,\"time_ns\":5,\"process\":3,\"kind\":\"invoke\",\"f\":\"write\",\"key\":7,\
         \"value\":1,\"labrys-history\":8}\n\
         {\"index\":1,\"time_ns\":15,\"process\":3,\"kind\":\"info\",\"f\":\"write\",\"key\":7,\
         \"value\":null,\"error\":{\"$keyword\":\"timed-out\"}}\n"
    );
    assert_eq!(read(&path), [invocation, completion]);
}

#[test]
fn time_never_decreases_even_if_the_clock_does() {
    let clock = Arc::new(ManualClock::at(100));
    let recorder =
        Recorder::with_sink("memory", Box::new(Disk::default()), Arc::clone(&clock)).unwrap();
    assert_eq!(recorder.record(write_of(0, 0)).unwrap().time_ns, 100);
    clock.set(40);
    assert_eq!(recorder.record(write_of(1, 0)).unwrap().time_ns, 100);
    clock.set(101);
    assert_eq!(recorder.record(write_of(2, 0)).unwrap().time_ns, 101);
}

#[test]
fn lines_indices_and_times_agree_under_concurrent_recording() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history.jsonl");
    let recorder = Recorder::create(&path, MonotonicClock::start()).unwrap();
    const EACH: i64 = 2_000;
    std::thread::scope(|scope| {
        for process in 0..8 {
            let recorder = &recorder;
            scope.spawn(move || {
                for number in 0..EACH {
                    let invocation = recorder.record(write_of(process, number)).unwrap();
                    recorder
                        .record(Draft::completion(&invocation, EventKind::Ok, Value::Nil))
                        .unwrap();
                }
            });
        }
    });
    recorder.finish().unwrap();
    // The reader rejects reordered, unmatched or repeated events.
    let events = read(&path);
    assert!(events.iter().map(|event| event.index).eq(0..8 * 2 * EACH as u64));
}

#[test]
fn what_was_recorded_reaches_the_sink_without_any_further_call() {
    let disk = Disk::default();
    let recorder = recorder_to(&disk);
    for lines in 1..3 {
        recorder.record(write_of(lines as u64, 1)).unwrap();
        disk.wait_for(|state| state.lines == lines);
    }
}

#[test]
fn dropping_a_recorder_writes_everything_and_finishing_it_syncs() {
    let disk = Disk::default();
    recorder_to(&disk).record(write_of(0, 1)).unwrap();
    assert_eq!(disk.state().lines, 1);
    assert_eq!(disk.state().syncs, 0);
    recorder_to(&disk).finish().unwrap();
    assert_eq!(disk.state().syncs, 1);
}

#[test]
fn a_full_disk_fails_every_later_call() {
    let disk = Disk::default();
    disk.state().room_bytes = Some(30);
    let recorder = recorder_to(&disk);
    recorder
        .record(write_of(0, 1))
        .expect("the event is only buffered, so the full disk is not noticed yet");
    let error = recorder.finish().unwrap_err();
    assert!(error.to_string().starts_with("cannot write the-file: "), "{error}");
    for _ in 0..2 {
        assert!(matches!(
            recorder.record(write_of(1, 1)),
            Err(RecordError::Io { what: "write", .. })
        ));
        assert!(matches!(recorder.finish(), Err(RecordError::Io { what: "write", .. })));
    }
    assert_eq!(disk.state().bytes, 30, "nothing is written after a torn line");
}

#[test]
fn a_full_disk_is_noticed_without_any_flush_by_the_caller() {
    // `/dev/full` gives a real error from a real file.
    let directory = tempfile::tempdir().unwrap();
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
    let recorder =
        Recorder::with_sink(directory.path(), Box::new(full), MonotonicClock::start()).unwrap();
    let clock = MonotonicClock::start();
    let mut processes = 0..;
    let error = loop {
        assert!(
            clock.now_ns() < HANG_TIMEOUT.as_nanos() as u64,
            "the flusher's error was never reported"
        );
        match recorder.record(write_of(processes.next().unwrap(), 1)) {
            Ok(_) => std::thread::yield_now(),
            Err(error) => break error,
        }
    };
    let RecordError::Io { source, .. } = &error else { panic!("{error}") };
    assert_eq!(source.kind(), io::ErrorKind::StorageFull, "{error}");
}

#[test]
fn an_impossible_event_is_refused_and_leaves_no_trace() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history.jsonl");
    let recorder = Recorder::create(&path, ManualClock::default()).unwrap();
    let first = recorder.record(write_of(0, 1)).unwrap();
    let again = recorder.record(write_of(0, 2));
    let problem = |result| match result {
        Err(RecordError::Problem(problem)) => problem.to_string(),
        other => panic!("{other:?}"),
    };
    assert!(problem(again).contains("while its `write` of event 0 is still open"));
    let unmatched =
        recorder.record(Draft::new(Process::Client(9), EventKind::Ok, "write", Value::Nil));
    assert!(
        problem(unmatched).starts_with("process 9 completes `write` with `ok`, but has no open")
    );
    let end = recorder.record(Draft::completion(&first, EventKind::Info, Value::Nil)).unwrap();
    recorder.finish().unwrap();
    assert!(matches!(recorder.record(write_of(1, 4)), Err(RecordError::Finished)));
    recorder.finish().unwrap();
    assert_eq!(read(&path), [first, end]);
}

#[test]
fn a_history_that_exists_is_never_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history.jsonl");
    std::fs::write(&path, "precious").unwrap();
    let error = Recorder::create(&path, ManualClock::default()).err().unwrap();
    assert!(matches!(&error, RecordError::Io { what: "create", .. }), "{error}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "precious");
}

#[test]
fn recording_waits_for_a_slow_disk_instead_of_filling_the_memory() {
    // While the disk is stalled, the recorder could accept 80 MiB only if its buffer were
    // unbounded. A longer wait detects that bug more reliably; a correct recorder passes however
    // long the wait is.
    const OBSERVATION_TIME: Duration = Duration::from_millis(500);
    let disk = Disk::default();
    disk.state().is_stalled = true;
    let recorder = Arc::new(recorder_to(&disk));
    // What is being written does not count against the limit, so that must be little.
    recorder.record(write_of(80, 1)).unwrap();
    disk.wait_for(|state| state.has_write_started);
    let (all_recorded, seen) = std::sync::mpsc::channel();
    // Not a scoped thread, so that a hang cannot hide the test's failure.
    let recording = std::thread::spawn({
        let recorder = Arc::clone(&recorder);
        move || {
            let big = Value::string("x".repeat(1 << 20));
            for process in 0..80 {
                recorder
                    .record(Draft::new(
                        Process::Client(process),
                        EventKind::Invoke,
                        "write",
                        big.clone(),
                    ))
                    .unwrap();
            }
            all_recorded.send(()).unwrap();
        }
    });
    assert!(
        seen.recv_timeout(OBSERVATION_TIME).is_err(),
        "80 MiB were buffered while the disk was stalled"
    );
    disk.release();
    seen.recv_timeout(HANG_TIMEOUT).expect("everything is recorded");
    recording.join().unwrap();
    recorder.finish().unwrap();
    assert_eq!(disk.state().lines, 81);
}

#[test]
fn events_recorded_during_a_failed_write_are_never_written() {
    let disk = Disk::default();
    disk.state().is_stalled = true;
    disk.state().room_bytes = Some(0);
    let recorder = recorder_to(&disk);
    recorder.record(write_of(0, 1)).unwrap();
    disk.wait_for(|state| state.has_write_started);
    recorder.record(write_of(1, 2)).expect("the stalled write has not failed yet");
    disk.release();
    assert!(matches!(recorder.finish(), Err(RecordError::Io { what: "write", .. })));
    assert_eq!(disk.state().bytes, 0);
}
