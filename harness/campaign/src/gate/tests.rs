//! Tests of waivers, exit codes and merging.

use std::time::UNIX_EPOCH;

use anyhow::anyhow;
use labrys_checker::verdict::{Anomaly, Validity};
use labrys_checker::violation::ViolationId;
use labrys_recorded::result::{Scope, UndecidedCheck};

use super::results::Reproduction;
use super::summary::{Counts, INCOMPLETE};
use super::waivers::Waiver;
use super::*;

/// Returns a run with this verdict and one violation for each of `checkers`.
fn run_with(seed: u64, validity: Validity, checkers: &[&str]) -> RunResult {
    let violation = |checker: &&str| Violation {
        id: ViolationId::of_checker(checker),
        message: format!("key {seed} is wrong after {seed} ms"),
    };
    let violates = checkers.iter().map(violation).collect();
    RunResult { seed, validity: Some(validity), violates, ..RunResult::default() }
}

fn invalid(seed: u64, checkers: &[&str]) -> RunResult {
    run_with(seed, Validity::Invalid, checkers)
}

fn valid(seed: u64) -> RunResult {
    run_with(seed, Validity::Valid, &[])
}

fn failed(seed: u64) -> RunResult {
    RunResult::failed(seed, &anyhow!("no namespaces"))
}

fn day(number: u64) -> Day {
    Day::of(UNIX_EPOCH + Duration::from_secs(number * 24 * 60 * 60))
}

/// A shard of a gate with the campaign `a`, on day 10. Its waivers expire on the given days.
fn shard(number: u64, count: u64, runs: Vec<RunResult>, waivers: &[(&str, u64)]) -> Results {
    let waiver = |(signature, expires): &(&str, u64)| {
        let waiver = Waiver { since: day(1), ticket: "12".to_owned(), expires: day(*expires) };
        ((*signature).to_owned(), waiver)
    };
    Results {
        schema: Results::SCHEMA,
        seed: 1,
        day: day(10),
        shard_count: count,
        shards: BTreeSet::from([number]),
        interrupted: false,
        campaigns: BTreeMap::from([("a".to_owned(), runs)]),
        waivers: waivers.iter().map(waiver).collect(),
        reproductions: BTreeMap::new(),
    }
}

fn whole(runs: Vec<RunResult>, waivers: &[(&str, u64)]) -> Results {
    shard(1, 1, runs, waivers)
}

fn exit_code(results: &Results) -> u8 {
    Summary::of(results, Vec::new()).exit_code
}

#[test]
fn the_summary_lists_what_no_run_has_covered() {
    let lacking = |seed, gaps: [&str; 2]| RunResult {
        scope: Scope { not_covered: gaps.map(str::to_owned).into(), ..Scope::default() },
        ..valid(seed)
    };
    let results = whole(
        vec![lacking(1, ["retry", "election"]), failed(2), lacking(3, ["election", "timeout"])],
        &[],
    );
    let text = Summary::of(&results, Vec::new()).text();
    let lines: Vec<&str> = text.lines().filter(|line| line.contains("not covered")).collect();
    assert_eq!(lines, ["  not covered by a: election"]);
}

#[test]
fn signatures_ignore_keys_and_times() {
    let results = whole(vec![invalid(1, &["linearizable"]), invalid(2, &["linearizable"])], &[]);
    let summary = Summary::of(&results, Vec::new());
    let kinds: Vec<_> =
        summary.violations.iter().map(|(name, kind)| (name.as_str(), kind.runs)).collect();
    assert_eq!(kinds, [("a/linearizable", 2)]);
    assert_eq!(summary.violations["a/linearizable"].first_seed, 1);
}

#[test]
fn a_run_is_known_only_if_all_its_violations_are() {
    let known = [("a/linearizable", 10)];
    let results = whole(vec![valid(1), invalid(2, &["linearizable"])], &known);
    let summary = Summary::of(&results, Vec::new());
    let expected = Counts { runs: 2, valid: 1, known_violations: 1, ..Counts::default() };
    assert_eq!((summary.exit_code, summary.campaigns["a"]), (0, expected));
    let results = whole(vec![invalid(2, &["linearizable", "replicas-agree"])], &known);
    let summary = Summary::of(&results, Vec::new());
    assert_eq!((summary.exit_code, summary.campaigns["a"].new_violations), (1, 1));
    assert!(summary.text().contains("new: a/replicas-agree"), "{}", summary.text());
}

#[test]
fn only_a_checker_of_consistency_is_waived_as_a_whole_and_an_exit_code_never() {
    // The exit codes with a waiver for the violation, and with one for its checker.
    let table = [
        ("linearizable", Anomaly::StaleRead, None, [0, 0]),
        ("isolation", Anomaly::G2, None, [0, 0]),
        ("recovery", Anomaly::NoRecovery, None, [0, 1]),
        ("no-crashes", Anomaly::NodeCrash, Some("signal-11"), [0, 1]),
        ("node-invariants", Anomaly::BrokenInvariant, Some("status is 404"), [0, 1]),
        ("commands-pass", Anomaly::FailedTest, Some("test_a/keyerror"), [0, 1]),
        ("commands-pass", Anomaly::StaleRead, Some("linearizable"), [0, 1]),
        ("commands-pass", Anomaly::FailedCommand, Some("make-error"), [1, 1]),
        ("commands-pass", Anomaly::FailsWithoutFaults, Some("make-error"), [1, 1]),
    ];
    for (checker, anomaly, name, codes) in table {
        let id = ViolationId {
            anomaly: Some(anomaly),
            name: name.map(str::to_owned),
            ..ViolationId::of_checker(checker)
        };
        let run = RunResult {
            violates: vec![Violation { id: id.clone(), message: String::new() }],
            ..invalid(1, &[])
        };
        for (entry, code) in [id.to_string(), checker.to_owned()].iter().zip(codes) {
            let results = whole(vec![run.clone()], &[(&format!("a/{entry}"), 10)]);
            assert_eq!(exit_code(&results), code, "{id} with {entry}");
            let text = Summary::of(&results, Vec::new()).text();
            assert!(
                text.contains(&format!(": a/{id}, runs: 1")) && !text.contains("not seen"),
                "{text}"
            );
            assert_eq!(exit_code(&whole(vec![run.clone()], &[(&format!("b/{entry}"), 10)])), 1);
        }
    }
}

#[test]
fn a_known_violation_does_not_excuse_an_unknown_check() {
    let undecided = vec![UndecidedCheck::new("recovery", UnknownKind::NotRecovered, "n1 is down")];
    let runs = || vec![RunResult { undecided: undecided.clone(), ..invalid(1, &["linearizable"]) }];
    let results = whole(runs(), &[("a/linearizable", 10)]);
    let summary = Summary::of(&results, Vec::new());
    assert_eq!((summary.exit_code, summary.campaigns["a"].unknown), (2, 1));
    assert!(summary.text().contains("a/recovery: n1 is down"), "{}", summary.text());
    let results = whole(runs(), &[("a/linearizable", 10), ("a/recovery", 10)]);
    let summary = Summary::of(&results, Vec::new());
    assert_eq!((summary.exit_code, summary.not_seen.len()), (0, 0));
    assert_eq!(exit_code(&whole(runs(), &[])), 1);
}

#[test]
fn ci_output_has_one_suite_per_campaign_and_fails_only_new_violations() {
    let results = whole(
        vec![valid(1), invalid(2, &["linearizable", "replicas-agree"])],
        &[("a/linearizable", 10)],
    );
    let suites = Summary::of(&results, Vec::new()).suites();
    assert_eq!(suites.len(), 1);
    let cases = suites[0].cases.iter().map(|case| (case.checker.as_str(), case.validity));
    let expected = [("seed 1", Some(Validity::Valid)), ("seed 2", Some(Validity::Invalid))];
    assert_eq!(cases.collect::<Vec<_>>(), expected);
}

#[test]
fn a_pipeline_does_not_show_a_known_violation_as_a_success() {
    let results = whole(vec![invalid(1, &["linearizable"])], &[("a/linearizable", 10)]);
    let suites = Summary::of(&results, Vec::new()).suites();
    let known = "known until 1970-01-11 (12): a/linearizable, runs: 1, first seed: 1";
    let junit = labrys_reports::ci::junit(&suites);
    assert!(junit.contains(&format!("<skipped message=\"{known}\">")), "{junit}");
    assert!(junit.contains("failures=\"0\" errors=\"0\""), "{junit}");
    let markdown = labrys_reports::ci::markdown(&suites);
    assert!(
        markdown.starts_with("### ✓ NO NEW VIOLATION: a\n") && markdown.contains(known),
        "{markdown}"
    );
    assert!(!markdown.contains("VALID"), "{markdown}");
}

#[test]
fn a_new_violation_names_the_report_of_its_first_run_and_a_known_one_does_not() {
    let in_directory = |seed: u64| RunResult {
        run_directory: Some(format!("worker:/runs/{seed}").into()),
        ..invalid(seed, &["linearizable"])
    };
    let report = "  report  worker:/runs/1/report/index.html\n";
    let runs = || vec![in_directory(1), in_directory(2)];
    let results = whole(runs(), &[]);
    let summary = Summary::of(&results, Vec::new());
    assert!(summary.text().contains(report), "{}", summary.text());
    let case = &summary.suites()[0].cases[0];
    assert!(case.evidence.contains(report.trim_end()), "{case:?}");
    let known = whole(runs(), &[("a/linearizable", 10)]);
    assert!(!Summary::of(&known, Vec::new()).text().contains("report"));
}

#[test]
fn an_expired_waiver_counts_as_new_from_the_next_day_on() {
    let on =
        |expires: u64| whole(vec![invalid(1, &["linearizable"])], &[("a/linearizable", expires)]);
    assert_eq!((exit_code(&on(10)), exit_code(&on(9))), (0, 1));
    let results = on(9);
    let text = Summary::of(&results, Vec::new()).text();
    assert!(text.contains("expired on 1970-01-10 (12): a/linearizable"), "{text}");
}

#[test]
fn an_unseen_waiver_is_reported_only_with_all_shards() {
    let known = [("a/linearizable", 10), ("a/replicas-agree", 10)];
    let runs = || vec![invalid(1, &["linearizable"])];
    assert_eq!(Summary::of(&whole(runs(), &known), Vec::new()).not_seen, ["a/replicas-agree"]);
    assert!(Summary::of(&shard(1, 2, runs(), &known), Vec::new()).not_seen.is_empty());
}

#[test]
fn a_failed_environment_is_never_an_invalid_result() {
    assert_eq!(exit_code(&whole(vec![valid(1), failed(2)], &[])), INCOMPLETE);
    assert_eq!(exit_code(&whole(vec![failed(1), invalid(2, &["linearizable"])], &[])), 1);
    assert_eq!(
        exit_code(&whole(vec![run_with(1, Validity::Unknown(UnknownKind::Limit), &[])], &[])),
        2
    );
    assert_eq!(exit_code(&whole(Vec::new(), &[])), 2, "without a run nothing is known");
    let results = whole(vec![failed(2)], &[]);
    let error = Summary::of(&results, Vec::new()).outcome().expect_err("no verdict").to_string();
    assert!(error.contains("a seed 2: failed: no namespaces"), "{error}");
}

#[test]
fn an_interrupted_gate_or_shard_is_never_valid() {
    let interrupted = |results| Results { interrupted: true, ..results };
    assert_eq!(exit_code(&interrupted(whole(vec![valid(1)], &[]))), 2);
    assert_eq!(exit_code(&interrupted(whole(vec![invalid(1, &["linearizable"])], &[]))), 1);
    let mut merged = shard(1, 2, vec![valid(1)], &[]);
    merged.join(interrupted(shard(2, 2, vec![valid(2)], &[]))).expect("the same gate");
    assert_eq!(exit_code(&merged), 2);
}

#[test]
fn merged_shards_equal_the_whole_and_duplicates_count_once() {
    let runs = [valid(1), invalid(2, &["linearizable"]), valid(3), failed(4)];
    let of_shard = |number: u64| {
        let own = runs.iter().filter(|run| run.seed % 2 == number % 2).cloned().collect();
        shard(number, 2, own, &[])
    };
    let mut joined = of_shard(1);
    assert_eq!(joined.missing_shards(), [2]);
    for other in [of_shard(2), of_shard(2), of_shard(1)] {
        joined.join(other).expect("the same gate");
    }
    assert!(joined.missing_shards().is_empty());
    assert_eq!(joined.campaigns["a"], runs);
}

#[test]
fn the_worse_of_two_results_counts() {
    let results = [
        failed(1),
        valid(1),
        run_with(1, Validity::Unknown(UnknownKind::Limit), &[]),
        invalid(1, &["linearizable"]),
    ];
    for (better, worse) in results.iter().zip(&results[1..]) {
        let mut expected = worse.clone();
        if better.is_unknown() {
            expected.add_undecided("another-attempt", UnknownKind::Limit, &better.to_string());
        }
        for (first, second) in [(better, worse), (worse, better)] {
            let mut joined = whole(vec![first.clone()], &[]);
            joined.join(whole(vec![second.clone()], &[])).expect("the same gate");
            assert_eq!(joined.campaigns["a"], std::slice::from_ref(&expected));
        }
    }
}

#[test]
fn a_waived_result_does_not_replace_a_new_violation_of_the_same_run() {
    let attempt = |checker| whole(vec![invalid(1, &[checker])], &[("a/linearizable", 20)]);
    for (first, second, code) in [
        ("linearizable", "linearizable", 0),
        ("linearizable", "set", 1),
        ("set", "linearizable", 1),
    ] {
        let mut joined = attempt(first);
        joined.join(attempt(second)).expect("the same gate");
        assert_eq!(exit_code(&joined), code, "{first}, {second}");
    }
}

#[test]
fn a_waived_result_hides_no_more_of_another_attempt_than_a_valid_one() {
    let attempt = |run: &RunResult| whole(vec![run.clone()], &[("a/linearizable", 20)]);
    for passed in [valid(1), invalid(1, &["linearizable"])] {
        for (other, code) in [
            (valid(1), 0),
            (failed(1), 0),
            (run_with(1, Validity::Unknown(UnknownKind::Limit), &[]), 2),
        ] {
            for (first, second) in [(&passed, &other), (&other, &passed)] {
                let mut joined = attempt(first);
                joined.join(attempt(second)).expect("the same gate");
                assert_eq!(exit_code(&joined), code, "{first}, {second}");
            }
        }
    }
}

#[test]
fn no_waiver_excuses_an_attempt_that_could_not_be_checked() {
    let mut run = invalid(1, &["linearizable"]);
    run.add_checks_of(&failed(1));
    assert_eq!(
        exit_code(&whole(vec![run], &[("a/linearizable", 20), ("a/another-attempt", 20)])),
        2
    );
}

#[test]
fn shards_of_different_gates_are_not_joined() {
    let first = shard(1, 2, Vec::new(), &[]);
    let others = [
        ("seed", Results { seed: 2, ..first.clone() }),
        ("number of shards", shard(2, 3, Vec::new(), &[])),
        ("campaigns", Results { campaigns: BTreeMap::new(), ..first.clone() }),
        ("waivers", shard(2, 2, Vec::new(), &[("a/linearizable", 10)])),
    ];
    for (message, other) in others {
        let error = first.clone().join(other).expect_err(message).to_string();
        assert!(error.starts_with(&format!("the shards differ in their {message}")), "{error}");
    }
}

#[test]
fn results_can_move_to_another_directory_and_are_read_back() {
    let here = tempfile::tempdir().expect("a directory");
    let there = tempfile::tempdir().expect("a directory");
    let here = here.path().canonicalize().expect("a path");
    let there = there.path().canonicalize().expect("a path");
    let mut results = whole(vec![invalid(1, &["linearizable"])], &[("a/replicas-agree", 10)]);
    let reproduction = |directory: &Path| Reproduction {
        testbed: Default::default(),
        file: directory.join("a/linearizable.toml"),
        repetitions: 3,
        failed: 2,
    };
    results.reproductions.insert("a/linearizable".to_owned(), reproduction(&here));
    results.write(&here).expect("written");
    fs::rename(here.join(FILE), there.join(FILE)).expect("moved");
    let read = Results::read(&there).expect("read");
    assert_eq!(read.reproductions["a/linearizable"], reproduction(&there));
    assert_eq!((&read.campaigns, &read.waivers), (&results.campaigns, &results.waivers));
    fs::write(there.join(FILE), r#"{"schema": 99}"#).expect("written");
    let error = Results::read(&there).expect_err("another version");
    assert!(format!("{error:#}").contains("has version 99"), "{error:#}");
}

fn with_failed_tests(names: &[&str]) -> RunResult {
    let violation = |name: &&str| Violation {
        id: ViolationId {
            anomaly: Some(Anomaly::FailedTest),
            name: Some((*name).to_owned()),
            ..ViolationId::of_checker("commands-pass")
        },
        message: "it failed".to_owned(),
    };
    RunResult { violates: names.iter().map(violation).collect(), ..invalid(1, &[]) }
}

#[cfg(feature = "queue")]
#[labrys_prerequisites::capped(256)]
#[test]
fn the_excerpt_of_a_result_is_small_keeps_a_new_violation_and_never_passes() {
    let long = "x".repeat(2 << 20);
    let waived = format!("a/commands-pass/failed-test/{long}");
    let waivers = [(&*waived, 10), ("a/whole-result", 10)];
    let run = QueuedRun {
        campaign: "a".to_owned(),
        seed: 1,
        request: serde_json::Value::Null,
        known: whole(Vec::new(), &waivers).waivers,
        sweep_shard: None,
        sweep_budget: None,
        is_for_real_nodes: false,
    };
    for (result, code) in [
        (with_failed_tests(&[&long, &format!("y{long}")]), 1),
        (with_failed_tests(&[&long]), 2),
        (
            RunResult {
                scope: Scope { not_covered: vec![long.clone()], ..Scope::default() },
                ..valid(1)
            },
            2,
        ),
    ] {
        let excerpt = excerpt::excerpt(&result, &run);
        assert!(serde_json::to_vec(&excerpt).expect("JSON").len() < 4_000);
        assert_eq!(exit_code(&whole(vec![excerpt], &waivers)), code);
    }
}
