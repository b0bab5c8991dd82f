//! What a user's program can do to the nodes of a [`Cluster`], besides faults. The methods block,
//! unless they are `async`.

use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use labrys_catalog::clients::{ClusterSettings, NodeStatus};
use labrys_catalog::description::Variables;
use labrys_host::{CLIENTS, DaemonSpec, HostError, ProcessState};
use labrys_sanitize::secrets;
use labrys_testbed::process::lock;
use labrys_testbed::{HARNESS_ADDRESS, LocalHost};
use tokio::task::JoinSet;

use super::clients::python_path;
use super::commands::{CommandLine, search_path};
use super::health::STATUS_TIMEOUT;
use super::{Cluster, Readiness};
use crate::under_test::node::NO_BYTECODE;
use crate::under_test::processes::{Excuse, Excused};

/// How much of a log is read at a time to find its end.
const CHUNK_BYTES: u64 = 4 << 20;

impl Cluster {
    pub(crate) fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    pub(crate) fn variables(&self, node: usize) -> &Variables {
        &self.variables[node]
    }

    /// Returns whether a node is meant to run: it is no spare, and has not been removed.
    pub(crate) fn is_present(&self, node: usize) -> bool {
        self.processes.is_present(node)
    }

    /// Returns those of `nodes` that [are present](Cluster::is_present).
    pub(crate) fn present(&self, nodes: impl IntoIterator<Item = usize>) -> Vec<usize> {
        nodes.into_iter().filter(|node| self.is_present(*node)).collect()
    }

    pub(crate) fn has_image(&self, node: usize) -> bool {
        self.members[node].description.image.is_some()
    }

    /// Returns how the description starts a node.
    pub(crate) fn described_spec(&self, node: usize) -> DaemonSpec {
        self.processes.nodes[node].spec.clone()
    }

    pub(crate) fn set_daemon_spec(&self, node: usize, spec: DaemonSpec) {
        self.processes.set_spec(node, spec);
    }

    /// Returns the path of a program with which a node is to start.
    pub(crate) fn find_program(&self, name: &str) -> Result<PathBuf> {
        // Another machine looks it up by itself.
        if self.settings.remote_programs.is_empty() {
            labrys_catalog::system::find(&self.system, name, None)
        } else {
            Ok(name.into())
        }
    }

    pub(crate) fn process_state(&self, node: usize) -> Result<ProcessState> {
        let host = &self.processes.nodes[node].host;
        let Some(daemon) = host.daemon()? else { return Ok(ProcessState::Gone) };
        Ok(host.process_state(daemon)?)
    }

    /// Prepares a node, unless it has been started before.
    pub(crate) async fn set_up_once(&self, node: usize) -> Result<()> {
        if self.processes.nodes[node].host.daemon()?.is_none() {
            self.set_up(node).await?;
            self.skip_unlisted_logs(node).await?;
        }
        Ok(())
    }

    pub(crate) fn start_if_down(&self, node: usize) -> Result<()> {
        if !self.is_present(node) || self.processes.live_daemon(node)?.is_some() {
            return Ok(());
        }
        match self.processes.start(node) {
            // The nemesis may have started it at the same moment.
            Err(_) if self.processes.live_daemon(node)?.is_some() => Ok(()),
            started => started,
        }
    }

    /// Begins to expect exits of a node.
    pub(crate) fn excuse(&self, node: usize, excused: Excused) -> Result<Excuse> {
        self.processes.excuse(node, excused)
    }

    /// Stops expecting them. Returns whether the excuse covers the node's last exit.
    pub(crate) fn end_excuse(&self, excuse: Excuse) -> Result<bool> {
        self.processes.end_excuse(excuse)
    }

    /// Expects exits of all nodes from now on, because a fault of the user's has failed.
    pub(crate) fn excuse_all(&self) {
        for node in 0..self.members.len() {
            // This fails only for a machine that is lost, whose exits nobody sees.
            let _ = self.excuse(node, Excused::BrokenFault);
        }
    }

    /// Checks that a node accepts connections, if it has a port.
    pub(crate) async fn listens(&self, node: usize) -> Readiness {
        let address = &self.addresses[node];
        if address.ends_with(":0") {
            return Ok(());
        }
        match tokio::time::timeout(STATUS_TIMEOUT, tokio::net::TcpStream::connect(address)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(format!("{address}: {error}")),
            Err(_) => Err(format!("{address} did not respond")),
        }
    }

    /// Checks that a node is ready for clients, as far as that can be seen on the node alone.
    pub(crate) async fn is_ready(&self, node: usize, timeout: Duration) -> Result<Readiness> {
        let Some(mut source) = self.protocol_source(node) else {
            return self.is_up(node, timeout).await;
        };
        let status = source.status(None, timeout).await;
        Ok(status.and_then(|status| status.leader.map(drop).ok_or("it knows no leader".to_owned())))
    }

    /// Asks `nodes` for their status now, in parallel.
    pub(crate) async fn ask_statuses(
        &self,
        nodes: &[usize],
    ) -> Result<Vec<(usize, Result<NodeStatus, String>)>> {
        let mut requests = JoinSet::new();
        for &node in nodes {
            if let Some(mut source) = self.protocol_source(node) {
                requests
                    .spawn(async move { Ok((node, source.status(None, STATUS_TIMEOUT).await)) });
            } else if self.members[node].description.leads.is_some() {
                let leads = Arc::clone(self.leads());
                requests.spawn(async move {
                    let leader = leads.ask(node, super::CHECK_TIMEOUT).await?.is_ok().then_some(1);
                    Ok((node, Ok(NodeStatus { member: 1, leader, ..NodeStatus::default() })))
                });
            }
        }
        let mut statuses = requests.join_all().await.into_iter().collect::<Result<Vec<_>>>()?;
        statuses.sort_by_key(|(node, _)| *node);
        Ok(statuses)
    }

    /// Returns the nodes of the group or role with this name, or else of the only group that has a
    /// leader.
    pub(crate) fn led_group(&self, name: Option<&str>) -> Result<Vec<usize>, String> {
        let mut groups = self.group_ranges();
        groups.retain(|group| {
            let member = &self.members[group.start];
            member.description.leads.is_some() || self.protocol_source(group.start).is_some()
        });
        let known: Vec<&str> = groups.iter().map(|it| &*self.members[it.start].group).collect();
        groups.retain(|group| name.is_none_or(|name| self.members[group.start].is_in(name)));
        match &groups[..] {
            [group] => Ok(group.clone().collect()),
            _ if known.is_empty() => Err(self.system.why_no_leaders()),
            _ if known == [""] => Err("this system has no groups. Name none".to_owned()),
            _ => Err(format!("name the group whose leader you mean: {}", known.join(", "))),
        }
    }

    /// Runs a command beside `node`, or else in the clients' network, and returns its output.
    pub(crate) fn run_command(
        &self,
        words: Vec<String>,
        node: Option<usize>,
        within: Duration,
    ) -> Result<String, HostError> {
        self.note_sent(&words);
        let line = CommandLine { words, ..self.line(node.unwrap_or(0), &[]) };
        if let Some(node) = node {
            return line.output(self.processes.nodes[node].host.as_ref(), within);
        }
        let directory = &self.system.directory;
        let host = LocalHost::of_this_machine(CLIENTS, HARNESS_ADDRESS.into(), directory)?;
        CommandLine { directory: directory.display().to_string(), ..line }.output(&host, within)
    }

    /// Gives `command` the environment of a client program.
    pub(crate) fn prepare_like_client(&self, command: &mut Command) -> Result<()> {
        secrets::withhold_private(command);
        command.current_dir(&self.system.directory).env(NO_BYTECODE, "1");
        command.envs(search_path(&self.system.description).map(|path| ("PATH", path)));
        command.envs(python_path(&self.settings)?.map(|path| ("PYTHONPATH", path)));
        Ok(())
    }

    /// Reads at most `most_bytes` of a node's output.
    pub(crate) fn read_log(&self, node: usize, offset: u64, most_bytes: u64) -> Result<Vec<u8>> {
        self.processes.read_log(node, offset, most_bytes).context("reading a node's log")
    }

    /// Returns the length of a node's output. O(bytes since the last call).
    pub(crate) fn log_length(&self, node: usize) -> Result<u64> {
        let mut length = lock(&self.log_lengths).get(&node).copied().unwrap_or(0);
        loop {
            let added = self.read_log(node, length, CHUNK_BYTES)?.len() as u64;
            length += added;
            if added < CHUNK_BYTES {
                lock(&self.log_lengths).insert(node, length);
                return Ok(length);
            }
        }
    }
}
