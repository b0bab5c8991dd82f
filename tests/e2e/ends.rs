//! How node exits are judged. An exit that the environment caused is never a violation. A crash
//! always is, even during shutdown.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::common::{
    ENVIRONMENT, Finished, INVALID, binary, eventually, finish, has_operations, labrys, names_in,
    verdict,
};

/// Writes a shell script that replaces the store. `$STORE` is the real binary.
fn store_that(directory: &Path, body: &str) -> PathBuf {
    let path = directory.join("store");
    let script = format!("#!/bin/sh\nSTORE={}\n{body}\n", binary("labrys-store").display());
    fs::write(&path, script).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
}

/// Gives node 1 a disk that fills up after some hundred writes.
const SMALL_DISK: &str = r#"
case " $* " in *" --id 1 "*)
    for argument in "$@"; do
        [ "$previous" = --data-dir ] && data=$argument
        previous=$argument
    done
    mkdir -p "$data"
    mountpoint -q "$data" || mount -t tmpfs -o size=24k none "$data" || exit 1
esac
exec "$STORE" "$@""#;

#[test]
fn a_full_disk_of_one_node_is_an_environment_failure_and_the_verdict_is_kept() {
    let directory = tempfile::tempdir().unwrap();
    let store = store_that(directory.path(), SMALL_DISK);
    let mut test =
        labrys(directory.path(), "test --swarm false --nodes 3 --time-limit 10s --nemesis none");
    finish(test.env("LABRYS_STORE_BINARY", &store)).expect_one_clear_error(
        ENVIRONMENT,
        &["n1", "its disk is full", "No space left on device"],
    );
    assert_eq!(verdict(&directory.path().join("labrys-runs/latest"))["validity"], "unknown");
}

#[test]
fn a_kill_from_outside_is_an_environment_failure_that_names_the_signal() {
    let directory = tempfile::tempdir().unwrap();
    let mut test =
        labrys(directory.path(), "test --swarm false --nodes 3 --time-limit 6s --nemesis none");
    let child = test.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let history = directory.path().join("labrys-runs/latest/history.jsonl");
    eventually(30, "operations are recorded", || has_operations(&history));
    let run = fs::read_link(directory.path().join("labrys-runs/latest")).unwrap();
    let is_second_node = |pid: &String| {
        let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        command.contains(&format!("{}/nodes/n2/data", run.display()))
    };
    let victim = names_in("/proc").into_iter().find(is_second_node).expect("n2 is running");
    assert!(Command::new("kill").args(["-KILL", &victim]).status().unwrap().success());
    Finished::from(child.wait_with_output().unwrap())
        .expect_one_clear_error(ENVIRONMENT, &["n2", "signal 9", "another process killed it"]);
}

#[test]
fn a_store_that_fails_while_it_shuts_down_is_found() {
    let directory = tempfile::tempdir().unwrap();
    // On SIGTERM, the script exits with 9, the store's exit code for a panic. The store gets the
    // signal first, and may end before the trap runs.
    let body =
        r#"trap 'kill -KILL $store; exit 9' TERM; "$STORE" "$@" & store=$!; wait $store; exit 9"#;
    let store = store_that(directory.path(), body);
    let arguments = "test --swarm false --nodes 1 --time-limit 1s --nemesis none --json";
    let mut test = labrys(directory.path(), arguments);
    let finished = finish(test.env("LABRYS_STORE_BINARY", &store)).expect_code(INVALID);
    let run = finished.expect_words(&["n1 exited unexpectedly (exit code 9)"]).run_directory();
    assert!(run.join("nodes/n1/data").is_dir(), "the data of a crashed node must be kept");
}
