//! Deterministic execution of unmodified Linux programs.
//!
//! [`run`] starts one program and traces it and all its descendants with ptrace(2) and seccomp(2).
//! The tracing process is called the *supervisor*. Exactly one thread runs at a time, and the seed
//! chooses it. Time is virtual, and jumps ahead when no thread can run. TCP and UDP pass through
//! the supervisor, which delays, holds or drops their bytes; the kernel's own TCP does not run. The
//! same seed and programs therefore give the same execution, whatever else the host does.
//!
//! Each system call is emulated, known to be deterministic, or fails and is
//! [reported](Summary::missing); `tracer/calls/table.rs` lists them. Traced programs create
//! simulated machines, cut links and change clocks with [`control`], and can start a [`device`]
//! such as a FUSE server. The crate knows nothing of histories, faults or systems under test.
//!
//! Context switches happen at system calls, and at the breakpoints of `tracer/slow_points.rs`,
//! `tracer/race_points/` and `tracer/watchdog.rs`. To expose races, the supervisor also *stalls*
//! threads there: it delays them in virtual time while the others run. `tracer/preemption.rs`
//! stalls a busy thread elsewhere too, so that it starves no other.
//!
//! Machines can have skewed clocks. *True time* is the virtual time since the start of the run,
//! without skew.

#![cfg(target_os = "linux")]
#![cfg_attr(
    not(target_arch = "x86_64"),
    allow(dead_code, reason = "some helpers serve only the tracer")
)]

pub mod control;
pub mod device;
mod error;
pub mod message;
pub mod places;
pub mod probe;
pub mod trace;
#[cfg(target_arch = "x86_64")]
mod tracer;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

pub use error::Error;
use labrys_seed::Seed;
use serde::{Deserialize, Serialize};

/// The working directory of the program: a copy of [`Config::directory`], at a path that is the
/// same in every run.
pub const DIRECTORY: &str = "/run/labrys";

/// The file in [`DIRECTORY`] that receives the program's standard output and error.
pub const OUTPUT: &str = "output.log";

/// The file that holds the virtual clocks. A program that changes its root directory must keep it
/// there, and writable.
pub const CLOCK_FILE: &str = "/run/labrys-clock";

/// What to run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    /// The source of all choices: the order of threads, latencies, and the programs' random
    /// numbers.
    pub seed: Seed,
    /// What the wall clocks show at the start, apart from a seeded fraction of a second.
    pub date: SystemTime,
    /// The absolute path of the program.
    pub program: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Its standard input.
    pub input: String,
    /// Its whole environment.
    pub environment: Vec<(String, String)>,
    /// The addresses of the machine on which it starts. Connections come from the first one by
    /// default.
    pub addresses: Vec<Ipv4Addr>,
    /// Copied to [`DIRECTORY`] before the run, and back afterwards, even after an error.
    pub directory: PathBuf,
    /// Files in that directory, by relative paths, to which the program only appends. They are also
    /// copied back during the run, so that they survive if it is killed.
    pub mirrored: Vec<PathBuf>,
    /// The request and reply pipes of a process outside the sandbox, which checks the mirrored
    /// files during the run. Each [`AskOnlineChecker`](control::Request::AskOnlineChecker) writes a
    /// byte to the first, and waits for one from the second.
    pub online_checker: Option<[PathBuf; 2]>,
    /// Paths that must stay readable. Inside, `/tmp`, `/var/tmp` and `/run` start empty apart from
    /// these, and all other files are read-only, so that one run cannot influence the next. Those
    /// three directories themselves cannot be kept.
    pub visible: Vec<PathBuf>,
    /// Paths to hide from programs. They are absent from [`places::COPY`]; elsewhere, a hidden
    /// directory appears empty. They must not be nested.
    pub hidden: Vec<PathBuf>,
    /// The user's directory, which programs see at [`places::HERE`].
    pub here: Option<PathBuf>,
    /// Additional files and directories to mount: a map from the path below [`places::MOVED`] to
    /// the host path.
    pub moved: BTreeMap<PathBuf, PathBuf>,
    /// Directories that get a writable overlay, which is discarded after the run: a map from the
    /// sandbox path to the host path.
    pub caches: BTreeMap<PathBuf, PathBuf>,
    /// Files in the replaced directories, of which programs get a copy at the same path.
    pub copied: Vec<PathBuf>,
    /// The [loops](Summary::busy_loops) that an earlier execution has found. With `None`, this one
    /// looks for them.
    pub busy_loops: Option<BTreeMap<String, BusyLoop>>,
    /// For a replay, the recorded [stalls](Summary::stalls). Exactly these are injected, until a
    /// [branch](probe::Branch) changes the seed.
    pub stalls: Option<BTreeMap<u64, Stall>>,
    /// The file that receives the [`trace`].
    pub trace: PathBuf,
    /// The CPU time that a thread may use while virtual time barely advances. Beyond it, the thread
    /// is preempted by a real timer and charged virtual time, so the run may not replay.
    pub spin_limit: Duration,
    /// Instrumentation for diagnosing the run.
    pub probes: probe::Probes,
}

impl Config {
    /// Returns the real path of a file that programs see at `path`.
    pub fn outside(&self, path: &Path) -> PathBuf {
        let moved = self.moved.iter().find_map(|(fixed, real)| places::rebased(path, fixed, real));
        moved
            .or_else(|| Some(places::outside(path, self.here.as_ref()?)))
            .unwrap_or_else(|| path.to_owned())
    }
}

/// What the processes of one program have cost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cost {
    /// The number of times that it was executed.
    pub starts: u64,
    /// The number of times that a thread has stopped in the supervisor, apart from single steps.
    /// The seed determines it.
    pub stops: u64,
    /// The real time spent running its threads, including the work of the supervisor and the
    /// devices on their behalf.
    pub time: Duration,
}

/// The loops in which a standalone command computes for a long time without a system call, while
/// another of its threads is runnable or waits for a timeout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct BusyLoop {
    /// The address of one instruction in each loop.
    pub addresses: Vec<u64>,
    /// The total CPU time spent in the loops.
    pub cpu_time: Duration,
}

/// A delay injected into a thread between two scheduling points.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Stall {
    /// Where it happens.
    pub site: Site,
    /// The number of times that the thread passes the site before it stalls there.
    pub passes: usize,
    /// How long it takes.
    pub length_ns: u32,
}

/// Where a thread can [`Stall`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[allow(missing_docs, reason = "the variants document their fields")]
pub enum Site {
    /// Before the instruction at `address`. `code` holds its first bytes, by which a replay finds
    /// it in a rebuilt program.
    Instruction { address: u64, code: u64 },
    /// Before a log line whose first words have this hash.
    LogLine { words: u64 },
}

/// The first time that the programs of a machine made a call which the supervisor lacks, and fails.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The machine's address.
    pub machine: Ipv4Addr,
    /// The call, as in [`Summary::missing`].
    pub call: String,
    /// The time since the [origin](control::Request::Origin); `None` before that.
    pub at: Option<Duration>,
}

/// How a run ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The program's exit code, or 128 plus the signal that killed it. Its descendants are killed
    /// when it exits.
    pub exit_code: u8,
    /// A hash of the trace. Two runs with the same digest made the same calls at the same times,
    /// with the same arguments and results.
    pub digest: u64,
    /// The executables that were run, and the scripts and libraries that they read from the
    /// machine.
    pub programs: BTreeSet<PathBuf>,
    /// The stalls between system calls, keyed by a hash of the thread and its last call.
    ///
    /// A replay needs them because they depend on every instruction executed, and not only on the
    /// seed. Even one more file in a directory could move them.
    pub stalls: BTreeMap<u64, Stall>,
    /// The busy loops found, keyed like [`Summary::costs`]. If there are any, this execution is not
    /// deterministic, but one that gets them as [`Config::busy_loops`] is.
    pub busy_loops: BTreeMap<String, BusyLoop>,
    /// The properties of the host that can still affect a run: its kernel version and its
    /// processor's features.
    pub machine: BTreeMap<String, String>,
    /// The cost of each program, by its file name and by whether it ran on a node.
    pub costs: BTreeMap<String, Cost>,
    /// The features that programs used and the supervisor does not support. Such calls fail as on a
    /// kernel without the feature, and most programs have a fallback.
    pub missing: BTreeSet<String>,
    /// The calls among those that have failed. The first program's own are left out.
    pub refusals: Vec<Refusal>,
    /// What programs did while the run was [watched](probe::Probes::watch), in order.
    pub effects: Vec<probe::Effect>,
}

/// Runs the program to its end.
///
/// This moves the calling process into new namespaces, so it needs a process of its own, with one
/// thread. It needs no privileges. If the process dies, the kernel kills everything inside.
/// SIGTERM, SIGINT and SIGHUP reach the program as SIGTERM, at a point that no seed repeats.
///
/// # Errors
/// See [`Error`]. The program's own failure is not an error, but an exit code.
pub fn run(config: &Config) -> Result<Summary, Error> {
    inspect(config, |_| ())
}

/// Runs the program in real time and without the supervisor. It sees all files of the machine, but
/// as in [`run`], it changes none of them and has a network of its own.
///
/// # Errors
/// See [`Error`].
pub fn run_untraced(config: &Config) -> Result<(), Error> {
    #[cfg(target_arch = "x86_64")]
    return tracer::run_untraced(config);
    #[cfg(not(target_arch = "x86_64"))]
    {
        let _ = config;
        Err(Error::Architecture)
    }
}

/// Like [`run`]. If the run reaches [`Probes::stop_at`](probe::Probes::stop_at), its processes are
/// stopped there and released for a debugger. `inspector` is then called with the path of their
/// mount namespace; the processes that it starts are in their other namespaces. The run ends when
/// it returns.
///
/// # Errors
/// See [`Error`].
pub fn inspect(config: &Config, inspector: impl FnOnce(&Path)) -> Result<Summary, Error> {
    #[cfg(target_arch = "x86_64")]
    return tracer::run(config, inspector);
    #[cfg(not(target_arch = "x86_64"))]
    {
        let _ = (config, inspector);
        Err(Error::Architecture)
    }
}
