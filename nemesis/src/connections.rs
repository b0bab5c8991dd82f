//! The TCP connections of a real node that loses power. Such a machine sends no FIN, so its peers find out only when they next send.
//!
//! The kernel closes a socket in repair mode without a word (`TCP_REPAIR`, which exists for migrating connections). That mode also makes
//! reads and writes fail, which the node must not see. So its sockets are first duplicated, which keeps them open through the kill, and
//! are changed only afterwards.

use std::net::TcpStream;

use nix::sys::socket::{setsockopt, sockopt};
use rustix::net::sockopt::set_tcp_quickack;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

/// Duplicates of a node's connections to other machines. Dropping this closes them without telling the peers.
#[derive(Debug, Default)]
pub(crate) struct Connections(Vec<TcpStream>);

impl Connections {
    /// Takes hold of the connections of these local processes. Those that have exited are skipped.
    pub fn of(pids: impl IntoIterator<Item = i32>) -> Connections {
        Connections(pids.into_iter().filter_map(connections_of).flatten().collect())
    }
}

impl Drop for Connections {
    fn drop(&mut self) {
        for connection in &self.0 {
            // A peer that still waits for a delayed acknowledgement would send again, and be told by a reset. These calls fail for UDP.
            let _ = set_tcp_quickack(connection, true);
            let _ = setsockopt(connection, sockopt::TcpRepair, &1);
        }
    }
}

fn connections_of(pid: i32) -> Option<Vec<TcpStream>> {
    let process = pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok()?;
    let connection = |entry: std::fs::DirEntry| {
        // Closing the duplicate of a file would send a request to its disk, which may be the caller.
        std::fs::read_link(entry.path()).ok()?.to_str()?.strip_prefix("socket:")?;
        let descriptor = entry.file_name().to_str()?.parse().ok()?;
        let socket = TcpStream::from(pidfd_getfd(&process, descriptor, PidfdGetfdFlags::empty()).ok()?);
        // A connection within the machine must end, because its other end may be a helper that survives.
        (socket.peer_addr().ok()?.ip() != socket.local_addr().ok()?.ip()).then_some(socket)
    };
    Some(std::fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten().filter_map(connection).collect())
}
