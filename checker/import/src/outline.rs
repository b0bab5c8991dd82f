//! [`Outline`]: the fields of a file in JSON or CSV, with examples. It is used in error messages,
//! and does not interpret the fields.

use std::collections::BTreeMap;

use labrys_history::Table;
use serde_json::Value as Json;

/// A field with up to this many distinct values may hold functions or outcomes, so all are shown.
const MAX_CODES: usize = 12;

/// Limits that keep a message short, and quick to make.
const MAX_FIELDS: usize = 30;
const MAX_RECORDS: usize = 200_000;
const MAX_DOCUMENT_BYTES: usize = 64 << 20;

/// Where the records are.
pub enum Layout {
    Lines,
    /// Objects of several lines each, one after the other.
    Concatenated,
    /// An array at this path, written as Python subscripts such as `["events"]`.
    Array(String),
    /// A table with this separator.
    Table(char),
    /// A table with this separator, and without a header.
    Rows(char),
}

#[derive(Default)]
pub struct Field {
    /// The number of records that have it.
    pub count: usize,
    /// Its first distinct values, and then one of each further type.
    values: Vec<Json>,
}

pub struct Outline {
    pub layout: Layout,
    pub first: Json,
    pub count: usize,
    /// The fields by path, written as Python subscripts such as `["request"]["key"]`.
    pub fields: BTreeMap<String, Field>,
    pub has_fractions: bool,
}

fn subscript(path: &str, name: &str) -> String {
    format!("{path}[{}]", Json::from(name))
}

/// Returns the longest array of objects in `json`, and its subscripts.
fn longest_array<'j>(json: &'j Json, path: &str) -> Option<(&'j [Json], String)> {
    if let Json::Array(records) = json {
        return records.first()?.is_object().then(|| (&records[..], path.to_owned()));
    }
    let arrays = json
        .as_object()?
        .iter()
        .filter_map(|(name, inner)| longest_array(inner, &subscript(path, name)));
    arrays.max_by_key(|(records, _)| records.len())
}

impl Outline {
    /// Returns `None` if `text` is neither JSON nor a table.
    pub fn of(text: &[u8]) -> Option<Outline> {
        let text = text[..text.len().min(MAX_DOCUMENT_BYTES)].trim_ascii();
        if !matches!(text.first()?, b'{' | b'[' | b'(' | b'#' | b';') {
            return Outline::of_table(text);
        }
        let mut documents = serde_json::Deserializer::from_slice(text).into_iter::<Json>();
        let first = documents.next()?.ok()?;
        let (start, rest) = text.split_at(documents.byte_offset());
        if rest.is_empty()
            && let Some((records, path)) = longest_array(&first, "")
        {
            return Outline::of_records(Layout::Array(path), records.iter().cloned());
        }
        let layout = if start.contains(&b'\n') { Layout::Concatenated } else { Layout::Lines };
        Outline::of_records(layout, [first].into_iter().chain(documents.map_while(Result::ok)))
    }

    fn of_table(text: &[u8]) -> Option<Outline> {
        let Table { start, separator, .. } = Table::of(text);
        let mut table = csv::ReaderBuilder::new()
            .delimiter(separator)
            .has_headers(false)
            .flexible(true)
            .from_reader(&text[start..]);
        let mut rows = table.records().map_while(Result::ok).peekable();
        // The lines of Jepsen's logs have keywords.
        if rows.peek()?.iter().any(|cell| cell.starts_with(':')) {
            return None;
        }
        let is_header = |row: &csv::StringRecord| {
            row.len() > 2
                && !row.iter().any(|name| {
                    name.contains(|c: char| c.is_ascii_digit())
                        && name.matches(char::is_alphabetic).count() * 4 < name.len()
                })
        };
        let outline = match rows.next_if(is_header) {
            Some(header) => Outline::of_records(
                Layout::Table(separator.into()),
                rows.map(|row| header.iter().zip(&row).collect::<Json>()),
            ),
            None => Outline::of_records(
                Layout::Rows(separator.into()),
                rows.map(|row| row.iter().collect::<Json>()),
            ),
        };
        outline.filter(|outline| outline.fields.len() > 2)
    }

    fn of_records(layout: Layout, records: impl Iterator<Item = Json>) -> Option<Outline> {
        let mut records = records.take(MAX_RECORDS).peekable();
        let mut outline = Outline {
            layout,
            first: records.peek()?.clone(),
            count: 0,
            fields: BTreeMap::new(),
            has_fractions: false,
        };
        for record in records {
            outline.count += 1;
            outline.add(String::new(), record);
        }
        Some(outline)
    }

    fn add(&mut self, path: String, value: Json) {
        self.has_fractions |= has_fraction(&value);
        match value {
            Json::Object(fields) if (1..MAX_FIELDS).contains(&fields.len()) => fields
                .into_iter()
                .for_each(|(name, inner)| self.add(subscript(&path, &name), inner)),
            Json::Array(cells) if path.is_empty() => {
                for (column, cell) in cells.into_iter().enumerate() {
                    self.add(format!("[{column}]"), cell);
                }
            }
            _ if self.fields.len() == MAX_FIELDS && !self.fields.contains_key(&path) => {}
            value => {
                let Field { count, values } = self.fields.entry(path).or_default();
                *count += 1;
                if !values.contains(&value)
                    && (values.len() <= MAX_CODES
                        || !values.iter().any(|known| are_alike(known, &value)))
                {
                    values.push(value);
                }
            }
        }
    }

    /// Returns the strings among the examples.
    pub fn words(&self) -> impl Iterator<Item = &str> {
        self.fields.values().flat_map(|field| &field.values).filter_map(Json::as_str)
    }
}

fn has_fraction(json: &Json) -> bool {
    json.is_f64()
        || json.as_array().is_some_and(|items| items.iter().any(has_fraction))
        || json.as_object().is_some_and(|fields| fields.values().any(has_fraction))
}

/// Returns whether two values have one type, and neither is among the usual ways to write
/// "nothing".
fn are_alike(a: &Json, b: &Json) -> bool {
    let is_special = |json: &Json| *json == "" || *json == 0 || *json == -1 || *json == "-1";
    let is_numeric = |json: &Json| json.as_str().is_some_and(|text| text.parse::<f64>().is_ok());
    is_numeric(a) == is_numeric(b)
        && std::mem::discriminant(a) == std::mem::discriminant(b)
        && !is_special(a)
        && !is_special(b)
}

impl Field {
    /// Returns all values if they are few, and otherwise one of each type.
    pub fn examples(&self) -> String {
        let are_many = self.values.len() > MAX_CODES;
        let mut shown = Vec::new();
        for (position, value) in self.values.iter().enumerate() {
            if !are_many || !self.values[..position].iter().any(|earlier| are_alike(earlier, value))
            {
                shown.push(shortened(&value.to_string(), 60));
            }
        }
        shown.join(", ") + if are_many { ", ..." } else { "" }
    }
}

pub fn shortened(text: &str, max_chars: usize) -> String {
    format!("{text:.max_chars$}{}", if text.chars().nth(max_chars).is_some() { "..." } else { "" })
}
