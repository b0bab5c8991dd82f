//! Reading a history file of any known format into a validated [`History`].
//!
//! The whole text is in memory while it is read, the events are made one by one: no tree of the file is built. Linear in
//! the length of the text.
//!
//! Files are read as they are meant, whoever wrote them: `docs/formats.md` has what is filled in, and [`crate::OrderBy`] what becomes of times
//! that step back.

use std::fmt;
use std::io::Read as _;
use std::ops::Range;
use std::path::{Path, PathBuf};

use memchr::{memchr_iter, memrchr};
use thiserror::Error;

use crate::detect::{detect, history_in};
use crate::edn::Parser;
use crate::foreign::ForeignEvent;
use crate::json::too_deep;
use crate::marks::take_marks;
use crate::order::{Gathered, NOT_SAID};
use crate::record::{Said, in_order, understand_results, unify_forms, warnings_of_unused};
use crate::remark::{Remark, Tally};
use crate::times::{Scale, Time};
use crate::unpack::unpacked;
use crate::validate::Validator;
use crate::{EventKind, Format, History, MAX_DEPTH, OrderBy, Problem, Value, adapt};

/// How a file is to be read.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadOptions {
    /// Its format; found out from its content if not given.
    pub format: Option<Format>,
    /// Whether the values are `[key value]` with independent keys (Jepsen's `independent` workloads); found out from the values if not
    /// given. If they are to be, an invocation whose value is not a pair is an error.
    pub independent: Option<bool>,
    /// What says which operation came first; found out from the file if not given.
    pub order_by: Option<OrderBy>,
}

/// A history, and what was noticed while it was read.
#[derive(Clone, Debug)]
pub struct ReadReport {
    /// The history.
    pub history: History,
    /// What was there before the first operation, if the file says it.
    pub initial: Option<Value>,
    /// What was repaired, dropped or skipped; nothing that was read without a doubt is in here.
    pub warnings: Vec<Warning>,
    /// The format of the file.
    pub format: Format,
    /// Events whose time the file does not say, for which their position stands.
    pub untimed: u64,
    /// Whether another program than Labrys recorded the history: it is in another format, or not each event has an index. A converted file says it.
    pub is_foreign: bool,
    /// The first operation without a function, in words: no model can check it.
    pub unnamed: Option<Warning>,
    /// Whether line `index + 1` of the file is the event with that index, for all events.
    pub lines_are_events: bool,
}

/// A place in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    /// The file.
    pub file: PathBuf,
    /// The line, from 1.
    pub line: u64,
    /// The column in characters, from 1.
    pub column: u64,
}

impl fmt::Display for Location {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}:{}", self.file.display(), self.line, self.column)
    }
}

/// Something that a user should know about a file that could be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// Where, or where first.
    pub location: Location,
    /// What.
    pub message: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.location, self.message)
    }
}

/// Why a file could not be read.
#[derive(Debug, Error)]
pub enum ReadError {
    /// The operating system does not give it to us.
    #[error("cannot read {}: {source}", file.display())]
    Io {
        /// The file.
        file: PathBuf,
        /// The system's reason.
        source: std::io::Error,
    },
    /// Its content is of no known format.
    #[error("{}: {message}; the formats are {}", file.display(), Format::names(Format::ALL))]
    UnknownFormat {
        /// The file.
        file: PathBuf,
        /// What it looks like.
        message: String,
    },
    /// It is not what its format demands there.
    #[error("{location}: {message}")]
    Malformed {
        /// Where.
        location: Location,
        /// What was expected, and perhaps what was found.
        message: String,
    },
    /// An event that cannot follow the events before it.
    #[error("{location}: {problem}")]
    Inconsistent {
        /// Where the event begins.
        location: Location,
        /// Why not.
        problem: Problem,
    },
}

/// Reads the history file `path`, which may be compressed; `-` is the standard input.
pub fn read_history(path: impl AsRef<Path>, options: ReadOptions) -> Result<ReadReport, ReadError> {
    let mut path = path.as_ref();
    let read = if path == Path::new("-") {
        path = Path::new("standard input");
        let mut text = Vec::new();
        std::io::stdin().lock().read_to_end(&mut text).map(|_| text)
    } else {
        std::fs::read(path)
    };
    let text = read.map_err(|source| ReadError::Io { file: path.to_owned(), source })?;
    read_bytes(&text, path, options)
}

/// Reads a history from memory, which may be compressed; messages call it `file`.
pub fn read_bytes(
    text: &[u8],
    file: impl AsRef<Path>,
    options: ReadOptions,
) -> Result<ReadReport, ReadError> {
    let file = file.as_ref();
    let text = &*unpacked(text).map_err(|message| ReadError::Malformed {
        location: Location { file: file.to_owned(), line: 1, column: 1 },
        message,
    })?;
    let (range, initial) = history_in(text);
    let format = match options.format {
        Some(format) => format,
        None => detect(&text[range.clone()], file)
            .map_err(|message| ReadError::UnknownFormat { file: file.to_owned(), message })?,
    };
    let (gathered, warnings) = (Gathered::default(), Vec::new());
    let mut reader = Reader { file, text, range, format, options, gathered, is_ours: false, warnings };
    let order_by = format.read(&mut reader)?;
    let [by_labrys, by_time, initial_before] = take_marks(&mut reader.gathered.events);
    reader.is_ours |= [&by_labrys, &by_time, &initial_before].into_iter().any(Option::is_some);
    let events = &reader.gathered.events;
    let untimed = events.iter().filter(|event| event.time_ns == NOT_SAID).count() as u64;
    let is_foreign = match by_labrys {
        Some(by_labrys) => by_labrys != Value::Bool(true),
        None => format != Format::JsonLines || events.iter().any(|event| event.index == NOT_SAID),
    };
    let order_by = match order_by {
        Some(order_by) => order_by,
        None => reader.arrange()?,
    };
    let order_by = if by_time.is_some() { options.order_by.unwrap_or(OrderBy::Time) } else { order_by };
    if is_foreign && !reader.is_ours {
        let is_of_jepsen = matches!(format, Format::Edn | Format::JepsenLog);
        let unclear = understand_results(&mut reader.gathered, is_of_jepsen);
        reader.remark(unclear);
    }
    let drains = adapt::expand_drains(&mut reader.gathered);
    reader.remark(drains);
    let unnamed = reader.unnamed();
    let lines_are_events = reader.lines_are_events();
    let history = reader.history()?.ordered_by(order_by);
    let (warnings, initial) = (reader.warnings, initial.or(initial_before));
    Ok(ReadReport { history, initial, warnings, format, untimed, is_foreign, unnamed, lines_are_events })
}

/// Reads one EDN value, as a user writes it on a command line: `nil`, `0`, `{:x 0 :y 0}`.
pub fn read_value(text: &str) -> Result<Value, String> {
    let mut parser = Parser::new(text, 0);
    let value = parser.value(MAX_DEPTH).map_err(|error| error.message)?;
    match parser.peek_or_end(MAX_DEPTH) {
        Ok(None) => Ok(value),
        _ => Err("expected a single EDN value".to_owned()),
    }
}

/// A file that is being read. The format fills `gathered`.
pub(crate) struct Reader<'a> {
    file: &'a Path,
    pub(crate) text: &'a [u8],
    /// Where in the text the history stands.
    pub(crate) range: Range<usize>,
    format: Format,
    pub(crate) options: ReadOptions,
    pub(crate) gathered: Gathered,
    /// Whether Labrys wrote the file, whoever recorded the history. Its results need no translation.
    pub(crate) is_ours: bool,
    warnings: Vec<Warning>,
}

/// What a reader of a format says of the order: [`None`] if that is to be found out from the events.
pub(crate) type Order = Result<Option<OrderBy>, ReadError>;

impl<'a> Reader<'a> {
    /// Takes in records: events, or operations, which the times put in order.
    pub(crate) fn records(
        &mut self,
        mut next: impl FnMut() -> Option<Result<(usize, Said), Remark>>,
    ) -> Order {
        let (mut operations, mut has_process) = (Vec::new(), false);
        let (mut others, mut first_other) = (Tally::default(), None);
        self.foreign(|| {
            loop {
                match next()? {
                    Err(error) => return Some(Err(error)),
                    Ok((offset, Said::Event(event))) => {
                        has_process |= event.process.is_some();
                        return Some(Ok((offset, event)));
                    }
                    Ok((offset, Said::Operation(operation))) => {
                        has_process |= operation.process.is_some();
                        operations.push((offset, operation));
                    }
                    Ok((offset, Said::Other(message))) => {
                        others.add(offset);
                        first_other.get_or_insert(Remark { offset, message });
                    }
                }
            }
        })?;
        if let Some(error) = first_other.filter(|_| operations.is_empty() && self.gathered.events.is_empty())
        {
            return Err(self.syntax(error));
        }
        self.remark(others.remark("records that are not operations, which were left out"));
        let Some(offset) = operations.first().map(|(offset, _)| *offset) else {
            let times =
                self.gathered.events.iter().map(|event| event.time_ns).filter(|time| *time != NOT_SAID);
            let scale = Scale::of(times.map(Time::Whole));
            self.gathered.scale_times(scale);
            self.finish_records(has_process)?;
            return Ok(None);
        };
        if !self.gathered.events.is_empty() {
            let message =
                "expected all records to be events, or all to be operations with a start and an end"
                    .to_owned();
            return Err(self.malformed(Remark { offset, message }));
        }
        let (gathered, remarks) = in_order(operations).map_err(|error| self.syntax(error))?;
        self.gathered = gathered;
        self.remark(remarks);
        self.settle(true)?;
        self.finish_records(has_process)?;
        let order = self.sort_by_time()?;
        self.remark(self.gathered.warning_of_coarse_clock());
        Ok(order)
    }

    /// Unifies the values of records, and warns of fields that are not used, or refuses them if they may have what the operations need.
    fn finish_records(&mut self, has_process: bool) -> Result<(), ReadError> {
        let unified = unify_forms(&mut self.gathered);
        self.remark(unified);
        let warnings = warnings_of_unused(&self.gathered, has_process);
        self.remark(warnings.map_err(|remark| self.malformed(remark))?);
        Ok(())
    }

    /// Takes in what `next` gives: events of another program's, each with the place where it begins.
    pub(crate) fn foreign(
        &mut self,
        mut next: impl FnMut() -> Option<Result<(usize, ForeignEvent), Remark>>,
    ) -> Order {
        let (mut without_process, mut deep) = (Tally::default(), Vec::new());
        let (mut is_without_function, mut fractions) = (false, Vec::new());
        while let Some(operation) = next() {
            let (offset, foreign) = operation.map_err(|error| self.syntax(error))?;
            let position = self.gathered.events.len();
            if foreign.process.is_none() {
                without_process.add(offset);
            }
            is_without_function |= foreign.f.is_none();
            if foreign.may_be_too_deep {
                deep.push(position);
            }
            if let Some(time @ Time::Fraction(_)) = foreign.time {
                fractions.push((position, time));
            }
            let event = foreign.event().map_err(|message| self.syntax(Remark { offset, message }))?;
            self.gathered.push(event, offset);
        }
        self.gathered.set_fractions(&fractions);
        self.settle(is_without_function)?;
        let mut deep = deep.into_iter();
        if let Some(position) =
            deep.find(|position| self.gathered.events[*position].value.depth() > MAX_DEPTH)
        {
            let offset = self.gathered.offsets[position];
            return Err(self.malformed(Remark { offset, message: too_deep() }));
        }
        self.remark(without_process.remark("events without a process, taken for process 0"));
        Ok(None)
    }

    /// Finds out what another program's events leave open: their keys and functions.
    fn settle(&mut self, is_without_function: bool) -> Result<(), ReadError> {
        self.split_keys()?;
        if is_without_function {
            adapt::name_functions(&mut self.gathered.events);
        }
        Ok(())
    }

    /// Takes independent keys out of the values, if that is where they stand.
    pub(crate) fn split_keys(&mut self) -> Result<(), ReadError> {
        let is_wanted = self.options.independent;
        if !is_wanted.unwrap_or_else(|| adapt::have_keys_in_values(&self.gathered.events)) {
            return Ok(());
        }
        for (event, offset) in self.gathered.events.iter_mut().zip(&self.gathered.offsets) {
            if event.key.is_none()
                && event.process.is_client()
                && let Err(message) = adapt::split_key(event)
            {
                let offset = *offset;
                return Err(self.malformed(Remark { offset, message }));
            }
        }
        Ok(())
    }

    fn arrange(&mut self) -> Result<OrderBy, ReadError> {
        let mut remarks = Vec::new();
        let arranged = self.gathered.arrange(self.options.order_by, &mut remarks);
        self.remark(remarks);
        arranged.map_err(|remark| self.malformed(remark))
    }

    pub(crate) fn sort_by_time(&mut self) -> Order {
        let order_by = self.gathered.sort_by_time();
        order_by.map(Some).map_err(|remark| self.malformed(remark))
    }

    fn unnamed(&self) -> Option<Warning> {
        let Gathered { events, offsets } = &self.gathered;
        let position = events.iter().position(|event| event.f.is_empty() && event.process.is_client())?;
        let found = serde_json::to_string(&events[position]).unwrap_or_default();
        let example = self.format.example();
        Some(Warning {
            location: self.location(offsets[position]),
            message: format!(
                "expected the function of each operation, such as `read` or `write`, found none. This was understood: {found}. Say the \
                 function in a field `f`, as in `{example}`"
            ),
        })
    }

    fn lines_are_events(&self) -> bool {
        let Gathered { events, offsets } = &self.gathered;
        let starts = std::iter::once(0).chain(memchr_iter(b'\n', self.text).map(|newline| newline + 1));
        let mut lines = (0..).zip(starts);
        events.iter().zip(offsets).all(|(event, offset)| lines.next() == Some((event.index, *offset)))
    }

    /// The events as a history, if they keep its invariants.
    fn history(&mut self) -> Result<History, ReadError> {
        let Gathered { mut events, offsets } = std::mem::take(&mut self.gathered);
        let (mut validator, mut offsets) = (Validator::default(), offsets.into_iter());
        let (mut left_out, mut wrong) = (Tally::default(), None);
        events.retain(|event| {
            let offset = offsets.next().unwrap_or_default();
            match validator.accept(event) {
                Ok(()) => {}
                Err(Problem::UnmatchedCompletion { kind: EventKind::Info, .. }) => {
                    left_out.add(offset);
                    return false;
                }
                Err(problem) => {
                    wrong.get_or_insert((offset, problem));
                }
            }
            true
        });
        if let Some((offset, problem)) = wrong {
            return Err(ReadError::Inconsistent { location: self.location(offset), problem });
        }
        self.remark(left_out.remark("`info` events of clients that had nothing open, which were left out"));
        self.warnings.sort_by_key(|warning| (warning.location.line, warning.location.column));
        if events.is_empty() {
            self.warn(0, "this file has no events");
        }
        Ok(History::from_validated(events))
    }

    /// All of the text up to the end of the history: places in it are those in the file.
    pub(crate) fn utf8(&self) -> Result<&'a str, ReadError> {
        std::str::from_utf8(&self.text[..self.range.end]).map_err(|error| {
            self.malformed(Remark { offset: error.valid_up_to(), message: "expected UTF-8".to_owned() })
        })
    }

    pub(crate) fn malformed(&self, Remark { offset, message }: Remark) -> ReadError {
        ReadError::Malformed { location: self.location(offset), message }
    }

    /// The same with an example, which some messages have already.
    pub(crate) fn syntax(&self, Remark { offset, mut message }: Remark) -> ReadError {
        if !message.contains("such as") {
            message += &format!("; a line may be `{}`", self.format.example());
        }
        if self.is_last_line(offset) {
            message += ". The file does not end with a line break: it may be cut off, and its last line can be dropped";
        } else if message.contains("found the end of the file") {
            message += ". The file may be cut off";
        }
        self.malformed(Remark { offset, message })
    }

    /// Whether `offset` is in the last of several lines, which has no end.
    fn is_last_line(&self, offset: usize) -> bool {
        let last = memrchr(b'\n', self.text).map_or(0, |newline| newline + 1);
        last > 0 && last < self.text.len() && offset >= last
    }

    pub(crate) fn remark(&mut self, remarks: impl IntoIterator<Item = Remark>) {
        for Remark { offset, message } in remarks {
            self.warn(offset, message);
        }
    }

    pub(crate) fn warn(&mut self, offset: usize, message: impl Into<String>) {
        self.warnings.push(Warning { location: self.location(offset), message: message.into() });
    }

    /// Line and column are counted only when somebody asks. Parquet has no lines, but rows.
    fn location(&self, offset: usize) -> Location {
        let file = self.file.to_owned();
        #[cfg(feature = "parquet")]
        if self.format == Format::Parquet {
            return Location { file, line: offset as u64 + 1, column: 1 };
        }
        let before = &self.text[..offset.min(self.text.len())];
        let line_start = memrchr(b'\n', before).map_or(0, |newline| newline + 1);
        let continuation_byte = |byte: &&u8| **byte & 0xc0 == 0x80;
        let column =
            before.len() - line_start - before[line_start..].iter().filter(continuation_byte).count();
        Location { file, line: memchr_iter(b'\n', before).count() as u64 + 1, column: column as u64 + 1 }
    }
}
