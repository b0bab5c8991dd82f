//! Tests the libraries in `sdk/` for other languages.
//!
//! Each language has a program that records the same scenario, and must write the same lines. The
//! program also tries things that cannot be recorded, and catches the errors. `labrys check` must
//! refuse each of those files, since it lacks something that happened.

use std::fs;
use std::path::Path;
use std::process::Command;

use labrys_prerequisites::requires;

use crate::common::{INVALID, USAGE, finish, path_with_labrys, root};

/// The lines of `scenario.jsonl` and `named.jsonl`, without their times.
const SCENARIO: &str = include_str!("../../sdk/scenario.txt");

const REFUSED_EVERYWHERE: [&str; 12] = [
    "broken-text-argument",
    "broken-text-result",
    "bytes-argument",
    "bytes-result",
    "cycle-argument",
    "cycle-result",
    "late-field",
    "mixed-processes",
    "opaque-argument",
    "opaque-result",
    "reserved-field",
    "second-outcome",
];

/// Mistakes that do not compile in Go or Java.
const REFUSED_WITHOUT_TYPES: [&str; 2] = ["misspelt-attribute", "result-of-a-failure"];

/// Runs a command line in `directory`, with `labrys` in `PATH`. `$SDK` is the directory of the
/// libraries.
fn run(directory: &Path, line: &str) {
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).current_dir(directory).env("SDK", root().join("sdk"));
    finish(shell.env("PATH", path_with_labrys()).env("PYTHONDONTWRITEBYTECODE", "1"))
        .expect_code(0);
}

/// Runs a command line that records the scenario, and checks the files that it writes.
fn records_the_scenario(line: &str, also_refused: &[&str]) {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    fs::write(directory.join("parts.jsonl"), "what an earlier process has recorded\n").unwrap();
    run(directory, line);
    let checked = crate::common::run(directory, "check parts.jsonl --initial nil");
    checked.expect_code(INVALID).expect_words(&[
        "part 1: valid (2 operations)",
        "part 2: INVALID (3 operations)",
        "1 valid, 1 invalid, 0 unknown, 0 not checked",
    ]);
    let files = ["scenario.jsonl", "named.jsonl"]
        .map(|name| fs::read_to_string(directory.join(name)).unwrap());
    let lines = files.iter().flat_map(|file| file.lines());
    let without_times: Vec<&str> = lines.map(|line| line.split_once(',').unwrap().1).collect();
    assert_eq!(without_times, SCENARIO.lines().collect::<Vec<_>>());
    crate::common::run(directory, "convert scenario.jsonl copy.jsonl --ignore-field *")
        .expect_code(0);
    for name in REFUSED_EVERYWHERE.iter().chain(also_refused) {
        crate::common::run(directory, &format!("check refused-{name}.jsonl"))
            .expect_one_clear_error(USAGE, &["incomplete", "cannot record "]);
    }
}

#[test]
fn a_history_that_lacks_its_first_event_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("h.jsonl"), r#"{"time_ns":1,"$lost":"cannot record write"}"#)
        .unwrap();
    crate::common::run(directory.path(), "check h.jsonl")
        .expect_one_clear_error(USAGE, &["incomplete: cannot record"]);
}

#[requires("python3")]
#[test]
fn python_records_the_scenario() {
    records_the_scenario("python3 $SDK/python/scenario.py", &REFUSED_WITHOUT_TYPES);
}

#[requires("go")]
#[test]
fn go_records_the_scenario() {
    records_the_scenario(
        "out=$PWD; (cd $SDK/go && go build -o $out ./internal/scenario) && ./scenario",
        &[],
    );
}

#[requires("javac")]
#[test]
fn java_records_the_scenario() {
    records_the_scenario(
        "javac -d . $SDK/java/labrys/History.java $SDK/java/Scenario.java && java Scenario",
        &[],
    );
}

#[requires("node")]
#[test]
fn javascript_records_the_scenario() {
    records_the_scenario("node $SDK/javascript/scenario.cjs", &REFUSED_WITHOUT_TYPES);
}

/// Runs `tests` twice. Their processes record three parts, and the first has a stale read unless
/// `$RESULT` is 2. `$WORKERS` is the directory of the programs.
fn keeps_all_parts_of_one_run(set_up: &str, tests: &str) {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let run = |line: &str| run(directory, &format!("WORKERS=$SDK/../tests/e2e/recorders; {line}"));
    run(set_up);
    for (result, code, totals) in [(1, INVALID, "2 valid, 1 invalid"), (2, 0, "3 valid, 0 invalid")]
    {
        run(&format!("RESULT={result} {tests}"));
        crate::common::run(directory, "check history.jsonl --initial nil")
            .expect_code(code)
            .expect_words(&[&format!("{totals}, 0 unknown, 0 not checked")]);
    }
}

#[requires("python3")]
#[test]
fn python_keeps_what_other_processes_of_the_run_have_recorded() {
    keeps_all_parts_of_one_run("true", "PYTHONPATH=$SDK/python python3 $WORKERS/workers.py");
}

#[requires("go")]
#[test]
fn go_keeps_what_other_processes_of_the_run_have_recorded() {
    let module = "github.com/labrys-rs/labrys/sdk/go";
    let set_up = format!(
        "for name in a b c; do mkdir $name && cp $WORKERS/workers_test.go $name; done && \
         go mod init workers && go mod edit -replace {module}=$SDK/go && GOPROXY=off go mod tidy"
    );
    keeps_all_parts_of_one_run(&set_up, "go test -vet=off -count=1 -p 1 ./...");
}

#[requires("javac")]
#[test]
fn java_keeps_what_other_processes_of_the_run_have_recorded() {
    let set_up = "javac -d . $SDK/java/labrys/History.java $WORKERS/Workers.java";
    keeps_all_parts_of_one_run(set_up, "java Workers");
}

#[requires("node")]
#[test]
fn javascript_keeps_what_other_processes_of_the_run_have_recorded() {
    let set_up = "for name in a b c; do cp $WORKERS/workers.cjs $name.test.cjs; done";
    for concurrency in [1, 3] {
        keeps_all_parts_of_one_run(
            set_up,
            &format!("node --test --test-concurrency={concurrency}"),
        );
    }
}

#[requires("python3", "pytest-3", "node", "javac")]
#[test]
fn clients_that_one_run_starts_in_turn_keep_each_others_parts() {
    let set_up = "javac -d . $SDK/java/labrys/History.java $WORKERS/Workers.java && \
                  cp $WORKERS/workers.cjs a.test.cjs && cp $WORKERS/workers.py . && \
                  echo 'node a.test.cjs; python3 workers.py 2; java Workers 2' > clients && \
                  echo 'def test(): assert not __import__(\"os\").system(\"sh clients\")' \
                  > t.py && \
                  echo 'require(\"child_process\").execSync(\"sh clients\")' > t.cjs";
    for runner in ["pytest-3 -q t.py", "node --test t.cjs", "LABRYS_TEST_RUN=run-$$ sh clients"] {
        keeps_all_parts_of_one_run(set_up, &format!("PYTHONPATH=$SDK/python {runner}"));
    }
}

#[requires("python3")]
#[test]
fn the_workers_of_multiprocessing_share_the_history_of_a_module() {
    let directory = tempfile::tempdir().unwrap();
    for method in ["fork", "forkserver", "spawn"] {
        let record = format!("PYTHONPATH=$SDK/python python3 $WORKERS/pool.py {method}");
        let check = "labrys check history.jsonl --initial nil";
        run(directory.path(), &format!("WORKERS=$SDK/../tests/e2e/recorders; {record} && {check}"));
    }
}

#[requires("python3")]
#[test]
fn the_library_for_python_passes_its_tests() {
    run(&root().join("sdk/python"), "python3 test_labrys.py");
}

#[requires("go")]
#[test]
fn the_library_for_go_passes_its_tests() {
    run(&root().join("sdk/go"), "go test -count=1 .");
}

/// Returns the code block that follows a heading of docs/models.md, and that contains `word`.
fn example(heading: &str, word: &str) -> String {
    let page = fs::read_to_string(root().join("docs/models.md")).unwrap();
    let blocks = page.split_once(heading).unwrap().1.split("```").skip(1).step_by(2);
    blocks
        .filter(|block| block.contains(word))
        .find_map(|block| block.split_once('\n'))
        .unwrap()
        .1
        .to_owned()
}

#[requires("python3")]
#[test]
fn the_documented_python_test_passes() {
    let directory = tempfile::tempdir().unwrap();
    let test =
        example("## In a Python test", "labrys.check") + "test_the_model()\ntest_a_history()\n";
    fs::write(directory.path().join("test.py"), test).unwrap();
    run(directory.path(), "PYTHONPATH=$SDK/python python3 test.py");
}

#[requires("go")]
#[test]
fn the_documented_go_test_passes() {
    let directory = tempfile::tempdir().unwrap();
    let module = "github.com/labrys-rs/labrys/sdk/go";
    let test = format!(
        "package a\nimport (\"testing\"; labrys \"{module}\")\n{}",
        example("## In a Go test", "Check(")
    );
    fs::write(directory.path().join("a_test.go"), test).unwrap();
    let set_up = format!(
        "go mod init a && go mod edit -replace {module}=$SDK/go && GOPROXY=off go mod tidy"
    );
    run(directory.path(), &format!("{set_up} && go test"));
}

#[requires("javac")]
#[test]
fn the_library_for_java_passes_its_tests() {
    let classes = tempfile::tempdir().unwrap();
    run(
        classes.path(),
        "javac -d . $SDK/java/labrys/History.java $SDK/java/HistoryTest.java && java HistoryTest",
    );
}

#[requires("node")]
#[test]
fn the_library_for_javascript_passes_its_tests() {
    run(&root().join("sdk/javascript"), "node labrys.test.cjs");
}
