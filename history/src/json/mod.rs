//! Our own format: JSON Lines, one [`Event`] a line.
//!
//! `docs/formats.md` has the notation. If the name of a further field is one of ours or begins with `$`, all further fields are written as
//! `"$extra":[[name,value],…]` instead.
//!
//! The implementations of serde's traits are written by hand: a derived `flatten` would build a tree of every line first.
//! They need a self-describing format. Linear in the length of the text; recursion is bounded by [`MAX_DEPTH`].

mod event;
mod integers;
pub(crate) mod lines;
mod message;
pub(crate) mod objects;
mod record;
mod value;

use std::borrow::Cow;

use serde::Deserialize;
use serde::de::DeserializeSeed;

pub(crate) use event::EventSeed;
pub(crate) use integers::with_exact_integers;
pub(crate) use record::{FieldsSeed, for_elle, parse_value};

use crate::{Event, MAX_DEPTH};

/// The name of a field. It is part of the text, unless it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
pub(crate) struct Name<'t>(#[serde(borrow)] pub(crate) Cow<'t, str>);

/// What `seed`, which limits the depth by itself, reads of all of `text`.
pub(crate) fn read_all<'t, S: DeserializeSeed<'t>>(
    text: &'t str,
    seed: S,
) -> Result<S::Value, serde_json::Error> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    deserializer.disable_recursion_limit();
    let value = seed.deserialize(&mut deserializer)?;
    deserializer.end().map(|()| value)
}

/// Appends `event` and a newline to `buffer`. On an error the buffer is as it was.
pub(crate) fn write_line(buffer: &mut Vec<u8>, event: &Event) -> Result<(), serde_json::Error> {
    let before = buffer.len();
    let written = serde_json::to_writer(&mut *buffer, event);
    match written {
        Ok(()) => buffer.push(b'\n'),
        Err(_) => buffer.truncate(before),
    }
    written
}

/// What is said of a value that is nested too deeply.
pub(crate) fn too_deep() -> String {
    format!("expected a value nested at most {MAX_DEPTH} deep")
}
