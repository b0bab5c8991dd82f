//! The undo log of unsynced changes to directories and attributes. This module does no I/O.

use std::collections::BTreeSet;
use std::ffi::OsString;

pub(super) type Ino = u64;

pub(super) const ROOT: Ino = 1;

/// Maximum number of unsynced changes. Beyond it they are written back.
const MAX_CHANGES: usize = 16_384;

/// The inode that a name refers to before and after a change.
#[derive(Clone, Debug)]
pub(super) struct Update {
    pub directory: Ino,
    pub name: OsString,
    pub before: Option<Ino>,
    pub after: Option<Ino>,
}

/// The value that an attribute of an inode had before a change.
#[derive(Debug)]
pub(super) enum Attribute {
    Access { mode: u32, uid: u32, gid: u32 },
    Extended { name: OsString, value: Option<Vec<u8>> },
}

/// A change that is atomic.
#[derive(Debug)]
pub(super) enum Change {
    Names {
        /// Two for a rename, otherwise one.
        updates: Vec<Update>,
        /// Whether the change can only become durable together with all earlier ones. That is so if
        /// it moves a name to another directory or removes a directory. Otherwise a durable file
        /// could end up in a directory that does not exist.
        is_ordered: bool,
    },
    Attribute(Ino, Attribute),
}

impl Change {
    fn updates(&self) -> &[Update] {
        match self {
            Change::Names { updates, .. } => updates,
            Change::Attribute(..) => &[],
        }
    }

    fn is_ordered(&self) -> bool {
        matches!(self, Change::Names { is_ordered: true, .. })
    }

    fn touches(&self, directory: Ino) -> bool {
        self.updates().iter().any(|update| update.directory == directory)
    }

    /// Returns whether a journal records the inode for this change.
    fn dirties(&self, ino: Ino) -> bool {
        match self {
            Change::Names { updates, .. } => updates.iter().any(|update| {
                [Some(update.directory), update.before, update.after].contains(&Some(ino))
            }),
            Change::Attribute(changed, _) => *changed == ino,
        }
    }

    /// Returns the change that undoes this one.
    fn inverse(mut self) -> Change {
        if let Change::Names { updates, .. } = &mut self {
            for update in updates {
                std::mem::swap(&mut update.before, &mut update.after);
            }
        }
        self
    }
}

/// A position in the log: the number of changes before it, durable or not.
pub(super) type Position = u64;

#[derive(Debug, Default)]
pub(super) struct Names {
    changes: Vec<Change>,
    end: Position,
}

impl Names {
    pub fn push(&mut self, change: Change) {
        self.changes.push(change);
        self.end += 1;
        if self.changes.len() > MAX_CHANGES {
            self.sync_all();
        }
    }

    pub fn sync_all(&mut self) {
        self.changes.clear();
    }

    pub fn end(&self) -> Position {
        self.end
    }

    /// Returns the position after the last unsynced change of an inode, its names or its entries.
    /// O(unsynced changes). Only for a journal.
    pub fn after_last_change_of(&self, ino: Ino) -> Position {
        let later = self.changes.iter().rev().take_while(|change| !change.dirties(ino)).count();
        self.end - later as u64
    }

    /// Makes the changes before `position` durable, as a journal does. Positions assume that the
    /// unsynced changes are the newest ones, so this must not be mixed with [`Names::sync`].
    pub fn commit(&mut self, position: Position) {
        let later = (self.end - position) as usize;
        self.changes.drain(..self.changes.len().saturating_sub(later));
    }

    /// Makes the changes of a directory durable. O(unsynced changes).
    pub fn sync(&mut self, directory: Ino) {
        let ordered = self
            .changes
            .iter()
            .rposition(|change| change.is_ordered() && change.touches(directory));
        if let Some(last) = ordered {
            self.changes.drain(..=last);
        }
        self.changes.retain(|change| !change.touches(directory));
    }

    /// Returns the number of unsynced changes.
    pub fn unsynced(&self) -> usize {
        self.changes.len()
    }

    /// Makes the first `kept` unsynced changes durable, and returns the changes that undo the
    /// others, newest first.
    pub fn lose_power(&mut self, kept: usize) -> Vec<Change> {
        self.changes.drain(..).skip(kept).rev().map(Change::inverse).collect()
    }

    /// Returns the inodes that could regain a name in a power cut.
    pub fn restorable(&self) -> BTreeSet<Ino> {
        self.changes.iter().flat_map(Change::updates).filter_map(|update| update.before).collect()
    }
}
