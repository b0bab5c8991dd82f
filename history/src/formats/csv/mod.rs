//! Tables with a header, whose rows are [`crate::record`]s. Blank rows are skipped. Long tables are
//! read in parallel ([`crate::parts`]).

mod cells;
mod rows;
mod spellings;

use csv::{ReaderBuilder, StringRecord, Trim};

pub use self::cells::{BOOLEAN_WORDS, NULL_WORDS};
use self::rows::{Layout, Rows, check_quotes, occurrences};
use self::spellings::Spellings;
use super::Format;
use super::table::Table;
use crate::diagnostic::Diagnostic;
use crate::parts::{PART_BYTES, Parsed, read_items};
use crate::reader::Reader;
use crate::record::Interpreter;
use crate::value::without_colon;
use crate::{Column, OpenCell};

pub(super) fn read(reader: &mut Reader<'_>) -> Result<(), Diagnostic> {
    let Reader { options, used, .. } = *reader;
    let text = reader.utf8()?.as_bytes();
    let Table { start, separator, .. } = Table::of(&text[reader.range.start..]);
    let start = reader.range.start + start;
    let mut table =
        ReaderBuilder::new().delimiter(separator).trim(Trim::Headers).from_reader(&text[start..]);
    let header = table.headers().map_err(|error| rows::diagnostic(&error, start))?.clone();
    check_quotes(&header, separator, start)?;

    let layout = Layout { header: &header, separator };
    let body = reader.span().rest_from(start + table.position().byte() as usize);
    let batch = reader.batch_maker();
    let parts = read_items(body, Some(b"\n".to_vec()), PART_BYTES, |place| {
        Rows::read(place, layout, Interpreter::new(Format::Csv, options, used), batch())
    });
    let mut spellings = Spellings::new(header.len());
    let mut widest_bytes = 0;
    let mut last_row = None;
    for Parsed { base, items: rows, result } in parts {
        let result = reader.batch.append(rows.batch, base).and(result);
        spellings.append(&rows.spellings, base);
        if let Some((offset, message)) = spellings.first_clash(&header)
            && !result.as_ref().is_err_and(|error| error.offset < offset)
        {
            return Err(reader.batch.refuse(offset, message));
        }
        result?;
        widest_bytes = widest_bytes.max(rows.widest_bytes);
        last_row = rows.unterminated.map(|(offset, cell)| (base + offset, cell));
    }
    if let Some((row, cell)) = last_row {
        note_unterminated(reader, &header, (row, &text[row..]), cell, widest_bytes);
    }
    Ok(())
}

/// Notes that the last `cell` of the table may be cut off. Its row has this offset and text.
fn note_unterminated(
    reader: &mut Reader<'_>,
    header: &StringRecord,
    (row, text): (usize, &[u8]),
    cell: String,
    widest_bytes: usize,
) {
    let end = reader.range.end;
    reader.warn(end, "the last row has no line break, so it may be cut off");
    let name = without_colon(header.iter().next_back().unwrap_or_default());
    let column =
        match Interpreter::new(Format::Csv, reader.options, reader.used).binding(name).role() {
            Some(role) => Column::of(role),
            // A spreadsheet may add empty columns.
            None if name.is_empty() => None,
            None if reader.options.ignores(name) && !reader.options.model_reads(name) => None,
            None => Some(Column::Extra),
        };
    let is_in_quotes = occurrences(text, b'"') % 2 == 1;
    let is_closed = !is_in_quotes && matches!(text.last(), Some(b'"' | b']' | b'}'));
    if let Some(column) = column
        && !is_closed
    {
        let events = Vec::new();
        let open = OpenCell { text: cell, column, widest_bytes, is_in_quotes, row, end, events };
        reader.source.open_cells.push(open);
    }
}
