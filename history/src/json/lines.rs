//! Reads JSON Lines, and recognizes the torn last line of a killed writer.

use memchr::{memchr, memchr_iter};
use serde::Deserializer as _;

use super::{EventSeed, message, read_all};
use crate::batch::Batch;
use crate::diagnostic::Diagnostic;
use crate::document::{Span, is_blank, valid_start};
use crate::names::Names;
use crate::parts::{PART_BYTES, PARTS_AT_A_TIME, read_parts};

/// A line that is not an event.
pub(crate) struct BadLine {
    pub(crate) diagnostic: Diagnostic,
    /// Whether it may be a torn write: it is not valid JSON, and only whitespace follows.
    pub(crate) is_torn: bool,
    pub(crate) is_syntax: bool,
}

/// Parses the non-blank lines of `text` in parallel, each part into a new `batch`. A part ends with
/// its first bad line.
pub(crate) fn events(
    mut text: Span<'_>,
    batch: impl Fn() -> Batch + Sync,
) -> impl Iterator<Item = (Batch, Option<BadLine>)> {
    let mut buffer = Vec::new();
    let batches = std::iter::from_fn(move || {
        let mut window = text.lines(PARTS_AT_A_TIME * PART_BYTES, &mut buffer);
        let mut parts = Vec::new();
        while !window.is_empty() {
            let least = PART_BYTES.min(window.len());
            let end = memchr(b'\n', &window[least..]).map_or(window.len(), |at| least + at + 1);
            parts.push((&window[..end], text));
            window = &window[end..];
            text.start += end;
        }
        (!parts.is_empty())
            .then(|| read_parts(parts, |(lines, rest)| events_in(lines, rest, batch())))
    });
    batches.flatten()
}

/// Parses `lines`, with which `rest` begins, up to the first bad one.
fn events_in(lines: &[u8], rest: Span<'_>, mut batch: Batch) -> (Batch, Option<BadLine>) {
    let names = Names::default();
    let valid = valid_start(lines);
    let mut start = 0;
    for end in memchr_iter(b'\n', lines).chain([lines.len()]) {
        let range = std::mem::replace(&mut start, end + 1)..end;
        if is_blank(&lines[range.clone()]) {
            continue;
        }
        let offset = rest.start + range.start;
        let (diagnostic, is_syntax) = match valid.get(range) {
            None => (Diagnostic::new(rest.start + valid.len(), "expected UTF-8"), true),
            Some(line) => {
                match read_all(line, |json| json.deserialize_map(EventSeed { names: &names })) {
                    Ok((event, recorded)) => {
                        batch.push(event, offset, recorded);
                        continue;
                    }
                    Err(error) => {
                        (message::diagnostic(&error, line, offset, "line"), !error.is_data())
                    }
                }
            }
        };
        let is_torn = is_syntax && rest.rest_from(rest.start + end).is_blank();
        return (batch, Some(BadLine { diagnostic, is_torn, is_syntax }));
    }
    (batch, None)
}
