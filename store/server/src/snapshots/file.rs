//! The format of a snapshot file.
//!
//! ```text
//! magic u32 │ version u32 │ body: the state machine's bytes │ footer │ footer length u32 │ CRC32C of header and footer u32 │ magic u32
//! ```
//!
//! Numbers are little-endian. The footer is a [`Snapshot`] in postcard: index, term, configuration, and the body's
//! length and CRC32C. It comes last because the body is streamed, so its length and checksum are known only at the end.

use std::collections::VecDeque;
use std::io::{self, Read, Write};

use labrys_raft::Snapshot;

use crate::disk::{Disk, StorageError};

/// Bytes before the body.
pub(super) const HEADER_BYTES: u64 = 8;
const TAIL_BYTES: u64 = 12;
const MAGIC: [u8; 4] = *b"LbrS";
const VERSION: u32 = 1;
/// Upper bound on the footer's size, which is generous: a footer holds only a configuration and a few numbers.
const MAX_FOOTER_BYTES: u64 = 16 * 1024 * 1024;
/// Buffer size for reads and writes.
const CHUNK_BYTES: usize = 1024 * 1024;
/// The file is synced whenever this many unsynced bytes have accumulated. This bounds how long a sync of the log can be stuck behind a
/// snapshot's writes.
const UNSYNCED_BYTES: u64 = 8 * 1024 * 1024;

fn header() -> [u8; HEADER_BYTES as usize] {
    let mut header = [0; HEADER_BYTES as usize];
    header[..4].copy_from_slice(&MAGIC);
    header[4..].copy_from_slice(&VERSION.to_le_bytes());
    header
}

/// A file whose body is being written.
pub(super) struct Body {
    name: String,
    length: u64,
    checksum: u32,
    unsynced: u64,
}

impl Body {
    /// Creates the file and writes its header.
    pub(super) fn begin(disk: &mut dyn Disk, name: &str) -> Result<Body, StorageError> {
        disk.create(name).map_err(|source| StorageError::of("create", name, source))?;
        disk.append(name, &header()).map_err(|source| StorageError::of("write to", name, source))?;
        Ok(Body { name: name.to_owned(), length: 0, checksum: 0, unsynced: 0 })
    }

    pub(super) fn length(&self) -> u64 {
        self.length
    }

    pub(super) fn checksum(&self) -> u32 {
        self.checksum
    }

    pub(super) fn append(&mut self, disk: &mut dyn Disk, data: &[u8]) -> Result<(), StorageError> {
        self.try_append(disk, data).map_err(|source| StorageError::of("write to", &self.name, source))
    }

    fn try_append(&mut self, disk: &mut dyn Disk, data: &[u8]) -> io::Result<()> {
        disk.append(&self.name, data)?;
        self.checksum = crc32c::crc32c_append(self.checksum, data);
        self.length += data.len() as u64;
        self.unsynced += data.len() as u64;
        if self.unsynced >= UNSYNCED_BYTES {
            self.unsynced = 0;
            disk.sync(&self.name)?;
        }
        Ok(())
    }

    /// Writes the footer, without syncing.
    pub(super) fn end(&self, disk: &mut dyn Disk, snapshot: &Snapshot) -> Result<(), StorageError> {
        let failed = |source| StorageError::of("write to", &self.name, source);
        let mut tail = postcard::to_stdvec(snapshot).map_err(|error| failed(io::Error::other(error)))?;
        let length = u32::try_from(tail.len()).map_err(|error| failed(io::Error::other(error)))?;
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&header()), &tail);
        tail.extend_from_slice(&length.to_le_bytes());
        tail.extend_from_slice(&checksum.to_le_bytes());
        tail.extend_from_slice(&MAGIC);
        disk.append(&self.name, &tail).map_err(failed)
    }
}

/// A buffered writer for a body.
pub(super) struct BodyWriter<'a> {
    body: &'a mut Body,
    disk: &'a mut dyn Disk,
    should_continue: &'a dyn Fn() -> bool,
    buffer: Vec<u8>,
}

impl<'a> BodyWriter<'a> {
    pub(super) fn new(
        body: &'a mut Body,
        disk: &'a mut dyn Disk,
        should_continue: &'a dyn Fn() -> bool,
    ) -> BodyWriter<'a> {
        BodyWriter { body, disk, should_continue, buffer: Vec::with_capacity(CHUNK_BYTES) }
    }
}

impl Write for BodyWriter<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.buffer.extend_from_slice(data);
        if self.buffer.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if !(self.should_continue)() {
            return Err(io::Error::other("cancelled"));
        }
        self.body.try_append(self.disk, &self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}

/// A buffered reader for a body, which also computes its checksum.
pub(super) struct BodyReader<'a> {
    disk: &'a dyn Disk,
    name: &'a str,
    length: u64,
    /// Offset of the next chunk to load.
    offset: u64,
    /// The unread part of the loaded chunk.
    chunk: VecDeque<u8>,
    checksum: u32,
}

impl<'a> BodyReader<'a> {
    pub(super) fn new(disk: &'a dyn Disk, name: &'a str, length: u64) -> BodyReader<'a> {
        BodyReader { disk, name, length, offset: 0, chunk: VecDeque::new(), checksum: 0 }
    }

    /// Reads the rest of the body, and checks that the whole body has the checksum `expected`.
    pub(super) fn verify(mut self, expected: u32) -> Result<(), StorageError> {
        io::copy(&mut self, &mut io::sink()).map_err(|source| StorageError::of("read", self.name, source))?;
        if self.checksum != expected {
            return Err(StorageError::damaged(self.name, "its checksum is wrong"));
        }
        Ok(())
    }
}

impl Read for BodyReader<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() {
            let length = (self.length - self.offset).min(CHUNK_BYTES as u64);
            let chunk = self.disk.read_range(self.name, HEADER_BYTES + self.offset, length)?;
            self.checksum = crc32c::crc32c_append(self.checksum, &chunk);
            self.offset += length;
            self.chunk = chunk.into();
        }
        self.chunk.read(into)
    }
}

/// Reads and validates the metadata of a complete file, without reading the body.
pub(super) fn describe(disk: &dyn Disk, name: &str) -> Result<Snapshot, StorageError> {
    let failed = |source| StorageError::of("read", name, source);
    let damaged = |detail: &str| StorageError::damaged(name, detail);
    let length = disk.length(name).map_err(failed)?;
    if length < HEADER_BYTES + TAIL_BYTES {
        return Err(damaged("it is truncated"));
    }
    let read = |offset, length| disk.read_range(name, offset, length).map_err(failed);
    let (found, tail) = (read(0, HEADER_BYTES)?, read(length - TAIL_BYTES, TAIL_BYTES)?);
    let number = |bytes: &[u8]| u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]);
    if found[..4] != MAGIC || tail[8..] != MAGIC {
        return Err(damaged("its magic number is missing"));
    }
    if found[4..] != VERSION.to_le_bytes() {
        let detail = format!("its format has version {}, not {VERSION}", number(&found[4..]));
        return Err(StorageError::UnusableSnapshot { file: name.to_owned(), detail });
    }
    let footer_length = u64::from(number(&tail));
    let body_and_footer = length - HEADER_BYTES - TAIL_BYTES;
    if footer_length > body_and_footer.min(MAX_FOOTER_BYTES) {
        return Err(damaged("its footer is longer than the file"));
    }
    let footer = read(length - TAIL_BYTES - footer_length, footer_length)?;
    if crc32c::crc32c_append(crc32c::crc32c(&found), &footer) != number(&tail[4..]) {
        return Err(damaged("the checksum of its footer is wrong"));
    }
    let snapshot: Snapshot = postcard::from_bytes(&footer)
        .map_err(|error| damaged(&format!("its footer cannot be decoded: {error}")))?;
    if snapshot.length_bytes != body_and_footer - footer_length {
        return Err(damaged("its length does not match its footer"));
    }
    Ok(snapshot)
}
