//! Tests the ssh testbed against five real `sshd`s, each in its own namespaces. The tests cover
//! full runs and every kind of interruption. After an interruption, `labrys heal` must leave all
//! machines clean.
//!
//! The tests need `sshd`, and root to create the namespaces. `cargo xtask setup` installs
//! openssh-server. Outside CI, it skips that package if systemd would start it as a service.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use labrys_prerequisites::requires;

use crate::common::{
    ENVIRONMENT, Finished, binary, effective, eventually, expect_effects, finish, names_in,
    nothing, root,
};

pub const SSHD: &str = "/usr/sbin/sshd";
const COUNT: usize = 5;

/// A test on the machines, with default options.
pub const TEST: &str = "test --swarm false --testbed ssh --hosts hosts.toml";

/// Some machines and a control machine. All are killed on drop.
pub struct Machines {
    count: usize,
    directory: tempfile::TempDir,
    keeper: Child,
    /// The PID, as seen from here, of the first process in the namespaces.
    inside: String,
}

impl Machines {
    fn start() -> Machines {
        Machines::with_script("ssh_machines.sh", COUNT, SSHD)
    }

    pub fn three() -> Machines {
        Machines::with_script("ssh_machines.sh", 3, SSHD)
    }

    /// Starts `count` machines with a script of this directory, which gets `argument` last.
    pub fn with_script(script: &str, count: usize, argument: &str) -> Machines {
        let directory = tempfile::Builder::new().prefix("labrys-ssh").tempdir().unwrap();
        let mut command = Command::new("unshare");
        command.args(["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "sh"]);
        command
            .arg(root().join("tests/e2e").join(script))
            .arg(directory.path())
            .arg(count.to_string())
            .arg(argument);
        command.env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
        let mut keeper = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(keeper.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "ready\n", "the machines did not start");
        let machines = Machines { count, inside: children_of(keeper.id()), directory, keeper };
        let mut inventory = format!(
            "user = \"root\"\nkey = \"user\"\nknown-hosts = \"known_hosts\"\ndirectory = \"{}\"\n",
            machines.directory()
        );
        for number in 1..=count {
            inventory.push_str(&format!(
                "[[hosts]]\nname = \"n{number}\"\naddress = \"10.9.0.{number}\"\n"
            ));
        }
        machines.write("hosts.toml", &inventory);
        // The binaries are uploaded to each machine, so strip them.
        for program in ["labrys", "labrys-store"] {
            let copy = machines.path(program);
            let stripped = Command::new("strip").arg("-o").args([&copy, &binary(program)]).status();
            if !stripped.is_ok_and(|status| status.success()) {
                fs::copy(binary(program), copy).unwrap();
            }
        }
        machines
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.mounted(name)).unwrap_or_default()
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Lets ssh on the control machine know the machines as `vm1`, `vm2` and so on, by the file
    /// `ssh_config`.
    pub fn name_in_ssh_config(&self) {
        let (key, known) = (self.path("user"), self.path("known_hosts"));
        let host = |number| format!("Host vm{number}\nHostName 10.9.0.{number}\n");
        let hosts: String = (1..=self.count).map(host).collect();
        let (key, known) = (key.display(), known.display());
        self.write(
            "ssh_config",
            &format!("{hosts}Host *\nIdentityFile {key}\nUserKnownHostsFile {known}\n"),
        );
        self.here("mount --bind ssh_config /etc/ssh/ssh_config");
    }

    /// The directory of Labrys on each machine.
    pub fn directory(&self) -> String {
        self.path("machine").display().to_string()
    }

    /// Returns a command that runs on the control machine.
    pub fn inside(&self, program: &str, args: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.inside, "--mount", "--net", "--pid", "--", "env", "-C"]);
        command.arg(self.directory.path()).arg(program).args(args).stdin(Stdio::null());
        command
            .env("LABRYS_STORE_BINARY", self.path("labrys-store"))
            .env_remove("XDG_CACHE_HOME")
            .env("HOME", self.directory.path());
        command
    }

    pub fn labrys(&self, arguments: &str) -> Command {
        self.inside(
            &self.path("labrys").display().to_string(),
            &arguments.split_whitespace().collect::<Vec<_>>(),
        )
    }

    pub fn run(&self, arguments: &str) -> Finished {
        finish(&mut self.labrys(arguments))
    }

    /// Runs a script on the control machine, where it must succeed. Returns its output.
    pub fn here(&self, script: &str) -> String {
        finish(&mut self.inside("sh", &["-ec", script])).expect_code(0).stdout
    }

    /// Like [`Machines::here`], on a machine of namespaces, whether or not ssh can reach it.
    pub fn console(&self, number: usize, script: &str) -> String {
        let init = self.read(&format!("init{number}"));
        finish(&mut self.inside(
            "nsenter",
            &["--target", init.trim(), "--net", "--mount", "--pid", "sh", "-ec", script],
        ))
        .expect_code(0)
        .stdout
    }

    /// Makes a machine and its processes vanish without a packet. Its Labrys directory survives.
    pub fn unplug(&self, number: usize) {
        self.here(&format!("ip link delete to-vm{number}; kill -KILL $(cat init{number})"));
    }

    pub fn boot(&self, number: usize) {
        self.here(&format!(
            "sh {} \"$(pwd -P)\" {number} {SSHD}",
            root().join("tests/e2e/ssh_machine.sh").display()
        ));
    }

    /// Starts a command that writes its runs to the directory `case`, and appends its output to
    /// `CASE.log`.
    pub fn spawn(&self, case: &str, arguments: &str) -> Run {
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.path(&format!("{case}.log")))
            .unwrap();
        let mut command = self.labrys(&format!("{arguments} --out {case}"));
        Run {
            supervisor: command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap(),
            directory: format!("{case}/latest"),
        }
    }

    /// Waits until a file has `text` at least `count` times.
    pub fn wait_for(&self, file: &str, text: &str, count: usize) {
        eventually(300, &format!("{file} has `{text}`"), || {
            let content = self.read(file);
            if content.matches(text).count() >= count { Ok(()) } else { Err(content) }
        });
    }

    /// Returns the path of a file as the control machine sees it, with its mounts.
    pub fn mounted(&self, name: &str) -> PathBuf {
        format!("/proc/{}/root{}", self.inside, self.path(name).display()).into()
    }

    /// Runs a script on a machine.
    pub fn on(&self, number: usize, script: &str) -> Finished {
        let key = self.path("user").display().to_string();
        let known = format!("UserKnownHostsFile={}", self.path("known_hosts").display());
        let target = format!("root@10.9.0.{number}");
        finish(&mut self.inside("ssh", &["-n", "-i", &key, "-o", &known, &target, script]))
    }

    /// Lists the processes, firewall rules, mounts and control groups that Labrys has left on the
    /// machines. Files are not listed. The machines share their control groups with other tests,
    /// but a group that is left over is empty.
    pub fn traces(&self, numbers: impl IntoIterator<Item = usize>) -> String {
        let script = format!(
            "(iptables-save; ip6tables-save; nft list tables) | grep LABRYS; grep '{0}/' \
             /proc/mounts; for group in $(find /sys/fs/cgroup -name 'labrys-*'); do [ -n \"$(cat \
             $group/cgroup.procs)\" ] || echo $group; done; for p in /proc/[0-9]*; do readlink \
             $p/exe | grep '^{0}' && cat $p/status | grep State; done 2>/dev/null",
            self.directory()
        );
        numbers.into_iter().map(|number| self.on(number, &script).stdout).collect()
    }

    pub fn expect_clean(&self, case: &str) {
        // Poll, because an agent is still running for a moment after it has reported that
        // everything is undone.
        eventually(120, &format!("nothing is left behind: {case}"), || {
            nothing(self.traces(1..=self.count))
        });
    }

    fn run_with_faults(&self, case: &str) -> Run {
        self.start_run(case, FAULTS, &format!("{TEST} --rate 50 --time-limit 60s"))
    }

    /// Starts `test` with four long faults, and waits until all are applied.
    pub fn start_run(&self, case: &str, faults: &str, test: &str) -> Run {
        self.write("faults.toml", faults);
        let run = self.spawn(case, &format!("{test} --faults faults.toml"));
        run.wait_for_faults(self, 4);
        run
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        let _ = self.keeper.kill();
        let _ = self.keeper.wait();
    }
}

fn children_of(pid: u32) -> String {
    fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap().trim().to_owned()
}

/// A partition, a pause, a kill and a clock fault, on separate nodes. They start after about a
/// second and last a minute.
const FAULTS: &str = "faults = [
  { at-ms = 1000, duration-ms = 60000, kind = \"partition\", shape = { links = [{ from = \"n1\", \
    to = \"n2\" }] } },
  { at-ms = 1100, duration-ms = 60000, kind = \"pause\", target = { named = [\"n3\"] } },
  { at-ms = 1200, duration-ms = 60000, kind = \"kill\", target = { named = [\"n4\"] } },
  { at-ms = 1300, duration-ms = 60000, kind = \"clock\", target = { named = [\"n5\"] }, change = \
    { drift-percent = 50 } },
]
";

/// Two restarts with lost data, followed by resource faults, a command and a failpoint on separate
/// nodes. The restarts hit one follower at a time, so that no acknowledged write is lost.
const FAULTS_OF_PROCESSES: &str = "faults = [
  { at-ms = 1000, duration-ms = 1500, kind = \"restart\", target = \"one of followers\", data = \
    \"empty\" },
  { at-ms = 4500, duration-ms = 1500, kind = \"restart\", target = \"one of followers\", data = \
    \"stale\" },
  { at-ms = 8000, duration-ms = 3000, kind = \"resource\", target = { named = [\"n1\"] }, fault = \
    \"descriptors\" },
  { at-ms = 8000, duration-ms = 3000, kind = \"resource\", target = { named = [\"n2\"] }, fault = \
    { cpu-percent = 2 } },
  { at-ms = 8000, duration-ms = 3000, kind = \"resource\", target = { named = [\"n3\"] }, fault = \
    { memory-margin-kib = 256 } },
  { at-ms = 8000, duration-ms = 1000, kind = \"application\", target = { named = [\"n4\"] }, \
    command = \"snapshot\" },
  { at-ms = 8000, duration-ms = 3000, kind = \"application\", target = { named = [\"n5\"] }, \
    command = { failpoint = { at = \"before-wal-sync\", action = \"pause 60000\" } } },
]
";

/// A running test; killed when dropped.
pub struct Run {
    supervisor: Child,
    /// Its run directory, relative to the temporary directory of `Machines`.
    pub directory: String,
}

impl Run {
    pub fn wait_for_faults(&self, machines: &Machines, count: usize) {
        machines.wait_for(
            &format!("{}/internal/nemesis-journal.jsonl", self.directory),
            r#""entry":"applied""#,
            count,
        );
    }

    /// Waits for its end. Returns its exit code, and all of its output as standard output.
    pub fn finish(mut self, machines: &Machines) -> Finished {
        let status = self.supervisor.wait().unwrap();
        let stdout = machines.read(&self.directory.replace("/latest", ".log")).into_bytes();
        std::process::Output { status, stdout, stderr: Vec::new() }.into()
    }

    pub fn has_ended(&mut self) -> bool {
        self.supervisor.try_wait().unwrap().is_some()
    }

    /// Kills the harness itself, which `nsenter` has started.
    pub fn kill(&mut self) {
        let children = children_of(self.supervisor.id());
        let killed = Command::new("kill").arg("-KILL").args(children.split(' ')).status();
        assert!(killed.unwrap().success());
        self.supervisor.wait().unwrap();
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ = self.supervisor.kill();
        let _ = self.supervisor.wait();
    }
}

#[requires("root", "sshd")]
#[test]
fn a_run_survives_lost_connections_and_collects_logs() {
    let machines = Machines::start();
    let doctor = machines.run("doctor --hosts hosts.toml").expect_code(0);
    assert_eq!(doctor.stdout.matches(": ssh: started the agent").count(), COUNT, "{doctor:?}");
    // Adds disk faults if FUSE is available.
    let disk = if fs::metadata("/dev/fuse").is_ok() { ",disk" } else { "" };
    // Clock faults are scheduled more often than the others, because a clock fault that hits a
    // paused node has no effect. Reconnecting can take several seconds, during which faults are
    // skipped. The few disk faults may hit paused nodes.
    let options = "--nemesis-interval 3s --time-limit 30s --rate 200 --seed 7 --require-effect \
        partition,pause,kill,clock --json";
    let mut campaign =
        machines.labrys(&format!("{TEST} {options} --nemesis partition,pause,kill,clock=1s{disk}"));
    let campaign = campaign.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    eventually(60, "clients are working", || {
        let count = machines.read("labrys-runs/latest/history.jsonl").lines().count();
        if count > 200 { Ok(()) } else { Err(count) }
    });
    // Break every connection once. The agents must wait for the harness to reconnect.
    finish(&mut machines.inside("pkill", &["-KILL", "-x", "ssh"])).expect_code(0);
    let run = Finished::from(campaign.wait_with_output().unwrap()).expect_code(0).run_directory();
    expect_effects(&run, &["partition", "pause", "kill", "clock"]);
    for number in 1..=COUNT {
        let node = run.join(format!("nodes/n{number}"));
        for file in ["labrys-store.log", "lifecycle.jsonl", "journal.jsonl", "agent.log"] {
            let length = fs::metadata(node.join(file)).map_or(0, |metadata| metadata.len());
            assert!(length > 0, "{file} of n{number} was not collected");
        }
        assert!(!node.join("data").exists(), "the data of a valid run must not be downloaded");
    }
    let log = fs::read_to_string(run.join("internal/labrys.log")).unwrap();
    assert_eq!(log.matches("reconnected to the agent").count(), COUNT, "{log}");
    machines.expect_clean("a whole campaign");
    let directories = machines.on(1, &format!("ls {0} {0}/runs", machines.directory()));
    assert!(
        directories.stdout.contains("bin") && !directories.stdout.contains("n1"),
        "{directories:?}"
    );
    // Look for the run's directory by its seed, 7. List only `runs`, because a binary's name
    // contains its checksum, which may also start with 7.
    let runs = machines.on(1, &format!("ls {}/runs", machines.directory()));
    assert!(!runs.stdout.contains("-7"), "the run's directory is still there: {runs:?}");
    let healed = machines.run("heal labrys-runs/latest").expect_code(0);
    assert_eq!(healed.stdout.matches(": clean").count(), COUNT, "{healed:?}");
}

#[requires("root", "sshd")]
#[test]
fn a_pause_ends_while_a_command_on_another_node_is_still_running() {
    let machines = Machines::start();
    let journal = machines.path("labrys-runs/latest/internal/nemesis-journal.jsonl");
    let campaign = format!(
        "commands.slow.run = ['sh', '-c', 'until grep -q undone {}; do sleep 0.1; done']
        faults = [
          {{ at-ms = 500, duration-ms = 2000, kind = 'pause', target = 'n2' }},
          {{ at-ms = 600, duration-ms = 500, kind = 'application', target = 'n1', \
            command = {{ command = 'slow' }} }},
        ]",
        journal.display()
    );
    machines.write("campaign.toml", &campaign);
    let test = format!("{TEST} campaign.toml --nodes 3 --time-limit 8s --rate 50 --json");
    let run = machines.run(&test).expect_code(0).run_directory();
    let faults = labrys_faults::types::read_schedule(&run.join("internal/schedule.jsonl")).unwrap();
    let [pause, command] = &faults[..] else { panic!("{faults:?}") };
    assert!(pause.resolved.to_string() == "pause n2" && command.took_effect, "{faults:?}");
}

#[requires("root", "sshd")]
#[test]
#[ignore = "slow: up to a minute on several ssh machines"]
fn resource_faults_and_restarts_on_machines_leave_nothing_behind() {
    let machines = Machines::start();
    machines.write("faults.toml", FAULTS_OF_PROCESSES);
    let options =
        "--faults faults.toml --require-effect none --time-limit 13s --rate 200 --seed 3 --json";
    let run = machines.run(&format!("{TEST} {options}")).expect_code(0).run_directory();
    assert_eq!((effective(&run, "restart"), effective(&run, "application")), (2, 2));
    assert!(
        effective(&run, "resource") >= 2,
        "only the memory limit may have no effect, if nothing was allocated"
    );
    for fault in labrys_faults::types::read_schedule(&run.join("internal/schedule.jsonl")).unwrap()
    {
        assert!(fault.took_effect || fault.resolved.to_string().contains("memory"), "{fault:?}");
    }
    machines.expect_clean("processes that lacked resources and started again");
    let copies = machines.on(1, &format!("ls {}/runs", machines.directory()));
    assert_eq!(copies.stdout, "", "a directory of the run is still there");
}

#[requires("root", "sshd", "python3")]
#[test]
fn nodes_on_machines_get_the_files_of_their_description() {
    let machines = Machines::start();
    // The example system's server is a file next to its description, so Labrys must upload that
    // file to the machine.
    let options = "--system example --nodes 1 --nemesis none --time-limit 2s --json";
    let run = machines.run(&format!("{TEST} {options}")).expect_code(0).run_directory();
    let files = names_in(run.join("nodes/n1"));
    assert!(
        files.iter().any(|name| name == "agent.log") && !files.iter().any(|name| name == "system"),
        "{files:?}"
    );
    machines.expect_clean("a system with files of its own");
}

#[requires("root", "sshd")]
#[test]
fn the_store_is_uploaded_beside_a_role_with_another_program() {
    let machines = Machines::three();
    // No search finds this name, here or on the machines.
    let store = machines.path("renamed-store");
    fs::rename(machines.path("labrys-store"), &store).unwrap();
    let options = "--system mixed.toml --nemesis none --time-limit 2s";
    // In each of these, the node program is `sleep`.
    for (role, top) in [("app", ""), ("web", "upgrade-to = 'sleep'")] {
        let system = format!(
            "{top}\nclient = {{ etcd = {{}} }}\n\
             roles.db = {{ system = 'labrys-store', clients = true }}\n\
             roles.{role}.start = ['sleep', '999']"
        );
        machines.write("mixed.toml", &system);
        let mut test = machines.labrys(&format!("{TEST} {options}"));
        finish(test.env("LABRYS_STORE_BINARY", &store)).expect_code(0);
    }
    machines.expect_clean("a store beside another role");
}

#[requires("root", "sshd")]
#[test]
fn an_attached_cluster_gets_only_allowed_faults_and_survives() {
    let machines = Machines::start();
    // Starts the cluster without Labrys. `/run/store.pid` holds a node's PID, and `/run/start.sh`
    // restarts it.
    let peers: Vec<String> =
        (1..=COUNT).map(|number| format!("{number}=10.9.0.{number}:7000")).collect();
    let store = machines.path("labrys-store").display().to_string();
    let peers = peers.join(",");
    for number in 1..=COUNT {
        let node = format!("exec {store} --id {number} --peers {peers} --data-dir /run/store");
        let start = format!(
            "setsid sh -c 'echo $$ > /run/store.pid; {node}' < /dev/null >> /run/store.log 2>&1 &"
        );
        let script = format!(
            "mkdir -p /run/store; cat > /run/start.sh << 'END'\n{start}\nEND\nsh /run/start.sh"
        );
        machines.on(number, &script).expect_code(0);
    }
    let allowed = "faults = true\n\
        process = { pid = \"cat /run/store.pid\", restart = \"sh /run/start.sh\" }\n";
    machines.write("running.toml", &format!("{allowed}{}", machines.read("hosts.toml")));
    machines.write("faults.py", "def mine(cluster, random): cluster.targets[0].kill()");
    machines.write("own.toml", "own-faults.mine = { file = 'faults.py', needs = ['kill'] }");
    let faults = "own.toml --nemesis partition,pause,kill,mine --nemesis-interval 2s --seed 7";
    let test = format!(
        "test --swarm false --attach running.toml {faults} --time-limit 15s --rate 200 --json"
    );
    let run = machines.run(&test).expect_code(0).run_directory();
    expect_effects(&run, &["partition", "pause", "kill", "own"]);
    machines.expect_clean("faults in a running cluster");
    for number in 1..=COUNT {
        let state =
            machines.on(number, "grep State /proc/$(cat /run/store.pid)/status").expect_code(0);
        assert!(!state.stdout.contains("T (stopped)"), "n{number}: {state:?}");
    }
}

#[requires("root", "sshd")]
#[test]
#[ignore = "slow: up to a minute on several ssh machines"]
fn heal_cleans_every_machine_after_any_interruption_of_a_run() {
    let machines = Machines::start();
    let on_all = |script: &str| {
        (1..=COUNT).map(|number| machines.on(number, script)).collect::<Vec<Finished>>()
    };
    let heal = |run: &Run, case: &str| {
        let command = format!("heal {}", run.directory);
        machines.run(&command).expect_code(0);
        machines.expect_clean(case);
        let again = machines.run(&command).expect_code(0);
        assert_eq!(again.stdout.matches(": clean").count(), COUNT, "{case}: {again:?}");
        // A full disk has no room to record an undo, so in that case the second `heal` undoes the
        // faults again.
        assert!(case == "disk-full" || !again.stdout.contains("undone"), "{case}: {again:?}");
    };

    let case = "harness-killed";
    let mut run = machines.run_with_faults(case);
    let traces = machines.traces(1..=COUNT);
    for trace in ["LABRYS-", "T (stopped)"] {
        assert!(traces.contains(trace), "no {trace} while the faults are applied: {traces}");
    }
    machines
        .run(&format!("heal {}", run.directory))
        .expect_code(ENVIRONMENT)
        .expect_words(&["has not ended"]);
    run.kill();
    heal(&run, case);

    let case = "agents-killed";
    let mut run = machines.run_with_faults(case);
    run.kill();
    for killed in on_all("pkill -KILL -f 'agent serve'") {
        killed.expect_code(0);
    }
    assert!(machines.traces(1..=COUNT).contains("T (stopped)"), "no agent was left to heal");
    heal(&run, case);

    let case = "disk-full";
    let mut run = machines.run_with_faults(case);
    for filled in on_all(&format!("cat /dev/zero > {}/filling", machines.directory())) {
        filled.expect_words(&["No space left"]);
    }
    // A machine with a full disk counts as lost, which ends the run.
    assert_eq!(run.supervisor.wait().unwrap().code(), Some(ENVIRONMENT));
    heal(&run, case);
    on_all(&format!("rm {}/filling", machines.directory()));

    let case = "connection-cut";
    let mut run = machines.run_with_faults(case);
    let switch = |state: &str| {
        for number in 1..=COUNT {
            let link = format!("to-vm{number}");
            finish(&mut machines.inside("ip", &["link", "set", &link, state])).expect_code(0);
        }
    };
    switch("down");
    // Each agent heals its own machine and exits. The machines are unreachable over ssh, so watch
    // the agents' processes from the control machine, whose PID namespace contains them.
    eventually(60, "the agents have healed and exited", || {
        nothing(finish(&mut machines.inside("pgrep", &["-f", "agent serve"])).stdout)
    });
    switch("up");
    eventually(60, "the run has ended", || match run.supervisor.try_wait().unwrap() {
        Some(status) if status.code() == Some(ENVIRONMENT) => Ok(()),
        other => Err(other),
    });
    let printed = machines.read("connection-cut.log");
    assert!(printed.contains("it had received nothing for 10.0 s"), "{printed}");
    machines.expect_clean("the agents have healed by themselves");
    heal(&run, case);
}

/// A pause that outlasts the agent that applies it.
const LONG_PAUSE: &str = "faults = [{ at-ms = 1000, duration-ms = 12000, kind = \"pause\", target \
    = { named = [\"n3\"] } }]\n";

#[requires("root", "sshd")]
#[test]
#[ignore = "slow: up to a minute on several ssh machines"]
fn a_fault_whose_agent_dies_is_recorded_as_ended_early() {
    let machines = Machines::start();
    machines.write("pause.toml", LONG_PAUSE);
    let mut test =
        machines.labrys(&format!("{TEST} --rate 50 --time-limit 14s --faults pause.toml --json"));
    let test = test.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    eventually(60, "the node is paused", || {
        let journal = machines.read("labrys-runs/latest/internal/nemesis-journal.jsonl");
        if journal.contains("\"entry\":\"applied\"") { Ok(()) } else { Err(journal) }
    });
    machines.on(3, "pkill -KILL -f 'agent serve'").expect_code(0);
    let run = Finished::from(test.wait_with_output().unwrap()).expect_code(0).run_directory();
    let schedule = fs::read_to_string(run.join("internal/schedule.jsonl")).unwrap();
    for part in [
        "\"took_effect\":true",
        "\"effect\":\"process-stopped\"",
        "\"effect\":\"ended-early\"",
        "had exited",
    ] {
        assert!(schedule.contains(part), "no {part} in {schedule}");
    }
    let history = fs::read_to_string(run.join("history.jsonl")).unwrap();
    assert!(
        history.contains("s early on n3 by a restarted agent"),
        "the history must record the early end, so that the report can draw it"
    );
    machines.expect_clean("an agent was killed during a run");
}

#[requires("root", "sshd")]
#[test]
fn an_unusable_machine_is_reported_with_the_fix() {
    let machines = Machines::start();
    let known = machines.read("known_hosts");
    let known =
        known.lines().filter(|line| !line.starts_with("10.9.0.3,")).map(|line| format!("{line}\n"));
    machines.write("known_hosts", &known.collect::<String>());
    let inventory = machines.read("hosts.toml").replace("10.9.0.4", "10.9.0.99");
    machines.write("hosts.toml", &inventory);
    // Only `labrys doctor` reads clocks.toml, so the test never changes a real clock.
    machines.write("clocks.toml", &format!("real-clock = true\n{inventory}"));
    let refused = machines.run(TEST).expect_code(ENVIRONMENT).expect_words(&[
        "n3: the host key of 10.9.0.3 is not known. Add it with `ssh-keyscan",
        "n4: 10.9.0.99 cannot be reached",
    ]);
    assert!(!refused.stderr.contains("n1:"), "{refused:?}");
    let diagnosis =
        machines.run("doctor --hosts clocks.toml --json").expect_code(ENVIRONMENT).json();
    let probes = || diagnosis["probes"].as_array().unwrap().iter();
    let missing = probes()
        .filter(|probe| probe["status"] == "missing")
        .filter_map(|probe| probe["name"].as_str());
    assert_eq!(missing.collect::<Vec<_>>(), ["n3: ssh", "n4: ssh"]);
    assert_eq!(probes().find(|probe| probe["name"] == "n1: real-clock").unwrap()["status"], "ok");
    // The usable machines were left unchanged.
    eventually(30, "no agent is left", || nothing(machines.traces([1, 2, 5])));
}
