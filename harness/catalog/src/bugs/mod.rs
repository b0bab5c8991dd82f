//! Known bugs of a system: how a run shows each, and mostly a test that reproduces it. Defined in
//! `SYSTEM/bugs/NAME.toml`.

#[cfg(target_os = "linux")]
mod lookup;

use std::fs;
use std::path::{Path, PathBuf};

use labrys_config::files::{parse_toml, read_input};
use labrys_config::{ConfigError, NO_SYSTEM, TestOptions, invalid};
use regex::{Regex, RegexBuilder};
use serde::Deserialize;

#[cfg(target_os = "linux")]
pub use self::lookup::{TEXTBOOK, find, load, of};
use crate::embedded::{DESCRIPTION, DIRECTORIES, names, split_version};

/// A published bug, or a surprising behavior that a system permits.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Bug {
    /// The system, as the user has named it.
    #[serde(skip)]
    pub system: String,
    /// The name of the bug, as given to `--bug`.
    #[serde(skip)]
    pub name: String,
    /// The symptom that clients observe.
    pub summary: String,
    /// URL of the report, or its path in this repository.
    #[serde(default)]
    pub report: String,
    /// The first version that has the fix.
    pub fixed_in: Option<String>,
    /// How a run shows the bug.
    pub signature: Option<Signature>,
    /// How the control differs from the test. The control is a nearly identical test in which the
    /// bug must not appear.
    #[serde(default)]
    pub control_is: String,
    /// The test that reproduces the bug.
    pub test: Option<TestOptions>,
    /// Overrides that turn the test into the control. A run of the control must have the verdict
    /// `valid`.
    #[serde(default)]
    control: TestOptions,
}

/// Regular expressions by which a bug is recognized.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table with `violation` and `with`")]
pub struct Signature {
    /// For the violation, as `CHECKER/ANOMALY: MESSAGE`.
    violation: String,
    /// Each must be found in the run's options, in its faults, or in a log of a node.
    #[serde(default)]
    with: Vec<String>,
}

impl Bug {
    /// Returns whether a `violation` of a run with these `files` has the bug's signature.
    pub fn looks_like(&self, violation: &str, files: &[String]) -> bool {
        let Some(signature) = &self.signature else { return false };
        is_in(&signature.violation, violation)
            && signature.with.iter().all(|pattern| files.iter().any(|file| is_in(pattern, file)))
    }

    /// Like [`Bug::looks_like`], for a run whose files are not complete yet.
    pub fn may_look_like(&self, violation: &str) -> bool {
        self.signature.as_ref().is_some_and(|signature| is_in(&signature.violation, violation))
    }

    /// Returns the options of the test that reproduces the bug or, if `is_control`, those of its
    /// control.
    pub fn options(&self, is_control: bool) -> TestOptions {
        let test = self.test.clone().unwrap_or_default();
        let options = if is_control { self.control.clone().or(test) } else { test };
        // The bug's file selects only the version, and not even that if the user has named one.
        let system = match options.system.as_deref().and_then(|system| system.rsplit_once('@')) {
            Some((_, version)) if split_version(&self.system).is_none() => {
                format!("{}@{version}", self.system)
            }
            _ => self.system.clone(),
        };
        TestOptions { system: Some(system), swarm: options.swarm.or(Some(false)), ..options }
    }

    fn parse(path: &Path, text: &str) -> Result<Bug, ConfigError> {
        let parsed: Bug = parse_toml(text, path)?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        for pattern in parsed
            .signature
            .iter()
            .flat_map(|signature| signature.with.iter().chain([&signature.violation]))
        {
            Regex::new(pattern)
                .map_err(|error| invalid("signature", format!("{}: {error}", path.display())))?;
        }
        Ok(Bug { name, ..parsed })
    }
}

fn is_in(pattern: &str, text: &str) -> bool {
    RegexBuilder::new(pattern).multi_line(true).build().is_ok_and(|regex| regex.is_match(text))
}

/// Returns the bugs of a built-in system, or of the system at a path, sorted by name.
pub fn known(system: &str) -> Result<Vec<Bug>, ConfigError> {
    let unversioned = system.split('@').next().unwrap_or_default();
    let mut bugs =
        if names().contains(&unversioned) { embedded(unversioned) } else { on_disk(system) }?;
    bugs.iter_mut().for_each(|bug| system.clone_into(&mut bug.system));
    bugs.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(bugs)
}

fn embedded(system: &str) -> Result<Vec<Bug>, ConfigError> {
    let directory = DIRECTORIES.get_dir(Path::new(system).join("bugs"));
    let parse = |file: &include_dir::File<'_>| {
        Bug::parse(
            &Path::new("systems").join(file.path()),
            file.contents_utf8().unwrap_or_default(),
        )
    };
    directory.into_iter().flat_map(|directory| directory.files()).map(parse).collect()
}

/// Returns the path of `bugs/` beside the description of `system`, or `None` if that description is
/// missing.
fn directory_of(system: &str) -> Option<PathBuf> {
    let name = split_version(system).map_or(system, |(name, _)| name);
    if name == NO_SYSTEM {
        return Some(PathBuf::from("./bugs"));
    }
    let given = std::path::absolute(name).ok()?;
    let description = if given.is_dir() { given.join(DESCRIPTION) } else { given };
    description.exists().then(|| description.with_file_name("bugs"))
}

fn on_disk(system: &str) -> Result<Vec<Bug>, ConfigError> {
    let Some(directory) = directory_of(system).filter(|directory| directory.exists()) else {
        return Ok(Vec::new());
    };
    let unreadable = |source| ConfigError::Unreadable { path: directory.clone(), source };
    let mut bugs = Vec::new();
    for entry in fs::read_dir(&directory).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if path.extension().is_some_and(|extension| extension == "toml") {
            bugs.push(Bug::parse(&path, &read_input(&path)?)?);
        }
    }
    Ok(bugs)
}
