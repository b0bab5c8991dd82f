//! The disk as its threads share it: operations that pass an I/O point, or that wait.

use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use labrys_faults::types::PointAction;
use nix::errno::Errno;

use super::command::Written;
use super::device::{DelayedSync, Disk};
use super::held::Pages;
use super::names::{Ino, ROOT};
use super::points;
use super::time::Time;
use super::unsynced::{Unsynced, spans_pages};
use super::volume::Scope;

const POINT_DELAY: Duration = Duration::from_millis(500);

/// How often a waiting sync looks whether its process has been killed.
const KILL_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The thread that FUSE names in the kernel's own requests.
const KERNEL: u32 = 0;

#[derive(Debug)]
pub(super) struct Shared {
    disk: Mutex<Disk>,
    /// Notified after a power cut, and after any other change of the faults.
    pub changed: Condvar,
    pub time: Time,
    written: Mutex<Written>,
}

/// An operation that changes persistent state, on an inode or on a name in a directory.
type Point<'a> = (&'a str, Ino, Option<&'a OsStr>);

impl Shared {
    pub fn new(disk: Disk, time: Time) -> Shared {
        Shared { disk: Mutex::new(disk), changed: Condvar::new(), time, written: Mutex::default() }
    }

    /// Returns where the node has written. The disk may be locked before this, but not after it.
    pub fn written(&self) -> MutexGuard<'_, Written> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn lock(&self) -> MutexGuard<'_, Disk> {
        let mut disk = self.disk.lock().unwrap_or_else(PoisonError::into_inner);
        if !disk.held_syncs.is_empty() {
            disk.end_held_syncs(self.time.now());
        }
        disk
    }

    /// Performs an operation on the underlying inode.
    pub fn at_path<T>(
        &self,
        ino: Ino,
        perform: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        perform(&self.lock().volume.tree.path(ino)?)
    }

    /// Performs an operation. If a fault is armed at this I/O point, fires it.
    pub fn at_point<T>(
        &self,
        thread: u32,
        point: Point<'_>,
        perform: impl FnOnce(&mut Disk) -> io::Result<T>,
    ) -> io::Result<T> {
        self.at_point_or_failing(thread, point, perform, |_| ())
    }

    /// Writes `data` at its I/O point, and returns the number of bytes written.
    pub fn write(&self, thread: u32, ino: Ino, offset: u64, data: &[u8]) -> io::Result<usize> {
        let is_spanning = spans_pages(offset..offset + data.len() as u64);
        let operation = if is_spanning { "spanning-write" } else { "write" };
        self.at_point(thread, (operation, ino, None), |disk| disk.write(thread, ino, offset, data))
    }

    /// Like [`Shared::at_point`], but an injected error calls `fail` in place of `perform`.
    fn at_point_or_failing<T>(
        &self,
        thread: u32,
        (operation, ino, name): Point<'_>,
        perform: impl FnOnce(&mut Disk) -> io::Result<T>,
        fail: impl FnOnce(&mut Disk),
    ) -> io::Result<T> {
        let mut disk = self.lock();
        // Outside the data directory, other operations are mostly on logs and PID files.
        if !disk.volume.is_data(ino) && !matches!(operation, "sync" | "spanning-sync" | "rename") {
            return perform(&mut disk);
        }
        let mut path = disk.volume.tree.name(ino);
        path.extend(name);
        match (operation, disk.volume.is_data(ino)) {
            ("rename", false) => self.written().outside = true,
            ("write" | "spanning-write", true) if !disk.logs.is_named(&path) => {
                self.written().data = true;
            }
            _ => {}
        }
        let point = points::name(operation, &path.to_string_lossy());
        let Some((fault_id, armed)) = disk.points.reach(&point, thread, self.time.now()) else {
            return perform(&mut disk);
        };
        match armed.action {
            PointAction::Error => {
                disk.faults.record_hit(fault_id, thread);
                fail(&mut disk);
                Err(Errno::EIO.into())
            }
            // This case does not occur: a corruption uses the point only to select a file, and is
            // injected at once instead of being armed.
            PointAction::Corrupt => perform(&mut disk),
            PointAction::Delay => {
                disk.faults.count(fault_id);
                drop(disk);
                self.time.delay(thread, POINT_DELAY);
                perform(&mut self.lock())
            }
            PointAction::Kill | PointAction::PowerCut => {
                let done = perform(&mut disk);
                disk.crash(fault_id, &armed, &self.time);
                // Wake the delayed syncs: the killed process cannot exit until they have returned.
                self.changed.notify_all();
                done
            }
        }
    }

    /// Writes the held pages that contain `range`, which the kernel must just have written back.
    pub fn write_held(&self, ino: Ino, range: &Range<u64>) -> io::Result<()> {
        let pages = self.lock().held_pages.take(ino, range);
        self.write_pages(ino, &pages)
    }

    /// Prepares a sync of `range` through `handle`. Fails if this or an earlier write of a held
    /// page has.
    pub fn flush_held(&self, ino: Ino, handle: u64, range: &Range<u64>) -> io::Result<()> {
        let written = self.write_held(ino, range);
        if self.lock().held_pages.report(ino, handle) {
            written.and(Err(Errno::EIO.into()))
        } else {
            written
        }
    }

    /// Writes all held pages. The kernel must have none left.
    pub fn write_all_held(&self) {
        let files = self.lock().held_pages.take_all();
        for (ino, pages) in files {
            // The next sync of the file reports an error.
            let _ = self.write_pages(ino, &pages);
        }
    }

    fn write_pages(&self, ino: Ino, pages: &Pages) -> io::Result<()> {
        let mut result = Ok(());
        for (offset, page) in pages {
            if let Err(error) = self.write_page(ino, *offset, page) {
                let disk = &mut *self.lock();
                disk.held_pages.fail(ino, disk.last_handle);
                result = Err(error);
            }
        }
        result
    }

    fn write_page(&self, ino: Ino, offset: u64, page: &[u8]) -> io::Result<()> {
        let mut disk = self.lock();
        let in_file = disk.volume.length(ino)?.saturating_sub(offset);
        let data = &page[..page.len().min(in_file as usize)];
        if !disk.volume.tree.has_name(ino) {
            // This must not use up a fault: whether a removed file still exists depends on when the
            // kernel forgot it.
            let (file, unsynced) = disk.volume.file(ino)?;
            return unsynced.write(file, offset, data);
        }
        drop(disk);
        self.write(KERNEL, ino, offset, data).map(drop)
    }

    pub fn begin_sync(&self, thread: u32, scope: Scope) -> io::Result<DelayedSync> {
        let ino = match scope {
            Scope::Data(ino, _) | Scope::File(ino, _) | Scope::Directory(ino) => ino,
            Scope::Everything => ROOT,
        };
        let is_outside = |disk: &Disk| !disk.volume.is_data(ino) && !disk.is_log(ino);
        if matches!(scope, Scope::Data(..) | Scope::File(..)) && is_outside(&self.lock()) {
            self.written().outside = true;
        }
        let is_spanning = self.lock().volume.unsynced(ino).is_some_and(Unsynced::spans_pages);
        let operation = if is_spanning { "spanning-sync" } else { "sync" };
        let drop_dirty_pages = |disk: &mut Disk| {
            let sync = disk.volume.begin_sync(scope.clone());
            disk.volume.fail_sync(&sync);
        };
        let begin = |disk: &mut Disk| disk.begin_sync(thread, scope.clone());
        self.at_point_or_failing(thread, (operation, ino, None), begin, drop_dirty_pages)
    }

    /// Ends a sync after its injected delay or hang. It fails at once if meanwhile the power is cut
    /// or its process is killed.
    pub fn end_sync(&self, sync: DelayedSync) -> io::Result<()> {
        let mut disk = self.lock();
        if sync.is_instant() {
            return disk.end_sync(&sync);
        }
        let until = self.time.now() + sync.delay;
        if self.time.is_virtual() {
            if sync.hangs {
                self.time.hold_until_released(sync.thread);
                disk.hanging_syncs.push(sync);
            } else {
                self.time.delay(sync.thread, sync.delay);
                disk.held_syncs.push((until, sync));
            }
            return Ok(());
        }
        while disk.power_cuts == sync.power_cuts {
            let left = if sync.hangs && disk.faults.hangs() {
                Duration::MAX
            } else {
                until.saturating_sub(self.time.now())
            };
            if left.is_zero() {
                break;
            }
            // The kernel lets no thread die while a FUSE server has its request.
            if is_being_killed(sync.thread) {
                return Err(Errno::EINTR.into());
            }
            let waited = self.changed.wait_timeout(disk, left.min(KILL_POLL_INTERVAL));
            disk = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        disk.end_sync(&sync)
    }

    pub fn sync(&self, thread: u32, scope: Scope) -> io::Result<()> {
        self.end_sync(self.begin_sync(thread, scope)?)
    }
}

/// Returns whether SIGKILL is pending for a thread. Linux sends that to each thread of a process
/// that ends, for whatever reason.
fn is_being_killed(thread: u32) -> bool {
    const SIGKILL_BIT: u64 = 1 << (nix::libc::SIGKILL - 1);
    labrys_host::proc::status(thread.cast_signed())
        .is_some_and(|status| (status.sigpnd | status.shdpnd) & SIGKILL_BIT != 0)
}
