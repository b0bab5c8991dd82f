//! Runs of handovers: they change the leader often, blame no correct system, and replay.

use std::fs;

use crate::common::{run, verdict};

#[test]
fn every_third_default_run_of_the_store_has_many_leaders_and_says_so() {
    let home = tempfile::tempdir().unwrap();
    run(home.path(), "sim --seed 3 --option election-timeout-ms=150 --time-limit 12s")
        .expect_code(0)
        .expect_words(&["(handovers from leader to leader)"]);
    let latest = home.path().join("labrys-runs/latest");
    let changes = verdict(&latest)["coverage"]["leader_changes"].as_u64().unwrap();
    assert!(changes >= 5, "{changes}");
    let schedule = fs::read_to_string(latest.join("internal/schedule.jsonl")).unwrap();
    for family in ["partition", "network", "disk", "power-cut"] {
        assert!(schedule.contains(&format!(r#""kind":"{family}""#)), "no {family}: {schedule}");
    }
}
