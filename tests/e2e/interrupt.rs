//! A run or a series of runs that is interrupted is never reported as valid, and leaves no process
//! behind.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::common::{
    Finished, INVALID, UNKNOWN, eventually, has_operations, labrys, names_in, nothing, run,
    verdict, with_default_signals,
};

const ENDLESS: &str = "--swarm false --nodes 1 --nemesis none --time-limit 1h";

fn spawn(directory: &Path, arguments: &str) -> Child {
    with_default_signals(&labrys(directory, arguments))
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

fn interrupt(child: Child, signal: &str) -> Finished {
    assert!(
        Command::new("kill")
            .args(["-s", signal, &child.id().to_string()])
            .status()
            .unwrap()
            .success()
    );
    child.wait_with_output().unwrap().into()
}

fn wait_for_operations(directory: &Path) {
    let history = directory.join("labrys-runs/latest/history.jsonl");
    eventually(60, "operations are recorded", || has_operations(&history));
}

fn wait_for_file(path: &Path) {
    eventually(60, "the run begins", || fs::metadata(path));
}

/// Returns the pids of the processes that work in `directory`, or have mounted something in it, as
/// nodes have.
fn processes_in(directory: &Path) -> Vec<String> {
    let runs_in_directory = |pid: &String| {
        fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.starts_with(directory))
            || fs::read_to_string(format!("/proc/{pid}/mounts"))
                .is_ok_and(|mounts| mounts.contains(directory.to_str().unwrap()))
    };
    names_in("/proc").into_iter().filter(runs_in_directory).collect()
}

#[test]
fn an_interrupted_real_run_is_unknown_and_stays_so_when_it_is_checked_again() {
    for (signal, series) in [("TERM", ""), ("INT", "--test-count 3"), ("HUP", "--repeat 3")] {
        let directory = tempfile::tempdir().unwrap();
        let child = spawn(directory.path(), &format!("test {ENDLESS} {series}"));
        wait_for_operations(directory.path());
        let reason = format!("interrupted by SIG{signal}");
        interrupt(child, signal).expect_code(UNKNOWN).expect_words(&[&reason]);
        let verdict = verdict(&directory.path().join("labrys-runs/latest"));
        assert_eq!(verdict["validity"], "unknown");
        let mut checks = verdict["checks"].as_array().unwrap().iter();
        assert!(
            !checks.any(|check| check["checker"] == "recovery" && check["validity"] == "valid")
        );
        run(directory.path(), "check labrys-runs/latest/history.jsonl")
            .expect_code(UNKNOWN)
            .expect_words(&[&reason]);
        assert_eq!(processes_in(directory.path()), Vec::<String>::new());
    }
}

#[test]
fn an_interrupted_run_with_a_violation_is_invalid() {
    let directory = tempfile::tempdir().unwrap();
    // The node fails when it shuts down, so the violation does not depend on when the signal
    // arrives. The store may end before the trap runs.
    let store = directory.path().join("store");
    let script = concat!(
        "trap 'kill -KILL $store; exit 9' TERM; ",
        r#""$LABRYS_STORE" "$@" & store=$!; wait $store; exit 9"#
    );
    fs::write(&store, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(&store, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let mut test = labrys(directory.path(), &format!("test {ENDLESS}"));
    test.env("LABRYS_STORE", crate::common::binary("labrys-store"))
        .env("LABRYS_STORE_BINARY", store);
    let child = test.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    wait_for_operations(directory.path());
    interrupt(child, "TERM").expect_code(INVALID).expect_words(&["interrupted by SIGTERM"]);
}

#[test]
fn an_interrupted_simulated_run_is_unknown() {
    let directory = tempfile::tempdir().unwrap();
    let child = spawn(directory.path(), &format!("sim {ENDLESS}"));
    wait_for_file(&directory.path().join("labrys-runs/latest/test.toml"));
    // The signal may come before or after the harness inside has started, and only the one outside
    // knows its name.
    interrupt(child, "TERM").expect_code(UNKNOWN).expect_words(&["interrupted"]);

    let directory = tempfile::tempdir().unwrap();
    let child = spawn(directory.path(), &format!("sim {ENDLESS}"));
    wait_for_operations(directory.path());
    interrupt(child, "TERM").expect_code(UNKNOWN).expect_words(&["interrupted after"]);
    assert_eq!(verdict(&directory.path().join("labrys-runs/latest"))["validity"], "unknown");
}

#[test]
fn an_interrupted_series_of_simulated_runs_is_unknown() {
    let directory = tempfile::tempdir().unwrap();
    let child = spawn(
        directory.path(),
        "sim --swarm false --time-limit 2s --nemesis none --test-count 1000000 --json",
    );
    eventually(60, "SIGTERM has a handler", || {
        let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap().trim();
        (u64::from_str_radix(caught, 16).unwrap() & (1 << 14) != 0).then_some(()).ok_or("not yet")
    });
    let finished =
        interrupt(child, "TERM").expect_code(UNKNOWN).expect_words(&["interrupted by SIGTERM"]);
    assert_eq!(finished.json()["validity"], "unknown");
}

#[test]
fn a_signal_to_a_gate_ends_its_children() {
    for signal in ["TERM", "KILL"] {
        let directory = tempfile::tempdir().unwrap();
        let gate = "budget = '1h'\n[campaigns.long]\nswarm = false\nnodes = 1\n\
                    nemesis = ['none']\ntime-limit = '10m'";
        fs::write(directory.path().join("gate.toml"), gate).unwrap();
        let child = spawn(directory.path(), "gate gate.toml");
        wait_for_operations(directory.path());
        let finished = interrupt(child, signal);
        if signal == "TERM" {
            finished.expect_code(UNKNOWN).expect_words(&["interrupted by SIGTERM"]);
            run(directory.path(), "gate merge labrys-runs").expect_code(UNKNOWN);
        }
        eventually(30, "the run has ended", || nothing(processes_in(directory.path())));
    }
}

#[test]
fn a_truncated_history_of_a_valid_run_is_unknown() {
    let directory = tempfile::tempdir().unwrap();
    run(
        directory.path(),
        "sim --swarm false --nodes 1 --rate 100 --nemesis none --time-limit 1s --seed 1",
    )
    .expect_code(0);
    run(directory.path(), "check labrys-runs/latest").expect_code(0);
    let path = directory.path().join("labrys-runs/latest/history.jsonl");
    let history = fs::read_to_string(&path).unwrap();
    let lines: Vec<&str> = history.split_inclusive('\n').collect();
    for kept in [lines.len() - 1, lines.len() / 2] {
        fs::write(&path, lines[..kept].concat()).unwrap();
        let checked = run(directory.path(), "check labrys-runs/latest");
        checked.expect_code(UNKNOWN).expect_words(&["the history is incomplete"]);
    }
}

#[test]
fn a_simulated_run_that_is_killed_keeps_its_history() {
    let directory = tempfile::tempdir().unwrap();
    let child = spawn(directory.path(), &format!("sim {ENDLESS}"));
    wait_for_operations(directory.path());
    assert_eq!(interrupt(child, "KILL").code, None);
    eventually(30, "the run has ended", || nothing(processes_in(directory.path())));
    has_operations(&directory.path().join("labrys-runs/latest/history.jsonl")).unwrap();
    run(directory.path(), "check labrys-runs/latest")
        .expect_code(UNKNOWN)
        .expect_words(&["the history is incomplete"]);
}
