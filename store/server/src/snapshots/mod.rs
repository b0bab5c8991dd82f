//! Snapshot files: writing, receiving, reading and recovery.
//!
//! A file is written under a temporary name, synced and renamed, and then the directory is synced. A file with a final name,
//! `snapshot-INDEX-TERM.snap`, is therefore complete. The `file` module describes the format.
//!
//! # Corruption
//!
//! A file with a final name was once durable, so corruption means a failing medium. The node may have acknowledged the snapshot's
//! entries and deleted them from its log. A corrupt snapshot is therefore skipped, with a warning, only if its state can be rebuilt
//! from the log, alone or together with an older snapshot. Otherwise the node refuses to start, as it does for corruption in the middle
//! of the log (`docs/decisions/005-state-in-memory.md`).
//!
//! Complexity: O(bytes). Files are streamed, never held in memory as a whole.

pub mod backup;
mod file;
#[cfg(test)]
mod tests;

use std::io::Write;

use bytes::Bytes;
use labrys_raft::{Defect, Defects, Entry, LogIndex, Snapshot, SnapshotPoint, Term};

use crate::disk::{Disk, StorageError};
use crate::machine::{Machine, MachineOptions, MachineSnapshot};
use file::{Body, BodyReader};

/// Returns the file name of a snapshot.
pub fn snapshot_name(index: LogIndex, term: Term) -> String {
    format!("snapshot-{:020}-{:010}.snap", index.0, term.0)
}

/// Temporary name of a local snapshot.
const TAKING: &str = "snapshot-taking.tmp";
/// Temporary name of an incoming snapshot.
const RECEIVING: &str = "snapshot-receiving.tmp";

/// The snapshot files of a node.
pub struct SnapshotStore {
    disk: Box<dyn Disk>,
    options: MachineOptions,
    defects: Defects,
    receiving: Option<Receiving>,
}

struct Receiving {
    snapshot: Snapshot,
    body: Body,
}

/// The result of receiving a chunk.
#[allow(missing_docs, reason = "the variants document their fields")]
pub enum Received {
    /// The snapshot is written up to byte `end`.
    Part { end: u64 },
    /// The snapshot is complete and durable, and decodes to this state machine.
    Whole(Box<Machine>),
    /// The snapshot failed verification and was discarded.
    Damaged,
}

/// The snapshots found at startup.
pub struct Found {
    /// The newest usable snapshot, with its state machine.
    pub newest: Option<(Snapshot, Machine)>,
    /// The corrupt snapshots that were skipped; to be logged as warnings.
    pub skipped: Vec<StorageError>,
}

impl SnapshotStore {
    /// Opens the snapshots on `disk`, and removes incomplete ones.
    pub fn open(
        disk: Box<dyn Disk>,
        options: MachineOptions,
        defects: Defects,
    ) -> Result<SnapshotStore, StorageError> {
        let mut store = SnapshotStore { disk, options, defects, receiving: None };
        store.remove(TAKING)?;
        store.remove(RECEIVING)?;
        Ok(store)
    }

    /// Loads the newest usable snapshot, given the recovered log `entries`.
    pub fn find_newest(&mut self, entries: &[Entry]) -> Result<Found, StorageError> {
        let mut skipped = Vec::new();
        for (index, term) in self.listed()?.into_iter().rev() {
            let name = snapshot_name(index, term);
            match self.load(&name, index, term) {
                Ok(found) => {
                    self.check_skipped(&skipped, found.0.index(), entries)?;
                    let skipped = skipped.into_iter().map(|(_, error)| error).collect();
                    return Ok(Found { newest: Some(found), skipped });
                }
                Err(error @ StorageError::DamagedSnapshot { .. }) => skipped.push(((index, term), error)),
                Err(error) => return Err(error),
            }
        }
        self.check_skipped(&skipped, LogIndex(0), entries)?;
        Ok(Found { newest: None, skipped: skipped.into_iter().map(|(_, error)| error).collect() })
    }

    /// Checks that the newest skipped snapshot is not needed: the log must hold every entry after index `base`, up to and including
    /// that snapshot's last entry.
    fn check_skipped(
        &self,
        skipped: &[((LogIndex, Term), StorageError)],
        base: LogIndex,
        entries: &[Entry],
    ) -> Result<(), StorageError> {
        let Some(((index, term), StorageError::DamagedSnapshot { file, detail, .. })) = skipped.first()
        else {
            return Ok(());
        };
        let has_no_gap = entries.first().is_some_and(|first| first.index <= base.next());
        let reaches_snapshot = entries.iter().any(|entry| (entry.index, entry.term) == (*index, *term));
        if has_no_gap && reaches_snapshot {
            return Ok(());
        }
        Err(StorageError::IrreplaceableSnapshot { file: file.clone(), detail: detail.clone(), index: *index })
    }

    /// Durably writes the state at `point`. Calls `should_continue` periodically. If it returns false, abandons the snapshot and
    /// returns `None`.
    pub fn take(
        &mut self,
        point: SnapshotPoint,
        machine: &MachineSnapshot,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<Option<Snapshot>, StorageError> {
        let name = snapshot_name(point.index, point.term);
        let mut temporary = TAKING;
        if self.defects.has(Defect::SnapshotNotAtomicFile) {
            self.drop_below(point.index)?;
            temporary = &name;
        }
        self.remove(temporary)?;
        let mut body = Body::begin(self.disk.as_mut(), temporary)?;
        let mut writer = file::BodyWriter::new(&mut body, self.disk.as_mut(), should_continue);
        let written = machine.write_to(&mut writer).and_then(|()| writer.flush());
        if !should_continue() {
            return Ok(None);
        }
        written.map_err(|source| StorageError::of("write to", temporary, source))?;
        let snapshot = Snapshot { point, length_bytes: body.length(), checksum: body.checksum() };
        body.end(self.disk.as_mut(), &snapshot)?;
        self.sync_and_rename(temporary, &name)?;
        Ok(Some(snapshot))
    }

    /// Writes a chunk of an incoming snapshot. An `offset` of 0 restarts the snapshot.
    pub fn receive(
        &mut self,
        snapshot: &Snapshot,
        offset: u64,
        data: &[u8],
    ) -> Result<Received, StorageError> {
        if offset == 0 {
            self.remove(RECEIVING)?;
            let body = Body::begin(self.disk.as_mut(), RECEIVING)?;
            self.receiving = Some(Receiving { snapshot: snapshot.clone(), body });
        }
        let expected = self
            .receiving
            .as_mut()
            .filter(|receiving| receiving.snapshot == *snapshot && receiving.body.length() == offset);
        let Some(receiving) = expected else {
            return Ok(Received::Damaged); // Unreachable with a correct core. Triggers a full resend.
        };
        receiving.body.append(self.disk.as_mut(), data)?;
        let end = receiving.body.length();
        if end < snapshot.length_bytes {
            return Ok(Received::Part { end });
        }
        self.complete()
    }

    /// Verifies a fully received snapshot, and makes it durable under its final name.
    fn complete(&mut self) -> Result<Received, StorageError> {
        let Some(Receiving { snapshot, body }) = self.receiving.take() else { return Ok(Received::Damaged) };
        if (body.length(), body.checksum()) != (snapshot.length_bytes, snapshot.checksum) {
            self.remove(RECEIVING)?;
            return Ok(Received::Damaged);
        }
        body.end(self.disk.as_mut(), &snapshot)?;
        // Decode the snapshot before making it durable, because a durable snapshot may replace the log and so must be usable.
        let machine = self.restore(RECEIVING, &snapshot)?;
        self.sync_and_rename(RECEIVING, &snapshot_name(snapshot.index(), snapshot.term()))?;
        Ok(Received::Whole(Box::new(machine)))
    }

    /// Reads a chunk of snapshot `index`, or returns `None` if that snapshot has been removed. Reading the first chunk verifies the
    /// whole file, so that corruption is found before the transfer instead of after it.
    pub fn read(&self, index: LogIndex, offset: u64, length: u64) -> Result<Option<Bytes>, StorageError> {
        let Some((_, term)) = self.listed()?.into_iter().find(|(found, _)| *found == index) else {
            return Ok(None);
        };
        let name = snapshot_name(index, term);
        if offset == 0 {
            let snapshot = file::describe(self.disk.as_ref(), &name)?;
            BodyReader::new(self.disk.as_ref(), &name, snapshot.length_bytes).verify(snapshot.checksum)?;
        }
        let bytes = self.disk.read_range(&name, file::HEADER_BYTES + offset, length);
        bytes.map(|bytes| Some(Bytes::from(bytes))).map_err(|source| StorageError::of("read", &name, source))
    }

    /// Removes the snapshots below `index`. The removal need not be durable.
    pub fn drop_below(&mut self, index: LogIndex) -> Result<(), StorageError> {
        for (old, term) in self.listed()?.into_iter().filter(|(found, _)| *found < index) {
            self.remove(&snapshot_name(old, term))?;
        }
        Ok(())
    }

    /// Returns the index and term of each snapshot, parsed from the file names, oldest first.
    fn listed(&self) -> Result<Vec<(LogIndex, Term)>, StorageError> {
        let names = self.disk.list();
        let names = names.map_err(|source| StorageError::of("list", "the data directory", source))?;
        let position = |name: &String| {
            let (index, term) = name.strip_prefix("snapshot-")?.strip_suffix(".snap")?.split_once('-')?;
            Some((LogIndex(index.parse().ok()?), Term(term.parse().ok()?)))
        };
        let mut listed: Vec<(LogIndex, Term)> = names.iter().filter_map(position).collect();
        listed.sort_unstable();
        Ok(listed)
    }

    fn load(&mut self, name: &str, index: LogIndex, term: Term) -> Result<(Snapshot, Machine), StorageError> {
        let snapshot = file::describe(self.disk.as_ref(), name)?;
        if (snapshot.index(), snapshot.term()) != (index, term) {
            let detail = format!("its footer names entry {}", snapshot.index());
            return Err(StorageError::damaged(name, &detail));
        }
        let machine = self.restore(name, &snapshot)?;
        Ok((snapshot, machine))
    }

    /// Decodes the state machine in a complete file.
    fn restore(&self, name: &str, snapshot: &Snapshot) -> Result<Machine, StorageError> {
        let mut body = BodyReader::new(self.disk.as_ref(), name, snapshot.length_bytes);
        let restored = Machine::restore(&mut body, snapshot.index(), self.options, self.defects);
        // Check the checksum first: a decoding error in a corrupt file is only a symptom.
        body.verify(snapshot.checksum)?;
        restored.map_err(|source| StorageError::UnusableSnapshot {
            file: name.to_owned(),
            detail: source.to_string(),
        })
    }

    /// Syncs a complete file and durably gives it its final name.
    fn sync_and_rename(&mut self, temporary: &str, name: &str) -> Result<(), StorageError> {
        self.disk.sync(temporary).map_err(|source| StorageError::of_sync(temporary, source))?;
        if temporary != name {
            self.disk
                .rename(temporary, name)
                .map_err(|source| StorageError::of("rename", temporary, source))?;
        }
        if self.defects.has(Defect::NoDirFsync) {
            return Ok(());
        }
        self.disk.sync_directory().map_err(|source| StorageError::of_sync("the data directory", source))
    }

    fn remove(&mut self, name: &str) -> Result<(), StorageError> {
        self.disk.remove(name).map_err(|source| StorageError::of("remove", name, source))
    }
}
