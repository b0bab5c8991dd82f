//! Loss of power: the daemon is sent SIGKILL, and its disk forgets what was not synced, but for what the fault says survives; it is
//! started again, on what is left, when the fault ends.
//!
//! In this order, on each node by itself, if the disk is ours: the daemon says nothing any more after the disk has forgotten something. What it was waiting for
//! in the kernel, a sync that had begun, is void and is let go of, so that it can die; and a disk without power does nothing until the
//! fault ends. Nodes are without power as they are killed ([`super::kill`]): whoever ends last starts the daemon.
//!
//! A real file system ends by itself the syncs that have begun, if it is given the time: so it sends the signal itself, which is noted before,
//! and its power goes at once. What it has lost is known when the daemon is dead.
//!
//! A node whose daemon was dead already loses what its page cache still held, which is an effect if there was anything.

use std::collections::BTreeMap;
use std::fmt;

use labrys_seed::Rng;
use serde::{Deserialize, Serialize};

use super::injector::{Done, Injector, Node, Problem};
use super::{Fault, disk};
use crate::disk::{DiskAct, DiskAnswer, DiskKind, DiskOutcome};
use crate::evidence::Effect;
use crate::host::Signal;
use crate::kinds::{Aim, Row};
use crate::sequences;

/// What a loss of power leaves of what was not synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PowerLoss {
    /// Nothing.
    Everything,
    /// Of each file the first changes, and the first sectors of the next one.
    Torn,
    /// Of each file any sectors, and zeros in place of the others: disks write in an order of their own.
    #[default]
    Reordered,
}

impl fmt::Display for PowerLoss {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            PowerLoss::Everything => "all un-synced lost",
            PowerLoss::Torn => "torn",
            PowerLoss::Reordered => "reordered",
        })
    }
}

pub(super) const KINDS: &[Row] = &[
    Row::new("power-cut", "nodes lose power, and any part of what was not synced", |rng, aim| {
        power_cut(PowerLoss::Reordered, rng, aim)
    }),
    Row::new(
        "power-cut-torn",
        "nodes lose power; of what was not synced the beginning is left",
        |rng, aim| power_cut(PowerLoss::Torn, rng, aim),
    ),
    Row::new("power-cut-plain", "nodes lose power, and all that was not synced", |rng, aim| {
        power_cut(PowerLoss::Everything, rng, aim)
    }),
    Row::sequence(
        "power-cut-syncing",
        "all nodes lose power while syncs are slow",
        sequences::power_cut_in_syncs,
    ),
    Row::sequence(
        "power-cut-loop",
        "a minority with slow syncs loses power again and again, while it catches up",
        sequences::power_cut_loop,
    ),
    Row::sequence(
        "power-cut-staggered",
        "a minority loses power, then all while some syncs are slow; the first ones are back first",
        sequences::staggered_power_cut,
    ),
];

fn power_cut(loss: PowerLoss, rng: &mut Rng, aim: &Aim<'_>) -> Option<Fault> {
    Some(Fault::PowerCut { target: aim.any(rng)?, loss })
}

pub(super) struct PowerCut;

/// By then each of several real file systems knows that it is to lose power with the others. Orders come some milliseconds apart, and a cluster
/// that one node is missing from has nothing more to lose.
const TOGETHER_AFTER_US: u64 = 60_000;

impl Injector for PowerCut {
    fn check(&self, node: &Node<'_>) -> Done {
        disk::remote(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> Done {
        let Fault::PowerCut { loss, target } = &node.fault.resolved else { return Ok(()) };
        let disk = disk::remote(node)?;
        let living = node.living()?.map(|(process, _)| process);
        let at_us = (target.len() > 1).then(|| node.engine.step_began_us + TOGETHER_AFTER_US);
        let act = DiskAct::PowerCut { loss: *loss, seed: disk::seed(node), process: living, at_us };
        let cut = |acts: &mut BTreeMap<u64, DiskAct>| {
            acts.insert(node.fault_id(), act);
        };
        let kind = disk.command()?.map(|command| command.kind).unwrap_or_default();
        let patience = node.engine.patience;
        let (killed, answer) = match kind {
            DiskKind::Fuse | DiskKind::Journaled => {
                let is_killed = living.map_or(Ok(false), |process| node.signal(process, Signal::Kill))?;
                let killed = living.filter(|_| is_killed);
                let answer = disk.change_acts(patience, cut)?;
                killed.map_or(Ok(()), |process| node.wait_for_end(process))?;
                (killed, answer)
            }
            DiskKind::Ext4 => {
                // Nobody is told to die whom nobody will kill.
                if !disk.is_alive()? {
                    return Err(disk::GONE.into());
                }
                living.map_or(Ok(()), |process| node.host.announce_signal(process, Signal::Kill))?;
                outcome(node, disk.change_acts(patience, cut)?)?;
                living.map_or(Ok(()), |process| node.wait_for_end(process))?;
                (living, disk.change_acts(patience, |_| {})?)
            }
        };
        let DiskOutcome::PowerLost(lost) = outcome(node, answer)? else {
            return Err("its disk has lost no power".into());
        };
        node.saw(killed.map_or(Effect::NoProcess, |process| Effect::PowerLost { process }));
        node.saw(Effect::UnsyncedLost { lost, disk: kind });
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> Done {
        node.is_down()
    }

    fn undo(&self, node: &Node<'_>) -> Done {
        if let Some(DiskAnswer { still_off: Some(why), .. }) = disk::end_act(node)? {
            return Err(why.into());
        }
        node.start_again()
    }
}

/// What has come of the fault; an error if its disk has died, or cannot do it.
fn outcome(node: &Node<'_>, answer: Option<DiskAnswer>) -> Result<DiskOutcome, Problem> {
    match answer.ok_or(disk::GONE)?.outcomes.remove(&node.fault_id()) {
        Some(DiskOutcome::Failed(why)) => Err(why.into()),
        outcome => Ok(outcome.unwrap_or(DiskOutcome::Holds)),
    }
}
