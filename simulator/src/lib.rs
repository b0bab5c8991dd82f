//! Deterministic execution of unmodified Linux programs.
//!
//! [`run`] starts one program and traces it and all its descendants with ptrace(2) and seccomp(2). Exactly one thread runs at a time, and
//! the seed chooses it. Time is virtual, and jumps ahead when no thread can run. TCP and UDP pass through the supervisor, which
//! delays, holds or drops their bytes. The same seed, programs and machine therefore give the same execution, whatever else the machine does.
//!
//! Each system call is emulated, known to be deterministic, or fails and is [reported](Summary::missing); `tracer/calls/table.rs` lists them. Programs inside create
//! machines, cut links and change clocks with [`control`], and
//! can start a [`device`] such as a FUSE server. The crate knows nothing of histories, faults or systems under test.
//!
//! Threads change at system calls, and at the breakpoints of `tracer/slow_points.rs` and `tracer/watchdog.rs`. The kernel's own TCP does not run.

pub mod control;
pub mod device;
mod error;
pub mod probe;
pub mod trace;
#[cfg(target_arch = "x86_64")]
mod tracer;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

pub use error::Error;
use labrys_seed::Seed;
use serde::{Deserialize, Serialize};

/// The working directory of the program: a copy of [`Config::directory`], at a path that is the same in every run.
pub const DIRECTORY: &str = "/run/labrys";

/// The file in [`DIRECTORY`] that receives the program's standard output and error.
pub const OUTPUT: &str = "output.log";

/// The file that holds the virtual clocks. A program that changes its root directory must keep it there, and writable.
pub const CLOCK_FILE: &str = "/run/labrys-clock";

/// What to run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    /// The source of all choices: the order of threads, latencies, and the programs' random numbers.
    pub seed: Seed,
    /// What the wall clocks show at the start. The default is [`next_midnight`].
    #[serde(default = "next_midnight")]
    pub date: SystemTime,
    /// The absolute path of the program.
    pub program: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Its whole environment.
    pub environment: Vec<(String, String)>,
    /// The addresses of the machine on which it starts. Connections come from the first one by default.
    pub addresses: Vec<Ipv4Addr>,
    /// Copied to [`DIRECTORY`] before the run, and back afterwards, even after an error.
    pub directory: PathBuf,
    /// Paths that must stay readable. Inside, `/tmp`, `/var/tmp` and `/run` start empty apart from these, and all other files are
    /// read-only, so that one run cannot influence the next. Those three directories themselves cannot be kept.
    pub visible: Vec<PathBuf>,
    /// The file that receives the [`trace`].
    pub trace: PathBuf,
    /// The CPU time that a thread may use while next to no virtual time passes. It is then suspended for a while.
    pub spin_limit: Duration,
    /// How the run is examined.
    pub probes: probe::Probes,
}

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The program's exit code, or 128 plus the signal that killed it. Its descendants are killed when it exits.
    pub exit_code: u8,
    /// The virtual time that has passed.
    pub elapsed: Duration,
    /// The number of system calls that stopped in the supervisor.
    pub calls: u64,
    /// A hash of the trace. Two runs with the same digest made the same calls at the same times, and wrote the same bytes.
    pub digest: u64,
    /// The executables that were run, and the scripts and libraries that they read from the machine.
    pub programs: BTreeSet<PathBuf>,
    /// What programs used and the supervisor lacks. Calls fail as on a kernel without the feature, and most programs then use another way.
    pub missing: BTreeSet<String>,
    /// What programs did while the run was [watched](probe::Probes::watch), in order.
    pub effects: Vec<probe::Effect>,
}

/// Returns the end of the present day in UTC. Runs on one day thus agree, and a certificate that has just been made is valid in them.
pub fn next_midnight() -> SystemTime {
    const DAY_S: u64 = 86_400;
    let now_s = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    SystemTime::UNIX_EPOCH + Duration::from_secs((now_s / DAY_S + 1) * DAY_S)
}

/// Runs the program to its end.
///
/// This moves the calling process into new namespaces, so it needs a process of its own, with one thread. It needs no privileges. If the
/// process dies, the kernel kills everything inside. SIGTERM and SIGINT reach the program as SIGTERM, at a point that no seed repeats.
///
/// # Errors
/// See [`Error`]. The program's own failure is not an error, but an exit code.
pub fn run(config: &Config) -> Result<Summary, Error> {
    inspect(config, |_| ())
}

/// Like [`run`]. If the run reaches [`Probes::stop_at`](probe::Probes::stop_at), its processes are stopped there and released for a debugger.
/// `visit` is then called with the path of their mount namespace; the processes that it starts are in their other namespaces. The run ends
/// when it returns.
///
/// # Errors
/// See [`Error`].
pub fn inspect(config: &Config, visit: impl FnOnce(&Path)) -> Result<Summary, Error> {
    #[cfg(target_arch = "x86_64")]
    return tracer::run(config, visit);
    #[cfg(not(target_arch = "x86_64"))]
    {
        let _ = (config, visit);
        Err(Error::Architecture)
    }
}
