//! The results of real test runners, and what a waiver for one of them excuses.

use std::fs;
use std::path::Path;
use std::process::Command;

use labrys_prerequisites::requires;

use crate::common::{INVALID, UNKNOWN, USAGE, finish, labrys, run};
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
    call('place' if status == '404' else '')
    if 'crash' in broken: pytest.exit('corrupt')
";

const NODE: &str = "const broken = require('fs').readFileSync('broken', 'utf8').split(' ')
const call = status => require('assert')(!broken.includes(status), 'wrong status')
for (const status of ['404', '200']) require('node:test')(`returns ${status}`, test => {
    if (broken.includes('skip')) return test.skip()
    call(broken.includes('kind') && status == '404' ? null.field : status)
    call(status == '404' ? 'place' : '')
    if (broken.includes('crash')) return new Promise(() => setTimeout(process.abort, 500))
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
        ("place", INVALID),
        ("skip", UNKNOWN),
    ] {
        fs::write(project.path().join("broken"), broken).unwrap();
        run(project.path(), "gate gate.toml --seed 1").expect_code(code);
    }
}

#[requires("pytest-3")]
#[test]
fn a_waiver_excuses_one_error_of_one_test_of_pytest() {
    let name = "pytest::test_shop::test_returns[404]/AssertionError@test_shop.py:8+test_shop.py:4";
    expect_exact_waiver(("test_shop.py", PYTEST), "['pytest-3']", name);
}

#[requires("node")]
#[test]
fn a_waiver_excuses_one_error_of_one_test_of_node() {
    let command = "['node', '--test', '--test-reporter=junit', \
        '--test-reporter-destination={results}/junit.xml', 'shop.js']";
    expect_exact_waiver(
        ("shop.js", NODE),
        command,
        "test::returns 404/AssertionError@shop.js:2+shop.js:5",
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
    for (known, with_failed_step) in [(test, UNKNOWN), (assertion, INVALID)] {
        let project = project(&[
            ("test.sh", known),
            ("gate.toml", &format!("{GATE}['sh', 'test.sh', '{{results}}']")),
        ]);
        waive(project.path());
        for (other, code) in [
            ("", 0),
            (&assertion.replace("404", "200"), INVALID),
            ("false", with_failed_step),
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

#[requires("go", "redis-server")]
#[test]
fn a_success_from_the_cache_of_go_does_not_count() {
    let test = "package shop\nimport (\"os/exec\"; \"testing\")\n\
                func TestShip(t *testing.T) { exec.Command(\"/bin/sh\", \"ping.sh\").Run() }";
    let project = project(&[
        ("system.toml", "roles.db.system = 'redis'"),
        ("go.mod", "module shop"),
        ("go.sh", "go test ."),
        ("shop_test.go", test),
    ]);
    // This compiles the tests, and leaves a success in the cache.
    finish(Command::new("go").args(["test", "."]).current_dir(project.path())).expect_code(0);
    fs::write(project.path().join("ping.sh"), "redis-cli -h db ping").unwrap();
    let line = "test --system . --seed 1 --time-limit 1s --rate 1 --nemesis none --";
    run(project.path(), &format!("{line} go test .")).expect_code(0);
    run(project.path(), &format!("{line} sh go.sh")).expect_code(0);
    // So the test has run: without its ping, the run is not valid.
    fs::remove_file(project.path().join("ping.sh")).unwrap();
    run(project.path(), &format!("{line} sh go.sh"))
        .expect_code(UNKNOWN)
        .expect_words(&["received no data"]);
}

#[requires("go")]
#[test]
fn the_saved_flags_of_go_still_apply() {
    let project = project(&[("go.sh", "go env GOFLAGS | grep -e -tags=slow")]);
    fs::create_dir_all(project.path().join(".config/go")).unwrap();
    fs::write(project.path().join(".config/go/env"), "GOFLAGS=-tags=slow\n").unwrap();
    // Of these variables, the simulator passes on only `HOME`.
    for (testbed, name, path) in [
        ("test", "GOENV", ".config/go/env"),
        ("test", "XDG_CONFIG_HOME", ".config"),
        ("sim", "HOME", ""),
    ] {
        let mut command = labrys(project.path(), &format!("{testbed} -- sh go.sh"));
        command.env_remove("GOFLAGS").env_remove("GOENV");
        finish(command.env(name, project.path().join(path))).expect_code(0);
    }
}

#[requires("go")]
#[test]
fn a_script_that_repeats_a_go_test_runs_it_again_and_sees_no_flags_of_ours() {
    let test = "package a\nimport (\"os/exec\"; \"testing\")\n\
                func TestA(t *testing.T) { exec.Command(\"/bin/sh\", \"-c\", \"echo >> \
                /run/count\").Run() }";
    let script = "set -ex; [ ${GOFLAGS-unset} = unset ]; go test .; go test .; [ $(wc -l < \
        /run/count) = 2 ]";
    let project = project(&[("go.mod", "module a"), ("a_test.go", test), ("go.sh", script)]);
    finish(labrys(project.path(), "test -- sh go.sh").env_remove("GOFLAGS")).expect_code(0);
}

#[requires("go")]
#[test]
fn the_settings_of_go_that_a_script_brings_are_not_ignored() {
    let test =
        "//go:build slow\npackage a\nimport \"testing\"\nfunc TestA(t *testing.T) { t.Fail() }";
    let script = "mkdir -p go; echo GOFLAGS=-tags=slow > go/env; $*; XDG_CONFIG_HOME=$PWD go test \
        -count=1 .";
    let project = project(&[
        ("go.mod", "module a"),
        ("a.go", "package a"),
        ("a_test.go", test),
        ("go.sh", script),
    ]);
    let run = |line| finish(labrys(project.path(), line).env_remove("GOFLAGS").env_remove("GOENV"));
    run("sim --seed 1 -- sh go.sh").expect_code(USAGE).expect_words(&["Unset GOENV"]);
    run("test -- sh go.sh unset GOENV").expect_code(INVALID);
    let log = fs::read_to_string(project.path().join("labrys-runs/latest/nodes/n1/command-1.log"))
        .unwrap();
    assert!(log.contains("--- FAIL: TestA"), "{log}");
}

#[requires("go")]
#[test]
fn any_command_of_go_is_refused_if_our_copy_of_its_settings_is_stale() {
    for (last_step, code) in [
        ("XDG_CONFIG_HOME=$PWD go version", USAGE),
        ("XDG_CONFIG_HOME=$PWD GOENV=$PWD/go/env go version", 0),
        ("go env -w CGO_ENABLED=0", USAGE),
        ("rm $GOENV", USAGE),
    ] {
        let script = format!("set -e; mkdir go; echo CGO_ENABLED=0 > go/env; {last_step}");
        run(project(&[("go.sh", &script)]).path(), "sim -- sh go.sh").expect_code(code);
    }
}
