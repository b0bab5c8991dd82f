//! Faults at I/O points: the node's disk waits until the daemon performs a particular write, sync or rename, and injects the fault at
//! exactly that operation.
//!
//! The fault fires at most once on each node, and has no effect on a node that does not reach the point while it is active. A daemon
//! that the fault has killed stays down until the fault ends.

use std::fmt;
use std::time::Duration;

use labrys_seed::Rng;
use serde::{Deserialize, Serialize};

use super::injector::{Injector, Node, StepResult};
use super::{DiskFault, Fault, disk};
use crate::disk::DiskAction;
use crate::evidence::Effect;
use crate::host::Signal;
use crate::kinds::TargetChooser;
use crate::target::Target;

/// Upper limit of `restart-after-ms`. The engine sleeps for that time while it applies the fault, and cannot handle other faults
/// meanwhile.
const MAX_DOWN_MS: u64 = 2_000;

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
    /// A bit is flipped in one of the files that match the point's path. This happens at once, without waiting for the daemon to reach
    /// the point.
    Corrupt,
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
            PointAction::Corrupt => "corruption",
        })
    }
}

/// Plans a fault whose point is chosen when it starts.
pub(super) fn plan(action: PointAction, rng: &mut Rng, chooser: &TargetChooser<'_>) -> Option<Fault> {
    let target = match action {
        PointAction::Error => chooser.or_minority(),
        PointAction::Corrupt => chooser.or(Target::One),
        _ => chooser.any(rng)?,
    };
    Some(Fault::IoPoint { target, action, point: None, restart_after_ms: None })
}

pub(super) struct IoPoint;

impl Injector for IoPoint {
    fn check(&self, node: &Node<'_>) -> StepResult {
        disk::Disk.check(node)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let Fault::IoPoint { action, point: Some(point), restart_after_ms, .. } = &node.fault.resolved else {
            return Ok(());
        };
        let Some((mut process, _)) = node.live_daemon()? else {
            node.record(Effect::NoProcess);
            return Ok(());
        };
        if let Some(down_ms) = restart_after_ms {
            node.kill()?;
            #[allow(clippy::disallowed_methods, reason = "the outage is part of the fault")]
            std::thread::sleep(Duration::from_millis(MAX_DOWN_MS.min(*down_ms)));
            process = node.host.start_daemon(node.daemon()?)?;
            // Stop the new daemon until the fault is armed, so that it cannot pass the point too early.
            node.signal(process, Signal::Stop)?;
        }
        let seed = disk::seed(node);
        let act = match (action, point.split_once(' ')) {
            (PointAction::Corrupt, Some((_, files))) => {
                DiskAction::Fault { fault: DiskFault::FlipBit, files: Some(files.to_owned()), seed }
            }
            _ => DiskAction::AtPoint { point: point.clone(), action: *action, process, seed },
        };
        let answer = disk::remote(node)?.change_actions(node.engine.timeouts, |acts| {
            acts.insert(node.fault_id(), act);
        });
        if restart_after_ms.is_some() {
            node.resume(process)?;
        }
        Ok(answer?.map(drop).ok_or(disk::GONE)?)
    }

    /// Checks the outcome that the disk reported to `apply`. Only a corruption leaves evidence this early; the other actions have no
    /// effect until the daemon reaches the point.
    fn verify(&self, node: &Node<'_>) -> StepResult {
        let outcomes = disk::remote(node)?.answer()?.map(|answer| answer.outcomes).unwrap_or_default();
        if outcomes.contains_key(&node.fault_id()) { disk::Disk.verify(node) } else { Ok(()) }
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        let Fault::IoPoint { action, .. } = node.fault.resolved else { return Ok(()) };
        if let Some(answer) = disk::end_action(node)? {
            let operations = answer.operations.get(&node.fault_id()).copied().unwrap_or(0);
            node.record_once(Effect::DiskAffected { operations });
            if operations > 0 && matches!(action, PointAction::Error | PointAction::Corrupt) {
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
