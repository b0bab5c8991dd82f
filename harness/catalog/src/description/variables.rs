//! [`Variables`]: the values of `{name}` placeholders in a system description, for one node.
//!
//! | variable | value |
//! | --- | --- |
//! | `{node}`, `{number}` | the node's name, `n1`, and number, from 1 |
//! | `{address}`, `{port}` | its IP address, and its client port |
//! | `{role}`, `{group}` | the names of its role and its group; empty without roles |
//! | `{group-number}` | its group's number within the role, from 1 |
//! | `{member}` | its own number within the group, from 1 |
//! | `{first}` | the IP address of the first node of its group |
//! | `{join}` | the arguments of `join`; nothing on that first node |
//! | `{nodes}` | the number of nodes in its group |
//! | `{majority}` | the size of a majority of its group |
//! | `{directory}`, `{data}` | its directory, and the directory for its durable data |
//! | `{shared}` | a directory that all nodes, jobs and commands share |
//! | `{ROLE}`, `{ROLE-address}` | `ADDRESS:PORT` of each node of a role, and only their addresses |
//! | `{program}` | the path of its program |
//! | `{exec}` | a program that runs its arguments in the node's image; without an image, nothing |
//! | `{system}` | the directory of the description |
//! | `{seed}` | a per-node seed, derived from the run's seed |
//! | `{workload}` | the name of the workload; empty for a file |
//! | `{consistency}` | the required isolation level of transactions, or guarantee of sessions |
//! | `{clock-file}` | the file that changes its clock |
//!
//! Without roles, the whole cluster is one group.
//!
//! The description defines more variables in its tables `options`, `lists` and `words`.
//! [`labrys_host::expand`] has the syntax. Unknown placeholders are left unchanged, because fault
//! commands and client requests have further variables. The variables of a client request are:
//!
//! | variable | value |
//! | --- | --- |
//! | `{key}` | the key of the operation |
//! | `{value}` | the value of a write |
//! | `{expected}`, `{new}` | the old and new values of a compare-and-set |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use labrys_history::Value;
use labrys_host::{expand, variables_in};
use labrys_sort::InsertAll as _;
use labrys_workloads::register::RegisterOp;
use regex::{Captures, Regex};

use super::Description;
use super::definitions::{JOIN, Order};

const NODE_VARIABLES: [&str; 21] = [
    "role",
    "group",
    "group-number",
    "member",
    "node",
    "number",
    "address",
    "port",
    "first",
    "nodes",
    "majority",
    "directory",
    "data",
    "shared",
    "program",
    "exec",
    "system",
    "seed",
    "workload",
    "consistency",
    "clock-file",
];

/// The variables of a client request.
pub const OPERATION_VARIABLES: [&str; 4] = ["key", "value", "expected", "new"];

/// The variables of one node, or of one operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Variables {
    texts: BTreeMap<String, String>,
    words: BTreeMap<String, Vec<String>>,
    /// The same words, separated by spaces.
    joined: BTreeMap<String, String>,
}

impl Variables {
    /// Returns the variables of an operation on `key`. Returns `None` for a compare-and-set that
    /// expects an absent key, which has no text form.
    pub fn of_operation(key: &str, op: &RegisterOp) -> Option<Variables> {
        let mut variables = Variables::default();
        variables.set("key", key);
        match op {
            RegisterOp::Read => {}
            RegisterOp::Write(value) => variables.set("value", value.to_string()),
            RegisterOp::CompareAndSet { expected: Value::Nil, .. } => return None,
            RegisterOp::CompareAndSet { expected, new } => {
                variables.set("expected", expected.to_string());
                variables.set("new", new.to_string());
            }
        }
        Some(variables)
    }

    /// Sets a variable.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.texts.insert(name.to_owned(), value.into());
    }

    /// Sets a variable that expands to several arguments: to those of `line`, expanded.
    pub(super) fn set_line(&mut self, name: &str, line: &[String]) {
        let words = self.fill_line(line);
        self.joined.insert(name.to_owned(), words.join(" "));
        self.words.insert(name.to_owned(), words);
    }

    /// Sets the variables that expand to several arguments. They may use all others.
    pub fn set_words(&mut self, words: &BTreeMap<String, Vec<String>>) {
        let definitions = words.iter().map(|(name, line)| (&**name, line.iter().collect()));
        for name in Order::of(&definitions.collect()).names {
            self.set_line(name, &words[name]);
        }
    }

    /// Returns a plausible value for each of `names`, to check a text before there are nodes.
    pub(crate) fn samples(names: &BTreeSet<String>) -> Variables {
        let mut samples = Variables::default();
        names.iter().for_each(|name| samples.set(name, "1"));
        samples
    }

    /// Returns the value of a variable, as it appears within a text.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.texts.get(name).or(self.joined.get(name)).map(String::as_str)
    }

    pub(super) fn is_built_in(name: &str) -> bool {
        NODE_VARIABLES.contains(&name)
    }

    /// Expands the variables in a regular expression, so that each matches exactly its value.
    pub fn fill_pattern(&self, pattern: &str) -> String {
        replace_in_pattern(pattern, |name| {
            regex::escape(self.get(name).unwrap_or(&format!("{{{name}}}")))
        })
    }

    /// Returns the names and values of all variables that expand to one argument.
    pub fn texts(&self) -> Vec<(&str, &str)> {
        self.texts.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect()
    }

    /// Expands the variables in `text`, in one pass.
    pub fn fill(&self, text: &str) -> String {
        self.fill_text(text, &[])
    }

    fn fill_text(&self, text: &str, later: &[&str]) -> String {
        expand(text, later, |name| self.get(name))
    }

    /// Expands the variables in a command line. An argument that is nothing but a variable from
    /// `words` expands to several arguments.
    pub fn fill_line(&self, line: &[String]) -> Vec<String> {
        line.iter().flat_map(|word| self.fill_argument(word, &[])).collect()
    }

    fn fill_argument(&self, word: &str, later: &[&str]) -> Vec<String> {
        // Without an image, the next word is the program.
        if word == "{exec}" && self.fill(word).is_empty() {
            return Vec::new();
        }
        let name = word.strip_prefix('{').and_then(|word| word.strip_suffix('}'));
        name.and_then(|name| self.words.get(name))
            .cloned()
            .unwrap_or_else(|| vec![self.fill_text(word, later)])
    }

    /// Expands the variables in all strings and command lines of `value`, except the ones that are
    /// expanded `later`.
    pub fn fill_all(&self, value: toml::Value, later: &[&str]) -> toml::Value {
        let fill_item = |item| match item {
            toml::Value::String(word) => {
                self.fill_argument(&word, later).into_iter().map(Into::into).collect()
            }
            other => vec![self.fill_all(other, later)],
        };
        match value {
            toml::Value::String(text) => self.fill_text(&text, later).into(),
            toml::Value::Array(items) => {
                toml::Value::Array(items.into_iter().flat_map(fill_item).collect())
            }
            toml::Value::Table(fields) => {
                let fields =
                    fields.into_iter().map(|(name, field)| (name, self.fill_all(field, later)));
                toml::Value::Table(fields.insert_all())
            }
            other => other,
        }
    }

    /// Returns the variable names that a description can use.
    pub fn names_of(description: &Description) -> BTreeSet<String> {
        let own = description
            .options
            .keys()
            .chain(description.lists.keys())
            .chain(description.words.keys());
        own.chain(description.member_variables.keys())
            .cloned()
            .chain(NODE_VARIABLES.map(str::to_owned))
            .chain(description.join.as_ref().map(|_| JOIN.to_owned()))
            .collect()
    }

    /// Refuses a misspelt variable in a text in which braces may also mean something else.
    pub fn check_spelling(text: &str, known: &BTreeSet<String>) -> Result<(), String> {
        for name in variables_in(text).filter(|name| !known.contains(*name)) {
            if let Some(meant) = known
                .iter()
                .find(|candidate| strsim::osa_distance(name, candidate) <= candidate.len() / 6)
            {
                return Err(format!(
                    "unknown variable `{{{name}}}`. Write `{{{meant}}}`, or double the braces to \
                     keep them"
                ));
            }
        }
        Ok(())
    }

    /// Returns the first unknown variable in `text`.
    pub fn unknown_in(text: &str, known: &BTreeSet<String>) -> Option<String> {
        // An unknown name with `_` or `.` is more likely a part of a script.
        variables_in(text)
            .find(|name| !known.contains(*name) && !name.contains(['_', '.']))
            .map(str::to_owned)
    }
}

/// Matches a variable in a regular expression, and captures its name. The first alternatives skip
/// escapes, some of which have braces, as `\p{Greek}` does.
static IN_PATTERN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\\[pPxuUb]\{[^}]*\}|\\.|\{([A-Za-z][A-Za-z0-9_.-]*)\}").expect("it is valid")
});

pub(super) fn variables_in_pattern(pattern: &str) -> impl Iterator<Item = &str> {
    IN_PATTERN.captures_iter(pattern).filter_map(|found| Some(found.get(1)?.as_str()))
}

/// Returns a regular expression that matches whatever `pattern` matches on any node.
pub(super) fn with_any_values(pattern: &str) -> String {
    replace_in_pattern(pattern, |_| ".*".to_owned())
}

fn replace_in_pattern(pattern: &str, replacement: impl Fn(&str) -> String) -> String {
    let replace = |found: &Captures<'_>| match found.get(1) {
        Some(name) => format!("(?:{})", replacement(name.as_str())),
        None => found[0].to_owned(),
    };
    IN_PATTERN.replace_all(pattern, replace).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_variables_expand_and_unknown_ones_remain() {
        let mut variables = Variables::default();
        variables.set("node", "n1");
        variables.set_words(
            &[("ask".to_owned(), vec!["ctl".to_owned(), "--of={node}".to_owned()])].into(),
        );
        let line = ["{ask}", "x{node}", "{id}"].map(str::to_owned);
        assert_eq!(variables.fill_line(&line), ["ctl", "--of=n1", "xn1", "{id}"]);
        let table: toml::Value =
            toml::from_str("a = ['{ask}']\nb = { c = '{node}', d = 1 }").unwrap();
        let expected: toml::Value =
            toml::from_str("a = ['ctl', '--of=n1']\nb = { c = 'n1', d = 1 }").unwrap();
        assert_eq!(variables.fill_all(table, &[]), expected);
    }

    #[test]
    fn only_names_in_braces_are_variables() {
        let known = BTreeSet::from(["node".to_owned()]);
        assert_eq!(Variables::unknown_in("{node} {other}", &known).as_deref(), Some("other"));
        assert_eq!(Variables::unknown_in("{\"a\": {}} awk '{print $1}' ${x}y", &known), None);
        assert_eq!(Variables::unknown_in("{node}:{", &known), None);
    }

    #[test]
    fn an_escape_survives_until_its_variable_is_expanded() {
        let mut node = Variables::default();
        node.set("port", "80");
        let request =
            node.fill_all("{port} {{port}} {key} {{key}} {{{key}}}".into(), &OPERATION_VARIABLES);
        let operation = Variables::of_operation("7", &RegisterOp::Read).unwrap();
        assert_eq!(operation.fill(request.as_str().unwrap()), "80 {port} 7 {key} {7}");
    }
}
