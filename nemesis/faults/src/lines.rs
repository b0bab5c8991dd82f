//! Helpers for crash-safe JSON Lines: a line counts only once its newline is written.

use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

/// A file is inaccessible or malformed.
#[derive(Debug, Error)]
#[error("{location}: {detail}")]
pub struct FileError {
    /// The path, with an optional line number.
    location: String,
    detail: String,
}

impl FileError {
    /// Returns an error about the file at `path`.
    pub fn new(path: &Path, detail: impl ToString) -> FileError {
        FileError { location: path.display().to_string(), detail: detail.to_string() }
    }
}

/// Serializes `value` as one line, including the newline.
pub fn render<T: Serialize>(value: &T) -> std::io::Result<String> {
    let mut line = serde_json::to_string(value)?;
    line.push('\n');
    Ok(line)
}

/// Parses all complete lines. Ignores a torn last line and empty lines.
pub fn parse_whole<T: DeserializeOwned>(path: &Path, content: &[u8]) -> Result<Vec<T>, FileError> {
    let whole = &content[..whole_bytes(content)];
    let lines = (1..)
        .zip(whole.split(|byte| *byte == b'\n'))
        .filter(|(_, text)| !text.trim_ascii().is_empty());
    let parse = |(line, text): (usize, &[u8])| {
        let location = || format!("{}:{line}", path.display());
        serde_json::from_slice(text)
            .map_err(|error| FileError { location: location(), detail: error.to_string() })
    };
    lines.map(parse).collect()
}

/// Returns the total length of the complete lines, in bytes.
pub fn whole_bytes(content: &[u8]) -> usize {
    content.iter().rposition(|byte| *byte == b'\n').map_or(0, |position| position + 1)
}

/// Implements serde for a type through its `Display` and `FromStr`.
#[macro_export]
macro_rules! serde_as_string {
    ($type:ty) => {
        impl serde::Serialize for $type {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $type {
            fn deserialize<D: serde::Deserializer<'de>>(
                deserializer: D,
            ) -> Result<$type, D::Error> {
                let text: String = serde::Deserialize::deserialize(deserializer)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}
pub use serde_as_string;
