//! The user's own faults. The examples are those of docs/own-faults.md.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use labrys_prerequisites::requires;
use serde_json::Value;
use tempfile::TempDir;

use crate::common::{Finished, INVALID, UNKNOWN, USAGE, root, run, search_seeds};
use crate::docs::file_of;
use crate::services::project;
use crate::ssh::{Machines, TEST};

fn example(file: &str) -> String {
    file_of(&fs::read_to_string(root().join("docs/own-faults.md")).unwrap(), file)
}

/// Returns the completed steps of the nemesis in the last run, as `ACTION NAME`, and their events.
fn steps(project: &Path) -> Vec<(String, Value)> {
    let history = fs::read_to_string(project.join("labrys-runs/latest/history.jsonl")).unwrap();
    let events = history.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let completed = events.filter(|event| event["value"]["phase"] == "complete");
    let step = |event: Value| {
        let name = event["value"]["name"].as_str().or(event["f"].as_str()).unwrap();
        (format!("{} {name}", event["value"]["action"].as_str().unwrap()), event)
    };
    completed.map(step).collect()
}

fn count(project: &Path, step: &str) -> usize {
    steps(project).iter().filter(|(name, _)| name == step).count()
}

fn etcd() -> TempDir {
    project(&[("faults.py", &example("faults.py")), ("replace.toml", &example("replace.toml"))])
}

/// Returns the first run of `command` that replaces a member. A partition can make the fault give
/// up in each of its few turns.
fn replace_a_member(project: &Path, command: &str) -> Finished {
    search_seeds(10, "a member is replaced", |seed| {
        let finished = run(project, &format!("{command} --seed {seed}"));
        assert_ne!(finished.code, Some(INVALID), "{}", finished.printed());
        let counts = ["apply restart-empty", "apply partition"].map(|step| count(project, step));
        let has_given_up = finished.printed().contains("replace-member gave up");
        if counts.contains(&0) || has_given_up { Err(finished) } else { Ok(finished) }
    })
}

#[requires("etcd", "etcdctl", "python3")]
#[test]
fn the_simulator_replays_the_replacement_of_a_member() {
    let project = etcd();
    let project = project.path();
    let replaced = replace_a_member(project, "sim replace.toml --time-limit 10s --rate 10");
    replaced.expect_code(0).expect_words(&["replace-member", "partition"]);
    run(project, "sim labrys-runs/latest/test.toml")
        .expect_words(&["identical to the recorded run"]);
}

#[requires("etcd", "etcdctl", "python3")]
#[test]
#[ignore = "slow: a real cluster of etcd"]
fn a_member_is_replaced_on_real_nodes() {
    let project = etcd();
    replace_a_member(project.path(), "test replace.toml").expect_code(0);
}

/// A service that keeps nothing itself, and exits when it loses its storage.
const SERVICE: &str = r#"client.http = { read = "GET /{key}", write = "PUT /{key} {value}" }
own-faults.storage-outage = { file = "outage.py", target = "storage" }
defaults = { failover-time = "200ms", rate = 30.0, concurrency = 2 }
[roles.storage]
port = 8080
start = ["python3", "{system}/server.py", "{address}", "{port}", "{data}/values"]
[roles.front]
count = 2
order = 1
clients = true
port = 8080
start = ["python3", "{system}/front.py", "{address}", "{storage}"]
[lists]
storage = { each = "{address}", role = "storage" }"#;

const STORAGE: &str = include_str!("../../systems/example/server.py");

const FRONT: &str = r#"import os, socket, sys, threading
def copy(source, sink):
    while data := source.recv(4096):
        sink.sendall(data)
    sink.shutdown(socket.SHUT_WR)
def serve(client):
    try:
        storage = socket.create_connection((sys.argv[2], 8080))
    except ConnectionRefusedError:
        os._exit(1)
    threading.Thread(target=copy, args=(client, storage)).start()
    copy(storage, client)
threading.excepthook = lambda _: None
server = socket.create_server((sys.argv[1], 8080))
while True:
    threading.Thread(target=serve, args=(server.accept()[0],)).start()"#;

#[requires("python3")]
#[test]
fn a_dependency_is_stopped_in_default_runs_and_only_allowed_exits_are_no_crashes() {
    let outage = example("outage.py");
    let project = project(&[
        ("system.toml", SERVICE),
        ("server.py", STORAGE),
        ("front.py", FRONT),
        ("outage.py", &outage),
    ]);
    let project = project.path();
    let sim = "sim --system . --seed 1 --time-limit 5s";
    run(project, &format!("{sim} --nemesis storage-outage,partition")).expect_code(0);
    assert!(count(project, "undo storage-outage") > 0, "{:?}", steps(project));
    // The control.
    fs::write(project.join("outage.py"), outage.replace("node.may_exit()", "pass")).unwrap();
    run(project, &format!("{sim} --nemesis storage-outage --test-count 10 --jobs 1"))
        .expect_code(INVALID);
}

/// Asserts that a run with partitions and the own fault `name` fails and replays, that it shrinks
/// to that fault, and that the result replays too.
fn expect_shrinks_to(name: &str, project: &Path, arguments: &str) {
    let labrys = |arguments: &str| {
        let finished = run(project, arguments);
        println!("$ labrys {arguments}\n{}", finished.stderr);
        finished
    };
    let failed = search_seeds(20, "a violation after both kinds of fault", |seed| {
        let failed = labrys(&format!("sim {arguments} --seed {seed} --json")).if_invalid()?;
        let counts = [name, "partition"].map(|kind| count(project, &format!("apply {kind}")));
        if counts.contains(&0) { Err(failed) } else { Ok(failed) }
    });
    let failed = failed.expect_words(&["the second run was identical"]).run_directory();
    let failed = failed.display();
    let shrunk = labrys(&format!("shrink {failed} --budget 2h --runs 4 --repeat 1 --json"))
        .expect_code(0)
        .json();
    let needed = shrunk["needed"].as_array().unwrap();
    assert!(matches!(&needed[..], [one] if one.to_string().contains(name)), "{shrunk:#}");
    let kept = fs::read_to_string(format!("{failed}/shrunk.toml")).unwrap();
    assert_eq!(kept.matches("kind = ").count(), 1, "{kept}");
    assert!(kept.contains(&format!("name = \"{name}\"")), "{kept}");

    let histories = [(); 2].map(|()| {
        let replay = labrys(&format!("sim {failed}/shrunk.toml --json")).expect_code(INVALID);
        fs::read(replay.run_directory().join("history.jsonl")).unwrap()
    });
    assert!(histories[0] == histories[1], "two runs of shrunk.toml differ");
}

#[requires("etcd", "etcdctl", "python3")]
#[test]
#[ignore = "slow: finds a cause in about fifty simulated runs of etcd"]
fn a_failure_shrinks_to_the_replacement_of_a_member() {
    let project = etcd();
    // Only a node that joins with an empty disk hears from a leader in term 0.
    let description = include_str!("../../systems/etcd/system.toml")
        .replace("--log-level=warn", "--log-level=info")
        .replace("violations = [", r"violations = ['term: 0\] received', ");
    fs::write(project.path().join("system.toml"), description).unwrap();
    let arguments = "replace.toml --system . --rate 10 --concurrency 3 --workload register";
    expect_shrinks_to("replace-member", project.path(), arguments);
}

#[requires("python3")]
#[test]
#[ignore = "slow: finds a cause in about fifty simulated runs"]
fn a_failure_shrinks_to_the_outage_of_the_storage() {
    // While the storage is down, the front acknowledges writes and finds no keys.
    let pretend = r#"status = 200 if client.recv(4096).startswith(b"PUT") else 404
        return client.sendall(b"HTTP/1.0 %d X\r\nContent-Length: 0\r\n\r\n" % status)"#;
    let project = project(&[
        ("system.toml", SERVICE),
        ("server.py", STORAGE),
        ("front.py", &FRONT.replace("os._exit(1)", pretend)),
        ("outage.py", &example("outage.py")),
    ]);
    let arguments =
        "--system . --time-limit 6s --fail-fast=false --nemesis storage-outage,partition";
    expect_shrinks_to("storage-outage", project.path(), arguments);
}

#[requires("root", "sshd", "etcd", "etcdctl", "python3")]
#[test]
#[ignore = "slow: uploads etcd to three machines"]
fn the_examples_work_over_ssh() {
    let machines = Machines::three();
    for file in ["faults.py", "replace.toml", "outage.py"] {
        machines.write(file, &example(file));
    }
    machines
        .run(&format!("{TEST} replace.toml --seed 1"))
        .expect_code(0)
        .expect_words(&["replace-member", "partition"]);
    machines.write("system.toml", SERVICE);
    machines.write("server.py", STORAGE);
    machines.write("front.py", FRONT);
    let faults = "--nemesis storage-outage,partition --time-limit 8s";
    machines
        .run(&format!("{TEST} --system . --seed 1 {faults}"))
        .expect_code(0)
        .expect_words(&["storage-outage", "partition"]);
    machines.expect_clean("own faults");
}

/// Tells a leader with one follower to remove two of the other three nodes.
const REMOVE_TWO: &str = r#"import contextlib, labrys
def remove_two(cluster, random):
    leader = cluster.wait_for_leader()
    follower, *far = random.sample(cluster.others(leader), 4)
    cluster.isolate(leader, follower)
    for node in far[:2]:
        with contextlib.suppress(labrys.Unavailable):
            cluster.run(leader.command[0], "ctl", "--endpoints", leader.address, "--only",
                        "--timeout-ms", 50, "members", "remove", node.name[1:])
    cluster.wait_for_leader(other_than=[leader, follower])"#;

const REMOVALS: &str = r#"time-limit = "4s"
nodes = 5
option = ["check-quorum=false", "clients=own-node"]
operation-timeout = "300ms"
key-count = 2
concurrency = "10"
rate = 60.0
swarm = false
own-faults.remove-two = "faults.py"
faults = [{ at-ms = 500, duration-ms = 1500, kind = "remove-two" }]"#;

#[requires("python3")]
#[test]
fn an_own_fault_finds_a_defect_of_membership() {
    let project = project(&[("faults.py", REMOVE_TWO), ("removals.toml", REMOVALS)]);
    let project = project.path();
    let seed = search_seeds(20, "the defect is found", |seed| {
        let sim = format!("sim removals.toml --seed {seed} --defect membership-two-at-once");
        run(project, &sim).if_invalid().map(|_| seed)
    });
    run(project, &format!("sim removals.toml --seed {seed}")).expect_code(0);
}

#[requires("python3")]
#[test]
#[ignore = "slow: finds a cause in about fifty simulated runs"]
fn shrinking_keeps_the_turn_of_an_own_fault_that_the_violation_needs() {
    // Keys are soon replaced, so no later write hides the loss from the final reads.
    let (project, finished) = with_body("n1.wipe()", "ops-per-key = 4");
    finished.expect_code(INVALID);
    run(project.path(), "shrink labrys-runs/latest").expect_code(0);
    let kept = fs::read_to_string(project.path().join("labrys-runs/latest/shrunk.toml")).unwrap();
    assert_eq!(kept.matches("kind = \"own\"").count(), 1, "{kept}");
    run(project.path(), "sim labrys-runs/latest/shrunk.toml").expect_code(INVALID);
}

/// Runs the function `mine`, whose body is `body`, twice on a node of the reference store.
fn with_body(body: &str, more: &str) -> (TempDir, Finished) {
    let function = format!(
        "import labrys\nturns = []\ndef mine(cluster, random):\n  n1 = cluster['n1']\n  {}",
        body.replace('\n', "\n  ")
    );
    with_program("faults.py", &function, more)
}

fn with_program(file: &str, text: &str, more: &str) -> (TempDir, Finished) {
    let campaign = format!(
        "{more}\nnodes = 1\nrate = 20.0\nconcurrency = '2'\ntime-limit = '4s'\nswarm = false\n\
         recovery-timeout = '3s'\nown-faults.mine = '{file}'\nfaults = [\n\
         {{ at-ms = 1000, duration-ms = 200, kind = 'mine', optional = true }},\n\
         {{ at-ms = 2500, duration-ms = 200, kind = 'mine' }}]"
    );
    let project = project(&[(file, text), ("c.toml", &campaign)]);
    fs::set_permissions(project.path().join(file), fs::Permissions::from_mode(0o755)).unwrap();
    let finished = run(project.path(), "sim c.toml --seed 1");
    (project, finished)
}

#[requires("python3")]
#[test]
fn an_error_in_a_fault_is_neither_a_violation_nor_a_pass() {
    let (_project, finished) = with_body("n1.kill()\nn1.explode()", "");
    finished.expect_code(USAGE).expect_words(&["your fault `mine`", "line 6", "n1.explode()"]);
    let (_project, finished) = with_body("cluster.on_end(lambda: 1 / 0)", "");
    finished.expect_code(USAGE).expect_words(&["could not be ended", "ZeroDivisionError"]);
    let (_project, finished) = with_body("n1.power_cut()", "");
    finished.expect_code(USAGE).expect_words(&["Add \"power-cut\" to the fault's `needs`"]);
    let (_project, finished) = with_body("n1.restart(arguments=['--wrong'])", "");
    finished.expect_code(USAGE).expect_words(&["gave up in each turn", "n1 has exited"]);
    // A wait without a timeout of its own has that of the recovery.
    let (_project, finished) = with_body("n1.wait_for_exit()", "");
    finished.expect_code(USAGE).expect_words(&["waited 3.0 s for n1"]);
    let (_project, finished) = with_body("raise labrys.Decline('not today')", "");
    finished.expect_code(UNKNOWN);
}

#[requires("python3")]
#[test]
fn a_fault_keeps_its_state_declines_and_is_ended_until_that_works() {
    let body = "turns.append(1)
if len(turns) == 1: raise labrys.Decline('too early')
n1.kill()
@cluster.on_end
def end():
  turns.append(2)
  assert len(turns) > 4
spare = cluster.spares[0]
spare.start(command=['sleep', '1000'], wait=False)
assert spare in cluster.nodes and (n1.state, spare.state) == ('down', 'running')
spare.remove()
return 'turn two'";
    let (project, finished) = with_body(body, "spare-nodes = 1");
    let finished = finished.expect_code(0);
    assert!(!finished.printed().contains("left"), "{finished:?}");
    let steps = steps(project.path());
    let of = |step: &str| -> Vec<String> {
        steps.iter().filter(|(name, _)| name == step).map(|(_, event)| event.to_string()).collect()
    };
    let begun = of("apply mine");
    assert!(begun[0].contains("declined: too early") && begun[1].contains("turn two"), "{begun:?}");
    let failed_ends = of("undo mine").into_iter().filter(|event| event.contains("AssertionError"));
    assert_eq!(failed_ends.count(), 2, "{steps:?}");
}

#[requires("python3")]
#[test]
fn a_listed_fault_has_its_own_target_and_a_handle_outlives_the_start_of_one_node() {
    let function = "def mine(cluster, random):
  assert cluster.targets == [cluster['n2'], cluster['n3']]
  with cluster.kill(cluster.targets):
    cluster['n2'].start()
    assert cluster['n3'].state == 'down'
  assert cluster['n3'].state == 'running'";
    let campaign = "own-faults.mine = { file = 'f.py', target = 'n2 + n3' }
faults = [{ at-ms = 0, duration-ms = 100, kind = 'mine' }]";
    let system = "start = ['sleep', '999']\nready = ['true']";
    let project = project(&[("system.toml", system), ("f.py", function), ("c.toml", campaign)]);
    run(project.path(), "sim c.toml --system . --nodes 3 --workload none --time-limit 2s --seed 1")
        .expect_code(0);
}

#[test]
fn a_fault_in_the_shell_speaks_the_protocol() {
    let page = fs::read_to_string(root().join("docs/control.md")).unwrap();
    let (project, finished) = with_program("kill.sh", &file_of(&page, "kill.sh"), "");
    finished.expect_code(0);
    assert_eq!(count(project.path(), "undo kill"), 2, "{:?}", steps(project.path()));
}
