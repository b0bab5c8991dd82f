//! [`RunningProcess`]: finds and restarts a node process that Labrys did not start.

use std::time::{Duration, Instant};

use labrys_config::inventory::RunningProcess;
use labrys_host::{Host, HostError, ProcessIdentity};

use super::LocalHost;
use crate::process;

/// Environment variable that marks every process an agent starts. Its value is the node's
/// directory.
pub(crate) const AGENT_MARKER: &str = "LABRYS_AGENT_DIRECTORY";

/// Timeout for the restart command. Undoing a fault may take at most 50 s in total.
const RESTART_TIMEOUT: Duration = Duration::from_secs(20);

/// Time for the process to appear after the restart command has exited.
const FIND_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which the restart of a container is requested again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Pause between lookups of the process, each of which starts a shell.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns whether a PID file has outlived a reboot, and now names a process of another program.
fn is_stale(host: &LocalHost, pid: i32) -> bool {
    let (Ok(boot_id), Ok(program)) = (crate::identity::boot_id(), process::executable(pid)) else {
        return false;
    };
    let program = program.to_string_lossy();
    // The package may have been upgraded since the process started.
    let program = program.trim_end_matches(" (deleted)");
    let file = host.directory().join("program.txt");
    match std::fs::read_to_string(&file).unwrap_or_default().split_once(' ') {
        Some((first_boot_id, first_program)) => {
            first_boot_id != boot_id && first_program != program
        }
        None => {
            // Ignore errors: the agent reports an unwritable directory separately.
            let _ = std::fs::write(file, format!("{boot_id} {program}"));
            false
        }
    }
}

/// Returns the process, or `None` if the command fails or prints nothing or 0.
pub(crate) fn find(
    commands: &RunningProcess,
    host: &LocalHost,
) -> Result<Option<ProcessIdentity>, HostError> {
    let Ok(printed) = host.outside().run("sh", &["-c", &commands.pid]) else { return Ok(None) };
    let Some(word) = printed.split_ascii_whitespace().next() else { return Ok(None) };
    let not_a_pid = || format!("it printed `{word}`, which is not a PID");
    let pid: i32 =
        word.parse().map_err(|_| HostError::command(host.name(), &commands.pid, not_a_pid()))?;
    Ok(if pid > 0 && !is_stale(host, pid) { ProcessIdentity::of(pid) } else { None })
}

pub(crate) fn start(
    commands: &RunningProcess,
    host: &LocalHost,
) -> Result<ProcessIdentity, HostError> {
    let command = commands.restart.clone().unwrap_or_default();
    // The process must outlive the agent. Unset the marker, because the agent kills every process
    // that has it during cleanup. Redirect the output, because the agent waits until a command's
    // pipes are closed.
    let script = format!("unset {AGENT_MARKER}; exec >> \"$0\" 2>&1; exec sh -c \"$1\"");
    let log = host.directory().join("restart.log");
    let arguments = ["-c", &script, &log.to_string_lossy(), &command];
    let restart = || host.outside().run_within(RESTART_TIMEOUT, "sh", &arguments).map(drop);
    // An engine that has not yet noticed the exit of a container ignores the command, and one that
    // is restarting it may refuse.
    let may_repeat = host.is_in_container();
    let mut restarted = if may_repeat { restart() } else { Ok(restart()?) };
    let deadline = Instant::now() + FIND_TIMEOUT;
    let mut restarted_at = Instant::now();
    loop {
        // A PID file may still name the previous process.
        if let Some(process) = find(commands, host)?
            && !host.is_gone(process)?
        {
            return Ok(process);
        }
        if Instant::now() >= deadline {
            restarted?;
            let detail =
                format!("`{}` found no process afterwards; see {}", commands.pid, log.display());
            return Err(HostError::command(host.name(), command, detail));
        }
        if may_repeat && restarted_at.elapsed() > REPEAT_INTERVAL {
            restarted = restart();
            restarted_at = Instant::now();
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use labrys_host::{DaemonSpec, ProcessState, Signal};

    use super::*;

    /// Returns a host whose process is started by `sh start` and writes its PID to the file `pid`.
    fn host(directory: &Path) -> LocalHost {
        let script = "sleep 600 < /dev/null & echo $! > pid";
        std::fs::write(directory.join("start"), script).expect("written");
        let at = |command: &str| format!("cd '{}' && {command}", directory.display());
        let process =
            RunningProcess { pid: at("cat pid"), restart: Some(at("sh start")), output: None };
        let host = LocalHost::of_this_machine("n1", [127, 0, 0, 1].into(), &directory.join("n1"));
        host.expect("a host").with_variable(AGENT_MARKER, "x").with_process(Some(process))
    }

    fn kill(host: &LocalHost, process: ProcessIdentity) {
        host.signal(process, Signal::Kill).expect("killed");
        let is_gone =
            || host.process_state(process).expect("the query succeeds") == ProcessState::Gone;
        assert!(process::eventually(FIND_TIMEOUT, is_gone), "the process did not exit");
    }

    #[test]
    fn an_external_process_is_restarted_without_the_marker() {
        let directory = tempfile::tempdir().expect("a directory");
        let host = host(directory.path());
        assert_eq!(host.daemon().expect("the query succeeds"), None, "there is no file `pid` yet");
        let first = host.start_daemon(&DaemonSpec::default()).expect("started");
        assert_eq!(host.daemon().expect("the query succeeds"), Some(first));
        let environment =
            std::fs::read(format!("/proc/{}/environ", first.pid)).expect("its environment");
        assert!(
            !String::from_utf8_lossy(&environment).contains(AGENT_MARKER),
            "the agent would kill a process with its marker"
        );
        kill(&host, first);
        let second = host.start_daemon(&DaemonSpec::default()).expect("started again");
        assert_ne!(second, first);
        kill(&host, second);
    }

    #[test]
    fn a_paused_process_is_found_even_if_the_command_fails() {
        let directory = tempfile::tempdir().expect("a directory");
        let host = host(directory.path());
        let process = host.start_daemon(&DaemonSpec::default()).expect("started");
        host.signal(process, Signal::Stop).expect("paused");
        std::fs::remove_file(directory.path().join("pid")).expect("removed");
        assert_eq!(
            host.daemon().expect("the query succeeds"),
            Some(process),
            "a paused process must be found, so that it can be resumed"
        );
        kill(&host, process);
        assert_eq!(host.daemon().expect("the query succeeds"), None);
    }

    #[test]
    fn non_numeric_output_is_an_error_and_zero_means_none() {
        let directory = tempfile::tempdir().expect("a directory");
        let printing = |text: &str| {
            let process =
                RunningProcess { pid: format!("echo {text}"), restart: None, output: None };
            let host = LocalHost::of_this_machine("n1", [127, 0, 0, 1].into(), directory.path());
            host.expect("a host")
                .with_process(Some(process))
                .daemon()
                .map_err(|error| error.to_string())
        };
        assert_eq!((printing("0"), printing("")), (Ok(None), Ok(None)));
        let problem = printing("active").expect_err("no number");
        assert!(problem.starts_with("n1: `echo active` failed: it printed `active`"), "{problem}");
    }
}
