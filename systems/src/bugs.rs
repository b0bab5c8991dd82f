//! Published bugs of the built-in systems, each with a test that reproduces it. Defined in `SYSTEM/bugs/NAME.toml`.

use std::path::Path;

use include_dir::File;
use labrys_harness::config::{ConfigError, TestOptions, invalid};
use serde::Deserialize;

/// A published bug, or a surprising behavior that a system permits.
#[derive(Clone, Debug, PartialEq)]
pub struct Bug {
    /// The name of the system.
    pub system: String,
    /// The name of the bug, as given to `--bug`.
    pub name: String,
    /// The symptom that clients observe.
    pub summary: String,
    /// URL of the report.
    pub report: String,
    /// How the control differs from the test.
    pub control_is: String,
    test: TestOptions,
    control: TestOptions,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct BugFile {
    summary: String,
    report: String,
    control_is: String,
    /// The test that reproduces the bug.
    test: TestOptions,
    /// Overrides that turn the test into the control, which must be valid.
    control: TestOptions,
}

impl Bug {
    /// Returns the options of the reproducing test, or of the control, which must be valid.
    pub fn options(&self, is_control: bool) -> TestOptions {
        let system = TestOptions { system: Some(self.system.clone()), ..TestOptions::default() };
        let test = self.test.clone().or(system);
        if is_control { self.control.clone().or(test) } else { test }
    }

    fn read(system: &str, file: &File<'_>) -> Result<Bug, ConfigError> {
        let path = Path::new("systems").join(file.path());
        let text = file.contents_utf8().unwrap_or_default();
        let parsed: BugFile = toml::from_str(text)
            .map_err(|source| ConfigError::Malformed { path: path.clone(), source: Box::new(source) })?;
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let BugFile { summary, report, control_is, test, control } = parsed;
        Ok(Bug { system: system.to_owned(), name, summary, report, control_is, test, control })
    }
}

/// Returns the published bugs of a built-in system, sorted by name.
pub fn of(system: &str) -> Result<Vec<Bug>, ConfigError> {
    let plain = system.split('@').next().unwrap_or_default();
    let directory = super::DIRECTORIES.get_dir(Path::new(plain).join("bugs"));
    let mut bugs: Vec<Bug> = directory
        .into_iter()
        .flat_map(|directory| directory.files())
        .map(|file| Bug::read(plain, file))
        .collect::<Result<_, _>>()?;
    bugs.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(bugs)
}

/// Looks up a system's published bug by name.
pub fn find(system: &str, name: &str) -> Result<Bug, ConfigError> {
    let bugs = of(system)?;
    let known: Vec<String> = bugs.iter().map(|bug| bug.name.clone()).collect();
    bugs.into_iter().find(|bug| bug.name == name).ok_or_else(|| {
        let problem = match known.is_empty() {
            true => format!(
                "`{system}` has no published bugs here. `labrys system bugs --list` shows those of other systems"
            ),
            false => format!("`{system}` has no bug `{name}`. Use {}", known.join(", ")),
        };
        invalid("--bug", problem)
    })
}

#[cfg(test)]
mod tests {
    use labrys_seed::Seed;

    use super::*;

    #[test]
    fn every_bug_and_its_control_resolve() {
        let mut count = 0;
        for system in crate::names() {
            for bug in of(system).unwrap_or_else(|error| panic!("{error}")) {
                count += 1;
                assert!(bug.report.starts_with("https://"), "{}", bug.name);
                assert_ne!(
                    bug.options(true),
                    bug.options(false),
                    "{}: the control is the same test",
                    bug.name
                );
                for options in [bug.options(false), bug.options(true)] {
                    // The version need not be installed here.
                    let options = TestOptions { system: Some(system.to_owned()), ..options };
                    crate::resolve(options, Seed(1)).unwrap_or_else(|error| panic!("{}: {error}", bug.name));
                }
            }
        }
        assert!(count >= 6, "{count}");
        assert!(find("etcd", "none").unwrap_err().to_string().contains("lost-after-power-cut"));
    }
}
