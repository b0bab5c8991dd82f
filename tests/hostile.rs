//! Untrusted input: histories, run directories and journals from strangers. `SECURITY.md` states what these tests enforce.

mod common;

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use common::{ENVIRONMENT, USAGE, finish, labrys, names_in, run};
use serde_json::json;

const SIMULATION: &str = "sim --swarm false --nodes 3 --time-limit 2s --rate 20 --nemesis none --seed 1";

/// Returns the directory of a short valid run.
fn simulated_run(directory: &Path) -> PathBuf {
    run(directory, SIMULATION).expect_code(0);
    fs::canonicalize(directory.join("labrys-runs/latest")).unwrap()
}

#[test]
fn help_and_version_do_not_depend_on_the_working_directory() {
    run(Path::new("/dev/shm"), "--version").expect_code(0);
    run(Path::new("/dev/shm"), "test --help").expect_code(0);
}

#[test]
fn a_report_is_not_written_through_symbolic_links() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let (run_directory, outside) = (simulated_run(directory), directory.join("outside"));
    fs::create_dir(&outside).unwrap();
    for name in ["report/index.html", "report/rate.svg", "verdict.json"] {
        fs::remove_file(run_directory.join(name)).unwrap();
        symlink(outside.join("created"), run_directory.join(name)).unwrap();
    }
    run(directory, "report labrys-runs/latest").expect_code(0);
    assert!(run_directory.join("report/index.html").is_file());

    symlink(outside.join("created"), directory.join("junit.xml")).unwrap();
    run(directory, &format!("{SIMULATION} --junit junit.xml")).expect_code(0);

    fs::remove_dir_all(run_directory.join("report")).unwrap();
    symlink(&outside, run_directory.join("report")).unwrap();
    finish(labrys(directory, "report").arg(&run_directory)).expect_one_clear_error(ENVIRONMENT, &["symbolic link"]);
    assert_eq!(names_in(&outside), Vec::<String>::new());
}

#[test]
fn a_name_cannot_lead_out_of_the_output_directory() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::create_dir_all(directory.join("a/out")).unwrap();
    symlink("..", directory.join("a/out/link")).unwrap();
    for (name, code, word) in [("..", USAGE, "name"), ("../x", USAGE, "name"), ("link", ENVIRONMENT, "symbolic link")] {
        run(directory, &format!("{SIMULATION} --out a/out --name {name}")).expect_code(code).expect_words(&[word]);
        let gate = format!("budget = '1m'\nruns = 1\n[campaigns.'{name}']\ntestbed = 'sim'");
        fs::write(directory.join("gate.toml"), gate).unwrap();
        run(directory, "gate gate.toml --out a/out").expect_code(code).expect_words(&[word]);
    }
    assert_eq!(names_in(directory.join("a")), ["out"]);
}

#[test]
fn heal_connects_to_the_hosts_of_a_foreign_journal_only_after_confirmation() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let machines = json!({
        "inventory": { "user": "root", "hosts": [{ "name": "n1", "address": "192.0.2.7" }] },
        "nodes": [{ "name": "n1", "address": "192.0.2.7", "directory": "/var/tmp/labrys/runs/x/n1" }],
    });
    let entry = json!({ "entry": "run", "run_tag": "x", "testbed": { "ssh": machines, "signature": "" } });
    fs::write(directory.join("nemesis-journal.jsonl"), format!("{entry}\n")).unwrap();
    fs::write(directory.join("test.toml"), "").unwrap();
    // A fake `ssh` records the attempt.
    fs::write(directory.join("ssh"), "#!/bin/sh\n: > \"$0.called\"\nexit 255").unwrap();
    fs::set_permissions(directory.join("ssh"), fs::Permissions::from_mode(0o755)).unwrap();
    let heal = |arguments: &str| finish(labrys(directory, arguments).env("PATH", directory));

    heal("heal .").expect_one_clear_error(USAGE, &["n1: 192.0.2.7, user root", "--yes"]);
    assert!(!directory.join("ssh.called").exists());
    heal("heal . --yes").expect_code(ENVIRONMENT);
    assert!(directory.join("ssh.called").exists());
}
