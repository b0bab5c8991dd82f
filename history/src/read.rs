//! Reads a file of any format into a validated [`History`].
//!
//! Every part of the input must be used, known to be metadata, or ignored by the user's option. Otherwise reading fails.
//! `docs/formats.md` has the rules. The whole text is in memory, but no syntax tree is built. Linear in the length of the text, unless
//! events must be sorted.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;
use std::io::Read;
use std::ops::Range;
use std::path::{Path, PathBuf};

use memchr::{memchr_iter, memrchr};
use rustc_hash::FxHashMap;
use thiserror::Error;

use crate::detect::{detect, start_of_content, wrapper};
use crate::diagnostic::{Diagnostic, visible};
use crate::edn::Parser;
use crate::event::MISSING;
use crate::foreign::ForeignEvent;
use crate::json::{parse_value, too_deep, with_exact_numbers};
use crate::options::is_same_name;
use crate::order::RawEvents;
use crate::proposal::{Advice, Need, Proposal};
use crate::record::{Content, Extras, Interpreted, Interpreter, Interval, Note, Others, Survey, to_events};
use crate::times::Time;
use crate::unpack::{UnpackError, decompress, unpack};
use crate::validate::Validator;
use crate::{
    Event, EventKind, Format, History, MAX_DEPTH, OrderBy, Problem, Process, ReadOptions, Source, Text,
    Value, drain, functions, keys, normalize, results,
};

/// Peak memory per byte of text: the text itself, its events and their values.
const MEMORY_PER_TEXT_BYTE: usize = 4;

/// A file to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Its name in messages.
    pub name: PathBuf,
    /// Where it is; `-` is standard input. It differs from the name for a file that was extracted from an archive.
    pub path: PathBuf,
}

impl File {
    /// Returns the file at `path`, under that name.
    pub fn at(path: impl AsRef<Path>) -> File {
        File { name: path.as_ref().to_owned(), path: path.as_ref().to_owned() }
    }
}

/// A history and the warnings from reading it.
#[derive(Clone, Debug)]
pub struct ReadReport {
    /// The history. Its [`Source`] has the facts that affect a verdict.
    pub history: History,
    /// Problems that did not prevent reading.
    pub warnings: Vec<Warning>,
    /// The format of the file.
    pub format: Format,
    /// Whether every event is on line `index + 1`.
    pub lines_are_events: bool,
}

/// A position in a file.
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

/// A problem in a file that could still be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The first occurrence of the problem.
    pub location: Location,
    /// The message.
    pub message: String,
}

impl fmt::Display for Warning {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.location, self.message)
    }
}

/// Why a file could not be read.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the messages describe the fields")]
pub enum ReadError {
    /// An I/O error.
    #[error("cannot read {}: {source}", file.display())]
    Io { file: PathBuf, source: std::io::Error },
    /// The content is in no known format.
    #[error("{}: {message}; the formats are {}", file.display(), Format::names(Format::ALL))]
    UnknownFormat { file: PathBuf, message: String },
    /// Reading would exceed [`ReadOptions::memory_limit_bytes`].
    #[error("{}: reading it needs more than the memory limit of {} MiB. Raise --memory-limit", file.display(), limit_bytes.div_ceil(1 << 20))]
    TooLarge { file: PathBuf, limit_bytes: usize },
    /// The content violates its format.
    #[error("{location}: {message}")]
    Malformed { location: Location, message: String },
    /// The file has fields, outcomes or results whose meaning is unknown.
    #[error("{location}: {advice}")]
    Unmapped { location: Location, advice: Box<Advice> },
    /// An event cannot follow the events before it.
    #[error("{location}: {problem}")]
    Inconsistent { location: Location, problem: Problem },
}

/// Reads the history at `path`, which may be compressed. `-` is standard input.
///
/// # Errors
/// See [`ReadError`].
pub fn read_history(path: impl AsRef<Path>, options: &ReadOptions) -> Result<ReadReport, ReadError> {
    read_joined(&[File::at(path)], options)
}

/// Reads files of one format as the parts of one history, such as the logs of its clients or rotated logs.
///
/// # Errors
/// See [`ReadError`].
pub fn read_joined(files: &[File], options: &ReadOptions) -> Result<ReadReport, ReadError> {
    let mut input = Input::default();
    for File { name, path } in files {
        let is_stdin = path == Path::new("-");
        let file = if is_stdin { Path::new("standard input") } else { name };
        let load = || {
            let source: Box<dyn Read> =
                if is_stdin { Box::new(std::io::stdin()) } else { Box::new(std::fs::File::open(path)?) };
            let mut bytes = Vec::new();
            source
                .take((input.remaining_bytes(options) as u64).saturating_add(1))
                .read_to_end(&mut bytes)
                .map(|_| bytes)
        };
        let bytes = load().map_err(|source| ReadError::Io { file: file.to_owned(), source })?;
        input.append(bytes.into(), file, options)?;
    }
    input.read(options)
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
    input.append(bytes.into(), file.as_ref(), options)?;
    input.read(options)
}

/// Returns the content of `file`, decompressed if it is in gzip or zstd. Content longer than `limit_bytes` is cut soon after that length.
///
/// # Errors
/// Fails if the file cannot be read or decompressed.
pub fn read_start(file: &File, limit_bytes: usize) -> Result<Vec<u8>, ReadError> {
    // Compression can make data slightly longer, and zstd holds back a window of its output.
    let compressed_bytes =
        (limit_bytes as u64).saturating_add(limit_bytes as u64 / 64).saturating_add(16 << 20);
    let mut bytes = Vec::new();
    let read = std::fs::File::open(&file.path)
        .and_then(|source| source.take(compressed_bytes).read_to_end(&mut bytes));
    read.map_err(|source| ReadError::Io { file: file.name.clone(), source })?;
    decompress(bytes.into(), limit_bytes).map(Cow::into_owned).map_err(|message| ReadError::Malformed {
        location: Location { file: file.name.clone(), line: 1, column: 1 },
        message,
    })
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

/// The decompressed files, concatenated, so that an offset identifies a position in any of them.
#[derive(Default)]
struct Input<'a> {
    text: Cow<'a, [u8]>,
    files: Vec<(PathBuf, Range<usize>)>,
}

impl<'a> Input<'a> {
    /// Returns how much more text fits in the memory limit.
    fn remaining_bytes(&self, options: &ReadOptions) -> usize {
        options
            .memory_limit_bytes
            .map_or(usize::MAX, |limit| (limit / MEMORY_PER_TEXT_BYTE).saturating_sub(self.text.len()))
    }

    fn append(&mut self, bytes: Cow<'a, [u8]>, file: &Path, options: &ReadOptions) -> Result<(), ReadError> {
        let file = file.to_owned();
        let too_large = || ReadError::TooLarge {
            file: file.clone(),
            limit_bytes: options.memory_limit_bytes.unwrap_or_default(),
        };
        if bytes.len() > self.remaining_bytes(options) {
            return Err(too_large());
        }
        let mut text = unpack(bytes, &file, self.remaining_bytes(options)).map_err(|error| match error {
            UnpackError::TooLarge => too_large(),
            UnpackError::Malformed(message) => ReadError::Malformed {
                location: Location { file: file.clone(), line: 1, column: 1 },
                message,
            },
        })?;
        let visible = text[start_of_content(&text)..]
            .iter()
            .filter(|byte| !byte.is_ascii_whitespace() && **byte != b'[');
        if visible.take(2).eq(b"{\"")
            && let Cow::Owned(exact) = with_exact_numbers(&text)
        {
            text = exact.into();
        }
        let start = self.text.len();
        if start == 0 {
            self.text = text;
        } else {
            self.text.to_mut().extend_from_slice(&text);
        }
        self.files.push((file, start..self.text.len()));
        Ok(())
    }

    fn read(&self, options: &ReadOptions) -> Result<ReadReport, ReadError> {
        let mut reader = Reader::new(&self.text, options);
        let mut format = options.format;
        for (file, range) in &self.files {
            reader.open(range.clone());
            let detected = format.map_or_else(|| detect(&self.text[reader.range.clone()], file), Ok);
            let detected =
                detected.map_err(|message| ReadError::UnknownFormat { file: file.clone(), message })?;
            format = Some(detected);
            if let Err(error) = detected.read(&mut reader)
                && !reader.needs_options()
            {
                return Err(self.syntax_error(error));
            }
        }
        let format = format.unwrap_or(Format::JsonLines);
        let order_by = reader.finish(format);
        if let Some(offset) = reader.survey.offset.or(reader.needs.first().map(|(_, offset)| *offset)) {
            return Err(ReadError::Unmapped {
                location: self.location(offset),
                advice: Box::new(reader.into_advice()),
            });
        }
        let order_by = order_by.map_err(|error| self.malformed(error))?;
        let Reader { raw, source, warnings, .. } = reader;
        let mut validator = Validator::default();
        for (event, offset) in raw.events.iter().zip(&raw.offsets) {
            validator
                .accept(event)
                .map_err(|problem| ReadError::Inconsistent { location: self.location(*offset), problem })?;
        }
        let warning = |Diagnostic { offset, message }| Warning { location: self.location(offset), message };
        Ok(ReadReport {
            lines_are_events: self.files.len() == 1 && self.lines_are_events(&raw),
            history: History::from_validated(raw.events).ordered_by(order_by).with_source(source),
            warnings: warnings.into_iter().map(warning).collect(),
            format,
        })
    }

    fn lines_are_events(&self, raw: &RawEvents) -> bool {
        let starts = std::iter::once(0).chain(memchr_iter(b'\n', &self.text).map(|newline| newline + 1));
        let mut lines = (0..).zip(starts);
        raw.events
            .iter()
            .zip(&raw.offsets)
            .all(|(event, offset)| lines.next() == Some((event.index, *offset)))
    }

    fn malformed(&self, Diagnostic { offset, message }: Diagnostic) -> ReadError {
        ReadError::Malformed { location: self.location(offset), message }
    }

    /// Converts a parser's error. If it is in the last of several lines, and that line has no line break, adds a hint that the file may be
    /// truncated.
    fn syntax_error(&self, mut error: Diagnostic) -> ReadError {
        let last_line = memrchr(b'\n', &self.text).map_or(0, |newline| newline + 1);
        if (1..self.text.len()).contains(&last_line) && error.offset >= last_line {
            error.message += ". The file does not end with a line break: it may be truncated";
        }
        self.malformed(error)
    }

    fn location(&self, offset: usize) -> Location {
        let (file, range) =
            self.files.iter().rev().find(|(_, range)| range.start <= offset).cloned().unwrap_or_default();
        let before = &self.text[range.start..offset.min(range.end)];
        let line = &before[memrchr(b'\n', before).map_or(0, |newline| newline + 1)..];
        let characters = line.iter().filter(|byte| **byte & 0xc0 != 0x80).count();
        let characters = characters.saturating_sub(crate::json::added_bytes(line));
        Location { file, line: memchr_iter(b'\n', before).count() as u64 + 1, column: characters as u64 + 1 }
    }
}

/// The state of reading. A format parses `text[range]` and pushes events or records.
pub(crate) struct Reader<'a> {
    pub(crate) text: &'a [u8],
    pub(crate) range: Range<usize>,
    pub(crate) options: &'a ReadOptions,
    pub(crate) raw: RawEvents,
    pub(crate) source: Source,
    /// Whether Labrys wrote the events, so that their functions and results need no interpretation.
    pub(crate) is_verbatim: bool,
    pub(crate) places: results::Places,
    /// The offset of each file that was opened.
    files: Vec<usize>,
    operations: Vec<(usize, Interval)>,
    /// Times that are not integers, by position in `raw`.
    fractions: Vec<(usize, Time)>,
    /// What the file needs options for, other than non-standard fields, each with its offset.
    needs: Vec<(Need, usize)>,
    survey: Survey,
    /// `F:result`, if a result of the function `F` is among the needs.
    unread_result: Option<String>,
    /// Names of fields and functions that were found in the file. A user's mapping for a name that is not here is an error.
    used: BTreeSet<Text>,
    warnings: Vec<Diagnostic>,
}

impl<'a> Reader<'a> {
    fn new(text: &'a [u8], options: &'a ReadOptions) -> Reader<'a> {
        Reader {
            text,
            range: 0..0,
            options,
            raw: RawEvents::default(),
            source: Source::default(),
            is_verbatim: false,
            places: results::Places::default(),
            files: Vec::new(),
            operations: Vec::new(),
            fractions: Vec::new(),
            needs: Vec::new(),
            survey: Survey::default(),
            unread_result: None,
            used: BTreeSet::new(),
            warnings: Vec::new(),
        }
    }

    /// Selects the history within a file, skipping leading comments and an object around the records.
    fn open(&mut self, file: Range<usize>) {
        let start = file.start + start_of_content(&self.text[file.clone()]);
        self.range = start..file.end;
        self.files.push(file.start);
        let Some(wrapper) = wrapper(&self.text[self.range.clone()]) else { return };
        self.range = start + wrapper.records.start..start + wrapper.records.end;
        for (name, json) in wrapper.fields {
            if is_same_name(&name, "initial_value") && !self.options.ignore_fields.contains(&name) {
                self.source.initial = parse_value(json);
            } else if !self.options.accepts(&name) {
                let problem = format!("the field `{}` around the records is not standard", visible(&name));
                self.needs.push((Need::new(problem, [Proposal::Ignore(name)]), start));
            }
        }
    }

    /// Returns the input from its very beginning to the end of `range`, as UTF-8. Offsets in the result are therefore offsets in the whole
    /// input.
    pub(crate) fn utf8(&self) -> Result<&'a str, Diagnostic> {
        std::str::from_utf8(&self.text[..self.range.end])
            .map_err(|error| Diagnostic::new(error.valid_up_to(), "expected UTF-8"))
    }

    pub(crate) fn push_event(&mut self, mut foreign: ForeignEvent, offset: usize) -> Result<(), Diagnostic> {
        if let Some(time @ Time::Fraction(..)) = foreign.time {
            self.fractions.push((self.raw.events.len(), time));
        }
        self.places.extend(foreign.places);
        self.source.lacks_clients |= foreign.process.is_none() && foreign.kind != Some(EventKind::Info);
        foreign.process.get_or_insert(Process::Client(self.files.len() as u64 - 1));
        let may_be_too_deep = foreign.may_be_too_deep;
        let event = foreign.event().map_err(|message| Diagnostic { offset, message })?;
        if may_be_too_deep && event.value.depth() > MAX_DEPTH {
            return Err(Diagnostic::new(offset, too_deep()));
        }
        self.raw.push(event, offset);
        Ok(())
    }

    pub(crate) fn push_record(&mut self, record: Interpreted, offset: usize) -> Result<(), Diagnostic> {
        self.note(record.notes, offset);
        match record.content {
            Some(Content::Event(event)) => self.push_event(event, offset)?,
            Some(Content::Operation(operation)) => {
                self.places.extend(operation.completion.places);
                self.operations.push((offset, operation));
            }
            None => {}
        }
        Ok(())
    }

    /// Keeps the notes about a record.
    fn note(&mut self, notes: Vec<Note>, offset: usize) {
        for note in notes {
            match note {
                Note::Need(need) => self.needs.push((need, offset)),
                Note::Unknown(sighting) => self.survey.add(*sighting, offset),
                Note::Used(name) => drop(self.used.insert(name)),
            }
        }
    }

    /// Returns what the file needs. Non-standard fields come first, because their meanings decide what else is unclear.
    fn into_advice(mut self) -> Advice {
        self.respell_functions();
        let has_operations = !self.raw.events.is_empty()
            || self.survey.has_functions()
            || self.used.iter().any(|name| functions::standard(name).is_some());
        let (needs, fields) = if self.survey.offset.is_some() {
            (vec![self.survey.need(self.options)], self.survey.fields())
        } else {
            let mut seen = BTreeSet::new();
            let needs = self.needs.into_iter().map(|(need, _)| need);
            (
                needs.filter(|need| seen.insert(need.meanings.clone())).collect(),
                Vec::from_iter(self.unread_result),
            )
        };
        Advice { needs, fields, functions: self.survey.functions, has_operations }
    }

    /// Makes each proposed `--function` name the function as the file spells it, e.g. `INCR` for `increment`.
    fn respell_functions(&mut self) {
        for meaning in self.needs.iter_mut().flat_map(|(need, _)| &mut need.meanings) {
            if let Proposal::Function(name, _) = meaning
                && let Some(own) =
                    self.used.iter().find(|own| functions::mapped(own, self.options) == name.as_str())
            {
                *name = own.to_string();
            }
        }
    }

    fn needs_options(&self) -> bool {
        !self.needs.is_empty() || self.survey.offset.is_some()
    }

    pub(crate) fn warn(&mut self, offset: usize, message: impl Into<String>) {
        self.warnings.push(Diagnostic::new(offset, message));
    }

    /// Orders the pushed events and records, and normalizes them for the models.
    fn finish(&mut self, format: Format) -> Result<OrderBy, Diagnostic> {
        let options = self.options;
        self.source.format = Some(format);
        let embedded = self.source.extract(&mut self.raw.events);
        self.is_verbatim |= self.raw.events.iter().any(Event::marks_run);
        let keeps_extras =
            self.is_verbatim || (embedded.has_metadata || options.keep_fields) && options.fields.is_empty();
        if matches!(format, Format::JsonLines | Format::Edn) && !keeps_extras {
            self.apply_extras(if format == Format::Edn || embedded.has_metadata {
                Others::Metadata
            } else {
                Others::Refused
            })?;
        }
        if self.needs_options() {
            return Ok(OrderBy::Record);
        }
        if !self.fractions.is_empty() || matches!(format, Format::Json | Format::Csv) {
            self.raw.scale_times(&self.fractions);
        }
        self.raw.separate_clients(&self.files, &mut self.source);
        let are_intervals = self.expand_operations()?;
        if !self.is_verbatim {
            normalize::rename_reserved_clients(&mut self.raw.events, options);
        }
        if !matches!(format, Format::Json | Format::Csv | Format::Porcupine) || self.is_verbatim {
            self.rename_functions();
        }
        self.check_options_apply()?;
        self.source.untimed += self.raw.events.iter().filter(|event| event.time_ns == MISSING).count() as u64;
        let lacks_invocations = format != Format::JsonLines
            && normalize::add_invocations(&mut self.raw, self.source.lacks_clients);
        self.source.lacks_real_time |= lacks_invocations;
        if format == Format::Edn && !self.is_verbatim && normalize::is_porcupine_kv_log(&self.raw.events) {
            self.source.initial.get_or_insert_with(|| "".into());
        }
        self.split_keys(format)?;
        let order_by = if are_intervals || lacks_invocations {
            self.sort_by_time()?
        } else {
            self.raw.arrange(options.order_by, &mut self.source)?
        };
        if matches!(format, Format::Edn | Format::JepsenLog) && !self.is_verbatim {
            self.source.assumptions.extend(normalize::remove_remarks(&mut self.raw));
        }
        self.interpret_results(format)?;
        Ok(if embedded.is_ordered_by_time { options.order_by.unwrap_or(OrderBy::Time) } else { order_by })
    }

    /// Applies the extra fields of the clients' events.
    fn apply_extras(&mut self, others: Others) -> Result<(), Diagnostic> {
        let mut processes =
            self.raw.events.iter().map(|event| &event.process).filter(|process| process.is_client());
        let first = processes.next();
        let has_processes =
            first != Some(&Process::Client(0)) || processes.any(|process| Some(process) != first);
        let mut interpreter = Interpreter::default();
        for position in 0..self.raw.events.len() {
            let (event, offset) = (&mut self.raw.events[position], self.raw.offsets[position]);
            if event.process.is_client() {
                self.places.extend(interpreter.places_in_extras(event, self.options));
                let notes = interpreter.apply_extras(event, Extras { others, has_processes }, self.options);
                self.note(notes.map_err(|message| Diagnostic { offset, message })?, offset);
            }
        }
        // An extra field may have named the clients.
        let is_named = |event: &Event| event.process.is_client() && event.process != Process::Client(0);
        self.source.lacks_clients &= has_processes || !self.raw.events.iter().any(is_named);
        Ok(())
    }

    /// Converts records of whole operations to events. Returns whether there were any.
    fn expand_operations(&mut self) -> Result<bool, Diagnostic> {
        let Some(&(offset, _)) = self.operations.first() else { return Ok(false) };
        if !self.raw.events.is_empty() {
            return Err(Diagnostic::new(
                offset,
                "expected all records to be events, or all to be operations with a start and an end",
            ));
        }
        if self.options.order_by == Some(OrderBy::Record) {
            return Err(Diagnostic::new(
                offset,
                "operations with a start and an end are ordered by time. Remove --order-by record",
            ));
        }
        self.raw = to_events(std::mem::take(&mut self.operations), &self.files, &mut self.source)?;
        Ok(true)
    }

    fn rename_functions(&mut self) {
        if self.is_verbatim && self.options.functions.is_empty() {
            return;
        }
        let mut names: FxHashMap<Text, Text> = FxHashMap::default();
        for event in self.raw.events.iter_mut().filter(|event| event.process.is_client()) {
            let name = names.entry(event.f.clone()).or_insert_with_key(|name| {
                self.used.insert(name.clone());
                functions::mapped(name, self.options).into()
            });
            event.f = name.clone();
        }
    }

    /// Fails if the user mapped a field or a function that the file does not have, or to a field that nothing reads.
    fn check_options_apply(&self) -> Result<(), Diagnostic> {
        let is_read =
            |to: &str| crate::is_field_name(to) || self.options.model_reads(to) || self.options.keep_fields;
        if let Some((from, to)) = self.options.fields.iter().find(|(_, to)| !is_read(to)) {
            let (from, to) = (visible(from), visible(to));
            return Err(Diagnostic::new(0, format!("--field {from}={to} needs a --model that reads `{to}`")));
        }
        for (option, names) in [("field", &self.options.fields), ("function", &self.options.functions)] {
            if let Some(name) = names.keys().find(|name| !self.used.contains(name.as_str())) {
                let message = format!(
                    "--{option} {0}=… does nothing: the file has no {option} `{0}` that can be mapped",
                    visible(name)
                );
                return Err(Diagnostic::new(0, message));
            }
        }
        Ok(())
    }

    fn split_keys(&mut self, format: Format) -> Result<(), Diagnostic> {
        // Labrys's own format has a field for the key, so a pair there is just a value.
        let is_detected =
            || format != Format::JsonLines && !self.is_verbatim && keys::must_be_split(&self.raw.events);
        if !self.options.independent.unwrap_or_else(is_detected) {
            return Ok(());
        }
        self.source.assumptions.push(keys::ASSUMPTION.to_owned());
        keys::split(&mut self.raw.events)
            .map_err(|(position, message)| Diagnostic::new(self.raw.offsets[position], message))
    }

    fn sort_by_time(&mut self) -> Result<OrderBy, Diagnostic> {
        let order_by = self.raw.sort_by_time()?;
        if let [first, .., last] = &self.raw.events[..] {
            self.source.lacks_real_time |= first.time_ns == last.time_ns
                && self.raw.events.iter().any(|event| event.process != first.process);
        }
        if !self.source.lacks_real_time && self.raw.has_coarse_clock() {
            let assumption = "operations that touch in time are concurrent. The clock is so coarse that many do, which can hide violations";
            self.source.assumptions.push(assumption.to_owned());
        }
        Ok(order_by)
    }

    /// Refuses a file that lacks the arguments or the results altogether.
    fn require_values(&mut self) -> Result<(), Diagnostic> {
        if !self.places.argument {
            results::require_arguments(&self.raw)?;
        }
        if self.places.new
            && !self.places.expected
            && let Some(position) = self.raw.events.iter().position(|event| &*event.f == "cas")
        {
            let message =
                "no cas says which value it expects. Record that in `expected`, as null if there is none";
            return Err(self.raw.error_at(position, message.to_owned()));
        }
        if !self.places.result
            && let Some((need, position)) = results::settle_unrecorded(&mut self.raw.events, self.options)
        {
            self.needs.push((need, self.raw.offsets[position]));
        }
        Ok(())
    }

    fn interpret_results(&mut self, format: Format) -> Result<(), Diagnostic> {
        if !(self.is_verbatim || self.options.literal) || !self.options.outcomes.is_empty() {
            normalize::apply_outcomes(&mut self.raw.events, self.options);
        }
        if self.is_verbatim {
            return Ok(());
        }
        if matches!(format, Format::Json | Format::Csv | Format::Porcupine)
            && !self.options.keep_fields
            && let Some((need, position)) = results::find_false_echo(&self.raw.events, self.options)
        {
            self.needs.push((need, self.raw.offsets[position]));
        }
        if !self.options.literal {
            results::separate(&mut self.raw)?;
        }
        normalize::complete_functions(&mut self.raw, self.options)?;
        if !self.options.keep_fields {
            normalize::rename_accessors(&mut self.raw.events);
            if !matches!(format, Format::JepsenLog | Format::Awdit | Format::Plume) {
                self.require_values()?;
            }
        }
        if let Some((need, position)) = normalize::match_completions(&mut self.raw, self.options)? {
            self.needs.push((need, self.raw.offsets[position]));
            self.unread_result = Some(format!("{}:result", self.raw.events[position].f));
        }
        if !self.options.literal && drain::expand_drains(&mut self.raw)? {
            self.source.has_drain = true;
            self.source.assumptions.push("a drain dequeued its values in any order".to_owned());
        }
        Ok(())
    }
}
