//! The results of real test runners, and what a waiver for one of them excuses.

use std::fs;
use std::path::Path;
use std::process::Command;

use labrys_prerequisites::requires;

use crate::common::{INVALID, UNKNOWN, finish, run};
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
