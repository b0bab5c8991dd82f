//! Reading and writing.
//!
//! A blocking read waits until the descriptor is readable, and is then left to the kernel. A blocking write must not return before it is
//! complete, so the supervisor carries it out itself, piece by piece.

use std::os::fd::AsFd;

use rand::RngCore;
use rustix::event::PollFlags;
use rustix::fs::FileType;
use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, socket_timeout, socket_type};
use rustix::net::{SendFlags, SocketType, send};
use xxhash_rust::xxh3::xxh3_64;

use super::call::{Call, Descriptor, Failure, Outcome, Step, is_error};
use super::{interfaces, proc, signal_files, sockets};
use crate::tracer::memory::{Buffer, internet_address};
use crate::tracer::network::{Protocol, Socket, next_sender};
use crate::tracer::sys;

/// Offsets in `struct msghdr`.
const NAME_LENGTH: u64 = 8;
const BUFFERS: u64 = 16;
const BUFFER_COUNT: u64 = 24;
const CONTROL: u64 = 32;
const CONTROL_LENGTH: u64 = 40;
/// The offset of the result in `struct mmsghdr`.
const SENT_LENGTH: u64 = 56;

/// Where a call has a socket address, and where it has that address's length or, if it sends, the length itself.
type Name = Option<(u64, u64)>;

fn one_buffer(call: &Call<'_>) -> [Buffer; 1] {
    [Buffer { address: call.arguments[1], length: call.arguments[2] }]
}

fn buffers(call: &Call<'_>) -> Result<Vec<Buffer>, Errno> {
    call.memory.buffers(call.arguments[1], call.arguments[2])
}

fn message_buffers(call: &Call<'_>) -> Result<Vec<Buffer>, Errno> {
    let (memory, message) = (call.memory, call.arguments[1]);
    memory.buffers(memory.word(message + BUFFERS)?, memory.word(message + BUFFER_COUNT)?)
}

/// Returns the simulated socket of a descriptor. Another kind of file may have the same inode number.
fn simulated<'a>(call: &'a Call<'_>, descriptor: &Descriptor) -> Option<&'a Socket> {
    if descriptor.kind == FileType::Socket { call.world.network.sockets.get(&descriptor.inode) } else { None }
}

fn total_length(buffers: &[Buffer]) -> u64 {
    buffers.iter().fold(0, |total, buffer| buffer.length.saturating_add(total))
}

pub fn read(call: &mut Call<'_>) -> Outcome {
    read_into(call, &one_buffer(call), None)
}

pub fn readv(call: &mut Call<'_>) -> Outcome {
    read_into(call, &buffers(call)?, None)
}

pub fn pread(call: &mut Call<'_>) -> Outcome {
    read_into(call, &one_buffer(call), Some(call.arguments[3]))
}

pub fn preadv(call: &mut Call<'_>) -> Outcome {
    read_into(call, &buffers(call)?, Some(call.arguments[3]))
}

fn read_into(call: &mut Call<'_>, buffers: &[Buffer], offset: Option<u64>) -> Outcome {
    let descriptor = call.descriptor(call.int(0))?;
    let device = descriptor.device;
    match descriptor.kind {
        FileType::RegularFile if call.files.is_in_proc(&descriptor)? => {
            proc::read(call, &descriptor, buffers, offset)
        }
        FileType::RegularFile | FileType::Directory | FileType::Symlink | FileType::BlockDevice => {
            Ok(Step::Pass)
        }
        // /dev/random and /dev/urandom
        FileType::CharacterDevice if matches!(device, (1, 8 | 9)) => fill_randomly(call, buffers),
        FileType::CharacterDevice if matches!(device, (1, _)) => Ok(Step::Pass),
        FileType::CharacterDevice => {
            Err(call.refuse(&format!("read on the device {}:{}", device.0, device.1)))
        }
        FileType::Fifo | FileType::Socket | FileType::Unknown => {
            if offset.is_some() || total_length(buffers) == 0 {
                return Ok(Step::Pass);
            }
            if let Some(mask) = signal_files::mask_of(call, &descriptor) {
                return signal_files::read(call, &descriptor, mask, buffers);
            }
            sender(call, &descriptor)?;
            Ok(wait_for_input(call, descriptor, 0)?.unwrap_or(Step::Pass))
        }
    }
}

/// Fills buffers from the machine's random numbers.
pub fn fill_randomly(call: &mut Call<'_>, buffers: &[Buffer]) -> Outcome {
    // The most that getrandom(2) returns.
    let mut bytes = vec![0; total_length(buffers).min((1 << 25) - 1) as usize];
    call.world.machine_of(call.tid).random.fill_bytes(&mut bytes);
    Ok(Step::Return(call.memory.scatter(buffers, &bytes)? as i64))
}

pub fn recvfrom(call: &mut Call<'_>) -> Outcome {
    let [.., address, length_at] = call.arguments;
    receive(call, call.int(3), &one_buffer(call), (address != 0).then_some((address, length_at)))
}

pub fn recvmsg(call: &mut Call<'_>) -> Outcome {
    let message = call.arguments[1];
    let address = call.memory.word(message)?;
    let (information, room) = (packet_information(call)?, call.memory.word(message + CONTROL_LENGTH)?);
    let name = (address != 0).then_some((address, message + NAME_LENGTH));
    let step = receive(call, call.int(2), &message_buffers(call)?, name)?;
    let Some(information) = information.filter(|bytes| bytes.len() as u64 <= room) else { return Ok(step) };
    let step = if matches!(step, Step::Pass) { Step::Return(call.execute()?) } else { step };
    if matches!(step, Step::Return(0..)) {
        call.memory.write(call.memory.word(message + CONTROL)?, &information)?;
        call.memory.write(message + CONTROL_LENGTH, &information.len().to_le_bytes())?;
    }
    Ok(step)
}

/// Returns the control message `IP_PKTINFO` of the next datagram, if the socket has asked for it.
fn packet_information(call: &mut Call<'_>) -> Result<Option<Vec<u8>>, Failure> {
    let descriptor = call.descriptor(call.int(0))?;
    let Some(socket) = simulated(call, &descriptor) else { return Ok(None) };
    let option = socket.options.get(&(libc::IPPROTO_IP, libc::IP_PKTINFO));
    if socket.protocol != Protocol::Udp || option.is_none_or(|value| value.iter().all(|&byte| byte == 0)) {
        return Ok(None);
    }
    let Some(from) = next_sender(descriptor.file.as_fd(), socket.peer)? else { return Ok(None) };
    let (interface, to) = if from.ip().is_loopback() { (1, *from.ip()) } else { (2, socket.machine) };
    // A `struct cmsghdr` and a `struct in_pktinfo`, padded.
    let header = [28, 0, libc::IPPROTO_IP, libc::IP_PKTINFO, interface].map(i32::to_le_bytes);
    Ok(Some([header.as_flattened(), &to.octets(), &to.octets(), &[0; 4]].concat()))
}

/// Returns the address that the next read reports as its sender, or `None` if the kernel knows it. Discards what a connected UDP socket
/// must not receive.
fn sender(call: &Call<'_>, descriptor: &Descriptor) -> Result<Option<Vec<u8>>, Errno> {
    let Some(socket) = simulated(call, descriptor) else { return Ok(None) };
    Ok(match socket.protocol {
        Protocol::Tcp => Some(Vec::new()),
        Protocol::Udp => next_sender(descriptor.file.as_fd(), socket.peer)?
            .map(|from| internet_address(*from.ip(), from.port())),
        Protocol::Netlink => Some(interfaces::netlink_address(0)),
    })
}

fn receive(call: &mut Call<'_>, flags: i32, buffers: &[Buffer], name: Name) -> Outcome {
    let descriptor = call.descriptor(call.int(0))?;
    let sender = sender(call, &descriptor)?;
    if flags & (libc::MSG_WAITALL | libc::MSG_DONTWAIT) == libc::MSG_WAITALL
        && socket_type(&descriptor.file)? == SocketType::STREAM
        && descriptor.is_blocking()?
        && (1..total_length(buffers)).contains(&rustix::io::ioctl_fionread(&descriptor.file)?.max(1))
        && !descriptor.is_ready(PollFlags::RDHUP)?
    {
        return call.retry();
    }
    if let Some(step) = wait_for_input(call, descriptor, flags)? {
        return Ok(step);
    }
    let Some(((address, length_at), sender)) = name.zip(sender) else { return Ok(Step::Pass) };
    // Leave the kernel no room for the address of the Unix socket.
    let room: [u8; 4] = call.memory.array(length_at)?;
    call.memory.write(length_at, &[0; 4])?;
    let result = call.execute()?;
    call.memory.write(length_at, &room)?;
    if result >= 0 {
        call.memory.write_sized(address, length_at, &sender)?;
    }
    Ok(Step::Return(result))
}

/// Returns `None` if the kernel can carry out the read, or accept a connection, without blocking.
pub fn wait_for_input(
    call: &mut Call<'_>,
    descriptor: Descriptor,
    flags: i32,
) -> Result<Option<Step>, Failure> {
    if descriptor.kind == FileType::Socket
        && let Some((end, _)) = call.world.network.end(descriptor.inode)
        && let Some(errno) = end.error
        && rustix::io::ioctl_fionread(&descriptor.file)? == 0
    {
        end.error = None;
        return Err(errno.into());
    }
    if flags & libc::MSG_DONTWAIT != 0 || !descriptor.is_blocking()? || descriptor.is_ready(PollFlags::IN)? {
        call.world.thread(call.tid).idle_calls = 0;
        return Ok(None);
    }
    wait_until_ready(call, descriptor, PollFlags::IN).map(Some)
}

/// Blocks on a descriptor that is not ready, with the timeout of a socket (`SO_RCVTIMEO`, `SO_SNDTIMEO`).
pub fn wait_until_ready(call: &mut Call<'_>, descriptor: Descriptor, events: PollFlags) -> Outcome {
    if descriptor.kind == FileType::Socket {
        let which = if events == PollFlags::IN { Timeout::Recv } else { Timeout::Send };
        let timeout = socket_timeout(&descriptor.file, which)?;
        call.time_out_after(timeout.and_then(|timeout| timeout.as_nanos().try_into().ok()));
    }
    if call.has_timed_out() {
        return Err(Errno::AGAIN.into());
    }
    if call.is_interrupted()? {
        return if call.pending.deadline.is_some() {
            Err(Errno::INTR.into())
        } else {
            call.restart_after_signal()
        };
    }
    call.block(vec![(descriptor.file, events)])
}

pub fn write(call: &mut Call<'_>) -> Outcome {
    write_from(call, &one_buffer(call), 0, None, true)
}

pub fn writev(call: &mut Call<'_>) -> Outcome {
    write_from(call, &buffers(call)?, 0, None, true)
}

pub fn sendto(call: &mut Call<'_>) -> Outcome {
    let [.., address, length] = call.arguments;
    write_from(
        call,
        &one_buffer(call),
        call.int(3),
        (address != 0).then_some((address, length)),
        address == 0,
    )
}

pub fn sendmsg(call: &mut Call<'_>) -> Outcome {
    let (memory, message) = (call.memory, call.arguments[1]);
    let name = (memory.word(message)?, memory.half_word(message + NAME_LENGTH)?.into());
    let is_plain = name.0 == 0 && memory.word(message + CONTROL_LENGTH)? == 0;
    write_from(call, &message_buffers(call)?, call.int(2), (name.0 != 0).then_some(name), is_plain)
}

/// Sends only the first datagram, as the kernel may.
pub fn sendmmsg(call: &mut Call<'_>) -> Outcome {
    let id = call.descriptor(call.int(0))?.inode;
    if call.world.network.sockets.get(&id).is_none_or(|socket| socket.protocol != Protocol::Udp) {
        return Err(call.refuse("sendmmsg on another socket than one of UDP"));
    }
    if call.int(2) == 0 {
        return Ok(Step::Return(0));
    }
    sendmsg(call)?;
    call.memory
        .write(call.arguments[1] + SENT_LENGTH, &(call.pending.output.0.len() as u32).to_le_bytes())?;
    Ok(Step::Return(1))
}

/// `is_plain` says that the call has neither an address nor control messages.
fn write_from(call: &mut Call<'_>, buffers: &[Buffer], flags: i32, name: Name, is_plain: bool) -> Outcome {
    if let Some((address, length)) = name {
        sockets::check_name(call, address, length)?;
    }
    let descriptor = call.descriptor(call.int(0))?;
    if call.pending.is_first_attempt {
        call.pending.output.0 = call.memory.gather(buffers)?;
        call.data_hash = xxh3_64(&call.pending.output.0);
        call.world.thread(call.tid).idle_calls = 0;
    }
    if descriptor.kind == FileType::RegularFile && call.files.is_in_proc(&descriptor)? {
        return proc::write(&descriptor);
    }
    if descriptor.kind == FileType::RegularFile {
        call.note_write(&descriptor);
    }
    if descriptor.kind == FileType::Socket {
        let address = name.and_then(|(address, length)| call.memory.socket_address(address, length).ok());
        call.record_on(&descriptor, address);
    }
    if flags & libc::MSG_OOB != 0 {
        return Err(call.refuse("urgent data (MSG_OOB)"));
    }
    if !matches!(descriptor.kind, FileType::Fifo | FileType::Socket) {
        return Ok(Step::Pass);
    }
    if let Some(count) = send_datagram(call, &descriptor, name)? {
        return Ok(Step::Return(count as i64));
    }
    if call.pending.output.1 == 0 {
        take_socket_error(call, &descriptor)?;
    }
    if flags & libc::MSG_DONTWAIT != 0 || !descriptor.is_blocking()? {
        return Ok(Step::Pass);
    }
    if is_plain { write_all(call, descriptor, flags) } else { write_some(call, descriptor) }
}

/// Sends the call's bytes if the descriptor is a socket of UDP or netlink, which never blocks. Returns their number if so.
fn send_datagram(call: &mut Call<'_>, descriptor: &Descriptor, name: Name) -> Result<Option<usize>, Errno> {
    let (id, file, bytes) = (descriptor.inode, descriptor.file.as_fd(), &call.pending.output.0);
    match simulated(call, descriptor).map(|socket| socket.protocol) {
        Some(Protocol::Tcp) | None => return Ok(None),
        Some(Protocol::Netlink) => interfaces::answer(call, file, bytes)?,
        Some(Protocol::Udp) => {
            let to = name.map(|(address, length)| call.memory.socket_address(address, length)).transpose()?;
            call.world.network.send_datagram((id, file), to, bytes.clone(), call.world.now_ns)?;
        }
    }
    Ok(Some(bytes.len()))
}

fn take_socket_error(call: &mut Call<'_>, descriptor: &Descriptor) -> Result<(), Errno> {
    if descriptor.kind != FileType::Socket {
        return Ok(());
    }
    call.world.network.end(descriptor.inode).and_then(|(end, _)| end.error.take()).map_or(Ok(()), Err)
}

fn write_all(call: &mut Call<'_>, descriptor: Descriptor, flags: i32) -> Outcome {
    let (bytes, written) = &mut call.pending.output;
    let result = if descriptor.kind == FileType::Socket {
        let flags =
            SendFlags::from_bits_retain(flags.cast_unsigned()) | SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        send(&descriptor.file, &bytes[*written..], flags)
    } else {
        descriptor.without_blocking(|| Ok(rustix::io::write(&descriptor.file, &bytes[*written..])))?
    };
    *written += result.unwrap_or(0);
    let (written, is_complete) = (*written as i64, *written == bytes.len());
    match result {
        Ok(_) if is_complete => Ok(Step::Return(written)),
        Ok(_) | Err(Errno::AGAIN) if written > 0 && (call.has_timed_out() || call.is_interrupted()?) => {
            Ok(Step::Return(written))
        }
        Ok(_) | Err(Errno::AGAIN) => wait_until_ready(call, descriptor, PollFlags::OUT),
        Err(errno) => {
            if errno == Errno::PIPE && flags & libc::MSG_NOSIGNAL == 0 {
                sys::kill(call.process, Some(call.tid), libc::SIGPIPE)?;
                call.world.thread(call.tid).may_have_signal = true;
            }
            if written > 0 { Ok(Step::Return(written)) } else { Err(errno.into()) }
        }
    }
}

/// Lets the kernel write what fits, and waits only if nothing does.
fn write_some(call: &mut Call<'_>, descriptor: Descriptor) -> Outcome {
    let result = descriptor.without_blocking(|| call.execute())?;
    if !is_error(result, Errno::AGAIN) {
        return Ok(Step::Return(result));
    }
    // A datagram socket can be writable although its receiver has no room.
    if descriptor.is_ready(PollFlags::OUT)? {
        call.retry()
    } else {
        wait_until_ready(call, descriptor, PollFlags::OUT)
    }
}

pub fn sendfile(call: &mut Call<'_>) -> Outcome {
    let (descriptor, source) = (call.descriptor(call.int(0))?, call.descriptor(call.int(1))?);
    if source.kind != FileType::RegularFile || call.files.is_in_proc(&source)? {
        return Err(Errno::INVAL.into());
    }
    if !matches!(descriptor.kind, FileType::Fifo | FileType::Socket) {
        call.note_write(&descriptor);
        return Ok(Step::Pass);
    }
    take_socket_error(call, &descriptor)?;
    if descriptor.is_blocking()? { write_some(call, descriptor) } else { Ok(Step::Pass) }
}
