//! Keeps secrets out of files and logs.
//!
//! A secret is a value passed to [`register`], the value of an environment variable
//! `LABRYS_SECRET_*`, a [password](register_password) for one of our clients, or the password of a
//! URL. A value shorter than six bytes, or of only digits, would match unrelated text: `register`
//! and `reveal` reject it. Secrets stay in memory unchanged and are removed on output, in one of
//! two ways:
//!
//! - Files that Labrys reads back (`test.toml`, the journal) get a placeholder such as
//!   `${LABRYS_SECRET_TOKEN}`: see [`conceal`] and [`reveal`]. The placeholder names the
//!   environment variable that supplies the value to a later process.
//! - All other output gets a numbered mask such as `[****1]`: see [`mask`], [`Stream`] and
//!   [`mask_files`].
//!
//! A password that nobody has declared is often a common word, as in
//! `postgres://postgres:postgres@host`. It is then removed only where it is certainly the password.
//!
//! A [declared](declare) variable may get further values while a run goes on: see
//! [`register_variables`].
//!
//! The registry of secrets is global, so that a secret cannot leak because a caller forgot to pass
//! the registry to the code that writes.

mod files;
mod late;
mod masks;
mod urls;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::process::Command;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use serde_json::Value;

pub use self::files::mask_files;
pub use self::late::{
    LateSecrets, adopt, adopt_shared, check_variables, collect_late, declare, register_variables,
    share_late,
};
pub use self::masks::{Stream, mask, mask_distinctly};
use self::urls::url_passwords;

/// Prefix of the environment variables that hold secrets.
const PREFIX: &str = "LABRYS_SECRET_";
/// Name, after the prefix, of the variables that hold passwords of URLs.
const URL_PASSWORD: &str = "URL_PASSWORD";
/// Start, after the prefix, of the variables of [`Scope::Option`]. Like the next, it begins with an
/// underscore, so that it is not the name of a user's secret.
const OPTION: &str = "_OPTION_";
/// Name, after the prefix, of the variables that hold passwords which a description spells out.
const DESCRIBED: &str = "_DESCRIBED";
/// Start, after the prefix, of the variables of the secrets that became known during a run.
const LATE: &str = "_LATE_";
/// Minimum length of a secret. A shorter one would also match unrelated text.
const MIN_BYTES: usize = 6;
/// Maximum length of a secret.
const MAX_BYTES: usize = 64 << 10;
/// The most letters of a password that may also be an ordinary word, such as `minioadmin`.
const MAX_WORD_BYTES: usize = 10;

#[derive(Default)]
struct Registry {
    /// Secrets by the name of their environment variable.
    variables: BTreeMap<String, String>,
    /// The passwords that a description spells out.
    described: BTreeSet<String>,
    /// The number of the mask of each text that has been masked.
    numbers: BTreeMap<Vec<u8>, usize>,
    /// The names of the nodes' variables whose values are secret.
    declared: BTreeSet<String>,
    /// The file from which other processes learn each new late secret.
    listener: Option<File>,
}

/// Where a secret is removed. The name of its variable says so, which is all that a child process
/// or a replay knows about it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope<'a> {
    Everywhere,
    /// As the password of a URL.
    Url,
    /// In `NAME=VALUE`, for the option with this [`normalized`] name.
    Option(&'a str),
}

fn registry() -> MutexGuard<'static, Registry> {
    static REGISTRY: LazyLock<Mutex<Registry>> = LazyLock::new(|| {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        let variables = variables.filter(|(name, _)| name.starts_with(PREFIX)).collect();
        Mutex::new(Registry { variables, ..Registry::default() })
    });
    REGISTRY.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Marks `value` as secret for the rest of this process. `name` is the option or variable that it
/// came from. An empty value is ignored.
///
/// # Errors
/// Rejects a value that is likely to match unrelated text, since masking it would corrupt the
/// history.
pub fn register(name: &str, value: &str) -> Result<(), String> {
    if value.is_empty() {
        return Ok(());
    }
    if !is_distinctive(value) {
        return Err(not_distinctive(name));
    }
    registry().insert(name, value);
    Ok(())
}

fn not_distinctive(name: &str) -> String {
    format!(
        "the value of `{name}` cannot be redacted reliably. Use {MIN_BYTES} to {MAX_BYTES} \
         characters, not only digits"
    )
}

/// Marks the value of the option `name` as secret, because it is used as a password. Nobody has
/// declared it, so any value is accepted, and one that may be ordinary text is removed only where
/// it follows `name=`.
pub fn register_password(name: &str, value: &str) {
    registry().insert_password(name, value);
}

/// Marks a password that a description spells out. It is masked unless it may be ordinary text, but
/// [`conceal_option`] leaves it.
pub fn register_described_password(password: &str) {
    let mut registry = registry();
    registry.described.insert(password.to_owned());
    if !may_be_ordinary_text(password) && !registry.has_literal(password) {
        registry.insert(DESCRIBED, password);
    }
}

/// Notes that a description spells out the URLs in `text`, so that [`conceal_option`] leaves them.
pub fn register_described_urls(text: &str) {
    let passwords = url_passwords(text.as_bytes()).map(|range| text[range].to_owned());
    registry().described.extend(passwords);
}

/// Registers the passwords of all URLs in `text`, so that [`conceal`] replaces them.
pub fn register_url_passwords(text: &str) {
    let passwords = url_passwords(text.as_bytes()).map(|range| &text[range]);
    for password in passwords.filter(|password| !password.contains("${")) {
        registry().insert(URL_PASSWORD, password);
    }
}

/// Returns the environment variables that pass the registered secrets to a child process of Labrys.
///
/// The late ones are left out. A simulated run depends on its environment, which must therefore not
/// depend on earlier runs.
pub fn environment() -> BTreeMap<String, String> {
    let mut variables = registry().variables.clone();
    variables.retain(|variable, _| !variable[PREFIX.len()..].starts_with(LATE));
    variables
}

/// Returns whether `value` was [registered](register) as a secret called `name`.
pub fn is_declared(name: &str, value: &str) -> bool {
    let registry = registry();
    let mut values = variables_for(name).map_while(|variable| registry.variables.get(&variable));
    values.any(|secret| secret == value)
}

/// Returns whether a variable of [`environment`] is only for Labrys's own processes. Nobody has
/// set it, and its value may not be masked if another program logs it.
pub fn is_private(variable: &str) -> bool {
    variable.starts_with(PREFIX)
        && (scope_of(variable) != Scope::Everywhere || is_described(variable))
}

/// Keeps the [private](is_private) variables from a program that inherits all others.
pub fn withhold_private(command: &mut Command) {
    for variable in environment().keys().filter(|variable| is_private(variable)) {
        command.env_remove(variable);
    }
}

/// Replaces each registered secret in `text` with its placeholder.
pub fn conceal(text: &str) -> String {
    registry().conceal(text, |_, _| true)
}

/// Like [`conceal`], for an argument or a variable of a node. A password that may be ordinary text
/// is concealed too, wherever it is a whole word of a shell or the value of an assignment.
pub fn conceal_argument(text: &str) -> String {
    let registry = registry();
    let passwords = registry
        .variables
        .iter()
        .filter(|(variable, _)| matches!(scope_of(variable), Scope::Option(_)));
    let is_boundary = |c: char| c.is_whitespace() || "='\";".contains(c);
    let mut text = registry.conceal(text, |_, _| true);
    for (variable, password) in passwords {
        let starts: Vec<usize> = text.match_indices(password.as_str()).map(|(at, _)| at).collect();
        for start in starts.into_iter().rev() {
            let end = start + password.len();
            let neighbors = [text[..start].chars().next_back(), text[end..].chars().next()];
            if neighbors.into_iter().flatten().all(is_boundary) {
                text.replace_range(start..end, &format!("${{{variable}}}"));
            }
        }
    }
    text
}

/// Like [`conceal`], for an option of a test. A password that the description spells out stays,
/// unless it is declared secret, so that a replay needs no variable for it.
pub fn conceal_option(text: &str) -> String {
    let registry = registry();
    registry.conceal(text, |variable, value| {
        !is_private(variable) || !registry.described.contains(value)
    })
}

/// Replaces each placeholder in `text` with its secret.
///
/// # Errors
/// Fails if the secret for a placeholder is not known. The message names the environment variable
/// to set.
pub fn reveal(text: &str) -> Result<String, String> {
    registry().reveal(text)
}

/// Replaces every string value in `json` with the result of `rewrite`, usually [`conceal`] or
/// [`reveal`].
pub fn rewrite_strings(json: &mut Value, rewrite: &mut impl FnMut(&str) -> String) {
    match json {
        Value::String(text) => *text = rewrite(text),
        Value::Array(items) => items.iter_mut().for_each(|item| rewrite_strings(item, rewrite)),
        Value::Object(fields) => {
            fields.values_mut().for_each(|field| rewrite_strings(field, rewrite))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Applies [`mask`] to each write. It suits a logger, which writes one whole record of text at a
/// time.
#[derive(Debug)]
pub struct MaskingWriter<W>(pub W);

impl<W: io::Write> io::Write for MaskingWriter<W> {
    fn write(&mut self, record: &[u8]) -> io::Result<usize> {
        self.0.write_all(mask(&String::from_utf8_lossy(record)).as_bytes())?;
        Ok(record.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Registry {
    fn insert(&mut self, name: &str, value: &str) {
        if let Some(free) = variables_for(name)
            .find(|variable| self.variables.get(variable).is_none_or(|old| old == value))
        {
            self.variables.insert(free, value.to_owned());
        }
    }

    fn insert_password(&mut self, name: &str, value: &str) {
        if value.is_empty() || self.has_literal(value) {
            return;
        }
        if may_be_ordinary_text(value) {
            self.insert(&format!("{OPTION}{name}_VALUE"), value);
        } else {
            self.insert(name, value);
        }
    }

    fn has_literal(&self, value: &str) -> bool {
        self.literals().any(|(_, literal)| literal == value)
    }

    /// Returns the variables and values of the secrets that are removed wherever they occur.
    fn literals(&self) -> impl Iterator<Item = (&String, &String)> {
        self.variables.iter().filter(|(variable, value)| {
            scope_of(variable) == Scope::Everywhere && is_distinctive(value)
        })
    }

    /// Conceals the secrets whose variable and value are wanted.
    fn conceal(&self, text: &str, is_wanted: impl Fn(&str, &str) -> bool) -> String {
        let literals = self.literals().flat_map(|(variable, value)| {
            text.match_indices(value.as_str())
                .map(move |(start, _)| (start..start + value.len(), variable))
        });
        let passwords = url_passwords(text.as_bytes()).filter_map(|range| {
            let (variable, _) =
                self.variables.iter().find(|(_, value)| **value == text[range.clone()])?;
            Some((range, variable))
        });
        let mut found: Vec<_> =
            literals.chain(passwords).chain(self.option_passwords_in(text.as_bytes())).collect();
        found.retain(|(range, variable)| is_wanted(variable, &text[range.clone()]));
        found.sort_by_key(|(range, _)| (range.start, std::cmp::Reverse(range.end)));
        let mut concealed = String::new();
        let mut end = 0;
        for (range, variable) in found {
            if range.start >= end {
                concealed.extend([&text[end..range.start], "${", variable, "}"]);
                end = range.end;
            }
        }
        concealed + &text[end..]
    }

    fn reveal(&self, text: &str) -> Result<String, String> {
        let opening = format!("${{{PREFIX}");
        let mut revealed = String::new();
        let mut rest = text;
        while let Some(start) = rest.find(&opening)
            && let Some((variable, after)) = rest[start + 2..].split_once('}')
        {
            let missing =
                || format!("a secret is missing. Set the environment variable {variable}");
            let value = self.variables.get(variable).ok_or_else(missing)?;
            if !value.is_empty()
                && scope_of(variable) == Scope::Everywhere
                && !is_distinctive(value)
            {
                return Err(not_distinctive(variable));
            }
            revealed.extend([&rest[..start], value]);
            rest = after;
        }
        Ok(revealed + rest)
    }
}

/// Returns the name of an option as a part of the name of an environment variable.
fn normalized(name: &str) -> String {
    name.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

/// Returns the variables for the values of the secret `name`. It can have several, e.g. one for
/// each role or campaign. Later values get the suffixes `_2`, `_3` and so on.
fn variables_for(name: &str) -> impl Iterator<Item = String> {
    let first = format!("{PREFIX}{}", normalized(name));
    std::iter::once(first.clone()).chain((2..).map(move |number| format!("{first}_{number}")))
}

fn scope_of(variable: &str) -> Scope<'_> {
    let name = &variable[PREFIX.len()..];
    if name.starts_with(URL_PASSWORD) {
        return Scope::Url;
    }
    // `_VALUE` parts the option's name from the suffix of a later value.
    let option = name.strip_prefix(OPTION).and_then(|rest| rest.rsplit_once("_VALUE"));
    option.map_or(Scope::Everywhere, |(option, _)| Scope::Option(option))
}

fn is_described(variable: &str) -> bool {
    variable[PREFIX.len()..].starts_with(DESCRIBED)
}

/// Returns whether text that has nothing to do with a password is likely to contain it.
fn may_be_ordinary_text(password: &str) -> bool {
    let is_word = password.len() <= MAX_WORD_BYTES
        && password.bytes().skip(1).all(|byte| byte.is_ascii_lowercase())
        && password.starts_with(|first: char| first.is_ascii_alphabetic());
    is_word || !is_distinctive(password)
}

fn is_distinctive(value: &str) -> bool {
    (MIN_BYTES..=MAX_BYTES).contains(&value.len())
        && !value.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registry() -> Registry {
        let mut registry = Registry::default();
        registry.insert("api-token", "to\"ken-1");
        registry.insert("api-token", "to\"ken-12");
        registry.insert(URL_PASSWORD, "postgres");
        registry
    }

    fn with_variable(name: &str, value: &str) -> Registry {
        Registry { variables: [(name.to_owned(), value.to_owned())].into(), ..Registry::default() }
    }

    #[test]
    fn reveal_undoes_conceal() {
        let text = "to\"ken-12 to\"ken-1 postgres://postgres:postgres@db:1/postgres ${HOME}";
        let concealed = registry().conceal(text, |_, _| true);
        assert_eq!(
            concealed,
            "${LABRYS_SECRET_API_TOKEN_2} ${LABRYS_SECRET_API_TOKEN} \
             postgres://postgres:${LABRYS_SECRET_URL_PASSWORD}@db:1/postgres ${HOME}"
        );
        assert_eq!(registry().reveal(&concealed).unwrap(), text);
        assert!(
            Registry::default()
                .reveal(&concealed)
                .unwrap_err()
                .ends_with("LABRYS_SECRET_API_TOKEN_2")
        );
    }

    #[test]
    fn a_secret_that_could_not_be_masked_is_not_revealed() {
        let registry = with_variable("LABRYS_SECRET_PIN", "1234");
        assert!(
            registry.reveal("${LABRYS_SECRET_PIN}").unwrap_err().contains("cannot be redacted")
        );
    }

    #[test]
    fn any_password_is_concealed_in_its_option_and_revealed_in_a_later_process() {
        for (password, variable) in [
            ("s3cret-Passw0rd", "LABRYS_SECRET_DB_PASSWORD"),
            ("guest", "LABRYS_SECRET__OPTION_DB_PASSWORD_VALUE"),
            ("postgres", "LABRYS_SECRET__OPTION_DB_PASSWORD_VALUE"),
            ("1", "LABRYS_SECRET__OPTION_DB_PASSWORD_VALUE"),
        ] {
            let mut registry = Registry::default();
            registry.insert_password("db-password", password);
            let option = format!("db-password={password}");
            let concealed = registry.conceal(&option, |_, _| true);
            assert_eq!(concealed, format!("db-password=${{{variable}}}"));
            assert_eq!(registry.conceal("user=postgres 1", |_, _| true), "user=postgres 1");
            assert_eq!(with_variable(variable, password).reveal(&concealed), Ok(option));
        }
    }

    #[test]
    fn a_value_that_would_match_other_text_is_refused() {
        assert!(register("pin", "12345678").is_err() && register("password", "ok").is_err());
    }
}
