//! [`Spellings`]: notices a table in which a spreadsheet has respelled only some values.

use csv::StringRecord;

use super::BOOLEAN_WORDS;
use crate::Value;
use crate::diagnostic::visible;
use crate::record::FieldKind;
use crate::value::without_colon;

/// The offset of the first row with each of two spellings that exclude each other.
#[derive(Clone, Copy, Default)]
struct Pair([Option<usize>; 2]);

impl Pair {
    fn note(&mut self, spelling: usize, offset: usize) {
        self.0[spelling].get_or_insert(offset);
    }

    fn append(&mut self, next: Pair, base: usize) {
        for (first, next) in self.0.iter_mut().zip(next.0) {
            *first = first.or(next.map(|offset| base + offset));
        }
    }

    /// Returns the offset of the row from which on the table has both.
    fn clash(self) -> Option<usize> {
        Some(self.0[0]?.max(self.0[1]?))
    }
}

/// The spellings in some consecutive rows.
pub(super) struct Spellings {
    /// `TRUE`, and `true` within brackets.
    booleans: Pair,
    /// For each column: `1`, and `1.0`.
    numbers: Vec<Pair>,
}

impl Spellings {
    pub fn new(columns: usize) -> Spellings {
        Spellings { booleans: Pair::default(), numbers: vec![Pair::default(); columns] }
    }

    /// Notes a cell of the row at `offset`.
    pub fn note(&mut self, value: &Value, column: usize, role: FieldKind, offset: usize) {
        if role.is_data() && value.as_text().is_some_and(|text| BOOLEAN_WORDS.contains(&text)) {
            self.booleans.note(0, offset);
        }
        if role.is_data() && value.as_sequence().is_some() && has_boolean(value) {
            self.booleans.note(1, offset);
        }
        if matches!(role, FieldKind::Key | FieldKind::Value) && value.as_int().is_some() {
            self.numbers[column].note(usize::from(!matches!(value, Value::Int(_))), offset);
        }
    }

    /// Adds those of the next rows, whose offsets count from `base`.
    pub fn append(&mut self, next: &Spellings, base: usize) {
        self.booleans.append(next.booleans, base);
        for (pair, next) in self.numbers.iter_mut().zip(&next.numbers) {
            pair.append(*next, base);
        }
    }

    /// Returns the offset of the first row that contradicts an earlier cell, and the message.
    pub fn first_clash(&self, header: &StringRecord) -> Option<(usize, String)> {
        let of_booleans = self.booleans.clash().map(|offset| {
            let message = "the table has cells like TRUE, which is a text, and like [true], which \
                           holds a boolean. Write booleans as true and false";
            (offset, message.to_owned())
        });
        let of_numbers = self.numbers.iter().zip(header).filter_map(|(pair, name)| {
            let offset = pair.clash()?;
            let name = visible(without_colon(name));
            let message = format!(
                "`{name}` has cells like 1 and like 1.0, which may be one number or two texts"
            );
            Some((offset, message))
        });
        of_booleans.into_iter().chain(of_numbers).min_by_key(|(offset, _)| *offset)
    }
}

fn has_boolean(value: &Value) -> bool {
    matches!(value, Value::Bool(_))
        || value.as_sequence().is_some_and(|elements| elements.iter().any(has_boolean))
}
