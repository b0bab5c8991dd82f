//! Resource faults on real nodes, verified from a client's point of view.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use labrys_nemesis::{Effect, Fault, NodeCommandName, Nodes, ProcessIdentity, ProcessState, ResourceFault};

use super::nemesis::{Fixture, FixtureTest};
use super::scenario::{Result, eventually, same};

pub const TESTS: &[FixtureTest] = &[
    ("a_descriptor_limit_blocks_new_connections_until_undone", no_descriptors),
    ("limits_and_commands_are_undone_after_the_harness_was_killed", limits_after_harness_kill),
    ("a_node_that_ran_out_of_memory_has_not_crashed_and_is_restarted", no_memory),
];

fn of_n2(fault: ResourceFault) -> Fault<Nodes> {
    Fault::Resource { target: vec!["n2".to_owned()], fault }
}

impl Fixture {
    /// Whether `n2` answers on a new connection.
    fn answers(&self) -> bool {
        self.status_within(1, Duration::from_millis(500)).is_ok()
    }
}

fn no_descriptors(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    same("it answers", fixture.answers(), true)?;
    let report = client.apply(0, of_n2(ResourceFault::Descriptors))?;
    same("it took effect", report.evidence.took_effect, true)?;
    let limits = report.evidence.details.iter().find_map(|seen| match seen.effect {
        Effect::DescriptorsLimited { limit, usual, .. } => Some((limit, usual)),
        _ => None,
    });
    let (limit, usual) = limits.ok_or("no evidence of the limit")?;
    same("it may have fewer open", limit < usual, true)?;
    // Idle connections use up the free descriptors below the limit.
    let address = fixture.db.client_address(1);
    let mut silent = Vec::new();
    for _ in 0..=limit {
        silent.extend(TcpStream::connect(&address).ok());
    }
    eventually("it stops answering", || !fixture.answers())?;
    client.apply(1, of_n2(ResourceFault::Descriptors))?;
    client.undo(0)?;
    same("the other fault holds it", fixture.answers(), false)?;
    client.undo(1)?;
    eventually("it answers again", || fixture.answers())?;
    drop(silent);
    Ok(())
}

/// Returns the cgroups created for `process`. Other tests create theirs concurrently.
fn groups_below(directory: &Path, process: ProcessIdentity) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_ours = name == format!("labrys-inside-n2-{}-{}", process.pid, process.start_ticks);
            if is_ours { found.push(name) } else { found.extend(groups_below(&entry.path(), process)) }
        }
    }
    found
}

fn limits_after_harness_kill(fixture: &Fixture) -> Result {
    let host = fixture.host(1)?;
    let process = host.daemon()?.ok_or("no daemon")?;
    let limits = || std::fs::read_to_string(format!("/proc/{}/limits", process.pid));
    let groups = || std::fs::read_to_string(format!("/proc/{}/cgroup", process.pid));
    let before = (limits()?, groups()?);

    let command = NodeCommandName::Command("raise".to_owned());
    let faults = vec![
        of_n2(ResourceFault::CpuPercent(2)),
        of_n2(ResourceFault::Descriptors),
        of_n2(ResourceFault::MemoryMarginKib(1 << 20)),
        Fault::Application { target: vec!["n1".to_owned()], command },
    ];
    fixture.kill_harness_after(faults, |_| {
        same("n1 was given a command", fixture.flag.exists(), true)?;
        same("it is limited", limits()? != before.0, true)
    })?;
    same("limits and control groups", (limits()?, groups()?), before)?;
    same("control groups", groups_below(Path::new("/sys/fs/cgroup"), process), Vec::new())?;
    same("it runs", host.process_state(process)?, ProcessState::Running)?;
    same("the flag exists after the undo", fixture.flag.exists(), false)?;
    let left: BTreeMap<String, u64> = std::fs::read_dir(&fixture.config.testbed.nodes[1].directory)?
        .flatten()
        .filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?.len())))
        .filter(|(name, _)| name.starts_with("processor-") && !name.ends_with(".log"))
        .collect();
    same("leftover command files", left, BTreeMap::new())
}

fn no_memory(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    let host = fixture.host(1)?;
    let daemon = host.daemon()?.ok_or("no daemon")?;
    let report = client.apply(0, of_n2(ResourceFault::MemoryMarginKib(64)))?;
    same(&format!("it is limited: {report:?}"), report.failures.len(), 0)?;
    // Connections take memory.
    let address = fixture.db.client_address(1);
    let mut connections = Vec::new();
    eventually("n2 runs out of memory", || {
        connections.extend((0..50).filter_map(|_| TcpStream::connect(&address).ok()));
        let _ = fixture.answers();
        host.process_state(daemon).is_ok_and(|state| state == ProcessState::Gone)
    })?;
    drop(connections);
    let report = client.undo(0)?;
    same("it took effect", report.evidence.took_effect, true)?;
    same("control groups", groups_below(Path::new("/sys/fs/cgroup"), daemon), Vec::new())?;
    fixture.wait_for_expected_exits("its exit is observed", |ends| !ends.is_empty())
}
