//! recvfrom(2) and recvmsg(2). The kernel receives from the Unix socket, and the supervisor
//! corrects the sender and the control messages.

use std::mem::offset_of;
use std::ops::ControlFlow;
use std::os::fd::AsFd;

use libc::{cmsghdr, msghdr};
use rustix::event::PollFlags;
use rustix::fs::FileType;
use rustix::io::{Errno, ioctl_fionread};
use rustix::net::sockopt::socket_type;
use rustix::net::{RecvFlags, SocketType, recv};
use syscalls::Sysno;

use super::arguments::Fd;
use super::call::{Call, Descriptor, Disposition, Failure, Outcome};
use super::interfaces;
use super::io::{read_ready, simulated, total_length, wait_for_input};
use crate::tracer::clock::ClockKind;
use crate::tracer::memory::{Address, Buffer, Pointer, Time, internet_address};
use crate::tracer::network::{Arrival, Protocol, next_arrival};
use crate::tracer::sys::{Plain, Readable};

/// Where a call wants the sender's address, and its length.
type Name = Option<(Address, Pointer<u32>)>;

pub fn recvfrom(
    call: &mut Call<'_>,
    fd: Fd,
    buffer: Buffer,
    flags: i32,
    name: Address,
    name_length: Pointer<u32>,
) -> Outcome {
    let descriptor = call.descriptor(fd)?;
    receive(call, descriptor, flags, &[buffer], (name != 0).then_some((name, name_length)))
}

pub fn recvmsg(call: &mut Call<'_>, fd: Fd, pointer: Pointer<msghdr>, flags: i32) -> Outcome {
    let descriptor = call.descriptor(fd)?;
    let message = call.memory.get(pointer)?;
    let buffers =
        call.memory.buffers(Pointer::new(message.msg_iov as Address), message.msg_iovlen as u64)?;
    let name = (message.msg_name as Address, pointer.field(offset_of!(msghdr, msg_namelen)));
    let control_length = pointer.field::<u64>(offset_of!(msghdr, msg_controllen));
    let arrival = arrival(call, &descriptor)?;
    let information = arrival.and_then(|arrival| packet_information(call, &descriptor, arrival));
    let step = receive(call, descriptor, flags, &buffers, (name.0 != 0).then_some(name))?;
    if !call.pending.bytes.is_empty() && matches!(step, Disposition::Return(_)) {
        call.memory.set(control_length, 0)?;
        call.memory.set(pointer.field(offset_of!(msghdr, msg_flags)), 0_i32)?;
    }
    if message.msg_controllen == 0 {
        return Ok(step);
    }
    let step =
        if matches!(step, Disposition::Pass) { Disposition::Return(call.execute()?) } else { step };
    if matches!(step, Disposition::Return(0..)) {
        let mut control =
            call.memory.read(message.msg_control as Address, call.memory.get(control_length)?)?;
        let arrived_ns = arrival.map_or(call.world.now_ns, |arrival| arrival.at_ns);
        replace_times(
            &mut control,
            call.world.machine_of(call.tid).clock.read(ClockKind::Wall, arrived_ns),
        );
        let room = message.msg_controllen - control.len();
        control.extend(information.into_iter().filter(|bytes| bytes.len() <= room).flatten());
        call.memory.write(message.msg_control as Address, &control)?;
        call.memory.set(control_length, control.len() as u64)?;
    }
    Ok(step)
}

/// Replaces the real time in the control messages of `SO_TIMESTAMP` and `SO_TIMESTAMPNS`.
fn replace_times(mut control: &mut [u8], time_ns: i64) {
    while let Some(header) = cmsghdr::from_bytes(control)
        && header.cmsg_len >= size_of::<cmsghdr>()
    {
        let (message, rest) =
            control.split_at_mut(header.cmsg_len.next_multiple_of(8).min(control.len()));
        let time = match (header.cmsg_level, header.cmsg_type) {
            (libc::SOL_SOCKET, libc::SCM_TIMESTAMP) => {
                libc::timeval::from_ns(time_ns).as_bytes().to_vec()
            }
            (libc::SOL_SOCKET, libc::SCM_TIMESTAMPNS) => {
                libc::timespec::from_ns(time_ns).as_bytes().to_vec()
            }
            _ => Vec::new(),
        };
        message[size_of::<cmsghdr>()..].iter_mut().zip(time).for_each(|(byte, new)| *byte = new);
        control = rest;
    }
}

/// Returns the control message `IP_PKTINFO` of a datagram, if the socket has asked for it.
fn packet_information(
    call: &Call<'_>,
    descriptor: &Descriptor,
    arrival: Arrival,
) -> Option<Vec<u8>> {
    let socket = simulated(call, descriptor)
        .filter(|socket| socket.has(libc::IPPROTO_IP, libc::IP_PKTINFO))?;
    let (interface, to) =
        if arrival.from.ip().is_loopback() { (1, *arrival.from.ip()) } else { (2, socket.machine) };
    let to = libc::in_addr { s_addr: to.to_bits().to_be() };
    let information = libc::in_pktinfo { ipi_ifindex: interface, ipi_spec_dst: to, ipi_addr: to };
    let cmsg_len = size_of::<cmsghdr>() + size_of_val(&information);
    let header = cmsghdr { cmsg_len, cmsg_level: libc::IPPROTO_IP, cmsg_type: libc::IP_PKTINFO };
    Some([header.as_bytes(), information.as_bytes(), &[0; 4]].concat())
}

/// Returns the next datagram of a UDP socket. Discards what a connected one must not receive.
pub fn arrival(call: &Call<'_>, descriptor: &Descriptor) -> Result<Option<Arrival>, Errno> {
    match simulated(call, descriptor) {
        Some(socket) if socket.protocol == Protocol::Udp => {
            next_arrival(descriptor.file.as_fd(), socket.peer)
        }
        Some(_) | None => Ok(None),
    }
}

/// Returns the address that the next read reports as its sender, or `None` if the kernel knows it.
fn sender(call: &Call<'_>, descriptor: &Descriptor) -> Result<Option<Vec<u8>>, Errno> {
    let Some(socket) = simulated(call, descriptor) else { return Ok(None) };
    Ok(match socket.protocol {
        Protocol::Tcp => Some(Vec::new()),
        Protocol::Udp => arrival(call, descriptor)?
            .map(|arrival| internet_address(socket.program_address(arrival.from))),
        Protocol::Netlink => Some(interfaces::netlink_address(0)),
    })
}

/// Returns whether a blocking call with `MSG_WAITALL` has only a part of the bytes that it wants.
fn must_wait_for_rest(
    call: &Call<'_>,
    descriptor: &Descriptor,
    flags: i32,
    buffers: &[Buffer],
) -> Result<bool, Failure> {
    let waits_for_all = flags & (libc::MSG_WAITALL | libc::MSG_DONTWAIT) == libc::MSG_WAITALL
        && socket_type(&descriptor.file)? == SocketType::STREAM
        && descriptor.is_blocking()?;
    if !waits_for_all {
        return Ok(false);
    }
    let has_part = !call.pending.bytes.is_empty()
        || (1..total_length(buffers)).contains(&ioctl_fionread(&descriptor.file)?);
    if !has_part {
        return Ok(false);
    }
    // Nothing more will arrive once the peer has shut down its side.
    let peeks_at_end = flags & libc::MSG_PEEK != 0 && descriptor.is_ready(PollFlags::RDHUP)?;
    Ok(!peeks_at_end)
}

fn receive(
    call: &mut Call<'_>,
    descriptor: Descriptor,
    flags: i32,
    buffers: &[Buffer],
    name: Name,
) -> Outcome {
    let sender = sender(call, &descriptor)?;
    if flags & libc::MSG_ERRQUEUE != 0 && simulated(call, &descriptor).is_some() {
        return Err(Errno::AGAIN.into());
    }
    if flags & libc::MSG_OOB != 0 {
        return Err(Errno::INVAL.into());
    }
    if must_wait_for_rest(call, &descriptor, flags, buffers)? {
        if flags & libc::MSG_PEEK != 0 {
            return call.retry();
        }
        let step = receive_all(call, descriptor, buffers)?;
        if let (Disposition::Return(_), Some((_, length))) = (&step, name) {
            call.memory.set(length, 0)?;
        }
        return Ok(step);
    }
    let descriptor = match wait_for_input(call, descriptor, flags)? {
        ControlFlow::Break(step) => return Ok(step),
        ControlFlow::Continue(descriptor) => descriptor,
    };
    if flags == 0
        && name.is_none()
        && descriptor.kind == FileType::Socket
        && call.known() == Some(Sysno::recvfrom)
    {
        return read_ready(call, &descriptor, buffers);
    }
    let Some(((address, length), sender)) = name.zip(sender) else { return Ok(Disposition::Pass) };
    // Leave the kernel no room for the address of the Unix socket.
    let room = call.memory.get(length)?;
    call.memory.set(length, 0)?;
    let result = call.execute()?;
    call.memory.set(length, room)?;
    if result >= 0 {
        call.memory.write_sized(address, length, &sender)?;
    }
    Ok(Disposition::Return(result))
}

/// Collects the bytes for `MSG_WAITALL`, which may be more than the socket can hold. A timeout, a
/// signal or an error ends it early.
fn receive_all(call: &mut Call<'_>, descriptor: Descriptor, buffers: &[Buffer]) -> Outcome {
    let wanted = total_length(buffers) as usize - call.pending.bytes.len();
    let mut part = vec![0; wanted.min(ioctl_fionread(&descriptor.file)? as usize).max(1)];
    let received =
        recv(&descriptor.file, &mut part[..], RecvFlags::DONTWAIT).map(|(count, _)| count);
    call.pending.bytes.extend(&part[..received.unwrap_or(0)]);
    let is_over =
        received.map_or_else(|errno| errno != Errno::AGAIN, |count| count == 0 || count == wanted);
    if !is_over && !call.is_interrupted()? {
        match super::io::wait_until_ready(call, descriptor, PollFlags::IN) {
            Err(Failure::Errno(Errno::AGAIN)) => {}
            outcome => return outcome,
        }
    }
    Ok(Disposition::Return(call.memory.scatter(buffers, &call.pending.bytes)? as i64))
}
