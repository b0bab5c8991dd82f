//! The nemesis as a child process.

use std::collections::BTreeMap;
use std::io::{BufReader, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result};
use labrys_faults::types::{FaultReport, Request};
use labrys_nemesis::{
    ClientError, NemesisClient, Programs, RunTag, ServeConfig, Timeouts, ignore_terminal_signals,
    serve, start_high_priority_session,
};
use labrys_testbed::process::{lock, wait_for};
use labrys_testbed::{FaultLink, NetnsTestbedConfig, hosts_from};
use serde::{Deserialize, Serialize};

/// The contents of the nemesis process's setup file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NemesisSetup {
    /// The tag on everything that the nemesis creates on hosts.
    pub run_tag: RunTag,
    /// The write-ahead journal of faults.
    pub journal: PathBuf,
    /// The machines.
    pub testbed: NetnsTestbedConfig,
}

/// Time for the nemesis to respond to a request. The timeouts inside the nemesis are much shorter,
/// and the interpreter's timeout for a nemesis operation is longer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(50);

/// Time for the nemesis to exit after its input is closed. Generous, because it undoes its
/// remaining faults first.
pub(super) const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct NemesisProcess {
    child: Child,
    client: Mutex<NemesisClient<BufReader<UnixStream>, UnixStream>>,
}

impl NemesisProcess {
    /// Starts `labrys nemesis-process --setup FILE` from this executable, so the versions always
    /// match.
    pub fn start(
        setup: &NemesisSetup,
        setup_file: &Path,
        log_file: &Path,
    ) -> Result<NemesisProcess> {
        std::fs::write(setup_file, serde_json::to_vec_pretty(setup)?)?;
        let log = labrys_sanitize::output::open(log_file)?;
        let mut command = Command::new("/proc/self/exe");
        command.args(["nemesis-process", "--setup"]).arg(setup_file).stderr(log);
        command.envs(labrys_sanitize::secrets::environment());
        command.envs([labrys_sanitize::output::environment()]);
        Ok(NemesisProcess::spawn(command, RESPONSE_TIMEOUT)?)
    }

    /// Spawns `command` with sockets as its standard input and output. Unlike pipes, they support
    /// timeouts.
    pub fn spawn(
        mut command: Command,
        response_timeout: Duration,
    ) -> std::io::Result<NemesisProcess> {
        let (input, child_input) = UnixStream::pair()?;
        let (output, child_output) = UnixStream::pair()?;
        input.set_write_timeout(Some(response_timeout))?;
        output.set_read_timeout(Some(response_timeout))?;
        let child = command
            .stdin(OwnedFd::from(child_input))
            .stdout(OwnedFd::from(child_output))
            .spawn()?;
        Ok(NemesisProcess {
            child,
            client: Mutex::new(NemesisClient::new(BufReader::new(output), input)),
        })
    }
}

impl FaultLink for NemesisProcess {
    fn request(&self, request: Request) -> Result<Vec<FaultReport>, ClientError> {
        lock(&self.client).call(&request)
    }

    fn is_concurrent(&self) -> bool {
        false
    }

    /// Closes the input of the nemesis, and waits for the nemesis to undo its faults and exit.
    /// Kills it after `within`.
    fn finish(self: Box<Self>, within: Duration) -> std::io::Result<()> {
        let NemesisProcess { mut child, client } = *self;
        drop(client);
        match wait_for(within, || child.try_wait())? {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(std::io::Error::other(format!(
                "it exited with {status}; see internal/nemesis.log"
            ))),
            None => {
                child.kill()?;
                child.wait()?;
                let detail = format!(
                    "it had not exited after {:.1} s, and was killed",
                    within.as_secs_f64()
                );
                Err(std::io::Error::new(ErrorKind::TimedOut, detail))
            }
        }
    }
}

/// Applies faults, and undoes them when standard input closes, e.g. because the harness was killed.
pub fn serve_nemesis(setup: &Path, programs: Programs) -> Result<()> {
    // This fails if the process is a process group leader. The process then continues at normal
    // priority.
    let _ = start_high_priority_session();
    ignore_terminal_signals().context("detaching from the terminal")?;
    let text = std::fs::read(setup).with_context(|| setup.display().to_string())?;
    let setup: NemesisSetup =
        serde_json::from_slice(&text).with_context(|| setup.display().to_string())?;
    let config = ServeConfig {
        run_tag: setup.run_tag,
        journal: setup.journal,
        testbed: serde_json::to_value(&setup.testbed)?,
        daemons: BTreeMap::new(),
        programs,
        timeouts: Timeouts::default(),
    };
    serve(config, hosts_from(&setup.testbed)?, std::io::stdin(), std::io::stdout())?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nemesis_that_does_not_exit_is_killed() {
        let mut command = Command::new("sleep");
        command.arg("1000");
        let process = NemesisProcess::spawn(command, RESPONSE_TIMEOUT).expect("sleep");
        let error = Box::new(process)
            .finish(Duration::from_millis(20))
            .expect_err("the process does not exit");
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }
}
