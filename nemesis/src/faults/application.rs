//! Commands to the system under test, by command lines that are run on its nodes: a snapshot now, a compaction, a command of the
//! user's own.
//!
//! A command that the system does not carry out (its process is dead, or cut off from those that it needs) is not an error of
//! ours: it had no effect, and the record says what the command said. It is an error if the undo of a command fails. What has no
//! such command is done once and for all.
//!
//! The effect of a command is verified, where the system can be asked: what was read before it and after it is in the
//! record. Without a verification, that the command succeeded is all that is known.

use labrys_seed::Rng;
use rand::seq::IndexedRandom;

use super::Fault;
use super::injector::{Done, Injector, Node, Problem};
use crate::commands::{CommandLine, NodeCommand, NodeCommandName, Verify};
use crate::evidence::Effect;
use crate::host::{Host, HostError, ProcessState};
use crate::kinds::{Aim, Row};
use crate::target::Target;

pub(super) const KINDS: &[Row] = &[
    Row::new("application", "nodes take snapshots, compact and defragment (real nodes only)", |rng, aim| {
        let name = NodeCommandName::OF_SYSTEMS.choose(rng)?.clone();
        application(name, rng, aim)
    }),
    Row::new("application-snapshot", "nodes take a snapshot (real nodes only)", |rng, aim| {
        application(NodeCommandName::Snapshot, rng, aim)
    }),
    Row::new("application-compact", "past states are dropped (real nodes only)", |rng, aim| {
        application(NodeCommandName::Compact, rng, aim)
    }),
    Row::new(
        "application-defrag",
        "nodes take a snapshot and drop the log before it (real nodes only)",
        |rng, aim| application(NodeCommandName::Defrag, rng, aim),
    ),
    Row::new("application-command", "your own commands: see --commands (real nodes only)", |rng, aim| {
        application(NodeCommandName::AnyCommand, rng, aim)
    }),
    Row::new(
        "application-failpoint",
        "processes pause, fail or exit at named places in their code (real nodes only)",
        |rng, aim| application(NodeCommandName::AnyFailpoint, rng, aim),
    ),
];

/// What one node compacts is compacted everywhere.
fn application(command: NodeCommandName, rng: &mut Rng, aim: &Aim<'_>) -> Option<Fault> {
    let target = if command == NodeCommandName::Compact { aim.or(Target::One) } else { aim.any(rng)? };
    Some(Fault::Application { target, command })
}

pub(super) struct Application;

const MOST_SAID_CHARS: usize = 200;

impl Injector for Application {
    fn check(&self, node: &Node<'_>) -> Done {
        known(node).map(drop)
    }

    fn apply(&self, node: &Node<'_>) -> Done {
        let (name, known) = known(node)?;
        let command = name.to_owned();
        // Those are given to the node's process, which is of no use if there is none. What a user's own command needs is not known.
        let is_of_systems = NodeCommandName::OF_SYSTEMS.iter().any(|command| command.key() == name);
        if is_of_systems && !matches!(node.living()?, Some((_, ProcessState::Running))) {
            let detail = "its process does not run".to_owned();
            node.saw(Effect::CommandFailed { command, detail });
            return Ok(());
        }
        let before = known.verify.as_ref().and_then(|verify| found(node.host, verify).ok());
        node.saw(match run(node.host, &known.run) {
            Ok(printed) => {
                let said = printed.trim().chars().take(MOST_SAID_CHARS).collect();
                Effect::CommandAccepted { command, before, said }
            }
            Err(error) => Effect::CommandFailed { command, detail: error.to_string() },
        });
        Ok(())
    }

    fn verify(&self, node: &Node<'_>) -> Done {
        let accepted = node.earlier().find_map(|effect| match effect {
            Effect::CommandAccepted { before, .. } => Some(before.clone()),
            _ => None,
        });
        let Some(before) = accepted else { return Ok(()) };
        let (name, known) = known(node)?;
        let command = name.to_owned();
        let Some(verify) = &known.verify else {
            node.saw(Effect::CommandSucceeded { command });
            return Ok(());
        };
        let unknown = |why: String| {
            let words = format!("did `{name}`, and it is not known what that changed: {why}");
            Effect::Other { words, is_effect: false }
        };
        node.saw(match (before, found(node.host, verify)) {
            (Some(before), Ok(after)) => Effect::CommandChecked { command, before, after },
            (None, Ok(after)) => {
                unknown(format!("{after} afterwards, but what was before could not be read"))
            }
            (_, Err(error)) => unknown(error.to_string()),
        });
        Ok(())
    }

    fn undo(&self, node: &Node<'_>) -> Done {
        // Also after a refusal: how much was done of what failed is not known.
        if let Some(undo) = &known(node)?.1.undo {
            run(node.host, undo)?;
        }
        Ok(())
    }

    /// That the command of the undoing succeeded is all that can be known.
    fn verify_undone(&self, _: &Node<'_>) -> Done {
        Ok(())
    }
}

fn known<'a>(node: &Node<'a>) -> Result<(&'a str, &'a NodeCommand), Problem> {
    let Fault::Application { command, .. } = &node.fault.resolved else {
        return Err("this is not a command".into());
    };
    let commands = node.engine.daemons.get(node.name).and_then(|daemon| daemon.commands.as_ref());
    let unknown = || format!("it is not known how to run the command `{}`", command.key());
    let known = commands.and_then(|commands| commands.by_name.get(command.key()));
    Ok((command.key(), known.ok_or_else(unknown)?))
}

fn found(host: &dyn Host, verify: &Verify) -> Result<String, Problem> {
    let printed = run(host, &verify.command)?;
    let wanted = verify.pointer.as_deref().unwrap_or_default();
    let missing = || format!("`{}` printed nothing at {wanted}", verify.command.0.join(" "));
    Ok(verify.find(&printed).ok_or_else(missing)?)
}

pub(super) fn run(host: &dyn Host, CommandLine(words): &CommandLine) -> Result<String, HostError> {
    let (program, arguments) = words.split_first().map_or(("", &[][..]), |(program, rest)| (program, rest));
    host.run(program, &arguments.iter().map(String::as_str).collect::<Vec<_>>())
}
