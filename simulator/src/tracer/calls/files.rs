//! The metadata of files, syncs and locks. Inode numbers, device numbers and times are virtual.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::mem::offset_of;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use labrys_sort::SharedSort as _;
use rand::RngExt as _;
use rustc_hash::FxHashMap;
use rustix::fs::{FileType, Mode, OFlags, Timespec, fstatfs, makedev};
use rustix::io::Errno;

use super::arguments::Fd;
use super::call::{Call, Descriptor, Disposition, Failure, Outcome, is_error};
use super::deleted::DeletedFiles;
use super::stamps::{Stamps, timespec};
use super::{interfaces, requests};
use crate::control::PREFIX;
use crate::device::Notice;
use crate::tracer::clock::{ClockKind, MICROSECOND, SECOND};
use crate::tracer::memory::{Address, Buffer, Pointer};
use crate::tracer::sandbox::REPLACED;
use crate::tracer::sys::{self, FileId, Readable, Tid};
use crate::tracer::world::{Wait, identity};
use crate::{Config, places};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FileSystem {
    /// A file system of the host, mounted read-only.
    Machine,
    /// The tmpfs of one of the [`REPLACED`] directories.
    Memory,
    Proc,
    Other,
}

/// What is known about the files that programs have seen.
#[derive(Default)]
pub struct Files {
    pub stamps: Stamps,
    pub written: FxHashMap<FileId, super::logs::Written>,
    devices: BTreeMap<u64, u64>,
    /// The virtual inode numbers of the run's files, and of the host's.
    inodes: [FxHashMap<FileId, u64>; 2],
    /// `None` if this run does not reuse inode numbers, which holds for half of the seeds.
    pub deleted: Option<DeletedFiles>,
    /// The file that the running thread's call creates, if it may get the number of a deleted one.
    creating: Option<PathBuf>,
    cookies: FxHashMap<u32, u32>,
    file_systems: FxHashMap<u64, FileSystem>,
    /// The paths in the replaced directories that lead to files of the host.
    views: Vec<PathBuf>,
    /// A descriptor that was copied to classify the current call, cached for its emulation.
    pub kept: Option<(Fd, Descriptor)>,
}

impl Files {
    pub fn new(started: std::time::SystemTime, config: &Config) -> Files {
        let device_of = |path: &Path| Some(rustix::fs::stat(path).ok()?.st_dev);
        let views = config
            .visible
            .iter()
            .filter(|path| !REPLACED.iter().any(|top| Path::new(top).starts_with(path)));
        let views: Vec<_> =
            views.cloned().chain([places::MOVED.into(), places::HERE.into()]).collect();
        let of_machine =
            views.iter().map(PathBuf::as_path).chain(["/", "/usr", "/etc"].map(Path::new));
        let mut file_systems: FxHashMap<_, _> =
            of_machine.filter_map(device_of).map(|device| (device, FileSystem::Machine)).collect();
        file_systems.extend(
            REPLACED
                .map(Path::new)
                .into_iter()
                .filter_map(device_of)
                .map(|device| (device, FileSystem::Memory)),
        );
        Files {
            stamps: Stamps::new(started),
            deleted: config.seed.fork("inodes").rng().random::<bool>().then(DeletedFiles::default),
            file_systems,
            views,
            ..Files::default()
        }
    }

    /// Drops the cached descriptor. This must happen before any thread runs, because the thread may
    /// close the original.
    pub fn forget_descriptor(&mut self) {
        self.kept = None;
    }

    /// Returns whether an absolute path leads to the files of the host.
    pub fn is_of_machine(&self, path: &Path) -> bool {
        let is_own = REPLACED.iter().chain(&["/proc", "/dev"]).any(|top| path.starts_with(top));
        !is_own || self.views.iter().any(|view| path.starts_with(view))
    }

    fn is_machine(&self, device: u64) -> bool {
        self.file_systems.get(&device) == Some(&FileSystem::Machine)
    }

    /// Returns a file's virtual inode number, assigned in order of first use. The real numbers of
    /// pipes and sockets depend on other processes on the host.
    pub fn inode(&mut self, device: u64, inode: u64) -> u64 {
        let inodes = &mut self.inodes[usize::from(self.is_machine(device))];
        let next = inodes.len() as u64 + 1000;
        *inodes.entry((device, inode)).or_insert(next)
    }

    /// Notes that the current call creates a file. [`Files::settle_creation`] must follow the call.
    pub fn expect_creation(&mut self, path: &Path) {
        if self.deleted.as_mut().is_some_and(DeletedFiles::update) {
            self.creating = Some(path.to_owned());
        }
    }

    /// Gives the new file the number of a deleted one.
    pub fn settle_creation(&mut self) {
        if let Some(new @ (device, _)) = self.creating.take().and_then(|path| identity(path).ok())
            && let [inodes, _] = &mut self.inodes
            && !inodes.contains_key(&new)
            && let Some(old) = self.deleted.as_mut().and_then(|deleted| deleted.take(device))
            && let Some(number) = inodes.remove(&old)
        {
            inodes.insert(new, number);
        }
    }

    /// Returns the virtual user or group ID of a file. Host files appear to belong to root, whoever
    /// runs Labrys.
    ///
    /// The kernel would report other users' files as owned by 65534. Even that can change a run:
    /// Python allocates an object for so large an integer, which shifts later addresses, and Celery
    /// names its queues after addresses.
    ///
    /// That is also the ID of `nobody`, so a thread that runs as that user gets the real answer.
    fn owner(&self, device: u64, id: u32, asker: Tid) -> u32 {
        const UNMAPPED: u32 = 65_534;
        let is_nobody = || {
            let map = std::fs::read_to_string(format!("/proc/{asker}/uid_map")).unwrap_or_default();
            map.split_whitespace().next().and_then(|inside| inside.parse().ok()) == Some(UNMAPPED)
        };
        if self.is_machine(device) || id == UNMAPPED && !is_nobody() { 0 } else { id }
    }

    /// Returns the virtual value of an inotify(7) cookie, assigned in order of first use.
    pub fn cookie(&mut self, cookie: u32) -> u32 {
        let next = self.cookies.len() as u32 + 1;
        *self.cookies.entry(cookie).or_insert(next)
    }

    fn device(&mut self, device: u64) -> u32 {
        if self.is_machine(device) {
            return 1;
        }
        let next = self.devices.len() as u64 + 2;
        *self.devices.entry(device).or_insert(next) as u32
    }

    pub fn is_in_proc(&mut self, descriptor: &Descriptor) -> Result<bool, Errno> {
        Ok(self.file_system(descriptor)? == FileSystem::Proc)
    }

    pub fn file_system(&mut self, descriptor: &Descriptor) -> Result<FileSystem, Errno> {
        if let Some(&known) = self.file_systems.get(&descriptor.file_system) {
            return Ok(known);
        }
        let is_proc = fstatfs(&descriptor.file)?.f_type == rustix::fs::PROC_SUPER_MAGIC;
        let kind = if is_proc { FileSystem::Proc } else { FileSystem::Other };
        self.file_systems.insert(descriptor.file_system, kind);
        Ok(kind)
    }
}

/// The file that a call names: a directory's descriptor, and the address of a path.
#[derive(Clone, Copy)]
pub struct Named {
    pub directory: Fd,
    pub path: Address,
}

impl Named {
    /// Names a file relative to the working directory.
    pub fn here(path: Address) -> Named {
        Named { directory: libc::AT_FDCWD, path }
    }
}

/// Returns a path by which the supervisor reaches the file.
pub fn path_from_outside(call: &Call<'_>, named: Named) -> Result<PathBuf, Errno> {
    let path = if named.path == 0 { Vec::new() } else { call.memory.path(named.path)? };
    // From outside, `/proc/self` would be the supervisor.
    let own = [
        (&b"/proc/self/"[..], call.process, ""),
        (b"/proc/thread-self/", call.tid, ""),
        (b"/dev/fd/", call.tid, "fd/"),
    ];
    if let Some((id, directory, rest)) =
        own.iter().find_map(|(start, id, to)| Some((id, to, path.strip_prefix(*start)?)))
    {
        return Ok(OsStr::from_bytes(
            &[format!("/proc/{id}/{directory}").as_bytes(), rest].concat(),
        )
        .into());
    }
    let start = match (path.first(), named.directory) {
        (Some(b'/'), _) => "root".to_owned(),
        (_, libc::AT_FDCWD) => "cwd/".to_owned(),
        (Some(_), descriptor) => format!("fd/{descriptor}/"),
        (None, descriptor) => format!("fd/{descriptor}"),
    };
    Ok(OsStr::from_bytes(&[format!("/proc/{}/{start}", call.tid).as_bytes(), &path].concat())
        .into())
}

/// Returns the virtual modification time of a file.
fn modification_time(call: &mut Call<'_>, named: Named, id: FileId, real: Timespec) -> Timespec {
    let (device, _) = id;
    if call.files.is_machine(device) || call.files.stamps.is_virtual(real) {
        return real;
    }
    let now_ns = call.now_ns(ClockKind::Wall);
    let path = path_from_outside(call, named);
    let open = |flags| {
        rustix::fs::open(path.as_ref().ok()?, OFlags::PATH | OFlags::CLOEXEC | flags, Mode::empty())
            .ok()
    };
    let mut files = [OFlags::NOFOLLOW, OFlags::empty()]
        .into_iter()
        .filter_map(|flags| Descriptor::new(open(flags)?).ok());
    let file = files.find(|file| file.id() == id);
    file.and_then(|file| call.files.stamps.modification_time(&file.file, now_ns).ok())
        .unwrap_or(timespec(call.world.epoch_ns))
}

pub fn stat(call: &mut Call<'_>, path: Address, result: Pointer<libc::stat>) -> Outcome {
    fstatat(call, libc::AT_FDCWD, path, result)
}

pub fn fstat(call: &mut Call<'_>, fd: Fd, result: Pointer<libc::stat>) -> Outcome {
    fstatat(call, fd, 0, result)
}

pub fn fstatat(
    call: &mut Call<'_>,
    directory: Fd,
    path: Address,
    result: Pointer<libc::stat>,
) -> Outcome {
    call.execute_then(|call, returned| {
        let mut stat = call.memory.get(result)?;
        let real = Timespec { tv_sec: stat.st_mtime, tv_nsec: stat.st_mtime_nsec };
        let file = (stat.st_dev, stat.st_ino);
        let (device, inode) = file;
        stat.st_dev = makedev(0, call.files.device(device));
        stat.st_ino = call.files.inode(device, inode);
        [stat.st_uid, stat.st_gid] =
            [stat.st_uid, stat.st_gid].map(|id| call.files.owner(device, id, call.tid));
        let modified = modification_time(call, Named { directory, path }, file, real);
        let times = [modified, modified, call.files.stamps.change_time(file, modified)];
        [stat.st_atime, stat.st_mtime, stat.st_ctime] = times.map(|time| time.tv_sec);
        [stat.st_atime_nsec, stat.st_mtime_nsec, stat.st_ctime_nsec] =
            times.map(|time| time.tv_nsec);
        call.memory.set(result, stat)?;
        Ok(returned)
    })
}

/// Reports only the basic fields.
pub fn statx(
    call: &mut Call<'_>,
    directory: Fd,
    path: Address,
    flags: u64,
    _mask: u32,
    result: Pointer<libc::statx>,
) -> Outcome {
    let returned = call.execute_with(&[
        directory as u64,
        path,
        flags,
        libc::STATX_BASIC_STATS.into(),
        result.0,
    ])?;
    if returned < 0 {
        return Ok(Disposition::Return(returned));
    }
    let mut stat = call.memory.get(result)?;
    let real = Timespec { tv_sec: stat.stx_mtime.tv_sec, tv_nsec: stat.stx_mtime.tv_nsec.into() };
    let file = (makedev(stat.stx_dev_major, stat.stx_dev_minor), stat.stx_ino);
    let (device, inode) = file;
    stat.stx_mask = libc::STATX_BASIC_STATS;
    stat.stx_dev_major = 0;
    stat.stx_dev_minor = call.files.device(device);
    stat.stx_ino = call.files.inode(device, inode);
    [stat.stx_uid, stat.stx_gid] =
        [stat.stx_uid, stat.stx_gid].map(|id| call.files.owner(device, id, call.tid));
    let time = modification_time(call, Named { directory, path }, file, real);
    for stamp in [&mut stat.stx_atime, &mut stat.stx_btime, &mut stat.stx_mtime] {
        (stamp.tv_sec, stamp.tv_nsec) = (time.tv_sec, time.tv_nsec as u32);
    }
    let changed = call.files.stamps.change_time(file, time);
    (stat.stx_ctime.tv_sec, stat.stx_ctime.tv_nsec) = (changed.tv_sec, changed.tv_nsec as u32);
    call.memory.set(result, stat)?;
    // Zero the extended fields, which begin with the mount ID.
    let others = offset_of!(libc::statx, stx_mnt_id);
    call.memory.write(result.0 + others as u64, &vec![0; size_of::<libc::statx>() - others])?;
    Ok(Disposition::Return(returned))
}

/// Reports every file system as large, and three quarters free unless a FUSE server says that it is
/// full.
pub fn statfs(call: &mut Call<'_>, _file: u64, result: Pointer<libc::statfs>) -> Outcome {
    const TOTAL: u64 = 1 << 26;
    call.execute_then(|call, returned| {
        call.note_faked("real free space");
        let mut system = call.memory.get(result)?;
        let is_full = system.f_type == libc::FUSE_SUPER_MAGIC && system.f_bfree == 0;
        [system.f_blocks, system.f_files] = [TOTAL; 2];
        [system.f_bfree, system.f_bavail, system.f_ffree] =
            [if is_full { 0 } else { TOTAL / 4 * 3 }; 3];
        system.f_fsid = libc::statfs::zeroed().f_fsid;
        call.memory.set(result, system)?;
        Ok(returned)
    })
}

pub fn getdents(call: &mut Call<'_>, fd: Fd, entries: Address) -> Outcome {
    let directory = call.descriptor(fd)?;
    // The supervisor's descriptors differ from run to run.
    if call.files.is_in_proc(&directory)?
        && directory.path().is_some_and(|path| path.starts_with("/proc/1"))
    {
        return Err(Errno::ACCESS.into());
    }
    let device = directory.file_system;
    call.execute_then(|call, length| {
        let mut bytes = call.memory.read(entries, length.cast_unsigned())?;
        let mut rest = &mut bytes[..];
        let mut records = Vec::new();
        while let Some(length) =
            rest.get(offset_of!(libc::dirent64, d_reclen)..).and_then(u16::from_bytes)
        {
            records.push(rest.split_off_mut(..length.into()).ok_or(Errno::IO)?);
        }
        if call.files.is_machine(device) {
            // The order differs between two checkouts.
            let name = offset_of!(libc::dirent64, d_name);
            records.shared_sort_by(|one, other| one[name..].cmp(&other[name..]));
        }
        for record in &mut records {
            let inode = u64::from_bytes(record).ok_or(Errno::IO)?;
            record[..8].copy_from_slice(&call.files.inode(device, inode).to_le_bytes());
        }
        call.memory.write(entries, &records.concat())?;
        Ok(length)
    })
}

pub fn readlink(call: &mut Call<'_>, path: Address, address: Address, length: u32) -> Outcome {
    readlinkat(call, libc::AT_FDCWD, path, address, length)
}

/// Emulates readlinkat(2), which also carries [requests](crate::control) to the supervisor.
pub fn readlinkat(
    call: &mut Call<'_>,
    directory: Fd,
    path: Address,
    address: Address,
    length: u32,
) -> Outcome {
    let buffer = Buffer { address, length: length.into() };
    if let Some(json) = call.memory.path(path)?.strip_prefix(PREFIX.as_bytes()) {
        let reply = requests::answer(call, json)?;
        return Ok(Disposition::Return(call.memory.scatter(&[buffer], reply.as_bytes())? as i64));
    }
    call.execute_then(|call, length| {
        let target = call.memory.read(address, length.cast_unsigned())?;
        match virtual_target(call, Named { directory, path }, &String::from_utf8_lossy(&target)) {
            Some(replacement) => {
                // No digit of the real number may stay behind in the buffer.
                call.memory.write(address, &vec![0; target.len()])?;
                Ok(call.memory.scatter(&[buffer], replacement.as_bytes())? as i64)
            }
            None => Ok(length),
        }
    })
}

/// Replaces the inode number in the target of a link in `/proc`, such as `socket:[1234]`.
fn virtual_target(call: &mut Call<'_>, named: Named, target: &str) -> Option<String> {
    let (kind, number) = target.strip_suffix(']')?.split_once(":[")?;
    let inode = number.parse().ok()?;
    let device = rustix::fs::stat(path_from_outside(call, named).ok()?).ok()?.st_dev;
    Some(format!("{kind}:[{}]", call.files.inode(device, inode)))
}

/// Blocks a sync for 0.3 to 3 ms, plus `added_us` on average. Returns `None` once that time has
/// passed. As in Linux, signals do not interrupt it.
fn wait_for_disk(call: &mut Call<'_>, added_us: i64) -> Option<Disposition> {
    if call.pending.is_first_attempt {
        let latency_us = call
            .world
            .machine_of(call.tid)
            .disk
            .random_range(300 + added_us / 2..3_000 + added_us * 3 / 2);
        call.time_out_after(Some(latency_us * MICROSECOND));
    }
    (!call.has_timed_out())
        .then(|| Disposition::Block(Wait { deadline: call.pending.deadline, ..Wait::default() }))
}

pub fn fsync(call: &mut Call<'_>, fd: Fd) -> Outcome {
    let file = call.descriptor(fd)?;
    call.record_on(&file, None);
    // A process's first sync of a file gets no extra latency. During recovery a database may sync a
    // thousand unmodified files, which is fast even on a slow disk.
    let is_first = call.world.process_of(call.tid).synced.insert(file.id());
    let added_us = if is_first { 0 } else { call.world.sync_latency_us };
    Ok(wait_for_disk(call, added_us).unwrap_or(Disposition::Pass))
}

pub fn sync(call: &mut Call<'_>) -> Outcome {
    match sync_devices(call, None) {
        // sync(2) cannot fail.
        Err(Failure::Errno(_)) => Ok(Disposition::Return(0)),
        outcome => outcome,
    }
}

pub fn syncfs(call: &mut Call<'_>, fd: Fd) -> Outcome {
    let file = call.descriptor(fd)?;
    call.record_on(&file, None);
    sync_devices(call, Some(file.file_system))
}

/// Sends a sync to the devices only. Executing the real call would flush the host's disks.
fn sync_devices(call: &mut Call<'_>, file_system: Option<u64>) -> Outcome {
    if let Some(step) = wait_for_disk(call, call.world.sync_latency_us) {
        return Ok(step);
    }
    let synced =
        call.world.notify_devices(Notice::Sync { thread: call.tid.cast_unsigned(), file_system });
    if sys::event_message(call.tid) == Err(Errno::SRCH) {
        call.world.reap_process(call.process)?;
        return Ok(Disposition::Gone);
    }
    Ok(synced.map(|()| Disposition::Return(0))?)
}

pub fn flock(call: &mut Call<'_>, fd: Fd, operation: i32) -> Outcome {
    if operation & libc::LOCK_NB != 0 {
        return Ok(Disposition::Pass);
    }
    try_lock(call, fd, operation | libc::LOCK_NB, 0)
}

pub fn fcntl(call: &mut Call<'_>, fd: Fd, command: i32, argument: u64) -> Outcome {
    const F_SETOWN_EX: i32 = 15;
    match command {
        libc::F_SETLKW => return try_lock(call, fd, libc::F_SETLK, argument),
        libc::F_OFD_SETLKW => return try_lock(call, fd, libc::F_OFD_SETLK, argument),
        libc::F_SETOWN if argument as i32 >= 0 => expect_io_signals(call, argument as i32),
        libc::F_NOTIFY => expect_io_signals(call, call.process),
        libc::F_SETOWN | F_SETOWN_EX => {
            return Err(call.deny("SIGIO for a thread or a group", Errno::INVAL));
        }
        // Breaking a lease would block inside the kernel.
        libc::F_SETLEASE => return Err(call.deny("leases of files", Errno::INVAL)),
        _ => {}
    }
    Ok(Disposition::Pass)
}

/// Starts polling a process for I/O signals. The kernel sends them deterministically, during a call
/// of the running thread, but the supervisor has to wake the receiver.
fn expect_io_signals(call: &mut Call<'_>, process: i32) {
    if let Some(process) = call.world.processes.get_mut(&process) {
        process.had_io_signal.get_or_insert(false);
    }
}

/// Executes the form of a locking call that does not wait.
fn try_lock(call: &mut Call<'_>, fd: Fd, operation: i32, lock: Address) -> Outcome {
    let result = call.execute_with(&[fd as u64, operation as u64, lock])?;
    if !is_error(result, Errno::AGAIN) {
        return Ok(Disposition::Return(result));
    }
    // The kernel sees no waiter, so it cannot fail the call with EDEADLK.
    call.time_out_after(Some(SECOND));
    if operation == libc::F_SETLK && call.has_timed_out() {
        call.note_missing("the detection of deadlocks between file locks");
    }
    call.retry()
}

pub fn ioctl(call: &mut Call<'_>, fd: Fd, request: u32, argument: Address) -> Outcome {
    let request = libc::Ioctl::from(request);
    if matches!(
        request,
        libc::FIONREAD | libc::FIONBIO | libc::FIOCLEX | libc::FIONCLEX | libc::FIOASYNC
    ) {
        return Ok(Disposition::Pass);
    }
    let descriptor = call.descriptor(fd)?;
    match (descriptor.kind, request) {
        (FileType::Socket, 0x8910..0x8950) => interfaces::ioctl(call, request, argument),
        (FileType::Socket, libc::TIOCOUTQ) => {
            let Some((end, _)) = call.world.network.end(descriptor.inode) else {
                return Ok(Disposition::Pass);
            };
            call.memory.set(Pointer::new(argument), end.outgoing_bytes as u32)?;
            Ok(Disposition::Return(0))
        }
        // Harmless: these ask whether it is a terminal, or can share blocks with another file, and
        // get this answer on real nodes too.
        (_, libc::TCGETS | libc::TCGETS2 | libc::TIOCGWINSZ | libc::TIOCGPGRP | libc::FICLONE) => {
            Err(Errno::NOTTY.into())
        }
        _ => Err(call.deny(&format!("the ioctl {request:#x}"), Errno::NOTTY)),
    }
}
