//! Disk faults: a full, failing, slow, hanging or corrupting disk, implemented by the disk mounted
//! over the node's directory ([`crate::run_disk`]).
//!
//! The disk counts the affected operations, and that count is the evidence. Corruption takes effect
//! only when a program reads it.
//!
//! A correct daemon may exit on a disk error rather than continue with data that it cannot trust.
//! The disk logs each affected process before returning the error ([`crate::DiskError`]), so such
//! an exit can be distinguished from a crash. When the fault ends, a dead daemon is restarted
//! unless another fault keeps the node down.
//!
//! If the disk process has died, its mount is removed, and the daemon restarts on the last visible
//! state in the underlying directory.

use labrys_faults::types::{DiskKind, Effect, Fault};
use labrys_seed::Seed;

use super::injector::{Injector, Node, StepError, StepResult};
use super::resource::is_suspended;
use crate::disk::{DiskAction, DiskClient, DiskOutcome, DiskResponse};
use crate::poll::Timeouts;

pub(super) struct Disk;

pub(super) const GONE: &str = "the disk process has died";

impl Injector for Disk {
    fn check(&self, node: &Node<'_>) -> StepResult {
        remote(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let Fault::Disk { fault, .. } = node.fault.resolved else { return Ok(()) };
        begin_action(node, DiskAction::Fault { fault, files: None, seed: seed(node) })?
            .ok_or(GONE)?;
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        match outcome(node)? {
            Some(DiskOutcome::Active) => {}
            Some(DiskOutcome::Corrupted { file, offset, bytes }) => {
                node.record(Effect::DiskCorrupted { file, offset, bytes });
            }
            Some(DiskOutcome::NothingToCorrupt) => node.note("had no data that could be corrupted"),
            Some(DiskOutcome::Failed(why)) => return Err(why.into()),
            Some(DiskOutcome::PowerOff | DiskOutcome::PowerLost(_)) | None => {
                return Err("the disk did not acknowledge the fault".into());
            }
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        if let Some(answer) = end_action(node)? {
            let operations = record_operations(node, &answer);
            let is_slow =
                matches!(node.fault.resolved, Fault::Disk { fault, .. } if fault.only_delays());
            if operations > 0 && !is_slow {
                wait_for_exit_or_progress(node, &answer)?;
            }
        }
        node.restart()
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        let command = remote(node)?.command()?;
        if command.is_some_and(|command| command.acts.contains_key(&node.fault_id())) {
            return Err("its disk still has the fault".into());
        }
        node.verify_running()
    }
}

/// Starts the fault's action on the disk. Returns `None` if the disk process has died.
pub(super) fn begin_action(
    node: &Node<'_>,
    act: DiskAction,
) -> Result<Option<DiskResponse>, StepError> {
    Ok(remote(node)?.change_actions(node.run.timeouts, |acts| {
        acts.insert(node.fault_id(), act);
    })?)
}

/// Returns the outcome of the fault's action, if the disk has reported one.
pub(super) fn outcome(node: &Node<'_>) -> Result<Option<DiskOutcome>, StepError> {
    Ok(remote(node)?.answer()?.and_then(|mut answer| answer.outcomes.remove(&node.fault_id())))
}

/// Records and returns the number of operations that the fault has affected.
pub(super) fn record_operations(node: &Node<'_>, answer: &DiskResponse) -> u64 {
    let operations = answer.operations.get(&node.fault_id()).copied().unwrap_or(0);
    node.record_once(Effect::DiskAffected { operations });
    operations
}

/// Waits until a daemon that got an error has either exited or completed another sync, so that undo
/// knows whether to restart it. Gives up after a fifth of `settle_ms`, to avoid delaying other
/// faults. Does not wait for a daemon that was not hit or is suspended.
pub(super) fn wait_for_exit_or_progress(node: &Node<'_>, since: &DiskResponse) -> StepResult {
    let disk = remote(node)?;
    let hit_pids = disk.hit_pids(node.fault_id())?;
    let timeouts = Timeouts { settle_ms: node.run.timeouts.settle_ms / 5, ..node.run.timeouts };
    timeouts.wait_for(|| {
        match node.live_daemon()? {
            Some(daemon) if hit_pids.contains(&daemon.0.pid) && !is_suspended(node, daemon) => {}
            _ => return Ok::<_, StepError>(Some(())),
        }
        // A command without changes makes the disk report its counters.
        let answer = disk.change_actions(node.run.timeouts, |_| {})?;
        Ok(answer.is_none_or(|answer| answer.syncs > since.syncs).then_some(()))
    })?;
    Ok(())
}

/// Ends the fault's action on the disk. Returns `None` if the disk process has died. In that case
/// the disk is unmounted, unless it is an ext4 disk on which the daemon is still running.
pub(super) fn end_action(node: &Node<'_>) -> Result<Option<DiskResponse>, StepError> {
    let disk = remote(node)?;
    let answer = disk.change_actions(node.run.timeouts, |acts| {
        acts.remove(&node.fault_id());
    })?;
    if answer.is_none() {
        if let Some(command) = disk.command()?
            && (command.kind != DiskKind::Ext4 || node.live_daemon()?.is_none())
        {
            disk.detach(&command.directory)?;
        }
        node.record(Effect::DiskGone);
    }
    Ok(answer)
}

pub(super) fn remote<'a>(node: &Node<'a>) -> Result<DiskClient<'a>, StepError> {
    let command_file = node.daemon()?.disk_file.clone();
    let command_file =
        command_file.ok_or("no fault-injecting disk is mounted over its directory")?;
    Ok(DiskClient { host: node.host, command_file })
}

/// Returns the seed for the disk's random choices in this fault.
pub(super) fn seed(node: &Node<'_>) -> u64 {
    Seed(node.fault_id()).fork(&node.run.run_tag.to_string()).fork(node.name).0
}
