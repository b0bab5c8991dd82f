//! Pauses: the daemon is stopped with SIGSTOP, which it cannot catch, and continued with SIGCONT.
//!
//! A pause holds *processes*, not nodes: those that it was seen to stop. Hence, where faults overlap:
//! - Two pauses of a process: it continues when the later one to end ends.
//! - A paused process that is killed dies (SIGKILL works on stopped processes); the pause then ends on nothing.
//! - A node that is started while a pause of its former process goes on *runs*: the pause was of that process. A later pause
//!   of the new process does not wait for the older pause to end.
//! - A process that another fault stops and continues to keep it from its processor is left alone by that for as long as a pause holds it.
//! - A dead daemon cannot be paused: no effect on this node, and no error.
//!
//! A pause of which nothing is known but its intent (the nemesis died in between) is undone on whatever daemon the node has
//! now, if it is stopped.

use super::Fault;
use super::injector::{Done, Injector, Node};
use super::resource::tell_cpu_limiters;
use crate::evidence::Effect;
use crate::host::{HostError, ProcessIdentity, ProcessState, Signal};
use crate::kinds::Row;
use crate::sequences;

pub(super) const KINDS: &[Row] = &[
    Row::new("pause", "processes are stopped (SIGSTOP) and continued", |rng, aim| {
        Some(Fault::Pause { target: aim.any(rng)? })
    }),
    Row::sequence(
        "pause-partitioned",
        "the leader is stopped and cut off, and continues while it is still cut off",
        sequences::partitioned_pause,
    ),
];

pub(super) struct Pause;

impl Injector for Pause {
    fn apply(&self, node: &Node<'_>) -> Done {
        if let Some((process, _)) = node.living()? {
            tell_cpu_limiters(node, process, true)?;
            node.signal(process, Signal::Stop)?;
        }
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> Done {
        let Some(process) = node.host.daemon()? else {
            node.saw(Effect::NoProcess);
            return Ok(());
        };
        let state = node.settled(process, "has not stopped", |state| state != ProcessState::Running)?;
        node.verify_no_unknown_listener()?;
        node.saw(match state {
            ProcessState::Stopped => Effect::ProcessStopped { process },
            _ => Effect::NoProcess,
        });
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> Done {
        for process in held_by_this(node)? {
            if is_paused(node, process) {
                node.saw(Effect::StillHeld);
                continue;
            }
            // Also to a process that is not in state `T`: a stop may be pending.
            let found = node.host.process_state(process)?;
            if found != ProcessState::Gone {
                node.signal(process, Signal::Continue)?;
            }
            tell_cpu_limiters(node, process, false)?;
            node.saw(Effect::PauseEnded { process, found });
        }
        Ok(())
    }

    fn verify_undone(&self, node: &Node<'_>) -> Done {
        for process in held_by_this(node)? {
            if !is_paused(node, process) {
                node.settled(process, "is still stopped", |state| state != ProcessState::Stopped)?;
            }
        }
        Ok(())
    }
}

/// The processes on a node that this pause stopped, or may have if nothing was seen of it there.
fn held_by_this(node: &Node<'_>) -> Result<Vec<ProcessIdentity>, HostError> {
    if node.earlier().any(|effect| matches!(effect, Effect::ProcessStopped { .. } | Effect::NoProcess)) {
        return Ok(node.earlier().filter_map(stopped).collect());
    }
    Ok(node.living()?.map(|(process, _)| process).into_iter().collect())
}

/// Whether a pause holds the process, other than the fault at hand.
pub(super) fn is_paused(node: &Node<'_>, process: ProcessIdentity) -> bool {
    node.effects_of_others().filter_map(stopped).any(|other| other == process)
}

fn stopped(effect: &Effect) -> Option<ProcessIdentity> {
    match effect {
        Effect::ProcessStopped { process } => Some(*process),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::engine::tests::{bench, effects, kill, pause};
    use crate::evidence::Effect;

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
