//! The preflight: before anything is written to a node, finds out through the agents whether the
//! machines can do what a run needs.
//!
//! Each agent [examines](crate::agent::examine) its machine. Then it listens on its node's ports,
//! and this machine and the other agents connect. That finds firewalls, and addresses that lead to
//! somebody else's server.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Result, bail};
use labrys_config::inventory::{Obstacle, Unavailable};
use labrys_host::{Host, HostError};
use labrys_sort::SharedSort as _;

use super::Remote;
use super::installed::{self, Archive};
use crate::TestbedNode;
use crate::agent::ConnectError;
use crate::agent::examine::network_of_this_thread;
use crate::agent::examine::{Feature, reach};
use crate::agent::protocol::PreflightWork;
use crate::lifecycle::unix_ms;
use crate::probe::{Diagnosis, Probe, ProbeResult, degraded, missing, probe};
use crate::process::in_parallel;

/// A larger skew makes logs from several machines hard to compare. No checker depends on these
/// clocks.
const MAX_CLOCK_SKEW_MS: u64 = 500;

#[derive(Default)]
pub(super) struct HostChecks(Vec<HostCheck>);

struct HostCheck {
    node: String,
    probe: Probe,
    /// What to wait for if the probe failed; `None` if waiting does not help.
    obstacle: Option<Obstacle>,
}

impl HostChecks {
    fn add(&mut self, node: &str, obstacle: Option<Obstacle>, mut probe: Probe) {
        if let Some(rest) = probe.detail.strip_prefix(&format!("{node}: ")) {
            probe.detail = rest.to_owned();
        }
        self.0.push(HostCheck { node: node.to_owned(), probe, obstacle });
    }

    fn add_error(&mut self, remote: &Remote, error: &HostError) {
        let detail =
            remote.agent.outages().pop().map_or_else(|| error.to_string(), |outage| outage.reason);
        self.add(
            remote.agent.name(),
            Some(Obstacle::Unready),
            probe("agent", "everything", true, Err(missing(detail, ""))),
        );
    }

    fn failures(&self) -> impl Iterator<Item = &HostCheck> {
        self.0.iter().filter(|check| check.probe.prevents_tests())
    }

    pub fn into_diagnosis(self) -> Diagnosis {
        let named = |HostCheck { node, probe, .. }| Probe {
            name: format!("{node}: {}", probe.name),
            ..probe
        };
        Diagnosis { probes: self.0.into_iter().map(named).collect() }
    }

    /// Fails with a line for each requirement that is not met.
    pub fn into_result(self) -> Result<()> {
        let line = |HostCheck { node, probe, .. }: &HostCheck| match &probe.fix {
            Some(fix) => format!("{node}: {}: {}. Fix: {fix}", probe.name, probe.detail),
            None => format!("{node}: {}", probe.detail),
        };
        let message = self.failures().map(line).collect::<Vec<_>>().join("\n");
        match self.failures().map(|check| check.obstacle).min() {
            None => Ok(()),
            Some(None) => bail!(message),
            Some(Some(obstacle)) => bail!(Unavailable { obstacle, message }),
        }
    }
}

/// Examines the machines that have been `connected`, and returns them.
pub(super) fn perform(
    nodes: &[TestbedNode],
    directory: &Path,
    connected: Vec<Result<Remote, ConnectError>>,
) -> (Vec<Remote>, HostChecks) {
    let mut checks = HostChecks::default();
    let mut remotes = Vec::new();
    for (node, result) in nodes.iter().zip(connected) {
        let is_refused = result.as_ref().is_err_and(|error| error.is_final);
        let obstacle = if is_refused { Obstacle::Unready } else { Obstacle::Unreachable };
        let detail = result.as_ref().map(|_| "started the agent".to_owned());
        checks.add(
            &node.name,
            Some(obstacle),
            probe("ssh", "everything", true, detail.map_err(|error| missing(&error.reason, ""))),
        );
        remotes.extend(result);
    }
    let installed = remotes.iter().map(|remote| remote.needs.installed.len()).max();
    let archives = vec![Archive::new(); installed.unwrap_or(0)];
    let examined = in_parallel(&mut remotes, |remote| {
        installed::prune(remote, directory);
        examine(remote, &archives)
    });
    checks.0.extend(examined.into_iter().flat_map(|found| found.0));
    refuse_shared_kernels(&remotes, &mut checks);
    refuse_shared_networks(&remotes, &mut checks);
    refuse_swapped_addresses(&remotes, &mut checks);
    if checks.failures().all(|check| check.obstacle.is_none()) {
        examine_network(&remotes, &mut checks);
    }
    checks.0.shared_sort_by_key(|check| nodes.iter().position(|node| node.name == check.node));
    (remotes, checks)
}

fn examine(remote: &mut Remote, archives: &[Archive]) -> HostChecks {
    let mut checks = HostChecks::default();
    for (installed, archive) in remote.needs.installed.iter().zip(archives) {
        checks.add(remote.agent.name(), None, installed::provide(remote, installed, archive));
    }
    if checks.failures().next().is_some() {
        return checks;
    }
    let asked_ms = unix_ms();
    match remote.ask(PreflightWork::Examine(remote.needs.clone())) {
        Ok(examination) => remote.examination = examination,
        Err(error) => {
            checks.add_error(remote, &error);
            return checks;
        }
    }
    let Remote { agent, examination, .. } = remote;
    examination.equipment.drain(..).for_each(|probe| checks.add(agent.name(), None, probe));
    examination
        .condition
        .drain(..)
        .for_each(|probe| checks.add(agent.name(), Some(Obstacle::Unready), probe));
    checks.add(
        agent.name(),
        None,
        probe("clock", "comparing logs", false, clock(asked_ms, examination.unix_ms, unix_ms())),
    );
    checks
}

/// The machine has read its clock between the question and the answer, so only a reading outside
/// that interval proves a skew.
fn clock(asked_ms: u64, read_ms: u64, answered_ms: u64) -> ProbeResult {
    let skew_ms = read_ms.saturating_sub(answered_ms).max(asked_ms.saturating_sub(read_ms));
    if skew_ms <= MAX_CLOCK_SKEW_MS {
        return Ok("agrees with this machine's clock".to_owned());
    }
    let direction = if read_ms > answered_ms { "ahead of" } else { "behind" };
    Err(degraded(
        format!("at least {skew_ms} ms {direction} this machine's clock"),
        "run an NTP client there",
    ))
}

/// A reboot must hit neither this machine nor a second node.
fn refuse_shared_kernels(remotes: &[Remote], checks: &mut HostChecks) {
    let mut seen: Vec<_> = crate::identity::boot_id().into_iter().collect();
    for remote in
        remotes.iter().filter(|remote| remote.needs.features.contains(&(Feature::Reboot, true)))
    {
        let Some(boot_id) = &remote.examination.boot_id else { continue };
        if seen.contains(boot_id) {
            let problem = missing(
                "it shares its kernel with this machine or another node",
                "remove `reboot` from hosts.toml",
            );
            checks.add(
                remote.agent.name(),
                None,
                probe("kernel", "`reboot` in hosts.toml", true, Err(problem)),
            );
        }
        seen.push(boot_id.clone());
    }
}

/// Link faults must hit neither this machine, nor another node, nor a machine that has other nodes.
fn refuse_shared_networks(remotes: &[Remote], checks: &mut HostChecks) {
    let network_of =
        |remote: &Remote| Some((remote.examination.boot_id.clone()?, remote.examination.network?));
    let own = crate::identity::boot_id().ok().zip(network_of_this_thread());
    // Without a process, its network is not known. That has been reported.
    let has_failed = checks.failures().next().is_some();
    for remote in remotes.iter().filter(|_| !has_failed) {
        let network = network_of(remote);
        let setup = remote.agent.setup();
        let is_shared = network == own
            || remotes.iter().filter(|other| network_of(other) == network).count() > 1
            || (setup.shares_host && remote.examination.container_addresses.is_empty());
        let rules = remote.needs.features.iter().filter(|(it, _)| matches!(it, Feature::Rule(_)));
        if is_shared && let Some(is_required) = rules.map(|(_, is_required)| *is_required).max() {
            let fix = if setup.shares_host && setup.process.is_none() {
                "if the nodes are containers, add `process` to hosts.toml"
            } else {
                "give each node a network namespace of its own, or use only `pause` and `kill`"
            };
            let problem = missing("the node shares it with Labrys or with another node", fix);
            let purpose = "partitions and network faults";
            checks.add(
                &setup.node,
                None,
                probe("network namespace", purpose, is_required, Err(problem)),
            );
        }
    }
}

/// An engine may give a restarted container the address that another one had.
fn refuse_swapped_addresses(remotes: &[Remote], checks: &mut HostChecks) {
    for remote in remotes {
        let address = remote.agent.address();
        let has_it = |other: &&Remote| other.examination.container_addresses.contains(&address);
        if !has_it(&remote)
            && let Some(owner) = remotes.iter().find(has_it)
        {
            let problem = missing(
                format!("{address} now belongs to {}", owner.agent.name()),
                "correct hosts.toml, and give the containers fixed addresses or published ports",
            );
            checks.add(remote.agent.name(), None, probe("address", "clients", true, Err(problem)));
        }
    }
}

fn examine_network(remotes: &[Remote], checks: &mut HostChecks) {
    let greet = |checks: &mut HostChecks, ports_of: fn(&Remote) -> Vec<u16>| {
        let results = in_parallel(remotes, |remote| {
            remote.ask::<()>(PreflightWork::Greet { ports: ports_of(remote) })
        });
        for (remote, result) in remotes.iter().zip(results) {
            result.unwrap_or_else(|error| checks.add_error(remote, &error));
        }
    };
    greet(checks, |remote| remote.needs.ports.iter().copied().collect());
    for (remote, result) in
        remotes.iter().zip(in_parallel(remotes, |remote| reachability(remote, remotes)))
    {
        checks.add(
            remote.agent.name(),
            Some(Obstacle::Unready),
            probe("network", "clients and peers", true, result),
        );
    }
    greet(checks, |_| Vec::new());
}

fn reachability(target: &Remote, all: &[Remote]) -> ProbeResult {
    let address = |port| SocketAddr::new(target.agent.address(), port);
    let greeting =
        if target.needs.ports.is_empty() { String::new() } else { target.agent.setup().greeting() };
    let failed = |from: &str, port: u16, problem: String| {
        missing(
            format!("from {from}, {} {problem}", address(port)),
            format!("open port {port} in the firewall, or correct `address` in hosts.toml"),
        )
    };
    if let Some(port) = target.needs.client_port {
        reach(address(port), &greeting).map_err(|problem| failed("this machine", port, problem))?;
    }
    for peer in all.iter().filter(|peer| peer.agent.name() != target.agent.name()) {
        for &port in &target.needs.peer_ports {
            let asked = peer
                .ask(PreflightWork::Reach { address: address(port), greeting: greeting.clone() });
            let reached: Result<(), String> =
                asked.map_err(|error| missing(error.to_string(), ""))?;
            reached.map_err(|problem| failed(peer.agent.name(), port, problem))?;
        }
    }
    let peers = if target.needs.peer_ports.is_empty() { "" } else { " and peers" };
    let tunnel = if super::tunnel::may_end_on(target.agent.address()).is_some() {
        " (through ssh)"
    } else {
        ""
    };
    Ok(format!("clients{tunnel}{peers} can connect"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reading_outside_the_time_of_the_question_is_a_skew() {
        let detail = |read_ms| clock(10_000, read_ms, 15_000).err().map(|problem| problem.detail);
        assert_eq!([9_500, 12_000, 15_500].map(detail), [None, None, None]);
        assert_eq!(detail(16_000).unwrap(), "at least 1000 ms ahead of this machine's clock");
        assert_eq!(detail(8_000).unwrap(), "at least 2000 ms behind this machine's clock");
    }
}
