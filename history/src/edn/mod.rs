//! EDN, the notation of Jepsen, Knossos and Elle: <https://github.com/edn-format/edn>.
//!
//! The parser is handwritten, because no library offers error positions, tagged literals and enough
//! speed for millions of operations. Besides standard EDN, it accepts what Clojure's printer writes
//! (`clojure/core_print.clj`):
//!
//! | form | value |
//! | --- | --- |
//! | `1.50M`, `3/2`, `0x1f`, `##Inf`, `##NaN` | the number. A ratio such as `1/3` is a symbol |
//! | `#:a{:b 1}` | `{:a/b 1}` |
//! | `:rabbit@n1`, `::a` | a keyword, although Clojure could not read it back |
//! | `#"a+"`, `#'a/b` | `#regex "a+"`, `#var a/b` |
//! | `#object[Class 0x1f "text"]` | `#object [Class "text"]` |
//! | `#<Class text>`, before Clojure 1.7 | that text, as a string |
//! | `^{:a 1} value` | the value |
//!
//! Values that EDN cannot express use Labrys's own tags, so that every [`Value`](crate::Value)
//! round-trips: `#labrys/keyword "a b"`, `#labrys/symbol "a b"` and `#labrys/tagged ["a b" value]`.
//! Only NaN payloads, redundant `N` suffixes and the spelling of an `#inst` are lost.
//!
//! O(length of the text). Recursion is bounded by [`MAX_DEPTH`](crate::MAX_DEPTH).

mod atom;
mod objects;
mod operations;
mod parser;
mod write;

pub(crate) use atom::plain_integer;
pub(crate) use operations::{is_observation, read_operations};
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
