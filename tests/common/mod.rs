//! Helpers for the end-to-end tests: running the binaries, and finding what they leave on the
//! machine.
//!
//! These tests run the real binaries, many of them with real nodes. Anything that a unit test can
//! cover belongs in a unit test instead.

#![allow(dead_code, reason = "each file uses a part of this")]

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;

// Exit codes.
pub const INVALID: i32 = 1;
pub const UNKNOWN: i32 = 2;
pub const USAGE: i32 = 254;
pub const ENVIRONMENT: i32 = 255;

/// Whether this is the nightly run, in which tests make more runs.
pub const IS_FULL_SIZE: bool = option_env!("TEST_FULL_SIZE").is_some();

/// Returns the root of the workspace.
pub fn root() -> &'static Path {
    let mut directories = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    directories.find(|directory| directory.join("Cargo.lock").exists()).unwrap()
}

/// Returns the path of a binary of this workspace.
pub fn binary(name: &str) -> PathBuf {
    // Binaries are in `target/PROFILE`, and test executables somewhere below it.
    let test = std::env::current_exe().unwrap();
    let path = test.ancestors().map(|directory| directory.join(name)).find(|path| path.is_file());
    path.unwrap_or_else(|| panic!("{name} is missing: run `cargo test --workspace`"))
}

/// Serializes the tests of one process. A test that calls [`traces`] would see the processes of the
/// others.
pub fn lock_machine() -> MutexGuard<'static, ()> {
    static MACHINE: Mutex<()> = Mutex::new(());
    MACHINE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The output of a finished command.
#[derive(Debug)]
pub struct Finished {
    /// `None` if a signal killed it.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl Finished {
    /// Asserts the exit code, and shows the output if it differs.
    pub fn expect_code(self, code: i32) -> Finished {
        assert_eq!(self.code, Some(code), "stdout:\n{}\nstderr:\n{}", self.stdout, self.stderr);
        self
    }

    /// An attempt for [`search_seeds`]: the run is invalid. Panics if it has no verdict.
    pub fn if_invalid(self) -> Result<Finished, Finished> {
        assert!(matches!(self.code, Some(0 | INVALID | UNKNOWN)), "{}", self.printed());
        if self.code == Some(INVALID) { Ok(self) } else { Err(self) }
    }

    /// Returns standard output followed by standard error.
    pub fn printed(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }

    /// Asserts that the output contains each of `words`.
    pub fn expect_words(self, words: &[&str]) -> Finished {
        let printed = self.printed();
        for word in words {
            assert!(printed.contains(word), "no `{word}` in:\n{printed}");
        }
        self
    }

    /// Asserts the exit code, and that the output has exactly one error message, contains all
    /// `words`, and shows no sign of a panic.
    pub fn expect_one_clear_error(self, code: i32, words: &[&str]) -> Finished {
        let finished = self.expect_code(code).expect_words(words);
        let stderr = &finished.stderr;
        for bad in [
            "panicked",
            "backtrace",
            "RUST_BACKTRACE",
            "Error {",
            "called `Result::",
            "called `Option::",
        ] {
            assert!(!stderr.contains(bad), "`{bad}` in:\n{stderr}");
        }
        let is_error = |line: &&str| {
            line.starts_with("error: ")
                || line.starts_with("labrys: ") && !line.starts_with("labrys: note: ")
        };
        assert_eq!(
            stderr.lines().filter(is_error).count(),
            1,
            "expected exactly one error message:\n{stderr}"
        );
        finished
    }

    /// Parses standard output as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.stdout)
            .unwrap_or_else(|error| panic!("no JSON: {error}\n{self:?}"))
    }

    /// Returns the run directory from `labrys test --json`, which must have a verdict.
    pub fn run_directory(&self) -> PathBuf {
        let json = self.json();
        let directory =
            PathBuf::from(json["run_directory"].as_str().expect("the field run_directory"));
        assert_eq!(verdict(&directory)["validity"], json["validity"]);
        directory
    }
}

impl From<Output> for Finished {
    fn from(output: Output) -> Finished {
        Finished {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

/// Reads the verdict of a run directory.
pub fn verdict(run: &Path) -> Value {
    serde_json::from_str(&fs::read_to_string(run.join("verdict.json")).unwrap()).unwrap()
}

/// Returns the result of one checker in a verdict.
pub fn check_of<'a>(verdict: &'a Value, name: &str) -> &'a Value {
    let mut checks = verdict["checks"].as_array().unwrap().iter();
    checks
        .find(|check| check["checker"] == name)
        .unwrap_or_else(|| panic!("no `{name}` in {verdict:#}"))
}

/// Returns the command for `labrys ARGUMENTS` in `directory`. `arguments` is split at whitespace.
pub fn labrys(directory: &Path, arguments: &str) -> Command {
    command("labrys", directory, arguments)
}

/// Like `labrys`, for any binary of this workspace.
pub fn command(program: &str, directory: &Path, arguments: &str) -> Command {
    let mut command = Command::new(binary(program));
    command.args(arguments.split_whitespace()).current_dir(directory).stdin(Stdio::null());
    command.env("LABRYS_STORE_BINARY", binary("labrys-store"));
    // On GitHub, an expected violation must not become an annotation of this repository.
    command.env_remove("GITHUB_ACTIONS");
    command
}

/// Returns `command` with the default action for every signal. A background job of a shell ignores
/// SIGINT, `nohup` ignores SIGHUP, and children inherit that.
pub fn with_default_signals(command: &Command) -> Command {
    let mut wrapped = Command::new("env");
    wrapped
        .arg("--default-signal")
        .arg(command.get_program())
        .args(command.get_args())
        .stdin(Stdio::null());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => wrapped.env(name, value),
            None => wrapped.env_remove(name),
        };
    }
    if let Some(directory) = command.get_current_dir() {
        wrapped.current_dir(directory);
    }
    wrapped
}

/// Runs a command to completion.
pub fn finish(command: &mut Command) -> Finished {
    command.output().unwrap_or_else(|error| panic!("{command:?}: {error}")).into()
}

/// Runs `labrys ARGUMENTS` in `directory` to completion.
pub fn run(directory: &Path, arguments: &str) -> Finished {
    finish(&mut labrys(directory, arguments))
}

/// A background process that is killed on drop.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns an unused port.
pub fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

/// Returns `PATH` with the built binaries first.
pub fn path_with_labrys() -> std::ffi::OsString {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let programs = binary("labrys").parent().map(Path::to_owned);
    std::env::join_paths(programs.into_iter().chain(std::env::split_paths(&path))).unwrap()
}

/// Lists a directory; a missing one is empty.
pub fn names_in(directory: impl AsRef<Path>) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// Returns the PIDs of the children of a process.
pub fn children(pid: u32) -> Vec<u32> {
    let of_thread = |thread| fs::read_to_string(format!("/proc/{pid}/task/{thread}/children")).ok();
    let lists: Vec<String> =
        names_in(format!("/proc/{pid}/task")).into_iter().filter_map(of_thread).collect();
    lists
        .iter()
        .flat_map(|list| list.split_ascii_whitespace())
        .map(|pid| pid.parse().unwrap())
        .collect()
}

/// Lists everything that a test could leak: the descendants of this process with their namespaces,
/// and all mounts, iptables rules and links. From the first call on, this process adopts the
/// orphans among its descendants, so that none escapes.
pub fn traces() -> BTreeSet<String> {
    nix::sys::prctl::set_child_subreaper(true).unwrap();
    let mut traces = BTreeSet::new();
    let mut descendants = children(std::process::id());
    while let Some(pid) = descendants.pop() {
        descendants.extend(children(pid));
        let process = PathBuf::from(format!("/proc/{pid}"));
        // An orphan that has exited stays a zombie, which has no command line.
        let command =
            fs::read_to_string(process.join("cmdline")).unwrap_or_default().replace('\0', " ");
        if command.is_empty() {
            continue;
        }
        traces.insert(format!("process: {pid} {command}"));
        let namespaces = names_in(process.join("ns"));
        let links = namespaces.iter().flat_map(|name| fs::read_link(process.join("ns").join(name)));
        traces.extend(links.map(|link| format!("namespace: {}", link.display())));
    }
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let rules = Command::new("iptables-save").stderr(Stdio::null()).output();
    let rules = rules.map(|output| Finished::from(output).stdout).unwrap_or_default();
    for (what, text) in
        [("mount", mounts), ("rule", rules), ("link", names_in("/sys/class/net").join("\n"))]
    {
        // Drop the parts of `iptables-save` that always change: comments, which contain timestamps,
        // and the packet counters in brackets.
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        traces.extend(
            lines.map(|line| format!("{what}: {}", line.split('[').next().unwrap_or(line))),
        );
    }
    traces
}

/// Returns the [`traces`] that have appeared since `before`.
pub fn leaked_since(before: &BTreeSet<String>) -> Vec<String> {
    traces().difference(before).cloned().collect()
}

/// Polls `condition` until it succeeds and returns its value. Panics after `seconds`.
pub fn eventually<T, E: Debug>(
    seconds: u64,
    what: &str,
    mut condition: impl FnMut() -> Result<T, E>,
) -> T {
    let deadline = Instant::now() + Duration::from_secs(seconds);
    loop {
        match condition() {
            Ok(found) => return found,
            Err(last) if Instant::now() > deadline => {
                panic!("not within {seconds} s: {what}: {last:?}")
            }
            Err(_) => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}

/// Calls `attempt` with the seeds from 1 on, and returns its first success. Panics after `count`
/// failures.
///
/// A seed's simulated run changes with the build, so no test may expect of one seed what only some
/// seeds show. If the first violation is all that a test needs, `--test-count N --jobs 1` does the
/// same.
pub fn search_seeds<T, E: Debug>(
    count: u64,
    what: &str,
    mut attempt: impl FnMut(u64) -> Result<T, E>,
) -> T {
    let mut last_miss = None;
    for seed in 1..=count {
        match attempt(seed) {
            Ok(found) => return found,
            Err(miss) => last_miss = Some(miss),
        }
    }
    panic!("not with any of {count} seeds: {what}: {last_miss:?}")
}

/// A condition for [`eventually`]: `left` is empty.
pub fn nothing<T: Debug + Default + PartialEq>(left: T) -> Result<(), T> {
    if left == T::default() { Ok(()) } else { Err(left) }
}

/// A condition for [`eventually`]: the history has more than 100 successful operations.
pub fn has_operations(history: &Path) -> Result<(), &'static str> {
    let text = fs::read_to_string(history).unwrap_or_default();
    if text.matches(r#""kind":"ok""#).count() > 100 { Ok(()) } else { Err("no operations yet") }
}

/// Asserts that `labrys check RUN` gives the same verdict as the run stored, both overall and for
/// each checker.
pub fn expect_same_verdict_from_check(run_directory: &Path) {
    let results = |verdict: &Value| {
        let checks = verdict["checks"].as_array().expect("a verdict").iter();
        let checks: Vec<String> =
            checks.map(|check| format!("{} {}", check["checker"], check["validity"])).collect();
        (verdict["validity"].clone(), checks, verdict["spec"].clone())
    };
    let checked = run(run_directory, "check . --json");
    assert_eq!(
        results(&checked.json()[0]["verdict"]),
        results(&verdict(run_directory)),
        "{checked:?}"
    );
}

/// Counts the faults of a kind that took effect.
pub fn effective(run: &Path, kind: &str) -> usize {
    let schedule = fs::read_to_string(run.join("internal/schedule.jsonl")).unwrap();
    let faults = schedule.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    faults.filter(|fault| fault["resolved"]["kind"] == kind && fault["took_effect"] == true).count()
}

/// Asserts that a fault of each kind took effect.
pub fn expect_effects(run: &Path, kinds: &[&str]) {
    for kind in kinds {
        let schedule = || fs::read_to_string(run.join("internal/schedule.jsonl")).unwrap();
        assert!(effective(run, kind) > 0, "no {kind} took effect:\n{}", schedule());
    }
}
