//! Reads files within a limit of size.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

/// The largest stored file, apart from histories. `gate.json` takes a few hundred bytes for each
/// run, and a verdict as many for each key.
const MAX_STORED_BYTES: u64 = 512 << 20;

/// Reads a file that Labrys has stored.
///
/// # Errors
/// It is unreadable, too large, or no regular file.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    // Opening a named pipe would block.
    let metadata = path.metadata()?;
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    if metadata.len() > MAX_STORED_BYTES {
        return Err(too_large(MAX_STORED_BYTES));
    }
    read_at_most(path, MAX_STORED_BYTES)
}

/// Reads a file, a pipe or a device.
///
/// # Errors
/// It is unreadable, or has more than `max_bytes`, which are whole MiB.
pub fn read_at_most(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(max_bytes + 1).read_to_end(&mut content)?;
    if content.len() as u64 > max_bytes {
        return Err(too_large(max_bytes));
    }
    Ok(content)
}

fn too_large(max_bytes: u64) -> io::Error {
    let mebibytes = max_bytes >> 20;
    io::Error::new(
        ErrorKind::InvalidData,
        format!("it is larger than the limit of {mebibytes} MiB. Is it the right file?"),
    )
}
