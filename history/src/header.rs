//! The header lines of Labrys's own format, which give its version and divide a file into parts.
//!
//! A *part* is what one recorder has written, and is a history by itself. A file begins with
//! `{"labrys-history":2}`. A line such as `{"labrys-history":2,"part":2}` says that the events up
//! to the next header belong to that part. Recorders that are alive at the same time take turns in
//! this way. A header without a number begins part 1, so files that a user concatenates stay one
//! history.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use memchr::{memchr, memmem, memrchr};
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The newest version of the format, which Labrys and its recorders write.
pub const VERSION: u32 = 2;

/// The first line of a history, without its line break.
pub const HEADER: &str = r#"{"labrys-history":2}"#;

/// The field that makes a line a header.
pub(crate) const FIELD: &str = "labrys-history";

#[derive(Deserialize)]
struct Header {
    #[serde(rename = "labrys-history")]
    version: u32,
    part: Option<u32>,
    /// Only an event has it, and its extra fields may have any name.
    kind: Option<IgnoredAny>,
}

/// The text between two headers.
#[derive(Clone, Debug)]
pub(crate) struct Section {
    pub(crate) range: Range<usize>,
    /// The version in its header, or 1 if it has none.
    pub(crate) version: u32,
    pub(crate) part: u32,
    /// Whether a recorder has begun its file here.
    begins_file: bool,
}

impl Section {
    pub(crate) fn is_blank(&self, text: &[u8]) -> bool {
        text[self.range.clone()].trim_ascii().is_empty()
    }
}

/// Returns the sections of `text[file]`: the one before its first header, and one after each.
pub(crate) fn sections(text: &[u8], file: Range<usize>) -> Vec<Section> {
    let mut sections = Vec::new();
    let mut open = Section { range: file.clone(), version: 1, part: 1, begins_file: true };
    let finder = memmem::Finder::new(FIELD);
    let mut searched = file.start;
    while let Some(distance) = finder.find(&text[searched..file.end]) {
        let found = searched + distance;
        let start = searched + memrchr(b'\n', &text[searched..found]).map_or(0, |at| at + 1);
        let end = memchr(b'\n', &text[found..file.end]).map_or(file.end, |at| found + at + 1);
        searched = end;
        let line = text[start..end].trim_ascii();
        if line.starts_with(b"{")
            && let Ok(Header { version, part, kind: None }) = serde_json::from_slice(line)
        {
            sections.push(Section { range: open.range.start..start, ..open });
            open = Section {
                range: end..file.end,
                version,
                part: part.unwrap_or(1),
                begins_file: part.is_none(),
            };
        }
    }
    sections.push(open);
    sections
}

/// Returns whether all files among `sections` have the same parts. Otherwise nothing says which
/// parts of different files were recorded together.
pub(crate) fn have_same_parts<'s>(sections: impl Iterator<Item = &'s Section>) -> bool {
    let mut last_parts = Vec::new();
    for section in sections.filter(|section| section.version > 1 || !section.range.is_empty()) {
        match last_parts.last_mut() {
            Some(last) if !section.begins_file => *last = section.part.max(*last),
            Some(_) | None => last_parts.push(section.part),
        }
    }
    last_parts.into_iter().collect::<BTreeSet<u32>>().len() <= 1
}

/// Returns a file for each part of `text` that has events, or `text` itself if there is at most
/// one.
#[must_use]
pub fn split_parts(text: Vec<u8>) -> Vec<Vec<u8>> {
    let mut parts: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
    for section in sections(&text, 0..text.len()) {
        if !section.is_blank(&text) {
            let header = || format!("{{\"{FIELD}\":{}}}\n", section.version).into_bytes();
            parts.entry(section.part).or_insert_with(header).extend(&text[section.range]);
        }
    }
    if parts.len() > 1 { parts.into_values().collect() } else { vec![text] }
}
