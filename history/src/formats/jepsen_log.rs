//! Jepsen's logs, with one event per line: process, type, function, value and an optional error,
//! separated by tabs or spaces.
//!
//! - `history.txt` contains only such lines: `3<TAB>:invoke<TAB>:read<TAB>nil`.
//! - In `jepsen.log` they follow the logger's name, `jepsen.util` or `jepsen.print`. Other loggers'
//!   lines are metadata.
//!
//! All columns are EDN, except that errors and the nemesis's values may be plain text. If the value
//! of a client's `:fail` or `:info` is a keyword, such as `:timed-out`, that keyword is read as the
//! operation's error. There are no times and no indices.

use memchr::memmem;

use crate::diagnostic::Diagnostic;
use crate::edn::{Parser, is_observation};
use crate::event::process;
use crate::foreign::{ForeignEvent, Recorded};
use crate::names::Names;
use crate::reader::Reader;
use crate::{EventKind, MAX_DEPTH, Value, read_value};

pub(super) fn read(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    let text = reader.utf8()?;
    let names = Names::default();
    let mut start = reader.range.start;
    for line in text[start..].split('\n') {
        let end = start + line.len();
        if let Some(column) = operation_start(line) {
            reader.batch.push_event(operation(&text[..end], start + column, &names)?, start)?;
        } else if resembles_operation(line) {
            let message = "expected an operation at the start of the line, or after `jepsen.util` \
                or `jepsen.print`";
            return Err(Diagnostic::new(start, message));
        }
        start = end + 1;
    }
    Ok(())
}

/// The loggers that print operations. Jepsen has used `jepsen.print` since 2026.
const LOGGERS: [&str; 2] = ["jepsen.util", "jepsen.print"];

/// Returns whether `text` names one of Jepsen's loggers, or its first line is an operation. A run
/// that died during its set-up has logged no operation.
pub(super) fn is_log(text: &[u8]) -> bool {
    let is_blank = |line: &&[u8]| line.iter().all(u8::is_ascii_whitespace);
    let first = text.split(|byte| *byte == b'\n').find(|line| !is_blank(line)).unwrap_or_default();
    let is_operation = std::str::from_utf8(first).is_ok_and(is_bare_operation);
    is_operation
        || LOGGERS
            .iter()
            .chain(&["jepsen.core"])
            .any(|logger| memmem::find(text, logger.as_bytes()).is_some())
}

/// Returns whether a line contains an event type followed by a keyword, as in `:ok :read`. Skipping
/// such a line might drop an event.
fn resembles_operation(line: &str) -> bool {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let is_type = |word: &str| word.strip_prefix(':').and_then(EventKind::named).is_some();
    // Jepsen's analysis prints maps that contain `:type :ok :f …`. Those lines are not events, so
    // exclude them.
    words
        .windows(3)
        .any(|words| !words[0].ends_with(":type") && is_type(words[1]) && words[2].starts_with(':'))
}

/// Parses the operation from `start` to the end of `line`. The slice includes the text before the
/// line, so that the parser's offsets are offsets in the file.
fn operation(line: &str, start: usize, names: &Names) -> Result<ForeignEvent, Diagnostic> {
    let mut parser = Parser::new(line, start);
    let expected = "a process: an integer from 0, or a keyword";
    let (offset, name) = part(&mut parser, expected)?;
    let process = process(&name, names).ok_or_else(|| wrong(offset, expected, &name))?;
    let kind = match part(&mut parser, "a type")? {
        (_, Value::Keyword(name)) if EventKind::named(&name).is_some() => EventKind::named(&name),
        (offset, found) => return Err(wrong(offset, ":invoke, :ok, :fail or :info", &found)),
    };
    let f = match part(&mut parser, "a function")? {
        (_, Value::Keyword(name)) => Some(names.intern(&name)),
        (_, Value::Nil) => None,
        // `jepsen.nemesis/f-map` makes functions such as `[:primary :kill]`.
        (_, f @ Value::Vector(_)) => Some(names.intern(&f.to_string())),
        (_, Value::String(name)) => Some(names.intern(&name)),
        (offset, found) => return Err(wrong(offset, "a function: a keyword", &found)),
    };
    let before_value = parser.offset();
    let (value, error) = match part(&mut parser, "a value") {
        // If more text follows the value in its tab-separated column, the column is plain text,
        // which extends to the next tab.
        Ok((start, _))
            if line[..start].ends_with('\t')
                && !line[parser.offset()..]
                    .split('\t')
                    .next()
                    .unwrap_or_default()
                    .trim()
                    .is_empty() =>
        {
            let end = line[start..].find('\t').map_or(line.len(), |length| start + length);
            (Value::string(line[start..end].trim_end()), rest_of_line(line, end))
        }
        Ok((_, value)) => (value, rest_of_line(line, parser.offset())),
        Err(_) if !process.is_client() => {
            (rest_of_line(line, before_value).unwrap_or_default(), None)
        }
        Err(error) => return Err(error),
    };
    if let Some(omission) = parser.omission_since(before_value)
        && is_observation(Some(&process), kind)
    {
        return Err(omission);
    }
    let value_is_error = process.is_client()
        && matches!(kind, Some(EventKind::Fail | EventKind::Info))
        && error.is_none()
        && matches!(value, Value::Keyword(_));
    let (value, error) = if value_is_error { (Value::Nil, Some(value)) } else { (value, error) };
    Ok(ForeignEvent {
        process: Some(process),
        kind,
        f,
        value,
        error,
        recorded: Recorded::value(true),
        ..ForeignEvent::default()
    })
}

/// Parses the rest of the line as one EDN value, or else as a string.
fn rest_of_line(line: &str, offset: usize) -> Option<Value> {
    let rest = line[offset..].trim();
    if rest.is_empty() {
        return None;
    }
    Some(read_value(rest).unwrap_or_else(|_| Value::string(rest)))
}

/// Parses the next column, and returns it with its offset.
fn part(parser: &mut Parser<'_>, expected: &str) -> Result<(usize, Value), Diagnostic> {
    if parser.peek_or_end(MAX_DEPTH)?.is_none() {
        let message = format!("expected {expected}, found the end of the line");
        return Err(Diagnostic::new(parser.offset(), message));
    }
    parser.value_and_start()
}

fn wrong(offset: usize, expected: &str, found: &Value) -> Diagnostic {
    Diagnostic::new(offset, format!("expected {expected}, found `{found}`"))
}

/// Returns the byte offset in `line` at which its operation starts, if it has one. That is either
/// 0, or the position after the logger's name and an optional dash or colon.
fn operation_start(line: &str) -> Option<usize> {
    let Some((_, rest)) = LOGGERS.iter().find_map(|logger| line.split_once(logger)) else {
        return is_bare_operation(line).then_some(0);
    };
    let mut rest = rest.trim_start();
    if let Some(after) = rest.strip_prefix(['-', ':'])
        && after.starts_with(char::is_whitespace)
    {
        rest = after.trim_start();
    }
    rest.starts_with(is_start_of_process).then_some(line.len() - rest.len())
}

/// Returns whether a line starts with a process and a keyword.
fn is_bare_operation(line: &str) -> bool {
    line.starts_with(is_start_of_process)
        && line.split_ascii_whitespace().nth(1).is_some_and(|word| word.starts_with(':'))
}

fn is_start_of_process(first: char) -> bool {
    first.is_ascii_digit() || first == ':' || first == '-'
}
