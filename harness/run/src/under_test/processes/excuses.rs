//! Decides whether the exit of a daemon is a crash, or else what excuses it.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;

use anyhow::Result;
use labrys_checker::observer::ExitExcuse;
use labrys_nemesis::{DiskError, may_have_run_out_of_memory};
use labrys_simulator::control::{Request, request};
use labrys_testbed::lifecycle::{self, DaemonExit};
use labrys_testbed::process::lock;
use nix::libc::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGKILL, SIGSEGV};

use super::{NodeProcess, Processes};

/// The exit of a daemon, as Labrys judges it.
#[derive(Clone, Debug)]
pub struct NodeExit {
    pub daemon: DaemonExit,
    /// `None` for a crash, or for an exit that the environment has caused.
    pub excuse: Option<ExitExcuse>,
}

/// Whether a daemon has reported a memory error, by its node and the start and end of its part of
/// the log. Exits are polled, and that part no longer changes once the next daemon has started.
#[derive(Default)]
pub struct MemoryErrors(Mutex<BTreeMap<(usize, u64, u64), bool>>);

/// What has happened to a node. Its files are read only for an exit that depends on them.
struct Context<'a> {
    processes: &'a Processes,
    node: usize,
    /// All of its exits.
    exits: &'a [DaemonExit],
    log: OnceCell<Vec<u8>>,
    disk_errors: OnceCell<Vec<DiskError>>,
}

/// Returns why the exit at `position` among those of a node is no crash, if it is none.
fn excuse(position: usize, context: &Context<'_>) -> Result<Option<ExitExcuse>> {
    let Context { processes, node, exits, .. } = *context;
    let exit = &exits[position];
    if exit.expected {
        return Ok(Some(ExitExcuse::Signalled));
    }
    if exit.exit_code.is_some_and(|code| processes.exits.ordered.contains(&code)) {
        return Ok(Some(ExitExcuse::Failpoint));
    }
    if context.was_removed(exit)? {
        return Ok(Some(ExitExcuse::Removed));
    }
    // A node may give up with an error code, a panic or an abort. None chooses a memory error.
    let reason_to_give_up = if processes.has_obeyed_sigterm(exit) {
        Some(ExitExcuse::Signalled)
    } else if processes.lacked_other_nodes(node, position, exit) {
        Some(ExitExcuse::OthersDown)
    } else {
        processes.permitted(node, position, exit)
    };
    if reason_to_give_up.is_some() && !context.has_memory_error(exit)? {
        return Ok(reason_to_give_up);
    }
    if context.was_killed_at_point(exit)? {
        return Ok(Some(ExitExcuse::KilledAtPoint));
    }
    // This excuses any signal, because a disk error in a mapped file is a SIGBUS.
    if processes.matches_disk_exit(exit) && context.has_disk_error(exit)? {
        return Ok(Some(ExitExcuse::DiskError));
    }
    if context.was_out_of_memory(exit)? {
        return Ok(Some(ExitExcuse::MemoryLimit));
    }
    Ok(None)
}

/// Returns whether the processor has stopped the program. A shell turns the signal into a code.
fn is_trap(exit: &DaemonExit) -> bool {
    let signal = exit.killed_by.or(exit.exit_code.map(|code| code - 128));
    signal.is_some_and(|signal| [SIGSEGV, SIGBUS, SIGILL, SIGFPE].contains(&signal))
}

fn once<T>(cell: &OnceCell<T>, read: impl FnOnce() -> Result<T>) -> Result<&T> {
    if let Some(known) = cell.get() {
        return Ok(known);
    }
    let value = read()?;
    Ok(cell.get_or_init(|| value))
}

impl<'a> Context<'a> {
    fn new(processes: &'a Processes, node: usize, exits: &'a [DaemonExit]) -> Context<'a> {
        Context { processes, node, exits, log: OnceCell::new(), disk_errors: OnceCell::new() }
    }

    fn log_of(&self, exit: &DaemonExit) -> Result<&[u8]> {
        Ok(exit.own_part(once(&self.log, || self.processes.log(self.node))?))
    }

    fn disk_errors(&self) -> Result<&Vec<DiskError>> {
        once(&self.disk_errors, || self.processes.disk_errors(self.node))
    }

    fn was_removed(&self, exit: &DaemonExit) -> Result<bool> {
        let (Some(0), Some(text)) = (exit.exit_code, &self.processes.exits.removed) else {
            return Ok(false);
        };
        Ok(String::from_utf8_lossy(self.log_of(exit)?).contains(text))
    }

    fn has_memory_error(&self, exit: &DaemonExit) -> Result<bool> {
        if is_trap(exit) {
            return Ok(true);
        }
        let MemoryErrors(known) = &self.processes.memory_errors;
        let key = (self.node, exit.log_range.start, exit.log_range.end);
        if let Some(is_reported) = lock(known).get(&key) {
            return Ok(*is_reported);
        }
        let name = self.processes.nodes[self.node].host.name();
        let is_reported = self.processes.logs.reports_memory_error(name, self.log_of(exit)?);
        if exit.log_range.end != u64::MAX {
            lock(known).insert(key, is_reported);
        }
        Ok(is_reported)
    }

    fn was_killed_at_point(&self, exit: &DaemonExit) -> Result<bool> {
        if exit.killed_by != Some(SIGKILL) {
            return Ok(false);
        }
        let pid = exit.process.pid;
        let by_disk = self.disk_errors()?.iter().any(|error| error.is_killed && error.pid == pid);
        Ok(by_disk || request(&Request::KilledByTrap(pid)).is_ok())
    }

    /// A disk error in one of the daemon's children counts as the daemon's own.
    fn has_disk_error(&self, exit: &DaemonExit) -> Result<bool> {
        let errors = self.disk_errors()?;
        if errors.is_empty() {
            return Ok(false);
        }
        let latest = self.processes.nodes[self.node].host.daemon()?;
        let daemons = self.exits.iter().map(|exit| exit.process).chain(latest);
        let is_child = |pid| daemons.clone().all(|daemon| daemon.pid != pid);
        let mut hit = errors.iter().filter(|error| !error.is_killed).map(|error| error.pid);
        Ok(hit.any(|pid| pid == exit.process.pid || is_child(pid)))
    }

    /// Returns whether a memory limit may have caused an OOM kill, or an abort after a failed
    /// allocation.
    fn was_out_of_memory(&self, exit: &DaemonExit) -> Result<bool> {
        if !matches!(exit.killed_by, Some(SIGABRT | SIGKILL)) {
            return Ok(false);
        }
        let limits = self.processes.memory_limited_processes(self.node)?;
        let host = self.processes.nodes[self.node].host.as_ref();
        Ok(may_have_run_out_of_memory(&limits, host, exit.process, Some(exit.unix_ms)))
    }
}

impl Processes {
    /// Returns the exits of a node's daemons, oldest first.
    pub fn exits(&self, node: usize) -> Result<Vec<NodeExit>> {
        let NodeProcess { host, directory, .. } = &self.nodes[node];
        let mut exits = lifecycle::exits(host.as_ref(), directory)?;
        for exit in &mut exits {
            let Range { start, end } = exit.log_range;
            exit.log_range = self.position_in_log(node, start)?..self.position_in_log(node, end)?;
        }
        let context = Context::new(self, node, &exits);
        let judged = |(position, exit): (usize, &DaemonExit)| {
            Ok(NodeExit { daemon: exit.clone(), excuse: excuse(position, &context)? })
        };
        exits.iter().enumerate().map(judged).collect()
    }

    /// Returns whether a daemon has died of a trap, or has reported a memory error. A restart
    /// policy explains no such exit.
    pub fn has_memory_error(&self, node: usize, exit: &DaemonExit) -> Result<bool> {
        Context::new(self, node, &[]).has_memory_error(exit)
    }

    /// Returns whether `text`, which a crashed daemon has written to a file, is judged with its
    /// exit. It is not if it reports a memory error that the exit's excuse does not cover.
    pub fn is_judged_with(&self, node: usize, exit: &NodeExit, text: &[u8]) -> bool {
        matches!(exit.excuse, None | Some(ExitExcuse::DiskError | ExitExcuse::MemoryLimit))
            || !self.logs.reports_memory_error(self.nodes[node].host.name(), text)
    }

    /// Returns whether the description allows this exit after SIGTERM.
    pub(super) fn has_obeyed_sigterm(&self, exit: &DaemonExit) -> bool {
        let is_allowed = |code| self.exits.asked.as_ref().is_none_or(|codes| codes.contains(&code));
        exit.got_sigterm && exit.exit_code.is_some_and(is_allowed)
    }

    /// Returns whether the description allows this exit after a disk error. If it lists no exit
    /// codes for disk errors, any exit is allowed, including death by a signal.
    pub(super) fn matches_disk_exit(&self, exit: &DaemonExit) -> bool {
        exit.exit_code.map_or(self.exits.disk.is_none(), |code| self.exits.allows_disk_exit(code))
    }
}
