//! Which of the user's files the programs of a run must see, and which of ours they must not.

use std::path::{Path, PathBuf};

use labrys_catalog::system::{System, find_programs};
use labrys_config::run_directory::RunDirectory;
use labrys_config::{TestConfig, output};

/// Returns the programs of the system. A built-in system's own exist only once the run has unpacked
/// them, and the run reports any other that is missing.
pub(super) fn programs(system: &System) -> Vec<PathBuf> {
    find_programs(system).unwrap_or_default()
}

/// Returns the directories of what the user has named, when working in `here`.
pub(super) fn named(here: &Path, config: &TestConfig, system: &System) -> Vec<PathBuf> {
    let files = programs(system)
        .into_iter()
        .chain([&config.workload, &config.model].map(|file| here.join(file)))
        .chain(config.own_faults.0.values().map(|fault| here.join(&fault.file)));
    let mut visible: Vec<_> = files.filter_map(|file| Some(file.parent()?.to_owned())).collect();
    let words = config.command.iter().map(String::as_str).chain(config.finally.split_whitespace());
    let named = words.map(|word| here.join(word)).filter(|path| path.exists());
    visible.extend(named.map(|path| if path.is_dir() { path } else { path.with_file_name("") }));
    let mounted = system.description.mounted_files().into_iter();
    visible.extend(mounted.map(|file| here.join(&system.directory).join(file)));
    visible.extend([here.join(&system.directory), here.to_owned(), labrys_catalog::load::cache()]);
    visible
}

/// Returns the directories of our output that a program could come across.
pub(super) fn output(run: &RunDirectory, here: &Path, system: &System) -> Vec<PathBuf> {
    let system = here.join(&system.directory).canonicalize();
    output::near(run.path(), &[here, system.as_deref().unwrap_or(here)])
}
