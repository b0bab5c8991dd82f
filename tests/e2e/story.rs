//! The story of a simulated violation.
#![cfg(target_arch = "x86_64")]

use std::fs;
use std::process::Command;

use labrys_prerequisites::requires;

use crate::both_testbeds::DESCRIPTION;
use crate::common::{INVALID, finish, root, run};

#[test]
#[requires("cc")]
fn a_race_shows_the_line_of_the_stall() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    fs::write(home.join("system.toml"), DESCRIPTION).unwrap();
    let source = root().join("tests/e2e/small_systems.c");
    finish(
        Command::new("cc").args(["-O1", "-g", "-pthread", "-o"]).arg(home.join("node")).arg(source),
    )
    .expect_code(0);
    let load =
        "--swarm false --nemesis none --time-limit 1s --rate 300 --concurrency 8 --key-count 1";
    let is_explained = |seed| {
        let output = run(
            home,
            &format!("sim --system . --option variant=unlocked-logs --seed {seed} {load}"),
        );
        let is_stall = |line: &str| {
            ["stalls for", "(small_systems.c:", "Meanwhile thread"]
                .iter()
                .all(|part| line.contains(part))
        };
        assert!(!output.printed().contains("does not replay"), "{}", output.printed());
        output.printed().lines().any(is_stall)
    };
    assert!((1..=30).any(is_explained));
}

const WORKLOAD: &str = r#"
import labrys

ready = {"f": "read", "key": 0}

def generate(random, client):
    for value in range(100, 130):
        yield {"f": "write", "key": 0, "value": value}

def check(history):
    yield labrys.Violation("planted", "on purpose", history[15], follow=FOLLOW)
"#;

#[test]
#[requires("python3")]
fn the_story_follows_the_values_or_what_the_checker_names() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    run(home, "system new db").expect_code(0);
    for (follow, is_named) in [("[]", false), ("103", true)] {
        fs::write(home.join("load.py"), WORKLOAD.replace("FOLLOW", follow)).unwrap();
        let load = "--swarm false --nemesis none --time-limit 1s --rate 50 --concurrency 1";
        let output = run(home, &format!("sim --system ./db --workload load.py --seed 1 {load}"));
        let printed = output.expect_code(INVALID).printed();
        let shown = [103, 110, 115].map(|value| printed.contains(&format!(r#"{{"/0": {value}}}"#)));
        assert_eq!(shown, [is_named, false, true], "{printed}");
    }
    let page = fs::read_to_string(home.join("labrys-runs/latest/report/index.html")).unwrap();
    assert!(page.contains("<h2>Story") && page.contains("fsync data/values"));
}
