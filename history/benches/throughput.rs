//! `cargo bench -p labrys-history`: the throughput of reading, writing and recording histories.
//!
//! Prints the best of a few rounds in MB/s (10^6 bytes) and events/s. Reading and writing are
//! measured in CPU time, recording in wall time. The histories are deterministic: `register` has
//! CAS registers with independent keys, `transactions` is list-append, and `store` is a Porcupine
//! log of a key-value store.
//!
//! Arguments filter the benchmarks by name: `cargo bench -p labrys-history -- 'read porcupine'
//! 'read jsonl'`.

use std::hint::black_box;
use std::io::Write;

use labrys_history::{
    Draft, Event, EventKind, EventRef, Format, History, MonotonicClock, Process, ReadOptions,
    Recorder, Value, read_bytes, write_history,
};
use rustix::time::ClockId;

const ROUNDS: u32 = 5;

/// The CPU time of all threads of this process.
const CPU_TIME: ClockId = ClockId::ProcessCPUTime;

fn main() {
    let events: usize =
        if std::env::args().any(|argument| argument == "--test") { 1_000 } else { 400_000 };
    println!("{:<34} {:>9} {:>12}", "", "MB/s", "events/s");
    let store = store(events as u64 / 2);
    measure(CPU_TIME, "store: read porcupine", store.len(), events, || {
        read(&store, Format::Porcupine)
    });
    for (name, history) in
        [("register", register(events)), ("transactions", transactions(events / 4))]
    {
        let json = written(&history, Format::JsonLines);
        let count = history.events().len();
        // The formats that are not measured are variants of the writable formats and of JSON.
        let formats = Format::ALL
            .iter()
            .filter(|format| Format::WRITABLE.contains(format) || **format == Format::Json);
        for format in formats.copied() {
            let text = written(&history, format);
            measure(CPU_TIME, &format!("{name}: read {format}"), text.len(), count, || {
                read(&text, format)
            });
            if Format::WRITABLE.contains(&format) {
                measure(CPU_TIME, &format!("{name}: write {format}"), text.len(), count, || {
                    written(&history, format)
                });
            }
        }
        measure(CPU_TIME, &format!("{name}: operations"), json.len(), count, || {
            history.operations()
        });
        measure(CPU_TIME, &format!("{name}: operations by key"), json.len(), count, || {
            history.by_key()
        });
        for threads in [1, 4] {
            measure(
                ClockId::Monotonic,
                &format!("{name}: record, {threads} thread(s)"),
                json.len(),
                count,
                || record(&history, threads),
            );
        }
    }
}

/// Returns the filters from the command line.
fn filters() -> impl Iterator<Item = String> {
    std::env::args().skip(1).filter(|argument| !argument.starts_with("--"))
}

fn is_chosen(name: &str) -> bool {
    filters().next().is_none() || filters().any(|filter| name.contains(&filter))
}

fn read(text: &[u8], format: Format) -> History {
    let options = ReadOptions { format: Some(format), ..ReadOptions::default() };
    read_bytes(text, "bench", &options).expect("the benchmark generates valid input").history
}

/// Encodes the history in a writable format, or in elle-cli's JSON, which Labrys itself can only
/// read.
fn written(history: &History, format: Format) -> Vec<u8> {
    let mut text = Vec::new();
    if format == Format::Json {
        write_elle_cli(&mut text, history);
    } else {
        write_history(&mut text, history, format).expect("writing to memory cannot fail");
    }
    text
}

fn write_elle_cli(text: &mut Vec<u8>, history: &History) {
    for (position, event) in history.events().iter().enumerate() {
        let separator = if position == 0 { '[' } else { ',' };
        let EventRef { index, time_ns, process, kind, f, .. } = event;
        write!(
            text,
            "{separator}{{\"index\":{index},\"time\":{time_ns},\"process\":{process},\
             \"type\":\"{kind}\",\"f\":\"{f}\""
        )
        .expect("writing to memory cannot fail");
        let value = event.value.to_string().replace("nil", "null").replace(' ', ",");
        let value = value.replace(":append", "\"append\"").replace(":r", "\"r\"");
        writeln!(text, ",\"value\":{value}}}").expect("writing to memory cannot fail");
    }
    text.push(b']');
}

fn now_ns(clock: ClockId) -> u64 {
    let time = rustix::time::clock_gettime(clock);
    time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
}

/// Runs `work` several times and prints the best result.
fn measure<T>(
    clock: ClockId,
    name: &str,
    bytes: usize,
    events: usize,
    mut work: impl FnMut() -> T,
) {
    if !is_chosen(name) {
        return;
    }
    let mut best_ns = u64::MAX;
    for _ in 0..ROUNDS {
        let start_ns = now_ns(clock);
        let result = black_box(work());
        best_ns = best_ns.min(now_ns(clock) - start_ns);
        // Exclude deallocation from the measurement.
        drop(result);
    }
    let seconds = best_ns.max(1) as f64 / 1e9;
    println!("{name:<34} {:>9.0} {:>12.0}", bytes as f64 / 1e6 / seconds, events as f64 / seconds);
}

/// Records all events to a temporary file, with the processes divided among the threads.
fn record(history: &History, threads: u64) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("history.jsonl");
    let recorder = Recorder::create(path, MonotonicClock::start()).expect("a new file");
    std::thread::scope(|scope| {
        for thread in 0..threads {
            let recorder = &recorder;
            scope.spawn(move || {
                let is_on_thread = |event: &EventRef<'_>| {
                    event.process.number().is_some_and(|p| p % threads == thread)
                };
                for event in history.events().iter().filter(is_on_thread) {
                    let Event { process, kind, f, key, value, .. } = event.to_event();
                    let draft = Draft::new(process, kind, f, value).with_key(key);
                    recorder.record(draft).expect("the history is written to disk");
                }
            });
        }
    });
    recorder.finish().expect("the history is written to disk");
}

/// Knuth's MMIX linear congruential generator.
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, end: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }

    fn small(&mut self) -> Value {
        Value::Int(self.below(5) as i64)
    }
}

/// Generates `count` events of ten processes. `operation` returns the function, key, argument and
/// result.
fn history(
    count: usize,
    mut operation: impl FnMut(&mut Numbers) -> (&'static str, Option<Value>, Value, Value),
) -> History {
    let mut numbers = Numbers(1);
    let mut open: Vec<Option<(&'static str, Option<Value>, Value)>> = vec![None; 10];
    let mut events = Vec::with_capacity(count);
    let mut time_ns = 0;
    for index in 0..count as u64 {
        time_ns += 1_000 + numbers.below(100_000);
        let process = numbers.below(10);
        let slot = &mut open[process as usize];
        let (kind, f, key, value) = match slot.take() {
            Some((f, key, result)) => (
                if numbers.below(8) == 0 { EventKind::Fail } else { EventKind::Ok },
                f,
                key,
                result,
            ),
            None => {
                let (f, key, argument, result) = operation(&mut numbers);
                *slot = Some((f, key.clone(), result));
                (EventKind::Invoke, f, key, argument)
            }
        };
        let mut event = Event::new(index, time_ns, Process::Client(process), kind, f, value);
        event.key = key;
        events.push(event);
    }
    History::new(events).expect("the generated events are a valid history")
}

/// Generates a single-line Porcupine log of ten clients on 100 keys, in completion order.
fn store(operations: u64) -> Vec<u8> {
    let mut numbers = Numbers(1);
    let mut text = b"[".to_vec();
    for operation in 0..operations {
        let client = operation % 10;
        let call = 1_000 * operation + numbers.below(500);
        let op = numbers.below(3);
        let key = numbers.below(100);
        let value = numbers.below(100_000);
        let (input, output) = if op == 0 {
            (String::new(), value.to_string())
        } else {
            (value.to_string(), String::new())
        };
        write!(
            text,
            "{}{{\"ClientId\":{client},\"Input\":{{\"op\":{op},\"key\":\"{key}\",\
             \"value\":\"{input}\"}},\"Call\":{call},\"Output\":{{\"value\":\"{output}\"}},\
             \"Return\":{}}}",
            if operation == 0 { "" } else { "," },
            call + 1_000 + numbers.below(8_000),
        )
        .expect("writing to memory cannot fail");
    }
    text.push(b']');
    text
}

fn register(count: usize) -> History {
    history(count, |numbers| {
        let key = Some(Value::Int(numbers.below(100) as i64));
        match numbers.below(3) {
            0 => ("read", key, Value::Nil, numbers.small()),
            1 => {
                let value = numbers.small();
                ("write", key, value.clone(), value)
            }
            _ => {
                let pair = Value::vector(vec![numbers.small(), numbers.small()]);
                ("cas", key, pair.clone(), pair)
            }
        }
    })
}

fn transactions(count: usize) -> History {
    history(count, |numbers| {
        let mut argument = Vec::new();
        let mut result = Vec::new();
        for _ in 0..1 + numbers.below(4) {
            let key = Value::Int(numbers.below(50) as i64);
            if numbers.below(2) == 0 {
                let list = (0..numbers.below(20)).map(|n| Value::Int(n as i64)).collect();
                argument.push(Value::vector(vec![Value::keyword("r"), key.clone(), Value::Nil]));
                result.push(Value::vector(vec![Value::keyword("r"), key, Value::Vector(list)]));
            } else {
                let append = Value::vector(vec![
                    Value::keyword("append"),
                    key,
                    Value::Int(numbers.below(1_000) as i64),
                ]);
                argument.push(append.clone());
                result.push(append);
            }
        }
        ("txn", None, Value::vector(argument), Value::vector(result))
    })
}
