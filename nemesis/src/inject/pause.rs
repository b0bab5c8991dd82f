//! Pauses: the node's processes are stopped with SIGSTOP and resumed with SIGCONT.
//!
//! A pause applies to the daemon *process* that it stopped, not to the node. For overlapping faults
//! this means:
//!
//! - A process under two pauses resumes when both have ended.
//! - SIGKILL works on a paused process. The pause then has nothing to resume.
//! - A daemon that is restarted during a pause is a new process, and is not paused. A later pause
//!   of the new process is independent of the earlier pause.
//! - A CPU limiter does not resume a process while it is paused.
//! - Pausing a dead daemon has no effect and is not an error.
//!
//! If only the intent of a pause was journalled, because the nemesis died, undo resumes the node's
//! current daemon.

use labrys_faults::types::Effect;
use labrys_host::{HostError, ProcessIdentity, ProcessState, Signal};

use super::injector::{Injector, Node, StepResult, is_paused, stopped};
use super::resource::notify_cpu_limiters;
use super::traffic::shared_network;

pub(super) struct Pause;

impl Injector for Pause {
    fn apply(&self, node: &Node<'_>) -> StepResult {
        if let Some((process, _)) = node.live_daemon()? {
            notify_cpu_limiters(node, process, true)?;
            node.signal(process, Signal::Stop)?;
        }
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        let Some(process) = node.host.daemon()? else {
            node.record(Effect::NoProcess);
            return Ok(());
        };
        let state =
            node.settled(process, "has not stopped", |state| state != ProcessState::Running)?;
        node.verify_no_unknown_listener()?;
        node.record(match state {
            ProcessState::Stopped => Effect::ProcessStopped { process },
            ProcessState::Running | ProcessState::Gone => Effect::NoProcess,
        });
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        for process in stopped_by_this_pause(node)? {
            if is_paused(node, process) {
                node.record(Effect::StillHeld);
                continue;
            }
            // Send SIGCONT even if the process is not in state `T`, because a SIGSTOP may be
            // pending.
            let found = node.host.process_state(process)?;
            if found != ProcessState::Gone {
                node.signal(process, Signal::Continue)?;
            }
            notify_cpu_limiters(node, process, false)?;
            if found != ProcessState::Stopped && shared_network(node.run, node.name).is_some() {
                node.note("was resumed or killed before the pause ended");
            }
            node.record(Effect::PauseEnded { process, found });
        }
        Ok(())
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        for process in stopped_by_this_pause(node)? {
            if !is_paused(node, process) && !node.has_message_fault() {
                node.settled(process, "is still stopped", |state| state != ProcessState::Stopped)?;
            }
        }
        Ok(())
    }
}

/// Returns the processes that this pause stopped. If there is no evidence, returns the current
/// daemon, which it may have stopped.
fn stopped_by_this_pause(node: &Node<'_>) -> Result<Vec<ProcessIdentity>, HostError> {
    if node
        .earlier()
        .any(|effect| matches!(effect, Effect::ProcessStopped { .. } | Effect::NoProcess))
    {
        return Ok(node.earlier().filter_map(stopped).collect());
    }
    Ok(node.live_daemon()?.map(|(process, _)| process).into_iter().collect())
}

#[cfg(test)]
mod tests {
    use labrys_faults::types::Effect;

    use crate::inject::engine::tests::{bench, effects, kill, pause};

    #[test]
    fn a_pause_of_a_killed_node_has_no_effect_and_does_not_start_it() {
        let mut bench = bench(2);
        bench.apply(0, kill(&[1]));
        let report = bench.apply(1, pause(&[1]));
        assert!(!report.evidence.took_effect);
        assert_eq!(effects(&report, "n1"), [Effect::NoProcess]);
        bench.undo(0);
        bench.undo(1);
        bench.assert_clean();
    }
}
