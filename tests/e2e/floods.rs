//! Programs and servers whose replies are too long or too deep. Labrys must name the limit, within
//! a cap on its memory and its CPU time.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use labrys_prerequisites::requires;
use tempfile::TempDir;

use crate::common::{ENVIRONMENT, Finished, INVALID, USAGE, binary, finish};
use crate::serve::{request, serve};
use crate::services::project;

const ENDLESS: &str = "exec cat /dev/zero";
const DEEP: &str = "head -c 1000000 /dev/zero | tr '\\0' '['; echo";

const TEST: &str = "test --system . --swarm false --nemesis none --concurrency 1 --rate 20 \
                    --time-limit 1s --recovery-timeout 3s --seed 1";

const HISTORY: &str = r#"{"process":0,"f":"write","value":1,"start_ms":0,"end_ms":1}"#;

/// Runs Labrys in a directory with these files, which are executable and in `PATH`.
fn capped(files: &[(&str, &str)], arguments: &str) -> (Finished, TempDir) {
    let directory = project(files);
    for (name, _) in files {
        fs::set_permissions(directory.path().join(name), fs::Permissions::from_mode(0o700))
            .unwrap();
    }
    let mut capped = Command::new("prlimit");
    capped.args(["--data=1000000000", "--cpu=60"]).current_dir(directory.path());
    let path = format!("{}:{}", directory.path().display(), std::env::var("PATH").unwrap());
    capped.env_remove("GITHUB_ACTIONS").env("PATH", path);
    let finished = finish(capped.arg(binary("labrys")).args(arguments.split_whitespace()));
    assert!(finished.printed().len() < 200_000, "it printed {} bytes", finished.printed().len());
    (finished, directory)
}

/// Returns a program that provides something, and runs `reply` for the requests that need it.
fn program(provides: &str, reply: &str) -> String {
    format!(
        "#!/bin/sh\nwhile read -r line; do case $line in\n\
         *'\"hello\"'*) echo '{{\"provides\":[\"{provides}\"]}}';;\n\
         *'\"operations\"'*) echo '{{}}';;\n\
         *) {reply};;\nesac; done"
    )
}

fn system_with_client(reply: &str) -> String {
    let client = format!("while read -r line; do {reply}; done");
    format!("start = ['sleep', '999']\nready = ['true']\nclient = ['sh', '-c', '''{client}''']\n")
        + "port = 1\ndefaults.nodes = 1"
}

#[test]
fn a_model_or_a_checker_is_stopped_at_a_limit() {
    for (provides, reply, words) in [
        ("step", ENDLESS, "limit of 256 MiB"),
        ("step", DEEP, "limit of 100 levels"),
        ("check", DEEP, "limit of 100 levels"),
    ] {
        let files = [("h.jsonl", HISTORY), ("model", &program(provides, reply))];
        let (checked, _) = capped(&files, "check h.jsonl --model ./model --memory-limit 900");
        checked.expect_one_clear_error(USAGE, &["./model failed", words]);
    }
}

#[test]
fn a_long_message_is_shortened_and_its_violation_kept() {
    let long = "head -c 5000000 /dev/zero | tr '\\0' x";
    for (start, end, code) in
        [(r#"{"violations":[{"message":""#, r#""}]}"#, INVALID), (r#"{"error":""#, r#""}"#, USAGE)]
    {
        let reply = format!("printf '{start}too long '; {long}; echo '{end}'");
        let files = [("h.jsonl", HISTORY), ("model", &program("check", &reply))];
        let (checked, _) = capped(&files, "check h.jsonl --model ./model");
        checked.expect_code(code).expect_words(&["too long xxx"]);
    }
}

#[test]
fn a_workload_is_stopped_at_a_limit() {
    let system = system_with_client(r#"echo '{"type":"ok"}'"#);
    let workload = program("generate", DEEP).replace("]}'", "],\"model\":\"register\"}'");
    let files = [("system.toml", system.as_str()), ("workload", &workload)];
    let (tested, _) = capped(&files, &format!("{TEST} --workload ./workload"));
    tested.expect_one_clear_error(USAGE, &["workload failed", "limit of 100 levels"]);
}

#[test]
fn a_client_is_stopped_at_a_limit() {
    for (reply, words) in [(DEEP, "limit of 100 levels"), (ENDLESS, "limit of 64 MiB")] {
        let (tested, _) = capped(&[("system.toml", &system_with_client(reply))], TEST);
        assert!(tested.code > Some(INVALID), "{tested:?}");
        tested.expect_words(&[words]);
    }
}

#[test]
fn the_program_of_a_fault_is_stopped_at_a_limit() {
    let system = format!("own-faults.mine = 'fault'\n{}", system_with_client(":"));
    for (reply, words) in [(DEEP, "recursion limit"), (ENDLESS, "limit of 16 MiB")] {
        let files = [("system.toml", &*system), ("fault", &format!("#!/bin/sh\n{reply}"))];
        let (tested, _) = capped(&files, &TEST.replace("none", "mine"));
        tested.expect_code(USAGE).expect_words(&["your fault `mine`", words]);
    }
}

#[test]
fn a_login_shell_that_never_stops_printing_is_stopped_at_a_limit() {
    let ssh = format!("#!/bin/sh\ncase \" $* \" in *' -G '*) exit;; esac\n{ENDLESS}");
    let hosts = "hosts = [{ name = 'n1', address = '127.0.0.2' }]";
    let files = [("system.toml", &*system_with_client(":")), ("hosts.toml", hosts), ("ssh", &ssh)];
    let (tested, _) = capped(&files, &format!("{TEST} --testbed ssh --hosts hosts.toml"));
    tested.expect_code(ENVIRONMENT).expect_words(&["printed more than 1048576 bytes"]);
}

#[labrys_prerequisites::capped(256)]
#[test]
fn the_server_refuses_the_live_page_of_a_history_above_its_limit() {
    let operation = r#"{"process":0,"kind":"invoke","f":"write","value":[ELEMENTS1]}"#;
    let directory = tempfile::tempdir().unwrap();
    let run = directory.path().join("labrys-runs/a/1");
    fs::create_dir_all(&run).unwrap();
    fs::write(run.join("test.toml"), "seed = 1").unwrap();
    let (_server, address) = serve(directory.path());
    for (elements, status) in [(5_000_000, 500), (1, 200)] {
        let history = operation.replace("ELEMENTS", &"[1],".repeat(elements)) + "\n";
        fs::write(run.join("history.jsonl"), history).unwrap();
        let (found, body) = request(&address, "GET /-/live/a/1", "localhost");
        let body = String::from_utf8_lossy(&body);
        assert_eq!(
            (found, body.contains("limit of a live page")),
            (status, status == 500),
            "{body}"
        );
    }
}

#[test]
fn the_deepest_value_of_a_client_is_judged_and_can_be_checked_again() {
    let value = format!("{}7{}", r#"{"a":["#.repeat(49) + "[", "]".to_owned() + &"]}".repeat(49));
    let read = format!(r#"echo '{{"type":"ok","value":{value}}}'"#);
    let other = r#"echo '{"type":"fail","error":"precondition-failed"}'"#;
    let system = system_with_client(&format!("case $line in *read*) {read};; *) {other};; esac"));
    let (tested, directory) = capped(&[("system.toml", &system)], TEST);
    tested.expect_code(INVALID);
    crate::common::run(directory.path(), "check labrys-runs/latest").expect_code(INVALID);
    crate::common::run(directory.path(), "report labrys-runs/latest").expect_words(&["index.html"]);
}

#[requires("python3")]
#[test]
fn a_redis_server_is_stopped_at_a_limit() {
    let server = r#"
import socket, sys
listener = socket.create_server((sys.argv[1], 6379))
while True:
    with listener.accept()[0] as client:
        try:
            client.recv(999)
            client.sendall(b"*1000000\r\n")
            while True:
                client.sendall(b"$500000\r\n" + b"x" * 500000 + b"\r\n")
        except OSError:
            pass
"#;
    let system = "port = 6379\nstart = ['python3', '-S', '{system}/server.py', '{address}']\n\
                  client = 'redis'\ndefaults.nodes = 1";
    let (tested, _) = capped(&[("system.toml", system), ("server.py", server)], TEST);
    assert!(tested.code > Some(INVALID), "{tested:?}");
    tested.expect_words(&["limit of 1 MiB"]);
}
