//! Runs the tests, each in its own process and with a time limit, in two lanes. Tests of real clusters mostly wait, and need the CPU at
//! once when they do need it. Tests that only compute, and simulated runs, take whatever CPU time is left.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{built, cargo};

/// The beginnings of the names of the tests that do not depend on real time. A name is `PACKAGE::PROGRAM::TEST`.
const COMPUTING: [&str; 26] = [
    "harness/campaign::shrink::",
    "checker::",
    "checker/search::",
    "history/synthetic::",
    "tests/store-simulator::",
    "store/raft::",
    "store/server::labrys_store::machine::",
    "store/server::labrys_store::percolator::tests::interleavings::",
    "store/server::labrys_store::wal::",
    "simulator::supervisor::a_cluster_of_etcd_",
    "workloads::labrys_workloads::",
    "workloads::suite::",
    "combinations::",
    "e2e::check::",
    "e2e::convert::",
    "e2e::directories::",
    "e2e::gate::merged_shards_",
    "e2e::gate::new_and_expired_",
    "e2e::pipeline::each_seed_that_fails_in_the_simulator_",
    "e2e::programs::the_reference_store_",
    "e2e::scenarios::explore_",
    "e2e::scenarios::the_exploration_",
    "e2e::serve::a_series_",
    "e2e::simulator::",
    "e2e::supervised::",
    "e2e::verdicts::",
];

/// The exceptions to [`COMPUTING`]: these also run real nodes or wait for real processes.
const REAL_TIME: [&str; 3] = [
    "workloads::labrys_workloads::clients::program::",
    "e2e::simulator::faults_on_real_nodes_",
    "e2e::supervised::one_command_leads_from_a_real_failure_",
];

/// The beginnings of the names of the tests that need the whole machine.
const ALONE: [&str; 2] = ["e2e::virtual_machines::", "e2e::release::"];

/// Runs its arguments only while a CPU is idle. Each node is a session, among which Linux shares the CPUs (sched(7), "autogroup").
const WHEN_IDLE: &str = "echo 19 2>/dev/null >/proc/self/autogroup; exec chrt --idle 0 \"$@\"";

/// Environment variables that make tests with a configurable size run at full size under `--all`.
const FULL_SIZE: [(&str, &str); 4] = [
    ("LABRYS_CHECKER_HISTORIES", "full"),
    ("LABRYS_COMBINATIONS", "3"),
    ("LABRYS_CONSECUTIVE_RUNS", "24"),
    ("LABRYS_READER_CASES", "10000"),
];

const PROPTEST_SEED: &str = "PROPTEST_RNG_SEED";

/// How much of the end of a failed test's output is printed.
const SHOWN_BYTES: usize = 20_000;

/// Tests that take longer than this are named when they pass.
const SLOW: Duration = Duration::from_secs(5);

/// `PATH`, with the directory of the real Python before that of `python3`. The two differ under a version manager, whose shim is a shell script
/// that takes several times longer than Python itself to start. Tests start thousands of nodes and clients in Python.
static PATH: LazyLock<Option<OsString>> = LazyLock::new(|| {
    let output = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().ok()?;
    let real = Path::new(str::from_utf8(&output.stdout).ok()?.trim()).parent()?;
    let mut directories: Vec<PathBuf> = std::env::split_paths(&std::env::var_os("PATH")?).collect();
    let first = directories.iter().position(|directory| directory.join("python3").is_file())?;
    directories.insert(first, real.to_owned());
    std::env::join_paths(directories).ok()
});

/// Which tests to run.
pub struct Selection {
    /// Whether to run the ignored tests too, and all at full size.
    pub is_all: bool,
    /// A test runs if its name contains one of these, or if there are none.
    pub filters: Vec<String>,
}

struct Program {
    /// The package's directory and the name of the target, as they begin the names of its tests.
    name: String,
    path: PathBuf,
    package: PathBuf,
}

struct Test<'a> {
    program: &'a Program,
    /// The name within the program.
    own_name: String,
    name: String,
}

#[derive(Default)]
struct Tally {
    total: usize,
    passed: usize,
    failed: Vec<String>,
}

/// Runs the selected tests, and without filters the doctests.
pub fn run(selection: &Selection) -> Result<()> {
    let programs = build()?;
    let (tests, ignored) = select(&programs, selection)?;
    ensure!(!tests.is_empty(), "no test matches. The slow tests need --all");
    let _ = fs::remove_dir_all(built("test-output"));
    fs::create_dir_all(built("test-output"))?;
    let (began, tally) = (Instant::now(), Mutex::new(Tally { total: tests.len(), ..Tally::default() }));
    let is_among = |test: &Test<'_>, names: &[&str]| names.iter().any(|name| test.name.starts_with(name));
    let (alone, tests): (Vec<_>, Vec<_>) = tests.into_iter().partition(|test| is_among(test, &ALONE));
    let lanes: (VecDeque<_>, VecDeque<_>) =
        tests.into_iter().partition(|test| is_among(test, &COMPUTING) && !is_among(test, &REAL_TIME));
    let (computing, waiting) = (Mutex::new(lanes.0), Mutex::new(lanes.1));
    let work = |lane: &Mutex<VecDeque<Test<'_>>>, when_idle: bool| {
        let next = || lane.lock().expect("nothing panics under the lock").pop_front();
        while let Some(test) = next() {
            test.run_and_count(when_idle, selection, &tally);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| work(&computing, true));
            scope.spawn(|| work(&waiting, false));
        }
    });
    alone.iter().for_each(|test| test.run_and_count(false, selection, &tally));
    let Tally { passed, mut failed, .. } = tally.into_inner().expect("nothing panics under the lock");
    let doctests = ["test", "--workspace", "--doc", "--no-fail-fast", "--quiet"];
    if selection.filters.is_empty() && !cargo(&doctests).status()?.success() {
        failed.push("the doctests".to_owned());
    }
    ignored.iter().for_each(|name| println!("ignored  {name}"));
    let seconds = began.elapsed().as_secs();
    println!(
        "{passed} tests passed, {} failed and {} were ignored, in {seconds} s",
        failed.len(),
        ignored.len()
    );
    ensure!(failed.is_empty(), "tests failed:\n  {}", failed.join("\n  "));
    Ok(())
}

/// Returns the tests to run, and the names of those that match but are ignored.
fn select<'a>(programs: &'a [Program], selection: &Selection) -> Result<(Vec<Test<'a>>, Vec<String>)> {
    let (mut tests, mut left_out) = (Vec::new(), Vec::new());
    // Other people's histories are not in the repository, and cannot be installed.
    let lacks_corpus = !Path::new("../shared").exists();
    for program in programs {
        let ignored = program.list(&["--ignored"])?;
        for own_name in program.list(&[])? {
            let name = format!("{}::{own_name}", program.name);
            if !selection.filters.is_empty() && !selection.filters.iter().any(|part| name.contains(part)) {
                continue;
            }
            let may_be_ignored = !selection.is_all || lacks_corpus && name.contains("external_corpus_");
            if may_be_ignored && ignored.contains(&own_name) {
                left_out.push(name);
            } else {
                tests.push(Test { program, own_name, name });
            }
        }
    }
    Ok((tests, left_out))
}

impl Program {
    fn prepare<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command.envs(PATH.iter().map(|path| ("PATH", path)));
        command.current_dir(&self.package).env("CARGO_MANIFEST_DIR", &self.package).stdin(Stdio::null())
    }

    fn list(&self, options: &[&str]) -> Result<Vec<String>> {
        let mut command = Command::new(&self.path);
        let output =
            self.prepare(&mut command).args(["--list", "--format", "terse"]).args(options).output()?;
        ensure!(output.status.success(), "{}: {}", self.name, String::from_utf8_lossy(&output.stderr));
        let listed = String::from_utf8(output.stdout)?;
        Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }
}

impl Test<'_> {
    fn run_and_count(&self, when_idle: bool, selection: &Selection, tally: &Mutex<Tally>) {
        let began = Instant::now();
        let outcome = self.run(when_idle, selection);
        let mut tally = tally.lock().expect("nothing panics under the lock");
        let progress = format!("{:>4}/{}", tally.passed + tally.failed.len() + 1, tally.total);
        match outcome {
            Ok(()) => {
                tally.passed += 1;
                if began.elapsed() > SLOW {
                    println!("{progress} {:>4} s  {}", began.elapsed().as_secs(), self.name);
                }
            }
            Err(error) => {
                println!("{progress}\ntest {} ... FAILED\n{error:#}", self.name);
                tally.failed.push(self.name.clone());
            }
        }
    }

    fn run(&self, when_idle: bool, selection: &Selection) -> Result<()> {
        // A test of the idle lane may wait long for a CPU.
        let limit_min = if selection.is_all { 90 } else { 10 } * if when_idle { 3 } else { 1 };
        let mut command = Command::new("setsid");
        // When the time is over or this process ends, `timeout` kills the test's process group.
        command.args([
            "--wait",
            "setpriv",
            "--pdeathsig",
            "TERM",
            "timeout",
            "--kill-after=10",
            &format!("{limit_min}m"),
        ]);
        if when_idle {
            command.args(["sh", "-c", WHEN_IDLE, "sh"]);
        }
        command.arg(&self.program.path).args(["--exact", &self.own_name, "--include-ignored"]);
        if selection.is_all {
            command.envs(FULL_SIZE);
        } else if std::env::var_os(PROPTEST_SEED).is_none() {
            // A commit gets the same verdict each time. `--all` draws new cases.
            command.env(PROPTEST_SEED, "1");
        }
        // A file, because a process that a failed test has left behind would keep a pipe open.
        let path = built("test-output").join(self.name.replace(['/', ':'], "-"));
        let log = File::create(&path)?;
        let status = self.program.prepare(&mut command).stdout(log.try_clone()?).stderr(log).status()?;
        let output = fs::read(&path)?;
        let output = String::from_utf8_lossy(&output[output.len().saturating_sub(SHOWN_BYTES)..]);
        ensure!(status.code() != Some(124), "{output}\nit did not end within {limit_min} minutes");
        ensure!(status.success() && output.contains(" 1 passed"), "{output}\n{status}");
        Ok(())
    }
}

/// Builds the test programs, and returns them in the order of their names, those of the end-to-end tests first.
fn build() -> Result<Vec<Program>> {
    let mut command = cargo(&["test", "--workspace", "--no-run", "--message-format=json-render-diagnostics"]);
    let output = command.stderr(Stdio::inherit()).output().context("starting cargo")?;
    ensure!(output.status.success(), "the tests do not build");
    let root = std::env::current_dir()?;
    let program = |line: &str| {
        let artifact: Value = serde_json::from_str(line).ok()?;
        if artifact["profile"]["test"] != true {
            return None;
        }
        let package = Path::new(artifact["manifest_path"].as_str()?).parent()?.to_owned();
        let (directory, target) =
            (package.strip_prefix(&root).unwrap_or(&package), artifact["target"]["name"].as_str()?);
        let name = format!("{}::{target}", directory.display()).trim_start_matches(':').to_owned();
        Some(Program { name, path: artifact["executable"].as_str()?.into(), package })
    };
    let mut programs: Vec<_> = String::from_utf8(output.stdout)?.lines().filter_map(program).collect();
    ensure!(!programs.is_empty(), "cargo has named no test program");
    programs.sort_by(|one, other| (&one.package, &one.name).cmp(&(&other.package, &other.name)));
    Ok(programs)
}
