//! [`LocalHost`]: a node in a network namespace on this machine or, for an agent, the machine
//! itself.
//!
//! Commands and daemons enter the namespace with `setns` between fork and exec. That is one system
//! call, whereas `ip netns exec` needs another program and a mount namespace. The daemon's state is
//! kept in files, because the harness and the nemesis are separate processes that both operate on
//! the same node.
//!
//! The processes of a node are its daemon, the daemon's descendants, and whatever else runs in the
//! node's network namespace, apart from Labrys's own commands and helpers. The daemon is a child
//! subreaper (prctl(2)), so a server that detaches by `setsid` or a double fork remains its
//! descendant. Finding these processes needs no privileges.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use labrys_config::inventory::RunningProcess;
use labrys_host::{
    ClockMechanism, DaemonSpec, Host, HostError, NETWORK_FILES, ProcessIdentity, ProcessState,
    Signal,
};
use labrys_nemesis::start_high_priority_session;
use labrys_sanitize::{environment, output};
use labrys_simulator::control::{Request, request};
use nix::sched::{CloneFlags, setns};
use nix::sys::signal::SigSet;
use nix::unistd::setsid;
use rustix::process::{Pid, WaitId, WaitIdOptions, kill_process_group, waitid};

use super::lifecycle::{DAEMON, LIFECYCLE, LifecycleEvent, read_if_present, unix_ms};
use crate::command_output::output_within;
use crate::namespaces::MARKER_VARIABLE;
use crate::process::{self, eventually, wait_for};
use crate::sockets::{self, Socket};

/// The directory that has a file for each fault that [holds the node down](Host::hold_down).
const HOLDS: &str = "holds";

/// Default command timeout. `iptables-restore` may wait 5 s for its lock; everything else takes
/// under a second.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for a killed process to exit.
pub(crate) const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// Time to wait for the lock that serializes daemon starts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of a connection from the node to its own port.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// How often to check whether an orphaned daemon has exited. It is not our child, so we cannot wait
/// for it.
const ORPHAN_POLL_INTERVAL: Duration = Duration::from_millis(20);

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

/// The network namespace in which a container's process was last seen.
#[derive(Clone, Debug)]
struct ContainerNetwork {
    namespace: Arc<File>,
    entered: Instant,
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

    /// Makes commands [follow](Host::follow_network) the network namespace of the daemon.
    pub(crate) fn in_container(self) -> LocalHost {
        let host = LocalHost { container: Some(Arc::default()), ..self };
        // The preflight says why if this fails.
        let _ = host.follow_network();
        host
    }

    /// Returns the machine on which the node's container is, if it has one.
    pub(crate) fn outside(&self) -> LocalHost {
        LocalHost { container: None, ..self.clone() }
    }

    /// Returns whether the daemon was seen in a container with a network of its own.
    pub(crate) fn is_in_container(&self) -> bool {
        self.container_network().is_some()
    }

    fn container_network(&self) -> Option<ContainerNetwork> {
        process::lock(self.container.as_ref()?).clone()
    }

    /// Returns the network namespace of commands, unless it is that of this process.
    fn network(&self) -> Option<Arc<File>> {
        self.container_network().map(|network| network.namespace).or(self.namespace.clone())
    }

    /// Opens the network namespace of a daemon, unless it has exited or shares that of this
    /// process.
    fn network_of(&self, daemon: ProcessIdentity) -> Result<Option<File>, HostError> {
        let path = PathBuf::from(format!("/proc/{}/ns/net", daemon.pid));
        let opened = File::open(&path);
        if process::identify_live(daemon.pid) != Some(daemon) {
            return Ok(None);
        }
        // Later faults then need not wait for the user's command.
        self.record_daemon(daemon)?;
        let namespace = opened.map_err(self.file_error(&path))?;
        let own = File::open("/proc/self/ns/net").is_ok_and(|own| is_same_file(&own, &namespace));
        Ok((!own).then_some(namespace))
    }

    /// Gives the host's commands [CPU priority](start_high_priority_session).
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

    /// Runs `body` on a thread in the node's network namespace, so that its sockets are the node's.
    pub fn in_network<T: Send>(&self, body: impl FnOnce() -> T + Send) -> Result<T, HostError> {
        let enter = || enter_network(self.network().as_deref()).map(|()| body());
        let joined = std::thread::scope(|scope| scope.spawn(enter).join());
        joined
            .map_err(|_| self.network_error("panicked"))?
            .map_err(|errno| self.network_error(errno))
    }

    /// Makes `command` start in the node's network namespace and in a new session. Its whole
    /// process group can then be killed, and it gets its own CPU share, as each node does
    /// (sched(7), "The autogroup feature").
    #[allow(unsafe_code, reason = "pre_exec has no safe form")]
    fn enter_before_exec(&self, command: &mut Command, has_cpu_priority: bool) {
        let namespace = self.network();
        command.envs(self.environment.iter().cloned());
        // SAFETY: the closure makes only async-signal-safe system calls and does not allocate, even
        // when it converts an errno to an `io::Error`.
        unsafe {
            command.pre_exec(move || {
                enter_network(namespace.as_deref())?;
                if has_cpu_priority {
                    start_high_priority_session()?;
                } else {
                    setsid()?;
                }
                SigSet::empty().thread_set_mask()?;
                Ok(())
            });
        }
    }

    /// Starts a program. If the node has a fault-injecting disk, the disk sees the program's calls
    /// of `sync`.
    fn start(&self, command: &mut Command) -> io::Result<Child> {
        if let (IpAddr::V4(address), true) = (self.address, self.is_supervised) {
            // A process starts on the machine of the thread that spawns it.
            let former = request(&Request::Join(address))?.try_into().map_err(io::Error::other)?;
            let child = command.spawn();
            return request(&Request::Join(Ipv4Addr::from_bits(former))).and(child);
        }
        labrys_nemesis::with_syncs_reported(&crate::disks::command_file(&self.directory), || {
            command.spawn()
        })?
    }

    /// Returns a function that turns an I/O error into an error about `path` on this host.
    pub(crate) fn file_error(&self, path: &Path) -> impl FnOnce(io::Error) -> HostError {
        move |source| HostError::File { host: self.name.clone(), path: path.to_owned(), source }
    }

    fn network_error(&self, detail: impl ToString) -> HostError {
        HostError::command(&self.name, "(in the node's network)", detail)
    }

    fn process_error(&self, process: ProcessIdentity, detail: impl Into<String>) -> HostError {
        HostError::Process { host: self.name.clone(), pid: process.pid, detail: detail.into() }
    }

    fn record(&self, event: &LifecycleEvent) -> Result<(), HostError> {
        let path = self.directory.join(LIFECYCLE);
        process::append_json_line(&path, event).map_err(self.file_error(&path))
    }

    /// Takes the lock that keeps two processes from both starting a daemon.
    fn lock(&self) -> Result<File, HostError> {
        let path = self.directory.join("daemon.lock");
        let lock = || -> io::Result<File> {
            let file = OpenOptions::new().create(true).append(true).open(&path)?;
            let locked = wait_for(LOCK_TIMEOUT, || match file.try_lock() {
                Ok(()) => Ok(Some(())),
                Err(TryLockError::WouldBlock) => Ok(None),
                Err(TryLockError::Error(source)) => Err(source),
            })?;
            locked.ok_or(ErrorKind::TimedOut)?;
            Ok(file)
        };
        lock().map_err(self.file_error(&path))
    }

    fn spawn(&self, spec: &DaemonSpec) -> Result<Child, HostError> {
        let create = |path: &Path| std::fs::create_dir_all(path).map_err(self.file_error(path));
        create(&spec.directory)?;
        spec.log_file.parent().map_or(Ok(()), create)?;
        let log = output::open(&spec.log_file).and_then(|log| Ok((log.try_clone()?, log)));
        let (out, err) = log.map_err(self.file_error(&spec.log_file))?;

        let words = [&[spec.program.display().to_string()][..], &spec.args].concat();
        let failed = |error: io::Error| HostError::command(&self.name, words.join(" "), error);
        if let Some(ClockMechanism::Libfaketime(libfaketime)) = &spec.clock {
            libfaketime.prepare(&spec.program).map_err(failed)?;
        }
        let mut command = Command::new(&spec.program);
        command.env_clear().envs(environment::of_local_node(&spec.passed_variables));
        command.args(&spec.args).env_remove(MARKER_VARIABLE).envs(spec.environment());
        command.current_dir(spec.working_directory()).stdin(Stdio::null()).stdout(out).stderr(err);
        self.enter_before_exec(&mut command, false);
        make_subreaper(&mut command);
        self.start(&mut command).map_err(failed)
    }

    /// Records the new daemon's identity. This must happen before the daemon is reaped, because its
    /// PID could be reused afterwards.
    fn register(&self, child: &Child, log_bytes: u64) -> Result<ProcessIdentity, HostError> {
        let pid = child.id().cast_signed();
        let unread = ProcessIdentity { pid, start_ticks: 0 };
        let identity = ProcessIdentity::of(pid)
            .ok_or_else(|| self.process_error(unread, "has no /proc entry"))?;
        self.record(&LifecycleEvent::Start { process: identity, unix_ms: unix_ms(), log_bytes })?;
        self.record_daemon(identity)?;
        Ok(identity)
    }

    fn record_daemon(&self, daemon: ProcessIdentity) -> Result<(), HostError> {
        let path = self.directory.join(DAEMON);
        let content = serde_json::to_vec(&daemon).expect("two numbers serialize");
        process::write_atomically(&path, &content).map_err(self.file_error(&path))
    }

    fn recorded_daemon(&self) -> Result<Option<ProcessIdentity>, HostError> {
        let path = self.directory.join(DAEMON);
        let content = read_if_present(self, &path)?;
        let recorded = (!content.is_empty()).then(|| serde_json::from_slice(&content)).transpose();
        recorded.map_err(io::Error::from).map_err(self.file_error(&path))
    }

    /// Returns the PIDs of the daemon and of the node's other processes; none if the daemon is not
    /// alive or not known.
    pub(crate) fn daemon_processes(&self) -> Vec<i32> {
        match self.daemon() {
            Ok(Some(daemon)) if process::identify_live(daemon.pid) == Some(daemon) => self
                .other_processes(daemon)
                .iter()
                .chain([&daemon])
                .map(|process| process.pid)
                .collect(),
            Ok(_) | Err(_) => Vec::new(),
        }
    }

    /// Stops a daemon if some fault [holds the node down](Host::hold_down).
    pub(crate) fn stop_if_held_down(&self, daemon: ProcessIdentity) -> Result<(), HostError> {
        let _lock = self.lock()?;
        let is_held = std::fs::read_dir(self.directory.join(HOLDS))
            .is_ok_and(|mut holds| holds.next().is_some());
        if is_held { self.signal(daemon, Signal::Stop) } else { Ok(()) }
    }

    /// Watches a daemon whose parent has died, and records its exit. The exit status is
    /// unavailable.
    pub(crate) fn adopt(&self, process: ProcessIdentity) {
        self.record_exit(process, move |host| {
            while host.is_gone(process).is_ok_and(|is_gone| !is_gone) {
                std::thread::sleep(ORPHAN_POLL_INTERVAL);
            }
            Some((None, None))
        });
    }

    fn reap_in_background(&self, mut child: Child, process: ProcessIdentity) {
        self.record_exit(process, move |host| {
            // Kill the daemon's remaining processes, which may hold ports that its successor needs.
            // Do so before reaping the daemon: until then, its PID, which is also the ID of its
            // process group, cannot be reused.
            let pid = Pid::from_child(&child);
            let exited = waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
            if exited.is_ok() {
                let _ = kill_process_group(pid, rustix::process::Signal::KILL);
                send_to_all(&host.left_behind_by(process), Signal::Kill);
            }
            let status = child.wait().ok()?;
            Some((status.code(), status.signal()))
        });
    }

    /// Returns the processes that an exited daemon left behind. Excludes the next daemon, which may
    /// already be running, and also looks detached if its parent has exited.
    fn left_behind_by(&self, exited: ProcessIdentity) -> Vec<ProcessIdentity> {
        let mut detached = self.detached_processes();
        if !detached.is_empty()
            && let Ok(Some(next)) = self.recorded_daemon()
            && next != exited
        {
            detached.retain(|process| process.start_ticks < next.start_ticks);
        }
        detached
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
            // Send SIGSTOP and list the processes again, until no new one appears. A stopped
            // process cannot fork, so none escapes.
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
            // Wait for them to exit, because the next daemon needs their ports.
            eventually(KILL_TIMEOUT, || self.other_processes(daemon).is_empty());
        }
    }

    /// Returns whether a process of the node listens on `port`. Also returns `true` if that cannot
    /// be determined, which happens when a process belongs to another user and its sockets cannot
    /// be listed.
    fn may_listen_on(&self, daemon: ProcessIdentity, port: u16) -> bool {
        // `tcp6` is missing without IPv6.
        let read = |name| self.read_file(&Path::new(NETWORK_FILES).join(name)).unwrap_or_default();
        let sockets = ["tcp", "tcp6"].into_iter().flat_map(|name| Socket::all_in(&read(name)));
        let listeners = sockets.filter(|socket| socket.listens_on(port));
        let listeners: Vec<_> = listeners.map(|socket| socket.inode).collect();
        let mut processes = std::iter::once(daemon).chain(self.other_processes(daemon));
        processes.any(|process| match process::socket_inodes(process.pid) {
            Ok(sockets) => sockets.iter().any(|socket| listeners.contains(socket)),
            Err(error) => error.kind() == ErrorKind::PermissionDenied,
        })
    }

    /// Calls `wait` on a new thread, and records the exit code or signal that it returns.
    fn record_exit(
        &self,
        process: ProcessIdentity,
        wait: impl FnOnce(&LocalHost) -> Option<(Option<i32>, Option<i32>)> + Send + 'static,
    ) {
        let host = self.clone();
        let waiter = move || {
            let Some((exit_code, killed_by)) = wait(&host) else { return };
            let exit = LifecycleEvent::Exit { process, exit_code, killed_by, unix_ms: unix_ms() };
            if let Err(error) = host.record(&exit) {
                tracing::warn!(%error, "cannot record a daemon's exit");
            }
        };
        if let Err(error) =
            std::thread::Builder::new().name(format!("wait-{}", self.name)).spawn(waiter)
        {
            // The daemon will remain a zombie, which counts as gone.
            tracing::warn!(%error, "cannot spawn a thread to wait for a daemon");
        }
    }
}

/// Appends the content of `file`, if it has any, to `archive` as whole lines, and empties `file`.
/// Renaming would not do, because `file` may be mounted in a container.
fn move_content(file: &Path, archive: &Path) -> io::Result<()> {
    let Ok(mut content) = File::open(file) else { return Ok(()) };
    if content.metadata()?.len() == 0 {
        return Ok(());
    }
    let mut archive = OpenOptions::new().create(true).append(true).open(archive)?;
    io::copy(&mut content, &mut archive)?;
    archive.write_all(b"\n")?;
    std::fs::write(file, "")
}

fn is_same_file(one: &File, other: &File) -> bool {
    let identify = |file: &File| file.metadata().ok().map(|it| (it.dev(), it.ino()));
    identify(one) == identify(other)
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
        let output = output_within(child, within).map_err(failed)?;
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

    fn execute(&self, command: &mut Command, within: Duration) -> io::Result<ExitStatus> {
        self.enter_before_exec(command, false);
        Ok(output_within(self.start(command)?, within)?.status)
    }

    fn start_daemon(&self, spec: &DaemonSpec) -> Result<ProcessIdentity, HostError> {
        if let Some(process) = &self.process {
            return crate::running_process::start(process, self);
        }
        let _lock = self.lock()?;
        if let Some(last) = self.daemon()?
            && !self.is_gone(last)?
        {
            return Err(self.process_error(last, "the previous daemon is still alive"));
        }
        for (file, archive) in &spec.archived_files {
            move_content(file, archive).map_err(self.file_error(archive))?;
        }
        let log_bytes = output::source(&spec.log_file).metadata().map_or(0, |log| log.len());
        let mut child = self.spawn(spec)?;
        match self.register(&child, log_bytes) {
            Ok(identity) => {
                self.reap_in_background(child, identity);
                Ok(identity)
            }
            Err(error) => {
                // Do not leave a daemon running that could not be found again.
                let _ = child.kill();
                let _ = child.wait();
                Err(error)
            }
        }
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
        // No service such as dockerd can run a server inside the simulator.
        if self.is_supervised {
            return Ok(false);
        }
        if let Some(daemon) = self.daemon()?
            && !self.is_gone(daemon)?
            // In an attached cluster, trust that the listener is the node's: that was checked
            // before the first fault, and the
// port may belong to a proxy in front of it.
            && (self.process.is_some() || self.may_listen_on(daemon, port))
        {
            return Ok(false);
        }
        // NAT may not apply to a connection from the machine itself.
        if self.namespace.is_none() && self.process.is_none() {
            let own = self.daemon_processes();
            let servers = sockets::servers(self, port);
            if !servers.is_empty() {
                return Ok(!servers.iter().any(|server| own.contains(server)));
            }
        }
        let address = SocketAddr::new(self.address, port);
        self.in_network(|| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok())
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
        let Some(container) = &self.container else { return Ok(None) };
        let found = self.daemon()?.map(|daemon| self.network_of(daemon)).transpose()?.flatten();
        let mut known = process::lock(container);
        if let Some(found) = found
            && !known.as_ref().is_some_and(|known| is_same_file(&known.namespace, &found))
        {
            *known = Some(ContainerNetwork { namespace: found.into(), entered: Instant::now() });
        }
        let Some(known) = &*known else {
            return Err(self.network_error("no process with a network of its own is known"));
        };
        Ok(Some(known.entered))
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

/// Makes the command's process a subreaper: its orphaned descendants become its own children
/// instead of init's. The attribute survives exec.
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
