//! `labrys sim` end to end: a seed always gives the same history, byte for byte, defects are found, and exit codes are as documented.

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::common::{Finished, INVALID, USAGE, finish, labrys, root, run};

/// A simulated run of a few seconds, with faults of all families.
const SIM: &str =
    "sim --swarm false --time-limit 5s --nemesis-interval 500ms --rate 100 --out runs --nemesis all";

fn sim(directory: &Path, options: &str) -> Finished {
    run(directory, &format!("{SIM} {options}"))
}

fn latest(directory: &Path, file: &str) -> String {
    fs::read_to_string(directory.join("runs/latest").join(file))
        .unwrap_or_else(|error| panic!("{file}: {error}"))
}

#[test]
fn a_seed_gives_the_same_history_at_any_log_level() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let history = |log: &str| {
        finish(labrys(directory, &format!("{SIM} --seed 7")).env("RUST_LOG", log)).expect_code(0);
        latest(directory, "history.jsonl")
    };
    let first = history("off");
    assert!(first.lines().count() > 200, "the history is too short for a meaningful comparison");
    assert!(first == history("trace"), "the histories differ");
    // `labrys test` repeats the run from its recorded file.
    run(directory, "test runs/latest/test.toml").expect_code(0);
    assert!(first == latest(directory, "history.jsonl"), "the repetition differs");
    assert!(
        !latest(directory, "report/index.html").is_empty() && !latest(directory, "schedule.jsonl").is_empty()
    );
}

#[test]
fn randomized_options_are_printed_and_recorded() {
    let directory = tempfile::tempdir().unwrap();
    let run = |arguments: &str| {
        let finished = run(directory.path(), arguments).expect_code(0);
        (finished.stderr, latest(directory.path(), "history.jsonl"))
    };
    let (printed, first) = run("sim --seed 7 --time-limit 5s --out runs");
    assert_eq!(printed.matches("randomized from seed 7: --nodes ").count(), 1, "{printed}");
    let (printed, again) = run("sim runs/latest/test.toml");
    assert!(first == again, "the repetition differs");
    assert!(!printed.contains("randomized from seed"), "{printed}");
}

#[test]
fn random_faults_expose_an_early_lease_expiry_to_clients() {
    let directory = tempfile::tempdir().unwrap();
    let leases = "sim --workload lease --checks black-box --seed 1 --test-count 5 --out runs";
    run(directory.path(), leases).expect_code(0);
    let defective = run(directory.path(), &format!("{leases} --defect lease-revoked-by-old-leader"));
    let printed = defective.expect_code(INVALID).stdout;
    assert!(printed.contains("lease-ttl is violated"), "{printed}");
}

#[test]
fn the_campaign_file_of_a_series_repeats_any_seed() {
    let directory = tempfile::tempdir().unwrap();
    let run = |arguments: &str| {
        run(directory.path(), arguments).expect_code(INVALID);
        latest(directory.path(), "test.toml")
    };
    // Every run exposes this defect.
    let defective = "--time-limit 2s --defect follower-acks-before-fsync --out runs";
    let first = run(&format!("sim --test-count 3 --keep-going {defective}"));
    let third = run("sim runs/latest/campaign.toml --seed 3");
    assert!(first.contains("seed = 1\n") && third.contains("seed = 3\n"), "{first}\n{third}");
    assert_eq!(third, run(&format!("sim --seed 3 {defective}")));
}

#[test]
fn a_campaign_file_gives_the_same_run_to_every_command() {
    let directory = tempfile::tempdir().unwrap();
    let file = root().join("tests/store-simulator/tests/schedules/unclean-election.toml");
    let history = |command: &str, file: &Path| {
        run(directory.path(), &format!("{command} {} --out runs", file.display())).expect_code(INVALID);
        latest(directory.path(), "history.jsonl")
    };
    let first = history("sim", &file);
    assert!(latest(directory.path(), "verdict.json").contains("leader-completeness"));
    assert!(first == history("test", &file), "`labrys test` gives a different run");
    assert!(
        first == history("sim", Path::new("runs/latest/test.toml")),
        "the recorded configuration gives a different run"
    );
}

#[test]
fn results_do_not_depend_on_the_number_of_jobs() {
    let directory = tempfile::tempdir().unwrap();
    let report = |jobs: u64| {
        let options = format!("--test-count 12 --json --keep-going --defect quorum-off-by-one --jobs {jobs}");
        let mut report = sim(directory.path(), &options).expect_code(INVALID).json();
        for differs in ["wall_s", "run_directory"] {
            report.as_object_mut().unwrap().remove(differs);
        }
        report
    };
    let alone = report(1);
    assert_eq!(alone["runs"], 12);
    assert!(alone["failures"].as_array().is_some_and(|failures| !failures.is_empty()), "{alone}");
    assert_ne!(alone["histories_crc32c"], 0);
    assert_eq!(alone, report(4), "the results and the checksum of all histories must be equal");
}

#[test]
fn a_series_has_the_same_options_in_test_and_sim() {
    let directory = tempfile::tempdir().unwrap();
    let options = "--swarm false --nodes 1 --nemesis none --time-limit 1s --rate 100 --json";
    let series = |arguments: &str| run(directory.path(), &format!("{arguments} {options}"));
    for command in ["sim", "test --testbed sim"] {
        let shard = series(&format!("{command} --test-count 5 --shard 2/2 --jobs 2")).expect_code(0);
        assert_eq!(shard.expect_words(&["seeds 2 to 4: 2 valid"]).json()["runs"], 2);
        series(&format!("{command} --budget 0s")).expect_code(crate::common::UNKNOWN);
    }
    sim(directory.path(), "--budget 1h --defect follower-acks-before-fsync").expect_code(INVALID);
}

#[test]
fn the_first_seed_that_fails_ends_the_search_and_leaves_a_run_directory() {
    let directory = tempfile::tempdir().unwrap();
    let finished = sim(directory.path(), "--test-count 50 --json --defect follower-acks-before-fsync");
    let finished = finished
        .expect_code(INVALID)
        .expect_words(&["\nrepeat  labrys test runs/", "\nnext    labrys shrink runs/"]);
    let report = finished.json();
    assert_eq!(report["failures"].as_array().map(Vec::len), Some(1), "{report}");
    let run = Path::new(report["run_directory"].as_str().unwrap());
    assert!(run.join("history.jsonl").is_file() && run.join("verdict.json").is_file());
    let reason = report["failures"][0]["reason"].as_str().unwrap();
    assert!(reason.contains("durable-before-promised"), "{reason}");
}

#[test]
fn a_failed_run_has_a_picture_of_its_last_messages_and_a_valid_one_has_none() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let options =
        "--seed 1 --swarm false --time-limit 3s --nemesis all --nemesis-interval 2s --rate 100 --out runs";
    run(directory, &format!("sim {options} --defect quorum-off-by-one")).expect_code(INVALID);
    let drawn = latest(directory, "messages.svg");
    for part in ["seed 1 with quorum-off-by-one: until ", "leads term", "ll-arrow\""] {
        assert!(drawn.contains(part), "{drawn}");
    }
    assert!(latest(directory, "report/index.html").contains("href=\"../messages.svg\""));
    run(directory, &format!("sim {options}")).expect_code(0);
    assert!(!directory.join("runs/latest/messages.svg").exists());
    assert!(!latest(directory, "report/index.html").contains("messages.svg"));
}

#[test]
fn simulator_commands_hide_and_reject_options_for_real_nodes() {
    let directory = tempfile::tempdir().unwrap();
    let help = run(directory.path(), "sim --help").expect_code(0).stdout;
    assert!(help.contains("--nemesis") && !help.contains("--hosts") && !help.contains("--testbed"), "{help}");
    run(directory.path(), "sim --seed 1 --testbed netns")
        .expect_one_clear_error(USAGE, &["--testbed: this command runs in the simulator"]);
    for kind in ["application-snapshot", "resource", "earthquake"] {
        sim(directory.path(), &format!("--nemesis {kind}")).expect_code(USAGE).expect_words(&[kind]);
    }
}

/// Returns the faults that the latest run recorded.
fn injected(directory: &Path) -> Vec<Value> {
    let text = latest(directory, "schedule.jsonl");
    text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["resolved"].clone()).collect()
}

#[test]
fn faults_on_real_nodes_can_be_replayed_in_the_simulator_and_the_other_way_round() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let text = r#"faults = [
        { at-ms = 300, duration-ms = 400, kind = "pause", target = { named = ["n2"] } },
        { at-ms = 1000, duration-ms = 500, kind = "kill", target = "one" },
    ]"#;
    fs::write(directory.join("faults.toml"), text).unwrap();
    // Replays the faults in `file`, and copies the run's record of injected faults to the file `kept`.
    let replay = |command: &str, file: &str, kept: &str| {
        let options = "--swarm false --nodes 3 --time-limit 3s --rate 100 --out runs";
        run(directory, &format!("{command} --faults {file} {options}")).expect_code(0);
        fs::copy(directory.join("runs/latest/schedule.jsonl"), directory.join(kept)).unwrap();
        injected(directory)
    };
    let simulated = replay("sim --seed 5", "faults.toml", "simulated.jsonl");
    assert_eq!(simulated.len(), 2, "{simulated:?}");
    let real = replay("test", "simulated.jsonl", "real.jsonl");
    assert_eq!(real, simulated, "a replay must resolve symbolic targets to the same nodes");
    assert_eq!(replay("sim", "real.jsonl", "again.jsonl"), simulated);
    // The run directory records the replayed faults, so the run can be repeated without the file.
    run(directory, "test runs/latest/test.toml").expect_code(0);
    assert_eq!(injected(directory), simulated);
}

#[test]
fn faults_that_cannot_be_replayed_are_refused_with_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let fault = |rest: &str| format!("faults = [{{ at-ms = 1, duration-ms = 1, {rest} }}]");
    let late = r#"faults = [{ at-ms = 99999999999, duration-ms = 1, kind = "kill", target = "all" }]"#;
    for (text, words) in [
        (fault(r#"kind = "kill", target = { named = ["n9"] }"#), "unknown node `n9`"),
        (fault(r#"kind = "network", target = "all", fault = { loss-permille = 1001 }"#), "loss-permille"),
        (fault(r#"kind = "flood""#), "flood"),
        ("seed = 3".to_owned(), "faults.toml"),
        ("faults = []".to_owned(), "--nemesis none"),
        (late.to_owned(), "long after --time-limit"),
    ] {
        fs::write(directory.path().join("faults.toml"), text).unwrap();
        run(directory.path(), "test --nodes 3 --faults faults.toml")
            .expect_code(USAGE)
            .expect_words(&[words]);
    }
}
