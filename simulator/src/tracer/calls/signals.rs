//! Sending signals, and waiting for them.
//!
//! The kernel queues and delivers signals. The supervisor must see each one that is sent, because a
//! thread in a ptrace stop does not wake by itself.

use std::os::fd::AsRawFd;

use libc::{siginfo_t, timespec};
use rustix::io::Errno;

use super::arguments::Fd;
use super::call::{Call, Disposition, Outcome};
use crate::tracer::memory::{Address, Pointer};
use crate::tracer::sys::{self, Tid};
use crate::tracer::world::Stat;

pub fn kill(call: &mut Call<'_>, pid: Tid, signal: i32) -> Outcome {
    let all = call.world.processes.keys().copied();
    let in_group = |group| {
        all.clone().filter(|&pid| Stat::read(pid).is_some_and(|stat| stat.group == group)).collect()
    };
    let processes: Vec<Tid> = match pid {
        -1 => all.clone().filter(|&pid| pid != call.process).collect(),
        0 => in_group(Stat::read(call.tid).ok_or(Errno::SRCH)?.group),
        group if group < 0 => in_group(group.saturating_neg()),
        tid => process_of(call, tid),
    };
    send(call, &processes, None, signal)
}

pub fn tkill(call: &mut Call<'_>, tid: Tid, signal: i32) -> Outcome {
    send(call, &process_of(call, tid), Some(tid), signal)
}

pub fn tgkill(call: &mut Call<'_>, process: Tid, tid: Tid, signal: i32) -> Outcome {
    let mut processes = process_of(call, tid);
    processes.retain(|&pid| pid == process);
    send(call, &processes, Some(tid), signal)
}

pub fn pidfd_send_signal(
    call: &mut Call<'_>,
    fd: Fd,
    signal: i32,
    _information: Address,
    flags: u32,
) -> Outcome {
    if flags != 0 {
        return Err(call.deny("the flags of pidfd_send_signal", Errno::INVAL));
    }
    let pidfd = call.copy_of(fd)?;
    let information = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", pidfd.as_raw_fd()));
    let pid = information
        .ok()
        .and_then(|text| text.lines().find_map(|line| line.strip_prefix("Pid:\t")?.parse().ok()));
    send(call, &process_of(call, pid.ok_or(Errno::BADF)?), None, signal)
}

/// Returns the process of a live thread, or nothing.
fn process_of(call: &Call<'_>, tid: Tid) -> Vec<Tid> {
    call.world.threads.get(&tid).map(|thread| thread.process).into_iter().collect()
}

pub fn send(call: &mut Call<'_>, processes: &[Tid], thread: Option<Tid>, signal: i32) -> Outcome {
    if processes.is_empty() || signal == 0 {
        return Ok(Disposition::Pass);
    }
    if signal == libc::SIGTERM {
        processes.iter().for_each(|&pid| call.world.process_of(pid).has_received_sigterm = true);
    }
    match signal {
        libc::SIGKILL => kill_in_turn(call, processes),
        libc::SIGSTOP => {
            processes.iter().for_each(|&pid| call.world.set_stopped(pid, true, call.tid));
            Ok(Disposition::Return(0))
        }
        libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU => {
            Err(call.deny("the signals of job control", Errno::INVAL))
        }
        _ => call.execute_then(|call, result| {
            for &pid in processes {
                if signal == libc::SIGCONT {
                    call.world.set_stopped(pid, false, call.tid);
                }
                call.world.signalled(pid, thread);
            }
            Ok(result)
        }),
    }
}

/// Kills one process after another, the caller's last. If they died together, they would close
/// their files in any order.
fn kill_in_turn(call: &mut Call<'_>, processes: &[Tid]) -> Outcome {
    let (own, others): (Vec<Tid>, Vec<Tid>) =
        processes.iter().partition(|&&pid| pid == call.process);
    for pid in others.into_iter().chain(own) {
        // The process may already have died with one that was killed earlier.
        if call.world.processes.contains_key(&pid) {
            sys::kill(pid, None, libc::SIGKILL)?;
            call.world.reap_process(pid)?;
        }
    }
    Ok(if call.world.threads.contains_key(&call.tid) {
        Disposition::Return(0)
    } else {
        Disposition::Gone
    })
}

/// Remembers the handler of SIGTRAP, for
/// [`restore_trap_handler`](crate::tracer::exec::restore_trap_handler).
pub fn sigaction(call: &mut Call<'_>, signal: i32, action: Address) -> Outcome {
    if signal == libc::SIGTRAP && action != 0 {
        let has_handler = call.memory.word(action)? != libc::SIG_DFL as u64;
        call.world.process_of(call.tid).trap_action =
            has_handler.then_some(call.memory.array(action)?);
    }
    Ok(Disposition::Pass)
}

pub fn pause(call: &mut Call<'_>) -> Outcome {
    sigsuspend(call, Pointer::new(0))
}

/// Once a signal is pending, the real call returns at once.
pub fn sigsuspend(call: &mut Call<'_>, mask: Pointer<u64>) -> Outcome {
    if call.is_interrupted_with(mask)? { Ok(Disposition::Pass) } else { call.block(Vec::new()) }
}

pub fn sigtimedwait(
    call: &mut Call<'_>,
    wanted: Pointer<u64>,
    information: Pointer<siginfo_t>,
    timeout: Pointer<timespec>,
) -> Outcome {
    call.time_out_after(call.memory.timeout_ns(timeout)?);
    let wanted = call.memory.get(wanted)?;
    let signals = call.signals()?;
    if signals.pending & wanted != 0 {
        return call.execute_then(|call, signal| {
            if signal == i64::from(libc::SIGCHLD) {
                clear_child_times(call, information)?;
            }
            Ok(signal)
        });
    }
    if call.has_timed_out() {
        return Err(Errno::AGAIN.into());
    }
    call.fail_if_stopped();
    if signals.interrupt(signals.blocked) {
        Err(Errno::INTR.into())
    } else {
        call.block(Vec::new())
    }
}

/// Clears the real CPU times in the information about a child, unless that is null.
pub fn clear_child_times(call: &Call<'_>, information: Pointer<siginfo_t>) -> Result<(), Errno> {
    const TIMES_OFFSET: u64 = 32;
    if information.is_null() {
        Ok(())
    } else {
        call.memory.write(information.0 + TIMES_OFFSET, &[0; 16])
    }
}
