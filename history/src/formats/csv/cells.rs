//! The value of a cell.

use std::borrow::Cow;

use crate::diagnostic::visible;
use crate::edn::plain_integer;
use crate::json::parse_value;
use crate::names::{Names, constant};
use crate::record::FieldKind;
use crate::{MAX_DEPTH, Value};

/// The spellings of null in SQL, Clojure, Python, Go and PostgreSQL's COPY.
pub const NULL_WORDS: [&str; 5] = ["NULL", "nil", "None", "<nil>", r"\N"];

/// How spreadsheets and Python write a boolean. In data these are texts, which a system may store.
pub const BOOLEAN_WORDS: [&str; 4] = ["TRUE", "FALSE", "True", "False"];

/// Parses a cell of a column with this role. In data, a word for null becomes a symbol, which is
/// null only if the comparison is loose.
pub(super) fn read_cell_as(
    cell: &str,
    role: Option<FieldKind>,
    names: &Names,
) -> Result<Value, String> {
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
