//! The textbook, and its documentation.

use std::fs;

use labrys_prerequisites::requires;

use crate::common::{INVALID, root, run};

#[test]
fn the_documentation_explains_every_textbook_scenario() {
    let text = fs::read_to_string(root().join("docs/textbook.md")).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let listed = run(directory.path(), "system bugs --system textbook --list --json").json();
    let names: Vec<&str> =
        listed.as_array().unwrap().iter().map(|known| known["bug"].as_str().unwrap()).collect();
    assert!(names.len() > 20, "{names:?}");
    for name in names {
        let is_explained =
            text.contains(&format!("\n`{name}`: ")) || text.contains(&format!("\n| `{name}` |"));
        assert!(is_explained, "docs/textbook.md does not explain {name}");
    }
}

fn fails_and_its_control_passes(name: &str, violation: &str) {
    let directory = tempfile::tempdir().unwrap();
    run(directory.path(), &format!("test --system textbook --bug {name}"))
        .expect_code(INVALID)
        .expect_words(&[violation]);
    run(directory.path(), &format!("test --system textbook --bug {name} --control")).expect_code(0);
}

#[requires("python3")]
#[test]
fn last_write_wins_loses_a_write_when_a_clock_is_ahead() {
    fails_and_its_control_passes("last-write-wins", "Stale read on key");
}

#[requires("python3")]
#[test]
fn a_scenario_brings_its_own_workload_and_finds_a_lost_record() {
    fails_and_its_control_passes("record-append", "Lost record: ");
}

#[test]
#[ignore = "takes many minutes: cargo xtask test --all"]
fn every_textbook_scenario_fails_and_its_control_passes() {
    let directory = tempfile::tempdir().unwrap();
    let finished =
        run(directory.path(), "system bugs --system textbook --test-count 1").expect_code(0);
    assert!(!finished.printed().contains("no-crashes"), "a node crashed:\n{}", finished.printed());
}
