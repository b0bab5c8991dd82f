//! Enters a node's network namespace, and finds out who listens there.
//!
//! Commands and daemons enter the namespace with `setns` between fork and exec. That is one system
//! call, whereas `ip netns exec` needs another program and a mount namespace.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::Duration;

use labrys_host::{Host as _, HostError, NETWORK_FILES, ProcessIdentity};
use labrys_nemesis::start_high_priority_session;
use labrys_simulator::control::{Request, request};
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::SigSet;
use nix::unistd::setsid;

use super::LocalHost;
use crate::process;
use crate::sockets::{self, Socket};

/// Timeout of a connection from the node to its own port.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

impl LocalHost {
    /// Returns the network namespace of commands, unless it is that of this process.
    pub(super) fn network(&self) -> Option<Arc<File>> {
        self.container_network().or(self.namespace.clone())
    }

    /// Runs `body` on a thread in the node's network namespace, so that its sockets are the node's.
    pub fn in_network<T: Send>(&self, body: impl FnOnce() -> T + Send) -> Result<T, HostError> {
        let enter = || enter_network(self.network().as_deref()).map(|()| body());
        let joined = std::thread::scope(|scope| scope.spawn(enter).join());
        joined
            .map_err(|_| self.network_error("panicked"))?
            .map_err(|errno| self.network_error(errno))
    }

    /// Makes `command` start in the node's network namespace and in a new session. Its whole
    /// process group can then be killed, and it gets its own CPU share, as each node does
    /// (sched(7), "The autogroup feature").
    #[allow(unsafe_code, reason = "pre_exec has no safe form")]
    pub(super) fn enter_before_exec(&self, command: &mut Command, has_cpu_priority: bool) {
        let namespace = self.network();
        command.envs(self.environment.iter().cloned());
        // SAFETY: the closure makes only async-signal-safe system calls and does not allocate, even
        // when it converts an errno to an `io::Error`.
        unsafe {
            command.pre_exec(move || {
                enter_network(namespace.as_deref())?;
                if has_cpu_priority {
                    start_high_priority_session()?;
                } else {
                    setsid()?;
                }
                SigSet::empty().thread_set_mask()?;
                Ok(())
            });
        }
    }

    /// Starts a program. If the node has a fault-injecting disk, the disk sees the program's calls
    /// of `sync`.
    pub(super) fn start(&self, command: &mut Command) -> io::Result<Child> {
        if let (IpAddr::V4(address), true) = (self.address, self.is_supervised) {
            // A process starts on the machine of the thread that spawns it.
            let former = request(&Request::Join(address))?.try_into().map_err(io::Error::other)?;
            let child = command.spawn();
            return request(&Request::Join(Ipv4Addr::from_bits(former))).and(child);
        }
        labrys_nemesis::with_syncs_reported(&crate::disks::command_file(&self.directory), || {
            command.spawn()
        })?
    }

    pub(super) fn network_error(&self, detail: impl ToString) -> HostError {
        HostError::command(&self.name, "(in the node's network)", detail)
    }

    /// Returns whether a process of the node listens on `port`. Also returns `true` if that cannot
    /// be determined, which happens when a process belongs to another user and its sockets cannot
    /// be listed.
    fn may_listen_on(&self, daemon: ProcessIdentity, port: u16) -> bool {
        // `tcp6` is missing without IPv6.
        let read = |name| self.read_file(&Path::new(NETWORK_FILES).join(name)).unwrap_or_default();
        let sockets = ["tcp", "tcp6"].into_iter().flat_map(|name| Socket::all_in(&read(name)));
        let listeners = sockets.filter(|socket| socket.listens_on(port));
        let listeners: Vec<_> = listeners.map(|socket| socket.inode).collect();
        let mut processes = std::iter::once(daemon).chain(self.other_processes(daemon));
        processes.any(|process| match process::socket_inodes(process.pid) {
            Ok(sockets) => sockets.iter().any(|socket| listeners.contains(socket)),
            Err(error) => error.kind() == ErrorKind::PermissionDenied,
        })
    }

    /// Implements [`labrys_host::Host::has_unknown_listener`].
    pub(super) fn is_served_by_stranger(&self, port: u16) -> Result<bool, HostError> {
        // No service such as dockerd can run a server inside the simulator.
        if self.is_supervised {
            return Ok(false);
        }
        if let Some(daemon) = self.daemon()?
            && !self.is_gone(daemon)?
            // In an attached cluster, trust that the listener is the node's: that was checked
            // before the first fault, and the port may belong to a proxy in front of it.
            && (self.process.is_some() || self.may_listen_on(daemon, port))
        {
            return Ok(false);
        }
        // NAT may not apply to a connection from the machine itself.
        if self.namespace.is_none() && self.process.is_none() {
            let own = self.daemon_processes();
            let servers = sockets::servers(self, port);
            if !servers.is_empty() {
                return Ok(!servers.iter().any(|server| own.contains(server)));
            }
        }
        let address = SocketAddr::new(self.address, port);
        self.in_network(|| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
    }
}

fn enter_network(namespace: Option<&File>) -> nix::Result<()> {
    namespace.map_or(Ok(()), |namespace| setns(namespace.as_fd(), CloneFlags::CLONE_NEWNET))
}
