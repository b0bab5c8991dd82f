//! File helpers.

use std::fs;
use std::path::Path;

use anyhow::Context;
use labrys_sanitize::fs::IsOwn;
use serde::de::DeserializeOwned;

use crate::ConfigError;

/// Reads a TOML file that the user has written, within the limits of [`labrys_faults::input`].
pub fn read_input(path: &Path) -> Result<String, ConfigError> {
    labrys_faults::input::read_toml(path)
        .map_err(|source| ConfigError::Unreadable { path: path.to_owned(), source })
}

/// Parses the text of a TOML file. `path` is used in error messages.
pub fn parse_toml<T: DeserializeOwned>(text: &str, path: &Path) -> Result<T, ConfigError> {
    toml::from_str(text)
        .map_err(|source| ConfigError::Malformed { path: path.to_owned(), source: source.into() })
}

/// Writes a file, creating its directory if necessary. A symbolic link at `file` is replaced, not
/// followed. Errors name the file.
pub fn write_file(file: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let directory = file.parent().unwrap_or(Path::new(""));
    fs::create_dir_all(directory)
        .and_then(|()| labrys_sanitize::fs::write(file, content))
        .with_context(|| file.display().to_string())
}

/// Fails unless Labrys may replace `file`, whose name it has chosen. Errors name the file.
pub fn check_own_file(file: &Path, is_own: IsOwn<'_>) -> anyhow::Result<()> {
    labrys_sanitize::fs::check_own(file, is_own).with_context(|| file.display().to_string())
}

/// Like [`write_file`], for a file whose name Labrys has chosen. It replaces only one of its own.
pub fn write_own_file(
    file: &Path,
    content: impl AsRef<[u8]>,
    is_own: IsOwn<'_>,
) -> anyhow::Result<()> {
    check_own_file(file, is_own)?;
    write_file(file, content)
}

/// Returns `path` relative to the working directory, if it is below it.
pub fn from_here(path: impl AsRef<Path>) -> String {
    let here = std::env::current_dir().unwrap_or_default();
    let path = path.as_ref();
    path.strip_prefix(here).unwrap_or(path).display().to_string()
}
