//! Masks the files that other programs have written.

use std::fs::{File, Permissions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::Path;

use super::masks::{Stream, is_binary};
use super::{MAX_BYTES, registry};

/// Size of the chunks in which files are searched. They overlap by the length of the longest
/// secret, so that one on the boundary between two chunks is still found.
const CHUNK_BYTES: usize = 4 << 20;

/// Masks every regular file at or below `path`, except those for which `skip` returns true. Their
/// writers must have stopped.
///
/// A text file with a secret is replaced. In a binary file, each secret is overwritten with as many
/// asterisks as it has bytes. Takes time linear in the size of the files.
///
/// # Errors
/// Returns the first error, with its path, after it has tried all files.
pub fn mask_files(path: &Path, skip: impl Fn(&Path) -> bool) -> io::Result<()> {
    // The simulator masks the files of a run, and only its harness has seen the nodes start.
    super::adopt_shared();
    let mut result = Ok(());
    for entry in walkdir::WalkDir::new(path).same_file_system(true).sort_by_file_name() {
        let masked = entry.map_err(crate::walk::with_cause).and_then(|entry| {
            if !entry.file_type().is_file() || skip(entry.path()) {
                return Ok(());
            }
            let in_file = |error| io::Error::other(format!("{}: {error}", entry.path().display()));
            mask_file(entry.path()).map_err(in_file)
        });
        result = result.and(masked);
    }
    result
}

fn mask_file(path: &Path) -> io::Result<()> {
    let mut file = File::open(path)?;
    let mut is_text = true;
    for offset in (0u64..).step_by(CHUNK_BYTES - MAX_BYTES) {
        file.seek(SeekFrom::Start(offset))?;
        let chunk = next_chunk(&file)?;
        is_text = is_text && !is_binary(&chunk);
        let ranges = registry().secrets_in(&chunk);
        if !ranges.is_empty() {
            if is_text {
                return replace_text(path);
            }
            let writer = File::options().write(true).open(path)?;
            for range in ranges {
                writer.write_all_at(&b"*".repeat(range.len()), offset + range.start as u64)?;
            }
        }
        if chunk.len() < CHUNK_BYTES {
            break;
        }
    }
    Ok(())
}

fn replace_text(path: &Path) -> io::Result<()> {
    let file = File::open(path)?;
    let mut masked = tempfile::NamedTempFile::new_in(path.with_file_name(""))?;
    // A container must not leave a setuid program on the machine.
    let mode = file.metadata()?.permissions().mode() & 0o777;
    masked.as_file().set_permissions(Permissions::from_mode(mode))?;
    let mut stream = Stream::default();
    loop {
        let chunk = next_chunk(&file)?;
        if chunk.is_empty() {
            break;
        }
        masked.write_all(&stream.push(&chunk))?;
    }
    masked.write_all(&stream.finish())?;
    masked.persist(path).map(drop).map_err(|failure| failure.error)
}

fn next_chunk(file: &File) -> io::Result<Vec<u8>> {
    let mut chunk = Vec::new();
    file.take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
    Ok(chunk)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_masked_across_chunks_and_a_binary_one_keeps_its_offsets() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        for (filler, mask) in [("\0", "db://a:*******@h"), (" ", "db://a:[****")] {
            let padding = filler.repeat(CHUNK_BYTES - 10);
            std::fs::write(&path, format!("{padding}db://a:hunter2@h")).unwrap();
            mask_files(directory.path(), |_| false).unwrap();
            let text = std::fs::read_to_string(&path).unwrap();
            let rest = text.strip_prefix(&padding).unwrap();
            assert!(rest.starts_with(mask) && rest.ends_with("@h"), "{rest}");
        }
    }
}
