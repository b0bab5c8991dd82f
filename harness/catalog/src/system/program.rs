//! Locates a system's programs on this machine.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, anyhow};
use labrys_testbed::process::path_with_system_directories;

use super::System;

/// How many of the searched paths an error lists, to keep it readable.
const SHOWN_PLACES: usize = 3;

/// Returns whether a program comes with Labrys. Like Labrys itself, it is then copied to other
/// machines.
pub fn is_our_own(program: &str) -> bool {
    program.starts_with("labrys-")
}

/// Returns the path of the node program: the selected version's, or for our own `labrys-NAME` the
/// value of `LABRYS_NAME_BINARY`. Otherwise searches next to this executable if it is our own, in
/// `program-directories`, and in `PATH`. The path is empty if all nodes run images.
pub fn find_program(system: &System) -> Result<PathBuf> {
    let name = system.description.program();
    if name.is_empty() {
        return Ok(PathBuf::new());
    }
    let variable = format!("{}_BINARY", name.to_uppercase().replace('-', "_"));
    let of_variable = if is_our_own(name) { std::env::var_os(variable) } else { None };
    find(system, name, system.program.clone().or(of_variable.map(PathBuf::from)))
}

/// Returns the path of the program that an upgrade switches to. It is empty if that is an image.
pub fn find_other_version(system: &System) -> Result<PathBuf> {
    if system.description.image.is_some() {
        return Ok(PathBuf::new());
    }
    find(
        system,
        system.description.upgrade_to.as_deref().unwrap_or(system.description.program()),
        None,
    )
}

/// Returns the paths of all programs that the description needs, the node program first.
pub fn find_programs(system: &System) -> Result<Vec<PathBuf>> {
    let description = &system.description;
    let others = description
        .programs()
        .into_iter()
        .filter(|name| *name != description.program())
        .chain(description.needs.iter().map(String::as_str))
        .map(|name| find(system, name, None));
    let first = (!description.program().is_empty()).then(|| find_program(system));
    first.into_iter().chain(others).collect()
}

/// Returns the version number in the first line with digits that the description's `version`
/// command prints, or `None` if that fails.
pub fn version(system: &System) -> Option<String> {
    let (name, arguments) = system.description.version.as_ref()?.split_first()?;
    let program = if name == "{program}" { find_program(system) } else { find(system, name, None) };
    let output = Command::new(program.ok()?).args(arguments).stdin(Stdio::null()).output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    // A later line may have the version of the compiler.
    let line = text.lines().find(|line| line.contains(|c: char| c.is_ascii_digit()))?;
    let mut numbers =
        line.split(|c: char| !c.is_ascii_digit() && c != '.').map(|word| word.trim_matches('.'));
    numbers.find(|number| number.contains('.')).map(str::to_owned)
}

/// Returns the absolute path of the program `name`, or of `named` if the user has given a path.
pub fn find(system: &System, name: &str, named: Option<PathBuf>) -> Result<PathBuf> {
    let description = &system.description;
    let name = &name.replace("{system}", &system.directory.to_string_lossy());
    let path = path_with_system_directories();
    let candidates: Vec<PathBuf> = match named {
        Some(candidate) => vec![candidate],
        None if name.contains('/') => vec![system.directory.join(name)],
        None => {
            let own = if is_our_own(name) { executable_directories() } else { Vec::new() };
            let directories = own.into_iter().chain(description.program_directories.clone());
            directories
                .chain(std::env::split_paths(&path))
                .map(|directory| directory.join(name))
                .collect()
        }
    };
    // The path must be absolute, because daemons have their own working directories. Symlinks are
    // not resolved, because some programs choose their behavior by the name under which they are
    // started.
    let found = candidates
        .iter()
        .find(|candidate| candidate.is_file())
        .and_then(|candidate| std::path::absolute(candidate).ok());
    found.ok_or_else(|| {
        let fix = match &description.install {
            Some(install) => format!("Install it: {install}"),
            None => "Install it, or add its directory to `program-directories` in the description"
                .to_owned(),
        };
        not_found(name, &candidates, &fix)
    })
}

/// Returns the error for a program that is in none of the `candidates`.
pub fn not_found(program: &str, candidates: &[PathBuf], fix: &str) -> anyhow::Error {
    if candidates == [Path::new(program)] {
        return anyhow!("cannot find {program}. {fix}");
    }
    // The full `PATH` would be too long to read.
    let candidates =
        candidates.iter().take(SHOWN_PLACES).map(|candidate| candidate.display().to_string());
    let candidates = candidates.collect::<Vec<_>>().join(", ");
    anyhow!("cannot find the program `{program}` in `PATH` or at {candidates}. {fix}")
}

/// Returns this executable's directory and two of its ancestors. Cargo puts test executables one or
/// two levels below the programs.
fn executable_directories() -> Vec<PathBuf> {
    let program = std::env::current_exe().unwrap_or_default();
    program.ancestors().skip(1).take(3).map(Path::to_owned).collect()
}
