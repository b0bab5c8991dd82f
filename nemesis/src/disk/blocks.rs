//! [`Blocks`]: what a sync of a file's data has to record in the journal.
//!
//! Data can be found again only through the file's length and its map of blocks. So if either has
//! changed, ext4's `fdatasync` waits for that transaction (`i_datasync_tid` in Linux's
//! `fs/ext4/fsync.c`), and thereby commits all earlier changes of names. The map changes at the
//! first write to a block, also to a preallocated one, which is marked as unwritten until then.
//!
//! The underlying file tells which blocks have been written: all others are holes there.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{FallocateFlags, SeekFrom, fallocate, seek};
use rustix::io::Errno;

use super::names::Position;
use super::unsynced::{PAGE_BYTES, align};

/// The ends of the journal at a file's changes. The kernel may write a page back at any time after
/// its change, so no later position is certain.
#[derive(Debug, Default)]
pub(super) struct Blocks {
    /// At the last change that is in the journal already, such as the creation or a truncation.
    recorded_at: Position,
    /// At the last write that extended the file.
    extended_at: Position,
    /// The blocks that have never been written back, by offset. A block is as large as a page.
    new: BTreeMap<u64, FirstWrite>,
}

#[derive(Debug)]
struct FirstWrite {
    position: Position,
    /// See [`Unsynced::mark`](super::unsynced::Unsynced::mark).
    number: u64,
}

/// Returns the offsets of the blocks in `range` that have never been written. O(blocks).
pub(super) fn unwritten(file: &File, range: Range<u64>) -> io::Result<Vec<u64>> {
    let Range { start: mut at, end } = align(range, PAGE_BYTES);
    let mut offsets = Vec::new();
    while at < end {
        // `SEEK_HOLE` would search the rest of the file.
        let data = match seek(file, SeekFrom::Data(at)) {
            Ok(data) => data.min(end) / PAGE_BYTES * PAGE_BYTES,
            Err(Errno::NXIO) => end,
            Err(errno) => return Err(errno.into()),
        };
        offsets.extend((at..data).step_by(PAGE_BYTES as usize));
        at = data + PAGE_BYTES;
    }
    Ok(offsets)
}

impl Blocks {
    /// Notes a change that enters the journal at once.
    pub fn record(&mut self, position: Position) {
        self.recorded_at = position;
    }

    /// Notes a write beyond the end of the file.
    pub fn extend(&mut self, position: Position) {
        self.extended_at = position;
    }

    /// Notes the first write to the blocks at `offsets`, which is the change with this `number`.
    pub fn fill(&mut self, offsets: Vec<u64>, position: Position, number: u64) {
        for offset in offsets {
            self.new.insert(offset, FirstWrite { position, number });
        }
    }

    /// Returns how far a sync of `range` commits the journal, in a file of `length` bytes.
    pub fn needed_commit(&self, range: Range<u64>, length: u64) -> Position {
        // A new length reaches the journal only when the last page is written.
        let for_length = if range.end >= length { self.extended_at } else { 0 };
        let new = self.new.range(align(range, PAGE_BYTES));
        new.map(|(_, write)| write.position).fold(for_length.max(self.recorded_at), Position::max)
    }

    /// Notes that the changes before `mark` have been written back in `range`.
    pub fn write_back(&mut self, mark: u64, range: Range<u64>) {
        let is_covered = |_: &u64, write: &mut FirstWrite| write.number < mark;
        for (_, write) in self.new.extract_if(align(range, PAGE_BYTES), is_covered) {
            self.recorded_at = self.recorded_at.max(write.position);
        }
    }

    /// Turns the new blocks of which a power cut has left nothing into holes again.
    pub fn lose_power(&mut self, file: &File) -> io::Result<()> {
        for offset in std::mem::take(&mut self.new).into_keys() {
            let mut block = [0; PAGE_BYTES as usize];
            if file.read_at(&mut block, offset)? > 0 && block == [0; PAGE_BYTES as usize] {
                let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                match fallocate(file, flags, offset, PAGE_BYTES) {
                    // A file system without holes has had none here either.
                    Ok(()) | Err(Errno::OPNOTSUPP) => {}
                    Err(errno) => return Err(errno.into()),
                }
            }
        }
        Ok(())
    }
}
