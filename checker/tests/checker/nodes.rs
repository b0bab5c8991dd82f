//! Tests the checkers of observer and nemesis events.

use labrys_checker::invariants::{
    NO_CRASHES, NODE_INVARIANTS, ONE_LEADER_PER_TERM, RECOVERY, REPLICAS_AGREE,
};
use labrys_checker::verdict::{Broken, CheckVerdict, Evidence, UnknownKind, Validity};
use labrys_checker::violation::Violation;
use labrys_checker::{CheckConfig, Checker};
use labrys_history::{Event, EventKind, History, Process, Value};

fn map<const N: usize>(entries: [(&str, Value); N]) -> Value {
    Value::Map(entries.into_iter().map(|(name, value)| (Value::string(name), value)).collect())
}

fn observed<const N: usize>(events: [(&str, Value); N]) -> History {
    let events = events.into_iter().enumerate().map(|(index, (f, value))| {
        Event::new(index as u64, index as u64, Process::observer(), EventKind::Info, f, value)
    });
    History::from_validated(events.collect())
}

fn leader(node: &str, term: i64) -> (&'static str, Value) {
    ("leader", map([("node", node.into()), ("term", term.into())]))
}

fn digest(node: &str, applied: i64, digest: &str) -> (&'static str, Value) {
    ("digest", map([("node", node.into()), ("applied", applied.into()), ("digest", digest.into())]))
}

fn exit(node: &str, status: &str, expected: bool, log: &[&str]) -> (&'static str, Value) {
    let log = Value::Vector(log.iter().map(|&line| line.into()).collect());
    let value = map([
        ("node", node.into()),
        ("status", status.into()),
        ("expected", expected.into()),
        ("log", log),
    ]);
    ("exit", value)
}

fn checked(history: &History, checker: impl Checker + 'static) -> CheckVerdict {
    CheckConfig::default().with(checker).check(history).unwrap().checks.remove(0)
}

/// Asserts that `checker` reports exactly one violation, with this reason and these events.
fn assert_broken(history: &History, checker: impl Checker + 'static, reason: &str, events: &[u64]) {
    let verdict = checked(history, checker);
    assert_eq!((verdict.validity, verdict.reason.as_str()), (Validity::Invalid, reason));
    let [Evidence::Broken(Broken { what, events: named, .. })] = &verdict.evidence[..] else {
        panic!("{verdict:?}")
    };
    assert_eq!((what.as_str(), &named[..]), (reason, events));
}

#[test]
fn terms_and_digests_are_compared_only_within_a_group() {
    let group = |name: &str, nodes: [&str; 2]| {
        (
            "group",
            map([("name", name.into()), ("nodes", Value::Vector(nodes.map(Value::from).into()))]),
        )
    };
    let history = observed([
        group("a", ["n1", "n2"]),
        group("b", ["n3", "n4"]),
        leader("n1", 1),
        leader("n3", 1),
        leader("n4", 1),
        digest("n1", 7, "x"),
        digest("n3", 7, "y"),
        digest("n2", 7, "z"),
    ]);
    assert_broken(&history, ONE_LEADER_PER_TERM, "term 1 had 2 leaders: n3, n4", &[3, 4]);
    assert_broken(
        &history,
        REPLICAS_AGREE,
        "replicas differ at index 7: n1 has x, n2 has z",
        &[5, 7],
    );
}

#[test]
fn two_nodes_that_lead_one_term_are_found() {
    let fine = [leader("n1", 1), leader("n1", 1), leader("n2", 2), leader("n1", 3)];
    assert_eq!(checked(&observed(fine), ONE_LEADER_PER_TERM).validity, Validity::Valid);
    let history = observed([leader("n1", 1), leader("n2", 2), leader("n2", 2), leader("n3", 2)]);
    assert_broken(&history, ONE_LEADER_PER_TERM, "term 2 had 2 leaders: n2, n3", &[1, 3]);
}

#[test]
fn a_system_that_did_not_recover_makes_a_run_unknown() {
    let recovery = |recovered, what: &str| {
        let fields = [
            ("recovered", Value::Bool(recovered)),
            ("what", what.into()),
            ("after_ms", Value::Int(7)),
        ];
        observed([("recovery", map(fields))])
    };
    let back = checked(&recovery(true, "recovered after 7 ms"), RECOVERY);
    assert_eq!((back.validity, back.reason.as_str()), (Validity::Valid, ""));
    assert_eq!(back.statistics["recovery_ms"], 7);
    let lost = checked(&recovery(false, "n3 is not there"), RECOVERY);
    assert_eq!(
        (lost.validity, lost.reason.as_str()),
        (Validity::Unknown(UnknownKind::NotRecovered), "n3 is not there")
    );
}

#[test]
fn replicas_that_differ_at_an_index_are_found() {
    let fine = [digest("n1", 5, "aa"), digest("n2", 6, "bb"), digest("n2", 5, "aa")];
    assert_eq!(checked(&observed(fine), REPLICAS_AGREE).validity, Validity::Valid);
    let history = observed([digest("n1", 5, "aa"), digest("n2", 5, "aa"), digest("n3", 5, "cc")]);
    assert_broken(
        &history,
        REPLICAS_AGREE,
        "replicas differ at index 5: n1 has aa, n3 has cc",
        &[0, 2],
    );
}

#[test]
fn a_replica_that_differs_from_itself_is_found() {
    let history = observed([digest("n1", 5, "aa"), digest("n1", 5, "bb")]);
    assert_broken(
        &history,
        REPLICAS_AGREE,
        "replicas differ at index 5: n1 has aa, n1 has bb",
        &[0, 1],
    );
}

#[test]
fn an_unexpected_exit_of_a_node_is_a_violation() {
    let fine = [exit("n1", "signal 9", true, &[])];
    assert_eq!(checked(&observed(fine), NO_CRASHES).validity, Validity::Valid);
    let history =
        observed([exit("n2", "exit 101", false, &["starting", "panicked at wal.rs:10", "  "])]);
    let reason = "panicked at wal.rs:10. n2 exited unexpectedly (exit 101); see its log";
    assert_broken(&history, NO_CRASHES, reason, &[0]);
}

#[test]
fn a_frequent_crash_does_not_hide_a_rare_one() {
    let crash = |error: &str| exit("n1", "exit code 1", false, &[error]);
    let mut crashes: [_; 30] = std::array::from_fn(|key| crash(&format!("KeyError: {key}")));
    crashes[29] = crash("OSError: bad magic");
    let history = observed(crashes);
    let verdict = CheckConfig::default().with(NO_CRASHES).check(&history).unwrap();
    let names: Vec<String> =
        Violation::all(&verdict).iter().map(|violation| violation.id.to_string()).collect();
    assert_eq!(
        names,
        ["no-crashes/node-crash/keyerror", "no-crashes/node-crash/oserror-bad-magic"]
    );
}

#[test]
fn a_node_killed_by_its_environment_makes_a_run_unknown_and_a_crash_makes_it_invalid() {
    let exited = |node: &str, why: Option<&str>| {
        let (f, value) = exit(node, "exit code 6", false, &["no space left"]);
        let Value::Map(fields) = value else { panic!("a map") };
        let environment = why.map(|why| ("environment".into(), why.into()));
        (f, Value::Map(fields.iter().cloned().chain(environment).collect()))
    };
    let by_the_disk = checked(&observed([exited("n1", Some("its disk is full"))]), NO_CRASHES);
    assert_eq!(by_the_disk.validity, Validity::Unknown(UnknownKind::Disturbed));
    assert_eq!(
        by_the_disk.reason,
        "n1 exited because of its environment (exit code 6: its disk is full); its log says: no \
         space left"
    );
    assert_eq!(by_the_disk.evidence, []);
    let both = checked(
        &observed([exited("n1", Some("its disk is full")), exited("n2", None)]),
        NO_CRASHES,
    );
    assert_eq!((both.validity, both.evidence.len()), (Validity::Invalid, 1));
}

#[test]
fn an_invariant_that_a_node_reports_as_broken_is_a_violation() {
    let complaint = map([("node", "n1".into()), ("what", "commit index went back".into())]);
    let history = observed([("invariant", complaint)]);
    assert_broken(&history, NODE_INVARIANTS, "n1 says: commit index went back", &[0]);
}

#[test]
fn several_violations_are_counted_and_the_first_is_reported() {
    let history = observed([leader("n1", 1), leader("n2", 1), leader("n1", 2), leader("n3", 2)]);
    let verdict = checked(&history, ONE_LEADER_PER_TERM);
    assert_eq!(verdict.reason, "term 1 had 2 leaders: n1, n2 (and 1 more)");
    assert_eq!(verdict.evidence.len(), 2);
}

#[test]
fn invariants_pass_with_zero_events_if_nothing_was_observed() {
    let checkers = [ONE_LEADER_PER_TERM, REPLICAS_AGREE, NO_CRASHES, NODE_INVARIANTS];
    let config = checkers.into_iter().fold(CheckConfig::default(), CheckConfig::with);
    let verdict = config.check(&observed([("weather", Value::Nil)])).unwrap();
    assert_eq!(verdict.validity, Validity::Valid);
    assert!(verdict.checks.iter().all(|check| check.statistics["events"] == 0));
}

#[test]
fn an_event_that_breaks_the_convention_is_an_error_and_no_violation() {
    let history = observed([
        leader("n1", 1),
        ("leader", map([("node", "n2".into()), ("term", "two".into())])),
    ]);
    let error = CheckConfig::default().with(ONE_LEADER_PER_TERM).check(&history).unwrap_err();
    assert_eq!(
        error.to_string(),
        "event 1: `leader` of observer: invalid type: string \"two\", expected u64"
    );
}

#[test]
fn a_run_is_checked_by_all_invariants() {
    let config = CheckConfig::default().with_run_checkers(&History::default());
    let names: Vec<&str> = config.checkers.iter().map(|checker| checker.name()).collect();
    assert_eq!(
        names,
        [
            "run-completed",
            "one-leader-per-term",
            "replicas-agree",
            "no-crashes",
            "node-invariants",
            "recovery"
        ]
    );
}

#[test]
fn violations_in_logs_are_named_by_what_does_not_vary() {
    let what = "Tue Dec 29 FATAL wal 0x7f checksum wrong";
    let history = observed([(
        "invariant",
        map([("node", "n1 says: ".into()), ("what", what.into()), ("line", 3.into())]),
    )]);
    assert_eq!(
        checked(&history, NODE_INVARIANTS).evidence[0].name(),
        Some("fatal-wal-checksum-wrong")
    );
}

#[test]
fn a_malformed_check_result_is_an_error() {
    let value =
        map([("check", "oracles".into()), ("validity", "fine".into()), ("reason", "".into())]);
    let history = observed([("check-result", value)]);
    let error = CheckConfig::default().with_run_checkers(&history).check(&history).unwrap_err();
    assert!(matches!(error, labrys_checker::CheckError::Convention { event: 0, .. }), "{error}");
}
