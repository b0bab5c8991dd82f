//! Network faults on the links between the target nodes and all other nodes, in both directions. Client links are not affected.
//!
//! Each receiver applies rules to incoming packets ([`super::links`]):
//!
//! - *Loss*: random drops (`-m statistic`) in the `filter` table.
//! - *Duplication*: the receiver sends itself a copy (`-j TEE`) in `mangle`. Copies arrive through `lo` and are not duplicated
//!   again.
//! - *Delay* and *reordering*: packets go to a queue (`-j NFQUEUE`) in `mangle`, and a process in the receiver's network releases
//!   them later ([`crate::hold_packets`]). With a delay or a bandwidth limit, all packets are queued; otherwise, only the packets that
//!   are to be reordered. Unlike netem, this is available in every kernel and can target single links.
//! - *Corruption*: random packets go to a second queue of that process, which flips a bit.
//! - *Bandwidth*: the queue that delays packets also limits their rate. All affected links of a receiver share one limit.
//! - *Resets*: random packets are answered with a TCP reset (`-j REJECT`) in `filter`.
//!
//! Packets traverse `filter` after `mangle`, so a partition also drops delayed packets. If two faults delay the same link, only
//! the first one's queue gets the packets.
//!
//! The packet process runs as long as its command file exists. Undo removes the rules and the file, and waits until the queue is gone.
//! If the process dies, the packets that it held are lost, and `--queue-bypass` lets later ones through.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use labrys_seed::Rng;
use rand::Rng as _;
use serde::{Deserialize, Serialize};

use super::chain::{MANGLE, RuleSpec};
use super::injector::{Node, StepError, StepResult};
use super::{CLIENTS, Fault, not_in};
use crate::engine::Engine;
use crate::files::{read, remove, start_process};
use crate::host::NETWORK_FILES;
use crate::kinds::{KindSpec, TargetChooser};
use crate::packets::PacketCommand;
use crate::protocol::ActiveFault;

/// The parameters of a network fault. Probabilities are in permille.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct LinkFault {
    /// Probability that a packet is dropped.
    pub loss_permille: u16,
    /// Probability that a packet is delivered twice.
    pub duplicate_permille: u16,
    /// Probability that a packet is held back until later ones have overtaken it.
    pub reorder_permille: u16,
    /// Base delay. A random jitter of up to the same amount is added.
    pub delay_ms: u64,
    /// Ramp-up time of the delay. If nonzero, the delay grows from 0 to `delay_ms` without jitter. Packets then stay in order and keep
    /// arriving steadily, although each is later than the one before.
    pub growth_ms: u64,
    /// Probability that a bit is flipped. The checksum is unchanged, so the receiver's kernel drops the packet.
    pub corrupt_permille: u16,
    /// Probability that a TCP packet is answered with a reset instead of being delivered.
    pub reset_permille: u16,
    /// Bandwidth limit of each receiver over all its affected links, in kbit/s; 0 for none. Packets that would queue for more
    /// than [`MAX_BACKLOG_MS`](crate::MAX_BACKLOG_MS) are dropped, as in a router.
    pub bandwidth_kbit: u64,
}

/// The longest delay: ten minutes, which is effectively infinite for a network or a disk.
pub(super) const MAX_DELAY_MS: u64 = 600_000;

impl LinkFault {
    /// Returns whether packets must be queued.
    pub fn holds_packets(&self) -> bool {
        self.delay_ms > 0 || self.reorder_permille > 0 || self.bandwidth_kbit > 0
    }

    pub(super) fn out_of_range(&self) -> Option<String> {
        if (LinkFault { growth_ms: 0, ..*self }) == LinkFault::default() {
            return Some("fault: it is empty; set loss-permille or another of its fields".to_owned());
        }
        let permilles = [
            ("loss-permille", self.loss_permille),
            ("duplicate-permille", self.duplicate_permille),
            ("reorder-permille", self.reorder_permille),
            ("corrupt-permille", self.corrupt_permille),
            ("reset-permille", self.reset_permille),
        ];
        let problems =
            permilles.into_iter().filter_map(|(field, permille)| not_in(field, permille, 0..=1_000));
        let times = [("delay-ms", self.delay_ms), ("growth-ms", self.growth_ms)];
        let of_times = times.into_iter().filter_map(|(field, ms)| not_in(field, ms, 0..=MAX_DELAY_MS));
        problems.chain(of_times).next()
    }
}

impl fmt::Display for LinkFault {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let chances = [
            (self.loss_permille, "lost"),
            (self.duplicate_permille, "twice"),
            (self.reorder_permille, "reordered"),
            (self.corrupt_permille, "corrupted"),
            (self.reset_permille, "answered by a reset"),
        ];
        let chances = chances.into_iter().filter(|(permille, _)| *permille > 0);
        let chances = chances.map(|(permille, what)| format!("{} % {what}", f64::from(permille) / 10.0));
        let others =
            [(self.delay_ms, "ms late"), (self.growth_ms, "ms of growth"), (self.bandwidth_kbit, "kbit/s")];
        let others = others.into_iter().filter(|(number, _)| *number > 0);
        let others = others.map(|(number, unit)| format!("{number} {unit}"));
        formatter.write_str(&chances.chain(others).collect::<Vec<_>>().join(", "))
    }
}

pub(super) const KINDS: &[KindSpec] = &[
    KindSpec::new("network", "messages are delayed, lost, duplicated or reordered", any_network),
    KindSpec::new("network-loss", "1 to 30 % of messages are lost", |rng, chooser| {
        let loss_permille = rng.random_range(10..=300);
        network(LinkFault { loss_permille, ..LinkFault::default() }, rng, chooser)
    }),
    KindSpec::new("network-delay", "messages are delayed by 5 to 500 ms", |rng, chooser| {
        // Half of the delays are short enough for most clusters to keep their leader.
        let range_ms = if rng.random() { 5..=50 } else { 50..=500 };
        let delay_ms = rng.random_range(range_ms);
        network(LinkFault { delay_ms, ..LinkFault::default() }, rng, chooser)
    }),
    KindSpec::new("network-duplicate", "1 to 30 % of messages are duplicated", |rng, chooser| {
        let duplicate_permille = rng.random_range(10..=300);
        network(LinkFault { duplicate_permille, ..LinkFault::default() }, rng, chooser)
    }),
    KindSpec::new("network-reorder", "1 to 50 % of messages are reordered", |rng, chooser| {
        let reorder_permille = rng.random_range(10..=500);
        network(LinkFault { reorder_permille, ..LinkFault::default() }, rng, chooser)
    }),
    KindSpec::new("network-corrupt", "1 to 30 % of packets have a flipped bit", |rng, chooser| {
        let corrupt_permille = rng.random_range(10..=300);
        network(LinkFault { corrupt_permille, ..LinkFault::default() }, rng, chooser)
    }),
    KindSpec::new("network-reset", "0.2 to 5 % of packets cause a connection reset", |rng, chooser| {
        let reset_permille = rng.random_range(2..=50);
        network(LinkFault { reset_permille, ..LinkFault::default() }, rng, chooser)
    }),
    KindSpec::new("network-bandwidth", "64 to 2,048 kbit/s to each node", |rng, chooser| {
        let bandwidth_kbit = rng.random_range(64..=2_048);
        network(LinkFault { bandwidth_kbit, ..LinkFault::default() }, rng, chooser)
    }),
];

fn any_network(rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let target = chooser.any(rng)?;
    let mut fault = LinkFault::default();
    // One of the four effects is always included, and each of the others with probability 1/4.
    let first = rng.random_range(0..4);
    let mut has = |position: u32| position == first || rng.random_range(0..4) == 0;
    let kinds = [has(0), has(1), has(2), has(3)];
    if kinds[0] {
        fault.loss_permille = rng.random_range(10..=300);
    }
    if kinds[1] {
        fault.duplicate_permille = rng.random_range(10..=300);
    }
    if kinds[2] {
        fault.reorder_permille = rng.random_range(10..=500);
    }
    if kinds[3] {
        fault.delay_ms = rng.random_range(5..=500);
    }
    (chooser.nodes > 1).then_some(Fault::Network { target, fault })
}

/// Returns `None` for a single node, which has no peers.
fn network(fault: LinkFault, rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let target = chooser.any(rng)?;
    (chooser.nodes > 1).then_some(Fault::Network { target, fault })
}

/// Returns the receivers of the affected links. Every node is either a target or receives from one, so these are all nodes, unless the
/// fault targets no node.
pub(super) fn receivers<'a>(engine: &'a Engine, fault: &ActiveFault) -> Vec<&'a str> {
    let has_target = fault.resolved.nodes().iter().any(|node| engine.hosts.contains_key(*node));
    let names = engine.hosts.keys().map(String::as_str);
    names.filter(|name| has_target && *name != CLIENTS).collect()
}

/// Returns a receiver's rules for all affected senders.
pub(super) fn rules(node: &Node<'_>, fault: LinkFault) -> Vec<RuleSpec> {
    let targets = node.fault.resolved.nodes();
    let is_affected = |name: &str| targets.contains(&node.name) || targets.contains(&name);
    let senders = node.engine.hosts.iter().filter(|(name, _)| *name != CLIENTS && *name != node.name);
    let senders = senders.filter(|(name, _)| is_affected(name)).map(|(_, host)| host.address());
    senders.flat_map(|source| rules_for(node, fault, source)).collect()
}

fn rules_for(node: &Node<'_>, fault: LinkFault, source: IpAddr) -> Vec<RuleSpec> {
    let lost = RuleSpec { matches: with_probability(fault.loss_permille), ..RuleSpec::drop(source) };
    let reset = RuleSpec {
        // Do not answer a reset with a reset.
        matches: format!(" -p tcp -m tcp ! --tcp-flags RST RST{}", with_probability(fault.reset_permille)),
        target: "REJECT",
        options: " --reject-with tcp-reset".to_owned(),
        ..RuleSpec::drop(source)
    };
    let duplicated = RuleSpec {
        table: MANGLE,
        matches: format!(" ! -i lo{}", with_probability(fault.duplicate_permille)),
        target: "TEE",
        options: format!(" --gateway {}", node.host.address()),
        ..RuleSpec::drop(source)
    };
    let queued = |number: u16, matches: String| {
        let options = format!(" --queue-num {number} --queue-bypass");
        RuleSpec { table: MANGLE, matches, target: "NFQUEUE", options, ..RuleSpec::drop(source) }
    };
    let queues_all = fault.delay_ms > 0 || fault.bandwidth_kbit > 0;
    let reordered = if queues_all { String::new() } else { with_probability(fault.reorder_permille) };
    let corrupted = with_probability(fault.corrupt_permille);
    let wanted = [
        (fault.loss_permille > 0, lost),
        (fault.reset_permille > 0, reset),
        (fault.duplicate_permille > 0, duplicated),
        (fault.corrupt_permille > 0, queued(corrupt_queue_number(node), corrupted)),
        (fault.holds_packets(), queued(queue_number(node), reordered)),
    ];
    wanted.into_iter().filter_map(|(is_wanted, wanted)| is_wanted.then_some(wanted)).collect()
}

fn with_probability(permille: u16) -> String {
    format!(" -m statistic --mode random --probability {:.3}", f64::from(permille.min(1000)) / 1000.0)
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
    let daemon = node.engine.daemons.get(node.name).ok_or(unknown)?;
    Ok(daemon.directory.join(format!("packets-{}-{}.json", node.engine.run_tag, node.fault_id())))
}

/// Checks that the packet process can be started, if it is needed.
pub(super) fn check_packet_program(node: &Node<'_>) -> StepResult {
    if queued_fault(node).is_some() && node.engine.programs.packets.is_empty() {
        return Err("packets cannot be delayed here: no packet program is configured".into());
    }
    if queued_fault(node).is_some() { command_file(node).map(drop) } else { Ok(()) }
}

/// Starts the packet process if it is needed and not running, and waits until it has bound its queue.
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
    let log = start_process(node.host, &node.engine.programs.packets, &file)?;
    let started = node.engine.timeouts.wait_for(|| Ok::<_, StepError>(has_queue(node)?.then_some(())))?;
    let timed_out = || format!("the packet process did not start; see {} on the node", log.display());
    Ok(started.ok_or_else(timed_out)?)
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
    let gone = node.engine.timeouts.wait_for(|| Ok::<_, StepError>((!has_queue(node)?).then_some(())))?;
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
    let numbers = [queue_number(node), corrupt_queue_number(node)].map(|number| number.to_string());
    let is_ours = |line: &str| {
        let first = line.split_ascii_whitespace().next();
        numbers.iter().any(|number| first == Some(number))
    };
    Ok(queues.lines().any(is_ours))
}
