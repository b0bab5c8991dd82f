//! Whole runs of the reference store, valid and invalid.

use std::fs;

use crate::common::{
    INVALID, check_of, expect_effects, leaked_since, lock_machine, run, traces, verdict,
};

/// A test with default options: partitions, pauses and kills on five nodes.
const DEFAULT_TEST: &str = "test --swarm false --json";

#[test]
fn a_correct_store_is_valid_under_faults_and_the_run_directory_is_complete() {
    let _machine = lock_machine();
    let directory = tempfile::tempdir().unwrap();
    let before = traces();
    let arguments = format!("{DEFAULT_TEST} --time-limit 15s --nemesis-interval 2s --seed 11");
    let finished = run(directory.path(), &arguments).expect_code(0).expect_words(&["seed 11"]);
    let run = finished.run_directory();
    for name in [
        "test.toml",
        "history.jsonl",
        "internal/schedule.jsonl",
        "internal/nemesis-journal.jsonl",
        "internal/labrys.log",
        "report/index.html",
        "report/timeline.svg",
        "report/latency.svg",
        "report/rate.svg",
    ] {
        let size =
            fs::metadata(run.join(name)).unwrap_or_else(|error| panic!("{name}: {error}")).len();
        assert!(size > 0, "{name} is empty");
    }
    let verdict = verdict(&run);
    assert_eq!(verdict["validity"], "valid");
    for name in ["linearizable", "coverage", "one-leader-per-term", "replicas-agree", "no-crashes"]
    {
        assert_eq!(check_of(&verdict, name)["validity"], "valid", "{name}");
    }
    let ends = check_of(&verdict, "no-crashes")["statistics"]["events"].as_u64().unwrap();
    assert!(ends > 5, "five nodes exit at the end, and some are killed earlier: {ends}");
    expect_effects(&run, &["partition", "pause", "kill"]);
    assert_eq!(leaked_since(&before), Vec::<String>::new());
}

#[test]
fn the_liveness_check_catches_a_defect_for_each_role() {
    let _machine = lock_machine();
    let directory = tempfile::tempdir().unwrap();
    let before = traces();
    for (options, defect, violation) in [
        ("--inbound-cut leader", "no-check-quorum", "did not replace it"),
        (
            "--inbound-cut follower --option check-quorum=false",
            "no-prevote-livelock",
            "no stable leader",
        ),
        (
            "--inbound-cut removed --option pre-vote=false",
            "removed-node-disrupts",
            "no stable leader",
        ),
    ] {
        let test = format!(
            "{DEFAULT_TEST} --nodes 3 --time-limit 1s --nemesis none --failover-time 300ms \
             {options}"
        );
        run(directory.path(), &test).expect_code(0).expect_words(&["could send but not receive"]);
        let defective =
            run(directory.path(), &format!("{test} --recovery-timeout 10s --defect {defect}"));
        let verdict = verdict(&defective.expect_code(INVALID).run_directory());
        let reason = check_of(&verdict, "recovery")["reason"].to_string();
        assert!(reason.contains(violation), "{defect}: {reason}");
    }
    assert_eq!(leaked_since(&before), Vec::<String>::new());
}
