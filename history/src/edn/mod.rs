//! EDN, the notation of Jepsen, Knossos and Elle: <https://github.com/edn-format/edn>.
//!
//! The parser is handwritten, because no library offers error positions, tagged literals and enough
//! speed for millions of operations. Besides standard EDN, it accepts these forms that Clojure
//! prints: ratios, decimals (`1.5M`) and radix integers, all kept as symbols; namespaced maps
//! (`#:a{:b 1}`); `##Inf`, `##-Inf` and `##NaN`. It rejects regular expressions, metadata, quotes
//! and unreadable objects (`#<…>`).
//!
//! Values that EDN cannot express use Labrys's own tags, so that every [`Value`](crate::Value)
//! round-trips: `#labrys/keyword "a b"`, `#labrys/symbol "a b"` and `#labrys/tagged ["a b" value]`.
//! Only NaN payloads and redundant `N` suffixes are lost.
//!
//! O(length of the text). Recursion is bounded by [`MAX_DEPTH`](crate::MAX_DEPTH).

mod atom;
mod operations;
mod parser;
mod write;

pub(crate) use operations::read_operations;
pub(crate) use parser::Parser;
pub use write::with_keywords;
pub(crate) use write::{write_event, write_value};

/// The characters that are written by name, as in `\newline`.
const NAMED_CHARS: [(&str, char); 6] = [
    ("newline", '\n'),
    ("return", '\r'),
    ("space", ' '),
    ("tab", '\t'),
    ("formfeed", '\u{c}'),
    ("backspace", '\u{8}'),
];

/// Labrys's own tags.
mod tag {
    pub(super) const PREFIX: &str = "labrys/";
    pub(super) const KEYWORD: &str = "labrys/keyword";
    pub(super) const SYMBOL: &str = "labrys/symbol";
    pub(super) const TAGGED: &str = "labrys/tagged";
}

/// Labrys's own fields in operation maps.
mod field {
    /// The extra fields whose names are not valid keys of an operation map: `[["name" value] …]`.
    pub(super) const EXTRA: &str = "labrys/extra";
    /// `true` if the value is `[key value]`.
    pub(super) const INDEPENDENT: &str = "labrys/independent";
}
