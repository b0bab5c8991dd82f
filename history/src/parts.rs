//! Parses long texts in parallel, by speculation.
//!
//! A text is a sequence of items, such as operations. Their boundaries are unknown without parsing
//! everything before them, so they are guessed: an item probably starts wherever the text looks
//! like the beginning of the first item. A guess is confirmed if the parser of the previous part
//! ends exactly there. After a wrong guess, the rest is loaded and parsed on one thread. The result
//! always equals that of a sequential parse.

use memchr::memmem;
use rayon::iter::{IndexedParallelIterator, IntoParallelIterator, ParallelIterator};

use crate::diagnostic::Diagnostic;
use crate::document::{Span, valid_start};

/// The approximate size of a part: large enough to amortize the overhead, and small enough to
/// balance the load. A fuzzer's short inputs must span parts and windows too.
pub(crate) const PART_BYTES: usize = if cfg!(fuzzing) { 128 } else { 1 << 17 };

/// The maximum number of parsed parts in memory: so few that they are still in the cache when they
/// are used.
pub(crate) const PARTS_AT_A_TIME: usize = 16;

/// Makes glibc keep the memory of one batch of parsed parts for the next. Otherwise it goes back to
/// the kernel each time, which causes a quarter of all page faults of a check.
pub(crate) fn keep_heap_of_batches() {
    // glibc keeps twice the size of the largest block that was freed. See `M_MMAP_THRESHOLD` in
    // mallopt(3). The items of a batch take up to twice the bytes of its text.
    std::hint::black_box(Vec::<u8>::with_capacity(2 * PARTS_AT_A_TIME * PART_BYTES));
}

/// The items of a part whose start is confirmed.
pub(crate) struct Parsed<T> {
    /// The offset in the text from which those of the items count.
    pub(crate) base: usize,
    pub(crate) items: T,
    /// The error that follows the items, if there is one. Its offset is one in the text.
    pub(crate) result: Result<(), Diagnostic>,
}

/// The result of parsing one part.
pub(crate) struct Part<T> {
    /// The items that start in the part.
    items: T,
    next: Next,
}

/// What follows the items of a part.
#[derive(PartialEq)]
enum Next {
    /// An item at this offset.
    Item(usize),
    End,
    /// A syntax error, which may be only the end of the window.
    Malformed(Diagnostic),
    /// A whole item that was not accepted.
    Refused(Diagnostic),
}

impl<T> Part<T> {
    /// Parses the items that start before `end`, up to the first error. `find_next` advances to the
    /// next item and returns its offset, `read` parses it, and `keep` adds it to `items`.
    pub(crate) fn read<S, I>(
        mut source: S,
        mut items: T,
        end: usize,
        find_next: impl Fn(&mut S) -> Result<Option<usize>, Diagnostic>,
        read: impl Fn(&mut S) -> Result<I, Diagnostic>,
        keep: impl Fn(&mut T, I, usize) -> Result<(), Diagnostic>,
    ) -> Part<T> {
        let next = loop {
            let start = match find_next(&mut source) {
                Ok(Some(start)) if start < end => start,
                Ok(Some(start)) => break Next::Item(start),
                Ok(None) => break Next::End,
                Err(error) => break Next::Malformed(error),
            };
            let kept = match read(&mut source) {
                Ok(item) => keep(&mut items, item, start),
                Err(error) => break Next::Malformed(error),
            };
            if let Err(error) = kept {
                break Next::Refused(error);
            }
        };
        Part { items, next }
    }

    /// Returns the same part with other items.
    pub(crate) fn with_items<U>(self, items: U) -> Part<U> {
        Part { items, next: self.next }
    }

    fn at(self, base: usize) -> Parsed<T> {
        let result = match self.next {
            Next::Item(_) | Next::End => Ok(()),
            Next::Malformed(error) | Next::Refused(error) => {
                Err(Diagnostic { offset: base + error.offset, ..error })
            }
        };
        Parsed { base, items: self.items, result }
    }
}

/// Where a part is.
#[derive(Clone, Copy)]
pub(crate) struct Place<'w> {
    /// A piece of the text, which the other offsets refer to.
    pub(crate) window: &'w str,
    pub(crate) start: usize,
    /// The offset before which its items start.
    pub(crate) end: usize,
    /// Whether the text starts here. Any other part starts with an item.
    pub(crate) is_first: bool,
}

/// Maps `read` over the parts in parallel, and preserves their order.
pub(crate) fn read_parts<P: Send, T: Send>(parts: Vec<P>, read: impl Fn(P) -> T + Sync) -> Vec<T> {
    if parts.len() < 2 {
        return parts.into_iter().map(read).collect();
    }
    // One part per task, so that idle threads can steal any of them.
    parts.into_par_iter().with_max_len(1).map(&read).collect()
}

/// Returns the parts of `text`, up to the first error. Their items probably start with `beginning`,
/// if that is known. `read` parses a part of about `part_bytes`.
pub(crate) fn read_items<T: Send>(
    text: Span<'_>,
    mut beginning: Option<Vec<u8>>,
    part_bytes: usize,
    read: impl Fn(Place<'_>) -> Part<T> + Sync,
) -> impl Iterator<Item = Parsed<T>> {
    let mut next = Some(text.start);
    let mut buffer = Vec::new();
    // What follows the last guess in a window is left for the next one.
    let mut window_bytes = PARTS_AT_A_TIME * part_bytes + part_bytes / 8;
    let batches = std::iter::from_fn(move || {
        let rest = text.rest_from(next?);
        let bytes = if beginning.is_some() { window_bytes } else { usize::MAX };
        let is_last = bytes >= rest.len();
        let window = valid_start(rest.window(bytes, &mut buffer));
        let mut ends = match &beginning {
            Some(beginning) => probable_starts(window.as_bytes(), part_bytes, beginning),
            None => Vec::new(),
        };
        if is_last {
            ends.push(usize::MAX);
        } else if ends.is_empty() {
            window_bytes = window_bytes.saturating_mul(2);
        }
        let starts: Vec<usize> = std::iter::once(0).chain(ends.iter().copied()).collect();
        let place = |(&start, &end): (&usize, &usize)| Place {
            window,
            start,
            end,
            is_first: rest.start + start == text.start,
        };
        let mut parts = read_parts(starts.iter().zip(&ends).map(place).collect(), &read);
        let is_confirmed = |(part, end): &(&Part<T>, &usize)| part.next == Next::Item(**end);
        let confirmed = parts.iter().zip(&ends).take_while(is_confirmed).count();
        if confirmed < parts.len() {
            beginning = None;
        }
        let is_refused = |part: &Part<T>| matches!(part.next, Next::Refused(_));
        let after = if is_last || parts.get(confirmed).is_some_and(is_refused) {
            parts.truncate(confirmed + 1);
            if let Next::Item(offset) = parts[confirmed].next { Some(offset) } else { None }
        } else {
            // The first part that is not confirmed may have run into the end of the window.
            parts.truncate(confirmed);
            Some(starts[confirmed])
        };
        next = after.map(|offset| rest.start + offset);
        Some(parts.into_iter().map(move |part| part.at(rest.start)))
    });
    batches.flatten()
}

/// Returns occurrences of the non-empty `beginning`, about `part_bytes` apart.
pub(crate) fn probable_starts(text: &[u8], part_bytes: usize, beginning: &[u8]) -> Vec<usize> {
    let finder = memmem::Finder::new(beginning);
    let start_after = |position: usize| {
        let end = (position + part_bytes + beginning.len() - 1).min(text.len());
        Some(position + finder.find(&text[position..end])?)
    };
    (0..text.len()).step_by(part_bytes).skip(1).filter_map(start_after).collect()
}
