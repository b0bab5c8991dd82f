//! Labrys's own format: JSON Lines, with one [`Event`](crate::Event) per line.
//!
//! `docs/formats.md` has the notation. If an extra field has a reserved name or starts with `$`, all extra fields are
//! written as `"$extra":[[name,value],…]`.
//!
//! The serde implementations are handwritten, because a derived `flatten` would buffer every line as a tree. These implementations work
//! only with a self-describing serde format, such as JSON. O(length of the text); recursion is bounded by [`MAX_DEPTH`].

mod event;
pub(crate) mod lines;
mod message;
mod numbers;
pub(crate) mod objects;
mod record;
mod value;

use std::borrow::Cow;

use serde::Deserialize;
use serde::de::DeserializeSeed;

pub(crate) use event::{EventSeed, FIELDS};
pub(crate) use numbers::added_bytes;
pub use numbers::with_exact_numbers;
pub(crate) use record::{FieldsSeed, parse_value};

use crate::MAX_DEPTH;

/// The field with which a recorder says what it could not record.
pub(crate) const LOST: &str = "$lost";

/// A field name, borrowed from the text unless it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
pub(crate) struct Name<'t>(#[serde(borrow)] pub(crate) Cow<'t, str>);

/// Deserializes all of `text` with `seed`, which must limit the depth itself.
pub(crate) fn read_all<'t, S: DeserializeSeed<'t>>(
    text: &'t str,
    seed: S,
) -> Result<S::Value, serde_json::Error> {
    let mut deserializer = serde_json::Deserializer::from_str(text);
    deserializer.disable_recursion_limit();
    let value = seed.deserialize(&mut deserializer)?;
    deserializer.end().map(|()| value)
}

/// Returns the message for a value that is nested too deeply.
pub(crate) fn too_deep() -> String {
    format!("expected a value nested at most {MAX_DEPTH} deep")
}
