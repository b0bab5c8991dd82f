//! [`Lifetime`]: the start and the exit of a node's daemon, as observations.

use std::collections::HashMap;

use anyhow::Result;
use labrys_checker::observer::{ExitStatus, Observation};
use labrys_host::ProcessIdentity;
use labrys_testbed::lifecycle;

use super::processes::last_lines;
use super::{NodeExit, Processes};

/// One daemon of a node.
pub(super) struct Lifetime {
    pub process: ProcessIdentity,
    pub start: Observation,
    /// `None` while it runs.
    pub exit: Option<Observation>,
}

/// Returns the daemons of a node after the first `known` ones, oldest first. An unexpected exit
/// comes with the tail of the node's log. The log is read only if there is such an exit.
pub(super) fn lifetimes(processes: &Processes, node: usize, known: usize) -> Result<Vec<Lifetime>> {
    let exits = processes.exits(node)?;
    // The starts are read last, so that each exit has its own.
    let starts = lifecycle::starts(&*processes.nodes[node].host, &processes.nodes[node].directory)?;
    let exits: HashMap<_, _> = exits.iter().map(|exit| (exit.daemon.process, exit)).collect();
    let starts = starts.get(known..).unwrap_or_default();
    let on_our_clock = |unix_ms: u64| processes.are_local.then_some(unix_ms);
    let is_any_unexpected = starts
        .iter()
        .filter_map(|(process, _)| exits.get(process))
        .any(|exit| exit.excuse.is_none());
    let log = if is_any_unexpected { processes.log(node)? } else { Vec::new() };
    let name = processes.nodes[node].host.name();
    let log_file =
        processes.nodes[node].spec.log_file.file_name().unwrap_or_default().to_string_lossy();
    let observation = |judged: &NodeExit| {
        let NodeExit { daemon: exit, excuse } = judged;
        let expected = excuse.is_some();
        let has_policy = !expected && processes.nodes[node].restart.covers(exit);
        anyhow::Ok(Observation::Exit {
            node: name.to_owned(),
            status: match (exit.exit_code, exit.killed_by) {
                (Some(code), _) => ExitStatus::Code(code),
                (None, Some(signal)) => ExitStatus::Signal(signal),
                (None, None) => ExitStatus::Other(exit.status()),
            },
            expected,
            excuse: *excuse,
            is_restarted: has_policy && !processes.has_memory_error(node, exit)?,
            environment: processes.environment_cause(judged).map(str::to_owned),
            log: if expected { Vec::new() } else { last_lines(exit.own_part(&log)) },
            log_file: (!expected).then(|| format!("nodes/{name}/{log_file}")),
            unix_ms: on_our_clock(exit.unix_ms),
        })
    };
    let lifetime = |(process, unix_ms)| {
        let exit = exits.get(&process).copied();
        let start = Observation::Started { node: name.to_owned(), unix_ms: on_our_clock(unix_ms) };
        Ok(Lifetime { process, start, exit: exit.map(observation).transpose()? })
    };
    starts.iter().copied().map(lifetime).collect()
}
