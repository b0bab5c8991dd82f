//! [`Rows`]: reads one part of a table.

use csv::{ReaderBuilder, StringRecord};

use super::cells::read_cell_as;
use super::spellings::Spellings;
use crate::batch::Batch;
use crate::diagnostic::Diagnostic;
use crate::parts::{Part, Place};
use crate::record::{Binding, Interpreter, Record};
use crate::value::without_colon;

/// What all rows of a table share.
#[derive(Clone, Copy)]
pub(super) struct Layout<'h> {
    pub header: &'h StringRecord,
    pub separator: u8,
}

/// What some consecutive rows have.
pub(super) struct Rows {
    pub batch: Batch,
    pub spellings: Spellings,
    /// The length of the longest last cell.
    pub widest_bytes: usize,
    /// The offset and the last cell of a row that no line break follows.
    pub unterminated: Option<(usize, String)>,
}

impl Rows {
    /// Reads the rows at `place` into `batch`. As an item, a row starts at the line break before
    /// it.
    pub fn read(
        place: Place<'_>,
        layout: Layout<'_>,
        interpreter: Interpreter<'_>,
        batch: Batch,
    ) -> Part<Rows> {
        let text = place.window.as_bytes();
        let mut table = ReaderBuilder::new();
        table.delimiter(layout.separator).has_headers(false).flexible(true);
        let spellings = Spellings::new(layout.header.len());
        let mut parser = Parser {
            text,
            start: place.start,
            table: table.from_reader(&text[place.start..]),
            row: StringRecord::new(),
            layout,
            bindings: vec![None; layout.header.len()],
            interpreter,
            rows: Rows { batch, spellings, widest_bytes: 0, unterminated: None },
        };
        // The end of the window may have cut any row, so no error counts as a refusal of the item.
        let part = Part::read(
            &mut parser,
            (),
            place.end,
            |parser| Ok(parser.next_row().map(|offset| offset.saturating_sub(1))),
            |parser| parser.read_row(),
            |(), (), _| Ok(()),
        );
        part.with_items(parser.rows)
    }
}

struct Parser<'p> {
    text: &'p [u8],
    /// The offset in `text` at which `table` starts.
    start: usize,
    table: csv::Reader<&'p [u8]>,
    row: StringRecord,
    layout: Layout<'p>,
    /// For each column, once a row has needed it.
    bindings: Vec<Option<Binding>>,
    interpreter: Interpreter<'p>,
    rows: Rows,
}

impl Parser<'_> {
    /// Returns where the last row has ended.
    fn position(&self) -> usize {
        self.start + self.table.position().byte() as usize
    }

    fn next_row(&self) -> Option<usize> {
        let rest = &self.text[self.position()..];
        Some(self.position() + rest.iter().position(|byte| !matches!(byte, b'\r' | b'\n'))?)
    }

    fn read_row(&mut self) -> Result<(), Diagnostic> {
        let offset = self.next_row().expect("a row has been found");
        self.table.read_record(&mut self.row).map_err(|error| diagnostic(&error, self.start))?;
        let is_at_end = self.position() == self.text.len();
        let Parser { text, row, layout, bindings, interpreter, rows, .. } = self;
        if row.iter().all(|cell| cell.trim().is_empty()) {
            return Ok(());
        }
        check_shape(row, layout.header, layout.separator, offset)?;
        check_quotes(row, layout.separator, offset)?;
        let mut record = Record::default();
        let cells = layout.header.iter().map(without_colon).zip(trimmed(row, &text[offset..]));
        for (column, (name, cell)) in cells.enumerate() {
            let mut refuse = |message| rows.batch.refuse(offset, message);
            let binding = *bindings[column].get_or_insert_with(|| interpreter.binding(name));
            let role = binding.role();
            let value = read_cell_as(cell, role, &interpreter.names).map_err(&mut refuse)?;
            if let Some(role) = role {
                rows.spellings.note(&value, column, role, offset);
            }
            interpreter.add_bound(&mut record, name, binding, value).map_err(&mut refuse)?;
        }
        rows.batch.push_record(interpreter.interpret(&mut record), offset)?;
        let cell = row.iter().next_back().unwrap_or_default();
        rows.widest_bytes = rows.widest_bytes.max(cell.len());
        if is_at_end && !matches!(text.last(), Some(b'\n' | b'\r')) {
            rows.unterminated = Some((offset, cell.trim_start().to_owned()));
        }
        Ok(())
    }
}

pub(super) fn occurrences(line: &[u8], separator: u8) -> usize {
    memchr::memchr_iter(separator, line).count()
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
pub(super) fn check_quotes(
    row: &StringRecord,
    separator: u8,
    offset: usize,
) -> Result<(), Diagnostic> {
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

pub(super) fn diagnostic(error: &csv::Error, start: usize) -> Diagnostic {
    Diagnostic::new(
        start + error.position().map_or(0, |position| position.byte() as usize),
        format!("expected a table: {error}"),
    )
}
