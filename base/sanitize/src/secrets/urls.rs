//! Finds the passwords of URLs.

use std::ops::Range;

use memchr::memmem;

/// How far after `://` a password is sought. Browsers have long had this limit for a whole URL.
const MAX_URL_BYTES: usize = 2_048;

/// Returns the positions of the passwords in `scheme://user:password@host` and
/// `scheme://host?password=…`.
pub(super) fn url_passwords(bytes: &[u8]) -> impl Iterator<Item = Range<usize>> {
    memmem::find_iter(bytes, "://").flat_map(move |separator| {
        let start = separator + 3;
        // A quote or a backslash ends the URL, so that masking cannot break the JSON or XML around
        // it.
        let ends_url = |byte: &u8| *byte <= b' ' || b"\"\\<>`".contains(byte);
        let url = &bytes[start..bytes.len().min(start + MAX_URL_BYTES)];
        let url = url.split(ends_url).next().unwrap_or_default();
        let found = [password_before_host(url), password_in_query(url)].into_iter().flatten();
        found
            .filter(|range| !range.is_empty())
            .map(move |range| start + range.start..start + range.end)
    })
}

fn password_before_host(url: &[u8]) -> Option<Range<usize>> {
    let authority = url.split(|byte| *byte == b'/').next()?;
    let end = memchr::memrchr(b'@', authority)?;
    Some(memchr::memchr(b':', &authority[..end])? + 1..end)
}

fn password_in_query(url: &[u8]) -> Option<Range<usize>> {
    let start = memmem::find(url, b"password=")? + "password=".len();
    let length = url[start..].iter().take_while(|byte| !b"&;'".contains(byte)).count();
    Some(start..start + length)
}

/// Returns the position up to which the passwords in `bytes` are known, whatever may follow. That
/// is the start of the last word, unless the word is too long for one URL.
pub(super) fn start_of_unfinished_word(bytes: &[u8]) -> usize {
    let earliest = bytes.len().saturating_sub(MAX_URL_BYTES + "://".len());
    if let Some(blank) = bytes[earliest..].iter().rposition(|byte| *byte <= b' ') {
        return earliest + blank + 1;
    }
    // Do not part a password from the `://` by which it is recognized.
    let before = earliest.saturating_sub(MAX_URL_BYTES + "://".len());
    let window = &bytes[before..bytes.len().min(earliest + "//".len())];
    memmem::rfind(window, b"://").map_or(earliest, |separator| before + separator)
}
