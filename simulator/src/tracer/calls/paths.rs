//! The calls that open or change a file by its path. They stop so that the file and its directory
//! get the virtual time of the change.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::event::PollFlags;
use rustix::fs::{FileType, Mode, OFlags, fcntl_getfl, fcntl_setfl};
use rustix::io::{Errno, ioctl_fionread};

use super::arguments::Fd;
use super::call::{Call, Descriptor, Disposition, Outcome, is_error};
use super::files::{Named, path_from_outside};
use super::stamps::is_read_only;
use crate::tracer::clock::ClockKind;
use crate::tracer::memory::Address;
use crate::tracer::sandbox::open_in_root;
use crate::tracer::world::Trust;

pub fn change_name(call: &mut Call<'_>, path: Address) -> Outcome {
    change_names(call, &[Named::here(path)])
}

pub fn change_name_at(call: &mut Call<'_>, directory: Fd, path: Address) -> Outcome {
    change_names(call, &[Named { directory, path }])
}

pub fn link(call: &mut Call<'_>, _target: Address, path: Address) -> Outcome {
    change_name(call, path)
}

pub fn linkat(
    call: &mut Call<'_>,
    _: Fd,
    _target: Address,
    directory: Fd,
    path: Address,
) -> Outcome {
    change_name_at(call, directory, path)
}

pub fn symlinkat(call: &mut Call<'_>, _target: Address, directory: Fd, path: Address) -> Outcome {
    change_name_at(call, directory, path)
}

pub fn rename(call: &mut Call<'_>, from: Address, to: Address) -> Outcome {
    change_names(call, &[Named::here(from), Named::here(to)])
}

pub fn renameat(
    call: &mut Call<'_>,
    from_directory: Fd,
    from: Address,
    to_directory: Fd,
    to: Address,
) -> Outcome {
    change_names(
        call,
        &[
            Named { directory: from_directory, path: from },
            Named { directory: to_directory, path: to },
        ],
    )
}

/// Lets a call add or remove these names.
fn change_names(call: &mut Call<'_>, names: &[Named]) -> Outcome {
    let paths = names.iter().map(|named| path_from_outside(call, *named));
    let paths = paths.collect::<Result<Vec<_>, _>>()?;
    for path in &paths {
        call.hash(path.as_os_str().as_encoded_bytes());
        expect_change(call, path);
    }
    paths.last().inspect(|path| expect_deletion(call, path));
    call.record_on_names(&paths);
    Ok(Disposition::Pass)
}

fn expect_deletion(call: &mut Call<'_>, path: &Path) {
    if call.files.deleted.is_some()
        && call.world.is_on_node(call.tid)
        && let Ok(file) = handle(call, path)
        && file.kind == FileType::RegularFile
        && let Some(deleted) = &mut call.files.deleted
        && deleted.watch(&file.link(), file.id()).is_err()
    {
        call.note_missing(
            "the reuse of inode numbers, for lack of inotify watches on this machine",
        );
    }
}

pub fn change_file(call: &mut Call<'_>, path: Address) -> Outcome {
    change_file_at(call, libc::AT_FDCWD, path)
}

/// Lets a call change the content or the times of a file.
pub fn change_file_at(call: &mut Call<'_>, directory: Fd, path: Address) -> Outcome {
    let path = path_from_outside(call, Named { directory, path })?;
    if let Ok(file) = handle(call, &path) {
        call.note_write(&file);
        note_attributes(call, &file);
    }
    Ok(Disposition::Pass)
}

pub fn change_attributes(call: &mut Call<'_>, path: Address) -> Outcome {
    change_attributes_at(call, libc::AT_FDCWD, path)
}

/// Lets a call change the mode, the owner or the extended attributes of a file.
pub fn change_attributes_at(call: &mut Call<'_>, directory: Fd, path: Address) -> Outcome {
    let path = path_from_outside(call, Named { directory, path })?;
    if let Ok(file) = handle(call, &path) {
        note_attributes(call, &file);
    }
    Ok(Disposition::Pass)
}

pub fn change_attributes_of(call: &mut Call<'_>, fd: Fd) -> Outcome {
    let file = call.descriptor(fd)?;
    note_attributes(call, &file);
    Ok(Disposition::Pass)
}

fn note_attributes(call: &mut Call<'_>, file: &Descriptor) {
    if !is_read_only(&file.file) {
        let now_ns = call.now_ns(ClockKind::Wall);
        call.files.stamps.note_attributes(file.id(), now_ns);
    }
}

pub fn copy_file_range(call: &mut Call<'_>, _from: Fd, _offset: Address, to: Fd) -> Outcome {
    change_descriptor(call, to)
}

pub fn change_descriptor(call: &mut Call<'_>, fd: Fd) -> Outcome {
    let file = call.descriptor(fd)?;
    call.note_write(&file);
    Ok(Disposition::Pass)
}

fn expect_change(call: &mut Call<'_>, path: &Path) {
    if let Some((parent, name)) = path.parent().zip(path.file_name())
        && let Ok(directory) = handle(call, parent)
    {
        call.files.stamps.expect_change(directory.file, name.into());
    }
}

/// Opens a [`path_from_outside`]. Neither links nor `..` lead the supervisor out of the caller's
/// container.
fn handle(call: &Call<'_>, path: &Path) -> Result<Descriptor, Errno> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    if call.world.processes[&call.process].trust != Trust::Container {
        return Descriptor::new(rustix::fs::open(path, flags, Mode::empty())?);
    }
    // The path starts with a link such as `/proc/ID/cwd` or `/proc/ID/fd/N`, whose target is a path
    // in the container.
    let length = if path.iter().nth(3).is_some_and(|name| name == "fd") { 5 } else { 4 };
    let mut inside =
        path.iter().take(length).collect::<PathBuf>().read_link().map_err(|_| Errno::NOENT)?;
    inside.extend(path.iter().skip(length));
    Descriptor::new(open_in_root(format!("/proc/{}/root", call.tid).as_ref(), &inside)?)
}

pub fn open(call: &mut Call<'_>, path: Address, flags: i32, mode: u64) -> Outcome {
    openat(call, libc::AT_FDCWD, path, flags, mode)
}

pub fn creat(call: &mut Call<'_>, path: Address, mode: u64) -> Outcome {
    open(call, path, libc::O_WRONLY | libc::O_CREAT | libc::O_TRUNC, mode)
}

pub fn openat(call: &mut Call<'_>, directory: Fd, path: Address, flags: i32, mode: u64) -> Outcome {
    let named = Named { directory, path };
    let path = path_from_outside(call, named)?;
    call.hash(path.as_os_str().as_encoded_bytes());
    let Ok(file) = handle(call, &path) else {
        if flags & libc::O_CREAT != 0 {
            expect_change(call, &path);
            if call.world.is_on_node(call.tid) {
                call.files.expect_creation(&path);
            }
            call.record_on_names(&[&path]);
        }
        return Ok(Disposition::Pass);
    };
    if call.world.processes[&call.process].trust == Trust::Container
        && flags & libc::O_ACCMODE == libc::O_RDONLY
        && let Some(path) = file.path()
    {
        call.world.programs.extend(crate::places::copied_from(&path));
    }
    let is_copied = || {
        flags & libc::O_ACCMODE == libc::O_RDONLY
            && file.path().is_some_and(|path| crate::places::original(&path).is_some())
    };
    match file.kind {
        FileType::RegularFile if is_read_only(&file.file) || is_copied() => {
            call.world.note_program(&file.link())
        }
        FileType::RegularFile if flags & libc::O_TRUNC != 0 => call.note_write(&file),
        FileType::Fifo
            if blocks_on_fifo(flags) && file.path().is_some_and(|path| path.is_absolute()) =>
        {
            return open_fifo(call, &file.link(), named, flags, mode);
        }
        _ => {}
    }
    Ok(Disposition::Pass)
}

fn blocks_on_fifo(flags: i32) -> bool {
    flags & (libc::O_NONBLOCK | libc::O_PATH | libc::O_EXCL) == 0
        && flags & libc::O_ACCMODE != libc::O_RDWR
}

/// Opens a named pipe once its other end is open (fifo(7)). While a reader waits, the supervisor
/// holds that end for it.
fn open_fifo(call: &mut Call<'_>, path: &Path, named: Named, flags: i32, mode: u64) -> Outcome {
    let open_end = |access: OFlags| {
        rustix::fs::open(path, access | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())
    };
    if flags & libc::O_ACCMODE == libc::O_RDONLY {
        let reader = call.pending.fifo.take().map_or_else(|| open_end(OFlags::RDONLY), Ok)?;
        if !has_had_writer(call.pending.fifo.insert(reader))? {
            return call.retry();
        }
    }
    let arguments = [named.directory as u64, named.path, (flags | libc::O_NONBLOCK) as u64, mode];
    let result = call.execute_as(libc::SYS_openat, &arguments)?;
    if is_error(result, Errno::NXIO) {
        return call.retry();
    }
    if result >= 0 {
        let file = call.copy_of(result as i32)?;
        fcntl_setfl(&file, fcntl_getfl(&file)? - OFlags::NONBLOCK)?;
    }
    if call.pending.fifo.is_some() {
        // The writer may have closed already. `poll` reports a hang-up only if a writer has opened
        // the FIFO since the reader did, so open one briefly.
        let _ = open_end(OFlags::WRONLY);
    }
    Ok(Disposition::Return(result))
}

fn has_had_writer(reader: &OwnedFd) -> Result<bool, Errno> {
    let copy = Descriptor::new(rustix::io::dup(reader)?)?;
    // An empty pipe without a writer reads as ended.
    Ok(ioctl_fionread(reader)? > 0
        || copy.is_ready(PollFlags::IN)?
        || rustix::io::read(reader, &mut [0]).is_err())
}
