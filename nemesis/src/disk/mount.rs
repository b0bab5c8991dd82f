//! The FUSE request handlers.
//!
//! Kernel caching of names, attributes and data is disabled, so that every operation reaches this
//! process and faults are visible immediately. Requests are handled one at a time, except that
//! delayed syncs and `msync` have their own threads.

use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fuser::{
    FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo,
    InitFlags, KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr,
    ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyLseek, ReplyOpen,
    ReplyStatfs, ReplyWrite, ReplyXattr, Request, SecurityContext, SetAttr, TimeOrNow, Whence,
    WriteFlags,
};
use nix::errno::Errno;
use nix::libc;
use nix::sys::time::TimeSpec;
use rustix::fs::{SeekFrom, XattrFlags, lgetxattr, llistxattr, lremovexattr, lsetxattr};

use super::device::{Disk, ERASING};
use super::faults::Operation;
use super::names::{Ino, ROOT};
use super::shared::Shared;
use super::syncs;
use super::tree::{Attributes, NAME_MAX, NewNode};
use super::unsynced::WHOLE_FILE;
use super::volume::{Existing, Scope};

/// TTL of names and attributes in the kernel's cache.
const NO_CACHE: Duration = Duration::ZERO;

#[derive(Debug)]
pub(super) struct Mounted(pub Arc<Shared>);

/// Replies with the result of an operation, or with its error.
macro_rules! reply_with {
    ($reply:ident, $result:expr, $value:pat => $success:expr) => {
        match $result {
            Ok($value) => $success,
            Err(error) => $reply.error(error.into()),
        }
    };
}

impl Mounted {
    fn new_handle(&self) -> FileHandle {
        let mut disk = self.0.lock();
        disk.last_handle += 1;
        FileHandle(disk.last_handle)
    }

    /// Creates an inode, which has no name if it is for `O_TMPFILE`.
    fn make(
        &self,
        request: &Request,
        parent: INodeNo,
        name: Option<&OsStr>,
        new: NewNode<'_>,
    ) -> io::Result<FileAttr> {
        let operation = if new.mode & libc::S_IFMT == libc::S_IFDIR { "mkdir" } else { "create" };
        self.0.at_point(request.pid(), (operation, parent.0, name), |disk| {
            disk.check_faults(Operation::Grow, request.pid(), parent.0)?;
            let ino = disk.volume.create(parent.0, name, new)?;
            disk.entry(ino)
        })
    }

    fn remove(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let done = self.0.at_point(request.pid(), ("unlink", parent.0, Some(name)), |disk| {
            disk.check_faults(Operation::Write, request.pid(), parent.0)?;
            disk.volume.remove(parent.0, name)
        });
        reply_empty(reply, done);
    }

    fn change_extended_attribute(
        &self,
        ino: INodeNo,
        name: &OsStr,
        change: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut disk = self.0.lock();
        disk.check_power()?;
        disk.volume.change_extended_attribute(ino.0, name, change)
    }

    /// Returns the next data or hole from `offset` on. A mapped file has no holes, since a program
    /// may have filled them unseen.
    fn seek(&self, ino: Ino, offset: u64, wants_data: bool) -> io::Result<u64> {
        let mut disk = self.0.lock();
        let is_mapped = if self.0.time.is_virtual() {
            disk.held_pages.is_expected(ino)
        } else {
            disk.mapped.contains(&ino)
        };
        let length = disk.volume.length(ino)?;
        if is_mapped && offset < length {
            return Ok(if wants_data { offset } else { length });
        }
        let from = if wants_data { SeekFrom::Data(offset) } else { SeekFrom::Hole(offset) };
        Ok(rustix::fs::seek(disk.volume.tree.file(ino)?, from)?)
    }

    /// Performs a sync, and passes the result to `done` after the injected delay.
    fn sync(
        &self,
        request: &Request,
        scope: Scope,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) {
        match self.0.begin_sync(request.pid(), scope) {
            Err(error) => done(Err(error)),
            Ok(sync) if sync.is_instant() || self.0.time.is_virtual() => {
                done(self.0.end_sync(sync))
            }
            Ok(sync) => {
                let shared = Arc::clone(&self.0);
                std::thread::spawn(move || done(shared.end_sync(sync)));
            }
        }
    }
}

fn file_scope(ino: Ino, range: Range<u64>, is_data_only: bool) -> Scope {
    if is_data_only { Scope::Data(ino, range) } else { Scope::File(ino, range) }
}

/// The kernel has already applied the umask to `mode`.
fn new_node<'a>(kind: FileType, mode: Mode, owner: Owner) -> NewNode<'a> {
    let format = FORMATS.iter().find(|(_, known)| *known == kind).map(|(format, _)| *format);
    let mode = format.unwrap_or(libc::S_IFREG) | u32::from(mode.bits());
    NewNode { mode, device: 0, target: Path::new(""), uid: owner.uid, gid: owner.gid }
}

fn reply_empty(reply: ReplyEmpty, result: io::Result<()>) {
    reply_with!(reply, result, () => reply.ok());
}

fn reply_entry(reply: ReplyEntry, result: io::Result<FileAttr>) {
    reply_with!(reply, result, found => reply.entry(&NO_CACHE, &found, Generation(0)));
}

fn reply_created(reply: ReplyCreate, handle: FileHandle, result: io::Result<FileAttr>) {
    reply_with!(reply, result, created => {
        reply.created(&NO_CACHE, &created, Generation(0), handle, FopenFlags::FOPEN_DIRECT_IO);
    });
}

/// Replies with what `read` puts into a buffer of `size` bytes. A size of 0 asks only for the
/// length.
fn reply_xattr(reply: ReplyXattr, size: u32, read: impl FnOnce(&mut [u8]) -> io::Result<usize>) {
    let mut value = vec![0; size as usize];
    reply_with!(reply, read(&mut value), length => {
        if size == 0 { reply.size(length as u32) } else { reply.data(&value[..length]) }
    });
}

impl Filesystem for Mounted {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Enables shared mmap with direct I/O. Few programs need it, and kernels before 6.6 lack
        // it.
        let _ = config.add_capabilities(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP);
        // The parts of a large write must arrive in order, and a full disk may take only some.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO);
        if self.0.time.is_virtual() {
            // The kernel would read ahead while other threads run, and so meet a fault or not,
            // depending on the real time.
            let _ = config.set_max_readahead(4096);
        }
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let mut disk = self.0.lock();
        reply_entry(reply, disk.volume.lookup(parent.0, name).and_then(|ino| disk.entry(ino)));
    }

    fn forget(&self, _: &Request, ino: INodeNo, references: u64) {
        let mut disk = self.0.lock();
        if disk.volume.tree.release(ino.0, references) == 0 {
            disk.mapped.remove(&ino.0);
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let found = self.0.lock().attributes(ino.0);
        reply_with!(reply, found, found => reply.attr(&NO_CACHE, &found));
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        changes: SetAttr,
        _: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let thread = request.pid();
        let ino = ino.0;
        let SetAttr { mode, uid, gid, size, atime, mtime, .. } = changes;
        let mode = mode.map(|mode| mode.bits().into());
        let resize = |size| {
            self.0.at_point(thread, ("truncate", ino, None), |disk| disk.resize(thread, ino, size))
        };
        let resized = size.map_or(Ok(()), resize);
        let attributes =
            Attributes { mode, uid, gid, accessed: atime.map(time), modified: mtime.map(time) };
        let mut disk = self.0.lock();
        let done = resized.and_then(|()| disk.check_power());
        let done = done.and_then(|()| disk.volume.set_attributes(ino, attributes));
        let found = done.and_then(|()| disk.attributes(ino));
        reply_with!(reply, found, found => reply.attr(&NO_CACHE, &found));
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        let target = self.0.at_path(ino.0, Path::read_link);
        reply_with!(reply, target, target => reply.data(target.as_os_str().as_bytes()));
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        _: Mode,
        device: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        reply_entry(
            reply,
            self.make(
                request,
                parent,
                Some(name),
                NewNode { device, ..new_node(kind, mode, owner) },
            ),
        );
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        reply_entry(
            reply,
            self.make(request, parent, Some(name), new_node(FileType::Directory, mode, owner)),
        );
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let new = NewNode { target, ..new_node(FileType::Symlink, Mode::empty(), owner) };
        reply_entry(reply, self.make(request, parent, Some(name), new));
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        reply_created(
            reply,
            self.new_handle(),
            self.make(request, parent, Some(name), new_node(FileType::RegularFile, mode, owner)),
        );
    }

    fn tmpfile(
        &self,
        request: &Request,
        parent: INodeNo,
        mode: Mode,
        _: Mode,
        _: OpenFlags,
        _: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        reply_created(
            reply,
            self.new_handle(),
            self.make(request, parent, None, new_node(FileType::RegularFile, mode, owner)),
        );
    }

    fn link(
        &self,
        request: &Request,
        ino: INodeNo,
        parent: INodeNo,
        name: &OsStr,
        reply: ReplyEntry,
    ) {
        let linked = self.0.at_point(request.pid(), ("create", parent.0, Some(name)), |disk| {
            disk.check_faults(Operation::Grow, request.pid(), parent.0)?;
            disk.volume.link(parent.0, name, ino.0)?;
            disk.entry(ino.0)
        });
        reply_entry(reply, linked);
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(request, parent, name, reply);
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(request, parent, name, reply);
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        // The kernel itself enforces `RENAME_NOREPLACE`.
        let existing = match flags.difference(RenameFlags::RENAME_NOREPLACE) {
            flags if flags.is_empty() => Existing::Replace,
            RenameFlags::RENAME_EXCHANGE => Existing::Exchange,
            _ => return reply_empty(reply, Err(Errno::EINVAL.into())),
        };
        let done =
            self.0.at_point(request.pid(), ("rename", new_parent.0, Some(new_name)), |disk| {
                disk.check_faults(Operation::Write, request.pid(), new_parent.0)?;
                disk.writes += 1;
                disk.volume.rename((parent.0, name), (new_parent.0, new_name), existing)
            });
        reply_empty(reply, done);
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply.opened(self.new_handle(), FopenFlags::FOPEN_DIRECT_IO);
    }

    fn read(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut disk = self.0.lock();
        // Only a read into the kernel's cache has no owner.
        if owner.is_none() {
            disk.mapped.insert(ino.0);
            if self.0.time.is_virtual() {
                disk.held_pages.expect(ino.0);
            }
        }
        let read = disk.read(request.pid(), ino.0, offset, size);
        reply_with!(reply, read, bytes => reply.data(&bytes));
    }

    fn write(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        source: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let thread = request.pid();
        let ino = ino.0;
        if source.contains(WriteFlags::FUSE_WRITE_CACHE) {
            let mut disk = self.0.lock();
            // Mapped pages are lost with the power. The kernel would report an error to the next
            // program that syncs the file.
            if disk.check_power().is_err() {
                return reply.written(data.len() as u32);
            }
            if self.0.time.is_virtual() {
                disk.held_pages.insert(ino, offset, data);
                return reply.written(data.len() as u32);
            }
        }
        let written = self
            .0
            .write_held(ino, &(offset..offset + data.len() as u64))
            .and_then(|()| self.0.write(thread, ino, offset, data));
        match written {
            // With direct I/O, the kernel sends no sync request for a write with `O_DSYNC` or
            // `O_SYNC` (which includes it).
            Ok(bytes) if flags.0 & libc::O_DSYNC != 0 => {
                let range = offset..offset + bytes as u64;
                let scope = file_scope(ino, range, flags.0 & libc::O_SYNC != libc::O_SYNC);
                self.sync(
                    request,
                    scope,
                    move |ended| reply_with!(reply, ended, () => reply.written(bytes as u32)),
                );
            }
            _ => reply_with!(reply, written, bytes => reply.written(bytes as u32)),
        }
    }

    fn fallocate(
        &self,
        request: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let mode = mode.bits();
        let range = offset..offset + length;
        let written = if mode & ERASING == 0 { Ok(()) } else { self.0.write_held(ino.0, &range) };
        reply_empty(
            reply,
            written.and_then(|()| self.0.lock().allocate(request.pid(), ino.0, range, mode)),
        );
    }

    fn lseek(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        whence: Whence,
        reply: ReplyLseek,
    ) {
        let found = self.seek(ino.0, offset, whence == Whence::Data);
        reply_with!(reply, found, found => reply.offset(found));
    }

    /// After this reply, the kernel no longer asks at each `close`.
    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.error(fuser::Errno::ENOSYS);
    }

    /// If the range of an `msync` cannot be found, syncs the whole file, as a kernel may.
    fn fsync(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        is_data_only: bool,
        reply: ReplyEmpty,
    ) {
        let thread = request.pid();
        let ino = ino.0;
        if is_data_only && let Some(addresses) = syncs::msync_addresses(thread) {
            let shared = Arc::clone(&self.0);
            std::thread::spawn(move || {
                let range = syncs::mapped_range(thread, ino, &addresses).unwrap_or(WHOLE_FILE);
                let flushed = shared.flush_held(ino, handle.0, &range);
                reply_empty(
                    reply,
                    flushed.and_then(|()| shared.sync(thread, Scope::Data(ino, range))),
                );
            });
        } else if let Err(error) = self.0.flush_held(ino, handle.0, &WHOLE_FILE) {
            reply.error(error.into());
        } else {
            let scope = file_scope(ino, WHOLE_FILE, is_data_only);
            self.sync(request, scope, |ended| reply_empty(reply, ended));
        }
    }

    fn fsyncdir(&self, request: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.sync(request, Scope::Directory(ino.0), |ended| reply_empty(reply, ended));
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(self.new_handle(), FopenFlags::empty());
    }

    /// Takes a new snapshot whenever a program reads from the beginning, as after `rewinddir`.
    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let mut disk = self.0.lock();
        if offset == 0 || !disk.listings.contains_key(&handle.0) {
            match disk.volume.tree.list(ino.0) {
                Ok(listing) => disk.listings.insert(handle.0, listing),
                Err(error) => return reply.error(error.into()),
            };
        }
        for (entry, next) in disk.listings[&handle.0].iter().zip(1..).skip(offset as usize) {
            if reply.add(INodeNo(entry.ino), next, file_type(entry.format), &entry.name) {
                break;
            }
        }
        reply.ok();
    }

    fn releasedir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.0.lock().listings.remove(&handle.0);
        reply.ok();
    }

    fn setxattr(
        &self,
        _: &Request,
        ino: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: fuser::XattrFlags,
        _: u32,
        _: bool,
        reply: ReplyEmpty,
    ) {
        let flags = XattrFlags::from_bits_retain(flags.bits() as u32);
        let set = |path: &Path| Ok(lsetxattr(path, name, value, flags)?);
        reply_empty(reply, self.change_extended_attribute(ino, name, set));
    }

    fn getxattr(&self, _: &Request, ino: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        reply_xattr(reply, size, |value| {
            self.0.at_path(ino.0, |path| Ok(lgetxattr(path, name, value)?))
        });
    }

    fn listxattr(&self, _: &Request, ino: INodeNo, size: u32, reply: ReplyXattr) {
        reply_xattr(reply, size, |names| {
            self.0.at_path(ino.0, |path| Ok(llistxattr(path, names)?))
        });
    }

    fn removexattr(&self, _: &Request, ino: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let remove = |path: &Path| Ok(lremovexattr(path, name)?);
        reply_empty(reply, self.change_extended_attribute(ino, name, remove));
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let found = self.0.at_path(ROOT, |path| Ok(nix::sys::statvfs::statvfs(path)?));
        let is_full = self.0.lock().faults.is_full();
        let free = |blocks: u64| if is_full { 0 } else { blocks };
        reply_with!(reply, found, found => reply.statfs(
            found.blocks(),
            free(found.blocks_free()),
            free(found.blocks_available()),
            found.files(),
            found.files_free(),
            u32::try_from(found.block_size()).unwrap_or(4096),
            NAME_MAX as u32,
            u32::try_from(found.fragment_size()).unwrap_or(4096),
        ));
    }
}

impl Disk {
    fn attributes(&self, ino: Ino) -> io::Result<FileAttr> {
        let (metadata, nlink) = self.volume.tree.metadata(ino)?;
        let underlying = FileAttr::try_from(&metadata)?;
        Ok(FileAttr { ino: INodeNo(ino), nlink, blksize: 4096, ..underlying })
    }

    /// Returns the attributes for a reply that gives the kernel a reference to the inode.
    fn entry(&mut self, ino: Ino) -> io::Result<FileAttr> {
        let attributes = self.attributes(ino)?;
        self.volume.tree.hold(ino)?;
        Ok(attributes)
    }
}

/// The `S_IFMT` bits of each type but that of regular files.
const FORMATS: [(u32, FileType); 6] = [
    (libc::S_IFDIR, FileType::Directory),
    (libc::S_IFLNK, FileType::Symlink),
    (libc::S_IFSOCK, FileType::Socket),
    (libc::S_IFIFO, FileType::NamedPipe),
    (libc::S_IFCHR, FileType::CharDevice),
    (libc::S_IFBLK, FileType::BlockDevice),
];

fn file_type(format: u32) -> FileType {
    let known = FORMATS.iter().find(|(known, _)| *known == format);
    known.map_or(FileType::RegularFile, |(_, kind)| *kind)
}

fn time(wanted: TimeOrNow) -> TimeSpec {
    let TimeOrNow::SpecificTime(time) = wanted else { return TimeSpec::UTIME_NOW };
    match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(after) => after.into(),
        Err(before) => -TimeSpec::from(before.duration()),
    }
}
