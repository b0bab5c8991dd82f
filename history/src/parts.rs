//! Long texts, which several threads read in parts.
//!
//! A text has items one after the other, such as operations. Where an item begins in the middle of the text, only a thread that has read all before
//! it can know. So this is guessed: where the text is like the beginning of the first item. A guess is right if the thread that reads the part before
//! comes to that very place; behind a wrong one, a single thread reads on. The result is that of a single thread, whatever was guessed.

use memchr::memmem;
use rayon::iter::{IndexedParallelIterator, IntoParallelIterator, ParallelIterator};

use crate::diagnostic::Diagnostic;

/// About how long a part of a text is that one thread reads: long enough that it is busy for a while, short enough that all threads are until
/// the end.
pub(crate) const PART_BYTES: usize = 1 << 19;

/// The most parts that are read before their items are taken: until then, these need memory.
const PARTS_AT_A_TIME: usize = 32;

/// What was read of a part of a text.
pub(crate) struct Part<T> {
    /// The items that begin in it, each with the place where it does.
    items: Vec<(usize, T)>,
    /// Where the next item begins, if there is one.
    next: Result<Option<usize>, Diagnostic>,
}

impl<T> Part<T> {
    /// The items of `source` that begin before `end`, up to the first error. `find_next` goes to the next item, if there is one, and returns the place
    /// where it begins; then `read` reads it.
    pub(crate) fn read<S>(
        mut source: S,
        end: usize,
        find_next: impl Fn(&mut S) -> Result<Option<usize>, Diagnostic>,
        read: impl Fn(&mut S) -> Result<T, Diagnostic>,
    ) -> Part<T> {
        let mut items = Vec::new();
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

/// What `read` makes of each part of a text, in their order. A single part needs no thread.
pub(crate) fn read_parts<P: Send, T: Send>(parts: Vec<P>, read: impl Fn(P) -> T + Sync) -> Vec<T> {
    if parts.len() < 2 {
        return parts.into_iter().map(read).collect();
    }
    // A thread without work can take over each part that no other one has begun.
    parts.into_par_iter().with_max_len(1).map(&read).collect()
}

/// The items of a text from `offset` on, each with the place where it begins, up to the first error. `starts` are guesses where some of them begin, in
/// order. `read` reads the items that begin between two places, of which the first is `offset` or the beginning of an item.
pub(crate) fn read_items<T: Send>(
    offset: usize,
    starts: Vec<usize>,
    read: impl Fn(usize, usize) -> Part<T> + Sync,
) -> impl Iterator<Item = Result<(usize, T), Diagnostic>> {
    let (mut next, mut starts) = (Some(offset), starts.into_iter());
    let parts = std::iter::from_fn(move || {
        let first = next.take()?;
        let mut ends: Vec<usize> = starts.by_ref().take(PARTS_AT_A_TIME).collect();
        if ends.len() < PARTS_AT_A_TIME {
            ends.push(usize::MAX);
        }
        let begins = std::iter::once(first).chain(ends.iter().copied());
        let places: Vec<(usize, usize)> = begins.zip(ends.iter().copied()).collect();
        let mut parts = read_parts(places, |(start, end)| read(start, end));
        let is_wrong = |(part, end): (&Part<T>, &usize)| !matches!(part.next, Ok(Some(next)) if next == *end);
        if let Some(last) = parts.iter().zip(&ends).position(is_wrong) {
            parts.truncate(last + 1);
            starts = Vec::new().into_iter();
        }
        next = parts.last().and_then(|part| part.next.as_ref().ok().copied().flatten());
        Some(parts)
    });
    parts.flatten().flat_map(|part| part.items.into_iter().map(Ok).chain(part.next.err().map(Err)))
}

/// Places behind `offset`, about `part_bytes` from each other, where `text` goes on with `beginning`, which is not empty.
pub(crate) fn probable_starts(text: &[u8], offset: usize, part_bytes: usize, beginning: &[u8]) -> Vec<usize> {
    let finder = memmem::Finder::new(beginning);
    let start_behind = |place: usize| {
        let end = (place + part_bytes + beginning.len() - 1).min(text.len());
        Some(place + finder.find(&text[place..end])?)
    };
    (offset..text.len()).step_by(part_bytes).skip(1).filter_map(start_behind).collect()
}
