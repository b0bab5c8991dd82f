//! Creating threads, ending them, and waiting for children.

use libc::{rusage, siginfo_t};
use rustix::io::Errno;

use super::call::{Call, Disposition, Outcome};
use super::signals::clear_child_times;
use crate::error::Doing;
use crate::tracer::memory::Pointer;
use crate::tracer::sys::{self, Readable, Tid, Until};
use crate::tracer::world::{Stat, State, Trust, Wait};

/// Checks the flags of clone(2) or unshare(2).
pub fn clone(call: &mut Call<'_>, flags: i32) -> Outcome {
    let has = |flag| flags & flag != 0;
    if has(libc::CLONE_NEWPID) || has(libc::CLONE_NEWNET) {
        return Err(call.deny("new PID and network namespaces", Errno::INVAL));
    }
    if has(libc::CLONE_UNTRACED) || (has(libc::CLONE_THREAD) && !has(libc::CLONE_FILES)) {
        return Err(call.deny(&format!("clone with the flags {flags:#x}"), Errno::INVAL));
    }
    if has(libc::CLONE_NEWNS) {
        call.world.process_of(call.tid).trust = Trust::Container;
    }
    Ok(Disposition::Pass)
}

/// Starts a process group, and a [virtual session](crate::tracer::world::Process::session).
pub fn setsid(call: &mut Call<'_>) -> Outcome {
    if Stat::read(call.tid).is_some_and(|stat| stat.group == call.process) {
        return Err(Errno::PERM.into());
    }
    call.execute_as(libc::SYS_setpgid, &[])?;
    call.world.process_of(call.tid).session = call.process;
    Ok(Disposition::Return(call.process.into()))
}

pub fn getsid(call: &mut Call<'_>, tid: Tid) -> Outcome {
    let tid = if tid == 0 { call.tid } else { tid };
    let process = call.world.threads.get(&tid).ok_or(Errno::SRCH)?.process;
    Ok(Disposition::Return(call.world.processes[&process].session.into()))
}

/// Ends one thread.
pub fn exit(call: &mut Call<'_>) -> Outcome {
    let world = &mut *call.world;
    let tid = call.tid;
    let process = call.process;
    let is_live =
        |other: &i32| *other != tid && !matches!(world.threads[other].state, State::Exited);
    let is_last = !world.threads_of(process).iter().any(is_live);
    sys::resume(tid, Until::Event, 0).doing("ending a thread")?;
    if is_last {
        world.reap_process(process)?;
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
    world.wake_changed_futexes(process);
    Ok(Disposition::Gone)
}

pub fn wait4(
    call: &mut Call<'_>,
    pid: Tid,
    status: Pointer<i32>,
    options: i32,
    usage: Pointer<rusage>,
) -> Outcome {
    let mut result =
        call.execute_with(&[pid as u64, status.0, (options | libc::WNOHANG) as u64])?;
    if result == 0
        && options & libc::WUNTRACED != 0
        && let Some(child) = take_stopped_child(call, pid)
    {
        call.memory.set_optional(status, libc::W_STOPCODE(libc::SIGSTOP))?;
        result = child.into();
    }
    if result == 0 && options & libc::WNOHANG == 0 {
        return wait_for_child(call);
    }
    if result > 0 {
        call.memory.set_optional(usage, rusage::zeroed())?;
    }
    Ok(Disposition::Return(result))
}

pub fn waitid(
    call: &mut Call<'_>,
    kind: u64,
    id: u64,
    information: Pointer<siginfo_t>,
    options: i32,
    usage: Pointer<rusage>,
) -> Outcome {
    const PID_OFFSET: usize = 16;
    // Only the `siginfo_t` tells whether a child was found, so supply one if the caller did not.
    let information =
        if information.is_null() { Pointer::new(call.scratch()) } else { information };
    let result = call.execute_with(&[kind, id, information.0, (options | libc::WNOHANG) as u64])?;
    if result < 0 {
        return Ok(Disposition::Return(result));
    }
    if options & libc::WNOHANG == 0 && call.memory.get::<Tid>(information.field(PID_OFFSET))? == 0 {
        return wait_for_child(call);
    }
    clear_child_times(call, information)?;
    call.memory.set_optional(usage, rusage::zeroed())?;
    Ok(Disposition::Return(0))
}

/// Returns a child that has been stopped since it was last reported. `wanted` is as in wait4(2).
fn take_stopped_child(call: &mut Call<'_>, wanted: i32) -> Option<i32> {
    let own_group = Stat::read(call.tid)?.group;
    let is_wanted = |pid: i32| {
        let Some(stat) = Stat::read(pid) else { return false };
        if stat.parent != call.process {
            return false;
        }
        let is_wanted_as_own_group = wanted == 0 && stat.group == own_group;
        [-1, pid, -stat.group].contains(&wanted) || is_wanted_as_own_group
    };
    let child = call.world.unreported_stops.iter().copied().find(|&pid| is_wanted(pid))?;
    call.world.unreported_stops.take(&child)
}

fn wait_for_child(call: &mut Call<'_>) -> Outcome {
    if call.is_interrupted()? {
        return call.restart_after_signal();
    }
    Ok(Disposition::Block(Wait { for_child: true, ..Wait::default() }))
}

pub fn prctl(call: &mut Call<'_>, option: i32) -> Outcome {
    match option {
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
        | libc::PR_GET_TIMERSLACK
        | libc::PR_GET_SECUREBITS
        | libc::PR_SET_SECUREBITS
        | libc::PR_SET_VMA => Ok(Disposition::Pass),
        // Harmless: it admits a debugger, and is unknown to kernels without Yama.
        libc::PR_SET_PTRACER => Err(Errno::INVAL.into()),
        _ => Err(call.deny(&format!("the prctl option {option}"), Errno::INVAL)),
    }
}
