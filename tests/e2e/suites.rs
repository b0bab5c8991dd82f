//! The results of real test runners, and what a waiver for one of them excuses.

use std::fs;
use std::path::Path;
use std::process::Command;

use labrys_prerequisites::requires;

use crate::common::{
    INVALID, Process, UNKNOWN, USAGE, binary, eventually, finish, labrys, names_in, run,
};
use crate::services::project;

/// In both suites, the words in the file `broken` say what goes wrong.
const PYTEST: &str = "import pytest
broken = open('broken').read().split()
def call(status):
    assert status not in broken, 'wrong status'
@pytest.mark.parametrize('status', ['404', '200'])
def test_returns(status):
    if 'skip' in broken: pytest.skip()
    call({}[0] if 'kind' in broken and status == '404' else status)
    if 'crash' in broken: pytest.exit('corrupt')
";

const NODE: &str = "const broken = require('fs').readFileSync('broken', 'utf8').split(' ')
if (broken.includes('crash')) process.abort()
const call = status => require('assert')(!broken.includes(status), 'wrong status')
for (const status of ['404', '200']) require('node:test')(`returns ${status}`, test => {
    if (broken.includes('skip')) return test.skip()
    call(broken.includes('kind') && status == '404' ? null.field : status)
})
";

const GATE: &str =
    "test-count = 1\nrepetitions = 0\n[campaigns.suite]\ntestbed = 'sim'\ncommand = ";

/// Runs the gate, and lists its one violation as known. Returns that violation's name and headline.
fn waive(project: &Path) -> (String, String) {
    let result = run(project, "gate gate.toml --seed 1 --json").expect_code(INVALID).json();
    let violations: Vec<_> =
        result["summary"]["violations"].as_object().unwrap().into_iter().collect();
    let [(name, violation)] = violations[..] else { panic!("{violations:?}") };
    let waiver = format!("['{name}']\nsince = 2020-01-01\nticket = '1'\nexpires = 2099-01-01");
    fs::write(project.join("waivers.toml"), waiver).unwrap();
    (name.clone(), violation["reason"].to_string())
}

fn expect_exact_waiver(suite: (&str, &str), command: &str, expected: &str) {
    let project = project(&[suite, ("gate.toml", &format!("{GATE}{command}")), ("broken", "404")]);
    let (name, headline) = waive(project.path());
    assert_eq!(name, format!("suite/commands-pass/test-fails-without-faults/{expected}"));
    assert!(headline.contains("wrong status"), "{headline}");
    for (broken, code) in [
        ("404", 0),
        ("nothing", 0),
        ("404 200", INVALID),
        ("404 crash", INVALID),
        ("kind", INVALID),
        ("skip", UNKNOWN),
    ] {
        fs::write(project.path().join("broken"), broken).unwrap();
        run(project.path(), "gate gate.toml --seed 1").expect_code(code);
    }
    // The waiver outlasts an edit that moves the test.
    fs::write(project.path().join("broken"), "404").unwrap();
    fs::write(project.path().join(suite.0), format!("\n{}", suite.1)).unwrap();
    run(project.path(), "gate gate.toml --seed 1")
        .expect_code(0)
        .expect_words(&["runs all tests, and reports every failing step"]);
}

#[requires("pytest-3")]
#[test]
fn a_waiver_excuses_one_error_of_one_test_of_pytest() {
    let name = "pytest::test_shop::test_returns[404]/assertionerror";
    expect_exact_waiver(
        ("test_shop.py", PYTEST),
        "['pytest-3', '--junitxml={results}/a.xml']",
        name,
    );
}

#[requires("node")]
#[test]
fn a_waiver_excuses_one_error_of_one_test_of_node() {
    let command = "['node', '--test', '--test-reporter=junit', \
        '--test-reporter-destination={results}/junit.xml', 'shop.js']";
    expect_exact_waiver(
        ("shop.js", NODE),
        command,
        "test::returns 404/testCodeFailure-wrong-status",
    );
}

#[test]
fn a_known_violation_hides_nothing_else_in_its_execution() {
    let test = "echo '<testsuite><testcase name=\"a\"><failure \
                type=\"A\"/></testcase></testsuite>' > $1/a.xml";
    let assertion = concat!(
        r#"echo '{"antithesis_assert": {"assert_type": "always", "message": "is 404", "#,
        r#""hit": true, "must_hit": true, "condition": false}}' >> $1/sdk.jsonl"#
    );
    for (known, with_exit_code) in [(test, 0), (assertion, INVALID)] {
        let project = project(&[
            ("test.sh", known),
            ("gate.toml", &format!("{GATE}['sh', 'test.sh', '{{results}}']")),
        ]);
        waive(project.path());
        for (other, code) in [
            ("", 0),
            (&assertion.replace("404", "200"), INVALID),
            // The failed test explains this exit code.
            ("false", with_exit_code),
            ("kill -SEGV $$", INVALID),
            ("sleep 9999", UNKNOWN),
        ] {
            fs::write(project.path().join("test.sh"), format!("{known}\n{other}")).unwrap();
            run(project.path(), "gate gate.toml --seed 1").expect_code(code);
        }
    }
}

#[requires("redis-server")]
#[test]
fn the_drivers_of_a_template_must_reach_the_system() {
    for (driver, code, words) in
        [("redis-cli -h db ping", 0, "passed"), ("true", UNKNOWN, "received no data")]
    {
        let project = project(&[
            ("system.toml", "roles.db.system = 'redis'"),
            ("first_ping", "#!/bin/sh\nredis-cli -h db ping"),
            ("singleton_driver_one", &format!("#!/bin/sh\nsleep 1; {driver}")),
        ]);
        finish(Command::new("chmod").args(["-R", "+x"]).arg(project.path())).expect_code(0);
        for testbed in ["sim", "test"] {
            run(
                project.path(),
                &format!("{testbed} --system . --seed 1 --time-limit 1s --nemesis none -- ."),
            )
            .expect_code(code)
            .expect_words(&[words]);
        }
    }
}

#[test]
fn a_command_runs_as_given_and_its_verdict_names_its_programs() {
    let script = "#!/bin/sh\nset -ex; [ \"$*\" = 'go test pytest env' ]; uname
        [ -z \"$GOENV$GODEBUG$PYTEST_ADDOPTS$TURBO_FORCE\" ]";
    let project = project(&[("steps", script)]);
    finish(Command::new("chmod").arg("+x").arg(project.path().join("steps"))).expect_code(0);
    for (testbed, programs) in [
        ("sim", "that ran: steps, uname;"),
        ("sim --test-count 2", "that ran: steps, uname;"),
        ("test", "that ran: ./steps"),
    ] {
        run(project.path(), &format!("{testbed} -- ./steps go test pytest env"))
            .expect_code(0)
            .expect_words(&[programs, "cache is yours to turn off"]);
    }
}

#[test]
fn results_past_their_limit_are_unknown_and_keep_a_failure() {
    let huge =
        |file: &str, start: &str| format!("echo '{start}' > {file}; truncate -s 513M {file}");
    let failed_assertion = concat!(
        r#"{"antithesis_assert": {"assert_type": "always", "message": "is 404", "#,
        r#""hit": true, "must_hit": true, "condition": false}}"#
    );
    for (script, code, words) in [
        (huge("$1/a.xml", "<testsuite>"), UNKNOWN, "more than 64 MiB of reports"),
        (huge("$1/a.xml", "<testsuite>") + "; exit 1", INVALID, "exited with code 1"),
        (huge("$1/sdk.jsonl", failed_assertion), INVALID, "is 404"),
        (huge("$1/history.jsonl", ""), UNKNOWN, "larger than 512 MiB"),
    ] {
        let project = project(&[("test.sh", &script)]);
        finish(&mut with_little_memory(project.path(), "test --seed 1 -- sh test.sh {results}"))
            .expect_code(code)
            .expect_words(&[words]);
    }
}

#[test]
fn the_files_of_a_gate_have_limits() {
    let gate = format!("{GATE}['true']");
    let nested = format!("a = {}", "[".repeat(100_000));
    for (file, text, line, words) in [
        ("gate.toml", None, "gate gate.toml", "limit of 8 MiB"),
        ("waivers.toml", None, "gate gate.toml", "limit of 8 MiB"),
        ("waivers.toml", Some(&nested), "gate gate.toml", "waivers.toml"),
        ("gate.json", None, "gate merge .", "limit of 512 MiB"),
    ] {
        let project = project(&[("gate.toml", &gate)]);
        let path = project.path().join(file);
        match text {
            Some(text) => fs::write(path, text).unwrap(),
            None => fs::File::create(path).unwrap().set_len(8 << 30).unwrap(),
        }
        finish(&mut with_little_memory(project.path(), line))
            .expect_code(USAGE)
            .expect_words(&[file, words]);
    }
}

/// Returns `labrys LINE`, with 2 GB of memory and a minute of CPU time for each process.
fn with_little_memory(directory: &Path, line: &str) -> Command {
    let mut command = Command::new("prlimit");
    command.args(["--data=2000000000", "--cpu=60"]).arg(binary("labrys")).args(line.split(' '));
    command.current_dir(directory).env_remove("GITHUB_ACTIONS");
    command
}

#[test]
fn a_run_that_a_resume_has_repeated_does_not_count_in_the_index() {
    let project = project(&[("test.sh", "[ -e again ] || { touch began; sleep 999; }")]);
    let project = project.path();
    let line = "test --name a --seed 1 --test-count 2 --time-limit 1h";
    let mut killed = Process(labrys(project, &format!("{line} -- sh test.sh")).spawn().unwrap());
    eventually(60, "the first run", || fs::metadata(project.join("began")));
    killed.0.kill().unwrap();
    killed.0.wait().unwrap();
    run(project, "report labrys-runs").expect_code(UNKNOWN);

    let is_progress = |name: &String| name.ends_with(".jsonl");
    let progress = names_in(project.join("labrys-runs")).into_iter().find(is_progress).unwrap();
    let progress = fs::File::options().write(true).open(project.join("labrys-runs").join(progress));
    let progress = progress.unwrap();
    let length = progress.metadata().unwrap().len();
    let resume = format!("{line} --resume -- sh test.sh");
    progress.set_len(8 << 30).unwrap();
    finish(&mut with_little_memory(project, &resume))
        .expect_code(USAGE)
        .expect_words(&["limit of 512 MiB"]);
    progress.set_len(length).unwrap();

    fs::write(project.join("again"), "").unwrap();
    run(project, &resume).expect_code(0);
    run(project, "report labrys-runs").expect_code(0);
}
