//! Cleans up a machine: stops the daemon, undoes faults, kills leftover processes, and reports
//! anything that remains.
//!
//! The daemon (the node's server process) is stopped first, so that faults on the daemon itself
//! (kill, clock, disk, power cut) need not be undone. Undoing them would restart or repair a
//! process that is about to be stopped, and would fail on a full disk. Whatever a fault created,
//! such as a cgroup or a copy of the data, is still removed, but no process is started. The
//! exception is a daemon that Labrys did not start: it is resumed or restarted, and left running.
//!
//! The machine's clock is restored from its saved state. A fault-injecting disk is a process and a
//! mount, so it is removed together with the other processes and mounts. None of this needs to
//! write a file.

use std::io::{BufRead, BufReader, Write};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use labrys_faults::types::Family;
use labrys_host::{Host, ProcessIdentity, Signal};
use labrys_nemesis::machine_clock::restore;
use labrys_nemesis::{Engine, Journal, JournalError, RunTag, Timeouts, firewall_traces};

use super::protocol::{
    AgentSetup, CleanupReport, FromAgent, HostFailure, MAX_LINE_BYTES, Response, ToAgent, Work,
    line, read_line,
};
use super::{AGENT_MARKER, IDENTITY, JOURNAL, ThisMachine, attach, boot, machine};
use crate::LocalHost;
use crate::process::{self, eventually};

/// Time between SIGTERM and SIGKILL. It is short, because the run is over and cleanup waits for it.
const GRACEFUL_STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for killed processes to exit. It can be generous, because the wait ends as soon as they do.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for an agent to exit on request before it is killed. The agent may first have to wait for
/// one heartbeat timeout, in case a harness that just disconnected comes back.
const EXIT_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) fn clear(engine: &mut Engine, host: &LocalHost, run_tag: &RunTag) -> CleanupReport {
    let undone = engine.active().map(|fault| fault.resolved.to_string()).collect();
    let mut report = CleanupReport { undone, ..CleanupReport::default() };
    if !host.has_external_process() {
        report.ended.extend(stop_daemon(host));
        engine.shut_down_nodes();
        engine.settle(&[Family::Kill, Family::Clock, Family::Disk, Family::PowerCut]);
    }
    if let Err(failure) = engine.undo_all() {
        report.left.push(failure.to_string());
    }
    sweep(host, run_tag, &mut report);
    report
}

/// Performs the part of the cleanup that needs no nemesis engine: restores the clock, kills the
/// processes that the agent of `directory` started, removes the mounts below `directory`, and lists
/// what remains.
fn sweep(host: &LocalHost, run_tag: &RunTag, report: &mut CleanupReport) {
    let directory = host.directory();
    match restore(directory, &mut ThisMachine) {
        Ok(None) => {}
        Ok(Some(off_ns)) => {
            report.undone.push(format!(
                "the machine's clock, which was off by {:.1} ms",
                off_ns as f64 / 1e6
            ));
        }
        Err(error) => report.left.push(format!("cannot restore the machine's clock: {error}")),
    }
    for (process, description) in marked_processes(directory) {
        report.ended.push(description);
        kill_and_wait(process);
    }
    for mount_point in mounts_below(directory) {
        // Unmount lazily: an exiting process may still hold a file open.
        let _ = Command::new("umount").args(["-l", "--", &mount_point]).output();
    }
    for (_, description) in marked_processes(directory) {
        report.left.push(format!("process {description}"));
    }
    for mount_point in mounts_below(directory) {
        report.left.push(format!("a mount on {mount_point}"));
    }
    for name in firewall_traces(host, Some(run_tag)) {
        report.left.push(format!("the firewall rules of {name}"));
    }
}

/// Stops the daemon if it is running, and returns a description of it.
fn stop_daemon(host: &LocalHost) -> Option<String> {
    let daemon = host.daemon().ok().flatten()?;
    let is_gone = || host.is_gone(daemon).unwrap_or(false);
    if is_gone() {
        return None;
    }
    // Send SIGCONT first, because a paused process does not handle SIGTERM. `Host::signal` logs
    // SIGTERM and SIGKILL before it sends them, and does not send them if logging fails.
    let sent = host
        .signal(daemon, Signal::Continue)
        .and_then(|()| host.signal(daemon, Signal::Terminate))
        .is_ok();
    if !(sent && eventually(GRACEFUL_STOP_TIMEOUT, is_gone))
        && host.signal(daemon, Signal::Kill).is_err()
    {
        // Logging fails on a full disk. Kill the daemon anyway.
        let _ = process::send(daemon, Signal::Kill);
    }
    eventually(KILL_TIMEOUT, is_gone);
    Some(format!("{} (the daemon)", daemon.pid))
}

fn kill_and_wait(leftover: ProcessIdentity) {
    // The process may have exited already.
    let _ = process::send(leftover, Signal::Kill);
    eventually(KILL_TIMEOUT, || process::identify_live(leftover.pid) != Some(leftover));
}

/// Returns the live processes started by this directory's agent, including descendants, each with a
/// description. O(processes).
fn marked_processes(directory: &Path) -> Vec<(ProcessIdentity, String)> {
    let mark = format!("{AGENT_MARKER}={}", directory.display());
    let mut found = Vec::new();
    for pid in process::all().unwrap_or_default() {
        let environment = std::fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        if pid == std::process::id().cast_signed()
            || !environment.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes())
        {
            continue;
        }
        if let Some(identity) = process::identify_live(pid) {
            let command = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
            found.push((identity, format!("{pid} ({})", command.trim())));
        }
    }
    found
}

/// Mounts strictly below a directory, the innermost first.
fn mounts_below(directory: &Path) -> Vec<String> {
    let points = labrys_host::proc::mounts().into_iter().rev().map(|mount| mount.mount_point);
    let below = points.filter(|point| point != directory && point.starts_with(directory));
    below.map(|point| point.display().to_string()).collect()
}

/// Cleans up the node in `directory` using only its journal: stops its agent, if any, and then
/// whatever the agent left behind.
///
/// Idempotent. A missing or unused directory counts as clean. Fails while a harness is connected to
/// the agent, unless `force` is set.
pub fn heal(directory: &Path, force: bool) -> Result<CleanupReport> {
    let mut report = stop_agent(directory, force)?;
    boot::forget_earlier(directory).with_context(|| directory.display().to_string())?;
    let path = directory.join(JOURNAL);
    let mut opened = Journal::open_existing(&path);
    // An exiting agent holds the journal's lock until its process is gone.
    eventually(KILL_TIMEOUT, || {
        let in_use = matches!(opened, Err(JournalError::InUse { .. }));
        if in_use {
            opened = Journal::open_existing(&path);
        }
        !in_use
    });
    let (journal, state) = match opened {
        Err(JournalError::File { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
            return Ok(report);
        }
        opened => opened?,
    };
    let Some(run) = state.run.clone() else { return Ok(report) };
    let setup: AgentSetup =
        serde_json::from_value(run.testbed).with_context(|| path.display().to_string())?;
    let host = machine::local_host(&setup)?;
    let engine = Engine::new(
        run.run_tag,
        machine::hosts(&setup, &host),
        Timeouts::default(),
        (journal, state),
    );
    let healed = clear(&mut engine.acting_only_on(setup.node.clone()), &host, &setup.run_tag);
    report.undone.extend(healed.undone);
    report.ended.extend(healed.ended);
    report.left = healed.left;
    Ok(report)
}

/// [Heals](heal) a node and writes the report. Then answers requests to read its files and to
/// remove them, until `input` ends.
pub fn serve_healing(
    directory: &Path,
    force: bool,
    mut input: impl BufRead,
    mut output: impl Write,
) -> Result<()> {
    let report = heal(directory, force)?;
    let files =
        LocalHost::of_this_machine("this machine", Ipv4Addr::LOCALHOST.into(), Path::new("/"))?;
    let mut response = Response::CleanedUp(report.clone());
    loop {
        output.write_all(line(&response)?.as_bytes())?;
        output.flush()?;
        let Some(request) = read_line(&mut input, MAX_LINE_BYTES)? else { return Ok(()) };
        response = match serde_json::from_slice(request.as_bytes())? {
            Work::Host(work) if !work.is_mutating() => {
                Response::Host(machine::on_machine(&files, work).map_err(HostFailure::from))
            }
            Work::ShutDown { remove: true } if report.left.is_empty() => {
                Response::CleanedUp(CleanupReport {
                    left: remove_directory(directory).err().into_iter().collect(),
                    ..CleanupReport::default()
                })
            }
            other => bail!("unexpected request: {other:?}"),
        };
    }
}

pub(super) fn remove_directory(directory: &Path) -> Result<(), String> {
    if let Err(error) = std::fs::remove_dir_all(directory)
        && error.kind() != std::io::ErrorKind::NotFound
    {
        return Err(format!("{} could not be removed: {error}", directory.display()));
    }
    // Remove the run's directory too if this was its last node.
    let _ = directory.parent().map(std::fs::remove_dir);
    Ok(())
}

/// Asks the agent of `directory` to exit, and kills it if it does not respond.
fn stop_agent(directory: &Path, force: bool) -> Result<CleanupReport> {
    let Some(mut stream) = attach::connect(directory)? else { return Ok(CleanupReport::default()) };
    stream.set_read_timeout(Some(EXIT_TIMEOUT)).context("asking the agent to exit")?;
    let sent = line(&ToAgent::Heal { force }).and_then(|line| stream.write_all(line.as_bytes()));
    let reply_line = sent.and_then(|()| read_line(&mut BufReader::new(&stream), MAX_LINE_BYTES));
    match reply_line.ok().flatten().and_then(|text| serde_json::from_slice(text.as_bytes()).ok()) {
        Some(FromAgent::Healed(report)) => Ok(report),
        Some(FromAgent::Refused { reason }) => bail!("{}: {reason}", directory.display()),
        // No valid reply: the agent is paused or stuck, or has exited in the meantime.
        _ => {
            let text = std::fs::read(directory.join(IDENTITY)).unwrap_or_default();
            let agent = serde_json::from_slice::<ProcessIdentity>(&text).ok();
            // In tests the agent is a thread of this process, which must not kill itself.
            if let Some(agent) = agent.filter(|agent| agent.pid != std::process::id().cast_signed())
            {
                kill_and_wait(agent);
            }
            Ok(CleanupReport::default())
        }
    }
}
