//! The objects of a JSON text that is an array of them, or one after the other.
//!
//! Each object has a deserializer of its own, which says where the object ends. So every error has its place in the file, and no tree of
//! the file is built. Linear in the length of the text. Several threads read a long one ([`crate::parts`]).

use serde::de::{DeserializeSeed, IgnoredAny};

use super::message;
use crate::diagnostic::{Diagnostic, unexpected};
use crate::parts::{PART_BYTES, Part, probable_starts, read_items};

/// The objects of `text` from `offset` on, each as `read` makes it and with the place where it begins, up to the first error. An object
/// is called `object` in messages. Each part of a long text has an `S` of its own.
pub(crate) fn read_all<'a, S: Default, T: Send>(
    text: &'a str,
    offset: usize,
    object: &'static str,
    read: impl Fn(&mut Objects<'a>, &mut S) -> Result<T, Diagnostic> + Sync,
) -> impl Iterator<Item = Result<(usize, T), Diagnostic>> {
    let frame = if text[offset..].trim_start().starts_with('[') { Frame::Opened } else { Frame::Stream };
    let starts = match beginning(&text.as_bytes()[offset..]) {
        Some(beginning) => probable_starts(text.as_bytes(), offset, PART_BYTES, beginning),
        None => Vec::new(),
    };
    read_items(offset, starts, move |start, end| {
        let frame = if start == offset { Frame::Unknown } else { frame };
        let objects = Objects { text, offset: start, object, frame };
        Part::read(
            (objects, S::default()),
            end,
            |(objects, _)| Ok(objects.is_at_object()?.then_some(objects.offset)),
            |(objects, state)| read(objects, state),
        )
    })
}

/// The first object of a text up to the end of its first name.
fn beginning(text: &[u8]) -> Option<&[u8]> {
    let object = &text[memchr::memchr(b'{', text)?..];
    let end = memchr::memchr_iter(b'"', object).nth(1)?;
    Some(&object[..=end])
}

/// Reads the objects of a text one by one.
pub(crate) struct Objects<'a> {
    text: &'a str,
    /// Where it has come to, in bytes from the start of the text.
    pub(crate) offset: usize,
    object: &'static str,
    frame: Frame,
}

/// What is around the objects, and what may come next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Frame {
    /// Nothing has been read.
    Unknown,
    /// They stand one after the other.
    Stream,
    /// An array, of which nothing has been read.
    Opened,
    /// An array, behind an object.
    Array,
    /// The array is over.
    Ended,
}

impl<'a> Objects<'a> {
    /// Goes to the next object, if there is one.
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
            (Frame::Ended, Some(_)) => return Err(self.unexpected("the end of the file after the array")),
            // Also behind the last object, and between those of a stream, as programs write them that print one line after the other.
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

    /// The object that stands here, as `seed` reads it.
    pub(crate) fn parse<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<S::Value, Diagnostic> {
        let rest = &self.text[self.offset..];
        let mut deserializer = serde_json::Deserializer::from_str(rest);
        // The seeds limit the depth by themselves.
        deserializer.disable_recursion_limit();
        let value = seed.deserialize(&mut deserializer).map_err(|error| {
            let diagnostic = message::diagnostic(&error, rest, "file");
            Diagnostic { offset: self.offset + diagnostic.offset, ..diagnostic }
        })?;
        // Only its stream says how far a deserializer has come.
        self.offset += deserializer.into_iter::<IgnoredAny>().byte_offset();
        Ok(value)
    }

    /// The next byte that is not blank.
    fn peek(&mut self) -> Option<u8> {
        let rest = &self.text.as_bytes()[self.offset..];
        let blanks = rest.iter().take_while(|byte| matches!(byte, b' ' | b'\n' | b'\r' | b'\t')).count();
        self.offset += blanks;
        rest.get(blanks).copied()
    }

    fn unexpected(&self, expected: &str) -> Diagnostic {
        unexpected(self.text, self.offset, expected)
    }
}
