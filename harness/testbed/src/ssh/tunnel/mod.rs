//! Lets clients connect to machines that only ssh reaches: behind a jump host or a firewall, or at
//! private addresses.
//!
//! Port forwarding is not enough, because a client can be any program, and may learn addresses from
//! the cluster, as with a redirect or Redis Sentinel. Instead, every `connect` of this process and
//! its children is intercepted, which needs neither root nor namespaces. A connection to such a
//! machine is first opened through [ssh](proxy). If that fails, so does the call, and the client
//! knows that it has sent nothing. Otherwise the client's socket is connected to a relay on
//! loopback.

mod proxy;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt as _;
use std::sync::{Arc, Mutex, OnceLock, mpsc};

use anyhow::{Context, Result};
use labrys_config::inventory::Inventory;
use labrys_nemesis::seccomp;
use nix::libc;
use rustix::io::Errno;
use rustix::net::{Shutdown, SocketType};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use self::proxy::Route;
use super::configuration::Configuration;
use crate::agent::MachineOutage;
use crate::process::in_parallel;
use crate::process::lock;
use labrys_config::inventory::Machine;

/// The tunnel to each machine. Like the interception, it lasts as long as the process.
static TUNNELS: Mutex<BTreeMap<IpAddr, Arc<Tunnel>>> = Mutex::new(BTreeMap::new());

/// Returns whether the tunnel to a machine may end on the machine itself, or `None` if it has none.
pub(super) fn may_end_on(machine: IpAddr) -> Option<bool> {
    lock(&TUNNELS)
        .get(&machine)
        .map(|tunnel| tunnel.chosen.get().is_none_or(|route| route + 1 == tunnel.routes.len()))
}

/// Returns an outage for each time that a tunnel broke.
pub fn broken_tunnels() -> Vec<MachineOutage> {
    let mut outages = Vec::new();
    for tunnel in lock(&TUNNELS).values() {
        let Some(&chosen) = tunnel.chosen.get() else { continue };
        outages.extend(lock(&tunnel.routes[chosen].breaks).iter().map(|&since| MachineOutage {
            since,
            node: tunnel.node.clone(),
            reason: format!("{}: the clients' tunnel through ssh broke", tunnel.node),
            is_final: false,
        }));
    }
    outages
}

/// Returns whether this machine has no direct way to a node's `port`.
fn is_out_of_reach(inventory: &Inventory, machine: &Machine, port: u16) -> bool {
    let login = inventory.login(machine);
    let (Ok(address), false) = (machine.ip_address(), login.is_local) else { return false };
    // One of our own containers may have the address that a container has on another host.
    if inventory.host.is_some() && login.target != machine.host() {
        return true;
    }
    // A node that has not started refuses.
    TcpStream::connect_timeout(&(address, port).into(), proxy::ANSWER_TIMEOUT)
        .is_err_and(|error| error.kind() != ErrorKind::ConnectionRefused)
}

/// Sends the TCP connections to the machines through ssh, if they are behind jump hosts, or if one
/// of them cannot be reached at its port in `ports`. That applies to this thread, and to the
/// threads and programs that it starts from now on. Their calls of `connect` then block for a round
/// trip. Returns whether there are such machines.
pub fn route_through_ssh(inventory: &Inventory, ports: &[Option<u16>]) -> Result<bool> {
    let relay = Relay::default();
    let logins = inventory.machines.iter().map(|machine| inventory.login(machine));
    let mut routes = Vec::new();
    let mut ssh_ports = Vec::new();
    for login in logins.clone() {
        let configuration = Configuration::of(&login);
        let jumps = proxy::jump_routes(&login, &configuration);
        ssh_ports.push(if jumps.is_empty() { configuration.port() } else { None });
        routes.push(jumps);
    }
    let direct = inventory.machines.iter().zip(ports).zip(&routes).filter(|(_, it)| it.is_empty());
    let out_of_reach = in_parallel(direct, |((machine, port), _)| {
        port.is_some_and(|port| is_out_of_reach(inventory, machine, port))
    });
    if out_of_reach.contains(&true) {
        for (routes, login) in routes.iter_mut().zip(logins) {
            if routes.is_empty() && !login.is_local {
                routes.push(Route::new(&login, &[&login.target]));
            }
        }
    }
    for ((machine, routes), ssh_port) in inventory.machines.iter().zip(routes).zip(ssh_ports) {
        // The run reports a name that cannot be resolved.
        if !routes.is_empty()
            && let Ok(address) = machine.ip_address()
        {
            lock(&TUNNELS).insert(
                address,
                Arc::new(Tunnel {
                    node: machine.name.clone(),
                    ssh_port,
                    routes,
                    ..Tunnel::default()
                }),
            );
        }
    }
    if lock(&TUNNELS).is_empty() {
        return Ok(false);
    }
    // This thread starts first, so that its own connections are not intercepted.
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        if let Ok(listener) = receiver.recv()
            && let Err(error) = seccomp::serve(&listener, &|call| relay.perform(call))
        {
            tracing::error!(%error, "cannot connect clients through ssh");
        }
    });
    let listener =
        nix::sys::prctl::set_no_new_privs().and_then(|()| seccomp::intercept(&[libc::SYS_connect]));
    sender.send(listener.context(
        "only ssh reaches the nodes, and a tunnel needs seccomp and Linux 5.6 on this machine. Or \
         run Labrys in their network",
    )?)?;
    Ok(true)
}

#[derive(Default)]
struct Relay {
    /// The relay's listener for each loopback address.
    listeners: Mutex<BTreeMap<IpAddr, TcpListener>>,
}

impl Relay {
    fn perform(&self, call: &libc::seccomp_notif) -> libc::seccomp_notif_resp {
        let mut response = libc::seccomp_notif_resp { id: call.id, val: 0, error: 0, flags: 0 };
        match self.connect(call) {
            Ok(true) => {}
            Ok(false) => response.flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
            Err(error) => response.error = -error.raw_os_error().unwrap_or(libc::EHOSTUNREACH),
        }
        response
    }

    /// Handles an intercepted `connect`. Returns `false` if it needs no tunnel.
    fn connect(&self, call: &libc::seccomp_notif) -> io::Result<bool> {
        // Fail the call if its address cannot be read. Letting it through could reach an unrelated
        // local machine with the same private address.
        let memory = File::open(format!("/proc/{}/mem", call.pid)).inspect_err(|error| {
            tracing::warn!(%error, "a tunnel needs the right to trace process {}", call.pid);
        })?;
        let Some(target) = target_of(call, &memory) else { return Ok(false) };
        let machine = target.ip().to_canonical();
        let Some(tunnel) = lock(&TUNNELS).get(&machine).cloned() else { return Ok(false) };
        if tunnel.ssh_port == Some(target.port()) {
            return Ok(false);
        }
        let socket = TcpStream::from(socket_of(call)?);
        if rustix::net::sockopt::socket_type(&socket)? != SocketType::STREAM
            || socket.peer_addr().is_ok()
        {
            return Ok(false);
        }
        let remote = tunnel.connect(SocketAddr::new(machine, target.port()))?;
        let loopback = match target.ip() {
            IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(_) if machine.is_ipv4() => Ipv4Addr::LOCALHOST.to_ipv6_mapped().into(),
            IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
        };
        let local = OwnedFd::from(self.connect_to_relay(&socket, loopback)?);
        relay(local.try_clone()?, remote.try_clone()?)?;
        relay(remote, local)?;
        Ok(true)
    }

    /// Connects `socket`, and returns the other end.
    fn connect_to_relay(&self, socket: &TcpStream, loopback: IpAddr) -> io::Result<TcpStream> {
        let mut listeners = lock(&self.listeners);
        let listener = match listeners.entry(loopback) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(TcpListener::bind((loopback, 0))?),
        };
        match rustix::net::connect(socket, &listener.local_addr()?) {
            Ok(()) | Err(Errno::INPROGRESS) => {}
            Err(errno) => return Err(errno.into()),
        }
        loop {
            // Any other program of this machine is turned away.
            let (connection, peer) = listener.accept()?;
            if peer == socket.local_addr()? {
                return connection.set_nodelay(true).map(|()| connection);
            }
        }
    }
}

/// Copies in the background until `from` ends, and then ends `to`.
fn relay(from: OwnedFd, to: OwnedFd) -> io::Result<()> {
    let copy = move || {
        let mut from = TcpStream::from(from);
        let mut to = TcpStream::from(to);
        let how =
            if io::copy(&mut from, &mut to).is_ok() { Shutdown::Write } else { Shutdown::Both };
        // The other direction may have ended it.
        let _ = rustix::net::shutdown(&to, how);
    };
    std::thread::Builder::new().spawn(copy).map(drop)
}

/// The candidate routes to one machine.
#[derive(Default)]
struct Tunnel {
    node: String,
    /// The port of our own ssh connections, if they go directly to the machine.
    ssh_port: Option<u16>,
    routes: Vec<Route>,
    /// The index of the first route that worked.
    chosen: OnceLock<usize>,
    /// The ports that have not answered. Until they do, connections fail at once, so that a
    /// partition blocks no thread.
    silent: Mutex<BTreeSet<u16>>,
}

impl Tunnel {
    fn connect(self: &Arc<Self>, target: SocketAddr) -> io::Result<OwnedFd> {
        if lock(&self.silent).contains(&target.port()) {
            return Err(Errno::TIMEDOUT.into());
        }
        let is_silent = |result: &io::Result<OwnedFd>| {
            result.as_ref().is_err_and(|error| error.kind() != ErrorKind::ConnectionRefused)
        };
        let result = self.try_routes(target);
        if is_silent(&result) && lock(&self.silent).insert(target.port()) {
            let tunnel = Arc::clone(self);
            std::thread::spawn(move || {
                while is_silent(&tunnel.try_routes(target)) {
                    std::thread::sleep(proxy::RETRY_DELAY);
                }
                lock(&tunnel.silent).remove(&target.port());
            });
        }
        result
    }

    fn try_routes(&self, target: SocketAddr) -> io::Result<OwnedFd> {
        if let Some(chosen) = self.chosen.get() {
            return self.routes[*chosen].connect(target);
        }
        let mut first_error = None;
        for (position, route) in self.routes.iter().enumerate() {
            match route.connect(target) {
                Ok(connection) => {
                    self.chosen.get_or_init(|| position);
                    return Ok(connection);
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.expect("a tunnel has a route"))
    }
}

/// Reads the address of a call from the caller's memory (ip(7), ipv6(7)). Returns `None` for other
/// families.
fn target_of(call: &libc::seccomp_notif, memory: &File) -> Option<SocketAddr> {
    let [_, pointer, length, ..] = call.data.args;
    let mut bytes = vec![0; size_of::<libc::sockaddr_in6>().min(length as usize)];
    memory.read_exact_at(&mut bytes, pointer).ok()?;
    let (family, rest) = bytes.split_first_chunk()?;
    let (port, rest) = rest.split_first_chunk()?;
    let address = match u16::from_ne_bytes(*family).into() {
        libc::AF_INET => IpAddr::from(*rest.first_chunk::<4>()?),
        libc::AF_INET6 => IpAddr::from(*rest.get(4..)?.first_chunk::<16>()?),
        _ => return None,
    };
    Some(SocketAddr::new(address, u16::from_be_bytes(*port)))
}

/// Duplicates the socket of a call, which any thread of its process may have made.
fn socket_of(call: &libc::seccomp_notif) -> io::Result<OwnedFd> {
    let status = labrys_host::proc::status(call.pid.cast_signed());
    let pid = status.and_then(|status| Pid::from_raw(status.tgid));
    let process = pidfd_open(pid.ok_or(Errno::SRCH)?, PidfdFlags::empty())?;
    Ok(pidfd_getfd(process, call.data.args[0] as i32, PidfdGetfdFlags::empty())?)
}
