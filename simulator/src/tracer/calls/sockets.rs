//! The calls that set up sockets. TCP and UDP over IPv4 are simulated, and Unix sockets are the kernel's. There is no IPv6.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsFd;

use rustix::event::PollFlags;
use rustix::fs::FileType;
use rustix::io::Errno;
use rustix::net::sockopt::{set_socket_linger, socket_linger};

use super::call::{Call, Descriptor, Failure, Outcome, Step, is_error};
use super::interfaces::netlink_address;
use super::io::{wait_for_input, wait_until_ready};
use crate::tracer::network::{Network, Protocol, Socket, SocketId, State};

const UNBOUND: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0);

/// The longest value of an option that is kept.
const OPTION_BYTES: u64 = 256;

pub fn socket(call: &mut Call<'_>) -> Outcome {
    let kind = call.int(1) & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC);
    let (protocol, kind_in_place) = match (call.int(0), kind, call.int(2)) {
        (libc::AF_UNIX, ..) => return Ok(Step::Pass),
        (libc::AF_INET, libc::SOCK_STREAM, 0 | libc::IPPROTO_TCP) => (Protocol::Tcp, kind),
        (libc::AF_INET, libc::SOCK_DGRAM, 0 | libc::IPPROTO_UDP) => (Protocol::Udp, kind),
        (libc::AF_NETLINK, _, libc::NETLINK_ROUTE) => (Protocol::Netlink, libc::SOCK_DGRAM),
        (libc::AF_INET | libc::AF_NETLINK, ..) => return Err(Errno::PROTONOSUPPORT.into()),
        (libc::AF_INET6, ..) => return Err(call.deny("IPv6", Errno::AFNOSUPPORT)),
        (family, ..) => return Err(call.deny(&format!("the address family {family}"), Errno::AFNOSUPPORT)),
    };
    let kind_and_flags = call.int(1) - kind + kind_in_place;
    let result = call.execute_with([libc::AF_UNIX as u64, kind_and_flags as u64, 0, 0, 0, 0])?;
    if result >= 0 {
        let descriptor = call.descriptor(result as i32)?;
        call.world.network.sockets.insert(descriptor.inode, Socket::new(call.machine, protocol));
        if protocol == Protocol::Netlink {
            call.world.network.connect_to_itself(descriptor.file.as_fd())?;
        }
    }
    Ok(Step::Return(result))
}

/// Returns the descriptor in the first argument, and its socket if that is simulated.
fn socket_of(call: &mut Call<'_>) -> Result<(Descriptor, Option<SocketId>), Failure> {
    let descriptor = call.descriptor(call.int(0))?;
    if descriptor.kind != FileType::Socket {
        return Err(Errno::NOTSOCK.into());
    }
    let id = descriptor.inode;
    Ok((descriptor, call.world.network.sockets.contains_key(&id).then_some(id)))
}

/// Fails if a socket address is one of the abstract names from which the [`Network`] is built.
pub fn check_name(call: &Call<'_>, address: u64, length: u64) -> Result<(), Errno> {
    // `AF_UNIX`, and the zero that starts an abstract name.
    const RESERVED: [u8; 10] = *b"\x01\0\0labrys-";
    let is_reserved = length >= RESERVED.len() as u64 && call.memory.array(address)? == RESERVED;
    if is_reserved { Err(Errno::PERM) } else { Ok(()) }
}

pub fn bind(call: &mut Call<'_>) -> Outcome {
    check_name(call, call.arguments[1], call.arguments[2])?;
    let (descriptor, Some(id)) = socket_of(call)? else { return Ok(Step::Pass) };
    let socket = &call.world.network.sockets[&id];
    if socket.protocol == Protocol::Netlink {
        return Ok(Step::Return(0));
    }
    let address = call.memory.socket_address(call.arguments[1], call.arguments[2])?;
    let may_share = socket.options.contains_key(&(libc::SOL_SOCKET, libc::SO_REUSEPORT));
    match call.world.network.bind(id, descriptor.file.as_fd(), address) {
        Err(Errno::ADDRINUSE) if may_share => Err(call.refuse("SO_REUSEPORT to share a port")),
        result => Ok(result.map(|()| Step::Return(0))?),
    }
}

pub fn listen(call: &mut Call<'_>) -> Outcome {
    if let (descriptor, Some(id)) = socket_of(call)?
        && call.world.network.sockets[&id].bound.is_none()
    {
        call.world.network.bind(id, descriptor.file.as_fd(), UNBOUND)?;
    }
    Ok(Step::Pass)
}

pub fn connect(call: &mut Call<'_>) -> Outcome {
    check_name(call, call.arguments[1], call.arguments[2])?;
    let (descriptor, id) = socket_of(call)?;
    let Some(id) = id else { return connect_unix(call, &descriptor) };
    match call.world.network.sockets[&id].protocol {
        Protocol::Tcp => {}
        Protocol::Udp => return connect_udp(call, &descriptor),
        Protocol::Netlink => return Ok(Step::Return(0)),
    }
    let address = call.memory.socket_address(call.arguments[1], call.arguments[2])?;
    let network = &mut call.world.network;
    let is_new = network.end(id).is_none();
    if is_new {
        network.connect(id, descriptor.file.as_fd(), address, call.world.now_ns)?;
        copy_linger(network, &descriptor)?;
    }
    let (end, _) = network.end(id).expect("it has been connected above");
    match end.state {
        State::Connecting { .. } if descriptor.is_blocking()? => {
            match wait_until_ready(call, descriptor, PollFlags::OUT) {
                Err(Failure::Errno(Errno::AGAIN)) => Err(Errno::INPROGRESS.into()),
                outcome => outcome,
            }
        }
        State::Connecting { .. } => Err(if is_new { Errno::INPROGRESS } else { Errno::ALREADY }.into()),
        State::Established if std::mem::replace(&mut end.has_told_of_connect, true) => {
            Err(Errno::ISCONN.into())
        }
        State::Established => Ok(Step::Return(0)),
        State::Broken => Err(end.error.take().unwrap_or(Errno::CONNABORTED).into()),
    }
}

/// Sets the peer of a UDP socket. An address of the family `AF_UNSPEC` removes it.
fn connect_udp(call: &mut Call<'_>, descriptor: &Descriptor) -> Outcome {
    let is_unspecified = call.memory.array(call.arguments[1])? == (libc::AF_UNSPEC as u16).to_le_bytes();
    let peer = (!is_unspecified).then(|| call.memory.socket_address(call.arguments[1], call.arguments[2]));
    let (mut peer, network) = (peer.transpose()?, &mut call.world.network);
    if let Some(peer) = &mut peer {
        if peer.ip().is_unspecified() {
            peer.set_ip(Ipv4Addr::LOCALHOST);
        }
        network.route(descriptor.inode, descriptor.file.as_fd(), *peer.ip())?;
    }
    network.sockets.entry(descriptor.inode).and_modify(|socket| socket.peer = peer);
    Ok(Step::Return(0))
}

/// Connects a Unix socket, which blocks while the listener's backlog is full.
fn connect_unix(call: &mut Call<'_>, descriptor: &Descriptor) -> Outcome {
    if !descriptor.is_blocking()? {
        return Ok(Step::Pass);
    }
    let result = descriptor.without_blocking(|| call.execute())?;
    if is_error(result, Errno::AGAIN) { call.retry() } else { Ok(Step::Return(result)) }
}

pub fn accept(call: &mut Call<'_>) -> Outcome {
    let (descriptor, listener) = socket_of(call)?;
    let linger = socket_linger(&descriptor.file)?;
    if let Some(step) = wait_for_input(call, descriptor, 0)? {
        return Ok(step);
    }
    let Some(listener) = listener else { return Ok(Step::Pass) };
    let [socket, address_at, length_at, flags, ..] = call.arguments;
    let result = call.execute_with([socket, 0, 0, flags, 0, 0])?;
    if result >= 0 {
        let accepted = call.descriptor(result as i32)?;
        let client = call.world.network.accepted(listener, accepted.inode, accepted.file.as_fd())?;
        set_socket_linger(&accepted.file, linger)?;
        copy_linger(&mut call.world.network, &accepted)?;
        call.memory.write_socket_address(address_at, length_at, client)?;
    }
    Ok(Step::Return(result))
}

pub fn getsockname(call: &mut Call<'_>) -> Outcome {
    let (descriptor, Some(id)) = socket_of(call)? else { return Ok(Step::Pass) };
    let Socket { protocol, bound, peer, .. } = call.world.network.sockets[&id];
    if protocol == Protocol::Netlink {
        call.memory.write_sized(call.arguments[1], call.arguments[2], &netlink_address(call.process))?;
        return Ok(Step::Return(0));
    }
    let bound = match peer {
        Some(peer) => call.world.network.route(id, descriptor.file.as_fd(), *peer.ip())?.0,
        None => bound.unwrap_or(UNBOUND),
    };
    let address = call.world.network.end(id).map_or(bound, |(end, _)| end.address);
    call.memory.write_socket_address(call.arguments[1], call.arguments[2], address)?;
    Ok(Step::Return(0))
}

pub fn getpeername(call: &mut Call<'_>) -> Outcome {
    let (_, Some(id)) = socket_of(call)? else { return Ok(Step::Pass) };
    let connected = call.world.network.end(id).filter(|(end, _)| end.state == State::Established);
    let peer =
        connected.map(|(_, peer)| peer).or(call.world.network.sockets[&id].peer).ok_or(Errno::NOTCONN)?;
    call.memory.write_socket_address(call.arguments[1], call.arguments[2], peer)?;
    Ok(Step::Return(0))
}

/// Tells the socket's connection whether to end with a reset.
fn copy_linger(network: &mut Network, descriptor: &Descriptor) -> Result<(), Errno> {
    if let Some((end, _)) = network.end(descriptor.inode) {
        end.resets_on_close = socket_linger(&descriptor.file)?.is_some_and(|time| time.is_zero());
    }
    Ok(())
}

/// Returns whether a Unix socket has an option, with the same meaning.
fn is_native((level, name): (i32, i32)) -> bool {
    level == libc::SOL_SOCKET && name != libc::SO_REUSEPORT
}

pub fn setsockopt(call: &mut Call<'_>) -> Outcome {
    let (descriptor, id) = socket_of(call)?;
    let option = (call.int(1), call.int(2));
    match option {
        (libc::SOL_SOCKET, libc::SO_LINGER) => {
            return call.execute_then(|call, result| {
                Ok(copy_linger(&mut call.world.network, &descriptor).map(|()| result)?)
            });
        }
        (libc::SOL_SOCKET, libc::SO_RCVLOWAT)
            if id.is_some() && call.memory.half_word(call.arguments[3])? > 1 =>
        {
            return Err(call.deny("SO_RCVLOWAT", Errno::NOPROTOOPT));
        }
        (libc::IPPROTO_IP, libc::IP_ADD_MEMBERSHIP) => return Err(call.deny("multicast", Errno::NODEV)),
        _ => {}
    }
    let Some(socket) = id.and_then(|id| call.world.network.sockets.get_mut(&id)) else {
        return Ok(Step::Pass);
    };
    if is_native(option) {
        return Ok(Step::Pass);
    }
    let length = u64::from(call.arguments[4] as u32).min(OPTION_BYTES);
    socket.options.insert(option, call.memory.read(call.arguments[3], length)?);
    Ok(Step::Return(0))
}

pub fn getsockopt(call: &mut Call<'_>) -> Outcome {
    let (_, Some(id)) = socket_of(call)? else { return Ok(Step::Pass) };
    let (option, [.., value_at, length_at, _]) = ((call.int(1), call.int(2)), call.arguments);
    let room = call.memory.half_word(length_at)? as usize;
    let network = &mut call.world.network;
    let number = |value: i32| value.to_le_bytes().to_vec();
    let (domain, protocol) = match network.sockets[&id].protocol {
        Protocol::Tcp => (libc::AF_INET, libc::IPPROTO_TCP),
        Protocol::Udp => (libc::AF_INET, libc::IPPROTO_UDP),
        Protocol::Netlink => (libc::AF_NETLINK, libc::NETLINK_ROUTE),
    };
    let mut value = match option {
        (libc::SOL_SOCKET, libc::SO_DOMAIN) => number(domain),
        (libc::SOL_SOCKET, libc::SO_PROTOCOL) => number(protocol),
        (libc::SOL_SOCKET, libc::SO_ERROR) => {
            number(network.end(id).and_then(|(end, _)| end.error.take()).map_or(0, Errno::raw_os_error))
        }
        (libc::IPPROTO_IP, libc::IP_OPTIONS) => Vec::new(),
        (libc::IPPROTO_TCP, libc::TCP_INFO) => {
            // Only the state is filled in: `TCP_ESTABLISHED` or `TCP_CLOSE`.
            let is_open = network.end(id).is_some_and(|(end, _)| end.state == State::Established);
            [&[if is_open { 1 } else { 7 }][..], &[0; 103]].concat()
        }
        _ if is_native(option) => return Ok(Step::Pass),
        _ => network.sockets[&id].options.get(&option).cloned().unwrap_or_else(|| number(0)),
    };
    value.truncate(room);
    call.memory.write(value_at, &value)?;
    call.memory.write(length_at, &(value.len() as u32).to_le_bytes())?;
    Ok(Step::Return(0))
}
