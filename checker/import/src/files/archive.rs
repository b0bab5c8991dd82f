//! Extracts tar and zip archives, in which runs are usually passed around.

use std::io::Read;
use std::path::Path;

use anyhow::{bail, ensure};
use flate2::bufread::DeflateDecoder;
use labrys_history::{File, read_start};
use rawzip::{CompressionMethod, ZipArchive};
use tempfile::TempDir;

use super::has_extension;

use crate::archive::Extractor;

/// Returns whether `path` is a file with the name of an archive.
pub fn is_archive(path: &Path) -> bool {
    has_extension(path, &["tar", "tgz", "tzst", "zip"]) && path.is_file()
}

/// Returns a temporary directory with the files of `archive`. Fails if they take more than
/// `limit_bytes`.
pub fn extract(archive: &File, limit_bytes: usize) -> anyhow::Result<TempDir> {
    let bytes = read_start(archive, limit_bytes)?;
    let directory = tempfile::tempdir()?;
    let mut target = Extractor {
        directory: directory.path(),
        left_bytes: limit_bytes as u64,
        too_large: TOO_LARGE,
    };
    ensure!(bytes.len() <= limit_bytes, TOO_LARGE);
    if bytes.starts_with(b"PK") && has_extension(&archive.path, &["zip"]) {
        write_zip(&mut target, &bytes)?;
    } else if bytes.get(257..).is_some_and(|header| header.starts_with(b"ustar")) {
        target.write_tar(&bytes)?;
    } else {
        bail!(
            "expected a zip archive, or a tar archive that may be compressed with gzip or zstd. \
             Unpack it first"
        );
    }
    Ok(directory)
}

const TOO_LARGE: &str =
    "its files are larger than the memory limit. Unpack it first, or raise --memory-limit";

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
