//! Tests of upgrades, and of violations that clients cannot see. Each test uses a small variation
//! of the example system. Most also have a control: a similar run that must be valid.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use labrys_prerequisites::requires;
use tempfile::TempDir;

use crate::common::{Finished, INVALID, UNKNOWN, USAGE, run, search_seeds};

const TEST: &str = "test --system ./db --swarm false --seed 1 --rate 50 --concurrency 2";

/// Returns a directory with the example system in `db`. Its description is replaced with a minimal
/// one plus `fields`, which are lines of TOML and must include `start`.
fn example(fields: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    run(directory.path(), "system new db").expect_code(0);
    let description = format!(
        "summary = 'a test'\nport = 8080\n\
         client.http = {{ read = 'GET /{{key}}', write = 'PUT /{{key}} {{value}}' }}\n\
         defaults.nodes = 1\n{fields}"
    );
    fs::write(directory.path().join("db/system.toml"), description).unwrap();
    directory
}

/// Writes a program that runs the shell command `before`, and then the example's server with its
/// values in `file`.
fn write_program(directory: &Path, name: &str, before: &str, file: &str) {
    let db = directory.join("db");
    let path = db.join(name);
    fs::write(
        &path,
        format!("#!/bin/sh\n{before}\nexec python3 {}/server.py $1 8080 $2/{file}\n", db.display()),
    )
    .unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

fn test_with(before: &str, fields: &str) -> Finished {
    let directory = example(&format!("start = ['./v1', '{{address}}', '{{data}}']\n{fields}"));
    write_program(directory.path(), "v1", before, "values");
    run(directory.path(), &format!("{TEST} --nemesis none --time-limit 1s"))
}

#[requires("python3")]
#[test]
fn a_panic_in_a_log_is_a_violation_unless_the_description_allows_it() {
    let panic = "echo 'thread compactor panicked at log.rs:7'";
    test_with(panic, "")
        .expect_code(INVALID)
        .expect_words(&["n1 says: thread compactor panicked at log.rs:7 (line 1 of its log)"]);
    let patterns = "logs.allowed = ['compactor']\n\
        states = { compaction.log = 'compactor', snapshot.log = 'sent a snapshot' }";
    test_with(panic, patterns)
        .expect_code(0)
        .expect_words(&["states that no node reached: snapshot\n"]);
}

#[requires("python3")]
#[test]
fn assertions_of_the_antithesis_sdks_are_honoured() {
    let failed = |kind: &str| {
        let fields = format!(
            concat!(
                r#""assert_type":"{kind}","message":"no gap","#,
                r#""hit":true,"must_hit":true,"condition":false"#
            ),
            kind = kind
        );
        test_with(
            &format!(
                r#"echo '{{"antithesis_assert":{{{fields}}}}}' > $ANTITHESIS_SDK_LOCAL_OUTPUT"#
            ),
            "",
        )
    };
    failed("always").expect_code(INVALID).expect_words(&["the assertion `no gap` failed"]);
    failed("sometimes").expect_code(0).expect_words(&["states that no node reached: no gap"]);
}

#[requires("python3")]
#[test]
fn an_assertion_of_a_client_is_honoured() {
    let home = tempfile::tempdir().unwrap();
    run(home.path(), "system new db").expect_code(0);
    let path = home.path().join("db/client.py");
    let client = fs::read_to_string(&path).unwrap();
    for (condition, code) in [(false, INVALID), (true, 0)] {
        let fields = serde_json::json!({
            "assert_type": "always",
            "message": "m",
            "hit": true,
            "must_hit": true,
            "condition": condition,
        });
        let record = serde_json::json!({ "antithesis_assert": fields });
        let asserts = format!(
            "import os\nopen(os.environ['ANTITHESIS_SDK_LOCAL_OUTPUT'], 'w').write('{record}')\n"
        );
        fs::write(&path, asserts + &client).unwrap();
        let finished =
            run(home.path(), &format!("{TEST} --nemesis none --time-limit 1s")).expect_code(code);
        assert_eq!(
            finished.printed().contains("a client says: the assertion `m` failed"),
            !condition
        );
    }
}

#[requires("python3")]
#[test]
fn an_assertion_is_not_lost_when_the_next_process_truncates_its_file() {
    let directory = example("start = ['./v1', '{address}', '{data}']");
    let record = concat!(
        r#"{"antithesis_assert":{"assert_type":"always","message":"no gap","hit":true,"#,
        r#""must_hit":true,"condition":false}}"#
    );
    // The record is written during the shutdown, a few milliseconds before the next start.
    fs::write(directory.path().join("db/record"), record).unwrap();
    let script = format!(
        ": > $ANTITHESIS_SDK_LOCAL_OUTPUT\n\
         [ -e started ] || {{ touch started; trap 'cat {}/db/record > \
         $ANTITHESIS_SDK_LOCAL_OUTPUT; exit' TERM; }}",
        directory.path().display()
    );
    // The server may get the signal first and end, so the script stays until its own signal
    // arrives.
    write_program(directory.path(), "v1", &script, "values & wait; while :; do sleep 0.01; done");
    let restart = "faults = [{ at-ms = 500, duration-ms = 20, kind = 'restart', data = 'intact', \
        target = 'all' }]";
    fs::write(directory.path().join("f.toml"), restart).unwrap();
    run(directory.path(), &format!("{TEST} --faults f.toml --time-limit 1500ms"))
        .expect_code(INVALID)
        .expect_words(&["the assertion `no gap` failed"]);
}

#[requires("python3")]
#[test]
fn an_upgrade_to_a_version_that_ignores_the_old_data_loses_writes() {
    let directory = example("start = ['./v1', '{address}', '{data}']\nupgrade-to = './v2'");
    write_program(directory.path(), "v1", "", "values");
    let upgrade = "[[faults]]\nat-ms = 1000\nduration-ms = 600\nkind = 'restart'\n\
        data = 'other-version'\ntarget = 'all'\n";
    fs::write(directory.path().join("upgrade.toml"), upgrade).unwrap();
    for (file, code) in [("other-values", INVALID), ("values", 0)] {
        write_program(directory.path(), "v2", "", file);
        run(directory.path(), &format!("{TEST} --faults upgrade.toml --time-limit 1500ms"))
            .expect_code(code);
        assert!(
            fs::read_to_string(directory.path().join("labrys-runs/latest/internal/schedule.jsonl"))
                .unwrap()
                .contains("/v2")
        );
    }
}

#[test]
fn an_upgrade_needs_a_second_version() {
    run(example("start = ['true']").path(), &format!("{TEST} --nemesis upgrade"))
        .expect_one_clear_error(USAGE, &["upgrade-to"]);
}

#[requires("python3")]
#[test]
fn a_real_run_is_shrunk_to_the_fault_that_matters_and_shrinking_resumes() {
    // The server uses a new data file each time it starts, so a kill loses all values, whereas a
    // pause loses none.
    let directory = example("start = ['./v1', '{address}', '{data}']");
    write_program(directory.path(), "v1", "", "values-$(date +%s%N)");
    let fault = |at_ms, kind| {
        format!("{{ at-ms = {at_ms}, duration-ms = 100, kind = '{kind}', target = 'all' }}")
    };
    let faults = format!("faults = [{}, {}]", fault(300, "pause"), fault(800, "kill"));
    fs::write(directory.path().join("faults.toml"), faults).unwrap();
    let test = "test --system ./db --swarm false --seed 1 --rate 200 --concurrency 8 --key-count \
                8 --time-limit 1s";
    run(directory.path(), &format!("{test} --faults faults.toml"))
        .expect_code(INVALID)
        .expect_words(&["next    labrys shrink labrys-runs/"]);

    let shrink = "shrink labrys-runs/latest --testbed netns --json --repeat 2";
    let first = run(directory.path(), &format!("{shrink} --runs 2")).expect_code(0).json();
    assert_eq!(
        (&first["after"]["faults"], &first["is_minimal"]),
        (&2.into(), &false.into()),
        "{first:#}"
    );
    assert!(
        !first["file"].to_string().contains("latest"),
        "the next run moves that link: {first:#}"
    );
    let journal = || {
        fs::read_to_string(directory.path().join("labrys-runs/latest/internal/shrunk.trials.jsonl"))
            .unwrap()
    };
    let recorded = journal();

    let second = run(directory.path(), &format!("{shrink} --runs 8")).expect_code(0).json();
    assert_eq!(
        (&second["after"]["faults"], &second["reproduced"]),
        (&1.into(), &2.into()),
        "{second:#}"
    );
    assert!(
        journal().starts_with(&recorded) && journal().lines().count() == 8,
        "the first runs were repeated"
    );
    let shrunk =
        fs::read_to_string(directory.path().join("labrys-runs/latest/shrunk.toml")).unwrap();
    assert!(
        shrunk.contains("kill") && !shrunk.contains("pause") && shrunk.contains("2 of 2 runs"),
        "{shrunk}"
    );
}

/// A server that, on every write, stores all values in the file `new`, runs the Python statements
/// that replace `{save}`, and then replies.
const SAVING_SERVER: &str = r#"
import json, os, socketserver, sys
from http.server import BaseHTTPRequestHandler
os.chdir(sys.argv[2])
values = json.load(open("state")) if os.path.exists("state") else {}
class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.reply(values.get(self.path, "null"))
    def do_PUT(self):
        values[self.path] = self.rfile.read(int(self.headers["Content-Length"])).decode()
        with open("new", "w") as file:
            json.dump(values, file)
        {save}
        self.reply("")
    def reply(self, body):
        head = f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
        self.wfile.write(f"{head}{body}".encode())
socketserver.TCPServer.allow_reuse_address = True
socketserver.TCPServer((sys.argv[1], 8080), Handler).serve_forever()
"#;

#[requires("python3")]
#[test]
fn a_kill_at_an_io_point_finds_a_file_that_is_removed_before_it_is_replaced() {
    let test = |command: &str, save: &str, faults: &str| {
        let directory = example("start = ['python3', '{system}/server.py', '{address}', '{data}']");
        fs::write(directory.path().join("db/server.py"), SAVING_SERVER.replace("{save}", save))
            .unwrap();
        let fault = |at_ms, duration_ms| {
            format!("{{ at-ms = {at_ms}, duration-ms = {duration_ms}, target = 'all', {faults} }}")
        };
        fs::write(
            directory.path().join("f.toml"),
            format!("faults = [{}, {}]", fault(1_000, 600), fault(2_500, 1_600)),
        )
        .unwrap();
        // The workload ends with the second fault. Otherwise new writes could overwrite every lost
        // value before anything reads it.
        run(
            directory.path(),
            &format!(
                "{command} --system ./db --swarm false --rate 60 --concurrency 8 \
                 --key-count 8 --faults f.toml --time-limit 4100ms"
            ),
        )
    };
    let flawed = "os.path.exists('state') and os.unlink('state'); os.rename('new', 'state')";
    let atomic = "os.rename('new', 'state')";
    // A plain kill falls between the two calls only now and then, as when the simulator stalls the
    // thread there.
    let command = if cfg!(target_arch = "x86_64") { "sim" } else { "test" };
    search_seeds(3, "a plain kill misses the gap", |seed| {
        let finished = test(&format!("{command} --seed {seed}"), flawed, "kind = 'kill'");
        if finished.code == Some(0) { Ok(()) } else { Err(finished) }
    });
    let at_points = "kind = 'io-point', action = 'kill'";
    test("test --seed 2", flawed, at_points)
        .expect_code(INVALID)
        .expect_words(&["kill at unlink data/state"]);
    test("test --seed 2 --test-count 1", atomic, at_points)
        .expect_code(0)
        .expect_words(&["trials       2 of 3 made"]);
}

/// Runs a server that executes the Python statements `at_start` before it loads its values, with
/// one fault at 1 s.
fn test_saving_server(at_start: &str, fault: &str) -> (Finished, TempDir) {
    let directory = example("start = ['python3', '{system}/server.py', '{address}', '{data}']");
    let server = SAVING_SERVER
        .replace("{save}", "os.rename('new', 'state')")
        .replace("values = json", &format!("{at_start}\nvalues = json"));
    fs::write(directory.path().join("db/server.py"), server).unwrap();
    let faults =
        format!("faults = [{{ at-ms = 1000, duration-ms = 2500, target = 'all', {fault} }}]");
    fs::write(directory.path().join("f.toml"), faults).unwrap();
    let test = "test --system ./db --swarm false --seed 1 --rate 60 --concurrency 8 --key-count 8 \
                --faults f.toml --time-limit 3600ms";
    (run(directory.path(), test), directory)
}

#[requires("python3")]
#[test]
fn a_kill_at_an_io_point_of_the_start_up_finds_a_file_that_is_moved_away() {
    let at_start =
        "os.path.exists('state') and (os.rename('state', 'old'), os.rename('old', 'state'))";
    let at_point =
        "kind = 'io-point', action = 'kill', point = 'rename data/old', restart-after-ms = 1";
    test_saving_server(at_start, at_point)
        .0
        .expect_code(INVALID)
        .expect_words(&["kill at rename data/old, with a restart"]);
    test_saving_server(at_start, "kind = 'kill'").0.expect_code(0);
}

#[requires("python3")]
#[test]
fn a_corruption_hits_the_kind_of_file_at_which_it_is_aimed() {
    // Corruption spares the data of a file's last sync, so each file is written and synced twice to
    // leave something to corrupt.
    let at_start = "for name, size in [('index-7', 8), ('bulk', 99999)] * 2:
    with open(name, 'a+b', 0) as file: file.seek(0); file.read(); file.write(b'x' * size); \
        os.fsync(file)";
    let aimed =
        "kind = 'io-point', action = 'corrupt', point = 'write data/index-#', restart-after-ms = 1";
    let (finished, directory) = test_saving_server(at_start, aimed);
    finished.expect_code(0);
    let schedule =
        fs::read_to_string(directory.path().join("labrys-runs/latest/internal/schedule.jsonl"))
            .unwrap();
    assert!(
        schedule.contains("data/index-7") && schedule.contains(r#""took_effect":true"#),
        "{schedule}"
    );
}

#[requires("python3")]
#[test]
fn faults_wait_for_named_states_and_a_campaign_counts_them() {
    let directory = example(
        "start = ['./v1', '{address}', '{data}']
        [states]
        writing.log = '^first write'
        marked.file = '{data}/*.mark'
        snapshot = { command = ['false'], needs = '--option snapshots=often' }",
    );
    // The server uses a new data file each time it starts, so a kill loses all values.
    let announce = "(until grep -qs . $2/values-*; do sleep 0.1; done; sleep 0.5; echo first \
        write; touch $2/a.mark) &";
    write_program(directory.path(), "v1", announce, "values-$(date +%s%N)");
    let test = |trigger: &str, options: &str| {
        // The node stays down until every key has been unavailable. Such a key is read before a
        // write can hide its loss.
        let fault = format!(
            "faults = [{{ at-ms = 0, duration-ms = 1500, {trigger}, kind = 'kill', target = 'all' \
             }}]"
        );
        fs::write(directory.path().join("f.toml"), fault).unwrap();
        let test = "test --system ./db --swarm false --seed 1 --rate 200 --concurrency 8 \
                    --key-count 8 --fail-fast --faults f.toml";
        run(directory.path(), &format!("{test} {options}"))
    };
    test("after = 'writing'", "--time-limit 60s").expect_code(INVALID);
    test("while = 'marked'", "--time-limit 60s").expect_code(INVALID);
    let calm = "test --system ./db --swarm false --nemesis none --time-limit 1s --test-count 2";
    run(directory.path(), calm).expect_code(0).expect_words(&[
        "states that no node reached: snapshot",
        "to reach `snapshot`, try --option snapshots=often",
    ]);
    test("after = 'snapshot'", "--time-limit 2s")
        .expect_code(UNKNOWN)
        .expect_words(&["was never injected (it waited for: after snapshot)"]);
    test("after = 'typo'", "").expect_one_clear_error(USAGE, &["`typo`", "`marked`"]);
}

#[test]
fn what_a_log_file_gains_is_searched_like_standard_error() {
    let outside = tempfile::NamedTempFile::new().unwrap();
    let old = "panic: before the run\n".repeat(9);
    let path = outside.path().display();
    for (write, file, code, words) in [
        (
            "echo 'panic: bad' > {node}.log".to_owned(),
            "{node}.log".to_owned(),
            1,
            "bad (in n1.log)",
        ),
        (format!("echo fine >> {path}"), path.to_string(), 0, "VALID"),
        (format!("echo 'panic: emptied' > {path}"), path.to_string(), 1, "n1 says: panic: emptied"),
        ("true".to_owned(), "typo.log".to_owned(), 0, "typo.log could not be read on any node"),
    ] {
        std::fs::write(outside.path(), &old).unwrap();
        let system =
            format!("start = ['sh', '-c', \"{write}; exec sleep 999\"]\nlogs.files = ['{file}']");
        let directory = crate::services::project(&[("system.toml", &system)]);
        let test =
            "test --system . --nodes 1 --workload none --nemesis pause=200ms --time-limit 1s";
        crate::common::run(directory.path(), test).expect_code(code).expect_words(&[words]);
    }
}

#[test]
fn a_panic_in_a_file_that_the_description_does_not_list_is_unknown() {
    let elsewhere = tempfile::tempdir().unwrap();
    let outside = format!("exec 5>> {}/$$.txt; echo panic: bad >&5", elsewhere.path().display());
    let append = "mkdir -p out; echo panic: bad >> out/trace";
    let named = ["out/trace", "panic: bad", "`logs.files`", "`logs.allowed`"];
    let harmless = "echo panic: a >> {data}/values; grep -q a {data}/values; \
        printf '\\0\\npanic: b\\n' >> table; \
        echo fine >> prepared; cp {system}/script.py .";
    let prepare = "prepare = [['sh', '-c', 'echo panic: old > prepared']]";
    for (command, write, fields, code, words) in [
        ("sim", append, "", UNKNOWN, &named[..]),
        ("sim", append, "logs.files = ['out/trace']", INVALID, &["bad (in trace)"]),
        ("sim", append, "logs.allowed = ['bad']", 0, &[]),
        ("sim", harmless, prepare, 0, &[]),
        ("sim", "exec 5>> /tmp/trace; echo panic: bad >&5", "", UNKNOWN, &["/tmp/trace"]),
        ("test", &outside, "", UNKNOWN, &[".txt", "panic: bad"]),
    ] {
        let system = format!(
            "start = ['sh', '-c', '''{write}; touch up; exec sleep 999''']\n\
             ready = ['test', '-e', '{{directory}}/up']\n{fields}"
        );
        let files = [("system.toml", &*system), ("script.py", "raise AssertionError\n")];
        let directory = crate::services::project(&files);
        let test = format!(
            "{command} --system . --nodes 1 --workload none --nemesis pause=200ms --time-limit 1s"
        );
        run(directory.path(), &test).expect_code(code).expect_words(words);
    }
}

#[requires("/dev/fuse")]
#[test]
fn a_power_cut_neither_hides_a_panic_in_an_unlisted_file_nor_shows_an_old_one() {
    for (line, code) in [("panic: bad", UNKNOWN), ("fine", 0)] {
        // Only the first process writes the line, and it never syncs the file.
        let system = format!(
            "prepare = [['sh', '-c', 'echo panic: old > trace']]\n\
             start = ['sh', '-c', '[ -e {{data}}/seen ] || echo {line} >> trace; \
             for _ in $(seq 8); do echo >> {{data}}/seen; done; \
             sync {{data}}/seen {{data}}; exec sleep 999']\n\
             ready = ['test', '-e', '{{data}}/seen']"
        );
        let directory = crate::services::project(&[("system.toml", &system)]);
        let sim = "sim --system . --seed 1 --nodes 1 --workload none --nemesis power-cut=2s \
            --time-limit 10s --require-effect none";
        let words: &[&str] = if code == 0 { &[] } else { &["`panic: bad` to trace."] };
        run(directory.path(), sim).expect_code(code).expect_words(words);
    }
}

/// A process that is killed when dropped.
struct Server(std::process::Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn what_an_attached_node_prints_during_the_run_is_searched() {
    let directory = tempfile::tempdir().unwrap();
    let address = format!("127.0.0.1:{}", crate::common::free_port());
    let mut command = std::process::Command::new(crate::common::binary("labrys-store"));
    command.args(["--id", "1", "--peers", &format!("1={address}"), "--data-dir", "data"]);
    command.current_dir(&directory).stderr(std::process::Stdio::null());
    let server = Server(command.spawn().unwrap());
    let path = directory.path().display();
    for (later, code, words) in [
        ("echo fine; echo panic: old", 0, "VALID"),
        ("echo panic: old; echo panic: new >&2", INVALID, "panic: new (in its output)"),
        ("echo gone; false", UNKNOWN, "`process.output`"),
    ] {
        let _ = fs::remove_file(directory.path().join("n1.asked"));
        let hosts = format!(
            "host = 'localhost'\ndirectory = '{path}/agent'\nprocess.pid = 'echo {}'\n\
             process.output = 'cd {path}; if [ -e {{node}}.asked ]; then {later}; \
             else touch {{node}}.asked; echo panic: old; fi'\n[hosts]\nn1 = '{address}'",
            server.0.id()
        );
        fs::write(directory.path().join("hosts.toml"), hosts).unwrap();
        let test = "test --attach hosts.toml --swarm false --seed 1 --rate 100 --time-limit 1s";
        run(directory.path(), test).expect_code(code).expect_words(&[words]);
    }
}
