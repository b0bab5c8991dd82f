//! The injector of partitions and network faults: [firewall](super::firewall) rules, usually on the
//! receiving node.
//!
//! One node thus controls each directed link. The counters of the [system's own
//! packets](super::traffic) show that a fault took effect. On other people's machines, a packet can
//! also get around the rules, so a partition has two more witnesses: a [`Tap`] on the system's
//! ports, for as long as it lasts, and at its end the node's TCP connections, on any port.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use labrys_faults::types::{Cut, Effect, Fault, Link, PartitionShape};
use labrys_host::{CLIENTS, Firewall, Host};
use serde::{Deserialize, Serialize};

use super::firewall::{Action, Counter, End, Ports, Protocol, Removed, Rule, Rules};
use super::injector::{Injector, Node, StepError, StepResult};
use super::state::lock;
use super::traffic::{LinkRule, addresses_of, incoming, shared_network};
use super::{network, partition};
use crate::connections::{Activity, activity_of};
use crate::poll::machine_us;
use crate::tap::Tap;

pub(super) struct Links;

/// Data that had passed the firewall before the cut may reach its socket this much later, on a busy
/// machine.
const IN_FLIGHT_MS: u64 = 200;

impl Injector for Links {
    fn check(&self, node: &Node<'_>) -> StepResult {
        network::check_packet_program(node)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        node.host.follow_network()?;
        network::start_packet_process(node)?;
        Ok(in_firewall(node, &link_rules(node)?).install()?)
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        let rules = link_rules(node)?;
        if !in_firewall(node, &rules).are_installed()? {
            return Err("not all of its rules are active".into());
        }
        for link in rules.iter().map(|rule| &rule.link).collect::<BTreeSet<_>>() {
            node.record_on(&link.to, Effect::LinkAffected { from: link.from.clone() });
        }
        if shared_network(node.run, node.name).is_some() {
            node.record(Effect::RulesInstalled { at_us: machine_us() });
        }
        open_taps(node);
        network::check_queue(node)
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        let mut crossed = close_taps(node);
        let has_moved = follow_container(node);
        let is_queue_bound = network::has_queue(node)?;
        let rules = link_rules(node)?;
        let installed_at_us = untouched_since_us(node).filter(|_| !has_moved);
        let stalled = match (&node.fault.resolved, installed_at_us) {
            (Fault::Partition(cut), Some(at_us)) => {
                examine_connections(node, cut, at_us, &mut crossed)
            }
            _ => BTreeSet::new(),
        };
        for from in crossed {
            node.record(Effect::CutCrossed { from });
        }
        let mut removed = Removed::default();
        let result = in_firewall(node, &rules).remove(&mut removed);
        if removed.were_disturbed && installed_at_us.is_some() {
            node.record(Effect::RulesDisturbed);
        }
        record_counters(node, &rules, &removed, &stalled, is_queue_bound);
        result?;
        network::stop_packet_process(node)
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        if !in_firewall(node, &link_rules(node)?).are_gone()? {
            return Err("one of its rules, or an empty chain, is still there".into());
        }
        network::wait_for_queue_release(node)
    }
}

fn link_rules(node: &Node<'_>) -> Result<Vec<LinkRule>, StepError> {
    match &node.fault.resolved {
        Fault::Partition(cut) => partition::rules(node, cut),
        Fault::Network { fault, .. } => network::rules(node, *fault),
        _ => Ok(Vec::new()),
    }
}

fn in_firewall<'a>(node: &Node<'a>, rules: &[LinkRule]) -> Rules<'a> {
    Rules {
        host: node.host,
        shared: shared_network(node.run, node.name).map(|network| network.firewall),
        run_tag: &node.run.run_tag,
        fault_id: node.fault_id(),
        rules: rules.iter().map(|wanted| wanted.rule.clone()).collect(),
    }
}

/// Returns when the rules were installed in a shared network, unless an earlier undo or a reboot
/// may have removed some.
fn untouched_since_us(node: &Node<'_>) -> Option<u64> {
    if !node.fault.report.failures.is_empty()
        || node.others().any(|other| matches!(other.resolved, Fault::Reboot { .. }))
            && node.run.inherited.contains(&node.fault_id())
    {
        return None;
    }
    node.earlier().find_map(|effect| match effect {
        Effect::RulesInstalled { at_us } => Some(*at_us),
        _ => None,
    })
}

/// Returns whether the node's container has been restarted in a new network namespace, which lacks
/// the rules. Those in the old one vanish with it.
fn follow_container(node: &Node<'_>) -> bool {
    let (Ok(Some(entered)), Some(at_us)) = (node.host.follow_network(), untouched_since_us(node))
    else {
        return false;
    };
    // An agent that has taken over has entered every namespace only just now.
    let has_moved = !node.run.inherited.contains(&node.fault_id())
        && entered.elapsed().as_micros() < machine_us().saturating_sub(at_us).into();
    if has_moved {
        node.record(Effect::NetworkReplaced);
    }
    has_moved
}

fn serving_processes(node: &Node<'_>) -> Vec<i32> {
    node.host.serving_processes(node.daemon().ok().and_then(|daemon| daemon.port).unwrap_or(0))
}

/// Begins to watch the links over which the node should receive nothing at all.
fn open_taps(node: &Node<'_>) {
    let (Fault::Partition(cut), Some(network)) =
        (&node.fault.resolved, shared_network(node.run, node.name))
    else {
        return;
    };
    let mut pids = serving_processes(node);
    if !network.is_container {
        pids.push(std::process::id().cast_signed());
    }
    let mut taps = lock(&node.run.taps);
    for link in cut.links.iter().filter(|link| link.to == node.name && !cut.payload_only) {
        match Tap::open(&pids, &incoming(node.run, network, link)) {
            Ok(tap) => drop(taps.insert((node.fault_id(), link.clone()), tap)),
            Err(error) => {
                node.note(format!("was not watched for packets past its firewall: {error}"))
            }
        }
    }
}

/// Ends [`open_taps`]. Returns the senders whose packets have arrived.
fn close_taps(node: &Node<'_>) -> BTreeSet<String> {
    let mut taps = lock(&node.run.taps);
    let mut crossed = BTreeSet::new();
    taps.retain(|(fault_id, link), tap| {
        let is_own = *fault_id == node.fault_id() && link.to == node.name;
        if is_own && tap.has_received() {
            crossed.insert(link.from.clone());
        }
        !is_own
    });
    crossed
}

/// Adds to `crossed` each sender from which the node has data in spite of the cut. Returns those
/// that no longer acknowledge its data.
fn examine_connections<'c>(
    node: &Node<'_>,
    cut: &'c Cut,
    cut_at_us: u64,
    crossed: &mut BTreeSet<String>,
) -> BTreeSet<&'c str> {
    // Taken first, so that a slow search makes the cut look shorter and not longer.
    let cut_for_ms = machine_us().saturating_sub(cut_at_us) / 1_000;
    let (connections, is_complete) = activity_of(serving_processes(node));
    if !is_complete {
        node.note("was not checked for data past its firewall, which needs Linux 5.6 and ptrace");
    }
    let is_of_client = |connection: &Activity| {
        shared_network(node.run, node.name).is_some_and(|network| {
            network.clients.contains(&connection.peer)
                && network.tcp_ports.contains(&connection.own_port)
        })
    };
    let mut stalled = BTreeSet::new();
    // Connections are still made through a cut of data, and a new one counts as having received
    // some.
    for link in cut.links.iter().filter(|link| link.to == node.name && !cut.payload_only) {
        let addresses = addresses_of(node.run, &link.from);
        let mut of_link = connections.iter().filter(|connection| {
            if link.from == CLIENTS {
                is_of_client(connection)
            } else {
                addresses.contains(&connection.peer)
            }
        });
        if of_link.clone().any(|connection| connection.silent_ms + IN_FLIGHT_MS < cut_for_ms) {
            crossed.insert(link.from.clone());
        } else if of_link.any(|connection| connection.is_retransmitting) {
            stalled.insert(link.from.as_str());
        }
    }
    stalled
}

/// Records the counters of the fault's rules, by link. The rules of a queue keep counting if its
/// process has died, although the packets pass unchanged. Other programs' packets count only if the
/// system has `stalled` for lack of them, as when it uses a tunnel.
fn record_counters(
    node: &Node<'_>,
    rules: &[LinkRule],
    removed: &Removed,
    stalled: &BTreeSet<&str>,
    is_queue_bound: bool,
) {
    let mut sums: BTreeMap<(&Link, Option<&str>), Counter> = BTreeMap::new();
    let mut foreign_packets = 0;
    for (position, LinkRule { link, rule, is_own }) in rules.iter().enumerate() {
        let Some(counter) = removed.counters.get(&position) else { continue };
        if !is_own && !stalled.contains(link.from.as_str()) {
            foreign_packets += counter.packets;
            continue;
        }
        let change = match rule.action {
            Action::Drop => None,
            Action::Duplicate(_) => Some("duplicated"),
            Action::Reset => Some("answered by a reset"),
            Action::Queue(_) if !is_queue_bound => continue,
            Action::Queue(number) if number == network::corrupt_queue_number(node) => {
                Some("corrupted")
            }
            Action::Queue(_) => Some("held back"),
        };
        let sum = sums.entry((link, change)).or_default();
        sum.packets += counter.packets;
        sum.bytes += counter.bytes;
    }
    for ((link, change), Counter { packets, bytes }) in sums {
        let from = link.from.clone();
        node.record_on(
            &link.to,
            match change {
                None => Effect::PacketsDropped { from, packets, bytes },
                Some(how) => Effect::PacketsChanged { from, how: how.to_owned(), packets },
            },
        );
    }
    if foreign_packets > 0 {
        node.record(Effect::ForeignPacketsDropped { packets: foreign_packets });
    }
}

/// A kind of rule that a kernel may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[allow(missing_docs, reason = "see `purpose`")]
pub enum RuleKind {
    Drop,
    DropData,
    Loss,
    Reset,
    Duplicate,
    Queue,
}

impl RuleKind {
    /// All kinds.
    pub const ALL: [RuleKind; 6] = [
        RuleKind::Drop,
        RuleKind::DropData,
        RuleKind::Loss,
        RuleKind::Reset,
        RuleKind::Duplicate,
        RuleKind::Queue,
    ];

    /// Returns what needs it.
    pub fn purpose(self) -> &'static str {
        match self {
            RuleKind::Drop => "partitions",
            RuleKind::DropData => "a node that can only send, or only receive",
            RuleKind::Loss => "packet loss",
            RuleKind::Reset => "connection resets",
            RuleKind::Duplicate => "packet duplication",
            RuleKind::Queue => "packet delay, reordering and corruption, and bandwidth limits",
        }
    }

    /// Returns whether a fault needs it.
    pub fn is_needed_by(self, fault: &Fault) -> bool {
        match (self, fault) {
            (RuleKind::Drop, Fault::Partition(_)) => true,
            (RuleKind::DropData, Fault::Partition(cut)) => {
                matches!(cut.shape, PartitionShape::InboundData(_) | PartitionShape::DataLinks(_))
            }
            (RuleKind::Loss, Fault::Network { fault, .. }) => fault.loss_permille > 0,
            (RuleKind::Reset, Fault::Network { fault, .. }) => fault.reset_permille > 0,
            (RuleKind::Duplicate, Fault::Network { fault, .. }) => fault.duplicate_permille > 0,
            (RuleKind::Queue, Fault::Network { fault, .. }) => {
                fault.holds_packets() || fault.corrupt_permille > 0
            }
            _ => false,
        }
    }

    /// Installs such rules on `host` for an address that nobody has (RFC 5737 and 3849), removes
    /// them, and verifies both. `shared` is the firewall of a [shared
    /// network](labrys_host::SharedNetwork).
    ///
    /// # Errors
    /// A description of the failed step, with the program's output.
    pub fn try_on(self, host: &dyn Host, shared: Option<Firewall>) -> Result<(), String> {
        let unused: IpAddr = match host.address() {
            IpAddr::V4(_) => Ipv4Addr::new(192, 0, 2, 1).into(),
            IpAddr::V6(_) => Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
        };
        let half = |action| vec![Rule { permille: Some(500), action, ..Rule::default() }];
        let mut rules = match self {
            RuleKind::Drop | RuleKind::DropData => {
                partition::dropped(unused, self == RuleKind::DropData)
            }
            RuleKind::Loss => half(Action::Drop),
            RuleKind::Reset => half(Action::Reset),
            RuleKind::Duplicate => half(Action::Duplicate(unused)),
            RuleKind::Queue => half(Action::Queue(1)),
        };
        for rule in &mut rules {
            rule.source = Some(unused);
            rule.ports = shared.map(|_| Ports {
                protocol: Protocol::Tcp,
                end: End::Source,
                numbers: vec![1, 2],
            });
        }
        let run_tag = &"trial".parse().expect("it is a valid tag");
        try_rules(&Rules { host, shared, run_tag, fault_id: 0, rules })
            .map_err(|problem| problem.to_string())
    }
}

fn try_rules(rules: &Rules<'_>) -> StepResult {
    rules.install()?;
    let were_installed = rules.are_installed();
    rules.remove(&mut Removed::default())?;
    if !were_installed? {
        return Err("the firewall accepted a rule that it does not list".into());
    }
    if !rules.are_gone()? {
        return Err("the firewall did not remove a rule".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::{fake_host, fake_ipv6_host};

    #[test]
    fn a_trial_partition_leaves_the_filter_as_it_was_and_reports_what_failed() {
        let host = fake_host(1);
        host.insert_foreign_rule("-j ACCEPT");
        let before = host.filter_lines();
        RuleKind::Drop.try_on(host.as_ref(), None).unwrap();
        assert_eq!(host.filter_lines(), before);
        let needs_length = |step: &String| step.contains("-m length --length 53:65535");
        assert!(!host.done().iter().any(needs_length));
        RuleKind::DropData.try_on(host.as_ref(), None).unwrap();
        assert!(host.done().iter().any(needs_length), "{:?}", host.done());
        assert_eq!(host.filter_lines(), before);
        for (what, calls_before) in [("iptables-restore", 0), ("iptables-save", 1)] {
            host.fail_after(calls_before, what, 1);
            let error = RuleKind::Drop.try_on(host.as_ref(), None).unwrap_err();
            assert!(error.contains(what) && error.contains("made to fail"), "{error}");
            assert_eq!(host.filter_lines(), before, "also if {what} fails on the way");
        }
    }

    #[test]
    fn a_trial_partition_of_ipv6_uses_ip6tables() {
        let host = fake_ipv6_host(1);
        RuleKind::Drop.try_on(host.as_ref(), None).unwrap();
        assert!(host.done().iter().all(|step| step.contains("ip6tables-")), "{:?}", host.done());
    }
}
