//! Paths between a Compose project and a description, whose directory need not exist yet.

use std::path::{Component, Path, PathBuf};

/// Returns an absolute path without links and dots, as far as it exists.
pub(super) fn real(path: &Path) -> PathBuf {
    let mut real = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            real.pop();
        } else {
            real.push(component);
            real = real.canonicalize().unwrap_or(real);
        }
    }
    real
}

/// Returns `path` relative to `directory`. Both are absolute.
pub(super) fn relative(path: &Path, directory: &Path) -> PathBuf {
    let path = real(path);
    let directory = real(directory);
    let common = path.components().zip(directory.components()).take_while(|(a, b)| a == b).count();
    directory
        .components()
        .skip(common)
        .map(|_| Component::ParentDir)
        .chain(path.components().skip(common))
        .collect()
}
