//! Resolves the paths that are relative to a description.

use std::path::{Path, PathBuf};

use labrys_checker::is_path;
use labrys_simulator::places::real_path;

use super::Description;

/// The variable for the description's directory.
pub(crate) const OWN_DIRECTORY: &str = "{system}";

/// Returns `path` without a leading `{system}`, if it has one.
pub(super) fn within_own_directory(path: &str) -> Option<&str> {
    Some(path.strip_prefix(OWN_DIRECTORY)?.trim_start_matches('/'))
}

/// Returns `path` relative to `directory`, if it names something there.
fn beside<'p>(directory: &Path, path: &'p str) -> Option<&'p str> {
    let is_there = Path::new(path).is_relative() && directory.join(path).exists();
    within_own_directory(path).or(is_there.then_some(path))
}

impl Description {
    /// Resolves the paths of workloads, models and faults, which are relative to the description,
    /// against `directory`.
    pub fn anchor_paths(&mut self, directory: &Path) {
        let of_driver: Vec<&str> = self.files_of_driver().map(|(name, _)| name).collect();
        let names = self.workloads.iter_mut().chain(self.models.values_mut());
        let names = names.chain(&mut self.defaults.workload).chain(&mut self.defaults.model);
        let faults = self.defaults.own_faults.iter_mut().chain([&mut self.own_faults]);
        let faults = faults.flat_map(|all| all.0.values_mut()).map(|fault| &mut fault.file);
        for path in names.filter(|name| is_path(name)).chain(faults) {
            let relative = within_own_directory(path).unwrap_or(path);
            // A run unpacks it, as it does the files of a built-in system.
            let is_built_in = of_driver.contains(&relative) && !directory.join(relative).exists();
            let directory = if is_built_in { Path::new(OWN_DIRECTORY) } else { directory };
            *path = directory.join(relative).to_string_lossy().into_owned();
        }
    }

    /// Resolves the files of `login`, which clients read on this machine.
    pub(crate) fn anchor_login(&mut self, directory: &Path) {
        self.login.anchor(directory);
    }

    /// Returns the name and the source of each workload that its driver brings as a file.
    pub(crate) fn files_of_driver(&self) -> impl Iterator<Item = (&'static str, &'static [u8])> {
        self.driver.iter().flat_map(|chosen| chosen.driver.workload_files())
    }

    /// Resolves the `python-packages` and `program-directories` that are in `directory`, which has
    /// the description.
    pub(crate) fn anchor_programs(&mut self, directory: &Path) {
        // The list names its environment, so the path must be the same in the simulator.
        let real = real_path(&directory.canonicalize().unwrap_or_else(|_| directory.to_owned()));
        for package in &mut self.python_packages {
            // As for pip, a plain name is that of a project in the index.
            let is_file = package.starts_with(['.', '{']) || package.contains('/');
            if let Some(relative) = beside(directory, package)
                && (is_file || directory.join(relative).is_file())
            {
                *package = real.join(relative).to_string_lossy().into_owned();
            }
        }
        for place in &mut self.program_directories {
            if let Some(relative) = beside(directory, &place.to_string_lossy()) {
                *place = directory.join(relative).components().collect();
                self.own_directories.push(place.clone());
            }
        }
        // Name such programs as files of the description, which remote machines get too.
        let starts = self.roles.values_mut().flat_map(|role| &mut role.start);
        let programs = starts.chain([&mut self.start]).filter_map(|line| line.first_mut());
        for name in programs.chain(&mut self.needs).filter(|name| !name.contains('/')) {
            let found = self.program_directories.iter().find(|place| place.join(&*name).is_file());
            if let Some(place) = found.filter(|place| self.own_directories.contains(place)) {
                *name = moved(place, directory, OWN_DIRECTORY).join(&*name).display().to_string();
            }
        }
    }

    /// Returns `program-directories` for a node that has the description's `directory` at `copy`.
    pub fn program_directories_at(&self, directory: &Path, copy: &str) -> Vec<PathBuf> {
        let on_node = |place: &PathBuf| {
            if self.own_directories.contains(place) {
                moved(place, directory, copy)
            } else {
                place.clone()
            }
        };
        self.program_directories.iter().map(on_node).collect()
    }
}

fn moved(path: &Path, from: &Path, to: &str) -> PathBuf {
    Path::new(to).join(path.strip_prefix(from).unwrap_or(path))
}
