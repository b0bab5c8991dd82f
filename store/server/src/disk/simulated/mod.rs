//! An in-memory disk that loses, tears and fails writes as a real one may.
//!
//! Processes see the *volatile* view; the *durable* view is what a power loss is guaranteed to
//! preserve. A power loss may cut each file's unsynced data off at any length, and may lose any of
//! the blocks before the cut (lost blocks read as zeros, as on ext4). It keeps a prefix of the
//! unsynced directory operations. The caller supplies these choices, so that a property test or a
//! seeded simulation can control them.
//!
//! A process crash is different: the page cache survives it. The next process reads everything that
//! was written, although the unsynced part is still not durable. This catches programs that assume
//! that readable data is durable.

mod pages;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use super::{Disk, PageFile};
use crate::lock;
use pages::{Overwrites, SimulatedPages};

/// The error of an injected disk failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// `ENOSPC`.
    NoSpace,
    /// `EIO`.
    InputOutput,
}

impl FailureKind {
    fn error(self) -> io::Error {
        match self {
            FailureKind::NoSpace => io::Error::from_raw_os_error(28),
            FailureKind::InputOutput => io::Error::from_raw_os_error(5),
        }
    }
}

/// A function that makes the choices during a power loss: given `limit`, returns a number in
/// `0..=limit`.
pub type PowerLoss<'a> = &'a mut dyn FnMut(u64) -> u64;

/// The unit in which unsynced data is kept or lost.
const BLOCK_BYTES: usize = 64;

type FileId = u64;

#[derive(Clone, Debug, Default)]
struct FileContent {
    volatile: Vec<u8>,
    durable: Vec<u8>,
    /// Length of the prefix known to be equal in both views, so that a sync copies only new data.
    common_prefix: usize,
    /// The range that a failed sync marked clean without writing. It stays readable but is never
    /// written.
    dropped: Option<(usize, usize)>,
    /// Start of the data that the last sync made durable; `None` before the first sync.
    last_sync_from: Option<usize>,
    /// Set for a [`PageFile`].
    overwrites: Option<Overwrites>,
}

impl FileContent {
    /// Returns the *settled* length: the length that was already durable before the last sync.
    /// Returns 0 for a file that was just truncated, because its new end may fall within the data
    /// of any earlier sync.
    fn settled(&self) -> usize {
        if self.overwrites.is_some() {
            return self.durable.len();
        }
        let common_prefix =
            if self.durable.len() > self.common_prefix { 0 } else { self.common_prefix };
        self.last_sync_from.map_or(common_prefix, |from| from.min(common_prefix))
    }

    /// Makes all written data durable, except a range dropped by a failed sync.
    fn sync(&mut self) {
        if self.durable.len() > self.common_prefix {
            self.last_sync_from = Some(0);
        } else if self.volatile.len() > self.common_prefix {
            self.last_sync_from = Some(self.common_prefix);
        }
        self.durable.truncate(self.common_prefix);
        self.durable.extend_from_slice(&self.volatile[self.common_prefix..]);
        self.common_prefix = self.volatile.len();
        if let Some((from, to)) = self.dropped {
            let to = to.min(self.durable.len());
            let from = from.min(to);
            self.durable[from..to].fill(0);
            self.common_prefix = from;
        }
    }

    /// Sets both views to `surviving`, the content after a power loss. The settled length does not
    /// grow, because data is settled only once a later sync follows it, and the next process might
    /// never sync this file.
    fn settle(&mut self, surviving: Vec<u8>) {
        self.last_sync_from = Some(self.settled());
        self.common_prefix = surviving.len();
        self.volatile.clone_from(&surviving);
        self.durable = surviving;
        self.dropped = None;
    }
}

/// An injected corruption, with the original bytes needed to undo it.
#[derive(Clone, Debug)]
pub struct Corrupted {
    file: FileId,
    /// How many overwrites of the file came before.
    overwrites: usize,
    volatile: Option<Damage>,
    durable: Option<Damage>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Damage {
    offset: usize,
    original: Vec<u8>,
    /// The corrupted bytes; empty if the file was truncated at `offset`.
    corrupted: Vec<u8>,
}

impl Corrupted {
    /// Returns whether both corruptions affect the same bytes, in which case they cannot be undone
    /// independently.
    pub fn overlaps(&self, other: &Corrupted) -> bool {
        let both = [(&self.volatile, &other.volatile), (&self.durable, &other.durable)];
        let overlap = |(one, other): (&Option<Damage>, &Option<Damage>)| {
            one.as_ref().zip(other.as_ref()).is_some_and(|(one, other)| one.overlaps(other))
        };
        self.file == other.file && both.into_iter().any(overlap)
    }
}

impl Damage {
    /// Returns the exclusive end of the affected range.
    fn end(&self) -> usize {
        if self.corrupted.is_empty() { usize::MAX } else { self.offset + self.corrupted.len() }
    }

    fn overlaps(&self, other: &Damage) -> bool {
        self.offset < other.end() && other.offset < self.end()
    }

    fn between(before: &[u8], after: &[u8]) -> Option<Damage> {
        if after.len() < before.len() {
            return Some(Damage {
                offset: after.len(),
                original: before[after.len()..].to_vec(),
                corrupted: Vec::new(),
            });
        }
        let differs = |at: &usize| before[*at] != after[*at];
        let first = (0..before.len()).find(differs)?;
        let last = (0..before.len()).rfind(differs)?;
        Some(Damage {
            offset: first,
            original: before[first..=last].to_vec(),
            corrupted: after[first..=last].to_vec(),
        })
    }

    fn repair(&self, view: &mut Vec<u8>) {
        let end = self.offset + self.corrupted.len();
        if self.corrupted.is_empty() && view.len() == self.offset {
            view.extend_from_slice(&self.original);
        } else if !self.corrupted.is_empty()
            && view.get(self.offset..end) == Some(&self.corrupted[..])
        {
            view[self.offset..end].copy_from_slice(&self.original);
        }
    }
}

#[derive(Clone, Debug)]
enum DirectoryChange {
    Create(String, FileId),
    Rename(String, String),
    Remove(String),
}

/// The remaining lifetime of the current process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Lifetime {
    #[default]
    Endless,
    /// The process completes this many more mutating operations, and crashes during the one after
    /// them.
    Left(u64),
    Killed,
}

/// When the process crashed.
enum Killed {
    /// During the current operation.
    Now,
    Before,
}

impl From<Killed> for io::Error {
    fn from(_: Killed) -> io::Error {
        io::Error::other("the process has stopped")
    }
}

#[derive(Debug, Default)]
struct State {
    files: BTreeMap<FileId, FileContent>,
    volatile_names: BTreeMap<String, FileId>,
    durable_names: BTreeMap<String, FileId>,
    unsynced_changes: Vec<DirectoryChange>,
    next_id: FileId,
    fail_append: Option<FailureKind>,
    fail_sync: Option<FailureKind>,
    /// Like `fail_sync`, but only once.
    fail_next_sync: Option<FailureKind>,
    life: Lifetime,
    sync_count: u64,
}

/// An in-memory disk. Clones share their state, as consecutive processes share a disk.
#[derive(Clone, Debug, Default)]
pub struct SimulatedDisk {
    state: Arc<Mutex<State>>,
}

fn change_names(names: &mut BTreeMap<String, FileId>, change: &DirectoryChange) {
    match change {
        DirectoryChange::Create(name, id) => {
            names.insert(name.clone(), *id);
        }
        DirectoryChange::Rename(from, to) => {
            if let Some(id) = names.remove(from) {
                names.insert(to.clone(), id);
            }
        }
        DirectoryChange::Remove(name) => {
            names.remove(name);
        }
    }
}

/// Returns the content of `file` after a power loss.
fn tear(file: &FileContent, choose: PowerLoss<'_>) -> Vec<u8> {
    if file.dropped.is_some() {
        return file.durable.clone();
    }
    let rest = file.volatile[file.common_prefix..].iter().zip(&file.durable[file.common_prefix..]);
    let common = file.common_prefix + rest.take_while(|(a, b)| a == b).count();
    if common == file.volatile.len() && common == file.durable.len() {
        return file.durable.clone();
    }
    // An unsynced truncation may or may not have happened.
    let base =
        if file.durable.len() > common && choose(1) == 0 { file.durable.len() } else { common };
    let mut surviving = file.durable[..base].to_vec();
    if base == common {
        let unsynced = &file.volatile[common..];
        let kept = usize::try_from(choose(unsynced.len() as u64)).unwrap_or(0);
        for block in unsynced[..kept].chunks(BLOCK_BYTES) {
            match choose(SimulatedDisk::HOLE_LIMIT) {
                0 => surviving.extend(std::iter::repeat_n(0, block.len())),
                _ => surviving.extend_from_slice(block),
            }
        }
    }
    surviving
}

impl SimulatedDisk {
    /// The `limit` passed to [`PowerLoss`] for each unsynced block; choosing 0 loses the block.
    /// This value does not identify a choice about a block with certainty, because the limits of
    /// other choices are lengths or counts, which may happen to equal it.
    pub const HOLE_LIMIT: u64 = 3;

    /// Creates an empty disk.
    pub fn new() -> SimulatedDisk {
        SimulatedDisk::default()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Lets `operations` more mutating operations complete, and crashes the process during the one
    /// after them. An interrupted append writes half of its data; any other interrupted operation
    /// has no effect. All later mutations fail until [`SimulatedDisk::start_process`].
    pub fn kill_process_after(&self, operations: u64) {
        self.state().life = Lifetime::Left(operations);
    }

    /// Starts the next process, which sees all earlier writes, durable or not. Returns whether
    /// [`SimulatedDisk::kill_process_after`] crashed the previous one.
    pub fn start_process(&self) -> bool {
        self.clear_failures();
        std::mem::take(&mut self.state().life) == Lifetime::Killed
    }

    /// Simulates a power loss: `choose` decides which unsynced data survives. The result is
    /// durable.
    pub fn lose_power(&self, choose: PowerLoss<'_>) {
        let mut state = self.state();
        let changes = std::mem::take(&mut state.unsynced_changes);
        let kept = usize::try_from(choose(changes.len() as u64)).unwrap_or(0);
        for change in &changes[..kept] {
            change_names(&mut state.durable_names, change);
        }
        state.volatile_names = state.durable_names.clone();
        for file in state.files.values_mut() {
            let surviving = if file.overwrites.is_some() {
                pages::tear(file, choose)
            } else {
                tear(file, choose)
            };
            file.settle(surviving);
        }
        state.drop_unlinked();
        drop(state);
        self.start_process();
    }

    /// Clears all injected failures.
    pub fn clear_failures(&self) {
        let mut state = self.state();
        (state.fail_append, state.fail_sync, state.fail_next_sync) = (None, None, None);
    }

    /// Returns the visible files and their lengths, sorted by name.
    #[cfg(test)]
    pub fn files(&self) -> Vec<(String, usize)> {
        let state = self.state();
        let length = |id: &FileId| state.files.get(id).map_or(0, |file| file.volatile.len());
        state.volatile_names.iter().map(|(name, id)| (name.clone(), length(id))).collect()
    }

    /// Makes all further appends fail after writing half of their data.
    pub fn fail_appends(&self, kind: FailureKind) {
        self.state().fail_append = Some(kind);
    }

    /// Makes all further syncs fail.
    pub fn fail_syncs(&self, kind: FailureKind) {
        self.state().fail_sync = Some(kind);
    }

    /// Makes the next file sync fail. Later syncs succeed but never write the data that it missed,
    /// because the kernel has marked those pages clean (Rebello et al., *Can Applications Recover
    /// from fsync Failures?*, ATC 2020).
    pub fn fail_next_sync(&self, kind: FailureKind) {
        self.state().fail_next_sync = Some(kind);
    }

    /// Flips one bit of a file in both views, like a failing medium.
    #[cfg(test)]
    pub(crate) fn flip_bit(&self, name: &str, offset: usize, bit: u8) {
        let flip = |bytes: &mut Vec<u8>| {
            if let Some(byte) = bytes.get_mut(offset) {
                *byte ^= 1 << bit;
            }
        };
        assert!(self.corrupt(name, flip).is_some());
    }

    /// Returns the visible files by name, each with the length that was durable before its last
    /// sync. Recovery cannot distinguish corruption beyond that length from a torn write.
    pub fn settled_files(&self) -> Vec<(String, usize)> {
        let state = self.state();
        let settled = |id: &FileId| state.files.get(id).map_or(0, FileContent::settled);
        state.volatile_names.iter().map(|(name, id)| (name.clone(), settled(id))).collect()
    }

    /// Applies `corrupt`, which may modify or truncate the bytes, to both views of a file. Returns
    /// `None` if nothing changed.
    pub fn corrupt(&self, name: &str, mut corrupt: impl FnMut(&mut Vec<u8>)) -> Option<Corrupted> {
        let mut state = self.state();
        let id = state.volatile_names.get(name).copied()?;
        let file = state.files.get_mut(&id)?;
        let mut damage = |view: &mut Vec<u8>| {
            let before = view.clone();
            corrupt(view);
            Damage::between(&before, view)
        };
        let volatile = damage(&mut file.volatile);
        let durable = damage(&mut file.durable);
        file.common_prefix = file.common_prefix.min(file.volatile.len()).min(file.durable.len());
        let is_any = volatile.is_some() || durable.is_some();
        let overwrites = file.overwrites.as_ref().map_or(0, Overwrites::count);
        is_any.then_some(Corrupted { file: id, overwrites, volatile, durable })
    }

    /// Undoes a corruption, unless its bytes have since been overwritten.
    pub fn repair(&self, corrupted: &Corrupted) {
        let mut state = self.state();
        let Some(file) = state.files.get_mut(&corrupted.file) else { return };
        for (view, damage) in
            [(&mut file.volatile, &corrupted.volatile), (&mut file.durable, &corrupted.durable)]
        {
            match (damage, &file.overwrites) {
                (Some(damage), Some(overwrites)) => {
                    overwrites.repair(damage, corrupted.overwrites, view)
                }
                (Some(damage), None) => damage.repair(view),
                (None, _) => {}
            }
        }
    }

    /// Returns the number of file syncs.
    pub fn sync_count(&self) -> u64 {
        self.state().sync_count
    }
}

impl State {
    fn file(&mut self, name: &str) -> io::Result<&mut FileContent> {
        let id = self.volatile_names.get(name).ok_or(io::ErrorKind::NotFound)?;
        Ok(self.files.get_mut(id).ok_or(io::ErrorKind::NotFound)?)
    }

    /// Frees the files that have no name in either view.
    fn drop_unlinked(&mut self) {
        let State { files, volatile_names, durable_names, .. } = self;
        let named: BTreeSet<FileId> =
            volatile_names.values().chain(durable_names.values()).copied().collect();
        files.retain(|id, _| named.contains(id));
    }

    fn change(&mut self, change: DirectoryChange) {
        change_names(&mut self.volatile_names, &change);
        self.unsynced_changes.push(change);
    }

    /// Counts one operation against the process's lifetime.
    fn spend_operation(&mut self) -> Result<(), Killed> {
        match &mut self.life {
            Lifetime::Endless => Ok(()),
            Lifetime::Killed => Err(Killed::Before),
            Lifetime::Left(0) => {
                self.life = Lifetime::Killed;
                Err(Killed::Now)
            }
            Lifetime::Left(operations) => {
                *operations -= 1;
                Ok(())
            }
        }
    }
}

impl Disk for SimulatedDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state().volatile_names.keys().cloned().collect())
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        Ok(self.state().file(name)?.volatile.clone())
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        if state.volatile_names.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        state.spend_operation()?;
        let id = state.next_id;
        state.next_id += 1;
        state.files.insert(id, FileContent::default());
        state.change(DirectoryChange::Create(name.to_owned(), id));
        Ok(())
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.state();
        let killed = state.spend_operation().err();
        let failure = state.fail_append;
        let written = match (&killed, failure) {
            (Some(Killed::Before), _) => 0,
            (Some(Killed::Now), _) | (None, Some(_)) => bytes.len() / 2,
            (None, None) => bytes.len(),
        };
        state.file(name)?.volatile.extend_from_slice(&bytes[..written]);
        match (killed, failure) {
            (Some(killed), _) => Err(killed.into()),
            (None, Some(kind)) => Err(kind.error()),
            (None, None) => Ok(()),
        }
    }

    fn truncate(&mut self, name: &str, length_bytes: u64) -> io::Result<()> {
        let length = usize::try_from(length_bytes).unwrap_or(usize::MAX);
        let mut state = self.state();
        state.spend_operation()?;
        let file = state.file(name)?;
        file.volatile.truncate(length);
        file.common_prefix = file.common_prefix.min(length);
        Ok(())
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        state.spend_operation()?;
        if let Some(kind) = state.fail_sync {
            return Err(kind.error());
        }
        state.sync_count += 1;
        let failure = state.fail_next_sync.take();
        let file = state.file(name)?;
        if file.overwrites.is_some() {
            return pages::sync(file, failure);
        }
        if let Some(kind) = failure {
            let from = file.dropped.map_or(file.common_prefix, |(from, _)| from);
            file.dropped = Some((from, file.volatile.len()));
            return Err(kind.error());
        }
        file.sync();
        Ok(())
    }

    fn open_pages(&self, name: &str) -> io::Result<Box<dyn PageFile>> {
        self.state().file(name)?.overwrites.get_or_insert_default();
        Ok(Box::new(SimulatedPages { disk: self.clone(), name: name.to_owned() }))
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        state.file(from)?;
        state.spend_operation()?;
        state.change(DirectoryChange::Rename(from.to_owned(), to.to_owned()));
        Ok(())
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        let mut state = self.state();
        if !state.volatile_names.contains_key(name) {
            return Ok(());
        }
        state.spend_operation()?;
        state.change(DirectoryChange::Remove(name.to_owned()));
        Ok(())
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        let mut state = self.state();
        state.spend_operation()?;
        if let Some(kind) = state.fail_sync {
            return Err(kind.error());
        }
        state.durable_names = state.volatile_names.clone();
        state.unsynced_changes.clear();
        state.drop_unlinked();
        Ok(())
    }
}
