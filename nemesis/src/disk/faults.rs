//! Decides which disk operations fail or are delayed, and records the affected operations and
//! processes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write as _;

use labrys_faults::lines;
use labrys_faults::types::DiskFault;
use nix::errno::Errno;

use super::command::DiskError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Read,
    Write,
    /// A write that extends a file, or the creation of a directory entry.
    Grow,
    SyncFile,
    SyncDirectory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The operation fails without effect. After a failed sync, the dirty data never becomes
    /// durable.
    Error(Errno),
    /// A short write: only half of the data fits.
    ShortWrite,
}

impl Failure {
    /// Returns the errno for an operation that cannot succeed partially.
    pub fn errno(self) -> Errno {
        match self {
            Failure::Error(errno) => errno,
            Failure::ShortWrite => Errno::ENOSPC,
        }
    }
}

#[derive(Debug)]
pub(super) struct ActiveFaults {
    pub active: BTreeMap<u64, DiskFault>,
    /// Faults that have fired at least once. One-shot faults do not fire again.
    fired: BTreeSet<u64>,
    /// Number of affected operations, by fault id.
    pub operations: BTreeMap<u64, u64>,
    affected: BTreeSet<DiskError>,
    errors: File,
}

impl ActiveFaults {
    /// Creates an empty set. Affected processes are appended to `errors`.
    pub fn new(errors: File) -> ActiveFaults {
        ActiveFaults {
            active: BTreeMap::new(),
            fired: BTreeSet::new(),
            operations: BTreeMap::new(),
            affected: BTreeSet::new(),
            errors,
        }
    }

    pub fn end(&mut self, fault_id: u64) {
        self.active.remove(&fault_id);
        self.fired.remove(&fault_id);
    }

    pub fn is_full(&self) -> bool {
        self.active.values().any(|fault| *fault == DiskFault::Full)
    }

    pub fn hangs(&self) -> bool {
        self.active.values().any(|fault| *fault == DiskFault::SyncsHang)
    }

    /// Counts a sync for each fault that delays it, and returns the longest finite delay.
    pub fn sync_delay_ms(&mut self) -> u64 {
        let mut delay_ms: u64 = 0;
        for (id, fault) in self.active.iter().filter(|(_, fault)| fault.only_delays()) {
            *self.operations.entry(*id).or_default() += 1;
            if let DiskFault::SlowSyncMs(ms) = fault {
                delay_ms = delay_ms.max(*ms);
            }
        }
        delay_ms
    }

    /// Returns the injected failure of an operation by `thread`, if any.
    pub fn failure(&mut self, operation: Operation, thread: u32) -> Option<Failure> {
        let fails = |(id, fault): (&u64, &DiskFault)| {
            Some((*id, failure(*fault, operation, self.fired.contains(id))?))
        };
        let (id, failure) = self.active.iter().find_map(fails)?;
        self.fired.insert(id);
        self.record_hit(id, thread);
        Some(failure)
    }

    pub fn record_hit(&mut self, fault_id: u64, thread: u32) {
        self.record(DiskError { pid: process_of(thread), fault_id, is_killed: false });
    }

    pub fn record_kill(&mut self, fault_id: u64, pid: i32) {
        self.record(DiskError { pid, fault_id, is_killed: true });
    }

    pub fn count(&mut self, fault_id: u64) {
        *self.operations.entry(fault_id).or_default() += 1;
    }

    /// Counts an operation and logs its process. The entry is written before the process sees the
    /// I/O error, so it is already there if the process exits because of that error.
    fn record(&mut self, error: DiskError) {
        self.count(error.fault_id);
        if self.affected.insert(error)
            && let Err(error) =
                lines::render(&error).and_then(|line| self.errors.write_all(line.as_bytes()))
        {
            eprintln!("cannot record a process that got a disk error: {error}");
        }
    }
}

fn failure(fault: DiskFault, operation: Operation, has_fired: bool) -> Option<Failure> {
    use DiskFault::{
        Full, NextReadFails, NextSyncFails, NextWriteFails, ReadsFail, SyncsFail, WritesFail,
    };
    use Operation::{Grow, Read, SyncDirectory, SyncFile, Write};
    let failed = Some(Failure::Error(Errno::EIO));
    match (fault, operation) {
        (Full, Grow) if !has_fired => Some(Failure::ShortWrite),
        (Full, Grow) => Some(Failure::Error(Errno::ENOSPC)),
        (ReadsFail, Read) | (WritesFail, Write | Grow) | (SyncsFail, SyncFile | SyncDirectory) => {
            failed
        }
        (NextReadFails, Read) | (NextWriteFails, Write | Grow) | (NextSyncFails, SyncFile)
            if !has_fired =>
        {
            failed
        }
        _ => None,
    }
}

/// Returns the pid of a thread's process. The thread is blocked on this request, so it exists.
fn process_of(thread: u32) -> i32 {
    let thread = thread.cast_signed();
    labrys_host::proc::status(thread).map_or(thread, |status| status.tgid)
}
