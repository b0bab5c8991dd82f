//! The files of the built-in systems.

use std::path::Path;

use include_dir::{Dir, include_dir};

/// The directory `systems/` of the repository.
pub static DIRECTORIES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../systems");

/// File name of a system's description.
pub const DESCRIPTION: &str = "system.toml";

/// File name of the description of one plain node of a system, as a service would use it.
pub const ROLE: &str = "role.toml";

/// Returns the names of the built-in systems, sorted.
pub fn names() -> Vec<&'static str> {
    let directories = DIRECTORIES
        .dirs()
        .filter(|directory| directory.get_file(directory.path().join(DESCRIPTION)).is_some());
    let mut names: Vec<&str> =
        directories.filter_map(|directory| directory.path().to_str()).collect();
    names.sort_unstable();
    names
}

/// Splits `NAME@VERSION` or `PATH@VERSION`. A path that exists as a whole has no version.
pub fn split_version(name: &str) -> Option<(&str, &str)> {
    let (base, version) = name.rsplit_once('@')?;
    let is_path = Path::new(base).exists() && !Path::new(name).exists();
    (is_path || names().contains(&base)).then_some((base, version))
}
