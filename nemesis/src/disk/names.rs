//! The visible and the durable directory entries.
//!
//! A change updates one or two entries atomically (two for a rename). It becomes durable when one of the directories that it touches is
//! synced. All earlier changes in any of those directories become durable with it, so a rename never survives without the change that
//! created its source. A power cut keeps the durable changes. A torn or reordered cut also keeps a prefix of the unsynced changes,
//! because file system journals are written sequentially.
//!
//! This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};

pub(super) type Ino = u64;

pub(super) const ROOT: Ino = 1;

/// A directory, a name, and the inode that the name now refers to; `None` removes the name.
pub(super) type Entry = (Ino, OsString, Option<Ino>);

/// Maximum number of unsynced changes. Beyond it the oldest become durable, as with the kernel's periodic write-back.
const MAX_CHANGES: usize = 4096;

type Directories = BTreeMap<Ino, BTreeMap<OsString, Ino>>;

#[derive(Debug)]
pub(super) struct Names {
    visible: Directories,
    durable: Directories,
    changes: Vec<Vec<Entry>>,
}

fn apply(directories: &mut Directories, change: &[Entry]) {
    for (directory, name, target) in change {
        let entries = directories.entry(*directory).or_default();
        match target {
            Some(ino) => entries.insert(name.clone(), *ino),
            None => entries.remove(name),
        };
    }
}

impl Names {
    pub fn new() -> Names {
        let root = BTreeMap::from([(ROOT, BTreeMap::new())]);
        Names { visible: root.clone(), durable: root, changes: Vec::new() }
    }

    /// Adds an empty directory. A separate change gives it a name.
    pub fn add_directory(&mut self, ino: Ino) {
        self.visible.insert(ino, BTreeMap::new());
        self.durable.insert(ino, BTreeMap::new());
    }

    pub fn remove_directory(&mut self, ino: Ino) {
        self.visible.remove(&ino);
    }

    /// Returns the visible entries of a directory.
    pub fn entries(&self, directory: Ino) -> Option<&BTreeMap<OsString, Ino>> {
        self.visible.get(&directory)
    }

    pub fn get(&self, directory: Ino, name: &OsStr) -> Option<Ino> {
        self.visible.get(&directory)?.get(name).copied()
    }

    /// Returns all visible entries as `(directory, name, inode)`.
    pub fn all(&self) -> impl Iterator<Item = (Ino, &OsString, Ino)> {
        self.visible
            .iter()
            .flat_map(|(directory, entries)| entries.iter().map(move |(name, ino)| (*directory, name, *ino)))
    }

    pub fn change(&mut self, change: Vec<Entry>) {
        apply(&mut self.visible, &change);
        self.changes.push(change);
        if self.changes.len() > MAX_CHANGES {
            let oldest: Vec<_> = self.changes.drain(..MAX_CHANGES / 2).collect();
            oldest.iter().for_each(|change| apply(&mut self.durable, change));
        }
    }

    /// Makes all changes durable. Used for the initial content of a disk, and for every sync on a journaled disk.
    pub fn settle(&mut self) {
        let changes = std::mem::take(&mut self.changes);
        changes.iter().for_each(|change| apply(&mut self.durable, change));
    }

    /// Syncs a directory. O(unsynced changes).
    pub fn sync(&mut self, directory: Ino) {
        let mut synced = BTreeSet::from([directory]);
        let mut is_durable = vec![false; self.changes.len()];
        for (change, is_durable) in self.changes.iter().zip(&mut is_durable).rev() {
            if change.iter().any(|(directory, ..)| synced.contains(directory)) {
                *is_durable = true;
                synced.extend(change.iter().map(|(directory, ..)| *directory));
            }
        }
        let mut rest = Vec::new();
        for (change, is_durable) in std::mem::take(&mut self.changes).into_iter().zip(is_durable) {
            if is_durable {
                apply(&mut self.durable, &change);
            } else {
                rest.push(change);
            }
        }
        self.changes = rest;
    }

    /// Returns the number of unsynced changes.
    pub fn unsynced(&self) -> usize {
        self.changes.len()
    }

    /// Simulates a power cut that keeps the first `kept` unsynced changes. Drops directories that are unreachable from the root.
    pub fn lose_power(&mut self, kept: usize) {
        let changes = std::mem::take(&mut self.changes);
        changes.iter().take(kept).for_each(|change| apply(&mut self.durable, change));
        let mut reached = BTreeSet::from([ROOT]);
        let mut pending = vec![ROOT];
        while let Some(directory) = pending.pop() {
            for ino in self.durable.get(&directory).into_iter().flat_map(BTreeMap::values) {
                if self.durable.contains_key(ino) && reached.insert(*ino) {
                    pending.push(*ino);
                }
            }
        }
        self.durable.retain(|directory, _| reached.contains(directory));
        self.visible = self.durable.clone();
    }

    /// Returns the inodes that have a name, or could regain one in a power cut.
    pub fn referenced(&self) -> BTreeSet<Ino> {
        let named = self.visible.values().chain(self.durable.values()).flat_map(BTreeMap::values).copied();
        let changed = self.changes.iter().flatten().filter_map(|(.., target)| *target);
        named.chain(changed).collect()
    }

    /// Drops directories that are not in `referenced`.
    pub fn drop_directories(&mut self, referenced: &BTreeSet<Ino>) {
        self.durable.retain(|directory, _| *directory == ROOT || referenced.contains(directory));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(directory: Ino, name: &str, target: Option<Ino>) -> Entry {
        (directory, OsString::from(name), target)
    }

    fn listing(names: &Names) -> Vec<String> {
        names.all().map(|(directory, name, ino)| format!("{directory}/{}={ino}", name.display())).collect()
    }

    #[test]
    fn renames_are_atomic_and_a_lost_directory_loses_its_entries() {
        let mut names = Names::new();
        names.add_directory(2);
        names.change(vec![set(ROOT, "d", Some(2))]);
        names.sync(ROOT);
        names.change(vec![set(ROOT, "a", Some(3))]);
        names.change(vec![set(ROOT, "a", None), set(2, "a", Some(3))]);
        names.sync(2);
        names.lose_power(usize::MAX);
        assert_eq!(listing(&names), ["1/d=2", "2/a=3"]);

        names.add_directory(4);
        names.change(vec![set(ROOT, "e", Some(4))]);
        names.change(vec![set(4, "f", Some(5))]);
        names.sync(4);
        names.lose_power(0);
        assert_eq!(listing(&names), ["1/d=2", "2/a=3"]);
        assert!(!names.referenced().contains(&5));
    }
}
