//! Finds the values of the options and environment variables that are marked secret, and the
//! passwords of the built-in clients.

use std::collections::BTreeSet;

use labrys_config::{ConfigError, TestOptions, invalid};
use labrys_host::variables_in;
use labrys_sanitize::secrets;

use super::{ClientKind, Description, Variables};

/// The HTTP headers whose value is a scheme and credentials (RFC 9110, section 11.6).
const CREDENTIAL_HEADERS: [&str; 2] = ["authorization", "proxy-authorization"];

impl Description {
    /// Registers the secrets that this description (`secrets`) or the test (`--secret`) marks, and
    /// the passwords of its client, so that no output contains them.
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
        self.register_passwords(given);
        Ok(())
    }

    /// Registers the passwords of the client, and the options from which they are made.
    fn register_passwords(&self, given: &[String]) {
        let own_options = self.defaults.option.iter().flatten();
        secrets::register_described_urls(&format!("{:?} {:?}", self.defaults, self.options));
        // The built-in role of RabbitMQ has no launcher, so its variables are in the journal.
        for password in self.referenced_values("RABBITMQ_DEFAULT_PASS") {
            secrets::register_password("RABBITMQ_DEFAULT_PASS", &password);
        }
        let mut pending = self.client_passwords();
        let definitions = self.definitions();
        let mut seen = BTreeSet::new();
        while let Some(text) = pending.pop() {
            if variables_in(text).next().is_none() {
                secrets::register_described_password(&Variables::default().fill(text));
            }
            for name in variables_in(text).filter(|name| seen.insert(*name)) {
                let texts = definitions.get(name).into_iter().flatten();
                pending.extend(texts.map(|text| text.as_str()));
                let option = self.options.get(name);
                let mut described = values_in(own_options.clone(), name);
                described.extend(option.and_then(|option| option.default.as_deref()));
                let choices = option.iter().flat_map(|option| &option.draw);
                described.extend(choices.map(|choice| choice.value.as_str()));
                described.iter().for_each(|value| secrets::register_described_password(value));
                for value in values_in(given, name) {
                    if !described.contains(&value) {
                        secrets::register_password(name, value);
                    }
                }
            }
        }
    }

    /// Returns the settings of a built-in client that are passwords, with their variables.
    fn client_passwords(&self) -> Vec<&str> {
        let ClientKind::Protocol { settings, .. } = &self.client else { return Vec::new() };
        let headers = settings.get("headers").and_then(toml::Value::as_table);
        let credentials = headers.into_iter().flatten().filter_map(|(name, value)| {
            let is_credential = CREDENTIAL_HEADERS.contains(&name.to_ascii_lowercase().as_str());
            if is_credential { value.as_str()?.split_whitespace().last() } else { None }
        });
        let password = settings.get("password").and_then(toml::Value::as_str);
        credentials.chain(password).collect()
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
        let referenced = self.referenced_values(name);
        option.into_iter().chain(of_nodes).chain(referenced).chain(inherited).collect()
    }
}

/// Returns the values of the option `name` among `options`, which are `NAME=VALUE`.
fn values_in<'a>(options: impl IntoIterator<Item = &'a String>, name: &str) -> Vec<&'a str> {
    options.into_iter().filter_map(|option| option.strip_prefix(name)?.strip_prefix('=')).collect()
}
