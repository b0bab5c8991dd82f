//! Parses long texts in parallel, by speculation.
//!
//! A text is a sequence of items, such as operations. Their boundaries are unknown without parsing
//! everything before them, so they are guessed: an item probably starts wherever the text looks
//! like the beginning of the first item. A guess is confirmed if the parser of the previous part
//! ends exactly there. After a wrong guess, parsing continues on one thread. The result always
//! equals that of a sequential parse.

use memchr::memmem;
use rayon::iter::{IndexedParallelIterator, IntoParallelIterator, ParallelIterator};

use crate::diagnostic::Diagnostic;

/// The approximate size of a part: large enough to amortize the overhead, and small enough to
/// balance the load.
pub(crate) const PART_BYTES: usize = 1 << 17;

/// The maximum number of parsed parts in memory: so few that they are still in the cache when they
/// are used.
pub(crate) const PARTS_AT_A_TIME: usize = 16;

/// The result of parsing one part.
pub(crate) struct Part<T> {
    /// The items that start in the part, with their offsets.
    items: Vec<(usize, T)>,
    /// The offset of the next item, if there is one.
    next: Result<Option<usize>, Diagnostic>,
}

impl<T> Part<T> {
    /// Parses the items that start before `end`, up to the first error. `find_next` advances to the
    /// next item and returns its offset; `read` parses it.
    pub(crate) fn read<S>(
        mut source: S,
        end: usize,
        find_next: impl Fn(&mut S) -> Result<Option<usize>, Diagnostic>,
        read: impl Fn(&mut S) -> Result<T, Diagnostic>,
    ) -> Part<T> {
        // Growing would copy the items, which are large. Few records have less than 64 bytes.
        let mut items = Vec::with_capacity(PART_BYTES / 64);
        let next = loop {
            let start = match find_next(&mut source) {
                Ok(Some(start)) if start < end => start,
                next => break next,
            };
            match read(&mut source) {
                Ok(item) => items.push((start, item)),
                Err(error) => break Err(error),
            }
        };
        Part { items, next }
    }
}

/// Maps `read` over the parts in parallel, and preserves their order.
pub(crate) fn read_parts<P: Send, T: Send>(parts: Vec<P>, read: impl Fn(P) -> T + Sync) -> Vec<T> {
    if parts.len() < 2 {
        return parts.into_iter().map(read).collect();
    }
    // One part per task, so that idle threads can steal any of them.
    parts.into_par_iter().with_max_len(1).map(&read).collect()
}

/// Returns the items from `offset` with their offsets, up to the first error. `starts` are guessed
/// item offsets, ascending. `read(start, end)` parses the items that start in that range.
pub(crate) fn read_items<T: Send>(
    offset: usize,
    starts: Vec<usize>,
    read: impl Fn(usize, usize) -> Part<T> + Sync,
) -> impl Iterator<Item = Result<(usize, T), Diagnostic>> {
    let mut next = Some(offset);
    let mut starts = starts.into_iter();
    let parts = std::iter::from_fn(move || {
        let first = next.take()?;
        let mut ends: Vec<usize> = starts.by_ref().take(PARTS_AT_A_TIME).collect();
        if ends.len() < PARTS_AT_A_TIME {
            ends.push(usize::MAX);
        }
        let begins = std::iter::once(first).chain(ends.iter().copied());
        let ranges: Vec<(usize, usize)> = begins.zip(ends.iter().copied()).collect();
        let mut parts = read_parts(ranges, |(start, end)| read(start, end));
        let is_wrong =
            |(part, end): (&Part<T>, &usize)| !matches!(part.next, Ok(Some(next)) if next == *end);
        if let Some(last) = parts.iter().zip(&ends).position(is_wrong) {
            parts.truncate(last + 1);
            starts = Vec::new().into_iter();
        }
        next = parts.last().and_then(|part| part.next.as_ref().ok().copied().flatten());
        Some(parts)
    });
    parts.flatten().flat_map(|part| part.items.into_iter().map(Ok).chain(part.next.err().map(Err)))
}

/// Returns occurrences of the non-empty `beginning` after `offset`, about `part_bytes` apart.
pub(crate) fn probable_starts(
    text: &[u8],
    offset: usize,
    part_bytes: usize,
    beginning: &[u8],
) -> Vec<usize> {
    let finder = memmem::Finder::new(beginning);
    let start_after = |position: usize| {
        let end = (position + part_bytes + beginning.len() - 1).min(text.len());
        Some(position + finder.find(&text[position..end])?)
    };
    (offset..text.len()).step_by(part_bytes).skip(1).filter_map(start_after).collect()
}
