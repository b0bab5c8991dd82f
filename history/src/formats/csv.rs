//! Tables with a header, whose rows are [`crate::record`]s. Commas, semicolons or tabs separate the cells.

use std::collections::BTreeMap;

use csv::{ReaderBuilder, StringRecord, Trim};
use rustc_hash::{FxHashMap, FxHashSet};

use super::FormatSpec;
use crate::diagnostic::Diagnostic;
use crate::edn::Parser;
use crate::functions::{mapped, needs_argument, only_returns};
use crate::json::parse_value;
use crate::read::Reader;
use crate::record::{Interpreter, Role};
use crate::results::Places;
use crate::value::without_colon;
use crate::{MAX_DEPTH, Outcome, ReadOptions, Text, Value, is_field_name};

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
    let open = || ReaderBuilder::new().delimiter(separator).trim(Trim::Headers).from_reader(text);
    let mut table = open();
    let header = table.headers().map_err(|error| diagnostic(&error, start))?.clone();
    check_quotes(&header, separator, start)?;
    let columns: Vec<Text> = header.iter().map(|name| without_colon(name).into()).collect();
    let (mut interpreter, mut row, options) = (Interpreter::default(), StringRecord::new(), reader.options);
    let roles: Vec<Option<Role>> = columns.iter().map(|name| interpreter.role(name, options)).collect();
    // A read may have its result in `value`.
    let has = |role| roles.contains(&Some(role));
    reader.places.extend(Places {
        argument: has(Role::Value),
        result: has(Role::Value) || has(Role::Result),
        expected: has(Role::Expected) || has(Role::From),
        new: false,
    });
    let ambiguous = ambiguous_cells(open(), &roles, options);
    while table.read_record(&mut row).map_err(|error| diagnostic(&error, start))? {
        let offset = start + row.position().map_or(0, |position| position.byte() as usize);
        check_quotes(&row, separator, offset)?;
        let mut fields = Vec::with_capacity(columns.len());
        for (column, cell) in trimmed(&row, &text[offset - start..]).enumerate() {
            if ambiguous.contains(cell) && uses(&row, &roles, options)[column] != Use::Other {
                fields.push((columns[column].clone(), Value::Symbol(cell.into())));
            } else if !cell.is_empty() {
                fields.push((columns[column].clone(), read_cell(cell)));
            }
        }
        let record =
            interpreter.interpret(fields, options).map_err(|message| Diagnostic { offset, message })?;
        reader.push_record(record, offset)?;
    }
    Ok(())
}

/// Whether a cell holds data that the system stores, and which way that data went.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    Sent,
    Seen,
    Other,
}

/// Returns the use of each cell of `row`.
fn uses(row: &StringRecord, roles: &[Option<Role>], options: &ReadOptions) -> Vec<Use> {
    let cell = |role| Some(without_colon(row[roles.iter().position(|other| *other == Some(role))?].trim()));
    let f = mapped(cell(Role::F).unwrap_or_default(), options);
    let is_invocation = cell(Role::Type).map(|kind| options.outcome(&kind.into()) == Some(Outcome::Invoke));
    let argument = if is_invocation == Some(false) { Use::Seen } else { Use::Sent };
    let has_parts =
        f == "transfer" || f == "cas" && (cell(Role::Expected).is_none() || cell(Role::New).is_some());
    let of_role = |role: &Option<Role>| match role {
        _ if options.literal => Use::Other,
        Some(Role::Key) if cell(Role::Key).is_some_and(|key| !read_cell(key).is_nil()) => argument,
        Some(Role::Value) if needs_argument(f) && !has_parts => argument,
        Some(Role::New | Role::To) if f == "cas" => argument,
        Some(Role::Expected | Role::From) if f == "cas" => Use::Seen,
        Some(Role::Result) if only_returns(f) && is_invocation != Some(true) => Use::Seen,
        Some(Role::Value)
            if only_returns(f) && is_invocation != Some(true) && cell(Role::Result).is_none() =>
        {
            Use::Seen
        }
        _ => Use::Other,
    };
    roles.iter().map(of_role).collect()
}

/// Returns the spellings of each value that is sent, and that the table spells in several ways, such as `[a,b]` and `[a b]`, or `nil` and
/// an empty cell. These may be different texts, so they are read as symbols, which only the loose comparison parses.
fn ambiguous_cells(
    mut table: csv::Reader<&[u8]>,
    roles: &[Option<Role>],
    options: &ReadOptions,
) -> FxHashSet<String> {
    let mut cells: BTreeMap<String, bool> = BTreeMap::new();
    for row in table.records().map_while(Result::ok) {
        for (cell, used) in row.iter().map(str::trim).zip(uses(&row, roles, options)) {
            if used != Use::Other && !cell.is_empty() {
                *cells.entry(cell.to_owned()).or_default() |= used == Use::Sent;
            }
        }
    }
    let sent: FxHashMap<Value, &String> =
        cells.iter().filter(|(_, is_sent)| **is_sent).map(|(cell, _)| (read_cell(cell), cell)).collect();
    let mut ambiguous = FxHashSet::default();
    for (cell, is_sent) in &cells {
        let value = read_cell(cell);
        let Some(&other) = sent.get(&value) else { continue };
        // A system may return JSON in another layout, and 1 as 1.0.
        let is_reformatted = || !is_sent && parse_value(cell).is_some() && parse_value(other).is_some();
        let is_ambiguous = if value.is_nil() { *is_sent } else { cell != other && !is_reformatted() };
        if is_ambiguous {
            ambiguous.extend([cell.clone(), other.clone()]);
        }
    }
    ambiguous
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

/// Parses a cell of a table as JSON or EDN. Anything else is a string.
#[must_use]
pub fn read_cell(cell: &str) -> Value {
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
