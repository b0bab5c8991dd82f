//! The disk's state: applies the active faults to each request before passing it to the volume.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::time::Duration;

use labrys_faults::types::{Lost, PointAction, PowerLoss};
use labrys_seed::Seed;
use nix::errno::Errno;
use nix::libc::{FALLOC_FL_KEEP_SIZE, FALLOC_FL_PUNCH_HOLE, FALLOC_FL_ZERO_RANGE};
use rustc_hash::FxHashMap;

use super::command::{Armed, Layout};
use super::corruption::CorruptedRange;
use super::faults::{ActiveFaults, Failure, Operation};
use super::held::HeldPages;
use super::logs::LogCopies;
use super::names::Ino;
use super::points::{self, Points};
use super::time::Time;
use super::tree::DirectoryEntry;
use super::volume::{Scope, Sync, Volume};

/// The number of writes from which a node is taken to keep its data on the disk. A few may be only
/// a marker or a PID file.
const WRITES_IN_USE: u64 = 8;

/// The modes of fallocate(2) that discard data.
pub(super) const ERASING: i32 = FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE;

#[derive(Debug)]
pub(super) struct Disk {
    pub volume: Volume,
    pub faults: ActiveFaults,
    pub points: Points,
    /// Corrupted ranges by fault id.
    pub corrupted: BTreeMap<u64, Vec<CorruptedRange>>,
    pub syncs: u64,
    pub logs: LogCopies,
    /// The number of writes and renames since the last power cut. Outside the data directory, a
    /// sync counts in place of a write, which may be to a log. Named logs do not count at all.
    pub writes: u64,
    /// Whether there were once [`WRITES_IN_USE`].
    was_in_use: bool,
    /// Ids of the active power cuts. All I/O fails while there is one.
    pub without_power: BTreeSet<u64>,
    pub power_cuts: u64,
    /// The last power cut at an I/O point, by the id of its fault.
    pub lost_at_point: Option<(u64, Lost)>,
    /// The files of which the kernel may have pages, which programs can change without the disk
    /// seeing it.
    pub mapped: BTreeSet<Ino>,
    pub held_pages: HeldPages,
    /// Snapshots of open directories, by handle.
    pub listings: FxHashMap<u64, Vec<DirectoryEntry>>,
    /// The newest handle of a file or directory.
    pub last_handle: u64,
    /// On virtual time: the syncs that have not ended yet, and when they do. The supervisor holds
    /// their threads until then.
    pub held_syncs: Vec<(Duration, DelayedSync)>,
    /// On virtual time: the syncs that end when the disk no longer hangs.
    pub hanging_syncs: Vec<DelayedSync>,
}

/// A sync that has begun, and ends after its injected delay.
#[derive(Debug)]
pub(super) struct DelayedSync {
    sync: Sync,
    pub thread: u32,
    pub delay: Duration,
    /// Whether it waits for the end of a hang instead.
    pub hangs: bool,
    /// Number of power cuts before the sync began. The sync fails if the power is cut again before
    /// it ends.
    pub power_cuts: u64,
}

impl DelayedSync {
    pub fn is_instant(&self) -> bool {
        self.delay.is_zero() && !self.hangs
    }
}

impl Disk {
    pub fn new(volume: Volume, faults: ActiveFaults, points: Points, logs: LogCopies) -> Disk {
        Disk {
            writes: 0,
            was_in_use: false,
            volume,
            faults,
            points,
            logs,
            corrupted: BTreeMap::new(),
            syncs: 0,
            without_power: BTreeSet::new(),
            power_cuts: 0,
            lost_at_point: None,
            mapped: BTreeSet::new(),
            held_pages: HeldPages::default(),
            listings: FxHashMap::default(),
            last_handle: 0,
            held_syncs: Vec::new(),
            hanging_syncs: Vec::new(),
        }
    }

    /// Ends the node's set-up. What has happened so far was not the node's doing.
    pub fn adopt(&mut self, layout: &Layout) {
        self.volume.data = Some(layout.data.clone());
        self.logs.begin(layout);
        (self.writes, self.was_in_use) = (0, false);
    }

    /// Returns whether the node has been seen to keep its data here. Changes of mapped files arrive
    /// late.
    pub fn is_in_use(&mut self) -> bool {
        let has_mapped = self.mapped.iter().any(|ino| self.volume.is_data(*ino));
        self.was_in_use |= self.writes >= WRITES_IN_USE || has_mapped;
        self.was_in_use
    }

    /// Returns whether the description names this file as a log.
    pub fn is_log(&self, ino: Ino) -> bool {
        self.logs.is_named(&self.volume.tree.name(ino))
    }

    pub fn cut_power(&mut self, fault_id: u64, loss: PowerLoss, seed: u64) -> io::Result<Lost> {
        self.is_in_use();
        self.without_power.insert(fault_id);
        self.held_pages = HeldPages::default();
        (self.power_cuts, self.writes) = (self.power_cuts + 1, 0);
        self.logs.before_cut();
        let lost = self.volume.lose_power(loss, &mut Seed(seed).rng());
        self.logs.after_cut();
        lost
    }

    /// Returns the injected failure of an operation on a file, or in a directory. Only those in the
    /// data directory fail, so that no fault is used up on a log, or costs it a line.
    fn failure(&mut self, operation: Operation, thread: u32, ino: Ino) -> Option<Failure> {
        if self.volume.is_data(ino) { self.faults.failure(operation, thread) } else { None }
    }

    pub fn check_faults(&mut self, operation: Operation, thread: u32, ino: Ino) -> io::Result<()> {
        self.check_power()?;
        self.failure(operation, thread, ino).map_or(Ok(()), |failure| Err(failure.errno().into()))
    }

    /// Kills the daemon, which has reached an I/O point where a fault is armed. Also cuts the power
    /// if that is the fault's action.
    pub fn crash(&mut self, fault_id: u64, armed: &Armed, time: &Time) {
        self.faults.record_kill(fault_id, armed.process.pid);
        points::kill_tree(armed.process, armed.action, time);
        if armed.action == PointAction::PowerCut {
            match self.cut_power(fault_id, PowerLoss::Reordered, armed.seed) {
                Ok(lost) => self.lost_at_point = Some((fault_id, lost)),
                Err(error) => eprintln!("cannot cut the power for fault {fault_id}: {error}"),
            }
        }
    }

    /// Returns an error while the power is off: requests of the dying process must not take effect
    /// after the cut.
    pub fn check_power(&self) -> io::Result<()> {
        if self.without_power.is_empty() { Ok(()) } else { Err(Errno::EIO.into()) }
    }

    pub fn read(&mut self, thread: u32, ino: Ino, offset: u64, length: u32) -> io::Result<Vec<u8>> {
        self.check_faults(Operation::Read, thread, ino)?;
        for (fault_id, pieces) in &self.corrupted {
            if pieces.iter().any(|piece| piece.intersects(ino, offset, u64::from(length))) {
                self.faults.record_hit(*fault_id, thread);
            }
        }
        let mut bytes = self.volume.read(ino, offset, length as usize)?;
        self.held_pages.overlay(ino, offset, &mut bytes);
        Ok(bytes)
    }

    /// Returns what kind of operation it is to change a file up to `end`.
    fn operation(&self, ino: Ino, end: u64) -> io::Result<Operation> {
        Ok(if end > self.volume.length(ino)? { Operation::Grow } else { Operation::Write })
    }

    /// Returns the number of bytes written.
    pub fn write(&mut self, thread: u32, ino: Ino, offset: u64, data: &[u8]) -> io::Result<usize> {
        self.check_power()?;
        let operation = self.operation(ino, offset + data.len() as u64)?;
        let data = match self.failure(operation, thread, ino) {
            None => data,
            Some(Failure::ShortWrite) if data.len() > 1 => &data[..data.len() / 2],
            Some(failure) => return Err(failure.errno().into()),
        };
        self.writes += u64::from(self.volume.is_data(ino) && !self.is_log(ino));
        self.volume.write(ino, offset, data)?;
        self.logs.after_write(&self.volume.tree.name(ino));
        Ok(data.len())
    }

    pub fn resize(&mut self, thread: u32, ino: Ino, length: u64) -> io::Result<()> {
        self.check_faults(self.operation(ino, length)?, thread, ino)?;
        self.volume.resize(ino, length)?;
        self.held_pages.truncate(ino, length);
        Ok(())
    }

    /// Implements fallocate(2), except that it reserves no space on the machine's disk.
    pub fn allocate(
        &mut self,
        thread: u32,
        ino: Ino,
        range: Range<u64>,
        mode: i32,
    ) -> io::Result<()> {
        if mode & !(ERASING | FALLOC_FL_KEEP_SIZE) != 0 {
            return Err(Errno::EOPNOTSUPP.into());
        }
        let end = range.end;
        self.check_faults(
            self.operation(ino, if mode & FALLOC_FL_PUNCH_HOLE == 0 { end } else { 0 })?,
            thread,
            ino,
        )?;
        if mode & ERASING != 0 {
            self.volume.erase(ino, range)?;
        }
        if mode & FALLOC_FL_KEEP_SIZE == 0 && end > self.volume.length(ino)? {
            self.volume.resize(ino, end)?;
        }
        // ext4 journals a preallocation even if the blocks exist.
        if mode & FALLOC_FL_PUNCH_HOLE == 0 {
            self.volume.record_blocks(ino);
        }
        Ok(())
    }

    pub fn begin_sync(&mut self, thread: u32, scope: Scope) -> io::Result<DelayedSync> {
        self.check_power()?;
        let operation = match scope {
            Scope::Directory(_) => Operation::SyncDirectory,
            Scope::Data(ino, _) | Scope::File(ino, _) => {
                self.writes += u64::from(!self.volume.is_data(ino) && !self.is_log(ino));
                Operation::SyncFile
            }
            Scope::Everything => Operation::SyncFile,
        };
        let sync = self.volume.begin_sync(scope);
        if let Some(failure) = self.faults.failure(operation, thread) {
            self.volume.fail_sync(&sync);
            return Err(failure.errno().into());
        }
        let delay = Duration::from_millis(self.faults.sync_delay_ms());
        let hangs = self.faults.hangs();
        Ok(DelayedSync { sync, thread, delay, hangs, power_cuts: self.power_cuts })
    }

    /// Ends the held syncs whose time has come.
    pub fn end_held_syncs(&mut self, now: Duration) {
        for (_, sync) in
            self.held_syncs.extract_if(.., |(until, _)| *until <= now).collect::<Vec<_>>()
        {
            // This fails after a power cut, which has killed the thread.
            let _ = self.end_sync(&sync);
        }
    }

    /// Ends the hanging syncs, unless the disk still hangs. Returns whether it has ended any.
    pub fn end_hanging_syncs(&mut self) -> bool {
        if self.faults.hangs() || self.hanging_syncs.is_empty() {
            return false;
        }
        for sync in std::mem::take(&mut self.hanging_syncs) {
            // This fails after a power cut, which has killed the thread.
            let _ = self.end_sync(&sync);
        }
        true
    }

    pub fn end_sync(&mut self, begun: &DelayedSync) -> io::Result<()> {
        if begun.power_cuts != self.power_cuts {
            return Err(Errno::EIO.into());
        }
        self.volume.end_sync(&begun.sync);
        self.syncs += u64::from(begun.sync.covers_data());
        Ok(())
    }
}
