//! Measures how much CPU time default simulated runs need to show each published bug in
//! `tests/yardstick/bugs.toml`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::{env, fs};

use anyhow::{Context, Result, bail, ensure};
use labrys_campaign::Tester;
use labrys_checker::verdict::Validity;
use labrys_run::runner::RunRequest;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use regex::bytes::Regex;
use serde::Deserialize;

const USAGE: &str = "Usage: cargo xtask yardstick [--labrys PATH] [--bug NAME]... [--budget \
    SECONDS] [--vary OPTIONS]... [--runs N]";

/// The first seed of `--vary`. The yardstick itself counts from 1, so the defaults are not tuned to
/// its seeds.
const FIRST_TUNING_SEED: u64 = 101;

/// An entry of `bugs.toml`, which explains the fields.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
struct Bug {
    program: String,
    report: String,
    needs: String,
    install: Vec<String>,
    test: String,
    control: String,
    signature: BTreeMap<String, String>,
    set_aside: bool,
}

fn main() -> ExitCode {
    match run(&env::args().skip(1).collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("yardstick: {error:#}");
            ExitCode::from(255)
        }
    }
}

/// Returns the path of a file in Cargo's target directory.
fn built(file: &str) -> PathBuf {
    env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| PathBuf::from("target"), PathBuf::from)
        .join(file)
}

fn run(args: &[String]) -> Result<()> {
    let bugs: BTreeMap<String, Bug> =
        toml::from_str(&fs::read_to_string("tests/yardstick/bugs.toml")?)?;
    let mut labrys = built("release/labrys");
    let mut names = Vec::new();
    let mut budget_s = 300.0;
    let mut variants = Vec::new();
    let mut runs = 5;
    for pair in args.chunks(2) {
        match (pair[0].as_str(), pair.get(1)) {
            ("--labrys", Some(path)) => labrys = PathBuf::from(path),
            ("--bug", Some(name)) if bugs.contains_key(name) => names.push(name),
            ("--bug", Some(name)) => bail!("unknown bug `{name}`; choose from {:?}", bugs.keys()),
            ("--budget", Some(seconds)) => budget_s = seconds.parse().context(USAGE)?,
            ("--vary", Some(options)) => variants.push(options),
            ("--runs", Some(count)) => runs = count.parse().context(USAGE)?,
            _ => bail!(USAGE),
        }
    }
    ensure!(
        labrys.exists(),
        "{} is missing: run `cargo build --release -p labrys`",
        labrys.display()
    );
    if !variants.is_empty() {
        let [name] = names[..] else { bail!("--vary needs exactly one --bug") };
        return compare(&labrys, name, &bugs[name], &variants, runs);
    }
    if names.is_empty() {
        names.extend(bugs.keys());
    }
    println!("| bug | program | needs | set aside | found | CPU time | runs | control |");
    println!("| --- | --- | --- | --- | --- | --- | --- | --- |");
    let mut found = Vec::new();
    for &name in &names {
        if measure(&labrys, name, &bugs[name], budget_s)? {
            found.push(name);
        }
    }
    for (part, set_aside) in [("Used for tuning", false), ("Set aside", true)] {
        let count = |names: &[&String]| {
            names.iter().filter(|&&name| bugs[name].set_aside == set_aside).count()
        };
        println!(
            "\n{part}: {} of {} found within {budget_s} CPU seconds.",
            count(&found),
            count(&names)
        );
    }
    Ok(())
}

fn install(labrys: &Path, bug: &Bug) -> Result<()> {
    for system in &bug.install {
        let status = Command::new(labrys)
            .args(["system", "install", system])
            .stdout(std::io::stderr())
            .status()?;
        ensure!(status.success(), "`labrys system install {system}` failed with {status}");
    }
    Ok(())
}

/// Prints the yield of each of `variants`, which are further options for the test of a bug.
fn compare(labrys: &Path, name: &str, bug: &Bug, variants: &[&String], runs: usize) -> Result<()> {
    ensure!(!bug.set_aside, "`{name}` is set aside: tune the defaults on another bug");
    install(labrys, bug)?;
    println!("| options | runs that show it | CPU time |\n| --- | --- | --- |");
    for variant in variants {
        let start_s = cpu_seconds()?;
        let mut found = 0;
        for seed in (FIRST_TUNING_SEED..).take(runs) {
            found +=
                usize::from(shows(labrys, name, bug, &format!("{} {variant}", bug.test), seed)?);
        }
        println!("| `{variant}` | {found} of {runs} | {:.0} s |", cpu_seconds()? - start_s);
    }
    Ok(())
}

/// Prints the row of a bug, and returns whether it showed within the budget while its control did
/// not.
fn measure(labrys: &Path, name: &str, bug: &Bug, budget_s: f64) -> Result<bool> {
    install(labrys, bug)?;
    let start_s = cpu_seconds()?;
    let mut seed = 0;
    let mut spent_s = 0.0;
    let mut outcome = Ok(false);
    while matches!(outcome, Ok(false)) && spent_s < budget_s {
        seed += 1;
        outcome = shows(labrys, name, bug, &bug.test, seed);
        spent_s = cpu_seconds()? - start_s;
        // Only an error in the first run suggests that the system cannot run at all.
        if let (Err(error), 2..) = (&outcome, seed) {
            eprintln!("{name}, seed {seed}: {error:#}");
            outcome = Ok(false);
        }
    }
    let report_error = |error: anyhow::Error| {
        eprintln!("{name}, seed {seed}: {error:#}");
        "error"
    };
    let (found, control) = match outcome {
        Ok(true) if spent_s > budget_s => ("too late", ""),
        Ok(true) => match control_shows(labrys, name, bug, seed) {
            Ok(false) => ("yes", "does not show it"),
            Ok(true) => ("unclear", "shows it too"),
            Err(error) => ("unclear", report_error(error)),
        },
        Ok(false) => ("no", ""),
        Err(error) => (report_error(error), ""),
    };
    let Bug { program, report, needs, .. } = bug;
    let aside = if bug.set_aside { "yes" } else { "" };
    print!("| [{name}]({report}) | {program} | {needs} | {aside} ");
    println!("| {found} | {spent_s:.0} s | {seed} | {control} |");
    Ok(found == "yes")
}

/// Returns whether the control shows the bug with any of the seeds that were needed to find it.
fn control_shows(labrys: &Path, name: &str, bug: &Bug, last_seed: u64) -> Result<bool> {
    for seed in 1..=last_seed {
        if shows(labrys, &format!("{name}-control"), bug, &bug.control, seed)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Simulates one run, and returns whether it failed with the bug's signature. A run that fails
/// otherwise is printed, because it may be a false alarm. A valid one is removed.
fn shows(labrys: &Path, name: &str, bug: &Bug, args: &str, seed: u64) -> Result<bool> {
    let out = built("yardstick").join(format!("{name}-{seed}-{}", std::process::id()));
    let request =
        RunRequest::for_measuring(args.split_whitespace().chain(["--testbed=sim"]), &out)?
            .with_seed(seed);
    let result = Tester::new(labrys.to_owned(), |_| ()).run_quietly(&request);
    let run = out.join("latest");
    ensure!(run.join("verdict.json").exists(), "no verdict: {result}");
    if result.is(Validity::Valid) {
        fs::remove_dir_all(out)?;
        return Ok(false);
    }
    let mut shown = true;
    for (path, pattern) in &bug.signature {
        shown = shown && contains(&run.join(path), &Regex::new(pattern)?)?;
    }
    if !shown {
        eprintln!("{name}, seed {seed}, without the signature: {result}");
    }
    Ok(shown)
}

/// Returns whether a file, or any log below a directory, has a match.
fn contains(path: &Path, pattern: &Regex) -> Result<bool> {
    if !path.is_dir() {
        return Ok(pattern
            .is_match(&fs::read(path).with_context(|| format!("reading {}", path.display()))?));
    }
    for entry in fs::read_dir(path)? {
        let path = entry?.path();
        let is_searched = path.is_dir() || path.extension() == Some("log".as_ref());
        if is_searched && contains(&path, pattern)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the CPU time of all descendants that have been waited for. The supervisor waits for
/// every simulated process.
fn cpu_seconds() -> Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok((usage.user_time() + usage.system_time()).num_milliseconds() as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_list_is_well_formed() {
        let bugs: BTreeMap<String, Bug> =
            toml::from_str(include_str!("../../../tests/yardstick/bugs.toml")).unwrap();
        let programs: BTreeSet<_> =
            bugs.values().map(|bug| bug.program.split(' ').next()).collect();
        assert!(bugs.len() >= 15 && programs.len() >= 8);
        for (index, (name, bug)) in bugs.iter().enumerate() {
            assert!(!bug.set_aside || index % 3 == 2, "{name}");
            assert_ne!(bug.test, bug.control, "{name}");
            for flag in bug.test.split_whitespace().step_by(2) {
                assert!(
                    ["--system", "--workload", "--option", "--nodes"].contains(&flag),
                    "{name}: {flag}"
                );
            }
            assert!(bug.signature.contains_key("verdict.json"), "{name}");
            assert!(bug.signature.values().all(|pattern| Regex::new(pattern).is_ok()), "{name}");
        }
    }
}
