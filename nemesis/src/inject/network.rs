//! Network faults on the links between the target nodes and all other nodes, in both directions.
//! Client links are not affected.
//!
//! Each receiver applies rules to incoming packets ([`super::links`]):
//!
//! - *Loss*: random drops (`-m statistic`) in the `filter` table.
//! - *Duplication*: the receiver sends itself a copy (`-j TEE`) in `mangle`. Copies arrive through
//!   `lo` and are not duplicated again.
//! - *Delay* and *reordering*: packets go to a queue (`-j NFQUEUE`) in `mangle`, and a process in
//!   the receiver's network releases them later ([`crate::hold_packets`]). With a delay or a
//!   bandwidth limit, all packets are queued; otherwise, only the packets that are to be reordered.
//!   Unlike netem, this is available in every kernel and can target single links.
//! - *Corruption*: random packets go to a second queue of that process, which flips a bit.
//! - *Bandwidth*: the queue that delays packets also limits their rate. All affected links of a
//!   receiver share one limit.
//! - *Resets*: random packets are answered with a TCP reset (`-j REJECT`) in `filter`.
//!
//! Packets traverse `filter` after `mangle`, so a partition also drops delayed packets. If two
//! faults delay the same link, only the later one's queue gets the packets, unless the firewall is
//! `nft`. The earlier one has no effect there meanwhile.
//!
//! The packet process runs as long as its command file exists. Undo removes the rules and the file,
//! and waits until the queue is gone. If the process dies, the packets that it held are lost, and
//! `--queue-bypass` lets later ones through.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use labrys_faults::types::{Fault, Link, LinkFault, Nodes};
use labrys_host::{CLIENTS, NETWORK_FILES};

use super::firewall::{Action, Rule};
use super::injector::{Node, StepError, StepResult};
use super::state::RunState;
use super::traffic::{self, LinkRule};
use crate::files::{read, remove, start_process};
use crate::packets::PacketCommand;

/// Returns the receivers of the affected links. Every node is either a target or receives from one,
/// so these are all nodes, unless the fault targets no node.
pub(super) fn receivers<'a>(run: &'a RunState, fault: &Fault<Nodes>) -> Vec<&'a str> {
    let has_target = fault.nodes().iter().any(|node| run.hosts.contains_key(*node));
    let names = run.hosts.keys().map(String::as_str);
    names.filter(|name| has_target && *name != CLIENTS).collect()
}

/// Returns the nodes whose packets to this receiver are affected.
pub(super) fn senders<'a>(node: &Node<'a>) -> Vec<&'a str> {
    let targets = node.fault.resolved.nodes();
    let is_affected = |name: &&str| targets.contains(&node.name) || targets.contains(name);
    let others = node
        .run
        .hosts
        .keys()
        .map(String::as_str)
        .filter(|name| *name != CLIENTS && *name != node.name);
    others.filter(is_affected).collect()
}

/// Returns a receiver's rules for all affected senders.
pub(super) fn rules(node: &Node<'_>, fault: LinkFault) -> Result<Vec<LinkRule>, StepError> {
    let mut rules = Vec::new();
    for sender in senders(node) {
        let link = Link { from: sender.to_owned(), to: node.name.to_owned() };
        rules.extend(traffic::own(node, &link, |source| actions(node, fault, source))?);
    }
    Ok(rules)
}

fn actions(node: &Node<'_>, fault: LinkFault, source: IpAddr) -> Vec<Rule> {
    let some = |permille, action| Rule { permille: Some(permille), action, ..Rule::default() };
    let mut rules =
        vec![some(fault.loss_permille, Action::Drop), some(fault.reset_permille, Action::Reset)];
    let copy_to = |address| some(fault.duplicate_permille, Action::Duplicate(address));
    match traffic::shared_network(node.run, node.name) {
        None => rules.push(copy_to(node.host.address())),
        // A copy must go where NAT sends the original.
        Some(network) => {
            let own = network.addresses.iter().filter(|own| own.is_ipv4() == source.is_ipv4());
            rules.extend(own.map(|own| Rule { destination: Some(*own), ..copy_to(*own) }));
        }
    }
    rules.push(some(fault.corrupt_permille, Action::Queue(corrupt_queue_number(node))));
    let queues_all = fault.delay_ms > 0 || fault.bandwidth_kbit > 0;
    let permille = if queues_all { None } else { Some(fault.reorder_permille) };
    rules.push(Rule { permille, action: Action::Queue(queue_number(node)), ..Rule::default() });
    rules.retain(|rule| rule.permille != Some(0));
    rules
}

/// Returns the fault's queue number. Queue numbers are per network namespace.
fn queue_number(node: &Node<'_>) -> u16 {
    // Avoid 0, the default queue of other programs.
    u16::try_from(node.fault_id() % 30_000).unwrap_or(0) + 1_000
}

/// Returns the number of the queue for packets to corrupt.
pub(super) fn corrupt_queue_number(node: &Node<'_>) -> u16 {
    queue_number(node) + 30_000
}

/// Returns the fault's parameters if it needs the packet process.
fn queued_fault(node: &Node<'_>) -> Option<LinkFault> {
    match node.fault.resolved {
        Fault::Network { fault, .. } => {
            Some(fault).filter(|fault| fault.holds_packets() || fault.corrupt_permille > 0)
        }
        _ => None,
    }
}

fn command_file(node: &Node<'_>) -> Result<PathBuf, StepError> {
    let unknown = "packets cannot be delayed here: the node's directory is unknown";
    let daemon = node.run.daemons.get(node.name).ok_or(unknown)?;
    Ok(daemon.directory.join(format!("packets-{}-{}.json", node.run.run_tag, node.fault_id())))
}

/// Checks that the packet process can be started, if it is needed.
pub(super) fn check_packet_program(node: &Node<'_>) -> StepResult {
    if queued_fault(node).is_none() {
        return Ok(());
    }
    if node.run.programs.packets.is_empty() {
        return Err("packets cannot be delayed here: no packet program is configured".into());
    }
    command_file(node).map(drop)
}

/// Starts the packet process if it is needed and not running, and waits until it has bound its
/// queue.
pub(super) fn start_packet_process(node: &Node<'_>) -> StepResult {
    let Some(fault) = queued_fault(node) else { return Ok(()) };
    if has_queue(node)? {
        return Ok(());
    }
    let command = PacketCommand {
        queue: if fault.holds_packets() { queue_number(node) } else { 0 },
        delay_ms: fault.delay_ms,
        growth_ms: fault.growth_ms,
        reorder_permille: fault.reorder_permille,
        bandwidth_kbit: fault.bandwidth_kbit,
        corrupt_queue: if fault.corrupt_permille > 0 { corrupt_queue_number(node) } else { 0 },
        seed: node.fault_id(),
    };
    let file = command_file(node)?;
    node.host.write_file(&file, &serde_json::to_vec(&command)?)?;
    let log = start_process(node.host, &node.run.programs.packets, &file)?;
    let timeouts = node.run.timeouts.for_start();
    let started = timeouts.wait_for(|| -> Result<Option<()>, StepError> {
        let logged = read(node.host, &log)?.unwrap_or_default();
        if logged.ends_with(b"\n") {
            let logged =
                String::from_utf8_lossy(&logged).replace(&format!("{}: ", file.display()), "");
            return Err(format!("the process that delays packets failed: {}", logged.trim()).into());
        }
        Ok(has_queue(node)?.then_some(()))
    })?;
    let seconds = timeouts.settle_ms / 1_000;
    Ok(started.ok_or_else(|| {
        format!("the process that delays packets did not start within {seconds} s")
    })?)
}

pub(super) fn stop_packet_process(node: &Node<'_>) -> StepResult {
    if queued_fault(node).is_some() {
        remove(node.host, &command_file(node)?)?;
    }
    Ok(())
}

/// Verifies that the queue is bound, if one is needed.
pub(super) fn check_queue(node: &Node<'_>) -> StepResult {
    if queued_fault(node).is_some() && !has_queue(node)? {
        return Err("no process takes packets from the queue".into());
    }
    Ok(())
}

pub(super) fn wait_for_queue_release(node: &Node<'_>) -> StepResult {
    let gone =
        node.run.timeouts.wait_for(|| Ok::<_, StepError>((!has_queue(node)?).then_some(())))?;
    Ok(gone.ok_or("the packet queue is still bound")?)
}

/// Returns whether a process has bound one of the fault's queues.
pub(super) fn has_queue(node: &Node<'_>) -> Result<bool, StepError> {
    if queued_fault(node).is_none() {
        return Ok(false);
    }
    // The file is missing until the first queue loads the kernel module.
    let queues = read(node.host, &Path::new(NETWORK_FILES).join("netfilter/nfnetlink_queue"))?;
    let queues = String::from_utf8(queues.unwrap_or_default())?;
    let ours = [queue_number(node), corrupt_queue_number(node)];
    let mut bound =
        queues.lines().filter_map(|line| line.split_ascii_whitespace().next()?.parse::<u16>().ok());
    Ok(bound.any(|number| ours.contains(&number)))
}
