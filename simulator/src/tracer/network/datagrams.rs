//! UDP. A program's socket is a Unix datagram socket, and the supervisor sends to it from a socket
//! that is named after the sender.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::BorrowedFd;

use rustix::io::{Errno, Result};
use rustix::net::{self, RecvFlags, SendFlags, SocketAddrUnix};

use super::{Network, Protocol, SocketId, name, unix_socket};

/// The most that a datagram carries over IPv4.
const LARGEST_BYTES: usize = 65_507;

/// The start of the name of the supervisor's socket. The sender's address, the time of arrival and
/// a serial number follow.
const SENDER: &str = "labrys-sender ";

/// Takes the place of the sender's address in the name if the datagram stands for an ICMP error.
const REFUSED: &str = "refused";

pub struct Datagram {
    from: SocketAddrV4,
    to: SocketAddrV4,
    /// The machine of `to`.
    machine: Ipv4Addr,
    bytes: Vec<u8>,
    /// The machine of `from`, if that socket is connected, and so learns that a port is closed.
    connected_on: Option<Ipv4Addr>,
}

impl Network {
    /// Returns the address from which a socket sends to `to`, and the machine of `to`. Binds the
    /// socket if it is not bound.
    pub fn route(
        &mut self,
        id: SocketId,
        file: BorrowedFd<'_>,
        to: Ipv4Addr,
    ) -> Result<(SocketAddrV4, Ipv4Addr)> {
        let own = self.sockets[&id].machine;
        let machine = self.machine_at(to, own).ok_or(Errno::NETUNREACH)?;
        if self.sockets[&id].bound.is_none() {
            self.bind(id, file, SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0), 0)?;
        }
        let mut from = self.sockets[&id].bound.expect("it has been bound above");
        from.set_ip(self.sockets[&id].source_for(to));
        Ok((from, machine))
    }

    /// Sends a datagram to `to`, or else to the socket's peer.
    pub fn send_datagram(
        &mut self,
        id: SocketId,
        file: BorrowedFd<'_>,
        to: Option<SocketAddrV4>,
        bytes: Vec<u8>,
        now_ns: i64,
    ) -> Result<()> {
        let peer = self.sockets[&id].peer;
        let to = to.or(peer).ok_or(Errno::DESTADDRREQ)?;
        if bytes.len() > LARGEST_BYTES {
            return Err(Errno::MSGSIZE);
        }
        let (from, machine) = self.route(id, file, *to.ip())?;
        let connected_on = peer.map(|_| self.sockets[&id].machine);
        if peer.is_some() {
            next_arrival(file, peer)?;
        }
        for latency_ns in self.links.send_datagram((*from.ip(), *to.ip()), bytes.len(), now_ns) {
            self.last_serial += 1;
            let datagram = Datagram { from, to, machine, bytes: bytes.clone(), connected_on };
            self.datagrams.insert((now_ns + latency_ns, self.last_serial), datagram);
        }
        Ok(())
    }

    /// Delivers the datagrams that have arrived. Returns when the next one does.
    pub(super) fn deliver_datagrams(&mut self, now_ns: i64) -> Option<i64> {
        while let Some(first) = self.datagrams.first_entry() {
            let (at_ns, serial) = *first.key();
            if at_ns > now_ns {
                return Some(at_ns);
            }
            // It is lost if no socket is bound there, or that one has no room.
            let Datagram { from, to, machine, bytes, connected_on } = first.remove();
            if self.deliver(&format!("{from} {at_ns} {serial}"), (machine, to), from.port(), &bytes)
                == Err(Errno::CONNREFUSED)
                && let Some(machine) = connected_on
                && !self.links.is_cut((*to.ip(), *from.ip()), false)
            {
                let _ =
                    self.deliver(&format!("{REFUSED} {at_ns} {serial}"), (machine, from), 0, &[]);
            }
        }
        None
    }

    fn deliver(
        &self,
        sender: &str,
        (machine, to): (Ipv4Addr, SocketAddrV4),
        flow: u16,
        bytes: &[u8],
    ) -> Result<usize> {
        let ours = unix_socket(Protocol::Udp)?;
        net::bind(&ours, &name(&format!("{SENDER}{sender}"))?)?;
        self.ports.reach((Protocol::Udp, machine), to, flow.into(), |name| {
            net::sendto(&ours, bytes, SendFlags::empty(), name)
        })
    }
}

/// A datagram that waits in a socket.
#[derive(Clone, Copy)]
pub struct Arrival {
    pub from: SocketAddrV4,
    /// The true time of arrival.
    pub at_ns: i64,
}

/// Peeks at the next datagram of a socket. A connected socket first discards datagrams that are not
/// from `peer`, and fails once with `ECONNREFUSED` if the peer's port was closed.
pub fn next_arrival(file: BorrowedFd<'_>, peer: Option<SocketAddrV4>) -> Result<Option<Arrival>> {
    let peek = || {
        let (_, _, sender) =
            net::recvfrom(file, &mut [0; 0], RecvFlags::PEEK | RecvFlags::DONTWAIT).ok()?;
        let sender = SocketAddrUnix::try_from(sender?).ok()?;
        let name = String::from_utf8_lossy(sender.abstract_name()?);
        let mut words = name.strip_prefix(SENDER)?.split(' ');
        let from = words.next()?.parse().ok();
        let at_ns = words.next()?.parse().ok()?;
        Some(from.map(|from| Arrival { from, at_ns }))
    };
    while let Some(arrival) = peek() {
        if arrival.is_some_and(|arrival| peer.is_none_or(|peer| peer == arrival.from)) {
            return Ok(arrival);
        }
        net::recv(file, &mut [0; 0], RecvFlags::DONTWAIT)?;
        arrival.ok_or(Errno::CONNREFUSED)?;
    }
    Ok(None)
}
