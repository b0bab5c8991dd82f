//! Deadlock detection for a standalone command. It needs no timeout, because the supervisor knows
//! what each thread waits for.

use std::collections::BTreeSet;

use rustix::event::PollFlags;

use super::stacks::Stacks;
use super::sys::{self, Tid};
use super::world::{Queued, State, Thread, World};
use crate::Error;
use crate::error::Doing;

/// If the [watched](crate::control::Request::WatchForDeadlock) threads are in a deadlock, notes
/// their stacks and kills them.
///
/// No thread may be ready, no timer set, and nothing under way in the network. O(threads).
pub fn end_if_found(world: &mut World, stacks: &mut Stacks) -> Result<bool, Error> {
    let Some(since_ns) = world.watches_for_deadlock_since_ns else { return Ok(false) };
    let is_watched = |(tid, thread): &(&Tid, &Thread)| {
        world.is_on_node(**tid)
            && world.started_ns[&thread.process] >= since_ns
            && !matches!(thread.state, State::Exited)
    };
    let watched = || world.threads.iter().filter(is_watched);
    let is_stuck =
        |thread: &Thread| waits_for_ever(thread) && !world.processes[&thread.process].is_stopped;
    if !watched().all(|(_, thread)| is_stuck(thread))
        || !watched().any(|(_, thread)| waits_for_a_thread(thread))
    {
        return Ok(false);
    }
    let processes: BTreeSet<_> = watched().map(|(_, thread)| thread.process).collect();
    world.deadlock = watched().map(|(&tid, _)| stacks.of(tid)).collect();
    for process in processes {
        // The process may already have died with one that was killed earlier.
        if world.processes.contains_key(&process) {
            sys::kill(process, None, libc::SIGKILL).doing("ending a deadlock")?;
            world.reap_process(process)?;
        }
    }
    Ok(true)
}

fn waits_for_ever(thread: &Thread) -> bool {
    matches!(&thread.state, State::Blocked(wait) if wait.deadline.is_none())
}

/// Returns whether it waits on a futex, or for room to write. Threads that only wait for input do
/// not wait for each other.
fn waits_for_a_thread(thread: &Thread) -> bool {
    let (State::Blocked(wait), Some(call)) = (&thread.state, &thread.call) else { return false };
    matches!(call.futex, Queued::Waiting { .. })
        || wait.descriptors.iter().any(|(_, events)| *events == PollFlags::OUT)
}
