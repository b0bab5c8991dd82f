//! Users' tests on a cluster: one table of scenarios, through the libraries for Python, Go, Rust
//! and Java, on real nodes and in the simulator.
//!
//! The runners inherit `LABRYS_SEEDS`, so the slow tests can run the table with many seeds.

mod comparison;
mod inner;
mod outside;
mod project;
mod report;
mod scenarios;
mod shared;

use std::panic::{self, AssertUnwindSafe};
use std::process::Stdio;

use labrys_linearizability::cluster;
use labrys_prerequisites::requires;
use regex::Regex;

use self::Expected::*;
use self::project::Language::{self, Go, Java, Python, Rust};
use self::project::Project;
use self::project::Testbed::{self, Real, Simulated};
use crate::common::*;

#[derive(Clone, Copy)]
enum Expected {
    Pass,
    /// The output has these texts, then the path of a report, and then the command that repeats it.
    Failure(&'static [&'static str]),
    /// The same for `failing_assertion`, which then fails alike with that command's seed.
    Repeatable,
    /// A failure whose message names the line that has this comment, and has these texts.
    FailureAt(&'static str, &'static [&'static str]),
    /// The test is cut off, and shows the function in which it waits.
    Hang,
    /// The test fails with one line that has these texts.
    Advice(&'static [&'static str]),
    /// Without `labrys` in `PATH`, the test fails with advice.
    NeedsLabrys,
    /// Nothing is left after the runner has been killed.
    NoTraces,
}

const TABLE: &[(&str, Expected)] = &[
    ("deposed_leader", Pass),
    ("restart", Pass),
    ("other_faults", Pass),
    ("power_cut", Pass),
    ("random_faults", Pass),
    ("spare", Pass),
    ("formed", Pass),
    ("valid_history", Pass),
    ("invalid_history", Failure(&["Stale read", "at-n2"])),
    ("failing_assertion", Repeatable),
    ("timeout", FailureAt("The timeout's line", &["to log `never logged`", "Ready to accept"])),
    ("crash", Failure(&["n2 exited unexpectedly"])),
    ("hanging", Hang),
    ("missing_server", Advice(&["no-such-server", "Install it"])),
    ("missing_labrys", NeedsLabrys),
    ("endless", NoTraces),
];

/// Returns the first group of `pattern` in `text`.
fn captured(pattern: &str, text: &str) -> String {
    let found = Regex::new(pattern).unwrap().captures(text);
    found.unwrap_or_else(|| panic!("no `{pattern}` in:\n{text}"))[1].to_owned()
}

/// Asserts that a test has failed, and returns what its runner has printed.
fn failure_of(finished: Finished) -> String {
    assert!(finished.code.is_some_and(|code| code != 0), "{}", finished.printed());
    finished.printed()
}

fn expect_failure(project: &Project, scenario: &str, texts: &[&str]) -> String {
    let printed = failure_of(finish(&mut project.runner(scenario)));
    let mut rest = &*printed;
    for text in texts.iter().chain(&["report  ", "repeat  "]) {
        let position = rest.find(text);
        rest = &rest[position.unwrap_or_else(|| panic!("no `{text}` in its place:\n{printed}"))..];
    }
    assert!(project.path().join(captured(r"report  (\S+)", &printed)).is_file(), "{printed}");
    printed
}

fn expect_advice(finished: Finished, texts: &[&str]) {
    let printed = failure_of(finished);
    let is_advice = |line: &str| texts.iter().all(|text| line.contains(text));
    assert!(printed.lines().any(is_advice), "no line with {texts:?} in:\n{printed}");
    assert!(!printed.contains("Traceback") && !printed.contains("goroutine"), "{printed}");
}

fn expect_no_traces(project: &Project) {
    let before = traces();
    let mut runner = project.runner("endless");
    let mut runner = Process(runner.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let leaked = || leaked_since(&before).into_iter();
    eventually(120, "the test's last command", || {
        assert!(runner.0.try_wait().unwrap().is_none(), "the test has ended");
        leaked().find(|trace| trace.contains("while :; do redis-cli")).ok_or("it has not begun")
    });
    drop(runner);
    eventually(60, "the end of the run", || nothing(leaked_since(&before)));
}

fn check(project: &Project, scenario: &str) {
    let (_, expected) = TABLE.iter().find(|(name, _)| *name == scenario).unwrap();
    match *expected {
        Pass => {
            let verdicts = project.verdicts();
            finish(&mut project.runner(scenario))
                .expect_code(0)
                .expect_words(&[project.language.one_pass()]);
            assert_eq!(project.verdicts(), verdicts, "a pass keeps no run");
        }
        Failure(texts) => drop(expect_failure(project, scenario, texts)),
        Repeatable => {
            let printed = expect_failure(project, scenario, &["k is lost with <"]);
            let repeat = captured(REPEAT, &printed);
            assert_eq!(repeat.starts_with("LABRYS_SIM=1 "), project.testbed == Simulated);
            let again = failure_of(finish(&mut project.repeater(scenario, &repeat)));
            for same in [r"lost with <(\d+)>", REPEAT] {
                assert_eq!(captured(same, &again), captured(same, &printed));
            }
        }
        FailureAt(comment, texts) => {
            let printed = expect_failure(project, scenario, texts);
            let place = project.language.place_of(comment);
            assert!(printed.contains(&place), "no `{place}` in:\n{printed}");
        }
        Hang => {
            let printed = expect_failure(project, scenario, &["was cut off after 10 s"]);
            captured("(?i)(sleep_?for_?ever)", &printed);
        }
        Advice(texts) => expect_advice(finish(&mut project.runner(scenario)), texts),
        NeedsLabrys => {
            let path = std::env::var_os("PATH").unwrap();
            let others = std::env::split_paths(&path).filter(|it| !it.join("labrys").exists());
            let mut runner = project.runner("restart");
            runner.env("PATH", std::env::join_paths(others).unwrap());
            expect_advice(finish(&mut runner), &["labrys", "Install it", "PATH"]);
        }
        NoTraces => expect_no_traces(project),
    }
}

/// Checks the scenarios, and names all that have failed.
fn check_all(language: Language, cells: impl IntoIterator<Item = (&'static str, Testbed)>) {
    // A build of the scenarios in Rust would take too long, so this test is also their user.
    if let Ok(scenario) = std::env::var(project::SCENARIO_VARIABLE) {
        return scenarios::run(&scenario);
    }
    let _machine = lock_machine();
    let mut project = Project::new(language);
    let mut failed = Vec::new();
    for (scenario, testbed) in cells {
        project.testbed = testbed;
        if panic::catch_unwind(AssertUnwindSafe(|| check(&project, scenario))).is_err() {
            failed.push((scenario, testbed));
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}

fn check_table(language: Language, testbed: Testbed) {
    check_all(language, TABLE.iter().map(|(scenario, _)| (*scenario, testbed)));
}

#[requires("pytest-3", "redis-server")]
#[test]
fn a_part_of_the_table_holds_in_python() {
    check_all(Python, [("deposed_leader", Real), ("timeout", Simulated), ("crash", Real)]);
}

#[requires("go", "redis-server")]
#[test]
fn a_part_of_the_table_holds_in_go() {
    check_all(Go, [("restart", Simulated), ("failing_assertion", Real), ("spare", Real)]);
}

#[requires("redis-server")]
#[test]
fn a_part_of_the_table_holds_in_rust() {
    let real = ["power_cut", "timeout", "missing_server", "missing_labrys", "endless"];
    let simulated =
        ["other_faults", "invalid_history", "hanging"].map(|scenario| (scenario, Simulated));
    check_all(Rust, real.map(|scenario| (scenario, Real)).into_iter().chain(simulated));
}

#[requires("javac", "/usr/share/java/junit-jupiter-api.jar", "redis-server")]
#[test]
fn a_part_of_the_table_holds_in_java() {
    check_all(Java, [("formed", Real), ("timeout", Real)]);
}

#[requires("javac", "/usr/share/java/junit-jupiter-api.jar", "redis-server")]
#[test]
fn a_system_property_reaches_the_test_but_no_file() {
    let _machine = lock_machine();
    let project = Project::new(Java);
    let mut java = project.command("java");
    java.args(["-Ddb.password=hunter2xyz", "-Duser.password=hunter2xyz"]);
    java.args([project::CONSOLE_LAUNCHER, "-c", "Property"]);
    finish(&mut java).expect_code(1).expect_words(&["the password has <10> characters"]);
    assert_eq!(project.verdicts(), 1);
    finish(project.command("grep").args(["-r", "hunter2xyz", "."])).expect_code(1);
}

#[test]
#[ignore = "slow: the whole table"]
fn the_table_holds_on_real_nodes_in_java() {
    check_table(Java, Real);
}

#[test]
#[ignore = "slow: the whole table"]
fn the_table_holds_in_the_simulator_in_java() {
    check_table(Java, Simulated);
}

#[test]
#[ignore = "slow: the whole table"]
fn the_table_holds_on_real_nodes_in_python() {
    check_table(Python, Real);
}

#[test]
#[ignore = "slow: the whole table"]
fn the_table_holds_on_real_nodes_in_go() {
    check_table(Go, Real);
}

#[test]
#[ignore = "slow: the whole table"]
fn the_table_holds_on_real_nodes_in_rust() {
    check_table(Rust, Real);
}

#[test]
#[ignore = "slow: the whole table"]
fn the_table_holds_in_the_simulator_in_python() {
    check_table(Python, Simulated);
}

#[test]
#[ignore = "slow: the whole table"]
fn the_table_holds_in_the_simulator_in_go() {
    check_table(Go, Simulated);
}

#[test]
#[ignore = "slow: the whole table"]
fn the_table_holds_in_the_simulator_in_rust() {
    check_table(Rust, Simulated);
}

#[test]
#[ignore = "slow: a dozen runs"]
fn go_test_keeps_its_subtests_flags_and_counts() {
    let _machine = lock_machine();
    let project = Project::new(Go);
    let go = |arguments: &str| finish(project.command("go").args(arguments.split(' ')));
    let several = go("test . -run RunnerSeveral -v -count=2 -word mine").expect_code(0).printed();
    for (text, count) in [("<mine: 1 of 1>", 2), ("<mine: 2 of 2>", 2), ("--- ", 2), ("=== RUN", 2)]
    {
        assert_eq!(several.matches(text).count(), count, "`{text}` in:\n{several}");
    }
    go("test . -run RunnerSubtests|RunnerPanic -v").expect_code(1).expect_words(&[
        "unknown node `n9`",
        "--- FAIL: TestRunnerSubtests/a+b_(c)/inner",
        "<not today>",
        "--- SKIP: TestRunnerSubtests/a+b_(c)/skipped",
        "panic: <on purpose>",
        "--- FAIL: TestRunnerPanic",
    ]);
    let mut selected = project.runner("shared");
    selected.env("LABRYS_MEMBERS", "failing_assertion first");
    selected.args(["-run", "Shared/fir(s|x)t|Shared/none"]);
    finish(&mut selected).expect_code(0).expect_words(&["--- PASS: TestShared/first"]);
    // The server may have changed in between.
    for _ in 0..3 {
        let passed = go("test . -run ValidHistory").expect_code(0).printed();
        assert!(!passed.contains("cached"), "{passed}");
    }
}

#[test]
#[should_panic = "call `run` on the thread of a #[test]"]
fn a_thread_without_the_name_of_a_test_is_refused() {
    let ended = std::thread::spawn(|| cluster::test("etcd").run(|_| Ok(()))).join();
    panic::resume_unwind(ended.unwrap_err());
}

/// The line that repeats a test, without the colours that JUnit puts around it.
const REPEAT: &str = r"repeat  ([^\x1b\n]*)";
