//! Kills: the node's processes get SIGKILL, and the daemon is restarted on its data when the fault
//! ends.
//!
//! A kill applies to the *node*, not to one particular process: the node stays down until the fault
//! ends. If kills overlap, the one that ends last restarts the daemon. If the daemon was already
//! dead, the kill has no effect, but it still keeps the node down and restarts it at the end. A
//! paused daemon counts as alive. If a service manager restarts the daemon, the new process is
//! [kept stopped](labrys_host::Host::hold_down) until the fault ends. Killing it again would
//! exhaust the manager's patience.
//!
//! A restart succeeds as soon as the process is seen alive. Checking that it is ready for clients
//! is left to the harness.

use labrys_faults::types::Effect;
use labrys_host::ProcessState;

use super::injector::{Injector, Node, StepResult, is_paused};
use super::traffic::shared_network;

pub(super) struct Kill;

impl Injector for Kill {
    fn check(&self, node: &Node<'_>) -> StepResult {
        node.daemon().map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        node.host.hold_down(node.fault_id())?;
        let killed = node.kill()?;
        node.record(killed.map_or(Effect::NoProcess, |process| Effect::ProcessKilled { process }));
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        let Some((process, _)) = node.live_daemon()? else { return Ok(()) };
        let killed_other_process = |effect: &Effect| {
            let Effect::ProcessKilled { process: killed } = effect else { return false };
            *killed != process
        };
        if !node.earlier().any(killed_other_process) {
            return Err(format!("the daemon is alive, as process {}", process.pid).into());
        }
        node.record(Effect::AlreadyRunning { process });
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        node.host.release(node.fault_id())?;
        if shared_network(node.run, node.name).is_some() {
            resume_successor(node)?;
        }
        node.restart()
    }
}

/// Resumes the process that a service manager has started during the fault, unless another fault
/// holds it.
fn resume_successor(node: &Node<'_>) -> StepResult {
    let Some((process, state)) = node.live_daemon()? else { return Ok(()) };
    if node.is_held_down() || is_paused(node, process) {
        return Ok(());
    }
    // One that still seems to run may have a SIGSTOP pending.
    node.resume(process)?;
    if node.earlier().any(|effect| matches!(effect, Effect::ProcessKilled { .. })) {
        node.note(if state == ProcessState::Stopped {
            "was restarted by its service manager, and kept stopped"
        } else {
            "was running again before the fault ended"
        });
    }
    Ok(())
}
