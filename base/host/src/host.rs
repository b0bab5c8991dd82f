//! [`Host`]: the operations that faults and node set-up need from a machine. Testbeds implement it.
//!
//! Its methods are blocking on purpose: the nemesis is a small separate process that must work even
//! when an async runtime would not.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use thiserror::Error;

use crate::daemon::DaemonSpec;
use crate::data_survey::{DataSurvey, SurveyedData};
use crate::process::{ProcessIdentity, ProcessState, Signal};
use crate::text_files::{FileSearch, TextFile};
use crate::usage::Usage;

/// The name of the host of all clients, as the endpoint of a link. No node may use this name.
pub const CLIENTS: &str = "clients";

/// The `/proc` directory that describes the network namespace of the reading thread.
pub const NETWORK_FILES: &str = "/proc/thread-self/net";

/// An operation on a host failed.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the error messages document the fields")]
pub enum HostError {
    /// A command could not be started or failed. `detail` contains its exit status and standard
    /// error, and `exit_code` is set if it exited.
    #[error("{host}: `{command}` failed: {detail}")]
    Command { host: String, command: String, detail: String, exit_code: Option<i32> },
    #[error("{host}: {path}: {source}")]
    File { host: String, path: PathBuf, source: std::io::Error },
    #[error("{host}: process {pid}: {detail}")]
    Process { host: String, pid: i32, detail: String },
}

impl HostError {
    /// Returns the error of a command that has no exit code.
    pub fn command(host: &str, command: impl Into<String>, detail: impl ToString) -> HostError {
        HostError::Command {
            host: host.to_owned(),
            command: command.into(),
            detail: detail.to_string(),
            exit_code: None,
        }
    }
}

/// A machine on which one node of the system under test runs.
pub trait Host: Send + Sync {
    /// Returns the node's name, e.g. `n1`.
    fn name(&self) -> &str;

    /// Returns the address at which peers and clients reach the node.
    fn address(&self) -> IpAddr;

    /// Returns whether the node runs under the deterministic supervisor, which then controls its
    /// links and its clocks.
    fn is_supervised(&self) -> bool {
        false
    }

    /// Runs a command in the node's network namespace and returns its standard output. A nonzero
    /// exit status is an error.
    fn run(&self, program: &str, args: &[&str]) -> Result<String, HostError>;

    /// Like [`Host::run`], with an explicit timeout. A host that does not support timeouts ignores
    /// `within`.
    fn run_within(
        &self,
        within: Duration,
        program: &str,
        args: &[&str],
    ) -> Result<String, HostError> {
        let _ = within;
        self.run(program, args)
    }

    /// Runs `command` in the node's network namespace, with the files and the environment that it
    /// is configured with.
    ///
    /// # Errors
    /// [`TimedOut`](io::ErrorKind::TimedOut) if it had to be killed, because `time_left` was zero.
    /// Any other error means that it has not started, as on a host that is not this machine.
    fn execute(
        &self,
        _command: &mut Command,
        _time_left: &dyn Fn() -> Duration,
    ) -> io::Result<ExitStatus> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "it must run on this machine"))
    }

    /// Starts the daemon, detached from the caller's terminal and signals, and records its
    /// identity. Fails if the previous daemon is still alive.
    fn start_daemon(&self, spec: &DaemonSpec) -> Result<ProcessIdentity, HostError>;

    /// Returns the most recently started daemon, if any. The identity is stored on the host,
    /// because both the harness and the nemesis start daemons.
    fn daemon(&self) -> Result<Option<ProcessIdentity>, HostError>;

    /// Returns the current state of a process.
    fn process_state(&self, process: ProcessIdentity) -> Result<ProcessState, HostError>;

    /// Returns whether a process has exited.
    fn is_gone(&self, process: ProcessIdentity) -> Result<bool, HostError> {
        Ok(self.process_state(process)? == ProcessState::Gone)
    }

    /// Returns the live processes of the node besides `daemon`, whatever their parent. Labrys's own
    /// helpers are not included.
    fn other_processes(&self, _daemon: ProcessIdentity) -> Vec<ProcessIdentity> {
        Vec::new()
    }

    /// Returns whether the node accepts connections on `port` although none of its known processes
    /// listens there. In that case the server is an unknown process, which the signals of a kill or
    /// pause would miss.
    fn has_unknown_listener(&self, _port: u16) -> Result<bool, HostError> {
        Ok(false)
    }

    /// Returns the PIDs of the node's processes and of those that serve `port`, also in a
    /// container. Only this machine can tell.
    fn serving_processes(&self, _port: u16) -> Vec<i32> {
        Vec::new()
    }

    /// Returns the PIDs of the processes that listen on `port`. Only this machine can tell.
    fn listeners(&self, _port: u16) -> Vec<i32> {
        Vec::new()
    }

    /// From now on, runs commands in the network namespace that the node's container has now.
    /// Returns when they first ran there, or `None` if the node is not in a container.
    ///
    /// # Errors
    /// The container's network is not known, so commands would act on the whole machine.
    fn follow_network(&self) -> Result<Option<Instant>, HostError> {
        Ok(None)
    }

    /// Until [`Host::release`], stops each daemon that a service manager starts in place of one
    /// that the fault has killed.
    fn hold_down(&self, _fault_id: u64) -> Result<(), HostError> {
        Ok(())
    }

    /// Ends [`Host::hold_down`] for one fault. A stopped daemon stays stopped.
    fn release(&self, _fault_id: u64) -> Result<(), HostError> {
        Ok(())
    }

    /// Sends a signal to the daemon `process` and to the [other processes](Host::other_processes)
    /// of the node. Fails if the daemon is gone. Never signals a process that has reused its pid.
    fn signal(&self, process: ProcessIdentity, signal: Signal) -> Result<(), HostError>;

    /// Records that another process is about to signal the daemon, so that the daemon's exit is not
    /// reported as unexpected.
    fn announce_signal(&self, _process: ProcessIdentity, _signal: Signal) -> Result<(), HostError> {
        Ok(())
    }

    /// Reads a file. Paths below [`NETWORK_FILES`] refer to the node's network namespace.
    fn read_file(&self, path: &Path) -> Result<Vec<u8>, HostError>;

    /// Reads a file from a byte offset to its end. Do not use it for paths below `NETWORK_FILES`.
    fn read_file_from(&self, path: &Path, offset: u64) -> Result<Vec<u8>, HostError> {
        let mut content = self.read_file(path)?;
        Ok(content.split_off(usize::try_from(offset).unwrap_or(usize::MAX).min(content.len())))
    }

    /// Returns the text files that `search` finds, and those that the node has open for writing.
    fn text_files(&self, search: &FileSearch) -> Result<BTreeMap<PathBuf, TextFile>, HostError> {
        let mut writers = Vec::new();
        if let Some(daemon) = self.daemon()?
            && !self.is_gone(daemon)?
        {
            writers = self.other_processes(daemon);
            writers.push(daemon);
        }
        Ok(search.run(&writers))
    }

    /// Returns how long the files of a data directory are, and which have been read since the first
    /// call.
    fn survey_data(&self, survey: &DataSurvey) -> Result<SurveyedData, HostError> {
        Ok(survey.run())
    }

    /// Returns what the node uses, if it runs. `data` is its data directory.
    fn usage(&self, data: &Path) -> Result<Option<Usage>, HostError> {
        let Some(daemon) = self.daemon()? else { return Ok(None) };
        if self.is_gone(daemon)? {
            return Ok(None);
        }
        let mut processes = self.other_processes(daemon);
        processes.push(daemon);
        Ok(Usage::of(&processes, data))
    }

    /// Like [`Host::read_file_from`], but reads at most `most_bytes`.
    fn read_part(&self, path: &Path, offset: u64, most_bytes: u64) -> Result<Vec<u8>, HostError> {
        let mut content = self.read_file_from(path, offset)?;
        content.truncate(usize::try_from(most_bytes).unwrap_or(usize::MAX));
        Ok(content)
    }

    /// Writes a file, creating its directory. Small files are replaced atomically.
    fn write_file(&self, path: &Path, content: &[u8]) -> Result<(), HostError>;
}
