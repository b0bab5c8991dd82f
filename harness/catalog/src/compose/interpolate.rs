//! Compose's references to variables: `$NAME`, `${NAME}`, `${NAME:-default}`,
//! `${NAME:+replacement}`, `${NAME:?message}`, and `$$` for a dollar sign.
//!
//! No error quotes a text or a value, since those of an env file may be secret.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use super::yaml::Yaml;

/// A function that looks up the value of an environment variable.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Maximum nesting of references, as in `${A:-${B}}`.
const MAX_DEPTH: usize = 16;

/// Maximum size of all values that references stand for. Each line of an env file can double it.
const MAX_BYTES: usize = 16 << 20;

const MALFORMED: &str = "a `${` does not begin a valid reference. Write `$$` for a dollar sign";

/// When references are resolved.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    /// A file is translated. Whoever does that need not have the variables and the env files.
    Import,
    /// The description is used.
    Run,
}

/// Replaces references by their values.
pub(super) struct Interpolator {
    occasion: Occasion,
    used_bytes: Cell<usize>,
    /// A note on each variable and file that is missing.
    missing: RefCell<BTreeSet<String>>,
}

impl Interpolator {
    pub fn new(occasion: Occasion) -> Interpolator {
        Interpolator { occasion, used_bytes: Cell::new(0), missing: RefCell::default() }
    }

    /// Fails in a run. An import only notes the `problem`.
    pub fn require(&self, problem: String) -> Result<(), String> {
        match self.occasion {
            Occasion::Import => drop(self.missing.borrow_mut().insert(problem)),
            Occasion::Run => return Err(problem),
        }
        Ok(())
    }

    /// Returns a note on each variable and file that has been missing.
    pub fn notes(&self) -> BTreeSet<String> {
        self.missing.take()
    }

    /// Counts `bytes` towards the limit.
    pub fn pay(&self, bytes: usize) -> Result<(), String> {
        self.used_bytes.set(self.used_bytes.get() + bytes);
        if self.used_bytes.get() > MAX_BYTES {
            let limit = MAX_BYTES >> 20;
            return Err(format!("the variables and env files exceed the limit of {limit} MiB"));
        }
        Ok(())
    }

    /// Resolves the references in every string of `value` but the keys.
    pub fn all(&self, value: &Yaml, lookup: Lookup<'_>) -> Result<Yaml, String> {
        match value {
            Yaml::String(text) => self.text(text, lookup).map(Yaml::String),
            Yaml::Array(items) => items.iter().map(|item| self.all(item, lookup)).collect(),
            Yaml::Object(entries) => entries
                .iter()
                .map(|(key, value)| match self.all(value, lookup) {
                    Ok(value) => Ok((key.clone(), value)),
                    Err(problem) => Err(format!("`{key}`: {problem}")),
                })
                .collect(),
            other => Ok(other.clone()),
        }
    }

    /// Resolves the references in `text`.
    pub fn text(&self, text: &str, lookup: Lookup<'_>) -> Result<String, String> {
        self.nested(text, lookup, 0)
    }

    fn nested(&self, mut text: &str, lookup: Lookup<'_>, depth: usize) -> Result<String, String> {
        if depth > MAX_DEPTH {
            return Err(format!("references are nested more than the limit of {MAX_DEPTH} times"));
        }
        let mut result = String::new();
        while let Some((before, after)) = text.split_once('$') {
            result.push_str(before);
            let (expression, rest) = match after.strip_prefix('{') {
                Some(inside) => split_braced(inside).ok_or(MALFORMED)?,
                None => after.split_at(name_length(after)),
            };
            if expression.is_empty() {
                result.push('$');
                text = after.strip_prefix('$').unwrap_or(after);
            } else {
                result.push_str(&self.value_of(expression, lookup, depth)?);
                text = rest;
            }
        }
        Ok(result + text)
    }

    /// Returns the value of a name, with or without a modifier.
    fn value_of(
        &self,
        expression: &str,
        lookup: Lookup<'_>,
        depth: usize,
    ) -> Result<String, String> {
        let (name, modifier) = expression.split_at(name_length(expression));
        let mut value = lookup(name);
        self.pay(value.as_ref().map_or(0, String::len))?;
        // With a colon, an empty value counts as unset.
        if modifier.starts_with(':') {
            value.take_if(|value| value.is_empty());
        }
        match (modifier.trim_start_matches(':').split_at_checked(1), value) {
            (Some(("-", word)), None) | (Some(("+", word)), Some(_)) => {
                return self.nested(word, lookup, depth + 1);
            }
            (_, Some(value)) => return Ok(value),
            (Some(("?", _)), None) => self.require(format!(
                "the variable `{name}` is required. Set it in the environment, or in `.env`"
            ))?,
            (Some(_), None) => {}
            (None, None) => {
                let note = format!("the variable `{name}` is not set. Until it is, it is empty");
                self.missing.borrow_mut().insert(note);
            }
        }
        Ok(String::new())
    }
}

/// Returns the length of the name with which `text` begins.
fn name_length(text: &str) -> usize {
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return 0;
    }
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
}

/// Splits what follows a `${` into the expression, and the text after its closing brace.
fn split_braced(text: &str) -> Option<(&str, &str)> {
    let modifier = &text[name_length(text)..];
    let has_operator = modifier.strip_prefix(':').unwrap_or(modifier).starts_with(['-', '+', '?']);
    if modifier.len() == text.len() || !has_operator && !modifier.starts_with('}') {
        return None;
    }
    // A reference ends on its line: at the matching brace, or else at the last one.
    let mut end = None;
    let mut depth = 1;
    let mut bytes = text.bytes().enumerate().take_while(|(_, byte)| *byte != b'\n');
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'{' => {
                depth += 1;
                // Compose does not count a brace right after an opening one.
                if let Some((at, b'}')) = bytes.next() {
                    end = Some(at);
                }
            }
            b'}' => {
                depth -= 1;
                end = Some(at);
            }
            _ => {}
        }
        if depth == 0 {
            break;
        }
    }
    end.map(|end| (&text[..end], &text[end + 1..]))
}

/// Returns whether a string in `value` refers to a variable.
pub(super) fn has_reference(value: &Yaml) -> bool {
    let begins_one = |after: &str| after.starts_with('{') || name_length(after) > 0;
    match value {
        Yaml::String(text) => text.split("$$").any(|part| part.split('$').skip(1).any(begins_one)),
        Yaml::Array(items) => items.iter().any(has_reference),
        Yaml::Object(entries) => entries.values().any(has_reference),
        _ => false,
    }
}
