//! Fires the [traps](Trap) that are armed at [messages](crate::tracer::messages).

use super::call::{Call, Disposition, Failure, Outcome};
use super::signals;
use crate::control::{Trap, TrapAction};
use crate::error::Doing;
use crate::probe::Object;
use crate::tracer::network::{Fate, SocketId, State};
use crate::tracer::sys::Tid;
use crate::tracer::world::Stat;

/// Carries out a `write` to a TCP socket, and the trap that it reaches, if any.
pub fn around(
    call: &mut Call<'_>,
    socket: SocketId,
    write: impl FnOnce(&mut Call<'_>) -> Outcome,
) -> Outcome {
    let Some((trap, daemon)) = reached(call, socket)? else { return write(call) };
    call.world.messages.traps.retain(|other| other.name != trap.name);
    call.world.messages.fired.insert(trap.name.clone(), (daemon, trap.action));
    if trap.action.spoils_reply() {
        spoil(call, socket, &trap);
    }
    let is_written = trap.is_after || trap.action.spoils_reply();
    let outcome = if is_written { write(call) } else { call.retry() };
    call.record(|_| Some(Object::Trap(trap.clone())));
    call.pending.is_held_back = !trap.is_after && trap.action == TrapAction::Stop;
    match trap.action {
        TrapAction::Reset => call.world.network.reset(socket, call.world.now_ns),
        TrapAction::Error | TrapAction::Close | TrapAction::Late => {}
        TrapAction::Kill | TrapAction::Stop => {
            let signal =
                if trap.action == TrapAction::Kill { libc::SIGKILL } else { libc::SIGSTOP };
            let node: Vec<_> = call
                .world
                .processes
                .keys()
                .copied()
                .filter(|pid| descends_from(*pid, daemon))
                .collect();
            if let Disposition::Gone = signals::send(call, &node, None, signal)? {
                return Ok(Disposition::Gone);
            }
        }
    }
    outcome
}

fn spoil(call: &mut Call<'_>, socket: SocketId, trap: &Trap) {
    let fate = match trap.action {
        TrapAction::Late => Fate::Late(trap.name.clone()),
        _ if trap.is_after => Fate::Delivered(trap.name.clone()),
        _ => Fate::Dropped,
    };
    let failed_request =
        if trap.action == TrapAction::Close { &[] } else { &call.pending.bytes[..] };
    call.world.network.spoil(socket, fate, failed_request, call.world.now_ns);
}

/// Returns the trap that the call's message reaches, and the daemon of its sender.
fn reached(call: &mut Call<'_>, socket: SocketId) -> Result<Option<(Trap, Tid)>, Failure> {
    let world = &mut *call.world;
    let Some((end, to)) = world.network.end(socket) else { return Ok(None) };
    if !call.pending.is_first_attempt || end.state != State::Established {
        return Ok(None);
    }
    let ends = [end.address, to];
    let traps = world.messages.note(
        ends,
        world.network.is_client(socket),
        &call.pending.bytes,
        world.now_ns,
    );
    let can_spoil = world.network.is_client(socket) && !world.network.is_spoiled(socket);
    let with_daemon = |trap: Trap| {
        if trap.action.spoils_reply() && !can_spoil {
            return None;
        }
        let daemon: serde_json::Value =
            serde_json::from_slice(&std::fs::read(&trap.daemon_file).ok()?).ok()?;
        let daemon = daemon["pid"].as_i64()?.try_into().ok()?;
        descends_from(call.process, daemon).then_some((trap, daemon))
    };
    Ok(traps.doing("logging a kind of message")?.into_iter().find_map(with_daemon))
}

fn descends_from(process: Tid, ancestor: Tid) -> bool {
    std::iter::successors(Some(process), |pid| Some(Stat::read(*pid)?.parent))
        .any(|pid| pid == ancestor)
}
