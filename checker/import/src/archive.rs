//! Run directories as tar archives.
//!
//! Archives are untrusted. Only regular files are extracted, into a new directory, so no link
//! exists that a later entry could follow.

use std::fs::Permissions;
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context, bail, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use walkdir::{DirEntry, WalkDir};

/// The disk space charged for each file or directory, beyond its content: one typical file system
/// block.
const ENTRY_BYTES: u64 = 4096;

/// Writes the regular files below `directory` as a compressed archive, in a folder called `name`.
pub fn write(
    directory: &Path,
    name: &str,
    is_wanted: impl FnMut(&DirEntry) -> bool,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(out, Compression::fast()));
    let entries =
        WalkDir::new(directory).sort_by_file_name().into_iter().filter_entry(is_wanted).flatten();
    for entry in entries.filter(|entry| entry.file_type().is_file()) {
        let file = match std::fs::File::open(entry.path()) {
            // A run in progress deletes files.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            file => file?,
        };
        let mut header = tar::Header::new_gnu();
        let metadata = file.metadata()?;
        header.set_metadata(&metadata);
        // Pad or truncate the contents to the size in the header, in case the file changes while it
        // is read.
        let contents = file.chain(io::repeat(0)).take(metadata.len());
        let relative = entry.path().strip_prefix(directory).unwrap_or(entry.path());
        archive.append_data(&mut header, Path::new(name).join(relative), contents)?;
    }
    archive.into_inner()?.finish().map(drop)
}

/// The files of an archive take more space than is allowed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TooLarge(&'static str);

/// Writes the files of an archive.
pub struct Extractor<'a> {
    /// A new, empty directory.
    pub directory: &'a Path,
    /// The space that further files may take.
    pub left_bytes: u64,
    /// The error if they take more.
    pub too_large: &'static str,
}

impl Extractor<'_> {
    /// Writes the regular files of an uncompressed tar archive. Of their modes, it keeps only
    /// whether they are executable.
    pub fn write_tar(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        // Without this check, an archive that is cut between two files would pass for a complete
        // one.
        ensure!(bytes.ends_with(&[0; 1024]), "the archive is truncated");
        for entry in tar::Archive::new(bytes).entries()? {
            let entry = entry?;
            let kind = entry.header().entry_type();
            let name = entry.path()?.into_owned();
            if kind.is_file() || kind.is_gnu_sparse() {
                let is_executable = entry.header().mode().is_ok_and(|mode| mode & 0o100 != 0);
                let path = self.write(&name, entry)?;
                if is_executable {
                    std::fs::set_permissions(path, Permissions::from_mode(0o755))?;
                }
            }
        }
        Ok(())
    }

    /// Writes one file, and returns its path. Fails if `name` leads out of the directory, or the
    /// space is used up.
    pub fn write(&mut self, name: &Path, content: impl Read) -> anyhow::Result<PathBuf> {
        let mut path = self.directory.to_owned();
        for component in name.components() {
            match component {
                Component::Normal(part) => path.push(part),
                Component::ParentDir => {
                    bail!("the path {} leads out of the archive", name.display())
                }
                Component::Prefix(_) | Component::RootDir | Component::CurDir => {}
            }
        }
        let entries = path.ancestors().take_while(|ancestor| !ancestor.exists()).count() as u64;
        self.left_bytes =
            self.left_bytes.checked_sub(entries * ENTRY_BYTES).ok_or(TooLarge(self.too_large))?;
        let write = || {
            std::fs::create_dir_all(path.parent().unwrap_or(&path))?;
            std::io::copy(
                &mut content.take(self.left_bytes.saturating_add(1)),
                &mut std::fs::File::create(&path)?,
            )
        };
        let written = write().with_context(|| name.display().to_string())?;
        self.left_bytes = self.left_bytes.checked_sub(written).ok_or(TooLarge(self.too_large))?;
        Ok(path)
    }
}
