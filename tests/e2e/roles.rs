//! Systems whose nodes differ: roles, groups, the targets that name them, and graceful restarts.

use std::fs;
use std::path::Path;

use labrys_prerequisites::requires;
use serde_json::Value;

use crate::common::{Finished, INVALID, USAGE, root, run};

/// Runs the sample system with one fault.
fn test(directory: &Path, durable: &str, fault: &str) -> Finished {
    let system = root().join("tests/sample/sharded");
    let campaign = format!(
        "system = '{}'\noption = ['durable={durable}']\nswarm = false\ntime-limit = '3s'\n\
         rate = 60\nconcurrency = 4\nkey-count = 4\nseed = 1\n\
         faults = [{{ at-ms = 2000, duration-ms = 1500, {fault} }}]\n",
        system.display()
    );
    fs::write(directory.join("campaign.toml"), campaign).unwrap();
    run(directory, "test campaign.toml --json")
}

fn records(file: &Path) -> Vec<Value> {
    fs::read_to_string(file)
        .unwrap()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[requires("python3")]
#[test]
fn killing_the_leader_of_one_shard_loses_its_unsaved_writes() {
    let directory = tempfile::tempdir().unwrap();
    let kill = "kind = 'kill', target = 'leader of shard-2'";
    let broken = test(directory.path(), "at-exit", kill).expect_code(INVALID).run_directory();
    assert_eq!(
        records(&broken.join("internal/schedule.jsonl"))[0]["resolved"]["target"],
        serde_json::json!(["shard-2-1"])
    );
    let control = test(directory.path(), "always", kill).expect_code(0).run_directory();
    let events = records(&control.join("history.jsonl"));
    let mut operations = events
        .iter()
        .filter(|event| event["process"].is_number() && event["kind"] == "ok")
        .peekable();
    assert!(operations.peek().is_some() && operations.all(|event| event["node"] == "gateway"));
}

#[requires("python3")]
#[test]
fn a_graceful_restart_lets_the_nodes_save_their_data_and_is_not_a_crash() {
    let directory = tempfile::tempdir().unwrap();
    let restart = "kind = 'restart', data = 'intact', target = 'shard'";
    let run = test(directory.path(), "at-exit", restart).expect_code(0).run_directory();
    let fault = &records(&run.join("internal/schedule.jsonl"))[0];
    assert_eq!(
        fault["resolved"]["target"],
        serde_json::json!(["shard-1-1", "shard-1-2", "shard-2-1", "shard-2-2"])
    );
    assert!(fault.to_string().contains("exited after SIGTERM"), "{fault}");
}

#[test]
fn the_sharded_store_keeps_its_total_when_a_gateway_and_two_leaders_are_killed() {
    let directory = tempfile::tempdir().unwrap();
    let kill = |target| {
        format!("{{ at-ms = 1000, duration-ms = 500, kind = 'kill', target = '{target}' }}")
    };
    let faults = ["one of gateway", "leader of oracle", "leader of shard-2"].map(kill).join(", ");
    let campaign = format!(
        "system = 'labrys-sharded'\nworkload = 'bank'\nswarm = false\ntime-limit = '3s'\n\
         rate = 100\n\
         operation-timeout = '20s'\noption = ['retention-ms=60000']\nfaults = [{faults}]"
    );
    fs::write(directory.path().join("campaign.toml"), campaign).unwrap();
    let run = run(directory.path(), "test campaign.toml --json").expect_code(0).run_directory();
    let events = records(&run.join("history.jsonl"));
    assert!(events.iter().any(|event| event["f"] == "transfer" && event["kind"] == "ok"));
    for replica in ["oracle", "shard-1", "shard-2"]
        .iter()
        .flat_map(|group| (1..=3).map(move |member| format!("{group}-{member}")))
    {
        let is_compared =
            |event: &Value| event["f"] == "digest" && event["value"]["node"] == replica.as_str();
        assert!(events.iter().any(is_compared), "{replica}");
    }
    let page = fs::read_to_string(run.join("report/index.html")).unwrap();
    for label in [r#""role":"gateway""#, r#""role":"follower in shard-2""#, " in oracle"] {
        assert!(page.contains(label), "{label}");
    }
}

#[test]
#[ignore = "slow: six default runs on eleven nodes"]
fn the_sharded_store_is_valid_under_its_default_faults() {
    let directory = tempfile::tempdir().unwrap();
    for seed in 1..=6 {
        run(directory.path(), &format!("test --system labrys-sharded --seed {seed}"))
            .expect_code(0);
    }
}

#[test]
fn a_wrong_target_or_number_of_nodes_is_explained() {
    let test = format!("test --system {}", root().join("tests/sample/sharded").display());
    let directory = tempfile::tempdir().unwrap();
    run(directory.path(), &format!("{test} --nemesis kill:shard-3"))
        .expect_one_clear_error(USAGE, &["gateway, shard, shard-1, shard-1-1"]);
    run(directory.path(), &format!("{test} --nodes 3"))
        .expect_one_clear_error(USAGE, &["have 6 nodes"]);
}

#[test]
fn a_standard_command_that_the_system_lacks_is_refused() {
    let test = format!("test --system {}", root().join("tests/sample/sharded").display());
    let directory = tempfile::tempdir().unwrap();
    let fault =
        "{ at-ms = 0, duration-ms = 1, kind = 'application', command = 'defrag', target = 'all' }";
    std::fs::write(directory.path().join("faults.toml"), format!("faults = [{fault}]")).unwrap();
    run(directory.path(), &format!("{test} --faults faults.toml"))
        .expect_one_clear_error(USAGE, &["has no command `defrag`"]);
}

#[requires("python3")]
#[test]
fn a_failing_command_of_a_campaign_is_reported_with_its_expanded_variables() {
    let directory = tempfile::tempdir().unwrap();
    let fault = "kind = 'application', command = { command = 'flush' }, target = 'directory' }]\n\
                 commands.flush = ['ls', '{system}/{role}-tool']\n#";
    test(directory.path(), "always", fault).expect_words(&[
        "(application) had no effect (directory: ",
        "sample/sharded/directory-tool",
    ]);
}
