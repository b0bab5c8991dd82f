//! Reads and writes the lines of the control protocol.

use std::io::{self, BufRead, Read as _, Write};

use serde::Serialize;

/// The longest line of a program. A longer text can be sent as several notes.
const MAX_LINE_BYTES: u64 = 16 << 20;

/// How much of a malformed line a message quotes.
const QUOTED_CHARS: usize = 200;

/// Returns the next line, or `None` at the end of the input.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] if it is too long or not JSON.
pub(super) fn read(input: &mut impl BufRead) -> io::Result<Option<serde_json::Value>> {
    let invalid = |problem: String| io::Error::new(io::ErrorKind::InvalidData, problem);
    let mut line = Vec::new();
    if input.take(MAX_LINE_BYTES + 1).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    if line.len() as u64 > MAX_LINE_BYTES {
        let limit = MAX_LINE_BYTES >> 20;
        return Err(invalid(format!("it sent a line above the limit of {limit} MiB")));
    }
    serde_json::from_slice(&line).map(Some).map_err(|error| {
        let text = String::from_utf8_lossy(&line);
        let quoted: String = text.trim_end().chars().take(QUOTED_CHARS).collect();
        invalid(format!("it sent `{quoted}`, which is not JSON ({error}). Log to standard error"))
    })
}

pub(super) fn write(mut output: impl Write, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    output.write_all(&line)
}
