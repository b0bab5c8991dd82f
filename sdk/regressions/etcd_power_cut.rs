//! A single etcd acknowledges a write before it has synced it:
//! <https://github.com/etcd-io/etcd/issues/14370>

use labrys_linearizability::cluster;
use serde_json::json;

fn a_write_survives_a_power_cut(system: &str) {
    cluster::test(system).nodes(1).set("needs", ["power-cut", "disk"]).run(|cluster| {
        let node = cluster.wait_for_leader()?;
        let etcdctl = ["etcdctl", "--command-timeout=30s", "--endpoints", &node.address];
        // The bug stays hidden if the write waits behind another sync, so try several.
        for key in ["a", "b", "c", "d"] {
            // With a slow disk, the power cut falls between the acknowledgement and the sync.
            let slow = json!({"kind": "disk", "target": "all", "fault": {"slow-sync-ms": 1_500}});
            let slow = cluster.begin(slow)?;
            cluster.run(&[&etcdctl[..], &["put", key, "v"]].concat())?;
            let cut = cluster.power_cut(&node)?;
            slow.end()?;
            cut.end()?;
            let value =
                cluster.run(&[&etcdctl[..], &["get", key, "--print-value-only"]].concat())?;
            assert_eq!(value.trim(), "v", "an acknowledged write is lost");
        }
        Ok(())
    });
}

#[test]
fn with_the_bug() {
    a_write_survives_a_power_cut("etcd@3.5.1");
}

#[test]
fn control() {
    a_write_survives_a_power_cut("etcd");
}
