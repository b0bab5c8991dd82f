//! `labrys gate`, `labrys gate merge`, `labrys gate submit` and `labrys gate worker`, with
//! simulated campaigns.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use labrys_prerequisites::requires;
use labrys_seed::Seed;
use serde_json::{Value, json};
use tokio_stream::StreamExt as _;

use crate::common::{
    ENVIRONMENT, INVALID, IS_FULL_SIZE, Process, UNKNOWN, binary, command, eventually, finish,
    free_port, labrys, names_in, root, run,
};
use crate::sweeps::{ONCE, service_with_known_violation, swept};

/// Two campaigns that differ only in a limit, which every run exceeds.
const GATE: &str = r#"
budget = "10m"
test-count = 2
real-every = 0

[campaigns.correct]
testbed = "sim"
swarm = false
nodes = 1
concurrency = 2
time-limit = "500ms"
rate = 50.0
nemesis = ["none"]

[campaigns.defective]
testbed = "sim"
swarm = false
nodes = 1
concurrency = 2
time-limit = "500ms"
rate = 50.0
nemesis = ["none"]
max-outage = "1ms"
"#;

/// Any seed works. The first runs of this one are cheap, because the simulator does not single-step
/// them in search of races.
const SEED: u64 = 32;

/// Runs a gate command, asserts its exit code, and returns its summary.
fn summary(directory: &Path, code: i32, arguments: &str) -> Value {
    run(directory, &format!("{arguments} --json")).expect_code(code).json()["summary"].clone()
}

fn gate(directory: &Path, code: i32, options: &str) -> Value {
    summary(directory, code, &format!("gate gate.toml --seed {SEED} {options}"))
}

/// Records the violations of `summary` as waivers.
fn write_waivers(directory: &Path, summary: &Value, expires: &str) {
    let signatures = summary["violations"].as_object().unwrap().keys();
    let waiver = |signature: &String| {
        format!("[\"{signature}\"]\nsince = 2000-01-01\nticket = \"12\"\nexpires = {expires}\n")
    };
    fs::write(directory.join("waivers.toml"), signatures.map(waiver).collect::<String>()).unwrap();
}

#[test]
fn new_and_expired_violations_fail_the_gate_and_known_ones_are_only_counted() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(directory.join("gate.toml"), GATE).unwrap();
    let new = gate(directory, INVALID, "--junit gate.xml");
    let junit = fs::read_to_string(directory.join("gate.xml")).unwrap();
    assert!(junit.contains("name=\"correct: seed 32000001\"></testcase>"), "{junit}");
    assert!(junit.contains("<failure type=\"invalid\""), "{junit}");
    let report =
        junit.split("  report  ").nth(1).and_then(|rest| rest.lines().next()).expect("a report");
    assert!(directory.join(report).is_file(), "{report}");
    assert_eq!(new["campaigns"]["correct"]["valid"], 2, "{new}");
    let count = &new["campaigns"]["defective"]["new_violations"];
    assert!(count.as_u64() > Some(0), "{new}");
    for (signature, kind) in new["violations"].as_object().unwrap() {
        assert!(
            signature.starts_with("defective/") && kind["status"] == "new",
            "{signature}: {kind}"
        );
        assert_eq!(kind["reproduction"]["failed"], 1, "{kind}");
        let file = kind["reproduction"]["file"].as_str().unwrap();
        run(directory, &format!("sim {file}")).expect_code(INVALID);
    }

    write_waivers(directory, &new, "9999-12-31");
    let waivers = fs::read_to_string(directory.join("waivers.toml")).unwrap();
    let misspelt = waivers.replace("defective/", "defect/");
    fs::write(directory.join("waivers.toml"), waivers + &misspelt).unwrap();
    let known = run(directory, &format!("gate gate.toml --seed {SEED} --json"))
        .expect_code(0)
        .expect_words(&["(waived)", "no such campaign: defect/"]);
    let known = &known.json()["summary"];
    assert_eq!(&known["campaigns"]["defective"]["known_violations"], count);
    assert_eq!(known["campaigns"]["defective"]["new_violations"], 0);
    run(directory, "report labrys-runs").expect_code(0).expect_words(&["waived  "]);

    write_waivers(directory, &new, "2000-12-31");
    let expired = gate(directory, INVALID, "");
    assert_eq!(&expired["campaigns"]["defective"]["new_violations"], count);
    run(directory, "report labrys-runs").expect_code(INVALID);

    // The index does not vouch for a verdict that it cannot read.
    fs::write(directory.join("labrys-runs/latest/verdict.json"), r#"{"schema":99}"#).unwrap();
    run(directory, "report labrys-runs");
    let index = fs::read_to_string(directory.join("labrys-runs/index.html")).unwrap();
    assert!(index.contains("has version 99"), "{index}");
}

#[test]
fn merged_shards_equal_the_whole_and_a_missing_one_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(directory.join("gate.toml"), GATE).unwrap();
    let first = gate(directory, INVALID, "--test-count 1");
    write_waivers(directory, &first, "9999-12-31");
    let whole = gate(directory, 0, "");
    for shard in [1, 2] {
        gate(directory, 0, &format!("--shard {shard}/2 --out shard-{shard}"));
    }
    let merged = summary(directory, 0, "gate merge shard-1 shard-2 shard-1");
    assert_eq!(merged["campaigns"], whole["campaigns"]);
    run(directory, "gate merge shard-2")
        .expect_code(ENVIRONMENT)
        .expect_words(&["missing shards: 1"]);
}

#[test]
fn a_broken_environment_stops_the_campaign_with_255() {
    let directory = tempfile::tempdir().unwrap();
    let file = "budget = '10m'\n[campaigns.real]\nswarm = false\nnodes = 1";
    fs::write(directory.path().join("gate.toml"), file).unwrap();
    let mut gate = labrys(directory.path(), "gate gate.toml --json");
    gate.env("LABRYS_STORE_BINARY", "/nowhere/labrys-store");
    let summary = &finish(&mut gate).expect_code(ENVIRONMENT).json()["summary"];
    assert_eq!(summary["campaigns"]["real"]["environment"], 3, "{summary}");
    assert_eq!(summary["campaigns"]["real"]["runs"], 3, "{summary}");
}

/// Starts a NATS server with its data in `directory`.
fn start_nats(directory: &Path, port: u16) -> Process {
    start_configured_nats(directory, port, "")
}

fn start_configured_nats(directory: &Path, port: u16, configuration: &str) -> Process {
    let mut command = Command::new("nats-server");
    fs::write(directory.join("nats.conf"), format!("server_name: queue\n{configuration}")).unwrap();
    command.args(["--config", "nats.conf"]);
    // Debian installs it in /usr/sbin, which an ordinary user's `PATH` lacks.
    command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH").unwrap()));
    command.args([
        "--jetstream",
        "--store_dir",
        "store",
        "--addr",
        "127.0.0.1",
        "--port",
        &port.to_string(),
    ]);
    command.current_dir(directory).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let server = Process(command.spawn().unwrap());
    eventually(60, "the server accepts connections", || TcpStream::connect(("127.0.0.1", port)));
    server
}

/// Starts `labrys ARGUMENTS` with standard error in `log`.
fn start(directory: &Path, arguments: &str, log: &Path) -> Process {
    let mut command = labrys(directory, arguments);
    Process(command.stdout(Stdio::null()).stderr(fs::File::create(log).unwrap()).spawn().unwrap())
}

/// Reads `gate.json` without the fields that depend on the time: the day and the run directories.
fn results_in(directory: &Path) -> Value {
    let text = fs::read_to_string(directory.join("gate.json")).unwrap();
    let mut results: Value = serde_json::from_str(&text).unwrap();
    results["day"].take();
    for runs in results["campaigns"].as_object_mut().unwrap().values_mut() {
        for run in runs.as_array_mut().unwrap() {
            run.as_object_mut().unwrap().remove("run_directory");
        }
    }
    results
}

const WORKERS: usize = 4;

/// The number of queued runs of each of the two campaigns.
const QUEUED_RUNS: usize = if IS_FULL_SIZE { 8 } else { 4 };

/// Plans three kills in random order, as (number of results to wait for, victim). The victims are
/// two workers and the server (`None`).
fn kills(seed: Seed) -> Vec<(usize, Option<usize>)> {
    let draw = |index: u64, below: usize| (seed.fork_index(index).0 % below as u64) as usize;
    let mut moments = [0, 1, 2].map(|index| 1 + draw(index, 2 * QUEUED_RUNS - WORKERS));
    moments.sort_unstable();
    let first = draw(3, WORKERS);
    let second = (first + 1 + draw(4, WORKERS - 1)) % WORKERS;
    let mut processes = vec![Some(first), Some(second)];
    processes.insert(draw(5, 3), None);
    moments.into_iter().zip(processes).collect()
}

#[requires("nats-server")]
#[test]
fn two_killed_workers_and_a_killed_server_lose_and_duplicate_no_run() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let gate_file = GATE.replace("test-count = 2", &format!("test-count = {QUEUED_RUNS}"));
    fs::write(directory.join("gate.toml"), gate_file).unwrap();
    let port = free_port();
    let mut server = start_nats(directory, port);
    let queue = format!("--queue nats://127.0.0.1:{port}");
    let logs: [_; WORKERS] =
        std::array::from_fn(|number| directory.join(format!("worker-{number}.log")));
    let mut workers =
        logs.each_ref().map(|log| Some(start(directory, &format!("gate worker {queue}"), log)));
    let submit_log = directory.join("submit.log");
    let submit = format!("gate submit gate.toml --seed {SEED} --out queued {queue}");
    let mut submit = start(directory, &submit, &submit_log);

    let seed = std::env::var("LABRYS_TEST_SEED").ok().and_then(|text| text.parse().ok());
    let seed = Seed(seed.unwrap_or(20_261_121));
    for (moment, worker) in kills(seed) {
        eventually(300, &format!("{moment} results, {seed:?}"), || {
            let printed =
                logs.iter().map(|log| fs::read_to_string(log).unwrap().matches(" seed ").count());
            let results: usize = printed.sum();
            if results >= moment { Ok(()) } else { Err(results) }
        });
        if let Some(worker) = worker {
            workers[worker] = None;
        } else {
            drop(server);
            server = start_nats(directory, port);
        }
    }
    let status = eventually(300, &format!("all results, {seed:?}"), || {
        submit.0.try_wait().unwrap().ok_or_else(|| fs::read_to_string(&submit_log))
    });
    assert_eq!(
        status.code(),
        Some(INVALID),
        "{seed:?}: {}",
        fs::read_to_string(&submit_log).unwrap()
    );

    let whole = gate(directory, INVALID, "--out whole");
    assert_eq!(whole["campaigns"]["correct"]["valid"], QUEUED_RUNS, "{whole}");
    assert_eq!(
        results_in(&directory.join("queued")),
        results_in(&directory.join("whole")),
        "{seed:?}"
    );
}

#[requires("nats-server", "redis-server")]
#[test]
fn a_worker_sweeps_its_shard_past_a_known_violation() {
    let service = service_with_known_violation(ONCE);
    let service = service.path();
    let elsewhere = tempfile::tempdir().unwrap();
    let port = free_port();
    let _server = start_nats(elsewhere.path(), port);
    let queue = format!("--queue nats://127.0.0.1:{port}");
    let _worker =
        start(service, &format!("gate worker {queue}"), &elsewhere.path().join("worker.log"));
    let options = "gate.toml --seed 1 --test-count 4 --shard 2/4 --json";
    let queued =
        swept(&run(service, &format!("gate submit {options} {queue} --out queued")).expect_code(0));
    assert!(queued[0] > 0, "{queued:?}");
    assert_eq!(queued, swept(&run(service, &format!("gate {options} --out local")).expect_code(0)));
}

#[requires("nats-server")]
#[test]
fn a_result_above_the_size_of_a_message_keeps_its_violations() {
    let case =
        |number| format!("<testcase name='{number}{}'><failure/></testcase>", "x".repeat(100_000));
    let report = format!("<testsuite>{}</testsuite>", (0..3).map(case).collect::<String>());
    let campaign = "testbed = 'sim'\ncommand = ['cp', 'report.xml', '{results}']";
    // The smaller size is too small for the object store too.
    for (configuration, login, violations) in [
        ("max_payload: 200KB\nauthorization { user: ci, password: '1/a+b=' }", "ci:1/a+b%3D", 3),
        ("max_payload: 8KB\nauthorization { token: s3cr3t }", "s3cr3t", 1),
    ] {
        let project = crate::services::project(&[("report.xml", &report), ("a.toml", campaign)]);
        let directory = project.path();
        let elsewhere = tempfile::tempdir().unwrap();
        let port = free_port();
        let _server = start_configured_nats(elsewhere.path(), port, configuration);
        run(directory, &format!("gate worker --queue nats://wrong@127.0.0.1:{port}"))
            .expect_code(ENVIRONMENT)
            .expect_words(&["refuses the login"]);
        let queue = format!("--queue nats://{login}@127.0.0.1:{port}");
        let log = elsewhere.path().join("worker.log");
        let _worker = start(directory, &format!("gate worker {queue}"), &log);
        let line = format!("gate submit a.toml --seed 1 --test-count 1 --out queued {queue}");
        let found = summary(directory, INVALID, &line)["violations"].as_object().unwrap().len();
        let result = results_in(&directory.join("queued"))["campaigns"]["a"][0].clone();
        assert_eq!(result["undecided"].to_string().contains("whole-result"), violations == 1);
        assert!(found >= violations, "{found}");
    }
}

#[requires("nats-server")]
#[labrys_prerequisites::capped(1000)]
#[test]
fn a_run_above_the_size_of_a_message_is_refused_at_once() {
    let campaign = format!("testbed = 'sim'\ncommand = ['echo', '{}']", "x".repeat(20_000));
    let project = crate::services::project(&[("a.toml", &campaign)]);
    let elsewhere = tempfile::tempdir().unwrap();
    let port = free_port();
    let _server = start_configured_nats(elsewhere.path(), port, "max_payload: 8KB");
    let line = format!("gate submit a.toml --test-count 1 --queue nats://127.0.0.1:{port}");
    run(project.path(), &line)
        .expect_code(ENVIRONMENT)
        .expect_words(&["a run of `a` takes", "Raise its `max_payload`"]);
}

async fn connect(port: u16) -> async_nats::jetstream::Context {
    async_nats::jetstream::new(async_nats::connect(format!("127.0.0.1:{port}")).await.unwrap())
}

/// Returns the name of a gate that waits for results. Call this before any worker starts.
fn waiting_gate(port: u16, except: Option<&String>) -> String {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = runtime.block_on(connect(port));
    eventually(60, "the gate waits for results", || {
        let find = async {
            let names = server.get_stream("labrys").await.ok()?.consumer_names();
            names.filter_map(Result::ok).filter(|name| Some(name) != except).next().await
        };
        runtime.block_on(find).ok_or("no consumer yet")
    })
}

fn publish(port: u16, subject: String, payload: String) {
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let server = connect(port).await;
        server.publish(subject, payload.into()).await.unwrap().await.unwrap();
    });
}

#[requires("nats-server")]
#[test]
fn the_second_result_of_a_queued_run_counts_even_after_a_resume() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let port = free_port();
    let _server = start_nats(directory, port);
    fs::write(directory.join("a.toml"), "testbed = 'sim'").unwrap();
    write_waivers(
        directory,
        &json!({"violations": {"a/linearizable": {}, "a/set": {}}}),
        "2999-01-01",
    );
    let line = format!(
        "gate submit a.toml --seed 1 --test-count 2 --out out --queue nats://127.0.0.1:{port}"
    );
    let log = directory.join("submit.log");
    let report = |gate: &str, run: Value| {
        publish(
            port,
            format!("labrys.{gate}.result"),
            json!({"campaign": "a", "run": run}).to_string(),
        );
    };
    let only = |checker: &str| json!([{"checker": checker, "message": ""}]);

    let submit = start(directory, &line, &log);
    let gate = waiting_gate(port, None);
    report(
        &gate,
        json!({"seed": 1_000_000, "validity": "invalid", "violates": only("linearizable")}),
    );
    report(
        &gate,
        json!({
            "seed": 1_000_000,
            "validity": "invalid",
            "violates": only("set"),
            "undecided": [{"checker": "recovery", "unknown_kind": "incomplete", "message": ""}],
        }),
    );
    eventually(60, "the ledger has both results", || {
        let ledger =
            names_in(directory.join("out")).into_iter().find(|name| name.ends_with(".jsonl"));
        let text = fs::read_to_string(directory.join("out").join(ledger.unwrap())).unwrap();
        if text.contains("recovery") && text.ends_with('\n') { Ok(()) } else { Err(text) }
    });
    drop(submit);

    let mut submit = start(directory, &format!("{line} --resume"), &log);
    report(&waiting_gate(port, Some(&gate)), json!({"seed": 1_000_001, "validity": "valid"}));
    let status =
        eventually(60, "the result", || submit.0.try_wait().unwrap().ok_or("still running"));
    assert_eq!(status.code(), Some(UNKNOWN), "{}", fs::read_to_string(&log).unwrap());
    let merged = &results_in(&directory.join("out"))["campaigns"]["a"][0];
    let undecided = json!([{"checker": "recovery", "unknown_kind": "incomplete", "message": ""}]);
    assert_eq!(merged["undecided"], undecided);
    assert_eq!([0, 1].map(|index| &merged["violates"][index]["checker"]), ["linearizable", "set"]);
}

#[requires("nats-server")]
#[test]
fn the_verdict_of_a_queued_run_replaces_its_error_in_either_order() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let port = free_port();
    let _server = start_nats(directory, port);
    fs::write(directory.join("a.toml"), "testbed = 'sim'").unwrap();
    write_waivers(directory, &json!({"violations": {"a/set": {}}}), "2999-01-01");
    let line =
        format!("gate submit a.toml --seed 1 --test-count 2 --queue nats://127.0.0.1:{port}");
    let log = directory.join("submit.log");
    let error = json!({"seed": 1_000_000, "error": "no space left"});
    let valid = json!({"seed": 1_000_000, "validity": "valid"});
    let waived = json!({
        "seed": 1_000_000,
        "validity": "invalid",
        "violates": [{"checker": "set", "message": ""}],
    });
    let last = json!({"seed": 1_000_001, "validity": "valid"});

    let mut previous: Option<String> = None;
    for (first, second, passes) in [
        (&error, &valid, true),
        (&error, &waived, true),
        (&waived, &error, true),
        (&error, &error, false),
    ] {
        let mut submit = start(directory, &line, &log);
        let gate = waiting_gate(port, previous.as_ref());
        for run in [first, second, &last] {
            publish(
                port,
                format!("labrys.{gate}.result"),
                json!({"campaign": "a", "run": run}).to_string(),
            );
        }
        let status =
            eventually(60, "the result", || submit.0.try_wait().unwrap().ok_or("still running"));
        assert_eq!(
            status.success(),
            passes,
            "{first}, {second}: {}",
            fs::read_to_string(&log).unwrap()
        );
        previous = Some(gate);
    }
}

#[requires("nats-server")]
#[test]
fn malformed_messages_are_set_aside_and_the_worker_goes_on() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let port = free_port();
    let _server = start_nats(directory, port);
    let queue = format!("--queue nats://127.0.0.1:{port}");
    let worker_log = directory.join("worker.log");
    let submit_log = directory.join("submit.log");
    fs::write(
        directory.join("small.toml"),
        "testbed = 'sim'\nnodes = 1\nrate = 100.0\ntime-limit = '1s'\nnemesis = ['none']",
    )
    .unwrap();
    let mut submit =
        start(directory, &format!("gate submit small.toml --test-count 1 {queue}"), &submit_log);

    let gate = waiting_gate(port, None);
    for (kind, payload) in [
        ("run", "not JSON"),
        ("run", r#"{"campaign": "../../escaped", "seed": 1, "request": {}}"#),
        ("result", "{"),
        ("result", r#"{"campaign": "other", "run": {"seed": 1, "validity": "valid"}}"#),
    ] {
        publish(port, format!("labrys.{gate}.{kind}"), payload.to_owned());
    }
    let mut worker = start(directory, &format!("gate worker {queue} --out a/b"), &worker_log);
    for log in [&worker_log, &submit_log] {
        eventually(60, "two messages are set aside", || {
            let text = fs::read_to_string(log).unwrap();
            if text.matches("rejected a malformed message (moved to").count() == 2 {
                Ok(())
            } else {
                Err(text)
            }
        });
    }
    let status =
        eventually(60, "the result", || submit.0.try_wait().unwrap().ok_or("still running"));
    assert_eq!(status.code(), Some(0), "{}", fs::read_to_string(&submit_log).unwrap());
    assert!(worker.0.try_wait().unwrap().is_none() && !directory.join("escaped").exists());
}

#[requires("nats-server", "/usr/bin/python3")]
#[test]
fn a_violation_that_a_worker_finds_replays_from_the_submitters_copy() {
    const CAMPAIGN: &str = "system = './shop'\nworkload = 'shop/inventory.py'\ntestbed = 'sim'\n\
        nodes = 1\nconcurrency = 1
        rate = 40.0\ntime-limit = '1s'\n\
        faults = [{ at-ms = 500, duration-ms = 100, kind = 'kill', target = 'n1' }]";
    let directory = tempfile::tempdir().unwrap();
    let [worker, submitter] = ["worker", "another/checkout"].map(|name| {
        let checkout = directory.path().join(name);
        fs::create_dir_all(checkout.join("shop")).unwrap();
        for file in ["client.py", "inventory.py", "server.py", "system.toml"] {
            fs::copy(
                root().join("docs/examples/inventory").join(file),
                checkout.join("shop").join(file),
            )
            .unwrap();
        }
        checkout
    });
    fs::write(submitter.join("kills.toml"), CAMPAIGN).unwrap();
    let port = free_port();
    let _server = start_nats(directory.path(), port);
    let queue = format!("--queue nats://127.0.0.1:{port}");
    // The colleague must have the same Python, and cannot read one in this user's home directory.
    let mut working = labrys(&worker, &format!("gate worker {queue} --out elsewhere"));
    let working = Process(working.env("PATH", "/usr/bin:/bin").spawn().unwrap());

    // The server keeps its orders in memory, so the kill loses them.
    let gate = run(
        &submitter,
        &format!("gate submit kills.toml --test-count 1 --seed 1 --budget 3m {queue}"),
    )
    .expect_code(INVALID);
    let repeat =
        gate.stdout.lines().find_map(|line| line.strip_prefix("  repeat  labrys sim ")).unwrap();
    let history = |run: &Path| fs::read_to_string(run.join("history.jsonl")).unwrap();
    let found = history(&worker.join("elsewhere/latest"));
    assert!(found == history(submitter.join(repeat).parent().unwrap()), "the copy differs");
    drop(working);
    fs::remove_dir_all(&worker).unwrap();

    // A colleague has Labrys at another path, and another environment.
    let installed = directory.path().join("labrys");
    fs::copy(binary("labrys"), &installed).unwrap();
    let mut replay = command(installed.to_str().unwrap(), &submitter, &format!("sim {repeat}"));
    let path = format!("/opt/colleague/bin:{}", std::env::var("PATH").unwrap());
    replay.envs([
        ("PATH", path.as_str()),
        ("HOME", "/home/colleague"),
        ("LANG", "de_DE.UTF-8"),
        ("TZ", "CET-1"),
    ]);
    if fs::metadata(&installed).unwrap().uid() == 0 {
        const NOBODY: u32 = 65_534;
        finish(
            Command::new("chown").args(["-R", &format!("{NOBODY}:{NOBODY}")]).arg(directory.path()),
        )
        .expect_code(0);
        replay.uid(NOBODY).gid(NOBODY);
    }
    finish(&mut replay).expect_code(INVALID).expect_words(&["replayed: identical"]);
    assert!(found == history(&submitter.join("labrys-runs/latest")), "the replay differs");
    assert!(!submitter.join("elsewhere").exists());
}
