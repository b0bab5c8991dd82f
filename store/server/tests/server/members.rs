//! Membership changes and other `ctl` commands. The nodes run in-process, and `ctl` runs as a child
//! process.

use labrys_raft::ReadMode;
use labrys_store::client::{ClientOptions, StoreClient};
use serde_json::{Value, json};

use crate::common::process::binary;
use crate::common::{Cluster, GetAndPut, TIMEOUT, block_on};

const DONE: i32 = 0;
const DID_NOT_HAPPEN: i32 = 11;

/// Runs `ctl`, and returns its exit code together with either its JSON output or its one-line error
/// message.
async fn ctl(endpoints: &str, arguments: &[&str]) -> (i32, Value) {
    let mut command = binary();
    command.args(["ctl", "--timeout-ms", "20000", "--endpoints", endpoints]).args(arguments);
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap().trim_end().to_owned();
    let stdout_text = text(output.stdout);
    let error = text(output.stderr);
    assert!(error.lines().count() <= 1, "one line: {error}");
    let printed =
        if error.is_empty() { serde_json::from_str(&stdout_text).unwrap() } else { json!(error) };
    (output.status.code().unwrap(), printed)
}

/// Runs a `ctl` command that must succeed.
async fn done(cluster: &Cluster, arguments: &[&str]) -> Value {
    let (code, printed) = ctl(&cluster.addresses().join(","), arguments).await;
    assert_eq!(code, DONE, "{arguments:?}: {printed}");
    printed
}

/// Returns the id and role of each member.
async fn roles(cluster: &Cluster) -> Vec<(u64, String)> {
    let list = done(cluster, &["members", "list"]).await;
    let role = |member: &Value| {
        (member["id"].as_u64().unwrap(), member["role"].as_str().unwrap().to_owned())
    };
    list["members"].as_array().unwrap().iter().map(role).collect()
}

fn voters(ids: &[u64]) -> Vec<(u64, String)> {
    ids.iter().map(|id| (*id, "voter".to_owned())).collect()
}

#[test]
fn node_is_added_promoted_and_made_leader_and_another_is_removed() {
    block_on(async {
        let mut cluster = Cluster::start(3);
        let first_leader = cluster.leader().await;
        let mut client = cluster.client(0);
        client.put("x", "1", TIMEOUT).await.unwrap();

        cluster.join(4);
        let address = cluster.peers[&4].clone();
        done(&cluster, &["members", "add", "4", &address]).await;
        assert_eq!(roles(&cluster).await[3], (4, "learner".to_owned()));
        done(&cluster, &["members", "promote", "4"]).await;
        assert_eq!(roles(&cluster).await, voters(&[1, 2, 3, 4]));

        assert_eq!(done(&cluster, &["transfer-leader", "4"]).await, json!({ "leader": 4 }));
        assert_eq!(done(&cluster, &["--only", "members", "list"]).await["node"], 1);
        client.put("x", "2", TIMEOUT).await.unwrap();
        let removed_id = first_leader.to_string();
        done(&cluster, &["members", "remove", &removed_id]).await;
        cluster.kill(first_leader);
        cluster.peers.remove(&first_leader);
        let remaining: Vec<u64> = (1..=4).filter(|id| *id != first_leader).collect();
        assert_eq!(roles(&cluster).await, voters(&remaining));

        // The configuration is recovered from the log, regardless of the flags.
        cluster.kill(4);
        cluster.restart(4);
        cluster.leader().await;
        assert_eq!(roles(&cluster).await, voters(&remaining));
        let mut client = cluster.client(0);
        assert_eq!(client.get("x", TIMEOUT).await.unwrap().as_deref(), Some(&b"2"[..]));
        cluster.settled().await;
    });
}

#[test]
fn joint_change_replaces_several_nodes_including_the_leader() {
    block_on(async {
        let mut cluster = Cluster::start(3);
        let leader = cluster.leader().await;
        for id in [4, 5] {
            cluster.join(id);
            let address = cluster.peers[&id].clone();
            done(&cluster, &["members", "add", &id.to_string(), &address]).await;
        }
        let other = leader % 3 + 1;
        let remove = format!("{leader},{other}");
        done(&cluster, &["members", "replace", "--promote", "4,5", "--remove", &remove]).await;
        for id in [leader, other] {
            cluster.kill(id);
            cluster.peers.remove(&id);
        }
        let remaining: Vec<u64> = (1..=5).filter(|id| ![leader, other].contains(id)).collect();
        cluster.leader().await;
        assert_eq!(roles(&cluster).await, voters(&remaining));
        cluster.client(1).put("x", "1", TIMEOUT).await.unwrap();
    });
}

#[test]
fn invalid_commands_are_refused_definitely_with_a_reason() {
    block_on(async {
        let cluster = Cluster::start(1);
        cluster.leader().await;
        let endpoints = cluster.addresses().join(",");
        for (arguments, expected, reason) in [
            (
                &["members", "add", "1", "127.0.0.1:1"][..],
                DID_NOT_HAPPEN,
                "a new member needs one above 1",
            ),
            (&["members", "add", "2", "nowhere"], DID_NOT_HAPPEN, "host:port"),
            (&["members", "promote", "1"], DID_NOT_HAPPEN, "node 1 is not a learner"),
            (&["members", "remove", "7"], DID_NOT_HAPPEN, "node 7 is not a member"),
            (&["members", "remove", "1"], DID_NOT_HAPPEN, "at least one voter must remain"),
            (&["members", "replace"], DID_NOT_HAPPEN, "names no node"),
            (&["transfer-leader", "9"], DID_NOT_HAPPEN, "node 9 is not a voter"),
            (&["put", "x"], 2, "<VALUE>"),
            (&["get", "x", "--read-mode", "guess"], 2, "read-index"),
            (&["failpoint", "set", "before-lunch", "exit"], 2, "before-wal-sync"),
            (&["failpoint", "set", "before-step", "pause 0"], 2, "1 to 600000"),
            (&["failpoint", "list"], 1, "LABRYS_FAILPOINTS=1"),
        ] {
            let (code, printed) = ctl(&endpoints, arguments).await;
            assert_eq!(code, expected, "{arguments:?}: {printed}");
            assert!(printed.as_str().unwrap().contains(reason), "{arguments:?}: {printed}");
        }
        assert_eq!(roles(&cluster).await, voters(&[1]));
        assert_eq!(done(&cluster, &["transfer-leader", "1"]).await, json!({ "leader": 1 }));
        let (code, printed) = ctl("nowhere", &["get", "x"]).await;
        assert!(code == 2 && printed.as_str().unwrap().contains("host:port"), "{code}: {printed}");
    });
}

#[test]
fn a_leadership_transfer_that_fails_leaves_the_leader_in_place() {
    block_on(async {
        let mut cluster = Cluster::start(3);
        let leader = cluster.leader().await;
        let target = leader % 3 + 1;
        cluster.kill(target);
        let endpoints = cluster.addresses().join(",");
        let (code, printed) = ctl(&endpoints, &["transfer-leader", &target.to_string()]).await;
        assert_ne!(code, DONE, "{printed}");
        assert!(printed.as_str().unwrap().contains("not taken over in time"), "{printed}");
        let mut client = cluster.client(usize::try_from(leader).unwrap() - 1);
        client.put("x", "1", TIMEOUT).await.unwrap();
        assert_ne!(cluster.leader().await, target, "the target is down");
    });
}

#[test]
fn reads_see_earlier_writes_in_every_mode_and_at_every_node() {
    block_on(async {
        let cluster = Cluster::start(3);
        cluster.leader().await;
        let mut writer = cluster.client(0);
        for mode in ReadMode::ALL {
            for node in 0..3 {
                let value = format!("{mode} {node}");
                writer.put("x", value.clone(), TIMEOUT).await.unwrap();
                if *mode == ReadMode::Local {
                    cluster.settled().await;
                }
                let options = ClientOptions { read_mode: *mode, ..ClientOptions::default() };
                let mut reader = StoreClient::connect(cluster.addresses(), node, options).unwrap();
                let found = reader.get("x", TIMEOUT).await.unwrap();
                assert_eq!(found.as_deref(), Some(value.as_bytes()), "{mode} at {node}");
            }
        }
    });
}

#[test]
fn snapshot_defrag_and_compact_keep_the_current_data() {
    block_on(async {
        let cluster = Cluster::start_adjusted(1, |options| options.raft.kept_entries = 0);
        cluster.leader().await;
        let value = "v".repeat(50_000);
        for key in ["a", "b", "c", "d"] {
            done(&cluster, &["put", key, &value]).await;
        }
        let taken = done(&cluster, &["snapshot"]).await;
        assert_eq!(done(&cluster, &["status"]).await["snapshot_index"], taken["index"]);
        let shrunk = done(&cluster, &["defrag"]).await;
        let bytes = |taken: &Value| taken["log_bytes"].as_u64().unwrap();
        assert!(bytes(&taken) > 200_000 && bytes(&shrunk) < 50_000, "{taken}, then {shrunk}");
        done(&cluster, &["compact", "--keep", "1"]).await;
        let found = done(&cluster, &["get", "c"]).await;
        assert_eq!((&found["value"], &found["compacted"]), (&json!(value), &json!(4)));
        done(&cluster, &["put", "e", "1"]).await;
    });
}
