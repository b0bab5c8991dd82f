//! The testbed of network namespaces and its hosts.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use labrys_host::{DaemonSpec, Host, HostError, ProcessIdentity, ProcessState, Signal};
use labrys_testbed::namespaces::TestNamespaces;
use labrys_testbed::{
    LocalHost, LocalTestbed, NetnsTestbedConfig, TestbedIdentity, TestbedNode, hosts_from,
    lifecycle,
};

use super::scenario::{
    Body, FLAG, Identity, Result, Scenario, contains, eventually, open_directory, same,
};

pub const TESTS: &[Body] = &[
    ("five_nodes_reach_each_other", five_nodes),
    ("a_rule_in_a_node_cuts_one_direction_of_one_link", cut),
    ("a_daemon_is_started_stopped_continued_and_killed", daemon),
    ("an_unexpected_exit_is_distinguished_from_a_kill", unexpected_end),
    ("signals_reach_detached_processes_and_spare_commands", detached),
    ("a_listener_outside_the_node_is_detected", unknown_listener),
    ("another_process_has_the_same_hosts", share),
    ("a_full_disk_is_named_and_leaves_no_daemon", full_disk),
    ("a_number_of_nodes_that_does_not_fit_is_refused", node_count),
    ("a_command_that_times_out_is_killed_with_its_children", endless),
];

pub const ROOT_TESTS: &[Body] =
    &[("urgent_commands_have_priority_but_their_daemons_do_not", urgent)];

pub const BODIES: &[Body] = &[("share_as_nemesis", share_as_nemesis)];

/// Runs a scenario in a directory of its own.
pub fn in_directory(identity: Identity, scenario: &str) -> Result {
    let directory = open_directory()?;
    Scenario::new(identity, scenario, &[&directory.path().to_string_lossy()]).succeed().map(|_| ())
}

fn directory_of(arguments: &[String]) -> Result<&Path> {
    Ok(Path::new(arguments.first().ok_or("no directory")?))
}

/// A testbed of network namespaces.
struct Built {
    hosts: Vec<Arc<dyn Host>>,
    config: NetnsTestbedConfig,
}

fn build(namespaces: &TestNamespaces, count: usize, arguments: &[String]) -> Result<Built> {
    let testbed = LocalTestbed::netns(
        Some(namespaces),
        &labrys_config::inventory::numbered_names(count),
        &directory_of(arguments)?.join("nodes"),
    )?;
    Ok(Built {
        hosts: testbed.hosts.into_iter().map(|(host, _)| host).collect(),
        config: testbed.config,
    })
}

fn shell(directory: &Path, script: &str) -> DaemonSpec {
    DaemonSpec {
        program: "/bin/sh".into(),
        args: vec!["-c".to_owned(), script.to_owned()],
        env: vec![("GREETING".to_owned(), "hello".to_owned())],
        directory: directory.join("data"),
        log_file: directory.join("logs/daemon.log"),
        ..DaemonSpec::default()
    }
}

fn five_nodes(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    let begin = Instant::now();
    let testbed = build(namespaces, 5, arguments)?;
    println!("built in {} ms", begin.elapsed().as_millis());
    let hosts = testbed.hosts;
    same("hosts", hosts.len(), 5)?;
    for (host, node) in hosts.iter().zip(&testbed.config.nodes) {
        same("address", host.address(), node.address)?;
        let addresses = host.run("ip", &["-oneline", "address", "show"])?;
        contains(&addresses, &format!("eth0    inet {}/24", node.address))?;
        same("IPv6 outside the loopback device", addresses.matches("inet6 fe80").count(), 0)?;
    }
    let failed = hosts[0].run("sh", &["-c", "echo why >&2; exit 3"]).expect_err("exit status 3");
    contains(failed, "n1: `sh -c echo why >&2; exit 3` failed: exit status: 3: why")?;
    let missing = hosts[0].run("no-such-program", &[]).expect_err("no such program");
    contains(missing, "n1: `no-such-program` failed: ")
}

fn endless(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    let testbed = build(namespaces, 1, arguments)?;
    let host = local_host(&testbed.config.nodes[0])?;
    // The shell's child holds the output pipes too, so `run_within` would hang if it killed only
    // the shell.
    let number = directory_of(arguments)?.join("number");
    let script = format!("sleep 100000 & echo $! > {}; wait", number.display());
    let error = host
        .run_within(Duration::from_secs(2), "sh", &["-c", &script])
        .expect_err("the command times out");
    contains(error, "it did not exit within 2.0 s; it was killed")?;
    let child = std::fs::read_to_string(&number)?;
    eventually("the shell's child is gone, too", || {
        !Path::new("/proc").join(child.trim()).exists()
    })?;
    same("commands that end", host.run("echo", &["hello"])?.as_str(), "hello\n")
}

fn urgent(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    const GROUP: &str = "/proc/self/autogroup";
    let testbed = build(namespaces, 1, arguments)?;
    let plain = &testbed.hosts[0];
    let urgent = &hosts_from(&testbed.config)?[0];
    plain.run("sh", &["-c", &format!("printf %s -1 > {GROUP}")])?;
    contains(plain.run("cat", &[GROUP])?, "nice 0")?;
    contains(urgent.run("cat", &[GROUP])?, "nice -10")?;
    let daemon = urgent.start_daemon(&shell(directory_of(arguments)?, "exec sleep 100000"))?;
    contains(std::fs::read_to_string(format!("/proc/{}/autogroup", daemon.pid))?, "nice 0")
}

/// Returns a node's host as a [`LocalHost`], which can open sockets in the node's network.
pub fn local_host(node: &TestbedNode) -> Result<LocalHost> {
    let namespace = Path::new("/run/netns").join(&node.name);
    Ok(LocalHost::new(&node.name, node.address, &namespace, &node.directory)?)
}

fn cut(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    let testbed = build(namespaces, 3, arguments)?;
    let hosts = testbed.config.nodes.iter().map(local_host).collect::<Result<Vec<_>>>()?;
    let [first, second, third] = &hosts[..] else { return Err("three nodes".into()) };
    let target = SocketAddr::new(first.address(), 7000);
    let _listener = first.in_network(|| TcpListener::bind(target))??;
    let connect = |from: &LocalHost, timeout: u64| {
        let tried =
            from.in_network(|| TcpStream::connect_timeout(&target, Duration::from_millis(timeout)));
        tried.map(|connected| connected.map(|_| ()).map_err(|error| error.kind()))
    };
    same("before the cut", connect(second, 5000)?, Ok(()))?;
    first.run("iptables", &["-w", "-A", "INPUT", "-s", "10.0.0.2", "-j", "DROP"])?;
    same("across the cut", connect(second, 200)?, Err(ErrorKind::TimedOut))?;
    same("beside the cut", connect(third, 5000)?, Ok(()))?;
    let counters = first.run("iptables", &["-w", "-nvxL", "INPUT"])?;
    let rule = counters.lines().find(|line| line.contains("10.0.0.2")).ok_or("no rule")?;
    let packets = rule.split_ascii_whitespace().next().and_then(|count| count.parse::<u64>().ok());
    same("the rule has counted packets", packets.is_some_and(|packets| packets > 0), true)?;
    let elsewhere = second.run("iptables", &["-w", "-nvxL", "INPUT"])?;
    same("the rule is in one node only", elsewhere.contains("10.0.0.2"), false)?;
    first.run("iptables", &["-w", "-D", "INPUT", "-s", "10.0.0.2", "-j", "DROP"])?;
    same("after the cut", connect(second, 5000)?, Ok(()))
}

fn daemon(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    let testbed = build(namespaces, 1, arguments)?;
    let host = &testbed.hosts[0];
    let directory = directory_of(arguments)?;
    let log = directory.join("logs/daemon.log");
    same("before the first start", host.daemon()?, None)?;

    let spec = shell(
        directory,
        "echo $GREETING in $PWD; ip -oneline address show dev eth0; exec sleep 1000",
    );
    let first = host.start_daemon(&spec)?;
    same("the current daemon", host.daemon()?, Some(first))?;
    same("state", host.process_state(first)?, ProcessState::Running)?;
    eventually("the daemon's output is in its log", || {
        let written = std::fs::read_to_string(&log).unwrap_or_default();
        written.contains(&format!("hello in {}", spec.directory.display()))
            && written.contains("10.0.0.1/24")
    })?;
    let session = nix::unistd::getsid(Some(nix::unistd::Pid::from_raw(first.pid)))?;
    same("the daemon's session ID", session.as_raw(), first.pid)?;
    contains(host.start_daemon(&spec).expect_err("a daemon is already running"), "still alive")?;

    host.signal(first, Signal::Stop)?;
    eventually("the daemon is stopped", || {
        host.process_state(first).is_ok_and(|state| state == ProcessState::Stopped)
    })?;
    host.signal(first, Signal::Continue)?;
    eventually("the daemon runs again", || {
        host.process_state(first).is_ok_and(|state| state == ProcessState::Running)
    })?;
    host.signal(first, Signal::Kill)?;
    eventually("the daemon exits", || {
        host.process_state(first).is_ok_and(|state| state == ProcessState::Gone)
    })?;
    contains(host.signal(first, Signal::Continue).expect_err("the daemon has exited"), "is gone")?;

    let second = host.start_daemon(&spec)?;
    same("the new daemon equals the old one", first == second, false)?;
    same("the current daemon", host.daemon()?, Some(second))?;
    // Simulate PID reuse: the same PID with an earlier start time.
    let earlier =
        labrys_host::ProcessIdentity { pid: second.pid, start_ticks: second.start_ticks - 1 };
    same("an earlier process", host.process_state(earlier)?, ProcessState::Gone)?;
    host.signal(earlier, Signal::Kill).expect_err("the PID belongs to another process");
    same("the new daemon's state", host.process_state(second)?, ProcessState::Running)
}

fn exits(
    host: &Arc<dyn Host>,
    config: &NetnsTestbedConfig,
) -> Vec<(Option<i32>, Option<i32>, bool)> {
    let exits = lifecycle::exits(host.as_ref(), &config.nodes[0].directory).unwrap_or_default();
    exits.iter().map(|exit| (exit.exit_code, exit.killed_by, exit.expected)).collect()
}

fn unexpected_end(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    let testbed = build(namespaces, 1, arguments)?;
    let host = &testbed.hosts[0];
    let directory = directory_of(arguments)?;
    let mut wanted = Vec::new();
    for (script, exit_code, killed_by) in [
        ("exit 101", Some(101), None),
        ("kill -ABRT $$", None, Some(6)),
        ("kill -KILL $$", None, Some(9)),
    ] {
        host.start_daemon(&shell(directory, script))?;
        wanted.push((exit_code, killed_by, false));
        eventually("the exit is recorded", || exits(host, &testbed.config) == wanted)?;
    }
    for (signal, number) in [(Signal::Kill, 9), (Signal::Terminate, 15)] {
        let daemon = host.start_daemon(&shell(directory, "exec sleep 1000"))?;
        host.signal(daemon, signal)?;
        wanted.push((None, Some(number), true));
        eventually("the exit is recorded as expected", || exits(host, &testbed.config) == wanted)?;
    }
    let missing = DaemonSpec { program: "/no/such/program".into(), ..shell(directory, "") };
    contains(
        host.start_daemon(&missing).expect_err("no program"),
        "`/no/such/program -c ` failed: No such",
    )
}

/// Waits until the file `name` has a pid, and returns that process.
fn process_in(directory: &Path, name: &str) -> Result<ProcessIdentity> {
    let read = || {
        let pid: i32 = std::fs::read_to_string(directory.join(name)).ok()?.trim().parse().ok()?;
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let start_ticks =
            stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(19)?.parse().ok()?;
        Some(ProcessIdentity { pid, start_ticks })
    };
    eventually("the pid is written", || read().is_some())?;
    Ok(read().ok_or("the process is gone")?)
}

fn detached(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    let testbed = build(namespaces, 1, arguments)?;
    let host = &testbed.hosts[0];
    let directory = directory_of(arguments)?;
    let sleeper =
        |name: &str| format!("sh -c 'echo $$ > {}/{name}; exec sleep 1000'", directory.display());
    let detach = |wrapper: &str, name: &str| {
        format!("(setsid {wrapper} {} >/dev/null 2>&1 &)", sleeper(name))
    };
    // Signals must reach three kinds of detached processes. `forked` has left the daemon's session
    // and cleared its environment. `container` has its own network namespace. `service` does not
    // descend from the daemon, like a process that a container runtime starts.
    let script = format!(
        "{}; {}; exec sleep 1000",
        detach("env -i", "forked"),
        detach("unshare -n", "container")
    );
    let daemon = host.start_daemon(&shell(directory, &script))?;
    host.run("sh", &["-c", &detach("", "service")])?;
    let members = ["forked", "container", "service"].map(|name| process_in(directory, name));
    let members = members.into_iter().collect::<Result<Vec<_>>>()?;
    let runner = Arc::clone(host);
    let script = sleeper("command");
    std::thread::spawn(move || runner.run_within(Duration::from_secs(600), "sh", &["-c", &script]));
    let command = process_in(directory, "command")?;
    let is_in = |process, state| host.process_state(process).is_ok_and(|found| found == state);
    for (signal, state) in [
        (Signal::Stop, ProcessState::Stopped),
        (Signal::Continue, ProcessState::Running),
        (Signal::Kill, ProcessState::Gone),
    ] {
        host.signal(daemon, signal)?;
        eventually("all processes get the signal", || {
            members.iter().all(|member| is_in(*member, state))
        })?;
        same("a command of the harness", host.process_state(command)?, ProcessState::Running)?;
    }
    Ok(())
}

fn unknown_listener(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    let testbed = build(namespaces, 1, arguments)?;
    let node = &testbed.config.nodes[0];
    let host = local_host(node)?;
    host.start_daemon(&shell(directory_of(arguments)?, "exec sleep 1000"))?;
    same("without a listener", host.has_unknown_listener(7000)?, false)?;
    let _listener = host.in_network(|| TcpListener::bind((node.address, 7000)))??;
    same("with a listener of another process", host.has_unknown_listener(7000)?, true)
}

/// Acts as the harness and starts a daemon. A second process acts as the nemesis: it kills that
/// daemon and starts a new one.
fn share(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    let testbed = build(namespaces, 2, arguments)?;
    let host = &testbed.hosts[0];
    let directory = directory_of(arguments)?;
    let config = serde_json::to_string(&testbed.config)?;
    let mine = host.start_daemon(&shell(directory, "exec sleep 1000"))?;

    let as_nemesis = |config: &str| {
        let program = std::fs::File::open("/proc/self/exe")?;
        let mut command = Command::new("/proc/self/fd/0");
        command
            .args([FLAG, "share_as_nemesis", &directory.to_string_lossy(), config])
            .stdin(program);
        command.output()
    };
    let output = as_nemesis(&config)?;
    same(
        "the nemesis",
        (output.status.code(), String::from_utf8_lossy(&output.stderr).as_ref()),
        (Some(0), ""),
    )?;

    same("the first daemon's state", host.process_state(mine)?, ProcessState::Gone)?;
    let theirs = host.daemon()?.ok_or("no daemon")?;
    same("the new daemon equals the old one", theirs == mine, false)?;
    eventually("the first daemon's exit is recorded as expected", || {
        exits(host, &testbed.config) == [(None, Some(9), true)]
    })?;

    // The new daemon is an orphan, so only init sees its exit.
    host.write_file(&directory.join("data/stop"), b"")?;
    eventually("the second daemon's exit is recorded as unexpected", || {
        exits(host, &testbed.config) == [(None, Some(9), true), (Some(42), None, false)]
    })?;

    let identity = &testbed.config.identity;
    let later =
        TestbedIdentity { init_start_ticks: identity.init_start_ticks + 1, ..identity.clone() };
    let other = NetnsTestbedConfig { identity: later, ..testbed.config.clone() };
    let refused = hosts_from(&other).err().ok_or("hosts of another testbed")?;
    contains(refused, "belongs to a different testbed")
}

fn share_as_nemesis(_: &TestNamespaces, arguments: &[String]) -> Result {
    let [directory, config] = arguments else { return Err("two arguments".into()) };
    let config: NetnsTestbedConfig = serde_json::from_str(config)?;
    let hosts = hosts_from(&config)?;
    let found = hosts[0].daemon()?.ok_or("no daemon")?;
    hosts[0].signal(found, Signal::Kill)?;
    eventually("the daemon exits", || {
        hosts[0].process_state(found).is_ok_and(|state| state == ProcessState::Gone)
    })?;
    let script = "while [ ! -e stop ]; do sleep 0.01; done; exit 42";
    hosts[0].start_daemon(&shell(Path::new(directory), script))?;
    Ok(())
}

fn full_disk(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    let directory = directory_of(arguments)?;
    let nodes = directory.join("nodes");
    std::fs::create_dir_all(&nodes)?;
    let flags = nix::mount::MsFlags::empty();
    nix::mount::mount(Some("tmpfs"), &nodes, Some("tmpfs"), flags, Some("size=64k"))?;
    let testbed = build(namespaces, 1, arguments)?;
    let host = &testbed.hosts[0];
    // Fill the disk completely.
    let full = std::fs::write(nodes.join("ballast"), vec![0_u8; 1 << 17]).expect_err("64 KiB");
    same("ballast", full.kind(), ErrorKind::StorageFull)?;
    let error = host.start_daemon(&shell(directory, "exec sleep 1000")).expect_err("a full disk");
    let HostError::File { ref path, ref source, .. } = error else {
        return Err(format!("{error:?}").into());
    };
    same("reason", source.kind(), ErrorKind::StorageFull)?;
    same("the path is in n1's directory", path.starts_with(nodes.join("n1")), true)?;
    contains(&error, "No space left on device")?;
    let sleepers = Command::new("ps").args(["-eo", "comm="]).output()?;
    same("a daemon is left", String::from_utf8_lossy(&sleepers.stdout).contains("sleep"), false)
}

fn node_count(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    for count in [0, 251] {
        let refused = LocalTestbed::netns(
            Some(namespaces),
            &labrys_config::inventory::numbered_names(count),
            directory_of(arguments)?,
        )
        .err()
        .ok_or("built")?;
        contains(refused, &format!("1 to 250 nodes, not {count}"))?;
    }
    Ok(())
}
