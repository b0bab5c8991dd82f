//! Finds the values of the options and environment variables that are marked secret.

use labrys_config::{ConfigError, TestOptions, invalid};
use labrys_sanitize::secrets;

use super::{Description, Variables};

impl Description {
    /// Registers the secrets that this description (`secrets`) or the test (`--secret`) marks, so
    /// that no output contains them.
    ///
    /// # Errors
    /// Fails if a name in `--secret` is not an option or environment variable that is set, or if a
    /// value is too short to be redacted.
    pub fn register_secrets(&self, options: &TestOptions) -> Result<(), ConfigError> {
        let given = options.option.as_deref().unwrap_or_default();
        let register = |name: &str| {
            let values = self.values_of(name, given);
            let registered = values.iter().try_for_each(|value| secrets::register(name, value));
            registered.map(|()| values.len()).map_err(|problem| invalid("--secret", problem))
        };
        for name in &self.secrets {
            register(name)?;
        }
        for name in options.secret.iter().flatten() {
            // Ignoring a misspelt name would leak the secret.
            if register(name)? == 0 {
                // If the user passed NAME=VALUE by mistake, keep the value out of the message.
                let name = name.split('=').next().unwrap_or_default();
                let problem = format!(
                    "expected the name of an option or environment variable that is set, without \
                     a value; got `{name}`"
                );
                return Err(invalid("--secret", problem));
            }
        }
        Ok(())
    }

    /// Returns the values of `name` as an option, in the nodes' environment, and in the environment
    /// of Labrys.
    fn values_of(&self, name: &str, given: &[String]) -> Vec<String> {
        let defaults = self
            .options
            .iter()
            .filter_map(|(name, option)| Some((name.as_str(), option.default.as_deref()?)));
        let given = given.iter().filter_map(|option| option.split_once('='));
        let mut variables = Variables::default();
        let mut option = None;
        for (other, value) in defaults.chain(given) {
            variables.set(other, value);
            if other == name {
                option = Some(value.to_owned());
            }
        }
        let of_nodes = self.environment.get(name).map(|value| variables.fill(value));
        let inherited = std::env::vars_os().filter(|(other, _)| other == name);
        let inherited = inherited.filter_map(|(_, value)| value.into_string().ok());
        option.into_iter().chain(of_nodes).chain(inherited).collect()
    }
}
