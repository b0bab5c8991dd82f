//! Extracts tar and zip archives, in which runs are usually passed around.

use std::io::Read;
use std::path::Path;

use anyhow::bail;
use flate2::bufread::DeflateDecoder;
use labrys_history::{File, read_start};
use rawzip::{CompressionMethod, ZipArchive};
use tempfile::TempDir;

use super::has_extension;

use crate::archive::{Extractor, TooLarge};

/// Returns whether `path` is a file with the name of an archive.
pub fn is_archive(path: &Path) -> bool {
    has_extension(path, &["tar", "tgz", "tzst", "zip"]) && path.is_file()
}

/// Returns a temporary directory with the files of `archive`, or `None` if they take more than
/// `limit_bytes`.
pub fn extract(archive: &File, limit_bytes: usize) -> anyhow::Result<Option<TempDir>> {
    let bytes = read_start(archive, limit_bytes)?;
    if bytes.len() > limit_bytes {
        return Ok(None);
    }
    let directory = tempfile::tempdir()?;
    let mut target = Extractor {
        directory: directory.path(),
        left_bytes: limit_bytes as u64,
        too_large: "the archive is too large",
    };
    let written = if bytes.starts_with(b"PK") && has_extension(&archive.path, &["zip"]) {
        write_zip(&mut target, &bytes)
    } else if bytes.get(257..).is_some_and(|header| header.starts_with(b"ustar")) {
        target.write_tar(&bytes)
    } else {
        bail!(
            "expected a zip archive, or a tar archive that may be compressed with gzip or zstd. \
             Unpack it first"
        );
    };
    match written {
        Ok(()) => Ok(Some(directory)),
        Err(error) if error.is::<TooLarge>() => Ok(None),
        Err(error) => Err(error),
    }
}

fn write_zip(target: &mut Extractor<'_>, bytes: &[u8]) -> anyhow::Result<()> {
    let archive = ZipArchive::from_slice(bytes)?;
    let mut headers = archive.entries();
    while let Some(header) = headers.next_entry()? {
        if header.is_dir() || header.mode().is_symlink() {
            continue;
        }
        let name = String::from_utf8_lossy(header.file_path().as_bytes()).replace('\\', "/");
        let entry = archive.get_entry(header.wayfinder())?;
        let content: Box<dyn Read> = match header.compression_method() {
            CompressionMethod::STORE => Box::new(entry.data()),
            CompressionMethod::DEFLATE => Box::new(DeflateDecoder::new(entry.data())),
            _ => bail!("{name} is not compressed with Deflate. Unpack the archive first"),
        };
        target.write(Path::new(&name), entry.verifying_reader(content))?;
    }
    Ok(())
}
