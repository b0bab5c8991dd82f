//! The durability model: a [`Tree`], and the undo logs of its unsynced names and data.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use labrys_faults::types::{Lost, PowerLoss};
use labrys_seed::Rng;
use labrys_sort::InsertAll as _;
use nix::errno::Errno;
use rand::RngExt as _;
use rustc_hash::FxHashMap;

use super::blocks::{self, Blocks};
use super::names::{Attribute, Change, Ino, Names, Position, ROOT, Update};
use super::tree::{Attributes, NewNode, Tree};
use super::unsynced::{Unsynced, WHOLE_FILE};

/// Age at which unsynced changes are written back: the default of Linux's
/// `vm.dirty_expire_centisecs`.
pub(super) const DIRTY_EXPIRY: Duration = Duration::from_secs(30);

/// What a sync makes durable.
#[derive(Clone, Debug)]
pub(super) enum Scope {
    /// A range of a file, in bytes, and what is needed to read it, as for `fdatasync`.
    Data(Ino, Range<u64>),
    /// The same, and all of the file's metadata, as for `fsync`.
    File(Ino, Range<u64>),
    Directory(Ino),
    Everything,
}

/// A sync in progress. It covers the data that was written before it began. Without a journal, it
/// covers the names that exist when it ends.
#[derive(Debug)]
pub(super) struct Sync {
    scope: Scope,
    /// Each file's [`Unsynced::mark`] at the beginning.
    marks: Vec<(Ino, u64)>,
    /// How far it commits the journal; `None` without one.
    commit: Option<Position>,
}

impl Sync {
    pub fn covers_data(&self) -> bool {
        !matches!(self.scope, Scope::Directory(_))
    }

    fn range(&self) -> Range<u64> {
        match &self.scope {
            Scope::Data(_, range) | Scope::File(_, range) => range.clone(),
            Scope::Directory(_) | Scope::Everything => WHOLE_FILE,
        }
    }
}

/// What a rename does if the new name exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Existing {
    Replace,
    Exchange,
}

#[derive(Debug)]
pub(super) struct Volume {
    pub tree: Tree,
    names: Names,
    logs: BTreeMap<Ino, Unsynced>,
    /// Whether names and attributes become durable in the order of their changes.
    pub is_journaled: bool,
    blocks: FxHashMap<Ino, Blocks>,
    /// The node's data directory, relative to the root; `None` if everything is data.
    pub data: Option<PathBuf>,
    /// When [`Volume::write_back`] first saw unsynced names, and unsynced data in each file.
    names_dirty_since: Option<Duration>,
    dirty_since: FxHashMap<Ino, Duration>,
}

impl Volume {
    /// Opens a directory as a volume, like [`Tree::open`]. Its current content is durable.
    pub fn open(root: &Path, store: &Path) -> io::Result<Volume> {
        let tree = Tree::open(root, store)?;
        Ok(Volume {
            logs: tree.files().map(|ino| (ino, Unsynced::for_existing_file())).insert_all(),
            tree,
            names: Names::default(),
            is_journaled: false,
            blocks: FxHashMap::default(),
            data: None,
            names_dirty_since: None,
            dirty_since: FxHashMap::default(),
        })
    }

    pub fn lookup(&self, directory: Ino, name: &OsStr) -> io::Result<Ino> {
        Ok(self.tree.lookup(directory, name)?.ok_or(Errno::ENOENT)?)
    }

    /// Returns a path relative to the root, for display.
    pub fn name(&self, ino: Ino) -> String {
        self.tree.name(ino).display().to_string()
    }

    pub fn length(&self, ino: Ino) -> io::Result<u64> {
        Ok(self.tree.metadata(ino)?.0.len())
    }

    /// Returns whether an inode is in the data directory, or has no name that could tell.
    pub fn is_data(&self, ino: Ino) -> bool {
        let Some(data) = &self.data else { return true };
        ino != ROOT && (!self.tree.has_name(ino) || self.tree.name(ino).starts_with(data))
    }

    /// Returns the files in the data directory, with their lengths, in inode order.
    pub fn files(&self) -> Vec<(Ino, u64)> {
        let named = self.tree.files().filter(|ino| self.tree.has_name(*ino) && self.is_data(*ino));
        named.filter_map(|ino| Some((ino, self.length(ino).ok()?))).collect()
    }

    /// Returns a file's undo log; `None` if the file has been deleted or was never opened.
    pub fn unsynced(&self, ino: Ino) -> Option<&Unsynced> {
        self.logs.get(&ino)
    }

    /// Returns a file's handle and undo log.
    pub fn file(&mut self, ino: Ino) -> io::Result<(&File, &mut Unsynced)> {
        Ok((self.tree.file(ino)?, self.logs.entry(ino).or_default()))
    }

    pub fn write(&mut self, ino: Ino, offset: u64, data: &[u8]) -> io::Result<()> {
        if data.is_empty() {
            return Ok(());
        }
        let is_journaled = self.is_journaled;
        let (file, unsynced) = self.file(ino)?;
        if !is_journaled {
            return unsynced.write(file, offset, data);
        }
        let end = offset + data.len() as u64;
        let extends = end > file.metadata()?.len();
        let unwritten = blocks::unwritten(file, offset..end)?;
        let number = unsynced.mark();
        unsynced.write(file, offset, data)?;
        let blocks = self.blocks.entry(ino).or_default();
        blocks.fill(unwritten, self.names.end(), number);
        if extends {
            blocks.extend(self.names.end());
        }
        Ok(())
    }

    pub fn resize(&mut self, ino: Ino, length: u64) -> io::Result<()> {
        let (file, unsynced) = self.file(ino)?;
        let is_changed = file.metadata()?.len() != length;
        unsynced.resize(file, length)?;
        if is_changed {
            self.record_blocks(ino);
        }
        Ok(())
    }

    /// Replaces a range by a hole, without changing the length.
    pub fn erase(&mut self, ino: Ino, range: Range<u64>) -> io::Result<()> {
        let (file, unsynced) = self.file(ino)?;
        let is_inside = range.start < file.metadata()?.len();
        unsynced.erase(file, range)?;
        if is_inside {
            self.record_blocks(ino);
        }
        Ok(())
    }

    /// Notes a change of a file's length or blocks that enters the journal at once.
    pub fn record_blocks(&mut self, ino: Ino) {
        self.blocks.entry(ino).or_default().record(self.names.end());
    }

    pub fn set_attributes(&mut self, ino: Ino, attributes: Attributes) -> io::Result<()> {
        let before = self.tree.access(ino)?;
        self.tree.set_attributes(ino, attributes)?;
        if attributes.mode.or(attributes.uid).or(attributes.gid).is_some() {
            self.log_attribute(ino, before);
        }
        Ok(())
    }

    /// Sets or removes an extended attribute. `change` gets a path of the inode.
    pub fn change_extended_attribute(
        &mut self,
        ino: Ino,
        name: &OsStr,
        change: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let before = self.tree.extended_attribute(ino, name)?;
        change(&self.tree.path(ino)?)?;
        self.log_attribute(ino, before);
        Ok(())
    }

    /// Without a journal, attributes are durable at once.
    fn log_attribute(&mut self, ino: Ino, before: Attribute) {
        if self.is_journaled {
            self.names.push(Change::Attribute(ino, before));
        }
    }

    /// Reads up to `length` bytes at `offset`.
    pub fn read(&mut self, ino: Ino, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let file = self.tree.file(ino)?;
        let mut bytes = vec![0; length];
        let mut filled = 0;
        while filled < length {
            match file.read_at(&mut bytes[filled..], offset + filled as u64)? {
                0 => break,
                read => filled += read,
            }
        }
        bytes.truncate(filled);
        Ok(bytes)
    }

    pub fn create(
        &mut self,
        directory: Ino,
        name: Option<&OsStr>,
        new: NewNode<'_>,
    ) -> io::Result<Ino> {
        let ino = self.tree.create(directory, new)?;
        if let Some(name) = name {
            self.link(directory, name, ino)?;
        }
        self.record_blocks(ino);
        Ok(ino)
    }

    pub fn link(&mut self, directory: Ino, name: &OsStr, ino: Ino) -> io::Result<()> {
        let update = self.update(directory, name, Some(ino))?;
        if update.before.is_some() {
            return Err(Errno::EEXIST.into());
        }
        self.change(vec![update], false)
    }

    /// Removes a name of any type. The kernel has checked that the type fits the system call.
    pub fn remove(&mut self, directory: Ino, name: &OsStr) -> io::Result<()> {
        let is_ordered = self.removes_directory(self.lookup(directory, name)?)?;
        self.change(vec![self.update(directory, name, None)?], is_ordered)
    }

    pub fn rename(
        &mut self,
        from: (Ino, &OsStr),
        to: (Ino, &OsStr),
        existing: Existing,
    ) -> io::Result<()> {
        let arrival = self.update(to.0, to.1, Some(self.lookup(from.0, from.1)?))?;
        if arrival.before == arrival.after {
            return Ok(());
        }
        let (left, removes_directory) = match (existing, arrival.before) {
            (Existing::Replace, Some(replaced)) => (None, self.removes_directory(replaced)?),
            (Existing::Replace, None) | (Existing::Exchange, _) => (arrival.before, false),
        };
        self.change(
            vec![self.update(from.0, from.1, left)?, arrival],
            removes_directory || from.0 != to.0,
        )
    }

    /// Returns whether removing a name of `ino` removes a directory. Fails if that directory is not
    /// empty.
    fn removes_directory(&self, ino: Ino) -> io::Result<bool> {
        if self.tree.has_entries(ino) {
            Err(Errno::ENOTEMPTY.into())
        } else {
            Ok(self.tree.is_directory(ino))
        }
    }

    fn update(&self, directory: Ino, name: &OsStr, after: Option<Ino>) -> io::Result<Update> {
        // A program may still have a directory open that was lost in a power cut.
        if !self.tree.has_name(directory) {
            return Err(Errno::ENOENT.into());
        }
        Ok(Update {
            directory,
            name: name.to_owned(),
            before: self.tree.lookup(directory, name)?,
            after,
        })
    }

    fn change(&mut self, updates: Vec<Update>, is_ordered: bool) -> io::Result<()> {
        self.tree.apply(&updates)?;
        self.names.push(Change::Names { updates, is_ordered });
        Ok(())
    }

    pub fn begin_sync(&self, scope: Scope) -> Sync {
        let commit = self.is_journaled.then(|| self.needed_commit(&scope));
        let logs = match scope {
            Scope::Data(ino, _) | Scope::File(ino, _) => self.logs.range(ino..=ino),
            Scope::Directory(_) => return Sync { scope, marks: Vec::new(), commit },
            Scope::Everything => self.logs.range(..),
        };
        Sync { scope, marks: logs.map(|(ino, log)| (*ino, log.mark())).collect(), commit }
    }

    /// Returns how far a sync is certain to commit the journal.
    ///
    /// ext4 waits only for the transaction that last changed the inode, and for `fdatasync` only
    /// for the one that changed its [`Blocks`] (`i_sync_tid` and `i_datasync_tid` in Linux's
    /// `fs/ext4/fsync.c`). That transaction may have been committed right after the change, so
    /// nothing later is certain. An overwrite does not count, because the time of modification
    /// changes only once in a clock tick.
    fn needed_commit(&self, scope: &Scope) -> Position {
        let for_data = |ino: Ino, range: &Range<u64>| {
            let length = self.length(ino).unwrap_or(u64::MAX);
            self.blocks.get(&ino).map_or(0, |blocks| blocks.needed_commit(range.clone(), length))
        };
        match scope {
            Scope::Data(ino, range) => for_data(*ino, range),
            Scope::File(ino, range) => {
                for_data(*ino, range).max(self.names.after_last_change_of(*ino))
            }
            Scope::Directory(ino) => self.names.after_last_change_of(*ino),
            Scope::Everything => self.names.end(),
        }
    }

    pub fn end_sync(&mut self, sync: &Sync) {
        for (ino, mark) in &sync.marks {
            let Some(log) = self.logs.get_mut(ino) else { continue };
            log.sync(*mark, sync.range());
            if let Some(blocks) = self.blocks.get_mut(ino) {
                blocks.write_back(*mark, sync.range());
            }
            if !log.is_dirty() {
                self.dirty_since.remove(ino);
            }
        }
        match (sync.commit, &sync.scope) {
            (Some(position), _) => self.names.commit(position),
            (None, Scope::Data(..) | Scope::File(..)) => {}
            (None, Scope::Directory(directory)) => self.names.sync(*directory),
            (None, Scope::Everything) => self.names.sync_all(),
        }
        if self.names.unsynced() == 0 {
            self.names_dirty_since = None;
        }
    }

    /// Ends a sync that failed to write its data.
    pub fn fail_sync(&mut self, sync: &Sync) {
        for (ino, _) in &sync.marks {
            if let Some(log) = self.logs.get_mut(ino) {
                log.fail_sync(sync.range());
            }
        }
    }

    /// Does the work of the kernel's flusher at the time `now`: makes a whole file durable once it
    /// has been dirty for [`DIRTY_EXPIRY`], and likewise the names. Also deletes the inodes that
    /// cannot come back. Call it regularly.
    pub fn write_back(&mut self, now: Duration) -> io::Result<()> {
        let before = std::mem::take(&mut self.dirty_since);
        for (ino, log) in self.logs.iter_mut().filter(|(_, log)| log.is_dirty()) {
            let since = before.get(ino).copied().unwrap_or(now);
            if now - since >= DIRTY_EXPIRY {
                log.write_back();
                if let Some(blocks) = self.blocks.get_mut(ino) {
                    blocks.write_back(log.mark(), WHOLE_FILE);
                }
            } else {
                self.dirty_since.insert(*ino, since);
            }
        }
        if self.names.unsynced() > 0
            && now - *self.names_dirty_since.get_or_insert(now) >= DIRTY_EXPIRY
        {
            self.names.sync_all();
            self.names_dirty_since = None;
        }
        for ino in self.tree.delete_unused(&self.names.restorable())? {
            self.logs.remove(&ino);
            self.blocks.remove(&ino);
        }
        Ok(())
    }

    /// Simulates a power cut. Everything that survives is durable.
    pub fn lose_power(&mut self, loss: PowerLoss, rng: &mut Rng) -> io::Result<Lost> {
        let unsynced = self.names.unsynced();
        let kept = match loss {
            PowerLoss::Everything => 0,
            PowerLoss::Torn | PowerLoss::Reordered => rng.random_range(0..=unsynced),
        };
        let mut lost =
            Lost { names: (unsynced - kept) as u64, kept_names: kept as u64, ..Lost::default() };
        let mut losses = Vec::new();
        for change in self.names.lose_power(kept) {
            match change {
                Change::Names { updates, .. } => {
                    losses.extend(self.undone(&updates));
                    self.tree.apply(&updates)?;
                }
                Change::Attribute(ino, before) => {
                    if self.tree.has_name(ino) {
                        losses.push(Discarded::Attribute(self.name(ino)));
                    }
                    self.tree.restore(ino, &before)?;
                }
            }
        }
        self.tree.empty_nameless_directories()?;
        for (ino, log) in &mut self.logs {
            if self.tree.has_name(*ino) && !log.is_empty() {
                let file = self.tree.file(*ino)?;
                let lost_bytes = log.lose_power(file, loss, rng)?;
                if let Some(blocks) = self.blocks.get_mut(ino) {
                    blocks.lose_power(file)?;
                }
                if lost_bytes > 0 {
                    let file = self.tree.name(*ino).display().to_string();
                    losses.push(Discarded::Data { file: file.clone(), bytes: lost_bytes });
                    lost.files.push(file);
                }
                lost.bytes += lost_bytes;
            }
        }
        self.names_dirty_since = None;
        self.dirty_since.clear();
        losses.sort();
        losses.dedup();
        lost.discarded = losses.iter().take(MAX_SENTENCES).map(ToString::to_string).collect();
        Ok(lost)
    }

    /// Returns the change of names that `updates` undo.
    fn undone(&self, updates: &[Update]) -> Option<Discarded> {
        let path = |update: &Update| {
            self.tree.name(update.directory).join(&update.name).display().to_string()
        };
        match updates {
            [from, to] => Some(Discarded::Rename { to: path(to), from: path(from) }),
            [only] if only.after.is_none() => Some(Discarded::Creation(path(only))),
            [only] => Some(Discarded::Removal(path(only))),
            _ => None,
        }
    }
}

/// A power cut may discard thousands of changes.
const MAX_SENTENCES: usize = 4;

/// A change that a power cut has discarded, in the order of how often it explains a bug.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Discarded {
    Rename { to: String, from: String },
    Data { file: String, bytes: u64 },
    Creation(String),
    Removal(String),
    Attribute(String),
}

impl fmt::Display for Discarded {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        const UNDONE: &str = "was undone, because its directory was not synced";
        match self {
            Discarded::Rename { to, from } => write!(out, "the rename of {from} to {to} {UNDONE}"),
            Discarded::Data { file, bytes } => {
                write!(out, "{file} lost {bytes} bytes, because it was not synced")
            }
            Discarded::Creation(file) => write!(out, "the creation of {file} {UNDONE}"),
            Discarded::Removal(file) => write!(out, "the removal of {file} {UNDONE}"),
            Discarded::Attribute(file) => {
                write!(out, "{file} lost a change of its attributes, because it was not synced")
            }
        }
    }
}
