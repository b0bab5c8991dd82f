//! Watches a node's process that Labrys did not start. A service manager would hide its crashes,
//! and cut its kills short.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use labrys_host::{Host, HostError, ProcessIdentity, ProcessState};

use crate::LocalHost;
use crate::lifecycle::{LIFECYCLE, LifecycleEvent, lines_of};
use crate::process::append_json_line;

/// The file in a node's directory that lists the processes which have exited without a fault.
pub const VANISHED: &str = "vanished.jsonl";

/// The file that lists the processes which were watched, for an agent that takes over.
pub(super) const WATCHED: &str = "watched.jsonl";

/// A fifth of systemd's default restart delay, so that an exit is seen before the restart.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The thread that polls the process.
pub(super) struct Watch {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl Watch {
    pub fn start(host: LocalHost) -> Watch {
        let (stop, stopped) = channel();
        // The preflight reports a command that finds no process.
        let mut watched = resume(&host).ok().flatten();
        let thread = std::thread::spawn(move || {
            let mut pause = POLL_INTERVAL;
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                let began = Instant::now();
                if let Err(error) = poll(&host, &mut watched) {
                    tracing::warn!(%error, "cannot watch the node's process");
                }
                // While the node is down, each poll runs the user's command, which may be slow.
                pause = began.elapsed().saturating_mul(2).clamp(POLL_INTERVAL, MAX_POLL_INTERVAL);
            }
        });
        Watch { stop, thread }
    }

    pub fn end(self) {
        drop(self.stop);
        // A panic has been logged.
        let _ = self.thread.join();
    }
}

/// Returns the process that an earlier agent has watched last, which may be gone by now, or else
/// the current one.
fn resume(host: &LocalHost) -> Result<Option<ProcessIdentity>, HostError> {
    match lines_of(host, &host.directory().join(WATCHED))?.pop() {
        Some(process) => Ok(Some(process)),
        None => find(host),
    }
}

fn find(host: &LocalHost) -> Result<Option<ProcessIdentity>, HostError> {
    let Some(process) = host.daemon()? else { return Ok(None) };
    let file = host.directory().join(WATCHED);
    append_json_line(&file, &process).map_err(host.file_error(&file))?;
    Ok(Some(process))
}

fn poll(host: &LocalHost, watched: &mut Option<ProcessIdentity>) -> Result<(), HostError> {
    if watched.is_none() {
        *watched = find(host)?;
    }
    let Some(process) = watched else { return Ok(()) };
    match host.process_state(*process)? {
        ProcessState::Running => host.stop_if_held_down(*process)?,
        ProcessState::Stopped => {}
        ProcessState::Gone => {
            let events: Vec<LifecycleEvent> = lines_of(host, &host.directory().join(LIFECYCLE))?;
            let was_killed = events.iter().any(|event| {
                matches!(event, LifecycleEvent::Signal { process: killed, .. } if killed == process)
            });
            if !was_killed {
                let file = host.directory().join(VANISHED);
                append_json_line(&file, process).map_err(host.file_error(&file))?;
            }
            *watched = None;
        }
    }
    Ok(())
}
