//! Finds the values of the options and environment variables that are marked secret, and the
//! passwords of the built-in clients.

use std::collections::{BTreeMap, BTreeSet};

use labrys_config::{ConfigError, TestOptions, invalid};
use labrys_host::variables_in;
use labrys_sanitize::secrets;
use labrys_simulator::places::is_in_sandbox;

use super::{ClientKind, Description, Member, Variables};
use crate::clients::is_credential_header;
use crate::compose::passwords_of;

/// The HTTP headers whose value is a scheme and credentials (RFC 9110, section 11.6). They have a
/// password even if the description spells them out.
const AUTHORIZATION_HEADERS: [&str; 2] = ["authorization", "proxy-authorization"];

impl Description {
    /// Registers the secrets that this description (`secrets`) or the test (`--secret`) marks, and
    /// the passwords of its client, so that no output contains them. A value that is not known
    /// until a node starts is [registered then](secrets::register_variables).
    ///
    /// # Errors
    /// Fails if nothing can set one of the names, or if a value is too short to be redacted.
    pub fn register_secrets(&self, options: &TestOptions) -> Result<(), ConfigError> {
        let given = options.option.as_deref().unwrap_or_default();
        let described = self.secrets.iter().map(|name| ("secrets", name));
        let chosen = options.secret.iter().flatten().map(|name| ("--secret", name));
        let declared: Vec<(&str, &String)> = described.chain(chosen).collect();
        for &(key, name) in &declared {
            // The process outside has checked the names, and has seen all of the user's variables.
            if !is_in_sandbox() {
                self.check_secret_name(name, options).map_err(|problem| invalid(key, problem))?;
            }
            secrets::declare(name);
            for value in self.values_of(name, given) {
                secrets::register(name, &value).map_err(|problem| invalid(key, problem))?;
            }
        }
        // Only now, so that a value that is both has the placeholder of its declared name.
        for (_, name) in declared {
            self.register_options_behind(self.texts_of(name), given);
        }
        self.register_passwords(given);
        Ok(())
    }

    /// Refuses a name that nothing can set. It is probably misspelt, which would leak the secret.
    fn check_secret_name(&self, name: &str, options: &TestOptions) -> Result<(), String> {
        if let Some((name, _)) = name.split_once('=') {
            // Keep the value out of the message.
            return Err(format!("expected a name without a value; got `{name}=…`"));
        }
        let known = self.settable_names(options.option.as_deref().unwrap_or_default());
        if known.contains(name) || std::env::vars_os().any(|(other, _)| other == name) {
            return Ok(());
        }
        let is_declared = |other: &str| {
            self.secrets.iter().chain(options.secret.iter().flatten()).any(|name| name == other)
        };
        let is_similar = |other: &str| strsim::osa_distance(name, other) <= other.len() / 6;
        let meant = known.iter().find(|other| is_similar(other) && !is_declared(other));
        // A test or a fault can start a node with any variable, and `other-options` takes any name.
        let takes_any_name = options.own_test.as_ref().is_some_and(|test| !test.is_empty())
            || options.own_faults.as_ref().is_some_and(|faults| !faults.0.is_empty())
            || !self.own_faults.0.is_empty()
            || (self.other_options.is_some() && self.secrets.iter().any(|other| other == name));
        if takes_any_name && meant.is_none() {
            return Ok(());
        }
        let advice = meant.map_or("Correct it".to_owned(), |meant| format!("Write `{meant}`"));
        Err(format!(
            "`{name}` is neither an option nor a variable of the description, and is not in your \
             environment. {advice}, or add it to `pass-environment` if it is set only at times"
        ))
    }

    /// Returns the names of the options and variables that the description or the user can set.
    fn settable_names<'a>(&'a self, given: &'a [String]) -> BTreeSet<&'a str> {
        let mut names: BTreeSet<&str> = self.definitions().into_keys().collect();
        names.extend(given.iter().filter_map(|option| Some(option.split_once('=')?.0)));
        names.extend(self.pass_environment.iter().map(String::as_str));
        names.extend(self.environments().flat_map(BTreeMap::keys).map(String::as_str));
        names.extend(self.compose_variables().map(|(name, _)| name.as_str()));
        names
    }

    /// Returns the environment variables of the top level, and those of each role and job.
    fn environments(&self) -> impl Iterator<Item = &BTreeMap<String, String>> {
        let roles = self.roles.values().chain(self.jobs.values());
        std::iter::once(&self.environment).chain(roles.map(|role| &role.environment))
    }

    /// Returns the variables to which the settings from a Compose file refer, with their values.
    fn compose_variables(&self) -> impl Iterator<Item = (&String, &Option<String>)> {
        let roles = self.roles.values().chain(self.jobs.values());
        roles.filter_map(|role| role.compose.as_ref()).flat_map(|compose| &compose.variables.0)
    }

    /// Returns the texts from which the description makes the values of `name`.
    fn texts_of(&self, name: &str) -> Vec<&str> {
        let of_nodes = self.environments().filter_map(|environment| environment.get(name));
        let defined = self.definitions().remove(name).unwrap_or_default();
        of_nodes.chain(defined).map(String::as_str).collect()
    }

    /// Returns the values of `name` that are known before the run: as an option or another variable
    /// of the description, in the environment of a node or a job, and in the user's.
    fn values_of(&self, name: &str, given: &[String]) -> Vec<String> {
        let defaults = self
            .options
            .iter()
            .filter_map(|(name, option)| Some((name.as_str(), option.default.as_deref()?)));
        let mut options = BTreeMap::new();
        for (name, value) in defaults.chain(given.iter().filter_map(|it| it.split_once('='))) {
            options.insert(name.to_owned(), value.to_owned());
        }
        let mut values: Vec<String> = options.get(name).cloned().into_iter().collect();
        let drawn = self.options.get(name).into_iter().flat_map(|option| &option.draw);
        values.extend(drawn.map(|choice| choice.value.clone()));
        let placeholder = format!("{{{name}}}");
        for (member, variables) in self.early_variables(&options) {
            let own = &member.description;
            let is_defined =
                own.member_variables.contains_key(name) || own.words.contains_key(name);
            for text in
                own.environment.get(name).into_iter().chain(is_defined.then_some(&placeholder))
            {
                if self.is_known_early(text, &variables) {
                    values.push(variables.fill(text));
                }
            }
        }
        let referenced = self.compose_variables().filter(|(other, _)| *other == name);
        values.extend(referenced.filter_map(|(_, value)| value.clone()));
        let inherited = std::env::vars_os().filter(|(other, _)| other == name);
        values.extend(inherited.filter_map(|(_, value)| value.into_string().ok()));
        values
    }

    /// Returns each node and job, with those of its variables that do not depend on the testbed.
    fn early_variables(&self, options: &BTreeMap<String, String>) -> Vec<(Member, Variables)> {
        let mut members = self.members(1);
        for (name, job) in &self.jobs {
            let description = self.of_role(job);
            members.push(Member { group: name.clone(), description, ..members[0].clone() });
        }
        let mut all = Vec::new();
        for group in members.chunk_by(|a, b| a.group == b.group) {
            for number in 1..=group.len() {
                let mut variables = Variables::default();
                // Without roles, the number of nodes is still open.
                if !self.roles.is_empty() {
                    variables.set("member", number.to_string());
                }
                all.push(variables);
            }
        }
        self.define_variables(&members, members.len(), options, &mut all);
        members.into_iter().zip(all).collect()
    }

    /// Returns whether `variables` have all that `text` is made of.
    fn is_known_early(&self, text: &String, variables: &Variables) -> bool {
        let behind = self.variables_behind(std::slice::from_ref(text));
        behind.iter().all(|name| variables.get(name).is_some() && !self.lists.contains_key(*name))
    }

    /// Registers the passwords that nobody has declared, and the options from which they are made.
    fn register_passwords(&self, given: &[String]) {
        secrets::register_described_urls(&format!("{:?} {:?}", self.defaults, self.options));
        // A built-in role has no launcher, so what it gets from a Compose file is in the journal.
        for role in self.roles.values().filter(|role| role.system.is_some()) {
            let Some(compose) = &role.compose else { continue };
            if let Some(password) = role.environment.get("RABBITMQ_DEFAULT_PASS") {
                let password = Variables::default().fill(password);
                secrets::register_password("RABBITMQ_DEFAULT_PASS", &password);
            }
            let arguments = Variables::default().fill_line(&role.arguments);
            for (name, value) in &compose.variables.0 {
                if let Some(value) = value
                    && arguments.iter().any(|argument| argument.contains(value))
                {
                    secrets::register_password(name, value);
                }
            }
            // Last, so that a password from a variable has the placeholder of that variable.
            for (name, password) in passwords_of(role) {
                secrets::register_password(&name, &password);
            }
        }
        let texts = self.register_options_behind(self.client_passwords(), given);
        for text in texts.into_iter().filter(|text| variables_in(text).next().is_none()) {
            secrets::register_described_password(&Variables::default().fill(text));
        }
    }

    /// Registers as passwords the values of the options from which `texts` are made. Returns these
    /// texts, and the description's definitions of the other variables behind them.
    fn register_options_behind<'a>(
        &'a self,
        mut texts: Vec<&'a str>,
        given: &'a [String],
    ) -> Vec<&'a str> {
        let definitions = self.definitions();
        let mut pending: Vec<&str> = texts.iter().copied().flat_map(variables_in).collect();
        let mut seen = BTreeSet::new();
        while let Some(name) = pending.pop() {
            let option = self.options.get(name);
            // A choice among public words, such as a level of consistency, is no password.
            if !seen.insert(name) || option.is_some_and(|option| !option.values.is_empty()) {
                continue;
            }
            for text in definitions.get(name).into_iter().flatten() {
                pending.extend(variables_in(text));
                texts.push(text);
            }
            let mut described = values_in(self.defaults.option.iter().flatten(), name);
            described.extend(option.and_then(|option| option.default.as_deref()));
            let choices = option.iter().flat_map(|option| &option.draw);
            described.extend(choices.map(|choice| choice.value.as_str()));
            // Such a value is not a password itself, but is made of one.
            let is_composed =
                |value: &str| variables_in(value).any(|it| definitions.contains_key(it));
            for value in described.iter().filter(|value| !is_composed(value)) {
                secrets::register_described_password(value);
            }
            for value in values_in(given, name) {
                if is_composed(value) {
                    pending.extend(variables_in(value));
                } else if !described.contains(&value) {
                    secrets::register_password(name, value);
                }
            }
        }
        texts
    }

    /// Returns the settings of a built-in client that are passwords, with their variables.
    fn client_passwords(&self) -> Vec<&str> {
        let mut passwords: Vec<&str> = self.login.password.as_deref().into_iter().collect();
        let settings = match (&self.client, &self.driver) {
            (ClientKind::Protocol { settings, .. }, _) => settings,
            (_, Some(chosen)) => &chosen.settings,
            (ClientKind::Program(_) | ClientKind::None, None) => return passwords,
        };
        passwords.extend(settings.get("password").and_then(toml::Value::as_str));
        for (name, value) in
            settings.get("headers").and_then(toml::Value::as_table).into_iter().flatten()
        {
            let Some(value) = value.as_str() else { continue };
            if AUTHORIZATION_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
                passwords.extend(value.split_whitespace().last());
            }
            // A fixed value of another header, such as `User-Agent`, is ordinary text.
            if is_credential_header(name) && variables_in(value).next().is_some() {
                passwords.push(value);
            }
        }
        passwords
    }
}

/// Returns the values of the option `name` among `options`, which are `NAME=VALUE`.
fn values_in<'a>(options: impl IntoIterator<Item = &'a String>, name: &str) -> Vec<&'a str> {
    options.into_iter().filter_map(|option| option.strip_prefix(name)?.strip_prefix('=')).collect()
}
