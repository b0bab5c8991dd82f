//! What happens to each system call. A call that is not listed ends the run.

use libc::sock_filter;
use rustix::io::Errno;
use syscalls::Sysno;

use super::call::{Call, Outcome, Step};
use super::paths::Argument::{At, Path};
use super::{asynchronous, files, io, paths, processes, signal_files, signals, sockets, system};

pub enum Treatment {
    /// The kernel carries it out without a stop. It never waits for another thread, and its result depends only on earlier calls.
    Deterministic,
    Emulated(fn(&mut Call<'_>) -> Outcome),
    /// It fails as on a kernel without the feature. Programs expect that, and fall back to another call.
    Fails(Errno),
    /// It ends the run with an error that names it.
    Refused,
}

#[rustfmt::skip]
pub fn treatment(call: Sysno) -> Treatment {
    // These names are calls too, and the modules must win.
    use super::{futex, poll, time};
    use Sysno::*;
    use Treatment::{Deterministic, Emulated, Fails, Refused};
    match call {
        // Memory.
        brk | mmap | munmap | mprotect | mremap | madvise | msync | mlock | mlock2 | munlock | mlockall | munlockall
        | memfd_create | membarrier | shmget | shmat | shmdt => Deterministic,
        shmctl => Emulated(system::shmctl),
        mincore => Emulated(system::mincore),

        // Files.
        close | close_range | dup | dup2 | dup3 | lseek | access | faccessat | faccessat2 | getcwd | chdir | fchdir | chmod
        | fchmod | fchmodat | chown | fchown | lchown | fchownat | umask | fadvise64 | readahead | sync_file_range
        | getxattr | lgetxattr | fgetxattr | setxattr | lsetxattr | fsetxattr | listxattr | llistxattr | flistxattr
        | removexattr | lremovexattr | fremovexattr | pipe | pipe2 | eventfd | eventfd2 | inotify_init | inotify_init1
        | inotify_add_watch | inotify_rm_watch | epoll_create | epoll_create1 | epoll_ctl => Deterministic,
        // Its flags are in memory. What it creates gets its time when it is first seen, and a FIFO that blocks ends the run.
        openat2 => Deterministic,
        open => Emulated(|call| paths::open(call, Path(0), Some(1))),
        openat => Emulated(|call| paths::open(call, At(0), Some(2))),
        creat => Emulated(|call| paths::open(call, Path(0), None)),
        mkdir | rmdir | unlink | mknod => Emulated(|call| paths::change_names(call, &[Path(0)])),
        mkdirat | unlinkat | mknodat => Emulated(|call| paths::change_names(call, &[At(0)])),
        link | symlink => Emulated(|call| paths::change_names(call, &[Path(1)])),
        linkat => Emulated(|call| paths::change_names(call, &[At(2)])),
        symlinkat => Emulated(|call| paths::change_names(call, &[At(1)])),
        rename => Emulated(|call| paths::change_names(call, &[Path(0), Path(1)])),
        renameat | renameat2 => Emulated(|call| paths::change_names(call, &[At(0), At(2)])),
        truncate | utime | utimes => Emulated(|call| paths::change_file(call, Path(0))),
        futimesat | utimensat => Emulated(|call| paths::change_file(call, At(0))),
        ftruncate | fallocate => Emulated(|call| paths::change_descriptor(call, 0)),
        copy_file_range => Emulated(|call| paths::change_descriptor(call, 2)),
        stat => Emulated(files::stat),
        lstat => Emulated(files::stat),
        fstat => Emulated(files::fstat),
        newfstatat => Emulated(files::fstatat),
        statx => Emulated(files::statx),
        statfs | fstatfs => Emulated(files::statfs),
        getdents64 => Emulated(files::getdents),
        readlink => Emulated(|call| files::readlink(call, 0)),
        readlinkat => Emulated(|call| files::readlink(call, 1)),
        fsync | fdatasync | sync | syncfs => Emulated(files::sync),
        flock => Emulated(files::flock),
        fcntl => Emulated(files::fcntl),
        ioctl => Emulated(files::ioctl),

        // Reading and writing.
        read => Emulated(io::read),
        readv => Emulated(io::readv),
        pread64 => Emulated(io::pread),
        preadv => Emulated(io::preadv),
        recvfrom => Emulated(io::recvfrom),
        recvmsg => Emulated(io::recvmsg),
        write | pwrite64 => Emulated(io::write),
        writev | pwritev => Emulated(io::writev),
        sendto => Emulated(io::sendto),
        sendmsg => Emulated(io::sendmsg),
        sendmmsg => Emulated(io::sendmmsg),
        sendfile => Emulated(io::sendfile),
        splice | tee | vmsplice => Fails(Errno::INVAL),
        preadv2 | pwritev2 | recvmmsg | io_uring_setup | io_pgetevents => Fails(Errno::NOSYS),
        io_setup | io_cancel => Deterministic,
        io_destroy => Emulated(asynchronous::wake_waiters),
        io_submit => Emulated(asynchronous::submit),
        io_getevents => Emulated(asynchronous::get_events),

        // Waiting.
        poll => Emulated(poll::poll),
        ppoll => Emulated(poll::ppoll),
        select => Emulated(poll::select),
        pselect6 => Emulated(poll::pselect),
        epoll_wait => Emulated(poll::epoll_wait),
        epoll_pwait => Emulated(poll::epoll_pwait),
        epoll_pwait2 => Emulated(poll::epoll_pwait2),
        sched_yield => Emulated(poll::sched_yield),
        futex => Emulated(futex::futex),

        // Sockets.
        socketpair | shutdown => Deterministic,
        socket => Emulated(sockets::socket),
        bind => Emulated(sockets::bind),
        listen => Emulated(sockets::listen),
        connect => Emulated(sockets::connect),
        accept | accept4 => Emulated(sockets::accept),
        getsockname => Emulated(sockets::getsockname),
        getpeername => Emulated(sockets::getpeername),
        getsockopt => Emulated(sockets::getsockopt),
        setsockopt => Emulated(sockets::setsockopt),

        // Time.
        clock_gettime => Emulated(time::clock_gettime),
        clock_getres => Emulated(time::clock_getres),
        gettimeofday => Emulated(time::gettimeofday),
        time => Emulated(time::time),
        nanosleep => Emulated(time::nanosleep),
        clock_nanosleep => Emulated(time::clock_nanosleep),
        alarm => Emulated(time::alarm),
        setitimer => Emulated(time::setitimer),
        getitimer => Emulated(time::getitimer),
        timerfd_create => Emulated(time::timerfd_create),
        timerfd_settime => Emulated(time::timerfd_settime),
        timerfd_gettime => Emulated(time::timerfd_gettime),
        timer_create => Fails(Errno::NOSYS),
        clock_settime | settimeofday | adjtimex | clock_adjtime => Fails(Errno::PERM),

        // Signals.
        rt_sigaction | rt_sigprocmask | rt_sigreturn | rt_sigpending | sigaltstack | restart_syscall => Deterministic,
        kill => Emulated(signals::kill),
        tkill => Emulated(signals::tkill),
        tgkill => Emulated(signals::tgkill),
        pidfd_send_signal => Emulated(signals::pidfd_send_signal),
        pause => Emulated(|call| signals::suspend(call, 0)),
        rt_sigsuspend => Emulated(|call| signals::suspend(call, call.arguments[0])),
        signalfd => Emulated(|call| signal_files::signalfd(call, 0)),
        signalfd4 => Emulated(|call| signal_files::signalfd(call, call.arguments[3])),
        rt_sigtimedwait => Emulated(signals::sigtimedwait),

        // Processes. The tracer sees new threads and programs as ptrace events.
        fork | vfork | execve | execveat | exit_group | set_tid_address | set_robust_list | get_robust_list | arch_prctl
        | getpid | getppid | gettid | getpgid | getpgrp | setpgid | pidfd_open | getuid | geteuid
        | getgid | getegid | getresuid | getresgid | getgroups | setuid | setgid | setreuid | setregid | setresuid
        | setresgid | setfsuid | setfsgid | setgroups | capget | capset | getrlimit | setrlimit | prlimit64 | uname
        | sethostname | mount | umount2 | chroot | pivot_root => Deterministic,
        clone | unshare => Emulated(processes::clone),
        setsid => Emulated(processes::setsid),
        getsid => Emulated(processes::getsid),
        exit => Emulated(processes::exit),
        wait4 => Emulated(processes::wait4),
        waitid => Emulated(processes::waitid),
        prctl => Emulated(processes::prctl),
        // The C library tries these two in every program, so they would only clutter the summary.
        clone3 | rseq => Emulated(|_| Err(Errno::NOSYS.into())),
        fchmodat2 | cachestat | mseal | map_shadow_stack | landlock_create_ruleset | pkey_alloc | userfaultfd
        | name_to_handle_at | keyctl | bpf => Fails(Errno::NOSYS),

        // The machine: one processor, and nothing else to do.
        getrandom => Emulated(system::getrandom),
        getrusage => Emulated(system::getrusage),
        times => Emulated(system::times),
        sysinfo => Emulated(system::sysinfo),
        getcpu => Emulated(system::getcpu),
        sched_getaffinity => Emulated(system::sched_getaffinity),
        sched_getparam => Emulated(system::sched_getparam),
        getpriority => Emulated(|_| Ok(Step::Return(system::NORMAL_PRIORITY))),
        sched_setaffinity | sched_setparam | sched_setscheduler | sched_getscheduler | setpriority | ioprio_set
        | ioprio_get => Emulated(|_| Ok(Step::Return(0))),
        sched_get_priority_max | sched_get_priority_min => Deterministic,
        get_mempolicy | set_mempolicy | mbind | perf_event_open | sched_getattr | sched_setattr => Fails(Errno::NOSYS),

        _ => Refused,
    }
}

/// Returns the seccomp filter, which stops a thread at every call that is not deterministic.
pub fn filter() -> Vec<sock_filter> {
    const X86_64: u32 = 0xc000_003e;
    let instruction = |code: u32, k, jt, jf| sock_filter { code: code as u16, jt, jf, k };
    let load = |offset| instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset, 0, 0);
    let compare = |value, equal, unequal| instruction(libc::BPF_JMP | libc::BPF_JEQ, value, equal, unequal);
    let verdict = |action| instruction(libc::BPF_RET, action, 0, 0);
    // The numbers of 32-bit calls mean other things.
    let mut filter = vec![load(4), compare(X86_64, 1, 0), verdict(libc::SECCOMP_RET_KILL_PROCESS), load(0)];
    for call in Sysno::iter().filter(|&call| matches!(treatment(call), Treatment::Deterministic)) {
        filter.extend([compare(call.id().cast_unsigned(), 0, 1), verdict(libc::SECCOMP_RET_ALLOW)]);
    }
    filter.push(verdict(libc::SECCOMP_RET_TRACE));
    filter
}
