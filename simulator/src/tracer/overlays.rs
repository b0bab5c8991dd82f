//! Shows a run on real nodes the machine's files where they are, and discards what it writes.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

use super::sandbox::{link_of, mount_overlay};
use crate::{Config, places};

/// These have no ordinary files, or hold the run's own.
const LEFT_ALONE: [&str; 4] = ["/dev", "/proc", "/run", "/sys"];

/// The machine's directories, opened before the sandbox covers any of them.
pub struct Overlays(BTreeMap<PathBuf, File>);

impl Overlays {
    pub fn open(config: &Config) -> Overlays {
        let entries = std::fs::read_dir("/").into_iter().flatten().flatten();
        let top = entries.map(|entry| entry.path());
        // An overlay cannot copy up a directory of another user, such as `/home`, and does not
        // show the file systems that are mounted below it. So the user's own get one each.
        let own = std::env::home_dir().into_iter().chain(config.here.clone());
        let directories = top.chain(own).chain([PathBuf::from("/var/tmp")]);
        let open = |path: PathBuf| {
            let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let directory = rustix::fs::open(&path, flags, Mode::empty()).ok()?;
            Some((path, File::from(directory)))
        };
        let is_covered = |path: &PathBuf| {
            path != Path::new("/") && !LEFT_ALONE.iter().any(|other| path.starts_with(other))
        };
        Overlays(directories.filter(is_covered).filter_map(open).collect())
    }

    /// Mounts the overlays, each after those on its ancestors.
    pub fn mount(self) {
        for (number, (path, lower)) in self.0.iter().enumerate() {
            let layers = format!("{}/overlays/{number}", places::MOVED);
            // Linux refuses a directory with mounts below it. That one stays as in the simulator.
            let _ = mount_overlay(&link_of(lower).to_string_lossy(), &layers, path);
        }
    }
}
