//! Application faults: run a command against the system under test, such as a snapshot, a
//! compaction or a user-defined command.
//!
//! A command that fails is not an error of the nemesis, because the daemon may be dead or
//! partitioned. The evidence records the error, and the fault is not counted as having taken
//! effect. The command may still have changed something, so its `undo` command runs all the same.
//! An `undo` command that fails is an error. If a command defines no `undo`, its changes remain.
//!
//! If a command defines `verify`, the evidence records the state before and after the command, and
//! the fault took effect if the two differ. Otherwise the fault took effect if the command
//! succeeded.

use labrys_faults::types::{Effect, Fault};
use labrys_host::{
    CommandLine, Host, HostError, NodeCommand, NodeCommandName, ProcessState, Verify,
};

use super::injector::{Injector, Node, StepError, StepResult};

pub(super) struct Application;

const MAX_OUTPUT_CHARS: usize = 200;

impl Injector for Application {
    fn check(&self, node: &Node<'_>) -> StepResult {
        definition_of(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> StepResult {
        let (name, definition) = definition_of(node)?;
        let command = name.to_owned();
        // The standard commands need a running daemon. A user-defined command may work without one,
        // so it is always run.
        let is_standard = NodeCommandName::STANDARD.iter().any(|command| command.key() == name);
        if is_standard && !matches!(node.live_daemon()?, Some((_, ProcessState::Running))) {
            let detail = "the daemon is not running".to_owned();
            node.record(Effect::CommandFailed { command, detail });
            return Ok(());
        }
        let before =
            definition.verify.as_ref().and_then(|verify| read_state(node.host, verify).ok());
        node.record(match run(node.host, &definition.run) {
            Ok(output) => {
                let output = output.trim().chars().take(MAX_OUTPUT_CHARS).collect();
                Effect::CommandAccepted { command, before, output }
            }
            Err(error) => Effect::CommandFailed { command, detail: error.to_string() },
        });
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> StepResult {
        let accepted = node.earlier().find_map(|effect| match effect {
            Effect::CommandAccepted { before, .. } => Some(before.clone()),
            _ => None,
        });
        let Some(before) = accepted else { return Ok(()) };
        let (name, definition) = definition_of(node)?;
        let command = name.to_owned();
        let Some(verify) = &definition.verify else {
            node.record(Effect::CommandSucceeded { command });
            return Ok(());
        };
        let unknown =
            |why: String| node.note(format!("ran `{name}` with an unknown effect: {why}"));
        match (before, read_state(node.host, verify)) {
            (Some(before), Ok(after)) => {
                node.record(Effect::CommandChecked { command, before, after })
            }
            (None, Ok(after)) => {
                unknown(format!("the state is {after}, but the earlier state could not be read"))
            }
            (_, Err(error)) => unknown(error.to_string()),
        }
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> StepResult {
        // Run `undo` even if the command failed, because a failed command may have had a partial
        // effect.
        if let Some(undo) = &definition_of(node)?.1.undo {
            run(node.host, undo)?;
        }
        Ok(())
    }

    /// Does nothing: all that can be verified is that the undo command succeeded, and `undo` has
    /// already checked that.
    fn verify_undone(&self, _: &Node<'_>) -> StepResult {
        Ok(())
    }
}

fn definition_of<'a>(node: &Node<'a>) -> Result<(&'a str, &'a NodeCommand), StepError> {
    let Fault::Application { command, .. } = &node.fault.resolved else {
        return Err("this is not a command".into());
    };
    let commands = node.run.daemons.get(node.name).and_then(|daemon| daemon.commands.as_ref());
    let unknown = || format!("the system does not define the command `{}`", command.key());
    let definition = commands.and_then(|commands| commands.by_name.get(command.key()));
    Ok((command.key(), definition.ok_or_else(unknown)?))
}

fn read_state(host: &dyn Host, verify: &Verify) -> Result<String, StepError> {
    let output = run(host, &verify.command)?;
    let pointer = verify.pointer.as_deref().unwrap_or_default();
    let missing = || format!("`{}` printed nothing at {pointer}", verify.command.0.join(" "));
    Ok(verify.find(&output).ok_or_else(missing)?)
}

pub(super) fn run(host: &dyn Host, CommandLine(words): &CommandLine) -> Result<String, HostError> {
    let mut words = words.iter().map(String::as_str);
    let program = words.next().unwrap_or_default();
    host.run(program, &words.collect::<Vec<_>>())
}
