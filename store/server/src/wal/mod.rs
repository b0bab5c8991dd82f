//! The log on disk: the entries and the hard state of a node, in one sequence of frames.
//!
//! A *frame* is what one group commit wrote: any number of [`PersistBatch`]es, encoded together,
//! under one CRC32C. (Error messages call a frame a *record*.) Each frame is synced with
//! `fdatasync` before the next one is begun. This has two consequences:
//!
//! - entries and hard state that belong together are found together after a crash, or not at all;
//! - a damaged frame followed by an intact frame *had been* durable. That indicates a failing
//!   medium, not a torn write, so the node refuses to open the log ([`StorageError::CorruptLog`]):
//!   truncating the log there would silently lose votes and acknowledged entries (Alagappan et al.,
//!   *Protocol-Aware Recovery for Consensus-Based Storage*, FAST 2018). A damaged frame at the end
//!   of the log is assumed to be the write that the crash interrupted, and is truncated with a
//!   warning. Corruption of the very last frame after its sync is indistinguishable from such a
//!   torn write. This is a known limitation of a log without a second copy.
//!
//! Frames are stored in segments such as `wal-0000000001-00000000000000000001.log`, named by the
//! segment's number and the next log index at its creation. A segment is synced before the next is
//! created, and the directory is synced before the first batch is written to the new segment.
//! An empty file such as `newest-segment-2` then records that the segment exists, so that its loss
//! is noticed. Reopening reads the whole log, and syncs the last segment and the directory.
//!
//! # Compaction
//!
//! [`Wal::compact`] deletes the oldest segments whose entries are all in a durable snapshot. Each
//! segment header repeats the hard state, and recovery needs nothing else from earlier segments. A
//! truncation recorded in a remaining segment may refer to entries of a deleted one, but that is
//! harmless: the entries in a snapshot are committed and never truncated, so it can only refer to
//! entries that have since been overwritten. Segments are deleted oldest first, each durably before
//! the next, so that a crash leaves no gap.
//!
//! [`PersistBatch`]: labrys_raft::PersistBatch

mod frame;
mod recovery;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::VecDeque;

use labrys_raft::{Defect, Defects, Entry, HardState, LogIndex, NodeId, PersistBatch, Recovered};

pub use recovery::Repair;
pub(crate) use recovery::{RecoveredLog, recover, versions};

use crate::disk::{Disk, StorageError, cannot, cannot_sync};
use frame::FramePayload;

/// The format version, stored in every segment header.
pub const FORMAT_VERSION: u32 = 3;

/// Log configuration.
#[derive(Clone, Copy, Debug)]
pub struct WalOptions {
    /// Size at which a new segment is started.
    pub segment_bytes: u64,
    /// Enabled defects.
    pub defects: Defects,
    /// Whether the node is known to have had a log. A new one would then forget its votes.
    pub must_exist: bool,
}

/// A segment file.
#[derive(Clone, Debug, Default)]
struct Segment {
    number: u64,
    name: String,
    bytes: u64,
    /// The highest index of all entries that were ever written to it; 0 if there are none.
    last_index: LogIndex,
}

/// The open log. After the first error it refuses all operations, because the disk's contents are
/// then unknown.
pub struct Wal {
    disk: Box<dyn Disk>,
    node: NodeId,
    options: WalOptions,
    /// The full segments, oldest first.
    closed: VecDeque<Segment>,
    segment: Segment,
    next_frame: u64,
    /// Index of the next entry.
    next_index: LogIndex,
    /// The last hard state written.
    hard_state: HardState,
    /// Defect: a hard state that is held back until the next frame.
    deferred: Option<HardState>,
    failed: bool,
    buffer: Vec<u8>,
}

/// The result of [`Wal::open`].
pub struct Opened {
    /// The log, open for writing.
    pub wal: Wal,
    /// The recovered entries and hard state.
    pub recovered: Recovered,
    /// The repair made, if any; to be logged as a warning.
    pub repair: Option<Repair>,
}

/// Defect: replaces the hard state in `batches` with `earlier`, and returns the replaced one.
fn defer_hard_state(batches: &mut [PersistBatch], earlier: Option<HardState>) -> Option<HardState> {
    let latest = batches.iter_mut().filter_map(|batch| batch.hard_state.take()).last();
    if let Some(first) = batches.first_mut() {
        first.hard_state = earlier;
    }
    latest
}

/// Returns the file name of a segment that starts at log index `next_index`.
pub fn segment_name(segment: u64, next_index: LogIndex) -> String {
    format!("wal-{segment:010}-{:020}.log", next_index.0)
}

/// Returns a whole segment that can be the first of a log. `entries` begin at `next_index`.
pub(crate) fn encode_segment(
    node: NodeId,
    segment: u64,
    next_index: LogIndex,
    hard_state: HardState,
    entries: &[Entry],
) -> Result<Vec<u8>, StorageError> {
    let version = FORMAT_VERSION;
    let header = FramePayload::Segment { version, node, segment, next_index, hard_state };
    let batches = entries.iter().map(|entry| vec![entry.clone()]);
    // The empty frame comes last, so that damage to an entry is never taken for a torn write.
    let changes = batches.chain([Vec::new()]).map(|entries| {
        FramePayload::Changes(vec![PersistBatch { entries, ..PersistBatch::default() }].into())
    });
    let mut bytes = Vec::new();
    for (number, payload) in (1..).zip([header].into_iter().chain(changes)) {
        bytes.extend(frame::encode(number, &payload, Vec::new())?);
    }
    Ok(bytes)
}

/// How the file that names the newest segment begins.
const NEWEST: &str = "newest-segment-";

impl Wal {
    /// Opens the log of `node`, creating it or repairing a torn tail as needed. Everything returned
    /// is durable, even if a crashed process wrote it without syncing.
    pub fn open(
        mut disk: Box<dyn Disk>,
        node: NodeId,
        options: WalOptions,
    ) -> Result<Opened, StorageError> {
        let mut found = recover(disk.as_mut(), node, options.defects, FORMAT_VERSION)?;
        let segment = found.segments.pop_back();
        let is_new = segment.is_none();
        if is_new && options.must_exist {
            return Err(StorageError::damaged("the log", "it has no intact record"));
        }
        let mut wal = Wal {
            disk,
            node,
            options,
            closed: found.segments,
            segment: segment.unwrap_or_default(),
            next_frame: found.next_frame,
            next_index: found.next_index,
            hard_state: found.hard_state,
            deferred: None,
            failed: false,
            buffer: Vec::new(),
        };
        if is_new {
            wal.begin_segment()?;
        }
        let recovered = Recovered {
            hard_state: found.hard_state,
            entries: found.entries,
            ..Recovered::default()
        };
        Ok(Opened { wal, recovered, repair: found.repair })
    }

    /// Writes `batches` in their order as one frame and returns when it is durable.
    pub fn write(&mut self, batches: &[PersistBatch]) -> Result<(), StorageError> {
        if self.failed {
            return Err(StorageError::FailedBefore);
        }
        // Assume failure, so that any early return leaves the log unusable. Only success clears the
        // flag.
        self.failed = true;
        if self.segment.bytes >= self.options.segment_bytes {
            self.begin_segment()?;
        }
        let mut changes = Cow::Borrowed(batches);
        if self.options.defects.has(Defect::HardStateAndEntriesNotAtomic) {
            self.deferred = defer_hard_state(changes.to_mut(), self.deferred.take());
        }
        self.write_frame(&FramePayload::Changes(changes))?;
        batches.iter().for_each(|batch| self.note(batch));
        self.failed = false;
        Ok(())
    }

    /// Drops the segments whose entries are all at or below `up_to`, which a durable snapshot
    /// contains.
    pub fn compact(&mut self, up_to: LogIndex) -> Result<(), StorageError> {
        while self.compact_one(up_to)? {}
        Ok(())
    }

    /// Deletes the oldest segment if all its entries are at or below `up_to`, and returns whether
    /// it did. Deleting one segment at a time lets the caller write between deletions, which can be
    /// slow.
    pub fn compact_one(&mut self, up_to: LogIndex) -> Result<bool, StorageError> {
        if self.failed {
            return Err(StorageError::FailedBefore);
        }
        let Some(oldest) = self.closed.front().filter(|segment| segment.last_index <= up_to) else {
            return Ok(false);
        };
        self.failed = true;
        let name = oldest.name.clone();
        self.disk.remove(&name).map_err(cannot("remove", &name))?;
        self.sync_directory()?;
        self.closed.pop_front();
        self.failed = false;
        Ok(true)
    }

    /// Starts a new segment even if the current one is not full, so that compaction can delete the
    /// current one.
    pub fn rotate(&mut self) -> Result<(), StorageError> {
        if self.failed {
            return Err(StorageError::FailedBefore);
        }
        self.failed = true;
        self.begin_segment()?;
        self.failed = false;
        Ok(())
    }

    /// Returns the index of the next entry.
    pub fn next_index(&self) -> LogIndex {
        self.next_index
    }

    /// Returns the total size of all segments.
    pub fn bytes(&self) -> u64 {
        self.closed.iter().map(|segment| segment.bytes).sum::<u64>() + self.segment.bytes
    }

    fn note(&mut self, batch: &PersistBatch) {
        if let Some(index) = batch.reset_after {
            self.next_index = index.next();
        }
        self.next_index = batch.truncate_from.unwrap_or(self.next_index);
        if let Some(last) = batch.entries.last() {
            self.next_index = last.index.next();
            self.segment.last_index = self.segment.last_index.max(last.index);
        }
        self.hard_state = batch.hard_state.unwrap_or(self.hard_state);
    }

    /// Starts a new segment. The previous one needs no sync, because every frame was synced when it
    /// was written.
    fn begin_segment(&mut self) -> Result<(), StorageError> {
        let number = self.segment.number + 1;
        let next =
            Segment { number, name: segment_name(number, self.next_index), ..Segment::default() };
        let previous = std::mem::replace(&mut self.segment, next);
        if previous.number > 0 {
            self.closed.push_back(previous);
        }
        let name = &self.segment.name;
        self.disk.create(name).map_err(cannot("create", name))?;
        let header = FramePayload::Segment {
            version: FORMAT_VERSION,
            node: self.node,
            segment: number,
            next_index: self.next_index,
            hard_state: self.hard_state,
        };
        self.write_frame(&header)?;
        if self.options.defects.has(Defect::NoDirFsync) {
            return Ok(());
        }
        self.sync_directory()?;
        self.mark_newest()
    }

    /// Needs no sync: if a crash undoes it, only the loss of this one segment goes unnoticed. The
    /// loss of a first segment is the loss of the whole log, which `must_exist` covers.
    fn mark_newest(&mut self) -> Result<(), StorageError> {
        let number = self.segment.number;
        if number == 1 || self.options.defects.has(Defect::MidLogCorruptionTruncates) {
            return Ok(());
        }
        let [old, new] = [number - 1, number].map(|number| format!("{NEWEST}{number}"));
        self.disk.create(&new).map_err(cannot("create", &new))?;
        self.disk.remove(&old).map_err(cannot("remove", &old))
    }

    fn sync_directory(&mut self) -> Result<(), StorageError> {
        self.disk.sync_directory().map_err(cannot_sync("the data directory"))
    }

    fn write_frame(&mut self, payload: &FramePayload<'_>) -> Result<(), StorageError> {
        let name = &self.segment.name;
        self.buffer = frame::encode(self.next_frame, payload, std::mem::take(&mut self.buffer))?;
        let appended = self.disk.append(name, &self.buffer);
        match appended.map_err(cannot("append to", name)) {
            Err(StorageError::Full { .. })
                if self.options.defects.has(Defect::DiskFullSwallowed) => {}
            written => written?,
        }
        let mut synced = self.disk.sync(name);
        if synced.is_err() && self.options.defects.has(Defect::FsyncFailureRetry) {
            synced = self.disk.sync(name);
        }
        synced.map_err(cannot_sync(name))?;
        self.next_frame += 1;
        self.segment.bytes += self.buffer.len() as u64;
        Ok(())
    }
}
