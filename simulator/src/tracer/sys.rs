//! All `unsafe` code of the crate: safe wrappers of the calls that `rustix` lacks or marks as
//! unsafe, and the code of the vDSO.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use libc::{c_int, c_long, c_uint, c_void};
use rustix::event::{PollFd, Timespec, poll};
use rustix::io::{Errno, Result, retry_on_intr};

/// The ID of a thread. That of a process is the ID of its first thread.
pub type Tid = i32;

/// The real device and inode numbers of a file.
pub type FileId = (u64, u64);

pub type Registers = libc::user_regs_struct;

/// Why a traced thread has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// It is about to make a call that the seccomp filter does not let pass.
    Call,
    /// It enters or leaves a call, after [`Until::Boundary`].
    Boundary,
    /// It has created a thread or a process. After `vfork` it waits until the child executes a
    /// program.
    Spawned { is_vfork: bool },
    /// It has executed a program.
    Executed,
    /// It is about to receive a signal.
    Signal(c_int),
    /// It has ended, with an exit code as a shell would report it.
    Ended(u8),
}

/// Where a resumed thread stops.
#[derive(Clone, Copy)]
pub enum Until {
    Event,
    /// Also at the entry or exit of any call.
    Boundary,
    /// Also after one instruction, with SIGTRAP.
    Step,
}

/// A type of the kernel for which any bytes are valid.
///
/// # Safety
/// It must consist of integers and raw pointers.
pub unsafe trait Readable: Copy {
    fn zeroed() -> Self {
        // SAFETY: any bytes are valid.
        unsafe { std::mem::zeroed() }
    }

    /// Returns the value at the start of `bytes`, if they are enough.
    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        // SAFETY: the slice has the size of the type, and any bytes are valid.
        bytes
            .get(..size_of::<Self>())
            .map(|bytes| unsafe { bytes.as_ptr().cast::<Self>().read_unaligned() })
    }
}

/// A [`Readable`] type that can also be written.
///
/// # Safety
/// It must have no padding.
pub unsafe trait Plain: Readable {
    fn as_bytes(&self) -> &[u8] {
        // SAFETY: all bytes of a value without padding are initialized.
        unsafe { std::slice::from_raw_parts(std::ptr::from_ref(self).cast(), size_of::<Self>()) }
    }
}

macro_rules! kernel_types {
    (readable: $($readable:ty),+; plain: $($plain:ty),+) => {
        // SAFETY: these are C's integers, and structs of them.
        $(unsafe impl Readable for $readable {})+
        // SAFETY: as above.
        $(unsafe impl Readable for $plain {})+
        // SAFETY: on x86-64, each gap in these structs is a field.
        $(unsafe impl Plain for $plain {})+
    };
}

kernel_types! {
    readable: libc::msghdr, libc::sigevent;
    plain: u16, i32, u32, i64, u64, Registers, libc::cmsghdr, libc::in_pktinfo, libc::inotify_event,
        libc::iocb, libc::iovec, libc::itimerspec, libc::itimerval, libc::pollfd, libc::rusage,
        libc::sembuf, libc::sockaddr_in, libc::sockaddr_in6, libc::stat, libc::statfs, libc::statx,
        libc::timespec, libc::timeval, libc::tms
}

fn checked(result: c_long) -> Result<c_long> {
    if result == -1 {
        return Err(Errno::from_io_error(&io::Error::last_os_error()).unwrap_or(Errno::IO));
    }
    Ok(result)
}

/// Makes a ptrace request whose arguments are numbers, or addresses in the tracee.
fn request(request: c_uint, tid: Tid, address: u64, data: u64) -> Result<()> {
    // SAFETY: the callers below pass only requests that do not touch this process's memory.
    checked(unsafe { libc::syscall(libc::SYS_ptrace, request, tid, address, data) }).map(drop)
}

/// Stops tracing a thread that is in a ptrace stop, and lets it run.
pub fn release(tid: Tid) -> Result<()> {
    request(libc::PTRACE_DETACH as c_uint, tid, 0, 0)
}

/// Makes a ptrace request that reads or writes one `T`.
fn transfer<T>(request: c_uint, tid: Tid, address: u64, data: &mut T) -> Result<()> {
    // SAFETY: the callers below pass the `T` that the request expects, and any bytes are valid for
    // it.
    checked(unsafe {
        libc::syscall(libc::SYS_ptrace, request, tid, address, std::ptr::from_mut(data))
    })
    .map(drop)
}

/// Asks for all events of [`Event`], also in the thread's future children.
pub fn follow(tid: Tid) -> Result<()> {
    let options = libc::PTRACE_O_TRACESECCOMP
        | libc::PTRACE_O_TRACECLONE
        | libc::PTRACE_O_TRACEFORK
        | libc::PTRACE_O_TRACEVFORK
        | libc::PTRACE_O_TRACEEXEC
        | libc::PTRACE_O_TRACESYSGOOD;
    request(libc::PTRACE_SETOPTIONS as c_uint, tid, 0, options as u64)
}

/// Resumes a thread, and delivers `signal` unless it is 0.
pub fn resume(tid: Tid, until: Until, signal: c_int) -> Result<()> {
    let how = match until {
        Until::Event => libc::PTRACE_CONT,
        Until::Boundary => libc::PTRACE_SYSCALL,
        Until::Step => libc::PTRACE_SINGLESTEP,
    };
    request(how as c_uint, tid, 0, signal as u64)
}

/// Returns the next event of the thread `only`, or of any. Without `blocks`, returns `None` if
/// there is none. A [tick](start_ticks) gives `EINTR`.
pub fn wait(only: Option<Tid>, blocks: bool) -> Result<Option<(Tid, Event)>> {
    let mut status = 0;
    let flags = if blocks { libc::__WALL } else { libc::__WALL | libc::WNOHANG };
    // SAFETY: `status` outlives the call.
    let tid = checked(unsafe { libc::waitpid(only.unwrap_or(-1), &raw mut status, flags) }.into())?
        as Tid;
    let event = if libc::WIFEXITED(status) {
        Event::Ended(libc::WEXITSTATUS(status) as u8)
    } else if libc::WIFSIGNALED(status) {
        Event::Ended(128 + libc::WTERMSIG(status) as u8)
    } else {
        match (status >> 16, libc::WSTOPSIG(status)) {
            (libc::PTRACE_EVENT_SECCOMP, _) => Event::Call,
            (libc::PTRACE_EVENT_CLONE | libc::PTRACE_EVENT_FORK, _) => {
                Event::Spawned { is_vfork: false }
            }
            (libc::PTRACE_EVENT_VFORK, _) => Event::Spawned { is_vfork: true },
            (libc::PTRACE_EVENT_EXEC, _) => Event::Executed,
            (_, signal) if signal == libc::SIGTRAP | 0x80 => Event::Boundary,
            (_, signal) => Event::Signal(signal),
        }
    };
    Ok((tid != 0).then_some((tid, event)))
}

pub fn registers(tid: Tid) -> Result<Registers> {
    let mut registers = Registers::zeroed();
    transfer(libc::PTRACE_GETREGS as c_uint, tid, 0, &mut registers).map(|()| registers)
}

pub fn set_registers(tid: Tid, mut registers: Registers) -> Result<()> {
    transfer(libc::PTRACE_SETREGS as c_uint, tid, 0, &mut registers)
}

/// Returns the `xmm` registers.
pub fn vector_registers(tid: Tid) -> Result<[u32; 64]> {
    // SAFETY: the struct holds only integers.
    let mut registers: libc::user_fpregs_struct = unsafe { std::mem::zeroed() };
    transfer(libc::PTRACE_GETFPREGS as c_uint, tid, 0, &mut registers).map(|()| registers.xmm_space)
}

/// The address of each hardware breakpoint of a thread, or 0.
pub type Breakpoints = [u64; 4];

/// Replaces the hardware breakpoints. A thread gets SIGTRAP before it executes an instruction at
/// one. They change no code, and neither a child nor a new program inherits them.
pub fn set_breakpoints(tid: Tid, old: Breakpoints, new: Breakpoints) -> Result<()> {
    const CONTROL: usize = 7;
    let set = |register: usize, value| {
        let offset = std::mem::offset_of!(libc::user, u_debugreg) + 8 * register;
        request(libc::PTRACE_POKEUSER as c_uint, tid, offset as u64, value)
    };
    let mut enabled = 0;
    for (slot, address) in new.into_iter().enumerate().filter(|(_, address)| *address != 0) {
        if address != old[slot] {
            set(slot, address)?;
        }
        enabled |= 1 << (2 * slot);
    }
    set(CONTROL, enabled)
}

/// Sends the signal of a POSIX timer to a process, or to one of its threads.
pub fn send_timer_signal(
    process: Tid,
    thread: Option<Tid>,
    signal: c_int,
    (timer, value): (i32, u64),
) -> Result<()> {
    let mut words = [0_i32; 32];
    words[..8].copy_from_slice(&[
        signal,
        0,
        libc::SI_TIMER,
        0,
        timer,
        0,
        value as i32,
        (value >> 32) as i32,
    ]);
    // SAFETY: both calls read one `siginfo_t`, which has the size of `words`.
    let result = unsafe {
        match thread {
            Some(thread) => libc::syscall(
                libc::SYS_rt_tgsigqueueinfo,
                process,
                thread,
                signal,
                &raw const words,
            ),
            None => libc::syscall(libc::SYS_rt_sigqueueinfo, process, signal, &raw const words),
        }
    };
    checked(result).map(drop)
}

/// Returns the new thread after [`Event::Spawned`]. Fails with `ESRCH` if the thread is not
/// stopped, which means that it was killed.
pub fn event_message(tid: Tid) -> Result<Tid> {
    let mut message = 0_u64;
    transfer(libc::PTRACE_GETEVENTMSG as c_uint, tid, 0, &mut message).map(|()| message as Tid)
}

/// Replaces the signal mask of a thread, and returns the old one.
pub fn swap_signal_mask(tid: Tid, mut mask: u64) -> Result<u64> {
    const GET: c_uint = 0x420a;
    const SET: c_uint = 0x420b;
    let mut old = 0_u64;
    transfer(GET, tid, 8, &mut old)?;
    transfer(SET, tid, 8, &mut mask).map(|()| old)
}

/// Returns whether a signal is pending for the thread's process as a whole.
pub fn has_process_signal(tid: Tid) -> Result<bool> {
    const PEEK_SIGNALS: c_uint = 0x4209;
    // The `struct ptrace_peeksiginfo_args`: from offset 0, in the queue of the process, one signal.
    let which: [u32; 4] = [0, 0, 1, 1];
    let mut words = [0_i32; 32];
    // SAFETY: the request reads `which` and writes one `siginfo_t`, which has the size of `words`.
    checked(unsafe {
        libc::syscall(libc::SYS_ptrace, PEEK_SIGNALS, tid, &raw const which, &raw mut words)
    })
    .map(|count| count > 0)
}

/// Returns the `siginfo_t` of the signal that the thread is about to receive, as 32 words.
pub fn signal_information(tid: Tid) -> Result<[i32; 32]> {
    let mut words = [0; 32];
    transfer(libc::PTRACE_GETSIGINFO as c_uint, tid, 0, &mut words).map(|()| words)
}

pub fn set_signal_information(tid: Tid, mut words: [i32; 32]) -> Result<()> {
    transfer(libc::PTRACE_SETSIGINFO as c_uint, tid, 0, &mut words)
}

/// Writes a word to the thread's memory, even if the page is read-only.
pub fn poke(tid: Tid, address: u64, word: u64) -> Result<()> {
    request(libc::PTRACE_POKETEXT as c_uint, tid, address, word)
}

/// Reads the thread's memory, and returns the number of bytes read.
pub fn read_memory(tid: Tid, address: u64, bytes: &mut [u8]) -> Result<usize> {
    let local = libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() };
    let remote = libc::iovec { iov_base: address as *mut c_void, iov_len: bytes.len() };
    // SAFETY: `local` describes `bytes`, and `remote` is an address in another process.
    checked(unsafe { libc::process_vm_readv(tid, &raw const local, 1, &raw const remote, 1, 0) }
        as c_long)
    .map(|count| count as usize)
}

/// Writes the thread's memory, and returns the number of bytes written.
pub fn write_memory(tid: Tid, address: u64, bytes: &[u8]) -> Result<usize> {
    let local = libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: bytes.len() };
    let remote = libc::iovec { iov_base: address as *mut c_void, iov_len: bytes.len() };
    // SAFETY: `local` describes `bytes`, which are only read, and `remote` is an address in another
    // process.
    checked(unsafe { libc::process_vm_writev(tid, &raw const local, 1, &raw const remote, 1, 0) }
        as c_long)
    .map(|count| count as usize)
}

/// Sends a signal to a process, or to one of its threads.
pub fn kill(process: Tid, thread: Option<Tid>, signal: c_int) -> Result<()> {
    // SAFETY: neither call touches memory.
    let result = unsafe {
        match thread {
            Some(thread) => libc::syscall(libc::SYS_tgkill, process, thread, signal),
            None => libc::syscall(libc::SYS_kill, process, signal),
        }
    };
    checked(result).map(drop)
}

/// Sets the number of expirations of a timerfd, and wakes those who wait for it.
pub fn set_expirations(timer: BorrowedFd<'_>, count: u64) -> Result<()> {
    const TFD_IOC_SET_TICKS: c_long = 0x4008_5400;
    // SAFETY: the request reads one `u64`, and `count` outlives the call.
    checked(unsafe {
        libc::syscall(libc::SYS_ioctl, timer.as_raw_fd(), TFD_IOC_SET_TICKS, &raw const count)
    })
    .map(drop)
}

/// Moves this process into new namespaces.
pub fn unshare(namespaces: c_int) -> Result<()> {
    assert_eq!(
        namespaces & libc::CLONE_FILES,
        0,
        "other threads would lose this thread's descriptors"
    );
    // SAFETY: the call touches no memory, and the descriptor table stays shared.
    checked(unsafe { libc::unshare(namespaces) }.into()).map(drop)
}

/// Makes all mounts of this mount namespace read-only.
pub fn make_mounts_read_only() -> Result<()> {
    // The `struct mount_attr` of mount_setattr(2): what to set, what to clear, the propagation, and
    // a user namespace.
    let attributes: [u64; 4] = [libc::MOUNT_ATTR_RDONLY, 0, libc::MS_PRIVATE, 0];
    let root = c"/".as_ptr();
    let size = size_of_val(&attributes);
    // SAFETY: `root` is a C string, and `attributes` has `size` bytes. Both outlive the call.
    checked(unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD,
            root,
            libc::AT_RECURSIVE,
            &raw const attributes,
            size,
        )
    })
    .map(drop)
}

/// Runs `child` in a copy of this process, which then exits. Returns its ID, in the original only.
/// Fails with `EBUSY` if there are other threads.
pub fn fork(child: impl FnOnce()) -> io::Result<Tid> {
    if std::fs::read_dir("/proc/self/task")?.count() != 1 {
        return Err(Errno::BUSY.into());
    }
    // SAFETY: there is one thread, so the copy inherits no lock that another thread holds.
    let pid = checked(unsafe { libc::fork() }.into())? as Tid;
    if pid == 0 {
        let has_panicked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(child)).is_err();
        // SAFETY: `_exit` has no preconditions. Unlike `exit`, it does not flush the buffers of the
        // original a second time.
        unsafe { libc::_exit(has_panicked.into()) }
    }
    Ok(pid)
}

/// Sets a handler that interrupts blocking calls.
fn catch(signal: c_int, handler: extern "C" fn(c_int)) -> Result<()> {
    // SAFETY: all zeros are a valid `sigaction` without `SA_RESTART`, it outlives the call, and the
    // handlers below are async-signal-safe.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        action.sa_sigaction = handler as usize;
        checked(libc::sigaction(signal, &raw const action, std::ptr::null_mut()).into()).map(drop)
    }
}

/// Interrupts the blocking calls of this process at this interval.
pub fn start_ticks(interval: Duration) -> Result<()> {
    extern "C" fn ignore(_: c_int) {}
    catch(libc::SIGALRM, ignore)?;
    let interval = libc::timeval {
        tv_sec: interval.as_secs().cast_signed(),
        tv_usec: interval.subsec_micros().into(),
    };
    let timer = libc::itimerval { it_interval: interval, it_value: interval };
    // SAFETY: `timer` outlives the call.
    checked(unsafe { libc::syscall(libc::SYS_setitimer, libc::ITIMER_REAL, &raw const timer, 0) })
        .map(drop)
}

/// Polls without waiting, and survives a [tick](start_ticks). Returns how many descriptors have
/// events.
pub fn poll_now(descriptors: &mut [PollFd<'_>]) -> Result<usize> {
    retry_on_intr(|| poll(descriptors, Some(&Timespec::default())))
}

/// Like [`io::copy`], but survives a [tick](start_ticks). For two files, that function calls
/// sendfile(2), and does not retry `EINTR`.
pub fn copy(from: &mut dyn io::Read, to: &mut dyn io::Write) -> io::Result<u64> {
    io::copy(&mut io::BufReader::with_capacity(64 * 1024, from), to)
}

static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Catches SIGINT and SIGTERM for [`take_interrupt`].
pub fn catch_interrupts() -> Result<()> {
    extern "C" fn note(_: c_int) {
        IS_INTERRUPTED.store(true, Ordering::Relaxed);
    }
    [libc::SIGINT, libc::SIGTERM, libc::SIGHUP]
        .into_iter()
        .try_for_each(|signal| catch(signal, note))
}

/// Returns whether SIGINT, SIGTERM or SIGHUP has arrived since the last call.
pub fn take_interrupt() -> bool {
    IS_INTERRUPTED.swap(false, Ordering::Relaxed)
}

/// Starts `command` as a tracee under the seccomp `filter`, with nothing inherited that could
/// differ between runs. It stops with `SIGTRAP` before its first instruction.
pub fn spawn_traced(command: &mut Command, filter: Vec<libc::sock_filter>) -> io::Result<Tid> {
    let prepare = move || {
        let program =
            libc::sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
        // The kernel's `struct sigaction` for the default action, which also serves as an empty
        // signal mask.
        let zeros = [0_u64; 4];
        // SAFETY: the pointers refer to `zeros` and `program`, which outlive the calls and have the
        // sizes that the calls expect.
        unsafe {
            for signal in 1..=64 {
                // This fails for SIGKILL and SIGSTOP, which have their default action anyway.
                libc::syscall(libc::SYS_rt_sigaction, signal, &raw const zeros, 0, 8);
            }
            checked(libc::syscall(
                libc::SYS_rt_sigprocmask,
                libc::SIG_SETMASK,
                &raw const zeros,
                0,
                8,
            ))?;

            checked(libc::setpgid(0, 0).into())?;
            checked(libc::syscall(libc::SYS_personality, libc::ADDR_NO_RANDOMIZE))?;
            checked(libc::syscall(libc::SYS_ptrace, libc::PTRACE_TRACEME, 0, 0, 0))?;
            checked(libc::syscall(
                libc::SYS_prctl,
                libc::PR_SET_TSC,
                libc::PR_TSC_SIGSEGV,
                0,
                0,
                0,
            ))?;

            let flags = libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW;
            checked(libc::syscall(
                libc::SYS_seccomp,
                libc::SECCOMP_SET_MODE_FILTER,
                flags,
                &raw const program,
            ))?;
        }
        Ok(())
    };
    confine(command);
    // SAFETY: the closure makes only async-signal-safe system calls, and does not allocate.
    unsafe { command.pre_exec(prepare) };
    Ok(command.spawn()?.id().cast_signed())
}

/// Keeps a command from inheriting descriptors and from gaining privileges.
pub fn confine(command: &mut Command) -> &mut Command {
    // SAFETY: the closure makes only async-signal-safe system calls without pointers, and does not
    // allocate.
    unsafe {
        command.pre_exec(|| {
            checked(libc::syscall(
                libc::SYS_close_range,
                3,
                c_uint::MAX,
                libc::CLOSE_RANGE_CLOEXEC,
            ))?;
            checked(libc::syscall(libc::SYS_prctl, libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))?;
            Ok(())
        })
    }
}

/// The three words from which the vDSO computes the time, shared with all tracees, and four for
/// [devices](crate::device::Clock).
pub struct ClockPage(&'static [AtomicI64; 7]);

impl ClockPage {
    /// Maps the first page of `file` for the rest of this process's life.
    pub fn map(file: &File) -> io::Result<ClockPage> {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let fd = file.as_raw_fd();
        // SAFETY: a new mapping overlaps nothing.
        let page =
            unsafe { libc::mmap(std::ptr::null_mut(), 4096, access, libc::MAP_SHARED, fd, 0) };
        checked(page as c_long)?;
        // SAFETY: the page is aligned and never unmapped, and any bytes are valid for atomics,
        // whoever writes them.
        Ok(ClockPage(unsafe { &*page.cast() }))
    }

    /// Sets the monotonic clock, the wall clock's lead over it, and the time after which the vDSO
    /// must make a system call.
    pub fn set(&self, monotonic_ns: i64, lead_ns: i64, limit_ns: i64) {
        for (word, value) in self.0.iter().zip([monotonic_ns, lead_ns, limit_ns]) {
            word.store(value, Ordering::Relaxed);
        }
    }

    /// Returns the monotonic clock, which each reading advances.
    pub fn monotonic_ns(&self) -> i64 {
        self.0[0].load(Ordering::Relaxed)
    }

    /// Sets the true time.
    pub fn set_now(&self, now_ns: i64) {
        self.0[3].store(now_ns, Ordering::Relaxed);
    }

    /// Returns and clears the true time until which a device delays the running thread, or 0 if
    /// none does.
    pub fn take_hold_ns(&self) -> i64 {
        self.0[4].swap(0, Ordering::Relaxed)
    }

    pub fn has_hold(&self) -> bool {
        self.0[4].load(Ordering::Relaxed) != 0
    }

    /// Returns and clears the flag with which a device announces a power cut.
    pub fn take_power_cut(&self) -> bool {
        self.0[5].swap(0, Ordering::Relaxed) != 0
    }

    /// Returns and clears the flag with which a device releases its threads.
    pub fn take_release(&self) -> bool {
        self.0[6].swap(0, Ordering::Relaxed) != 0
    }
}

/// The address at which tracees map the [`ClockPage`].
pub const CLOCK_PAGE: u64 = 0x7ff0_0000_1000;

/// The space for each function of the vDSO.
pub const VDSO_FUNCTION_BYTES: usize = 256;

/// The functions in [`vdso_code`].
pub const VDSO_FUNCTIONS: [&str; 3] =
    ["__vdso_clock_gettime", "__vdso_gettimeofday", "__vdso_time"];

/// The virtual time that a read of a clock takes in the vDSO, which is about as long as on Linux.
pub const CLOCK_READ_NS: i64 = 50;

// The code is data here. It runs only in tracees.
std::arch::global_asm!(
    ".pushsection .rodata.labrys_vdso, \"a\"",
    ".balign {size}",
    ".globl labrys_vdso_code",
    "labrys_vdso_code:",
    // clock_gettime(edi: clock, rsi: timespec). The mask has the clocks 0, 1, 4, 5, 6 and 7, of
    // which 0 and 5 are wall clocks, and 5 and 6 are coarse.
    "2: cmp edi, 7; ja 5f; mov eax, 0xf3; bt eax, edi; jnc 5f",
    "movabs rcx, {page}; mov rax, [rcx]; add rax, {reading_ns}; cmp rax, [rcx + 16]; jg 5f; mov \
     [rcx], rax",
    "lea edx, [rdi - 5]; cmp edx, 1; ja 9f; mov r8d, {tick_ns}; xor edx, edx; div r8; mul r8",
    "9: test edi, edi; jz 3f; cmp edi, 5; jne 4f",
    "3: add rax, [rcx + 8]",
    "4: xor edx, edx; mov ecx, 1000000000; div rcx; mov [rsi], rax; mov [rsi + 8], rdx; xor eax, \
     eax; ret",
    "5: mov eax, {clock_gettime}; syscall; ret",
    ".balign {size}",
    // gettimeofday(rdi: timeval or null, rsi: time zone or null)
    "test rsi, rsi; jz 6f; mov qword ptr [rsi], 0",
    "6: test rdi, rdi; jz 7f; mov rsi, rdi; xor edi, edi; call 2b",
    "mov rax, [rsi + 8]; xor edx, edx; mov ecx, 1000; div rcx; mov [rsi + 8], rax",
    "7: xor eax, eax; ret",
    ".balign {size}",
    // time(rdi: seconds or null)
    "push rdi; sub rsp, 16; mov rsi, rsp; mov edi, 5; call 2b; pop rax; pop rdi; pop rdi",
    "test rdi, rdi; jz 8f; mov [rdi], rax",
    "8: ret",
    ".balign {size}",
    ".popsection",
    size = const VDSO_FUNCTION_BYTES,
    page = const CLOCK_PAGE,
    reading_ns = const CLOCK_READ_NS,
    tick_ns = const super::clock::TICK_NS,
    clock_gettime = const libc::SYS_clock_gettime,
);

/// Returns the machine code of [`VDSO_FUNCTIONS`].
pub fn vdso_code() -> &'static [u8] {
    // SAFETY: the assembly above defines the symbol as constant data, and pads each function to the
    // same size.
    unsafe extern "C" {
        safe static labrys_vdso_code: [u8; VDSO_FUNCTIONS.len() * VDSO_FUNCTION_BYTES];
    }
    &labrys_vdso_code
}

/// Executes the `cpuid` instruction, and returns eax, ebx, ecx and edx.
pub fn cpuid(leaf: u32, subleaf: u32) -> [u32; 4] {
    let result = std::arch::x86_64::__cpuid_count(leaf, subleaf);
    [result.eax, result.ebx, result.ecx, result.edx]
}

/// The operation of arch_prctl(2) that allows `cpuid`, or makes it fault.
pub const ARCH_SET_CPUID: u64 = 0x1012;

/// Makes `cpuid` fault in this process. Fails if the processor cannot.
pub fn trap_cpuid() -> Result<()> {
    // SAFETY: the call touches no memory.
    checked(unsafe { libc::syscall(libc::SYS_arch_prctl, ARCH_SET_CPUID, 0) }).map(drop)
}

/// Returns the real CPU time of a process, or of this one for 0, to the nanosecond.
pub fn cpu_time(process: Tid) -> Result<Duration> {
    // As clock_getcpuclockid(3) computes it.
    let clock = !process << 3 | 2;
    let mut time = libc::timespec::zeroed();
    // SAFETY: `time` outlives the call.
    checked(unsafe { libc::clock_gettime(clock, &raw mut time) }.into())?;
    Ok(Duration::new(time.tv_sec.cast_unsigned(), time.tv_nsec as u32))
}

#[cfg(test)]
mod tests {
    use std::io::Seek as _;

    use super::*;

    #[test]
    fn signals_do_not_interrupt_a_copy() {
        const BYTES: u64 = 1 << 20;
        extern "C" fn ignore(_: c_int) {}
        catch(libc::SIGALRM, ignore).unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        let copier = std::thread::spawn(move || {
            sender.send(rustix::thread::gettid().as_raw_nonzero().get()).unwrap();
            let [mut from, mut to] = [(); 2].map(|()| tempfile::tempfile_in("/dev/shm").unwrap());
            from.set_len(BYTES).unwrap();
            for _ in 0..500 {
                from.rewind().and_then(|()| to.rewind()).unwrap();
                assert_eq!(copy(&mut from, &mut to).unwrap(), BYTES);
            }
        });
        // The signal of `start_ticks` would go to the main thread.
        let thread = receiver.recv().unwrap();
        while !copier.is_finished()
            && kill(std::process::id().cast_signed(), Some(thread), libc::SIGALRM).is_ok()
        {
            std::thread::sleep(Duration::from_micros(10));
        }
        copier.join().unwrap();
    }
}
