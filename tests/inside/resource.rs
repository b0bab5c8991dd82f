//! Resource faults on real nodes, verified from a client's point of view.

use std::collections::BTreeMap;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use labrys_faults::types::{Effect, Fault, Nodes, ResourceFault};
use labrys_host::{NodeCommandName, ProcessIdentity, ProcessState};
use labrys_testbed::namespaces::namespace_inode;

use super::nemesis::{Fixture, FixtureTest};
use super::scenario::{Result, eventually, same};

pub const TESTS: &[FixtureTest] = &[
    ("a_descriptor_limit_blocks_new_connections_until_undone", descriptor_limit),
    ("limits_and_commands_are_undone_after_the_harness_was_killed", limits_after_harness_kill),
    ("running_out_of_memory_under_a_limit_is_not_a_crash_and_the_node_is_restarted", memory_limit),
];

fn limit_n2(fault: ResourceFault) -> Fault<Nodes> {
    Fault::Resource { target: vec!["n2".to_owned()], fault }
}

impl Fixture {
    /// Returns whether `n2` responds on a new connection.
    fn n2_responds(&self) -> bool {
        self.status_within(1, Duration::from_millis(500)).is_ok()
    }
}

fn descriptor_limit(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    same("n2 responds before the fault", fixture.status_of(1).is_ok(), true)?;
    let report = client.apply(0, limit_n2(ResourceFault::Descriptors))?;
    same("the fault took effect", report.evidence.took_effect, true)?;
    let limits = report.evidence.details.iter().find_map(|seen| match seen.effect {
        Effect::DescriptorsLimited { limit, usual: original_limit, .. } => {
            Some((limit, original_limit))
        }
        _ => None,
    });
    let (limit, original_limit) = limits.ok_or("no evidence of the limit")?;
    same("the descriptor limit was lowered", limit < original_limit, true)?;
    // Idle connections use up the free descriptors below the limit.
    let address = fixture.db.client_address(1);
    let mut idle_connections = Vec::new();
    for _ in 0..=limit {
        idle_connections.extend(TcpStream::connect(&address).ok());
    }
    eventually("n2 stops responding", || !fixture.n2_responds())?;
    client.apply(1, limit_n2(ResourceFault::Descriptors))?;
    client.undo(0)?;
    same("n2 responds while the second fault is still active", fixture.n2_responds(), false)?;
    client.undo(1)?;
    eventually("n2 responds again", || fixture.n2_responds())?;
    drop(idle_connections);
    Ok(())
}

/// Returns the cgroups created for `process`. Other tests create theirs concurrently, for the same
/// PID in other namespaces.
fn cgroups_of(process: ProcessIdentity) -> Result<Vec<PathBuf>> {
    let namespace = namespace_inode(Path::new("/proc/self/ns/pid"))?;
    let name = format!("labrys-inside-n2-{namespace}-{}-{}", process.pid, process.start_ticks);
    Ok(directories_named(&name, Path::new("/sys/fs/cgroup")))
}

fn directories_named(name: &str, below: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(below).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            let path = entry.path();
            if path.ends_with(name) {
                found.push(path)
            } else {
                found.extend(directories_named(name, &path))
            }
        }
    }
    found
}

fn limits_after_harness_kill(fixture: &Fixture) -> Result {
    let host = fixture.host(1)?;
    let process = host.daemon()?.ok_or("no daemon")?;
    let limits = || std::fs::read_to_string(format!("/proc/{}/limits", process.pid));
    let cgroups = || std::fs::read_to_string(format!("/proc/{}/cgroup", process.pid));
    let before = (limits()?, cgroups()?);

    let command = NodeCommandName::Command("raise".to_owned());
    let faults = vec![
        limit_n2(ResourceFault::CpuPercent(2)),
        limit_n2(ResourceFault::Descriptors),
        limit_n2(ResourceFault::MemoryMarginKib(1 << 20)),
        Fault::Application { target: vec!["n1".to_owned()], command },
    ];
    fixture.kill_harness_after(faults, |_| {
        same("the command ran on n1", fixture.flag.exists(), true)?;
        // If this test looked for the wrong name, it could never find a leftover cgroup.
        same(
            "cgroups during the fault",
            cgroups_of(process)?.len(),
            usize::from(cgroups()? != before.1),
        )?;
        same("n2's resource limits changed", limits()? != before.0, true)
    })?;
    same("limits and cgroups after the undo", (limits()?, cgroups()?), before)?;
    same("leftover cgroups", cgroups_of(process)?, Vec::new())?;
    same("n2's state after the undo", host.process_state(process)?, ProcessState::Running)?;
    same("the flag exists after the undo", fixture.flag.exists(), false)?;
    let command_files: BTreeMap<String, u64> =
        std::fs::read_dir(&fixture.config.testbed.nodes[1].directory)?
            .flatten()
            .filter_map(|entry| {
                Some((entry.file_name().into_string().ok()?, entry.metadata().ok()?.len()))
            })
            .filter(|(name, _)| name.starts_with("processor-") && !name.ends_with(".log"))
            .collect();
    same("leftover command files", command_files, BTreeMap::new())
}

fn memory_limit(fixture: &Fixture) -> Result {
    let mut client = fixture.nemesis()?;
    let host = fixture.host(1)?;
    let daemon = host.daemon()?.ok_or("no daemon")?;
    let report = client.apply(0, limit_n2(ResourceFault::MemoryMarginKib(64)))?;
    same(&format!("failures while limiting memory: {report:?}"), report.failures.len(), 0)?;
    // Connections take memory.
    let address = fixture.db.client_address(1);
    let mut connections = Vec::new();
    eventually("n2 runs out of memory", || {
        connections.extend((0..50).filter_map(|_| TcpStream::connect(&address).ok()));
        let _ = fixture.n2_responds();
        host.process_state(daemon).is_ok_and(|state| state == ProcessState::Gone)
    })?;
    drop(connections);
    let report = client.undo(0)?;
    same("the fault took effect", report.evidence.took_effect, true)?;
    same("leftover cgroups", cgroups_of(daemon)?, Vec::new())?;
    fixture.wait_for_expected_exits("n2's exit is observed", |exits| !exits.is_empty())
}
