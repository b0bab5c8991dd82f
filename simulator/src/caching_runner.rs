//! Recognizes test runners that may report a pass from their cache, without running the test.
//!
//! No variable turns off the caches of Bazel and Gradle, and their reports do not show a cached result. So
//! this looks at the arguments of their processes, whichever script has started them. Variables do turn off
//! the cache of Go, but a script or an image may replace them.

use std::fmt;
use std::fs::{self, File};
use std::path::Path;

use object::{Object as _, ObjectSection as _, ReadCache};
use serde::{Deserialize, Serialize};

/// The start of the setting in `GODEBUG` that has a new value in each execution of a command.
pub const FRESH_GO_SETTING: &str = "labrys=";

/// A test runner whose cache an option turns off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "they are the names of the tools")]
pub enum CachingRunner {
    Bazel,
    Go,
    Gradle,
}

impl fmt::Display for CachingRunner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            CachingRunner::Bazel => "Bazel",
            CachingRunner::Go => "`go test`",
            CachingRunner::Gradle => "Gradle",
        })
    }
}

impl CachingRunner {
    /// Returns the option that makes it run every test.
    pub fn rerun_option(self) -> &'static str {
        match self {
            CachingRunner::Bazel => "--nocache_test_results",
            CachingRunner::Go => "-count=1",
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
        } else if is_name_of_go(program) && is_caching_go(&words[1..]) {
            Some(CachingRunner::Go)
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

/// Also accepts a name with a version, such as `go-1.19`.
fn is_name_of_go(program: &str) -> bool {
    program.trim_end_matches(|it: char| !it.is_alphabetic()) == "go"
}

fn is_caching_go(arguments: &[&str]) -> bool {
    match arguments {
        ["test", rest @ ..] => {
            // Without a package, Go tests the current directory, and never caches that.
            let may_name_package = rest.iter().any(|word| !word.is_empty() && !word.starts_with('-'));
            may_name_package && !rest.iter().copied().any(turns_off_go_cache)
        }
        ["-C" | "--C", _, rest @ ..] => is_caching_go(rest),
        [flag, rest @ ..] => flag.starts_with('-') && is_caching_go(rest),
        [] => false,
    }
}

/// With `-c`, the tests are only compiled.
fn turns_off_go_cache(flag: &str) -> bool {
    let name = flag.trim_start_matches('-').trim_start_matches("test.").split('=').next();
    flag == "-c" || flag.starts_with('-') && matches!(name, Some("count" | "bench" | "fuzz" | "shuffle"))
}

/// Returns whether `go test` may use its cache with these variables, which are as in `/proc/PID/environ`.
fn leaves_go_cache_on(environment: &str, is_old: bool) -> bool {
    let value = |name| environment.split('\0').find_map(|it| it.strip_prefix(name)).unwrap_or_default();
    let is_fresh = !is_old && value("GODEBUG=").contains(FRESH_GO_SETTING);
    !is_fresh && !value("GOFLAGS=").split_whitespace().any(turns_off_go_cache)
}

/// Returns whether `program` may be from a version of Go before 1.21, whose test cache ignores `GODEBUG`. A program in
/// another language is not: it is a wrapper, which starts the real `go`.
pub fn is_old_go(program: &Path) -> bool {
    let Ok(cache) = File::open(program).map(ReadCache::new) else { return true };
    let Ok(file) = object::File::parse(&cache) else { return false };
    match file.section_by_name(".go.buildinfo") {
        Some(section) => is_old_build_info(section.data().unwrap_or_default()),
        // A packed program has no sections.
        None => {
            file.sections().next().is_none()
                || [".note.go.buildid", ".go_export"].iter().any(|name| file.section_by_name(name).is_some())
        }
    }
}

fn is_old_build_info(section: &[u8]) -> bool {
    const FIRST_MINOR_VERSION_WITH_GODEBUG: u32 = 21;
    /// Since Go 1.18, the version follows a header of 32 bytes and its own length. See Go's `debug/buildinfo`.
    const VERSION_OFFSET: usize = 33;
    let digits = section.get(VERSION_OFFSET..).and_then(|version| version.strip_prefix(b"go1.")?.get(..2));
    let minor = digits.and_then(|digits| String::from_utf8_lossy(digits).parse::<u32>().ok());
    minor.is_none_or(|minor| minor < FIRST_MINOR_VERSION_WITH_GODEBUG)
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
        if runner == CachingRunner::Go {
            let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            let is_old = is_old_go(format!("/proc/{pid}/exe").as_ref());
            // Otherwise it has ended or become another program, and what was read says nothing.
            let is_same = fs::read(format!("/proc/{pid}/cmdline")).ok()? == line;
            if !is_same || !leaves_go_cache_on(&String::from_utf8_lossy(&environment), is_old) {
                return None;
            }
        }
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
    use super::CachingRunner::{self, Bazel, Go, Gradle};
    use super::{is_old_build_info, leaves_go_cache_on};

    #[test]
    fn an_unknown_version_of_go_counts_as_old() {
        for (version, is_old) in
            [("go1.20.14", true), ("go1.21.0", false), ("go1.25rc1", false), ("devel", true), ("", true)]
        {
            assert_eq!(is_old_build_info(&[&[0; 33], version.as_bytes()].concat()), is_old, "{version}");
        }
    }

    #[test]
    fn only_a_count_turns_off_the_cache_of_an_old_go() {
        for (environment, is_on_in_old_and_new) in [
            ("", [true, true]),
            ("GODEBUG=a=1\0GOFLAGS=-covermode=count", [true, true]),
            ("A=1\0GODEBUG=a=1,labrys=7", [true, false]),
            ("GOFLAGS=-v -count=1\0A=1", [false, false]),
        ] {
            let is_on = [true, false].map(|is_old| leaves_go_cache_on(environment, is_old));
            assert_eq!(is_on, is_on_in_old_and_new, "{environment:?}");
        }
    }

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
            ("/usr/local/go/bin/go test ./count", Some(Go)),
            ("go-1.22 -C api test .", Some(Go)),
            ("go test . -count 2", None),
            ("go test -c .", None),
            ("go test -v ", None),
            ("go test --test.bench=. .", None),
            ("go test count", Some(Go)),
            ("go run . test", None),
            ("goose test", None),
        ] {
            assert_eq!(CachingRunner::of(&Vec::from_iter(line.split(' '))), expected, "{line}");
        }
    }
}
