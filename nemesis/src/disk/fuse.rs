//! The FUSE disk: mounts the file system and executes commands.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use fuser::{Config, INodeNo, MountOption, Notifier, Session, SessionACL};
use labrys_seed::Seed;
use labrys_simulator::device::Notice;
use nix::mount::{MntFlags, umount2};

use super::command::{
    DiskAction, DiskCommand, DiskOutcome, DiskResponse, Layout, Written, errors_file, points_file,
    store_directory, syncs_socket,
};
use super::device::Disk;
use super::faults::ActiveFaults;
use super::logs::LogCopies;
use super::mount::Mounted;
use super::names::Ino;
use super::points::Points;
use super::process::Backend;
use super::shared::Shared;
use super::time::Time;
use super::volume::{Scope, Volume};
use super::{corruption, syncs};

/// How often old data is written back. Data thus becomes durable at most twice this long after it
/// has expired.
const WRITE_BACK_INTERVAL: Duration = Duration::from_secs(1);

/// How often the kernel is asked for the changes of mapped files. Their age counts from then.
const MAPPED_INTERVAL: Duration = Duration::from_secs(3);

pub(super) struct Fuse {
    disk: Arc<Shared>,
    session: JoinHandle<io::Result<()>>,
    notifier: Notifier,
    directory: PathBuf,
    /// The `st_dev` of the mount.
    file_system: u64,
    /// On virtual time: when the changes of mapped files were last fetched.
    mapped_at: Duration,
    /// A handle that keeps the underlying directory accessible while the mount hides it.
    _opened: File,
}

impl Fuse {
    /// Mounts the disk over `directory`.
    pub fn mount(
        command_file: &Path,
        directory: &Path,
        is_journaled: bool,
        time: Time,
    ) -> io::Result<Fuse> {
        let mut options = OpenOptions::new();
        let flags = nix::fcntl::OFlag::O_PATH | nix::fcntl::OFlag::O_DIRECTORY;
        let opened = options.read(true).custom_flags(flags.bits()).open(directory)?;
        // This path bypasses the mount. Without the trailing dot it would name the symbolic link in
        // `/proc` rather than the directory.
        let underneath = PathBuf::from(format!("/proc/self/fd/{}/.", opened.as_raw_fd()));
        let mut volume = Volume::open(&underneath, &store_directory(command_file))?;
        volume.is_journaled = is_journaled;
        let append = |path| OpenOptions::new().create(true).append(true).open(path);
        let errors = append(errors_file(command_file))?;
        let points = append(points_file(command_file))?;
        let points = Points::new(points, command_file.with_file_name(labrys_host::DAEMON_FILE));
        let logs = LogCopies::new(directory, &underneath)?;
        let disk = Disk::new(volume, ActiveFaults::new(errors), points, logs);
        let disk = Arc::new(Shared::new(disk, time));

        let mut config = Config::default();
        config.mount_options = vec![
            MountOption::FSName("labrys-disk".to_owned()),
            MountOption::DefaultPermissions,
            MountOption::NoDev,
            MountOption::NoSuid,
            MountOption::NoAtime,
        ];
        config.acl = SessionACL::All;
        let session = Session::new(Mounted(Arc::clone(&disk)), directory, &config)?;
        let notifier = session.notifier();
        let session = std::thread::spawn(|| session.run());
        // This also waits until the session has started its threads.
        let file_system = fs::metadata(directory)?.dev();
        let directory = directory.to_owned();
        let mapped_at = Duration::ZERO;
        let fuse =
            Fuse { disk, session, notifier, directory, file_system, mapped_at, _opened: opened };
        if !fuse.disk.time.is_virtual() {
            fuse.serve_syncs(&syncs_socket(command_file))?;
            fuse.start_flushers();
        }
        Ok(fuse)
    }

    fn serve_syncs(&self, socket: &Path) -> io::Result<()> {
        let disk = Arc::clone(&self.disk);
        let notifier = self.notifier.clone();
        syncs::serve(
            socket,
            self.file_system,
            Arc::new(move |thread| sync_all(&disk, &notifier, thread)),
        )
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "write-back follows this machine's clock, as the kernel's does"
    )]
    fn start_flushers(&self) {
        let disk = Arc::clone(&self.disk);
        std::thread::spawn(move || {
            loop {
                std::thread::sleep(WRITE_BACK_INTERVAL);
                write_back(&disk);
            }
        });
        // A thread that waits for this process's own mount could not be killed, so another process
        // does the waiting.
        let mut flush = Command::new("sync");
        flush.arg("-f").arg(&self.directory).stdin(Stdio::null()).stderr(Stdio::null());
        let disk = Arc::clone(&self.disk);
        std::thread::spawn(move || {
            loop {
                std::thread::sleep(MAPPED_INTERVAL);
                let has_mapped = !disk.lock().mapped.is_empty();
                if has_mapped && let Err(error) = flush.status() {
                    return eprintln!(
                        "cannot run `sync`, so mapped files are written back late: {error}"
                    );
                }
            }
        });
    }
}

fn write_back(disk: &Shared) {
    if let Err(error) = disk.lock().volume.write_back(disk.time.now()) {
        eprintln!("cannot delete a removed file: {error}");
    }
}

fn fetch_mapped(disk: &Shared, notifier: &Notifier) {
    let mapped = disk.lock().mapped.clone();
    invalidate(notifier, mapped);
    disk.write_all_held();
}

fn sync_all(disk: &Shared, notifier: &Notifier, thread: u32) -> io::Result<()> {
    fetch_mapped(disk, notifier);
    disk.sync(thread, Scope::Everything)
}

/// Makes the kernel write and drop its pages of these files. The caller must not hold the disk's
/// lock: this waits for requests.
fn invalidate(notifier: &Notifier, files: BTreeSet<Ino>) {
    for ino in files {
        // This fails if the kernel has not cached the inode, in which case there is nothing to
        // invalidate.
        let _ = notifier.inval_inode(INodeNo(ino), 0, 0);
    }
}

impl Backend for Fuse {
    fn execute(&mut self, command: &DiskCommand, answer: &mut DiskResponse) {
        let is_new_cut = |(fault_id, act): (&u64, &DiskAction)| {
            matches!(act, DiskAction::PowerCut { .. }) && !answer.outcomes.contains_key(fault_id)
        };
        if self.disk.time.is_virtual() && command.acts.iter().any(is_new_cut) {
            // Held pages would all be lost. As unsynced writes, some of them can survive.
            fetch_mapped(&self.disk, &self.notifier);
        }
        let mut changed = BTreeSet::new();
        {
            let mut disk = self.disk.lock();
            for (fault_id, act) in &command.acts {
                if !answer.outcomes.contains_key(fault_id) {
                    let outcome = disk.act(*fault_id, act, &mut changed);
                    answer.outcomes.insert(*fault_id, outcome);
                }
            }
            for fault_id in answer.outcomes.keys().filter(|id| !command.acts.contains_key(id)) {
                disk.end(*fault_id, &mut changed);
            }
            if disk.end_hanging_syncs() {
                self.disk.time.release();
            }
            answer.operations = disk.faults.operations.clone();
            answer.syncs = disk.syncs;
            answer.lost_at_point.clone_from(&disk.lost_at_point);
            answer.is_written = disk.is_in_use();
            // Changes of mapped files arrive late.
            let has_mapped = disk.mapped.iter().any(|ino| disk.volume.is_data(*ino));
            let mut written = self.disk.written();
            written.data |= has_mapped;
            answer.written = *written;
        }
        self.disk.changed.notify_all();
        invalidate(&self.notifier, changed);
    }

    fn adopt(&mut self, layout: &Layout) {
        self.disk.lock().adopt(layout);
        *self.disk.written() = Written::default();
    }

    fn handle(&mut self, notice: Notice) -> io::Result<()> {
        match notice {
            Notice::Tick => {
                if self.disk.time.now() >= self.mapped_at + MAPPED_INTERVAL {
                    self.mapped_at = self.disk.time.now();
                    fetch_mapped(&self.disk, &self.notifier);
                }
                write_back(&self.disk);
                Ok(())
            }
            Notice::Sync { file_system: Some(other), .. } if other != self.file_system => Ok(()),
            Notice::Sync { thread, file_system } => {
                sync_all(&self.disk, &self.notifier, thread)?;
                // Only `syncfs` can report an error.
                let has_failed = file_system.is_some()
                    && std::mem::take(&mut self.disk.lock().held_pages.has_failed);
                if has_failed { Err(nix::errno::Errno::EIO.into()) } else { Ok(()) }
            }
        }
    }

    fn is_gone(&self) -> bool {
        self.session.is_finished()
    }

    /// Unmounts lazily. I/O on files that are still open fails, as if the disk had been unplugged.
    fn on_exit(&mut self) -> io::Result<()> {
        self.disk.write_all_held();
        self.disk.lock().logs.follow_all();
        Ok(umount2(&self.directory, MntFlags::MNT_DETACH)?)
    }
}

impl Disk {
    /// Starts an action, and adds the files whose kernel cache must be invalidated to `changed`.
    fn act(&mut self, fault_id: u64, act: &DiskAction, changed: &mut BTreeSet<u64>) -> DiskOutcome {
        let done = match act {
            DiskAction::PowerCut { loss, seed, .. } => {
                changed.extend(self.volume.tree.files());
                self.cut_power(fault_id, *loss, *seed).map(DiskOutcome::PowerLost)
            }
            DiskAction::Fault { fault, files, seed } if fault.is_corruption() => {
                let corrupted: Vec<_> = self.corrupted.values().flatten().collect();
                corruption::corrupt(
                    &mut self.volume,
                    *fault,
                    files.as_deref(),
                    &corrupted,
                    &mut Seed(*seed).rng(),
                )
                .map(|pieces| {
                    let Some(first) = pieces.first() else { return DiskOutcome::NothingToCorrupt };
                    let bytes = pieces.iter().map(|piece| piece.original.len() as u64).sum();
                    let file = self.volume.name(first.ino);
                    let offset = first.offset;
                    changed.extend(pieces.iter().map(|piece| piece.ino));
                    self.corrupted.insert(fault_id, pieces);
                    DiskOutcome::Corrupted { file, offset, bytes }
                })
            }
            DiskAction::AtPoint(armed) => {
                self.points.armed.insert(fault_id, armed.clone());
                Ok(DiskOutcome::Active)
            }
            DiskAction::Fault { fault, .. } => {
                self.faults.active.insert(fault_id, *fault);
                Ok(DiskOutcome::Active)
            }
        };
        done.unwrap_or_else(|error| DiskOutcome::Failed(error.to_string()))
    }

    fn end(&mut self, fault_id: u64, changed: &mut BTreeSet<u64>) {
        self.faults.end(fault_id);
        self.points.armed.remove(&fault_id);
        if self.without_power.remove(&fault_id) {
            // A power cut at an I/O point happens inside a FUSE request, where the kernel's cache
            // cannot be invalidated. Do that now.
            changed.extend(self.volume.tree.files());
        }
        let Some(pieces) = self.corrupted.remove(&fault_id) else { return };
        changed.extend(pieces.iter().map(|piece| piece.ino));
        if let Err(error) = corruption::restore(&mut self.volume, &pieces) {
            eprintln!("cannot revert the corruption of fault {fault_id}: {error}");
        }
    }
}
