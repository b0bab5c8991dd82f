//! Keeps secrets out of files and logs.
//!
//! A secret is a value passed to [`register`], the value of an environment variable
//! `LABRYS_SECRET_*`, or the password of a URL. A value shorter than six bytes, or of only digits,
//! would match unrelated text: `register` and `reveal` reject it. Secrets stay in memory unchanged
//! and are removed on output, in one of two ways:
//!
//! - Files that Labrys reads back (`test.toml`, the journal) get a placeholder such as
//!   `${LABRYS_SECRET_TOKEN}`: see [`conceal`] and [`reveal`]. The placeholder names the
//!   environment variable that supplies the value to a later process.
//! - All other output gets asterisks: see [`mask`] and [`mask_files`].
//!
//! A URL's password is removed only inside URLs, because it is often a common word, as in
//! `postgres://postgres:postgres@host`.
//!
//! The registry of secrets is global, so that a secret cannot leak because a caller forgot to pass
//! the registry to the code that writes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use memchr::memmem;
use serde_json::Value;

/// Prefix of the environment variables that hold secrets.
const PREFIX: &str = "LABRYS_SECRET_";
/// Name, after the prefix, of the variables that hold passwords of URLs.
const URL_PASSWORD: &str = "URL_PASSWORD";
/// Minimum length of a secret. A shorter one would also match unrelated text.
const MIN_BYTES: usize = 6;
/// Maximum length of a secret. The chunks in which files are searched overlap by this much, so that
/// a secret on the boundary between two chunks is still found.
const MAX_BYTES: usize = 64 << 10;
/// Size of the chunks in which files are searched.
const CHUNK_BYTES: usize = 4 << 20;

/// Secrets by the name of their environment variable.
#[derive(Clone, Default)]
struct Registry(BTreeMap<String, String>);

fn registry() -> MutexGuard<'static, Registry> {
    static REGISTRY: LazyLock<Mutex<Registry>> = LazyLock::new(|| {
        let variables = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        });
        Mutex::new(Registry(variables.filter(|(name, _)| name.starts_with(PREFIX)).collect()))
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

/// Registers the passwords of all URLs in `text`, so that [`conceal`] replaces them.
pub fn register_url_passwords(text: &str) {
    let passwords = url_passwords(text.as_bytes()).map(|range| &text[range]);
    for password in passwords.filter(|password| !password.contains("${")) {
        registry().insert(URL_PASSWORD, password);
    }
}

/// Returns the environment variables that pass all registered secrets to a child process of Labrys.
pub fn environment() -> BTreeMap<String, String> {
    registry().0.clone()
}

/// Returns whether `value` was [registered](register) as the secret called `name`.
pub fn is_declared(name: &str, value: &str) -> bool {
    registry().0.get(&variable_for(name)).is_some_and(|secret| secret == value)
}

/// Returns whether a variable of [`environment`] is only for Labrys's own processes. Its value is
/// not masked everywhere, so no other program must get the chance to log it.
pub fn is_private(variable: &str) -> bool {
    variable.starts_with(PREFIX) && is_url_password(variable)
}

/// Replaces each registered secret in `text` with its placeholder.
pub fn conceal(text: &str) -> String {
    registry().conceal(text)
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

/// Overwrites registered secrets and the passwords of all URLs with asterisks.
pub fn mask(text: &str) -> String {
    let mut bytes = text.as_bytes().to_vec();
    let ranges = registry().ranges_to_mask(&bytes);
    ranges.into_iter().for_each(|range| bytes[range].fill(b'*'));
    String::from_utf8_lossy(&bytes).into_owned()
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

/// Applies [`mask`] in place to every regular file at or below `path`, except those for which
/// `skip` returns true.
///
/// Each secret is overwritten with as many asterisks as it has bytes, so the files may be binary,
/// or open for appending. Takes time linear in the size of the files.
///
/// # Errors
/// Returns the first error, with its path, after it has tried all files.
pub fn mask_files(path: &Path, skip: impl Fn(&Path) -> bool) -> io::Result<()> {
    let registry = registry().clone();
    let mut result = Ok(());
    for entry in walkdir::WalkDir::new(path).same_file_system(true) {
        let masked = entry.map_err(io::Error::other).and_then(|entry| {
            if !entry.file_type().is_file() || skip(entry.path()) {
                return Ok(());
            }
            let in_file = |error| io::Error::other(format!("{}: {error}", entry.path().display()));
            registry.mask_file(entry.path()).map_err(in_file)
        });
        result = result.and(masked);
    }
    result
}

impl Registry {
    fn insert(&mut self, name: &str, value: &str) {
        let first = variable_for(name);
        // One option can have several secret values, e.g. when a gate runs several campaigns. Later
        // values get the suffixes `_2`, `_3` and so on.
        let mut variables =
            std::iter::once(first.clone()).chain((2..).map(|n| format!("{first}_{n}")));
        if let Some(free) =
            variables.find(|variable| self.0.get(variable).is_none_or(|old| old == value))
        {
            self.0.insert(free, value.to_owned());
        }
    }

    /// Returns the variables and values of the secrets that are removed wherever they occur.
    fn literals(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0
            .iter()
            .filter(|(variable, value)| !is_url_password(variable) && is_distinctive(value))
    }

    fn conceal(&self, text: &str) -> String {
        let literals = self.literals().flat_map(|(variable, value)| {
            text.match_indices(value.as_str())
                .map(move |(start, _)| (start..start + value.len(), variable))
        });
        let passwords = url_passwords(text.as_bytes()).filter_map(|range| {
            let (variable, _) = self.0.iter().find(|(_, value)| **value == text[range.clone()])?;
            Some((range, variable))
        });
        let mut found: Vec<_> = literals.chain(passwords).collect();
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
            let value = self.0.get(variable).ok_or_else(missing)?;
            if !value.is_empty() && !is_url_password(variable) && !is_distinctive(value) {
                return Err(not_distinctive(variable));
            }
            revealed.extend([&rest[..start], value]);
            rest = after;
        }
        Ok(revealed + rest)
    }

    fn ranges_to_mask(&self, bytes: &[u8]) -> Vec<Range<usize>> {
        // A placeholder or a variable is not a password.
        let mut ranges: Vec<_> =
            url_passwords(bytes).filter(|range| !is_variable(&bytes[range.clone()])).collect();
        for (_, value) in self.literals() {
            let quoted = Value::from(value.as_str()).to_string();
            let escaped = &quoted[1..quoted.len() - 1];
            for form in std::iter::once(escaped).chain((escaped != value).then_some(value.as_str()))
            {
                ranges
                    .extend(memmem::find_iter(bytes, form).map(|start| start..start + form.len()));
            }
        }
        ranges
    }

    fn mask_file(&self, path: &Path) -> io::Result<()> {
        let mut file = File::open(path)?;
        let mut chunk = Vec::new();
        for offset in (0u64..).step_by(CHUNK_BYTES - MAX_BYTES) {
            chunk.clear();
            file.seek(SeekFrom::Start(offset))?;
            (&file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
            let ranges = self.ranges_to_mask(&chunk);
            if !ranges.is_empty() {
                let writer = File::options().write(true).open(path)?;
                for range in ranges {
                    writer.write_all_at(&b"*".repeat(range.len()), offset + range.start as u64)?;
                }
            }
            if chunk.len() < CHUNK_BYTES {
                break;
            }
        }
        Ok(())
    }
}

fn variable_for(name: &str) -> String {
    let name = name.to_ascii_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    format!("{PREFIX}{name}")
}

fn is_url_password(variable: &str) -> bool {
    variable[PREFIX.len()..].starts_with(URL_PASSWORD)
}

fn is_distinctive(value: &str) -> bool {
    (MIN_BYTES..=MAX_BYTES).contains(&value.len())
        && !value.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_variable(password: &[u8]) -> bool {
    (password.starts_with(b"${") || password.starts_with(b"{")) && password.ends_with(b"}")
}

/// Returns the positions of the passwords in `scheme://user:password@host` and
/// `scheme://host?password=…`.
fn url_passwords(bytes: &[u8]) -> impl Iterator<Item = Range<usize>> {
    memmem::find_iter(bytes, "://").flat_map(move |separator| {
        let start = separator + 3;
        // A quote or a backslash ends the URL, so that masking cannot break the JSON or XML around
        // it.
        let ends_url = |byte: &u8| *byte <= b' ' || b"\"\\<>`".contains(byte);
        let url = &bytes[start..bytes.len().min(start + 2_048)];
        let url = url.split(ends_url).next().unwrap_or_default();
        let found = [password_before_host(url), password_in_query(url)].into_iter().flatten();
        found
            .filter(|range| !range.is_empty())
            .map(move |range| start + range.start..start + range.end)
    })
}

fn password_before_host(url: &[u8]) -> Option<Range<usize>> {
    let authority = url.split(|byte| *byte == b'/').next()?;
    let end = memchr::memrchr(b'@', authority)?;
    Some(memchr::memchr(b':', &authority[..end])? + 1..end)
}

fn password_in_query(url: &[u8]) -> Option<Range<usize>> {
    let start = memmem::find(url, b"password=")? + "password=".len();
    let length = url[start..].iter().take_while(|byte| !b"&;'".contains(byte)).count();
    Some(start..start + length)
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

    #[test]
    fn reveal_undoes_conceal() {
        let text = "to\"ken-12 to\"ken-1 postgres://postgres:postgres@db:1/postgres ${HOME}";
        let concealed = registry().conceal(text);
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
        let registry = Registry([("LABRYS_SECRET_PIN".to_owned(), "1234".to_owned())].into());
        assert!(
            registry.reveal("${LABRYS_SECRET_PIN}").unwrap_err().contains("cannot be redacted")
        );
    }

    #[test]
    fn only_the_password_of_a_url_is_masked() {
        for (text, masked) in [
            (
                "redis://:p@ß@h:1 nats://a:b@h,nats://c:d@h",
                "redis://:****@h:1 nats://a:*@h,nats://c:*@h",
            ),
            ("jdbc:mysql://h/db?password=abc&x=1", "jdbc:mysql://h/db?password=***&x=1"),
            ("http://h:80/a@b ssh://me@h:22", "http://h:80/a@b ssh://me@h:22"),
            (r#"["http://h:80","a@b"]"#, r#"["http://h:80","a@b"]"#),
        ] {
            assert_eq!(mask(text), masked);
        }
    }

    #[test]
    fn files_are_masked_across_chunks_and_inside_json() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let padding = "\0".repeat(CHUNK_BYTES - 4);
        std::fs::write(&file, format!(r#"{padding}to"ken-1 {{"error":"to\"ken-1"}}"#)).unwrap();
        registry().mask_file(file.path()).unwrap();
        let text = std::fs::read_to_string(&file).unwrap();
        assert_eq!(text.strip_prefix(&padding), Some(r#"******** {"error":"*********"}"#));
    }

    #[test]
    fn a_value_that_would_match_other_text_is_refused() {
        assert!(register("pin", "12345678").is_err() && register("password", "ok").is_err());
    }
}
