//! Opens what earlier versions of this program have stored. No other module knows an old format.
//!
//! | commit | log | pages | backup |
//! | --- | --- | --- | --- |
//! | 554f3b77 | 2 | 5 | 2 |
//! | 420238a0 | 3 | 6 | 3 |
//!
//! - `v554f3b77`: the commands and rows of that commit, and their translation
//! - `directory`: the replacement of a data directory's files, which survives a crash at any point
//!
//! `tests/stored/store-shapes/README.md` says how to change a format.

mod directory;
#[cfg(test)]
pub(crate) mod tests;
mod v554f3b77;

use std::path::Path;

use crate::disk::StorageError;

pub use directory::migrate;
pub(crate) use v554f3b77::RowStream;

/// Returns whether `error` is about a file that [`migrate`] can bring up to date.
pub fn is_needed_after(error: &StorageError) -> bool {
    let StorageError::OtherVersion { found, supported, .. } = *error else { return false };
    [
        (v554f3b77::LOG, crate::wal::FORMAT_VERSION),
        (v554f3b77::PAGES, crate::database::FORMAT_VERSION),
    ]
    .contains(&(found, supported))
}

/// Returns whether a data directory has been migrated from a version whose nodes cannot be peers
/// of this one.
pub(crate) fn was_migrated(data_directory: &Path) -> bool {
    data_directory.join(directory::MIGRATED).exists()
}

/// Returns the translation of the rows in a backup, if `version` is an earlier one.
pub(crate) fn of_backup(version: u32) -> Option<RowStream> {
    (version == v554f3b77::BACKUP).then(RowStream::default)
}
