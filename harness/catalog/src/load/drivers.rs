//! Installs the Python packages that a system's client needs (`python-packages`) into a virtual
//! environment in the user's cache.
//!
//! The environment is named after a hash of the package list. Systems with the same list therefore
//! share one environment, and a changed list gets a new environment.

use std::path::PathBuf;

use labrys_seed::Seed;

use crate::description::{ClientKind, Description};

/// Name of the file that marks an environment as complete. It is written last, so an interrupted
/// installation lacks it.
const MARKER: &str = "python-packages";

pub(super) fn environment(description: &Description) -> Option<PathBuf> {
    let packages = Some(&description.python_packages).filter(|packages| !packages.is_empty())?;
    Some(super::cache().join(format!("python-{:016x}", Seed(0).fork(&packages.join(" ")).0)))
}

/// Changes the description so that `python3` resolves to the virtual environment's interpreter, and
/// so that a run requires the environment to be installed. Does nothing unless the client is a
/// program and the description lists packages.
pub(crate) fn require(description: &mut Description, name: &str) {
    if !matches!(description.client, ClientKind::Program(_)) {
        return;
    }
    let Some(environment) = environment(description) else { return };
    description.program_directories.insert(0, environment.join("bin"));
    description.needs.push(environment.join(MARKER).to_string_lossy().into_owned());
    description.install.get_or_insert_with(|| format!("labrys system install {name}"));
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
