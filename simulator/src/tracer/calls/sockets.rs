//! The calls that set up sockets. TCP and UDP are simulated, and Unix sockets are the kernel's.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV4};
use std::ops::ControlFlow;
use std::os::fd::AsFd;

use rustix::event::PollFlags;
use rustix::fs::FileType;
use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_linger, socket_acceptconn, socket_error, socket_linger};

use super::arguments::Fd;
use super::call::{Call, Descriptor, Disposition, Failure, Outcome, is_error};
use super::interfaces::netlink_address;
use super::io::{wait_for_input, wait_until_ready};
use super::options;
use crate::tracer::memory::{Address, Buffer, Pointer, internet_address};
use crate::tracer::network::{Protocol, Socket, SocketId, State};

const UNBOUND: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0);

pub fn socket(call: &mut Call<'_>, family: i32, kind_and_flags: i32, protocol: i32) -> Outcome {
    let flags = kind_and_flags & (libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC);
    let (protocol, kind) = match (family, kind_and_flags - flags, protocol) {
        (libc::AF_UNIX, ..) => return Ok(Disposition::Pass),
        (libc::AF_INET | libc::AF_INET6, kind @ libc::SOCK_STREAM, 0 | libc::IPPROTO_TCP) => {
            (Protocol::Tcp, kind)
        }
        (libc::AF_INET | libc::AF_INET6, kind @ libc::SOCK_DGRAM, 0 | libc::IPPROTO_UDP) => {
            (Protocol::Udp, kind)
        }
        (libc::AF_NETLINK, _, libc::NETLINK_ROUTE) => (Protocol::Netlink, libc::SOCK_DGRAM),
        // Harmless: Go tries it for every listener, and it behaves as TCP does.
        (libc::AF_INET | libc::AF_INET6, _, libc::IPPROTO_MPTCP) => {
            return Err(Errno::PROTONOSUPPORT.into());
        }
        (libc::AF_INET | libc::AF_INET6 | libc::AF_NETLINK, ..) => {
            return Err(call.deny(
                &format!("the protocol {protocol} of the address family {family}"),
                Errno::PROTONOSUPPORT,
            ));
        }
        _ => return Err(call.deny(&format!("the address family {family}"), Errno::AFNOSUPPORT)),
    };
    let result = call.execute_with(&[libc::AF_UNIX as u64, (kind | flags) as u64])?;
    if result >= 0 {
        let descriptor = call.descriptor(result as Fd)?;
        let socket = Socket::new(call.machine, protocol, family == libc::AF_INET6);
        call.world.network.sockets.insert(descriptor.inode, socket);
        if protocol == Protocol::Netlink {
            call.world.network.connect_to_itself(descriptor.file.as_fd())?;
        }
    }
    Ok(Disposition::Return(result))
}

/// Returns a descriptor, and its socket if that is simulated.
pub fn socket_of(call: &mut Call<'_>, fd: Fd) -> Result<(Descriptor, Option<SocketId>), Failure> {
    let descriptor = call.descriptor(fd)?;
    if descriptor.kind != FileType::Socket {
        return Err(Errno::NOTSOCK.into());
    }
    let id = descriptor.inode;
    Ok((descriptor, call.world.network.sockets.contains_key(&id).then_some(id)))
}

/// Returns and clears the pending error of a connection.
pub fn take_error(call: &mut Call<'_>, descriptor: &Descriptor) -> Option<Errno> {
    if descriptor.kind != FileType::Socket {
        return None;
    }
    let error = call.world.network.end(descriptor.inode)?.0.error.take()?;
    // Also clear the error of the underlying Unix socket, which is only there to make `poll` report
    // one.
    let _ = socket_error(&descriptor.file);
    Some(error)
}

/// Fails if a socket address is one of the abstract names from which the network is built.
pub fn check_name(call: &Call<'_>, name: Buffer) -> Result<(), Errno> {
    // `AF_UNIX`, and the zero that starts an abstract name.
    const RESERVED: [u8; 10] = *b"\x01\0\0labrys-";
    let is_reserved =
        name.length >= RESERVED.len() as u64 && call.memory.array(name.address)? == RESERVED;
    if is_reserved { Err(Errno::PERM) } else { Ok(()) }
}

/// Reads the address to which a simulated socket connects or sends. An unspecified one means the
/// loopback address.
pub fn destination(
    call: &mut Call<'_>,
    id: SocketId,
    name: Buffer,
) -> Result<SocketAddrV4, Failure> {
    let mut address = call.memory.socket_address(name)?;
    match address.ip().to_canonical() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        ip if ip.is_multicast() => return Err(call.deny("multicast", Errno::NETUNREACH)),
        IpAddr::V4(ip) if ip.octets()[3] == 255 => {
            return Err(call.deny("broadcasts", Errno::NETUNREACH));
        }
        IpAddr::V4(_) | IpAddr::V6(_) => {}
    }
    Ok(call.world.network.sockets[&id].internal_address(address)?)
}

pub fn bind(call: &mut Call<'_>, fd: Fd, address: Address, length: u32) -> Outcome {
    let name = Buffer { address, length: length.into() };
    check_name(call, name)?;
    let (descriptor, Some(id)) = socket_of(call, fd)? else { return Ok(Disposition::Pass) };
    let network = &mut call.world.network;
    if network.sockets[&id].protocol != Protocol::Netlink {
        let address = network.sockets[&id].internal_address(call.memory.socket_address(name)?)?;
        network.bind(id, descriptor.file.as_fd(), address, call.world.now_ns)?;
    }
    Ok(Disposition::Return(0))
}

pub fn listen(call: &mut Call<'_>, fd: Fd) -> Outcome {
    if let (descriptor, Some(id)) = socket_of(call, fd)?
        && call.world.network.sockets[&id].bound.is_none()
    {
        call.world.network.bind(id, descriptor.file.as_fd(), UNBOUND, call.world.now_ns)?;
    }
    Ok(Disposition::Pass)
}

pub fn connect(call: &mut Call<'_>, fd: Fd, address: Address, length: u32) -> Outcome {
    let name = Buffer { address, length: length.into() };
    check_name(call, name)?;
    let (descriptor, id) = socket_of(call, fd)?;
    let Some(id) = id else { return connect_unix(call, &descriptor) };
    match call.world.network.sockets[&id].protocol {
        Protocol::Tcp => connect_tcp(call, descriptor, name),
        Protocol::Udp => connect_udp(call, &descriptor, name),
        Protocol::Netlink => Ok(Disposition::Return(0)),
    }
}

fn connect_tcp(call: &mut Call<'_>, descriptor: Descriptor, name: Buffer) -> Outcome {
    let id = descriptor.inode;
    let address = destination(call, id, name)?;
    let is_new = call.world.network.end(id).is_none();
    if is_new {
        call.world.network.connect(id, descriptor.file.as_fd(), address, call.world.now_ns)?;
        options::apply(call, &descriptor)?;
    }
    let (end, _) = call.world.network.end(id).expect("it has been connected above");
    match end.state {
        State::Connecting { .. } if descriptor.is_blocking()? => {
            match wait_until_ready(call, descriptor, PollFlags::OUT) {
                Err(Failure::Errno(Errno::AGAIN)) => Err(Errno::INPROGRESS.into()),
                outcome => outcome,
            }
        }
        State::Connecting { .. } => {
            Err(if is_new { Errno::INPROGRESS } else { Errno::ALREADY }.into())
        }
        State::Established if std::mem::replace(&mut end.has_told_of_connect, true) => {
            Err(Errno::ISCONN.into())
        }
        State::Established => Ok(Disposition::Return(0)),
        State::Broken => Err(match take_error(call, &descriptor) {
            Some(errno) => errno.into(),
            None => call.deny("connecting a socket again after a failure", Errno::CONNABORTED),
        }),
    }
}

/// Sets the peer of a UDP socket. An address of the family `AF_UNSPEC` removes it.
fn connect_udp(call: &mut Call<'_>, descriptor: &Descriptor, name: Buffer) -> Outcome {
    let is_unspecified =
        call.memory.get(Pointer::<u16>::new(name.address))? == libc::AF_UNSPEC as u16;
    let peer = (!is_unspecified).then(|| destination(call, descriptor.inode, name)).transpose()?;
    let network = &mut call.world.network;
    if let Some(peer) = peer {
        network.route(descriptor.inode, descriptor.file.as_fd(), *peer.ip())?;
    }
    network.sockets.entry(descriptor.inode).and_modify(|socket| socket.peer = peer);
    Ok(Disposition::Return(0))
}

/// Connects a Unix socket, which blocks while the listener's backlog is full.
fn connect_unix(call: &mut Call<'_>, descriptor: &Descriptor) -> Outcome {
    if !descriptor.is_blocking()? {
        return Ok(Disposition::Pass);
    }
    let result = descriptor.without_blocking(|| call.execute())?;
    if is_error(result, Errno::AGAIN) { call.retry() } else { Ok(Disposition::Return(result)) }
}

pub fn accept(call: &mut Call<'_>, fd: Fd, address: Address, length: Pointer<u32>) -> Outcome {
    accept4(call, fd, address, length, 0)
}

pub fn accept4(
    call: &mut Call<'_>,
    fd: Fd,
    address: Address,
    length: Pointer<u32>,
    flags: i32,
) -> Outcome {
    let (descriptor, listener) = socket_of(call, fd)?;
    let linger = socket_linger(&descriptor.file)?;
    if let ControlFlow::Break(step) = wait_for_input(call, descriptor, 0)? {
        return Ok(step);
    }
    let Some(listener) = listener else { return Ok(Disposition::Pass) };
    let result = call.execute_with(&[fd as u64, 0, 0, flags as u64])?;
    if result >= 0 {
        let accepted = call.descriptor(result as Fd)?;
        let client =
            call.world.network.accepted(listener, accepted.inode, accepted.file.as_fd())?;
        set_socket_linger(&accepted.file, linger)?;
        options::apply(call, &accepted)?;
        write_address(call, listener, client, address, length)?;
    }
    Ok(Disposition::Return(result))
}

pub fn shutdown(call: &mut Call<'_>, fd: Fd, how: i32) -> Outcome {
    let (descriptor, Some(id)) = socket_of(call, fd)? else { return Ok(Disposition::Pass) };
    let is_tcp = call.world.network.sockets[&id].protocol == Protocol::Tcp;
    match call.world.network.end(id) {
        Some((end, _)) if end.state == State::Broken => return Err(Errno::NOTCONN.into()),
        Some((end, _)) => end.has_stopped_reading |= how == libc::SHUT_RD,
        None if is_tcp && !socket_acceptconn(&descriptor.file)? => {
            return Err(Errno::NOTCONN.into());
        }
        None => {}
    }
    Ok(Disposition::Pass)
}

fn write_address(
    call: &Call<'_>,
    id: SocketId,
    value: SocketAddrV4,
    address: Address,
    length: Pointer<u32>,
) -> Outcome {
    call.memory.write_sized(
        address,
        length,
        &internet_address(call.world.network.sockets[&id].program_address(value)),
    )?;
    Ok(Disposition::Return(0))
}

pub fn getsockname(call: &mut Call<'_>, fd: Fd, address: Address, length: Pointer<u32>) -> Outcome {
    let (descriptor, Some(id)) = socket_of(call, fd)? else { return Ok(Disposition::Pass) };
    let Socket { protocol, bound, peer, .. } = call.world.network.sockets[&id];
    if protocol == Protocol::Netlink {
        call.memory.write_sized(address, length, &netlink_address(call.process))?;
        return Ok(Disposition::Return(0));
    }
    let bound = match peer {
        Some(peer) => call.world.network.route(id, descriptor.file.as_fd(), *peer.ip())?.0,
        None => bound.unwrap_or(UNBOUND),
    };
    let own = call.world.network.end(id).map_or(bound, |(end, _)| end.address);
    write_address(call, id, own, address, length)
}

pub fn getpeername(call: &mut Call<'_>, fd: Fd, address: Address, length: Pointer<u32>) -> Outcome {
    let (_, Some(id)) = socket_of(call, fd)? else { return Ok(Disposition::Pass) };
    let connected = call.world.network.end(id).filter(|(end, _)| end.state == State::Established);
    let peer = connected
        .map(|(_, peer)| peer)
        .or(call.world.network.sockets[&id].peer)
        .ok_or(Errno::NOTCONN)?;
    write_address(call, id, peer, address, length)
}
