//! Models, checkers and workloads that users supply as files. Tests the examples in the
//! documentation, and the error and exit code of a command when such a file fails.

use std::fs;
use std::path::Path;

use labrys_prerequisites::requires;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::{ENVIRONMENT, INVALID, UNKNOWN, USAGE, root, run};

/// Returns a directory that contains the example models, and the example system in its subdirectory
/// `shop`.
fn examples() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("shop")).unwrap();
    for (from, to) in [("docs/examples", ""), ("docs/examples/inventory", "shop")] {
        for path in fs::read_dir(root().join(from))
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.is_file())
        {
            fs::copy(&path, directory.path().join(to).join(path.file_name().unwrap())).unwrap();
        }
    }
    directory
}

/// Writes sequential operations of one process, a second apart.
fn write_history<'a>(directory: &Path, operations: impl Iterator<Item = &'a Value>) {
    let line = |(operation, second): (&Value, u64)| {
        let mut record = operation.as_object().unwrap().clone();
        record.extend(
            [("process", 0), ("start_ms", 1_000 * second), ("end_ms", 1_000 * second + 10)]
                .map(|(name, n)| (name.to_owned(), n.into())),
        );
        format!("{}\n", Value::from(record))
    };
    fs::write(directory.join("history.jsonl"), operations.zip(0..).map(line).collect::<String>())
        .unwrap();
}

#[requires("python3")]
#[test]
fn each_example_accepts_a_correct_history_and_rejects_one_more_operation() {
    // In each history, the last operation is the violation.
    let cases = json!({
        "versioned.py": [
            {"f": "put", "key": "x", "value": "a", "version": 0},
            {"f": "get", "key": "x", "result": "a"},
            {"f": "put", "key": "x", "value": "b", "version": 0},
        ],
        "revisions.py": [
            {"f": "grant", "value": 7, "revision": 1},
            {"f": "put", "key": "a", "value": 1, "lease": 7, "revision": 2},
            {"f": "range", "key": "a", "range_end": "z", "result": [["a", 1]], "revision": 2},
            {"f": "revoke", "value": 7, "revision": 3},
            {"f": "range", "key": "a", "range_end": "z", "result": [["a", 1]], "revision": 3},
        ],
        "stream.py": [
            {"f": "fence", "key": "s", "value": 1},
            {"f": "append", "key": "s", "value": ["a", "b"], "token": 1, "result": 2},
            {
                "f": "append",
                "key": "s",
                "value": ["c"],
                "if_tail": 0,
                "status": "fail",
                "error": "rejected",
            },
            {"f": "read", "key": "s", "result": ["a", "b"]},
            {
                "f": "append",
                "key": "s",
                "value": ["c"],
                "if_tail": 2,
                "status": "fail",
                "error": "rejected",
            },
        ],
        "objects.py": [
            {"f": "put", "key": "a/1", "value": 1},
            {"f": "put", "key": "b/1", "value": 2},
            {"f": "list", "key": "a/", "result": ["a/1"]},
            {"f": "delete", "key": "a/1"},
            {"f": "list", "key": "a/", "result": ["a/1"]},
        ],
        "expiring.py": [
            {"f": "set", "key": "x", "value": 1, "ttl": 1.5},
            {"f": "get", "key": "x", "result": 1},
            {"f": "get", "key": "x", "result": null},
            {"f": "set", "key": "x", "value": 2, "ttl": 5},
            {"f": "get", "key": "x", "result": null},
        ],
        "monotonic.py": [
            {"f": "read", "result": 1},
            {"f": "read", "result": 2},
            {"f": "read", "result": 1},
        ],
    });
    let directory = examples();
    for (model, operations) in cases.as_object().unwrap() {
        let operations = operations.as_array().unwrap();
        for (length, code) in [(operations.len() - 1, 0), (operations.len(), INVALID)] {
            write_history(directory.path(), operations.iter().take(length));
            run(directory.path(), &format!("check history.jsonl --model {model} --report report"))
                .expect_code(code);
        }
    }
}

#[requires("python3")]
#[test]
fn the_checker_of_zookeepers_watches_rejects_each_anomaly() {
    let directory = tempfile::tempdir().unwrap();
    fs::copy(root().join("systems/zookeeper/watches.py"), directory.path().join("watches.py"))
        .unwrap();
    for (second, notified, third, code) in [
        (2, true, 2, 0),
        (1, true, 2, 0),
        (1, false, 2, UNKNOWN),
        (2, false, 2, INVALID),
        (1, true, 1, INVALID),
        (0, true, 2, INVALID),
    ] {
        let result = json!({"first": 1, "second": second, "notified": notified, "third": third});
        write_history(directory.path(), [json!({"f": "watch", "key": 0, "result": result})].iter());
        run(directory.path(), "check history.jsonl --model watches.py").expect_code(code);
    }
}

#[requires("python3")]
#[test]
fn the_pages_quote_the_examples() {
    let read = |path: &str| fs::read_to_string(root().join("docs").join(path)).unwrap();
    for (page, file) in [
        ("models.md", "versioned.py"),
        ("models.md", "monotonic.py"),
        ("workloads.md", "inventory/inventory.py"),
        ("clients.md", "inventory/client.py"),
    ] {
        assert!(
            read(page).contains(&read(&format!("examples/{file}"))),
            "{page} differs from {file}"
        );
    }
    let directory = examples();
    let page = read("models.md");
    fs::write(
        directory.path().join("history.jsonl"),
        page.split("```json\n").nth(1).unwrap().split("```").next().unwrap(),
    )
    .unwrap();
    run(directory.path(), "check history.jsonl --model versioned.py").expect_code(0);
}

#[test]
fn a_built_in_model_reads_its_own_fields_and_no_others() {
    let directory = tempfile::tempdir().unwrap();
    let check = |records: Value, options: &str| {
        write_history(directory.path(), records.as_array().unwrap().iter());
        run(directory.path(), &format!("check history.jsonl --initial nil{options}"))
    };
    let writes = |etag: &str, result: bool| {
        json!([
            {"f": "put", "key": "x", "value": 1, "ETag": "a"},
            {"f": "put", "key": "x", "value": 2, "If-Match": etag, "result": result},
        ])
    };
    let model = " --model versioned-register";
    check(writes("a", true), "").expect_one_clear_error(USAGE, &["not standard: ETag", model]);
    // A store that drops the first write would reject the second one too.
    for (etag, result, code) in
        [("a", true, 0), ("b", false, UNKNOWN), ("b", true, INVALID), ("a", false, INVALID)]
    {
        check(writes(etag, result), model).expect_code(code);
    }
    check(writes("b", false), &format!("{model} --allow-vacuous")).expect_code(0);
    check(json!([{"f": "put", "key": "x", "value": 1, "ttl": 5}]), model)
        .expect_one_clear_error(USAGE, &["not standard: ttl"]);
    for (deleted, code) in [(1, 0), (2, INVALID)] {
        let records = json!([
            {"f": "put", "key": "a/1", "value": 1},
            {"f": "delete", "key": "a/", "prefix": true, "result": deleted},
        ]);
        check(records, " --model ordered-kv").expect_code(code);
    }
}

#[requires("python3")]
#[test]
fn a_model_sees_the_records_as_they_were_written() {
    let directory = examples();
    let show = "def check(history):\n  yield repr([(op.f, op.value, op.result, op.error, \
                op.fields) for op in history])";
    fs::write(directory.path().join("show.py"), show).unwrap();
    let records =
        json!([{"f": "set", "value": 1, "amount": 2, "index": 3}, {"f": "get", "status": 404}]);
    write_history(directory.path(), records.as_array().unwrap().iter());
    let verdict = run(directory.path(), "check history.jsonl --model show.py --json")
        .expect_code(INVALID)
        .json()[0]["verdict"]
        .take();
    assert_eq!(
        verdict["checks"][0]["reason"],
        "[('set', 1, 1, None, {'amount': 2, 'index': 3}), ('get', None, None, 404, {})]"
    );
}

#[requires("python3")]
#[test]
fn a_model_that_cannot_be_used_is_one_error() {
    let directory = examples();
    write_history(directory.path(), [json!({"f": "put", "key": "x", "value": 1})].iter());
    for (options, words) in [
        (
            "versioned.py",
            ["versioned.py failed on #0 (put \"x\" 1", "line 12, in step", "no field 'version'"]
                .as_slice(),
        ),
        ("missing.py", &["missing.py", "cannot read it"]),
        ("objects.py --initial 3", &["--initial does nothing"]),
    ] {
        run(directory.path(), &format!("check history.jsonl --model {options}"))
            .expect_one_clear_error(USAGE, words);
    }
}

const PARTITION: &str =
    "faults = [{ at-ms = 1000, duration-ms = 2000, kind = 'partition', shape = 'leader' }]";

#[requires("python3")]
#[test]
fn a_workload_file_finds_its_violation_and_rechecking_the_run_does_not_execute_it() {
    let directory = examples();
    let here = directory.path();
    run(here, "system check shop")
        .expect_code(0)
        .expect_words(&["each function succeeded: order", "correctly returned `info` for order"]);
    fs::write(here.join("plan.toml"), PARTITION).unwrap();
    let test = "test --system shop --swarm false --faults plan.toml --time-limit 4s --seed 1";
    run(here, &format!("{test} --option mode=refuse")).expect_code(0);
    run(here, test).expect_code(INVALID);
    assert!(
        fs::read_to_string(here.join("labrys-runs/latest/verdict.json"))
            .unwrap()
            .contains("Lost order: n")
    );
    run(here, "check labrys-runs/latest --model shop/inventory.py").expect_code(INVALID);

    fs::write(here.join("shop/inventory.py"), "open('was-run', 'w')").unwrap();
    fs::remove_file(here.join("labrys-runs/latest/verdict.json")).unwrap();
    for command in ["check labrys-runs/latest", "report labrys-runs/latest"] {
        run(here, command).expect_code(USAGE).expect_words(&["cannot start programs", "--model "]);
    }
    assert!(!here.join("was-run").exists());
}

#[requires("python3")]
#[test]
fn a_workload_that_fails_in_any_phase_is_not_valid() {
    let directory = examples();
    let generate = "def check(history): return []\nready = {'f': 'orders'}\n\
        def generate(random, client):\n  op = yield {'f': 'orders', 'key': 1}\n";
    let sold_out = "[{'f': 'order', 'key': 1, 'stock': 0}]";
    for (rest, code, words) in [
        (
            "  yield op.result[0]".to_owned(),
            USAGE,
            &["failed on the result of orders 1", "line 5, in generate", "IndexError"][..],
        ),
        (
            format!("setup = {sold_out}"),
            ENVIRONMENT,
            &["set-up failed: order ended with `fail` (\"sold-out\")"],
        ),
        (
            format!(
                "  yield 0.01\n  yield {{'f': 'order', 'key': 2, 'stock': 1}}\nfinal = {sold_out}"
            ),
            UNKNOWN,
            &["final phase is incomplete"],
        ),
    ] {
        fs::write(directory.path().join("mine.py"), format!("{generate}{rest}")).unwrap();
        let test = "test --system shop --workload mine.py --swarm false --nodes 1 --nemesis none \
                    --operation-timeout 1m";
        run(directory.path(), test).expect_code(code).expect_words(words);
    }
}

#[requires("python3")]
#[test]
fn a_run_without_clients_says_that_it_checked_no_consistency() {
    let directory = examples();
    let file = directory.path().join("shop/system.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("client =", "# client =")).unwrap();
    let test = "test --system shop --swarm false --nemesis kill --nemesis-interval 300ms \
                --time-limit 2s --seed 1";
    run(directory.path(), test)
        .expect_one_clear_error(USAGE, &["has no `client`", "--workload none"]);
    let scope = ["consistency, because the run had no clients"];
    run(directory.path(), &format!("{test} --workload none")).expect_code(0).expect_words(&scope);
    run(directory.path(), "check labrys-runs/latest").expect_code(0).expect_words(&scope);
}

#[test]
fn the_reference_store_keeps_the_weaker_promises() {
    let directory = tempfile::tempdir().unwrap();
    for (workload, model) in
        [("queue", "total-queue"), ("set", "set-full"), ("counter", "eventual-counter")]
    {
        let sim = format!(
            "sim --workload {workload} --model {model} --swarm false --nodes 3 --time-limit 4s \
             --rate 40 --nemesis-interval 1s --seed 1"
        );
        run(directory.path(), &sim).expect_code(0).expect_words(&[model]);
    }
}

#[requires("python3")]
#[test]
fn a_programming_error_in_a_client_makes_the_verdict_unknown() {
    let directory = tempfile::tempdir().unwrap();
    let system = directory.path().join("db");
    fs::create_dir(&system).unwrap();
    let description = "summary = 'a test'\nport = 1\nstart = ['sleep', '99']\nready = ['true']\n\
        client = ['python3', 'client.py']";
    fs::write(system.join("system.toml"), description).unwrap();
    let workload = "import itertools\nready = {'f': 'get', 'key': 0}\n\
        def generate(random, client):\n    for n in itertools.count(): yield {'f': 'get', 'key': \
        n % 5}\n\
        def check(history):\n    for op in history:\n        if op.ok and op.result != 1: yield \
        'Wrong result', op\n";
    fs::write(directory.path().join("w.py"), workload).unwrap();
    fs::write(system.join("replies.py"), "def owner(reply): return reply['owner']\n").unwrap();
    for (mistake, reason) in [
        ("replies.owner({})", Some("KeyError: 'owner' at replies.py:1")),
        ("json.loads('[1, garbage')", Some("(char 4) at client.py:2")),
        ("json.loads('')", Some("(char 0) at client.py:2")),
    ] {
        let client = format!(
            "import json, labrys, replies\n\
             labrys.client(lambda op: {mistake} if op.key == 3 else 1)\n"
        );
        fs::write(system.join("client.py"), client).unwrap();
        let test = "test --system ./db --workload ./w.py --swarm false --nodes 1 --concurrency 1 \
                    --nemesis none --time-limit 2s";
        run(directory.path(), test)
            .expect_code(reason.map_or(0, |_| UNKNOWN))
            .expect_words(reason.as_slice());
    }
}

#[requires("python3")]
#[test]
fn a_lost_key_is_not_valid_for_a_model_that_skips_failed_operations() {
    let directory = examples();
    let check = |options: &str| {
        run(directory.path(), &format!("check history.jsonl --model versioned.py {options}"))
    };
    let put = json!({"f": "put", "key": "x", "value": "a", "version": 0});
    let get = json!({"f": "get", "key": "x", "result": "a"});
    for status in ["404", "not-found"] {
        let absent = json!({"f": "get", "key": "x", "status": status});
        write_history(directory.path(), [&absent, &put, &get].into_iter());
        check("").expect_code(0);
        write_history(directory.path(), [&put, &get, &absent].into_iter());
        let option = format!("--outcome {status}=not-found");
        check("").expect_code(UNKNOWN).expect_words(&[option.as_str()]);
        check(&option).expect_code(INVALID);
        check(&format!("--outcome {status}=fail")).expect_code(0);
    }
    for f in ["lookup", "release-notes", "get"] {
        let found = json!({"f": f, "key": "x", "result": "a"});
        let absent = json!({"f": f, "key": "x", "status": "404"});
        let model = std::fs::read_to_string(directory.path().join("versioned.py")).unwrap();
        std::fs::write(directory.path().join("renamed.py"), model.replace("get", f)).unwrap();
        write_history(directory.path(), [&put, &found, &absent].into_iter());
        let check = |options: &str| {
            run(directory.path(), &format!("check history.jsonl --model renamed.py {options}"))
        };
        check("").expect_code(UNKNOWN).expect_words(&[&format!("a {f} failed with 404")]);
        check("--outcome 404=not-found").expect_code(INVALID);
    }
}

#[requires("python3")]
#[test]
fn a_users_model_is_asked_whether_a_result_depends_on_an_update() {
    let directory = examples();
    let put = json!({"f": "put", "key": "x", "value": "a", "version": 0});
    let check = |other: serde_json::Value| {
        write_history(directory.path(), [&put, &other].into_iter());
        run(directory.path(), "check history.jsonl --model versioned.py")
    };
    check(json!({"f": "get", "key": "y", "result": null}))
        .expect_code(UNKNOWN)
        .expect_words(&["drops everything"]);
    check(json!({"f": "get", "key": "x", "result": "a"})).expect_code(0);
    check(json!({"f": "get", "key": "x", "value": "a"})).expect_code(0);
    check(json!({"f": "put", "key": "x", "value": "b", "version": 1})).expect_code(0);
}

#[requires("python3")]
#[test]
fn a_checker_gets_the_faults_and_observations_that_it_asks_for() {
    let checker = "def check(history):
    fault, = history.faults
    during = [op for op in history if op.ok and fault.start < op.start < fault.end]
    leader = next(seen for seen in history.observations if seen.f == 'leader')
    yield f'{fault.kind} {fault.nodes} {fault.took_effect} {fault.end - fault.start:.0f} s, \
                   term {leader.value[\"term\"] > 0}', during[0]";
    let asking = format!("include = ['faults', 'observations']\n{checker}");
    let plan = "faults = [{ at-ms = 500, duration-ms = 2000, kind = 'kill', target = 'n2' }]";
    let files = [("silent.py", checker), ("asking.py", &asking), ("plan.toml", plan)];
    let directory = crate::services::project(&files);
    let run = |arguments| crate::common::run(directory.path(), arguments);
    run("sim --swarm false --nodes 3 --rate 30 --time-limit 3s --seed 1 --faults plan.toml")
        .expect_code(0);
    run("check labrys-runs/latest --model asking.py")
        .expect_code(1)
        .expect_words(&["kill ['n2'] True 2 s, term True"]);
    run("check labrys-runs/latest --model silent.py").expect_words(&["include = [\"faults\"]"]);
}

#[requires("python3")]
#[test]
fn a_checker_sees_the_name_the_sides_and_the_result_of_a_fault() {
    let checker = "include = ['faults']
def check(history):
    cut, command = history.faults
    yield f'{cut.name} {cut.sides} {cut.took_effect}, {command.name} {command.output}', history[0]";
    let campaign = "commands.greet = ['echo', 'hello']
faults = [
  { at-ms = 100, duration-ms = 300, kind = 'partition', shape = { apart = 'n2' } },
  { at-ms = 500, duration-ms = 100, kind = 'application', target = 'n3', command = 'any-command' },
]";
    let directory = crate::services::project(&[("seeing.py", checker), ("test.toml", campaign)]);
    let run = |arguments| crate::common::run(directory.path(), arguments);
    run("sim test.toml --swarm false --nodes 3 --rate 30 --time-limit 2s --seed 1").expect_code(0);
    run("check labrys-runs/latest --model seeing.py")
        .expect_code(1)
        .expect_words(&["partition [['n1', 'n3'], ['n2']] True, greet {'n3': 'hello'}"]);
}
