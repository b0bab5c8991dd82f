//! The option `commands`: the user's commands for application faults.

use std::collections::BTreeMap;

use labrys_faults::types::Fault;
use labrys_host::{NodeCommand, NodeCommandName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ConfigError, TestConfig, check};

/// The user's commands, by name: the short form of a fault of one's own. They run on a node, with
/// all variables of the system description.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct UserCommands(pub BTreeMap<String, NodeCommand>);

impl UserCommands {
    /// Returns the names of the custom commands: the commands that do not override a standard
    /// command such as `snapshot`.
    pub fn custom_names(&self) -> Vec<String> {
        let is_custom = |name: &&String| {
            NodeCommandName::STANDARD.iter().all(|command| command.key() != name.as_str())
        };
        self.0.keys().filter(is_custom).cloned().collect()
    }

    /// Returns the names of the custom commands that default runs include.
    pub fn default_names(&self) -> impl Iterator<Item = &str> {
        let custom = self.custom_names();
        let chosen = self.0.iter().filter(move |(name, it)| it.by_default && custom.contains(name));
        chosen.map(|(name, _)| name.as_str())
    }
}

impl TestConfig {
    /// Every command must have a program, and every command that a fault runs must exist.
    pub(super) fn check_commands(&self) -> Result<(), ConfigError> {
        let kinds = self.fault_kinds()?;
        for (name, command) in &self.commands.0 {
            check(
                *name != NodeCommandName::AnyCommand.key(),
                "commands",
                format!("`{name}` is reserved. Use another name"),
            )?;
            let verify_line = command.verify.as_ref().map(|verify| &verify.command);
            let lines = [Some(&command.run), command.undo.as_ref(), verify_line];
            check(
                lines.into_iter().flatten().all(|line| !line.0.is_empty()),
                "commands",
                format!("`{name}`: the command is empty"),
            )?;
        }
        let custom = self.commands.custom_names();
        let runs_any = |fault: &Fault| {
            matches!(fault, Fault::Application { command: NodeCommandName::AnyCommand, .. })
        };
        let needs_custom = kinds.iter().any(|kind| kind.name() == "application-command")
            || self.listed_faults().any(runs_any);
        check(
            !needs_custom || !custom.is_empty(),
            "commands",
            "application-command needs a command. Add the table [commands] to the campaign file, \
             or [commands.by-name] to the description",
        )?;
        for fault in self.listed_faults() {
            if let Fault::Application { command: NodeCommandName::Command(name), .. } = fault {
                check(
                    self.commands.0.contains_key(name),
                    "--faults",
                    format!("unknown command `{name}`. Add it to [commands]"),
                )?;
            }
        }
        Ok(())
    }
}
