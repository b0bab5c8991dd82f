//! Reads a file of any format into a validated [`History`].
//!
//! Every part of the input must be used, known to be metadata, or ignored by the user's option.
//! Otherwise reading fails. `docs/formats.md` has the rules. No syntax tree is built, and JSON and
//! EDN are [streamed](crate::document). Linear in the length of the text, unless events must be
//! sorted.

use std::ops::ControlFlow;
use std::path::Path;

use memchr::{memchr_iter, memrchr};

use crate::batch::Batch;
use crate::detect::{detect, head};
use crate::diagnostic::Diagnostic;
use crate::edn::Parser;
use crate::input::{File, Input};
use crate::marks::Section;
use crate::order::{Origin, RawEvents};
use crate::read_error::{ReadError, Warning};
use crate::reader::Reader;
use crate::record::Used;
use crate::{Format, History, MAX_DEPTH, OpenCell, ReadOptions, Value};

/// A history and the warnings from reading it.
#[derive(Clone, Debug)]
pub struct ReadReport {
    /// The history. Its [`Source`](crate::Source) has the facts that affect a verdict.
    pub history: History,
    /// Problems that did not prevent reading.
    pub warnings: Vec<Warning>,
    /// The format of the file.
    pub format: Format,
    /// The version on its first event, or 1 if that has none.
    pub version: u32,
    /// Whether every event is on line `index + 1`.
    pub lines_are_events: bool,
}

/// Reads the history at `path`, which may be compressed. `-` is standard input.
///
/// # Errors
/// See [`ReadError`].
pub fn read_history(
    path: impl AsRef<Path>,
    options: &ReadOptions,
) -> Result<ReadReport, ReadError> {
    Input::load(&[File::at(path)], options)?.read(options)
}

/// Reads a history from memory, which may be compressed. Messages call it `file`.
///
/// # Errors
/// See [`ReadError`].
pub fn read_bytes(
    bytes: &[u8],
    file: impl AsRef<Path>,
    options: &ReadOptions,
) -> Result<ReadReport, ReadError> {
    let mut input = Input::default();
    input.append(bytes, file.as_ref(), options)?;
    input.read(options)
}

/// Parses one EDN value, as on a command line: `nil`, `0`, `{:x 0 :y 0}`.
///
/// # Errors
/// Returns what was expected.
pub fn read_value(text: &str) -> Result<Value, String> {
    let mut parser = Parser::new(text, 0);
    let value = parser.value(MAX_DEPTH).map_err(|error| error.message)?;
    match parser.peek_or_end(MAX_DEPTH) {
        Ok(None) => Ok(value),
        _ => Err("expected a single EDN value".to_owned()),
    }
}

impl Input {
    /// Parses the files as one history.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read(&self, options: &ReadOptions) -> Result<ReadReport, ReadError> {
        let read = self.read_with_origins(options).map(|(report, _)| report);
        self.check_was_readable().and(read)
    }

    /// Returns the offset of the record that the event with this index comes from. Parses the files
    /// again.
    #[must_use]
    pub fn offset_of_event(&self, index: u64, options: &ReadOptions) -> Option<usize> {
        let (report, origins) = self.read_with_origins(options).ok()?;
        let position = report.history.events().iter().position(|event| event.index == index)?;
        Some(origins.get(position)?.offset)
    }

    fn read_with_origins(
        &self,
        options: &ReadOptions,
    ) -> Result<(ReadReport, Vec<Origin>), ReadError> {
        let used = Used::default();
        let mut reader = Reader::new(self, options, &used);
        let mut format = options.format;
        let sections = self.sections_of(self.chosen_part(options)?);
        let version = sections.first().and_then(|(_, section)| section.version).unwrap_or(1);
        for &(position, section) in &sections {
            let file = &self.files[position].name;
            reader.open(position, section.range.clone());
            let detected = match format {
                Some(format) => format,
                None => detect(&head(reader.span()), file)
                    .map_err(|message| ReadError::UnknownFormat { file: file.clone(), message })?,
            };
            format = Some(detected);
            if let Err(error) = detected.read(&mut reader)
                && reader.batch.unknown().is_none()
            {
                return Err(if reader.batch.seen.refusal {
                    self.refused(error)
                } else {
                    self.syntax_error(error)
                });
            }
            if matches!(detected, Format::JepsenLog | Format::Awdit) {
                reader
                    .source
                    .open_cells
                    .extend(OpenCell::last_word(&self.text()[..section.range.end]));
            }
        }
        let format = format.unwrap_or(Format::JsonLines);
        if self.is_piped {
            // Nothing tells the end of a pipeline that the program before it has died.
            let assumption = "the input from the pipe is the whole history (in a script, use `set \
                -o pipefail`)";
            reader.source.assumptions.push(assumption.to_owned());
        }
        let order_by = reader.finish(format);
        if let Some((offset, fields)) = reader.batch.unknown() {
            return Err(ReadError::UnknownFields { location: self.location(offset), fields });
        }
        let order_by = order_by.map_err(|error| self.refused(error))?;
        let Reader { batch: Batch { mut raw, .. }, mut source, warnings, .. } = reader;
        if version < 2 {
            crate::migration::to_version_2(&mut raw.events);
        }
        for cell in &mut source.open_cells {
            let events = raw.events.iter().zip(&raw.origins);
            let of_row = events.filter(|(_, origin)| origin.offset == cell.row);
            cell.events = of_row.map(|(event, _)| event.index).collect();
        }
        if format == Format::JepsenLog {
            // Most lines of a log are no operations.
            source.open_cells.retain(|cell| !cell.events.is_empty());
        }
        let lines_are_events = self.files.len() == 1 && self.lines_are_events(&raw);
        // The spare capacity would count against the memory limit.
        raw.events.shrink_to_fit();
        let history = History::from_columns(raw.events).map_err(|(position, problem)| {
            let location = self.location(raw.origins[position].offset);
            ReadError::Inconsistent { location, problem }
        })?;
        let warning = |Diagnostic { offset, message, .. }| Warning {
            location: self.location(offset),
            message,
        };
        let report = ReadReport {
            lines_are_events,
            history: history.ordered_by(order_by).with_source(source),
            warnings: warnings.into_iter().map(warning).collect(),
            format,
            version,
        };
        Ok((report, raw.origins))
    }

    /// Returns the sections of `part`, each with the position of its file.
    fn sections_of(&self, part: u32) -> Vec<(usize, &Section)> {
        let mut sections = Vec::new();
        for (position, file) in self.files.iter().enumerate() {
            let of_part = file.sections.iter().filter(|section| section.part == part);
            sections.extend(of_part.map(|section| (position, section)));
        }
        let last = sections.last().copied();
        // A client that did nothing says nothing about the format of the others.
        sections.retain(|(_, section)| !section.is_blank);
        if sections.is_empty() {
            sections.extend(last);
        }
        sections
    }

    fn lines_are_events(&self, raw: &RawEvents) -> bool {
        let mut origins = raw.origins.iter().enumerate();
        let decided = self.text.all().scan(|lines, offset| {
            // The line after the last line break belongs to the next piece.
            let breaks = memchr_iter(b'\n', &lines[..lines.len() - 1]);
            for start in std::iter::once(0).chain(breaks.map(|newline| newline + 1)) {
                let Some((line, origin)) = origins.next() else {
                    return ControlFlow::Break(true);
                };
                if raw.events.index(line) != line as u64 || origin.offset != offset + start {
                    return ControlFlow::Break(false);
                }
            }
            ControlFlow::Continue(())
        });
        decided.unwrap_or_else(|| origins.next().is_none())
    }

    fn refused(&self, Diagnostic { offset, message, remedy }: Diagnostic) -> ReadError {
        let remedy = remedy.map(|remedy| *remedy);
        ReadError::Record { location: self.location(offset), message, remedy }
    }

    /// Converts a parser's error. If it is in the last of several lines, and that line has no line
    /// break, adds a hint that the file may be truncated.
    fn syntax_error(&self, mut error: Diagnostic) -> ReadError {
        let last_line = memrchr(b'\n', self.text()).map_or(0, |newline| newline + 1);
        if (1..self.text.len()).contains(&last_line) && error.offset >= last_line {
            error.message += ". The file does not end with a line break: it may be truncated";
        }
        ReadError::Malformed { location: self.location(error.offset), message: error.message }
    }
}
