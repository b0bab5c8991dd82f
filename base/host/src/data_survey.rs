//! Looks at a node's data directory without reading any of its files.
//!
//! A read could meet a fault that is meant for the node, and would hide which files the node reads.
//! That is learnt from inotify(7), because many mounts keep no times of access.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use walkdir::WalkDir;

/// The most entries that a survey visits. It is repeated after each exit of the node.
const MAX_ENTRIES: usize = 2_000;

/// What to look at.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataSurvey {
    /// The data directory. It need not exist.
    pub directory: PathBuf,
    /// A directory in which some of its files have a copy, whose length counts instead.
    pub copies: PathBuf,
    /// How many files are measured, nearest to the top first.
    pub most_files: usize,
}

/// What a [`DataSurvey`] has found. Paths are relative to the data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyedData {
    /// The lengths of files in bytes.
    pub lengths: BTreeMap<PathBuf, u64>,
    /// The files that have been read since the last survey, in the directories that existed then.
    pub read: BTreeSet<PathBuf>,
}

impl DataSurvey {
    /// Surveys this machine. What vanishes meanwhile is left out.
    pub(crate) fn run(&self) -> SurveyedData {
        let mut directories = Vec::new();
        let mut files = Vec::new();
        let mut pending = std::collections::VecDeque::from([self.directory.clone()]);
        while let Some(directory) = pending.pop_front() {
            let room = MAX_ENTRIES.saturating_sub(directories.len() + pending.len() + files.len());
            let entries = WalkDir::new(&directory).min_depth(1).max_depth(1).into_iter();
            for entry in entries.take(room).flatten() {
                if entry.file_type().is_dir() {
                    pending.push_back(entry.into_path());
                } else if entry.file_type().is_file() {
                    files.push(entry.into_path());
                }
            }
            directories.push(directory);
        }
        let has_copies = self.copies.exists();
        let measure = |path: &PathBuf| {
            let name = self.name_of(path)?;
            let copy = if has_copies { self.copies.join(&name).metadata().ok() } else { None };
            Some((name, copy.or_else(|| path.metadata().ok())?.len()))
        };
        let read = reads::take(&self.directory, directories);
        SurveyedData {
            lengths: files.iter().take(self.most_files).filter_map(measure).collect(),
            read: read.iter().filter_map(|path| self.name_of(path)).collect(),
        }
    }

    fn name_of(&self, path: &Path) -> Option<PathBuf> {
        // The answer may be sent as JSON.
        Some(path.strip_prefix(&self.directory).ok()?.to_str()?.into())
    }
}

#[cfg(target_os = "linux")]
pub(crate) mod reads {
    use std::collections::btree_map::Entry;
    use std::collections::{BTreeMap, BTreeSet};
    use std::ffi::OsStr;
    use std::mem::MaybeUninit;
    use std::os::fd::OwnedFd;
    use std::os::unix::ffi::OsStrExt as _;
    use std::path::{Path, PathBuf};
    use std::sync::{Mutex, PoisonError};

    use rustix::fs::inotify::{self, CreateFlags, Reader, WatchFlags};

    /// An instance of inotify.
    struct Watches {
        queue: OwnedFd,
        /// By their watch descriptors.
        directories: BTreeMap<i32, PathBuf>,
        read: BTreeSet<PathBuf>,
    }

    impl Watches {
        fn collect(&mut self) {
            let mut buffer = vec![MaybeUninit::uninit(); 1 << 16];
            let mut events = Reader::new(&self.queue, &mut buffer);
            while let Ok(event) = events.next() {
                let directory = self.directories.get(&event.wd());
                if let (Some(directory), Some(name)) = (directory, event.file_name()) {
                    self.read.insert(directory.join(OsStr::from_bytes(name.to_bytes())));
                }
            }
        }
    }

    /// By data directory. They are kept here, because over ssh each survey is a call to an agent.
    static WATCHES: Mutex<BTreeMap<PathBuf, Watches>> = Mutex::new(BTreeMap::new());

    /// Returns the files below `root` that have been read since the last call, and from now on also
    /// watches `directories`. If the machine has no watch left, nothing counts as read.
    pub fn take(root: &Path, directories: Vec<PathBuf>) -> Vec<PathBuf> {
        let mut all = WATCHES.lock().unwrap_or_else(PoisonError::into_inner);
        let watches = match all.entry(root.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let flags = CreateFlags::CLOEXEC | CreateFlags::NONBLOCK;
                let Ok(queue) = inotify::init(flags) else { return Vec::new() };
                place.insert(Watches { queue, directories: BTreeMap::new(), read: BTreeSet::new() })
            }
        };
        for directory in directories {
            if let Ok(watch) = inotify::add_watch(&watches.queue, &directory, WatchFlags::ACCESS) {
                watches.directories.insert(watch, directory);
            }
        }
        watches.collect();
        std::mem::take(&mut watches.read).into_iter().collect()
    }

    /// Empties the kernel's queue for `root`, which listings of its directories would overflow.
    pub fn collect(root: &Path) {
        let mut all = WATCHES.lock().unwrap_or_else(PoisonError::into_inner);
        all.get_mut(root).into_iter().for_each(Watches::collect);
    }
}

/// Nodes run only on Linux.
#[cfg(not(target_os = "linux"))]
pub(crate) mod reads {
    use std::path::{Path, PathBuf};

    pub fn take(_: &Path, _: Vec<PathBuf>) -> Vec<PathBuf> {
        Vec::new()
    }

    pub fn collect(_: &Path) {}
}
