//! Tests of the interpreter with scripted clients. Most use tokio's paused clock.

use std::collections::BTreeMap;
use std::path::Path;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;

use async_trait::async_trait;
use labrys_history::{Draft, Event, MonotonicClock, Process, RecordError, Recorder, Value};
use labrys_workloads::clients::in_memory::{Breakage, InMemory};
use labrys_workloads::clients::no_op::NoOp;
use labrys_workloads::generator::{any, clients, from_iter, nemesis, repeat};
use labrys_workloads::testing::Simulation;
use labrys_workloads::{
    BoxGenerator, Client, GeneratorExt, Op, OpenError, Outcome, WorkloadOptions,
};

use super::*;

/// Tokio's clock, so that the history sees paused time too.
struct TokioClock(tokio::time::Instant);

impl Clock for TokioClock {
    fn now_ns(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_nanos()).expect("the elapsed time fits in 64 bits")
    }
}

/// A clock that always reads 0.
struct StoppedClock;

impl Clock for StoppedClock {
    fn now_ns(&self) -> u64 {
        0
    }
}

type PendingOutcome = Pin<Box<dyn Future<Output = Outcome> + Send>>;
/// Maps an operation and its process to the outcome.
type Behaviour = Arc<dyn Fn(Op, u64) -> PendingOutcome + Send + Sync>;

/// A client factory with a scripted behaviour, which counts opens, closes and drops.
#[derive(Clone)]
struct Scripted {
    behaviour: Behaviour,
    opened: Arc<Mutex<Vec<(u64, usize)>>>,
    dropped: Arc<AtomicUsize>,
}

impl Scripted {
    fn new<F, A>(behaviour: F) -> Scripted
    where
        F: Fn(Op, u64) -> A + Send + Sync + 'static,
        A: Future<Output = Outcome> + Send + 'static,
    {
        Scripted {
            behaviour: Arc::new(move |op, process| Box::pin(behaviour(op, process))),
            opened: Arc::default(),
            dropped: Arc::default(),
        }
    }

    fn opened(&self) -> Vec<(u64, usize)> {
        self.opened.lock().expect("the lock is not poisoned").clone()
    }
}

struct ScriptedClient {
    script: Scripted,
    process: u64,
}

#[async_trait]
impl ClientFactory for Scripted {
    async fn open(&self, process: u64, node: usize) -> Result<Box<dyn Client>, OpenError> {
        self.opened.lock().expect("the lock is not poisoned").push((process, node));
        Ok(Box::new(ScriptedClient { script: self.clone(), process }))
    }
}

#[async_trait]
impl Client for ScriptedClient {
    async fn invoke(&mut self, op: &Op, _: Duration) -> Outcome {
        (self.script.behaviour)(op.clone(), self.process).await
    }
}

impl Drop for ScriptedClient {
    fn drop(&mut self) {
        self.script.dropped.fetch_add(1, Ordering::SeqCst);
    }
}

struct RunResult {
    events: Vec<Event>,
    end: anyhow::Result<()>,
}

impl RunResult {
    fn count(&self, kind: EventKind) -> usize {
        self.events.iter().filter(|event| event.kind == kind).count()
    }
}

struct Fixture {
    config: InterpreterConfig,
    clients: Arc<dyn ClientFactory>,
    nemesis: Arc<dyn NemesisDriver>,
    stop: Stop,
}

impl Fixture {
    fn new(client_threads: usize, clients: impl ClientFactory + 'static) -> Fixture {
        Fixture {
            config: InterpreterConfig {
                client_threads,
                nodes: (1..=5)
                    .map(|number| (format!("n{number}").into(), format!("10.0.0.{number}:1")))
                    .collect(),
                may_take_turns: false,
                operation_timeout: Duration::from_secs(1),
                seed: Seed(0),
            },
            clients: Arc::new(clients),
            nemesis: Arc::new(NoNemesis),
            stop: Stop::new(),
        }
    }

    fn interpreter(&self, sink: Arc<dyn EventSink>, clock: Arc<dyn Clock>) -> Interpreter {
        let clients = Arc::clone(&self.clients);
        let nemesis = Arc::clone(&self.nemesis);
        Interpreter::new(&self.config, Components { clients, nemesis, sink, clock })
    }

    async fn run(self, mut generator: impl Generator) -> RunResult {
        let clock: Arc<dyn Clock> = Arc::new(TokioClock(tokio::time::Instant::now()));
        let sink = Arc::new(MemorySink::new(Arc::clone(&clock)));
        let mut interpreter = self.interpreter(sink.clone(), clock);
        let end = interpreter.run(&mut generator, &self.stop).await;
        interpreter.close().await;
        RunResult { events: sink.events(), end }
    }
}

fn op(f: &str) -> Op {
    Op::new(f, Value::Nil)
}

fn reads(count: u64) -> BoxGenerator {
    clients(repeat(op("read")).limit(count)).boxed()
}

/// Kind, process and error of every event.
fn shape(events: &[Event]) -> Vec<(String, &'static str, String)> {
    let error = |event: &Event| event.error().map_or(String::new(), Value::to_string);
    events
        .iter()
        .map(|event| (event.process.to_string(), event.kind.name(), error(event)))
        .collect()
}

fn line(process: &str, kind: &'static str, error: &str) -> (String, &'static str, String) {
    (process.to_owned(), kind, error.to_owned())
}

// --- whole runs ---

fn register(seed: u64, concurrency: usize) -> labrys_workloads::Workload {
    let options = WorkloadOptions {
        concurrency,
        key_count: 1,
        time_limit_ms: 3_600_000,
        seed: Seed(seed),
        ..WorkloadOptions::default()
    };
    labrys_workloads::build("register", &options).expect("valid options")
}

/// Clients of an in-memory map. Of every twenty operations, one is refused and one loses its
/// response.
fn unreliable() -> Scripted {
    let map = InMemory::new(Breakage::None);
    let number = AtomicU64::new(0);
    Scripted::new(move |op, _| {
        let outcome = match number.fetch_add(1, Ordering::SeqCst) % 20 {
            7 => Outcome::Fail { error: Value::keyword("refused") },
            13 => Outcome::Info { error: Value::keyword("lost") },
            _ => map.perform(&op),
        };
        async move {
            tokio::time::sleep(Duration::from_millis(1)).await;
            outcome
        }
    })
}

/// Runs the register workload against the unreliable map on two OS threads, and records to `file`.
fn run_into(file: &Path, operations: u64) -> [u64; 3] {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime starts").block_on(async {
        let clock = MonotonicClock::start();
        let recorder = Arc::new(Recorder::create(file, clock).expect("the file can be made"));
        let mut workload = register(3, 10);
        let mut interpreter =
            Fixture::new(10, unreliable()).interpreter(recorder.clone(), Arc::new(clock));
        let mut main = workload.generator.limit(operations).boxed();
        interpreter.run(&mut main, &Stop::new()).await.expect("the run succeeds");
        let last = &mut workload.final_generator;
        interpreter.run(last, &Stop::new()).await.expect("the run succeeds");
        let counts = interpreter.counters().now();
        interpreter.close().await;
        recorder.finish().expect("the disk has room");
        counts
    })
}

#[test]
fn the_recorded_history_is_well_formed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("history.jsonl");
    let [ok, fail, info] = run_into(&file, 2_000);
    assert!(ok > 1_000 && fail > 50 && info > 50, "{ok} {fail} {info}");

    let options = labrys_history::ReadOptions::default();
    let loaded = labrys_history::read_history(&file, &options).expect("the history is valid");
    let operations = loaded.history.operations();
    assert_eq!(operations.len() as u64, ok + fail + info);
    assert!(operations.iter().all(|operation| operation.completion().index().is_some()));
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_gives_one_thread_the_same_operations() {
    let mut histories = Vec::new();
    for _ in 0..2 {
        let result = Fixture::new(1, unreliable()).run(register(9, 1).generator.limit(500)).await;
        assert_eq!(result.count(EventKind::Invoke), 500);
        histories.push(result.events);
    }
    assert_eq!(histories[0], histories[1]);
}

#[tokio::test(start_paused = true)]
async fn consecutive_generators_share_processes_and_clients() {
    let script = Scripted::new(|op, _| async move { Outcome::Ok(op.value) });
    let clock: Arc<dyn Clock> = Arc::new(StoppedClock);
    let sink = Arc::new(MemorySink::new(Arc::clone(&clock)));
    let mut interpreter = Fixture::new(1, script.clone()).interpreter(sink.clone(), clock);
    for _ in 0..3 {
        interpreter.run(&mut reads(2), &Stop::new()).await.expect("the run succeeds");
    }
    interpreter.close().await;
    assert_eq!(sink.events().len(), 12);
    assert_eq!(script.opened(), [(0, 0)]);
    assert_eq!(script.dropped.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn too_few_threads_take_turns_on_all_nodes() {
    for threads in 1..=5 {
        for outcome in [Outcome::Ok(Value::Nil), Outcome::Fail { error: Value::from("refused") }] {
            let script = Scripted::new(move |_, _| std::future::ready(outcome.clone()));
            let mut fixture = Fixture::new(threads, script.clone());
            fixture.config.may_take_turns = true;
            let events = fixture.run(reads(200)).await.events;
            let opened: BTreeMap<u64, usize> = script.opened().into_iter().collect();
            assert_eq!(opened.len(), script.opened().len(), "a process has one connection");
            assert!((0..5).all(|node| opened.values().any(|it| *it == node)), "{opened:?}");
            assert!(threads < 5 || opened.len() == 5, "enough threads keep their nodes");
            assert_eq!(events.len(), 400);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn threads_keep_their_node_when_a_process_is_retired() {
    let script = Scripted::new(|_, _| async { Outcome::Info { error: Value::keyword("unknown") } });
    let mut fixture = Fixture::new(3, script.clone());
    fixture.config.nodes.truncate(2);
    fixture.run(reads(60)).await;
    let opened: BTreeMap<u64, usize> = script.opened().into_iter().collect();
    assert!(
        opened.len() == 60
            && opened.iter().all(|(process, node)| *node == (process % 3) as usize % 2)
    );
}

#[test]
fn a_node_is_found_by_name_address_or_unique_host() {
    let nodes =
        [("a", "h:1"), ("b", "h:2"), ("c", "g:1")].map(|(name, at)| (name.into(), at.to_owned()));
    let found = |named| super::worker::find_node(&nodes, named).map(|(name, _)| &**name);
    let expected = [Some("b"), Some("b"), Some("c"), Some("c"), None, None];
    assert_eq!(["b", "h:2", "g", "g:9", "h", "x"].map(found), expected);
}

// --- outcomes ---

fn panicking_client() -> Outcome {
    panic!("injected panic")
}

#[tokio::test(start_paused = true)]
async fn an_indeterminate_outcome_retires_the_process_and_drops_the_client() {
    let ends: [(&str, fn() -> PendingOutcome); 3] = [
        (":lost", || Box::pin(async { Outcome::Info { error: Value::keyword("lost") } })),
        (":timeout", || Box::pin(std::future::pending())),
        ("[:client-panicked \"injected panic\"]", || Box::pin(async { panicking_client() })),
    ];
    for (error, first) in ends {
        let script = Scripted::new(move |op, process| async move {
            if process == 0 { first().await } else { Outcome::Ok(op.value) }
        });
        let result = Fixture::new(1, script.clone()).run(reads(2)).await;
        let expected = [
            line("0", "invoke", ""),
            line("0", "info", error),
            line("1", "invoke", ""),
            line("1", "ok", ""),
        ];
        assert_eq!(shape(&result.events), expected);
        // The timeout plus the grace period. Tokio's timers have millisecond resolution.
        let ended_ms = if error == ":timeout" { 1250 } else { 0 };
        assert_eq!(result.events[1].time_ns / 1_000_000, ended_ms, "{error}");
        assert_eq!(script.opened(), [(0, 0), (1, 0)], "{error}");
        assert_eq!(script.dropped.load(Ordering::SeqCst), 2, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_fail_retires_no_process() {
    let script = Scripted::new(|_, _| async { Outcome::Fail { error: Value::keyword("refused") } });
    let result = Fixture::new(1, script.clone()).run(reads(3)).await;
    assert_eq!(result.count(EventKind::Fail), 3);
    assert_eq!(script.opened(), [(0, 0)]);
}

/// Fails the first three opens, each in a different way. If its counter starts at [`NEVER`], every
/// open fails.
struct FlakyFactory(AtomicU64);

const NEVER: u64 = 1 << 60;

#[async_trait]
impl ClientFactory for FlakyFactory {
    async fn open(&self, process: u64, _: usize) -> Result<Box<dyn Client>, OpenError> {
        match self.0.fetch_add(1, Ordering::SeqCst) {
            0 | NEVER.. => {
                Err(OpenError { process, address: "n1:1".to_owned(), detail: "refused".to_owned() })
            }
            1 => panic!("injected panic"),
            2 => std::future::pending().await,
            _ => Ok(Box::new(NoOp)),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_cannot_be_opened_fails_the_operation_and_keeps_the_process() {
    let result = Fixture::new(1, FlakyFactory(AtomicU64::new(0))).run(reads(4)).await;
    let refused = "[:cannot-open \"cannot open a client for process 0 at n1:1: refused\"]";
    let expected = [
        line("0", "invoke", ""),
        line("0", "fail", refused),
        line("0", "invoke", ""),
        line("0", "fail", "[:cannot-open \"panicked: injected panic\"]"),
        line("0", "invoke", ""),
        line("0", "fail", "[:cannot-open \"not within 1s\"]"),
        line("0", "invoke", ""),
        line("0", "ok", ""),
    ];
    assert_eq!(shape(&result.events), expected);
    // Backoffs of 10, 20 and 40 ms. The third attempt also takes its one-second timeout.
    let times: Vec<u64> =
        result.events.iter().step_by(2).map(|event| event.time_ns / 1_000_000).collect();
    assert!(
        times[1] >= 10 && times[2] >= times[1] + 20 + 1000 && times[3] >= times[2] + 40,
        "{times:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn failed_opens_back_off() {
    let generator = reads(1_000_000).time_limit(Duration::from_secs(10));
    let result = Fixture::new(1, FlakyFactory(AtomicU64::new(NEVER))).run(generator).await;
    let failed = result.count(EventKind::Fail);
    assert!((10..40).contains(&failed), "{failed}");
    result.end.expect("the run ends");
}

// --- time ---

#[tokio::test(start_paused = true)]
async fn invocation_and_completion_enclose_the_client_call() {
    let clock: Arc<dyn Clock> = Arc::new(StoppedClock);
    let sink = Arc::new(MemorySink::new(Arc::clone(&clock)));
    let seen = Arc::clone(&sink);
    let script = Scripted::new(move |op, process| {
        let seen = Arc::clone(&seen);
        async move {
            let open = || {
                let mine = |event: &Event| event.process == Process::Client(process);
                let events = seen.events();
                events.iter().filter(|event| mine(event)).map(|event| event.kind).next_back()
            };
            assert_eq!(open(), Some(EventKind::Invoke));
            tokio::time::sleep(Duration::from_millis(3)).await;
            assert_eq!(open(), Some(EventKind::Invoke));
            Outcome::Ok(op.value)
        }
    });
    let mut interpreter = Fixture::new(4, script).interpreter(sink, clock);
    interpreter.run(&mut reads(40), &Stop::new()).await.expect("the run succeeds");
    assert_eq!(interpreter.counters().now(), [40, 0, 0]);
    interpreter.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_does_not_delay_the_times_of_others() {
    let script = Scripted::new(|op, process| async move {
        tokio::time::sleep(Duration::from_millis(if process == 0 { 900 } else { 1 })).await;
        Outcome::Ok(op.value)
    });
    let result = Fixture::new(3, script).run(reads(500)).await;
    let mut begun = BTreeMap::new();
    for event in &result.events {
        if event.kind == EventKind::Invoke {
            begun.insert(event.process.clone(), event.time_ns);
        } else {
            let latency_ms = (event.time_ns - begun[&event.process]) / 1_000_000;
            let expected = if event.process == Process::Client(0) { 900 } else { 1 };
            assert!((expected..=expected + 1).contains(&latency_ms), "{event:?}: {latency_ms}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn raising_the_timeout_affects_later_operations_and_never_lowers_it() {
    let outcomes = async |configured_s: u64, raised_s: u64| {
        let mut fixture = Fixture::new(
            1,
            Scripted::new(|op, _| async move {
                tokio::time::sleep(Duration::from_secs(10)).await;
                Outcome::Ok(op.value)
            }),
        );
        fixture.config.operation_timeout = Duration::from_secs(configured_s);
        let clock: Arc<dyn Clock> = Arc::new(TokioClock(tokio::time::Instant::now()));
        let mut interpreter =
            fixture.interpreter(Arc::new(MemorySink::new(Arc::clone(&clock))), clock);
        interpreter.run(&mut reads(1), &fixture.stop).await.expect("the run ends");
        *interpreter.least_operation_timeout().lock().unwrap() = Duration::from_secs(raised_s);
        interpreter.run(&mut reads(2), &fixture.stop).await.expect("the run ends");
        interpreter.counters().now()
    };
    assert_eq!(outcomes(1, 20).await, [2, 0, 1]);
    assert_eq!(outcomes(20, 1).await, [3, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn operations_start_at_the_generators_times() {
    let paced = || clients(repeat(op("read")).stagger(Duration::from_millis(50), Seed(1)).limit(4));
    let planned = Simulation::new(3).latency_ns(0).run(paced());
    let result = Fixture::new(3, NoOp).run(paced()).await;
    let begun = result.events.iter().filter(|event| event.kind == EventKind::Invoke);
    let times = |event: &Event| event.time_ns / 1_000_000;
    let late_ms: Vec<u64> = begun
        .zip(planned.invocations())
        .map(|(event, planned)| times(event).abs_diff(times(planned)))
        .collect();
    assert!(late_ms.len() == 4 && late_ms.iter().all(|late_ms| *late_ms < 5), "{late_ms:?}");
}

// --- the nemesis ---

struct FakeNemesis;

#[async_trait]
impl NemesisDriver for FakeNemesis {
    async fn invoke(&self, op: &Op) -> Result<Event> {
        match &*op.f {
            "panic" => panic!("injected panic"),
            "hang" => std::future::pending().await,
            _ => bail!("the history cannot be written"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_nemesis_ends_the_run() {
    let fixture = Fixture { nemesis: Arc::new(FakeNemesis), ..Fixture::new(2, NoOp) };
    let result = fixture.run(nemesis(from_iter([op("partition")]))).await;
    assert_eq!(result.end.expect_err("it fails").to_string(), "the history cannot be written");
}

#[tokio::test(start_paused = true)]
async fn a_nemesis_panic_or_hang_is_recorded_and_fails_the_run() {
    for (f, error, what) in [
        ("panic", "[:nemesis-panicked \"injected panic\"]", "it panicked: injected panic"),
        ("hang", ":timeout", "it timed out after 360 s"),
    ] {
        let fixture = Fixture { nemesis: Arc::new(FakeNemesis), ..Fixture::new(2, NoOp) };
        let result = fixture.run(nemesis(from_iter([op(f), op("partition")]))).await;
        let expected = [line("nemesis", "info", error)];
        assert_eq!(
            shape(&result.events),
            expected,
            "the failed nemesis gets no further operations"
        );
        assert_eq!(result.end.expect_err(f).to_string(), format!("the nemesis failed: {what}"));
    }
}

#[tokio::test(start_paused = true)]
async fn clients_continue_during_a_nemesis_operation() {
    let fixture = Fixture { nemesis: Arc::new(FakeNemesis), ..Fixture::new(2, NoOp) };
    let hang = nemesis(from_iter([op("hang")])).boxed();
    let work = reads(20).stagger(Duration::from_millis(500), Seed(1)).boxed();
    let result = fixture.run(any(vec![hang, work])).await;
    assert_eq!(result.count(EventKind::Ok), 20);
    assert_eq!(result.events.last().expect("there are events").process, Process::nemesis());
}

// --- stopping ---

fn stop_after(stop: Stop, ms: u64) {
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_millis(ms)).await;
        stop.request();
    });
}

#[tokio::test(start_paused = true)]
async fn stop_starts_nothing_new_and_drains_operations_in_flight() {
    let script = Scripted::new(|op, _| async move {
        tokio::time::sleep(Duration::from_millis(100)).await;
        Outcome::Ok(op.value)
    });
    let fixture = Fixture::new(4, script);
    stop_after(fixture.stop.clone(), 250);
    let result = fixture.run(reads(1_000_000)).await;
    let begun = |event: &&Event| event.kind == EventKind::Invoke;
    assert!(result.events.iter().filter(begun).all(|event| event.time_ns < 251_000_000));
    assert_eq!((result.count(EventKind::Invoke), result.count(EventKind::Ok)), (12, 12));
    result.end.expect("the run ends");
}

#[tokio::test(start_paused = true)]
async fn stop_interrupts_waiting_for_a_timer_or_a_hung_client() {
    let late = clients(repeat(op("read")).stagger(Duration::from_secs(9999), Seed(1))).boxed();
    for (generator, begun) in [(reads(10), 1), (late, 0)] {
        let fixture = Fixture::new(1, Scripted::new(|_, _| std::future::pending()));
        stop_after(fixture.stop.clone(), 10);
        let result = fixture.run(generator).await;
        assert_eq!(
            (result.count(EventKind::Invoke), result.count(EventKind::Info)),
            (begun, begun)
        );
        result.end.expect("the run ends");
    }
    let fixture = Fixture::new(1, NoOp);
    fixture.stop.request();
    let result = fixture.run(reads(10)).await;
    result.end.expect("the run ends");
    assert_eq!(result.events.len(), 0, "stopped before the first operation");
}

#[tokio::test(start_paused = true)]
async fn a_stuck_generator_is_an_error() {
    let result = Fixture::new(1, NoOp).run(repeat(op("read")).on_threads(|_| false)).await;
    assert!(result.end.expect_err("stuck").to_string().contains("is stuck"));
}

/// A sink that fails or panics at the event with index `at`.
struct FailingSink {
    inner: MemorySink,
    at: u64,
    panics: bool,
}

impl EventSink for FailingSink {
    fn record(&self, draft: Draft) -> Result<Event, RecordError> {
        if self.inner.events().len() as u64 == self.at {
            assert!(!self.panics, "injected panic");
            return Err(RecordError::Finished);
        }
        self.inner.record(draft)
    }
}

async fn run_into_breaking_sink(at: u64, panics: bool) -> anyhow::Result<()> {
    let clock: Arc<dyn Clock> = Arc::new(StoppedClock);
    let sink = Arc::new(FailingSink { inner: MemorySink::new(Arc::clone(&clock)), at, panics });
    let mut interpreter = Fixture::new(10, NoOp).interpreter(sink, clock);
    let end = interpreter.run(&mut reads(1000), &Stop::new()).await;
    interpreter.close().await;
    end
}

#[tokio::test(start_paused = true)]
async fn a_sink_error_or_worker_panic_fails_the_run() {
    for at in [0, 1, 100, 101] {
        let error = run_into_breaking_sink(at, false).await.expect_err("the sink fails");
        assert!(matches!(error.downcast_ref(), Some(RecordError::Finished)), "{at}: {error}");
    }
    let error = run_into_breaking_sink(50, true).await.expect_err("a worker dies").to_string();
    assert!(error.contains(" panicked; this is a bug"), "{error}");
}

// --- load ---

#[tokio::test(start_paused = true)]
async fn clients_of_a_dead_node_back_off_until_it_answers_one_of_them() {
    let back = tokio::time::Instant::now() + Duration::from_secs(10);
    let script = Scripted::new(move |op, _| async move {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let is_up = tokio::time::Instant::now() >= back;
        if is_up { Outcome::Ok(op.value) } else { Outcome::Fail { error: Value::from("refused") } }
    });
    let result =
        Fixture::new(10, script).run(reads(1_000_000).time_limit(Duration::from_secs(11))).await;
    let refused = result.count(EventKind::Fail);
    let answered = result.count(EventKind::Ok);
    assert!(refused < 300 && answered > 2_000, "{refused} refused, {answered} answered");
}

#[tokio::test(start_paused = true)]
async fn the_load_falls_to_what_a_slow_node_sustains() {
    // The node serves ten requests a second, in order, even those whose client has given up.
    let idle_at = Arc::new(Mutex::new(tokio::time::Instant::now()));
    let script = Scripted::new(move |op, _| {
        let mut idle_at = idle_at.lock().expect("the lock is not poisoned");
        *idle_at = tokio::time::Instant::now().max(*idle_at) + Duration::from_millis(100);
        let served = tokio::time::sleep_until(*idle_at);
        async move {
            served.await;
            Outcome::Ok(op.value)
        }
    });
    let mut fixture = Fixture::new(20, script);
    fixture.config.nodes.truncate(1);
    fixture.config.operation_timeout = Duration::from_secs(1);
    let result = fixture.run(reads(1_000_000).time_limit(Duration::from_secs(30))).await;
    let answered = result.count(EventKind::Ok);
    let unknown = result.count(EventKind::Info);
    assert!(answered > 200 && unknown < answered / 3, "{answered} answered, {unknown} unknown");
}
