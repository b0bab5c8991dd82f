//! What happens to each system call. A call that is not listed fails with `ENOSYS`, and is
//! reported.

use libc::sock_filter;
use rustix::io::Errno;
use syscalls::Sysno;

use super::arguments::Emulation;
use super::call::{Call, Disposition, Outcome};
use super::{
    asynchronous, files, io, options, paths, processes, receive, signal_files, signals, sockets,
    system, timers,
};

pub enum Treatment {
    /// The kernel carries it out without a stop. It never waits for another thread, and its result
    /// depends only on earlier calls.
    Deterministic,
    Emulated(fn(&mut Call<'_>) -> Outcome),
    /// It fails as on a kernel without the feature, and is reported as missing.
    Fails(Errno),
}

macro_rules! emulated {
    ($emulation:expr) => {
        Treatment::Emulated(|call| $emulation.run(call))
    };
}

#[rustfmt::skip]
pub fn treatment(call: Sysno) -> Treatment {
    // These modules are named like variants of `Sysno`, so import them explicitly to shadow the
    // glob.
    use super::{futex, poll, time};
    use Sysno::*;
    use Treatment::{Deterministic, Emulated, Fails};
    match call {
        // Memory.
        brk | mmap | munmap | mprotect | mremap | madvise | msync | mlock | mlock2 | munlock
        | mlockall | munlockall | memfd_create | membarrier | shmget | shmat | shmdt
        | semget => Deterministic,
        shmctl => emulated!(system::shmctl),
        semctl => emulated!(system::semctl),
        semop => emulated!(system::semop),
        semtimedop => emulated!(system::semtimedop),
        mincore => emulated!(system::mincore),

        // Files.
        close | close_range | dup | dup2 | dup3 | lseek | access | faccessat | faccessat2 | getcwd
        | chdir | fchdir | lchown | umask | fadvise64 | readahead | sync_file_range | getxattr
        | lgetxattr | fgetxattr | lsetxattr | listxattr | llistxattr | flistxattr | lremovexattr
        | pipe | pipe2 | eventfd | eventfd2 | inotify_init | inotify_init1 | inotify_add_watch
        | inotify_rm_watch | epoll_create | epoll_create1 | epoll_ctl => Deterministic,
        // `openat2` is not intercepted. A file that it creates gets its timestamp when first seen,
        // and blocking on a FIFO ends the run.
        openat2 => Deterministic,
        open => emulated!(paths::open),
        openat => emulated!(paths::openat),
        creat => emulated!(paths::creat),
        mkdir | rmdir | unlink | mknod => emulated!(paths::change_name),
        mkdirat | unlinkat | mknodat => emulated!(paths::change_name_at),
        link | symlink => emulated!(paths::link),
        linkat => emulated!(paths::linkat),
        symlinkat => emulated!(paths::symlinkat),
        rename => emulated!(paths::rename),
        renameat | renameat2 => emulated!(paths::renameat),
        truncate | utime | utimes => emulated!(paths::change_file),
        futimesat | utimensat => emulated!(paths::change_file_at),
        chmod | chown | setxattr | removexattr => emulated!(paths::change_attributes),
        fchmodat | fchownat => emulated!(paths::change_attributes_at),
        fchmod | fchown | fsetxattr | fremovexattr => emulated!(paths::change_attributes_of),
        ftruncate | fallocate => emulated!(paths::change_descriptor),
        copy_file_range => emulated!(paths::copy_file_range),
        stat | lstat => emulated!(files::stat),
        fstat => emulated!(files::fstat),
        newfstatat => emulated!(files::fstatat),
        statx => emulated!(files::statx),
        statfs | fstatfs => emulated!(files::statfs),
        getdents64 => emulated!(files::getdents),
        readlink => emulated!(files::readlink),
        readlinkat => emulated!(files::readlinkat),
        fsync | fdatasync => emulated!(files::fsync),
        sync => emulated!(files::sync),
        syncfs => emulated!(files::syncfs),
        flock => emulated!(files::flock),
        fcntl => emulated!(files::fcntl),
        ioctl => emulated!(files::ioctl),

        // Reading and writing.
        read => emulated!(io::read),
        readv => emulated!(io::readv),
        pread64 => emulated!(io::pread),
        preadv => emulated!(io::preadv),
        preadv2 => emulated!(io::preadv2),
        recvfrom => emulated!(receive::recvfrom),
        recvmsg => emulated!(receive::recvmsg),
        write | pwrite64 => emulated!(io::write),
        writev | pwritev => emulated!(io::writev),
        pwritev2 => emulated!(io::pwritev2),
        sendto => emulated!(io::sendto),
        sendmsg => emulated!(io::sendmsg),
        sendmmsg => emulated!(io::sendmmsg),
        sendfile => emulated!(io::sendfile),
        splice | tee | vmsplice => Fails(Errno::INVAL),
        io_setup | io_cancel => Deterministic,
        io_destroy => emulated!(asynchronous::wake_waiters),
        io_submit => emulated!(asynchronous::submit),
        io_getevents => emulated!(asynchronous::get_events),

        // Waiting.
        poll => emulated!(poll::poll),
        ppoll => emulated!(poll::ppoll),
        select => emulated!(poll::select),
        pselect6 => emulated!(poll::pselect),
        epoll_wait => emulated!(poll::epoll_wait),
        epoll_pwait => emulated!(poll::epoll_pwait),
        epoll_pwait2 => emulated!(poll::epoll_pwait2),
        sched_yield => emulated!(poll::sched_yield),
        futex => emulated!(futex::futex),

        // Sockets.
        socketpair => Deterministic,
        socket => emulated!(sockets::socket),
        bind => emulated!(sockets::bind),
        listen => emulated!(sockets::listen),
        connect => emulated!(sockets::connect),
        accept => emulated!(sockets::accept),
        accept4 => emulated!(sockets::accept4),
        shutdown => emulated!(sockets::shutdown),
        getsockname => emulated!(sockets::getsockname),
        getpeername => emulated!(sockets::getpeername),
        getsockopt => emulated!(options::getsockopt),
        setsockopt => emulated!(options::setsockopt),

        // Time.
        clock_gettime => emulated!(time::clock_gettime),
        clock_getres => emulated!(time::clock_getres),
        gettimeofday => emulated!(time::gettimeofday),
        time => emulated!(time::time),
        nanosleep => emulated!(time::nanosleep),
        clock_nanosleep => emulated!(time::clock_nanosleep),
        adjtimex => emulated!(time::adjtimex),
        clock_adjtime => emulated!(time::clock_adjtime),
        alarm => emulated!(timers::alarm),
        setitimer => emulated!(timers::setitimer),
        getitimer => emulated!(timers::getitimer),
        timerfd_create => emulated!(timers::timerfd_create),
        timerfd_settime => emulated!(timers::timerfd_settime),
        timerfd_gettime => emulated!(timers::timerfd_gettime),
        timer_create => emulated!(timers::timer_create),
        timer_settime => emulated!(timers::timer_settime),
        timer_gettime => emulated!(timers::timer_gettime),
        timer_delete => emulated!(timers::timer_delete),
        // Only root outside a user namespace may set the time, so these fail on real nodes too.
        clock_settime | settimeofday => Emulated(|_| Err(Errno::PERM.into())),

        // Signals.
        rt_sigaction => emulated!(signals::sigaction),
        rt_sigprocmask | rt_sigreturn | rt_sigpending | sigaltstack
        | restart_syscall => Deterministic,
        kill | rt_sigqueueinfo => emulated!(signals::kill),
        tkill => emulated!(signals::tkill),
        tgkill | rt_tgsigqueueinfo => emulated!(signals::tgkill),
        pidfd_send_signal => emulated!(signals::pidfd_send_signal),
        pause => emulated!(signals::pause),
        rt_sigsuspend => emulated!(signals::sigsuspend),
        signalfd => emulated!(signal_files::signalfd),
        signalfd4 => emulated!(signal_files::signalfd4),
        rt_sigtimedwait => emulated!(signals::sigtimedwait),

        // Processes. The tracer sees new threads and programs as ptrace events.
        fork | vfork | execve | execveat | set_tid_address | set_robust_list | get_robust_list
        | arch_prctl | getpid | getppid | gettid | getpgid | getpgrp | setpgid | pidfd_open | getuid
        | geteuid | getgid | getegid | getresuid | getresgid | getgroups | setuid | setgid
        | setreuid | setregid | setresuid | setresgid | setfsuid | setfsgid | setgroups | capget
        | capset | getrlimit | sethostname | mount | umount2 | chroot | pivot_root => Deterministic,
        clone | unshare => emulated!(processes::clone),
        setrlimit => emulated!(system::setrlimit),
        prlimit64 => emulated!(system::prlimit),
        setsid => emulated!(processes::setsid),
        getsid => emulated!(processes::getsid),
        exit_group => Emulated(|_| Ok(Disposition::Pass)),
        exit => emulated!(processes::exit),
        wait4 => emulated!(processes::wait4),
        waitid => emulated!(processes::waitid),
        prctl => emulated!(processes::prctl),

        // System information, which describes an otherwise idle machine.
        getrandom => emulated!(system::getrandom),
        uname => emulated!(system::uname),
        getrusage => emulated!(system::getrusage),
        times => emulated!(system::times),
        sysinfo => emulated!(system::sysinfo),
        getcpu => emulated!(system::getcpu),
        sched_getaffinity => emulated!(system::sched_getaffinity),
        sched_getparam => emulated!(system::sched_getparam),
        getpriority => Emulated(|_| Ok(Disposition::Return(system::NORMAL_PRIORITY))),
        sched_get_priority_max | sched_get_priority_min => Deterministic,

        // Harmless: they only make some orders of threads more likely than others.
        sched_setaffinity | sched_setparam | sched_setscheduler | sched_getscheduler | setpriority
        | ioprio_set | ioprio_get => Emulated(|_| Ok(Disposition::Return(0))),
        // Harmless: libraries ask whether these exist, and get the same effect from an older call,
        // or lose only speed.
        clone3 | rseq | fchmodat2 | get_mempolicy | set_mempolicy | mbind | sched_getattr
        | sched_setattr | pkey_alloc | map_shadow_stack
        | mseal => Emulated(|_| Err(Errno::NOSYS.into())),

        _ => Fails(Errno::NOSYS),
    }
}

/// Returns the seccomp filter, which stops a thread at every call that is not deterministic.
pub fn filter() -> Vec<sock_filter> {
    const X86_64: u32 = 0xc000_003e;
    let instruction = |code: u32, k, jt, jf| sock_filter { code: code as u16, jt, jf, k };
    let load = |offset| instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset, 0, 0);
    let compare =
        |value, equal, unequal| instruction(libc::BPF_JMP | libc::BPF_JEQ, value, equal, unequal);
    let verdict = |action| instruction(libc::BPF_RET, action, 0, 0);
    // The numbers of 32-bit calls mean other things.
    let mut filter =
        vec![load(4), compare(X86_64, 1, 0), verdict(libc::SECCOMP_RET_KILL_PROCESS), load(0)];
    for call in Sysno::iter().filter(|&call| matches!(treatment(call), Treatment::Deterministic)) {
        filter.extend([compare(call.id().cast_unsigned(), 0, 1), verdict(libc::SECCOMP_RET_ALLOW)]);
    }
    // `rt_sigaction` stops only if its first argument is SIGTRAP.
    filter.extend([
        compare(libc::SYS_rt_sigaction as u32, 0, 3),
        load(16),
        compare(libc::SIGTRAP as u32, 1, 0),
        verdict(libc::SECCOMP_RET_ALLOW),
    ]);
    filter.push(verdict(libc::SECCOMP_RET_TRACE));
    filter
}
