//! Carries out the [requests](crate::control) of programs.

use rustix::io::Errno;

use super::call::Call;
use crate::control::Request;
use crate::device::Notice;
use crate::tracer::clock::{EPOCH_NS, Scale};
use crate::tracer::network::Rule;
use crate::tracer::world::Trust;

/// Returns the reply to a request in JSON.
pub fn answer(call: &mut Call<'_>, json: &[u8]) -> Result<i64, Errno> {
    if call.world.process_of(call.tid).trust != Trust::Controller {
        return Err(Errno::PERM);
    }
    let (world, request) = (&mut *call.world, serde_json::from_slice(json).map_err(|_| Errno::INVAL)?);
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
            return world.network.rule(&name).map(|rule| rule.affected).ok_or(Errno::NOENT);
        }
        Request::Repair(name) => world.network.set_rule(name, None, now_ns),
        Request::SetClock { machine, offset_ns, drift_ppm } => {
            let clock = &mut world.machines.get_mut(&machine).ok_or(Errno::INVAL)?.clock;
            *clock = clock.adjusted(now_ns, offset_ns, drift_ppm).ok_or(Errno::INVAL)?;
        }
        Request::ClockOffset(machine) => {
            let clock = world.machines.get(&machine).ok_or(Errno::INVAL)?.clock;
            return Ok(clock.read(Scale::Wall, now_ns) - EPOCH_NS - now_ns);
        }
        Request::ExitOf(process) => return Ok((*world.exit_codes.get(&process).ok_or(Errno::NOENT)?).into()),
        Request::StartDevice { command, output } => {
            let started = world.devices.start(&command, &output);
            started.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
        }
        Request::Origin => world.origin_ns = Some(now_ns),
        Request::Note(position) => return world.note.get(position).copied().ok_or(Errno::NOENT),
        Request::Tick => world.notify_devices(Notice::Tick)?,
    }
    Ok(0)
}
