//! Runs of handovers: they change the leader often, blame no correct system, and replay.

use std::fs;

use labrys_prerequisites::requires;

use crate::common::{USAGE, run, verdict};
use crate::ssh::Machines;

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

#[test]
fn handovers_are_refused_if_no_majority_would_be_left() {
    let home = tempfile::tempdir().unwrap();
    run(home.path(), "sim --nemesis handovers --nodes 2")
        .expect_one_clear_error(USAGE, &["--nemesis", "at least three nodes"]);
}

#[requires("root", "sshd")]
#[test]
#[ignore = "slow: half a minute on three ssh machines"]
fn handovers_change_the_leader_on_other_machines_and_leave_nothing_behind() {
    let machines = Machines::three();
    let test = "test --testbed ssh --hosts hosts.toml --seed 3 --time-limit 30s \
        --option election-timeout-ms=300";
    machines.run(test).expect_code(0).expect_words(&["(handovers from leader to leader)"]);
    let read = |file: &str| machines.read(&format!("labrys-runs/latest/{file}"));
    let verdict: serde_json::Value = serde_json::from_str(&read("verdict.json")).unwrap();
    assert!(verdict["coverage"]["leader_changes"].as_u64() >= Some(5), "{}", verdict["coverage"]);
    let arrivals: labrys_reports::Arrivals =
        serde_json::from_str(&read("internal/arrivals.json")).unwrap();
    for (log, arrivals) in &arrivals {
        let lines = read(&format!("nodes/{log}")).lines().count() as u64;
        assert_eq!(arrivals.last().map(|last| last.lines), Some(lines), "{log}");
    }
    assert_eq!(arrivals.len(), 3);
    machines.expect_clean("handovers");
}
