//! What default runs find in a store that they were not written for, and how a series reports it.

use std::fs;

use labrys_prerequisites::requires;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::{INVALID, UNKNOWN, names_in, run, search_seeds};

const SYSTEM: &str = "
port = 8080
start = ['python3', '-S', '{system}/log_store.py', '{data}', '{bug}']
options.bug = { help = 'the planted bug', default = 'none' }
client.http = { read = 'GET /{key}', write = 'PUT /{key}={value}' }
faults = ['disk', 'power-cut']
";
const ONE_NODE: &str =
    "defaults = { nodes = 1, rate = 60.0, time-limit = '6s', failover-time = '200ms' }";

fn store(rest: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("log_store.py"), include_str!("log_store.py")).unwrap();
    fs::write(directory.path().join("system.toml"), format!("{SYSTEM}{rest}")).unwrap();
    directory
}

fn violations(store: &TempDir, options: &str) -> Vec<Value> {
    let finished = run(store.path(), &format!("sim --system . --jobs 1 --json {options}"));
    assert_eq!(finished.json()["errors"], json!([]));
    finished.json()["violations"].as_array().unwrap().clone()
}

#[requires("python3")]
#[test]
#[ignore = "takes minutes: cargo xtask test --all"]
fn twenty_default_runs_find_each_planted_bug_and_nothing_else() {
    let store = store(&ONE_NODE.replace("6s", "15s"));
    for bug in [
        "keeps-partial-write",
        "keeps-torn-tail",
        "ignores-failed-write",
        "ignores-failed-sync",
        "orders-by-clock",
    ] {
        let found = violations(&store, &format!("--test-count 20 --option bug={bug}"));
        assert!(!found.is_empty(), "{bug} was missed");
        assert_eq!(found[0]["violation"]["name"], "linearizable", "{bug}");
        assert_eq!(found[0]["violation"]["needs_clock_step"], bug == "orders-by-clock", "{bug}");
    }
    assert_eq!(violations(&store, "--test-count 20"), Vec::<Value>::new());
}

#[requires("python3")]
#[test]
fn a_violation_is_labelled_only_if_it_needs_its_clock_step() {
    let store = store(ONE_NODE);
    let faults = "faults = [
        { at-ms = 300, duration-ms = 2600, kind = 'clock', target = 'all', change = { behind-ms = \
        3600000 } },
        { at-ms = 400, duration-ms = 300, kind = 'disk', target = 'all', fault = 'full' },
        { at-ms = 1200, duration-ms = 300, kind = 'kill', target = 'all' },
    ]";
    fs::write(store.path().join("faults.toml"), faults).unwrap();
    for (bug, seeds, labels) in [
        ("none", 1, &[][..]),
        ("keeps-partial-write", 20, &[false]),
        ("orders-by-clock", 20, &[true]),
    ] {
        let options = "--time-limit 3s --faults faults.toml --concurrency 6 --key-count 6 \
            --ops-per-key 200";
        let found =
            violations(&store, &format!("{options} --test-count {seeds} --option bug={bug}"));
        assert_eq!(
            found
                .iter()
                .map(|entry| entry["violation"]["needs_clock_step"] == true)
                .collect::<Vec<_>>(),
            labels,
            "{bug}"
        );
    }
}

#[requires("python3")]
#[test]
fn a_known_crash_hides_no_loss_and_each_is_reported_and_repeated_once() {
    // After a restart, one node is gone for good. The other one takes its time, and has lost its
    // log.
    let store = store(
        "roles.db = { clients = true, start = ['sh', '-c', 'rm {data}/log && sleep 5; exec \
         python3 -S {system}/log_store.py {data} none'] }
         roles.side = { port = 0, start = ['sh', '-c', 'mkdir lock && exec sleep 99'] }",
    );
    let known = "summary = 'a stale lock'\nreport = 'https://example.org/7'\nfixed-in = '2.0'\n";
    fs::create_dir(store.path().join("bugs")).unwrap();
    for (name, with) in [("BUG-6", "No space left"), ("BUG-7", "^mkdir.*File exists$")] {
        let signature = format!("signature = {{ violation = 'node-crash', with = ['{with}'] }}");
        fs::write(store.path().join(format!("bugs/{name}.toml")), format!("{known}{signature}"))
            .unwrap();
    }
    let line = "sim --system . --jobs 1 --test-count 2 --keep-going --time-limit 1s --rate 50 \
                --ops-per-key 6 --seed 3 --nemesis trial-kill:all";
    let stdout = run(store.path(), line).expect_code(INVALID).stdout;
    let ending: Vec<_> = stdout
        .lines()
        .skip_while(|line| !line.starts_with("2 runs in"))
        .skip(1)
        .map(str::trim)
        .collect();
    let starts = [
        "2 of 2  no-crashes/node-crash",
        "looks like BUG-7, fixed in 2.0 (https://example.org/7)",
        "smallest: seed ",
        "2 of 2  as above",
        "smallest: seed ",
        "deleted the nodes' data of 1 ",
        "index ",
    ];
    assert!(
        ending.len() == starts.len()
            && ending.iter().zip(starts).all(|(line, start)| line.starts_with(start)),
        "{stdout}"
    );
    let latest = store.path().join("labrys-runs/latest").canonicalize().unwrap();
    let has_story = |run: &&String| {
        *run != "latest" && latest.with_file_name(run).join("internal/story.json").exists()
    };
    assert_eq!(names_in(latest.parent().unwrap()).iter().filter(has_story).count(), 1);
    run(store.path(), "sim labrys-runs/latest/test.toml")
        .expect_words(&["identical to the recorded run\n"]);
    assert!(
        fs::read_to_string(store.path().join("labrys-runs/index.html"))
            .unwrap()
            .contains("looks like BUG-7")
    );
}

#[requires("python3")]
#[test]
fn a_queue_that_answers_only_when_it_is_empty_is_not_valid() {
    let client = "import labrys
lengths = {}
def execute(op):
    length = lengths.get(op.key, 0)
    lengths[op.key] = length + 1 if op.f == 'enqueue' else max(length - 1, 0)
    if op.f == 'dequeue' and length:
        raise OSError('the element is taken, but the reply is lost')
labrys.client(execute)";
    let system = "port = 1\nstart = ['sleep', '99']\nready = ['true']\n\
        client = ['python3', 'client.py']\nworkloads = ['queue']";
    let store = store("");
    fs::write(store.path().join("system.toml"), system).unwrap();
    fs::write(store.path().join("client.py"), client).unwrap();
    run(
        store.path(),
        "sim --system . --seed 1 --nodes 1 --concurrency 1 --nemesis none --time-limit 1s --rate \
         20",
    )
    .expect_code(UNKNOWN)
    .expect_words(&["a store that drops everything would pass"]);
}

#[requires("python3")]
#[test]
fn a_trial_reads_the_old_keys_after_its_restart() {
    let store = store(ONE_NODE);
    let line = "sim --system . --ops-per-key 10 --nemesis trial-disk-full:all --json";
    // Only a few seeds, because the workload itself now and then reads a lost write in time.
    let seed = search_seeds(3, "the first trial finds the loss", |seed| {
        let buggy =
            format!("{line} --seed {seed} --time-limit 1m --option bug=ignores-failed-write");
        let found = run(store.path(), &buggy).expect_code(INVALID).json();
        if found["detected_after_s"].as_f64().unwrap() < 3.0 { Ok(seed) } else { Err(found) }
    });
    run(store.path(), &format!("{line} --seed {seed} --time-limit 3s")).expect_code(0);
}

#[requires("python3")]
#[test]
fn a_trial_at_a_sync_that_spans_pages_finds_an_ignored_error_and_a_series_counts_its_trials() {
    let store = store(ONE_NODE);
    let line = "sim --system . --test-count 1 --rate 100 --require-effect none \
                --concurrency 12 --key-count 4 --ops-per-key 50 --unique-values true \
                --nemesis trial-disk-point-error,trial-power-cut:all";
    // The error comes just before the cut. If an operation succeeded in between, the summary has
    // the error as the last of the earlier faults.
    let error = r"\(error at spanning-sync data/log\)";
    let sequence =
        format!(r"{error}, power-cut n1|\): power-cut n1.*\n.*Earlier.*{error} at \S+ s\.");
    let sequence = regex::Regex::new(&sequence).unwrap();
    let seed = search_seeds(20, "the cut after the error finds the loss", |seed| {
        let buggy =
            format!("{line} --seed {seed} --time-limit 15s --option bug=ignores-failed-sync");
        let found = run(store.path(), &buggy).if_invalid()?;
        if sequence.is_match(&found.printed()) { Ok(seed) } else { Err(found) }
    });
    run(store.path(), &format!("{line} --seed {seed}"))
        .expect_code(0)
        .expect_words(&["trials ", " made"]);
}

#[test]
fn a_slow_link_and_a_slow_disk_each_delay_a_write() {
    let store = store("");
    for (latency, is_slow) in
        [("", false), ("link-latency = '20ms'", true), ("sync-latency = '40ms'", true)]
    {
        fs::write(
            store.path().join("run.toml"),
            format!(
                "nodes = 3\nkey-count = 1\nrate = 100.0\ntime-limit = '2s'\nnemesis = ['none']\n\
                 {latency}"
            ),
        )
        .unwrap();
        let history = run(store.path(), "sim run.toml --seed 1 --json")
            .expect_code(0)
            .run_directory()
            .join("history.jsonl");
        let events: Vec<Value> = fs::read_to_string(history)
            .unwrap()
            .lines()
            .map(|line| line.parse().unwrap())
            .collect();
        let time_ms = |event: &Value| event["time_ns"].as_u64().unwrap() / 1_000_000;
        let writes = events.iter().enumerate().filter(|(_, event)| {
            event["f"] == "write" && event["kind"] == "ok" && time_ms(event) < 2_000
        });
        let latencies_ms = writes.map(|(end, ok)| {
            time_ms(ok)
                - time_ms(
                    events[..end].iter().rfind(|event| event["process"] == ok["process"]).unwrap(),
                )
        });
        assert_eq!(latencies_ms.min().unwrap() >= 19, is_slow, "{latency}");
    }
}
