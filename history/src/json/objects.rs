//! Streams the objects of a JSON array, or of concatenated JSON.
//!
//! Each object gets its own deserializer, so errors have file positions and no tree of the file is
//! built. O(length of the text). Long texts are read in parallel ([`crate::parts`]).

use super::{Json, message, read_first};
use crate::diagnostic::{Diagnostic, unexpected};
use crate::document::{SCAN_BYTES, Span};
use crate::parts::{PART_BYTES, Parsed, Part, Place, read_items};

/// Parses the objects of `text` with `parse`, up to the first error. `object` describes the
/// expected object in error messages. Each part that is parsed in parallel `begin`s with a state
/// and with items of its own, to which `keep` adds each object with its offset.
pub(crate) fn read_all<S, I, T: Send>(
    text: Span<'_>,
    object: &'static str,
    begin: impl Fn() -> (S, T) + Sync,
    parse: impl Fn(&mut Json<'_>, &mut S) -> serde_json::Result<I> + Sync,
    keep: impl Fn(&mut T, I, usize) -> Result<(), Diagnostic> + Sync,
) -> impl Iterator<Item = Parsed<T>> {
    let mut buffer = Vec::new();
    let head = text.window(SCAN_BYTES, &mut buffer);
    let is_array = head.trim_ascii_start().starts_with(b"[");
    let frame = if is_array { Frame::Opened } else { Frame::Stream };
    let beginning = beginning(head).map(<[u8]>::to_vec);
    read_items(text, beginning, PART_BYTES, move |Place { window, start, end, is_first }| {
        let frame = if is_first { Frame::Unknown } else { frame };
        let objects = Objects { text: window, offset: start, object, frame };
        let (state, items) = begin();
        Part::read(
            (objects, state),
            items,
            end,
            |(objects, _)| Ok(objects.is_at_object()?.then_some(objects.offset)),
            |(objects, state)| objects.parse(|json| parse(json, &mut *state)),
            &keep,
        )
    })
}

/// Returns the text with which the first object begins, from its `{` to the end of its first key.
fn beginning(text: &[u8]) -> Option<&[u8]> {
    let object = &text[memchr::memchr(b'{', text)?..];
    let end = memchr::memchr_iter(b'"', object).nth(1)?;
    Some(&object[..=end])
}

/// A sequential reader of objects.
struct Objects<'a> {
    text: &'a str,
    /// The current byte offset.
    offset: usize,
    object: &'static str,
    frame: Frame,
}

/// The parser's position in the surrounding array.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Frame {
    /// Not determined yet.
    Unknown,
    /// There is no array: the objects are concatenated.
    Stream,
    /// After the opening bracket.
    Opened,
    /// After an object of the array.
    Array,
    /// After the closing bracket.
    Ended,
}

impl Objects<'_> {
    /// Advances to the next object, and returns whether there is one.
    fn is_at_object(&mut self) -> Result<bool, Diagnostic> {
        if self.frame == Frame::Unknown {
            self.frame = if self.peek() == Some(b'[') { Frame::Opened } else { Frame::Stream };
            self.offset += usize::from(self.frame == Frame::Opened);
        }
        match (self.frame, self.peek()) {
            (Frame::Stream | Frame::Ended, None) => return Ok(false),
            (Frame::Opened | Frame::Array, Some(b']')) => {
                self.offset += 1;
                self.frame = Frame::Ended;
                return self.is_at_object();
            }
            (Frame::Ended, Some(_)) => {
                return Err(self.unexpected("the end of the file after the array"));
            }
            // Programs that print one object per line often add trailing commas, even without an
            // array.
            (Frame::Array | Frame::Stream, Some(b',')) => {
                self.offset += 1;
                if matches!(self.peek(), None | Some(b']')) {
                    return self.is_at_object();
                }
            }
            (Frame::Array, _) => return Err(self.unexpected("`,` or `]`")),
            _ => {}
        }
        if self.peek() != Some(b'{') {
            return Err(self.unexpected(self.object));
        }
        if self.frame == Frame::Opened {
            self.frame = Frame::Array;
        }
        Ok(true)
    }

    /// Deserializes the next object.
    fn parse<T>(
        &mut self,
        parse: impl FnMut(&mut Json<'_>) -> serde_json::Result<T>,
    ) -> Result<T, Diagnostic> {
        let rest = &self.text[self.offset..];
        let (value, length) = read_first(rest, parse)
            .map_err(|error| message::diagnostic(&error, rest, self.offset, "file"))?;
        self.offset += length;
        Ok(value)
    }

    /// Skips whitespace and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        let rest = &self.text.as_bytes()[self.offset..];
        let blanks =
            rest.iter().take_while(|byte| matches!(byte, b' ' | b'\n' | b'\r' | b'\t')).count();
        self.offset += blanks;
        rest.get(blanks).copied()
    }

    fn unexpected(&self, expected: &str) -> Diagnostic {
        unexpected(self.text, self.offset, expected)
    }
}
