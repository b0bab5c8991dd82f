//! [`Pattern`]: the words by which the data of an operation is recognized in logs, files and
//! messages.

use std::ops::RangeInclusive;

use labrys_history::{Operation, Value};

/// How long after an operation a value that is not unique is still attributed to it. A longer time
/// would catch late replication, but also other operations' writes.
const MATCH_GRACE_NS: u64 = 1_000_000;

/// Words that a step must all contain.
pub(super) struct Pattern {
    pub words: Vec<String>,
    /// The period in which a match is attributed to this data.
    pub period_ns: RangeInclusive<u64>,
    /// Whether no other data has these words.
    pub is_unique: bool,
}

impl Pattern {
    /// Returns the pattern of a text that a checker has named.
    pub fn named(text: &str) -> Pattern {
        Pattern { words: vec![text.to_owned()], period_ns: 0..=u64::MAX, is_unique: true }
    }

    /// Returns a pattern for each value that `operation` sends. O(`all`) for each.
    pub fn of(operation: &Operation, all: &[Operation]) -> Vec<Pattern> {
        let pattern = |words: Vec<String>| {
            let alike: Vec<&Operation> =
                all.iter().filter(|other| sent(other).contains(&words)).collect();
            // Retries carry the same data, so count only successes. A one-digit key with a
            // one-digit value matches too much to be unique.
            let is_unique = alike.iter().filter(|other| other.is_ok()).count() <= 1
                && (words.len() == 1 || words.iter().any(|word| word.len() > 1));
            let period_ns = if is_unique {
                alike.first().unwrap_or(&operation).invoke_time_ns()..=u64::MAX
            } else {
                operation.invoke_time_ns()
                    ..=operation
                        .completion()
                        .time_ns()
                        .unwrap_or(u64::MAX)
                        .saturating_add(MATCH_GRACE_NS)
            };
            Pattern { words, period_ns, is_unique }
        };
        sent(operation).into_iter().map(pattern).collect()
    }

    /// Returns the position of the last of the words in `text`, if it has them all.
    pub fn find(&self, text: &str) -> Option<usize> {
        self.words.iter().try_fold(0, |_, word| find_word(text, word))
    }
}

/// Returns the words of each value that an operation sends, after its key.
fn sent(operation: &Operation) -> Vec<Vec<String>> {
    let values: Vec<Vec<&Value>> = match (operation.value(), operation.value().as_sequence()) {
        (Value::Map(fields), _) => vec![fields.iter().map(|(_, value)| value).collect()],
        // The steps of a transaction, such as `[append, KEY, VALUE]`.
        (_, Some(steps @ [first, ..])) if first.as_sequence().is_some() => steps
            .iter()
            .filter_map(Value::as_sequence)
            .map(|step| step.iter().skip(1).collect())
            .collect(),
        // Of `[OLD, NEW]`, only the new value is stored and replicated.
        (_, Some([.., last])) => vec![vec![last]],
        (value, _) => vec![vec![value]],
    };
    let has_value = |parts: &Vec<&Value>| parts.last().is_some_and(|last| !last.is_nil());
    let is_word = |value: &&Value| value.as_int().is_some() || value.as_text().is_some();
    let words = |parts| {
        operation.key().into_iter().chain(parts).filter(is_word).map(Value::unquoted).collect()
    };
    values
        .into_iter()
        .filter(has_value)
        .map(words)
        .filter(|words: &Vec<String>| !words.is_empty())
        .collect()
}

/// Finds `word` where it is no part of a longer word, a time, an address or a hexadecimal ID. A
/// number may have a prefix, as in `key7`.
pub(super) fn find_word(text: &str, word: &str) -> Option<usize> {
    fn goes_on(mut beyond: impl Iterator<Item = char>, is_part: impl Fn(char) -> bool) -> bool {
        match beyond.next() {
            Some('.' | ':' | '-') => beyond.next().is_some_and(|next| next.is_ascii_digit()),
            next => next.is_some_and(is_part),
        }
    }
    let is_number = word.starts_with(|first: char| first.is_ascii_digit());
    // `$1` is a placeholder of SQL, and like `*1`, a length in the protocol of Redis.
    let is_prefix = |character: char| {
        if is_number {
            character.is_ascii_hexdigit() || "$*".contains(character)
        } else {
            character.is_alphanumeric()
        }
    };
    text.match_indices(word).map(|(at, _)| at).find(|&at| {
        !goes_on(text[..at].chars().rev(), is_prefix)
            && !goes_on(text[at + word.len()..].chars(), char::is_alphanumeric)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_found_only_where_it_stands_alone() {
        for text in [
            "order 54.",
            "order-54",
            "/charges/54 HTTP",
            r#"{"id":54}"#,
            "key54",
            "·54·",
            "[53,54]",
        ] {
            assert!(find_word(text, "54").is_some(), "{text}");
        }
        for text in ["154", "540", "00:54:01", "10.0.0.54", "54.2", "9f54-", "54ab", "$54"] {
            assert_eq!(find_word(text, "54"), None, "{text}");
        }
    }
}
