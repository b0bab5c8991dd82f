//! Reads the files that configure a run, within limits of size and nesting. They are here because
//! the list of faults is the lowest layer that has such a file.

use std::io::{self, ErrorKind};
use std::path::Path;

use labrys_stored::read_at_most;
use toml::de::{DeTable, DeValue};

/// The largest TOML file. A listed fault takes about 200 bytes, and nothing else comes near.
pub const MAX_TOML_BYTES: u64 = 8 << 20;

/// The deepest nesting of tables and arrays in TOML. A gate's faults need about ten levels.
pub const MAX_TOML_DEPTH: usize = 32;

/// The parser's own message quotes the whole line, which helps only if that is short.
const MAX_QUOTED_BYTES: usize = 2_000;

/// Reads the text of a TOML file that is safe to deserialize.
///
/// # Errors
/// It is unreadable, too large, or nested too deeply. The caller finds most other mistakes.
pub fn read_toml(path: &Path) -> io::Result<String> {
    let text = String::from_utf8(read_at_most(path, MAX_TOML_BYTES)?)
        .map_err(|_| invalid("it is not UTF-8 text. Is it the right file?".to_owned()))?;
    let at = |offset: usize, problem: &str| {
        let line = text.as_bytes()[..offset].iter().filter(|byte| **byte == b'\n').count() + 1;
        invalid(format!("line {line}: {problem}"))
    };
    let too_deep = format!("it is nested deeper than the limit of {MAX_TOML_DEPTH} levels");
    let problem = match DeTable::parse(&text) {
        Ok(table) => first_too_deep(table.get_ref()).map(|offset| at(offset, &too_deep)),
        Err(error) => {
            let offset = error.span().map_or(0, |span| span.start);
            // The parser has a limit too, but no type for that error.
            if error.message().contains("recurs") {
                Some(at(offset, &too_deep))
            } else if error.to_string().len() > MAX_QUOTED_BYTES {
                Some(at(offset, &format!("it is not TOML: {}", error.message())))
            } else {
                None
            }
        }
    };
    problem.map_or(Ok(text), Err)
}

/// Returns the offset of a value that is nested too deeply.
fn first_too_deep(table: &DeTable<'_>) -> Option<usize> {
    let mut pending: Vec<_> = table.values().map(|value| (value, 1)).collect();
    while let Some((value, depth)) = pending.pop() {
        if depth > MAX_TOML_DEPTH {
            return Some(value.span().start);
        }
        if let DeValue::Table(table) = value.get_ref() {
            pending.extend(table.values().map(|value| (value, depth + 1)));
        } else if let DeValue::Array(items) = value.get_ref() {
            pending.extend(items.iter().map(|item| (item, depth + 1)));
        }
    }
    None
}

fn invalid(problem: String) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, problem)
}
