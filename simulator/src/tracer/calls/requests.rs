//! Carries out the [requests](crate::control) of programs.

use rustix::io::Errno;
use serde_json::{Value, json};

use super::call::Call;
use crate::control::{Request, TrapAction};
use crate::device::Notice;
use crate::tracer::clock::ClockKind;
use crate::tracer::network::Rule;
use crate::tracer::world::Trust;

/// The maximum number of unsupported features in a reply. At 100 characters each, they take about 3
/// KB.
const MAX_MISSING: usize = 30;

/// Returns the reply to a request. Both are JSON.
pub fn answer(call: &mut Call<'_>, json: &[u8]) -> Result<String, Errno> {
    if call.world.process_of(call.tid).trust != Trust::Controller {
        return Err(Errno::PERM);
    }
    carry_out(call, serde_json::from_slice(json).map_err(|_| Errno::INVAL)?)
        .map(|reply| reply.to_string())
}

fn carry_out(call: &mut Call<'_>, request: Request) -> Result<Value, Errno> {
    let world = &mut *call.world;
    let now_ns = world.now_ns;
    match request {
        Request::Join(address) => {
            world.thread(call.tid).machine = world.machine_at(address);
            return Ok(call.machine.to_bits().into());
        }
        Request::Impair { name, from, to, impairment } => {
            world.network.set_rule(name, Some(Rule::new(from, to, impairment, now_ns)), now_ns);
        }
        Request::Affected(name) => {
            return Ok(world.network.links.rules.get(&name).ok_or(Errno::NOENT)?.affected.into());
        }
        Request::Repair(name) => {
            world.messages.traps.retain(|trap| trap.name != name);
            if world.messages.fired.contains_key(&name) {
                world.network.release_request(&name, now_ns);
            }
            world.network.set_rule(name, None, now_ns);
        }
        Request::Peers(machine) => {
            let links = world.network.links.used.keys().filter(|(from, _)| *from == machine);
            return Ok(links.map(|(_, to)| to.to_string()).collect());
        }
        Request::Changes => {
            return Ok(world
                .machines
                .iter()
                .map(|(address, machine)| (address.to_string(), json!(machine.activity)))
                .collect());
        }
        Request::BytesTo(address) => {
            let links = world
                .network
                .links
                .used
                .iter()
                .filter(|((from, to), _)| *to == address && from != to);
            return Ok(links.map(|(_, bytes)| bytes).sum::<u64>().into());
        }
        Request::Role { address, role, log } => {
            world.messages.roles.insert(address, (role, log));
        }
        Request::Arm(trap) if world.messages.fired.contains_key(&trap.name) => {}
        Request::Arm(trap) => world.messages.traps.push(trap),
        Request::Fired(name) => {
            return Ok(world.messages.fired.get(&name).ok_or(Errno::NOENT)?.0.into());
        }
        Request::KilledByTrap(daemon) => {
            let kill = (daemon, TrapAction::Kill);
            world.messages.fired.values().find(|fired| **fired == kill).ok_or(Errno::NOENT)?;
        }
        Request::StandaloneCommand => world.is_standalone_command = true,
        Request::WatchForDeadlock => world.watches_for_deadlock_since_ns = Some(now_ns),
        Request::Deadlock => {
            return serde_json::to_value(&world.deadlock).map_err(|_| Errno::INVAL);
        }
        Request::Programs => return Ok(world.programs_of_command.clone().into()),
        Request::SetClock { machine, offset_ns, drift_ppm } => {
            let clock = &mut world.machines.get_mut(&machine).ok_or(Errno::INVAL)?.clock;
            let present_ns = clock.read(ClockKind::Wall, now_ns) - world.epoch_ns - now_ns;
            let offset_ns = if world.probes.has_steady_clocks { present_ns } else { offset_ns };
            *clock = clock.adjusted(now_ns, offset_ns, drift_ppm).ok_or(Errno::INVAL)?;
        }
        Request::ClockOffset(machine) => {
            let clock = world.machines.get(&machine).ok_or(Errno::INVAL)?.clock;
            return Ok((clock.read(ClockKind::Wall, now_ns) - world.epoch_ns - now_ns).into());
        }
        Request::ForgetConnections(machine) => world.network.forget_connections(machine),
        // A hostile program must not flood the verdict.
        Request::Missing => {
            return Ok(world
                .missing
                .iter()
                .take(MAX_MISSING)
                .map(|feature| format!("{feature:.100}"))
                .collect());
        }
        Request::ExitOf(process) => {
            return Ok((*world.exit_codes.get(&process).ok_or(Errno::NOENT)?).into());
        }
        Request::StartDevice { command, output } => {
            let started = world.devices.start(&command, &output);
            started.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
        }
        Request::SetLatency { link_us, sync_us } => {
            let nodes =
                world.machines.keys().copied().filter(|&machine| machine != world.controller.0);
            world.network.links.set_latency(nodes.collect(), link_us.into());
            world.sync_latency_us = sync_us.into();
        }
        Request::AskOnlineChecker => {
            return Ok(world.mirror.ask_online_checker().map_err(|_| Errno::IO)?.into());
        }
        Request::Journal(file) => world.messages.journal = file,
        Request::Prelude => world.prelude_ns = Some(now_ns),
        Request::Origin => world.origin_ns = Some(now_ns),
        Request::Note(position) => {
            return Ok((*world.note.get(position).ok_or(Errno::NOENT)?).into());
        }
        Request::Tick => world.notify_devices(Notice::Tick)?,
    }
    Ok(0.into())
}
