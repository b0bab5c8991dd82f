//! The fixed paths at which programs see the user's files, so that a run does not depend on where
//! those are.

use std::path::{Path, PathBuf};

/// The directory below which files can be [moved](crate::Config::moved).
pub const MOVED: &str = "/run/labrys-files";

/// Where the [user's directory](crate::Config::here) appears. The directories `_` have the content
/// of its ancestors, so `..` works.
pub const HERE: &str = "/run/labrys-files/_/_/_/_/here";

/// A writable overlay of [`HERE`]. If the kernel cannot mount the overlay, this is a symbolic link
/// to the read-only directory: see [`copy_error`].
pub const COPY: &str = "/run/labrys-files/_/_/_/_/labrys-copy";

pub(crate) const COPY_ERROR: &str = "/run/labrys-files/copy-error";

/// Returns the error from mounting [`COPY`], or `None` if that succeeded or this process is outside
/// the sandbox.
pub fn copy_error() -> Option<String> {
    std::fs::read_to_string(COPY_ERROR).ok()
}

/// Maps a path below [`COPY`] to the same path below [`HERE`], if that exists.
pub(crate) fn original(path: &Path) -> Option<PathBuf> {
    rebased(path, Path::new(COPY), Path::new(HERE)).filter(|original| original.exists())
}

/// The directory with two links for each copy that a container has: `N/source` and `N/target`.
const COPIES_IN_CONTAINERS: &str = "/run/labrys-files/copies";

/// Tells the supervisor, if there is one, that a container has a copy of `source` at `target`. What
/// it reads there then counts among the run's programs.
pub fn declare_copy(source: &Path, target: &Path) -> std::io::Result<()> {
    if !is_in_sandbox() {
        return Ok(());
    }
    std::fs::create_dir_all(COPIES_IN_CONTAINERS)?;
    for copy in numbered_copies() {
        // Another node may be declaring one.
        match std::fs::create_dir(&copy) {
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => continue,
            created => created?,
        }
        std::os::unix::fs::symlink(source.canonicalize()?, copy.join("source"))?;
        return std::os::unix::fs::symlink(target, copy.join("target"));
    }
    unreachable!("the numbers do not end")
}

fn numbered_copies() -> impl Iterator<Item = PathBuf> {
    (0_u64..).map(|number| Path::new(COPIES_IN_CONTAINERS).join(number.to_string()))
}

/// Returns the files of which some container has a [copy](declare_copy) at `path`.
pub(crate) fn copied_from(path: &Path) -> impl Iterator<Item = PathBuf> {
    numbered_copies().take_while(|copy| copy.exists()).filter_map(move |copy| {
        let [source, target] = ["source", "target"].map(|name| copy.join(name).read_link().ok());
        rebased(path, &target?, &source?).filter(|original| original.is_file())
    })
}

/// A link to the real path of [`HERE`].
pub(crate) const ORIGIN: &str = "/run/labrys-files/origin";

/// Returns whether this process is in the sandbox of a run, with or without the supervisor.
pub fn is_in_sandbox() -> bool {
    Path::new(ORIGIN).is_symlink()
}

/// Returns the real and the fixed path of the user's directory `here`, and then of its ancestors.
pub(crate) fn levels(here: &Path) -> impl Iterator<Item = (&Path, &'static Path)> {
    here.ancestors().zip(Path::new(HERE).ancestors().take_while(|fixed| *fixed != Path::new(MOVED)))
}

/// Returns the top of the checkout that contains `here`, or else `here` itself.
pub(crate) fn checkout(here: &Path) -> &Path {
    here.ancestors().find(|directory| directory.join(".git").exists()).unwrap_or(here)
}

/// Returns the path at which programs see a file of the checkout that contains `here`. Other paths
/// stay as they are.
pub fn inside(path: &Path, here: &Path) -> PathBuf {
    let top = checkout(here);
    let mut levels =
        levels(here).filter(|(real, _)| real.starts_with(top) && real.parent().is_some());
    levels.find_map(|(real, fixed)| rebased(path, real, fixed)).unwrap_or_else(|| path.to_owned())
}

/// The inverse of [`inside`].
pub fn outside(path: &Path, here: &Path) -> PathBuf {
    levels(here)
        .find_map(|(real, fixed)| rebased(path, fixed, real))
        .unwrap_or_else(|| path.to_owned())
}

/// Returns the path that a file has outside the simulator, whether or not this process is inside.
pub fn real_path(path: &Path) -> PathBuf {
    std::fs::read_link(ORIGIN).map_or_else(|_| path.to_owned(), |here| outside(path, &here))
}

pub(crate) fn rebased(path: &Path, from: &Path, to: &Path) -> Option<PathBuf> {
    Some(to.components().chain(path.strip_prefix(from).ok()?.components()).collect())
}
