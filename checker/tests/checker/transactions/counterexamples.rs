//! Counterexamples are small, and have the same anomaly as the full history.

use labrys_checker::transactions::{Counterexample, DataModel};
use labrys_checker::verdict::{CheckVerdict, Evidence};
use labrys_checker::{Context, Isolation};
use labrys_history::{Completion, History};

use super::{check_operations, mini};

/// Returns the name of the first anomaly in the evidence.
fn reason(verdict: &CheckVerdict) -> &str {
    match &verdict.evidence[0] {
        Evidence::Anomaly(anomaly) => anomaly.name.name(),
        other => panic!("{other:?}"),
    }
}

fn counterexample(data: DataModel, history: &History) -> Option<Counterexample> {
    let verdict = check_operations(history, Isolation::of(data));
    let found = Isolation::of(data).counterexample(history, &verdict, &Context::default())?;
    let again = check_operations(&found.history, Isolation::of(data));
    assert_eq!(reason(&again), reason(&verdict), "{again:#?}");
    assert_eq!(again.evidence[0], found.evidence);
    Some(found)
}

#[test]
fn a_counterexample_keeps_the_anomaly_and_the_reads_that_show_the_version_order() {
    use DataModel::{ListAppend, RwRegister};
    let cases: [(DataModel, &str, &[u64]); 6] = [
        (ListAppend, "az1, az2, ax1 ry rz12, ay1 rx rz1, rz12", &[2, 3]),
        // Only the last transaction shows that 4 precedes 3.
        (ListAppend, "ax1 ax2, ax8 ry, ay4 rx128, ay3 rx12, ry4", &[1, 2, 3, 4]),
        (ListAppend, "ax1; ax2; rx1; rx12", &[2, 4]),
        (ListAppend, "ax1, ax2, ax3, rx12, rx13", &[1, 2, 3, 4]),
        (RwRegister, "wx9, wz1, rz1 rx9 wx1, rx9 wx2", &[0, 2, 3]),
        // A fractured read, which is not one of Elle's anomalies.
        (RwRegister, "wz1, wx1 wy1, wx2 wy2, rx1 ry2 rz1", &[1, 2, 3]),
    ];
    for (data, text, kept) in cases {
        let found = counterexample(data, &mini::history(data, text)).expect(text);
        let operations = found.history.operations();
        let invocations: Vec<u64> =
            operations.iter().map(|operation| operation.invoke_index()).collect();
        assert_eq!(invocations, kept, "{text}");
    }
}

#[test]
fn reads_of_dropped_transactions_are_removed() {
    let steps = |data, text: &str| {
        let found = counterexample(data, &mini::history(data, text)).expect(text);
        let operation = found.history.operations()[1];
        let Completion::Ok { value, .. } = operation.completion() else { panic!("{operation:?}") };
        [operation.value().to_string(), value.to_string()]
    };
    assert_eq!(
        steps(DataModel::ListAppend, "ax1 ax2, ax8 ry, ay4 rx128, ay3 rx12, ry4"),
        ["[[:append :y 4] [:r :x nil]]", "[[:append :y 4] [:r :x [8]]]"]
    );
    assert_eq!(
        steps(DataModel::RwRegister, "wx9, wz1, rz1 rx9 wx1, rx9 wx2"),
        ["[[:r :x nil] [:w :x 1]]", "[[:r :x 9] [:w :x 1]]"]
    );
}

#[test]
fn a_valid_history_has_no_counterexample() {
    let history = mini::history(DataModel::ListAppend, "ax1, rx1");
    assert!(counterexample(DataModel::ListAppend, &history).is_none());
}
