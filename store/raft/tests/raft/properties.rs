//! Every property of `oracle` must hold in random schedules, and each defect must break one in some
//! schedule. Defects that affect only liveness, or that random schedules rarely hit, are covered in
//! `tests/scenarios`.

use std::collections::BTreeSet;

use labrys_raft::{Defect, Defects};

use crate::disk::Loss;
use crate::oracle::Counts;
use crate::oracle::Property::{self, *};
use crate::simulation::{self, CHECKED, Simulation, SimulationOptions};

/// Returns the number of schedules to run: `LABRYS_RAFT_SCHEDULES`, or 1,000.
#[allow(clippy::disallowed_methods, reason = "the environment sets the number of schedules")]
fn schedules() -> u64 {
    std::env::var("LABRYS_RAFT_SCHEDULES").ok().and_then(|text| text.parse().ok()).unwrap_or(1_000)
}

/// Number of threads.
const PARTS: u64 = 4;

/// Minimum average count of each event per sixteen schedules. Without these minimums, schedules in
/// which nothing happens would pass vacuously.
const MIN_PER_SIXTEEN_SCHEDULES: [(&str, usize); 15] = [
    ("proposals acknowledged", 160),
    ("terms", 32),
    ("crashes", 16),
    ("messages lost", 16),
    ("snapshots taken", 16),
    ("snapshots restored", 2),
    ("changes of the membership", 4),
    ("joint configurations", 1),
    ("transfers of leadership", 1),
    ("reads under a lease", 2),
    ("log", 4),
    ("read-index", 4),
    ("follower", 4),
    ("lease", 4),
    ("local", 4),
];

/// Runs every `PARTS`-th seed, starting at `part`, and returns the event counts.
fn run_part(part: u64) -> Counts {
    let mut total = Counts::new();
    for seed in (part..schedules()).step_by(PARTS as usize) {
        let options = SimulationOptions { compacts: seed / PARTS % 4 == 3, ..CHECKED };
        let counts = simulation::run(seed, options)
            .unwrap_or_else(|_| panic!("{}", simulation::explain(seed, options)));
        counts.into_iter().for_each(|(what, count)| *total.entry(what).or_default() += count);
    }
    total
}

#[test]
fn each_random_schedule_keeps_every_property_and_heals() {
    let mut total = Counts::new();
    std::thread::scope(|scope| {
        let parts: Vec<_> = (0..PARTS).map(|part| scope.spawn(move || run_part(part))).collect();
        for part in parts {
            let counts = part.join().expect("every schedule keeps every property");
            counts.into_iter().for_each(|(what, count)| *total.entry(what).or_default() += count);
        }
    });
    println!("{total:?}");
    for (what, minimum) in MIN_PER_SIXTEEN_SCHEDULES {
        let count = total.get(what).copied().unwrap_or_default();
        assert!(16 * count as u64 > minimum as u64 * schedules(), "too few {what}: {total:?}");
    }
}

/// Options with which the oracle does not check messages against the sender's disk. A promise that
/// is not durable is then detected only if it leads to a violation of another property.
const NO_DISK_CHECK: SimulationOptions = SimulationOptions { ignores_disk: true, ..CHECKED };

/// The properties that can reveal lost entries.
const LOST: &[Property] =
    &[LeaderCompleteness, StateMachineSafety, NothingAcknowledgedIsLost, LogMatching];

/// Each defect, the options that expose it, and a list of properties, at least one of which it must
/// violate.
const BREAKS: &[(Defect, SimulationOptions, &[Property])] = &[
    (Defect::VoteNotPersisted, NO_DISK_CHECK, &[ElectionSafety, LogMatching]),
    (Defect::ElectionNoLogCheck, CHECKED, &[LeaderCompleteness]),
    (Defect::ElectionCompareLengthOnly, NO_DISK_CHECK, &[LeaderCompleteness]),
    (Defect::StaleVoteCounted, NO_DISK_CHECK, &[ElectionSafety, LogMatching]),
    (Defect::QuorumOffByOne, NO_DISK_CHECK, &[ElectionSafety, LeaderCompleteness]),
    (Defect::UncleanElection, NO_DISK_CHECK, &[StateMachineSafety, LeaderCompleteness]),
    (Defect::HeartbeatTermRace, NO_DISK_CHECK, &[ElectionSafety, LogMatching]),
    (Defect::CommitIndexNotMin, CHECKED, &[StateMachineSafety]),
    (
        Defect::TruncateCommitted,
        NO_DISK_CHECK,
        &[LeaderCompleteness, StateMachineSafety, NothingAcknowledgedIsLost],
    ),
    (Defect::StaleAppendReplyCounted, NO_DISK_CHECK, &[LeaderCompleteness, StateMachineSafety]),
    (Defect::HeartbeatSkipsPrevCheck, NO_DISK_CHECK, &[StateMachineSafety]),
    (Defect::LocalLeaderRead, CHECKED, &[ReadsAreCurrent]),
    (Defect::FollowerRead, CHECKED, &[ReadsAreCurrent]),
    (Defect::ReadIndexNoCurrentTermCommit, NO_DISK_CHECK, &[ReadsAreCurrent]),
    (Defect::ReadIndexReuseOnRetry, NO_DISK_CHECK, &[ReadsAreCurrent]),
    (Defect::ReadIndexNotWaitingApply, NO_DISK_CHECK, &[ReadsAreCurrent]),
    (
        Defect::MembershipAppliedAtCommit,
        NO_DISK_CHECK,
        &[LeaderCompleteness, StateMachineSafety, ElectionSafety, Liveness],
    ),
    (Defect::FollowerAcksBeforeFsync, CHECKED, &[DurableBeforePromised]),
    (Defect::FollowerAcksBeforeFsync, NO_DISK_CHECK, LOST),
    (Defect::LeaderAcksBeforeFsync, CHECKED, &[CommittedByQuorum]),
    (Defect::LeaderAcksBeforeFsync, NO_DISK_CHECK, LOST),
    (Defect::CompactionDropsLiveEntries, CHECKED, &[SnapshotsAreKept]),
    (Defect::CompactionDropsLiveEntries, NO_DISK_CHECK, &[StartsFromItsDisk, Liveness]),
    (
        Defect::SnapshotInstallKeepsLog,
        SimulationOptions { compacts: true, ..CHECKED },
        &[StateMachineSafety, LogMatching, Liveness],
    ),
    (Defect::SnapshotInstallBoundaryBeforeData, CHECKED, &[DurableBeforePromised]),
    (
        Defect::SnapshotInstallBoundaryBeforeData,
        SimulationOptions { compacts: true, ..NO_DISK_CHECK },
        &[LeaderCompleteness, StateMachineSafety, NothingAcknowledgedIsLost, StartsFromItsDisk],
    ),
    (Defect::SnapshotIndexOffByOne, CHECKED, &[AppliedOnceInOrder]),
];

/// Maximum number of schedules within which each defect must be detected.
const DEFECT_BUDGET: u64 = 20_000;

/// Asserts that `defect` is detected by the cluster's behaviour, not by a node's own assertions.
fn assert_detected(defect: Defect, options: SimulationOptions, expected: &[Property]) {
    let options = SimulationOptions { defects: Defects::NONE.with(defect), ..options };
    let violations = (0..DEFECT_BUDGET).filter_map(|seed| simulation::run(seed, options).err());
    let found =
        violations.map(|violation| violation.property).find(|found| expected.contains(found));
    assert!(found.is_some(), "{defect}: none of {expected:?} within {DEFECT_BUDGET} schedules");
}

#[test]
#[ignore = "slow: searches for each defect"]
fn every_defect_breaks_a_property_in_some_schedule() {
    std::thread::scope(|scope| {
        for (defect, options, expected) in BREAKS {
            scope.spawn(move || assert_detected(*defect, *options, expected));
        }
    });
}

/// Returns the opening words of each durability violation found when node 1's disk acknowledges
/// writes but drops `loss`. Other violations are ignored. They can occur because a leader counts
/// its own disk towards a quorum without sending a message that the oracle could check, so its lost
/// entries may show up as a violation of leader completeness instead.
fn violations_with_lying_disk(loss: Loss) -> BTreeSet<String> {
    let options = SimulationOptions { first_disk_loses: Some(loss), ..CHECKED };
    let violations = (0..100).filter_map(|seed| simulation::run(seed, options).err());
    let promises = violations.filter(|violation| violation.property == DurableBeforePromised);
    let first_words = promises.map(|violation| {
        let words = violation.detail.split_whitespace().skip(2).take(3);
        let words = words.filter(|word| word.trim_end_matches(',').parse::<u64>().is_err());
        words.collect::<Vec<&str>>().join(" ")
    });
    first_words.collect()
}

/// The node behaves correctly as far as it knows; the oracle checks what is really on disk.
#[test]
fn oracle_detects_a_term_vote_or_entry_that_is_not_on_disk() {
    let expected =
        |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<BTreeSet<_>>();
    assert_eq!(violations_with_lying_disk(Loss::HardState), expected(&["sends in term"]));
    assert_eq!(
        violations_with_lying_disk(Loss::Vote),
        expected(&["campaigns in term", "votes for"])
    );
    assert_eq!(violations_with_lying_disk(Loss::Entries), expected(&["acknowledges entry"]));
}

#[test]
fn a_schedule_is_a_function_of_its_seed_down_to_every_effect() {
    let options = SimulationOptions { traces: true, ..CHECKED };
    let mut lines = 0;
    for seed in 0..50 {
        let trace = || {
            let mut simulation = Simulation::new(seed, options);
            let outcome = simulation.run().map_err(|violation| violation.to_string());
            (outcome, simulation.cluster.trace)
        };
        let first = trace();
        let second = trace();
        lines += first.1.as_ref().map_or(0, Vec::len);
        assert_eq!(first, second, "seed {seed}");
    }
    assert!(lines > 10_000, "the schedules do too little to mean anything: {lines} lines");
}
