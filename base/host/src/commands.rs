//! [`Commands`]: the administrative commands of the system under test, as command lines that the
//! nemesis runs on its nodes.
//!
//! The command lines come from the system's description or the test's configuration, so the nemesis
//! needs no built-in knowledge of any system.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A program and its arguments, without a shell.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct CommandLine(pub Vec<String>);

/// How the effect of a command is verified.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Verify {
    /// Prints the state.
    pub command: CommandLine,
    /// JSON Pointer into the output (RFC 6901), e.g. `/nodes/0/answer/term`. Without a pointer, the
    /// whole output is the value.
    pub pointer: Option<String>,
}

/// A command to the system under test.
///
/// In TOML it is either a table with these fields or just a command line:
/// `flush = ["redis-cli", "bgsave"]`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(from = "RawCommand")]
pub struct NodeCommand {
    /// The command line.
    pub run: CommandLine,
    /// An idempotent command that reverts `run`. If it is absent, nothing is undone.
    pub undo: Option<CommandLine>,
    /// Reads the state that the command changes. If it is absent, a successful `run` counts as
    /// having taken effect.
    pub verify: Option<Verify>,
    /// Whether default runs and `--nemesis all` include it, if it has a name of your own.
    #[serde(rename = "by-default", skip_serializing_if = "std::ops::Not::not")]
    pub by_default: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "a command (a list of arguments), or a table with `run` and optional \
                 `undo`, `verify` and `by-default`"
)]
#[schemars(rename = "CommandOrTable")]
enum RawCommand {
    Line(CommandLine),
    Table {
        /// The command line.
        run: CommandLine,
        /// An idempotent command that reverts `run`. If it is absent, nothing is undone.
        undo: Option<CommandLine>,
        /// Reads the state that the command changes. If it is absent, a successful `run` counts as
        /// having taken effect.
        verify: Option<Verify>,
        /// Whether default runs and `--nemesis all` include it, if it has a name of your own. The
        /// default is false, because a correct system need not tolerate a command.
        #[serde(default, rename = "by-default")]
        by_default: bool,
    },
}

impl From<RawCommand> for NodeCommand {
    fn from(raw: RawCommand) -> NodeCommand {
        match raw {
            RawCommand::Line(run) => {
                NodeCommand { run, undo: None, verify: None, by_default: false }
            }
            RawCommand::Table { run, undo, verify, by_default } => {
                NodeCommand { run, undo, verify, by_default }
            }
        }
    }
}

/// The commands that a node supports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Commands {
    /// Commands by name: `snapshot`, `compact`, `defrag`, or a name of your own.
    #[serde(default)]
    pub by_name: BTreeMap<String, NodeCommand>,
    /// Commands that control failpoints.
    pub failpoints: Option<Box<FailpointCommands>>,
    /// Commands that change the cluster's membership.
    pub membership: Option<Box<MembershipCommands>>,
}

impl Commands {
    /// Puts `words` in front of each command line.
    pub fn prefix(&mut self, words: &[String]) {
        let mut lines = Vec::new();
        for NodeCommand { run, undo, verify, .. } in self.by_name.values_mut() {
            lines.push(run);
            lines.extend(undo);
            lines.extend(verify.as_mut().map(|verify| &mut verify.command));
        }
        if let Some(FailpointCommands { set, clear, list, .. }) = self.failpoints.as_deref_mut() {
            lines.extend([set, clear, &mut list.command]);
        }
        if let Some(members) = self.membership.as_deref_mut() {
            lines.extend([&mut members.list, &mut members.identify.command, &mut members.add]);
            lines.extend([&mut members.promote, &mut members.remove, &mut members.transfer]);
            lines.push(&mut members.joint);
        }
        for CommandLine(line) in lines {
            line.splice(..0, words.iter().cloned());
        }
    }
}

/// Commands that list and change the cluster's members. The placeholders `{id}` and
/// `{member-address}` identify a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct MembershipCommands {
    /// This node's address, as it appears in the member list.
    pub address: String,
    /// Prints the members, as seen by the leader or by this node, as a JSON object:
    /// `{"node":1,"leader":1,"members":[{"id":1,"address":"10.0.0.1:7000","role":"voter"}],
    /// "joint":false,"index":1,"committed":true,"last_id":1}`.
    /// A role is `voter`, `learner`, or a transitional state.
    pub list: CommandLine,
    /// Prints the member id of this node's process.
    pub identify: Verify,
    /// Adds a learner.
    pub add: CommandLine,
    /// Promotes a learner to voter.
    pub promote: CommandLine,
    /// Removes a member.
    pub remove: CommandLine,
    /// Makes a member the leader.
    pub transfer: CommandLine,
    /// Makes several changes through a joint configuration. `{promoted}`, `{removed}` and
    /// `{demoted}` stand for comma-separated member ids. An argument such as `--remove={removed}`
    /// is left out if its list is empty.
    pub joint: CommandLine,
    /// The program of a daemon that joins, if it is not the node's usual one: e.g. a script that
    /// waits until the member has been added.
    pub joiner_program: Option<PathBuf>,
    /// Arguments of a daemon that joins as member `{id}`. Its data directory is emptied first.
    pub joiner_args: Vec<String>,
}

/// An action at a named point in the code of the system under test.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Failpoint {
    /// The failpoint's name.
    pub at: String,
    /// The action, in the system's own syntax.
    pub action: String,
}

impl fmt::Display for Failpoint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.action, self.at)
    }
}

/// Commands that set and clear a node's failpoints. The placeholders are `{failpoint}` and
/// `{action}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct FailpointCommands {
    /// Sets a failpoint's action, replacing any earlier one.
    pub set: CommandLine,
    /// Clears a failpoint; must be idempotent.
    pub clear: CommandLine,
    /// Prints all failpoints as a JSON array: `[{"name":"before-sync","action":"exit","hits":0}]`.
    /// `action` is `null` if none is set. `hits` is how often the most recently set action has run.
    /// It keeps its value when the failpoint is cleared.
    pub list: Verify,
    /// The failpoints from which a fault chooses.
    pub places: Vec<String>,
    /// The actions from which a fault chooses.
    pub actions: Vec<String>,
}

impl FailpointCommands {
    /// Returns every combination of failpoint and action.
    pub fn all(&self) -> Vec<Failpoint> {
        let mut all = Vec::new();
        for at in &self.places {
            for action in &self.actions {
                all.push(Failpoint { at: at.clone(), action: action.clone() });
            }
        }
        all
    }
}

/// Selects the command that an application fault runs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeCommandName {
    /// `snapshot`: write a snapshot of the state.
    Snapshot,
    /// `compact`: discard old log entries or revisions.
    Compact,
    /// `defrag`: release unused space.
    Defrag,
    /// A random user-defined command.
    AnyCommand,
    /// The user-defined command with this name.
    Command(String),
    /// A random failpoint.
    AnyFailpoint,
    /// A specific failpoint.
    Failpoint(Failpoint),
}

impl NodeCommandName {
    /// Returns the key in [`Commands::by_name`].
    pub fn key(&self) -> &str {
        match self {
            NodeCommandName::Snapshot => "snapshot",
            NodeCommandName::Compact => "compact",
            NodeCommandName::Defrag => "defrag",
            NodeCommandName::AnyCommand => "any-command",
            NodeCommandName::Command(name) => name,
            NodeCommandName::AnyFailpoint => "any-failpoint",
            NodeCommandName::Failpoint(_) => "failpoint",
        }
    }

    /// Returns whether this sets a failpoint.
    pub fn is_failpoint(&self) -> bool {
        matches!(self, NodeCommandName::AnyFailpoint | NodeCommandName::Failpoint(_))
    }

    /// The standard commands. A system may support any subset.
    pub const STANDARD: [NodeCommandName; 3] =
        [NodeCommandName::Snapshot, NodeCommandName::Compact, NodeCommandName::Defrag];
}

impl fmt::Display for NodeCommandName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NodeCommandName::Failpoint(failpoint) => write!(formatter, "{failpoint}"),
            other => formatter.write_str(other.key()),
        }
    }
}

impl CommandLine {
    /// Returns the command line with each `{name}` replaced by its value.
    pub fn filled(&self, values: &[(&str, &str)]) -> CommandLine {
        let value_of =
            |name: &str| values.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
        CommandLine(self.0.iter().map(|word| crate::expand(word, &[], value_of)).collect())
    }
}

impl NodeCommand {
    /// Returns the command with `expand` applied to each of its command lines.
    pub fn expanded(&self, expand: impl Fn(&[String]) -> Vec<String>) -> NodeCommand {
        let line = |line: &CommandLine| CommandLine(expand(&line.0));
        let verify = |verify: &Verify| Verify { command: line(&verify.command), ..verify.clone() };
        NodeCommand {
            run: line(&self.run),
            undo: self.undo.as_ref().map(line),
            verify: self.verify.as_ref().map(verify),
            by_default: self.by_default,
        }
    }
}

impl Verify {
    /// Extracts the value from the command's output; `None` if it is absent.
    pub fn find(&self, output: &str) -> Option<String> {
        let Some(pointer) = &self.pointer else { return Some(output.trim_end().to_owned()) };
        let value: serde_json::Value = serde_json::from_str(output).ok()?;
        value.pointer(pointer).map(ToString::to_string)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_parse_from_arrays_or_tables_and_expand_node_variables() {
        let line: NodeCommand =
            serde_json::from_str(r#"["ask", "{address}:7", "{other}"]"#).unwrap();
        let table: NodeCommand =
            serde_json::from_str(r#"{"run": ["ask", "{address}:7", "{other}"]}"#).unwrap();
        assert_eq!(line, table);
        let values = [("address", "10.0.0.1"), ("node", "n1")];
        let filled = line.expanded(|words| CommandLine(words.to_vec()).filled(&values).0);
        assert_eq!(filled.run.0, ["ask", "10.0.0.1:7", "{other}"]);
        assert_eq!(
            serde_json::from_str::<NodeCommand>(&serde_json::to_string(&line).unwrap()).unwrap(),
            line
        );
        assert!(serde_json::from_str::<NodeCommand>(r#"{"run": ["a"], "und": ["b"]}"#).is_err());
    }

    #[test]
    fn a_verification_reads_the_value_at_its_pointer_or_the_whole_output() {
        let output = "{\"nodes\":[{\"index\":7}]}\n";
        for (pointer, output, found) in [
            (Some("/nodes/0/index"), output, Some("7")),
            (Some("/nodes/1/index"), output, None),
            (Some("/nodes"), "no JSON", None),
            (None, "7\n", Some("7")),
        ] {
            let verify =
                Verify { command: CommandLine(Vec::new()), pointer: pointer.map(str::to_owned) };
            assert_eq!(verify.find(output).as_deref(), found, "{pointer:?}");
        }
    }
}
