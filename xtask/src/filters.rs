//! Refuses a filter that matches no test. After a test has been renamed, its old filter would
//! silently put it into the wrong tier or lane.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use regex::Regex;
use serde_json::Value;

const CONFIGURATION: &str = ".config/nextest.toml";

/// The names of all tests, also the ignored ones, and of their binaries and packages.
#[derive(Default)]
pub struct Names {
    tests: Vec<String>,
    binaries: Vec<String>,
    packages: Vec<String>,
}

impl Names {
    /// Runs `list`, which is a `cargo nextest list`.
    pub fn from_nextest(list: &mut Command) -> Result<Names> {
        list.args(["--ignore-default-filter", "--message-format=json"]).stderr(Stdio::inherit());
        let output = list.output().context("starting `cargo nextest list`")?;
        ensure!(output.status.success(), "`cargo nextest list` failed with {}", output.status);
        let listed: Value = serde_json::from_slice(&output.stdout).context("reading the tests")?;
        let mut names = Names::default();
        for suite in listed["rust-suites"].as_object().context("no suites")?.values() {
            names.tests.extend(suite["testcases"].as_object().context("no tests")?.keys().cloned());
            names.binaries.push(suite["binary-name"].as_str().context("no binary")?.to_owned());
            names.packages.push(suite["package-name"].as_str().context("no package")?.to_owned());
        }
        Ok(names)
    }

    /// Adds the names of the functions in the Rust files below `directory`. They stand for the
    /// tests there, which only the third tier builds.
    pub fn with_functions_in(mut self, directory: &str) -> Result<Names> {
        let function = Regex::new(r"\bfn (\w+)")?;
        for file in crate::book::source_files(Path::new(directory))? {
            if file.extension().is_some_and(|extension| extension == "rs") {
                let text = std::fs::read_to_string(&file)?;
                self.tests.extend(function.captures_iter(&text).map(|found| found[1].to_owned()));
            }
        }
        Ok(self)
    }

    /// Checks that each of `parts` is in the name of a test.
    pub fn check_parts(&self, parts: &[&String]) -> Result<()> {
        for part in parts {
            ensure!(self.tests.iter().any(|name| name.contains(*part)), "no test matches `{part}`");
        }
        Ok(())
    }

    /// Checks each predicate in nextest's configuration, and each alternative of a regex there.
    pub fn check_configuration(&self) -> Result<()> {
        let text = std::fs::read_to_string(CONFIGURATION).context(CONFIGURATION)?;
        let unmatched = self.unmatched_in(&text)?;
        ensure!(
            unmatched.is_empty(),
            "these filters in {CONFIGURATION} match no test. Correct or remove them:\n{}",
            unmatched.join("\n")
        );
        Ok(())
    }

    fn unmatched_in(&self, configuration: &str) -> Result<Vec<String>> {
        let predicate = Regex::new(r"\b(test|binary|package)\((?:/(.*?)/|([^)]*))\)")?;
        let lines = configuration.lines().filter(|line| !line.starts_with('#'));
        let mut unmatched = Vec::new();
        for found in lines.flat_map(|line| predicate.captures_iter(line)) {
            let kind = &found[1];
            let names = match kind {
                "test" => &self.tests,
                "binary" => &self.binaries,
                _ => &self.packages,
            };
            let patterns = match found.get(2) {
                Some(regex) => alternatives(regex.as_str()),
                None => vec![plain_pattern(kind, &found[3])?],
            };
            for pattern in patterns {
                let regex = Regex::new(&pattern)?;
                if !names.iter().any(|name| regex.is_match(name)) {
                    unmatched.push(format!("{kind}(/{pattern}/)"));
                }
            }
        }
        Ok(unmatched)
    }
}

/// Returns the regex for a matcher that is a plain name. For nextest, that is a part of the name of
/// a test, but the whole name of a binary or a package.
fn plain_pattern(kind: &str, name: &str) -> Result<String> {
    if !name.chars().all(|c| c.is_ascii_alphanumeric() || "_-:".contains(c)) {
        bail!("{CONFIGURATION}: write `{kind}({name})` with a plain name or a regex");
    }
    Ok(if kind == "test" { name.to_owned() } else { format!("^{name}$") })
}

/// Multiplies out the alternatives of a regex: `a(b|c)` gives `ab` and `ac`. Its parentheses must
/// only group.
fn alternatives(regex: &str) -> Vec<String> {
    // The first group to close has no other within it.
    let Some((before, after)) = regex.split_once(')') else {
        return regex.split('|').map(str::to_owned).collect();
    };
    let (before, group) = before.rsplit_once('(').unwrap_or(("", before));
    let expanded = |choice| alternatives(&format!("{before}{choice}{after}"));
    let mut all: Vec<String> = group.split('|').flat_map(expanded).collect();
    all.sort();
    all.dedup();
    all
}
