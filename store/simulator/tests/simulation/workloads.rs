//! End-to-end tests of leases, sessions, watches and transactions: a few short runs of the correct
//! store and of each defect.

use labrys_checker::verdict::{CheckVerdict, Validity, Verdict};
use labrys_store_simulator::simulate;
use labrys_store_simulator::violation;

use crate::config;

/// Options of the runs with transactions.
const TRANSACTIONS: &str = "key-count = 3\nrate = 300.0\ntime-limit = \"5s\"\nnemesis = [\"none\"]";

fn run(workload: &str, options: &str, seed: u64) -> Verdict {
    let config = config(&format!("workload = \"{workload}\"\nnodes = 3\n{options}"), seed);
    simulate(&config).expect("the simulation runs").verdict
}

fn check_named<'a>(checker: &str, verdict: &'a Verdict) -> &'a CheckVerdict {
    let found = verdict.checks.iter().find(|check| check.checker == checker);
    found.unwrap_or_else(|| panic!("the verdict has no check by {checker}"))
}

/// Returns whether `condition` holds for at least one of ten seeds.
fn holds_for_any_seed(condition: impl FnMut(u64) -> bool) -> bool {
    (1..=10).any(condition)
}

#[test]
fn leases_expire_consistently_unless_nodes_use_their_own_clocks() {
    for seed in 1..=3 {
        let options = "time-limit = \"10s\"\nnemesis = [\"none\"]";
        let verdict = run("lease", options, seed);
        assert_eq!(
            (verdict.validity, violation::all(&verdict)),
            (Validity::Valid, Vec::new()),
            "seed {seed}"
        );
        let defective = run("lease", &format!("{options}\ndefect = [\"ttl-wall-clock\"]"), seed);
        let violation = violation::first(&defective, Some("state-machine-safety"));
        assert!(violation.is_some(), "seed {seed}: {:?}", defective.checks);
    }
}

#[test]
fn sessions_expire_consistently_unless_nodes_use_their_own_clocks() {
    // Clients that time out abandon their sessions. In half of the runs, the session TTL is short
    // enough for those sessions to expire before the run ends.
    let options = "time-limit = \"60s\"\nnemesis = [\"pause\"]\nnemesis-interval = \"1s\"\n\
        operation-timeout = \"300ms\"\nrate = 50.0";
    for seed in 1..=3 {
        let verdict = run("register", options, seed);
        assert_eq!(
            (verdict.validity, violation::all(&verdict)),
            (Validity::Valid, Vec::new()),
            "seed {seed}"
        );
    }
    let defective = format!("{options}\ndefect = [\"dedup-expiry-clock\"]");
    let fails =
        |seed| violation::first(&run("register", &defective, seed), Some("state-machine-safety"));
    assert!(holds_for_any_seed(|seed| fails(seed).is_some()));
}

#[test]
fn watches_survive_faults_unless_they_resume_with_a_gap() {
    let run = |seed, more: &str| {
        run("watch", &format!("rate = 300.0\ntime-limit = \"10s\"\n{more}"), seed)
    };
    for (seed, nemesis) in [(1, "none"), (2, "kill"), (3, "pause"), (4, "partition")] {
        let verdict = run(seed, &format!("nemesis = [\"{nemesis}\"]"));
        assert_eq!(
            check_named("linearizable", &verdict).validity,
            Validity::Valid,
            "{nemesis}: {:?}",
            verdict.checks
        );
    }
    let verdict = run(1, "nemesis = [\"none\"]\ndefect = [\"watch-gap-on-reconnect\"]");
    assert_eq!(check_named("linearizable", &verdict).validity, Validity::Invalid);
}

#[test]
fn transactions_of_a_correct_store_satisfy_their_requested_level() {
    for (workload, seed) in
        [("list-append", 1), ("list-append", 2), ("rw-register", 1), ("rw-register", 2)]
    {
        for level in ["strict-serializable", "strong-snapshot-isolation"] {
            let verdict =
                run(workload, &format!("{TRANSACTIONS}\nconsistency = \"{level}\""), seed);
            let reason = &check_named("isolation", &verdict).reason;
            assert_eq!(
                verdict.validity,
                Validity::Valid,
                "{workload}, seed {seed}, {level}: {reason}"
            );
        }
    }
}

#[test]
fn with_snapshot_isolation_write_skew_is_possible_and_allowed() {
    let options = format!("{TRANSACTIONS}\nconsistency = \"strong-snapshot-isolation\"");
    assert!(holds_for_any_seed(|seed| {
        let verdict = run("list-append", &options, seed);
        check_named("isolation", &verdict)
            .levels
            .as_ref()
            .is_some_and(|levels| !levels.violated.is_empty())
    }));
}

#[test]
fn each_transaction_defect_is_visible_to_clients() {
    for (workload, checker, defect) in [
        ("list-append", "isolation", "txn-not-atomic"),
        ("list-append", "isolation", "txn-commit-skips-write-check"),
        ("list-append", "isolation", "txn-commit-skips-read-check"),
        ("list-append", "isolation", "txn-reads-latest"),
        ("bank", "bank", "txn-not-atomic"),
        ("write-skew", "write-skew", "txn-commit-skips-read-check"),
    ] {
        let options = format!("{TRANSACTIONS}\ndefect = [\"{defect}\"]");
        let is_found = |seed| {
            check_named(checker, &run(workload, &options, seed)).validity == Validity::Invalid
        };
        assert!(holds_for_any_seed(is_found), "{defect}, {workload}");
    }
    for (workload, checker) in
        [("bank", "bank"), ("write-skew", "write-skew"), ("ids", "unique-ids")]
    {
        let is_valid = |seed| {
            check_named(checker, &run(workload, TRANSACTIONS, seed)).validity == Validity::Valid
        };
        assert!((1..=3).all(is_valid), "{workload}");
    }
}

#[test]
fn session_guarantees_hold_unless_followers_serve_local_reads() {
    let options = "nemesis = [\"partition\"]\nnemesis-interval = \"1s\"\ntime-limit = \"10s\"\n\
        rate = 100.0\nkey-count = 2\n\
        option = [\"clients=own-node\"]";
    let checked = |seed, defect: &str| {
        let verdict = run("sessions", &format!("{options}\n{defect}"), seed);
        check_named("session-guarantees", &verdict).validity
    };
    assert!((1..=3).all(|seed| checked(seed, "") == Validity::Valid));
    assert!(holds_for_any_seed(
        |seed| checked(seed, "defect = [\"follower-read\"]") == Validity::Invalid
    ));
}
