//! The secrets that a test or a fault gives to a node.

use labrys_sanitize::secrets;

use super::protocol::Start;

impl Start {
    /// Registers the values that this call gives to variables that are declared secret.
    ///
    /// # Errors
    /// A value is too short to be masked.
    pub(super) fn register_secrets(&self) -> Result<(), String> {
        let mut variables: Vec<_> = self.environment.clone().into_iter().flatten().collect();
        // `env NAME=VALUE PROGRAM` sets a variable too.
        let words = self.command.iter().chain(&self.arguments).flatten();
        for (name, value) in words.filter_map(|word| word.split_once('=')) {
            variables.push((name.to_owned(), value.to_owned()));
        }
        secrets::register_variables(&variables);
        secrets::check_variables(&variables)
    }
}
