//! The metadata of files, syncs and locks. Inode numbers, device numbers and times are virtual.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::mem::offset_of;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use libc::{stat as Stat, statx as Statx};
use rand::Rng as _;
use rustix::fs::{FileType, Mode, OFlags, Timespec, fstatfs, makedev};
use rustix::io::Errno;

use super::call::{Call, Descriptor, Outcome, Step, is_error};
use super::stamps::{Stamps, is_virtual, timespec};
use super::{interfaces, requests};
use crate::control::PREFIX;
use crate::device::Notice;
use crate::tracer::clock::{EPOCH_NS, MICROSECOND, Scale};
use crate::tracer::memory::Buffer;
use crate::tracer::sys;
use crate::tracer::world::Wait;

/// The virtual numbers of the files that programs have seen.
pub struct Files {
    pub stamps: Stamps,
    devices: BTreeMap<u64, u64>,
    inodes: BTreeMap<(u64, u64), u64>,
    is_proc: BTreeMap<u64, bool>,
}

impl Files {
    pub fn new(started: std::time::SystemTime) -> Files {
        Files {
            stamps: Stamps::new(started),
            devices: BTreeMap::new(),
            inodes: BTreeMap::new(),
            is_proc: BTreeMap::new(),
        }
    }

    /// Numbers inodes in the order in which they are seen. The kernel's numbers of pipes, sockets and the like count all processes' files.
    pub fn inode(&mut self, device: u64, inode: u64) -> u64 {
        let next = self.inodes.len() as u64 + 1000;
        *self.inodes.entry((device, inode)).or_insert(next)
    }

    fn device(&mut self, device: u64) -> u32 {
        let next = self.devices.len() as u64 + 1;
        *self.devices.entry(device).or_insert(next) as u32
    }

    pub fn is_in_proc(&mut self, descriptor: &Descriptor) -> Result<bool, Errno> {
        if let Some(&known) = self.is_proc.get(&descriptor.file_system) {
            return Ok(known);
        }
        let is_proc = fstatfs(&descriptor.file)?.f_type == rustix::fs::PROC_SUPER_MAGIC;
        self.is_proc.insert(descriptor.file_system, is_proc);
        Ok(is_proc)
    }
}

/// The file that a call names: a directory's descriptor, and the address of a path.
#[derive(Clone, Copy)]
pub struct Named {
    pub directory: i32,
    pub path_at: u64,
}

/// The fields of a file's metadata that are virtual.
struct Identity {
    device: u64,
    inode: u64,
    modified: Timespec,
}

/// Returns a path by which the supervisor reaches the file.
pub fn path_from_outside(call: &Call<'_>, named: Named) -> Result<PathBuf, Errno> {
    let path = if named.path_at == 0 { Vec::new() } else { call.memory.path(named.path_at)? };
    // From outside, `/proc/self` would be the supervisor.
    let own = [
        (&b"/proc/self/"[..], call.process, ""),
        (b"/proc/thread-self/", call.tid, ""),
        (b"/dev/fd/", call.tid, "fd/"),
    ];
    if let Some((id, directory, rest)) =
        own.iter().find_map(|(start, id, to)| Some((id, to, path.strip_prefix(*start)?)))
    {
        return Ok(OsStr::from_bytes(&[format!("/proc/{id}/{directory}").as_bytes(), rest].concat()).into());
    }
    let start = match (path.first(), named.directory) {
        (Some(b'/'), _) => "root".to_owned(),
        (_, libc::AT_FDCWD) => "cwd/".to_owned(),
        (Some(_), descriptor) => format!("fd/{descriptor}/"),
        (None, descriptor) => format!("fd/{descriptor}"),
    };
    Ok(OsStr::from_bytes(&[format!("/proc/{}/{start}", call.tid).as_bytes(), &path].concat()).into())
}

/// Returns the virtual modification time of a file.
fn modification_time(call: &mut Call<'_>, named: Named, real: &Identity) -> Timespec {
    if is_virtual(real.modified) {
        return real.modified;
    }
    let (now_ns, path) = (call.now_ns(Scale::Wall), path_from_outside(call, named));
    let open = |flags| {
        rustix::fs::open(path.as_ref().ok()?, OFlags::PATH | OFlags::CLOEXEC | flags, Mode::empty()).ok()
    };
    let mut files = [OFlags::NOFOLLOW, OFlags::empty()]
        .into_iter()
        .filter_map(|flags| Descriptor::new(open(flags)?).ok());
    let file = files.find(|file| (file.file_system, file.inode) == (real.device, real.inode));
    file.and_then(|file| call.files.stamps.modification_time(&file.file, now_ns).ok())
        .unwrap_or(timespec(EPOCH_NS))
}

fn word_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(*bytes[offset..].first_chunk().expect("the offset is that of a field"))
}

fn put(bytes: &mut [u8], offset: usize, value: &[u8]) {
    bytes[offset..][..value.len()].copy_from_slice(value);
}

fn time_at(bytes: &[u8], offset: usize) -> Timespec {
    // The nanoseconds of `statx` have 32 bits, and padding follows.
    Timespec {
        tv_sec: word_at(bytes, offset).cast_signed(),
        tv_nsec: (word_at(bytes, offset + 8) as u32).into(),
    }
}

fn put_time(bytes: &mut [u8], offsets: &[usize], time: Timespec) {
    for &offset in offsets {
        put(bytes, offset, [time.tv_sec, time.tv_nsec].map(i64::to_le_bytes).as_flattened());
    }
}

pub fn stat(call: &mut Call<'_>) -> Outcome {
    stat_into(call, Named { directory: libc::AT_FDCWD, path_at: call.arguments[0] }, call.arguments[1])
}

pub fn fstat(call: &mut Call<'_>) -> Outcome {
    stat_into(call, Named { directory: call.int(0), path_at: 0 }, call.arguments[1])
}

pub fn fstatat(call: &mut Call<'_>) -> Outcome {
    stat_into(call, Named { directory: call.int(0), path_at: call.arguments[1] }, call.arguments[2])
}

fn stat_into(call: &mut Call<'_>, named: Named, address: u64) -> Outcome {
    call.execute_then(|call, result| {
        let mut bytes: [u8; size_of::<Stat>()] = call.memory.array(address)?;
        let (device_at, inode_at) = (offset_of!(Stat, st_dev), offset_of!(Stat, st_ino));
        let modified = time_at(&bytes, offset_of!(Stat, st_mtime));
        let real =
            Identity { device: word_at(&bytes, device_at), inode: word_at(&bytes, inode_at), modified };
        put(&mut bytes, device_at, &makedev(0, call.files.device(real.device)).to_le_bytes());
        put(&mut bytes, inode_at, &call.files.inode(real.device, real.inode).to_le_bytes());
        let times = [offset_of!(Stat, st_atime), offset_of!(Stat, st_mtime), offset_of!(Stat, st_ctime)];
        put_time(&mut bytes, &times, modification_time(call, named, &real));
        call.memory.write(address, &bytes)?;
        Ok(result)
    })
}

pub fn statx(call: &mut Call<'_>) -> Outcome {
    let [directory, path_at, flags, _, address, _] = call.arguments;
    let result =
        call.execute_with([directory, path_at, flags, libc::STATX_BASIC_STATS.into(), address, 0])?;
    if result < 0 {
        return Ok(Step::Return(result));
    }
    let mut bytes: [u8; size_of::<Statx>()] = call.memory.array(address)?;
    let (device_at, inode_at) = (offset_of!(Statx, stx_dev_major), offset_of!(Statx, stx_ino));
    let device = makedev(word_at(&bytes, device_at) as u32, (word_at(&bytes, device_at) >> 32) as u32);
    let modified = time_at(&bytes, offset_of!(Statx, stx_mtime));
    let real = Identity { device, inode: word_at(&bytes, inode_at), modified };
    // Only the basic fields are reported. The ID of the mount is the first of the others.
    put(&mut bytes, offset_of!(Statx, stx_mask), &libc::STATX_BASIC_STATS.to_le_bytes());
    bytes[device_at..].fill(0);
    put(&mut bytes, offset_of!(Statx, stx_dev_minor), &call.files.device(device).to_le_bytes());
    put(&mut bytes, inode_at, &call.files.inode(device, real.inode).to_le_bytes());
    let times = [
        offset_of!(Statx, stx_atime),
        offset_of!(Statx, stx_btime),
        offset_of!(Statx, stx_ctime),
        offset_of!(Statx, stx_mtime),
    ];
    put_time(&mut bytes, &times, modification_time(call, Named { directory: call.int(0), path_at }, &real));
    call.memory.write(address, &bytes)?;
    Ok(Step::Return(result))
}

/// Reports every file system as large, and three quarters free unless a FUSE server says that it is full.
pub fn statfs(call: &mut Call<'_>) -> Outcome {
    const TOTAL: u64 = 1 << 26;
    call.execute_then(|call, result| {
        let word = |offset: usize| call.memory.word(call.arguments[1] + offset as u64);
        let is_fuse = word(offset_of!(libc::statfs, f_type))? == libc::FUSE_SUPER_MAGIC as u64;
        let free = if is_fuse && word(offset_of!(libc::statfs, f_bfree))? == 0 { 0 } else { TOTAL / 4 * 3 };
        // Blocks, free blocks, available blocks, inodes, free inodes, and the ID of the file system.
        let words = [TOTAL, free, free, TOTAL, free, 0].map(u64::to_le_bytes);
        call.memory
            .write(call.arguments[1] + offset_of!(libc::statfs, f_blocks) as u64, words.as_flattened())?;
        Ok(result)
    })
}

pub fn getdents(call: &mut Call<'_>) -> Outcome {
    let device = call.descriptor(call.int(0))?.file_system;
    call.execute_then(|call, length| {
        let mut bytes = call.memory.read(call.arguments[1], length.cast_unsigned())?;
        let mut at = 0;
        while at < bytes.len() {
            let inode = call.files.inode(device, word_at(&bytes, at));
            put(&mut bytes, at, &inode.to_le_bytes());
            at += usize::from(word_at(&bytes, at + offset_of!(libc::dirent64, d_reclen)) as u16);
        }
        call.memory.write(call.arguments[1], &bytes)?;
        Ok(length)
    })
}

/// Emulates readlink(2), whose path is the argument with the index `first`. This is also how [requests](crate::control) arrive.
pub fn readlink(call: &mut Call<'_>, first: usize) -> Outcome {
    let path_at = call.arguments[first];
    let buffer =
        Buffer { address: call.arguments[first + 1], length: call.arguments[first + 2] & 0x7fff_ffff };
    let path = call.memory.path(path_at)?;
    if let Some(json) = path.strip_prefix(PREFIX.as_bytes()) {
        let reply = requests::answer(call, json)?.to_string();
        return Ok(Step::Return(call.memory.scatter(&[buffer], reply.as_bytes())? as i64));
    }
    let named = Named { directory: if first == 0 { libc::AT_FDCWD } else { call.int(0) }, path_at };
    call.execute_then(|call, length| {
        let target = call.memory.read(buffer.address, length.cast_unsigned())?;
        match virtual_target(call, named, &String::from_utf8_lossy(&target)) {
            Some(replacement) => {
                // No digit of the real number may stay behind in the buffer.
                call.memory.write(buffer.address, &vec![0; target.len()])?;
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

/// Lets a sync take between 0.3 and 3 ms. As in Linux, signals do not interrupt it.
pub fn sync(call: &mut Call<'_>) -> Outcome {
    if call.pending.registers.orig_rax != libc::SYS_sync as u64
        && let Ok(file) = call.descriptor(call.int(0))
    {
        call.record_on(&file, None);
    }
    if call.pending.is_first_attempt {
        let latency_us = call.world.machine_of(call.tid).random.random_range(300..3_000);
        call.time_out_after(Some(latency_us * MICROSECOND));
    }
    if !call.has_timed_out() {
        return Ok(Step::Block(Wait { deadline: call.pending.deadline, ..Wait::default() }));
    }
    // These two would write back the real machine's disks.
    let file_system = match call.pending.registers.orig_rax.cast_signed() {
        libc::SYS_sync => None,
        libc::SYS_syncfs => Some(call.descriptor(call.int(0))?.file_system),
        _ => return Ok(Step::Pass),
    };
    let synced = call.world.notify_devices(Notice::Sync { thread: call.tid.cast_unsigned(), file_system });
    if sys::event_message(call.tid) == Err(Errno::SRCH) {
        call.world.bury(call.process)?;
        return Ok(Step::Gone);
    }
    // sync(2) cannot fail.
    file_system.map_or(Ok(()), |_| synced)?;
    Ok(Step::Return(0))
}

pub fn flock(call: &mut Call<'_>) -> Outcome {
    if call.int(1) & libc::LOCK_NB != 0 {
        return Ok(Step::Pass);
    }
    try_lock(call, call.int(1) | libc::LOCK_NB)
}

pub fn fcntl(call: &mut Call<'_>) -> Outcome {
    const F_SETOWN_EX: i32 = 15;
    match call.int(1) {
        libc::F_SETLKW => try_lock(call, libc::F_SETLK),
        libc::F_OFD_SETLKW => try_lock(call, libc::F_OFD_SETLK),
        // With these, the kernel would send signals that the supervisor does not see.
        libc::F_SETOWN | F_SETOWN_EX | libc::F_SETLEASE | libc::F_NOTIFY => {
            Err(call.refuse("signal-driven I/O"))
        }
        _ => Ok(Step::Pass),
    }
}

/// Executes the form of a locking call that does not wait.
fn try_lock(call: &mut Call<'_>, operation: i32) -> Outcome {
    let [descriptor, _, lock_at, ..] = call.arguments;
    let result = call.execute_with([descriptor, operation as u64, lock_at, 0, 0, 0])?;
    if is_error(result, Errno::AGAIN) { call.retry() } else { Ok(Step::Return(result)) }
}

pub fn ioctl(call: &mut Call<'_>) -> Outcome {
    let request = call.int(1) as libc::Ioctl;
    if matches!(request, libc::FIONREAD | libc::FIONBIO | libc::FIOCLEX | libc::FIONCLEX) {
        return Ok(Step::Pass);
    }
    // There is no terminal.
    let is_about_interfaces = (0x8910..0x8950).contains(&request);
    let is_socket = call.descriptor(call.int(0))?.kind == FileType::Socket;
    if is_socket && is_about_interfaces { interfaces::ioctl(call) } else { Err(Errno::NOTTY.into()) }
}
