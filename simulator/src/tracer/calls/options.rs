//! The options of simulated sockets. Each is emulated, harmless, or reported as missing;
//! [`handling`] lists them.

use libc::{IPPROTO_IP, IPPROTO_IPV6, IPPROTO_TCP, IPPROTO_UDP, SOL_SOCKET};
use rustix::io::Errno;
use rustix::net::sockopt::{socket_acceptconn, socket_linger};

use super::arguments::Fd;
use super::call::{Call, Descriptor, Disposition, Outcome};
use super::sockets::{socket_of, take_error};
use crate::tracer::clock::{MILLISECOND, SECOND};
use crate::tracer::memory::{Address, Pointer};
use crate::tracer::network::{Keepalive, Protocol, Socket, State, packet_bytes};

/// Splits what is sent into datagrams of this size (udp(7)).
pub const UDP_SEGMENT: i32 = 103;

const TCP_CLOSE: u8 = 7;
const TCP_LISTEN: u8 = 10;

/// Buffers below this size are reported as unsupported: a simulated link accepts more data than
/// they would, so the program would not get the backpressure that it asked for.
const SMALL_BUFFER_BYTES: i32 = 64 * 1024;

enum Handling {
    /// The underlying Unix socket supports the option, with the same meaning.
    Native,
    /// An integer option with this default, which the simulated network implements.
    Emulated(i32),
    /// An integer with this default, which is only stored: it cannot change what a program observes
    /// here.
    Harmless(i32),
    Missing,
}

#[rustfmt::skip]
fn handling(level: i32, name: i32) -> Handling {
    use Handling::{Emulated, Harmless, Missing, Native};
    use libc::*;
    match (level, name) {
        (SOL_SOCKET, SO_TYPE | SO_ACCEPTCONN | SO_LINGER | SO_RCVTIMEO | SO_SNDTIMEO
            | SO_TIMESTAMP | SO_TIMESTAMPNS | SO_SNDBUF | SO_RCVBUF | SO_SNDBUFFORCE
            | SO_RCVBUFFORCE | SO_SNDLOWAT | SO_PEERCRED) => Native,
        (SOL_SOCKET, SO_REUSEADDR | SO_REUSEPORT | SO_KEEPALIVE) => Emulated(0),
        (IPPROTO_TCP, TCP_KEEPIDLE) => Emulated(7_200),
        (IPPROTO_TCP, TCP_KEEPINTVL) => Emulated(75),
        (IPPROTO_TCP, TCP_KEEPCNT) => Emulated(9),
        (IPPROTO_TCP, TCP_SYNCNT) => Emulated(6),
        (IPPROTO_TCP, TCP_USER_TIMEOUT) | (IPPROTO_IP, IP_PKTINFO) | (IPPROTO_IPV6, IPV6_V6ONLY)
        | (IPPROTO_UDP, self::UDP_SEGMENT) => Emulated(0),
        // These decide when bytes travel and in which packets, and the seed varies that anyway.
        (IPPROTO_TCP, TCP_NODELAY | TCP_QUICKACK | TCP_MAXSEG | TCP_FASTOPEN | TCP_CONGESTION
            | TCP_NOTSENT_LOWAT | TCP_WINDOW_CLAMP | TCP_THIN_LINEAR_TIMEOUTS)
        | (SOL_SOCKET, SO_BUSY_POLL | SO_INCOMING_CPU | SO_MAX_PACING_RATE) => Harmless(0),
        // There is one network, without routers or queues of different priority.
        (SOL_SOCKET, SO_PRIORITY | SO_MARK | SO_DONTROUTE | SO_BINDTODEVICE)
        | (IPPROTO_IP, IP_TOS | IP_MTU_DISCOVER | IP_RECVERR | IP_BIND_ADDRESS_NO_PORT)
        | (IPPROTO_IPV6, IPV6_TCLASS | IPV6_MTU_DISCOVER | IPV6_RECVERR) => Harmless(0),
        (IPPROTO_IP, IP_TTL) | (IPPROTO_IPV6, IPV6_UNICAST_HOPS) => Harmless(64),
        // These matter only for urgent data, broadcasts and multicast, which are reported when they
        // are used.
        (SOL_SOCKET, SO_OOBINLINE | SO_BROADCAST) => Harmless(0),
        (IPPROTO_IP, IP_MULTICAST_TTL | IP_MULTICAST_LOOP | IP_MULTICAST_ALL)
        | (IPPROTO_IPV6, IPV6_MULTICAST_HOPS | IPV6_MULTICAST_LOOP | IPV6_MULTICAST_ALL) => {
            Harmless(1)
        }
        // These ask for more detailed errors.
        (SOL_NETLINK, NETLINK_EXT_ACK | NETLINK_GET_STRICT_CHK) => Harmless(0),
        // `setsockopt` reports any other value.
        (SOL_SOCKET, SO_RCVLOWAT) => Harmless(1),
        (IPPROTO_TCP, TCP_CORK | TCP_DEFER_ACCEPT) => Harmless(0),
        _ => Missing,
    }
}

fn describe(level: i32, name: i32) -> String {
    match (level, name) {
        (IPPROTO_IP, libc::IP_ADD_MEMBERSHIP) | (IPPROTO_IPV6, libc::IPV6_ADD_MEMBERSHIP) => {
            "multicast".to_owned()
        }
        (SOL_SOCKET, _) => format!("the socket option {name}"),
        (IPPROTO_IP, _) => format!("the IP option {name}"),
        (IPPROTO_IPV6, _) => format!("the IPv6 option {name}"),
        (IPPROTO_TCP, _) => format!("the TCP option {name}"),
        (IPPROTO_UDP, _) => format!("the UDP option {name}"),
        _ => format!("the socket option {name} of the level {level}"),
    }
}

fn value_of(socket: &Socket, level: i32, name: i32) -> i32 {
    let (Handling::Emulated(default) | Handling::Harmless(default)) = handling(level, name) else {
        return 0;
    };
    socket.options.get(&(level, name)).copied().unwrap_or(default)
}

/// Tells the socket's connection, if it has one, of its options.
pub fn apply(call: &mut Call<'_>, descriptor: &Descriptor) -> Result<(), Errno> {
    let network = &mut call.world.network;
    let Some(socket) = network.sockets.get(&descriptor.inode) else { return Ok(()) };
    let tcp = |name| i64::from(value_of(socket, IPPROTO_TCP, name));
    let keepalive = socket.has(SOL_SOCKET, libc::SO_KEEPALIVE).then(|| Keepalive {
        idle_ns: tcp(libc::TCP_KEEPIDLE) * SECOND,
        interval_ns: tcp(libc::TCP_KEEPINTVL) * SECOND,
        probes: tcp(libc::TCP_KEEPCNT),
    });
    let user_ms = tcp(libc::TCP_USER_TIMEOUT);
    let syn_retries = tcp(libc::TCP_SYNCNT);
    let reuses_address =
        socket.has(SOL_SOCKET, libc::SO_REUSEADDR) || socket.has(SOL_SOCKET, libc::SO_REUSEPORT);
    if let Some((end, _)) = network.end(descriptor.inode) {
        end.resets_on_close = socket_linger(&descriptor.file)?.is_some_and(|time| time.is_zero());
        end.reuses_address = reuses_address;
        end.timeouts.keepalive = keepalive;
        end.timeouts.user_ns = (user_ms > 0).then_some(user_ms * MILLISECOND);
        end.timeouts.syn_retries = syn_retries;
        network.reconsider(descriptor.inode, call.world.now_ns);
    }
    Ok(())
}

pub fn setsockopt(
    call: &mut Call<'_>,
    fd: Fd,
    level: i32,
    name: i32,
    value: Address,
    length: u32,
) -> Outcome {
    let (descriptor, id) = socket_of(call, fd)?;
    let id = match (handling(level, name), id) {
        (Handling::Native, _) => {
            if id.is_some()
                && matches!(name, libc::SO_SNDBUF | libc::SO_RCVBUF)
                && call.memory.get(Pointer::<i32>::new(value))? < SMALL_BUFFER_BYTES
            {
                call.note_missing("socket buffers of less than 64 KiB");
            }
            return call
                .execute_then(|call, result| Ok(apply(call, &descriptor).map(|()| result)?));
        }
        (Handling::Emulated(_) | Handling::Harmless(_), Some(id)) => id,
        // `SO_TIMESTAMPING` would leak real time, even on a Unix socket.
        (Handling::Missing, _)
            if id.is_some() || (level, name) == (SOL_SOCKET, libc::SO_TIMESTAMPING) =>
        {
            return Err(call.deny(&describe(level, name), Errno::NOPROTOOPT));
        }
        (Handling::Emulated(_) | Handling::Harmless(_) | Handling::Missing, _) => {
            return Ok(Disposition::Pass);
        }
    };
    let mut bytes = call.memory.read(value, length.min(4).into())?;
    bytes.resize(4, 0);
    let value = i32::from_le_bytes(bytes.try_into().expect("it has been resized"));
    match (level, name) {
        (SOL_SOCKET, libc::SO_RCVLOWAT) if value > 1 => {
            return Err(call.deny("SO_RCVLOWAT", Errno::NOPROTOOPT));
        }
        (IPPROTO_TCP, libc::TCP_CORK) if value != 0 => call.note_missing("the delay of TCP_CORK"),
        (IPPROTO_TCP, libc::TCP_DEFER_ACCEPT) if value != 0 => {
            call.note_missing("the delay of TCP_DEFER_ACCEPT")
        }
        (IPPROTO_TCP, libc::TCP_KEEPIDLE | libc::TCP_KEEPINTVL)
            if !(1..=32_767).contains(&value) =>
        {
            return Err(Errno::INVAL.into());
        }
        (IPPROTO_TCP, libc::TCP_KEEPCNT | libc::TCP_SYNCNT) if !(1..=127).contains(&value) => {
            return Err(Errno::INVAL.into());
        }
        _ => {}
    }
    call.world.network.sockets.entry(id).and_modify(|socket| {
        socket.options.insert((level, name), value);
    });
    apply(call, &descriptor)?;
    Ok(Disposition::Return(0))
}

pub fn getsockopt(
    call: &mut Call<'_>,
    fd: Fd,
    level: i32,
    name: i32,
    value: Address,
    length: Pointer<u32>,
) -> Outcome {
    let (descriptor, Some(id)) = socket_of(call, fd)? else { return Ok(Disposition::Pass) };
    let number = |value: i32| value.to_le_bytes().to_vec();
    let network = &mut call.world.network;
    let state = network.end(id).map(|(end, _)| end.tcp_state());
    let state = state.or(socket_acceptconn(&descriptor.file)?.then_some(TCP_LISTEN));
    let connected = network.end(id).filter(|(end, _)| end.state == State::Established);
    let link = connected.map(|(end, peer)| (*end.address.ip(), *peer.ip()));
    let socket = &network.sockets[&id];
    let (domain, protocol) = match socket.protocol {
        Protocol::Tcp => (libc::AF_INET, IPPROTO_TCP),
        Protocol::Udp => (libc::AF_INET, IPPROTO_UDP),
        Protocol::Netlink => (libc::AF_NETLINK, libc::NETLINK_ROUTE),
    };
    let mut bytes = match (level, name) {
        (SOL_SOCKET, libc::SO_DOMAIN) => {
            number(if socket.is_ipv6 { libc::AF_INET6 } else { domain })
        }
        (SOL_SOCKET, libc::SO_PROTOCOL) => number(protocol),
        (SOL_SOCKET, libc::SO_ERROR) => {
            number(take_error(call, &descriptor).map_or(0, Errno::raw_os_error))
        }
        (IPPROTO_IP, libc::IP_OPTIONS) | (SOL_SOCKET, libc::SO_BINDTODEVICE) => Vec::new(),
        (IPPROTO_TCP, libc::TCP_CONGESTION) => b"cubic\0".to_vec(),
        (IPPROTO_TCP, libc::TCP_MAXSEG) => number(link.map_or(536, packet_bytes) as i32),
        // Only the state is filled in. The rest are statistics.
        (IPPROTO_TCP, libc::TCP_INFO) => [&[state.unwrap_or(TCP_CLOSE)][..], &[0; 103]].concat(),
        _ => match handling(level, name) {
            Handling::Native => return Ok(Disposition::Pass),
            Handling::Emulated(_) | Handling::Harmless(_) => number(value_of(socket, level, name)),
            Handling::Missing => return Err(call.deny(&describe(level, name), Errno::NOPROTOOPT)),
        },
    };
    bytes.truncate(call.memory.get(length)? as usize);
    call.memory.write_sized(value, length, &bytes)?;
    Ok(Disposition::Return(0))
}
