//! Tables with a header, whose rows are [`crate::record`]s. Blank rows are skipped.

use std::borrow::Cow;

use csv::{ReaderBuilder, StringRecord, Trim};

use super::Format;
use super::table::Table;
use crate::diagnostic::{Diagnostic, visible};
use crate::edn::plain_integer;
use crate::json::parse_value;
use crate::names::{Names, constant};
use crate::reader::Reader;
use crate::record::{FieldKind, Interpreter, Record};
use crate::value::without_colon;
use crate::{Column, MAX_DEPTH, OpenCell, Value};

/// The spellings of null in SQL, Clojure, Python, Go and PostgreSQL's COPY.
pub const NULL_WORDS: [&str; 5] = ["NULL", "nil", "None", "<nil>", r"\N"];

/// How spreadsheets and Python write a boolean. In data these are texts, which a system may store.
pub const BOOLEAN_WORDS: [&str; 4] = ["TRUE", "FALSE", "True", "False"];

/// Notices a table in which a spreadsheet has changed `true` to `TRUE`, but not within brackets.
#[derive(Default)]
struct Booleans {
    has_word: bool,
    has_nested: bool,
}

impl Booleans {
    fn add(&mut self, value: &Value) -> Result<(), String> {
        fn has_boolean(value: &Value) -> bool {
            matches!(value, Value::Bool(_))
                || value.as_sequence().is_some_and(|elements| elements.iter().any(has_boolean))
        }
        self.has_word |= value.as_text().is_some_and(|text| BOOLEAN_WORDS.contains(&text));
        self.has_nested |= value.as_sequence().is_some() && has_boolean(value);
        if self.has_word && self.has_nested {
            return Err("the table has cells like TRUE, which is a text, and like [true], which \
                        holds a boolean. Write booleans as true and false"
                .to_owned());
        }
        Ok(())
    }
}

fn occurrences(line: &[u8], separator: u8) -> usize {
    memchr::memchr_iter(separator, line).count()
}

pub(super) fn read(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    let text = reader.utf8()?.as_bytes();
    let Table { start, separator, .. } = Table::of(&text[reader.range.start..]);
    let start = reader.range.start + start;
    let text = &text[start..];
    let mut table = ReaderBuilder::new()
        .delimiter(separator)
        .trim(Trim::Headers)
        .flexible(true)
        .from_reader(text);
    let header = table.headers().map_err(|error| diagnostic(&error, start))?.clone();
    check_quotes(&header, separator, start)?;
    let mut interpreter = Interpreter::new(Format::Csv, reader.options, reader.used);
    let mut row = StringRecord::new();
    let mut bindings = vec![None; header.len()];
    let mut has_integers = vec![None; header.len()];
    let mut booleans = Booleans::default();
    let mut widest_bytes = 0;
    let mut last_row = None;
    while table.read_record(&mut row).map_err(|error| diagnostic(&error, start))? {
        // The parser's position is where the previous row has ended.
        let after = row.position().map_or(0, |position| position.byte() as usize);
        let breaks = text[after..].iter().take_while(|byte| matches!(byte, b'\r' | b'\n'));
        let offset = start + after + breaks.count();
        if row.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        check_shape(&row, &header, separator, offset)?;
        check_quotes(&row, separator, offset)?;
        let mut error = |message| reader.batch.refuse(offset, message);
        let mut record = Record::default();
        for (column, (name, cell)) in
            header.iter().map(without_colon).zip(trimmed(&row, &text[offset - start..])).enumerate()
        {
            let binding = *bindings[column].get_or_insert_with(|| interpreter.binding(name));
            let role = binding.role();
            let value = read_cell_as(cell, role, &interpreter.names).map_err(&mut error)?;
            if role.is_some_and(FieldKind::is_data) {
                booleans.add(&value).map_err(&mut error)?;
            }
            let is_integer = matches!(value, Value::Int(_));
            if matches!(role, Some(FieldKind::Key | FieldKind::Value))
                && value.as_int().is_some()
                && *has_integers[column].get_or_insert(is_integer) != is_integer
            {
                return Err(error(format!(
                    "`{}` has cells like 1 and like 1.0, which may be one number or two texts",
                    visible(name)
                )));
            }
            interpreter.add_bound(&mut record, name, binding, value).map_err(&mut error)?;
        }
        reader.batch.push_record(interpreter.interpret(&mut record), offset)?;
        let cell = row.iter().next_back().unwrap_or_default();
        widest_bytes = widest_bytes.max(cell.len());
        let end = start + table.position().byte() as usize;
        if end == reader.range.end && !matches!(text.last(), Some(b'\n' | b'\r')) {
            last_row = Some((offset, cell.trim_start().to_owned()));
        }
    }
    let Some((row, cell)) = last_row else { return Ok(()) };
    let end = reader.range.end;
    reader.warn(end, "the last row has no line break, so it may be cut off");
    let name = without_colon(header.iter().next_back().unwrap_or_default());
    let column = match interpreter.binding(name).role() {
        Some(role) => Column::of(role),
        // A spreadsheet may add empty columns.
        None if name.is_empty() => None,
        None if reader.options.ignores(name) && !reader.options.model_reads(name) => None,
        None => Some(Column::Extra),
    };
    let is_in_quotes = occurrences(&text[row - start..], b'"') % 2 == 1;
    let is_closed = !is_in_quotes && matches!(text.last(), Some(b'"' | b']' | b'}'));
    if let Some(column) = column
        && !is_closed
    {
        let events = Vec::new();
        let open = OpenCell { text: cell, column, widest_bytes, is_in_quotes, row, end, events };
        reader.source.open_cells.push(open);
    }
    Ok(())
}

/// Parses a cell of a column with this role. In data, a word for null becomes a symbol, which is
/// null only if the comparison is loose.
fn read_cell_as(cell: &str, role: Option<FieldKind>, names: &Names) -> Result<Value, String> {
    let is_data = role.is_some_and(FieldKind::is_data);
    match read_cell(cell, names) {
        number @ Value::Int(_) => Ok(number),
        word if role == Some(FieldKind::Key) && cell.chars().all(char::is_alphabetic) => Ok(word),
        _ if NULL_WORDS.contains(&cell) => {
            Ok(if is_data { Value::Symbol(cell.into()) } else { Value::Nil })
        }
        Value::String(_) if is_data && resembles_collection(cell) => Err(format!(
            "expected JSON in a cell with brackets, found {}. A text needs JSON's quotes there, \
             and a value is nested at most {MAX_DEPTH} deep",
            visible(cell)
        )),
        Value::String(_) if !is_data && BOOLEAN_WORDS.contains(&cell) => {
            Ok(Value::Bool(cell.starts_with('T')))
        }
        value => Ok(value),
    }
}

/// Returns whether Python, Go or Clojure could have printed a collection as this cell.
fn resembles_collection(cell: &str) -> bool {
    cell.trim_start_matches('#').starts_with(['[', '{']) && cell.ends_with([']', '}'])
}

/// Returns the cells of `row`, without the blanks around those that are not quoted. `text` begins
/// with the row.
fn trimmed<'r>(row: &'r StringRecord, text: &'r [u8]) -> impl Iterator<Item = &'r str> {
    let mut at = 0;
    row.iter().map(move |cell| {
        let has_quote = text.get(at) == Some(&b'"');
        // A quoted cell has two quotes around it, and doubles those inside it.
        let end =
            at + cell.len() + if has_quote { 2 + occurrences(cell.as_bytes(), b'"') } else { 0 };
        at = end + 1;
        if has_quote && text.get(end - 1) == Some(&b'"') { cell } else { cell.trim() }
    })
}

/// Fails if a quoted cell contains a line that could be a row: a stray quote would otherwise
/// swallow operations.
fn check_quotes(row: &StringRecord, separator: u8, offset: usize) -> Result<(), Diagnostic> {
    let has_row = |cell: &str| {
        cell.lines().skip(1).any(|line| occurrences(line.as_bytes(), separator) + 1 >= row.len())
    };
    if row.as_slice().contains('\n') && row.iter().any(has_row) {
        return Err(Diagnostic::new(
            offset,
            "a quoted cell of this row contains further rows. Close or remove its quote",
        ));
    }
    Ok(())
}

/// Fails unless `row` has a cell for each column, and is no header itself.
fn check_shape(
    row: &StringRecord,
    header: &StringRecord,
    separator: u8,
    offset: usize,
) -> Result<(), Diagnostic> {
    let message = if row.len() != header.len() {
        let advice = if separator == b',' && row.len() > header.len() {
            ". A cell with a comma needs quotes, and a decimal comma must be a point"
        } else {
            ""
        };
        let (expected, found) = (header.len(), row.len());
        format!("expected a row of {expected} cells, as the header has, found {found}{advice}")
    } else if row.iter().map(str::trim).eq(header) {
        "expected a row, found the header again. If the file consists of several tables, check \
         those with --files joined"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(Diagnostic::new(offset, message))
}

fn diagnostic(error: &csv::Error, start: usize) -> Diagnostic {
    Diagnostic::new(
        start + error.position().map_or(0, |position| position.byte() as usize),
        format!("expected a table: {error}"),
    )
}

/// Parses a cell as JSON. An empty one is null, and anything else is a string.
fn read_cell(cell: &str, names: &Names) -> Value {
    // Most cells are integers, and a JSON parser takes several times as long to say so.
    if let Some((number, length)) = plain_integer(cell.as_bytes())
        && length == cell.len()
    {
        return Value::Int(number);
    }
    let value = match cell {
        "" => Some(Value::Nil),
        "null" | "true" | "false" => parse_value(cell, names),
        _ if cell.starts_with(['[', '{', '"']) => parse_value(&with_exact_decimals(cell), names),
        _ if is_lossy_decimal(cell) => None,
        // Exponents are not accepted, so that a hexadecimal ID such as 12e4 stays a string.
        _ if cell.bytes().all(|byte| byte.is_ascii_digit() || b"-.".contains(&byte)) => {
            parse_value(cell, names)
        }
        _ => None,
    };
    value.unwrap_or_else(|| Value::String(constant(cell).unwrap_or_else(|| cell.into())))
}

/// Returns whether `word` is a decimal that a float would not print back, such as `1.10`. As a
/// float, it would equal other words.
fn is_lossy_decimal(word: &str) -> bool {
    word.contains('.')
        && word.bytes().all(|byte| byte.is_ascii_digit() || b"-.".contains(&byte))
        && word.parse::<f64>().is_ok_and(|number| format!("{number:?}") != word)
}

/// Quotes the lossy decimals in JSON, so that they mean the same there as in a cell of their own.
fn with_exact_decimals(cell: &str) -> Cow<'_, str> {
    if !cell.contains('.') {
        return cell.into();
    }
    let is_delimiter = |c: char| c.is_whitespace() || ",:[]{}()\"".contains(c);
    let mut exact = String::with_capacity(cell.len());
    let mut is_in_string = false;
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
    exact.into()
}
