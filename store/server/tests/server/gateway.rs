//! The gateway and `ctl txn`, on single-node groups.

use serde_json::{Value, json};

use crate::common::process::{Node, free_address, refused, run, single_node_arguments};

#[test]
fn ctl_commits_across_shards_and_the_rows_survive_a_restart_from_snapshots() {
    let directory = tempfile::tempdir().unwrap();
    let [oracle, low, high, gateway] = [(); 4].map(|()| free_address());
    let start = || {
        [&oracle, &low, &high].map(|address| {
            let node = Node::start(
                &single_node_arguments(address, &directory.path().join(address)),
                false,
            );
            node.event("leader");
            node
        })
    };
    let nodes = start();
    let words = |line: String| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let flags = format!(
        "gateway --listen {gateway} --oracle {oracle} --shards 1={low},2={high} --splits m"
    );
    let serving = Node::start(&words(flags), false);
    serving.event("listening");
    let ctl = |address: &str, verb: &str| -> Value {
        let line = format!("ctl --endpoints {address} {verb}");
        let output = run(&line.split(' ').collect::<Vec<_>>());
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{line}: {output:?}"))
    };

    ctl(&gateway, "txn write a=1 b=2 z=3");
    let read = ctl(&gateway, "txn get a z none");
    assert_eq!(read["values"], json!({ "a": "1", "z": "3", "none": null }));
    let committed = ctl(&gateway, "txn write b z=4")["committed"].as_u64().unwrap();
    let stale =
        format!("ctl --endpoints {gateway} txn write a=5 z=6 --snapshot {}", read["snapshot"]);
    let (code, error) = refused(&stale.split(' ').collect::<Vec<_>>());
    assert!(code == 11 && error.contains("write conflict on the key `z`"), "{code}: {error}");

    for address in [&oracle, &low, &high] {
        ctl(address, "defrag");
    }
    drop(nodes);
    let _nodes = start();
    let scan = ctl(&gateway, "txn scan");
    assert_eq!(scan["values"], json!({ "a": "1", "z": "4" }));
    assert!(scan["snapshot"].as_u64().unwrap() > committed, "{scan}");
}
