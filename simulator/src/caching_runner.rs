//! Recognizes test runners that may report a pass from their cache, without running the test.
//!
//! No variable turns off the caches of Bazel and Gradle, and their reports do not show a cached
//! result. So this looks at the arguments of their processes, whichever script has started them.
//! `GOFLAGS` does turn off the cache of Go, but a script or an image may have its own.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

const GO_COPY_PREFIX: &str = "labrys-goenv-";
const MARK_VARIABLE: &str = "LABRYS_MARK";

/// A test runner whose cache an option turns off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "they are the names of the tools")]
pub enum CachingRunner {
    Bazel,
    Go,
    /// A script has given Go other settings, for example in another home, but our `GOENV` hides
    /// them. They may select other tests.
    GoWithHiddenSettings,
    Gradle,
}

impl CachingRunner {
    /// Says why a command that starts it is refused, and what to change.
    pub fn refusal(self) -> String {
        let reason = match self {
            CachingRunner::Bazel => {
                "it starts Bazel, which skips tests that have passed before. \
                 Add --nocache_test_results to each command line of Bazel"
            }
            CachingRunner::Go => {
                "it starts `go test`, which skips tests that have passed before. Labrys cannot \
                 prevent that in an image, under `env -i`, if GOFLAGS is set, or if GOENV is set \
                 or removed. Add -count=1 to each `go test`"
            }
            CachingRunner::GoWithHiddenSettings => {
                "it gives Go another home directory or changes its saved settings, but Labrys has \
                 pointed GOENV at a copy of those settings. Unset GOENV for the whole command, as \
                 in `-- env -u GOENV make test`, and add -count=1 to each `go test`"
            }
            CachingRunner::Gradle => {
                "it starts Gradle, which skips tests that have passed before. \
                 Add --rerun-tasks to each command line of Gradle"
            }
        };
        reason.to_owned()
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
    let is_gradle = |word: &&str| {
        word.starts_with("-Dorg.gradle.appname=") || word.ends_with("gradle-wrapper.jar")
    };
    words.iter().any(is_gradle) && !words.iter().any(|word| EXEMPTIONS.contains(word))
}

/// The last of the option's spellings counts.
fn is_caching_bazel(words: &[&str]) -> bool {
    let is_on = words.iter().rev().find_map(|word| match *word {
        "--nocache_test_results" | "-t-" => Some(false),
        "--cache_test_results" | "-t" => Some(true),
        _ => word
            .strip_prefix("--cache_test_results=")
            .map(|value| !["no", "false", "0"].contains(&value)),
    });
    (words.contains(&"test") || words.contains(&"coverage")) && is_on != Some(false)
}

/// Also accepts a name with a version, such as `go-1.19`.
fn is_name_of_go(program: &str) -> bool {
    program.trim_end_matches(|c: char| !c.is_alphabetic()) == "go"
}

fn is_caching_go(arguments: &[&str]) -> bool {
    match arguments {
        ["test", rest @ ..] => {
            // Without a package, Go tests the current directory, and never caches that.
            let may_name_package =
                rest.iter().any(|word| !word.is_empty() && !word.starts_with('-'));
            // In `-tags $EMPTY -count=1`, Go takes the count for a tag.
            let has_flag = arguments
                .windows(2)
                .any(|pair| !takes_any_text(pair[0]) && turns_off_go_cache(pair[1]));
            may_name_package && !has_flag
        }
        ["-C" | "--C", _, rest @ ..] => is_caching_go(rest),
        [flag, rest @ ..] => flag.starts_with('-') && is_caching_go(rest),
        [] => false,
    }
}

/// Returns whether Go accepts the next word as the value of this flag, even if that word looks like
/// a flag.
fn takes_any_text(flag: &str) -> bool {
    const NAMES: [&str; 9] = [
        "tags",
        "run",
        "skip",
        "coverpkg",
        "coverprofile",
        "outputdir",
        "o",
        "installsuffix",
        "pkgdir",
    ];
    let Some(name) = flag.strip_prefix('-') else { return false };
    let name = name.trim_start_matches('-').trim_start_matches("test.");
    NAMES.contains(&name) || name.ends_with("flags") && !name.contains('=')
}

/// With `-c`, the tests are only compiled.
fn turns_off_go_cache(flag: &str) -> bool {
    let name = flag.trim_start_matches('-').trim_start_matches("test.").split('=').next();
    flag == "-c"
        || flag.starts_with('-') && matches!(name, Some("count" | "bench" | "fuzz" | "shuffle"))
}

/// Returns a variable of a process, unless it is empty.
fn variable_of(pid: i32, name: &str) -> Option<String> {
    let environment = fs::read(format!("/proc/{pid}/environ")).ok()?;
    let environment = String::from_utf8_lossy(&environment);
    let value =
        environment.split('\0').find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='))?;
    (!value.is_empty()).then(|| value.to_owned())
}

/// Returns the content of the file that a process has at this absolute path, if its user may read
/// it.
fn file_of(pid: i32, path: &str) -> Option<String> {
    const MAX_BYTES: u64 = 1 << 20;
    let path = format!("/proc/{pid}/root/{}", path.strip_prefix('/')?);
    let user = fs::metadata(format!("/proc/{pid}")).ok()?.uid();
    // A hostile process could name a device or a pipe.
    let status = fs::metadata(&path).ok().filter(fs::Metadata::is_file)?;
    if ![0, status.uid()].contains(&user) && status.mode() & libc::S_IROTH == 0 {
        return None;
    }
    let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path).ok()?;
    io::read_to_string(file.take(MAX_BYTES)).ok()
}

/// Returns the `GOFLAGS` of a process: its variable, or else the value in the file that `GOENV`
/// names.
fn go_flags_of(pid: i32) -> Option<String> {
    let saved = || saved_go_flags(&file_of(pid, &variable_of(pid, "GOENV")?)?).map(str::to_owned);
    variable_of(pid, "GOFLAGS").or_else(saved)
}

/// See [`CachingRunner::GoWithHiddenSettings`].
fn has_hidden_go_settings(pid: i32) -> bool {
    let variable = |name| variable_of(pid, name);
    let Some(copy) = variable("GOENV").filter(|path| path.contains(GO_COPY_PREFIX)) else {
        return false;
    };
    let own =
        default_go_settings(variable).and_then(|path| file_of(pid, &path)).unwrap_or_default();
    !copy.contains(&prefix_of_go_copy(&own))
}

/// Returns how the name of our copy of these settings must start. It shows later whether the copy
/// is still true.
pub fn prefix_of_go_copy(settings: &str) -> String {
    format!("{GO_COPY_PREFIX}{:016x}-", xxh3_64(settings.as_bytes()))
}

/// Returns the path of the file that `go env -w` writes if `GOENV` is not set.
pub fn default_go_settings(variable: impl Fn(&'static str) -> Option<String>) -> Option<String> {
    let directory = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")? + "/.config"))?;
    Some(directory + "/go/env")
}

/// Returns the value of `GOFLAGS` in `settings`, the content of the file that `go env -w` writes.
pub fn saved_go_flags(settings: &str) -> Option<&str> {
    settings.lines().rev().find_map(|line| line.strip_prefix("GOFLAGS="))
}

/// Tells the processes of one command from all others.
///
/// It is in a variable, and also their soft limit on file locks, which Linux passes on but does not
/// enforce. The limit survives `exec env -i`, and the variable survives `ulimit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark(pub u64);

impl Mark {
    /// Gives this mark to the process that `command` starts, and so to its descendants.
    #[allow(unsafe_code, reason = "`pre_exec` has no safe form")]
    pub fn put_on(self, command: &mut Command) {
        let limit = Rlimit { current: Some(self.0), ..getrlimit(Resource::Locks) };
        let set_limit = move || {
            // Under a lower hard limit, the variable must do.
            let _ = setrlimit(Resource::Locks, limit);
            Ok(())
        };
        // SAFETY: the closure makes one system call, and neither allocates nor locks.
        unsafe { command.pre_exec(set_limit) };
        command.env(MARK_VARIABLE, self.0.to_string());
    }

    fn of(pid: i32) -> Vec<Mark> {
        let limits = fs::read_to_string(format!("/proc/{pid}/limits")).unwrap_or_default();
        let limit = limits
            .lines()
            .find_map(|line| line.strip_prefix("Max file locks")?.split_whitespace().next());
        let variable = variable_of(pid, MARK_VARIABLE);
        [limit, variable.as_deref()]
            .into_iter()
            .filter_map(|text| text?.parse().ok().map(Mark))
            .collect()
    }
}

/// A process of a [`CachingRunner`] whose cache is on.
#[derive(Debug)]
pub struct CachingProcess {
    runner: CachingRunner,
    /// Its mark and those of its ancestors, because `su -` removes it.
    marks: Vec<Mark>,
}

impl CachingProcess {
    /// Looks at a process in `/proc`. Returns `None` if it is something else, or has ended.
    pub fn inspect(pid: i32) -> Option<CachingProcess> {
        let read_line = || fs::read(format!("/proc/{pid}/cmdline")).ok();
        // It is empty in the middle of an `exec`, when the environment is not there yet either.
        let line = read_line().filter(|line| !line.is_empty())?;
        let text = String::from_utf8_lossy(&line);
        let words: Vec<_> = text.split('\0').collect();
        // It may have been started through a link with another name.
        let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
        let name = program.file_name().unwrap_or_default().to_string_lossy();
        let runner = if is_name_of_go(&name) && has_hidden_go_settings(pid) {
            CachingRunner::GoWithHiddenSettings
        } else {
            CachingRunner::of(&words)
                .or_else(|| CachingRunner::of(&[&[&*name], &words[1..]].concat()))?
        };
        let is_off = runner == CachingRunner::Go
            && go_flags_of(pid)
                .is_some_and(|flags| flags.split_whitespace().any(turns_off_go_cache));
        // If it has ended or become another program meanwhile, what was read says nothing.
        if is_off || read_line()? != line {
            return None;
        }
        let ancestors = std::iter::successors(Some(pid), |pid| parent_of(*pid));
        Some(CachingProcess { runner, marks: ancestors.flat_map(Mark::of).collect() })
    }

    /// Returns the runner, if the process or an ancestor has this mark.
    pub fn runner_under(&self, mark: Mark) -> Option<CachingRunner> {
        self.marks.contains(&mark).then_some(self.runner)
    }
}

fn parent_of(pid: i32) -> Option<i32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::CachingRunner::{self, Bazel, Go, Gradle};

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
            ("go test -tags -count=1 .", Some(Go)),
            ("go test -ldflags -count=1 .", Some(Go)),
            ("go test -tags=flags -count=1 .", None),
            ("go test -run run -count=1 .", None),
            ("go test -v ", None),
            ("go test --test.bench=. .", None),
            ("go test count", Some(Go)),
            ("go run . test", None),
            ("goose test", None),
        ] {
            let words: Vec<_> = line.split(' ').collect();
            assert_eq!(CachingRunner::of(&words), expected, "{line}");
        }
    }
}
