//! [`RunningProcess`]: a node's process that Labrys did not start: how it is found, and started again after a kill.

use std::time::{Duration, Instant};

use labrys_nemesis::{Host, HostError, ProcessIdentity, ProcessState};
use serde::{Deserialize, Serialize};

use super::LocalHost;
use crate::agent::MARK;
use crate::process;

/// How long the command that starts the process may take. A fault must be undone within 50 s.
const STARTED_WITHIN: Duration = Duration::from_secs(20);

/// How long the process may take to be there once that command has ended.
const FOUND_WITHIN: Duration = Duration::from_secs(10);
const BETWEEN_CHECKS: Duration = Duration::from_millis(50);

/// Commands for a process of others, which a shell runs on its machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct RunningProcess {
    /// Prints the number of the process: `pidof -s etcd`, `cat /run/etcd.pid`.
    pub pid: String,
    /// Starts the process after a kill, and ends: `systemctl reset-failed etcd; systemctl start --no-block etcd`. Without it, there are no kills.
    pub restart: Option<String>,
}

impl RunningProcess {
    /// The process; `None` if it does not run, in which case such commands fail, or print nothing or 0.
    pub(crate) fn find(&self, host: &LocalHost) -> Result<Option<ProcessIdentity>, HostError> {
        let Ok(printed) = host.run("sh", &["-c", &self.pid]) else { return Ok(None) };
        let Some(word) = printed.split_ascii_whitespace().next() else { return Ok(None) };
        let pid: i32 = word.parse().map_err(|_| HostError::Command {
            host: host.name().to_owned(),
            command: self.pid.clone(),
            detail: format!("it printed `{word}`, which is not the number of a process"),
        })?;
        let start_ticks = Some(pid).filter(|pid| *pid > 0).and_then(process::start_ticks);
        Ok(start_ticks.map(|start_ticks| ProcessIdentity { pid, start_ticks }))
    }

    pub(crate) fn start(&self, host: &LocalHost) -> Result<ProcessIdentity, HostError> {
        let command = self.restart.clone().unwrap_or_default();
        // The agent ends all that has its mark, and waits for all that can write to its pipes. The process must stay.
        let script = format!("unset {MARK}; exec >> \"$0\" 2>&1; exec sh -c \"$1\"");
        let log = host.directory().join("restart.log");
        host.run_within(STARTED_WITHIN, "sh", &["-c", &script, &log.to_string_lossy(), &command])?;
        let deadline = Instant::now() + FOUND_WITHIN;
        loop {
            // A file may still have the number of the last one.
            if let Some(process) = self.find(host)?
                && host.process_state(process)? != ProcessState::Gone
            {
                return Ok(process);
            }
            if Instant::now() >= deadline {
                let detail = format!("`{}` finds no process after it; see {}", self.pid, log.display());
                return Err(HostError::Command { host: host.name().to_owned(), command, detail });
            }
            std::thread::sleep(BETWEEN_CHECKS);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use labrys_nemesis::{DaemonSpec, Signal};

    use super::*;

    /// A host in `directory` whose process is started by `sh start`, and writes its number to the file `pid`.
    fn host(directory: &Path) -> LocalHost {
        let script = "sleep 600 < /dev/null & echo $! > pid";
        std::fs::write(directory.join("start"), script).expect("written");
        let at = |command: &str| format!("cd '{}' && {command}", directory.display());
        let process = RunningProcess { pid: at("cat pid"), restart: Some(at("sh start")) };
        let host = LocalHost::of_this_machine("n1", [127, 0, 0, 1].into(), &directory.join("n1"));
        host.expect("a host").with_variable(MARK, "x").with_process(Some(process))
    }

    fn kill(host: &LocalHost, process: ProcessIdentity) {
        host.signal(process, Signal::Kill).expect("killed");
        let is_gone = || host.process_state(process).expect("asked") == ProcessState::Gone;
        assert!(process::eventually(FOUND_WITHIN, is_gone), "it is still there");
    }

    #[test]
    fn a_process_of_others_is_found_killed_and_started_again_without_a_mark() {
        let directory = tempfile::tempdir().expect("a directory");
        let host = host(directory.path());
        assert_eq!(host.daemon().expect("asked"), None, "there is no file `pid` yet");
        let first = host.start_daemon(&DaemonSpec::default()).expect("started");
        assert_eq!(host.daemon().expect("asked"), Some(first));
        let environment = std::fs::read(format!("/proc/{}/environ", first.pid)).expect("its environment");
        assert!(!String::from_utf8_lossy(&environment).contains(MARK), "the agent would end it");
        kill(&host, first);
        let second = host.start_daemon(&DaemonSpec::default()).expect("started again");
        assert_ne!(second, first);
        kill(&host, second);
    }

    #[test]
    fn a_paused_process_is_found_though_the_command_gets_no_answer_from_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let host = host(directory.path());
        let process = host.start_daemon(&DaemonSpec::default()).expect("started");
        host.signal(process, Signal::Stop).expect("paused");
        std::fs::remove_file(directory.path().join("pid")).expect("removed");
        assert_eq!(host.daemon().expect("asked"), Some(process), "it could not be continued");
        kill(&host, process);
        assert_eq!(host.daemon().expect("asked"), None);
    }

    #[test]
    fn a_command_that_prints_no_number_is_an_error_and_0_is_no_process() {
        let directory = tempfile::tempdir().expect("a directory");
        let printing = |text: &str| {
            let process = RunningProcess { pid: format!("echo {text}"), restart: None };
            let host = LocalHost::of_this_machine("n1", [127, 0, 0, 1].into(), directory.path());
            host.expect("a host").with_process(Some(process)).daemon().map_err(|error| error.to_string())
        };
        assert_eq!((printing("0"), printing("")), (Ok(None), Ok(None)));
        let problem = printing("active").expect_err("no number");
        assert!(problem.starts_with("n1: `echo active` failed: it printed `active`"), "{problem}");
    }
}
