//! Recognizes test runners that may report a pass from their cache, without running the test.
//!
//! No variable turns off the caches of Bazel and Gradle, and their reports do not show a cached result. So
//! this looks at the arguments of their processes, whichever script has started them.

use std::fs;

use serde::{Deserialize, Serialize};

/// A test runner whose cache only an option turns off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "they are the names of the tools")]
pub enum CachingRunner {
    Bazel,
    Gradle,
}

impl CachingRunner {
    /// Returns the option that makes it run every test.
    pub fn rerun_option(self) -> &'static str {
        match self {
            CachingRunner::Bazel => "--nocache_test_results",
            CachingRunner::Gradle => "--rerun-tasks",
        }
    }

    /// Returns the runner that this command line starts, unless it has the option.
    fn of(words: &[&str]) -> Option<CachingRunner> {
        let program = words.first()?.rsplit('/').next()?;
        if program == "java" && is_caching_gradle(words) {
            Some(CachingRunner::Gradle)
        } else if program.starts_with("bazel") && is_caching_bazel(words) {
            Some(CachingRunner::Bazel)
        } else {
            None
        }
    }
}

/// Any task may depend on tests, so only a command line that runs no task is exempt.
fn is_caching_gradle(words: &[&str]) -> bool {
    const EXEMPTIONS: [&str; 5] = ["--rerun-tasks", "--stop", "--status", "--version", "-v"];
    // Both `gradle` and `gradlew` start Java with this property.
    let is_gradle =
        |word: &&str| word.starts_with("-Dorg.gradle.appname=") || word.ends_with("gradle-wrapper.jar");
    words.iter().any(is_gradle) && !words.iter().any(|word| EXEMPTIONS.contains(word))
}

/// The last of the option's spellings counts.
fn is_caching_bazel(words: &[&str]) -> bool {
    let is_on = words.iter().rev().find_map(|word| match *word {
        "--nocache_test_results" | "-t-" => Some(false),
        "--cache_test_results" | "-t" => Some(true),
        _ => word.strip_prefix("--cache_test_results=").map(|value| !["no", "false", "0"].contains(&value)),
    });
    (words.contains(&"test") || words.contains(&"coverage")) && is_on != Some(false)
}

/// A process of a [`CachingRunner`] whose cache is on.
#[derive(Debug)]
pub struct CachingProcess {
    runner: CachingRunner,
    /// Its environment and those of its ancestors, as in `/proc/PID/environ`. A script may clear its own.
    environments: Vec<u8>,
}

impl CachingProcess {
    /// Looks at a process in `/proc`. Returns `None` if it is something else, or has ended.
    pub fn inspect(pid: i32) -> Option<CachingProcess> {
        let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let runner = CachingRunner::of(&Vec::from_iter(String::from_utf8_lossy(&line).split('\0')))?;
        let ancestors = std::iter::successors(Some(pid), |pid| parent_of(*pid));
        let environments = ancestors.filter_map(|pid| fs::read(format!("/proc/{pid}/environ")).ok());
        Some(CachingProcess { runner, environments: environments.flatten().collect() })
    }

    /// Returns the runner, if the process or an ancestor has this `NAME=value` in its environment.
    pub fn runner_under(&self, variable: &str) -> Option<CachingRunner> {
        let mut variables = self.environments.split(|byte| *byte == 0);
        variables.any(|other| other == variable.as_bytes()).then_some(self.runner)
    }
}

fn parent_of(pid: i32) -> Option<i32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::CachingRunner::{self, Bazel, Gradle};

    #[test]
    fn only_command_lines_that_may_skip_a_test_are_recognized() {
        for (line, expected) in [
            ("/bin/bazelisk test //...", Some(Bazel)),
            ("bazel test --nocache_test_results --cache_test_results=yes", Some(Bazel)),
            ("bazel test -t --cache_test_results=no", None),
            ("bazel build //...", None),
            ("java -jar gradle/wrapper/gradle-wrapper.jar build", Some(Gradle)),
            ("java -Dorg.gradle.appname=gradle Main check --rerun", Some(Gradle)),
            ("java -Dorg.gradle.appname=gradle Main --stop", None),
            ("java -jar app.jar test", None),
        ] {
            assert_eq!(CachingRunner::of(&Vec::from_iter(line.split(' '))), expected, "{line}");
        }
    }
}
