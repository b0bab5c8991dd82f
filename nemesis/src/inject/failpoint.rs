//! Failpoints: make the daemon pause, fail or exit at a named point in its code.
//!
//! The fault takes effect if the daemon's hit counter is positive, or if the process exits while
//! the failpoint is set. Such an exit has a dedicated status (14 in the reference store), which
//! distinguishes it from a crash. The daemon is restarted when the fault ends.
//!
//! Failpoints live in the daemon's memory, so a restart clears them. If two faults set the same
//! failpoint, the later fault's action applies, and the fault that ends last clears the failpoint.
//! A paused daemon accepts no commands, so undo fails and is retried until the pause ends.

use labrys_faults::types::{Effect, Fault, Nodes};
use labrys_host::{Failpoint, FailpointCommands, NodeCommandName, ProcessIdentity, ProcessState};
use serde::Deserialize;

use super::application::run;
use super::injector::{Injector, Node, StepError, StepResult};
use crate::poll::Timeouts;

pub(super) struct Failpoints;

#[derive(Deserialize)]
struct FailpointStatus {
    name: String,
    action: Option<String>,
    hits: u64,
}

impl Injector for Failpoints {
    fn check(&self, node: &Node<'_>) -> StepResult {
        failpoint_and_commands(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let (failpoint, commands) = failpoint_and_commands(node)?;
        let refused =
            |detail: String| Effect::CommandFailed { command: failpoint.to_string(), detail };
        let Some((process, ProcessState::Running)) = node.live_daemon()? else {
            node.record(refused("the daemon is not running".to_owned()));
            return Ok(());
        };
        node.record(match run(node.host, &commands.set.filled(&values(failpoint))) {
            // An error does not always mean a refusal: the failpoint may have been set, and have
            // killed the process before it could respond.
            Err(error) if !is_exiting(node, process)? => refused(error.to_string()),
            _ => Effect::FailpointSet { failpoint: failpoint.clone(), process },
        });
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        let Some(process) = armed_process(node) else { return Ok(()) };
        match listed(node) {
            Ok(FailpointStatus { action: None, hits: 0, .. }) => {
                return Err("the daemon does not list the failpoint as set".into());
            }
            // The daemon did not list its failpoints. A slow daemon may have set this one anyway,
            // which the hit counter will show.
            Err(error) if !is_exiting(node, process)? => {
                node.note(format!("did not list its failpoints: {error}"));
            }
            _ => {}
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        let process = armed_process(node);
        if let Some((daemon, state)) = node.live_daemon()?
            && !is_used_by_another_fault(node)
        {
            let is_paused =
                node.others().any(|other| matches!(other.resolved, Fault::Pause { .. }));
            if state == ProcessState::Stopped && is_paused {
                return Err(PAUSED.into());
            }
            match clear(node) {
                Ok(hits) if process == Some(daemon) => {
                    let failpoint = failpoint_and_commands(node)?.0.clone();
                    node.record_once(Effect::FailpointCleared { failpoint, hits });
                }
                Err(error) if !is_exiting(node, daemon)? => return Err(error),
                _ => {}
            }
        }
        if node.live_daemon()?.is_none() {
            if let Some(process) = process
                && node.has_exited(process)?
            {
                let failpoint = failpoint_and_commands(node)?.0.clone();
                node.record_once(Effect::FailpointEnded { failpoint, process });
            }
            node.restart()?;
        }
        Ok(())
    }

    fn verify_undone(&self, node: &Node<'_>) -> StepResult {
        match node.live_daemon()? {
            None if is_used_by_another_fault(node) => Ok(()),
            None => node.verify_running(),
            // A new process never had the failpoint, and may not be ready for commands.
            Some((daemon, _))
                if Some(daemon) != armed_process(node) || is_used_by_another_fault(node) =>
            {
                Ok(())
            }
            Some(_) => match listed(node)?.action {
                None => Ok(()),
                Some(action) => Err(format!("the failpoint is still set to `{action}`").into()),
            },
        }
    }
}

fn failpoint_and_commands<'a>(
    node: &Node<'a>,
) -> Result<(&'a Failpoint, &'a FailpointCommands), StepError> {
    const UNKNOWN: &str = "the system does not define failpoint commands";
    let daemon = node.run.daemons.get(node.name);
    let commands = daemon.and_then(|daemon| daemon.commands.as_ref()?.failpoints.as_deref());
    Ok((failpoint(&node.fault.resolved).ok_or(UNKNOWN)?, commands.ok_or(UNKNOWN)?))
}

fn failpoint(resolved: &Fault<Nodes>) -> Option<&Failpoint> {
    match resolved {
        Fault::Application { command: NodeCommandName::Failpoint(failpoint), .. } => {
            Some(failpoint)
        }
        _ => None,
    }
}

/// Returns the placeholder values for the command lines.
fn values(failpoint: &Failpoint) -> [(&'static str, &str); 2] {
    [("failpoint", &failpoint.at), ("action", &failpoint.action)]
}

fn armed_process(node: &Node<'_>) -> Option<ProcessIdentity> {
    node.earlier().find_map(|effect| match effect {
        Effect::FailpointSet { process, .. } => Some(*process),
        _ => None,
    })
}

/// Returns whether another active fault uses the same failpoint.
fn is_used_by_another_fault(node: &Node<'_>) -> bool {
    let at = failpoint(&node.fault.resolved).map(|failpoint| &failpoint.at);
    node.others().any(|other| failpoint(&other.resolved).is_some_and(|other| Some(&other.at) == at))
}

const PAUSED: &str = "the daemon is paused and accepts no commands; this will be retried";

/// Returns whether an unresponsive process has exited, or exits within a short time. Returns
/// `false` at once for a stopped process.
fn is_exiting(node: &Node<'_>, process: ProcessIdentity) -> Result<bool, StepError> {
    let timeouts = Timeouts { settle_ms: node.run.timeouts.settle_ms / 5, ..node.run.timeouts };
    let has_exited = timeouts.wait_for(|| {
        Ok::<_, StepError>(match node.host.process_state(process)? {
            ProcessState::Gone => Some(true),
            ProcessState::Stopped => Some(false),
            ProcessState::Running => None,
        })
    })?;
    Ok(has_exited.unwrap_or(false))
}

fn listed(node: &Node<'_>) -> Result<FailpointStatus, StepError> {
    let (failpoint, commands) = failpoint_and_commands(node)?;
    let list = commands.list.find(&run(node.host, &commands.list.command)?).unwrap_or_default();
    let listed: Vec<FailpointStatus> = serde_json::from_slice(list.as_bytes()).unwrap_or_default();
    let found = listed.into_iter().find(|listed| listed.name == failpoint.at);
    Ok(found.ok_or_else(|| format!("the daemon has no failpoint `{}`", failpoint.at))?)
}

/// Clears the failpoint and returns its hit count.
fn clear(node: &Node<'_>) -> Result<u64, StepError> {
    let (failpoint, commands) = failpoint_and_commands(node)?;
    run(node.host, &commands.clear.filled(&values(failpoint)))?;
    Ok(listed(node)?.hits)
}
