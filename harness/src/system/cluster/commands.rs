//! The commands of a description.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use labrys_nemesis::{Host, HostError};

use super::Cluster;
use super::health::CHECK_TIMEOUT;
use crate::system::{NodeStatus, StatusSource};

/// How long a command may take that prepares a node.
const PREPARED_WITHIN: Duration = Duration::from_secs(120);

/// Starts a command in a directory, if the machine has it, and with further directories in `PATH`.
const START: &str = "cd \"$1\" 2> /dev/null; PATH=\"$2$PATH\"; shift 2; exec \"$@\"";

/// What the errors of commands say whose program or script is missing. Any other file may be one that a node has not written yet.
const MISSING: [&str; 4] = ["exit status: 126", "exit status: 127", "can't open file", "Cannot find module"];

/// A command of the description, for a node.
#[derive(Clone)]
pub(super) struct CommandLine {
    words: Vec<String>,
    directory: String,
    /// Directories with the system's programs, each with a colon behind it.
    programs: String,
}

impl Cluster {
    /// A command of the description for `node`, which starts in the directory of the description, as clients do.
    pub(super) fn line(&self, node: usize, line: &[String]) -> CommandLine {
        let directories = present(&self.system.description.program_directories);
        let variables = &self.endpoints.variables[node];
        CommandLine {
            words: variables.fill_line(line),
            directory: variables.fill("{system}"),
            programs: if directories.is_empty() { directories } else { directories + ":" },
        }
    }

    /// The same for a command that prepares the node: it starts in the directory of the node, as the node does.
    pub(super) fn preparing_line(&self, node: usize, line: &[String]) -> CommandLine {
        let directory = self.endpoints.variables[node].fill("{directory}");
        CommandLine { directory, ..self.line(node, line) }
    }
}

impl CommandLine {
    /// Runs it to its end. An error names it as the description does.
    pub fn run(&self, host: &dyn Host, within: Duration) -> Result<(), HostError> {
        let start = ["-c", START, "sh", &self.directory, &self.programs];
        let args: Vec<&str> = start.into_iter().chain(self.words.iter().map(String::as_str)).collect();
        match host.run_within(within, "sh", &args) {
            Ok(_) => Ok(()),
            Err(HostError::Command { host, detail, .. }) => {
                Err(HostError::Command { host, command: self.words.join(" "), detail })
            }
            Err(error) => Err(error),
        }
    }
}

/// Whether a command that ended with this error will never succeed.
pub(super) fn is_missing(error: &HostError) -> bool {
    let HostError::Command { detail, .. } = error else { return false };
    MISSING.iter().any(|words| detail.contains(words))
}

pub(super) struct LeadsCommand {
    pub host: Arc<dyn Host>,
    pub line: CommandLine,
    pub last: Option<(Instant, NodeStatus)>,
}

/// A command costs more than a question to a protocol.
const BETWEEN_COMMANDS: Duration = Duration::from_millis(500);

#[async_trait]
impl StatusSource for LeadsCommand {
    async fn status(&mut self, _digest_at: Option<u64>, timeout: Duration) -> Result<NodeStatus, String> {
        if let Some((at, status)) = &self.last
            && at.elapsed() < BETWEEN_COMMANDS
        {
            return Ok(status.clone());
        }
        let (host, line) = (Arc::clone(&self.host), self.line.clone());
        // On a busy machine, an interpreter has not even started in the time that a protocol gets.
        let run = move || line.run(host.as_ref(), timeout.max(CHECK_TIMEOUT)).is_ok();
        let leads = tokio::task::spawn_blocking(run).await.map_err(|error| error.to_string())?;
        let status = NodeStatus { member: 1, leader: leads.then_some(1), ..NodeStatus::default() };
        self.last = Some((Instant::now(), status.clone()));
        Ok(status)
    }
}

/// Those of the directories that are there, as `PATH` has them.
pub(crate) fn present(directories: &[PathBuf]) -> String {
    let there = directories.iter().filter(|directory| directory.is_dir());
    there.map(|directory| directory.to_string_lossy().into_owned()).collect::<Vec<_>>().join(":")
}

pub(super) fn run_all(host: &dyn Host, lines: &[CommandLine]) -> Result<(), HostError> {
    lines.iter().try_for_each(|line| line.run(host, PREPARED_WITHIN))
}

#[cfg(test)]
mod tests {
    use super::*;
    use labrys_testbed::LocalHost;

    #[test]
    fn a_command_starts_in_its_directory_and_its_error_names_it_as_the_description_does() {
        let root = tempfile::tempdir().expect("a directory");
        let host = LocalHost::of_this_machine("n1", [127, 0, 0, 1].into(), root.path()).expect("a host");
        let run = |words: &[&str], directory: &str| {
            let words = words.iter().map(|word| (*word).to_owned()).collect();
            let line = CommandLine { words, directory: directory.to_owned(), programs: String::new() };
            line.run(&host, Duration::from_secs(60))
        };
        std::fs::write(root.path().join("client"), "").expect("written");
        let there = root.path().to_string_lossy();
        run(&["test", "-f", "client"], &there).expect("it is there");
        run(&["true"], "/nowhere").expect("another machine may not have the directory");
        let not_yet = run(&["cat", "pid"], &there).expect_err("no such file");
        assert!(!is_missing(&not_yet), "{not_yet}");
        let missing = run(&["my-db-ctl", "--ready"], &there).expect_err("no such program");
        assert!(is_missing(&missing), "{missing}");
        assert!(missing.to_string().starts_with("n1: `my-db-ctl --ready` failed: "), "{missing}");
    }
}
