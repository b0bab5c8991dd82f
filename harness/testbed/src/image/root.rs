//! [`Root`]: path resolution that cannot leave a directory.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, ResolveFlags, mkdirat, openat, openat2};
use rustix::io::Errno;

/// The size up to which [`Root::read`] reads a file. It bounds the memory that an untrusted image
/// can make us use.
const MAX_READ_BYTES: u64 = 1 << 20;

/// A directory with untrusted content. The kernel resolves `..` and symbolic links in it as if it
/// were `/` (openat2(2)).
pub(super) struct Root(pub OwnedFd);

impl Root {
    pub fn new(directory: &Path) -> io::Result<Root> {
        open_path(directory).map(Root)
    }

    /// Returns an `O_PATH` descriptor, which identifies the file but cannot read or write it. Use
    /// [`path_of`] to access the file.
    pub fn open(&self, path: &Path) -> io::Result<OwnedFd> {
        let path = Path::new("/").join(path);
        let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
        loop {
            match openat2(&self.0, &path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), resolve) {
                // A rename or a mount happened during the lookup, so try again.
                Err(Errno::AGAIN) => {}
                result => return Ok(result?),
            }
        }
    }

    /// Like [`Root::open`], but if the path is missing, first creates it as a directory or an empty
    /// file, along with its parents.
    pub fn create(&self, path: &Path, is_directory: bool) -> io::Result<OwnedFd> {
        let (Err(_), Some(parent), Some(name)) = (self.open(path), path.parent(), path.file_name())
        else {
            return self.open(path);
        };
        let parent = self.create(parent, true)?;
        // Neither call follows a link in the last component.
        let new = OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let created = if is_directory {
            mkdirat(&parent, name, Mode::from(0o755))
        } else {
            openat(&parent, name, new, Mode::from(0o644)).map(drop)
        };
        match created {
            Ok(()) | Err(Errno::EXIST) => self.open(path),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Returns the first `MAX_READ_BYTES` of a regular file. Returns an empty string if the file is
    /// missing, special or unreadable.
    pub fn read(&self, path: &str) -> String {
        let mut content = Vec::new();
        if let Ok(file) = self.open(Path::new(path))
            && path_of(&file).is_file()
        {
            let _ = File::open(path_of(&file))
                .and_then(|file| file.take(MAX_READ_BYTES).read_to_end(&mut content));
        }
        String::from_utf8_lossy(&content).into_owned()
    }
}

/// Opens a trusted path.
pub(super) fn open_path(path: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?)
}

/// Returns the path of an open file under `/proc`. This path keeps referring to the same file even
/// if the file is renamed.
pub(super) fn path_of(file: &OwnedFd) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn links_and_dots_do_not_lead_out_of_the_root() {
        let outside = tempfile::tempdir().expect("a directory");
        let inside = outside.path().join("root");
        std::fs::create_dir(&inside).expect("created");
        std::fs::write(outside.path().join("secret"), "x").expect("written");
        symlink(outside.path(), inside.join("absolute")).expect("linked");
        symlink("..", inside.join("up")).expect("linked");
        let root = Root::new(&inside).expect("a root");
        for path in ["absolute/secret", "up/secret", "../secret"] {
            assert_eq!(root.read(path), "", "{path}");
        }
        assert!(root.create(Path::new("absolute/made"), true).is_err(), "the link dangles");
        root.create(Path::new("up/../made/file"), false).expect("created");
        assert!(inside.join("made/file").is_file() && !outside.path().join("made").exists());
    }
}
