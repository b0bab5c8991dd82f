//! Faults at I/O points: the node's disk waits until the daemon performs a particular write, sync or rename, and injects the fault at
//! exactly that operation.
//!
//! The fault fires at most once on each node, and has no effect on a node that does not reach the point while it is active. A daemon
//! that the fault has killed stays down until the fault ends.

use std::fmt;

use labrys_seed::Rng;
use serde::{Deserialize, Serialize};

use super::injector::{Injector, Node, StepResult};
use super::{Fault, disk};
use crate::disk::DiskAction;
use crate::evidence::Effect;
use crate::kinds::TargetChooser;

/// What happens at an I/O point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PointAction {
    /// The daemon is killed before the operation returns to it.
    Kill,
    /// The daemon is killed, and the disk loses a random part of its unsynced data. A sync at the point does not complete.
    PowerCut,
    /// The operation fails with `EIO`.
    Error,
    /// The disk stalls for half a second before the operation.
    Delay,
}

impl PointAction {
    /// Returns whether the daemon dies.
    pub fn kills(self) -> bool {
        matches!(self, PointAction::Kill | PointAction::PowerCut)
    }
}

impl fmt::Display for PointAction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            PointAction::Kill => "kill",
            PointAction::PowerCut => "power cut",
            PointAction::Error => "error",
            PointAction::Delay => "delay",
        })
    }
}

/// Plans a fault whose point is chosen when it starts.
pub(super) fn plan(action: PointAction, rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let target = if action == PointAction::Error { chooser.or_minority() } else { chooser.any(rng)? };
    Some(Fault::IoPoint { target, action, point: None })
}

pub(super) struct IoPoint;

impl Injector for IoPoint {
    fn check(&self, node: &Node<'_>) -> StepResult {
        disk::Disk.check(node)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let Fault::IoPoint { action, point: Some(point), .. } = &node.fault.resolved else { return Ok(()) };
        let Some((process, _)) = node.live_daemon()? else {
            node.record(Effect::NoProcess);
            return Ok(());
        };
        let act =
            DiskAction::AtPoint { point: point.clone(), action: *action, process, seed: disk::seed(node) };
        let answer = disk::remote(node)?.change_actions(node.engine.timeouts, |acts| {
            acts.insert(node.fault_id(), act);
        })?;
        Ok(answer.map(drop).ok_or(disk::GONE)?)
    }

    /// `apply` has waited for the disk's acknowledgement, and nothing else happens until the daemon reaches the point.
    fn verify(&self, _: &Node<'_>) -> StepResult {
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        let Fault::IoPoint { action, .. } = node.fault.resolved else { return Ok(()) };
        if let Some(answer) = disk::end_action(node)? {
            let operations = answer.operations.get(&node.fault_id()).copied().unwrap_or(0);
            node.record_once(Effect::DiskAffected { operations });
            if operations > 0 && action == PointAction::Error {
                disk::wait_for_exit_or_progress(node, &answer)?;
            }
            let killed = disk::remote(node)?.hit_pids(node.fault_id())?;
            if let Some((process, _)) =
                node.live_daemon()?.filter(|(process, _)| action.kills() && killed.contains(&process.pid))
            {
                node.wait_for_exit(process)?;
            }
        }
        node.restart()
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        disk::Disk.verify_undone(node)
    }
}
