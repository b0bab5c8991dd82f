//! Starts, awaits and kills the child processes that take the measurements.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::de::DeserializeOwned;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::row_process::{Job, Reply};

/// Time limit for generating and writing a history.
const PREPARATION_LIMIT: Duration = Duration::from_secs(300);
/// How often the parent checks for an interrupt.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Exit code after a second signal.
const INTERRUPTED: i32 = 255;

static IS_INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// How a job ended without a result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Ended {
    #[error("not measured: {0}")]
    Failed(String),
    /// The child was killed after this time.
    #[error("> {0:?}")]
    TimedOut(Duration),
    #[error("ran out of memory")]
    OutOfMemory,
    #[error("ran out of CPU time")]
    OutOfCpuTime,
    #[error("ended with {0}")]
    Exited(ExitStatus),
}

/// Makes [`execute`] fail on SIGINT, SIGTERM or SIGHUP. On a second signal this process exits at
/// once. That closes the children's standard input, so they exit too. Call it only once.
pub(crate) fn handle_signals() -> anyhow::Result<()> {
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register_conditional_shutdown(
            signal,
            INTERRUPTED,
            IS_INTERRUPTED.clone(),
        )?;
        signal_hook::flag::register(signal, IS_INTERRUPTED.clone())?;
    }
    Ok(())
}

/// Runs `job` in a child process. `T` is the type that the job returns. `limit` starts when the
/// child reports that it is ready.
pub(crate) fn execute<T: DeserializeOwned>(
    job: &Job,
    limit: Duration,
) -> anyhow::Result<Result<T, Ended>> {
    let mut process = Process::start(job)?;
    let stdout = process.child.stdout.take().context("opening its standard output")?;
    let (sender, replies) = mpsc::channel();
    // Exits when the child and its descendants have closed their output.
    std::thread::spawn(move || {
        BufReader::new(stdout).lines().try_for_each(|line| sender.send(line))
    });
    let mut begun = Instant::now();
    let mut limit_now = PREPARATION_LIMIT;
    while !IS_INTERRUPTED.load(Ordering::Relaxed) {
        let left = limit_now.saturating_sub(begun.elapsed());
        match replies.recv_timeout(left.min(POLL_INTERVAL)) {
            Ok(line) => match serde_json::from_str::<Reply>(&line?)? {
                Reply::Ready => {
                    begun = Instant::now();
                    limit_now = limit;
                }
                Reply::Done(result) => return Ok(Ok(serde_json::from_value(result)?)),
                Reply::Failed(reason) => return Ok(Err(Ended::Failed(reason))),
            },
            Err(RecvTimeoutError::Disconnected) => return Ok(Err(process.wait()?)),
            Err(RecvTimeoutError::Timeout) if left.is_zero() => {
                return Ok(Err(Ended::TimedOut(limit_now)));
            }
            Err(RecvTimeoutError::Timeout) => {}
        }
    }
    bail!("interrupted")
}

/// A child process. Dropping it kills its process group.
struct Process {
    /// It exits when its standard input is closed.
    child: Child,
    /// Whether the child has been reaped. After that its PID may be reused, so it must not be
    /// signalled.
    is_reaped: bool,
}

impl Process {
    fn start(job: &Job) -> anyhow::Result<Process> {
        let child = Command::new(std::env::current_exe().context("finding this program")?)
            .arg(crate::ROW_COMMAND)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .context("starting a process for a row")?;
        let mut process = Process { child, is_reaped: false };
        let stdin = process.child.stdin.as_mut().context("opening its standard input")?;
        writeln!(stdin, "{}", serde_json::to_string(job)?).context("sending the job")?;
        Ok(process)
    }

    /// Waits for a child that has closed its output. This closes its input, so it exits if it has
    /// not yet.
    fn wait(&mut self) -> anyhow::Result<Ended> {
        let status = self.child.wait()?;
        self.is_reaped = true;
        Ok(match status.signal().map(Signal::try_from) {
            Some(Ok(Signal::SIGABRT)) => Ended::OutOfMemory,
            Some(Ok(Signal::SIGXCPU)) => Ended::OutOfCpuTime,
            _ => Ended::Exited(status),
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Until the child is reaped, its PID still identifies its process group, even if the child
        // has exited and only its descendants are left.
        if !self.is_reaped {
            let _ = killpg(Pid::from_raw(self.child.id() as i32), Signal::SIGKILL);
            let _ = self.child.wait();
        }
    }
}
