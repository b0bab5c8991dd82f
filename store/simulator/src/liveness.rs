//! Liveness checks, run after all faults are undone. Safety must always hold, but liveness only
//! once the network is stable (Dwork, Lynch and Stockmeyer, J. ACM 1988). A store that fails a
//! liveness check is *unavailable*.

use std::cell::Cell;

use labrys_checker::observer::Observation;
use labrys_config::InboundCut;
use labrys_faults::types::MembershipChange;
use labrys_store::client::logic::{ClientOptions, Request};
use labrys_store::machine::Operation;
use rand::seq::{IndexedRandom, SliceRandom};

use crate::interpreter::ClientThread;
use crate::run::{Ended, wait};
use crate::world::World;

/// Deadline for progress, in election timeouts.
const DEADLINE_ELECTION_TIMEOUTS: u64 = 40;
/// Fault ID reserved for liveness checks.
const LIVENESS_FAULT: u64 = u64::MAX;
const SECOND_NS: u64 = 1_000_000_000;

fn timeout_ns(world: &World) -> u64 {
    DEADLINE_ELECTION_TIMEOUTS * world.election_timeout_ns() + 5 * SECOND_NS
}

/// Kills all nodes except a random majority (the *core*), checks that a probe write still succeeds,
/// and restarts the killed nodes.
pub(crate) fn core_makes_progress(world: &mut World) -> Result<(), Ended> {
    let count = world.nodes.len();
    let mut order: Vec<usize> = (0..count).collect();
    order.shuffle(&mut world.rng);
    let (core, others) = order.split_at(count / 2 + 1);
    let mut core = core.to_vec();
    core.sort_unstable();
    for node in others {
        world.take_down(LIVENESS_FAULT, *node, None);
    }
    let names: Vec<String> = core.iter().map(|node| world.nodes[*node].name.clone()).collect();
    world.record(Observation::Core(names.clone()).draft());
    let message = format!("the majority {} makes no progress", names.join(" "));
    world.begin_probe();
    wait(world, timeout_ns(world), &message, World::probe_is_done)?;
    for node in others {
        world.nodes[*node].down_by.remove(&LIVENESS_FAULT);
        world.start(*node);
    }
    Ok(())
}

/// Waits until all nodes are voters again after membership faults.
pub(crate) fn wait_for_full_membership(world: &mut World) -> Result<(), Ended> {
    if !world.operator.is_active {
        return Ok(());
    }
    // Allow four times the usual timeout: a new member must receive the whole log, perhaps one
    // entry at a time.
    wait(
        world,
        world.recovery_timeout_ns().saturating_mul(4),
        "the membership is not restored",
        World::has_all_members,
    )
}

/// Removes `node` from the cluster until [`Operator::removed`](crate::members::Operator::removed)
/// is cleared.
fn remove(world: &mut World, node: usize) -> Result<(), Ended> {
    let id = world.nodes[node].id();
    let name = world.nodes[node].name.clone();
    world.operator.removed = Some(node);
    world.change_members(MembershipChange::Remove, &[node]);
    let is_removed =
        |world: &World| world.certain_membership().is_some_and(|members| !members.contains(id));
    wait(world, timeout_ns(world), &format!("the cluster does not remove {name}"), is_removed)
}

/// Checks that one leader stays in place for several election timeouts.
fn keeps_a_leader(world: &mut World, message: &str) -> Result<(), Ended> {
    let stable_ns = u64::from(InboundCut::STABLE_FAILOVER_TIMES) * world.election_timeout_ns();
    let newest_leader = |world: &World| world.leading().first().copied();
    let since_ns = Cell::new(world.now_ns);
    let seen = Cell::new(newest_leader(world));
    wait(world, timeout_ns(world), message, |world| {
        let leader = newest_leader(world);
        if leader.is_none() || leader != seen.replace(leader) {
            since_ns.set(world.now_ns);
        }
        world.now_ns - since_ns.get() >= stable_ns
    })
}

/// Waits for the cluster to recover, and then drops all messages from the other nodes to one node,
/// which can still send. If that node is the leader, checks that a write still succeeds. Otherwise,
/// checks that the cluster keeps a stable leader.
pub(crate) fn progress_with_inbound_cut(
    world: &mut World,
    inbound_cut: InboundCut,
) -> Result<(), Ended> {
    wait(world, world.recovery_timeout_ns(), "the cluster does not recover", World::has_converged)?;
    let Some(node) = world.node_to_cut(inbound_cut) else { return Ok(()) };
    let name = world.nodes[node].name.clone();
    let others = (0..world.nodes.len()).filter(|other| *other != node);
    world.network.cut(LIVENESS_FAULT, others.map(|other| (other, node)).collect());
    world.record(Observation::InboundCut(name.clone()).draft());
    if inbound_cut == InboundCut::Removed {
        remove(world, node)?;
    }
    let message = inbound_cut.describe_failure(&name);
    if inbound_cut == InboundCut::Leader {
        world.begin_probe();
        wait(world, timeout_ns(world), &message, World::probe_is_done)?;
    } else {
        keeps_a_leader(world, &message)?;
    }
    world.network.heal(LIVENESS_FAULT);
    world.operator.removed = None;
    wait_for_full_membership(world)
}

impl World {
    fn node_to_cut(&mut self, inbound_cut: InboundCut) -> Option<usize> {
        let (_, leader) = *self.leading().first()?;
        let followers: Vec<usize> = (0..self.nodes.len()).filter(|node| *node != leader).collect();
        match inbound_cut {
            InboundCut::None => None,
            InboundCut::Leader => Some(leader),
            InboundCut::Follower | InboundCut::Removed => followers.choose(&mut self.rng).copied(),
        }
    }

    /// Starts a probe write to a key outside the workload. It is not recorded in the history.
    fn begin_probe(&mut self) {
        let probe = self.clients.len();
        self.clients.push(ClientThread::new(probe));
        let now_ms = self.now_ms();
        let seed = self.config.seed.fork("probe").fork_index(probe as u64);
        let mut actions = Vec::new();
        let logic = self.clients[probe].logic_of(
            u64::MAX,
            &self.addresses,
            &ClientOptions::default(),
            seed,
        );
        let request = Request::Write(Operation::put("labrys-probe", "alive"));
        logic.begin(now_ms, request, u64::MAX, &mut actions);
        self.perform_actions(probe, actions);
    }

    fn probe_is_done(&self) -> bool {
        self.clients
            .last()
            .and_then(|probe| probe.logic.as_ref())
            .is_some_and(|logic| logic.wake_at_ms().is_none())
    }
}
