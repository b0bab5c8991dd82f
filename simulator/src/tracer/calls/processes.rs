//! Creating threads, ending them, and waiting for children.

use rustix::io::Errno;

use super::call::{Call, Outcome, Step};
use super::futex::wake_changed;
use super::signals::clear_child_times;
use super::system::RUSAGE_BYTES;
use crate::error::Doing;
use crate::tracer::sys::{self, Until};
use crate::tracer::world::{Stat, State, Trust, Wait};

/// Checks the flags of clone(2) or unshare(2).
pub fn clone(call: &mut Call<'_>) -> Outcome {
    let flags = call.int(0);
    let has = |flag| flags & flag != 0;
    if has(libc::CLONE_NEWPID) || has(libc::CLONE_NEWNET) {
        return Err(call.refuse("a new PID or network namespace"));
    }
    if has(libc::CLONE_UNTRACED) || (has(libc::CLONE_THREAD) && !has(libc::CLONE_FILES)) {
        return Err(call.refuse(&format!("clone with the flags {flags:#x}")));
    }
    if has(libc::CLONE_NEWNS) {
        call.world.process_of(call.tid).trust = Trust::Container;
    }
    Ok(Step::Pass)
}

/// Starts a process group, and a [virtual session](crate::tracer::world::Process::session).
pub fn setsid(call: &mut Call<'_>) -> Outcome {
    if Stat::read(call.tid).is_some_and(|stat| stat.group == call.process) {
        return Err(Errno::PERM.into());
    }
    call.execute_as(libc::SYS_setpgid, [0; 6])?;
    call.world.process_of(call.tid).session = call.process;
    Ok(Step::Return(call.process.into()))
}

pub fn getsid(call: &mut Call<'_>) -> Outcome {
    let tid = if call.int(0) == 0 { call.tid } else { call.int(0) };
    let process = call.world.threads.get(&tid).ok_or(Errno::SRCH)?.process;
    Ok(Step::Return(call.world.processes[&process].session.into()))
}

/// Ends one thread.
pub fn exit(call: &mut Call<'_>) -> Outcome {
    let (world, tid, process) = (&mut *call.world, call.tid, call.process);
    let is_live = |other: &i32| *other != tid && !matches!(world.threads[other].state, State::Exited);
    let is_last = !world.threads_of(process).iter().any(is_live);
    sys::resume(tid, Until::Event, 0).doing("ending a thread")?;
    if is_last {
        world.bury(process)?;
    } else if tid == process {
        // The end of the first thread is not reported before that of the others.
        while Stat::read(tid).is_some_and(|stat| stat.state != 'Z') {
            std::thread::yield_now();
        }
        world.thread(tid).state = State::Exited;
    } else {
        world.next_event(tid)?;
        world.remove_thread(tid);
    }
    wake_changed(world, process);
    Ok(Step::Gone)
}

pub fn wait4(call: &mut Call<'_>) -> Outcome {
    let [pid, status_at, options, usage_at, ..] = call.arguments;
    let mut result = call.execute_with([pid, status_at, options | libc::WNOHANG as u64, 0, 0, 0])?;
    if result == 0
        && call.int(2) & libc::WUNTRACED != 0
        && let Some(child) = take_stopped_child(call, call.int(0))
    {
        call.memory.write_optional(status_at, &libc::W_STOPCODE(libc::SIGSTOP).to_le_bytes())?;
        result = child.into();
    }
    if result == 0 && call.int(2) & libc::WNOHANG == 0 {
        return wait_for_child(call);
    }
    if result > 0 {
        call.memory.write_optional(usage_at, &[0; RUSAGE_BYTES])?;
    }
    Ok(Step::Return(result))
}

pub fn waitid(call: &mut Call<'_>) -> Outcome {
    const PID_OFFSET: u64 = 16;
    let [kind, id, information_at, options, usage_at, _] = call.arguments;
    let blocks = call.int(3) & libc::WNOHANG == 0;
    // Without the information, no result says whether a child was found. Below the red zone, the stack is free.
    let scratch_at = if information_at == 0 { call.pending.registers.rsp - 256 } else { information_at };
    let result = call.execute_with([kind, id, scratch_at, options | libc::WNOHANG as u64, 0, 0])?;
    if result < 0 {
        return Ok(Step::Return(result));
    }
    if blocks && call.memory.half_word(scratch_at + PID_OFFSET)? == 0 {
        return wait_for_child(call);
    }
    clear_child_times(call, information_at)?;
    call.memory.write_optional(usage_at, &[0; RUSAGE_BYTES])?;
    Ok(Step::Return(0))
}

/// Returns a child that has been stopped since it was last reported. `wanted` is as in wait4(2).
fn take_stopped_child(call: &mut Call<'_>, wanted: i32) -> Option<i32> {
    let own_group = Stat::read(call.tid)?.group;
    let is_wanted = |pid: i32| {
        Stat::read(pid).is_some_and(|it| {
            it.parent == call.process
                && ([-1, pid, -it.group].contains(&wanted) || (wanted == 0 && it.group == own_group))
        })
    };
    let child = call.world.unreported_stops.iter().copied().find(|&pid| is_wanted(pid))?;
    call.world.unreported_stops.take(&child)
}

fn wait_for_child(call: &mut Call<'_>) -> Outcome {
    if call.is_interrupted()? {
        return call.restart_after_signal();
    }
    Ok(Step::Block(Wait { for_child: true, ..Wait::default() }))
}

pub fn prctl(call: &mut Call<'_>) -> Outcome {
    match call.int(0) {
        libc::PR_SET_PDEATHSIG
        | libc::PR_GET_PDEATHSIG
        | libc::PR_SET_NAME
        | libc::PR_GET_NAME
        | libc::PR_SET_DUMPABLE
        | libc::PR_GET_DUMPABLE
        | libc::PR_SET_CHILD_SUBREAPER
        | libc::PR_GET_CHILD_SUBREAPER
        | libc::PR_SET_NO_NEW_PRIVS
        | libc::PR_GET_NO_NEW_PRIVS
        | libc::PR_SET_KEEPCAPS
        | libc::PR_GET_KEEPCAPS
        | libc::PR_CAPBSET_READ
        | libc::PR_CAPBSET_DROP
        | libc::PR_CAP_AMBIENT
        | libc::PR_SET_THP_DISABLE
        | libc::PR_GET_THP_DISABLE
        | libc::PR_SET_TIMERSLACK
        | libc::PR_SET_VMA => Ok(Step::Pass),
        // This is how a kernel answers an option that it does not have.
        _ => Err(Errno::INVAL.into()),
    }
}
