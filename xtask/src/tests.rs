//! Runs the tests with cargo-nextest. `.config/nextest.toml` says which of them run, and how.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::{cargo, forget_this_package, succeed, tools};

/// All packages but the benchmarks and the tasks that run them.
pub const PACKAGES: [&str; 4] =
    ["--workspace", "--exclude=xtask", "--exclude=labrys-bench", "--exclude=labrys-tools"];

/// Environment variables that make tests with a configurable size run at full size under `--all`.
const FULL_SIZE: [(&str, &str); 4] = [
    ("LABRYS_CHECKER_HISTORIES", "full"),
    ("LABRYS_COMBINATIONS", "3"),
    ("LABRYS_CONSECUTIVE_RUNS", "24"),
    ("LABRYS_READER_CASES", "10000"),
];

const PROPTEST_SEED: &str = "PROPTEST_RNG_SEED";

/// Runs the tests, with `is_all` also the variations and the ignored ones. `args` go to nextest; without any, the doctests run too.
pub fn run(is_all: bool, args: &[&String]) -> Result<()> {
    let packages = if is_all { &PACKAGES[..1] } else { &PACKAGES };
    let mut nextest = tools::nextest()?;
    forget_this_package(&mut nextest);
    nextest.args(["nextest", "run"]).args(packages).envs(path_with_real_python().map(|path| ("PATH", path)));
    if is_all {
        // Other people's histories are not in the repository, and cannot be installed.
        let profile = if Path::new("../shared").exists() { "all" } else { "all-without-corpus" };
        nextest.args(["--profile", profile, "--run-ignored", "all"]).envs(FULL_SIZE);
    } else if std::env::var_os(PROPTEST_SEED).is_none() {
        // A commit gets the same verdict each time. `--all` draws new cases.
        nextest.env(PROPTEST_SEED, "1");
    }
    if !args.is_empty() {
        return succeed(nextest.args(["--ignore-default-filter", "--final-status-level=fail"]).args(args));
    }
    let tests = succeed(&mut nextest);
    tests.and(succeed(cargo(&["test", "--doc", "--no-fail-fast", "--quiet"]).args(packages)))
}

/// Returns `PATH`, with the directory of the real Python before that of `python3`. The two differ under a version manager, whose shim is a
/// shell script that takes several times longer than Python itself to start. Tests start thousands of nodes and clients in Python.
fn path_with_real_python() -> Option<OsString> {
    let output = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().ok()?;
    let real = Path::new(str::from_utf8(&output.stdout).ok()?.trim()).parent()?;
    let mut directories: Vec<PathBuf> = std::env::split_paths(&std::env::var_os("PATH")?).collect();
    let first = directories.iter().position(|directory| directory.join("python3").is_file())?;
    directories.insert(first, real.to_owned());
    std::env::join_paths(directories).ok()
}
