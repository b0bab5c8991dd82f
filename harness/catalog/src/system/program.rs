//! Locates a system's programs on this machine.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Result, anyhow};
use labrys_sanitize::shell;
use labrys_testbed::process::path_with_system_directories;

use super::System;
use crate::description::{Description, OWN_DIRECTORY, Role};
use crate::load::drivers;

/// The command that installs `python-packages`.
const INSTALL: &str = "labrys system install";

/// How many of the searched paths an error lists, to keep it readable.
const SHOWN_PLACES: usize = 3;

/// Returns whether a program comes with Labrys. Like Labrys itself, it is then copied to other
/// machines.
pub fn is_our_own(program: &str) -> bool {
    program.starts_with("labrys-")
}

/// Returns the path of the node program. It is empty if all nodes run images.
pub fn find_program(system: &System) -> Result<PathBuf> {
    match system.description.program() {
        "" => Ok(PathBuf::new()),
        name => find_chosen(system, name),
    }
}

/// Returns the path of the program `name`: the selected version's, or for our own `labrys-NAME` the
/// value of `LABRYS_NAME_BINARY`. Otherwise searches next to this executable if it is our own, in
/// `program-directories`, and in `PATH`.
pub fn find_chosen(system: &System, name: &str) -> Result<PathBuf> {
    let of_version = system.program.clone().filter(|_| name == system.description.program());
    let variable = format!("{}_BINARY", name.to_uppercase().replace('-', "_"));
    let of_variable = if is_our_own(name) { std::env::var_os(variable) } else { None };
    find(system, name, of_version.or(of_variable.map(PathBuf::from)))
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
    let names = required(&system.description);
    let mut paths =
        names.iter().map(|name| find_chosen(system, name)).collect::<Result<Vec<_>>>()?;
    let main = names.iter().position(|name| *name == system.description.program());
    if let Some(main) = main {
        paths[..=main].rotate_right(1);
    }
    Ok(paths)
}

/// Returns the names of those programs. The Python packages come first, because they may have the
/// others.
fn required(description: &Description) -> Vec<&str> {
    let main = description.program();
    let (packages, needs): (Vec<&str>, Vec<&str>) =
        description.needs.iter().map(String::as_str).partition(|name| drivers::is_marker(name));
    let others = description.programs().into_iter().filter(|name| *name != main);
    let all = packages.into_iter().chain([main]).chain(others).chain(needs);
    all.filter(|name| !name.is_empty()).collect()
}

/// Returns the version number in the first line with digits that the description's `version`
/// command prints, or `None` if that fails.
pub fn version(system: &System) -> Option<String> {
    let (name, arguments) = system.description.version.as_ref()?.split_first()?;
    let program = if name == "{program}" { find_program(system) } else { find(system, name, None) };
    let main = find_program(system).unwrap_or_default();
    let fill = |word| system.with_directory(word).replace("{program}", &main.to_string_lossy());
    let mut command = Command::new(program.ok()?);
    command.args(arguments.iter().map(|word| fill(word))).current_dir(&system.directory);
    let output = command.stdin(Stdio::null()).output().ok()?;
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
    let written = name;
    let name = &system.with_directory(name);
    let path = path_with_system_directories();
    let candidates: Vec<PathBuf> = match named {
        Some(candidate) => vec![candidate],
        None if name.contains('/') => vec![system.directory.join(name)],
        None => {
            let own = if is_our_own(name) { executable_directory() } else { None };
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
    found.ok_or_else(|| missing(system, written, &candidates))
}

/// Returns the error for a missing program, with the advice of the part of the system that runs it.
fn missing(system: &System, name: &str, candidates: &[PathBuf]) -> anyhow::Error {
    let description = &system.description;
    if drivers::is_marker(name) {
        let fix = system.install_command(name).unwrap_or_default();
        return anyhow!("the `python-packages` are not installed. Install them: {fix}");
    }
    let fix = match system.install_command(name) {
        Some(install) => format!("Install it: {install}"),
        None if name.contains('/') => {
            "Create it, or correct its path in the description".to_owned()
        }
        None => "Install it, or add its directory to `program-directories` in the description"
            .to_owned(),
    };
    let error = not_found(&system.with_directory(name), candidates, &fix);
    match description.role_that_runs(name) {
        Some((role, _)) => anyhow!("`roles.{role}`: {error}"),
        None => error,
    }
}

impl Description {
    /// Returns the program that comes with Labrys, if some role runs one.
    pub fn our_program(&self) -> Option<&str> {
        self.programs().into_iter().find(|name| is_our_own(name))
    }

    fn role_that_runs(&self, program: &str) -> Option<(&String, &Role)> {
        self.roles.iter().find(|(_, role)| {
            role.start
                .iter()
                .filter_map(|line| line.first())
                .chain(&role.needs)
                .any(|it| it == program)
        })
    }
}

impl System {
    /// Returns the command that installs the first of its programs that is missing, if it is known.
    pub fn first_install_command(&self) -> Option<String> {
        let is_missing = |name: &&str| find_chosen(self, name).is_err();
        self.install_command(required(&self.description).into_iter().find(is_missing)?)
    }

    fn install_command(&self, program: &str) -> Option<String> {
        let description = &self.description;
        let of_role =
            description.role_that_runs(program).and_then(|(_, role)| role.install.clone());
        let described = of_role.or(description.install.clone());
        if drivers::is_marker(program) && !described.as_ref().is_some_and(|it| it.contains(INSTALL))
        {
            return Some(format!("{INSTALL} {}", shell::word(&self.name)));
        }
        described
    }

    fn with_directory(&self, text: &str) -> String {
        text.replace(OWN_DIRECTORY, &self.directory.to_string_lossy())
    }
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

fn executable_directory() -> Option<PathBuf> {
    Some(std::env::current_exe().ok()?.parent()?.to_owned())
}
