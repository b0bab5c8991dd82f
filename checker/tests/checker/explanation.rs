//! Tests the wording of explanations. [`crate::agreement`] tests that they are true.

use labrys_checker::linearizable::{Algorithm, STEPS_LIMIT, Search};
use labrys_checker::models::Register;
use labrys_checker::verdict::{Candidate, ExplanationPart, NonLinearizable, Validity, Verdict};
use labrys_checker::{CheckConfig, Context, Linearizable};
use labrys_history::Value;

use crate::support::watched::{ModelCall, Watched};
use crate::support::{mini, proofs};

fn verdict_on(text: &str) -> Verdict {
    CheckConfig::linearizable("cas-register", Some(Value::Int(0)))
        .unwrap()
        .check(&mini::history(text))
        .unwrap()
}

fn evidence_on(text: &str) -> NonLinearizable {
    proofs(&verdict_on(text))[0].1.clone()
}

/// Returns one line for each candidate.
fn refused(candidates: &[Candidate]) -> String {
    let line =
        |one: &Candidate| format!("? {} {}: {}\n", one.operation, one.description, one.reason);
    candidates.iter().map(line).collect()
}

/// Formats the evidence, with one line for each step and candidate.
fn explained(evidence: &NonLinearizable) -> String {
    let steps = evidence.longest_linearization.iter();
    let steps =
        steps.map(|step| format!("{} {} | {}\n", step.operation, step.description, step.state));
    format!(
        "{}{}{} to {} does not fit\n",
        steps.collect::<String>(),
        refused(&evidence.candidates),
        evidence.operation,
        evidence.prefix_end
    )
}

#[test]
fn a_stale_read_is_explained_with_the_value_of_the_register() {
    let evidence = evidence_on("0 inv w1; 0 ok; 0 inv w2; 0 ok; 1 inv r; 1 ok 1; 0 inv w3; 0 ok");
    assert_eq!(
        explained(&evidence),
        "0 write 1 | register = 1\n\
         2 write 2 | register = 2\n\
         ? 4 read → 1: read 1, but the register holds 2\n\
         4 to 5 does not fit\n"
    );
}

#[test]
fn each_refusal_of_the_model_has_its_own_explanation() {
    let evidence = evidence_on("0 inv c4>1; 1 inv r; 2 inv c0>7; 1 ok 3; 0 ok; 2 unequal");
    assert_eq!(
        explained(&evidence),
        "? 1 read → 3: read 3, but the register holds 0\n\
         ? 0 cas 4 → 1: compared equal to 4, but the register holds 0\n\
         ? 2 cas from 0 failed: compared unequal to 0, but the register holds 0\n\
         1 to 3 does not fit\n"
    );
}

#[test]
fn crashed_operations_are_in_the_linearization_only_where_they_are_needed() {
    let evidence =
        evidence_on("0 inv w1; 0 info; 1 inv w2; 1 info; 2 inv r; 2 ok 1; 2 inv r; 2 ok 5");
    assert_eq!(
        explained(&evidence),
        "0 write 1 | register = 1\n\
         4 read → 1 | register = 1\n\
         ? 6 read → 5: read 5, but the register holds 1\n\
         ? 2 write 2: possible, but does not help: then register = 2, and #6 (read → 5) is \
         still not possible\n\
         6 to 7 does not fit\n"
    );
}

#[test]
fn the_reason_names_the_key_and_counts_the_keys_that_were_not_checked() {
    let text = "0 inv a:w1; 0 ok; 0 inv a:r; 0 ok 2; 0 inv b:r; 0 ok 0";
    let verdict = verdict_on(text);
    assert_eq!(
        verdict.checks[0].reason,
        "Read of an unwritten value on key \"a\": #2 read 2 after write 1 (#0) had completed. \
         Only 1 was possible. The value 2 was never written."
    );
    assert_eq!(verdict.checks[0].partitions.len(), 1);
}

#[test]
fn the_reason_of_a_stale_read_names_a_write_of_the_minimal_counterexample() {
    let text = "0 inv w1; 0 ok; 0 inv w2; 0 ok; 0 inv w3; 0 ok; 0 inv w4; 0 ok; 1 inv r; 1 ok 1";
    let minimal = evidence_on(text).minimal.expect("a counterexample").operations;
    assert_eq!(minimal.iter().map(|shown| shown.operation).collect::<Vec<_>>(), [0, 6, 8]);
    let reason = verdict_on(text).checks.remove(0).reason;
    assert!(reason.contains("after write 4 (#6) had completed. Only 4 was"), "{reason}");
}

#[test]
fn the_reason_of_a_stale_read_names_first_the_write_that_it_missed() {
    let during = "0 inv w1; 1 inv w2; 2 inv w3";
    for (text, reason) in [
        (
            format!("{during}; 3 inv w4; 3 ok; 3 inv r; 3 ok 0; 0 ok; 1 ok; 2 ok"),
            "Stale read: #5 read 0 after write 4 (#3) had completed. The value 0 is the initial \
             value.",
        ),
        (
            "0 inv w7; 0 ok; 0 inv c7>8; 0 ok; 1 inv r; 1 ok 7".to_owned(),
            "Stale read: #4 read 7 after cas 7 → 8 (#2) had completed. Only 8 was possible. The \
             value 7 was written by #0.",
        ),
        (
            format!("{during}; 3 inv w4; 4 inv w5; 5 inv r; 5 ok 9; 0 ok; 1 ok; 2 ok; 3 ok; 4 ok"),
            "Read of an unwritten value: #5 read 9. The value 9 was never written.",
        ),
    ] {
        let verdict = verdict_on(&text);
        assert_eq!(verdict.checks[0].reason, reason);
    }
}

#[test]
fn the_reason_names_the_read_that_had_seen_a_newer_value_if_real_time_allows_the_old_one() {
    let verdict = verdict_on("0 inv w1; 0 ok; 1 inv w2; 2 inv r; 2 ok 2; 2 inv r; 2 ok 1; 1 ok");
    assert_eq!(
        verdict.checks[0].reason,
        "Stale read: #5 (read → 1) missed #2 (write 2), which #3 (read → 2) had already seen."
    );
}

#[test]
fn a_crashed_write_that_can_never_take_effect_does_not_replace_the_source_of_a_stale_value() {
    let enablers = ["", "3 inv w8; 3 ok; "];
    for (before, expected) in enablers.into_iter().zip([[0, 2, 6], [2, 4, 8]]) {
        let evidence = evidence_on(&format!(
            "{before}0 inv w6; 0 ok; 0 inv w5; 0 ok; 1 inv c8>6; 1 info; 2 inv r; 2 ok 6"
        ));
        let shown = evidence.minimal.expect("a counterexample").operations;
        assert_eq!(shown.iter().map(|shown| shown.operation).collect::<Vec<_>>(), expected);
        assert!(evidence.what.starts_with("Stale read: "), "{}", evidence.what);
    }
}

#[test]
fn a_read_of_a_failed_write_shows_that_write() {
    let evidence = evidence_on("0 inv w1; 0 ok; 0 inv w2; 0 fail; 1 inv r; 1 ok 2");
    let shown = evidence.minimal.expect("a counterexample").operations;
    assert_eq!(
        shown.iter().map(|shown| &*shown.description).collect::<Vec<_>>(),
        ["write 2 (failed)", "read → 2"]
    );
    assert!(
        evidence.what.starts_with("Read of a failed write: #4 read 2, which only #2 "),
        "{}",
        evidence.what
    );
}

#[test]
fn only_the_smallest_violation_is_reported_unless_all_are_requested() {
    // Key c is the largest, then b, then a; b and a are invalid.
    let text = "0 inv a:r; 0 ok 9; 0 inv b:w1; 0 ok; 0 inv b:r; 0 ok 9; \
                0 inv c:w1; 0 ok; 0 inv c:w1; 0 ok; 0 inv c:w1; 0 ok";
    let keys = |all: bool| {
        let mut config = CheckConfig::linearizable("register", Some(Value::Int(0))).unwrap();
        config.context.all = all;
        let verdict = config.check(&mini::history(text)).unwrap();
        assert_eq!(verdict.validity, Validity::Invalid);
        let partitions = verdict.checks[0].partitions.iter();
        partitions.map(|p| (p.key.as_str().unwrap().to_owned(), p.validity)).collect::<Vec<_>>()
    };
    let named = |key: &str, validity| (key.to_owned(), validity);
    assert_eq!(keys(false), [named("b", Validity::Invalid), named("c", Validity::Valid)]);
    assert_eq!(
        keys(true),
        [named("a", Validity::Invalid), named("b", Validity::Invalid), named("c", Validity::Valid)]
    );
}

#[test]
fn only_the_end_of_a_very_long_linearization_is_shown() {
    let writes = 3 * STEPS_LIMIT as u64;
    let text: String = (1..=writes).map(|n| format!("0 inv w{n}; 0 ok; ")).collect();
    let evidence = evidence_on(&format!("{text}0 inv r; 0 ok {}", writes + 1));
    assert_eq!(evidence.longest_linearization.len(), STEPS_LIMIT);
    assert_eq!(evidence.omitted_steps, writes - STEPS_LIMIT as u64);
    assert_eq!(evidence.longest_linearization.last().unwrap().operation, 2 * (writes - 1));
    assert_eq!(evidence.prefix_end, 2 * writes + 1);
}

#[test]
fn a_linearization_is_given_as_a_witness() {
    let text = "0 inv w1; 1 inv w2; 2 inv r; 2 ok 1; 2 inv r; 2 ok 2; 3 inv w7; 3 info; 0 ok; 1 ok";
    let history = mini::history(text);
    let context = Context { linearization: true, ..Context::default() };
    let checker = Linearizable::new(Register::new(Value::Nil));
    let verdict = checker.check_operations(&history.operations(), &context).unwrap();
    assert_eq!(verdict.partitions[0].linearization, Some(vec![0, 2, 1, 4]));
}

/// Formats the configurations, with one line for each and its candidates.
fn surviving(evidence: &NonLinearizable) -> String {
    let configurations = evidence.surviving.configurations.iter().map(|one| {
        let candidates = refused(&one.candidates);
        format!(
            "{} with {:?} and crashed {:?}\n{candidates}",
            one.state, one.linearized, one.crashed
        )
    });
    configurations.collect()
}

#[test]
fn the_surviving_configurations_are_shown_with_the_reasons_of_the_model() {
    // The first write may precede or follow the second. Configurations in which it is not yet
    // linearized are dominated by those shown, and are omitted.
    let evidence = evidence_on("0 inv w1; 1 inv w2; 2 inv c2>7; 1 ok; 3 inv r; 3 ok 5; 0 ok; 2 ok");
    assert_eq!(
        surviving(&evidence),
        "register = 1 with [0] and crashed []\n? 4 read → 5: read 5, but the register holds 1\n\
         ? 2 cas 2 → 7: compared equal to 2, but the register holds 1\n\
         register = 2 with [0] and crashed []\n? 4 read → 5: read 5, but the register holds 2\n\
         ? 2 cas 2 → 7: possible, but does not help: then register = 7, and #4 (read → 5) is \
         still not possible\n"
    );
    assert!(evidence.surviving.is_all && evidence.cut_short.is_empty(), "{evidence:?}");
}

#[test]
fn every_algorithm_reports_the_same_surviving_configurations() {
    let text = "0 inv w1; 0 info; 1 inv w2; 2 inv w3; 3 inv r; 3 ok 3; 2 ok; 3 inv r; 3 ok 1; 3 \
                inv r; 3 ok 3; 1 ok";
    let explained =
        [Algorithm::Auto, Algorithm::Only(Search::DepthFirst), Algorithm::Only(Search::JustInTime)]
            .map(|algorithm| {
                let mut config =
                    CheckConfig::linearizable("register", Some(Value::Int(0))).unwrap();
                config.context.algorithm = algorithm;
                let verdict = config.check(&mini::history(text)).unwrap();
                let mut configurations = proofs(&verdict)[0].1.surviving.configurations.clone();
                configurations.sort_by_key(|one| (one.state.clone(), one.linearized.clone()));
                configurations
            });
    assert!(explained[0].iter().any(|one| one.crashed == [0]), "{explained:#?}");
    assert!(
        explained[1] == explained[2] && explained[1].iter().all(|one| explained[0].contains(one)),
        "{explained:#?}"
    );
}

#[test]
fn a_valid_partition_includes_its_linearization_on_request() {
    let history =
        mini::history("0 inv a:w1; 1 inv a:r; 0 ok; 1 ok 0; 0 inv b:w1; 0 info; 1 inv b:r; 1 ok 1");
    let linearizations = |linearization: bool| {
        let mut config = CheckConfig::linearizable("register", Some(Value::Int(0))).unwrap();
        config.context.linearization = linearization;
        let verdict = config.check(&history).unwrap();
        let partitions = verdict.checks[0].partitions.iter();
        partitions.map(|partition| partition.linearization.clone()).collect::<Vec<_>>()
    };
    assert_eq!(linearizations(true), [Some(vec![1, 0]), Some(vec![4, 6])]);
    assert_eq!(linearizations(false), [None, None]);
}

#[test]
fn a_failed_explanation_is_reported_and_does_not_change_the_verdict() {
    let history = mini::history("0 inv w1; 0 ok; 1 inv r; 1 ok 5");
    for panics_on_description in [false, true] {
        // The model panics when it is asked for a call's role and, if `panics_on_description`, for
        // a call's description.
        let watch = move |call: ModelCall| {
            assert!(
                call != ModelCall::ClassCall && !(panics_on_description && call == ModelCall::Call),
                "on purpose"
            );
        };
        let model = Watched { model: Register::new(Value::Nil), watch };
        let config = CheckConfig::default().with(Linearizable::new(model));
        let verdict = config.check(&history).unwrap();
        assert_eq!(verdict.validity, Validity::Invalid);
        let evidence = proofs(&verdict)[0].1;
        assert_eq!((evidence.operation, evidence.prefix_end), (2, 3));
        let parts: Vec<ExplanationPart> = evidence.cut_short.iter().map(|cut| cut.part).collect();
        let missing = [ExplanationPart::MinimalHistory, ExplanationPart::LongestLinearization];
        assert_eq!(parts, if panics_on_description { &missing[..] } else { &[] });
        assert!(
            evidence.cut_short.iter().all(|cut| cut.reason.contains("on purpose")),
            "{evidence:?}"
        );
        assert_eq!(evidence.longest_linearization.is_empty(), panics_on_description);
    }
}

#[test]
fn a_verdict_is_the_same_after_json() {
    let verdict = verdict_on("0 inv w1; 0 ok; 1 inv r; 1 ok 5");
    let text = serde_json::to_string(&verdict).unwrap();
    assert_eq!(serde_json::from_str::<Verdict>(&text).unwrap(), verdict);
}
