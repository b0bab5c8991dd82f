//! [`Processes`]: one daemon per node on hosts. What most systems under test are made of.
//!
//! Blocking, as hosts are; [`super::Cluster`] calls it from a thread that may block.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use labrys_nemesis::{
    DaemonSpec, DiskError, Host, HostError, PressedProcess, ProcessIdentity, ProcessState, Signal,
    errors_file, may_end_of_memory, pressed_file,
};
use labrys_testbed::lifecycle::{self, DaemonExit, lines_of, read_if_present};
use labrys_testbed::process::wait_for;

use super::{Exits, Unhealthy};

/// How long a signal may take to show. The kernel needs microseconds; a loaded machine more.
const SIGNAL_SHOWS_WITHIN: Duration = Duration::from_secs(10);

/// How long a daemon may take to end in an orderly way before it is killed.
const ORDERLY_END_WITHIN: Duration = Duration::from_secs(5);

/// A node: where it runs, and how.
#[derive(Clone)]
pub struct NodePlace {
    pub host: Arc<dyn Host>,
    /// The directory on it that belongs to the node, where the host keeps its notes.
    pub directory: PathBuf,
    /// The directory with what the daemon must not lose.
    pub data_directory: PathBuf,
    pub spec: DaemonSpec,
}

/// The daemons of a cluster, by position, all of one system.
#[derive(Clone)]
pub struct Processes {
    pub nodes: Vec<NodePlace>,
    /// What their exit codes mean.
    pub exits: Exits,
}

/// How much of a log an error message shows.
const SHOWN_LINES: usize = 20;

/// How much of it is in the history: behind the reason of an exit there may be registers and a trace of the stack.
const RECORDED_LINES: usize = 100;

/// The last lines of a log, those that are not UTF-8 repaired.
pub(super) fn last_lines(log: &[u8]) -> Vec<String> {
    let text = String::from_utf8_lossy(log);
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(RECORDED_LINES)..].iter().map(|line| (*line).to_owned()).collect()
}

/// Why the environment is to blame for a death by this signal: a program does not send it to itself when it fails. Out of
/// memory, the kernel sends SIGKILL; beyond a limit on the size of files or the time of the processor, SIGXFSZ and SIGXCPU.
fn environments_signal(number: i32) -> Option<&'static str> {
    use nix::sys::signal::Signal;
    Some(match Signal::try_from(number).ok()? {
        Signal::SIGKILL => "another process killed it, or the machine ran out of memory",
        Signal::SIGXFSZ => "a file grew beyond a limit of this machine",
        Signal::SIGXCPU => "it used more CPU time than a limit of this machine allows",
        Signal::SIGTERM | Signal::SIGINT | Signal::SIGHUP | Signal::SIGQUIT => "another process ended it",
        _ => return None,
    })
}

/// Whether an end may be that of a process that was refused memory: the kernel sends SIGKILL, and a program that cannot do without aborts.
fn may_be_short_of_memory(exit: &DaemonExit) -> bool {
    use nix::sys::signal::Signal::{SIGABRT, SIGKILL};
    !exit.expected && [SIGABRT, SIGKILL].iter().any(|signal| exit.killed_by == Some(*signal as i32))
}

impl Processes {
    pub fn start(&self, node: usize) -> Result<()> {
        let NodePlace { host, spec, .. } = &self.nodes[node];
        host.start_daemon(spec)?;
        Ok(())
    }

    /// The daemon, unless it is gone or there never was one.
    pub fn living(&self, node: usize) -> Result<Option<ProcessIdentity>> {
        let host = &self.nodes[node].host;
        let Some(daemon) = host.daemon()? else { return Ok(None) };
        Ok((host.process_state(daemon)? != ProcessState::Gone).then_some(daemon))
    }

    pub fn kill(&self, node: usize) -> Result<()> {
        self.send_and_see(node, Signal::Kill, &[ProcessState::Gone], SIGNAL_SHOWS_WITHIN)
    }

    pub fn pause(&self, node: usize) -> Result<()> {
        if self.living(node)?.is_none() {
            return Err(self.process_error(node, 0, "no daemon is running"));
        }
        self.send_and_see(node, Signal::Stop, &[ProcessState::Stopped], SIGNAL_SHOWS_WITHIN)
    }

    pub fn resume(&self, node: usize) -> Result<()> {
        let goes_on = [ProcessState::Running, ProcessState::Gone];
        self.send_and_see(node, Signal::Continue, &goes_on, SIGNAL_SHOWS_WITHIN)
    }

    /// Ends the daemon in an orderly way, or by force if it takes too long; afterwards [`Processes::exits`] has its end.
    pub fn tear_down(&self, node: usize) -> Result<()> {
        // A suspended process does not handle SIGTERM.
        self.resume(node)?;
        let Some(daemon) = self.living(node)? else { return Ok(()) };
        if self.send_and_see(node, Signal::Terminate, &[ProcessState::Gone], ORDERLY_END_WITHIN).is_err() {
            self.kill(node)?;
        }
        self.wait_for_note_of_end(node, daemon)
    }

    /// Whoever started the daemon notes its end when he has reaped it: a moment after it is gone.
    fn wait_for_note_of_end(&self, node: usize, daemon: ProcessIdentity) -> Result<()> {
        let noted = || anyhow::Ok(self.exits(node)?.iter().any(|exit| exit.process == daemon).then_some(()));
        match wait_for(SIGNAL_SHOWS_WITHIN, noted)? {
            Some(()) => Ok(()),
            None => Err(self.process_error(node, daemon.pid, "it has ended, and its exit was not recorded")),
        }
    }

    /// Why the environment is to blame for an end, in words; `None` if it was intended, or if the system is to blame.
    pub fn environments_fault(&self, exit: &DaemonExit) -> Option<&str> {
        match (exit.expected, exit.exit_code, exit.killed_by) {
            (true, ..) => None,
            (false, Some(code), _) => self.exits.environments_fault(code),
            (false, None, Some(signal)) => environments_signal(signal),
            (false, None, None) => Some("its exit was not observed: the agent that had started it had ended"),
        }
    }

    pub fn exits(&self, node: usize) -> Result<Vec<DaemonExit>> {
        let NodePlace { host, directory, .. } = &self.nodes[node];
        let mut exits = lifecycle::exits(host.as_ref(), directory)?;
        for exit in &mut exits {
            exit.expected |= self.ended_by_failpoint(exit);
        }
        if exits.iter().any(|exit| self.may_be_its_disks(exit)) {
            let met = self.processes_with_disk_errors(node)?;
            let ended = exits.iter().map(|exit| exit.process);
            let daemons: BTreeSet<i32> = ended.chain(host.daemon()?).map(|daemon| daemon.pid).collect();
            // A process that the daemon has started has met it as well as the daemon itself.
            let has_child_with_disk_error = met.iter().any(|pid| !daemons.contains(pid));
            for exit in &mut exits {
                let has_disk_error = has_child_with_disk_error || met.contains(&exit.process.pid);
                exit.expected |= self.may_be_its_disks(exit) && has_disk_error;
            }
        }
        if exits.iter().any(may_be_short_of_memory) {
            let pressed = self.those_short_of_memory(node)?;
            for exit in &mut exits {
                exit.expected |= may_be_short_of_memory(exit)
                    && may_end_of_memory(&pressed, host.as_ref(), exit.process, Some(exit.unix_ms));
            }
        }
        Ok(exits)
    }

    fn ended_by_failpoint(&self, exit: &DaemonExit) -> bool {
        let may_be_asked = |code: i32| self.exits.asked.as_ref().is_none_or(|codes| codes.contains(&code));
        exit.exit_code
            .is_some_and(|code| self.exits.ordered.contains(&code) || exit.was_asked && may_be_asked(code))
    }

    fn may_be_its_disks(&self, exit: &DaemonExit) -> bool {
        !exit.expected && self.is_end_by_disk(exit)
    }

    /// Where the codes are not known, a program may also end by a signal of its own.
    fn is_end_by_disk(&self, exit: &DaemonExit) -> bool {
        exit.exit_code.map_or(self.exits.disk.is_none(), |code| self.exits.may_be_by_disk(code))
    }

    /// The processes to which the disk of `node` has given errors or bytes that had gone wrong, because the nemesis told it to.
    fn processes_with_disk_errors(&self, node: usize) -> Result<BTreeSet<i32>> {
        let NodePlace { host, spec, .. } = &self.nodes[node];
        let Some(command_file) = &spec.disk_file else { return Ok(BTreeSet::new()) };
        let errors = lines_of(host.as_ref(), &errors_file(command_file))?;
        Ok(errors.into_iter().map(|error: DiskError| error.pid).collect())
    }

    /// The processes whose memory the nemesis has limited, and until when.
    fn those_short_of_memory(&self, node: usize) -> Result<Vec<PressedProcess>> {
        let NodePlace { host, spec, .. } = &self.nodes[node];
        Ok(lines_of(host.as_ref(), &pressed_file(&spec.directory))?)
    }

    /// Starts those that have ended because of their disks, for want of memory, or by order, after that was repaired: a daemon
    /// may take a while to end of what it met.
    pub fn start_those_ended_by_faults(&self) -> Result<()> {
        for node in 0..self.nodes.len() {
            let Some(daemon) = self.nodes[node].host.daemon()? else { continue };
            let (exits, short) = (self.exits(node)?, self.those_short_of_memory(node)?);
            let own = |exit: &&DaemonExit| {
                let is_by_code = self.is_end_by_disk(exit) || self.ended_by_failpoint(exit);
                exit.process == daemon && (is_by_code || short.iter().any(|line| line.process == daemon))
            };
            if exits.iter().find(own).is_some_and(|exit| exit.expected) {
                self.start(node)?;
            }
        }
        Ok(())
    }

    pub fn log(&self, node: usize) -> Result<Vec<u8>> {
        let NodePlace { host, spec, .. } = &self.nodes[node];
        Ok(read_if_present(host.as_ref(), &spec.log_file)?)
    }

    /// An error if the daemon was started and has ended by itself: whoever waits for it waits in vain. One that the nemesis
    /// killed is not such: it will be started again.
    pub fn refuse_stopped(&self, node: usize) -> Result<()> {
        let NodePlace { host, spec, .. } = &self.nodes[node];
        let Some(daemon) = host.daemon()? else { return Ok(()) };
        let exits = self.exits(node)?;
        let Some(exit) = exits.iter().find(|exit| exit.process == daemon && !exit.expected) else {
            return Ok(());
        };
        let (name, status) = (host.name(), exit.status());
        let environment = self.environments_fault(exit).map(|why| format!(": {why}")).unwrap_or_default();
        let command = [&[spec.program.display().to_string()][..], &spec.args].concat().join(" ");
        let lines = last_lines(&self.log(node)?);
        let shown = &lines[lines.len().saturating_sub(SHOWN_LINES)..];
        let shown: String = shown.iter().map(|line| format!("\n    {line}")).collect();
        Err(Unhealthy(format!(
            "{name} exited unexpectedly ({status}{environment}). Command: {command}\nLast lines of {}:{}",
            spec.log_file.display(),
            if shown.is_empty() { " (empty)" } else { &shown }
        ))
        .into())
    }

    /// Signals the daemon, if it lives, and waits until that has one of the wanted effects.
    fn send_and_see(
        &self,
        node: usize,
        signal: Signal,
        wanted: &[ProcessState],
        within: Duration,
    ) -> Result<()> {
        let host = &self.nodes[node].host;
        let Some(daemon) = self.living(node)? else { return Ok(()) };
        if let Err(error) = host.signal(daemon, signal) {
            // It may have ended in between.
            let is_gone = host.process_state(daemon)? == ProcessState::Gone;
            return if is_gone && wanted.contains(&ProcessState::Gone) { Ok(()) } else { Err(error.into()) };
        }
        let is_as_wanted = || Ok::<_, HostError>(wanted.contains(&host.process_state(daemon)?).then_some(()));
        if wait_for(within, is_as_wanted)?.is_some() {
            return Ok(());
        }
        let detail = format!("{signal:?} has had no effect for {} s", within.as_secs());
        Err(self.process_error(node, daemon.pid, &detail))
    }

    fn process_error(&self, node: usize, pid: i32, detail: &str) -> anyhow::Error {
        let host = self.nodes[node].host.name().to_owned();
        HostError::Process { host, pid, detail: detail.to_owned() }.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use labrys_testbed::LocalHost;

    #[test]
    fn an_exit_by_an_external_signal_is_an_environment_failure_and_a_crash_is_not() {
        let exits = toml::from_str("environment = { 6 = 'the disk is full' }").expect("exits");
        let processes = Processes { nodes: Vec::new(), exits };
        let fault = |expected, exit_code, killed_by| {
            let process = ProcessIdentity { pid: 1, start_ticks: 1 };
            processes
                .environments_fault(&DaemonExit {
                    process,
                    exit_code,
                    killed_by,
                    expected,
                    was_asked: false,
                    unix_ms: 0,
                })
                .is_some()
        };
        for from_outside in [1, 2, 3, 9, 15, 24, 25] {
            assert!(fault(false, None, Some(from_outside)), "{from_outside}");
        }
        for crash in [4, 5, 6, 7, 8, 11, 31] {
            assert!(!fault(false, None, Some(crash)), "{crash}");
        }
        assert!(fault(false, Some(6), None) && !fault(false, Some(101), None));
        assert!(!fault(true, None, Some(9)), "what was intended is nobody's fault");
    }

    #[test]
    fn the_end_of_a_log_is_shown_whatever_its_length_and_bytes() {
        assert_eq!(last_lines(b""), Vec::<String>::new());
        assert_eq!(last_lines("x\n".repeat(RECORDED_LINES).as_bytes()).len(), RECORDED_LINES);
        let lines = last_lines(&[b"a\n".repeat(RECORDED_LINES), b"\xff".to_vec()].concat());
        assert_eq!(lines[RECORDED_LINES - 2..], ["a", "\u{fffd}"]);
    }

    #[test]
    fn an_exit_is_excused_only_while_the_process_was_short_of_memory() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().to_owned();
        let host = LocalHost::of_this_machine("n1", [127, 0, 0, 1].into(), &directory).expect("a host");
        let spec = DaemonSpec { directory: directory.clone(), ..DaemonSpec::default() };
        let place = NodePlace {
            host: Arc::new(host),
            directory: directory.clone(),
            data_directory: directory.clone(),
            spec,
        };
        let processes = Processes { nodes: vec![place], exits: Exits::default() };
        let killed = r#"{"event":"start","pid":7,"start_ticks":9,"unix_ms":0}
{"event":"exit","pid":7,"start_ticks":9,"exit_code":null,"killed_by":9,"unix_ms":50000}
"#;
        std::fs::write(directory.join(lifecycle::LIFECYCLE), killed).expect("written");
        let is_expected = |lines: &[&str]| {
            std::fs::write(pressed_file(&directory), lines.join("\n")).expect("written");
            processes.exits(0).expect("noted")[0].expected
        };
        let begun = r#"{"pid":7,"start_ticks":9}"#;
        let until = |ms: u64| format!(r#"{{"pid":7,"start_ticks":9,"until_unix_ms":{ms}}}"#);
        assert!(is_expected(&[begun]), "it is short of memory");
        assert!(is_expected(&[begun, &until(50_001)]) && is_expected(&[begun, &until(49_000)]));
        assert!(!is_expected(&[begun, &until(40_000)]), "long after it had its memory again");
        assert!(is_expected(&[begun, &until(40_000), begun]), "it was short of it once more");
        assert!(!is_expected(&[begun, &until(0)]), "it was never refused anything");
        assert!(!is_expected(&[r#"{"pid":7,"start_ticks":8}"#]), "that was another process");
    }
}
