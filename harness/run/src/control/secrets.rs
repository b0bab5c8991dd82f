//! The secrets that a test or a fault gives to a node or a command.

use labrys_sanitize::secrets;

use super::protocol::Start;

impl Start {
    /// See [`register`].
    pub(super) fn register_secrets(&self) -> Result<(), String> {
        let words = self.command.iter().chain(&self.arguments).flatten();
        register(words, self.environment.clone().into_iter().flatten())
    }
}

/// Registers the values that a command's `words` and its `environment` give to variables that are
/// declared secret.
///
/// # Errors
/// A value is too short to be masked.
pub(super) fn register<'a>(
    words: impl IntoIterator<Item = &'a String>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<(), String> {
    let mut variables: Vec<_> = environment.into_iter().collect();
    // `env NAME=VALUE PROGRAM` sets a variable too.
    for (name, value) in words.into_iter().filter_map(|word| word.split_once('=')) {
        variables.push((name.to_owned(), value.to_owned()));
    }
    secrets::register_variables(&variables);
    secrets::check_variables(&variables)
}
