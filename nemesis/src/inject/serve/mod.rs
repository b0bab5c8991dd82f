//! The nemesis process: a request loop that undoes all faults when it exits, for whatever reason.
//!
//! It is a separate process, so that no fault is left behind when the harness dies. It exits at the
//! end of its input, on a malformed line, on a write error and on a panic, and always first undoes
//! all faults and verifies that they are gone. Faults that cannot be undone stay in the journal for
//! [`crate::heal`]. When restarted on the same journal, it first undoes its predecessor's faults.
//!
//! Call [`ignore_terminal_signals`] first: Ctrl-C signals the whole foreground process group, and
//! the nemesis must exit last.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;

use labrys_faults::lines;
use labrys_faults::types::{Failure, Request};
use labrys_host::{DaemonSpec, Host};
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::engine::Engine;
use super::journal::{Journal, JournalError, RunTag};
use super::state::Programs;
use crate::cpu_limiter::catch_termination;
use crate::poll::Timeouts;

/// Maximum size of a request: about a hundred times the request for the largest partition of a
/// hundred nodes.
const MAXIMUM_LINE_BYTES: u64 = 16 * 1024 * 1024;

/// The configuration of a nemesis.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServeConfig {
    /// The tag of everything that it creates on hosts.
    pub run_tag: RunTag,
    /// Path of the journal.
    pub journal: PathBuf,
    /// The testbed's configuration, stored in the journal so that `labrys heal` can reach the
    /// hosts.
    pub testbed: serde_json::Value,
    /// The initial daemon specifications; see [`Request::SetDaemons`].
    #[serde(default)]
    pub daemons: BTreeMap<String, DaemonSpec>,
    /// The helper programs.
    #[serde(default)]
    pub programs: Programs,
    /// Timeouts and retry limits.
    #[serde(default)]
    pub timeouts: Timeouts,
}

/// An abnormal exit of the nemesis.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the error messages document the fields")]
pub enum ServeError {
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error("line {line} of the input: {detail}")]
    Malformed { line: u64, detail: String },
    #[error("the connection to the harness failed: {0}")]
    Connection(#[from] std::io::Error),
    #[error("the nemesis panicked")]
    Panicked,
    /// Some faults could not be undone, and remain in the journal. `cause` is the error that ended
    /// the loop, if any.
    #[error("{failure}{}", cause_suffix(.cause))]
    LeftBehind { failure: Failure, cause: Option<Box<ServeError>> },
}

fn cause_suffix(cause: &Option<Box<ServeError>>) -> String {
    cause.as_ref().map(|cause| format!(" (after: {cause})")).unwrap_or_default()
}

/// Starts a new session with a raised scheduling priority, so that faults are on time on a busy
/// machine. The priority needs root and autogroups (sched(7), "The autogroup feature"); otherwise
/// this is a plain `setsid`. Sessions started from it, such as those of nodes, have normal
/// priority.
///
/// Async-signal-safe, so it may be called between fork and exec.
///
/// # Errors
/// This process is a process group leader.
pub fn start_high_priority_session() -> nix::Result<()> {
    nix::unistd::setsid()?;
    if let Ok(niceness) =
        open(c"/proc/self/autogroup", OFlag::O_WRONLY | OFlag::O_CLOEXEC, Mode::empty())
    {
        let _ = nix::unistd::write(niceness, b"-10");
    }
    Ok(())
}

/// Detaches from the terminal's session and survives SIGINT, SIGTERM and SIGHUP. The signals are
/// caught rather than ignored, because the daemons that this process starts would otherwise ignore
/// them too.
pub fn ignore_terminal_signals() -> std::io::Result<()> {
    // Fails only for a process group leader, e.g. when started by a shell.
    let _ = nix::unistd::setsid();
    catch_termination().map(drop)
}

/// Serves requests until the input ends, then undoes all faults.
///
/// # Errors
/// The loop ended abnormally. All faults are undone unless the error lists some that are left
/// behind.
pub fn serve(
    config: ServeConfig,
    hosts: Vec<Arc<dyn Host>>,
    input: impl Read,
    output: impl Write,
) -> Result<(), ServeError> {
    let journal = Journal::open(&config.journal, &config.run_tag, &config.testbed)?;
    let mut engine =
        Engine::new(config.run_tag, hosts, config.timeouts, journal).with_programs(config.programs);
    let looped = catch_unwind(AssertUnwindSafe(|| {
        engine.undo_all().map_err(|failure| ServeError::LeftBehind { failure, cause: None })?;
        engine.set_daemons(config.daemons).map_err(std::io::Error::other)?;
        handle_requests(&mut engine, BufReader::new(input), output)
    }));
    let result = looped.unwrap_or(Err(ServeError::Panicked));
    match engine.undo_all() {
        Ok(_) => result,
        Err(failure) => Err(ServeError::LeftBehind { failure, cause: result.err().map(Box::new) }),
    }
}

fn handle_requests(
    engine: &mut Engine,
    mut input: impl BufRead,
    mut output: impl Write,
) -> Result<(), ServeError> {
    for line in 1.. {
        let mut text = Vec::new();
        input.by_ref().take(MAXIMUM_LINE_BYTES).read_until(b'\n', &mut text)?;
        if text.is_empty() {
            break;
        }
        let malformed = |detail: String| ServeError::Malformed { line, detail };
        let request: Request =
            serde_json::from_slice(&text).map_err(|error| malformed(error.to_string()))?;
        // A line without a newline means that the harness died while writing it.
        if !text.ends_with(b"\n") {
            return Err(malformed("the line is truncated".to_owned()));
        }
        let outcome = engine.answer(request);
        if let Err(failure) = &outcome {
            tracing::warn!(%failure, "a request failed");
        }
        output.write_all(lines::render(&outcome)?.as_bytes())?;
        output.flush()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
