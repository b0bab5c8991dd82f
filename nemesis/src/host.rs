//! [`Host`]: what a fault, and the set-up of a database, need of a machine. Testbeds implement it.
//!
//! Blocking on purpose: the nemesis is a small process of its own that must work when an asynchronous runtime would not.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::commands::Commands;
use crate::faketime::ClockMeans;

/// Where the kernel has files about the network of the thread that reads them.
pub const NETWORK_FILES: &str = "/proc/thread-self/net";

/// What went wrong on a host.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the messages say what the fields are")]
pub enum HostError {
    /// A command could not be started or ended with an error. `detail`: exit status and standard error.
    #[error("{host}: `{command}` failed: {detail}")]
    Command { host: String, command: String, detail: String },
    #[error("{host}: {path}: {source}")]
    File { host: String, path: PathBuf, source: std::io::Error },
    #[error("{host}: process {pid}: {detail}")]
    Process { host: String, pid: i32, detail: String },
}

/// A process, told apart from a later one with the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ProcessIdentity {
    /// Its number on the host.
    pub pid: i32,
    /// Field 22 of `/proc/PID/stat`: when it started, in clock ticks since boot.
    pub start_ticks: u64,
}

/// What a process is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProcessState {
    /// Running or sleeping.
    Running,
    /// Stopped by a signal (`T`).
    Stopped,
    /// Not there, or a zombie of which no thread is left, or another process has its number.
    Gone,
}

/// The signals that faults need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "they are those of the system")]
pub enum Signal {
    Stop,
    Continue,
    Kill,
    Terminate,
}

/// How the daemon under test is started on a node. Data, so that the nemesis can restart what it killed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DaemonSpec {
    /// The program.
    pub program: PathBuf,
    /// Its arguments.
    pub args: Vec<String>,
    /// Additions to its environment.
    pub env: Vec<(String, String)>,
    /// Its working directory, created if missing.
    pub directory: PathBuf,
    /// Where its standard output and error are appended.
    pub log_file: PathBuf,
    /// The TCP port on which it serves clients, if known. Kills and pauses are verified against it.
    pub port: Option<u16>,
    /// By what its clock can be made to run wrong, if by anything: what clock faults need.
    pub clock: Option<ClockMeans>,
    /// Where it keeps what it must not lose, if that is known: what restarts on other data need.
    pub data_directory: Option<PathBuf>,
    /// How it is given commands, if it takes any: what application and membership faults need.
    pub commands: Option<Commands>,
    /// Where the disk under its directory takes commands from, if one is mounted there ([`crate::start_disk`]): what disk faults
    /// and power cuts need.
    pub disk_file: Option<PathBuf>,
}

impl DaemonSpec {
    /// The additions to its environment, with those for its clock. Call [`Libfaketime::prepare`](crate::Libfaketime::prepare) before the start.
    pub fn environment(&self) -> Vec<(String, String)> {
        let mut environment = self.env.clone();
        let Some(ClockMeans::Libfaketime(means)) = &self.clock else { return environment };
        for (name, value) in means.environment() {
            match environment.iter_mut().find(|(known, _)| *known == name) {
                Some((_, known)) if name == "LD_PRELOAD" => *known = format!("{value}:{known}"),
                Some((_, known)) => *known = value,
                None => environment.push((name, value)),
            }
        }
        environment
    }
}

/// A machine on which one node of the system under test runs.
pub trait Host: Send + Sync {
    /// The node's name, `n1`.
    fn name(&self) -> &str;

    /// The address under which the other nodes and the clients reach it.
    fn address(&self) -> IpAddr;

    /// Runs a command to its end, in the node's network, and gives its standard output; an exit status other than 0 is an error.
    fn run(&self, program: &str, args: &[&str]) -> Result<String, HostError>;

    /// The same for a command that may take longer than others do: `within`, where there is a limit at all.
    fn run_within(&self, within: Duration, program: &str, args: &[&str]) -> Result<String, HostError> {
        let _ = within;
        self.run(program, args)
    }

    /// Starts the daemon, detached from the caller's terminal and signals, and remembers who it is; an error if one that
    /// this host started is still alive.
    fn start_daemon(&self, spec: &DaemonSpec) -> Result<ProcessIdentity, HostError>;

    /// The daemon that was started last, by this process or by another one that shares the host: read from the host, not
    /// from memory. `None` if there never was one.
    fn daemon(&self) -> Result<Option<ProcessIdentity>, HostError>;

    /// What a process is doing now.
    fn process_state(&self, process: ProcessIdentity) -> Result<ProcessState, HostError>;

    /// Returns the live processes of the node besides `daemon`, whatever their parent. Labrys's own helpers are not included.
    fn other_processes(&self, _daemon: ProcessIdentity) -> Vec<ProcessIdentity> {
        Vec::new()
    }

    /// Returns whether the node accepts connections on `port` although none of its processes listens there. Signals cannot reach such a server.
    fn has_unknown_listener(&self, _port: u16) -> Result<bool, HostError> {
        Ok(false)
    }

    /// Sends a signal to the daemon `process` and to the [other processes](Host::other_processes) of the node. Fails if the daemon is gone; never
    /// signals a process that has reused its pid.
    fn signal(&self, process: ProcessIdentity, signal: Signal) -> Result<(), HostError>;

    /// Notes, on a host that keeps notes of what its daemon may end of, that somebody else on it is about to send a signal.
    fn announce_signal(&self, _process: ProcessIdentity, _signal: Signal) -> Result<(), HostError> {
        Ok(())
    }

    /// Reads a file of the host. Those below [`NETWORK_FILES`] are about the node's network.
    fn read_file(&self, path: &Path) -> Result<Vec<u8>, HostError>;

    /// Writes a file of the host, creating its directory. Of a small file, readers get the old content or the new one, never a part.
    fn write_file(&self, path: &Path, content: &[u8]) -> Result<(), HostError>;
}
