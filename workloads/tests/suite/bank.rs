//! The `bank` workload.

use labrys_history::{Event, EventKind, Value};

use crate::support::{count, run_on_map};

#[test]
fn transfers_preserve_the_total_and_never_overdraw() {
    let (simulated, _) = run_on_map("bank");
    assert!(
        (4_500..5_500).contains(&count(&simulated, "transfer")),
        "{}",
        count(&simulated, "transfer")
    );
    let balances = |event: &Event| match &event.value {
        Value::Map(accounts) => {
            accounts.iter().filter_map(|(_, balance)| balance.as_int()).collect()
        }
        other => panic!("{other}"),
    };
    let reads =
        simulated.events.iter().filter(|event| event.kind == EventKind::Ok && &*event.f == "read");
    let reads: Vec<Vec<i64>> = reads.map(balances).collect();
    assert!(reads.iter().all(|balances| balances.iter().sum::<i64>() == 5_025));
    assert!(reads.iter().flatten().all(|balance| *balance >= 0));
    assert!(reads.iter().filter(|balances| **balances != [1_000; 5]).count() > 4_000);
}
