//! The two fields that give the version of a file in Labrys's own format, and divide it into parts.
//!
//! The first event of each writer has `"labrys-history":5`. A *part* is what one recorder has
//! written, and is a history by itself. Each event of a test run's second recorder on a path has
//! `"labrys-part":2`, and so on. They are fields, not lines, so that every line stays an event for
//! the scripts of users, and files that they concatenate stay one history.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use memchr::{memchr, memmem, memrchr};
use serde::Deserialize;

use crate::document::{Document, Span, is_blank};

/// The newest version of the format, which Labrys writes. The versions after 2 only add to the
/// events of its own runs, so the recorders of the SDKs write version 2.
pub const VERSION: u32 = 8;

pub(crate) const VERSION_FIELD: &str = "labrys-history";
pub(crate) const PART_FIELD: &str = "labrys-part";

/// Returns whether the field `name` describes the file, and not its event.
pub(crate) fn is_mark(name: &str) -> bool {
    name == VERSION_FIELD || name == PART_FIELD
}

/// Adds the version to the JSON object with which `text` ends.
pub(crate) fn add_version(text: &mut Vec<u8>) {
    assert_eq!(text.pop(), Some(b'}'), "an event is an object");
    text.extend(format!(",\"{VERSION_FIELD}\":{VERSION}}}").bytes());
}

#[derive(Deserialize)]
struct Marks {
    #[serde(rename = "labrys-history")]
    version: Option<u32>,
    #[serde(rename = "labrys-part")]
    part: Option<u32>,
}

/// Consecutive lines of one part.
#[derive(Clone, Debug)]
pub(crate) struct Section {
    pub(crate) range: Range<usize>,
    pub(crate) part: u32,
    /// The version on its first line, if a writer has begun there.
    pub(crate) version: Option<u32>,
    pub(crate) is_blank: bool,
}

/// Divides `file` into sections, of which there is at least one. `inspect` gets all its lines with
/// their offset, so that it needs no pass of its own.
///
/// # Errors
/// Returns the offset of a line that names a part, but is not one object. Reading it without that
/// field would mix the parts.
pub(crate) fn sections(
    file: Span<'_>,
    mut inspect: impl FnMut(&[u8], usize),
) -> Result<Vec<Section>, usize> {
    let first = Section { range: file.start..file.start, part: 1, version: None, is_blank: true };
    let mut sections = vec![first];
    let malformed = file.scan(|lines, offset| {
        inspect(lines, offset);
        divide(lines, file.rest_from(offset), &mut sections)
    });
    malformed.map_or(Ok(sections), Err)
}

/// Adds the lines in `text`, with which `rest` begins, to `sections`. Breaks with the error of
/// [`sections`].
fn divide(text: &[u8], rest: Span<'_>, sections: &mut Vec<Section>) -> ControlFlow<usize> {
    let mut add = |range: Range<usize>, part: u32, version: Option<u32>| {
        let last = sections.last_mut().expect("it begins with one");
        let is_blank = is_blank(&text[range.clone()]);
        let range = rest.start + range.start..rest.start + range.end;
        if version.is_none() && (last.part == part || is_blank) {
            last.range.end = range.end;
            last.is_blank &= is_blank;
        } else {
            sections.push(Section { range, part, version, is_blank });
        }
    };
    let finder = memmem::Finder::new("\"labrys-");
    let part_name = format!("\"{PART_FIELD}\":");
    let mut added = 0;
    let mut searched = 0;
    while let Some(distance) = finder.find(&text[searched..]) {
        let found = searched + distance;
        let start = searched + memrchr(b'\n', &text[searched..found]).map_or(0, |at| at + 1);
        searched = memchr(b'\n', &text[found..]).map_or(text.len(), |at| found + at + 1);
        let line = text[start..searched].trim_ascii();
        let is_object = line.starts_with(b"{");
        if is_object && let Ok(Marks { version, part }) = serde_json::from_slice(line) {
            add(added..start, 1, None);
            add(start..searched, part.unwrap_or(1), version);
            added = searched;
        } else if memmem::find(line, part_name.as_bytes()).is_some() {
            let is_torn = is_object && rest.rest_from(rest.start + searched).is_blank();
            if !is_torn {
                return ControlFlow::Break(rest.start + start);
            }
        }
    }
    add(added..text.len(), 1, None);
    ControlFlow::Continue(())
}

/// Returns a file for each part of `text`, or `text` itself if it has only one.
#[must_use]
pub fn split_parts(text: Vec<u8>) -> Vec<Vec<u8>> {
    let document = Document::from(text);
    let mut parts: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
    // A text that cannot be divided is left for the reader to refuse.
    for section in sections(document.all(), |_, _| {}).unwrap_or_default() {
        if !section.is_blank {
            parts.entry(section.part).or_default().extend(&document.whole()[section.range]);
        }
    }
    if parts.len() > 1 { parts.into_values().collect() } else { vec![document.into_whole()] }
}
