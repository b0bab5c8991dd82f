//! Labrys's own format: JSON Lines, with one [`Event`](crate::Event) per line.
//!
//! `docs/formats.md` has the notation. If an extra field has a reserved name or starts with `$`,
//! all extra fields are written as `"$extra":[[name,value],…]`.
//!
//! The serde implementations are handwritten, because a derived `flatten` would buffer every line
//! as a tree. These implementations work only with a self-describing serde format, such as JSON.
//! O(length of the text); recursion is bounded by [`MAX_DEPTH`].

mod event;
pub(crate) mod lines;
mod message;
mod numbers;
pub(crate) mod objects;
mod record;
mod value;

use std::borrow::Cow;
use std::cell::Cell;

use serde::Deserialize;
use serde::de::IgnoredAny;

pub(crate) use event::{EventSeed, FIELDS};
pub use numbers::with_exact_numbers;
pub(crate) use record::{Fields, parse_value};
pub(crate) use value::ValueSeed;

use crate::MAX_DEPTH;

/// The field with which a recorder says what it could not record.
pub(crate) const LOST: &str = "$lost";

/// A field name, borrowed from the text unless it has escapes.
#[derive(Deserialize)]
#[serde(transparent)]
pub(crate) struct Name<'t>(#[serde(borrow)] pub(crate) Cow<'t, str>);

type Json<'t> = serde_json::Deserializer<serde_json::de::StrRead<'t>>;

thread_local! {
    /// Set whenever a value is deserialized from a float, which serde_json may have rounded.
    static HAS_SEEN_FLOAT: Cell<bool> = const { Cell::new(false) };
}

/// Deserializes the first value of `text` with `parse`, which must limit the depth itself. Returns
/// it with its length. If a number in it was rounded, it is parsed again [with exact
/// numbers](with_exact_numbers).
pub(crate) fn read_first<T>(
    text: &str,
    mut parse: impl FnMut(&mut Json<'_>) -> serde_json::Result<T>,
) -> serde_json::Result<(T, usize)> {
    let mut read = |text: &str| {
        let mut json = serde_json::Deserializer::from_str(text);
        json.disable_recursion_limit();
        // Only a stream exposes its offset.
        Ok((parse(&mut json)?, json.into_iter::<IgnoredAny>().byte_offset()))
    };
    let first = read(text);
    if !HAS_SEEN_FLOAT.take() && first.is_ok() {
        return first;
    }
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    if let Some(Ok(_)) = values.next()
        && let Cow::Owned(exact) = with_exact_numbers(&text.as_bytes()[..values.byte_offset()])
    {
        return match read(&String::from_utf8_lossy(&exact)) {
            Ok((value, _)) => Ok((value, values.byte_offset())),
            Err(error) => first.and(Err(error)),
        };
    }
    first
}

/// Like [`read_first`], for a text that must have nothing else.
pub(crate) fn read_all<T>(
    text: &str,
    parse: impl Fn(&mut Json<'_>) -> serde_json::Result<T>,
) -> serde_json::Result<T> {
    let (value, length) = read_first(text, parse)?;
    if !text[length..].trim_ascii().is_empty() {
        serde_json::from_str::<IgnoredAny>(text)?;
    }
    Ok(value)
}

/// Returns the message for a value that is nested too deeply.
pub(crate) fn too_deep() -> String {
    format!("expected a value nested at most {MAX_DEPTH} deep")
}
