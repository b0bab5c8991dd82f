//! The syncs that FUSE does not describe.
//!
//! The kernel does not tell an unprivileged FUSE server about `sync` and `syncfs`. A node's
//! programs therefore run under a seccomp filter that hands these two calls to the disk process
//! (seccomp_unotify(2), Linux 5.5). For `msync`, the kernel sends a sync request without the range,
//! so the disk reads the call's arguments from `/proc`.

use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::ops::Range;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::errno::Errno;
use nix::libc;
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};

use super::command::syncs_socket;
use super::names::Ino;
use crate::seccomp;

/// How often to ask for the system call of a thread that has sent a request but is not asleep yet.
const MAX_ATTEMPTS: usize = 10_000;

/// Runs `start` on a thread whose calls of `sync` and `syncfs` reach the disk with this command
/// file. Programs that the thread starts inherit that. If no such disk is running, or it is a real
/// ext4, just calls `start`.
///
/// # Errors
/// The kernel does not let the calls be intercepted. A power cut would then lose data that the
/// program has synced.
pub fn with_syncs_reported<T: Send>(
    command_file: &Path,
    start: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    let disk = match by_short_path(&syncs_socket(command_file), UnixStream::connect) {
        Ok(disk) => disk,
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
            ) =>
        {
            return Ok(start());
        }
        Err(error) => return Err(error),
    };
    let filtered = || {
        let listener =
            seccomp::intercept(&[libc::SYS_sync, libc::SYS_syncfs]).map_err(|errno| {
                io::Error::other(format!(
                    "the fault-injecting disk cannot intercept `sync` and `syncfs`: seccomp \
                     failed with {errno}. It needs Linux 5.5 on x86-64 or ARM64, outside of \
                     sandboxes that intercept system calls themselves. Power cuts also work with \
                     `disk = 'ext4'`"
                ))
            })?;
        let rights = [ControlMessage::ScmRights(&[listener.as_raw_fd()])];
        sendmsg::<()>(disk.as_raw_fd(), &[IoSlice::new(&[0])], &rights, MsgFlags::empty(), None)?;
        drop(listener);
        Ok(start())
    };
    let joined = std::thread::scope(|scope| scope.spawn(filtered).join());
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Calls `open` with a path to a socket that fits in the 108 bytes of an address.
fn by_short_path<T>(socket: &Path, open: impl FnOnce(PathBuf) -> io::Result<T>) -> io::Result<T> {
    let (directory, name) = socket.parent().zip(socket.file_name()).ok_or(Errno::EINVAL)?;
    let directory = File::open(directory)?;
    open(Path::new(&format!("/proc/self/fd/{}", directory.as_raw_fd())).join(name))
}

/// Makes the whole disk durable on behalf of a thread.
type SyncAll = dyn Fn(u32) -> io::Result<()> + Send + Sync;

/// Serves `sync` and `syncfs` for the disk with this device number, in the background.
pub(super) fn serve(socket: &Path, device: u64, sync_all: Arc<SyncAll>) -> io::Result<()> {
    // A disk that was killed leaves its socket behind.
    let _ = fs::remove_file(socket);
    let connections = by_short_path(socket, UnixListener::bind)?;
    std::thread::spawn(move || {
        for connection in connections.incoming() {
            let sync_all = Arc::clone(&sync_all);
            std::thread::spawn(move || {
                if let Err(error) =
                    connection.and_then(|stream| serve_program(stream, device, &*sync_all))
                {
                    eprintln!("cannot receive a program's calls of sync: {error}");
                }
            });
        }
    });
    Ok(())
}

#[allow(unsafe_code, reason = "a received descriptor is a raw one")]
fn receive_listener(connection: UnixStream) -> io::Result<OwnedFd> {
    let mut byte = [0];
    let mut space = nix::cmsg_space!(RawFd);
    let mut data = [IoSliceMut::new(&mut byte)];
    let message = recvmsg::<()>(
        connection.as_raw_fd(),
        &mut data,
        Some(&mut space),
        MsgFlags::MSG_CMSG_CLOEXEC,
    )?;
    match message.cmsgs()?.next() {
        Some(ControlMessageOwned::ScmRights(sent)) if sent.len() == 1 => {
            // SAFETY: the kernel has just created this descriptor, and nothing else owns it.
            Ok(unsafe { OwnedFd::from_raw_fd(sent[0]) })
        }
        _ => Err(io::Error::other("the program has no filter")),
    }
}

/// Serves the calls of one program and its descendants, until they have all exited.
fn serve_program(connection: UnixStream, device: u64, sync_all: &SyncAll) -> io::Result<()> {
    seccomp::serve(&receive_listener(connection)?, &|call| perform(call, device, sync_all))
}

/// Performs a call. `sync` does not go on to the machine's other file systems: they never lose
/// power, and syncing them can take seconds.
fn perform(
    call: &libc::seccomp_notif,
    device: u64,
    sync_all: &SyncAll,
) -> libc::seccomp_notif_resp {
    let mut response = libc::seccomp_notif_resp { id: call.id, val: 0, error: 0, flags: 0 };
    if libc::c_long::from(call.data.nr) == libc::SYS_sync {
        // `sync` cannot report an error.
        let _ = sync_all(call.pid);
        return response;
    }
    let is_elsewhere =
        match fs::metadata(format!("/proc/{}/fd/{}", call.pid, call.data.args[0] as RawFd)) {
            Ok(file) => file.dev() != device,
            // If the descriptor cannot be inspected, syncing is the safe choice, because a disk may
            // write at any time.
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
    if is_elsewhere {
        response.flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32;
    } else if let Err(error) = sync_all(call.pid) {
        response.error = -error.raw_os_error().unwrap_or(libc::EIO);
    }
    response
}

/// Returns the addresses that a thread passed to `msync`; `None` if it is in another system call,
/// or cannot be inspected.
pub(super) fn msync_addresses(thread: u32) -> Option<Range<u64>> {
    for _ in 0..MAX_ATTEMPTS {
        let call = fs::read_to_string(format!("/proc/{thread}/syscall")).ok()?;
        if !call.starts_with("running") {
            let mut words =
                call.strip_prefix(&format!("{} ", libc::SYS_msync))?.split(' ').map(hexadecimal);
            let address = words.next()??;
            let length = words.next()??;
            return Some(address..address.saturating_add(length));
        }
        std::thread::yield_now();
    }
    None
}

/// Returns the part of a file that is mapped at a thread's `addresses`. This may wait for a page
/// fault of another thread, so it must not be called on the thread that serves requests.
pub(super) fn mapped_range(thread: u32, ino: Ino, addresses: &Range<u64>) -> Option<Range<u64>> {
    let maps = fs::read(format!("/proc/{thread}/maps")).ok()?;
    // `procfs_core` panics on some paths that begin with `/SYSV`.
    let part = |line: &str| {
        let [mapped, _, offset, _, inode] =
            line.split(' ').take(5).collect::<Vec<_>>().try_into().ok()?;
        let (start, end) = mapped.split_once('-')?;
        let start = hexadecimal(start)?;
        let end = hexadecimal(end)?;
        let offset = hexadecimal(offset)?;
        let from = addresses.start.max(start);
        let to = addresses.end.min(end);
        (inode.parse() == Ok(ino) && from < to)
            .then(|| offset + (from - start)..offset + (to - start))
    };
    let cover =
        |one: Range<u64>, other: Range<u64>| one.start.min(other.start)..one.end.max(other.end);
    String::from_utf8_lossy(&maps).lines().filter_map(part).reduce(cover)
}

fn hexadecimal(word: &str) -> Option<u64> {
    u64::from_str_radix(word.trim_start_matches("0x"), 16).ok()
}
