//! Labrys in a user's project: what it executes there, what it leaves there, and what it reads
//! back.
#![cfg(target_arch = "x86_64")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use labrys_prerequisites::requires;
use tempfile::TempDir;

use crate::common::{ENVIRONMENT, INVALID, UNKNOWN, USAGE, binary, finish, labrys, names_in, run};

const IDLE: &str = "roles.app.start = ['sleep', '999']";

/// Returns a project with an idle system, and a test `os=linux.sh` that runs `script`.
fn project(script: &str) -> TempDir {
    let project = tempfile::tempdir().unwrap();
    let test = project.path().join("os=linux.sh");
    fs::write(&test, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(test, fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(project.path().join("system.toml"), IDLE).unwrap();
    project
}

#[test]
fn no_word_of_a_command_or_a_job_is_taken_for_a_variable() {
    for testbed in ["sim", "test"] {
        let project = project("echo order lost; exit 1");
        let test = |words: &[&str]| {
            finish(
                labrys(project.path(), &format!("{testbed} --system . --nemesis none --"))
                    .args(words),
            )
        };
        for words in [&["./os=linux.sh"][..], &["{exec}", "./os=linux.sh"]] {
            test(words).expect_code(INVALID).expect_words(&["order lost"]);
        }
        for word in ["./os=linux.sh --maxfail=1", "A=1"] {
            test(&[word]).expect_one_clear_error(USAGE, &["cannot run", "separate words"]);
        }
        test(&["{exec}"]).expect_one_clear_error(USAGE, &["it is empty"]);
        fs::write(
            project.path().join("system.toml"),
            format!("{IDLE}\njobs.migrate.start = ['./os=linux.sh']"),
        )
        .unwrap();
        test(&["true"]).expect_one_clear_error(ENVIRONMENT, &["`migrate`", "order lost"]);
    }
}

#[test]
fn output_has_no_source_files_and_programs_do_not_see_it() {
    let project = project("exit 1");
    let failed = run(project.path(), "sim --seed 1 --json -- ./os=linux.sh")
        .expect_code(INVALID)
        .run_directory();
    let mut names = names_in(&failed);
    names.sort();
    assert_eq!(
        names,
        ["history.jsonl", "internal", "nodes", "report", "test.toml", "verdict.json"]
    );
    for entry in walkdir::WalkDir::new(&failed) {
        let path = entry.unwrap().into_path();
        assert!(
            path.extension().is_none_or(|extension| extension != "sh" && extension != "py"),
            "{path:?}"
        );
    }
    let look = format!(
        "ls -A; find {} ../here -name history.jsonl -o -name test.toml",
        project.path().display()
    );
    finish(labrys(project.path(), "sim --seed 1 --out other -- sh -c").arg(look)).expect_code(0);
    let seen =
        fs::read_to_string(project.path().join("other/latest/nodes/n1/commands.log")).unwrap();
    assert_eq!(seen, "os=linux.sh\nsystem.toml\n");

    let mut real =
        labrys(project.path(), "test --system . --nemesis none --time-limit 1s -- sh -c");
    finish(real.arg("test $(find . ! -type d | wc -l) = 2"))
        .expect_code(UNKNOWN)
        .expect_words(&["received no data"]);
}

#[test]
fn a_replay_does_not_depend_on_the_name_of_its_file_and_refuses_a_corrupt_recording() {
    let project = project("ls -A; exit 1");
    let failed = run(
        project.path(),
        "sim --out . --name runs --junit junit.xml --seed 1 --json -- ./os=linux.sh",
    )
    .expect_words(&["Story"])
    .run_directory();
    fs::copy(failed.join("test.toml"), failed.join("copy.toml")).unwrap();
    let replay = || run(project.path(), &format!("sim {}/copy.toml", failed.display()));
    let identical = replay().expect_code(INVALID).expect_words(&["replayed: identical"]);
    assert!(!identical.stdout.contains("Story"), "{identical:?}");
    fs::write(failed.join("internal/replay.json"), "{").unwrap();
    replay().expect_one_clear_error(USAGE, &["replay.json"]);
}

#[test]
fn a_configuration_may_be_longer_than_an_argument() {
    let project = project("");
    let words = format!("'{}', ", "x".repeat(1_000)).repeat(150);
    fs::write(project.path().join("long.toml"), format!("command = ['true', {words}]")).unwrap();
    for testbed in ["sim", "test"] {
        run(project.path(), &format!("{testbed} long.toml --test-count 1 --time-limit 1s"))
            .expect_code(0);
    }
}

#[test]
#[requires("unshare")]
fn a_command_is_not_blamed_for_a_directory_that_could_not_be_copied() {
    let project = project("touch result");
    run(project.path(), "sim --seed 1 -- ./os=linux.sh").expect_code(0);
    let script =
        r#"mkdir volume && mount -t tmpfs none volume && exec "$0" sim --seed 1 -- ./os=linux.sh"#;
    let mut mounted = Command::new("unshare");
    mounted.args(["--map-root-user", "--mount", "sh", "-c", script]).arg(binary("labrys"));
    finish(mounted.current_dir(project.path()).env_remove("GITHUB_ACTIONS"))
        .expect_code(UNKNOWN)
        .expect_words(&["Linux refused an overlay", "read-only"]);
}

#[test]
fn a_secret_in_a_command_reaches_no_file() {
    let project = project("exit 1");
    let mut test = labrys(
        project.path(),
        "sim --test-count 1 -- ./os=linux.sh ${LABRYS_SECRET_PW} db://me:hunter2-url@host",
    );
    finish(test.env("LABRYS_SECRET_PW", "hunter2-word")).expect_code(INVALID);
    finish(Command::new("grep").args(["-rl", "hunter2"]).arg(project.path())).expect_code(1);
}

#[test]
#[requires("pytest-3")]
fn pytest_collects_neither_our_copies_nor_those_of_a_node() {
    let project = project("cat test_a.py; exit 1");
    fs::write(project.path().join("test_a.py"), "def test_a(): pass").unwrap();
    fs::write(
        project.path().join("system.toml"),
        "prepare = [['cp', '{system}/test_a.py', '{directory}']]\nstart = ['sleep', '99']",
    )
    .unwrap();
    run(project.path(), "sim --system . --nodes 2 --nemesis none -- ./os=linux.sh")
        .expect_code(INVALID);
    assert!(project.path().join("labrys-runs/latest/nodes/n2/test_a.py").exists());
    finish(Command::new("pytest-3").current_dir(project.path()))
        .expect_code(0)
        .expect_words(&["1 passed"]);
}
