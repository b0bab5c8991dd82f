//! `cargo xtask test`: the tiers of tests that CONTRIBUTING.md describes. `.config/nextest.toml`
//! says how cargo-nextest runs them.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::filters::Names;
use crate::{built, cargo, demo, dist, forget_this_package, packages, succeed, tools};

/// All packages but the benchmarks and the tasks that run them. They must enable the same features
/// as the default members, or the second tier would build everything again.
const PACKAGES: [&str; 5] = [
    "--workspace",
    "--exclude=xtask",
    "--exclude=labrys-bench",
    "--exclude=labrys-tools",
    "--exclude=labrys-yardstick",
];

/// Environment variables that make tests with a configurable size run at full size under `--all`.
const FULL_SIZE: [(&str, &str); 6] = [
    ("TEST_FULL_SIZE", "1"),
    ("LABRYS_CHECKER_HISTORIES", "full"),
    ("LABRYS_COMBINATIONS", "3"),
    ("LABRYS_CONSECUTIVE_RUNS", "24"),
    ("LABRYS_RAFT_SCHEDULES", "10000"),
    ("LABRYS_READER_CASES", "10000"),
];

/// Runs the first two tiers, or with `--all` all three. Other arguments go to nextest, and select
/// tests.
pub fn run(args: &[String]) -> Result<()> {
    let filters: Vec<&String> = args.iter().filter(|arg| *arg != "--all").collect();
    let is_all = filters.len() < args.len();
    if !filters.is_empty() {
        packages::install_for_tests(is_all)?;
        // nextest fails only if all filters together match nothing. What follows an option may be
        // its value.
        let parts: Vec<_> =
            filters.iter().copied().take_while(|arg| !arg.starts_with('-')).collect();
        names(is_all)?.check_parts(&parts)?;
        succeed(
            nextest("run", is_all)?
                .args(["--ignore-default-filter", "--final-status-level=fail"])
                .args(filters),
        )
    } else if is_all {
        run_all_tiers()
    } else {
        succeed(&mut cargo(&["test", "--no-fail-fast"])).and(run_second_tier())
    }
}

fn run_second_tier() -> Result<()> {
    packages::install_for_tests(false)?;
    succeed(&mut doctests())?;
    succeed(nextest("run", false)?.arg("--filterset").arg(second_tier_filter()?))?;
    names(false)?.with_functions_in("xtask")?.check_configuration()
}

fn run_all_tiers() -> Result<()> {
    tools::require_node()?;
    packages::install_for_tests(true)?;
    // The tests of the release install these files.
    dist::build()?;
    succeed(&mut nextest("run", true)?).and(succeed(doctests().arg("--profile=long")))?;
    names(true)?.check_configuration()?;
    // It is the only build without the default features.
    demo::run()?;
    // The example is outside the workspace, so it also tests the Rust library without its features.
    let mut example =
        cargo(&["test", "--locked", "--manifest-path", "sdk/rust/turmoil-example/Cargo.toml"]);
    succeed(example.arg("--target-dir").arg(built("turmoil-example")))
}

/// Returns the command for the doctests. `--doc` overrides `doctest = false`, which keeps them out
/// of the first tier.
fn doctests() -> Command {
    cargo(&["test", "--doc", "--no-fail-fast", "--quiet"])
}

fn names(is_all: bool) -> Result<Names> {
    Names::from_nextest(&mut nextest("list", is_all)?)
}

/// Returns the command that runs or lists the first two tiers, or with `is_all` all three.
fn nextest(verb: &str, is_all: bool) -> Result<Command> {
    let mut nextest = tools::nextest()?;
    forget_this_package(&mut nextest);
    nextest.envs(path_with_real_python().map(|path| ("PATH", path)));
    // See `tests/prerequisites/`.
    nextest.env("TEST_MACHINE", packages::machine_fingerprint().to_string());
    // Unlike `--tests`, a pattern also selects the targets with `test = false`.
    nextest.args(["nextest", verb, "--lib", "--test=*"]);
    if is_all {
        nextest.env("ADYA", tools::adya()?);
        nextest.args(["--workspace", "--bins", "--cargo-profile=long"]);
        nextest.args(["--profile", "all", "--run-ignored", "all"]).envs(FULL_SIZE);
        nextest.env("PROPTEST_RNG_SEED", UNIX_EPOCH.elapsed()?.as_secs().to_string());
    } else {
        nextest.args(PACKAGES).arg("--bin=labrys");
    }
    Ok(nextest)
}

/// Returns the filterset of everything that `cargo test` leaves out, so that no test can fall
/// between the tiers.
fn second_tier_filter() -> Result<String> {
    let output = cargo(&["metadata", "--no-deps", "--format-version=1"])
        .stderr(Stdio::inherit())
        .output()?;
    let metadata: Value =
        serde_json::from_slice(&output.stdout).context("reading `cargo metadata`")?;
    let mut first_tier = Vec::new();
    let default_members =
        metadata["workspace_default_members"].as_array().context("no default members")?;
    let packages = metadata["packages"].as_array().context("no packages")?;
    for package in packages.iter().filter(|package| default_members.contains(&package["id"])) {
        let targets = package["targets"].as_array().context("no targets")?;
        let package = package["name"].as_str().context("a package has no name")?;
        for target in targets.iter().filter(|target| target["test"] == true) {
            let target = target["name"].as_str().context("a target has no name")?;
            first_tier.push(format!("package(={package}) & binary(={target})"));
        }
    }
    Ok(format!("not ({})", first_tier.join(" | ")))
}

/// Returns `PATH`, with the directory of the real Python before that of `python3`. The two differ
/// under a version manager, whose shim is a shell script that takes several times longer than
/// Python itself to start. Tests start thousands of nodes and clients in Python.
fn path_with_real_python() -> Option<OsString> {
    let output =
        Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().ok()?;
    let real = Path::new(str::from_utf8(&output.stdout).ok()?.trim()).parent()?;
    let mut directories: Vec<PathBuf> = std::env::split_paths(&std::env::var_os("PATH")?).collect();
    let first = directories.iter().position(|directory| directory.join("python3").is_file())?;
    directories.insert(first, real.to_owned());
    std::env::join_paths(directories).ok()
}
