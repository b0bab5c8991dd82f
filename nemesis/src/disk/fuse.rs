//! The FUSE disk: mounts the file system and executes commands.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};

use fuser::{BackgroundSession, Config, INodeNo, MountOption, Session, SessionACL};
use labrys_seed::Seed;
use nix::mount::{MntFlags, umount2};

use super::command::{DiskAction, DiskCommand, DiskOutcome, DiskResponse};
use super::corruption;
use super::device::Disk;
use super::faults::ActiveFaults;
use super::mount::{Mounted, Shared, lock};
use super::points::{Armed, Points};
use super::process::Backend;
use super::volume::Volume;

pub(super) struct Fuse {
    disk: Arc<Shared>,
    session: BackgroundSession,
    directory: PathBuf,
    /// A handle that keeps the underlying directory accessible while the mount hides it.
    _opened: File,
}

impl Fuse {
    /// Mounts the disk over `directory`. The file `errors` logs the processes that faults hit, and the file `points` logs the I/O
    /// points that were reached.
    pub fn mount(directory: &Path, is_journaled: bool, errors: File, points: File) -> io::Result<Fuse> {
        let mut options = OpenOptions::new();
        let flags = nix::fcntl::OFlag::O_PATH | nix::fcntl::OFlag::O_DIRECTORY;
        let opened = options.read(true).custom_flags(flags.bits()).open(directory)?;
        // This path bypasses the mount. Without the trailing dot it would name the symbolic link in `/proc` rather than the directory.
        let underneath = PathBuf::from(format!("/proc/self/fd/{}/.", opened.as_raw_fd()));
        let mut volume = Volume::open(&underneath)?;
        volume.is_journaled = is_journaled;
        let disk = Disk::new(volume, ActiveFaults::new(errors), Points::new(points));
        let disk = Arc::new(Shared { disk: Mutex::new(disk), lost: Condvar::new() });

        let mut config = Config::default();
        config.mount_options = vec![
            MountOption::FSName("labrys-disk".to_owned()),
            MountOption::DefaultPermissions,
            MountOption::NoDev,
            MountOption::NoSuid,
            MountOption::NoAtime,
        ];
        config.acl = SessionACL::All;
        let session =
            Session::new(Mounted(Arc::clone(&disk)), directory, &config).and_then(Session::spawn)?;
        Ok(Fuse { disk, session, directory: directory.to_owned(), _opened: opened })
    }
}

impl Backend for Fuse {
    fn execute(&mut self, command: &DiskCommand, answer: &mut DiskResponse) {
        let mut changed = BTreeSet::new();
        {
            let mut disk = lock(&self.disk);
            for (fault_id, act) in &command.acts {
                if !answer.outcomes.contains_key(fault_id) {
                    let outcome = disk.act(*fault_id, act, &mut changed);
                    answer.outcomes.insert(*fault_id, outcome);
                }
            }
            for fault_id in answer.outcomes.keys().filter(|id| !command.acts.contains_key(id)) {
                disk.end(*fault_id, &mut changed);
            }
            answer.operations = disk.faults.operations.clone();
            answer.syncs = disk.syncs;
        }
        self.disk.lost.notify_all();
        // Invalidate without holding the lock, to avoid a deadlock: invalidating a page waits for its readers, and they may be waiting
        // for the lock.
        for ino in changed {
            // This fails if the kernel has not cached the inode, in which case there is nothing to invalidate.
            let _ = self.session.notifier().inval_inode(INodeNo(ino), 0, 0);
        }
    }

    fn is_gone(&self) -> bool {
        self.session.guard.is_finished()
    }

    /// Unmounts lazily. I/O on files that are still open fails, as if the disk had been unplugged.
    fn on_exit(&self) -> io::Result<()> {
        Ok(umount2(&self.directory, MntFlags::MNT_DETACH)?)
    }
}

impl Disk {
    /// Starts an action, and adds the files whose kernel cache must be invalidated to `changed`.
    fn act(&mut self, fault_id: u64, act: &DiskAction, changed: &mut BTreeSet<u64>) -> DiskOutcome {
        let done = match act {
            DiskAction::PowerCut { loss, seed, .. } => {
                changed.extend(self.volume.files().into_iter().map(|(ino, _)| ino));
                self.without_power.insert(fault_id);
                self.power_cuts += 1;
                self.volume.lose_power(*loss, &mut Seed(*seed).rng()).map(DiskOutcome::PowerLost)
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
                    let (file, offset) = (self.volume.name(first.ino), first.offset);
                    changed.extend(pieces.iter().map(|piece| piece.ino));
                    self.corrupted.insert(fault_id, pieces);
                    DiskOutcome::Corrupted { file, offset, bytes }
                })
            }
            DiskAction::AtPoint { point, action, process, seed } => {
                let armed = Armed { point: point.clone(), action: *action, process: *process, seed: *seed };
                self.points.armed.insert(fault_id, armed);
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
            // A power cut at an I/O point happens inside a FUSE request, where the kernel's cache cannot be invalidated. Do that now.
            changed.extend(self.volume.files().into_iter().map(|(ino, _)| ino));
        }
        let Some(pieces) = self.corrupted.remove(&fault_id) else { return };
        changed.extend(pieces.iter().map(|piece| piece.ino));
        if let Err(error) = corruption::restore(&mut self.volume, &pieces) {
            eprintln!("cannot revert the corruption of fault {fault_id}: {error}");
        }
    }
}
