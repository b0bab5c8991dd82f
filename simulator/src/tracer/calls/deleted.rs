//! [`DeletedFiles`]: tracks freed inode numbers, to emulate their reuse. ext4 gives a freed number
//! to the next new file, but the sandbox's tmpfs never does.

use std::collections::BTreeMap;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustc_hash::{FxHashMap, FxHashSet};
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Result;

use crate::tracer::sys::FileId;

/// Uses inotify(7) to learn when an inode is freed: when it has no link left, and is neither open
/// nor mapped.
#[derive(Default)]
pub struct DeletedFiles {
    notices: Option<OwnedFd>,
    watched: FxHashMap<i32, FileId>,
    /// The files that have had several hard links. Their numbers are never reused, because some
    /// kernels report their deletion while they are still open through another link.
    linked: FxHashSet<FileId>,
    /// The freed real inode numbers, by device.
    gone: BTreeMap<u64, Vec<u64>>,
}

impl DeletedFiles {
    /// Starts watching a file that is about to be unlinked.
    pub fn watch(&mut self, path: &Path, file: FileId) -> Result<()> {
        if rustix::fs::stat(path)?.st_nlink > 1 {
            self.linked.insert(file);
        }
        if self.linked.contains(&file) {
            return Ok(());
        }
        let notices = match self.notices.take() {
            Some(notices) => notices,
            None => inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?,
        };
        let watch =
            inotify::add_watch(&*self.notices.insert(notices), path, WatchFlags::DELETE_SELF)?;
        self.watched.insert(watch, file);
        Ok(())
    }

    /// Reads the pending deletion events. Returns whether any inode number is free.
    pub fn update(&mut self) -> bool {
        let Some(notices) = &self.notices else { return false };
        let mut buffer = [MaybeUninit::uninit(); 1024];
        let mut reader = inotify::Reader::new(notices, &mut buffer);
        let mut watches = Vec::new();
        while let Ok(event) = reader.next() {
            if event.events().contains(ReadFlags::DELETE_SELF) {
                watches.push(event.wd());
            }
        }
        // Processes that die together close their files in any order.
        watches.sort_unstable();
        for (device, inode) in watches.iter().filter_map(|watch| self.watched.remove(watch)) {
            self.gone.entry(device).or_default().push(inode);
        }
        self.gone.values().any(|inodes| !inodes.is_empty())
    }

    /// Removes and returns the most recently freed inode of a device.
    pub fn take(&mut self, device: u64) -> Option<FileId> {
        Some((device, self.gone.get_mut(&device)?.pop()?))
    }
}
