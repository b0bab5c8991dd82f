//! etcd's own client, against each node.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use labrys_prerequisites::requires;

use super::Running;
use crate::common::process::{Node, free_address, refused, run};
use crate::common::{Cluster, GetAndPut, TIMEOUT, block_on, client};

fn command(address: &str, script: &str) -> Command {
    let mut command = Command::new("timeout");
    command
        .args(["60", "sh", "-ec", script])
        .env("ETCDCTL_ENDPOINTS", address)
        .env("ETCDCTL_COMMAND_TIMEOUT", "30s")
        .env("ETCDCTL_DIAL_TIMEOUT", "30s");
    command
}

/// Runs a script that must succeed, and returns the words of its output.
fn shell(address: &str, script: &str) -> String {
    let output = command(address, script).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns the first lines of a command that does not end.
fn first_lines(address: &str, arguments: &str, count: usize) -> Vec<String> {
    let mut command = Command::new("etcdctl");
    command.args(["--endpoints", address]).args(arguments.split(' ')).stdout(Stdio::piped());
    let mut running = Running(command.spawn().unwrap());
    BufReader::new(running.0.stdout.take().unwrap())
        .lines()
        .take(count)
        .map(Result::unwrap)
        .collect()
}

fn steady_cluster() -> Cluster {
    Cluster::start_adjusted(3, |options| options.raft.election_timeout_ms = 1500)
}

#[requires("etcdctl")]
#[test]
fn each_command_works_on_each_node() {
    block_on(async {
        let cluster = steady_cluster();
        let leader = cluster.leader().await;
        for (id, node) in &cluster.peers {
            let put: serde_json::Value = shell(node, "etcdctl put a 1 -w json").parse().unwrap();
            let revision = put["header"]["revision"].as_u64().unwrap();
            let lease = "l=$(etcdctl lease grant 99 | cut -d' ' -f2); etcdctl put b 1 --lease $l";
            for (script, expected) in [
                (r#"printf 'value("a") = "1"\n\nput ab 2\n\n\n' | etcdctl txn"#, "SUCCESS OK"),
                ("etcdctl get a --prefix; etcdctl del a --prefix", "a 1 ab 2 2"),
                (
                    &format!("{lease}; etcdctl lease keep-alive --once $l"),
                    "keepalived with TTL(99)",
                ),
                (&format!("{lease}; etcdctl lease timetolive --keys $l"), "attached keys([b])"),
                (&format!("{lease}; etcdctl lease revoke $l; etcdctl del b"), "revoked 0"),
                ("etcdctl endpoint status", &format!(", {}, false, ", *id == leader)),
                ("etcdctl member list", &format!("{id}, started, {id}, http://{node}, ")),
                ("etcdctl alarm list; etcdctl endpoint health 2>&1", "is healthy"),
                ("! etcdctl user list 2>&1", "does not support /etcdserverpb.Auth/UserList"),
                ("! etcdctl defrag 2>&1", "does not support /etcdserverpb.Maintenance/Defragment"),
                ("! etcdctl put a --ignore-value 2>&1", "does not support `ignore_value`"),
            ] {
                let output = shell(node, script);
                assert!(output.contains(expected), "{script}: {output}");
            }
            assert_eq!(
                first_lines(node, &format!("watch a --rev {revision}"), 5),
                ["PUT", "a", "1", "DELETE", "a"]
            );
            assert_eq!(first_lines(node, &format!("elect office{id} me"), 2)[1], "me");
            let compacted = shell(
                node,
                &format!(
                    "etcdctl compaction {}; ! etcdctl get a --rev {revision} 2>&1",
                    revision + 1
                ),
            );
            assert!(compacted.ends_with("has been compacted"), "{compacted}");
        }
    });
}

#[requires("etcdctl")]
#[test]
fn a_lock_excludes_the_clients_of_other_nodes() {
    block_on(async {
        let cluster = steady_cluster();
        let leader = &cluster.peers[&cluster.leader().await];
        let add = "for i in 1 2 3; do etcdctl lock l -- sh -c 'etcdctl put n x$(etcdctl get n \
                   --print-value-only)'; done";
        std::thread::scope(|scope| {
            for node in cluster.peers.values() {
                scope.spawn(|| shell(node, add));
            }
        });
        assert_eq!(shell(leader, "etcdctl get n"), "n xxxxxxxxx");
    });
}

#[requires("etcdctl")]
#[test]
fn a_range_may_be_larger_than_a_page() {
    block_on(async {
        let cluster = Cluster::start(1);
        let node = &cluster.peers[&1];
        for key in ["c", "a", "e", "d", "b"] {
            client(node).put(key, vec![0; 2_000_000], TIMEOUT).await.unwrap();
        }
        assert_eq!(
            shell(node, "etcdctl get a z --sort-by CREATE --order DESCEND --limit 4 | tr -d '\\0'"),
            "b d e a"
        );
        assert!(shell(node, "! etcdctl del a z --prev-kv 2>&1").contains("nothing was changed"));
        assert_eq!(shell(node, "etcdctl del a z"), "5");
    });
}

#[requires("etcdctl")]
#[test]
fn the_backup_of_a_lone_survivor_restores_into_a_new_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let backup = directory.path().join("backup").display().to_string();
    block_on(async {
        let mut cluster = steady_cluster();
        cluster.leader().await;
        shell(&cluster.peers[&1], "etcdctl put a old");
        cluster.kill(2);
        cluster.kill(3);
        shell(&cluster.peers[&1], &format!("etcdctl snapshot save {backup}"));
    });
    let [one, two] = [free_address(), free_address()];
    let flags = |id: u64| {
        let data_dir = directory.path().join(id.to_string());
        [
            format!("--id={id}"),
            format!("--peers=1={one},2={two}"),
            format!("--data-dir={}", data_dir.display()),
            "--election-timeout-ms=1000".to_owned(),
        ]
    };
    for flags in [1, 2].map(flags) {
        let restore =
            |file| [&["restore", file][..], &flags.each_ref().map(String::as_str)].concat();
        assert_eq!(refused(&restore("/dev/zero")).0, 5);
        assert!(run(&restore(&backup)).status.success());
        assert!(refused(&restore(&backup)).1.contains("it exists"));
    }
    for expected in ["OK a old", "OK a new"] {
        let nodes = [1, 2].map(|id| Node::start(&flags(id), false));
        nodes[1].event("listening");
        assert_eq!(shell(&two, "etcdctl put a new --prev-kv"), expected);
    }
}

#[requires("etcdctl")]
#[test]
fn the_readme_starts_three_nodes() {
    let block =
        include_str!("../../../README.md").split("```").nth(1).unwrap().strip_prefix("sh").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut script = block.replace("labrys-store", env!("CARGO_BIN_EXE_labrys-store-standalone"));
    for port in 7001..=7003 {
        script = script.replace(&format!("127.0.0.1:{port}"), &free_address());
    }
    let script = format!("trap 'kill $(jobs -p); wait' EXIT\n{script}");
    let output =
        Command::new("bash").args(["-ec", &script]).current_dir(&directory).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "OK\ngreeting\nhello\n", "{output:?}");
}
