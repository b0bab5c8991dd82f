//! Messages lost, duplicated, late or reordered, on the links between the fault's nodes and all others, in both directions.
//! Client links stay.
//!
//! Each receiver does it to what arrives ([`super::links`]):
//!
//! - *lost*: dropped by chance (`-m statistic`) in the table `filter`;
//! - *duplicated*: by chance, a copy is sent to the receiver by itself (`-j TEE`), in the table `mangle`; copies come in by `lo`
//!   and are not duplicated again;
//! - *late* and *reordered*: handed to a queue (`-j NFQUEUE`), in the table `mangle`, from where a process in the receiver's
//!   network takes them and lets them go on later ([`crate::hold_packets`]): all of them, or, where none is late, by chance those
//!   that the others overtake. netem would do it as well, and is not in every kernel; this is, and hits single links.
//! - *corrupted*: by chance handed to another queue of the same process, which flips a bit;
//! - *narrow*: handed to the first queue, which lets so many bits on in a second; per receiver, for all its links with the fault
//!   together;
//! - *reset*: by chance answered with a reset of their TCP connection (`-j REJECT`), in `filter`.
//!
//! `mangle` comes before `filter`, and what leaves a queue goes on to `filter`: so packets that were late are still cut off by a partition. Of
//! two faults that make the same link late only the first one's queue gets the packets; the other one's rules count none.
//!
//! The process lives as long as a file on the host, its commands; so undoing takes the rules away, removes the file, and waits
//! until the kernel has no such queue any more. Should it die, `--queue-bypass` lets packets through as if there were no rule;
//! what it held then is lost, once.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use labrys_seed::Rng;
use rand::Rng as _;
use serde::{Deserialize, Serialize};

use super::chain::{MANGLE, Wanted};
use super::injector::{Done, Node, Problem};
use super::{CLIENTS, Fault, not_in};
use crate::engine::Engine;
use crate::files::{read, remove, start_process};
use crate::host::NETWORK_FILES;
use crate::kinds::{Aim, Row};
use crate::packets::PacketCommand;
use crate::protocol::ActiveFault;

/// What happens to messages on their way. Probabilities in thousandths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct LinkFault {
    /// Lost.
    pub loss_permille: u16,
    /// Delivered twice.
    pub duplicate_permille: u16,
    /// Held back until others have overtaken it.
    pub reorder_permille: u16,
    /// Later by so much, and by a random time up to as much again.
    pub delay_ms: u64,
    /// The delay grows from nothing to `delay_ms` within this time, in milliseconds, and is the same for all messages of a moment. So they stay
    /// in order, and a node is never without messages, however old they are. 0: the delay is there at once.
    pub growth_ms: u64,
    /// Delivered with a bit flipped, under the checksum of what it was: the receiver's kernel sees that and drops it.
    pub corrupt_permille: u16,
    /// Answered with a reset of their connection, instead of being delivered. What is not TCP stays.
    pub reset_permille: u16,
    /// So many thousand bits arrive at a node in a second, over all its links with the fault together; 0 is without end. What
    /// would wait for more than [`MOST_BACKLOG_MS`](crate::MOST_BACKLOG_MS) is lost, as in a router.
    pub bandwidth_kbit: u64,
}

/// Ten minutes: for a network, or a disk, that is for ever.
pub(super) const LONGEST_DELAY_MS: u64 = 600_000;

impl LinkFault {
    /// Whether packets must wait, or be changed, for it.
    pub fn holds_packets(&self) -> bool {
        self.delay_ms > 0 || self.reorder_permille > 0 || self.bandwidth_kbit > 0
    }

    pub(super) fn out_of_range(&self) -> Option<String> {
        if (LinkFault { growth_ms: 0, ..*self }) == LinkFault::default() {
            return Some("fault: it is empty; give loss-permille or another of its fields".to_owned());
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
        let of_times = times.into_iter().filter_map(|(field, ms)| not_in(field, ms, 0..=LONGEST_DELAY_MS));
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

pub(super) const KINDS: &[Row] = &[
    Row::new("network", "messages are late, lost, duplicated or reordered", any_network),
    Row::new("network-loss", "1 to 30 % of messages are lost", |rng, aim| {
        let loss_permille = rng.random_range(10..=300);
        network(LinkFault { loss_permille, ..LinkFault::default() }, rng, aim)
    }),
    Row::new("network-delay", "messages are 5 to 500 ms late", |rng, aim| {
        // Half of them are so short that most clusters keep their leader.
        let range_ms = if rng.random() { 5..=50 } else { 50..=500 };
        let delay_ms = rng.random_range(range_ms);
        network(LinkFault { delay_ms, ..LinkFault::default() }, rng, aim)
    }),
    Row::new("network-duplicate", "1 to 30 % of messages arrive twice", |rng, aim| {
        let duplicate_permille = rng.random_range(10..=300);
        network(LinkFault { duplicate_permille, ..LinkFault::default() }, rng, aim)
    }),
    Row::new("network-reorder", "1 to 50 % of messages arrive after later ones", |rng, aim| {
        let reorder_permille = rng.random_range(10..=500);
        network(LinkFault { reorder_permille, ..LinkFault::default() }, rng, aim)
    }),
    Row::new("network-corrupt", "1 to 30 % of packets have a flipped bit", |rng, aim| {
        let corrupt_permille = rng.random_range(10..=300);
        network(LinkFault { corrupt_permille, ..LinkFault::default() }, rng, aim)
    }),
    Row::new(
        "network-reset",
        "0.2 to 5 % of packets are answered with a reset of their connection",
        |rng, aim| {
            let reset_permille = rng.random_range(2..=50);
            network(LinkFault { reset_permille, ..LinkFault::default() }, rng, aim)
        },
    ),
    Row::new("network-bandwidth", "64 to 2,048 kbit/s to each node", |rng, aim| {
        let bandwidth_kbit = rng.random_range(64..=2_048);
        network(LinkFault { bandwidth_kbit, ..LinkFault::default() }, rng, aim)
    }),
];

fn any_network(rng: &mut Rng, aim: &Aim<'_>) -> Option<Fault> {
    let target = aim.any(rng)?;
    let mut fault = LinkFault::default();
    // At least one of them; each of the others in one case of four.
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
    (aim.nodes > 1).then_some(Fault::Network { target, fault })
}

/// A single node has no messages of peers.
fn network(fault: LinkFault, rng: &mut Rng, aim: &Aim<'_>) -> Option<Fault> {
    let target = aim.any(rng)?;
    (aim.nodes > 1).then_some(Fault::Network { target, fault })
}

/// The nodes that receive over one of the links: all of them, if any node has the fault.
pub(super) fn receivers<'a>(engine: &'a Engine, fault: &ActiveFault) -> Vec<&'a str> {
    let has_target = fault.resolved.nodes().iter().any(|node| engine.hosts.contains_key(*node));
    let names = engine.hosts.keys().map(String::as_str);
    names.filter(|name| has_target && *name != CLIENTS).collect()
}

/// The rules of a receiver, for the nodes whose messages to it have the fault.
pub(super) fn rules(node: &Node<'_>, fault: LinkFault) -> Vec<Wanted> {
    let targets = node.fault.resolved.nodes();
    let is_affected = |name: &str| targets.contains(&node.name) || targets.contains(&name);
    let senders = node.engine.hosts.iter().filter(|(name, _)| *name != CLIENTS && *name != node.name);
    let senders = senders.filter(|(name, _)| is_affected(name)).map(|(_, host)| host.address());
    senders.flat_map(|source| rules_for(node, fault, source)).collect()
}

fn rules_for(node: &Node<'_>, fault: LinkFault, source: IpAddr) -> Vec<Wanted> {
    let lost = Wanted { matches: by_chance(fault.loss_permille), ..Wanted::drop(source) };
    let reset = Wanted {
        // A reset is not answered by another one.
        matches: format!(" -p tcp -m tcp ! --tcp-flags RST RST{}", by_chance(fault.reset_permille)),
        target: "REJECT",
        options: " --reject-with tcp-reset".to_owned(),
        ..Wanted::drop(source)
    };
    let duplicated = Wanted {
        table: MANGLE,
        matches: format!(" ! -i lo{}", by_chance(fault.duplicate_permille)),
        target: "TEE",
        options: format!(" --gateway {}", node.host.address()),
        ..Wanted::drop(source)
    };
    let queued = |number: u16, matches: String| {
        let options = format!(" --queue-num {number} --queue-bypass");
        Wanted { table: MANGLE, matches, target: "NFQUEUE", options, ..Wanted::drop(source) }
    };
    let all_wait = fault.delay_ms > 0 || fault.bandwidth_kbit > 0;
    let reordered = if all_wait { String::new() } else { by_chance(fault.reorder_permille) };
    let corrupted = by_chance(fault.corrupt_permille);
    let wanted = [
        (fault.loss_permille > 0, lost),
        (fault.reset_permille > 0, reset),
        (fault.duplicate_permille > 0, duplicated),
        (fault.corrupt_permille > 0, queued(corrupt_queue_number(node), corrupted)),
        (fault.holds_packets(), queued(queue_number(node), reordered)),
    ];
    wanted.into_iter().filter_map(|(is_wanted, wanted)| is_wanted.then_some(wanted)).collect()
}

fn by_chance(permille: u16) -> String {
    format!(" -m statistic --mode random --probability {:.3}", f64::from(permille.min(1000)) / 1000.0)
}

/// A queue of this fault alone. Each node has queues of its own.
fn queue_number(node: &Node<'_>) -> u16 {
    // Never 0, which is what rules of others use by default.
    u16::try_from(node.fault_id() % 30_000).unwrap_or(0) + 1_000
}

/// Another one, of packets that are to be corrupted.
pub(super) fn corrupt_queue_number(node: &Node<'_>) -> u16 {
    queue_number(node) + 30_000
}

/// The fault, if a process must take packets for it.
fn held(node: &Node<'_>) -> Option<LinkFault> {
    match node.fault.resolved {
        Fault::Network { fault, .. } => {
            Some(fault).filter(|fault| fault.holds_packets() || fault.corrupt_permille > 0)
        }
        _ => None,
    }
}

fn command_file(node: &Node<'_>) -> Result<PathBuf, Problem> {
    let unknown =
        "packets cannot be delayed here: it is not known in which directory the node keeps its files";
    let daemon = node.engine.daemons.get(node.name).ok_or(unknown)?;
    Ok(daemon.directory.join(format!("packets-{}-{}.json", node.engine.run_tag, node.fault_id())))
}

/// Whether the process can be started that holds packets, if that is needed.
pub(super) fn check_holder(node: &Node<'_>) -> Done {
    if held(node).is_some() && node.engine.programs.packets.is_empty() {
        return Err(
            "packets cannot be delayed here: this nemesis has no command to start the process that holds them".into()
        );
    }
    if held(node).is_some() { command_file(node).map(drop) } else { Ok(()) }
}

/// Starts the process that holds packets, unless there is one or none is needed, and waits until it has its queue.
pub(super) fn start_holder(node: &Node<'_>) -> Done {
    let Some(fault) = held(node) else { return Ok(()) };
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
    let begun = node.engine.patience.wait_for(|| Ok::<_, Problem>(has_queue(node)?.then_some(())))?;
    let late = || format!("the process that holds packets has not begun; see {} on the node", log.display());
    Ok(begun.ok_or_else(late)?)
}

pub(super) fn end_holder(node: &Node<'_>) -> Done {
    if held(node).is_some() {
        remove(node.host, &command_file(node)?)?;
    }
    Ok(())
}

/// Sees that a process takes packets from the queue, if that is needed.
pub(super) fn check_queue(node: &Node<'_>) -> Done {
    if held(node).is_some() && !has_queue(node)? {
        return Err("no process takes packets from the queue".into());
    }
    Ok(())
}

pub(super) fn wait_for_the_end_of_the_queue(node: &Node<'_>) -> Done {
    let gone = node.engine.patience.wait_for(|| Ok::<_, Problem>((!has_queue(node)?).then_some(())))?;
    Ok(gone.ok_or("the queue is still there")?)
}

/// Whether somebody takes packets from the fault's queues, which are one process's: the kernel lists the queues of a network.
pub(super) fn has_queue(node: &Node<'_>) -> Result<bool, Problem> {
    if held(node).is_none() {
        return Ok(false);
    }
    // Without the file the kernel has no queue yet: where it is a module, the first one to be opened loads it.
    let queues = read(node.host, &Path::new(NETWORK_FILES).join("netfilter/nfnetlink_queue"))?;
    let queues = String::from_utf8(queues.unwrap_or_default())?;
    let numbers = [queue_number(node), corrupt_queue_number(node)].map(|number| number.to_string());
    let is_ours = |line: &str| {
        let first = line.split_ascii_whitespace().next();
        numbers.iter().any(|number| first == Some(number))
    };
    Ok(queues.lines().any(is_ours))
}
