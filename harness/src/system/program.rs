//! Where the programs of a system are on this machine.

use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use labrys_testbed::process::path_with_system_directories;

use super::System;

const SHOWN_PLACES: usize = 3;

/// The program of a node: that of the version, the one that the description's variable names, else one beside this program, in the description's directories,
/// or in `PATH`.
pub fn find_program(system: &System) -> Result<PathBuf> {
    let description = &system.description;
    let variable = description.program_variable.as_ref().and_then(std::env::var_os).map(PathBuf::from);
    let named = system.program.clone().or(variable);
    find(system, description.program(), named)
}

/// All programs that the description needs; that of a node comes first.
pub fn find_programs(system: &System) -> Result<Vec<PathBuf>> {
    let description = &system.description;
    let others = description.needs.iter().map(|name| find(system, name, None));
    std::iter::once(find_program(system)).chain(others).collect()
}

fn find(system: &System, name: &str, named: Option<PathBuf>) -> Result<PathBuf> {
    let description = &system.description;
    let name = &name.replace("{system}", &system.directory.to_string_lossy());
    let path = path_with_system_directories();
    let places: Vec<PathBuf> = match named {
        Some(place) => vec![place],
        None if name.contains('/') => vec![system.directory.join(name)],
        None => {
            let directories =
                beside_this_program().into_iter().chain(description.program_directories.clone());
            directories.chain(std::env::split_paths(&path)).map(|directory| directory.join(name)).collect()
        }
    };
    // Absolute, because daemons are started in directories of their own. Links stay, because some programs look at their own name.
    let found = places.iter().find(|place| place.is_file()).and_then(|place| std::path::absolute(place).ok());
    found.ok_or_else(|| {
        let fix = description.install.as_ref().map_or_else(
            || "Install it, or add its directory to `program-directories` in the description".to_owned(),
            |install| format!("Install it: {install}"),
        );
        not_found(name, &places, &fix)
    })
}

pub(crate) fn not_found(program: &str, places: &[PathBuf], fix: &str) -> anyhow::Error {
    // `PATH` has more directories than anybody reads.
    let places = places.iter().take(SHOWN_PLACES).map(|place| place.display().to_string());
    let places = places.collect::<Vec<_>>().join(", ");
    anyhow!("cannot find the program `{program}`, neither in `PATH` nor here: {places}. {fix}")
}

/// Programs are in the profile's directory, tests one or two directories below.
fn beside_this_program() -> Vec<PathBuf> {
    let program = std::env::current_exe().unwrap_or_default();
    program.ancestors().skip(1).take(3).map(Path::to_owned).collect()
}
