//! Tests of fix verification, with a fake runner that only writes verdicts.

use std::sync::atomic::{AtomicU64, Ordering};

use labrys_checker::verdict::{CheckVerdict, Verdict};
use labrys_config::TestbedKind;
use labrys_run::runner::Original;
use tempfile::TempDir;

use super::*;

#[derive(Clone, Copy, PartialEq)]
enum Outcome {
    Passes,
    Fails,
    /// No fault overlaps an operation.
    Misses,
    Crashes,
}

fn fake_run(request: &RunRequest, outcome: Outcome) -> RunResult {
    let config = request.options.clone().resolve(labrys_seed::Seed(1)).unwrap();
    let validity = match outcome {
        Outcome::Passes => Validity::Valid,
        Outcome::Fails => Validity::Invalid,
        Outcome::Misses => Validity::Unknown(UnknownKind::NothingTested),
        Outcome::Crashes => {
            return RunResult::failed(config.seed.0, &anyhow::anyhow!("n1 did not start"));
        }
    };
    let run =
        RunDirectory::create(&config.out, &config.name, std::time::SystemTime::now(), config.seed)
            .unwrap();
    run.write_config(&config).unwrap();
    fs::write(run.history(), "").unwrap();
    let verdict =
        Verdict::of(vec![CheckVerdict::new("linearizable", validity, String::new(), Vec::new())]);
    run.write_verdict(&verdict).unwrap();
    RunResult {
        run_directory: Some(run.path().to_owned()),
        has_missed_operations: outcome == Outcome::Misses,
        ..RunResult::of_verdict(&config, &verdict)
    }
}

/// Verifies the fix of a violation that occurred in all `runs_before` baseline runs. The baseline
/// has the defect `follower-read`. `outcome` receives each request and its index; index 0 is the
/// replay.
fn verify(
    runs_before: u64,
    outcome: impl Fn(&RunRequest, u64) -> Outcome + Sync,
) -> (RunResult, TempDir) {
    let out = tempfile::tempdir().unwrap();
    let config = TestConfig {
        out: out.path().to_owned(),
        testbed: TestbedKind::Sim,
        ..TestConfig::defaults()
    };
    let options =
        TestOptions { defect: Some(vec!["follower-read".to_owned()]), ..config.to_options() };
    let original = Original { options, directory: None, is_same_test: true, is_elsewhere: false };
    let request = RunRequest::default().related(&config, Purpose::Replay(Box::new(original)));
    let count = AtomicU64::new(0);
    let perform = |request: &RunRequest, _: Caller<'_>| {
        fake_run(request, outcome(request, count.fetch_add(1, Ordering::Relaxed)))
    };
    let violation = RecordedViolation {
        checker: "linearizable".to_owned(),
        name: None,
        failed: runs_before,
        runs: runs_before,
    };
    let caller = Caller::new(&|_| ());
    let check = FixCheck { request: &request, config: &config, perform: &perform, caller };
    let replay = perform(&request, caller).directory().unwrap();
    let pending = Pending::of(FollowUp::Fix, &replay).unwrap();
    let directory = pending.directory.clone();
    let unfinished = directory.read_verdict().unwrap().validity;
    assert_eq!(unfinished, Validity::Unknown(UnknownKind::Interrupted));
    let result = check.decide(violation, pending).unwrap();
    assert_eq!(Some(directory.read_verdict().unwrap().validity), result.validity);
    assert_eq!(directory.first_run().read_verdict().unwrap().validity, Validity::Valid);
    (result, out)
}

fn expect(result: &RunResult, validity: Validity, words: &str) {
    assert!(result.is(validity) && result.reason.contains(words), "{result}");
    assert_eq!(result.directory().unwrap().read_verdict().unwrap().validity, validity);
}

#[test]
fn an_unknown_rate_is_measured_with_the_old_system() {
    let is_old = |request: &RunRequest| request.options.defect != Some(Vec::new());
    let (result, _out) =
        verify(0, |request, _| if is_old(request) { Outcome::Fails } else { Outcome::Passes });
    expect(&result, Validity::Valid, "failed in 8 of 8 runs before; in 0 of 30 now");
    let (result, _out) = verify(0, |_, _| Outcome::Passes);
    expect(&result, Validity::Unknown(UnknownKind::NothingTested), "there is no baseline");
}

#[test]
fn runs_whose_faults_meet_no_operation_are_replaced() {
    let passed = AtomicU64::new(0);
    let (result, _out) = verify(8, |_, number| {
        // The replay is the first to pass.
        if number % 2 == 1 {
            return Outcome::Misses;
        }
        passed.fetch_add(1, Ordering::Relaxed);
        Outcome::Passes
    });
    expect(&result, Validity::Valid, "in 0 of 30 now");
    assert_eq!(passed.into_inner(), 31);
}

#[test]
fn a_variation_without_a_verdict_leaves_the_fix_undecided() {
    let (result, _out) =
        verify(8, |_, number| if number == 7 { Outcome::Crashes } else { Outcome::Passes });
    expect(&result, Validity::Unknown(UnknownKind::Disturbed), "n1 did not start");
}

#[test]
fn a_violation_that_does_not_recur_is_reported_with_its_directory() {
    let (result, out) =
        verify(8, |_, number| if number == 7 { Outcome::Fails } else { Outcome::Passes });
    expect(&result, Validity::Invalid, "linearizable");
    assert_eq!(out.path().join("latest").canonicalize().ok(), result.run_directory);
    assert!(out.path().join("latest/report/index.html").is_file());
}
