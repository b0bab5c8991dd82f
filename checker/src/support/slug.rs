//! What stays the same in a line of a log when its cause recurs.

/// A slug becomes part of a file's name.
const MAX_BYTES: usize = 80;

const DATES: &str =
    "jan feb mar apr may jun jul aug sep oct nov dec mon tue wed thu fri sat sun am pm";

/// Returns the words of a message, such as `fatal-wal-checksum-wrong`, without its numbers, IDs,
/// dates and directories.
///
/// A long slug is cut, and ends with a checksum of the whole. So messages that differ only in their
/// last word stay apart.
#[must_use]
pub fn slug(message: &str) -> String {
    let message = message.to_lowercase();
    let tokens = message.split(|c: char| c.is_whitespace() || "\"'`,=()[]{}<>".contains(c));
    let words: Vec<&str> = tokens.flat_map(words_of).collect();
    let whole = words.join("-");
    if whole.len() <= MAX_BYTES {
        return whole;
    }
    let ends = whole.match_indices('-').map(|(position, _)| position + 1);
    let end = ends.take_while(|end| *end <= MAX_BYTES).last().unwrap_or(0);
    format!("{}{:08x}", &whole[..end], crc32c::crc32c(whole.as_bytes()))
}

fn words_of(token: &str) -> impl Iterator<Item = &str> {
    // The directory of a run differs each time.
    let token = match token.trim_end_matches(['/', ':']).rsplit_once('/') {
        Some((_, file)) if token.starts_with('/') || token.contains(":/") => file,
        _ => token,
    };
    let has_digits = token.contains(char::is_numeric);
    token.split(|c: char| !c.is_alphanumeric()).filter_map(move |word| {
        // Of `crc32`, this keeps `crc`.
        let word = word.trim_end_matches(char::is_numeric);
        let may_be_of_number = word.len() < 3 || word.chars().all(|c| c.is_ascii_hexdigit());
        let is_number = word.contains(char::is_numeric) || has_digits && may_be_of_number;
        let is_date = DATES.split(' ').any(|date| date == word);
        (!word.is_empty() && !is_number && !is_date).then_some(word)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_varies_between_runs_is_left_out() {
        for (message, expected) in [
            ("Tue Dec 29 FATAL wal 0x7f checksum wrong", "fatal-wal-checksum-wrong"),
            ("panicked at src/wal.rs:10:5", "panicked-at-src-wal"),
            ("2030-03-17T17:46:41Z n2: crc32 of 'x' wrong after 5ms", "crc-of-x-wrong-after"),
            ("no job 3fa85f64-face-4562-b3fc-2c963f66afa6", "no-job"),
            ("cannot open '/tmp/runs/shrinking-AbCdEf/n1/data/wal'", "cannot-open-wal"),
        ] {
            assert_eq!(slug(message), expected);
        }
    }

    #[test]
    fn long_messages_that_differ_at_the_end_stay_apart() {
        let [one, other] =
            ["lost", "torn"].map(|end| slug(&format!("{} {end}", "größer ".repeat(99))));
        assert!(one != other && one.len() < 100, "{one} {other}");
    }
}
