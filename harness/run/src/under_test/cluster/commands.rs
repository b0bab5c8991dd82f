//! Runs the commands of a system description.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use labrys_catalog::description::{Description, Login, Question, Request};
use labrys_host::{Host, HostError, as_user};

use super::Cluster;
use crate::under_test::node::search_directories;
use crate::under_test::{Readiness, Unhealthy};

/// Timeout for the commands that prepare a node. Generous, because it only has to end a command
/// that hangs.
pub(super) const PREPARE_TIMEOUT: Duration = Duration::from_secs(600);

/// A shell script that changes to the directory `$1` if that exists, prepends `$2` to `PATH`, and
/// runs the remaining arguments.
const START: &str = "cd \"$1\" 2> /dev/null; PATH=\"$2$PATH\"; shift 2; exec \"$@\"";

/// What Python and Node.js say about a missing script. A general "no such file" may refer to a file
/// that the node has not written yet.
const MISSING_SCRIPT: [&str; 2] = ["can't open file", "Cannot find module"];

/// A description's command, expanded for one node.
#[derive(Clone)]
pub(in crate::under_test) struct CommandLine {
    pub words: Vec<String>,
    pub directory: String,
    /// Directories to prepend to `PATH`, each followed by a colon.
    pub programs: String,
}

impl Cluster {
    /// Begins to collect the output of the nodes, which must be on this machine.
    pub(crate) fn open_logs(&self) -> std::io::Result<()> {
        self.processes.open_logs()
    }

    /// Expands a command for `node`. Like clients, it runs in the description's directory.
    pub(super) fn line(&self, node: usize, line: &[String]) -> CommandLine {
        let variables = &self.variables[node];
        let directories = search_directories(&self.system, &self.settings, variables);
        CommandLine {
            words: variables.fill_line(line),
            directory: variables.fill("{system}"),
            programs: if directories.is_empty() { directories } else { directories + ":" },
        }
    }

    /// Expands a question for `node`.
    pub(super) fn health_check(&self, node: usize, question: &Question) -> HealthCheck {
        let fill = |request: &Request| Request {
            send: self.variables[node].fill(&request.send),
            expect: self.variables[node].fill_pattern(&request.expect),
            get: request.get.as_ref().map(|path| self.variables[node].fill(path)),
            ..request.clone()
        };
        match question {
            Question::Command(line) => HealthCheck::Command(
                Arc::clone(&self.processes.nodes[node].host),
                self.line(node, line),
            ),
            Question::Requests(requests) => HealthCheck::Requests {
                address: self.addresses[node].clone(),
                from: self.settings.observer_address,
                requests: requests.iter().map(fill).collect(),
                login: self.members[node].description.login.filled(&self.variables[node]),
            },
        }
    }

    /// Runs commands that set up `node`, in order. Each may take as long as `within`.
    pub(super) async fn run_all(
        &self,
        node: usize,
        lines: Vec<CommandLine>,
        within: Duration,
    ) -> Result<()> {
        for line in lines {
            let first_line = line.words.join(" ").lines().next().unwrap_or_default().to_owned();
            let _step =
                self.begin_step(format!("running `{first_line}` on {}", self.node_names()[node]));
            self.blocking(move |processes| {
                Ok(line.run(processes.nodes[node].host.as_ref(), within)?)
            })
            .await?;
        }
        Ok(())
    }

    /// Expands a `prepare` command. Like the daemon, it runs in the node's directory.
    pub(super) fn preparing_line(&self, node: usize, line: &[String]) -> CommandLine {
        let directory = self.variables[node].fill("{directory}");
        let mut line = CommandLine { directory, ..self.line(node, line) };
        line.words.splice(..0, as_user(self.members[node].description.user.as_deref()));
        line
    }
}

impl CommandLine {
    /// Returns the words that run the command with the system's programs in `PATH`.
    pub fn with_programs(self) -> Vec<String> {
        if self.programs.is_empty() {
            return self.words;
        }
        let start = ["sh", "-c", START, "sh", ".", &self.programs].map(str::to_owned);
        start.into_iter().chain(self.words).collect()
    }

    /// Runs the command to completion. An error message quotes the command without the shell
    /// wrapper.
    pub fn run(&self, host: &dyn Host, within: Duration) -> Result<(), HostError> {
        self.output(host, within).map(drop)
    }

    /// Like [`CommandLine::run`], and returns what the command has printed.
    pub fn output(&self, host: &dyn Host, within: Duration) -> Result<String, HostError> {
        let start = ["-c", START, "sh", &self.directory, &self.programs];
        let args: Vec<&str> =
            start.into_iter().chain(self.words.iter().map(String::as_str)).collect();
        match host.run_within(within, "sh", &args) {
            Err(HostError::Command { host, detail, exit_code, .. }) => {
                Err(HostError::Command { host, command: self.words.join(" "), detail, exit_code })
            }
            other => other,
        }
    }
}

/// Returns whether the command's program is missing, so that retrying is pointless.
pub(super) fn is_missing(error: &HostError) -> bool {
    let HostError::Command { detail, exit_code, .. } = error else { return false };
    matches!(exit_code, Some(126 | 127))
        || MISSING_SCRIPT.iter().any(|words| detail.contains(words))
}

/// A [`Question`], expanded for one node.
#[derive(Clone)]
pub(super) enum HealthCheck {
    Command(Arc<dyn Host>, CommandLine),
    Requests { address: String, from: Option<IpAddr>, requests: Vec<Request>, login: Login },
}

impl HealthCheck {
    /// Returns the answer. Fails if the program of a command is missing.
    pub async fn ask(self, within: Duration) -> Result<Readiness> {
        match self {
            HealthCheck::Command(host, line) => {
                match tokio::task::spawn_blocking(move || line.run(host.as_ref(), within)).await? {
                    Err(error) if is_missing(&error) => {
                        Err(Unhealthy(format!("{error}. Change this command in the description"))
                            .into())
                    }
                    outcome => Ok(outcome.map_err(|error| error.to_string())),
                }
            }
            HealthCheck::Requests { address, from, requests, login } => {
                for request in requests {
                    let outcome =
                        tokio::time::timeout(within, request.perform(&address, from, &login)).await;
                    if let Err(error) = outcome.unwrap_or_else(|_| Err(anyhow!("no reply"))) {
                        let sent = request.first_line();
                        return Ok(Err(format!(
                            "the node at {address} was asked `{sent}`: {error}"
                        )));
                    }
                }
                Ok(Ok(()))
            }
        }
    }
}

/// Returns `PATH` for a program on this machine, if the description adds directories to it.
pub(super) fn search_path(description: &Description) -> Option<String> {
    let existing = description.program_directories.iter().filter(|directory| directory.is_dir());
    let prefix: String = existing.map(|directory| format!("{}:", directory.display())).collect();
    (!prefix.is_empty()).then(|| prefix + &std::env::var("PATH").unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use labrys_testbed::LocalHost;

    use super::*;

    #[test]
    fn a_command_runs_in_its_directory_and_errors_hide_the_wrapper() {
        let root = tempfile::tempdir().expect("a directory");
        let host =
            LocalHost::of_this_machine("n1", [127, 0, 0, 1].into(), root.path()).expect("a host");
        let run = |words: &[&str], directory: &str| {
            let words = words.iter().map(|word| (*word).to_owned()).collect();
            let line =
                CommandLine { words, directory: directory.to_owned(), programs: String::new() };
            line.run(&host, Duration::from_secs(60))
        };
        std::fs::write(root.path().join("client"), "").expect("written");
        let existing = root.path().to_string_lossy();
        run(&["test", "-f", "client"], &existing).expect("it is there");
        run(&["true"], "/nowhere").expect("another machine may not have the directory");
        let not_yet = run(&["cat", "pid"], &existing).expect_err("no such file");
        assert!(!is_missing(&not_yet), "{not_yet}");
        let missing = run(&["my-db-ctl", "--ready"], &existing).expect_err("no such program");
        assert!(is_missing(&missing), "{missing}");
        assert!(missing.to_string().starts_with("n1: `my-db-ctl --ready` failed: "), "{missing}");
    }
}
