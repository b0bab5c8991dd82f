//! [`NamedState`]: how a state such as "snapshot sent" is recognized.

use regex::Regex;
use schemars::JsonSchema;
use serde::Deserialize;

use super::Variables;

/// Succeeds if its argument, a shell pattern, matches a file.
const MATCHES_A_FILE: &str = r#"IFS=; set -- $1; test -e "$1""#;

/// An entry of a description's `[states]` table. It has exactly one of `log`, `file` and `command`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NamedState {
    /// A regular expression. Each matching line in a node's log counts as reaching the state once.
    pub log: Option<String>,
    /// A shell pattern. A node is in the state while a file matches it.
    pub file: Option<String>,
    /// A node is in the state while this command succeeds on it.
    pub command: Option<Vec<String>>,
    /// Options of `labrys test` that make the state likely. They are suggested if a series never
    /// reaches it.
    pub needs: Option<String>,
}

impl NamedState {
    pub(super) fn check(&self, name: &str) -> Result<(), String> {
        match (&self.log, &self.file, &self.command) {
            (Some(_), None, None) | (None, Some(_), None) => Ok(()),
            (None, None, Some(command)) if !command.is_empty() => Ok(()),
            _ => Err(format!("state `{name}` needs exactly one of `log`, `file` and `command`")),
        }
    }

    /// Returns the pattern of a node's log lines, if the state is recognized in the log.
    pub fn pattern(&self, variables: &Variables) -> Option<Regex> {
        Regex::new(&variables.fill_pattern(self.log.as_ref()?)).ok()
    }

    /// Returns the command that succeeds in this state, unless the state is recognized in the log.
    pub fn command(&self) -> Option<Vec<String>> {
        let of_file =
            |file: &String| ["sh", "-c", MATCHES_A_FILE, "sh", file].map(str::to_owned).to_vec();
        self.command.clone().or(self.file.as_ref().map(of_file))
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_needs_exactly_one_valid_way_to_recognize_it() {
        let check = |text: &str| toml::from_str::<NamedState>(text).expect("a table").check("s");
        assert_eq!(check("log = 'sent'"), Ok(()));
        for text in ["", "log = 'a'\nfile = 'b'", "command = []"] {
            assert!(check(text).is_err_and(|error| error.contains("state `s`")), "{text}");
        }
    }
}
