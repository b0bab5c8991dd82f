//! The TCP connections of a real node: what they receive, and how they end when it loses power.
//!
//! A machine without power sends no FIN, so its peers find out only when they next send.
//!
//! The kernel closes a socket in repair mode without a word (`TCP_REPAIR`, which exists for
//! migrating connections). That mode also makes reads and writes fail, which the node must not see.
//! So its sockets are first duplicated, which keeps them open through the kill, and are changed
//! only afterwards.

use std::io;
use std::net::{IpAddr, TcpStream};
use std::os::fd::AsRawFd as _;

use nix::libc;
use nix::sys::socket::{setsockopt, sockopt};
use rustix::net::SocketType;
use rustix::net::sockopt::{set_tcp_quickack, socket_type};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

/// Duplicates of a node's connections to other machines. Dropping this closes them without telling
/// the peers.
#[derive(Debug, Default)]
pub(crate) struct Connections(Vec<TcpStream>);

impl Connections {
    /// Takes hold of the connections of these local processes. Those that have exited are skipped.
    ///
    /// # Errors
    /// Fails if this process may not duplicate their sockets, as Yama's `ptrace_scope` can forbid.
    /// The peers would then get a FIN.
    pub fn of(pids: impl IntoIterator<Item = i32>) -> io::Result<Connections> {
        let mut connections = Vec::new();
        for pid in pids.into_iter().filter_map(Pid::from_raw) {
            if add_connections(pid, &mut connections)
                .is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
                && std::fs::read(format!("/proc/{pid}/cmdline"))
                    .is_ok_and(|command| !command.is_empty())
            {
                let problem = format!(
                    "a power cut must silence the connections of process {pid}, and needs the \
                     right to trace it"
                );
                return Err(io::Error::other(problem));
            }
        }
        Ok(Connections(connections))
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        for connection in &self.0 {
            // A peer that still waits for a delayed acknowledgement would send again, and be told
            // by a reset.
            let _ = set_tcp_quickack(connection, true);
            if let Err(error) = setsockopt(connection, sockopt::TcpRepair, &1) {
                eprintln!(
                    "a connection ends with a FIN in spite of the power cut: TCP_REPAIR: {error}"
                );
            }
        }
    }
}

/// What the kernel knows about an established connection.
pub(crate) struct Activity {
    pub peer: IpAddr,
    pub own_port: u16,
    /// The time since it has received data, or was made.
    pub silent_ms: u64,
    pub is_retransmitting: bool,
}

/// Returns the activity of these local processes' connections, and whether all could be inspected.
/// That needs Linux 5.6.
pub(crate) fn activity_of(pids: Vec<i32>) -> (Vec<Activity>, bool) {
    let mut is_complete = true;
    let mut connections = Vec::new();
    for pid in pids.into_iter().filter_map(Pid::from_raw) {
        if let Err(error) = add_connections(pid, &mut connections) {
            is_complete &= !matches!(
                error.kind(),
                io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported
            );
            tracing::warn!(%error, "cannot inspect the connections of process {pid}");
        }
    }
    (connections.iter().filter_map(activity).collect(), is_complete)
}

#[allow(unsafe_code, reason = "TCP_INFO has no safe form")]
fn activity(connection: &TcpStream) -> Option<Activity> {
    // SAFETY: the struct has only integers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes.
    let result = unsafe {
        libc::getsockopt(
            connection.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut length,
        )
    };
    (result == 0).then_some(Activity {
        peer: connection.peer_addr().ok()?.ip().to_canonical(),
        own_port: connection.local_addr().ok()?.port(),
        silent_ms: info.tcpi_last_data_recv.into(),
        is_retransmitting: info.tcpi_retransmits > 0,
    })
}

fn add_connections(pid: Pid, connections: &mut Vec<TcpStream>) -> io::Result<()> {
    let process = pidfd_open(pid, PidfdFlags::empty())?;
    // Closing the duplicate of a file would send a request to its disk, which may be the caller.
    let socket = |entry: std::fs::DirEntry| {
        std::fs::read_link(entry.path()).ok()?.to_str()?.strip_prefix("socket:")?;
        entry.file_name().to_str()?.parse().ok()
    };
    for descriptor in std::fs::read_dir(format!("/proc/{pid}/fd"))?.flatten().filter_map(socket) {
        let socket = match pidfd_getfd(&process, descriptor, PidfdGetfdFlags::empty()) {
            // It has been closed just now.
            Err(rustix::io::Errno::BADF) => continue,
            socket => TcpStream::from(socket?),
        };
        // A connection within the machine must end, because its other end may be a helper that
        // survives.
        if let (Ok(peer), Ok(own)) = (socket.peer_addr(), socket.local_addr())
            && peer.ip() != own.ip()
            && socket_type(&socket)? == SocketType::STREAM
        {
            connections.push(socket);
        }
    }
    Ok(())
}
