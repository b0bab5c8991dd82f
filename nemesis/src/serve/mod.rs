//! The nemesis process: a loop over requests that ends, for whatever reason, with everything undone.
//!
//! It is a process of its own so that the harness can die in any way without leaving a fault behind. It ends when its input
//! ends (the harness closed the connection or died), when a line makes no sense, when its output is gone, or when it panics; and
//! each time it first undoes everything, with verification. What it cannot undo stays in the journal for [`crate::heal`].
//! Started again on the same journal it first undoes what its predecessor left.
//!
//! A program that runs it calls [`outlive_the_terminal`] first: Ctrl-C reaches all processes of a terminal's foreground
//! group, and the nemesis must be the last one to go.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::engine::{Engine, Programs};
use crate::host::{DaemonSpec, Host};
use crate::journal::{Journal, JournalError, RunTag};
use crate::lines;
use crate::poll::Patience;
use crate::protocol::{Failure, Request};

/// A longer request is malformed: 16 MiB, a thousand times what the largest partition of a hundred nodes needs.
const MAXIMUM_LINE_BYTES: u64 = 16 * 1024 * 1024;

/// What a nemesis is started with.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServeConfig {
    /// The tag of everything that it makes on hosts.
    pub run_tag: RunTag,
    /// Where it writes what may be applied, before it is.
    pub journal: PathBuf,
    /// Whatever the harness will need to reach the hosts again, to heal from the journal.
    pub testbed: serde_json::Value,
    /// How daemons are started, as far as it is known already; see [`Request::SetDaemons`].
    #[serde(default)]
    pub daemons: BTreeMap<String, DaemonSpec>,
    /// What it can start.
    #[serde(default)]
    pub programs: Programs,
    /// How patient it is.
    #[serde(default)]
    pub patience: Patience,
}

/// Why a nemesis ended otherwise than by the end of its input with everything undone.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the messages say what the fields are")]
pub enum ServeError {
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error("line {line} of the input: {detail}")]
    Malformed { line: u64, detail: String },
    #[error("the connection to the harness failed: {0}")]
    Connection(#[from] std::io::Error),
    #[error("the nemesis panicked")]
    Panicked,
    /// Something may still be there; it is in the journal. `cause`: what had ended the loop, if it was not the end of the input.
    #[error("{failure}{}", because(.cause))]
    LeftBehind { failure: Failure, cause: Option<Box<ServeError>> },
}

fn because(cause: &Option<Box<ServeError>>) -> String {
    cause.as_ref().map(|cause| format!(" (after: {cause})")).unwrap_or_default()
}

/// Begins a session that comes first on a busy machine, so that faults are not late. That works as root, where Linux shares the processors among
/// sessions (sched(7), "The autogroup feature"); elsewhere it is a plain session. Sessions that are begun from it, those of nodes too, are plain ones.
///
/// May be called between fork and exec: it makes system calls only.
///
/// # Errors
/// This process leads a group.
pub fn begin_urgent_session() -> nix::Result<()> {
    nix::unistd::setsid()?;
    if let Ok(niceness) = open(c"/proc/self/autogroup", OFlag::O_WRONLY | OFlag::O_CLOEXEC, Mode::empty()) {
        let _ = nix::unistd::write(niceness, b"-10");
    }
    Ok(())
}

/// Leaves the terminal's session, and survives SIGINT, SIGTERM and SIGHUP: these are caught and not acted upon, as the end
/// of the input is what ends a nemesis. Caught and not ignored, because the daemons that it starts would inherit that.
pub fn outlive_the_terminal() -> std::io::Result<()> {
    // Fails only if this process leads a group already, as it does when a shell started it; then there is nothing to leave.
    let _ = nix::unistd::setsid();
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM, signal_hook::consts::SIGHUP] {
        signal_hook::flag::register(signal, Arc::new(AtomicBool::new(false)))?;
    }
    Ok(())
}

/// Carries out requests until the input ends, then undoes everything.
///
/// # Errors
/// It ended otherwise than by the end of its input. Unless the error says what is left behind, everything is undone.
pub fn serve(
    config: ServeConfig,
    hosts: Vec<Arc<dyn Host>>,
    input: impl Read,
    output: impl Write,
) -> Result<(), ServeError> {
    let journal = Journal::open(&config.journal, &config.run_tag, &config.testbed)?;
    let mut engine =
        Engine::new(config.run_tag, hosts, config.patience, journal).with_programs(config.programs);
    let looped = catch_unwind(AssertUnwindSafe(|| {
        if let Err(failure) = engine.undo_all() {
            return Err(ServeError::LeftBehind { failure, cause: None });
        }
        if let Err(failure) = engine.set_daemons(config.daemons) {
            return Err(ServeError::Connection(std::io::Error::other(failure)));
        }
        answer_all(&mut engine, BufReader::new(input), output)
    }));
    let ended = looped.unwrap_or(Err(ServeError::Panicked));
    match engine.undo_all() {
        Ok(_) => ended,
        Err(failure) => Err(ServeError::LeftBehind { failure, cause: ended.err().map(Box::new) }),
    }
}

fn answer_all(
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
        // A line without its newline is the last word of a harness that died while it wrote.
        let request: Request = match serde_json::from_slice(&text) {
            Ok(request) if text.ends_with(b"\n") => request,
            Ok(_) => return Err(ServeError::Malformed { line, detail: "it was cut off".to_owned() }),
            Err(error) => return Err(ServeError::Malformed { line, detail: error.to_string() }),
        };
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
