//! [`LocalHost`]: a node in a network namespace on this machine or, for an agent, the machine
//! itself.

mod container;
mod daemon;
mod files;
mod network;

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use labrys_config::inventory::RunningProcess;
use labrys_host::{
    DaemonSpec, Host, HostError, NETWORK_FILES, ProcessIdentity, ProcessState, Signal,
};
use labrys_sanitize::output;

use self::container::ContainerNetwork;
use crate::command_output::output_within;
use crate::lifecycle::{LifecycleEvent, unix_ms};
use crate::{process, sockets};

/// The directory that has a file for each fault that [holds the node down](Host::hold_down).
const HOLDS: &str = "holds";

/// Default command timeout. `iptables-restore` may wait 5 s for its lock; everything else takes
/// under a second.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for a killed process to exit.
pub(crate) const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// A node in a network namespace on this machine, or the machine itself.
#[derive(Clone, Debug)]
pub struct LocalHost {
    name: String,
    address: IpAddr,
    /// `None` means this process's own network namespace.
    namespace: Option<Arc<File>>,
    /// Set if the daemon is in a container, whose network namespace changes when it restarts.
    container: Option<Arc<Mutex<Option<ContainerNetwork>>>>,
    directory: PathBuf,
    /// Environment variables for everything that it starts.
    environment: Vec<(String, String)>,
    /// The daemon, if it is managed externally.
    process: Option<RunningProcess>,
    /// Whether its commands have CPU priority over the nodes.
    has_cpu_priority: bool,
    /// Whether it is a machine of the simulator.
    is_supervised: bool,
}

impl LocalHost {
    /// Creates a host in the network namespace at `namespace`, such as `/run/netns/n1`. It keeps
    /// its state in `directory`.
    pub fn new(
        name: &str,
        address: IpAddr,
        namespace: &Path,
        directory: &Path,
    ) -> Result<LocalHost, HostError> {
        let host = LocalHost::of_this_machine(name, address, directory)?;
        let opened = File::open(namespace).map_err(host.file_error(namespace))?;
        Ok(LocalHost { namespace: Some(Arc::new(opened)), ..host })
    }

    /// Creates a host for this machine, which peers reach at `address`. It keeps its state in
    /// `directory`.
    pub fn of_this_machine(
        name: &str,
        address: IpAddr,
        directory: &Path,
    ) -> Result<LocalHost, HostError> {
        let host = LocalHost {
            name: name.to_owned(),
            address,
            namespace: None,
            container: None,
            directory: directory.to_owned(),
            environment: Vec::new(),
            process: None,
            has_cpu_priority: false,
            is_supervised: false,
        };
        std::fs::create_dir_all(directory).map_err(host.file_error(directory))?;
        Ok(host)
    }

    /// Creates a host for the simulator's machine at `address`. This process must run in the
    /// simulator.
    pub fn supervised(
        name: &str,
        address: IpAddr,
        directory: &Path,
    ) -> Result<LocalHost, HostError> {
        Ok(LocalHost {
            is_supervised: true,
            ..LocalHost::of_this_machine(name, address, directory)?
        })
    }

    /// Sets an environment variable for everything that the host starts.
    pub fn with_variable(mut self, name: &str, value: &str) -> LocalHost {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Uses an externally managed process as the daemon, if one is given.
    pub fn with_process(self, process: Option<RunningProcess>) -> LocalHost {
        LocalHost { process, ..self }
    }

    /// Gives the host's commands [CPU priority](labrys_nemesis::start_high_priority_session).
    pub fn with_urgent_commands(self) -> LocalHost {
        LocalHost { has_cpu_priority: true, ..self }
    }

    /// Returns whether the daemon is managed externally, and so must be left running.
    pub fn has_external_process(&self) -> bool {
        self.process.is_some()
    }

    /// Returns the directory that holds the host's state.
    pub fn directory(&self) -> &Path {
        &self.directory
    }
}

impl Host for LocalHost {
    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> IpAddr {
        self.address
    }

    fn is_supervised(&self) -> bool {
        self.is_supervised
    }

    fn run(&self, program: &str, args: &[&str]) -> Result<String, HostError> {
        self.run_within(COMMAND_TIMEOUT, program, args)
    }

    fn run_within(
        &self,
        within: Duration,
        program: &str,
        args: &[&str],
    ) -> Result<String, HostError> {
        let line = || [&[program][..], args].concat().join(" ");
        let failed = |error: io::Error| HostError::command(&self.name, line(), error);
        let mut command = Command::new(program);
        command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        self.enter_before_exec(&mut command, self.has_cpu_priority);
        let child = self.start(&mut command).map_err(failed)?;
        let output = output_within(child, &labrys_host::countdown(within)).map_err(failed)?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let detail = match String::from_utf8_lossy(&output.stderr).trim() {
            "" => output.status.to_string(),
            stderr => format!("{}: {stderr}", output.status),
        };
        Err(HostError::Command {
            host: self.name.clone(),
            command: line(),
            detail,
            exit_code: output.status.code(),
        })
    }

    fn execute(
        &self,
        command: &mut Command,
        time_left: &dyn Fn() -> Duration,
    ) -> io::Result<ExitStatus> {
        self.enter_before_exec(command, false);
        Ok(output_within(self.start(command)?, time_left)?.status)
    }

    fn start_daemon(&self, spec: &DaemonSpec) -> Result<ProcessIdentity, HostError> {
        if let Some(process) = &self.process {
            return crate::running_process::start(process, self);
        }
        self.start_own_daemon(spec)
    }

    fn daemon(&self) -> Result<Option<ProcessIdentity>, HostError> {
        let recorded = self.recorded_daemon()?;
        let Some(process) = &self.process else { return Ok(recorded) };
        match recorded {
            // Prefer the recorded daemon: it may still be paused, and a command that queries it for
            // its PID would then hang.
            Some(daemon) if !self.is_gone(daemon)? => Ok(Some(daemon)),
            _ => crate::running_process::find(process, self),
        }
    }

    fn process_state(&self, process: ProcessIdentity) -> Result<ProcessState, HostError> {
        Ok(match process::state_and_start(process.pid) {
            Some((_, start)) if start != process.start_ticks => ProcessState::Gone,
            // A zombie with live threads still holds its ports, so it does not count as gone yet.
            Some(('Z', _)) if process::has_other_threads(process.pid) => ProcessState::Running,
            None | Some(('Z' | 'X' | 'x', _)) => ProcessState::Gone,
            Some(('T' | 't', _)) => ProcessState::Stopped,
            Some(_) => ProcessState::Running,
        })
    }

    fn other_processes(&self, daemon: ProcessIdentity) -> Vec<ProcessIdentity> {
        if !daemon.exists() {
            return Vec::new();
        }
        let mut others = process::descendants(daemon.pid);
        let mut detached = self.detached_processes();
        detached.retain(|process| *process != daemon && !others.contains(process));
        others.append(&mut detached);
        others
    }

    fn has_unknown_listener(&self, port: u16) -> Result<bool, HostError> {
        self.is_served_by_stranger(port)
    }

    fn listeners(&self, port: u16) -> Vec<i32> {
        sockets::servers(self, port)
    }

    fn serving_processes(&self, port: u16) -> Vec<i32> {
        let mut pids = self.daemon_processes();
        if self.is_in_container() {
            return pids;
        }
        for server in sockets::servers(self, port) {
            if !pids.contains(&server) {
                pids.push(server);
                pids.extend(process::descendants(server).iter().map(|child| child.pid));
            }
        }
        pids
    }

    fn follow_network(&self) -> Result<Option<Instant>, HostError> {
        self.follow_container()
    }

    fn hold_down(&self, fault_id: u64) -> Result<(), HostError> {
        if self.process.is_none() {
            return Ok(());
        }
        self.write_file(&self.directory.join(HOLDS).join(fault_id.to_string()), b"")
    }

    fn release(&self, fault_id: u64) -> Result<(), HostError> {
        let hold = self.directory.join(HOLDS).join(fault_id.to_string());
        if self.process.is_none() || !hold.exists() {
            return Ok(());
        }
        let _lock = self.lock()?;
        std::fs::remove_file(&hold).map_err(self.file_error(&hold))
    }

    fn signal(&self, process: ProcessIdentity, signal: Signal) -> Result<(), HostError> {
        let gone = || self.process_error(process, "is gone");
        if self.is_gone(process)? {
            return Err(gone());
        }
        if matches!(signal, Signal::Kill | Signal::Terminate) {
            self.announce_signal(process, signal)?;
        }
        if signal == Signal::Stop && self.process.is_some() {
            // Record it, so that a restarted agent can find and resume it.
            self.record_daemon(process)?;
        }
        self.signal_other_processes(process, signal);
        process::send(process, signal).map_err(|errno| match errno {
            rustix::io::Errno::SRCH => gone(),
            other => self.process_error(process, other.to_string()),
        })
    }

    fn announce_signal(&self, process: ProcessIdentity, signal: Signal) -> Result<(), HostError> {
        self.record(&LifecycleEvent::Signal { process, signal, unix_ms: unix_ms() })
    }

    fn read_file(&self, path: &Path) -> Result<Vec<u8>, HostError> {
        let read = || std::fs::read(output::source(path)).map_err(self.file_error(path));
        if path.starts_with(NETWORK_FILES) { self.in_network(read)? } else { read() }
    }

    fn read_file_from(&self, path: &Path, offset: u64) -> Result<Vec<u8>, HostError> {
        let read = || {
            let mut file = File::open(output::source(path))?;
            let mut content = Vec::new();
            file.seek(SeekFrom::Start(offset))?;
            file.read_to_end(&mut content)?;
            Ok(content)
        };
        read().map_err(self.file_error(path))
    }

    fn read_part(&self, path: &Path, offset: u64, most_bytes: u64) -> Result<Vec<u8>, HostError> {
        let read = || output::read_part(&File::open(output::source(path))?, offset, most_bytes);
        read().map_err(self.file_error(path))
    }

    fn write_file(&self, path: &Path, content: &[u8]) -> Result<(), HostError> {
        let made = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        let written = made.and_then(|()| process::write_atomically(path, content));
        written.map_err(self.file_error(path))
    }
}
