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
        // Both `gradle` and `gradlew` start Java with this property.
        let is_gradle = |word: &&str| word.starts_with("-Dorg.gradle.appname=");
        let runner = if program == "java" && words.iter().any(is_gradle) {
            CachingRunner::Gradle
        } else if program.starts_with("bazel") && (words.contains(&"test") || words.contains(&"coverage")) {
            CachingRunner::Bazel
        } else {
            return None;
        };
        if words.contains(&runner.rerun_option()) { None } else { Some(runner) }
    }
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
