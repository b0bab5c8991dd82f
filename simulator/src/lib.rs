//! Deterministic execution of unmodified Linux programs.
//!
//! [`run`] starts one program and traces it and all its descendants with ptrace(2) and seccomp(2). Exactly one thread runs at a time, and
//! the seed chooses it. Time is virtual, and jumps ahead when no thread can run. TCP and UDP pass through the supervisor, which
//! delays, holds or drops their bytes. The same seed and programs therefore give the same execution, whatever else the machine does.
//!
//! Each system call is emulated, known to be deterministic, or fails and is [reported](Summary::missing); `tracer/calls/table.rs` lists them. Programs inside create
//! machines, cut links and change clocks with [`control`], and
//! can start a [`device`] such as a FUSE server. The crate knows nothing of histories, faults or systems under test.
//!
//! Threads change at system calls, and at the breakpoints of `tracer/slow_points.rs`, `tracer/race_points/` and `tracer/watchdog.rs`. The kernel's own TCP does not run.

#![cfg(target_os = "linux")]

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
    /// What the wall clocks show at the start, apart from a seeded fraction of a second. The default is [`next_midnight`].
    #[serde(default = "next_midnight")]
    pub date: SystemTime,
    /// The absolute path of the program.
    pub program: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Its standard input.
    pub input: String,
    /// Its whole environment.
    pub environment: Vec<(String, String)>,
    /// The addresses of the machine on which it starts. Connections come from the first one by default.
    pub addresses: Vec<Ipv4Addr>,
    /// Copied to [`DIRECTORY`] before the run, and back afterwards, even after an error.
    pub directory: PathBuf,
    /// Files in that directory, by relative paths, to which the program only appends. They are also copied back during the run, so that
    /// they survive if it is killed.
    pub mirrored: Vec<PathBuf>,
    /// Two pipes to a process outside that reads those files. Each [`AskReferee`](control::Request::AskReferee) writes a byte to the first,
    /// and waits for one from the second.
    pub referee: Option<[PathBuf; 2]>,
    /// Paths that must stay readable. Inside, `/tmp`, `/var/tmp` and `/run` start empty apart from these, and all other files are
    /// read-only, so that one run cannot influence the next. Those three directories themselves cannot be kept.
    pub visible: Vec<PathBuf>,
    /// Paths that do not exist in [`places::COPY`]. Elsewhere, the directories among them appear empty. None lies in another.
    pub hidden: Vec<PathBuf>,
    /// The user's directory, which programs see at [`places::HERE`].
    pub here: Option<PathBuf>,
    /// Further files and directories that appear at fixed paths: the real path of each, by its path below [`places::MOVED`].
    pub moved: BTreeMap<PathBuf, PathBuf>,
    /// Directories that programs can change, although the changes are discarded: the real path of each, by its path inside.
    pub caches: BTreeMap<PathBuf, PathBuf>,
    /// The [loops](Summary::busy_loops) that an earlier execution has found. With `None`, this one looks for them.
    pub busy_loops: Option<BTreeMap<String, BusyLoop>>,
    /// The [stalls](Summary::stalls) of the run that this one replays. Until it takes another seed, it has these and no others.
    pub stalls: Option<BTreeMap<u64, Stall>>,
    /// The file that receives the [`trace`].
    pub trace: PathBuf,
    /// The CPU time that a thread may use while next to no virtual time passes. Its computing then takes virtual time.
    pub spin_limit: Duration,
    /// How the run is examined.
    pub probes: probe::Probes,
}

impl Config {
    /// Returns the real path of a file that programs see at `path`.
    pub fn outside(&self, path: &Path) -> PathBuf {
        let moved = self.moved.iter().find_map(|(fixed, real)| places::rebased(path, fixed, real));
        moved.or_else(|| Some(places::outside(path, self.here.as_ref()?))).unwrap_or_else(|| path.to_owned())
    }
}

/// What the processes of one program have cost.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cost {
    /// The number of times that it was executed.
    pub starts: u64,
    /// The number of times that a thread has stopped in the supervisor, apart from single steps. The seed determines it.
    pub stops: u64,
    /// The real time of its turns, with the work of the supervisor and the devices for it.
    pub time: Duration,
}

/// Where the threads of a lone command compute for long, while another one waits for its turn or for a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BusyLoop {
    /// An instruction in each loop.
    pub addresses: Vec<u64>,
    /// How long they have computed there.
    pub cpu_time: Duration,
}

/// A stall of a thread between two of its calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stall {
    /// Where it happens.
    pub site: Site,
    /// How often the thread passes that site before.
    pub passes: usize,
    /// How long it takes.
    pub length_ns: u32,
}

/// Where a thread can [`Stall`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the variants document their fields")]
pub enum Site {
    /// Before an instruction. Its first bytes identify it if it has moved.
    Instruction { address: u64, code: u64 },
    /// Before a line of a log whose first words have this hash.
    LogLine { words: u64 },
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
    /// A hash of the trace. Two runs with the same digest made the same calls at the same times, with the same arguments and results.
    pub digest: u64,
    /// The executables that were run, and the scripts and libraries that they read from the machine.
    pub programs: BTreeSet<PathBuf>,
    /// The stalls between calls, by a hash of the thread and its last call. The seed determines them, but so does every instruction
    /// that a program executes, and one more file in a directory can change those.
    pub stalls: BTreeMap<u64, Stall>,
    /// The loops that it has found, by the names of [`Summary::costs`]. If there are any, it does not replay, but one that knows them does.
    pub busy_loops: BTreeMap<String, BusyLoop>,
    /// What cannot be hidden of the real machine, by name: its kernel, and the features that its processor lacks.
    pub machine: BTreeMap<String, String>,
    /// The cost of each program, by its file name and by whether it ran on a node.
    pub costs: BTreeMap<String, Cost>,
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
/// process dies, the kernel kills everything inside. SIGTERM, SIGINT and SIGHUP reach the program as SIGTERM, at a point that no seed repeats.
///
/// # Errors
/// See [`Error`]. The program's own failure is not an error, but an exit code.
pub fn run(config: &Config) -> Result<Summary, Error> {
    inspect(config, |_| ())
}

/// Runs the program with the same isolation of files, processes and network as [`run`], but in real time and without the supervisor.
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
