//! Compose's `.env` and `env_file`, and the other files that a project names.
//!
//! The crate `dotenvy` reads another dialect: it has no `${NAME:-default}`, refuses `A=two words`,
//! and takes its references from the environment of the process alone.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

use super::interpolate::{Interpolator, Lookup};

/// Maximum size of a Compose file, an env file or a Dockerfile. Large real ones have 50 KiB.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// Variables, by name.
pub(super) type Values = BTreeMap<String, String>;

/// How the lines of an env file are read.
#[derive(Clone, Copy)]
pub(super) enum Format {
    /// With quotes, comments and references.
    DotEnv,
    /// Whatever follows the `=` is the value.
    Raw,
}

/// Reads a file that the user has named, which may be a pipe.
pub(super) fn read_stream(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        let limit = MAX_FILE_BYTES >> 20;
        return Err(io::Error::other(format!("it is larger than the limit of {limit} MiB")));
    }
    Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned())
}

/// Reads a file that another file names.
pub(super) fn read(path: &Path) -> io::Result<String> {
    if path.metadata()?.file_type().is_fifo() {
        return Err(io::Error::other("it is a pipe, which may never end. Use a file"));
    }
    read_stream(path)
}

/// Adds the variables of an env file to `values`. A reference is looked up with `outer` first, and
/// then among the `values`.
pub(super) fn parse(
    text: &str,
    format: Format,
    values: &mut Values,
    outer: Lookup<'_>,
    interpolator: &Interpolator,
) -> Result<(), String> {
    interpolator.pay(text.len())?;
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let start = text.len() - rest.len();
        let at_line = |problem| format!("line {}: {problem}", text[..start].split('\n').count());
        if rest.starts_with('#') {
            take_line(&mut rest);
        } else {
            let (name, value) = match format {
                Format::DotEnv => {
                    let lookup = |name: &str| outer(name).or_else(|| values.get(name).cloned());
                    take_statement(&mut rest, &lookup, interpolator).map_err(at_line)?
                }
                Format::Raw => {
                    let line = take_line(&mut rest);
                    let line = line.strip_suffix('\r').unwrap_or(line);
                    line.split_once('=').map_or((line, None), |(a, b)| (a, Some(b.to_owned())))
                }
            };
            if let Some(value) = value.or_else(|| outer(name)) {
                values.insert(name.to_owned(), value);
            }
        }
        rest = rest.trim_start();
    }
    Ok(())
}

fn take_line<'a>(rest: &mut &'a str) -> &'a str {
    let line;
    (line, *rest) = rest.split_once('\n').unwrap_or((rest, ""));
    line
}

/// Takes `NAME=VALUE`, `NAME: VALUE` or `NAME` from the start of `rest`.
fn take_statement<'a>(
    rest: &mut &'a str,
    lookup: Lookup<'_>,
    interpolator: &Interpolator,
) -> Result<(&'a str, Option<String>), String> {
    let is_blank = |c: char| c.is_whitespace() && c != '\n';
    let exported = rest.strip_prefix("export").filter(|after| after.starts_with(is_blank));
    let statement = exported.unwrap_or(rest);
    let (name, after) =
        statement.split_at(statement.find(['=', ':', '\n']).unwrap_or(statement.len()));
    let name = name.trim();
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
        return Err("expected NAME=VALUE, with letters, digits and `_` in the name".to_owned());
    }
    let Some(value) = after.strip_prefix(['=', ':']) else {
        *rest = after;
        return Ok((name, None));
    };
    *rest = value.trim_start_matches(is_blank);
    let value = match rest.chars().next() {
        Some('\'') => take_quoted(rest, '\'')?,
        Some('"') => interpolator.text(&unescape(&take_quoted(rest, '"')?), lookup)?,
        _ => {
            let line = take_line(rest);
            let value = line.split_once(" #").map_or(line, |(value, _comment)| value);
            interpolator.text(value.trim_end(), lookup)?
        }
    };
    Ok((name, Some(value)))
}

/// Takes the text between two quotes from the start of `rest`. Only a quote loses its backslash.
fn take_quoted(rest: &mut &str, quote: char) -> Result<String, String> {
    let mut value = String::new();
    let mut letters = rest[1..].chars();
    while let Some(letter) = letters.next() {
        if letter == quote {
            *rest = letters.as_str();
            return Ok(value);
        }
        if letter == '\\' {
            let Some(escaped) = letters.next() else { break };
            if escaped != quote {
                value.push('\\');
            }
            value.push(escaped);
        } else {
            value.push(letter);
        }
    }
    Err(format!("the closing {quote} is missing"))
}

/// Replaces the escapes of a value in double quotes. The result is yet to be interpolated.
fn unescape(mut text: &str) -> String {
    let mut result = String::new();
    while let Some((before, after)) = text.split_once('\\') {
        result.push_str(before);
        let replacement = match after.chars().next() {
            Some('a') => "\x07",
            Some('b') => "\x08",
            Some('f') => "\x0c",
            Some('n') => "\n",
            Some('r') => "\r",
            Some('t') => "\t",
            Some('v') => "\x0b",
            Some('"') => "\"",
            Some('\\') => "\\",
            Some('$') => "$$",
            Some('0') => {
                // Three octal digits follow. If they do not, Compose drops the zero.
                let digits = after.get(1..4).filter(|digits| !digits.starts_with('+'));
                if let Some(byte) = digits.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
                    result.push(byte.into());
                    text = &after[4..];
                    continue;
                }
                "\\"
            }
            _ => {
                result.push('\\');
                text = after;
                continue;
            }
        };
        result.push_str(replacement);
        text = &after[1..];
    }
    result + text
}
