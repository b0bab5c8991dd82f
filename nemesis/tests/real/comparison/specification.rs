//! The states that a power cut may leave, as `docs/faults.md` describes them.
//!
//! The specification knows only what a program saw: the state after each call, and which syncs
//! returned. A *moment* is an index into those states.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::Range;

use labrys_faults::types::DiskKind;

const SECTOR: usize = 512;

pub type Id = usize;

#[derive(Clone, Default, PartialEq, Eq)]
pub struct State {
    pub directories: BTreeMap<Id, BTreeMap<OsString, Id>>,
    pub files: BTreeMap<Id, Vec<u8>>,
    /// The mode of each inode that has a name.
    pub modes: BTreeMap<Id, u32>,
}

impl State {
    /// Returns the directories and names that refer to an inode.
    fn names_of(&self, id: Id) -> Vec<(Id, &OsString)> {
        let entries = self.directories.iter().flat_map(|(directory, entries)| {
            entries.iter().map(move |(name, target)| (*directory, name, *target))
        });
        entries
            .filter(|entry| entry.2 == id)
            .map(|(directory, name, _)| (directory, name))
            .collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Synced {
    File(Id),
    Data(Id, Range<usize>),
    Directory(Id),
    /// The names and the mode of a file, which `fsync` adds to `fdatasync`.
    Metadata(Id),
    Everything,
}

#[derive(Default)]
pub struct History {
    pub states: Vec<State>,
    /// Each sync with its moment.
    pub syncs: Vec<(usize, Synced)>,
}

impl History {
    /// Returns an error unless a power cut after the last moment may leave this state.
    pub fn allows(&self, kind: DiskKind, left: &State) -> Result<(), String> {
        if !self.allows_names(kind, left) {
            return Err(format!("the names {:?} are not allowed", left.directories));
        }
        match left.files.iter().find(|(file, content)| !self.allows_content(**file, content)) {
            None => Ok(()),
            Some((file, content)) => {
                let runs: Vec<_> =
                    content.chunk_by(u8::eq).map(|run| (run[0], run.len())).collect();
                Err(format!("file {file} may not hold these runs of bytes: {runs:?}"))
            }
        }
    }

    /// Returns the moments since the last sync that `covers` accepts or that covers everything.
    fn since(&self, covers: impl Fn(&Synced) -> bool) -> Range<usize> {
        let last =
            self.syncs.iter().rfind(|(_, synced)| *synced == Synced::Everything || covers(synced));
        last.map_or(0, |(moment, _)| *moment)..self.states.len()
    }

    /// Each directory has the entries of some moment since its last sync. With a journal, that is
    /// one moment for all directories.
    fn allows_names(&self, kind: DiskKind, left: &State) -> bool {
        match kind {
            DiskKind::Fuse => left.directories.iter().all(|(id, entries)| {
                let mut moments = self.since(|synced| *synced == Synced::Directory(*id));
                moments.any(|at| {
                    self.states[at].directories.get(id).unwrap_or(&BTreeMap::new()) == entries
                })
            }),
            DiskKind::Journaled | DiskKind::Ext4 => {
                let committed = self.syncs.iter().map(|(at, synced)| self.committed(*at, synced));
                self.moments_of(left).last().copied() >= Some(committed.max().unwrap_or(0))
            }
        }
    }

    /// Returns the moments that had the names and modes of this state.
    pub fn moments_of(&self, left: &State) -> Vec<usize> {
        let is_same =
            |state: &State| state.directories == left.directories && state.modes == left.modes;
        (0..self.states.len()).filter(|moment| is_same(&self.states[*moment])).collect()
    }

    /// Returns the moment up to which a sync commits a journal: the last change of what it syncs.
    fn committed(&self, at: usize, synced: &Synced) -> usize {
        let has_changed = |moment: &usize| {
            let [before, after] = [moment - 1, *moment].map(|at| &self.states[at]);
            let is_resized =
                |id: &Id| before.files.get(id).map(Vec::len) != after.files.get(id).map(Vec::len);
            let has_new_metadata = |id: &Id| {
                before.names_of(*id) != after.names_of(*id)
                    || before.modes.get(id) != after.modes.get(id)
            };
            match synced {
                Synced::File(id) => is_resized(id),
                Synced::Data(id, range) => {
                    range.end >= self.content(*id, at).len() && is_resized(id)
                }
                Synced::Metadata(id) => has_new_metadata(id),
                Synced::Directory(id) => {
                    has_new_metadata(id) || before.directories.get(id) != after.directories.get(id)
                }
                Synced::Everything => true,
            }
        };
        (1..=at).rfind(has_changed).unwrap_or(0)
    }

    fn content(&self, file: Id, moment: usize) -> &[u8] {
        self.states[moment].files.get(&file).map_or(&[], Vec::as_slice)
    }

    /// The length is that of some moment since the file's last sync, and each sector fits that
    /// moment.
    fn allows_content(&self, file: Id, left: &[u8]) -> bool {
        self.since(|synced| *synced == Synced::File(file)).any(|moment| {
            let mut sectors = left.chunks(SECTOR).zip((0..).step_by(SECTOR));
            self.allows_length(file, moment, left.len())
                && sectors.all(|(sector, offset)| self.allows_sector(file, moment, offset, sector))
        })
    }

    /// A growth may have got only part of the way: ext4 records the end of a page that it has
    /// written, or of a range that it has zeroed. Synced data is not cut off, except by a later
    /// truncation.
    fn allows_length(&self, file: Id, moment: usize, length: usize) -> bool {
        let [before, after] =
            [moment.saturating_sub(1), moment].map(|at| self.content(file, at).len());
        let is_unsynced = moment > self.since(|synced| *synced == Synced::File(file)).start;
        let is_partial = is_unsynced && (before..after).contains(&length);
        let keeps = |(at, synced): &(usize, Synced)| match synced {
            Synced::Data(id, range)
                if *id == file && range.start < self.content(file, *at).len() =>
            {
                length
                    >= range
                        .end
                        .min(self.content(file, *at).len())
                        .min(self.shortest(file, *at, moment))
            }
            Synced::Data(..)
            | Synced::File(_)
            | Synced::Directory(_)
            | Synced::Metadata(_)
            | Synced::Everything => true,
        };
        (length == after || is_partial) && self.syncs.iter().all(keeps)
    }

    /// A sector is whole: it holds what it held at some moment since its last sync. Truncations up
    /// to the moment of the length apply to it, and what lay beyond the end of the file reads as
    /// zero.
    fn allows_sector(
        &self,
        file: Id,
        moment_of_length: usize,
        offset: usize,
        sector: &[u8],
    ) -> bool {
        let covers = |synced: &Synced| match synced {
            Synced::File(id) => *id == file,
            Synced::Data(id, range) => {
                *id == file && range.start < offset + SECTOR && offset < range.end
            }
            Synced::Directory(_) | Synced::Metadata(_) | Synced::Everything => false,
        };
        self.since(covers).any(|moment| {
            let content = self.content(file, moment);
            let content =
                &content[..content.len().min(self.shortest(file, moment, moment_of_length))];
            sector.iter().zip(offset..).all(|(byte, at)| byte == content.get(at).unwrap_or(&0))
        })
    }

    /// Returns the least length of a file from one moment to another; unlimited if that other is
    /// earlier.
    fn shortest(&self, file: Id, from: usize, to: usize) -> usize {
        (from..=to).map(|moment| self.content(file, moment).len()).min().unwrap_or(usize::MAX)
    }
}

#[test]
fn the_specification_rejects_what_no_disk_leaves() {
    let state = |content: &str| State { files: [(1, content.into())].into(), ..State::default() };
    let allowed = |contents: &[&str], sync: (usize, Synced), left: &[&'static str]| -> Vec<&str> {
        let history =
            History { states: contents.iter().copied().map(state).collect(), syncs: vec![sync] };
        left.iter()
            .copied()
            .filter(|left| history.allows(DiskKind::Ext4, &state(left)).is_ok())
            .collect()
    };
    let appends = ["", "A", "AB"];
    let left = ["", "\0", "A", "A\0", "\0B", "AB", "B"];
    assert_eq!(allowed(&appends, (0, Synced::File(1)), &left), ["", "\0", "A", "A\0", "AB"]);
    assert_eq!(allowed(&appends, (1, Synced::File(1)), &left), ["A", "A\0", "AB"]);
    assert_eq!(allowed(&appends, (2, Synced::Data(1, 1..2)), &left), ["AB"]);
    let left = ["OO", "", "\0", "N", "O"];
    assert_eq!(allowed(&["OO", "", "N"], (0, Synced::Everything), &left), ["OO", "", "\0", "N"]);
}
