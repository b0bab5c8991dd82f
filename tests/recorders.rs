//! Runs the tests of the recorders, the libraries in `sdk/` that record histories from other languages. Those tests record histories of
//! correct and broken registers, and check the exit code of `labrys check` on them.

mod common;

use std::process::Command;

use common::{finish, path_with_labrys, root};
use labrys_prerequisites::requires;

/// Runs a program in the directory of a recorder, with `labrys` in `PATH`.
fn run(language: &str, program: &str, arguments: &str) {
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).current_dir(root().join("sdk").join(language));
    finish(command.env("PATH", path_with_labrys()).env("PYTHONDONTWRITEBYTECODE", "1")).expect_code(0);
}

#[requires("python3")]
#[test]
fn the_recorder_for_python_passes_its_tests() {
    run("python", "python3", "test_labrys.py");
}

#[requires("go")]
#[test]
fn the_recorder_for_go_passes_its_tests() {
    run("go", "go", "test -count=1 .");
}

#[requires("javac")]
#[test]
fn the_recorder_for_java_passes_its_tests() {
    let classes = tempfile::tempdir().unwrap();
    let classes = classes.path().display();
    run("java", "javac", &format!("-d {classes} labrys/History.java HistoryTest.java"));
    run("java", "java", &format!("-cp {classes} HistoryTest"));
}

#[requires("node")]
#[test]
fn the_recorder_for_javascript_passes_its_tests() {
    run("javascript", "node", "labrys.test.cjs");
}
