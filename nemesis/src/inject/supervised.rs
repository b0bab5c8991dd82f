//! Partitions, network faults and clock faults of nodes that run under the deterministic
//! supervisor.
//!
//! The supervisor simulates TCP, not packets, so a fault has the effect that a program would see: a
//! cut holds bytes back, and a lost packet delays them.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use labrys_faults::types::{ClockChange, Effect, Fault, LinkFault};
use labrys_host::{Host, ProcessState};
use labrys_simulator::control::{Degradation, Impairment, Request, request};

use super::clock::rate_permille;
use super::injector::{Injector, Node, StepError, StepResult};
use super::network;
use crate::poll::wait_until_us;

/// The time over which the rate of a clock is measured.
const MEASUREMENT: Duration = Duration::from_millis(10);

fn address_of(host: &dyn Host) -> Result<Ipv4Addr, StepError> {
    match host.address() {
        IpAddr::V4(address) => Ok(address),
        IpAddr::V6(_) => Err("the supervisor has no IPv6".into()),
    }
}

/// One rule for each link into the node.
pub(super) struct Links;

/// Returns the senders whose traffic to the node is impaired, and how.
fn impaired<'a>(node: &Node<'a>) -> Result<(Vec<&'a str>, Impairment), StepError> {
    if let Fault::Partition(cut) = &node.fault.resolved {
        let links = cut.links.iter().filter(|link| link.to == node.name);
        let impairment = if cut.payload_only { Impairment::CutData } else { Impairment::Cut };
        return Ok((links.map(|link| link.from.as_str()).collect(), impairment));
    }
    let Fault::Network { fault, .. } = node.fault.resolved else {
        return Err("not a fault of links".into());
    };
    let LinkFault {
        loss_permille, reorder_permille, corrupt_permille, delay_ms, growth_ms, ..
    } = fault;
    let impairment = Impairment::Degrade(Degradation {
        min_us: delay_ms * 1_000,
        // A growing delay has no jitter.
        max_us: delay_ms * if growth_ms == 0 { 2_000 } else { 1_000 },
        growth_us: growth_ms * 1_000,
        kbit_per_s: fault.bandwidth_kbit,
        // TCP repairs all three in the same way.
        loss_permille: (loss_permille + reorder_permille + corrupt_permille).min(1_000),
        duplicate_permille: fault.duplicate_permille,
        reset_permille: fault.reset_permille,
    });
    Ok((network::senders(node), impairment))
}

fn rule_name(node: &Node<'_>, sender: &str) -> String {
    format!("{}: {sender} to {}", node.fault_id(), node.name)
}

/// Returns the number of segments that a rule has affected, or `None` if there is no such rule.
fn affected(node: &Node<'_>, sender: &str) -> Result<Option<u64>, StepError> {
    match request(&Request::Affected(rule_name(node, sender))) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        count => Ok(Some(count?.try_into()?)),
    }
}

impl Injector for Links {
    fn apply(&self, node: &Node<'_>) -> StepResult {
        let (senders, impairment) = impaired(node)?;
        for sender in senders {
            let from = vec![address_of(node.run.host(sender)?)?];
            let to = vec![address_of(node.host)?];
            request(&Request::Impair { name: rule_name(node, sender), from, to, impairment })?;
        }
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        for sender in impaired(node)?.0 {
            affected(node, sender)?.ok_or("its rule is missing")?;
            node.record(Effect::LinkAffected { from: sender.to_owned() });
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        let (senders, impairment) = impaired(node)?;
        for sender in senders {
            let (Some(packets), from) = (affected(node, sender)?, sender.to_owned()) else {
                continue;
            };
            request(&Request::Repair(rule_name(node, sender)))?;
            node.record(match impairment {
                Impairment::Cut | Impairment::CutData => {
                    Effect::PacketsDropped { from, packets, bytes: 0 }
                }
                Impairment::Degrade(_) => {
                    Effect::PacketsChanged { from, how: "held back".to_owned(), packets }
                }
            });
        }
        Ok(())
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        for sender in impaired(node)?.0 {
            if affected(node, sender)?.is_some() {
                return Err("its rule is still there".into());
            }
        }
        Ok(())
    }
}

/// The clocks of the node's machine. A jump moves only the wall clock, as setting the time does in
/// Linux. A drift affects all of them.
pub(super) struct Clock;

/// Sets the rate that results from the node's other faults and `change`, and makes a jump. Returns
/// the offset before.
fn set_clock(node: &Node<'_>, change: Option<ClockChange>, jump_ms: i64) -> Result<i64, StepError> {
    let machine = address_of(node.host)?;
    let before_ns = request(&Request::ClockOffset(machine))?;
    let jump_ns = jump_ms * 1_000_000;
    // A frozen clock gains a microsecond a second.
    let drift_ppm = (i64::try_from(rate_permille(node, change))? * 1_000).max(1) - 1_000_000;
    request(&Request::SetClock { machine, offset_ns: before_ns + jump_ns, drift_ppm })?;
    Ok(before_ns)
}

impl Injector for Clock {
    fn apply(&self, node: &Node<'_>) -> StepResult {
        let Fault::Clock { change, .. } = node.fault.resolved else {
            return Err("not a clock fault".into());
        };
        let from_us = set_clock(node, Some(change), change.jump_ms().unwrap_or(0))? / 1_000;
        let within = if change.jump_ms().is_some() { Duration::ZERO } else { MEASUREMENT };
        wait_until_us(u64::MAX, within);
        let to_us = request(&Request::ClockOffset(address_of(node.host)?))? / 1_000;
        node.record(match node.live_daemon()? {
            Some((_, ProcessState::Running)) => {
                Effect::ClockWrong { from_us, to_us, within_us: within.as_micros().try_into()? }
            }
            Some((_, ProcessState::Stopped | ProcessState::Gone)) | None => Effect::ClockUnread,
        });
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        let Fault::Clock { change, .. } = node.fault.resolved else { return Ok(()) };
        set_clock(node, None, change.correction_ms()).map(drop)
    }

    fn verify_undone(&self, _: &Node<'_>) -> StepResult {
        Ok(())
    }
}
