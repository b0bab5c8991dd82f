//! Detects and triggers reboots of this machine.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use labrys_host::ProcessIdentity;

use crate::identity::boot_id;
use crate::lifecycle::{DAEMON, LIFECYCLE};
use crate::namespaces::namespace_inode;
use crate::process;

/// The file in a node's directory that stores the boot ID (see [`current`]) under which its last
/// agent ran.
const FILE: &str = "boot.txt";

/// Returns a text that changes whenever the machine restarts, even if it is a container.
pub(super) fn current() -> io::Result<String> {
    Ok(format!("{} {}", boot_id()?, ProcessIdentity::of(1).map_or(0, |init| init.start_ticks)))
}

/// Returns whether the machine has rebooted since an agent last used `directory`. If so, discards
/// that agent's process records, because their PIDs may have been reused.
pub(super) fn forget_earlier(directory: &Path) -> io::Result<bool> {
    let current = current()?;
    let has_restarted =
        fs::read(directory.join(FILE)).is_ok_and(|earlier| earlier != current.as_bytes());
    for file in [DAEMON, super::external::WATCHED].map(|name| directory.join(name)) {
        if has_restarted && file.exists() {
            fs::remove_file(file)?;
        }
    }
    Ok(has_restarted)
}

/// Records the current boot ID durably, and terminates a line that a reboot may have left
/// incomplete.
pub(super) fn record(directory: &Path, has_restarted: bool) -> io::Result<()> {
    if has_restarted {
        File::options()
            .create(true)
            .append(true)
            .open(directory.join(LIFECYCLE))?
            .write_all(b"\n")?;
    }
    process::write_atomically(&directory.join(FILE), current()?.as_bytes())?;
    File::open(directory.join(FILE))?.sync_all()
}

/// Returns whether this is a whole machine, and not a container on somebody else's kernel.
pub(super) fn has_own_kernel() -> bool {
    /// The inode of the initial PID namespace, from Linux's `proc_ns.h`.
    const PROC_PID_INIT_INO: u64 = 0xEFFF_FFFC;
    namespace_inode(Path::new("/proc/self/ns/pid")).is_ok_and(|inode| inode == PROC_PID_INIT_INO)
}

/// Restarts the machine at once. reboot(2) writes no cached data, and tells no process.
pub(super) fn reboot(directory: &Path) -> io::Result<()> {
    if !has_own_kernel() {
        return Err(io::Error::other("this is a container"));
    }
    // Sync the record of the node's crashes, so that it survives the reboot.
    for file in [LIFECYCLE, super::VANISHED, "."].map(|name| directory.join(name)) {
        if file.exists() {
            File::open(file)?.sync_all()?;
        }
    }
    let Err(errno) = nix::sys::reboot::reboot(nix::sys::reboot::RebootMode::RB_AUTOBOOT);
    Err(errno.into())
}
