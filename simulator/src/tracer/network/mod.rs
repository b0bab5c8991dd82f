//! [`Network`]: simulated TCP and UDP over IPv4.
//!
//! A program's socket is really a Unix socket. Binding it gives it an abstract name that holds its machine and address, so the kernel
//! knows which ports are in use, and frees them on close.

mod connection;
mod datagrams;
mod links;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use labrys_seed::Seed;
use rustix::buffer::spare_capacity;
use rustix::event::{Timespec, epoll};
use rustix::io::{Errno, Result};
use rustix::net::{self, AddressFamily, SendFlags, SocketAddrUnix, SocketFlags, SocketType};

use self::connection::{CLIENT, Connection, SERVER, Segment, Wire};
pub use self::connection::{End, State};
use self::datagrams::Datagram;
pub use self::datagrams::next_sender;
use self::links::Links;
pub use self::links::Rule;

const EPHEMERAL_PORTS: std::ops::Range<u16> = 32_768..61_000;

/// The most that one segment carries, and the most filler that a socket gets.
const SCRATCH_BYTES: usize = 1 << 18;

/// The name of the supervisor's socket, to which all client sockets are connected.
const SWITCH: &str = "labrys-switch";

/// The start of the name of the supervisor's socket at a server. The index of the connection follows.
const CALLER: &str = "labrys-connection-";

/// The inode number of a program's socket.
pub type SocketId = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Tcp,
    Udp,
    /// rtnetlink(7), whose requests the supervisor answers itself.
    Netlink,
}

/// A socket of a program that is not a Unix socket.
pub struct Socket {
    pub machine: Ipv4Addr,
    pub protocol: Protocol,
    pub bound: Option<SocketAddrV4>,
    /// What a UDP socket is connected to.
    pub peer: Option<SocketAddrV4>,
    /// The options that the Unix socket lacks, by level and name. They have no effect.
    pub options: BTreeMap<(i32, i32), Vec<u8>>,
    /// The index of its connection, and its side.
    end: Option<(usize, usize)>,
}

impl Socket {
    pub fn new(machine: Ipv4Addr, protocol: Protocol) -> Socket {
        Socket { machine, protocol, bound: None, peer: None, options: BTreeMap::new(), end: None }
    }
}

pub struct Network {
    /// The machine of each address.
    pub machines: BTreeMap<Ipv4Addr, Ipv4Addr>,
    pub sockets: BTreeMap<SocketId, Socket>,
    /// All connections so far, each with the machine of its server.
    connections: Vec<(Connection, Ipv4Addr)>,
    pub links: Links,
    /// When each connection must advance.
    arrivals: BTreeSet<(i64, usize)>,
    /// The datagrams in flight, by time of arrival and serial number.
    datagrams: BTreeMap<(i64, u64), Datagram>,
    last_serial: u64,
    /// Reports the connections on which a program has written or closed.
    activity: OwnedFd,
    switch: OwnedFd,
    last_ports: BTreeMap<Ipv4Addr, u16>,
    scratch: Vec<u8>,
}

impl Network {
    pub fn new(seed: Seed) -> Result<Network> {
        // The default is ten. A kernel that does not let a user namespace change it loses datagrams earlier.
        let _ = std::fs::write("/proc/sys/net/unix/max_dgram_qlen", "1024");
        let switch = unix_socket(Protocol::Tcp)?;
        net::bind(&switch, &name(SWITCH)?)?;
        net::listen(&switch, 1)?;
        Ok(Network {
            machines: BTreeMap::new(),
            sockets: BTreeMap::new(),
            connections: Vec::new(),
            links: Links::new(seed),
            arrivals: BTreeSet::new(),
            datagrams: BTreeMap::new(),
            last_serial: 0,
            activity: epoll::create(epoll::CreateFlags::CLOEXEC)?,
            switch,
            last_ports: BTreeMap::new(),
            scratch: vec![0; SCRATCH_BYTES],
        })
    }

    /// Returns the socket's end of its connection, and the address of the other end.
    pub fn end(&mut self, id: SocketId) -> Option<(&mut End, SocketAddrV4)> {
        let (index, side) = self.sockets.get(&id)?.end?;
        let ends = &mut self.connections[index].0.ends;
        let peer = ends[1 - side].address;
        Some((&mut ends[side], peer))
    }

    /// Emulates bind(2). Port 0 stands for any free port.
    pub fn bind(&mut self, id: SocketId, file: BorrowedFd<'_>, address: SocketAddrV4) -> Result<()> {
        let socket = self.sockets.get(&id).ok_or(Errno::NOTSOCK)?;
        let (protocol, machine, ip) = (socket.protocol, socket.machine, *address.ip());
        if socket.bound.is_some() || socket.end.is_some() {
            return Err(Errno::INVAL);
        }
        if !ip.is_unspecified() && self.machine_at(ip, machine) != Some(machine) {
            return Err(Errno::ADDRNOTAVAIL);
        }
        let mut address = address;
        if address.port() == 0 {
            address.set_port(self.free_port(protocol, machine, ip)?);
        } else if !self.is_free(protocol, machine, address) {
            return Err(Errno::ADDRINUSE);
        }
        net::bind(file, &port_name(protocol, machine, address)?)?;
        self.sockets.entry(id).and_modify(|socket| socket.bound = Some(address));
        Ok(())
    }

    /// Starts to connect. The socket's [`End`] shows the outcome.
    pub fn connect(
        &mut self,
        id: SocketId,
        file: BorrowedFd<'_>,
        to: SocketAddrV4,
        now_ns: i64,
    ) -> Result<()> {
        let socket = self.sockets.get(&id).ok_or(Errno::NOTSOCK)?;
        let (machine, bound) = (socket.machine, socket.bound);
        let to =
            if to.ip().is_unspecified() { SocketAddrV4::new(Ipv4Addr::LOCALHOST, to.port()) } else { to };
        let server = self.machine_at(*to.ip(), machine).ok_or(Errno::NETUNREACH)?;
        let default_ip = if to.ip().is_loopback() { Ipv4Addr::LOCALHOST } else { machine };
        let from = match bound {
            Some(bound) if bound.ip().is_unspecified() => SocketAddrV4::new(default_ip, bound.port()),
            Some(bound) => bound,
            None => SocketAddrV4::new(default_ip, self.next_port(machine)),
        };
        net::connect(file, &name(SWITCH)?)?;
        let ours = net::accept_with(&self.switch, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        // A Unix socket is writable while at most a quarter of its buffer is in use.
        let wanted = (net::sockopt::socket_send_buffer_size(file)? / 4 + 1).min(SCRATCH_BYTES);
        let filler_bytes =
            net::send(file, &self.scratch[..wanted], SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?;
        let index = self.connections.len();
        watch(&self.activity, &ours, index)?;
        let client = End::new(from, State::Connecting { filler_bytes }, Some(ours));
        let mut connection = Connection { ends: [client, End::new(to, State::Broken, None)] };
        connection.send(CLIENT, Segment::Syn, &mut self.links, now_ns);
        self.connections.push((connection, server));
        self.arrivals.insert((now_ns, index));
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
        let (index, (connection, machine)) =
            index.and_then(|index| Some((index, self.connections.get(index)?))).ok_or(Errno::CONNABORTED)?;
        let options = self.sockets.get(&listener).ok_or(Errno::NOTSOCK)?.options.clone();
        self.sockets.insert(
            id,
            Socket { options, end: Some((index, SERVER)), ..Socket::new(*machine, Protocol::Tcp) },
        );
        Ok(connection.ends[CLIENT].address)
    }

    /// Moves all segments that can move. Returns when the next one arrives.
    pub fn advance(&mut self, now_ns: i64) -> Result<Option<i64>> {
        let mut due = self.active_connections()?;
        while let Some(&(at_ns, index)) = self.arrivals.first()
            && at_ns <= now_ns
        {
            self.arrivals.pop_first();
            due.insert(index);
        }
        for index in due {
            let (connection, machine) = &mut self.connections[index];
            let (machine, address, activity) =
                (*machine, connection.ends[SERVER].address, self.activity.as_fd());
            let dial = || {
                dial(machine, address, index).and_then(|ours| watch(activity, &ours, index).map(|()| ours))
            };
            let mut wire = Wire { links: &mut self.links, now_ns, scratch: &mut self.scratch, dial: &dial };
            self.arrivals.extend(connection.advance(&mut wire).map(|at_ns| (at_ns, index)));
        }
        let segment_ns = self.arrivals.first().map(|&(at_ns, _)| at_ns);
        Ok(segment_ns.into_iter().chain(self.deliver_datagrams(now_ns)).min())
    }

    /// Connects a datagram socket to itself, so that the supervisor can send what the program then receives.
    pub fn connect_to_itself(&mut self, file: BorrowedFd<'_>) -> Result<()> {
        self.last_serial += 1;
        let name = name(&format!("labrys-echo-{}", self.last_serial))?;
        net::bind(file, &name).and_then(|()| net::connect(file, &name))
    }

    pub fn rule(&self, name: &str) -> Option<&Rule> {
        self.links.rules.get(name)
    }

    /// Replaces the rule of this name, or removes it.
    pub fn set_rule(&mut self, name: String, rule: Option<Rule>, now_ns: i64) {
        match rule {
            Some(rule) => self.links.rules.insert(name, rule),
            None => self.links.rules.remove(&name),
        };
        for (index, (connection, _)) in self.connections.iter_mut().enumerate() {
            if connection.release(&mut self.links, now_ns) {
                self.arrivals.insert((now_ns, index));
            }
        }
    }

    /// Returns the machine that `address` means on the machine `from`.
    pub fn machine_at(&self, address: Ipv4Addr, from: Ipv4Addr) -> Option<Ipv4Addr> {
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

    fn next_port(&mut self, machine: Ipv4Addr) -> u16 {
        let port = self.last_ports.entry(machine).or_insert(EPHEMERAL_PORTS.start);
        *port = if *port + 1 == EPHEMERAL_PORTS.end { EPHEMERAL_PORTS.start } else { *port + 1 };
        *port
    }

    fn free_port(&mut self, protocol: Protocol, machine: Ipv4Addr, ip: Ipv4Addr) -> Result<u16> {
        for _ in EPHEMERAL_PORTS {
            let port = self.next_port(machine);
            if self.is_free(protocol, machine, SocketAddrV4::new(ip, port)) {
                return Ok(port);
            }
        }
        Err(Errno::ADDRINUSE)
    }

    /// Returns whether no socket is bound to the address, or to one that overlaps it.
    fn is_free(&self, protocol: Protocol, machine: Ipv4Addr, address: SocketAddrV4) -> bool {
        let others =
            if address.ip().is_unspecified() { [machine, Ipv4Addr::LOCALHOST] } else { [*address.ip(); 2] };
        others.into_iter().chain([Ipv4Addr::UNSPECIFIED]).all(|ip| {
            let name = port_name(protocol, machine, SocketAddrV4::new(ip, address.port()));
            name.and_then(|name| net::bind(unix_socket(protocol)?, &name)).is_ok()
        })
    }
}

fn unix_socket(protocol: Protocol) -> Result<OwnedFd> {
    let kind = if protocol == Protocol::Tcp { SocketType::STREAM } else { SocketType::DGRAM };
    net::socket_with(AddressFamily::UNIX, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)
}

fn name(name: &str) -> Result<SocketAddrUnix> {
    SocketAddrUnix::new_abstract_name(name.as_bytes())
}

fn port_name(protocol: Protocol, machine: Ipv4Addr, address: SocketAddrV4) -> Result<SocketAddrUnix> {
    name(&format!("labrys-{protocol:?}-{machine}-{address}"))
}

fn watch(activity: impl AsFd, socket: &OwnedFd, index: usize) -> Result<()> {
    let events = epoll::EventFlags::IN | epoll::EventFlags::RDHUP | epoll::EventFlags::ET;
    epoll::add(activity, socket, epoll::EventData::new_u64(index as u64), events)
}

/// Connects to the socket that listens on `address`, or on all addresses of its machine.
fn dial(machine: Ipv4Addr, address: SocketAddrV4, index: usize) -> Result<OwnedFd> {
    let ours = unix_socket(Protocol::Tcp)?;
    net::bind(&ours, &name(&format!("{CALLER}{index}"))?)?;
    match net::connect(&ours, &port_name(Protocol::Tcp, machine, address)?) {
        Err(Errno::CONNREFUSED) => {
            net::connect(
                &ours,
                &port_name(Protocol::Tcp, machine, SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, address.port()))?,
            )?;
        }
        other => other?,
    }
    Ok(ours)
}
