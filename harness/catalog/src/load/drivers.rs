//! Installs the Python packages of a system (`python-packages`) into a virtual
//! environment in the user's cache.
//!
//! The environment is named after a hash of the package list. Systems with the same list therefore
//! share one environment, and a changed list gets a new environment.

use std::path::{Path, PathBuf};

use labrys_seed::Seed;

use crate::description::{ClientKind, Description};

/// Name of the file that marks an environment as complete. It is written last, so an interrupted
/// installation lacks it.
const MARKER: &str = "python-packages";

pub(super) fn environment(description: &Description) -> Option<PathBuf> {
    let packages = Some(&description.python_packages).filter(|packages| !packages.is_empty())?;
    Some(super::cache().join(format!("python-{:016x}", Seed(0).fork(&packages.join(" ")).0)))
}

/// Returns whether an entry of `needs` stands for the packages.
pub(crate) fn is_marker(name: &str) -> bool {
    Path::new(name).starts_with(super::cache()) && Path::new(name).ends_with(MARKER)
}

/// Puts the environment's programs, among them `python3`, first in the `PATH` of everything that
/// the system runs.
pub(super) fn provide(description: &mut Description) {
    let Some(environment) = environment(description) else { return };
    description.program_directories.insert(0, environment.join("bin"));
    // The packages may be only for `other-client`, which most workloads do not run.
    let jobs = description.jobs.values().map(|job| description.of_role(job));
    let mut parts = description.of_each_role().into_iter().chain(jobs);
    let has_built_in_client = matches!(description.client, ClientKind::Protocol { .. });
    let may_be_unused = has_built_in_client && description.other_client.is_some();
    if !may_be_unused || parts.any(|part| part.mentions("python")) {
        require(description);
    }
}

/// Makes a run fail at once unless the environment is installed.
pub(super) fn require(description: &mut Description) {
    let Some(environment) = environment(description) else { return };
    let marker = environment.join(MARKER).to_string_lossy().into_owned();
    if !description.needs.contains(&marker) {
        description.needs.push(marker);
    }
}

/// Creates the environment with pip, unless it exists or the description lists no packages.
pub(crate) fn install(description: &Description) -> Result<(), String> {
    let Some(environment) = environment(description) else { return Ok(()) };
    let marker = environment.join(MARKER);
    if marker.exists() {
        return Ok(());
    }
    let directory = environment.to_string_lossy();
    let packages = &description.python_packages;
    super::run(&["python3", "-m", "venv", &directory].map(str::to_owned))?;
    let pip = [&format!("{directory}/bin/pip"), "install", "--quiet", "--"].map(str::to_owned);
    super::run(&[&pip[..], packages].concat())?;
    std::fs::write(&marker, packages.join("\n"))
        .map_err(|error| format!("{}: {error}", marker.display()))
}
