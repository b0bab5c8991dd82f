//! When a run stops, and what may not stop it.

use std::fs;
use std::path::Path;

use labrys_history::{ReadOptions, read_history};

use crate::common::{INVALID, run};
use crate::services::project;

const OPTIONS: &str = "workload = 'none'\nsystem = '.'\nnodes = 1\ntime-limit = '5m'
faults = [{ at-ms = 100, duration-ms = 20, kind = 'pause', target = 'all' }, { at-ms = 290000, \
    duration-ms = 20, kind = 'pause', target = 'all' }]";
const SYSTEM: &str = "start = ['sh', '{system}/node.sh']\nlogs.violations = ['wrong']";

fn length_s(run: &Path) -> u64 {
    length_ns(run) / 1_000_000_000
}

fn length_ns(run: &Path) -> u64 {
    let history = read_history(run.join("history.jsonl"), &ReadOptions::default()).unwrap().history;
    history.events().last().unwrap().time_ns
}

#[test]
fn each_kind_of_violation_stops_a_run_which_then_replays() {
    let assertion = concat!(
        r#"echo '{"antithesis_assert": {"assert_type": "always", "message": "a", "hit": true, "#,
        r#""must_hit": true, "condition": false}}' > $ANTITHESIS_SDK_LOCAL_OUTPUT"#
    );
    for violation in ["echo wrong sum", "echo panicked at main.rs", "exit 3", assertion] {
        let node = format!("sleep 1.5; {violation}; exec sleep 999");
        let project =
            project(&[("system.toml", SYSTEM), ("run.toml", OPTIONS), ("node.sh", &node)]);
        let project = project.path();
        let first = run(project, "sim run.toml --seed 1 --json").expect_code(INVALID);
        let told = |words| first.stderr.find(words).expect(words);
        assert!(told("stopped after a violation") < told("the second run was identical"));
        assert!(length_s(&first.run_directory()) < 5, "{violation}");
        run(project, "sim labrys-runs/latest/test.toml")
            .expect_code(INVALID)
            .expect_words(&["replayed: identical"]);
        run(project, "test run.toml")
            .expect_code(INVALID)
            .expect_words(&["stopped after a violation"]);
    }
}

#[test]
fn known_violations_stop_nothing() {
    let node = "sleep 1; echo wrong sum; sleep 20; echo wrong order; exec sleep 999";
    let project = project(&[
        ("system.toml", SYSTEM),
        ("a.toml", &format!("{OPTIONS}\ntestbed = 'sim'")),
        ("node.sh", node),
    ]);
    let project = project.path();
    let mut waivers = String::new();
    for (name, seconds) in [("sum", 1..5), ("order", 21..30)] {
        run(project, "gate a.toml --seed 1 --test-count 1").expect_code(INVALID);
        run(project, "sim labrys-runs/latest/test.toml").expect_words(&["replayed: identical"]);
        assert!(seconds.contains(&length_s(&project.join("labrys-runs/latest"))), "{name}");
        waivers += &format!(
            "['a/node-invariants/broken-invariant/wrong-{name}']\nsince = 2020-01-01\n\
             ticket = '1'\nexpires = 2099-01-01\n"
        );
        fs::write(project.join("waivers.toml"), &waivers).unwrap();
    }
    run(project, "gate a.toml --seed 1 --test-count 1").expect_code(0);
    assert!(length_s(&project.join("labrys-runs/latest")) >= 290);

    fs::create_dir(project.join("bugs")).unwrap();
    fs::write(project.join("bugs/1.toml"), "summary = ''\nsignature.violation = 'wrong sum'")
        .unwrap();
    run(project, "sim a.toml --seed 1")
        .expect_code(INVALID)
        .expect_words(&["after a violation: node-invariants/broken-invariant/wrong-order"]);
}

#[test]
fn inspection_shows_what_followed_the_stop() {
    let node = "echo wrong sum; sleep 0.5; touch {directory}/resumed; exec sleep 999";
    let system = format!("start = ['sh', '-c', '{node}']\nlogs.violations = ['wrong']");
    let options =
        OPTIONS.replace("at-ms = 100, duration-ms = 20", "at-ms = 100, duration-ms = 90000");
    let project = project(&[("system.toml", &system), ("run.toml", &options)]);
    let first = run(project.path(), "sim run.toml --seed 1 --json").expect_code(INVALID);
    // Only the stop ends the pause so early.
    let end_us = length_ns(&first.run_directory()) / 1_000;
    run(project.path(), &format!("inspect labrys-runs/latest --at {end_us}us -- find nodes"))
        .expect_code(0)
        .expect_words(&["/resumed"]);
}
