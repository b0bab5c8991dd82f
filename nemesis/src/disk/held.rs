//! On virtual time: the pages of mapped files that the kernel has handed over, and that have not
//! reached the volume yet.
//!
//! The kernel writes a changed page back when it likes, for example because another program on the
//! machine calls `sync`. Such a request looks like one that the simulated program has caused, so no
//! request may have an effect of its own. The page waits here, where reads see it, until the kernel
//! must have handed it over in every run: at a sync or a write of its range, or after the disk has
//! asked for it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use labrys_sort::InsertAll as _;
use rustc_hash::FxHashMap;

use super::names::Ino;
use super::unsynced::PAGE_BYTES;

/// Whole pages by offset. What lies beyond the end of the file is zero.
pub(super) type Pages = BTreeMap<u64, Vec<u8>>;

#[derive(Debug, Default)]
pub(super) struct HeldPages {
    files: BTreeMap<Ino, Pages>,
    failures: FxHashMap<Ino, Failure>,
    /// Whether a page could not be written since the last `syncfs`, which reports that.
    pub has_failed: bool,
}

/// The last failure to write a page of a file.
#[derive(Debug)]
struct Failure {
    /// The newest file handle at that time.
    last_handle: u64,
    told: BTreeSet<u64>,
}

/// Returns the offsets of the pages that contain `range`.
fn page_offsets(range: &Range<u64>) -> Range<u64> {
    range.start / PAGE_BYTES * PAGE_BYTES..range.end
}

impl HeldPages {
    /// Notes that the kernel has a page of the file, which a program may change.
    pub fn expect(&mut self, ino: Ino) {
        self.files.entry(ino).or_default();
    }

    /// Returns whether the file may have changes that the volume lacks. This does not depend on
    /// when the kernel hands them over.
    pub fn is_expected(&self, ino: Ino) -> bool {
        self.files.contains_key(&ino)
    }

    /// Holds the pages that begin at `offset`, in place of their earlier versions.
    pub fn insert(&mut self, ino: Ino, offset: u64, data: &[u8]) {
        let pages = self.files.entry(ino).or_default();
        for (chunk, index) in data.chunks(PAGE_BYTES as usize).zip(0..) {
            let mut page = chunk.to_vec();
            page.resize(PAGE_BYTES as usize, 0);
            pages.insert(offset + index * PAGE_BYTES, page);
        }
    }

    /// Copies the held pages over `bytes`, which were read from the volume at `offset`.
    pub fn overlay(&self, ino: Ino, offset: u64, bytes: &mut [u8]) {
        let Some(pages) = self.files.get(&ino) else { return };
        let end = offset + bytes.len() as u64;
        for (start, page) in pages.range(page_offsets(&(offset..end))) {
            let from = offset.max(*start);
            let to = end.min(start + PAGE_BYTES);
            let relative = |base: u64| (from - base) as usize..(to - base) as usize;
            bytes[relative(offset)].copy_from_slice(&page[relative(*start)]);
        }
    }

    /// Discards what lies beyond `length`.
    pub fn truncate(&mut self, ino: Ino, length: u64) {
        let Some(pages) = self.files.get_mut(&ino) else { return };
        pages.retain(|start, _| *start < length);
        if let Some(last) = pages.get_mut(&(length / PAGE_BYTES * PAGE_BYTES)) {
            last[(length % PAGE_BYTES) as usize..].fill(0);
        }
    }

    /// Removes and returns the pages that contain `range`.
    pub fn take(&mut self, ino: Ino, range: &Range<u64>) -> Pages {
        let Some(pages) = self.files.get_mut(&ino) else { return Pages::new() };
        let offsets: Vec<u64> = pages.range(page_offsets(range)).map(|(start, _)| *start).collect();
        offsets.iter().filter_map(|start| pages.remove_entry(start)).insert_all()
    }

    /// Notes that a page could not be written.
    pub fn fail(&mut self, ino: Ino, last_handle: u64) {
        self.failures.insert(ino, Failure { last_handle, told: BTreeSet::new() });
        self.has_failed = true;
    }

    /// Returns whether a sync through `handle` must report a failure. As in Linux, each handle that
    /// was open at the time is told once, and a newer one only if no other has been.
    pub fn report(&mut self, ino: Ino, handle: u64) -> bool {
        self.failures.get_mut(&ino).is_some_and(|failure| {
            (handle <= failure.last_handle || failure.told.is_empty())
                && failure.told.insert(handle)
        })
    }

    /// Removes and returns all pages. The kernel must have none left.
    pub fn take_all(&mut self) -> BTreeMap<Ino, Pages> {
        std::mem::take(&mut self.files)
    }
}
