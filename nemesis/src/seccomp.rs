//! Performs some system calls on behalf of other programs (seccomp_unotify(2), Linux 5.5).

use std::io;
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};

use nix::errno::Errno;
use nix::libc;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

/// Returns a descriptor that receives these `calls` of this thread, and of the threads and programs
/// that it starts from now on.
#[allow(unsafe_code, reason = "seccomp has no safe form")]
pub fn intercept(calls: &[libc::c_long]) -> nix::Result<OwnedFd> {
    // `AUDIT_ARCH_*`. The numbers of system calls depend on it.
    let architecture = match std::env::consts::ARCH {
        "x86_64" => 0xc000_003e,
        "aarch64" => 0xc000_00b7,
        _ => return Err(Errno::ENOSYS),
    };
    let instruction =
        |code: u32, k: u32, jt: u8, jf: u8| libc::sock_filter { code: code as u16, jt, jf, k };
    let load = |offset: usize| {
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset as u32, 0, 0)
    };
    let skip = |value, if_equal, if_not| {
        instruction(libc::BPF_JMP | libc::BPF_JEQ, value, if_equal, if_not)
    };
    let allow = instruction(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0, 0);
    let notify = instruction(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0, 0);
    let mut filter = vec![
        load(std::mem::offset_of!(libc::seccomp_data, arch)),
        skip(architecture, 1, 0),
        allow,
        load(std::mem::offset_of!(libc::seccomp_data, nr)),
    ];
    filter.extend(calls.iter().flat_map(|call| [skip(*call as u32, 0, 1), notify]));
    filter.push(allow);
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let install = |flags: libc::c_ulong| {
        let flags =
            flags | libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
        // SAFETY: `program` and the filter that it points to outlive the call, which only reads
        // them.
        let result = unsafe {
            libc::syscall(
                libc::SYS_seccomp,
                libc::SECCOMP_SET_MODE_FILTER,
                flags,
                &raw const program,
            )
        };
        // SAFETY: on success, the result is a new descriptor that nothing else owns.
        Errno::result(result).map(|listener| unsafe { OwnedFd::from_raw_fd(listener as RawFd) })
    };
    // Without this flag, which is from Linux 5.19, a signal interrupts a slow call.
    match install(libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV) {
        Err(Errno::EINVAL) => install(0),
        installed => installed,
    }
}

/// Performs each call that `listener` receives on a thread of its own, until all callers have
/// exited.
#[allow(unsafe_code, reason = "these ioctls have no safe form")]
pub fn serve(
    listener: &OwnedFd,
    perform: &(dyn Fn(&libc::seccomp_notif) -> libc::seccomp_notif_resp + Sync),
) -> io::Result<()> {
    nix::ioctl_readwrite!(receive, b'!', 0, libc::seccomp_notif);
    nix::ioctl_readwrite!(respond, b'!', 1, libc::seccomp_notif_resp);
    std::thread::scope(|scope| {
        loop {
            let mut ready = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
            match poll(&mut ready, PollTimeout::NONE) {
                Err(Errno::EINTR) => continue,
                polled => polled?,
            };
            if ready[0].revents().is_some_and(|events| events.contains(PollFlags::POLLHUP)) {
                return Ok(());
            }
            let data = libc::seccomp_data { nr: 0, arch: 0, instruction_pointer: 0, args: [0; 6] };
            let mut call = libc::seccomp_notif { id: 0, pid: 0, flags: 0, data };
            // SAFETY: the pointer is to a live value of the type that the request's number encodes.
            match unsafe { receive(listener.as_raw_fd(), &raw mut call) } {
                // The caller was killed.
                Err(Errno::ENOENT | Errno::EINTR) => continue,
                received => received?,
            };
            scope.spawn(move || {
                let mut response = perform(&call);
                // SAFETY: as above. It fails only if the caller was killed.
                let _ = unsafe { respond(listener.as_raw_fd(), &raw mut response) };
            });
        }
    })
}
