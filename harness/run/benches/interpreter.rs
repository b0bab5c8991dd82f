//! Measures the interpreter's throughput while it records to a file, with no-op clients and with
//! client programs. A bare loop without the interpreter is the baseline.
//!
//! `cargo bench -p labrys-run --bench interpreter [-- THREADS…]`

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use labrys_history::{Draft, EventKind, MonotonicClock, Process, Recorder};
use labrys_run::interpreter::{
    Components, EventSink, Interpreter, InterpreterConfig, NoNemesis, Stop,
};
use labrys_workloads::clients::no_op::NoOp;
use labrys_workloads::clients::program::{ProgramCommand, Programs};
use labrys_workloads::generator::{BoxGenerator, Generator, Threads};
use labrys_workloads::{ClientFactory, GeneratorExt, Outcome, WorkloadOptions};

const OPERATIONS: u64 = 1_000_000;
const ROUNDS: usize = 3;

/// The register workload as `labrys test` runs it, without a time limit.
fn register(threads: usize) -> BoxGenerator {
    let options = WorkloadOptions {
        concurrency: threads,
        key_count: threads.div_ceil(5),
        time_limit_ms: u64::MAX / 2_000_000,
        ..WorkloadOptions::default()
    };
    let workload = labrys_workloads::build("register", &options).expect("valid options");
    workload.generator.limit(OPERATIONS).boxed()
}

fn recorder(directory: &Path, clock: MonotonicClock) -> Recorder {
    let path = directory.join("history.jsonl");
    // The file does not exist in the first round.
    let _ = std::fs::remove_file(&path);
    Recorder::create(path, clock).expect("a writable directory")
}

const NODES: usize = 5;

/// Client programs that respond immediately: the minimum cost of clients in other languages.
fn programs(directory: &Path) -> Programs {
    let script =
        "BEGIN { while ((getline line) > 0) { print \"{\\\"type\\\":\\\"ok\\\"}\"; fflush() } }";
    let command = ["awk", script].map(str::to_owned).to_vec();
    Programs::new(
        vec![ProgramCommand { address: "n1".to_owned(), command }; NODES],
        directory.to_owned(),
        directory.join("log"),
    )
}

/// Operations per second of the interpreter.
fn interpreted(
    runtime: &tokio::runtime::Runtime,
    directory: &Path,
    threads: usize,
    (clients, operations): (Arc<dyn ClientFactory>, u64),
) -> f64 {
    let clock = MonotonicClock::start();
    let recorder = Arc::new(recorder(directory, clock));
    let sink: Arc<dyn EventSink> = recorder.clone();
    let components =
        Components { clients, nemesis: Arc::new(NoNemesis), sink, clock: Arc::new(clock) };
    let config = InterpreterConfig {
        client_threads: threads,
        nodes: (1..=NODES)
            .map(|number| (format!("n{number}").into(), format!("10.0.0.{number}:1")))
            .collect(),
        may_take_turns: false,
        operation_timeout: Duration::from_secs(1),
        seed: labrys_seed::Seed(0),
    };
    let begun = Instant::now();
    let run = async move {
        let mut interpreter = Interpreter::new(&config, components);
        let mut generator = register(threads).limit(operations).boxed();
        interpreter.run(&mut generator, &Stop::new()).await.expect("the run succeeds");
        assert_eq!(interpreter.counters().now()[0], operations);
        interpreter.close().await;
    };
    // Spawn the task: `block_on` would add a third thread, which every completion has to wake.
    runtime.block_on(async { tokio::spawn(run).await.expect("the interpreter does not panic") });
    recorder.finish().expect("the disk has room");
    operations as f64 / begun.elapsed().as_secs_f64()
}

/// Operations per second of a loop in one thread: generator, client, recorder.
fn bare(runtime: &tokio::runtime::Runtime, directory: &Path) -> f64 {
    let clock = MonotonicClock::start();
    let recorder = recorder(directory, clock);
    let begun = Instant::now();
    runtime.block_on(async {
        let mut client = NoOp.open(0, 0).await.expect("it always opens");
        let mut generator = register(10);
        let threads = Threads::new(10, labrys_seed::Seed(0));
        for _ in 0..OPERATIONS {
            let context = threads.context(0);
            generator.peek(&context);
            let op = generator.take(&context).op;
            let draft =
                Draft::new(Process::Client(0), EventKind::Invoke, op.f.clone(), op.value.clone());
            let event =
                recorder.record(draft.with_key(op.key.clone())).expect("it can be recorded");
            let Outcome::Ok(value) = client.invoke(&op, Duration::from_secs(1)).await else {
                continue;
            };
            recorder
                .record(Draft::completion(&event, EventKind::Ok, value))
                .expect("it can be recorded");
        }
    });
    recorder.finish().expect("the disk has room");
    OPERATIONS as f64 / begun.elapsed().as_secs_f64()
}

fn best(round: impl FnMut(usize) -> f64) -> f64 {
    (0..ROUNDS).map(round).fold(0.0, f64::max)
}

fn main() {
    let requested: Vec<usize> =
        std::env::args().skip(1).filter_map(|argument| argument.parse().ok()).collect();
    let threads = if requested.is_empty() { vec![1, 10, 100, 1000] } else { requested };
    let directory = tempfile::tempdir().expect("a temporary directory");
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("a runtime starts");
    let baseline = best(|_| bare(&runtime, directory.path()));
    println!("bare loop (generator, client, recorder): {baseline:>9.0} operations/s");
    for threads in threads {
        let rate = best(|_| {
            interpreted(&runtime, directory.path(), threads, (Arc::new(NoOp), OPERATIONS))
        });
        println!(
            "interpreter, {threads:>4} threads:               {rate:>9.0} operations/s, {:.2} of \
             the bare loop",
            rate / baseline
        );
    }
    let clients: Arc<dyn ClientFactory> = Arc::new(programs(directory.path()));
    let rate = best(|_| {
        interpreted(&runtime, directory.path(), 10, (Arc::clone(&clients), OPERATIONS / 10))
    });
    println!(
        "clients that are programs, 10 threads:   {rate:>9.0} operations/s, {:.2} of the bare loop",
        rate / baseline
    );
}
