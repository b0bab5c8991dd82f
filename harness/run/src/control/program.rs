//! [`FaultProgram`]: the process of one of the user's faults.

use std::io::{BufReader, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};

use super::protocol::{CallError, Reply, Request, Response};
use super::{Control, Session, lines};

/// After this time, the calls of a beginning or an end fail. The interpreter waits only a minute
/// longer, and could not say whose fault it was.
const LONGEST_STEP: Duration = Duration::from_secs(300);

/// A running program. It is killed when this is dropped.
pub(super) struct FaultProgram {
    child: Child,
    /// Its standard input and output. Unlike pipes, sockets support timeouts.
    input: UnixStream,
    output: BufReader<UnixStream>,
}

impl FaultProgram {
    /// Starts the program in `file`, with its standard error in `log`.
    pub fn start(control: &Control, file: &Path, log: &Path) -> Result<FaultProgram> {
        let file = std::path::absolute(file)?;
        file.metadata().context("it cannot be read")?;
        let (mut command, hint);
        if file.extension().is_some_and(|extension| extension == "py") {
            command = Command::new("python3");
            // A fixed hash seed keeps the order of sets the same in a replay.
            command.args(["-m", "labrys.faults"]).arg(&file).env("PYTHONHASHSEED", "0");
            hint = "Install python3";
        } else {
            command = Command::new(&file);
            hint = "It must be an executable, or a Python file whose name ends in .py";
        }
        control.cluster.prepare_like_client(&mut command)?;
        let (input, its_input) = UnixStream::pair()?;
        let (output, its_output) = UnixStream::pair()?;
        // The program may wait for the cluster by itself, and then do its work.
        let patience = control.timeout(None).saturating_mul(2);
        input.set_write_timeout(Some(patience))?;
        output.set_read_timeout(Some(patience))?;
        command.stdin(OwnedFd::from(its_input)).stdout(OwnedFd::from(its_output));
        command.stderr(labrys_sanitize::output::open(log)?);
        let child = command.spawn().map_err(|error| anyhow!("it cannot start: {error}. {hint}"))?;
        Ok(FaultProgram { child, input, output: BufReader::new(output) })
    }

    /// Sends a request, answers the program's calls, and returns its response.
    ///
    /// # Errors
    /// The program has broken the protocol, and cannot be used again.
    pub fn ask(&mut self, request: &Request, session: Session<'_>) -> Result<Response> {
        // If the program has gone, the next read says so.
        let _ = lines::write(&self.input, request);
        let began = Instant::now();
        loop {
            let line = match lines::read(&mut self.output) {
                Ok(Some(line)) => line,
                Ok(None) => bail!("it exited without responding. See nodes/faults.log"),
                Err(error) if error.kind() == ErrorKind::WouldBlock => bail!(
                    "it made no call and gave no response for twice --recovery-timeout. Give its \
                     own requests a timeout"
                ),
                Err(error) => bail!(error),
            };
            if line.get("call").is_none() {
                return serde_json::from_value(line).map_err(|error| {
                    anyhow!("it sent neither a call nor a response: {error}. See docs/control.md")
                });
            }
            let is_too_late =
                matches!(request, Request::Begin { .. }) && session.control.stop.is_requested();
            let reply = if is_too_late {
                Reply::Error(CallError::failed("the run is stopping"))
            } else if began.elapsed() > LONGEST_STEP {
                let limit_s = LONGEST_STEP.as_secs();
                Reply::Error(CallError::timeout(format!("the fault has taken over {limit_s} s")))
            } else {
                session.answer(line)
            };
            let _ = lines::write(&self.input, &reply);
        }
    }
}

impl Drop for FaultProgram {
    fn drop(&mut self) {
        // These fail only if the child has been reaped already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
