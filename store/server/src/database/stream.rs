//! All rows as one sequence of bytes, in the order of their keys. So equal states have equal
//! streams.
//!
//! ```text
//! { key length u32 │ value length u32 │ key │ value } …     little-endian
//! ```

use std::io::{self, Write};

use bytes::Bytes;
use labrys_raft::Snapshot;

use super::Checkpoint;

/// Four times the largest transaction. A row may repeat a key, or escape its bytes.
pub(crate) const MAX_ROW_BYTES: usize = 16 * 1024 * 1024;

fn lengths(key: &[u8], value: &[u8]) -> [u8; 8] {
    (key.len() as u64 | (value.len() as u64) << 32).to_le_bytes()
}

fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    (lengths(key, value).len() + key.len() + value.len()) as u64
}

pub(crate) fn write_row(sink: &mut dyn Write, key: &[u8], value: &[u8]) -> io::Result<()> {
    [&lengths(key, value), key, value].into_iter().try_for_each(|part| sink.write_all(part))
}

/// Takes a key and its value from the front of `bytes`, if they are complete.
pub(crate) fn take_row<'a>(bytes: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let (key_length, rest) = bytes.split_first_chunk()?;
    let (value_length, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*key_length) as usize)?;
    let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*value_length) as usize)?;
    *bytes = rest;
    Some((key, value))
}

/// The size and checksum of a stream. Both are sums over its rows, so a checkpoint need not read
/// those that have not changed.
#[derive(Default)]
pub(super) struct Totals {
    pub(super) length_bytes: u64,
    pub(super) checksum: u32,
}

fn row_checksum(key: &[u8], value: &[u8]) -> u32 {
    xxhash_rust::xxh3::xxh3_64_with_seed(value, xxhash_rust::xxh3::xxh3_64(key)) as u32
}

impl Totals {
    pub(super) fn of(snapshot: &Snapshot) -> Totals {
        Totals { length_bytes: snapshot.length_bytes, checksum: snapshot.checksum }
    }

    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) {
        self.length_bytes += row_bytes(key, value);
        self.checksum = self.checksum.wrapping_add(row_checksum(key, value));
    }

    pub(super) fn subtract(&mut self, key: &[u8], value: &[u8]) {
        self.length_bytes -= row_bytes(key, value);
        self.checksum = self.checksum.wrapping_sub(row_checksum(key, value));
    }
}

/// The row in which the last read of a checkpoint began. From there, it is cheap to repeat that
/// read or to go on.
#[derive(Default)]
pub(crate) struct Cursor {
    key: Vec<u8>,
    offset: u64,
}

impl Cursor {
    /// Returns `length` bytes at `offset` of the stream.
    pub(crate) fn read(&mut self, checkpoint: &Checkpoint, offset: u64, length: usize) -> Bytes {
        if offset < self.offset {
            *self = Cursor::default();
        }
        let mut bytes = Vec::new();
        let mut start = self.offset;
        for (key, value) in checkpoint.range(&self.key, &[u8::MAX]) {
            let key = key.value();
            let value = value.value();
            let end = start + row_bytes(key, value);
            if (start..end).contains(&offset) {
                *self = Cursor { key: key.to_vec(), offset: start };
            }
            if end > offset {
                write_row(&mut bytes, key, value).expect("a vector takes all bytes");
            }
            if end >= offset + length as u64 {
                let skipped = (offset - self.offset) as usize;
                return Bytes::from(bytes).slice(skipped..skipped + length);
            }
            start = end;
        }
        super::inconsistent("the checkpoint is shorter than its recorded size")
    }
}
