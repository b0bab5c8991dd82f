//! The calls that open or change a file by its path. They stop so that the file and its directory get the virtual time of the change.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use rustix::event::PollFlags;
use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, fcntl_getfl, fcntl_setfl, openat2};
use rustix::io::{Errno, ioctl_fionread};

use super::call::{Call, Descriptor, Outcome, Step, is_error};
use super::files::{Named, path_from_outside};
use super::stamps::is_read_only;
use crate::tracer::world::Trust;

/// Which arguments name a file: a path alone, or a directory's descriptor and then a path.
#[derive(Clone, Copy)]
pub enum Argument {
    Path(usize),
    At(usize),
}

impl Argument {
    fn named(self, call: &Call<'_>) -> Named {
        match self {
            Argument::Path(index) => Named { directory: libc::AT_FDCWD, path_at: call.arguments[index] },
            Argument::At(index) => Named { directory: call.int(index), path_at: call.arguments[index + 1] },
        }
    }
}

/// Lets a call add or remove these names.
pub fn change_names(call: &mut Call<'_>, arguments: &[Argument]) -> Outcome {
    let paths = arguments.iter().map(|argument| path_from_outside(call, argument.named(call)));
    let paths = paths.collect::<Result<Vec<_>, _>>()?;
    paths.iter().for_each(|path| expect_change(call, path));
    call.record_on_names(&paths);
    Ok(Step::Pass)
}

/// Lets a call change the content or the times of a file.
pub fn change_file(call: &mut Call<'_>, argument: Argument) -> Outcome {
    let path = path_from_outside(call, argument.named(call))?;
    if let Ok(file) = handle(call, &path) {
        call.note_write(&file);
    }
    Ok(Step::Pass)
}

/// Lets a call change the file whose descriptor is the argument with this index.
pub fn change_descriptor(call: &mut Call<'_>, index: usize) -> Outcome {
    let file = call.descriptor(call.int(index))?;
    call.note_write(&file);
    Ok(Step::Pass)
}

fn expect_change(call: &mut Call<'_>, path: &Path) {
    if let Some((parent, name)) = path.parent().zip(path.file_name())
        && let Ok(directory) = handle(call, parent)
    {
        call.files.stamps.expect_change(directory.file, name.into());
    }
}

/// Opens a [`path_from_outside`]. Neither links nor `..` lead the supervisor out of the caller's container.
fn handle(call: &Call<'_>, path: &Path) -> Result<Descriptor, Errno> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    if call.world.processes[&call.process].trust != Trust::Container {
        return Descriptor::new(rustix::fs::open(path, flags, Mode::empty())?);
    }
    // The path starts with a link such as `/proc/ID/cwd` or `/proc/ID/fd/N`, whose target is a path in the container.
    let length = if path.iter().nth(3).is_some_and(|name| name == "fd") { 5 } else { 4 };
    let mut inside = PathBuf::from_iter(path.iter().take(length)).read_link().map_err(|_| Errno::NOENT)?;
    inside.extend(path.iter().skip(length));
    let root = rustix::fs::open(format!("/proc/{}/root", call.tid), flags, Mode::empty())?;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    loop {
        match openat2(&root, &inside, flags, Mode::empty(), resolve) {
            // Something on the machine was renamed or mounted during the lookup.
            Err(Errno::AGAIN) => {}
            opened => return Descriptor::new(opened?),
        }
    }
}

/// Emulates a call of the family of open(2). `flags_index` is that of the flags, which are otherwise those of creat(2).
pub fn open(call: &mut Call<'_>, argument: Argument, flags_index: Option<usize>) -> Outcome {
    let flags = flags_index.map_or(libc::O_WRONLY | libc::O_CREAT | libc::O_TRUNC, |index| call.int(index));
    let path = path_from_outside(call, argument.named(call))?;
    let Ok(file) = handle(call, &path) else {
        if flags & libc::O_CREAT != 0 {
            expect_change(call, &path);
            call.record_on_names(&[&path]);
        }
        return Ok(Step::Pass);
    };
    match (file.kind, flags_index) {
        (FileType::RegularFile, _) if is_read_only(&file.file) => call.world.note_program(&file.link()),
        (FileType::RegularFile, _) if flags & libc::O_TRUNC != 0 => call.note_write(&file),
        (FileType::Fifo, Some(index))
            if blocks_on_fifo(flags) && file.path().is_some_and(|it| it.is_absolute()) =>
        {
            return open_fifo(call, &file.link(), index);
        }
        _ => {}
    }
    Ok(Step::Pass)
}

fn blocks_on_fifo(flags: i32) -> bool {
    flags & (libc::O_NONBLOCK | libc::O_PATH | libc::O_EXCL) == 0 && flags & libc::O_ACCMODE != libc::O_RDWR
}

/// Opens a named pipe once its other end is open (fifo(7)). While a reader waits, the supervisor holds that end for it.
fn open_fifo(call: &mut Call<'_>, path: &Path, flags_index: usize) -> Outcome {
    if call.int(flags_index) & libc::O_ACCMODE == libc::O_RDONLY {
        let open =
            || rustix::fs::open(path, OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty());
        let reader = call.pending.fifo.take().map_or_else(open, Ok)?;
        if !has_had_writer(call.pending.fifo.insert(reader))? {
            return call.retry();
        }
    }
    let mut arguments = call.arguments;
    arguments[flags_index] |= libc::O_NONBLOCK as u64;
    let result = call.execute_with(arguments)?;
    if is_error(result, Errno::NXIO) {
        return call.retry();
    }
    if result >= 0 {
        let file = call.copy_of(result as i32)?;
        fcntl_setfl(&file, fcntl_getfl(&file)? - OFlags::NONBLOCK)?;
    }
    if call.pending.fifo.is_some() {
        // The writer may be gone already. `poll` reports that only to a reader that has seen one come.
        let _ = rustix::fs::open(path, OFlags::WRONLY | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty());
    }
    Ok(Step::Return(result))
}

fn has_had_writer(reader: &OwnedFd) -> Result<bool, Errno> {
    let copy = Descriptor::new(rustix::io::dup(reader)?)?;
    // An empty pipe without a writer reads as ended.
    Ok(ioctl_fionread(reader)? > 0
        || copy.is_ready(PollFlags::IN)?
        || rustix::io::read(reader, &mut [0]).is_err())
}
