//! Engines restricted to one node, as in agents.

use super::*;

fn only_on(bench: Bench, node: &str) -> Bench {
    Bench { engine: bench.engine.acting_only_on(node.to_owned()), ..bench }
}

#[test]
fn a_restricted_engine_acts_only_on_its_node() {
    let mut bench = only_on(bench(3), "n2");
    bench.apply(1, cut(&[(1, 2), (2, 1), (3, 2)]));
    let first = bench.host(1).address();
    let second = bench.host(2).address();
    assert!(
        !bench.host(2).receives_from(first)
            && !bench.host(2).receives_from(bench.host(3).address())
    );
    assert!(bench.host(1).receives_from(second), "only the engine of n1 cuts links to n1");
    bench.apply(2, pause(&[1, 2]));
    assert_eq!(
        bench.states(),
        [ProcessState::Running, ProcessState::Stopped, ProcessState::Running]
    );
    bench.engine.undo_all().unwrap();
    bench.assert_clean();
}

#[test]
fn a_settled_fault_counts_as_undone_and_its_node_is_not_touched() {
    let mut bench = bench(2);
    bench.apply(1, kill(&[1]));
    bench.apply(2, pause(&[2]));
    bench.engine.settle(&[Family::Kill]);
    assert_eq!(bench.states(), [ProcessState::Gone, ProcessState::Stopped]);
    assert_eq!(bench.outstanding(), [2]);
    bench.engine.undo_all().unwrap();
    assert_eq!(bench.states(), [ProcessState::Gone, ProcessState::Running]);
    assert_eq!(bench.undo(1).fault_id, 1);
}

#[test]
fn undo_after_shutdown_starts_no_daemon() {
    let mut bench = bench(2);
    bench.apply(1, kill(&[1]));
    bench.apply(2, cut(&[(1, 2)]));
    bench.host(1).fail_next("start", 100);
    bench.engine.shut_down_nodes();
    bench.engine.undo_all().unwrap();
    assert_eq!(bench.states(), [ProcessState::Gone, ProcessState::Running]);
    assert!(bench.outstanding().is_empty() && bench.host(2).filter_lines().is_empty());
}
