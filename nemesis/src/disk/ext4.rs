//! Power cuts on a real ext4, in an image on a loop device. Requires root outside a user namespace.
//!
//! The cut is `FS_IOC_GOINGDOWN` with `NOLOGFLUSH` (see the kernel's `fs/ext4/ioctl.c`): the file
//! system shuts down without flushing its journal, unwritten data is lost, syncs in progress make
//! nothing durable, and all further I/O fails.
//!
//! A sync that the cut interrupts may nevertheless report success (seen on Linux 6.18, which does
//! not report failed extent conversions). The daemon must never see that result, because it would
//! acknowledge a lost write. The disk process therefore first kills the daemon with SIGKILL, after
//! which none of the daemon's system calls returns. It shuts the file system down microseconds
//! later, before the syncs in progress can complete. Once no file is open, the disk process
//! remounts the file system to replay the journal, measures the lost data, and then shuts the file
//! system down again until power is restored.
//!
//! A real ext4 loses less data than POSIX allows: it may have written back data by itself, and
//! a sync that commits the journal makes all directory changes durable. Two features that hide
//! missing syncs are disabled: `auto_da_alloc` and the five-second commit. Data that has reached
//! the loop device is durable. Torn or reordered sectors, corruption, I/O errors, latency and a
//! full disk are not supported.
//!
//! Lost data is measured by comparing the names and lengths of the files at the cut with those
//! after the journal replay. File contents are not compared, because reading them would give syncs
//! in progress the time to complete. The measurement therefore misses a lost write that overwrote
//! existing data.
//!
//! The mount is in this process's mount namespace and the loop device is auto-clearing, so both
//! disappear with the namespace. The mount keeps working if this process dies. [`super::stop_disk`]
//! removes the image.

#![allow(clippy::disallowed_methods, reason = "a real file system uses this machine and its clock")]

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use labrys_faults::types::{Lost, PowerLoss};
use labrys_host::proc;
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::command::{DiskAction, DiskCommand, DiskOutcome, DiskResponse, Layout, image_file};
use super::logs::LogCopies;
use super::points::descendants;
use super::process::Backend;
use crate::connections::Connections;
use crate::cpu_limiter::send;
use crate::poll::{Timeouts, wait_until_us};

/// Size of the image, which is sparse.
const IMAGE_BYTES: u64 = 1 << 30;

/// Arguments of mkfs.ext4. The image is already zeroed. There are inodes enough for an installation
/// by `prepare`.
const MKFS_ARGUMENTS: [&str; 9] =
    ["-q", "-F", "-m", "0", "-N", "131072", "-E", "lazy_itable_init=1,lazy_journal_init=1", "-d"];

const OPTIONS: &str = "loop,nodev,nosuid,noatime,noinit_itable,noauto_da_alloc,commit=300";

/// `EXT4_GOING_FLAGS_NOLOGFLUSH`.
const NO_LOG_FLUSH: u32 = 2;

/// Timeouts for the killed daemon to release its files. They are shorter than the injector's
/// timeouts, so that the injector receives this process's error message instead of timing out
/// itself.
const TIMEOUTS: Timeouts =
    Timeouts { settle_ms: 3_000, poll_ms: 2, undo_attempts: 1, retry_ms: 0, undo_ms: 0 };

/// Maximum wait for the agreed time of a simultaneous power cut on several nodes.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// How often the copies of logs catch up: several times for each look that the harness takes.
const LOG_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Ext4 {
    directory: PathBuf,
    image: PathBuf,
    is_mounted: bool,
    power: Power,
    logs: LogCopies,
    followed_at: Instant,
    /// The data directory, and when the node's set-up ended.
    set_up: Option<(PathBuf, SystemTime)>,
    /// Whether the node has been seen to keep its data here.
    is_written: bool,
}

enum Power {
    On,
    /// Power was cut by this fault; the loss has not been measured yet.
    Off {
        fault_id: u64,
        before: Listing,
    },
    /// The loss has been measured; power is still off.
    Measured,
}

/// The entries of a directory tree, by relative path.
type Listing = BTreeMap<PathBuf, FileInfo>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileInfo {
    inode: u64,
    /// `None` unless it is a regular file.
    bytes: Option<u64>,
}

impl Ext4 {
    /// Creates an image next to the command file, populates it from `directory`, and mounts it
    /// there.
    pub fn mount(command_file: &Path, directory: &Path) -> io::Result<Ext4> {
        let directory = directory.to_owned();
        let image = image_file(command_file);
        let mut disk = Ext4 {
            logs: LogCopies::new(&directory, &directory)?,
            followed_at: Instant::now(),
            directory,
            image,
            is_mounted: false,
            power: Power::On,
            set_up: None,
            is_written: false,
        };
        let mounted = disk.create_image();
        if mounted.is_err() {
            // Nothing is mounted, so the image is not needed.
            let _ = std::fs::remove_file(&disk.image);
        }
        mounted.map(|()| disk)
    }

    fn create_image(&mut self) -> io::Result<()> {
        File::create(&self.image)?.set_len(IMAGE_BYTES)?;
        let image = self.image.to_string_lossy();
        let directory = self.directory.to_string_lossy();
        run("mkfs.ext4", &[&MKFS_ARGUMENTS[..], &[&directory, &image]].concat())?;
        self.remount()?;
        // Some programs refuse a data directory that contains `lost+found`.
        std::fs::remove_dir(self.directory.join("lost+found"))
    }

    fn act(&mut self, fault_id: u64, act: &DiskAction) -> io::Result<DiskOutcome> {
        let DiskAction::PowerCut { loss: PowerLoss::Everything, process, at_us, .. } = act else {
            return Err(io::Error::other("an ext4 disk supports only the fault `power-cut-plain`"));
        };
        if !matches!(self.power, Power::On) {
            return Ok(DiskOutcome::PowerLost(Lost::default()));
        }
        let directory = File::open(&self.directory)?;
        // This fills the kernel's caches, so that names and lengths remain readable after the
        // shutdown.
        let early_listing = list_tree(&self.directory)?;
        let others = process.map(descendants).unwrap_or_default();
        let pids = others.iter().copied().chain(process.map(|daemon| daemon.pid));
        let _connections = Connections::of(pids)?;
        // This leaves little to copy between the kill and the shutdown.
        self.logs.before_cut();
        if let Some(at_us) = *at_us {
            wait_until_us(at_us, MAX_WAIT);
        }
        match process.map_or(Ok(()), |process| send(process, Signal::SIGKILL)) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(errno) => return Err(errno.into()),
        }
        for pid in others {
            // This fails only if the process has exited.
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
        self.logs.before_cut();
        shut_down(&directory)?;
        let before = list_tree(&self.directory).unwrap_or(early_listing);
        self.power = Power::Off { fault_id, before };
        Ok(DiskOutcome::PowerOff)
    }

    fn measure_loss(&mut self) -> io::Result<Lost> {
        self.remount()?;
        let Power::Off { before, .. } = &self.power else { return Ok(Lost::default()) };
        let after = list_tree(&self.directory)?;
        self.is_written |= before.keys().any(|path| self.holds_data(path, before, &after));
        let lost = lost(before, &after);
        shut_down(&File::open(&self.directory)?)?;
        self.power = Power::Measured;
        Ok(lost)
    }

    /// Returns whether the node keeps data in a file, given the listings before and after a cut.
    /// Outside the data directory, it must have written and synced the file: a log is not synced.
    fn holds_data(&self, path: &Path, before: &Listing, after: &Listing) -> bool {
        let has_content =
            |listing: &Listing| listing.get(path).is_some_and(|file| file.bytes > Some(0));
        match &self.set_up {
            _ if self.logs.is_named(path) => false,
            Some((data, ended)) if !path.starts_with(data) => {
                let modified = self.directory.join(path).metadata().and_then(|it| it.modified());
                has_content(after) && modified.is_ok_and(|modified| modified > *ended)
            }
            Some(_) | None => has_content(before),
        }
    }

    fn restore_power(&mut self) -> io::Result<()> {
        if !matches!(self.power, Power::On) {
            self.remount()?;
            self.power = Power::On;
            self.logs.after_cut();
        }
        Ok(())
    }

    /// Mounts or remounts the file system. Retries while the dying daemon has files open or the
    /// loop device is being released.
    fn remount(&mut self) -> io::Result<()> {
        if self.is_mounted {
            let unmounted =
                TIMEOUTS.wait_for(|| match umount2(&self.directory, MntFlags::empty()) {
                    Ok(()) => Ok(Some(())),
                    Err(Errno::EBUSY) => Ok(None),
                    Err(errno) => Err(io::Error::from(errno)),
                })?;
            let busy = || format!("a process still has files open on {}", self.directory.display());
            unmounted.ok_or_else(|| io::Error::other(busy()))?;
            self.is_mounted = false;
        }
        let image = self.image.to_string_lossy();
        let directory = self.directory.to_string_lossy();
        TIMEOUTS
            .retry(|| run("mount", &["-t", "ext4", "-o", OPTIONS, "--", &image, &directory]))?;
        self.is_mounted = true;
        self.enable_direct_io();
        Ok(())
    }

    /// Enables direct I/O on the loop device, so that syncs take time instead of completing in the
    /// page cache. Best effort: not every backing file system supports it.
    fn enable_direct_io(&self) {
        let mount = proc::mounts().into_iter().rfind(|mount| mount.mount_point == self.directory);
        if let Some(device) = mount.and_then(|mount| mount.mount_source) {
            let _ = run("losetup", &["--direct-io=on", "--", &device]);
        }
    }
}

impl Backend for Ext4 {
    /// Starts the command's new actions. A command without new actions is the request to measure
    /// the data that the last power cut lost.
    fn execute(&mut self, command: &DiskCommand, answer: &mut DiskResponse) {
        let mut has_new_action = false;
        for (fault_id, act) in &command.acts {
            if !answer.outcomes.contains_key(fault_id) {
                has_new_action = true;
                answer.outcomes.insert(*fault_id, self.act(*fault_id, act).unwrap_or_else(failed));
            }
        }
        if let Power::Off { fault_id, .. } = self.power
            && !has_new_action
        {
            answer
                .outcomes
                .insert(fault_id, self.measure_loss().map_or_else(failed, DiskOutcome::PowerLost));
        }
        let stays_off = command.acts.values().any(|act| matches!(act, DiskAction::PowerCut { .. }));
        let restored = if stays_off { Ok(()) } else { self.restore_power() };
        answer.still_off = restored.err().map(|error| error.to_string());
        answer.is_written = self.is_written;
    }

    fn adopt(&mut self, layout: &Layout) {
        self.set_up = Some((layout.data.clone(), SystemTime::now()));
        self.logs.begin(layout);
    }

    fn poll(&mut self) {
        if matches!(self.power, Power::On) && self.followed_at.elapsed() >= LOG_INTERVAL {
            self.logs.follow_all();
            self.followed_at = Instant::now();
        }
    }

    fn on_exit(&mut self) -> io::Result<()> {
        if matches!(self.power, Power::On) {
            self.logs.follow_all();
        }
        Ok(())
    }
}

fn failed(error: io::Error) -> DiskOutcome {
    DiskOutcome::Failed(error.to_string())
}

/// Computes the lost data from the listings before and after a cut. A file that is longer
/// afterwards lost nothing: it grew just after the first listing.
fn lost(before: &Listing, after: &Listing) -> Lost {
    let mut lost = Lost::default();
    for (path, old) in before {
        let Some(new) = after.get(path).filter(|new| new.inode == old.inode) else {
            lost.names += 1;
            continue;
        };
        let bytes = old.bytes.unwrap_or(0).saturating_sub(new.bytes.unwrap_or(0));
        if bytes > 0 {
            lost.files.push(path.display().to_string());
        }
        lost.bytes += bytes;
    }
    lost.names += after.keys().filter(|path| !before.contains_key(*path)).count() as u64;
    lost
}

/// Lists a directory tree. Entries removed concurrently may or may not be included.
fn list_tree(directory: &Path) -> io::Result<Listing> {
    let mut listing = Listing::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(relative) = pending.pop() {
        let Some(entries) = if_exists(std::fs::read_dir(directory.join(&relative)))? else {
            continue;
        };
        for entry in entries {
            let entry = entry?;
            let Some(metadata) = if_exists(entry.metadata())? else { continue };
            let path = relative.join(entry.file_name());
            let bytes = metadata.is_file().then_some(metadata.len());
            if metadata.is_dir() {
                pending.push(path.clone());
            }
            listing.insert(path, FileInfo { inode: metadata.ino(), bytes });
        }
    }
    Ok(listing)
}

fn if_exists<T>(found: io::Result<T>) -> io::Result<Option<T>> {
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => found.map(Some),
    }
}

/// Runs an administrative program, which may be in an sbin directory that is not in `PATH`.
fn run(program: &str, arguments: &[&str]) -> io::Result<()> {
    let path = std::env::var("PATH").unwrap_or_default();
    let output = Command::new(program)
        .args(arguments)
        .env("PATH", format!("{path}:/usr/sbin:/sbin"))
        .output();
    let output = output.map_err(|error| {
        let package = if program == "mkfs.ext4" { "e2fsprogs" } else { "mount (util-linux)" };
        let hint = format!("is the package {package} installed?");
        io::Error::new(error.kind(), format!("`{program}` cannot be run: {error}; {hint}"))
    })?;
    if output.status.success() {
        return Ok(());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("`{program}` failed ({}): {}", output.status, stderr.trim())))
}

/// Shuts down the file system of `directory`: unwritten data is discarded, and all further I/O
/// fails.
#[allow(unsafe_code, reason = "there is no safe form of this ioctl")]
fn shut_down(directory: &File) -> io::Result<()> {
    nix::ioctl_read!(going_down, b'X', 125, u32);
    let mut how = NO_LOG_FLUSH;
    // SAFETY: the pointer is to a live `u32`, which the kernel only reads.
    unsafe { going_down(directory.as_raw_fd(), &raw mut how) }?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_seen_before_and_missing_afterwards_count_as_lost() {
        let listing = |files: &[(&str, u64, Option<u64>)]| -> Listing {
            files
                .iter()
                .map(|(path, inode, bytes)| {
                    (PathBuf::from(path), FileInfo { inode: *inode, bytes: *bytes })
                })
                .collect()
        };
        let before = listing(&[
            ("directory", 2, None),
            ("durable", 3, Some(100)),
            ("shorter", 4, Some(20)),
            ("replaced", 5, Some(7)),
            ("new", 6, Some(9)),
            ("synced-meanwhile", 7, Some(1)),
        ]);
        let after = listing(&[
            ("directory", 2, None),
            ("durable", 3, Some(100)),
            ("shorter", 4, Some(8)),
            ("replaced", 8, Some(7)),
            ("removed", 9, Some(1)),
            ("synced-meanwhile", 7, Some(3)),
        ]);
        assert_eq!(
            lost(&before, &after),
            Lost { files: vec!["shorter".to_owned()], bytes: 12, names: 3, ..Lost::default() }
        );
        assert_eq!(lost(&before, &before), Lost::default());
    }

    #[test]
    fn listings_record_path_inode_and_length() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("data")).unwrap();
        std::fs::write(directory.path().join("data/log"), [0; 300]).unwrap();
        let inode = |name: &str| std::fs::metadata(directory.path().join(name)).unwrap().ino();
        let found: Vec<_> = list_tree(directory.path()).unwrap().into_iter().collect();
        let expected = [
            (PathBuf::from("data"), FileInfo { inode: inode("data"), bytes: None }),
            (PathBuf::from("data/log"), FileInfo { inode: inode("data/log"), bytes: Some(300) }),
        ];
        assert_eq!(found, expected);
    }
}
