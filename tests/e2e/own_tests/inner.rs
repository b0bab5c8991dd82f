//! What happens in the process that executes a test inside its run: a test that has not run there
//! does not pass, a failure is not erased, and all its threads and processes share one history.

use std::env;
use std::process::Command;

use labrys_linearizability::cluster::{self, Test};
use labrys_prerequisites::requires;

use super::project::{Language, Project, SCENARIO_VARIABLE};
use crate::common::*;

/// A scenario, whether its runner succeeds, and what that prints.
type Row = (&'static str, bool, &'static [&'static str]);

const NOT_RUN: &[&str] = &["the test has not run"];

fn check_rows(rows: &[Row], runner: impl Fn(&str) -> Command) {
    let _machine = lock_machine();
    for &(scenario, succeeds, words) in rows {
        let finished = finish(&mut runner(scenario));
        assert_eq!(finished.code == Some(0), succeeds, "{scenario}:\n{}", finished.printed());
        finished.expect_words(words);
    }
}

#[requires("pytest-3", "redis-server")]
#[test]
fn pytest_reports_what_has_happened_inside() {
    let project = Project::new(Language::Python);
    let ran: &[&str] = &["AssertionError: <ran>", "1 failed"];
    let rows: [Row; 14] = [
        ("clients", true, &["1 passed"]),
        ("marked", false, ran),
        ("deselected", false, ran),
        ("slow -m slow", false, &["AssertionError: <ran>", "::test_slow --rootdir=. -m slow"]),
        ("skipped -rs", true, &["<not today>", "1 skipped"]),
        ("skipped_inside", false, &["the test has not run", "<no variable>"]),
        ("skipped_after_cluster", false, &["the test has not run", "<no variable>"]),
        ("skipped_by_decorator", false, &["the test has not run", "<no variable>"]),
        ("skipped_everywhere -rs", true, &["<not today>", "1 skipped"]),
        ("skipped_by_cluster -rs", true, &["<too small>", "1 skipped"]),
        ("own_file", true, &["2 passed"]),
        ("unfinished", false, NOT_RUN),
        ("erased[process]", false, ran),
        ("erased[session]", false, ran),
    ];
    check_rows(&rows, |scenario| {
        let mut pytest = project.with_python_library("pytest-3");
        pytest.args(format!("--rootdir=. inner/test_inner.py::test_{scenario}").split(' '));
        pytest
    });
}

#[requires("go", "redis-server")]
#[test]
fn go_test_reports_what_has_happened_inside() {
    let project = Project::new(Language::Go);
    let rows: [Row; 6] = [
        ("clients", true, &["--- PASS"]),
        ("skipped_inside", false, NOT_RUN),
        ("unfinished", false, &["has not reached this call"]),
        ("erased", false, &["repeat  "]),
        ("nested", false, &["cannot be called inside another"]),
        ("parallel_nested", false, &["cannot be called inside another"]),
    ];
    check_rows(&rows, |scenario| project.runner(&format!("inner_{scenario}")));
}

#[requires("redis-server")]
#[test]
fn cargo_test_reports_what_has_happened_inside() {
    if let Ok(scenario) = env::var(SCENARIO_VARIABLE) {
        return run_in_rust(&scenario);
    }
    let project = Project::new(Language::Rust);
    let rows: [Row; 5] = [
        ("clients", true, &["1 passed"]),
        ("skipped_inside", false, NOT_RUN),
        ("unfinished", false, &["has not finished this call"]),
        ("erased", false, &["<ran>"]),
        ("nested", false, &["cannot be called inside another"]),
    ];
    check_rows(&rows, |scenario| project.runner(scenario));
}

#[test]
fn a_cluster_that_cannot_start_is_not_the_expected_panic() {
    let project = Project::new(Language::Rust);
    let mut runner = project.command(env::current_exe().unwrap());
    runner.args(["--exact", "own_tests::inner::any_panic"]).env(SCENARIO_VARIABLE, "");
    finish(&mut runner).expect_code(101).expect_words(&["no-such-server", "did not panic"]);
}

/// The user's test for the one above. By itself, it only panics.
#[test]
#[should_panic]
fn any_panic() {
    assert!(env::var_os(SCENARIO_VARIABLE).is_some());
    cluster::test("./missing").run(|_| panic!("the expected one"));
}

fn run_in_rust(scenario: &str) {
    let kv = || -> Test { cluster::test("./kv").nodes(1) };
    let is_child = env::var_os("IS_CHILD").is_some();
    let in_child = || {
        let mut child = Command::new(env::current_exe().unwrap());
        child.args(env::args().skip(1)).env("IS_CHILD", "1").status().unwrap();
    };
    match scenario {
        "clients" => kv().run(|cluster| {
            if is_child {
                cluster.operation("write", "k", "child").ok("child");
                return Ok(());
            }
            cluster.operation("write", "other", 1).ok(1);
            let pending = cluster.operation("read", "other", ());
            in_child();
            pending.ok(1);
            std::thread::scope(|clients| {
                for _ in 0..4 {
                    clients.spawn(|| {
                        cluster.operation("write", "k", "parent").fail("refused");
                        cluster.operation("read", "k", ()).ok("child");
                    });
                }
            });
            Ok(())
        }),
        "skipped_inside" if env::var_os("LABRYS_CONTROL").is_some() => {}
        "skipped_inside" => kv().run(|_| Ok(())),
        "unfinished" => kv().run(|_| std::process::exit(0)),
        "erased" => kv().run(|_| {
            assert!(!is_child, "<ran>");
            in_child();
            Ok(())
        }),
        "nested" => kv().run(|_| {
            kv().run(|_| Ok(()));
            Ok(())
        }),
        _ => panic!("no scenario is called {scenario}"),
    }
}
