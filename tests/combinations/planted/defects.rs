//! The defects of the reference store are anomalies that are planted in a real program. The report
//! must send the reader to the node that misbehaved.
#![cfg(target_arch = "x86_64")]

use std::fs;

use serde_json::Value;

use super::listed;
use crate::common::{run, search_seeds};

/// Simulates the store with `faults` and `options` until a seed shows a violation. Returns the node
/// that is said to have served the culprit, and the first leader.
fn blamed_and_leader(faults: &str, options: &str) -> (String, String) {
    let directory = tempfile::tempdir().unwrap();
    let campaign = format!("checks = 'black-box'\n{faults}");
    fs::write(directory.path().join("campaign.toml"), campaign).unwrap();
    let sim = format!("sim campaign.toml --nodes 3 --time-limit 4s --unique-values true {options}");
    let found = search_seeds(20, "a violation", |seed| {
        run(directory.path(), &format!("{sim} --seed {seed}")).if_invalid()
    });
    let summary = found.printed();
    let culprit = format!("#{}", listed(&summary, "← culprit").first().expect(&summary));
    let has_served_it = |line: &&str| {
        let served = line.split_once(" served ").map_or("", |(_, served)| served);
        served.trim_end_matches('.').split(", ").any(|operation| operation == culprit)
    };
    let line = summary.lines().find(has_served_it).expect(&summary);
    let blamed = line.split_whitespace().next().unwrap().to_owned();

    let history = directory.path().join("labrys-runs/latest/history.jsonl");
    let history = fs::read_to_string(history).unwrap();
    let mut events = history.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let election = events.find(|event| event["f"] == "leader").unwrap();
    (blamed, election["value"]["node"].as_str().unwrap().to_owned())
}

#[test]
fn a_read_of_a_deposed_leader_is_blamed_on_that_node() {
    // With one partition, only the first leader is deposed.
    let (blamed, leader) = blamed_and_leader(
        "faults = [{ at-ms = 200, duration-ms = 3800, kind = 'partition', shape = 'leader' }]",
        "--rate 50 --defect local-leader-read --option check-quorum=false",
    );
    assert_eq!(blamed, leader);
}

#[test]
#[ignore = "slow: a violation without a fault is also tried on real nodes"]
fn a_read_of_a_follower_is_not_blamed_on_the_leader() {
    for workload in ["register", "lease"] {
        let options = format!("--rate 300 --defect follower-read --workload {workload}");
        let (blamed, leader) = blamed_and_leader("nemesis = ['none']", &options);
        assert_ne!(blamed, leader, "{workload}");
    }
}
