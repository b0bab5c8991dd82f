//! Power cuts: the daemon is killed, its disk drops unsynced data as [`PowerLoss`] specifies, and
//! it is restarted when the fault ends. Unlike a kill, it does not close the node's
//! [connections](crate::connections).
//!
//! With a FUSE disk, SIGKILL is sent first, so that the daemon cannot respond after data has been
//! dropped. The cut then fails any sync in progress, which lets the daemon die, and the disk
//! rejects all I/O until the fault ends. Overlaps work as for kills ([`super::kill`]): the last
//! fault to end restarts the daemon.
//!
//! ext4 would complete syncs in progress if given the time. For ext4, the disk process therefore
//! sends SIGKILL itself and cuts the power immediately afterwards. The injector tells the host
//! about that signal in advance, so that the daemon's exit is not reported as a crash. The lost
//! data is measured once the daemon is dead.
//!
//! A node whose daemon was already dead still loses its unsynced data. The cut counts as having
//! taken effect if there was such data. A cut of a disk that was never written is only a kill, and
//! does not count.

use std::net::IpAddr;

use labrys_faults::types::{DiskKind, Effect, Fault};
use labrys_host::{ProcessIdentity, Signal};
use labrys_simulator::control::{Request, request};

use super::disk;
use super::injector::{Injector, Node, StepError, StepResult};
use crate::connections::Connections;
use crate::disk::{DiskAction, DiskOutcome, DiskResponse};

pub(super) struct PowerCut;

/// How far ahead a simultaneous power cut of several ext4 disks is scheduled. Their commands arrive
/// milliseconds apart. If each disk lost power at once, the cluster might stop writing after the
/// first cut, and the other disks would have no unsynced data to lose.
const SIMULTANEOUS_CUT_DELAY_US: u64 = 60_000;

impl Injector for PowerCut {
    fn check(&self, node: &Node<'_>) -> StepResult {
        disk::remote(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let Fault::PowerCut { loss, target } = &node.fault.resolved else { return Ok(()) };
        let disk = disk::remote(node)?;
        let daemon = node.live_daemon()?.map(|(process, _)| process);
        let at_us = (target.len() > 1).then(|| node.run.step_began_us + SIMULTANEOUS_CUT_DELAY_US);
        let act =
            DiskAction::PowerCut { loss: *loss, seed: disk::seed(node), process: daemon, at_us };
        let kind = disk.command()?.map(|command| command.kind).unwrap_or_default();
        let (killed, answer) = match kind {
            DiskKind::Fuse | DiskKind::Journaled => {
                // Replies that arrive until the daemon is gone are still acknowledged, so they are
                // not sent again.
                let _connections = daemon.map(|process| disconnect(node, process)).transpose()?;
                let is_killed =
                    daemon.map_or(Ok(false), |process| node.signal(process, Signal::Kill))?;
                let killed = if is_killed { daemon } else { None };
                let answer = disk::begin_action(node, act)?;
                killed.map_or(Ok(()), |process| node.wait_for_exit(process))?;
                (killed, answer)
            }
            DiskKind::Ext4 => {
                // Do not announce a signal that will never be sent.
                if !disk.is_alive()? {
                    return Err(disk::GONE.into());
                }
                daemon
                    .map_or(Ok(()), |process| node.host.announce_signal(process, Signal::Kill))?;
                outcome(node, disk::begin_action(node, act)?)?;
                daemon.map_or(Ok(()), |process| node.wait_for_exit(process))?;
                (daemon, disk.change_actions(node.run.timeouts, |_| {})?)
            }
        };
        let is_written = answer.as_ref().is_some_and(|answer| answer.is_written);
        let DiskOutcome::PowerLost(lost) = outcome(node, answer)? else {
            return Err("the disk did not report a power cut".into());
        };
        if is_written {
            node.record(killed.map_or(Effect::NoProcess, |process| Effect::PowerLost { process }));
            node.record(Effect::UnsyncedLost { lost, disk: kind });
        } else {
            node.record(Effect::DiskNeverWritten);
        }
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        node.verify_down()
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        if let Some(DiskResponse { still_off: Some(why), .. }) = disk::end_action(node)? {
            return Err(why.into());
        }
        node.restart()
    }
}

/// Keeps the kill that must follow from telling the node's peers.
fn disconnect(node: &Node<'_>, daemon: ProcessIdentity) -> Result<Connections, StepError> {
    if let (true, IpAddr::V4(address)) = (node.host.is_supervised(), node.host.address()) {
        node.signal(daemon, Signal::Stop)?;
        request(&Request::ForgetConnections(address))?;
        return Ok(Connections::default());
    }
    let processes = node.host.other_processes(daemon).into_iter().chain([daemon]);
    Ok(Connections::of(processes.map(|process| process.pid))?)
}

/// Returns the fault's outcome. Fails if the disk process has died or does not support the fault.
fn outcome(node: &Node<'_>, answer: Option<DiskResponse>) -> Result<DiskOutcome, StepError> {
    match answer.ok_or(disk::GONE)?.outcomes.remove(&node.fault_id()) {
        Some(DiskOutcome::Failed(why)) => Err(why.into()),
        outcome => Ok(outcome.unwrap_or(DiskOutcome::Active)),
    }
}
