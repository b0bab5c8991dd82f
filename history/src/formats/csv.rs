//! Tables with a header, whose rows are [`crate::record`]s. Commas, semicolons or tabs separate the cells.

use csv::{ReaderBuilder, StringRecord, Trim};

use super::FormatSpec;
use crate::diagnostic::Diagnostic;
use crate::edn::Parser;
use crate::json::parse_value;
use crate::read::Reader;
use crate::record::Interpreter;
use crate::value::without_colon;
use crate::{MAX_DEPTH, Text, Value, is_field_name};

pub(super) static SPEC: FormatSpec = FormatSpec {
    name: "csv",
    description: "a table with a header row, written by any program",
    example: "process,type,f,value",
    detect: Some(is_table),
    read,
};

fn header(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == b'\n').next().unwrap_or_default()
}

fn occurrences(line: &[u8], separator: u8) -> usize {
    memchr::memchr_iter(separator, line).count()
}

/// Returns the separator that is most frequent in the header.
fn separator(text: &[u8]) -> u8 {
    [b'\t', b';', b',']
        .into_iter()
        .max_by_key(|separator| occurrences(header(text), *separator))
        .unwrap_or(b',')
}

/// Returns whether the first line has at least three columns, one of them with a standard name.
fn is_table(text: &[u8]) -> bool {
    let separator = separator(text);
    let is_standard =
        |name: &[u8]| is_field_name(String::from_utf8_lossy(name).trim_matches(['"', ' ', '\r']));
    occurrences(header(text), separator) >= 2
        && header(text).split(|byte| *byte == separator).any(is_standard)
}

fn read(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    let start = reader.range.start;
    let text = &reader.utf8()?.as_bytes()[start..];
    let separator = separator(text);
    let mut table = ReaderBuilder::new().delimiter(separator).trim(Trim::Headers).from_reader(text);
    let header = table.headers().map_err(|error| diagnostic(&error, start))?.clone();
    check_quotes(&header, separator, start)?;
    let columns: Vec<Text> = header.iter().map(|name| without_colon(name).into()).collect();
    let (mut interpreter, mut row) = (Interpreter::default(), StringRecord::new());
    reader.places.extend(interpreter.places(&columns, reader.options));
    while table.read_record(&mut row).map_err(|error| diagnostic(&error, start))? {
        let offset = start + row.position().map_or(0, |position| position.byte() as usize);
        check_quotes(&row, separator, offset)?;
        let cells = trimmed(&row, &text[offset - start..]);
        let cells = columns.iter().zip(cells).filter(|(_, cell)| !cell.is_empty());
        let fields = cells.map(|(name, cell)| (name.clone(), value(cell))).collect();
        let record = interpreter
            .interpret(fields, reader.options)
            .map_err(|message| Diagnostic { offset, message })?;
        reader.push_record(record, offset)?;
    }
    Ok(())
}

/// Returns the cells of `row`, without the blanks around those that are not quoted. `text` begins with the row, or the line breaks before it.
fn trimmed<'r>(row: &'r StringRecord, text: &'r [u8]) -> impl Iterator<Item = &'r str> {
    let mut at = text.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
    row.iter().map(move |cell| {
        let has_quote = text.get(at) == Some(&b'"');
        // A quoted cell has two quotes around it, and doubles those inside it.
        let end = at + cell.len() + if has_quote { 2 + occurrences(cell.as_bytes(), b'"') } else { 0 };
        at = end + 1;
        if has_quote && text.get(end - 1) == Some(&b'"') { cell } else { cell.trim() }
    })
}

/// Fails if a quoted cell contains a line that could be a row: a stray quote would otherwise swallow operations.
fn check_quotes(row: &StringRecord, separator: u8, offset: usize) -> Result<(), Diagnostic> {
    let has_row = |cell: &str| {
        cell.lines().skip(1).any(|line| occurrences(line.as_bytes(), separator) + 1 >= row.len())
    };
    if row.iter().any(has_row) {
        return Err(Diagnostic::new(
            offset,
            "a quoted cell of this row contains further rows. Close or remove its quote",
        ));
    }
    Ok(())
}

fn diagnostic(error: &csv::Error, start: usize) -> Diagnostic {
    let message = match error.kind() {
        csv::ErrorKind::UnequalLengths { expected_len, len, .. } => {
            format!("expected a row of {expected_len} cells, as the header has, found {len}")
        }
        _ => format!("expected a table: {error}"),
    };
    Diagnostic::new(start + error.position().map_or(0, |position| position.byte() as usize), message)
}

/// Parses a cell as JSON or EDN. Anything else is a string.
fn value(cell: &str) -> Value {
    let value = match cell {
        // The spellings of null in SQL, Clojure, Python, Go and PostgreSQL's COPY.
        "null" | "NULL" | "nil" | "None" | "<nil>" | r"\N" => Some(Value::Nil),
        "true" | "True" | "TRUE" => Some(Value::Bool(true)),
        "false" | "False" | "FALSE" => Some(Value::Bool(false)),
        _ if cell.starts_with(['[', '{', ':', '"']) || cell.starts_with("#{") => {
            let exact = with_exact_decimals(cell);
            // Python quotes the strings of a list with apostrophes.
            let python = || if cell.contains('"') { None } else { parse_value(&exact.replace('\'', "\"")) };
            parse_value(&exact).or_else(python).or_else(|| edn(&exact))
        }
        _ if is_lossy_decimal(cell) => None,
        // Exponents are not accepted, so that a hexadecimal ID such as 12e4 stays a string.
        _ if cell.bytes().all(|byte| byte.is_ascii_digit() || b"-.".contains(&byte)) => parse_value(cell),
        _ => None,
    };
    value.unwrap_or_else(|| Value::string(cell))
}

/// Returns whether `word` is a decimal that a float would not print back, such as `1.10`. As a float, it would equal other words.
fn is_lossy_decimal(word: &str) -> bool {
    word.contains('.')
        && word.bytes().all(|byte| byte.is_ascii_digit() || b"-.".contains(&byte))
        && word.parse::<f64>().is_ok_and(|number| format!("{number:?}") != word)
}

/// Quotes the lossy decimals in JSON or EDN, so that they mean the same there as in a cell of their own.
fn with_exact_decimals(cell: &str) -> String {
    let is_delimiter = |c: char| c.is_whitespace() || ",:[]{}()\"".contains(c);
    let (mut exact, mut is_in_string) = (String::with_capacity(cell.len()), false);
    for piece in cell.split_inclusive(is_delimiter) {
        let word = piece.trim_end_matches(is_delimiter);
        if !is_in_string && is_lossy_decimal(word) {
            exact.extend(["\"", word, "\"", &piece[word.len()..]]);
        } else {
            exact.push_str(piece);
        }
        let is_escaped = (word.len() - word.trim_end_matches('\\').len()) % 2 == 1;
        is_in_string ^= piece.ends_with('"') && !is_escaped;
    }
    exact
}

/// Parses a cell that is one EDN value and nothing else. EDN would take the end of `[1];a` for a comment.
fn edn(cell: &str) -> Option<Value> {
    let mut parser = Parser::new(cell, 0);
    let value = parser.value(MAX_DEPTH).ok()?;
    (parser.offset() == cell.len()).then_some(value)
}
