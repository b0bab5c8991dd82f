//! Secrets in a configuration. In memory, a configuration holds the real values; its TOML form has
//! placeholders (see [`labrys_sanitize::secrets`]).

use labrys_sanitize::secrets;
use serde::Serialize;

use super::{ConfigError, TestOptions, invalid};

impl TestOptions {
    /// Replaces each placeholder with its secret from the environment.
    ///
    /// # Errors
    /// A placeholder names a variable that is not set.
    pub fn with_secrets_revealed(self) -> Result<TestOptions, ConfigError> {
        // If TOML cannot represent the options, leave them unchanged: `resolve` will report the
        // error.
        let Ok(original) = toml::Value::try_from(&self) else { return Ok(self) };
        let mut revealed = original.clone();
        for text in strings(&mut revealed) {
            *text = secrets::reveal(text).map_err(|problem| invalid("--secret", problem))?;
        }
        if revealed == original {
            return Ok(self);
        }
        // Through text, because reading from a `toml::Value` would compile a second deserializer.
        // Report only the message, since the whole error quotes a line, with its secret.
        let text = toml::to_string(&revealed).expect("the options are a table");
        toml::from_str(&text).map_err(|error| invalid("--secret", error.message()))
    }
}

/// Serializes a configuration with placeholders for its secrets, including the passwords of URLs.
pub(super) fn to_concealed_toml(config: &impl Serialize) -> Result<String, toml::ser::Error> {
    let original = toml::Value::try_from(config)?;
    let mut concealed = original.clone();
    for text in strings(&mut concealed) {
        secrets::register_url_passwords(text);
        *text = secrets::conceal_option(text);
    }
    // Serialize `config` itself if it has no secrets, because a `toml::Value` does not keep the
    // order of the fields.
    if concealed == original { toml::to_string(config) } else { toml::to_string(&concealed) }
}

fn strings(value: &mut toml::Value) -> Vec<&mut String> {
    match value {
        toml::Value::String(text) => vec![text],
        toml::Value::Array(items) => items.iter_mut().flat_map(strings).collect(),
        toml::Value::Table(fields) => {
            fields.iter_mut().flat_map(|(_, field)| strings(field)).collect()
        }
        _ => Vec::new(),
    }
}
