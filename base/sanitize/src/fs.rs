//! Writes into directories that someone else may have prepared, such as a run directory from a CI
//! artifact.
//!
//! These functions never follow a symbolic link in the last component of a path. The caller must
//! make sure that each of the other components was either chosen by the user or checked by
//! [`create_dir`]. There is no protection against another process that modifies the directory at
//! the same time.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// Maximum length of a name in bytes. It leaves room for suffixes within Linux's limit of 255.
const MAX_NAME_BYTES: usize = 200;

/// Checks that `name` is a single path component, so that `directory.join(name)` is a child of
/// `directory`.
///
/// # Errors
/// Returns a message that states the rule.
pub fn check_name(name: &str) -> Result<(), String> {
    let has_separator = name.contains(|c: char| c == '/' || c.is_control());
    if !has_separator && !matches!(name, "" | "." | "..") && name.len() <= MAX_NAME_BYTES {
        return Ok(());
    }
    Err(format!(
        "`{}` cannot be the name of a directory. Use 1 to {MAX_NAME_BYTES} bytes without `/` or \
         control characters, other than `.` and `..`",
        crate::text::line(name)
    ))
}

/// Creates a directory and its parents, unless it exists.
///
/// # Errors
/// Fails if `path` is a symbolic link, or cannot be created.
pub fn create_dir(path: &Path) -> io::Result<()> {
    // Rebuilding the path from its components removes a trailing slash, which would make the kernel
    // follow a link and so hide it.
    if path.components().collect::<PathBuf>().is_symlink() {
        let message =
            "refusing to write through a symbolic link. Remove it, or use another directory";
        return Err(io::Error::other(message));
    }
    fs::create_dir_all(path)
}

/// Atomically replaces the file at `path`. If `path` is a link, the link is replaced and its target
/// is left alone.
///
/// The exception is a device such as `/dev/stdout`, which is written in place.
///
/// # Errors
/// Fails if the file or its directory is not writable. No temporary file remains.
pub fn write(path: &Path, content: impl AsRef<[u8]>) -> io::Result<()> {
    let directory = path.parent().ok_or(ErrorKind::IsADirectory)?;
    if ["/dev", "/dev/fd", "/proc/self/fd"].iter().any(|devices| directory == Path::new(devices)) {
        return fs::write(path, content);
    }
    let mut file = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(directory)
        // The original message names the temporary file, which means nothing to the user.
        .map_err(|error| io::Error::from(error.kind()))?;
    file.as_file_mut().write_all(content.as_ref())?;
    file.persist(path).map(drop).map_err(|failure| failure.error)
}

/// Recognizes a file that Labrys wrote, in any version, by the start of its text.
pub type IsOwn<'a> = &'a dyn Fn(&str) -> bool;

/// Checks that a file whose name Labrys has chosen may be replaced or removed: there is none, it is
/// empty, or it [is our own](IsOwn).
///
/// # Errors
/// Fails for any other file, and for a link. The message does not name the path.
pub fn check_own(path: &Path, is_own: IsOwn<'_>) -> io::Result<()> {
    /// Ample for the head of a page, and for the comment above a campaign.
    const START_BYTES: u64 = 64 << 10;
    let metadata = match path.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        metadata => metadata?,
    };
    if metadata.is_file() {
        let mut start = Vec::new();
        fs::File::open(path)?.take(START_BYTES).read_to_end(&mut start)?;
        if start.is_empty() || is_own(&String::from_utf8_lossy(&start)) {
            return Ok(());
        }
    }
    let message = "it was not written by Labrys, so it is not replaced. Move it, or use another \
                   directory";
    Err(io::Error::new(ErrorKind::AlreadyExists, message))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_are_replaced_or_refused_but_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        fs::write(path("victim"), "old").unwrap();
        symlink("victim", path("soft")).unwrap();
        symlink("absent", path("dangling")).unwrap();
        fs::hard_link(path("victim"), path("hard")).unwrap();
        for name in ["soft", "dangling", "hard"] {
            write(&path(name), "new").unwrap();
            assert_eq!(fs::read(path(name)).unwrap(), b"new");
        }
        assert_eq!(fs::read(path("victim")).unwrap(), b"old");
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 4);

        symlink(".", path("directory")).unwrap();
        for name in ["directory", "directory/", "directory/."] {
            assert!(create_dir(&path(name)).is_err(), "{name}");
        }
    }

    #[test]
    fn a_name_is_one_component() {
        for name in ["", ".", "..", "../x", "/x", "a\nb", &"x".repeat(300)] {
            assert!(check_name(name).is_err(), "{name}");
        }
        assert_eq!(check_name("etcd 3.5..nightly"), Ok(()));
    }
}
