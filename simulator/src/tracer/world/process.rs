//! A [`Process`], as the supervisor and as the kernel know it.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustc_hash::FxHashSet;

use crate::tracer::layout::Layout;
use crate::tracer::race_points::BreakpointSource;
use crate::tracer::sys::{FileId, Tid};

/// The unit of times in `/proc`.
pub const TICKS_PER_SECOND: u64 = 100;

/// How far a process is trusted. A child starts with its parent's trust, and nothing raises it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trust {
    /// It has created a mount namespace, in which even the first program could load untrusted
    /// libraries.
    Container,
    /// It has executed another program than the first, or on another machine.
    Program,
    /// It may send [requests](crate::control).
    Controller,
}

pub struct Process {
    pub trust: Trust,
    pub pidfd: OwnedFd,
    /// Whether it has received SIGSTOP. The supervisor then does not run it; the kernel never sees
    /// the signal.
    pub is_stopped: bool,
    /// The virtual time for which its threads have run.
    pub cpu_ns: i64,
    /// Its executable.
    pub program: FileId,
    pub layout: Layout,
    /// The kernel's `struct sigaction` for SIGTRAP, unless that is the default.
    pub trap_action: Option<[u8; 32]>,
    pub breakpoint_source: BreakpointSource,
    /// The files that it has synced.
    pub synced: FxHashSet<FileId>,
    /// Its position in [`super::World::costs`].
    pub cost_index: usize,
    pub has_had_threads: bool,
    /// Whether it has been sent SIGTERM.
    pub has_received_sigterm: bool,
    /// For a Go program, the number of upcoming [sysmon sleeps](super::Wait::is_sysmon_sleep) that
    /// are not extended. `None` for other programs.
    pub exact_sysmon_sleeps: Option<u32>,
    /// Whether it runs the program of its parent, and so may share memory with that.
    pub is_fork: bool,
    /// If the kernel sends it signals about its descriptors (`F_SETOWN`): whether a signal was
    /// pending when the supervisor last looked.
    pub had_io_signal: Option<bool>,
    /// The mask of each signalfd, by descriptor.
    pub signal_files: BTreeMap<i32, u64>,
    /// Its virtual session ID. All processes share one real session, because the kernel's autogroup
    /// scheduling would otherwise slow down context switches on a loaded host.
    pub session: Tid,
}

impl Process {
    pub fn is_go(&self) -> bool {
        self.exact_sysmon_sleeps.is_some()
    }
}

/// Fields of the real `/proc/TID/stat`.
pub struct Stat {
    pub state: char,
    pub parent: Tid,
    pub group: Tid,
    pub cpu_time: Duration,
}

impl Stat {
    /// Returns `None` if the thread is gone.
    pub fn read(tid: Tid) -> Option<Stat> {
        let stat: procfs_core::process::Stat =
            procfs_core::FromRead::from_file(format!("/proc/{tid}/task/{tid}/stat")).ok()?;
        Some(Stat {
            state: stat.state,
            parent: stat.ppid,
            group: stat.pgrp,
            cpu_time: Duration::from_millis((stat.utime + stat.stime) * 1_000 / TICKS_PER_SECOND),
        })
    }
}
