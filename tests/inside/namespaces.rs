//! Tests of the namespaces of a run: their creation, the relaying of signals and exit codes, and
//! cleanup.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use labrys_host::DaemonSpec;
use labrys_run::doctor::examine;
use labrys_testbed::lifecycle::ORPHANS_FILE;
use labrys_testbed::namespaces::{MARKER_VARIABLE, Namespaces, TestNamespaces, namespace_inode};
use labrys_testbed::probe::{Diagnosis, ProbeStatus};
use labrys_testbed::{LocalTestbed, TestbedIdentity};
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::unistd::{Pid, getpgrp};
use serde::{Deserialize, Serialize};

use super::Case;
use super::scenario::{
    Body, Identity, Result, Scenario, contains, eventually, open_directory, same,
};

pub const CASES: &[Case] = &[
    ("exit_codes_are_relayed", exit_codes_are_relayed),
    ("inside_everything_is_new_and_root_is_the_user", inside_everything_is_new),
    ("a_harness_killed_by_a_signal_is_an_environment_failure", a_killed_harness_is_255),
    ("ctrl_c_reaches_the_harness_once", ctrl_c_reaches_the_harness_once),
    ("an_ignored_hangup_is_not_forwarded", an_ignored_hangup_is_not_forwarded),
    ("a_false_marker_is_refused", a_false_marker_is_refused),
    ("the_doctor_tests_every_requirement_and_undoes_it", the_doctor_tests_every_requirement),
    ("orphans_are_reaped_and_noted", orphans_are_reaped_and_noted),
    ("kill_9_of_the_parent_leaves_nothing", |identity| {
        kill_leaves_nothing(identity, Victim::Parent)
    }),
    ("kill_9_of_init_leaves_nothing", |identity| kill_leaves_nothing(identity, Victim::Init)),
    ("kill_9_of_the_harness_leaves_nothing", |identity| {
        kill_leaves_nothing(identity, Victim::Harness)
    }),
    (
        "a_testbed_can_be_ended_from_outside_any_number_of_times",
        a_testbed_can_be_ended_from_outside,
    ),
];

/// Tests that do not apply to root.
pub const CASES_OF_ORDINARY_USERS: &[Case] =
    &[("forbidden_user_namespaces_are_explained", forbidden_user_namespaces_are_explained)];

pub const BODIES: &[Body] = &[
    ("exit", |_, arguments| std::process::exit(arguments.first().ok_or("no code")?.parse()?)),
    ("inspect_namespaces", inspect_namespaces),
    ("die", die),
    ("count_signals", count_signals),
    ("without_user_namespaces", without_user_namespaces),
    ("examine_twice", examine_twice),
    ("leave_orphans", leave_orphans),
    ("park", park),
];

fn exit_codes_are_relayed(identity: Identity) -> Result {
    for code in [0, 1, 2, 254, 255] {
        let finished = Scenario::new(identity, "exit", &[&code.to_string()]).run()?;
        same("exit code", finished.code, Some(code))?;
        same("standard error", finished.stderr.as_str(), "")?;
    }
    Ok(())
}

fn inside_everything_is_new(identity: Identity) -> Result {
    let printed =
        Scenario::new(identity, "inspect_namespaces", &["two words", "ünïcode"]).succeed()?;
    contains(&printed, "two words|ünïcode")?;
    contains(
        &printed,
        if identity == Identity::Root { "user namespace: false" } else { "user namespace: true" },
    )
}

fn inspect_namespaces(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    let here = Namespaces::of_this_process()?;
    let outside = namespaces.outside();
    same("inside", &here, namespaces.inside())?;
    for (name, inner, outer) in [
        ("network", here.network, outside.network),
        ("mount", here.mount, outside.mount),
        ("PID", here.pid, outside.pid),
    ] {
        if inner == outer {
            return Err(format!("the {name} namespace is the one outside").into());
        }
    }
    same("user namespace is new", here.user != outside.user, namespaces.has_user_namespace())?;
    same("user", nix::unistd::geteuid().is_root(), true)?;
    same("/proc is of this PID namespace", processes()?.iter().all(|pid| *pid < 1000), true)?;
    same("parent", nix::unistd::getppid().as_raw(), 1)?;
    let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
    std::net::TcpStream::connect(listener.local_addr()?).map_err(|e| format!("loopback: {e}"))?;
    std::fs::write("/run/ours", "ours").map_err(|error| format!("/run: {error}"))?;
    println!("{}", arguments.join("|"));
    println!("user namespace: {}", namespaces.has_user_namespace());
    Ok(())
}

fn a_killed_harness_is_255(identity: Identity) -> Result {
    for (signal, name) in [("9", "SIGKILL"), ("6", "SIGABRT")] {
        let finished = Scenario::new(identity, "die", &[signal]).run()?;
        same("exit code", finished.code, Some(255))?;
        contains(&finished.stderr, &format!("the harness was killed by {name}"))?;
        same("lines of explanation", finished.stderr.lines().count(), 1)?;
    }
    Ok(())
}

fn die(_: &TestNamespaces, arguments: &[String]) -> Result {
    let number: i32 =
        arguments.first().and_then(|number| number.parse().ok()).ok_or("no signal")?;
    kill(nix::unistd::getpid(), Signal::try_from(number)?)?;
    Err("survived".into())
}

fn ctrl_c_reaches_the_harness_once(identity: Identity) -> Result {
    let mut running = Scenario::new(identity, "count_signals", &[]).start()?;
    let group = running.line()?;
    // The group would read as 0 if its leader were outside the PID namespace.
    same("the harness's process group, led by init", group, "1".to_owned())?;
    // Like a terminal, signal the whole foreground process group, which is the parent's.
    killpg(Pid::from_raw(running.pid()), Signal::SIGINT)?;
    same("first signal", running.line()?, "SIGINT".to_owned())?;
    running.signal(Signal::SIGTERM)?;
    same("second signal", running.line()?, "SIGTERM".to_owned())?;
    same("exit code", running.finish()?.code, Some(7))
}

/// Prints its process group and then each signal. Exits with 7 on SIGTERM.
fn count_signals(_: &TestNamespaces, _: &[String]) -> Result {
    let signals: SigSet = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP].into_iter().collect();
    signals.thread_block()?;
    println!("{}", getpgrp());
    loop {
        let signal = signals.wait()?;
        println!("{signal}");
        if signal == Signal::SIGTERM {
            std::process::exit(7);
        }
    }
}

fn an_ignored_hangup_is_not_forwarded(identity: Identity) -> Result {
    // Ignored signals are inherited, as under `nohup`.
    let mut running = Scenario::new(identity, "count_signals", &[]).ignoring_hangup().start()?;
    running.line()?;
    running.signal(Signal::SIGHUP)?;
    running.signal(Signal::SIGTERM)?;
    same("first signal", running.line()?, "SIGTERM".to_owned())?;
    same("exit code", running.finish()?.code, Some(7))
}

fn a_false_marker_is_refused(identity: Identity) -> Result {
    let honest = Namespaces::of_this_process()?;
    let outside = serde_json::to_string(&honest)?;
    let same_namespaces = format!(r#"{{"user_namespace":true,"outside":{outside}}}"#);
    for marker in ["yes", "{}", &same_namespaces] {
        let finished =
            Scenario::new(identity, "exit", &["0"]).env(MARKER_VARIABLE, marker).run()?;
        same("exit code", finished.code, Some(255))?;
        contains(&finished.stderr, "Unset it")?;
    }
    Ok(())
}

fn forbidden_user_namespaces_are_explained(identity: Identity) -> Result {
    let printed = Scenario::new(identity, "without_user_namespaces", &[]).succeed()?;
    contains(&printed, "code 255")?;
    contains(&printed, "user.max_user_namespaces is 0")?;
    contains(&printed, "sudo sysctl -w user.max_user_namespaces=")
}

/// Runs a scenario as if the machine forbade user namespaces. Each user namespace has its own
/// `max_user_namespaces`, so we can set ours to 0. The scenario runs without capabilities, like a
/// process of an ordinary user.
fn without_user_namespaces(_: &TestNamespaces, _: &[String]) -> Result {
    std::fs::write("/proc/sys/user/max_user_namespaces", "0")?;
    let output = Command::new("setpriv")
        .args([
            "--bounding-set",
            "-all",
            "--inh-caps",
            "-all",
            "/proc/self/fd/0",
            super::scenario::FLAG,
            "exit",
            "0",
        ])
        .stdin(std::fs::File::open("/proc/self/exe")?)
        .env_remove(MARKER_VARIABLE)
        .output()
        .map_err(|error| format!("setpriv: {error}"))?;
    println!(
        "code {:?}: {}",
        output.status.code().unwrap_or(-1),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

fn the_doctor_tests_every_requirement(identity: Identity) -> Result {
    let printed = Scenario::new(identity, "examine_twice", &[]).succeed()?;
    let diagnosis: Diagnosis = serde_json::from_str(&printed)?;
    let status = |name: &str| {
        diagnosis.probes.iter().find(|probe| probe.name == name).map(|probe| probe.status)
    };
    for name in ["namespaces", "network-namespaces"] {
        same(name, status(name), Some(ProbeStatus::Ok))?;
    }
    let is_any_not_tested =
        diagnosis.probes.iter().any(|probe| probe.status == ProbeStatus::NotTested);
    same("a probe was not tested inside", is_any_not_tested, false)?;
    // The testbed tests need iptables too, so it must be installed.
    same("iptables", status("iptables"), Some(ProbeStatus::Ok))
}

/// Runs the doctor's probes twice. If the first pass left anything behind, the second would fail.
fn examine_twice(namespaces: &TestNamespaces, _: &[String]) -> Result {
    let system = labrys_catalog::load::find("labrys-store")?;
    let first = examine(Ok(namespaces), Path::new("/tmp"), &system);
    let second = examine(Ok(namespaces), Path::new("/tmp"), &system);
    let statuses = |diagnosis: &Diagnosis| -> Vec<_> {
        diagnosis.probes.iter().map(|probe| (probe.name.clone(), probe.status)).collect()
    };
    same("the second diagnosis", statuses(&second), statuses(&first))?;
    println!("{}", serde_json::to_string(&first)?);
    Ok(())
}

fn orphans_are_reaped_and_noted(identity: Identity) -> Result {
    Scenario::new(identity, "leave_orphans", &[]).succeed().map(|_| ())
}

fn leave_orphans(_: &TestNamespaces, _: &[String]) -> Result {
    // The outer shell exits immediately. Its child waits for that, and then exits with 7.
    let script = "sh -c 'while [ -e /proc/$0 ]; do :; done; exit 7' $$ & exit 0";
    let status = Command::new("sh").args(["-c", script]).status()?;
    same("the shell's exit", status.code(), Some(0))?;
    eventually("the orphan's exit is recorded", || {
        let notes = std::fs::read_to_string(ORPHANS_FILE).unwrap_or_default();
        notes
            .lines()
            .filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok())
            .any(|exit| exit["exit_code"] == 7 && exit["start_ticks"].as_u64() > Some(0))
    })?;
    eventually("nothing but init and this process is left", || {
        processes().is_ok_and(|all| all.len() == 2)
    })
}

/// The process to kill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Victim {
    Parent,
    Init,
    Harness,
}

/// The output of the `park` scenario: its testbed's identity, and the PIDs that the harness and the
/// daemon have inside the PID namespace.
#[derive(Serialize, Deserialize)]
struct Parked {
    identity: TestbedIdentity,
    harness_pid_inside: i32,
    daemon_pid_inside: i32,
}

/// Builds a testbed with an iptables rule, a mount and a daemon, prints [`Parked`], and waits to be
/// killed.
fn park(namespaces: &TestNamespaces, arguments: &[String]) -> Result {
    let directory = arguments.first().ok_or("no directory")?;
    let testbed = LocalTestbed::netns(
        Some(namespaces),
        &labrys_config::inventory::numbered_names(3),
        &Path::new(directory).join("nodes"),
    )?;
    let hosts = testbed.hosts.into_iter().map(|(host, _)| host).collect::<Vec<_>>();
    hosts[0].run("iptables", &["-w", "-A", "INPUT", "-s", "10.0.0.2", "-j", "DROP"])?;
    let mount_point = Path::new(directory).join("mount");
    std::fs::create_dir_all(&mount_point)?;
    let none: Option<&str> = None;
    nix::mount::mount(
        Some("tmpfs"),
        &mount_point,
        Some("tmpfs"),
        nix::mount::MsFlags::empty(),
        none,
    )?;
    let spec = DaemonSpec {
        program: "sleep".into(),
        args: vec!["1000".to_owned()],
        directory: directory.into(),
        log_file: Path::new(directory).join("sleep.log"),
        ..DaemonSpec::default()
    };
    let daemon = hosts[1].start_daemon(&spec)?;
    let parked = Parked {
        identity: testbed.config.identity,
        harness_pid_inside: std::process::id().cast_signed(),
        daemon_pid_inside: daemon.pid,
    };
    println!("{}", serde_json::to_string(&parked)?);
    std::io::stdout().flush()?;
    loop {
        nix::unistd::pause();
    }
}

/// A process in the testbed, with its PIDs outside and inside the testbed's PID namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct TestbedProcess {
    pid: i32,
    start_ticks: String,
    pid_inside: i32,
}

fn kill_leaves_nothing(identity: Identity, victim: Victim) -> Result {
    let directory = open_directory()?;
    let directory_name = directory.path().to_string_lossy().into_owned();
    let mut running = Scenario::new(identity, "park", &[&directory_name]).start()?;
    let parked: Parked = serde_json::from_str(&running.line()?)?;

    let before = members(&parked.identity)?;
    let inside: BTreeSet<i32> = before.iter().map(|seen| seen.pid_inside).collect();
    for (what, number) in [
        ("init", 1),
        ("the harness", parked.harness_pid_inside),
        ("the daemon", parked.daemon_pid_inside),
    ] {
        same(&format!("{what} is seen from outside"), inside.contains(&number), true)?;
    }
    same("the host has none of the devices", host_devices()?, Vec::<String>::new())?;
    same("the host does not see the mount", mounts_below(&directory_name)?, 0)?;

    let pid_of =
        |number: i32| before.iter().find(|seen| seen.pid_inside == number).map(|seen| seen.pid);
    let target = match victim {
        Victim::Parent => running.pid(),
        Victim::Init => pid_of(1).ok_or("no init")?,
        Victim::Harness => pid_of(parked.harness_pid_inside).ok_or("no harness")?,
    };
    kill(Pid::from_raw(target), Signal::SIGKILL)?;

    // Check this first: a survivor would hold the pipes open, and `finish` would hang.
    eventually("every process of the testbed is gone", || {
        before.iter().all(|seen| start_ticks(seen.pid).as_ref() != Some(&seen.start_ticks))
    })?;
    let finished = running.finish()?;
    match victim {
        Victim::Parent => same("exit code", finished.code, None)?,
        Victim::Init => {
            same("exit code", finished.code, Some(255))?;
            contains(&finished.stderr, "init process was killed by SIGKILL")?;
        }
        Victim::Harness => {
            same("exit code", finished.code, Some(255))?;
            contains(&finished.stderr, "the harness was killed by SIGKILL")?;
        }
    }
    eventually("the testbed is gone", || {
        parked.identity.holder().is_ok_and(|init| init.is_none())
    })?;
    eventually("no process holds its namespaces", || {
        holders(&parked.identity, &before).is_ok_and(|holders| holders.is_empty())
    })?;
    same("a mount is left", mounts_below(&directory_name)?, 0)?;
    same("a device is left", host_devices()?, Vec::<String>::new())
}

fn a_testbed_can_be_ended_from_outside(identity: Identity) -> Result {
    let directory = open_directory()?;
    let directory_name = directory.path().to_string_lossy().into_owned();
    let mut running = Scenario::new(identity, "park", &[&directory_name]).start()?;
    let parked: Parked = serde_json::from_str(&running.line()?)?;
    let Some(init) = parked.identity.holder()? else {
        return Err("a running testbed is reported as gone".into());
    };
    same("init is a child of the parent", parent_of(init.pid)?, running.pid())?;

    // An identity with the same namespace inodes, but another start time or boot ID, refers to a
    // different testbed.
    let later = TestbedIdentity {
        init_start_ticks: parked.identity.init_start_ticks + 1,
        ..parked.identity.clone()
    };
    let rebooted = TestbedIdentity { boot_id: "another".to_owned(), ..parked.identity.clone() };
    for other in [later, rebooted] {
        same("another testbed", other.holder()?, None)?;
        same("another testbed is ended", other.end()?, false)?;
    }
    same("the first call ends the testbed", parked.identity.end()?, true)?;
    same("exit code", running.finish()?.code, Some(255))?;
    same("the second call ends the testbed", parked.identity.end()?, false)?;
    same("liveness", parked.identity.holder()?, None)
}

fn processes() -> Result<Vec<i32>> {
    let entries = std::fs::read_dir("/proc")?;
    Ok(entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

fn start_ticks(pid: i32) -> Option<String> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(19).map(str::to_owned)
}

fn status_line(pid: i32, name: &str) -> Option<String> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix(name).map(|rest| rest.trim().to_owned()))
}

fn parent_of(pid: i32) -> Result<i32> {
    Ok(status_line(pid, "PPid:").ok_or("no parent")?.parse()?)
}

/// The processes in the testbed's PID namespace.
fn members(identity: &TestbedIdentity) -> Result<BTreeSet<TestbedProcess>> {
    let mut members = BTreeSet::new();
    for pid in processes()? {
        let inode = namespace_inode(Path::new(&format!("/proc/{pid}/ns/pid")));
        if inode.is_ok_and(|inode| inode == identity.pid_namespace)
            && let (Some(start_ticks), Some(numbers)) =
                (start_ticks(pid), status_line(pid, "NSpid:"))
            && let Some(pid_inside) =
                numbers.split_ascii_whitespace().last().and_then(|last| last.parse().ok())
        {
            members.insert(TestbedProcess { pid, start_ticks, pid_inside });
        }
    }
    Ok(members)
}

/// Returns the processes that are in one of the testbed's namespaces or have a descriptor for one.
/// Ignores processes that started after the testbed's last process: the kernel reuses inode
/// numbers, so they may be in an unrelated namespace with the same number.
fn holders(identity: &TestbedIdentity, before: &BTreeSet<TestbedProcess>) -> Result<Vec<i32>> {
    let ticks = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
    let last_start = before.iter().map(|seen| ticks(&seen.start_ticks)).max().unwrap_or(0);
    let mut inodes = identity.network_namespaces.clone();
    inodes.push(identity.pid_namespace);
    let mut holders = Vec::new();
    for pid in processes()? {
        let started_before = start_ticks(pid).is_some_and(|start| ticks(&start) <= last_start);
        let mut links = Vec::new();
        for directory in ["ns", "fd"] {
            let entries = std::fs::read_dir(format!("/proc/{pid}/{directory}"));
            links.extend(
                entries
                    .into_iter()
                    .flatten()
                    .flatten()
                    .filter_map(|entry| entry.path().read_link().ok()),
            );
        }
        let holds = links.iter().any(|link| {
            inodes.iter().any(|inode| link.to_string_lossy() == format!("net:[{inode}]"))
                || link.to_string_lossy() == format!("pid:[{}]", identity.pid_namespace)
        });
        if started_before && holds {
            holders.push(pid);
        }
    }
    Ok(holders)
}

/// Returns the testbed devices that exist in this process's network namespace.
fn host_devices() -> Result<Vec<String>> {
    let devices = std::fs::read_to_string("/proc/self/net/dev")?;
    let names = devices
        .lines()
        .filter_map(|line| line.split_once(':'))
        .map(|(name, _)| name.trim().to_owned());
    Ok(names.filter(|name| name == "labrys" || name.starts_with("to-n")).collect())
}

fn mounts_below(directory: &str) -> Result<usize> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo")?;
    Ok(mounts.lines().filter(|line| line.contains(directory)).count())
}
