//! The image [`THIS_MACHINE`], for a command that was written for a container but has no image.
//!
//! The image itself is empty. Each launch mounts the files of this machine in it, read-only. So the
//! command finds the installed programs, but can write only where it could in any other image.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use labrys_simulator::places;
use nix::errno::Errno;
use nix::libc;
use nix::mount::{MsFlags, mount};
use rustix::fs::symlinkat;

use super::container::Container;
use super::root::{Root, path_of};

/// The name of the image that has the files of this machine.
pub const THIS_MACHINE: &str = "this-machine";

/// The directories in which a container does not see the machine's files. They have its sockets,
/// through which a command could write after all, or they are where programs expect to write.
const PRIVATE: [&str; 8] =
    ["/dev", "/proc", "/sys", "/run", "/tmp", "/var/tmp", "/var/log", "/var/cache"];

/// The directory in which services create one for their data.
const STATE_OF_SERVICES: &str = "/var/lib";

/// Mounts the files of this machine in `root`. `targets` are the paths that the container needs
/// besides those. This process must have its own mount namespace.
pub(super) fn mount_files(container: &Container, root: &Root, targets: &[PathBuf]) -> Result<()> {
    let view = container.state("machine");
    bind_recursively(Path::new("/"), &view)?;
    // In the sandbox of the simulator, the machine's files are read-only already.
    if !places::is_in_sandbox() {
        make_all_read_only(&view).context("this needs Linux 5.12")?;
    }
    let show = |path: &Path, is_directory| {
        let target = root.create(path, is_directory)?;
        match bind_recursively(&view.join(path.strip_prefix("/")?), &path_of(&target)) {
            // It has been removed just now, or is closed to this user.
            Ok(()) | Err(Errno::ENOENT | Errno::EACCES) => anyhow::Ok(()),
            Err(errno) => Err(errno).with_context(|| path.display().to_string()),
        }
    };
    for directory in PRIVATE {
        root.create(Path::new(directory), true)?;
    }
    let own = own_directories(targets);
    for directory in &own {
        let inside = root.create(directory, true)?;
        for (path, kind) in entries(directory)? {
            if own.contains(&path) || is_private(&path) {
                continue;
            }
            if kind.is_symlink() {
                let name = path.strip_prefix(directory)?;
                // Ignore errors: the link already exists from the second start on.
                let _ = symlinkat(fs::read_link(&path)?, &inside, name);
            } else if kind.is_dir() || kind.is_file() {
                show(&path, kind.is_dir())?;
            }
        }
    }
    let mut shown: Vec<&Path> = Vec::new();
    for directory in &container.program_directories {
        let is_hidden = directory.parent().is_some_and(is_private) && directory.is_dir();
        if is_hidden && !shown.iter().any(|outer| directory.starts_with(outer)) {
            show(directory, true)?;
            shown.push(directory);
        }
    }
    Ok(())
}

/// Returns the directories that are the container's own, with a mount for each entry that the
/// machine has in them. Only in those can it create something.
fn own_directories(targets: &[PathBuf]) -> BTreeSet<PathBuf> {
    let mut own: BTreeSet<PathBuf> =
        Path::new(STATE_OF_SERVICES).ancestors().map(Path::to_owned).collect();
    for target in targets.iter().filter(|target| !is_private(target) && !target.exists()) {
        let existing = target.ancestors().find_map(|path| path.canonicalize().ok());
        if let Some(existing) = existing.filter(|path| !is_private(path)) {
            own.extend(existing.ancestors().map(Path::to_owned));
        }
    }
    own
}

fn is_private(path: &Path) -> bool {
    PRIVATE.iter().any(|directory| path.starts_with(directory))
}

/// Returns the entries of a directory, in order of name.
fn entries(directory: &Path) -> Result<Vec<(PathBuf, fs::FileType)>> {
    let listed = match fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::NotFound) => {
            return Ok(Vec::new());
        }
        listed => listed.with_context(|| directory.display().to_string())?,
    };
    let mut entries = std::collections::BTreeMap::new();
    for entry in listed {
        let entry = entry?;
        entries.insert(entry.path(), entry.file_type()?);
    }
    Ok(entries.into_iter().collect())
}

/// The new mounts are read-only if those at `source` are.
fn bind_recursively(source: &Path, target: &Path) -> nix::Result<()> {
    mount(Some(source), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)
}

/// Makes the mount at `path`, and all below it, read-only.
#[allow(unsafe_code, reason = "mount_setattr(2) has no safe wrapper")]
fn make_all_read_only(path: &Path) -> Result<()> {
    let path = std::ffi::CString::new(path.as_os_str().as_bytes())?;
    // The `struct mount_attr`: what to set, what to clear, the propagation, and a user namespace.
    let attributes: [u64; 4] = [libc::MOUNT_ATTR_RDONLY | libc::MOUNT_ATTR_NODEV, 0, 0, 0];
    // SAFETY: `path` is a C string, and `attributes` has the given size. Both outlive the call.
    Errno::result(unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD,
            path.as_ptr(),
            libc::AT_RECURSIVE,
            &raw const attributes,
            size_of_val(&attributes),
        )
    })?;
    Ok(())
}
