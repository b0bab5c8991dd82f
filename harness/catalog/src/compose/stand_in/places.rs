//! [`Places`]: where the server of a container keeps its data and its logs.

use std::path::{Path, PathBuf};

use super::images::Image;

/// Mounts that only give a container the time zone of its machine.
const TIME_ZONE_FILES: [&str; 2] = ["/etc/localtime", "/etc/timezone"];

/// Where the Filesystem Hierarchy Standard puts logs.
const USUAL_LOGS: &str = "/var/log";

/// The paths in the container that its settings name. The image's usual ones count too.
#[derive(Default)]
pub(in crate::compose) struct Places {
    data: Vec<PathBuf>,
    /// Log files, and directories of logs.
    logs: Vec<PathBuf>,
}

impl Places {
    /// Notes the value of a setting or a variable, if that is such a place.
    pub(super) fn note(&mut self, image: &Image, name: &str, value: &str) {
        let path = Path::new(value);
        // A relative path is in the working directory or the data directory.
        if !path.is_absolute() {
            return;
        }
        if image.of_data.contains(&name) {
            self.data.push(path.to_owned());
        } else if image.of_logs.contains(&name) {
            self.logs.push(path.to_owned());
        }
    }

    /// Returns whether a file system at `path` would have some of the server's data.
    pub(super) fn overlaps_data(&self, image: &Image, path: &str) -> bool {
        let mut all = self.data.iter().map(PathBuf::as_path).chain([Path::new(image.data)]);
        all.any(|data| data.starts_with(path) || Path::new(path).starts_with(data))
    }

    /// Returns whether a mount at `path` is for data, logs or the time zone, and so is no setting.
    /// A stand-in starts empty, whatever an earlier `docker compose up` has left there.
    pub(super) fn explains_mount(&self, image: &Image, path: &str) -> bool {
        if TIME_ZONE_FILES.contains(&path) {
            return true;
        }
        let path = Path::new(path);
        // A directory further up may hold configuration too.
        let is_for = |place: &PathBuf| path.starts_with(place) || place.parent() == Some(path);
        path.starts_with(image.data)
            || path.starts_with(USUAL_LOGS)
            || self.data.iter().chain(&self.logs).any(is_for)
    }
}
