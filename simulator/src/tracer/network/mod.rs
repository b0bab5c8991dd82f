//! [`Network`]: simulated TCP and UDP over IPv4. As on real nodes, the only address of IPv6 is
//! `::1`.
//!
//! A program's socket is really a Unix socket. Binding it gives it an abstract name that holds its
//! machine and address, so the kernel knows which ports are in use, and frees them on close.

mod connection;
mod datagrams;
mod links;
mod ports;
mod spoil;
mod timeouts;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use labrys_seed::Seed;
use rustc_hash::FxHashMap;
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use rustix::io::{Errno, Result};
use rustix::net::{self, AddressFamily, SendFlags, SocketAddrUnix, SocketFlags, SocketType};

use self::connection::{CLIENT, Connection, SERVER, Segment, Wire};
pub use self::connection::{End, State};
use self::datagrams::Datagram;
pub use self::datagrams::{Arrival, next_arrival};
use self::links::Links;
pub use self::links::{Rule, packet_bytes};
use self::ports::{BOTH_FAMILIES, IPV6_LOOPBACK, IPV6_ONLY, Ports};
pub use self::spoil::Fate;
pub use self::timeouts::Keepalive;

/// The size of the transfer buffer, which limits a segment and the filler of [`State::Connecting`].
/// It exceeds Linux's default socket buffer of 208 KiB, so one read usually drains a socket.
const SCRATCH_BYTES: usize = 1 << 18;

/// The name of the supervisor's socket, to which all client sockets are connected.
const SWITCH: &str = "labrys-switch";

/// The start of the name of the supervisor's socket at a server. The index of the connection
/// follows.
const CALLER: &str = "labrys-connection-";

/// The inode number of a program's socket.
pub type SocketId = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    Tcp,
    Udp,
    /// rtnetlink(7), whose requests the supervisor answers itself.
    Netlink,
}

/// A simulated TCP, UDP or netlink socket.
pub struct Socket {
    pub machine: Ipv4Addr,
    pub protocol: Protocol,
    pub bound: Option<SocketAddrV4>,
    /// What a UDP socket is connected to.
    pub peer: Option<SocketAddrV4>,
    /// Whether its addresses are those of IPv6.
    pub is_ipv6: bool,
    /// The options that were set and that the Unix socket lacks, by level and name.
    pub options: FxHashMap<(i32, i32), i32>,
    /// The index of its connection, and its side.
    end: Option<(usize, usize)>,
}

impl Socket {
    pub fn new(machine: Ipv4Addr, protocol: Protocol, is_ipv6: bool) -> Socket {
        Socket {
            machine,
            protocol,
            bound: None,
            peer: None,
            is_ipv6,
            options: FxHashMap::default(),
            end: None,
        }
    }

    /// Returns whether an option that is off by default has been turned on.
    pub fn has(&self, level: i32, name: i32) -> bool {
        self.options.get(&(level, name)).is_some_and(|value| *value != 0)
    }

    /// Returns the address from which it sends to `to`.
    fn source_for(&self, to: Ipv4Addr) -> Ipv4Addr {
        match self.bound.map(|bound| *bound.ip()) {
            Some(ip) if !ip.is_unspecified() && ip != IPV6_ONLY => ip,
            _ if to == IPV6_LOOPBACK => to,
            _ if to.is_loopback() => Ipv4Addr::LOCALHOST,
            _ => self.machine,
        }
    }

    /// Converts an internal address to the one that the program sees.
    pub fn program_address(&self, address: SocketAddrV4) -> SocketAddr {
        match *address.ip() {
            _ if !self.is_ipv6 => address.into(),
            Ipv4Addr::UNSPECIFIED | IPV6_ONLY => (Ipv6Addr::UNSPECIFIED, address.port()).into(),
            IPV6_LOOPBACK => (Ipv6Addr::LOCALHOST, address.port()).into(),
            ip => (ip.to_ipv6_mapped(), address.port()).into(),
        }
    }

    /// Converts a program's address to the internal form, which is always IPv4.
    pub fn internal_address(&self, address: SocketAddr) -> Result<SocketAddrV4> {
        let ip = match address {
            SocketAddr::V4(address) => *address.ip(),
            SocketAddr::V6(_) if !self.is_ipv6 => return Err(Errno::AFNOSUPPORT),
            SocketAddr::V6(address) if address.ip().is_loopback() => IPV6_LOOPBACK,
            SocketAddr::V6(address) if !address.ip().is_unspecified() => {
                address.ip().to_ipv4_mapped().ok_or(Errno::ADDRNOTAVAIL)?
            }
            SocketAddr::V6(_) if self.has(libc::IPPROTO_IPV6, libc::IPV6_V6ONLY) => IPV6_ONLY,
            SocketAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
        };
        Ok(SocketAddrV4::new(ip, address.port()))
    }
}

pub struct Network {
    /// The machine of each address.
    pub machines: FxHashMap<Ipv4Addr, Ipv4Addr>,
    pub sockets: BTreeMap<SocketId, Socket>,
    /// All connections so far.
    connections: Vec<Connection>,
    pub links: Links,
    /// The connections that are due, by time.
    agenda: BTreeSet<(i64, usize)>,
    /// The datagrams in flight, by time of arrival and serial number.
    datagrams: BTreeMap<(i64, u64), Datagram>,
    last_serial: u64,
    /// Reports the connections on which a program has written or closed.
    activity: OwnedFd,
    switch: OwnedFd,
    ports: Ports,
    scratch: Vec<u8>,
    /// Whether a dependency of this run says 429 rather than 503.
    prefers_429: bool,
}

impl Network {
    pub fn new(seed: Seed) -> Result<Network> {
        // Raise the datagram queue length from its default of 10. If the kernel forbids that in a
        // user namespace, datagrams are dropped sooner.
        let _ = std::fs::write("/proc/sys/net/unix/max_dgram_qlen", "1024");
        let switch = unix_socket(Protocol::Tcp)?;
        net::bind(&switch, &name(SWITCH)?)?;
        net::listen(&switch, 1)?;
        Ok(Network {
            machines: FxHashMap::default(),
            sockets: BTreeMap::new(),
            connections: Vec::new(),
            links: Links::new(seed),
            agenda: BTreeSet::new(),
            datagrams: BTreeMap::new(),
            last_serial: 0,
            activity: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            switch,
            ports: Ports::new(seed.fork("ports")),
            scratch: vec![0; SCRATCH_BYTES],
            prefers_429: seed.fork("status").0.is_multiple_of(2),
        })
    }

    /// Returns the socket's end of its connection, and the address of the other end.
    pub fn end(&mut self, id: SocketId) -> Option<(&mut End, SocketAddrV4)> {
        let (index, side) = self.sockets.get(&id)?.end?;
        let ends = &mut self.connections[index].ends;
        let peer = ends[1 - side].address;
        Some((&mut ends[side], peer))
    }

    /// Returns whether a socket is the client end of a connection.
    pub fn is_client(&self, id: SocketId) -> bool {
        self.sockets.get(&id).and_then(|socket| socket.end).is_some_and(|(_, side)| side == CLIENT)
    }

    /// Lets a socket's connection advance at once, because its options have changed.
    pub fn reconsider(&mut self, id: SocketId, now_ns: i64) {
        if let Some((index, _)) = self.sockets[&id].end {
            self.schedule(index, Some(now_ns));
        }
    }

    /// Resets a socket's connection. What the program has written so far still arrives.
    pub fn reset(&mut self, id: SocketId, now_ns: i64) {
        if let Some((index, side)) = self.sockets[&id].end {
            let dial = || Err(Errno::CONNREFUSED);
            let mut wire =
                Wire { links: &mut self.links, now_ns, scratch: &mut self.scratch, dial: &dial };
            self.connections[index].reset(side, &mut wire);
            self.schedule(index, Some(now_ns));
        }
    }

    /// Replaces the reply to what a client's socket writes next by a close. If `failed_request` is
    /// that and is HTTP, an error comes first.
    pub fn spoil(&mut self, id: SocketId, fate: Fate, failed_request: &[u8], now_ns: i64) {
        let Some((index, _)) = self.sockets[&id].end else { return };
        let answer = spoil::Answer::to(failed_request, &fate, self.prefers_429);
        let dial = || Err(Errno::CONNREFUSED);
        let mut wire =
            Wire { links: &mut self.links, now_ns, scratch: &mut self.scratch, dial: &dial };
        self.connections[index].spoil(fate, answer, &mut wire);
        self.schedule(index, Some(now_ns));
    }

    /// Lets the request arrive that the fault with this name has made late. O(connections).
    pub fn release_request(&mut self, name: &str, now_ns: i64) {
        let dial = || Err(Errno::CONNREFUSED);
        let mut wire =
            Wire { links: &mut self.links, now_ns, scratch: &mut self.scratch, dial: &dial };
        let mut connections = self.connections.iter_mut();
        if let Some(index) = connections.position(|it| it.release_request(name, &mut wire)) {
            self.schedule(index, Some(now_ns));
        }
    }

    /// Returns whether a fault has already taken the reply on a socket's connection.
    pub fn is_spoiled(&self, id: SocketId) -> bool {
        self.sockets[&id].end.is_some_and(|(index, _)| self.connections[index].spoiling.is_some())
    }

    fn schedule(&mut self, index: usize, due_ns: Option<i64>) {
        if let Some(old_ns) = std::mem::replace(&mut self.connections[index].due_ns, due_ns) {
            self.agenda.remove(&(old_ns, index));
        }
        self.agenda.extend(due_ns.map(|due_ns| (due_ns, index)));
    }

    /// Emulates bind(2). Port 0 stands for any free port. Binding a specific TCP port takes
    /// O(connections).
    pub fn bind(
        &mut self,
        id: SocketId,
        file: BorrowedFd<'_>,
        address: SocketAddrV4,
        now_ns: i64,
    ) -> Result<()> {
        let socket = &self.sockets[&id];
        let machine = socket.machine;
        let ip = *address.ip();
        if socket.bound.is_some() || socket.end.is_some() {
            return Err(Errno::INVAL);
        }
        if ![Ipv4Addr::UNSPECIFIED, IPV6_ONLY].contains(&ip)
            && self.machine_at(ip, machine) != Some(machine)
        {
            return Err(Errno::ADDRNOTAVAIL);
        }
        let is_shared = socket.has(libc::SOL_SOCKET, libc::SO_REUSEPORT);
        let reuses_address = is_shared || socket.has(libc::SOL_SOCKET, libc::SO_REUSEADDR);
        let holds_port = |connection: &Connection| {
            let end = &connection.ends[SERVER];
            if connection.machines[SERVER] != machine || end.address.port() != address.port() {
                return false;
            }
            let addresses_overlap = ip.is_unspecified() || *end.address.ip() == ip;
            let both_reuse = reuses_address && end.reuses_address;
            addresses_overlap && end.holds_port(now_ns) && !both_reuse
        };
        if socket.protocol == Protocol::Tcp
            && address.port() != 0
            && self.connections.iter().any(holds_port)
        {
            return Err(Errno::ADDRINUSE);
        }
        let named = if socket.is_ipv6 && ip.is_unspecified() {
            SocketAddrV4::new(BOTH_FAMILIES, address.port())
        } else {
            address
        };
        let port = self.ports.bind(file, (socket.protocol, machine), named, is_shared)?.port();
        self.sockets
            .entry(id)
            .and_modify(|socket| socket.bound = Some(SocketAddrV4::new(ip, port)));
        Ok(())
    }

    /// Returns the TCP sockets of a machine that are bound and still open, or connected, each with
    /// its address and that of its peer.
    pub fn open_sockets(
        &self,
        machine: Ipv4Addr,
    ) -> Vec<(SocketId, SocketAddrV4, Option<SocketAddrV4>)> {
        let open = Ports::open_sockets();
        let describe = |(&id, socket): (&SocketId, &Socket)| match socket.end {
            _ if socket.machine != machine
                || socket.protocol != Protocol::Tcp
                || !open.contains(&id) =>
            {
                None
            }
            Some((index, side)) => {
                let ends = &self.connections[index].ends;
                (ends[side].state == State::Established)
                    .then(|| (id, ends[side].address, Some(ends[1 - side].address)))
            }
            None => Some((id, socket.bound?, None)),
        };
        self.sockets.iter().filter_map(describe).collect()
    }

    /// Ends the connections between a machine and others at its own end, so that it sends nothing
    /// more.
    pub fn forget_connections(&mut self, machine: Ipv4Addr) {
        for Connection { ends, machines, .. } in &mut self.connections {
            for side in [CLIENT, SERVER] {
                if machines[side] == machine && machines[1 - side] != machine {
                    ends[side].abort(Errno::CONNRESET);
                }
            }
        }
    }

    /// Starts to connect to an address, which must not be unspecified. The socket's [`End`] shows
    /// the outcome.
    pub fn connect(
        &mut self,
        id: SocketId,
        file: BorrowedFd<'_>,
        to: SocketAddrV4,
        now_ns: i64,
    ) -> Result<()> {
        let socket = &self.sockets[&id];
        let machine = socket.machine;
        let server = self.machine_at(*to.ip(), machine).ok_or(Errno::NETUNREACH)?;
        let port =
            socket.bound.map_or_else(|| self.ports.next_ephemeral(machine), |bound| bound.port());
        let from = SocketAddrV4::new(socket.source_for(*to.ip()), port);
        net::connect(file, &name(SWITCH)?)?;
        let ours = net::accept_with(&self.switch, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        // A Unix socket is writable while at most a quarter of its buffer is in use.
        let wanted = (net::sockopt::socket_send_buffer_size(file)? / 4 + 1).min(SCRATCH_BYTES);
        let filler_bytes =
            net::send(file, &self.scratch[..wanted], SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?;
        let index = self.connections.len();
        watch(&self.activity, &ours, index)?;
        let client = End::new(from, State::Connecting { filler_bytes }, Some(ours));
        let ends = [client, End::new(to, State::Broken, None)];
        let mut connection =
            Connection { ends, machines: [machine, server], due_ns: None, spoiling: None };
        connection.send(CLIENT, Segment::Syn, &mut self.links, now_ns);
        self.connections.push(connection);
        self.schedule(index, Some(now_ns));
        self.sockets.entry(id).and_modify(|socket| socket.end = Some((index, CLIENT)));
        Ok(())
    }

    /// Registers a socket that accept(2) has returned, and returns the address of its client.
    pub fn accepted(
        &mut self,
        listener: SocketId,
        id: SocketId,
        file: BorrowedFd<'_>,
    ) -> Result<SocketAddrV4> {
        let caller = SocketAddrUnix::try_from(net::getpeername(file)?.ok_or(Errno::CONNABORTED)?)?;
        let caller = String::from_utf8_lossy(caller.abstract_name().unwrap_or_default());
        let index: Option<usize> = caller.strip_prefix(CALLER).and_then(|index| index.parse().ok());
        let (index, connection) = index
            .and_then(|index| Some((index, self.connections.get(index)?)))
            .ok_or(Errno::CONNABORTED)?;
        let listener = &self.sockets[&listener];
        let socket = Socket::new(connection.machines[SERVER], Protocol::Tcp, listener.is_ipv6);
        self.sockets.insert(
            id,
            Socket { options: listener.options.clone(), end: Some((index, SERVER)), ..socket },
        );
        Ok(connection.ends[CLIENT].address)
    }

    /// Moves all segments that can move. Returns when the next one arrives.
    pub fn advance(&mut self, now_ns: i64) -> Result<Option<i64>> {
        let mut due = self.active_connections()?;
        due.extend(self.agenda.range(..=(now_ns, usize::MAX)).map(|&(_, index)| index));
        for index in due {
            let connection = &mut self.connections[index];
            let machine = connection.machines[SERVER];
            let address = connection.ends[SERVER].address;
            let dial = || {
                let ours = unix_socket(Protocol::Tcp)?;
                net::bind(&ours, &name(&format!("{CALLER}{index}"))?)?;
                self.ports.reach((Protocol::Tcp, machine), address, index, |name| {
                    net::connect(&ours, name)
                })?;
                watch(&self.activity, &ours, index).map(|()| ours)
            };
            let mut wire =
                Wire { links: &mut self.links, now_ns, scratch: &mut self.scratch, dial: &dial };
            let due_ns = connection.advance(&mut wire);
            self.schedule(index, due_ns);
        }
        let segment_ns = self.agenda.first().map(|&(at_ns, _)| at_ns);
        Ok(segment_ns.into_iter().chain(self.deliver_datagrams(now_ns)).min())
    }

    /// Connects a datagram socket to itself, so that the supervisor can send what the program then
    /// receives.
    pub fn connect_to_itself(&mut self, file: BorrowedFd<'_>) -> Result<()> {
        self.last_serial += 1;
        let name = name(&format!("labrys-echo-{}", self.last_serial))?;
        net::bind(file, &name).and_then(|()| net::connect(file, &name))
    }

    /// Replaces the rule of this name, or removes it.
    pub fn set_rule(&mut self, name: String, rule: Option<Rule>, now_ns: i64) {
        match rule {
            Some(rule) => self.links.rules.insert(name, rule),
            None => self.links.rules.remove(&name),
        };
        for index in 0..self.connections.len() {
            if self.connections[index].release(&self.links, now_ns) {
                self.schedule(index, Some(now_ns));
            }
        }
    }

    /// Returns the machine that `address` means on the machine `from`.
    fn machine_at(&self, address: Ipv4Addr, from: Ipv4Addr) -> Option<Ipv4Addr> {
        if address.is_loopback() { Some(from) } else { self.machines.get(&address).copied() }
    }

    fn active_connections(&self) -> Result<BTreeSet<usize>> {
        let mut active = BTreeSet::new();
        let mut events = Vec::with_capacity(64);
        loop {
            epoll::wait(&self.activity, spare_capacity(&mut events), Some(&Timespec::default()))?;
            let is_all = events.len() < events.capacity();
            active.extend(events.drain(..).map(|event| event.data.u64() as usize));
            if is_all {
                return Ok(active);
            }
        }
    }
}

fn unix_socket(protocol: Protocol) -> Result<OwnedFd> {
    let kind = if protocol == Protocol::Tcp { SocketType::STREAM } else { SocketType::DGRAM };
    net::socket_with(AddressFamily::UNIX, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)
}

fn name(name: &str) -> Result<SocketAddrUnix> {
    SocketAddrUnix::new_abstract_name(name.as_bytes())
}

fn watch(activity: impl AsFd, socket: &OwnedFd, index: usize) -> Result<()> {
    let events = epoll::EventFlags::IN | epoll::EventFlags::RDHUP | epoll::EventFlags::ET;
    epoll::add(activity, socket, epoll::EventData::new_u64(index as u64), events)
}
