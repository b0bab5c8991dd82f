//! Sending signals, and waiting for them.
//!
//! The kernel queues and delivers signals. The supervisor must see each one that is sent, because a thread in a ptrace stop does not wake
//! by itself.

use std::os::fd::AsRawFd;

use rustix::io::Errno;

use super::call::{Call, Outcome, Step};
use crate::tracer::sys::{self, Tid};
use crate::tracer::world::Stat;

pub fn kill(call: &mut Call<'_>) -> Outcome {
    let all = call.world.processes.keys().copied();
    let in_group =
        |group| all.clone().filter(|&pid| Stat::read(pid).is_some_and(|it| it.group == group)).collect();
    let processes: Vec<Tid> = match call.int(0) {
        -1 => all.clone().filter(|&pid| pid != call.process).collect(),
        0 => in_group(Stat::read(call.tid).ok_or(Errno::SRCH)?.group),
        group if group < 0 => in_group(group.saturating_neg()),
        tid => process_of(call, tid),
    };
    send(call, &processes, None, call.int(1))
}

pub fn tkill(call: &mut Call<'_>) -> Outcome {
    send(call, &process_of(call, call.int(0)), Some(call.int(0)), call.int(1))
}

pub fn tgkill(call: &mut Call<'_>) -> Outcome {
    let mut processes = process_of(call, call.int(1));
    processes.retain(|&pid| pid == call.int(0));
    send(call, &processes, Some(call.int(1)), call.int(2))
}

pub fn pidfd_send_signal(call: &mut Call<'_>) -> Outcome {
    if call.int(3) != 0 {
        return Err(Errno::INVAL.into());
    }
    let pidfd = call.copy_of(call.int(0))?;
    let information = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", pidfd.as_raw_fd()));
    let pid = information
        .ok()
        .and_then(|text| text.lines().find_map(|line| line.strip_prefix("Pid:\t")?.parse().ok()));
    send(call, &process_of(call, pid.ok_or(Errno::BADF)?), None, call.int(1))
}

/// Returns the process of a live thread, or nothing.
fn process_of(call: &Call<'_>, tid: Tid) -> Vec<Tid> {
    call.world.threads.get(&tid).map(|thread| thread.process).into_iter().collect()
}

fn send(call: &mut Call<'_>, processes: &[Tid], thread: Option<Tid>, signal: i32) -> Outcome {
    if processes.is_empty() || signal == 0 {
        return Ok(Step::Pass);
    }
    match signal {
        libc::SIGKILL => kill_in_turn(call, processes),
        libc::SIGSTOP => {
            processes.iter().for_each(|&pid| call.world.set_stopped(pid, true, call.tid));
            Ok(Step::Return(0))
        }
        libc::SIGTSTP | libc::SIGTTIN | libc::SIGTTOU => Err(call.refuse("a signal of job control")),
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

/// Kills one process after another, the caller's last. If they died together, they would close their files in any order.
fn kill_in_turn(call: &mut Call<'_>, processes: &[Tid]) -> Outcome {
    let (own, others): (Vec<Tid>, Vec<Tid>) = processes.iter().partition(|&&pid| pid == call.process);
    for pid in others.into_iter().chain(own) {
        // An earlier one may have taken this one with it.
        if call.world.processes.contains_key(&pid) {
            sys::kill(pid, None, libc::SIGKILL)?;
            call.world.bury(pid)?;
        }
    }
    Ok(if call.world.threads.contains_key(&call.tid) { Step::Return(0) } else { Step::Gone })
}

/// Emulates pause(2) and sigsuspend(2). Once a signal is pending, the real call returns at once.
pub fn suspend(call: &mut Call<'_>, mask_at: u64) -> Outcome {
    if call.is_interrupted_with(mask_at)? { Ok(Step::Pass) } else { call.block(Vec::new()) }
}

pub fn sigtimedwait(call: &mut Call<'_>) -> Outcome {
    let [set_at, information_at, timeout_at, ..] = call.arguments;
    call.time_out_after(call.memory.timeout_ns(timeout_at, 1)?);
    let (wanted, signals) = (call.memory.word(set_at)?, call.signals()?);
    if signals.pending & wanted != 0 {
        return call.execute_then(|call, signal| {
            if signal == i64::from(libc::SIGCHLD) {
                clear_child_times(call, information_at)?;
            }
            Ok(signal)
        });
    }
    if call.has_timed_out() {
        return Err(Errno::AGAIN.into());
    }
    if signals.interrupt(signals.blocked) { Err(Errno::INTR.into()) } else { call.block(Vec::new()) }
}

/// Clears the real CPU times in the `siginfo_t` of a child, unless `information_at` is null.
pub fn clear_child_times(call: &Call<'_>, information_at: u64) -> Result<(), Errno> {
    if information_at == 0 { Ok(()) } else { call.memory.write(information_at + 32, &[0; 16]) }
}
