//! The undo log of a file's unsynced changes, and the effect of a power cut on them.
//!
//! The underlying file holds the visible content. The log records the bytes that each change
//! replaced, and each change of the length. A sync discards records, in O(records). A power cut
//! undoes the newest records of each sector, so a sector always holds what it held at some moment.
//!
//! After a *failed* sync, the changes remain readable but no later sync writes them, unless their
//! page is changed again (Rebello et al., *Can Applications Recover from fsync Failures?*, ATC
//! 2020). They stay in the log as *lost*. In any one page, either all records are lost or none.
//!
//! A prefix of the file is *settled* if it was durable before the last sync began. Corruption
//! faults damage only settled data, because damage there cannot be mistaken for a torn write. Data
//! that a sync made durable stays unsettled until a later sync has made more data durable.
//! Truncation unsettles the whole file, because any record may now be the last one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use labrys_faults::types::PowerLoss;
use labrys_seed::Rng;
use labrys_sort::InsertAll as _;
use rand::RngExt as _;
use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::Errno;

/// The unit in which unsynced bytes survive or are lost.
pub(super) const SECTOR_BYTES: u64 = 512;

/// The unit in which the kernel writes a part of a file.
pub(super) const PAGE_BYTES: u64 = 4096;

pub(super) const WHOLE_FILE: Range<u64> = 0..u64::MAX;

/// Maximum amount of unsynced data in a file. Beyond it the file is written back, as at the
/// kernel's `vm.dirty_background_bytes`.
pub(super) const MAX_BYTES: u64 = 64 * 1024 * 1024;

/// Maximum amount of overwritten data that is kept, so that a stale-chunk fault can revert a sector
/// to its previous content.
const MAX_PAST_BYTES: usize = 256 * 1024;

/// A range that a change wrote or erased, and the data that it held before.
#[derive(Clone, Debug)]
pub(super) struct Overwrite {
    /// Sequence number of the change.
    number: u64,
    pub offset: u64,
    pub length: u64,
    /// Shorter than `length` if the write extended the file. The rest was zero.
    pub old: Vec<u8>,
    is_lost: bool,
}

impl Overwrite {
    fn end(&self) -> u64 {
        self.offset + self.length
    }

    fn is_in(&self, range: &Range<u64>) -> bool {
        range.contains(&self.offset)
    }

    /// Removes and returns the part from `at` on.
    fn split_off(&mut self, at: u64) -> Overwrite {
        let at = at.clamp(self.offset, self.end());
        let end = self.end();
        self.length = at - self.offset;
        let old = self.old.split_off(self.old.len().min(self.length as usize));
        Overwrite { offset: at, length: end - at, old, ..*self }
    }

    fn sectors(&self) -> Range<u64> {
        self.offset / SECTOR_BYTES..self.end().div_ceil(SECTOR_BYTES)
    }

    /// Returns the bytes that this record covers in the given sectors.
    fn bytes_in(&self, sectors: Range<u64>) -> Range<u64> {
        self.offset.max(sectors.start * SECTOR_BYTES)..self.end().min(sectors.end * SECTOR_BYTES)
    }

    fn undo(&self, file: &File, range: Range<u64>) -> io::Result<()> {
        debug_assert!(
            self.offset <= range.start && range.end <= self.end(),
            "a record restores only the bytes that it covers"
        );
        let [from, to] =
            [range.start, range.end].map(|at| self.old.len().min((at - self.offset) as usize));
        let mut old = self.old[from..to].to_vec();
        old.resize((range.end - range.start) as usize, 0);
        file.write_all_at(&old, range.start)
    }
}

/// A change of the length. It is atomic, and those of a file become durable in order.
#[derive(Clone, Copy, Debug)]
struct Resize {
    number: u64,
    from: u64,
    to: u64,
}

impl Resize {
    fn is_truncation(&self) -> bool {
        self.to < self.from
    }

    /// Returns the lowest offset that this change unsettles.
    fn unsettles_from(&self) -> u64 {
        if self.is_truncation() { 0 } else { self.from }
    }
}

/// The undo log of one file. Both lists are in the order of the changes.
#[derive(Debug, Default)]
pub(super) struct Unsynced {
    overwrites: Vec<Overwrite>,
    resizes: Vec<Resize>,
    next_number: u64,
    /// Size of the changes that are neither durable nor lost, including the records themselves.
    bytes: u64,
    may_have_lost: bool,
    past: VecDeque<Overwrite>,
    past_bytes: usize,
    /// Lowest offset that became durable without a sync, since the last sync.
    written_back_from: Option<u64>,
    /// Lowest offset that the last sync made durable; `None` before the first sync.
    last_sync_from: Option<u64>,
}

const RECORD_BYTES: u64 = size_of::<Overwrite>() as u64;

/// Extends a range to multiples of `unit`.
pub(super) fn align(range: Range<u64>, unit: u64) -> Range<u64> {
    range.start / unit * unit..range.end.checked_next_multiple_of(unit).unwrap_or(u64::MAX)
}

/// Returns whether a range of bytes lies in more than one page.
pub(super) fn spans_pages(range: Range<u64>) -> bool {
    let pages = align(range, PAGE_BYTES);
    pages.end - pages.start > PAGE_BYTES
}

impl Unsynced {
    /// Returns whether a sync would write more than one page.
    pub fn spans_pages(&self) -> bool {
        let mut dirty = self.overwrites.iter().filter(|overwrite| !overwrite.is_lost).peekable();
        let Some(first) = dirty.peek().map(|overwrite| overwrite.offset) else { return false };
        dirty.any(|other| spans_pages(first.min(other.offset)..other.end().max(first + 1)))
    }

    /// Returns the log of a file that existed at mount time: it is durable, but none of it is
    /// settled.
    pub fn for_existing_file() -> Unsynced {
        Unsynced { last_sync_from: Some(0), ..Unsynced::default() }
    }

    /// Returns whether all changes are durable.
    pub fn is_empty(&self) -> bool {
        self.overwrites.is_empty() && self.resizes.is_empty()
    }

    /// Returns whether a sync would write anything.
    pub fn is_dirty(&self) -> bool {
        self.bytes > 0
    }

    /// Returns the sequence number of the next change.
    pub fn mark(&self) -> u64 {
        self.next_number
    }

    /// Returns the recently synced writes, newest first.
    pub fn past(&self) -> impl Iterator<Item = &Overwrite> {
        self.past.iter().rev()
    }

    /// Returns the length of the settled prefix of a file of `length` bytes.
    pub fn settled(&self, length: u64) -> u64 {
        let overwritten = self.overwrites.iter().map(|overwrite| overwrite.offset);
        let unsettled = overwritten.chain(self.resizes.iter().map(Resize::unsettles_from));
        unsettled.chain(self.written_back_from).chain(self.last_sync_from).fold(length, u64::min)
    }

    pub fn write(&mut self, file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
        if data.is_empty() {
            return Ok(());
        }
        let length = file.metadata()?.len();
        let end = offset + data.len() as u64;
        let overwrite = self.save(file, offset..end, length)?;
        file.write_all_at(data, offset)?;
        self.push(Some(vec![overwrite]), length, length.max(end));
        Ok(())
    }

    pub fn resize(&mut self, file: &File, to: u64) -> io::Result<()> {
        let from = file.metadata()?.len();
        let overwrites = self.save_data(file, to..from, from)?;
        file.set_len(to)?;
        self.push(overwrites, from, to);
        Ok(())
    }

    /// Replaces a range by a hole, without changing the length.
    pub fn erase(&mut self, file: &File, range: Range<u64>) -> io::Result<()> {
        let length = file.metadata()?.len();
        let overwrites = self.save_data(file, range.start..range.end.min(length), length)?;
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        fallocate(file, flags, range.start, range.end - range.start)?;
        self.push(overwrites, length, length);
        Ok(())
    }

    /// Returns the record for overwriting a range of a file of `length` bytes.
    fn save(&self, file: &File, range: Range<u64>, length: u64) -> io::Result<Overwrite> {
        let Range { start: offset, end } = range;
        let mut old = vec![0; end.min(length).saturating_sub(offset) as usize];
        file.read_exact_at(&mut old, offset)?;
        Ok(Overwrite {
            number: self.next_number,
            offset,
            length: end - offset,
            old,
            is_lost: false,
        })
    }

    /// Returns the records for erasing a range, which skip its holes; `None` if they would exceed
    /// [`MAX_BYTES`].
    fn save_data(
        &self,
        file: &File,
        range: Range<u64>,
        length: u64,
    ) -> io::Result<Option<Vec<Overwrite>>> {
        let mut overwrites = Vec::new();
        let mut at = range.start;
        let mut bytes = 0;
        while at < range.end {
            let start = match seek(file, SeekFrom::Data(at)) {
                Ok(start) if start < range.end => start,
                Ok(_) | Err(Errno::NXIO) => break,
                Err(errno) => return Err(errno.into()),
            };
            at = seek(file, SeekFrom::Hole(start))?.min(range.end);
            bytes += at - start;
            if bytes > MAX_BYTES {
                return Ok(None);
            }
            overwrites.push(self.save(file, start..at, length)?);
        }
        Ok(Some(overwrites))
    }

    /// Logs a change. One that was too large to record is written back at once.
    fn push(&mut self, overwrites: Option<Vec<Overwrite>>, from: u64, to: u64) {
        let is_recorded = overwrites.is_some();
        for overwrite in overwrites.into_iter().flatten() {
            if self.may_have_lost {
                self.set_lost(align(overwrite.offset..overwrite.end(), PAGE_BYTES), false);
            }
            self.bytes += overwrite.length + RECORD_BYTES;
            self.overwrites.push(overwrite);
        }
        if from != to {
            self.bytes += RECORD_BYTES;
            self.resizes.push(Resize { number: self.next_number, from, to });
        }
        self.next_number += 1;
        if !is_recorded {
            self.set_lost(WHOLE_FILE, false);
            self.written_back_from = Some(0);
        }
        if !is_recorded || self.bytes > MAX_BYTES {
            self.write_back();
        }
    }

    /// Makes the changes before `mark` durable in the pages that contain `range`, except lost ones.
    /// The length becomes durable as far as it is needed to read those pages, and so do all
    /// truncations.
    pub fn sync(&mut self, mark: u64, range: Range<u64>) {
        let from = self.make_durable(mark, align(range, PAGE_BYTES));
        // A sync without pending changes does not extend the settled prefix.
        self.last_sync_from =
            from.into_iter().chain(self.written_back_from.take()).min().or(self.last_sync_from);
    }

    /// Makes all changes durable, except lost ones, without the program knowing.
    pub fn write_back(&mut self) {
        let from = self.make_durable(self.next_number, WHOLE_FILE);
        debug_assert!(!self.is_dirty(), "only lost changes remain after a write-back");
        self.written_back_from = from.into_iter().chain(self.written_back_from).min();
    }

    /// Marks the changes in the pages that contain `range` as lost.
    pub fn fail_sync(&mut self, range: Range<u64>) {
        self.set_lost(align(range, PAGE_BYTES), true);
    }

    fn set_lost(&mut self, range: Range<u64>, is_lost: bool) {
        self.split_at_ends(&range);
        for overwrite in self.overwrites.iter_mut().filter(|overwrite| overwrite.is_in(&range)) {
            overwrite.is_lost = is_lost;
        }
        self.recount();
    }

    /// Returns the lowest offset that this unsettles.
    fn make_durable(&mut self, mark: u64, range: Range<u64>) -> Option<u64> {
        debug_assert!(self.overwrites.is_sorted_by_key(|overwrite| overwrite.number));
        debug_assert!(self.resizes.is_sorted_by_key(|resize| resize.number));
        let covered = self.resizes.partition_point(|resize| resize.number < mark);
        let committed =
            self.resizes[..covered].iter().rposition(Resize::is_truncation).map_or(0, |at| at + 1);
        let mut from = self.commit_resizes(committed);
        let mut unsettle = |offset: u64| from = Some(from.map_or(offset, |from| from.min(offset)));
        for growth in
            self.resizes[..covered - committed].iter_mut().filter(|growth| growth.from < range.end)
        {
            unsettle(growth.from);
            growth.from = growth.to.min(range.end);
        }
        self.resizes.retain(|resize| resize.from != resize.to);
        self.split_at_ends(&range);
        let is_covered = |overwrite: &mut Overwrite| {
            overwrite.number < mark && !overwrite.is_lost && overwrite.is_in(&range)
        };
        for overwrite in self.overwrites.extract_if(.., is_covered) {
            unsettle(overwrite.offset);
            self.past_bytes += overwrite.old.len() + size_of::<Overwrite>();
            self.past.push_back(overwrite);
        }
        while self.past_bytes > MAX_PAST_BYTES
            && let Some(oldest) = self.past.pop_front()
        {
            self.past_bytes -= oldest.old.len() + size_of::<Overwrite>();
        }
        self.recount();
        from
    }

    /// Makes the first `count` changes of the length durable, and returns the lowest offset that
    /// this unsettles. Data that a durable truncation has removed cannot come back, so its records
    /// are dropped.
    fn commit_resizes(&mut self, count: usize) -> Option<u64> {
        let mut committed: Vec<Resize> = self.resizes.drain(..count).collect();
        let from = committed.iter().map(Resize::unsettles_from).min();
        committed.retain(Resize::is_truncation);
        let mut end = u64::MAX;
        for overwrite in self.overwrites.iter_mut().rev() {
            while let Some(later) =
                committed.pop_if(|truncation| truncation.number >= overwrite.number)
            {
                end = end.min(later.to);
            }
            overwrite.split_off(end);
        }
        self.overwrites.retain(|overwrite| overwrite.length > 0);
        from
    }

    /// Splits records so that each lies either inside or outside `range`.
    fn split_at_ends(&mut self, range: &Range<u64>) {
        let mut index = 0;
        while let Some(overwrite) = self.overwrites.get_mut(index) {
            index += 1;
            let is_inside = |at: &u64| overwrite.offset < *at && *at < overwrite.end();
            if let Some(at) = [range.start, range.end].into_iter().find(is_inside) {
                let rest = overwrite.split_off(at);
                self.overwrites.insert(index, rest);
            }
        }
    }

    fn pending(&self) -> impl Iterator<Item = &Overwrite> {
        self.overwrites.iter().filter(|overwrite| !overwrite.is_lost)
    }

    fn recount(&mut self) {
        let written: u64 = self.pending().map(|overwrite| overwrite.length + RECORD_BYTES).sum();
        self.bytes = written + self.resizes.len() as u64 * RECORD_BYTES;
        self.may_have_lost = self.overwrites.iter().any(|overwrite| overwrite.is_lost);
    }

    /// Simulates a power cut, and returns the number of unsynced bytes lost. The surviving data is
    /// durable but not settled, because the program may never sync it again.
    pub fn lose_power(&mut self, file: &File, loss: PowerLoss, rng: &mut Rng) -> io::Result<u64> {
        self.last_sync_from = Some(self.settled(u64::MAX));
        self.written_back_from = None;
        let visible_length = file.metadata()?.len();
        let survivors = match loss {
            PowerLoss::Everything => self.prefix(0, 0, visible_length),
            PowerLoss::Torn => self.random_prefix(visible_length, rng),
            PowerLoss::Reordered => self.random_subset(visible_length, rng),
        };
        self.commit_resizes(survivors.resizes);
        file.set_len(survivors.length)?;
        let mut lost_bytes = 0;
        for overwrite in self.overwrites.iter().rev() {
            let is_undone =
                |sector: &u64| overwrite.is_lost || !survivors.include(overwrite.number, *sector);
            let undone: Vec<u64> = overwrite.sectors().filter(is_undone).collect();
            for run in undone.chunk_by(|one, next| one + 1 == *next) {
                let Range { start, end } = overwrite.bytes_in(run[0]..run[0] + run.len() as u64);
                lost_bytes += end - start;
                if start < survivors.length {
                    overwrite.undo(file, start..end.min(survivors.length))?;
                }
            }
        }
        self.overwrites.clear();
        self.resizes.clear();
        self.recount();
        Ok(lost_bytes.max(visible_length.abs_diff(survivors.length)))
    }

    /// Returns the length after the first `count` unsynced changes of it.
    fn length_after(&self, count: usize, visible_length: u64) -> u64 {
        self.resizes.get(count).map_or(visible_length, |next| next.from)
    }

    /// Keeps the changes before the one with this `number`, and that one's data before `end`, which
    /// is a multiple of a sector.
    fn prefix(&self, number: u64, end: u64, visible_length: u64) -> Survivors {
        debug_assert_eq!(end % SECTOR_BYTES, 0, "a write tears only between sectors");
        let resizes = self.resizes.partition_point(|resize| resize.number < number);
        let length = match self.resizes.get(resizes) {
            Some(growth) if growth.number == number && end > growth.from => end.min(growth.to),
            Some(_) | None => self.length_after(resizes, visible_length),
        };
        let torn = self
            .pending()
            .filter(|overwrite| overwrite.number == number)
            .flat_map(Overwrite::sectors);
        let sectors =
            torn.filter(|sector| *sector < end / SECTOR_BYTES).map(|sector| (sector, number + 1));
        Survivors { resizes, length, before: number, before_in_sector: sectors.insert_all() }
    }

    fn random_prefix(&self, visible_length: u64, rng: &mut Rng) -> Survivors {
        let written = self.pending().map(|overwrite| overwrite.number);
        let resized = self.resizes.iter().map(|resize| resize.number);
        let numbers: BTreeSet<u64> = written.chain(resized).collect();
        let number =
            numbers.iter().nth(rng.random_range(0..=numbers.len())).copied().unwrap_or(u64::MAX);
        let is_truncation =
            self.resizes.iter().any(|resize| resize.number == number && resize.is_truncation());
        let torn = self.pending().filter(|overwrite| overwrite.number == number && !is_truncation);
        let sectors: Vec<u64> = torn.flat_map(Overwrite::sectors).collect();
        let kept = &sectors[..rng.random_range(0..=sectors.len())];
        self.prefix(number, kept.last().map_or(0, |last| (last + 1) * SECTOR_BYTES), visible_length)
    }

    fn random_subset(&self, visible_length: u64, rng: &mut Rng) -> Survivors {
        // A file that keeps its new length shows more of what happened to its sectors.
        let resizes = if rng.random() {
            self.resizes.len()
        } else {
            rng.random_range(0..=self.resizes.len())
        };
        // What is written after a truncation goes to new blocks, which only the truncated file
        // refers to.
        let lost_truncation = self.resizes[resizes..].iter().find(|resize| resize.is_truncation());
        let limit = lost_truncation.map_or(u64::MAX, |truncation| truncation.number);
        let mut changes: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for overwrite in self.pending().filter(|overwrite| overwrite.number < limit) {
            for sector in overwrite.sectors() {
                changes.entry(sector).or_default().push(overwrite.number);
            }
        }
        let first_lost = |(sector, numbers): (u64, Vec<u64>)| {
            (sector, numbers.get(rng.random_range(0..=numbers.len())).copied().unwrap_or(limit))
        };
        let before_in_sector = changes.into_iter().map(first_lost).insert_all();
        Survivors {
            resizes,
            length: self.length_after(resizes, visible_length),
            before: 0,
            before_in_sector,
        }
    }
}

/// The unsynced changes that survive a power cut.
struct Survivors {
    /// Number of changes of the length.
    resizes: usize,
    length: u64,
    /// Data survives if the number of its change is less than this one, or than its sector's entry
    /// in `before_in_sector`.
    before: u64,
    before_in_sector: BTreeMap<u64, u64>,
}

impl Survivors {
    fn include(&self, number: u64, sector: u64) -> bool {
        number < self.before_in_sector.get(&sector).copied().unwrap_or(self.before)
    }
}
