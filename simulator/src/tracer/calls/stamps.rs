//! [`Stamps`]: the virtual modification times of files.
//!
//! The kernel stamps a modified file with the real time. The supervisor notes the virtual time of
//! each call that modifies a file. Before a program sees a real stamp, the supervisor replaces it,
//! in the file, with that time. A change through a mapping needs no call, and gets the time at
//! which it is first seen.

use std::collections::BTreeSet;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use rustc_hash::FxHashMap;
use rustix::fs::{
    AtFlags, CWD, Mode, OFlags, Timespec, Timestamps, fstat, fstatfs, openat, utimensat,
};
use rustix::io::Errno;

use crate::tracer::clock::SECOND;
use crate::tracer::sandbox::link_of;
use crate::tracer::sys::FileId;

/// A margin for the kernel's file timestamps, which lag behind its clock by up to a tick (10 ms at
/// `CONFIG_HZ=100`).
const LAG: Duration = Duration::from_millis(50);

#[derive(Default)]
pub struct Stamps {
    /// The real time before which no file of the run was modified.
    started: Timespec,
    /// For each file, the wall time of the last write that has not been seen yet.
    written_ns: FxHashMap<FileId, i64>,
    /// Likewise, the wall time of the last write, or change of a mode, an owner or the times
    /// themselves.
    changed_ns: FxHashMap<FileId, i64>,
    /// The virtual timestamps assigned so far. Their value alone cannot tell them from real ones,
    /// because a replay may run at the very time that its virtual clocks show.
    given_ns: BTreeSet<i64>,
    /// The directories and names that the running thread's call changes.
    changing: Vec<(OwnedFd, PathBuf)>,
}

fn real_time_s() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs().cast_signed())
}

pub fn timespec(time_ns: i64) -> Timespec {
    Timespec { tv_sec: time_ns / SECOND, tv_nsec: time_ns % SECOND }
}

pub fn is_read_only(file: impl AsFd) -> bool {
    fstatfs(file).is_ok_and(|system| system.f_flags & libc::ST_RDONLY as i64 != 0)
}

impl Stamps {
    /// `started` is the real time before the sandbox was set up.
    pub fn new(started: SystemTime) -> Stamps {
        let since = started.duration_since(SystemTime::UNIX_EPOCH + LAG).unwrap_or_default();
        Stamps { started: timespec(since.as_nanos() as i64), ..Stamps::default() }
    }

    /// Returns whether a time is known not to be one of the kernel's stamps.
    pub fn is_virtual(&self, time: Timespec) -> bool {
        time.tv_sec > real_time_s() + 1 || self.has_given(time)
    }

    pub fn note_write(&mut self, file: FileId, now_ns: i64) {
        self.written_ns.insert(file, now_ns);
        self.changed_ns.entry(file).and_modify(|time_ns| *time_ns = now_ns);
    }

    pub fn note_attributes(&mut self, file: FileId, now_ns: i64) {
        self.changed_ns.insert(file, now_ns);
    }

    /// Returns the `ctime` of a file, given its virtual time of modification.
    pub fn change_time(&self, file: FileId, modified: Timespec) -> Timespec {
        match self.changed_ns.get(&file).copied().map(timespec) {
            // An `mtime` that the program set says nothing about `ctime`. One that we assigned may
            // come from a later write through a mapping.
            Some(changed) if self.has_given(modified) => changed.max(modified),
            Some(changed) => changed,
            None => modified,
        }
    }

    fn has_given(&self, time: Timespec) -> bool {
        self.given_ns.contains(&time.tv_sec.saturating_mul(SECOND).saturating_add(time.tv_nsec))
    }

    /// Notes that the current call may add or remove this name. [`Stamps::settle`] must follow the
    /// call.
    pub fn expect_change(&mut self, directory: OwnedFd, name: PathBuf) {
        self.changing.push((directory, name));
    }

    /// Assigns virtual timestamps to the files and directories that the last call changed.
    pub fn settle(&mut self, now_ns: i64) {
        for (directory, name) in std::mem::take(&mut self.changing) {
            let file = openat(
                &directory,
                name,
                OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
                Mode::empty(),
            );
            for file in file.into_iter().chain([directory]) {
                // A file that cannot be stamped has a fixed time.
                let _ = self.modification_time(&file, now_ns);
            }
        }
    }

    /// Returns the time that programs see. Fails for pipes, sockets and the files of `/proc`.
    pub fn modification_time(&mut self, file: &OwnedFd, now_ns: i64) -> Result<Timespec, Errno> {
        let stat = fstat(file)?;
        let real = Timespec { tv_sec: stat.st_mtime, tv_nsec: stat.st_mtime_nsec.cast_signed() };
        let written_ns = self.written_ns.remove(&(stat.st_dev, stat.st_ino));
        if self.is_virtual(real) || is_read_only(file) {
            return Ok(real);
        }
        let writable = [libc::TMPFS_MAGIC, libc::FUSE_SUPER_MAGIC, libc::OVERLAYFS_SUPER_MAGIC];
        if !writable.contains(&fstatfs(file)?.f_type) {
            return Err(Errno::NOTSUP);
        }
        if real < self.started {
            return Ok(real);
        }
        let time_ns = written_ns.unwrap_or(now_ns);
        self.given_ns.insert(time_ns);
        let time = timespec(time_ns);
        let times = Timestamps { last_access: time, last_modification: time };
        utimensat(CWD, link_of(file), &times, AtFlags::empty()).map(|()| time)
    }
}
