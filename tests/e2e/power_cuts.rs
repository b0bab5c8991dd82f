//! What a power cut takes from a node's working directory, and what it must leave to Labrys.

use std::fs;

use labrys_prerequisites::requires;

use crate::common::{INVALID, UNKNOWN, run};
use crate::services::project;
use crate::ssh::Machines;

/// At each start, says what it finds of the earlier ones. It syncs only `synced`, and is ready
/// only when it has written everything.
const NODE: &str = r#"
echo "finds $(cat conf) $(./tool) $(cat synced | wc -l) synced, $(cat unsynced | wc -l) unsynced"
for _ in 1 2 3 4 5 6 7 8; do echo >> synced; sync synced; done
mkdir -p logs
for log in named.log logs/other.log data/inner.log; do echo "start $(wc -l < synced)" >> $log; done
echo "{\"start\": $(wc -l < synced)}" >> assertions.jsonl
echo >> unsynced
exec sleep 999
"#;

const SYSTEM: &str = r#"
start = ['sh', '{system}/node.sh']
ready = ['sh', '-c', 'grep -q finds {directory}/system.log && test -s {directory}/unsynced']
prepare = [['sh', '-c', 'cp /bin/echo tool; touch synced unsynced']]
files.conf = 'installed'
logs.files = ['{directory}/named.log', '{data}/inner.log']
"#;

const CAMPAIGN: &str = r#"
system = '.'
nodes = 1
workload = 'none'
time-limit = '500ms'
faults = [
  { at-ms = 100, duration-ms = 50, kind = 'power-cut', target = 'n1', loss = 'everything' },
]
"#;

/// `read` returns a file of the node after the run.
fn expect_losses_and_whole_logs(read: impl Fn(&str) -> String) {
    let found = [0, 8].map(|synced| format!("finds installed  {synced} synced, 0 unsynced\n"));
    assert_eq!(read("system.log"), found.concat());
    for log in ["named.log", "logs/other.log"] {
        assert_eq!(read(log), "start 8\nstart 16\n", "{log}");
    }
    let assertions = read("earlier-assertions.jsonl") + &read("assertions.jsonl");
    assert_eq!(assertions.matches("start").count(), 2, "{assertions}");
    assert_eq!(read("conf"), "installed");
}

fn cut_locally(command: &str, disk: &str) {
    let campaign = format!("disk = '{disk}'{CAMPAIGN}");
    let project = project(&[("node.sh", NODE), ("system.toml", SYSTEM), ("c.toml", &campaign)]);
    run(project.path(), &format!("{command} c.toml --seed 1")).expect_code(0);
    let node = project.path().join("labrys-runs/latest/nodes/n1");
    expect_losses_and_whole_logs(|name| fs::read_to_string(node.join(name)).expect(name));
}

#[test]
fn a_cut_reaches_the_working_directory_in_the_simulator() {
    cut_locally("sim", "journaled");
}

#[test]
fn a_cut_reaches_the_working_directory_of_a_real_node() {
    cut_locally("test", "journaled");
}

#[requires("root", "mkfs.ext4", "loop devices")]
#[test]
fn a_cut_reaches_the_working_directory_on_ext4() {
    cut_locally("test", "ext4");
}

#[requires("root", "sshd")]
#[test]
#[ignore = "slow: uploads Labrys to a machine"]
fn a_cut_reaches_the_working_directory_over_ssh() {
    let machines = Machines::three();
    fs::create_dir(machines.path("system")).unwrap();
    machines.write("system/node.sh", NODE);
    machines.write("system/system.toml", SYSTEM);
    machines.write("c.toml", &CAMPAIGN.replace("'.'", "'./system'"));
    machines.run("test c.toml --seed 1 --testbed ssh --hosts hosts.toml").expect_code(0);
    let read = |name: &str| machines.read(&format!("labrys-runs/latest/nodes/n1/{name}"));
    expect_losses_and_whole_logs(read);
}

#[test]
fn a_line_that_a_cut_takes_from_a_log_still_counts() {
    for log in ["named.log", "data/inner.log"] {
        let node = format!("[ -s synced ] || echo 'panic: lost' >> {log}\n{NODE}");
        let project = project(&[("node.sh", &node), ("system.toml", SYSTEM), ("c.toml", CAMPAIGN)]);
        run(project.path(), "sim c.toml --seed 1")
            .expect_code(INVALID)
            .expect_words(&["panic: lost"]);
    }
}

#[test]
fn a_cut_that_reaches_only_logs_has_no_effect() {
    let node = "for _ in $(seq 20); do echo >> unsynced; done; echo finds; exec sleep 999";
    let project = project(&[("node.sh", node), ("system.toml", SYSTEM), ("c.toml", CAMPAIGN)]);
    run(project.path(), "sim c.toml --seed 1")
        .expect_code(UNKNOWN)
        .expect_words(&["wrote almost nothing to its disk"]);
}
