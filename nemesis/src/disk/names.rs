//! The undo log of unsynced changes to directories. This module does no I/O.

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

/// Updates that are atomic: two for a rename, otherwise one.
#[derive(Debug)]
pub(super) struct Change {
    pub updates: Vec<Update>,
    /// Whether the change can only become durable together with all earlier ones. That is so if it
    /// moves a name to another directory or removes a directory. Otherwise a durable file could end
    /// up in a directory that does not exist.
    pub is_ordered: bool,
}

impl Change {
    fn touches(&self, directory: Ino) -> bool {
        self.updates.iter().any(|update| update.directory == directory)
    }
}

#[derive(Debug, Default)]
pub(super) struct Names {
    changes: Vec<Change>,
}

impl Names {
    pub fn push(&mut self, change: Change) {
        self.changes.push(change);
        if self.changes.len() > MAX_CHANGES {
            self.sync_all();
        }
    }

    pub fn sync_all(&mut self) {
        self.changes.clear();
    }

    /// Makes the changes of a directory durable. O(unsynced changes).
    pub fn sync(&mut self, directory: Ino) {
        let ordered =
            self.changes.iter().rposition(|change| change.is_ordered && change.touches(directory));
        if let Some(last) = ordered {
            self.changes.drain(..=last);
        }
        self.changes.retain(|change| !change.touches(directory));
    }

    /// Returns the number of unsynced changes.
    pub fn unsynced(&self) -> usize {
        self.changes.len()
    }

    /// Makes the first `kept` unsynced changes durable, and returns the updates that undo each of
    /// the others, newest first.
    pub fn lose_power(&mut self, kept: usize) -> Vec<Vec<Update>> {
        let invert =
            |update: Update| Update { before: update.after, after: update.before, ..update };
        let lost = self.changes.drain(..).skip(kept).rev();
        lost.map(|change| change.updates.into_iter().map(invert).collect()).collect()
    }

    /// Returns the inodes that could regain a name in a power cut.
    pub fn restorable(&self) -> BTreeSet<Ino> {
        self.changes
            .iter()
            .flat_map(|change| &change.updates)
            .filter_map(|update| update.before)
            .collect()
    }
}
