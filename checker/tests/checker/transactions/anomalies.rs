//! One history for each anomaly, with its explanation.

use std::collections::{BTreeMap, BTreeSet};

use labrys_checker::initial::Initial;
use labrys_checker::transactions::{Assumption, DataModel};
use labrys_checker::verdict::{CheckVerdict, Evidence, IsolationAnomaly, UnknownKind, Validity};
use labrys_checker::{CheckConfig, Isolation};
use labrys_history::{History, Value, read_value};

use super::{anomalies, check_operations, mini, names};

fn lists(text: &str) -> CheckVerdict {
    check_operations(
        &mini::history(DataModel::ListAppend, text),
        Isolation::of(DataModel::ListAppend),
    )
}

fn registers(text: &str, assumption: Assumption) -> CheckVerdict {
    let isolation = Isolation { assumption, ..Isolation::of(DataModel::RwRegister) };
    check_operations(&mini::history(DataModel::RwRegister, text), isolation)
}

fn evidence(verdict: &CheckVerdict) -> Vec<&IsolationAnomaly> {
    let evidence = verdict.evidence.iter();
    evidence
        .filter_map(
            |evidence| if let Evidence::Anomaly(anomaly) = evidence { Some(anomaly) } else { None },
        )
        .collect()
}

/// A history, its anomalies, and the weakest levels that they violate.
type Case = (&'static str, &'static [&'static str], &'static [&'static str]);

fn assert_found(cases: &[Case], check: impl Fn(&str) -> CheckVerdict) {
    let set =
        |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<String>>();
    for (text, expected, not) in cases {
        let verdict = check(text);
        assert_eq!(anomalies(&verdict), set(expected), "{text}: {verdict:#?}");
        assert_eq!(names(&verdict, "not"), set(not), "{text}: {verdict:#?}");
        assert_eq!(verdict.validity, Validity::Invalid, "{text}");
    }
}

#[test]
fn lists_show_each_anomaly() {
    let cases: [Case; 31] = [
        ("ax1 ay1, ax2 ay2, rx12 ry21", &["G0"], &["read-uncommitted"]),
        ("ax1 fail, rx1", &["G1a"], &["read-committed"]),
        ("ax1 ax2, rx1", &["G1b", "G-single-item"], &["read-committed"]),
        ("ax1 ry1, ax2 ay1, rx12 ry1", &["G1c"], &["read-committed"]),
        ("ax1 ay1, ax2 ry, rx12", &["G-single-item"], &["consistent-view", "repeatable-read"]),
        (
            "ax1, rx1 ry, ay1, ry1 rx",
            &["G-nonadjacent-item"],
            &["repeatable-read", "snapshot-isolation"],
        ),
        ("ax1 ry, ay1 rx", &["G2-item"], &["repeatable-read"]),
        (
            "0: ax1; 1: ax2; 1: rx1; 2: rx12",
            &["G-single-item-process"],
            &["strong-session-snapshot-isolation"],
        ),
        (
            "1: rx1 ay1; 2: ry1; 2: ax1",
            &["G1c-process", "G1c-realtime"],
            &["strong-session-read-committed"],
        ),
        ("ax1; ax2; rx1; rx12", &["G-single-item-realtime"], &["strong-snapshot-isolation"]),
        ("ax1 rx", &["internal"], &["read-atomic", "repeatable-read"]),
        (
            "ay1, ry ry1",
            &["G-single-item", "internal"],
            &["consistent-view", "read-atomic", "repeatable-read"],
        ),
        ("rx1 ax1", &["future-read"], &["read-committed"]),
        ("rx1 rx ax1", &["future-read", "internal"], &["read-committed"]),
        ("ax1 fail, ax2, rx12", &["G1a", "dirty-update"], &["read-committed"]),
        (
            "ax0, rx0 ax1, rx0 ax2",
            &["G2-item", "lost-update"],
            &["cursor-stability", "update-atomic"],
        ),
        ("ax1, rx11", &["duplicate-elements"], &["read-uncommitted"]),
        ("ax1, rx17", &["garbage-read"], &["read-uncommitted"]),
        // A transaction's appends keep their order for every reader.
        ("ax1 ax2, ax3, rx213", &["cyclic-versions"], &["read-uncommitted"]),
        ("ax1 ax2 ax3, rx213", &["cyclic-versions"], &["read-uncommitted"]),
        ("ax1 ax2, rx2", &["G-single-item", "cyclic-versions"], &["read-uncommitted"]),
        ("ax1 ax2 rx2", &["cyclic-versions", "internal"], &["read-uncommitted"]),
        ("ax1 ax2, rx12, rx2", &["cyclic-versions", "incompatible-order"], &["read-uncommitted"]),
        ("ax1, ax2, rx12, rx7", &["garbage-read", "incompatible-order"], &["read-uncommitted"]),
        ("ax1, ax2, ax3, rx12, rx13", &["incompatible-order"], &["read-committed"]),
        // An indeterminate transaction counts if another one read from it.
        ("ax1 ay1 info, rx1 ry", &["G-single-item"], &["consistent-view", "repeatable-read"]),
        ("ax1 info, ax2, rx21, rx12", &["incompatible-order"], &["read-committed"]),
        // Under read uncommitted, an indeterminate transaction may be read and then fail, so a
        // cycle through it is not G0. The committed appends before and after it still keep their
        // order.
        ("ax1 ay1 info, rx1, ax2 ay2, ry2", &["G1c"], &["read-committed"]),
        ("ax1 ay1 info, ax2 ay2, rx12 ry21", &["G1c"], &["read-committed"]),
        ("ax1 ax2 info, rx2", &["G-single-item", "G1a"], &["read-committed"]),
        ("ax1 ay1, ax2 info, ax3 ay3, rx123 ry31", &["G0"], &["read-uncommitted"]),
    ];
    assert_found(&cases, lists);
}

#[test]
fn registers_show_each_anomaly() {
    let cases: [Case; 10] = [
        ("wx1 fail, rx1", &["G1a"], &["read-committed"]),
        ("wx1 wx2, rx1", &["G1b"], &["read-committed"]),
        ("wx1 ry1, wy1 rx1", &["G1c"], &["read-committed"]),
        ("wx1 wy1, rx1 ry", &["G-single-item"], &["consistent-view", "repeatable-read"]),
        ("wx1 ry, wy1 rx", &["G2-item"], &["repeatable-read"]),
        ("wx1 rx2, wx2", &["internal"], &["read-atomic", "repeatable-read"]),
        ("rx1 wx1", &["future-read"], &["read-committed"]),
        ("rx1 rx wx1", &["future-read", "internal"], &["read-committed"]),
        ("wx9, rx9 wx1, rx9 wx2", &["lost-update"], &["cursor-stability", "update-atomic"]),
        ("rx7, wx1", &["garbage-read"], &["read-uncommitted"]),
    ];
    assert_found(&cases, |text| registers(text, Assumption::Nothing));
}

#[test]
fn a_history_without_dependencies_is_unknown() {
    let is_unknown = |verdict: CheckVerdict| {
        assert_eq!(verdict.validity, Validity::Unknown(UnknownKind::NothingTested), "{verdict:#?}");
        assert!(verdict.reason.contains("nothing was checked"), "{verdict:#?}");
    };
    for text in ["0: ax1; 0: ax2; 1: ay1", "ax1; ry", "ax1 ay1 info; rx ry; rx ry"] {
        is_unknown(lists(text));
    }
    is_unknown(registers("0: wx1; 0: wx2; 1: wx3 wy1", Assumption::LinearizableKeys));
    assert_eq!(lists("ax1 ay1 info; ax2; rx2 ry; rx2 ry").validity, Validity::Valid);
}

#[test]
fn the_data_model_of_read_only_transactions_follows_from_their_values() {
    let meant_by = |data, text: &str| DataModel::meant_by(&mini::history(data, text), 9);
    assert_eq!(meant_by(DataModel::ListAppend, "rx12, rx1"), Some(DataModel::ListAppend));
    assert_eq!(meant_by(DataModel::RwRegister, "rx1 ry, rx1"), Some(DataModel::RwRegister));
    // Some independent keys may have only reads.
    let mut events = mini::history(DataModel::RwRegister, "wx1, rx").events().to_vec();
    events.iter_mut().for_each(|event| event.key = Some(Value::from(event.process.to_string())));
    let history = History::new(events).expect("a valid history");
    assert_eq!(DataModel::meant_by(&history, 9), Some(DataModel::RwRegister));
}

#[test]
fn cyclic_versions_are_values_without_an_order() {
    let text = "wx1; wx2; rx1; rx2; rx1";
    let linearizable = |text: &str| registers(text, Assumption::LinearizableKeys);
    assert_found(&[(text, &["cyclic-versions"], &["read-uncommitted"])], linearizable);
    let condition = "assuming linearizable keys";
    assert!(linearizable(text).reason.contains(condition));
    let verdict = registers("wx1; rx1; rx", Assumption::SequentialKeys);
    assert!(!anomalies(&verdict).contains("cyclic-versions"), "no process saw both: {verdict:#?}");
    // A transaction's last read of a key is the one that orders later transactions.
    for text in ["0: wx1; 0: rx", "0: wx1; 1: rx rx1; 1: rx", "0: wx1; 1: rx1 rx"] {
        let verdict = registers(text, Assumption::SequentialKeys);
        assert!(anomalies(&verdict).contains("cyclic-versions"), "{text}: {verdict:#?}");
    }
}

#[test]
fn committed_writes_stay_ordered_across_an_indeterminate_one() {
    let text = "0: wx1 wy1; 1: wx2 info; 2: wx3 wy3; 3: rx1 ry3; 3: rx2 ry1; 3: rx3";
    let verdict = registers(text, Assumption::SequentialKeys);
    assert!(anomalies(&verdict).contains("G0"), "{verdict:#?}");
}

#[test]
fn a_list_that_contradicts_the_order_of_appends_is_explained() {
    let verdict = lists("ax1 ax2, ax3, rx213");
    let what =
        "#0 appended 1 to key :x and then 2, but #2 read a list that has 2 without 1 before it";
    assert_eq!(evidence(&verdict)[0].what, what);
    let verdict = lists("ax1 ax2 rx2");
    assert_eq!(evidence(&verdict)[0].what, what.replace("#2", "#0"));
}

#[test]
fn a_cycle_is_explained_edge_by_edge() {
    // The example from the Elle paper.
    let verdict = lists("ax1 ax2, ax8 ry, ay4 rx128, ay3 rx12, ry4");
    let [anomaly] = evidence(&verdict)[..] else { panic!("{verdict:#?}") };
    let reasons: Vec<String> = anomaly.sentences().collect();
    assert_eq!(
        reasons,
        [
            "T1 did not see T2's append of 8 to key :x, so T1 comes before T2",
            "T3 saw T2's append of 8 to key :x, so T2 comes before T3",
            "#4 saw T3's 4 in key :y, but not T1's 3, so T3 comes before T1",
        ]
    );
    assert_eq!(anomaly.culprit, Some(3));
    assert_eq!(anomaly.transactions[1].description(), "append :x 8, read :y → []");
    let edges = anomaly
        .dependencies
        .iter()
        .map(|edge| serde_json::json!([edge.key, edge.value, edge.from_step, edge.to_step]));
    assert_eq!(
        edges.collect::<serde_json::Value>(),
        serde_json::json!([[":x", 8, 1, 0], [":x", 8, 0, 1], [":y", 3, 0, 0]])
    );
    assert!(anomaly.is_shortest);
    assert_eq!(
        verdict.reason,
        "G-single-item (read skew): #3 missed 8 in key :x, which #1 had appended, although a chain \
         of 2 dependencies leads from there to the read."
    );
}

#[test]
fn a_lost_append_is_blamed_on_the_first_read_that_missed_it() {
    let verdict = lists("0: ay7 ax1; 1: ry rx; 2: ax2; 3: rx2 ry7");
    assert_eq!(
        verdict.reason,
        "Lost write: #2 missed 1 in key :x, which #0 had appended before it began. Later appends \
         were read, but this one never was."
    );
    assert_eq!(evidence(&verdict)[0].culprit, Some(2));
    let verdict = lists("0: ax1; 1: rx1 ax2; 2: rx1 ax3; 3: rx13");
    assert_eq!(
        verdict.reason,
        "Lost update: #4 missed the append of #2 to key :x, which had completed before it began: \
         both read the list that ends with 1, and then appended to it."
    );
    assert_eq!(evidence(&verdict)[0].culprit, Some(4));
}

#[test]
fn the_shortest_cycle_at_the_requested_level_leads() {
    let mut events =
        mini::history(DataModel::ListAppend, "0: ax1 ay1; 1: ry1 az1; 2: rz1 rx; 3: rx1")
            .events()
            .to_vec();
    events.iter_mut().for_each(|event| event.time_ns = event.index * 100_000_000);
    let history = History::new(events).expect("a valid history");
    let verdict = check_operations(&history, Isolation::of(DataModel::ListAppend));
    assert_eq!(
        verdict.reason,
        "Stale read: #4 missed 1 in key :x, which #0 had appended 0.3 s earlier."
    );
    let found = evidence(&verdict).into_iter();
    let found: Vec<_> =
        found.map(|one| (one.name.name(), one.transactions.len(), one.culprit)).collect();
    assert_eq!(found, [("G-single-item-realtime", 2, Some(4)), ("G-single-item", 3, Some(4))]);
}

#[test]
fn the_first_read_that_misses_a_lost_write_is_the_culprit() {
    let in_lists = lists("0: ax1; 1: ax2; 2: rx1; 3: rx1; 4: rx1");
    assert_eq!(evidence(&in_lists)[0].culprit, Some(4));
    for text in ["0: wx1; 1: wx2; 2: rx1; 0: rx1", "0: wy1; 1: wx2; 2: rx ry1; 0: rx"] {
        let in_registers = registers(text, Assumption::default());
        assert_eq!(evidence(&in_registers)[0].culprit, Some(4), "{text}");
    }
}

#[test]
fn no_transaction_of_a_write_skew_is_the_culprit() {
    assert_eq!(evidence(&lists("ax1 ry, ay1 rx"))[0].culprit, None);
}

#[test]
fn unwritten_values_may_be_initial() {
    let found = |data, initial, text: &str| {
        let isolation = Isolation { initial, ..Isolation::of(data) };
        let verdict = check_operations(&mini::history(data, text), isolation);
        anomalies(&verdict).into_iter().collect::<Vec<String>>()
    };
    let in_lists = |text| found(DataModel::ListAppend, Initial::Unknown, text);
    assert_eq!(in_lists("rx78, ax1, rx781"), [""; 0]);
    // Every list must start with all initial elements.
    for text in ["rx78; rx7", "rx78; rx", "ax1, rx781, rx7"] {
        assert_eq!(in_lists(text), ["garbage-read"], "{text}");
    }
    assert_eq!(in_lists("rx78, rx79"), ["garbage-read", "incompatible-order"]);
    assert_eq!(
        found(DataModel::ListAppend, Initial::Value(Value::Nil), "rx78, ax1, rx781"),
        ["garbage-read"]
    );
    // A register has only one initial value.
    let in_registers = |text| found(DataModel::RwRegister, Initial::Unknown, text);
    assert_eq!(in_registers("rx7, rx7, wx1, rx1"), [""; 0]);
    assert_eq!(in_registers("rx7, rx8, wx1, rx1"), ["garbage-read"]);
}

#[test]
fn an_initial_value_by_independent_key_is_that_of_a_whole_database() {
    let check_under_7 = |data, text: &str, initial: &str| {
        let mut events = mini::history(data, text).events().to_vec();
        events.iter_mut().for_each(|event| event.key = Some(Value::Int(7)));
        let history = History::new(events).expect("a valid history");
        let initial = read_value(initial).expect("a value");
        let initial = Initial::ByKey(BTreeMap::from([(Value::Int(7), initial)]));
        CheckConfig::default().with(Isolation { initial, ..Isolation::of(data) }).check(&history)
    };
    let registers = |text| check_under_7(DataModel::RwRegister, text, "{:x 5}").unwrap().validity;
    assert_eq!(registers("rx5; wx1; rx1"), Validity::Valid);
    assert_eq!(registers("rx6; wx1; rx1"), Validity::Invalid);
    let error =
        check_under_7(DataModel::ListAppend, "rx5; ax1; rx51", "[5]").unwrap_err().to_string();
    assert!(error.contains("nil, [] or unknown"), "{error}");
}

#[test]
fn a_value_that_is_written_twice_is_refused() {
    let history = mini::history(DataModel::RwRegister, "wx1, wx1");
    let config = CheckConfig::default().with(Isolation::of(DataModel::RwRegister));
    let error = config.check(&history).unwrap_err().to_string();
    assert_eq!(
        error,
        "event 1: `txn` of the model rw-register: expected values that are unique per key, found \
         1, which event 0 writes too"
    );
    // A retry after a failure is not a duplicate write.
    assert_eq!(registers("wx1 fail; wx1; rx1", Assumption::Nothing).validity, Validity::Valid);
}
