//! Finds secrets in text, and replaces each by a numbered mask such as `[****1]`.
//!
//! Numbers are given out in order, so a mask says nothing about its secret. Within one process,
//! equal masks stand for equal text, and different masks for different text.

use std::ops::Range;

use memchr::memmem;
use serde_json::Value;

use super::urls::{self, url_passwords};
use super::{MIN_BYTES, Registry, Scope, normalized, registry, scope_of};

/// How a mask begins. The checker recognizes masks by this.
const OPENING: &str = "[****";
const CLOSING: u8 = b']';

/// Replaces registered secrets and the passwords of all URLs by masks.
///
/// Messages quote shortened text, so the start of a secret at the end of `text` is masked too.
pub fn mask(text: &str) -> String {
    let mut registry = registry();
    let mut ranges = registry.secrets_in(text.as_bytes());
    let shortened = text.trim_end_matches(['…', '.']).as_bytes();
    let start = registry.start_of_unfinished_secret(shortened);
    if shortened.len() - start >= MIN_BYTES {
        ranges.push(start..shortened.len());
    }
    String::from_utf8_lossy(&registry.replace(text.as_bytes(), ranges)).into_owned()
}

/// Like [`mask`], for text that will be compared: two results are equal only if the two texts were.
/// Returns `None` if there is nothing to mask.
pub fn mask_distinctly(text: &str) -> Option<String> {
    registry().mask_distinctly(text)
}

/// Masks output that arrives in pieces, although a secret may be split between two of them.
#[derive(Debug, Default)]
pub struct Stream {
    /// The end of the input, which may be the start of a secret.
    pending: Vec<u8>,
    keeps_offsets: bool,
}

impl Stream {
    /// Creates a stream for a file that begins with `start`. In a binary file, each secret becomes
    /// as many asterisks as it has bytes, so that everything else stays in its place.
    pub fn for_file(start: &[u8]) -> Stream {
        Stream { pending: Vec::new(), keeps_offsets: is_binary(start) }
    }

    /// Takes more input, and returns the output that is certain by now.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.push_with(&mut registry(), bytes)
    }

    /// Returns the rest of the output.
    pub fn finish(&mut self) -> Vec<u8> {
        self.finish_with(&mut registry())
    }

    fn push_with(&mut self, registry: &mut Registry, bytes: &[u8]) -> Vec<u8> {
        self.pending.extend(bytes);
        let mut ranges = merged(registry.secrets_in(&self.pending));
        let mut end = registry.start_of_unfinished_secret(&self.pending);
        end = urls::start_of_unfinished_word(&self.pending[..end]);
        while let Some(last) = ranges.pop_if(|last| last.end > end) {
            end = end.min(last.start);
        }
        self.take(registry, end, ranges)
    }

    fn finish_with(&mut self, registry: &mut Registry) -> Vec<u8> {
        let ranges = registry.secrets_in(&self.pending);
        self.take(registry, self.pending.len(), ranges)
    }

    fn take(&mut self, registry: &mut Registry, end: usize, ranges: Vec<Range<usize>>) -> Vec<u8> {
        let rest = self.pending.split_off(end);
        let mut taken = std::mem::replace(&mut self.pending, rest);
        if !self.keeps_offsets {
            return registry.replace(&taken, ranges);
        }
        for range in ranges {
            taken[range].fill(b'*');
        }
        taken
    }
}

impl Registry {
    /// Returns the positions of the secrets in `bytes`. They may overlap, and have no order.
    pub(super) fn secrets_in(&self, bytes: &[u8]) -> Vec<Range<usize>> {
        let mut ranges: Vec<_> =
            url_passwords(bytes).filter(|range| !is_stand_in(&bytes[range.clone()])).collect();
        for form in self.forms() {
            ranges.extend(memmem::find_iter(bytes, &form).map(|start| start..start + form.len()));
            ranges.extend(ends_around_ellipses(bytes, form.as_bytes()));
        }
        ranges.extend(self.option_passwords_in(bytes).map(|(range, _)| range));
        ranges
    }

    /// Returns the position and the variable of each password of [`Scope::Option`] that follows the
    /// name of its option and `=`.
    pub(super) fn option_passwords_in<'a>(
        &'a self,
        bytes: &'a [u8],
    ) -> impl Iterator<Item = (Range<usize>, &'a String)> {
        let options = self.variables.iter().filter_map(|(variable, value)| {
            let Scope::Option(name) = scope_of(variable) else { return None };
            Some((variable, name, value))
        });
        options.flat_map(move |(variable, name, value)| {
            memchr::memchr_iter(b'=', bytes).filter_map(move |sign| {
                let after = bytes[sign + 1..].strip_prefix(value.as_bytes())?;
                let before = str::from_utf8(&bytes[sign.checked_sub(name.len())?..sign]).ok()?;
                let is_whole = after.first().is_none_or(|next| !next.is_ascii_alphanumeric());
                (is_whole && normalized(before) == name)
                    .then_some((sign + 1..sign + 1 + value.len(), variable))
            })
        })
    }

    /// Returns each secret that is masked everywhere, as it is and as JSON writes it.
    fn forms(&self) -> Vec<String> {
        let mut forms = Vec::new();
        for (_, value) in self.literals() {
            let quoted = Value::from(value.as_str()).to_string();
            let escaped = &quoted[1..quoted.len() - 1];
            if escaped != value {
                forms.push(escaped.to_owned());
            }
            forms.push(value.clone());
        }
        forms
    }

    /// Returns the first position from which the rest of `bytes` is a proper prefix of a secret,
    /// or else the length.
    fn start_of_unfinished_secret(&self, bytes: &[u8]) -> usize {
        let start_of = |form: &String| {
            let first = bytes.len().saturating_sub(form.len() - 1);
            (first..bytes.len()).find(|start| form.as_bytes().starts_with(&bytes[*start..]))
        };
        self.forms().iter().filter_map(start_of).min().unwrap_or(bytes.len())
    }

    fn mask_distinctly(&mut self, text: &str) -> Option<String> {
        let mut ranges = self.secrets_in(text.as_bytes());
        // What merely looks like a mask gets a number of its own. Each mask in the result then has
        // one meaning, so the text could be restored from it.
        ranges.extend(masks_in(text.as_bytes()));
        if ranges.is_empty() {
            return None;
        }
        Some(String::from_utf8_lossy(&self.replace(text.as_bytes(), ranges)).into_owned())
    }

    fn replace(&mut self, bytes: &[u8], ranges: Vec<Range<usize>>) -> Vec<u8> {
        let mut masked = Vec::with_capacity(bytes.len());
        let mut end = 0;
        for range in merged(ranges) {
            let number = self.number_of(&bytes[range.clone()]);
            masked.extend(&bytes[end..range.start]);
            masked.extend(format!("{OPENING}{number}").bytes().chain([CLOSING]));
            end = range.end;
        }
        masked.extend(&bytes[end..]);
        masked
    }

    fn number_of(&mut self, secret: &[u8]) -> usize {
        if let Some(number) = self.numbers.get(secret) {
            return *number;
        }
        // The registered secrets come first, so that they have the same numbers in all processes of
        // a run.
        let registered: Vec<_> = self.literals().map(|(_, value)| value.clone().into()).collect();
        for text in registered.into_iter().chain([secret.to_vec()]) {
            let next = self.numbers.len() + 1;
            self.numbers.entry(text).or_insert(next);
        }
        self.numbers[secret]
    }
}

/// Returns where `bytes` have the start of `secret` before an ellipsis, or its end after one. Test
/// frameworks shorten a long value in that way.
fn ends_around_ellipses(bytes: &[u8], secret: &[u8]) -> Vec<Range<usize>> {
    let lengths = || (MIN_BYTES..secret.len()).rev();
    let mut ranges = Vec::new();
    for ellipsis in ["...", "…"] {
        for start in memmem::find_iter(bytes, ellipsis) {
            let end = start + ellipsis.len();
            let head = lengths().find(|length| bytes[..start].ends_with(&secret[..*length]));
            let tail =
                lengths().find(|length| bytes[end..].starts_with(&secret[secret.len() - length..]));
            ranges.extend(head.map(|length| start - length..start));
            ranges.extend(tail.map(|length| end..end + length));
        }
    }
    ranges
}

/// Returns whether a file that begins with `start` is not text.
pub(super) fn is_binary(start: &[u8]) -> bool {
    start.contains(&0)
}

/// Sorts `ranges`, and joins those that overlap.
fn merged(mut ranges: Vec<Range<usize>>) -> Vec<Range<usize>> {
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, previous| {
        let overlaps = next.start < previous.end;
        if overlaps {
            previous.end = previous.end.max(next.end);
        }
        overlaps
    });
    ranges
}

fn masks_in(bytes: &[u8]) -> impl Iterator<Item = Range<usize>> {
    memchr::memchr_iter(OPENING.as_bytes()[0], bytes).filter_map(move |start| {
        let rest = bytes[start..].strip_prefix(OPENING.as_bytes())?;
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let is_mask = digits > 0 && rest.get(digits) == Some(&CLOSING);
        is_mask.then_some(start..start + OPENING.len() + digits + 1)
    })
}

/// Returns whether the password of a URL is a placeholder, a variable or a mask.
fn is_stand_in(password: &[u8]) -> bool {
    let is_variable =
        (password.starts_with(b"${") || password.starts_with(b"{")) && password.ends_with(b"}");
    let is_mask = masks_in(password).next() == Some(0..password.len());
    is_variable || is_mask || password.iter().all(|byte| *byte == b'*')
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn registry() -> Registry {
        let mut registry = Registry::default();
        registry.insert("token", "to\"ken-1");
        registry.insert("key", "first line\nsecond line");
        registry.insert_password("password", "postgres");
        registry
    }

    /// Returns all texts of up to four of these pieces.
    fn texts(pieces: &[&str]) -> Vec<String> {
        let mut all = vec![String::new()];
        for _ in 0..4 {
            let longer =
                pieces.iter().flat_map(|end| all.iter().map(move |text| text.clone() + end));
            all = longer.chain([String::new()]).collect();
        }
        all
    }

    #[test]
    fn only_the_password_of_a_url_is_masked() {
        for (text, masked) in [
            (
                "redis://:p@ß@h:1 nats://a:b@h,nats://c:d@h,nats://e:b@h",
                "redis://:[****1]@h:1 nats://a:[****2]@h,nats://c:[****3]@h,nats://e:[****2]@h",
            ),
            ("jdbc:mysql://h/db?password=abc&x=1", "jdbc:mysql://h/db?password=[****1]&x=1"),
            ("http://h:80/a@b ssh://me@h:22", "http://h:80/a@b ssh://me@h:22"),
            (r#"["http://h:80","a@b"]"#, r#"["http://h:80","a@b"]"#),
            ("db://a:[****7]@h db://a:***@h", "db://a:[****7]@h db://a:***@h"),
        ] {
            let mut stream = Stream { pending: text.into(), keeps_offsets: false };
            assert_eq!(stream.finish_with(&mut Registry::default()), masked.as_bytes());
        }
    }

    #[test]
    fn a_password_that_is_a_word_is_masked_only_as_the_value_of_its_option() {
        let text = "postgres: user=postgres password=postgres, password=postgresql";
        assert_eq!(
            registry().mask_distinctly(text).unwrap(),
            "postgres: user=postgres password=[****3], password=postgresql"
        );
    }

    #[test]
    fn a_secret_that_was_shortened_in_the_middle_is_masked() {
        let mut registry = Registry::default();
        registry.insert("token", "sk-live-9fQ2mXv7Lr4TzB8nKd3W");
        let masked = registry.mask_distinctly("'sk-live-9f...B8nKd3W' == 'sk-...' or sk-live-9…");
        assert_eq!(masked.unwrap(), "'[****2]...[****3]' == 'sk-...' or [****4]…");
    }

    #[test]
    fn different_texts_stay_different() {
        let pieces = ["db://a:", "x", "y", "@h", "to\"ken-1", "[****1]", "[****", "2]", "*"];
        let mut registry = registry();
        let mut originals = BTreeMap::new();
        for text in texts(&pieces) {
            let masked = registry.mask_distinctly(&text).unwrap_or_else(|| text.clone());
            assert!(!masked.contains("ken-1") && !masked.contains("//a:x@"), "{masked}");
            assert_eq!(*originals.entry(masked).or_insert_with(|| text.clone()), text);
        }
    }

    #[test]
    fn a_stream_masks_the_same_wherever_its_input_is_split() {
        let text = "to\"ken-1 {\"e\":\"to\\\"ken-1\"} db://a:pw@h\nfirst line\nsecond line\n\
                    password=postgres first line\nx://h?password=abc";
        let expected = "[****2] {\"e\":\"[****3]\"} db://a:[****4]@h\n[****1]\n\
                        password=[****5] first line\nx://h?password=[****6]";
        for length in 1..=text.len() {
            let mut registry = registry();
            let mut stream = Stream::default();
            let mut masked = Vec::new();
            for piece in text.as_bytes().chunks(length) {
                masked.extend(stream.push_with(&mut registry, piece));
            }
            masked.extend(stream.finish_with(&mut registry));
            assert_eq!(String::from_utf8(masked).unwrap(), expected, "in pieces of {length}");
        }
    }

    #[test]
    fn a_stream_holds_back_little_of_an_endless_word() {
        let mut registry = Registry::default();
        let mut stream = Stream::default();
        let mut masked = Vec::new();
        for piece in "db://a:hunter2@host/".repeat(1_000).as_bytes().chunks(777) {
            masked.extend(stream.push_with(&mut registry, piece));
            assert!(stream.pending.len() < 5_000);
        }
        masked.extend(stream.finish_with(&mut registry));
        assert_eq!(masked, "db://a:[****1]@host/".repeat(1_000).as_bytes());
    }
}
