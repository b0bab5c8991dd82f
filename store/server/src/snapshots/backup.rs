//! The format of a backup, which `etcdctl snapshot save` fetches and `labrys-store restore` reads.
//!
//! ```text
//! magic │ applied index u64 │ length u64 │ stream of all rows │ zeros │ CRC32C of all before u32
//! ```
//!
//! Numbers are little-endian. The zeros make the size 32 more than a multiple of 512, without which
//! etcdctl takes it for truncated.

use std::io::{self, BufReader, Read, Write};

use crc32c::{Crc32cReader, Crc32cWriter};
use labrys_raft::{LogIndex, Membership, SnapshotPoint, Term};

use super::SnapshotStore;
use crate::disk::StorageError;
use crate::machine::MachineSnapshot;
use crate::migrations;

/// The format version. The last byte of the magic number is `b'0'` plus this.
pub(crate) const FORMAT_VERSION: u8 = 3;
const MAGIC: [u8; 8] = [b'L', b'b', b'r', b'y', b's', b'B', b'k', b'0' + FORMAT_VERSION];
const CHUNK_BYTES: u64 = 1024 * 1024;
/// The header and the checksum.
const FRAME_BYTES: u64 = 28;

fn padding_bytes(state_bytes: u64) -> u64 {
    (32 - FRAME_BYTES).wrapping_sub(state_bytes) % 512
}

/// A backup that is ready to be written.
pub struct Backup {
    state: MachineSnapshot,
    state_bytes: u64,
}

struct Counter(u64);

impl Write for Counter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0 += data.len() as u64;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Backup {
    /// Measures the state, in O(bytes).
    pub fn of(state: MachineSnapshot) -> io::Result<Backup> {
        let mut counter = Counter(0);
        state.write_to(&mut counter)?;
        Ok(Backup { state, state_bytes: counter.0 })
    }

    /// Returns the size of the file.
    pub fn size_bytes(&self) -> u64 {
        FRAME_BYTES + self.state_bytes + padding_bytes(self.state_bytes)
    }

    /// Writes the file, in many small parts, and flushes `sink`.
    pub fn write_to(&self, sink: impl Write) -> io::Result<()> {
        let mut sink = Crc32cWriter::new(sink);
        sink.write_all(
            [MAGIC, self.state.applied().0.to_le_bytes(), self.state_bytes.to_le_bytes()]
                .as_flattened(),
        )?;
        self.state.write_to(&mut sink)?;
        io::copy(&mut io::repeat(0).take(padding_bytes(self.state_bytes)), &mut sink)?;
        let checksum = sink.crc32c();
        sink.write_all(&checksum.to_le_bytes())?;
        sink.flush()
    }
}

/// Stores a backup as the first snapshot of a new cluster, and returns its checksum. Fails if the
/// backup is damaged, truncated, or from a newer version.
pub fn restore(
    source: impl Read,
    store: &mut SnapshotStore,
    membership: Membership,
) -> io::Result<u32> {
    let mut source = Crc32cReader::new(BufReader::new(source));
    let mut header = [[0; 8]; 3];
    source.read_exact(header.as_flattened_mut())?;
    let [magic, applied, state_bytes] = header;
    let Some(&[digit @ b'0'..=u8::MAX]) = magic.strip_prefix(&MAGIC[..7]) else {
        return Err(io::Error::other("it is not a backup of labrys-store"));
    };
    let version = u32::from(digit - b'0');
    let mut old_rows = migrations::of_backup(version);
    if magic != MAGIC && old_rows.is_none() {
        let other = StorageError::other_version("it", version, FORMAT_VERSION.into());
        return Err(io::Error::other(other));
    }
    let applied = LogIndex(u64::from_le_bytes(applied));
    let state_bytes = u64::from_le_bytes(state_bytes);
    let mut writer = store.new_database().map_err(io::Error::other)?;
    let mut imported_bytes = 0;
    for start in (0..state_bytes).step_by(CHUNK_BYTES as usize) {
        let mut chunk = vec![0; (state_bytes - start).min(CHUNK_BYTES) as usize];
        source.read_exact(&mut chunk)?;
        if let Some(old_rows) = &mut old_rows {
            chunk = old_rows.translate(&chunk);
        }
        imported_bytes += chunk.len() as u64;
        writer.import(&chunk).map_err(io::Error::other)?;
    }
    io::copy(&mut (&mut source).take(padding_bytes(state_bytes)), &mut io::sink())?;
    let checksum = source.crc32c();
    let mut rest = Vec::new();
    source.take(5).read_to_end(&mut rest)?;
    if rest != checksum.to_le_bytes() {
        return Err(io::Error::other("its checksum is wrong"));
    }
    let point = SnapshotPoint { index: applied.max(LogIndex(1)), term: Term(1), membership };
    let is_complete = old_rows.is_none_or(|old_rows| old_rows.is_complete());
    if !is_complete || writer.snapshot(point.clone()).length_bytes != imported_bytes {
        return Err(io::Error::other("its rows are malformed"));
    }
    store.finish_import(writer, point).map_err(io::Error::other)?;
    Ok(checksum)
}
