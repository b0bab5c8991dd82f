//! Finds what a container has written where a power cut should reach, but cannot.

use std::path::{Path, PathBuf};

use super::container::{Container, Launcher, files_outside_volumes};

/// Returns a file that a node's container has written in its working directory since it started,
/// outside of its volumes. If that directory is the root, the image's own directories do not count
/// as part of it.
pub fn file_in_working_directory(node: &str) -> Option<PathBuf> {
    let container = Container::read(&Launcher::Start.path(node)).ok()?;
    let directory = Path::new("/").join(&container.working_directory);
    let is_in_image = |file: &Path| {
        let top = file.iter().nth(1).unwrap_or_default();
        container.image.join(top).symlink_metadata().is_ok()
    };
    let is_inside = |file: &PathBuf| {
        if directory == Path::new("/") { !is_in_image(file) } else { file.starts_with(&directory) }
    };
    // The first start of the node creates its lock, and nothing writes to that.
    let started = container.directory.join("daemon.lock").metadata().ok()?.modified().ok()?;
    let is_from_set_up = |file: &PathBuf| {
        let upper = container.state("upper").join(file.strip_prefix("/").unwrap_or(file));
        upper.metadata().and_then(|it| it.modified()).is_ok_and(|modified| modified < started)
    };
    files_outside_volumes(node).into_iter().filter(is_inside).find(|file| !is_from_set_up(file))
}
