//! The versions of the files that Labrys stores, and their migrations.
//!
//! A reader [checks](Format::check) a file's version, [migrates](Format::read) its content in
//! memory, and then sees only the current format. The file itself is never rewritten.
//!
//! Histories and the reference store have their own: `history/src/migration.rs` and
//! `store/server/`. `CONTRIBUTING.md` says how to change a format.

mod files;
pub mod migrations;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use thiserror::Error;

pub use self::files::{read, read_at_most};

/// The version of a file that states none. The commits 554f3b77 and 420238a0 wrote it.
pub const FIRST_VERSION: u32 = 1;

/// A format whose files state their version as the field `schema`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// A run directory: its `test.toml` and the files in `internal/`.
    Run,
    /// `verdict.json`.
    Verdict,
    /// `gate.json`.
    Gate,
    /// The progress file of a series or a gate. A line of its own states the version.
    Progress,
    /// The journal of faults, with the version in its first line.
    Journal,
    /// The attempts of `labrys shrink`, with the version in each line.
    Attempts,
}

/// Why a stored file cannot be read.
#[derive(Debug, Error)]
pub enum Error {
    /// A later version of Labrys wrote it.
    #[error(
        "this {} has version {found} of its format, and Labrys {} reads only up to version {}. \
         Open it with a newer Labrys",
        format.name(),
        env!("CARGO_PKG_VERSION"),
        format.version()
    )]
    Newer {
        /// The file's format.
        format: Format,
        /// The file's version.
        found: u32,
    },
    /// It is damaged.
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
}

/// The part of a file that all versions share.
#[derive(Deserialize)]
struct Header {
    schema: Option<u32>,
}

impl Format {
    /// Returns the version that this Labrys writes.
    pub const fn version(self) -> u32 {
        match self {
            Format::Run => 9,
            Format::Verdict => 6,
            Format::Gate => 4,
            Format::Progress => 5,
            Format::Journal => 6,
            Format::Attempts => 1,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Format::Run => "run directory",
            Format::Verdict => "verdict",
            Format::Gate => "result of a gate",
            Format::Progress => "progress file",
            Format::Journal => "journal of faults",
            Format::Attempts => "journal of attempts",
        }
    }

    /// Returns the version that the JSON object `header` states.
    ///
    /// # Errors
    /// The version is newer than this Labrys, or `header` is malformed.
    pub fn check(self, header: &[u8]) -> Result<u32, Error> {
        // A line of a progress file may be a string.
        if header.starts_with(b"\"") {
            return Ok(FIRST_VERSION);
        }
        let found = serde_json::from_slice::<Header>(header)?.schema.unwrap_or(FIRST_VERSION);
        if found > self.version() {
            return Err(Error::Newer { format: self, found });
        }
        Ok(found)
    }

    /// Reads a JSON document that states its own version.
    ///
    /// # Errors
    /// The version is newer than this Labrys, or the document is malformed.
    pub fn read<T: DeserializeOwned>(self, document: &[u8]) -> Result<T, Error> {
        self.read_as(self.check(document)?, document)
    }

    /// Reads a JSON document or line of the given `version`.
    ///
    /// # Errors
    /// The document is malformed.
    pub fn read_as<T: DeserializeOwned>(self, version: u32, document: &[u8]) -> Result<T, Error> {
        if version == self.version() {
            return Ok(serde_json::from_slice(document)?);
        }
        let mut json: Json = serde_json::from_slice(document)?;
        migrations::apply(self, version, &mut json);
        // `from_value` would compile each type's reader a second time.
        Ok(serde_json::from_slice(&serde_json::to_vec(&json)?)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_version_has_the_first_and_a_newer_one_is_refused_by_name() {
        assert_eq!(Format::Journal.check(br#"{"entry":"run"}"#).unwrap(), FIRST_VERSION);
        let error = Format::Verdict.read::<Json>(br#"{"checks":7,"schema":99}"#).unwrap_err();
        assert!(error.to_string().starts_with("this verdict has version 99 "), "{error}");
    }
}
