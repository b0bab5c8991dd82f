//! Limits on the lines of JSON with which users' programs reply.

/// The deepest that arrays and objects may nest in a reply. Its values end up a few levels deeper
/// in histories and verdicts, whose readers stop at 128.
pub const MAX_NESTING: usize = 100;

/// Fails if a reply nests deeper than [`MAX_NESTING`]. It need not be valid JSON. O(its length).
///
/// # Errors
/// The error completes a sentence about the program.
pub fn check_nesting(reply: &[u8]) -> Result<(), String> {
    let mut depth: usize = 0;
    let mut is_in_string = false;
    let mut bytes = reply.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => _ = bytes.next(),
            _ if is_in_string => {}
            b'[' | b'{' if depth == MAX_NESTING => {
                return Err(format!(
                    "printed a line that is nested deeper than the limit of {MAX_NESTING} levels. \
                     Flatten the value, or send it as a string"
                ));
            }
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_open_brackets_outside_strings_count() {
        let fits = |reply: String| check_nesting(reply.as_bytes()).is_ok();
        assert!(fits("[".repeat(MAX_NESTING)) && !fits("[".repeat(MAX_NESTING) + "{"));
        assert!(fits("[{}]".repeat(999)) && fits("]".repeat(999)));
        assert!(fits(format!(r#""\"{}""#, "[".repeat(999))));
        assert!(!fits(format!(r#""\\"{}"#, "[".repeat(999))));
    }
}
