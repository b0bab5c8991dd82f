//! The parser of EDN values.

use memchr::{memchr, memchr2};
use rustc_hash::FxHashMap;

use super::{NAMED_CHARS, atom, objects, tag};
use crate::diagnostic::{Diagnostic, unexpected, visible};
use crate::json::too_deep;
use crate::{Items, MAX_DEPTH, Text, Value};

type Parsed<T> = Result<T, Diagnostic>;

/// The maximum number of entries in `recent_steps`: enough for a few hundred transactions, and
/// small enough to fit in the CPU cache.
const STEP_CACHE_SIZE: usize = 1 << 11;

/// Enough for a read of a hundred elements. Elle retires a key after 32 appends by default.
const MAX_STEP_BYTES: usize = 1 << 10;

/// A recursive-descent parser.
#[derive(Default)]
pub(crate) struct Parser<'a> {
    text: &'a str,
    offset: usize,
    /// Whether a value has reached its depth limit.
    reached_depth_limit: bool,
    /// The offset of the last form that stands for something which the printer has left out.
    omission: Option<usize>,
    /// A stack of the elements of all open sequences.
    elements: Vec<Value>,
    /// Recent micro-operations such as `[:append 3 7]`, by their text. About half of all
    /// micro-operations repeat a recent one and share its allocation.
    recent_steps: FxHashMap<&'a str, Items<Value>>,
}

impl<'a> Parser<'a> {
    pub(crate) fn new(text: &'a str, offset: usize) -> Parser<'a> {
        Parser { text, offset, ..Parser::default() }
    }

    /// Returns the current byte offset.
    pub(crate) fn offset(&self) -> usize {
        self.offset
    }

    /// Returns whether a value has reached its depth limit since the last call.
    pub(super) fn take_reached_depth_limit(&mut self) -> bool {
        std::mem::take(&mut self.reached_depth_limit)
    }

    /// Returns an error if the printer has left out a part of what was parsed from `start` on. Two
    /// such values cannot be compared.
    pub(crate) fn omission_since(&self, start: usize) -> Option<Diagnostic> {
        let offset = self.omission.filter(|offset| *offset >= start)?;
        let message = "expected the whole value of a successful operation, but Clojure has not \
            printed this part. Convert a Java array with `vec`, and set `*print-length*` and \
            `*print-level*` to nil";
        Some(Diagnostic::new(offset, message))
    }

    /// Parses a value that is nested at most `depth` deep.
    pub(crate) fn value(&mut self, depth: usize) -> Parsed<Value> {
        match self.peek(depth)? {
            b'[' => self.vector(depth).map(Value::Vector),
            b'(' => self.sequence(b')', depth).map(Value::List),
            b'{' => self.map(depth, None),
            b'"' => self.string().map(Value::String),
            b':' => self.keyword_value(),
            b'\\' => self.char().map(Value::Char),
            b'#' => self.dispatch(depth),
            b'^' => self.without_metadata(depth),
            _ => self.atom(),
        }
    }

    /// Parses a value, and returns it with its offset.
    pub(crate) fn value_and_start(&mut self) -> Parsed<(usize, Value)> {
        self.peek(MAX_DEPTH)?;
        let start = self.offset;
        Ok((start, self.value(MAX_DEPTH)?))
    }

    /// Skips whitespace, comments and discarded forms, and returns the next byte. Fails at the end
    /// of the text.
    #[inline]
    pub(crate) fn peek(&mut self, depth: usize) -> Parsed<u8> {
        let bytes = self.text.as_bytes();
        // Fast path: at most one comma and one space.
        self.offset += usize::from(bytes.get(self.offset) == Some(&b','));
        self.offset += usize::from(bytes.get(self.offset) == Some(&b' '));
        match bytes.get(self.offset) {
            Some(&byte) if !atom::is_blank(byte) && byte != b';' && byte != b'#' => Ok(byte),
            _ => self.peek_further(depth),
        }
    }

    fn peek_further(&mut self, depth: usize) -> Parsed<u8> {
        self.peek_or_end(depth)?.ok_or_else(|| {
            self.error("expected a value or a closing bracket, found the end of the file")
        })
    }

    /// Like [`Parser::peek`], but returns `None` at the end of the text.
    pub(crate) fn peek_or_end(&mut self, depth: usize) -> Parsed<Option<u8>> {
        let bytes = self.text.as_bytes();
        loop {
            match bytes.get(self.offset) {
                Some(&byte) if atom::is_blank(byte) => self.offset += 1,
                Some(b';') => {
                    self.offset = memchr(b'\n', &bytes[self.offset..])
                        .map_or(bytes.len(), |length| self.offset + length + 1);
                }
                Some(b'#') if bytes.get(self.offset + 1) == Some(&b'_') => {
                    let inside = self.inside(depth)?;
                    self.offset += 2;
                    self.value(inside)?;
                }
                other => return Ok(other.copied()),
            }
        }
    }

    /// Consumes the byte that `peek` returned.
    pub(super) fn take(&mut self) {
        self.offset += 1;
    }

    /// Consumes `byte`, or fails.
    pub(super) fn expect(&mut self, byte: u8, depth: usize) -> Parsed<()> {
        if self.peek(depth)? != byte {
            return Err(self.unexpected(&format!("`{}`", char::from(byte))));
        }
        self.take();
        Ok(())
    }

    /// Parses a keyword and returns its name.
    #[inline]
    pub(super) fn keyword(&mut self) -> Parsed<&'a str> {
        let start = self.offset;
        self.take();
        let name = self.word();
        if name.is_empty() || name.starts_with(':') {
            self.offset = start;
            return Err(self.error("expected a keyword: a colon and a name"));
        }
        Ok(name)
    }

    /// Parses a keyword in a value, where its name may begin with a colon, as in `(keyword ":a")`.
    #[inline]
    fn keyword_value(&mut self) -> Parsed<Value> {
        if self.text.as_bytes().get(self.offset + 1) != Some(&b':') {
            return self.keyword().map(Value::keyword);
        }
        self.take();
        Ok(Value::keyword(self.word()))
    }

    /// Parses `^metadata value`.
    fn without_metadata(&mut self, depth: usize) -> Parsed<Value> {
        // Both parts count as nested, or a chain of them could overflow the stack.
        let inside = self.inside(depth)?;
        self.take();
        self.value(inside)?;
        self.value(inside)
    }

    /// Parses a tag, if one is next, and returns it without the `#`.
    pub(super) fn tag(&mut self) -> Option<&'a str> {
        let start = self.offset;
        let bytes = self.text.as_bytes();
        if bytes.get(start) == Some(&b'#')
            && bytes.get(start + 1).is_some_and(u8::is_ascii_alphabetic)
        {
            self.take();
            return Some(self.word());
        }
        None
    }

    /// Parses a string.
    pub(super) fn string(&mut self) -> Parsed<Text> {
        let text = self.text;
        let start = self.offset + 1;
        let mut position = start;
        let mut unescaped = String::new();
        loop {
            let Some(length) = memchr2(b'"', b'\\', &text.as_bytes()[position..]) else {
                return Err(self.error("expected the string that begins here to end with `\"`"));
            };
            let run = &text[position..position + length];
            self.offset = position + length;
            if text.as_bytes()[self.offset] == b'"' {
                self.offset += 1;
                if position == start {
                    return Ok(run.into());
                }
                unescaped.push_str(run);
                return Ok(unescaped.into());
            }
            unescaped.push_str(run);
            unescaped.push(self.escape()?);
            position = self.offset;
        }
    }

    /// Returns an error at the current offset.
    pub(super) fn error(&self, message: impl Into<String>) -> Diagnostic {
        Diagnostic::new(self.offset, message.into())
    }

    /// Returns an "expected …, found …" error at the current offset.
    pub(super) fn unexpected(&self, expected: &str) -> Diagnostic {
        unexpected(self.text, self.offset, expected)
    }

    /// Returns the depth limit for the elements of a collection.
    fn inside(&mut self, depth: usize) -> Parsed<usize> {
        self.reached_depth_limit |= depth <= 1;
        depth.checked_sub(1).ok_or_else(|| self.error(too_deep()))
    }

    #[inline]
    fn word(&mut self) -> &'a str {
        let text = self.text;
        let start = self.offset;
        let rest = &text.as_bytes()[start..];
        let length = rest.iter().position(|byte| !atom::is_word(*byte)).unwrap_or(rest.len());
        self.offset += length;
        &text[start..start + length]
    }

    /// Consumes a short natural number, if one is next. Most values are such.
    #[inline]
    pub(super) fn natural(&mut self) -> Option<i64> {
        let (number, length) = atom::plain_integer(&self.text.as_bytes()[self.offset..])?;
        self.offset += length;
        Some(number)
    }

    fn atom(&mut self) -> Parsed<Value> {
        let start = self.offset;
        if let Some(number) = self.natural() {
            return Ok(Value::Int(number));
        }
        let word = self.word();
        if word.is_empty() {
            return Err(self.unexpected("a value"));
        }
        if word == atom::ELISION {
            self.omission = Some(start);
        }
        atom::atom(word).map_err(|expected| {
            self.offset = start;
            self.error(format!("{expected}, found `{}`", visible(word)))
        })
    }

    fn vector(&mut self, depth: usize) -> Parsed<Items<Value>> {
        // A step has two levels at most, so it cannot reach the limit.
        let (3.., Some(text)) = (depth, self.plain_step()) else {
            return self.sequence(b']', depth);
        };
        if let Some(step) = self.recent_steps.get(text).cloned() {
            self.offset += text.len();
            return Ok(step);
        }
        let step = self.sequence(b']', depth)?;
        if self.recent_steps.len() == STEP_CACHE_SIZE {
            self.recent_steps.clear();
        }
        self.recent_steps.insert(text, step.clone());
        Ok(step)
    }

    /// Returns the text of the next vector, if it starts with a keyword and contains only names and
    /// natural numbers, and perhaps a last vector of those.
    fn plain_step(&self) -> Option<&'a str> {
        let rest = &self.text[self.offset..];
        let inside = rest.as_bytes().strip_prefix(b"[:")?;
        let inside = &inside[..memchr(b']', &inside[..inside.len().min(MAX_STEP_BYTES)])?];
        // Unlike a search, counting is vectorized.
        let others = inside
            .iter()
            .filter(|&&byte| !(byte.is_ascii_alphanumeric() | (byte == b' ') | (byte == b':')))
            .count();
        let text = rest.get(..inside.len() + "[:]".len() + others)?;
        let has_one_list = others == 1 && inside.contains(&b'[') && text.ends_with("]]");
        (others == 0 || has_one_list).then_some(text)
    }

    fn sequence(&mut self, close: u8, depth: usize) -> Parsed<Items<Value>> {
        let inside = self.inside(depth)?;
        self.take();
        let first = self.elements.len();
        while self.peek(inside)? != close {
            let element = match self.natural() {
                Some(number) => Value::Int(number),
                None => self.value(inside)?,
            };
            self.elements.push(element);
        }
        self.take();
        Ok(Items::of(self.elements.drain(first..)))
    }

    /// Parses a map. If `namespace` is given, keywords and symbols among its keys that have no
    /// namespace are qualified with it.
    fn map(&mut self, depth: usize, namespace: Option<&str>) -> Parsed<Value> {
        let inside = self.inside(depth)?;
        self.take();
        let mut entries = Vec::new();
        while self.peek(inside)? != b'}' {
            let mut key = self.value(inside)?;
            if let (Some(namespace), Value::Keyword(name) | Value::Symbol(name)) =
                (namespace, &mut key)
            {
                *name = in_namespace(name, namespace);
            }
            if self.peek(inside)? == b'}' {
                return Err(self.error(format!("expected the value of the key {key}, found `}}`")));
            }
            entries.push((key, self.value(inside)?));
        }
        self.take();
        Ok(Value::map(entries))
    }

    /// Parses a form that starts with `#`, other than a discard.
    fn dispatch(&mut self, depth: usize) -> Parsed<Value> {
        match self.text.as_bytes().get(self.offset + 1) {
            Some(b'{') => {
                self.take();
                self.sequence(b'}', depth).map(Value::Set)
            }
            Some(b'#') => self.symbolic_float(),
            Some(b':') => {
                self.take();
                let namespace = self.keyword()?;
                if self.peek(depth)? != b'{' {
                    return Err(self.unexpected("a map"));
                }
                self.map(depth, Some(namespace))
            }
            Some(b'"') => self.regex(depth),
            Some(b'\'') => {
                let inside = self.inside(depth)?;
                self.offset += 2;
                Ok(Value::tagged("var", self.value(inside)?))
            }
            Some(b'<') => self.unreadable_object(),
            // Clojure prints a lone `#` for a collection below `*print-level*`.
            next if next.is_none_or(|next| atom::is_blank(*next) || b")]}".contains(next)) => {
                self.omission = Some(self.offset);
                self.take();
                Ok(Value::Symbol("#".into()))
            }
            _ => self.tagged(depth),
        }
    }

    /// Parses `#"…"`, in which a backslash is no escape, but protects the next character.
    fn regex(&mut self, depth: usize) -> Parsed<Value> {
        self.inside(depth)?;
        let start = self.offset + 2;
        let mut end = start;
        loop {
            match self.text.as_bytes().get(end) {
                Some(b'"') => break,
                Some(b'\\') => end += 2,
                Some(_) => end += 1,
                None => {
                    return Err(
                        self.error("expected the pattern that begins here to end with `\"`")
                    );
                }
            }
        }
        self.offset = end + 1;
        Ok(Value::tagged("regex", Value::string(&self.text[start..end])))
    }

    /// Parses `#<…>`. Such objects nest, and the text of one may have arrows.
    fn unreadable_object(&mut self) -> Parsed<Value> {
        let rest = &self.text[self.offset..];
        let mut open = 0_usize;
        for (position, pair) in rest.as_bytes().windows(2).enumerate() {
            match pair {
                [_, b'\n'] => break,
                [b'-' | b'=', b'>'] => {}
                [_, b'<'] => open += 1,
                [_, b'>'] => open -= 1,
                _ => {}
            }
            if open == 0 {
                self.offset += position + 2;
                return Ok(Value::string(&rest[..position + 2]));
            }
        }
        Err(self.error("expected the object that begins here to end with `>` on its line"))
    }

    fn symbolic_float(&mut self) -> Parsed<Value> {
        let start = self.offset;
        self.offset += 2;
        match self.word() {
            "NaN" => Ok(Value::Float(f64::NAN)),
            "Inf" => Ok(Value::Float(f64::INFINITY)),
            "-Inf" => Ok(Value::Float(f64::NEG_INFINITY)),
            _ => {
                self.offset = start;
                Err(self.error("expected ##NaN, ##Inf or ##-Inf"))
            }
        }
    }

    fn tagged(&mut self, depth: usize) -> Parsed<Value> {
        let start = self.offset;
        let Some(tag) = self.tag() else {
            return Err(
                self.error("expected a tag, a set, a discard or a symbolic number after `#`")
            );
        };
        match tag {
            tag::KEYWORD => self.string_after_tag(depth).map(Value::Keyword),
            tag::SYMBOL => self.string_after_tag(depth).map(Value::Symbol),
            tag::TAGGED => self.tagged_pair(depth),
            _ => {
                let inside = self.inside(depth)?;
                let form = self.value(inside)?;
                if objects::is_array(tag, &form) {
                    self.omission = Some(start);
                }
                Ok(objects::tagged(tag, form))
            }
        }
    }

    pub(super) fn string_after_tag(&mut self, depth: usize) -> Parsed<Text> {
        if self.peek(depth)? == b'"' { self.string() } else { Err(self.unexpected("a string")) }
    }

    /// `["tag" value]`.
    fn tagged_pair(&mut self, depth: usize) -> Parsed<Value> {
        let inside = self.inside(depth)?;
        self.expect(b'[', depth)?;
        let tag = self.string_after_tag(depth)?;
        let value = self.value(inside)?;
        self.expect(b']', depth)?;
        Ok(Value::tagged(tag, value))
    }

    /// Parses an escape sequence in a string.
    fn escape(&mut self) -> Parsed<char> {
        let byte = self.text.as_bytes().get(self.offset + 1).copied();
        let escaped = match byte {
            Some(b'n') => '\n',
            Some(b't') => '\t',
            Some(b'r') => '\r',
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(quoted @ (b'"' | b'\\')) => char::from(quoted),
            Some(b'u') => return self.unicode_escape(),
            _ => {
                return Err(self.error(
                    "expected an escape: \\n \\t \\r \\b \\f \\\" \\\\ or \\u and four digits",
                ));
            }
        };
        self.offset += 2;
        Ok(escaped)
    }

    /// Parses `\uXXXX`, or a UTF-16 surrogate pair of them.
    fn unicode_escape(&mut self) -> Parsed<char> {
        let first = self.code_unit()?;
        let found =
            if (0xd800..0xdc00).contains(&first) && self.text[self.offset..].starts_with("\\u") {
                let pair = [first, self.code_unit()?];
                char::decode_utf16(pair).next().and_then(Result::ok)
            } else {
                char::from_u32(u32::from(first))
            };
        found
            .ok_or_else(|| self.error("expected a \\u escape that is a character, not half of one"))
    }

    fn code_unit(&mut self) -> Parsed<u16> {
        let unit = self.text.get(self.offset + 2..self.offset + 6).and_then(hexadecimal);
        let unit = unit.ok_or_else(|| self.error("expected four hexadecimal digits after \\u"))?;
        self.offset += 6;
        Ok(unit)
    }

    /// Parses a character literal.
    fn char(&mut self) -> Parsed<char> {
        let start = self.offset;
        self.take();
        let Some(first) = self.text[self.offset..].chars().next() else {
            return Err(self.unexpected("a character"));
        };
        self.offset += first.len_utf8();
        let rest = if first.is_ascii_alphanumeric() { self.word() } else { "" };
        if rest.is_empty() {
            return Ok(first);
        }
        named_char(&self.text[start + 1..self.offset]).ok_or_else(|| {
            self.offset = start;
            self.error(
                "expected a character: \\c, \\newline, \\return, \\space, \\tab, \\formfeed, \
                 \\backspace or \\uXXXX",
            )
        })
    }
}

/// Qualifies a key of a namespaced map. `:_/b` stays unqualified.
fn in_namespace(name: &str, namespace: &str) -> Text {
    match name.split_once('/') {
        Some(("_", bare)) => bare.into(),
        Some(_) => name.into(),
        None => format!("{namespace}/{name}").into(),
    }
}

/// Parses the four hexadecimal digits of a UTF-16 code unit.
fn hexadecimal(digits: &str) -> Option<u16> {
    if digits.len() != 4 || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    u16::from_str_radix(digits, 16).ok()
}

fn named_char(name: &str) -> Option<char> {
    match NAMED_CHARS.into_iter().find(|(known, _)| *known == name) {
        Some((_, c)) => Some(c),
        None => char::from_u32(hexadecimal(name.strip_prefix('u')?)?.into()),
    }
}
