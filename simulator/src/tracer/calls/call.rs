//! [`Call`]: what an emulation can do with a stopped thread.

use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::event::{PollFd, PollFlags};
use rustix::fs::{AtFlags, FileType, OFlags, StatxFlags, fcntl_getfl, fcntl_setfl, makedev, statx};
use rustix::io::Errno;
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};
use syscalls::Sysno;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::files::Files;
use crate::Error;
use crate::error::Doing;
use crate::tracer::clock::{ClockKind, Deadline, MILLISECOND};
use crate::tracer::memory::{Address, Memory, Pointer};
use crate::tracer::sandbox::link_of;
use crate::tracer::sys::{self, Event, FileId, Plain, Registers, Tid, Until};
use crate::tracer::world::{OnStop, Pending, Process, State, Thread, Trust, Wait, World};

const EMULATING: &str = "emulating a system call";

/// The kernel's code for a call that a signal has interrupted. It becomes `EINTR`, or a restart if
/// the handler has `SA_RESTART`.
const ERESTARTSYS: i64 = 512;

/// The polling interval of a blocked call that has no descriptor to wait on, such as a file lock.
/// It trades wake-up latency against the CPU time of the retries.
const RETRY_NS: i64 = 2 * MILLISECOND;

/// The signals whose default action is to do nothing, and the one with which devices stop a thread.
const IGNORED_BY_DEFAULT: u64 = bit_of(libc::SIGSTOP)
    | bit_of(libc::SIGCHLD)
    | bit_of(libc::SIGURG)
    | bit_of(libc::SIGWINCH)
    | bit_of(libc::SIGCONT);

const fn bit_of(signal: i32) -> u64 {
    1 << (signal - 1)
}

/// The action that an emulation chooses for a system call.
pub enum Disposition {
    /// The kernel carries it out. It will not block, and its result is deterministic.
    Pass,
    /// It returns this value, or this negated error number.
    Return(i64),
    /// The thread waits, and the emulation is then tried again.
    Block(Wait),
    /// The thread has ended.
    Gone,
}

pub enum Failure {
    /// The call fails.
    Errno(Errno),
    /// The run ends.
    Fatal(Error),
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Failure {
        Failure::Errno(errno)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Fatal(error)
    }
}

pub type Outcome = Result<Disposition, Failure>;

/// A copy of one of the thread's descriptors.
pub struct Descriptor {
    pub file: OwnedFd,
    pub kind: FileType,
    pub file_system: u64,
    pub inode: u64,
    /// The major and minor number, if it is a device.
    pub device: (u32, u32),
}

impl Descriptor {
    pub fn new(file: OwnedFd) -> Result<Descriptor, Errno> {
        // `fstat` would make a request to a FUSE server.
        let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_DONT_SYNC;
        let found = statx(&file, c"", flags, StatxFlags::TYPE | StatxFlags::INO)?;
        Ok(Descriptor {
            file,
            kind: FileType::from_raw_mode(found.stx_mode.into()),
            file_system: makedev(found.stx_dev_major, found.stx_dev_minor),
            inode: found.stx_ino,
            device: (found.stx_rdev_major, found.stx_rdev_minor),
        })
    }

    pub fn of(process: &Process, descriptor: i32) -> Result<Descriptor, Errno> {
        Descriptor::new(pidfd_getfd(&process.pidfd, descriptor, PidfdGetfdFlags::empty())?)
    }

    pub fn id(&self) -> FileId {
        (self.file_system, self.inode)
    }

    /// Returns the path of the file, or a description such as `pipe:[12]`.
    pub fn path(&self) -> Option<PathBuf> {
        std::fs::read_link(self.link()).ok()
    }

    /// Returns the descriptor's link in `/proc`.
    pub fn link(&self) -> PathBuf {
        link_of(&self.file)
    }

    pub fn is_blocking(&self) -> Result<bool, Errno> {
        Ok(!fcntl_getfl(&self.file)?.contains(OFlags::NONBLOCK))
    }

    pub fn is_ready(&self, events: PollFlags) -> Result<bool, Errno> {
        Ok(sys::poll_now(&mut [PollFd::new(&self.file, events)])? > 0)
    }

    /// Calls `body` with `O_NONBLOCK` set. No other thread runs meanwhile, so none can notice.
    pub fn without_blocking<T>(
        &self,
        body: impl FnOnce() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let flags = fcntl_getfl(&self.file)?;
        fcntl_setfl(&self.file, flags | OFlags::NONBLOCK)?;
        let result = body();
        fcntl_setfl(&self.file, flags)?;
        result
    }
}

/// The signals of a thread, one bit each.
pub struct Signals {
    pub pending: u64,
    pub blocked: u64,
    /// The signals that have no effect when they are delivered.
    ignored: u64,
}

impl Signals {
    pub fn of(tid: Tid) -> Result<Signals, Error> {
        let status =
            std::fs::read(format!("/proc/{tid}/status")).doing("reading a thread's signals")?;
        // The name of a thread need not be UTF-8.
        let status: procfs_core::process::Status =
            procfs_core::FromRead::from_read(String::from_utf8_lossy(&status).as_bytes())
                .doing("parsing a thread's signals")?;
        Ok(Signals {
            pending: status.sigpnd | status.shdpnd,
            blocked: status.sigblk,
            ignored: status.sigign | (IGNORED_BY_DEFAULT & !status.sigcgt),
        })
    }

    /// Returns whether a signal interrupts a call that waits with the signals in `mask` blocked.
    pub fn interrupt(&self, mask: u64) -> bool {
        self.pending & !mask & !self.ignored != 0
    }
}

/// One attempt at a system call.
pub struct Call<'c> {
    pub world: &'c mut World,
    pub files: &'c mut Files,
    pub tid: Tid,
    pub process: Tid,
    pub machine: Ipv4Addr,
    pub memory: Memory,
    pub pending: Pending,
    /// For the trace: see [`Record::data`](crate::trace::Record::data).
    pub data_hash: u64,
    /// Whether the thread has moved from the call's entry to its exit.
    has_executed: bool,
}

impl<'c> Call<'c> {
    pub fn new(world: &'c mut World, files: &'c mut Files, tid: Tid, pending: Pending) -> Call<'c> {
        let Thread { process, machine, .. } = *world.thread(tid);
        Call {
            world,
            files,
            tid,
            process,
            machine,
            memory: Memory(tid),
            pending,
            data_hash: 0,
            has_executed: false,
        }
    }

    /// Returns the raw argument registers. Emulations get them [typed](super::arguments).
    pub fn registers(&self) -> [u64; 6] {
        let Registers { rdi, rsi, rdx, r10, r8, r9, .. } = self.pending.registers;
        [rdi, rsi, rdx, r10, r8, r9]
    }

    pub fn known(&self) -> Option<Sysno> {
        usize::try_from(self.pending.registers.orig_rax).ok().and_then(Sysno::new)
    }

    /// Adds bytes to the call's record in the trace.
    pub fn hash(&mut self, bytes: &[u8]) {
        self.data_hash = xxh3_64_with_seed(bytes, self.data_hash);
    }

    /// Adds the first `declared` arguments to the record. Addresses are left out, since they
    /// depend on the kernel.
    pub fn hash_arguments(&mut self, declared: usize) {
        const LOWEST_ADDRESS: u64 = 1 << 21;
        let count = match self.known() {
            // Most operations leave the later registers unset.
            Some(Sysno::fcntl | Sysno::ioctl | Sysno::open) => 2,
            Some(Sysno::futex | Sysno::openat | Sysno::semctl) => 3,
            // These emulations do not declare the offset or length, but the trace should cover
            // them.
            Some(Sysno::pwrite64 | Sysno::pwritev | Sysno::fallocate) => 4,
            Some(Sysno::ftruncate | Sysno::truncate) => 2,
            _ => declared,
        };
        for &register in &self.registers()[..count] {
            self.hash(&register.min(LOWEST_ADDRESS).to_le_bytes());
        }
    }

    /// Returns the address of a few hundred free bytes: below the red zone, the stack is not in
    /// use.
    pub fn scratch(&self) -> Address {
        self.pending.registers.rsp - 512
    }

    /// Notes for the summary that the thread has asked for something that the supervisor lacks.
    pub fn note_missing(&mut self, feature: &str) {
        self.world.missing.insert(feature.to_owned());
    }

    /// Reports in the summary that a node has read a fake statistic, so its reaction to other
    /// values is untested. `feature` names the real statistic.
    pub fn note_faked(&mut self, feature: &str) {
        if self.world.is_on_node(self.tid) {
            self.note_missing(feature);
        }
    }

    /// Returns `errno`, as a kernel without `feature` would, and notes that it is missing.
    pub fn deny(&mut self, feature: &str, errno: Errno) -> Failure {
        self.note_missing(feature);
        if self.world.process_of(self.tid).trust != Trust::Controller {
            let now = self.world.since_origin();
            self.world.refusals.entry((self.machine, feature.to_owned())).or_insert(now);
        }
        errno.into()
    }

    /// Notes that the call modifies a file.
    pub fn note_write(&mut self, file: &Descriptor) {
        let now_ns = self.now_ns(ClockKind::Wall);
        self.files.stamps.note_write(file.id(), now_ns);
        self.record_on(file, None);
    }

    pub fn copy_of(&mut self, descriptor: i32) -> Result<OwnedFd, Failure> {
        if descriptor < 0 {
            return Err(Errno::BADF.into());
        }
        match pidfd_getfd(
            &self.world.process_of(self.tid).pidfd,
            descriptor,
            PidfdGetfdFlags::empty(),
        ) {
            Ok(file) => Ok(file),
            Err(Errno::BADF) if !matches!(self.world.thread(self.process).state, State::Exited) => {
                Err(Errno::BADF.into())
            }
            Err(Errno::BADF | Errno::SRCH) => {
                let call = "a descriptor after the exit of its main thread".to_owned();
                Err(Error::Refused { thread: self.world.describe(self.tid), call }.into())
            }
            Err(errno) => Ok(Err(errno).doing("copying a descriptor")?),
        }
    }

    pub fn descriptor(&mut self, descriptor: i32) -> Result<Descriptor, Failure> {
        match self.files.kept.take_if(|(kept, _)| *kept == descriptor) {
            Some((_, kept)) => Ok(kept),
            None => Ok(Descriptor::new(self.copy_of(descriptor)?)?),
        }
    }

    /// Lets the kernel carry out the call, and returns its result. This can be done once in an
    /// attempt.
    pub fn execute(&mut self) -> Result<i64, Failure> {
        self.execute_with(&self.registers())
    }

    /// Like [`Call::execute`], with other arguments; those that are left out are 0. The program's
    /// registers are restored afterwards.
    pub fn execute_with(&mut self, arguments: &[u64]) -> Result<i64, Failure> {
        self.execute_as(self.pending.registers.orig_rax.cast_signed(), arguments)
    }

    /// Like [`Call::execute_with`], for another call.
    pub fn execute_as(&mut self, number: i64, arguments: &[u64]) -> Result<i64, Failure> {
        let [rdi, rsi, rdx, r10, r8, r9] =
            std::array::from_fn(|position| arguments.get(position).copied().unwrap_or(0));
        assert!(!self.has_executed, "the thread has already left the entry of the call");
        self.has_executed = true;
        let registers = Registers {
            orig_rax: number.cast_unsigned(),
            rdi,
            rsi,
            rdx,
            r10,
            r8,
            r9,
            ..self.pending.registers
        };
        if registers.as_bytes() != self.pending.registers.as_bytes() {
            sys::set_registers(self.tid, registers).doing(EMULATING)?;
        }
        sys::resume(self.tid, Until::Boundary, 0).doing(EMULATING)?;
        let event = self.world.next_event(self.tid)?;
        if event != Event::Boundary {
            Err(format!("{}: unexpected {event:?}", self.world.describe(self.tid)))
                .doing(EMULATING)?;
        }
        Ok(sys::registers(self.tid).doing(EMULATING)?.rax.cast_signed())
    }

    /// Executes the call, and if it succeeds, lets `correct` replace what it has returned.
    pub fn execute_then(
        &mut self,
        correct: impl FnOnce(&mut Self, i64) -> Result<i64, Failure>,
    ) -> Outcome {
        let result = self.execute()?;
        Ok(Disposition::Return(if result < 0 { result } else { correct(self, result)? }))
    }

    /// Reads a clock of the thread's machine.
    pub fn now_ns(&mut self, clock_kind: ClockKind) -> i64 {
        let now_ns = self.world.now_ns;
        self.world.machine_of(self.tid).clock.read(clock_kind, now_ns)
    }

    /// Makes the call time out `timeout_ns` after its first attempt.
    pub fn time_out_after(&mut self, timeout_ns: Option<i64>) {
        if self.pending.deadline.is_none() {
            self.pending.deadline = timeout_ns.map(|timeout_ns| self.after(timeout_ns));
        }
    }

    pub fn after(&mut self, timeout_ns: i64) -> Deadline {
        Deadline {
            clock_kind: ClockKind::Monotonic,
            at_ns: self.now_ns(ClockKind::Monotonic).saturating_add(timeout_ns),
        }
    }

    /// Returns the time until the call times out, if it does.
    pub fn remaining_ns(&mut self) -> Option<i64> {
        let deadline = self.pending.deadline?;
        Some((deadline.at_ns - self.now_ns(deadline.clock_kind)).max(0))
    }

    pub fn has_timed_out(&mut self) -> bool {
        self.remaining_ns() == Some(0)
    }

    /// Waits for the call's timeout or for one of the descriptors.
    pub fn block(&self, descriptors: Vec<(OwnedFd, PollFlags)>) -> Outcome {
        Ok(Disposition::Block(Wait {
            deadline: self.pending.deadline,
            descriptors,
            ..Wait::default()
        }))
    }

    /// Makes the call fail with `EINTR` if its process is stopped during the next wait.
    pub fn fail_if_stopped(&mut self) {
        self.pending.on_stop = OnStop::Fails;
    }

    /// Tries the call again soon, unless a signal interrupts it.
    pub fn retry(&mut self) -> Outcome {
        if self.is_interrupted()? {
            return self.restart_after_signal();
        }
        Ok(Disposition::Block(Wait { deadline: Some(self.after(RETRY_NS)), ..Wait::default() }))
    }

    /// Ends a call that a signal has interrupted. Linux does not restart one that has a timeout.
    pub fn end_by_signal(&mut self) -> Outcome {
        if self.pending.deadline.is_some() {
            Err(Errno::INTR.into())
        } else {
            self.restart_after_signal()
        }
    }

    /// Returns whether a pending signal interrupts the call.
    pub fn is_interrupted(&mut self) -> Result<bool, Failure> {
        if !self.world.thread(self.tid).may_have_signal {
            return Ok(false);
        }
        let signals = self.signals()?;
        Ok(signals.interrupt(signals.blocked))
    }

    /// Like [`Call::is_interrupted`], for a call that waits with the signals of `mask` blocked,
    /// unless that is null.
    pub fn is_interrupted_with(&mut self, mask: Pointer<u64>) -> Result<bool, Failure> {
        if mask.is_null() {
            return self.is_interrupted();
        }
        let mask = self.memory.get(mask)?;
        Ok(self.signals()?.interrupt(mask))
    }

    pub fn signals(&mut self) -> Result<Signals, Failure> {
        let signals = Signals::of(self.tid)?;
        self.world.thread(self.tid).may_have_signal = signals.pending != 0;
        Ok(signals)
    }

    /// Ends the call so that the signal's handler runs, after which the kernel restarts the call or
    /// fails it with `EINTR`.
    pub fn restart_after_signal(&mut self) -> Outcome {
        if !self.has_executed {
            // The kernel restarts only a call that it has not skipped.
            self.execute_as(libc::SYS_getpid, &[])?;
        }
        Ok(Disposition::Return(-ERESTARTSYS))
    }

    /// Adds the time for which the call has blocked to the thread's load.
    fn account_for_wait(&mut self) {
        let Some(blocked_at_ns) = self.pending.blocked_at_ns else { return };
        let time_ns = self.world.now_ns - blocked_at_ns;
        let load = &mut self.world.thread(self.tid).load;
        if self.pending.is_backoff { load.note_run(time_ns) } else { load.note_wait(time_ns) }
    }

    /// Applies the step. Returns whether the thread can go on.
    pub fn finish(mut self, step: Disposition) -> Result<bool, Error> {
        if let Disposition::Pass | Disposition::Return(_) = step {
            self.account_for_wait();
        }
        match step {
            Disposition::Pass => {
                assert!(!self.has_executed, "the call would be carried out twice");
                Ok(true)
            }
            Disposition::Return(value) => {
                let mut registers =
                    Registers { rax: value.cast_unsigned(), ..self.pending.registers };
                if !self.has_executed {
                    // An invalid number makes the kernel skip the call.
                    registers.orig_rax = u64::MAX;
                }
                sys::set_registers(self.tid, registers).doing(EMULATING).map(|()| true)
            }
            Disposition::Block(wait) => {
                if self.has_executed {
                    self.world.enter_again(self.tid, self.pending.registers)?;
                }
                self.pending.is_first_attempt = false;
                self.pending.blocked_at_ns.get_or_insert(self.world.now_ns);
                let thread = self.world.thread(self.tid);
                thread.free_stops = 0;
                (thread.state, thread.call) = (State::Blocked(wait), Some(self.pending));
                Ok(false)
            }
            Disposition::Gone => Ok(false),
        }
    }
}

/// Returns whether the result of a call is this error.
pub fn is_error(result: i64, errno: Errno) -> bool {
    result == -i64::from(errno.raw_os_error())
}
