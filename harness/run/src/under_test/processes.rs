//! [`Processes`]: starts, signals and inspects the daemon of each node.
//!
//! All methods block, so [`super::Cluster`] calls them on a blocking thread.

mod excuses;
mod intents;
mod long_logs;

use std::io::ErrorKind;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use anyhow::Result;
use labrys_catalog::description::oracles::LogPatterns;
use labrys_catalog::description::{Exits, RestartPolicy, oracles};
use labrys_checker::invariants::report_position;
use labrys_checker::observer::{ExitExcuse, Observation};
use labrys_checker::verdict::{UnknownKind, Validity};
use labrys_host::{DaemonSpec, Host, HostError, ProcessIdentity, ProcessState, Signal};
use labrys_nemesis::{DiskError, MemoryLimitRecord, errors_file, memory_limits_file, points_file};
use labrys_testbed::lifecycle::{lines_of, read_if_present};
use labrys_testbed::process::wait_for;
use rustix::fs::{Access, access};
use rustix::io::Errno;

pub use self::excuses::{MemoryErrors, NodeExit};
pub use self::intents::{Excuse, Excused, Intents};
pub(super) use self::long_logs::LongLogs;
use super::Unhealthy;

/// Time for a signal to take effect. It takes microseconds, unless the machine is overloaded.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for a daemon to exit after SIGTERM before it is killed. A longer time lets a slow shutdown
/// finish, but delays every run of a system that ignores the signal.
const GRACEFUL_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A node's host, directories and daemon.
pub struct NodeProcess {
    pub host: Arc<dyn Host>,
    /// The node's directory, in which the host also keeps its state.
    pub directory: PathBuf,
    /// The directory for the daemon's durable data.
    pub data_directory: PathBuf,
    /// How the description starts it. See also [`Processes::spec`].
    pub spec: DaemonSpec,
    pub restart: RestartPolicy,
}

/// The daemons of a cluster, in node order.
pub struct Processes {
    pub nodes: Vec<NodeProcess>,
    /// Whether they run on this machine, and so share the harness's clock.
    pub are_local: bool,
    /// The meaning of their exit codes.
    pub exits: Exits,
    /// The meaning of the lines in their logs.
    pub logs: LogPatterns,
    pub memory_errors: MemoryErrors,
    /// When the cluster first became ready.
    pub set_up_at: OnceLock<SystemTime>,
    /// When the harness began to stop the nodes.
    pub torn_down_at: OnceLock<SystemTime>,
    pub long_logs: LongLogs,
    pub intents: Intents,
}

/// The most that is read of a file of assertions. An SDK writes a few lines for each assertion.
pub const MAX_ASSERTION_BYTES: u64 = 64 << 20;

/// Returns the outcomes of the assertions in what `writer` has written, and a doubt if that is more
/// than the limit.
pub fn assertions_in(writer: &str, written: &[u8]) -> Vec<Observation> {
    let mut found = oracles::assertions(writer, &String::from_utf8_lossy(written));
    if written.len() as u64 > MAX_ASSERTION_BYTES {
        let reason = format!(
            "{writer} has written more than {} MiB of assertions, and the rest is not read. Report \
             each assertion only when its outcome is new",
            MAX_ASSERTION_BYTES >> 20
        );
        let unknown = Validity::Unknown(UnknownKind::Limit);
        found.push(Observation::check_result("complete-assertions", unknown, &reason));
    }
    found
}

/// Log lines shown in an error message: about one screen.
const SHOWN_LINES: usize = 20;

/// The common reasons why a program that starts in the user's shell does not start as a node.
const START_HINTS: &str = "If it needs a variable of your environment, see that it is \
    set, and name it in the description: pass-environment = [\"NAME\"]\n\
    If it refuses root, or cannot change its user, add: user = \"nobody\"\n";

/// Log lines recorded in the history. Many are needed, because a register dump and a stack trace
/// may follow the line that gives the cause of a crash.
const RECORDED_LINES: usize = 100;

/// Log lines in which the cause of a crash is sought. A dump of all threads, or of a large object,
/// takes thousands.
const SEARCHED_LINES: usize = 20_000;

/// The most that those lines may take.
const SEARCHED_BYTES: usize = 4 << 20;

/// How much of a line is recorded. A log of JSON may have a whole stack trace in one.
const MAX_LINE_CHARS: usize = 8_000;

/// Returns the last lines of a log, replacing invalid UTF-8. If the crash report begins before
/// those lines, its first lines are prepended.
pub(super) fn last_lines(log: &[u8]) -> Vec<String> {
    let mut lines: Vec<String> =
        String::from_utf8_lossy(&log[log.len().saturating_sub(SEARCHED_BYTES)..])
            .lines()
            .rev()
            .take(SEARCHED_LINES)
            .map(|line| line.chars().take(MAX_LINE_CHARS).collect())
            .collect();
    lines.reverse();
    let start = lines.len().saturating_sub(RECORDED_LINES);
    let report = report_position(&lines).unwrap_or(start).min(start);
    [&lines[report..start.min(report + SHOWN_LINES)], &lines[start..]].concat()
}

/// If death by this signal indicates that the environment is to blame, returns the likely cause.
/// The OOM killer sends SIGKILL, and resource limits send SIGXFSZ and SIGXCPU.
fn external_signal_cause(number: i32) -> Option<&'static str> {
    use nix::sys::signal::Signal;
    Some(match Signal::try_from(number).ok()? {
        Signal::SIGKILL => "another process killed it, or the machine ran out of memory",
        Signal::SIGXFSZ => "it exceeded this machine's file size limit",
        Signal::SIGXCPU => "it exceeded this machine's CPU time limit",
        Signal::SIGTERM | Signal::SIGINT | Signal::SIGHUP | Signal::SIGQUIT => {
            "another process terminated it"
        }
        _ => return None,
    })
}

impl Processes {
    /// Starts the daemon, unless the node is absent.
    pub fn start(&self, node: usize) -> Result<()> {
        if self.is_present(node) {
            self.nodes[node].host.start_daemon(&self.spec(node))?;
        }
        Ok(())
    }

    /// Returns the daemon if it is alive.
    pub fn live_daemon(&self, node: usize) -> Result<Option<ProcessIdentity>> {
        let host = &self.nodes[node].host;
        let Some(daemon) = host.daemon()? else { return Ok(None) };
        Ok((host.process_state(daemon)? != ProcessState::Gone).then_some(daemon))
    }

    pub fn kill(&self, node: usize) -> Result<()> {
        self.signal_and_wait(node, Signal::Kill, &[ProcessState::Gone], SIGNAL_TIMEOUT)
    }

    /// Stops the daemon with SIGTERM, or SIGKILL after a timeout. Afterwards [`Processes::exits`]
    /// includes the exit.
    pub fn tear_down(&self, node: usize) -> Result<()> {
        // A stopped process does not handle SIGTERM.
        let active = [ProcessState::Running, ProcessState::Gone];
        self.signal_and_wait(node, Signal::Continue, &active, SIGNAL_TIMEOUT)?;
        let Some(daemon) = self.live_daemon(node)? else { return Ok(()) };
        if self
            .signal_and_wait(node, Signal::Terminate, &[ProcessState::Gone], GRACEFUL_STOP_TIMEOUT)
            .is_err()
        {
            self.kill(node)?;
        }
        self.wait_for_exit_record(node, daemon)
    }

    /// Waits for the daemon's parent to reap it and log the exit.
    fn wait_for_exit_record(&self, node: usize, daemon: ProcessIdentity) -> Result<()> {
        let is_recorded = || {
            anyhow::Ok(
                self.exits(node)?.iter().any(|exit| exit.daemon.process == daemon).then_some(()),
            )
        };
        match wait_for(SIGNAL_TIMEOUT, is_recorded)? {
            Some(()) => Ok(()),
            None => Err(self.process_error(
                node,
                daemon.pid,
                "it exited, but the exit was not recorded",
            )),
        }
    }

    /// Returns why the environment is to blame for an exit. Returns `None` if the exit was expected
    /// or is the system's fault.
    pub fn environment_cause(&self, exit: &NodeExit) -> Option<&str> {
        match (exit.excuse.is_some(), exit.daemon.exit_code, exit.daemon.killed_by) {
            (true, ..) => None,
            (false, Some(code), _) => self.exits.environment_cause(code),
            (false, None, Some(signal)) => external_signal_cause(signal),
            (false, None, None) => {
                Some("its exit was not observed: the agent that started it had exited")
            }
        }
    }

    /// Returns the log of the I/O points that the node has reached, oldest first. Empty if the log
    /// cannot be read.
    pub fn io_points(&self, node: usize) -> Vec<String> {
        let NodeProcess { host, spec, .. } = &self.nodes[node];
        let list = spec
            .disk_file
            .as_ref()
            .and_then(|file| read_if_present(host.as_ref(), &points_file(file)).ok());
        String::from_utf8_lossy(&list.unwrap_or_default()).lines().map(str::to_owned).collect()
    }

    /// Returns whether a process of the node has received injected errors or corrupt data.
    pub(super) fn had_disk_errors(&self, node: usize) -> Result<bool> {
        Ok(self.disk_errors(node)?.iter().any(|error| !error.is_killed))
    }

    /// Returns a record of each process that a disk fault has hit on this node.
    pub(super) fn disk_errors(&self, node: usize) -> Result<Vec<DiskError>> {
        let NodeProcess { host, spec, .. } = &self.nodes[node];
        let Some(command_file) = &spec.disk_file else { return Ok(Vec::new()) };
        Ok(lines_of(host.as_ref(), &errors_file(command_file))?)
    }

    /// Returns the processes whose memory the nemesis limited, and until when.
    fn memory_limited_processes(&self, node: usize) -> Result<Vec<MemoryLimitRecord>> {
        let NodeProcess { host, spec, .. } = &self.nodes[node];
        Ok(lines_of(host.as_ref(), &memory_limits_file(&spec.directory))?)
    }

    /// Restarts daemons that exited because of a disk fault, a memory limit, a failpoint or a
    /// user's program. The nemesis cannot always do this itself, because a daemon sometimes exits
    /// after the fault has already been undone.
    pub fn restart_after_faults(&self) -> Result<()> {
        for node in 0..self.nodes.len() {
            let Some(daemon) = self.nodes[node].host.daemon()? else { continue };
            let exits = self.exits(node)?;
            let limited = self.memory_limited_processes(node)?;
            let Some(position) = exits.iter().position(|exit| exit.daemon.process == daemon) else {
                continue;
            };
            let NodeExit { daemon: exit, excuse: Some(excuse) } = &exits[position] else {
                continue;
            };
            let was_limited = limited.iter().any(|line| line.process == daemon);
            // Labrys may also have signalled it, so its excuse does not tell.
            let was_asked = self.permitted(node, position, exit).is_some()
                || self.has_obeyed_sigterm(exit)
                || matches!(excuse, ExitExcuse::Failpoint | ExitExcuse::Removed);
            if was_limited || was_asked || self.matches_disk_exit(exit) {
                self.start(node)?;
            }
        }
        Ok(())
    }

    /// Returns the outcomes of the assertions that the node's processes have written.
    pub fn assertions(&self, node: usize) -> Result<Vec<Observation>> {
        Ok(assertions_in(self.nodes[node].host.name(), &self.sdk_bytes(node)?))
    }

    /// Returns what the node's processes have written through an Antithesis SDK, or in place of
    /// one.
    pub fn sdk_output(&self, node: usize) -> Result<String> {
        Ok(String::from_utf8_lossy(&self.sdk_bytes(node)?).into_owned())
    }

    /// Returns a little more than [`MAX_ASSERTION_BYTES`] of each file at most.
    fn sdk_bytes(&self, node: usize) -> Result<Vec<u8>> {
        let NodeProcess { host, directory, .. } = &self.nodes[node];
        let mut all = Vec::new();
        for name in [oracles::ASSERTIONS_ARCHIVE].into_iter().chain(oracles::ASSERTION_FILES) {
            let file = directory.join(name);
            // Most nodes write none. Unlike `open`, this call does not stop in the simulator.
            if host.is_supervised() && access(&file, Access::EXISTS) == Err(Errno::NOENT) {
                continue;
            }
            match host.read_part(&file, 0, MAX_ASSERTION_BYTES + 1) {
                Err(HostError::File { source, .. }) if source.kind() == ErrorKind::NotFound => {}
                part => all.extend(part?),
            }
            all.push(b'\n');
        }
        Ok(all)
    }

    /// Returns the byte ranges of the node's log that were written by daemons that crashed.
    pub fn logs_of_crashes(&self, node: usize) -> Result<Vec<Range<u64>>> {
        Ok(self.crashes(node)?.into_iter().map(|exit| exit.daemon.log_range).collect())
    }

    /// Returns the exits with a nonzero code or by a signal other than SIGKILL and SIGTERM, even if
    /// a fault made them expected.
    pub fn crashes(&self, node: usize) -> Result<Vec<NodeExit>> {
        use nix::sys::signal::Signal::{SIGKILL, SIGTERM};
        let is_crash = |NodeExit { daemon: exit, .. }: &NodeExit| {
            exit.exit_code.is_some_and(|code| code != 0)
                || exit
                    .killed_by
                    .is_some_and(|signal| ![SIGKILL as i32, SIGTERM as i32].contains(&signal))
        };
        Ok(self.exits(node)?.into_iter().filter(is_crash).collect())
    }

    /// Fails if the daemon exited unexpectedly, since waiting for it would be pointless. A daemon
    /// that the nemesis killed does not count: it will be restarted.
    pub fn ensure_not_crashed(&self, node: usize) -> Result<()> {
        let host = &self.nodes[node].host;
        let spec = self.spec(node);
        let Some(daemon) = host.daemon()? else { return Ok(()) };
        let exits = self.exits(node)?;
        let is_its_crash =
            |exit: &&NodeExit| exit.daemon.process == daemon && exit.excuse.is_none();
        let Some(exit) = exits.iter().find(is_its_crash) else { return Ok(()) };
        if self.set_up_at.get().is_some() && self.nodes[node].restart.covers(&exit.daemon) {
            return Ok(());
        }
        let name = host.name();
        let status = exit.daemon.status();
        let environment =
            self.environment_cause(exit).map(|why| format!(": {why}")).unwrap_or_default();
        let command = [&[spec.program.display().to_string()][..], &spec.args].concat().join(" ");
        let lines = last_lines(&self.log(node)?);
        let shown = &lines[lines.len().saturating_sub(SHOWN_LINES)..];
        let shown: String = shown.iter().map(|line| format!("\n    {line}")).collect();
        let hint = if self.set_up_at.get().is_none() { START_HINTS } else { "" };
        Err(Unhealthy(format!(
            "{name} exited unexpectedly ({status}{environment}). Command: {command}\n{hint}\
             Last lines of {}:{}",
            spec.log_file.display(),
            if shown.is_empty() { " (empty)" } else { &shown }
        ))
        .into())
    }

    /// Signals the daemon if it is alive, and waits until it is in one of the `wanted` states.
    fn signal_and_wait(
        &self,
        node: usize,
        signal: Signal,
        wanted: &[ProcessState],
        within: Duration,
    ) -> Result<()> {
        let host = &self.nodes[node].host;
        let Some(daemon) = self.live_daemon(node)? else { return Ok(()) };
        if let Err(error) = host.signal(daemon, signal) {
            // It may have exited in the meantime.
            let is_gone = host.process_state(daemon)? == ProcessState::Gone;
            return if is_gone && wanted.contains(&ProcessState::Gone) {
                Ok(())
            } else {
                Err(error.into())
            };
        }
        let is_as_wanted =
            || Ok::<_, HostError>(wanted.contains(&host.process_state(daemon)?).then_some(()));
        if wait_for(within, is_as_wanted)?.is_some() {
            return Ok(());
        }
        let detail = format!("{signal:?} had no effect within {} s", within.as_secs());
        Err(self.process_error(node, daemon.pid, &detail))
    }

    fn process_error(&self, node: usize, pid: i32, detail: &str) -> anyhow::Error {
        let host = self.nodes[node].host.name().to_owned();
        HostError::Process { host, pid, detail: detail.to_owned() }.into()
    }
}

#[cfg(test)]
mod tests {
    use labrys_testbed::LocalHost;
    use labrys_testbed::lifecycle::{self, DaemonExit};

    use super::*;

    fn processes(nodes: Vec<NodeProcess>, exits: Exits) -> Processes {
        let long_logs = LongLogs::searching(vec!["^panic: ".to_owned()], nodes.len());
        Processes {
            nodes,
            are_local: true,
            exits,
            logs: LogPatterns::default(),
            memory_errors: MemoryErrors::default(),
            set_up_at: OnceLock::new(),
            torn_down_at: OnceLock::new(),
            intents: Intents::default(),
            long_logs,
        }
    }

    #[test]
    fn external_signals_are_environment_failures_and_crashes_are_not() {
        let exits = toml::from_str("environment = { 6 = 'the disk is full' }").expect("exits");
        let processes = processes(Vec::new(), exits);
        let fault = |expected, exit_code, killed_by| {
            let process = ProcessIdentity { pid: 1, start_ticks: 1 };
            let daemon = DaemonExit {
                process,
                exit_code,
                killed_by,
                expected,
                got_sigterm: false,
                unix_ms: 0,
                log_range: 0..0,
            };
            let excuse = expected.then_some(ExitExcuse::Signalled);
            processes.environment_cause(&NodeExit { daemon, excuse }).is_some()
        };
        for from_outside in [1, 2, 3, 9, 15, 24, 25] {
            assert!(fault(false, None, Some(from_outside)), "{from_outside}");
        }
        for crash in [4, 5, 6, 7, 8, 11, 31] {
            assert!(!fault(false, None, Some(crash)), "{crash}");
        }
        assert!(fault(false, Some(6), None) && !fault(false, Some(101), None));
        assert!(!fault(true, None, Some(9)), "an expected exit is not a failure");
    }

    #[test]
    fn last_lines_handles_any_length_and_invalid_utf8() {
        assert_eq!(last_lines(b""), Vec::<String>::new());
        assert_eq!(last_lines("x\n".repeat(RECORDED_LINES).as_bytes()).len(), RECORDED_LINES);
        let lines = last_lines(&[b"a\n".repeat(RECORDED_LINES), b"\xff".to_vec()].concat());
        assert_eq!(lines[RECORDED_LINES - 2..], ["a", "\u{fffd}"]);
        assert_eq!(last_lines(&vec![b'x'; 2 * SEARCHED_BYTES]), ["x".repeat(MAX_LINE_CHARS)]);
    }

    #[test]
    fn the_error_before_a_long_dump_is_kept() {
        let log = format!(
            "ready\nerror: no database\n    at connect {{\n{}}}\nNode.js v24.16.0",
            "  field: 1,\n".repeat(900)
        );
        let lines = last_lines(log.as_bytes());
        assert_eq!(lines[report_position(&lines).expect("an error")], "error: no database");
        assert!(lines.len() < 2 * RECORDED_LINES);
    }

    fn one_node(directory: &std::path::Path, exits: Exits) -> Processes {
        let host =
            LocalHost::of_this_machine("n1", [127, 0, 0, 1].into(), directory).expect("a host");
        let directory = directory.to_owned();
        let spec = DaemonSpec {
            directory: directory.clone(),
            log_file: directory.join("log"),
            ..DaemonSpec::default()
        };
        let node = NodeProcess {
            host: Arc::new(host),
            data_directory: directory.clone(),
            directory,
            spec,
            restart: RestartPolicy::default(),
        };
        processes(vec![node], exits)
    }

    #[labrys_prerequisites::capped(400)]
    #[test]
    fn a_long_log_keeps_its_violations_and_says_when_it_cannot() {
        use std::os::unix::fs::FileExt as _;

        use labrys_sanitize::excess::LIMIT_BYTES;
        use labrys_sanitize::output::BACKLOG_BYTES;

        let directory = tempfile::tempdir().expect("a directory");
        let processes = one_node(directory.path(), Exits::default());
        let file = std::fs::File::create(directory.path().join("log")).expect("a file");
        let offset = LIMIT_BYTES + (1 << 20);
        file.write_all_at(b"\npanic: late\n", offset - 1).expect("written");
        let log = processes.log(0).expect("a log");
        let position = processes.position_in_log(0, offset).expect("a position") as usize;
        assert_eq!(&log[position..], b"panic: late\n");
        assert!((position as u64) < LIMIT_BYTES + (64 << 10));
        assert_eq!(processes.doubt_of_log(0), None);

        file.set_len(2 * BACKLOG_BYTES).expect("a hole");
        processes.keep_up_with_log(0, offset);
        assert!(processes.doubt_of_log(0).is_some());
    }

    #[test]
    fn an_exit_with_zero_is_expected_only_if_the_node_logged_its_removal() {
        let root = tempfile::tempdir().expect("a directory");
        let processes =
            one_node(root.path(), toml::from_str("removed = 'was removed'").expect("exits"));
        let is_expected = |log: &str, code: i32| {
            let start = r#"{"event":"start","pid":7,"start_ticks":9,"unix_ms":0}"#;
            let exit = format!(
                concat!(
                    r#"{{"event":"exit","pid":7,"start_ticks":9,"#,
                    r#""exit_code":{code},"killed_by":null,"unix_ms":1}}"#,
                ),
                code = code
            );
            std::fs::write(root.path().join(lifecycle::LIFECYCLE), format!("{start}\n{exit}\n"))
                .expect("written");
            std::fs::write(root.path().join("log"), log).expect("written");
            processes.exits(0).expect("recorded")[0].excuse == Some(ExitExcuse::Removed)
        };
        assert!(is_expected("this member was removed\n", 0));
        assert!(!is_expected("this member was removed\n", 2) && !is_expected("ready\n", 0));
    }

    #[test]
    fn a_reason_to_give_up_excuses_no_memory_error_and_a_disk_error_excuses_all() {
        use ExitExcuse::{Allowed, BrokenFault, ChangedStart, DiskError};
        let code = |code: i32| format!(r#""exit_code":{code},"killed_by":null"#);
        let signal = |signal: i32| format!(r#""exit_code":null,"killed_by":{signal}"#);
        let ends = [
            (code(1), "no storage", true),
            (code(2), "panic: no storage", true),
            (signal(6), "Assertion `ok' failed", true),
            (code(1), "==7==ERROR: LeakSanitizer: detected memory leaks", true),
            (signal(11), "", false),
            (signal(7), "", false),
            (signal(4), "", false),
            (code(139), "", false),
            (code(1), "==7==ERROR: AddressSanitizer: heap-use-after-free", false),
            (code(66), "WARNING: DATA RACE", false),
            (signal(6), "a.c:4:2: runtime error: signed integer overflow", false),
            (code(2), "panic: nil\n[signal SIGSEGV: segmentation violation code=0x1]", false),
            (signal(6), "#  SIGSEGV (0xb) at pc=0x7f, pid=7", false),
        ];
        for (excused, reason) in [
            (Some(Excused::MayExit), Allowed),
            (Some(Excused::ChangedStart), ChangedStart),
            (Some(Excused::BrokenFault), BrokenFault),
            (None, DiskError),
        ] {
            for (status, log, has_given_up) in &ends {
                let root = tempfile::tempdir().expect("a directory");
                let write = |name: &str, text: &str| {
                    std::fs::write(root.path().join(name), text).expect("written");
                };
                let mut processes = one_node(root.path(), Exits::default());
                processes.logs.allowed.push("LeakSanitizer".to_owned());
                if let Some(excused) = excused {
                    processes.excuse(0, excused).expect("an excuse");
                } else {
                    processes.nodes[0].spec.disk_file = Some(root.path().join("disk.json"));
                    write("disk.json.errors", r#"{"pid":7,"fault_id":1}"#);
                }
                let process = r#""pid":7,"start_ticks":9,"unix_ms":0"#;
                let start = format!(r#"{{"event":"start",{process}}}"#);
                let exit = format!(r#"{{"event":"exit",{process},{status}}}"#);
                write(lifecycle::LIFECYCLE, &format!("{start}\n{exit}\n"));
                write("log", log);
                let expected = (*has_given_up || reason == DiskError).then_some(reason);
                assert_eq!(processes.exits(0).expect("exits")[0].excuse, expected, "{exit} {log}");
            }
        }
    }

    #[test]
    fn an_exit_is_expected_only_during_a_memory_limit() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path();
        let processes = one_node(directory, Exits::default());
        let killed = r#"{"event":"start","pid":7,"start_ticks":9,"unix_ms":0}
{"event":"exit","pid":7,"start_ticks":9,"exit_code":null,"killed_by":9,"unix_ms":50000}
"#;
        std::fs::write(directory.join(lifecycle::LIFECYCLE), killed).expect("written");
        let is_expected = |lines: &[&str]| {
            std::fs::write(memory_limits_file(directory), lines.join("\n")).expect("written");
            processes.exits(0).expect("noted")[0].excuse == Some(ExitExcuse::MemoryLimit)
        };
        let begun = r#"{"pid":7,"start_ticks":9}"#;
        let until = |ms: u64| format!(r#"{{"pid":7,"start_ticks":9,"until_unix_ms":{ms}}}"#);
        assert!(is_expected(&[begun]), "the limit is still in force");
        assert!(is_expected(&[begun, &until(50_001)]) && is_expected(&[begun, &until(49_000)]));
        assert!(!is_expected(&[begun, &until(40_000)]), "long after the limit was lifted");
        assert!(is_expected(&[begun, &until(40_000), begun]), "it was limited again");
        assert!(!is_expected(&[begun, &until(0)]), "it never hit the limit");
        assert!(!is_expected(&[r#"{"pid":7,"start_ticks":8}"#]), "that was another process");
    }
}
