//! Decides the [`CallClass`] of a system call: whether it is a scheduling point.
//!
//! A longer search path, a bytecode cache or an added log line must not change the schedule.
//! Otherwise a violation would not replay on another machine, or after a print statement is added.
//! So the calls that these cause take no virtual time and consume no random numbers.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::fs::FileType;
use rustix::io::Errno;
use syscalls::Sysno;
use xxhash_rust::xxh3::xxh3_64;

use super::arguments::Fd;
use super::call::{Call, Descriptor, Failure};
use super::files::{FileSystem, Files, Named};
use crate::control::PREFIX;
use crate::tracer::memory::{Buffer, Pointer};
use crate::tracer::sys::{Registers, Tid};
use crate::tracer::world::{CallClass, Pending, Queued, Trust, World};

/// The number of leading words that identify a log statement. Fewer would confuse different
/// statements, and more would tend to include their data.
const WORDS: usize = 6;
/// The length of the prefix that is searched for those words. It leaves room for a timestamp before
/// them.
const FIRST_BYTES: u64 = 160;

/// Classifies the system call at whose entry a thread has stopped.
pub fn class_of(world: &mut World, files: &mut Files, tid: Tid, registers: Registers) -> CallClass {
    let mut call = Call::new(world, files, tid, Pending::new(registers, CallClass::Visible));
    // The emulation reports any error.
    classify(&mut call).unwrap_or(CallClass::Visible)
}

fn classify(call: &mut Call<'_>) -> Result<CallClass, Failure> {
    use Sysno::*;
    let [first, second, third, ..] = call.registers();
    let fd = first as Fd;
    let is_invisible = match call.known().ok_or(Errno::NOSYS)? {
        write => {
            return of_write(call, fd, |_| Ok(vec![Buffer { address: second, length: third }]));
        }
        writev => {
            return of_write(call, fd, |call| call.memory.buffers(Pointer::new(second), third));
        }
        read | pread64 | fstat | fstatfs | getdents64 | ioctl | fcntl => {
            kind_of(call, fd)? != Kind::Shared
        }
        open | stat | lstat | readlink | statfs => is_lookup(call, Named::here(first))?,
        openat | newfstatat | statx | readlinkat => {
            is_lookup(call, Named { directory: fd, path: second })?
        }
        // `pthread_once` wakes all waiters, of which there usually are none.
        futex
            if second as i32 == libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG
                && third as i32 == i32::MAX =>
        {
            let mut calls = call.world.threads.values().filter_map(|thread| thread.call.as_ref());
            !calls.any(
                |other| matches!(other.futex, Queued::Waiting { address, .. } if address == first),
            )
        }
        // The exit of a multithreaded test is a scheduling point, since it could kill a thread that
        // was about to fail.
        exit_group => {
            !(call.world.is_standalone_command
                && call.world.is_on_node(call.tid)
                && call.world.threads_of(call.process).len() > 1)
        }
        uname | rt_sigaction | setrlimit | prlimit64 => true,
        _ => false,
    };
    Ok(if is_invisible { CallClass::Invisible } else { CallClass::Visible })
}

#[derive(PartialEq, Eq)]
enum Kind {
    /// A file of the host, which cannot change, or any file that Labrys itself has open.
    Private,
    Log,
    /// Anything through which threads can affect each other.
    Shared,
}

fn kind_of(call: &mut Call<'_>, fd: Fd) -> Result<Kind, Failure> {
    let descriptor = call.descriptor(fd)?;
    let mut kind = Kind::Shared;
    if matches!(descriptor.kind, FileType::RegularFile | FileType::Directory) {
        let trust = call.world.process_of(call.tid).trust;
        kind = match call.files.file_system(&descriptor)? {
            _ if trust == Trust::Controller => Kind::Private,
            FileSystem::Machine => Kind::Private,
            FileSystem::Memory if is_log(fd, &descriptor) => Kind::Log,
            FileSystem::Memory | FileSystem::Proc | FileSystem::Other => Kind::Shared,
        };
    }
    call.files.kept = Some((fd, descriptor));
    Ok(kind)
}

fn is_log(fd: Fd, descriptor: &Descriptor) -> bool {
    matches!(fd, 1 | 2)
        || descriptor.path().is_some_and(|path| path.extension() == Some("log".as_ref()))
}

fn of_write(
    call: &mut Call<'_>,
    fd: Fd,
    buffers: impl FnOnce(&Call<'_>) -> Result<Vec<Buffer>, Errno>,
) -> Result<CallClass, Failure> {
    match kind_of(call, fd)? {
        Kind::Private => return Ok(CallClass::Invisible),
        Kind::Shared => return Ok(CallClass::Visible),
        Kind::Log => {}
    }
    let Some(first) = buffers(call)?.into_iter().find(|buffer| buffer.length > 0) else {
        return Ok(CallClass::Invisible);
    };
    let bytes = call.memory.read(first.address, first.length.min(FIRST_BYTES))?;
    // Binary data suggests a write-ahead log, which is often named `*.log` too.
    if bytes.contains(&0) {
        return Ok(CallClass::Visible);
    }
    let words = bytes.split(|byte| !byte.is_ascii_alphanumeric());
    let words = words.filter(|word| !word.is_empty() && word.iter().all(u8::is_ascii_alphabetic));
    Ok(CallClass::LogLine(xxh3_64(&words.take(WORDS).collect::<Vec<_>>().concat())))
}

/// Returns whether a path leads to the files of the host, or is one that Labrys itself looks at.
fn is_lookup(call: &mut Call<'_>, named: Named) -> Result<bool, Failure> {
    let bytes = call.memory.path(named.path)?;
    let path = Path::new(OsStr::from_bytes(&bytes));
    if bytes.is_empty() || path.is_relative() && named.directory != libc::AT_FDCWD {
        return Ok(kind_of(call, named.directory)? != Kind::Shared);
    }
    Ok(match call.world.process_of(call.tid).trust {
        _ if path.starts_with(PREFIX) => false,
        Trust::Controller => true,
        // An image is the same everywhere, and can be written to.
        Trust::Container => false,
        Trust::Program if path.is_absolute() => call.files.is_of_machine(path),
        Trust::Program => {
            let directory = std::fs::read_link(format!("/proc/{}/cwd", call.tid));
            directory.is_ok_and(|directory| call.files.is_of_machine(&directory))
        }
    })
}
