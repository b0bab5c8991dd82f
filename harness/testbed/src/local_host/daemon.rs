//! Starts, signals and reaps the processes of a node.
//!
//! The processes of a node are its daemon, the daemon's descendants, and whatever else runs in the
//! node's network namespace, apart from Labrys's own commands and helpers. The daemon is a child
//! subreaper (prctl(2)), so a server that detaches by `setsid` or a double fork remains its
//! descendant. Finding these processes needs no privileges.

use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use labrys_host::{
    ClockMechanism, DaemonSpec, Host as _, HostError, ProcessIdentity, Signal, as_user,
};
use labrys_sanitize::{environment, output};
use rustix::process::{Pid, WaitId, WaitIdOptions, kill_process_group, waitid};
use rustix::thread::{
    CapabilitiesSecureBits, CapabilitySet, capabilities, configure_capability_in_ambient_set,
    set_capabilities, set_capabilities_secure_bits,
};

use super::files::move_content;
use super::{HOLDS, KILL_TIMEOUT, LocalHost};
use crate::lifecycle::{LifecycleEvent, unix_ms};
use crate::namespaces::MARKER_VARIABLE;
use crate::process::{self, eventually};

/// How often to check whether an orphaned daemon has exited. It is not our child, so we cannot wait
/// for it.
const ORPHAN_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl LocalHost {
    /// Starts a daemon as a child of this process.
    pub(super) fn start_own_daemon(&self, spec: &DaemonSpec) -> Result<ProcessIdentity, HostError> {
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

    pub(super) fn process_error(
        &self,
        process: ProcessIdentity,
        detail: impl Into<String>,
    ) -> HostError {
        HostError::Process { host: self.name.clone(), pid: process.pid, detail: detail.into() }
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
        let mut command = match as_user(spec.user.as_deref()).split_first() {
            Some((wrapper, arguments)) => {
                let mut command = Command::new(wrapper);
                command.args(arguments).arg(&spec.program);
                command
            }
            None => Command::new(&spec.program),
        };
        command.env_clear().envs(environment::of_local_node(&spec.passed_variables));
        command.args(&spec.args).env_remove(MARKER_VARIABLE).envs(spec.environment());
        command.current_dir(spec.working_directory()).stdin(Stdio::null()).stdout(out).stderr(err);
        self.enter_before_exec(&mut command, false);
        // An agent has the `PATH` of its machine. The daemon's own directories come before that.
        if let (Some(own), Some(of_host)) = (path_in(&spec.env), path_in(&self.environment)) {
            command.env("PATH", format!("{own}:{of_host}"));
        }
        make_subreaper(&mut command);
        // Only a test's own network can reach such a node.
        if self.network().is_some() {
            keep_access_to_files(&mut command);
        }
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

    /// Stops a daemon if some fault [holds the node down](labrys_host::Host::hold_down).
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

    pub(super) fn detached_processes(&self) -> Vec<ProcessIdentity> {
        self.namespace.as_deref().map(process::detached_in_network).unwrap_or_default()
    }

    /// Signals the other processes of the node, before the daemon itself is signalled.
    pub(super) fn signal_other_processes(&self, daemon: ProcessIdentity, signal: Signal) {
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

fn path_in(environment: &[(String, String)]) -> Option<&String> {
    environment.iter().rev().find(|(name, _)| name == "PATH").map(|(_, value)| value)
}

/// Makes the command's process a subreaper: its orphaned descendants become its own children
/// instead of init's. The attribute survives exec.
#[allow(unsafe_code, reason = "pre_exec has no safe form")]
fn make_subreaper(command: &mut Command) {
    // SAFETY: the closure makes one async-signal-safe system call and does not allocate.
    unsafe { command.pre_exec(|| Ok(nix::sys::prctl::set_child_subreaper(true)?)) };
}

/// Lets the command's process write the node's files even after it has changed its user. Opening
/// the data directory to all would open it to the other users of the machine too.
#[allow(unsafe_code, reason = "pre_exec has no safe form")]
fn keep_access_to_files(command: &mut Command) {
    let keep = || {
        // The inheritable and the ambient set carry it through `exec`, as by `su` or `gosu`.
        let mut sets = capabilities(None)?;
        sets.inheritable |= CapabilitySet::DAC_OVERRIDE;
        set_capabilities(None, sets)?;
        configure_capability_in_ambient_set(CapabilitySet::DAC_OVERRIDE, true)?;
        set_capabilities_secure_bits(CapabilitiesSecureBits::NO_SETUID_FIXUP)
    };
    // SAFETY: the closure makes only async-signal-safe system calls and does not allocate.
    unsafe {
        command.pre_exec(move || {
            // A container may forbid it. Most servers stay root, and do not need it.
            let _ = keep();
            Ok(())
        })
    };
}

fn send_to_all(processes: &[ProcessIdentity], signal: Signal) {
    for process in processes {
        // A process that has exited in the meantime needs no signal.
        let _ = process::send(*process, signal);
    }
}
