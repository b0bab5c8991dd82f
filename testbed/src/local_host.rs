//! [`LocalHost`]: a node in a network namespace of this machine, or, for an agent, this machine itself.
//!
//! Commands and daemons enter the namespace between fork and exec (`setns`), which costs one system call, where
//! `ip netns exec` costs a second program and a mount namespace. What the host knows of its daemon is in files, because
//! the harness and the nemesis, two processes, use the same host.
//!
//! The processes of a node are its daemon, the daemon's descendants, and whatever else runs in the node's network namespace, apart from Labrys's
//! own commands and helpers. The daemon is a child subreaper (prctl(2)), so a server that detaches by `setsid` or a double fork remains its
//! descendant. Neither needs privileges.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use labrys_nemesis::{
    ClockMeans, DaemonSpec, Host, HostError, NETWORK_FILES, ProcessIdentity, ProcessState, Signal,
    begin_urgent_session,
};
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::SigSet;
use nix::unistd::setsid;
use rustix::process::{Pid, WaitId, WaitIdOptions, kill_process_group, waitid};

use super::RunningProcess;
use super::lifecycle::{DAEMON, LIFECYCLE, LifecycleEvent, read_if_present, unix_ms};
use crate::process::{self, eventually, wait_for};
use crate::supervisor::MARKER_VARIABLE;

/// How long a command may take. `iptables-restore` waits for its lock for 5 s; nothing else takes a tenth of that.
const COMMANDS_END_WITHIN: Duration = Duration::from_secs(10);

/// How long a killed command may take to go.
const KILLED_WITHIN: Duration = Duration::from_secs(1);

/// How long another process may hold the lock under which a daemon is started.
const LOCKED_WITHIN: Duration = Duration::from_secs(10);

/// Timeout of a connection from the node to its own port.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// Their parent, who would be told, is dead.
const BETWEEN_ORPHAN_CHECKS: Duration = Duration::from_millis(20);

/// A node in a network namespace of this machine, or this machine itself.
#[derive(Clone, Debug)]
pub struct LocalHost {
    name: String,
    address: IpAddr,
    /// `None`: the network that this process is in.
    namespace: Option<Arc<File>>,
    directory: PathBuf,
    /// What all that it starts gets in its environment.
    environment: Vec<(String, String)>,
    /// The daemon, if others have started it.
    process: Option<RunningProcess>,
    /// Whether its commands get the processors before the nodes do.
    is_urgent: bool,
}

impl LocalHost {
    /// The host called `name` at `address`, in the network namespace at `namespace` (`/run/netns/n1`), which keeps its notes
    /// in `directory`.
    pub fn new(
        name: &str,
        address: IpAddr,
        namespace: &Path,
        directory: &Path,
    ) -> Result<LocalHost, HostError> {
        let opened = File::open(namespace).map_err(|source| HostError::File {
            host: name.to_owned(),
            path: namespace.to_owned(),
            source,
        })?;
        let host = LocalHost::of_this_machine(name, address, directory)?;
        Ok(LocalHost { namespace: Some(Arc::new(opened)), ..host })
    }

    /// This machine as the host called `name`, which others reach at `address`, and which keeps its notes in `directory`.
    pub fn of_this_machine(name: &str, address: IpAddr, directory: &Path) -> Result<LocalHost, HostError> {
        let host = LocalHost {
            name: name.to_owned(),
            address,
            namespace: None,
            directory: directory.to_owned(),
            environment: Vec::new(),
            process: None,
            is_urgent: false,
        };
        std::fs::create_dir_all(directory).map_err(|source| host.file_error(directory, source))?;
        Ok(host)
    }

    /// The same; all that it starts has this variable, by which it can be told from what others started.
    pub fn with_variable(mut self, name: &str, value: &str) -> LocalHost {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// The same; its daemon is this process of others, if there is one.
    pub fn with_process(self, process: Option<RunningProcess>) -> LocalHost {
        LocalHost { process, ..self }
    }

    /// The same; its commands [come first](begin_urgent_session) on a busy machine.
    pub fn with_urgent_commands(self) -> LocalHost {
        LocalHost { is_urgent: true, ..self }
    }

    /// Whether others have started the daemon, so that it stays when all that is Labrys's ends.
    pub fn has_external_process(&self) -> bool {
        self.process.is_some()
    }

    /// Where it keeps its notes.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Runs `body` in a thread inside the node's network: sockets that it opens are the node's.
    pub fn in_network<T: Send>(&self, body: impl FnOnce() -> T + Send) -> Result<T, HostError> {
        let enter = || enter_network(self.namespace.as_deref()).map(|()| body());
        let joined = std::thread::scope(|scope| scope.spawn(enter).join());
        let failed = |detail: String| HostError::Command {
            host: self.name.clone(),
            command: "(in the node's network)".to_owned(),
            detail,
        };
        match joined {
            Ok(entered) => entered.map_err(|errno| failed(errno.to_string())),
            Err(_) => Err(failed("panicked".to_owned())),
        }
    }

    /// Makes `command` start in the node's network, and in a session of its own. So all that it starts can be ended with it. And it has its own share
    /// of the processors where Linux gives one to each session (sched(7), "The autogroup feature"), as each node has.
    #[allow(unsafe_code, reason = "pre_exec has no safe form")]
    fn enter_before_exec(&self, command: &mut Command, is_urgent: bool) {
        let namespace = self.namespace.clone();
        command.envs(self.environment.iter().cloned());
        // SAFETY: the closure makes only system calls that may be made between fork and exec, and does not allocate: an
        // errno becomes an `io::Error` without.
        unsafe {
            command.pre_exec(move || {
                enter_network(namespace.as_deref())?;
                if is_urgent {
                    begin_urgent_session()?;
                } else {
                    setsid()?;
                }
                SigSet::empty().thread_set_mask()?;
                Ok(())
            });
        }
    }

    fn file_error(&self, path: &Path, source: std::io::Error) -> HostError {
        HostError::File { host: self.name.clone(), path: path.to_owned(), source }
    }

    fn process_error(&self, process: ProcessIdentity, detail: impl Into<String>) -> HostError {
        HostError::Process { host: self.name.clone(), pid: process.pid, detail: detail.into() }
    }

    fn note(&self, event: &LifecycleEvent) -> Result<(), HostError> {
        let path = self.directory.join(LIFECYCLE);
        process::append_json_line(&path, event).map_err(|source| self.file_error(&path, source))
    }

    /// Held while a daemon is started, so that two processes do not both find none.
    fn lock(&self) -> Result<File, HostError> {
        let path = self.directory.join("daemon.lock");
        let opened = OpenOptions::new().create(true).append(true).open(&path);
        let file = opened.map_err(|source| self.file_error(&path, source))?;
        let locked = wait_for(LOCKED_WITHIN, || match file.try_lock() {
            Ok(()) => Ok(Some(())),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(source)) => Err(source),
        });
        match locked {
            Ok(Some(())) => Ok(file),
            Ok(None) => Err(self.file_error(&path, ErrorKind::TimedOut.into())),
            Err(source) => Err(self.file_error(&path, source)),
        }
    }

    fn spawn(&self, spec: &DaemonSpec) -> Result<Child, HostError> {
        let create =
            |path: &Path| std::fs::create_dir_all(path).map_err(|source| self.file_error(path, source));
        create(&spec.directory)?;
        spec.log_file.parent().map_or(Ok(()), create)?;
        let opened = OpenOptions::new().create(true).append(true).open(&spec.log_file);
        let log = opened.and_then(|log| Ok((log.try_clone()?, log)));
        let (out, err) = log.map_err(|source| self.file_error(&spec.log_file, source))?;

        let failed = |detail: String| HostError::Command {
            host: self.name.clone(),
            command: [&[spec.program.display().to_string()][..], &spec.args].concat().join(" "),
            detail,
        };
        if let Some(ClockMeans::Libfaketime(means)) = &spec.clock {
            means.prepare(&spec.program).map_err(|error| failed(error.to_string()))?;
        }
        let mut command = Command::new(&spec.program);
        command.args(&spec.args).env_remove(MARKER_VARIABLE).envs(spec.environment());
        command.current_dir(&spec.directory).stdin(Stdio::null()).stdout(out).stderr(err);
        self.enter_before_exec(&mut command, false);
        make_subreaper(&mut command);
        command.spawn().map_err(|error| failed(error.to_string()))
    }

    /// Writes down who the new daemon is. Before the waiter may reap it: until then its number is its own.
    fn introduce(&self, child: &Child) -> Result<ProcessIdentity, HostError> {
        let pid = child.id().cast_signed();
        let unread = ProcessIdentity { pid, start_ticks: 0 };
        let start_ticks =
            process::start_ticks(pid).ok_or_else(|| self.process_error(unread, "has no /proc entry"))?;
        let identity = ProcessIdentity { pid, start_ticks };
        self.note(&LifecycleEvent::Start { process: identity, unix_ms: unix_ms() })?;
        self.note_daemon(identity)?;
        Ok(identity)
    }

    fn note_daemon(&self, daemon: ProcessIdentity) -> Result<(), HostError> {
        let path = self.directory.join(DAEMON);
        let content = serde_json::to_vec(&daemon).map_err(|error| self.file_error(&path, error.into()))?;
        process::write_atomically(&path, &content).map_err(|source| self.file_error(&path, source))
    }

    fn noted_daemon(&self) -> Result<Option<ProcessIdentity>, HostError> {
        let path = self.directory.join(DAEMON);
        let content = read_if_present(self, &path)?;
        let noted = (!content.is_empty()).then(|| serde_json::from_slice(&content)).transpose();
        noted.map_err(|error| self.file_error(&path, error.into()))
    }

    /// Watches a daemon that a process which has died had started, and notes when it ends; how, nobody will know.
    pub(crate) fn adopt(&self, process: ProcessIdentity) {
        self.note_end(process, move |host| {
            while host.process_state(process).is_ok_and(|state| state != ProcessState::Gone) {
                std::thread::sleep(BETWEEN_ORPHAN_CHECKS);
            }
            Some((None, None))
        });
    }

    fn note_end_of(&self, mut child: Child, process: ProcessIdentity) {
        self.note_end(process, move |host| {
            // What the daemon has started must not outlive it: it has the ports that the next daemon needs. Until the daemon is reaped, the
            // number is that of its group.
            let pid = Pid::from_child(&child);
            let ended = waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
            if ended.is_ok() {
                let _ = kill_process_group(pid, rustix::process::Signal::KILL);
                send_to_all(&host.detached_processes(), Signal::Kill);
            }
            let status = child.wait().ok()?;
            Some((status.code(), status.signal()))
        });
    }

    fn detached_processes(&self) -> Vec<ProcessIdentity> {
        self.namespace.as_deref().map(process::detached_in_network).unwrap_or_default()
    }

    /// Signals the other processes of the node, before the daemon itself is signalled.
    fn signal_other_processes(&self, daemon: ProcessIdentity, signal: Signal) {
        let mut others = self.other_processes(daemon);
        if others.is_empty() {
            return;
        }
        if matches!(signal, Signal::Stop | Signal::Kill) {
            // Stop them until the set is stable: a stopped process cannot fork.
            send_to_all(&[daemon], Signal::Stop);
            loop {
                send_to_all(&others, Signal::Stop);
                let now = self.other_processes(daemon);
                if now.iter().all(|process| others.contains(process)) {
                    break;
                }
                others = now;
            }
        }
        send_to_all(&others, signal);
        if signal == Signal::Kill {
            // The next daemon needs their ports.
            eventually(KILLED_WITHIN, || self.other_processes(daemon).is_empty());
        }
    }

    /// Returns whether a process of the node listens on `port`, or may: the sockets of another user's process cannot be listed.
    fn may_listen_on(&self, daemon: ProcessIdentity, port: u16) -> bool {
        // `tcp6` is missing without IPv6.
        let read = |name| self.read_file(&Path::new(NETWORK_FILES).join(name)).unwrap_or_default();
        let listeners = listening_inodes(&String::from_utf8_lossy(&["tcp", "tcp6"].map(read).concat()), port);
        let mut processes = std::iter::once(daemon).chain(self.other_processes(daemon));
        processes.any(|process| match process::socket_inodes(process.pid) {
            Ok(sockets) => sockets.iter().any(|socket| listeners.contains(socket)),
            Err(error) => error.kind() == ErrorKind::PermissionDenied,
        })
    }

    /// Notes the exit code, or the signal, with which `wait` returns in a thread of its own.
    fn note_end(
        &self,
        process: ProcessIdentity,
        wait: impl FnOnce(&LocalHost) -> Option<(Option<i32>, Option<i32>)> + Send + 'static,
    ) {
        let host = self.clone();
        let waiter = move || {
            let Some((exit_code, killed_by)) = wait(&host) else { return };
            let exit = LifecycleEvent::Exit { process, exit_code, killed_by, unix_ms: unix_ms() };
            if let Err(error) = host.note(&exit) {
                tracing::warn!(%error, "the end of a daemon could not be noted");
            }
        };
        if let Err(error) = std::thread::Builder::new().name(format!("wait-{}", self.name)).spawn(waiter) {
            // Then it stays a zombie, which counts as gone, until this process ends.
            tracing::warn!(%error, "no thread to wait for a daemon");
        }
    }
}

fn enter_network(namespace: Option<&File>) -> nix::Result<()> {
    namespace.map_or(Ok(()), |namespace| setns(namespace.as_fd(), CloneFlags::CLONE_NEWNET))
}

impl Host for LocalHost {
    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> IpAddr {
        self.address
    }

    fn run(&self, program: &str, args: &[&str]) -> Result<String, HostError> {
        self.run_within(COMMANDS_END_WITHIN, program, args)
    }

    fn run_within(&self, within: Duration, program: &str, args: &[&str]) -> Result<String, HostError> {
        let failed = |detail: String| HostError::Command {
            host: self.name.clone(),
            command: [&[program][..], args].concat().join(" "),
            detail,
        };
        let mut command = Command::new(program);
        command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        self.enter_before_exec(&mut command, self.is_urgent);
        let child = command.spawn().map_err(|error| failed(error.to_string()))?;
        let output = output_within(child, within).map_err(|error| failed(error.to_string()))?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(failed(match String::from_utf8_lossy(&output.stderr).trim() {
                "" => output.status.to_string(),
                said => format!("{}: {said}", output.status),
            }))
        }
    }

    fn start_daemon(&self, spec: &DaemonSpec) -> Result<ProcessIdentity, HostError> {
        if let Some(process) = &self.process {
            return process.start(self);
        }
        let _lock = self.lock()?;
        if let Some(last) = self.daemon()?
            && self.process_state(last)? != ProcessState::Gone
        {
            return Err(self.process_error(last, "the daemon started last is still alive"));
        }
        let mut child = self.spawn(spec)?;
        match self.introduce(&child) {
            Ok(identity) => {
                self.note_end_of(child, identity);
                Ok(identity)
            }
            Err(error) => {
                // A daemon that nobody could find again must not run.
                let _ = child.kill();
                let _ = child.wait();
                Err(error)
            }
        }
    }

    fn daemon(&self) -> Result<Option<ProcessIdentity>, HostError> {
        let noted = self.noted_daemon()?;
        let Some(process) = &self.process else { return Ok(noted) };
        match noted {
            // It was paused, and may still be. Then a command that asks it for its number gets no answer.
            Some(daemon) if self.process_state(daemon)? != ProcessState::Gone => Ok(Some(daemon)),
            _ => process.find(self),
        }
    }

    fn process_state(&self, process: ProcessIdentity) -> Result<ProcessState, HostError> {
        Ok(match process::state_and_start(process.pid) {
            Some((_, start)) if start != process.start_ticks => ProcessState::Gone,
            // Not before its ports are free.
            Some(('Z', _)) if process::has_other_threads(process.pid) => ProcessState::Running,
            None | Some(('Z' | 'X' | 'x', _)) => ProcessState::Gone,
            Some(('T' | 't', _)) => ProcessState::Stopped,
            Some(_) => ProcessState::Running,
        })
    }

    fn other_processes(&self, daemon: ProcessIdentity) -> Vec<ProcessIdentity> {
        let is_same = process::start_ticks(daemon.pid) == Some(daemon.start_ticks);
        let mut others = if is_same { process::descendants(daemon.pid) } else { return Vec::new() };
        let mut detached = self.detached_processes();
        detached.retain(|process| *process != daemon && !others.contains(process));
        others.append(&mut detached);
        others
    }

    fn has_unknown_listener(&self, port: u16) -> Result<bool, HostError> {
        if let Some(daemon) = self.daemon()?
            && self.process_state(daemon)? != ProcessState::Gone
            // In an attached cluster the user has named the process, which may be behind a proxy.
            && (self.process.is_some() || self.may_listen_on(daemon, port))
        {
            return Ok(false);
        }
        let address = SocketAddr::new(self.address, port);
        self.in_network(|| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
    }

    fn signal(&self, process: ProcessIdentity, signal: Signal) -> Result<(), HostError> {
        let gone = || self.process_error(process, "is gone");
        if self.process_state(process)? == ProcessState::Gone {
            return Err(gone());
        }
        if matches!(signal, Signal::Kill | Signal::Terminate) {
            self.announce_signal(process, signal)?;
        }
        if signal == Signal::Stop && self.process.is_some() {
            // Whoever continues it, perhaps another agent, must find it.
            self.note_daemon(process)?;
        }
        self.signal_other_processes(process, signal);
        process::send(process, signal).map_err(|errno| match errno {
            rustix::io::Errno::SRCH => gone(),
            other => self.process_error(process, other.to_string()),
        })
    }

    fn announce_signal(&self, process: ProcessIdentity, signal: Signal) -> Result<(), HostError> {
        self.note(&LifecycleEvent::Signal { process, signal, unix_ms: unix_ms() })
    }

    fn read_file(&self, path: &Path) -> Result<Vec<u8>, HostError> {
        let read = || std::fs::read(path).map_err(|source| self.file_error(path, source));
        if path.starts_with(NETWORK_FILES) { self.in_network(read)? } else { read() }
    }

    fn write_file(&self, path: &Path, content: &[u8]) -> Result<(), HostError> {
        let made = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        let written = made.and_then(|()| process::write_atomically(path, content));
        written.map_err(|source| self.file_error(path, source))
    }
}

/// Makes orphaned descendants of the command its children instead of init's. The attribute survives exec.
#[allow(unsafe_code, reason = "pre_exec has no safe form")]
fn make_subreaper(command: &mut Command) {
    // SAFETY: the closure makes one async-signal-safe system call and does not allocate.
    unsafe { command.pre_exec(|| Ok(nix::sys::prctl::set_child_subreaper(true)?)) };
}

fn send_to_all(processes: &[ProcessIdentity], signal: Signal) {
    for process in processes {
        // A process that has exited in the meantime needs no signal.
        let _ = process::send(*process, signal);
    }
}

/// Returns the inodes of the sockets that listen on `port`, from tables in the format of `/proc/net/tcp` (proc(5)).
fn listening_inodes(table: &str, port: u16) -> Vec<u64> {
    const LISTEN: &str = "0A";
    let suffix = format!(":{port:04X}");
    let inode = |line: &str| match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
        [_, local, _, LISTEN, _, _, _, _, _, inode, ..] if local.ends_with(&suffix) => inode.parse().ok(),
        _ => None,
    };
    table.lines().filter_map(inode).collect()
}

/// What a command printed, if it ends in time; otherwise it is killed, with all that it has started.
fn output_within(child: Child, within: Duration) -> std::io::Result<Output> {
    let group = Pid::from_child(&child);
    let (sender, receiver) = mpsc::channel();
    std::thread::Builder::new().name("command".to_owned()).spawn(move || {
        // Nobody listens any more if the command outlives even its SIGKILL, in the kernel.
        let _ = sender.send(child.wait_with_output());
    })?;
    if let Ok(output) = receiver.recv_timeout(within) {
        return output;
    }
    // Nothing has reported the end of the group's leader, so the number is still the group's.
    let killed = kill_process_group(group, rustix::process::Signal::KILL);
    let gone = receiver.recv_timeout(KILLED_WITHIN).is_ok() && killed.is_ok();
    let detail = if gone { "it was killed" } else { "it cannot be killed" };
    Err(std::io::Error::new(
        ErrorKind::TimedOut,
        format!("it did not end within {:.1} s; {detail}", within.as_secs_f64()),
    ))
}
