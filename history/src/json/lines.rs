//! Reads JSON Lines, and recognizes the torn last line of a killed writer.

use memchr::memchr;
use serde::Deserializer as _;

use super::{EventSeed, message, read_all};
use crate::Event;
use crate::diagnostic::Diagnostic;
use crate::foreign::Recorded;
use crate::names::Names;
use crate::parts::{PART_BYTES, PARTS_AT_A_TIME, read_parts};

/// A line that is not an event.
pub(crate) struct BadLine {
    pub(crate) diagnostic: Diagnostic,
    /// Whether it may be a torn write: it is not valid JSON, and only whitespace follows.
    pub(crate) is_torn: bool,
    pub(crate) is_syntax: bool,
}

/// An event and the offset of its line.
type Line = Result<(usize, (Event, Recorded)), BadLine>;

/// Parses the non-blank lines from `offset`, in parallel. Events after a bad line may be missing.
pub(crate) fn events(text: &[u8], offset: usize) -> impl Iterator<Item = Line> {
    let mut parts = Vec::new();
    let mut start = offset;
    while start < text.len() {
        let least = (start + PART_BYTES).min(text.len());
        let end = memchr(b'\n', &text[least..]).map_or(text.len(), |length| least + length + 1);
        parts.push((start, end));
        start = end;
    }
    let batches: Vec<_> = parts.chunks(PARTS_AT_A_TIME).map(<[_]>::to_vec).collect();
    batches
        .into_iter()
        .flat_map(|parts| read_parts(parts, |(start, end)| events_between(text, start, end)))
        .flatten()
}

/// Parses the lines from `start` to `end`, up to the first bad one.
fn events_between(text: &[u8], start: usize, end: usize) -> Vec<Line> {
    let names = Names::default();
    let mut events = Vec::new();
    let mut offset = start;
    while offset < end {
        let line_end = memchr(b'\n', &text[offset..end]).map_or(end, |length| offset + length);
        let line = &text[offset..line_end];
        if !is_blank(line) {
            match event(line, offset, &names) {
                Ok(event) => events.push(Ok((offset, event))),
                Err((diagnostic, is_syntax)) => {
                    let is_torn = is_syntax && text.get(line_end + 1..).is_none_or(is_blank);
                    events.push(Err(BadLine { diagnostic, is_torn, is_syntax }));
                    break;
                }
            }
        }
        offset = line_end + 1;
    }
    events
}

/// Parses the line at `offset`. The error includes whether it is a syntax error.
fn event(
    line: &[u8],
    offset: usize,
    names: &Names,
) -> Result<(Event, Recorded), (Diagnostic, bool)> {
    let line = std::str::from_utf8(line)
        .map_err(|error| (Diagnostic::new(offset + error.valid_up_to(), "expected UTF-8"), true))?;
    read_all(line, |json| json.deserialize_map(EventSeed { names }))
        .map_err(|error| (message::diagnostic(&error, line, offset, "line"), !error.is_data()))
}

fn is_blank(bytes: &[u8]) -> bool {
    bytes.iter().all(u8::is_ascii_whitespace)
}
