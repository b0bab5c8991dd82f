//! Lets `labrys heal` find out, later and from outside, whether a testbed still exists.
//!
//! A testbed lives exactly as long as PID 1 of its PID namespace: when that exits, the kernel kills
//! all other processes and removes the networks. The boot ID, the PID namespace's inode and the
//! start time of that process together identify it. The inode alone is not enough, because the
//! kernel reuses inode numbers.

use std::path::Path;

use labrys_host::{ProcessIdentity, Signal};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::namespaces::namespace_inode;
use crate::process;

/// Identifies a testbed across processes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestbedIdentity {
    /// `/proc/sys/kernel/random/boot_id`.
    pub boot_id: String,
    /// The inode of its PID namespace.
    pub pid_namespace: u64,
    /// The start time of its init process: field 22 of `/proc/1/stat`.
    pub init_start_ticks: u64,
    /// The inodes of its network namespaces: the switch's, then the nodes'.
    pub network_namespaces: Vec<u64>,
}

/// The process that keeps a testbed alive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Its PID as seen from outside.
    pub pid: i32,
    /// Its command name.
    pub name: String,
}

impl TestbedIdentity {
    /// Returns the identity of the testbed that this process runs in, given the inodes of the
    /// nodes' network namespaces.
    pub fn of_this_testbed(node_namespaces: &[u64]) -> std::io::Result<TestbedIdentity> {
        let no_init = || std::io::Error::other("/proc/1/stat cannot be read");
        let mut network_namespaces = vec![namespace_inode(Path::new("/proc/self/ns/net"))?];
        network_namespaces.extend_from_slice(node_namespaces);
        Ok(TestbedIdentity {
            boot_id: boot_id()?,
            pid_namespace: namespace_inode(Path::new("/proc/self/ns/pid"))?,
            init_start_ticks: ProcessIdentity::of(1).ok_or_else(no_init)?.start_ticks,
            network_namespaces,
        })
    }

    /// Returns the testbed's init process, seen from any ancestor PID namespace, or `None` if the
    /// kernel has removed the testbed. O(processes).
    ///
    /// Processes that this user may not inspect cannot belong to this user's testbed, and are
    /// skipped. Fails if `/proc` cannot be listed, so that a live testbed is never reported as
    /// gone.
    pub fn holder(&self) -> std::io::Result<Option<Holder>> {
        if boot_id()? != self.boot_id {
            return Ok(None);
        }
        // If the recorded init process is gone, so is the testbed. Any other processes belong to
        // another namespace that has reused the inode.
        let Some(pid) = process::all()?.into_iter().find(|pid| self.is_init(*pid)) else {
            return Ok(None);
        };
        let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
        Ok(Some(Holder { pid, name: name.trim().to_owned() }))
    }

    /// Returns whether the testbed was created on this machine since its last boot.
    pub fn is_of_this_boot(&self) -> bool {
        boot_id().is_ok_and(|id| id == self.boot_id)
    }

    /// Destroys the testbed by killing its init process. Idempotent. Returns whether the testbed
    /// existed.
    pub fn end(&self) -> std::io::Result<bool> {
        let Some(init) = self.holder()? else { return Ok(false) };
        let init = ProcessIdentity { pid: init.pid, start_ticks: self.init_start_ticks };
        match process::send(init, Signal::Kill) {
            Ok(()) => Ok(true),
            Err(Errno::SRCH) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn is_init(&self, pid: i32) -> bool {
        let inode = namespace_inode(Path::new(&format!("/proc/{pid}/ns/pid")));
        if !inode.is_ok_and(|inode| inode == self.pid_namespace) {
            return false;
        }
        let numbers = labrys_host::proc::status(pid).and_then(|status| status.nspid);
        let is_pid_1 = numbers.is_some_and(|numbers| numbers.last() == Some(&1));
        is_pid_1
            && process::identify_live(pid)
                .is_some_and(|init| init.start_ticks == self.init_start_ticks)
    }
}

pub(crate) fn boot_id() -> std::io::Result<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").map(|id| id.trim().to_owned())
}
