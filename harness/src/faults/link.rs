//! The nemesis as a child process.

use std::io::{BufReader, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::Result;
use labrys_nemesis::{ClientError, FaultReport, NemesisClient, Request};
use labrys_testbed::FaultLink;
use labrys_testbed::process::wait_for;

use super::NemesisSetup;
use crate::run_directory::RunDirectory;

/// How long the nemesis may take for anything it is asked. It gives up by itself long before, whatever a host does; and the
/// interpreter, which waits for us, a little later.
const ANSWERS_WITHIN: Duration = Duration::from_secs(50);

/// How long the nemesis may take to end once its input has.
pub(super) const ENDS_WITHIN: Duration = Duration::from_secs(30);

pub(crate) struct NemesisProcess {
    child: Child,
    client: NemesisClient<BufReader<UnixStream>, UnixStream>,
}

impl NemesisProcess {
    /// `labrys nemesis-process --setup FILE`: this very binary, so that no other version can be met.
    pub fn start(setup: &NemesisSetup, directory: &RunDirectory) -> Result<NemesisProcess> {
        std::fs::write(directory.nemesis_setup(), serde_json::to_vec_pretty(setup)?)?;
        let log = std::fs::File::create(directory.nemesis_log())?;
        let mut command = Command::new("/proc/self/exe");
        command.args(["nemesis-process", "--setup"]).arg(directory.nemesis_setup()).stderr(log);
        command.envs(labrys_sanitize::secrets::environment());
        Ok(NemesisProcess::spawn(command, ANSWERS_WITHIN)?)
    }

    /// Its standard input and output are sockets: the harness would wait without end for a suspended nemesis at a pipe.
    pub fn spawn(mut command: Command, answers_within: Duration) -> std::io::Result<NemesisProcess> {
        let ((input, its_input), (output, its_output)) = (UnixStream::pair()?, UnixStream::pair()?);
        input.set_write_timeout(Some(answers_within))?;
        output.set_read_timeout(Some(answers_within))?;
        let child = command.stdin(OwnedFd::from(its_input)).stdout(OwnedFd::from(its_output)).spawn()?;
        Ok(NemesisProcess { child, client: NemesisClient::new(BufReader::new(output), input) })
    }
}

impl FaultLink for NemesisProcess {
    fn request(&mut self, request: Request) -> Result<Vec<FaultReport>, ClientError> {
        self.client.ask(&request)
    }

    /// Closes its input, and waits until it has undone what is left and ended; ends it by force if that takes too long.
    fn finish(self: Box<Self>, within: Duration) -> std::io::Result<()> {
        let NemesisProcess { mut child, client } = *self;
        drop(client);
        match wait_for(within, || child.try_wait())? {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(std::io::Error::other(format!("it ended with {status}; its log says more"))),
            None => {
                child.kill()?;
                child.wait()?;
                let detail = format!("it had not ended after {:.1} s, and was killed", within.as_secs_f64());
                Err(std::io::Error::new(ErrorKind::TimedOut, detail))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nemesis_that_does_not_end_is_killed() {
        let mut command = Command::new("sleep");
        command.arg("1000");
        let process = NemesisProcess::spawn(command, ANSWERS_WITHIN).expect("sleep");
        let error = Box::new(process).finish(Duration::from_millis(20)).expect_err("it sleeps");
        assert_eq!(error.kind(), ErrorKind::TimedOut);
    }
}
