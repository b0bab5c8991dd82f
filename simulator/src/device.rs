//! Devices: helper processes that run outside the schedule, because threads wait for them inside
//! the kernel. A FUSE server is one.
//!
//! A program starts a device with [`Request::StartDevice`](crate::control::Request::StartDevice).
//! The device shares the run's files and process IDs, but is not traced. The run stays
//! deterministic if the device acts only while the supervisor waits for it: on behalf of the
//! running thread, or on a [`Notice`]. That includes starting threads, which use up IDs. It must
//! take the time from [`Clock`].
//!
//! A device may kill the process of the thread that it serves, together with any others. In
//! `/proc`, programs see its start time as 0.

use std::fs::File;
use std::io::{self, BufRead, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};

use crate::CLOCK_FILE;

/// The offsets of four words in [`CLOCK_FILE`]: two times in nanoseconds since the start of the
/// run, and two flags.
const NOW: u64 = 24;
const HELD_UNTIL: u64 = NOW + 8;
const IS_POWER_CUT: u64 = NOW + 16;
const IS_RELEASING: u64 = NOW + 24;

/// Returns the time until which the device with this PID holds a thread that waits for its
/// [release](Clock::release). It never comes, and tells the devices apart.
pub(crate) fn never_ns(device: u32) -> i64 {
    i64::MAX - i64::from(device)
}

/// The virtual time between periodic ticks. A shorter interval would make a device's timers more
/// precise, but each tick costs a round trip to every device.
pub const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// What the supervisor tells a device. Nothing else runs until the device has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// Time has passed, or a program has [asked for a tick](crate::control::Request::Tick).
    Tick,
    /// A thread calls sync(2) or syncfs(2), which the kernel does not pass on to a FUSE server.
    Sync {
        /// The calling thread.
        thread: u32,
        /// The `st_dev` of the file system, or `None` for all of them.
        file_system: Option<u64>,
    },
}

/// Reports that the device is ready, or has handled the last notice with the error number `errno`
/// or 0, and waits for the next notice. Returns `None` at the end of the run.
///
/// # Errors
/// Fails if this process was not started as a device.
pub fn next_notice(errno: i32) -> io::Result<Option<Notice>> {
    // Standard input is a socket.
    File::from(io::stdin().as_fd().try_clone_to_owned()?).write_all(&errno.to_le_bytes())?;
    let line = io::stdin().lock().lines().next().transpose()?;
    Ok(line.map(|line| serde_json::from_slice(line.as_bytes())).transpose()?)
}

/// Virtual time, as a device sees it.
#[derive(Debug)]
pub struct Clock(File);

impl Clock {
    /// Opens the clock of the run.
    ///
    /// # Errors
    /// Fails outside the supervisor.
    pub fn open() -> io::Result<Clock> {
        File::options().read(true).write(true).open(CLOCK_FILE).map(Clock)
    }

    fn word(&self, offset: u64) -> Duration {
        let mut bytes = [0; 8];
        self.0.read_exact_at(&mut bytes, offset).expect("the file is in memory");
        Duration::from_nanos(u64::from_le_bytes(bytes))
    }

    /// Returns the true time since the start of the run.
    pub fn now(&self) -> Duration {
        self.word(NOW)
    }

    /// Announces that the running thread is about to be killed by a power cut, so that its machine
    /// sends nothing more.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn announce_power_cut(&self) -> io::Result<()> {
        self.0.write_all_at(&1_u64.to_le_bytes(), IS_POWER_CUT)
    }

    /// Delays the return of `thread`'s current system call until the virtual time `until`. The
    /// device must still complete the call immediately in real time.
    ///
    /// # Errors
    /// Fails if there is no such thread.
    pub fn hold(&self, thread: u32, until: Duration) -> io::Result<()> {
        // The signal makes the thread stop before it returns to the program. The supervisor
        // discards it.
        let thread = Pid::from_raw(thread.cast_signed()).ok_or(io::ErrorKind::NotFound)?;
        kill_process(thread, Signal::STOP)?;
        let until_ns =
            u64::try_from(until.max(self.word(HELD_UNTIL)).as_nanos()).unwrap_or(u64::MAX);
        self.0.write_all_at(&until_ns.to_le_bytes(), HELD_UNTIL)
    }

    /// Like [`Clock::hold`], until this device calls [`Clock::release`].
    ///
    /// # Errors
    /// Fails if there is no such thread.
    pub fn hold_until_released(&self, thread: u32) -> io::Result<()> {
        self.hold(thread, Duration::from_nanos(never_ns(std::process::id()).cast_unsigned()))
    }

    /// Lets all threads go on that this device holds without an end. Call it while handling a
    /// [`Notice`].
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn release(&self) -> io::Result<()> {
        self.0.write_all_at(&1_u64.to_le_bytes(), IS_RELEASING)
    }
}
