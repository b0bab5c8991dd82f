//! Reads a history in EDN: operation maps in a vector, in a list, or concatenated.

use memchr::memchr;

use super::field;
use super::parser::Parser;
use crate::batch::Batch;
use crate::diagnostic::{Diagnostic, visible};
use crate::document::{SCAN_BYTES, Span, valid_start};
use crate::event::{process, unsigned};
use crate::foreign::{ForeignEvent, Recorded};
use crate::names::Names;
use crate::parts::{Parsed, Part, Place, read_items};
use crate::times::{self, Time};
use crate::{EventKind, MAX_DEPTH, Process, Text, Value};

/// The depth limit for `:value`. It allows one extra level, because a `[key value]` pair may wrap
/// values that are already at the limit.
const VALUE_DEPTH: usize = MAX_DEPTH + 1;

/// Parses the operations of `text`, up to the first error. A long text is read in parallel, in
/// parts of about `part_bytes`, each into a new `batch`.
pub(crate) fn read_operations(
    text: Span<'_>,
    part_bytes: usize,
    batch: impl Fn() -> Batch + Sync,
) -> impl Iterator<Item = Parsed<Batch>> {
    let mut buffer = Vec::new();
    let head = valid_start(text.window(SCAN_BYTES, &mut buffer));
    let mut first = Operations::new(head, 0, Frame::Unknown);
    let beginning = first.find_next().ok().flatten().map(|start| {
        let operation = &head.as_bytes()[start..];
        // Guess that the other operations begin with the same text as the first one, up to the end
        // of its first key.
        operation[..memchr(b' ', operation).unwrap_or(operation.len())].to_vec()
    });
    let frame = first.frame;
    read_items(text, beginning, part_bytes, move |Place { window, start, end, is_first }| {
        let frame = if is_first { Frame::Unknown } else { frame };
        let operations = Operations::new(window, start, frame);
        Part::read(
            operations,
            batch(),
            end,
            Operations::find_next,
            Operations::operation,
            Batch::push_event,
        )
    })
}

/// A sequential reader of operations.
struct Operations<'a> {
    parser: Parser<'a>,
    names: Names,
    frame: Frame,
    /// The error to report if the current operation turns out to be a client's `ok`.
    omission: Option<Diagnostic>,
}

/// The collection around the operations.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Frame {
    /// Not determined yet.
    Unknown,
    /// None: the operations are concatenated.
    Stream,
    /// A collection with this closing bracket.
    Collection(u8),
    /// The collection has been closed.
    Ended,
}

impl<'a> Operations<'a> {
    fn new(text: &'a str, offset: usize, frame: Frame) -> Operations<'a> {
        Operations {
            parser: Parser::new(text, offset),
            names: Names::default(),
            frame,
            omission: None,
        }
    }

    /// Advances to the next operation and returns its offset, if there is one.
    fn find_next(&mut self) -> Result<Option<usize>, Diagnostic> {
        if self.frame == Frame::Unknown {
            self.frame = match self.parser.peek_or_end(MAX_DEPTH)? {
                Some(b'[') => Frame::Collection(b']'),
                Some(b'(') => Frame::Collection(b')'),
                _ => Frame::Stream,
            };
            if self.frame != Frame::Stream {
                self.parser.take();
            }
        }
        let next = self.parser.peek_or_end(MAX_DEPTH)?;
        match (self.frame, next) {
            (Frame::Collection(close), Some(byte)) if byte == close => {
                self.parser.take();
                self.frame = Frame::Ended;
                self.find_next()
            }
            (Frame::Collection(close), None) => {
                let expected = format!("an operation or `{}`", char::from(close));
                Err(self.parser.unexpected(&expected))
            }
            (Frame::Ended, Some(_)) => {
                Err(self.parser.unexpected("the end of the file after the collection"))
            }
            (_, None) => Ok(None),
            (_, Some(_)) => Ok(Some(self.parser.offset())),
        }
    }

    /// Parses an operation map. A tag before the map, such as `#jepsen.history.Op`, is ignored.
    fn operation(&mut self) -> Result<ForeignEvent, Diagnostic> {
        self.parser.take_reached_depth_limit();
        self.parser.tag();
        if self.parser.peek(MAX_DEPTH)? != b'{' {
            return Err(self
                .parser
                .unexpected("an operation: a map such as {:process 0, :type :invoke, :f :read}"));
        }
        self.parser.take();
        let mut event = ForeignEvent::default();
        let mut seen = 0_u16;
        while self.parser.peek(MAX_DEPTH)? != b'}' {
            self.field(&mut event, &mut seen)?;
        }
        self.parser.take();
        event.may_be_too_deep = self.parser.take_reached_depth_limit();
        match self.omission.take() {
            Some(omission) if is_observation(event.process.as_ref(), event.kind) => Err(omission),
            _ => Ok(event),
        }
    }

    fn field(&mut self, event: &mut ForeignEvent, seen: &mut u16) -> Result<(), Diagnostic> {
        if self.parser.peek(MAX_DEPTH)? != b':' {
            return Err(self.parser.unexpected("a keyword, the name of a field, or `}`"));
        }
        let start = self.parser.offset();
        let name = self.parser.keyword()?;
        if self.parser.peek(MAX_DEPTH)? == b'}' {
            return Err(self.parser.unexpected(&format!("the value of the field :{name}")));
        }
        let Some(field) = Field::named(name) else {
            event.extra.push((self.names.intern(name), self.parser.value(MAX_DEPTH)?));
            return Ok(());
        };
        let bit = 1 << field as u16;
        if *seen & bit != 0 {
            return Err(Diagnostic::new(start, "a duplicate field; expected each field once"));
        }
        *seen |= bit;
        match field {
            Field::Type => event.kind = Some(self.kind()?),
            Field::F => event.f = self.function()?,
            Field::Process => event.process = self.process()?,
            Field::Index => event.index = self.index()?,
            Field::Time => event.time = self.time()?,
            Field::Value => {
                event.value = self.parser.value(VALUE_DEPTH)?;
                event.recorded = Recorded::value(true);
                self.omission = self.parser.omission_since(start);
            }
            Field::Error => event.error = Some(self.parser.value(MAX_DEPTH)?),
            Field::Key => event.key = Some(self.parser.value(MAX_DEPTH)?),
            Field::Independent => {
                event.independent = self.parser.value(MAX_DEPTH)? == Value::Bool(true)
            }
            Field::Extra => self.escaped_extra(event)?,
        }
        Ok(())
    }

    fn kind(&mut self) -> Result<EventKind, Diagnostic> {
        const EXPECTED: &str = ":invoke, :ok, :fail or :info";
        if self.parser.peek(MAX_DEPTH)? != b':' {
            return Err(self.parser.unexpected(EXPECTED));
        }
        let start = self.parser.offset();
        let name = self.parser.keyword()?;
        EventKind::named(name).ok_or_else(|| {
            Diagnostic::new(start, format!("expected {EXPECTED}, found `:{}`", visible(name)))
        })
    }

    fn function(&mut self) -> Result<Option<Text>, Diagnostic> {
        if self.parser.peek(MAX_DEPTH)? == b':' {
            let name = self.parser.keyword()?;
            return Ok(Some(self.names.intern(name)));
        }
        let value = self.parser.value(MAX_DEPTH)?;
        Ok(match value.as_text() {
            _ if value.is_nil() => None,
            Some(name) => Some(self.names.intern(name)),
            // Jepsen allows any value as `:f`.
            None => Some(self.names.intern(&value.to_string())),
        })
    }

    fn process(&mut self) -> Result<Option<Process>, Diagnostic> {
        if let Some(number) = self.parser.natural() {
            return Ok(Some(Process::Client(number.unsigned_abs())));
        }
        let (start, value) = self.parser.value_and_start()?;
        match process(&value, &self.names) {
            None if !value.is_nil() => Err(Diagnostic::new(
                start,
                "expected a process: an integer from 0, a keyword or nil",
            )),
            process => Ok(process),
        }
    }

    fn time(&mut self) -> Result<Option<Time>, Diagnostic> {
        if let Some(number) = self.parser.natural() {
            return Ok(Some(Time::Whole(number.unsigned_abs())));
        }
        let (start, value) = self.parser.value_and_start()?;
        Time::of(&value)
            .ok_or_else(|| Diagnostic::new(start, format!("expected {}", times::EXPECTED)))
    }

    /// Parses an index. Returns `None` for nil and for negative numbers, which Jepsen uses to
    /// mean "unknown".
    fn index(&mut self) -> Result<Option<u64>, Diagnostic> {
        if let Some(number) = self.parser.natural() {
            return Ok(Some(number.unsigned_abs()));
        }
        let (start, value) = self.parser.value_and_start()?;
        match &value {
            Value::Nil => Ok(None),
            Value::Int(number) if *number < 0 => Ok(None),
            _ => unsigned(&value)
                .map(Some)
                .ok_or_else(|| Diagnostic::new(start, "expected an index: an integer")),
        }
    }

    /// Parses `[["name" value] …]`.
    fn escaped_extra(&mut self, event: &mut ForeignEvent) -> Result<(), Diagnostic> {
        self.parser.expect(b'[', MAX_DEPTH)?;
        while self.parser.peek(MAX_DEPTH)? != b']' {
            self.parser.expect(b'[', MAX_DEPTH)?;
            let name = self.parser.string_after_tag(MAX_DEPTH)?;
            let value = self.parser.value(MAX_DEPTH)?;
            self.parser.expect(b']', MAX_DEPTH)?;
            event.extra.push((name, value));
        }
        self.parser.take();
        Ok(())
    }
}

/// Returns whether an event is a client's `ok`, whose value a model compares with others.
pub(crate) fn is_observation(process: Option<&Process>, kind: Option<EventKind>) -> bool {
    kind == Some(EventKind::Ok) && process.is_none_or(Process::is_client)
}

/// A standard field of an operation.
#[derive(Clone, Copy)]
pub(super) enum Field {
    Type,
    F,
    Process,
    Index,
    Time,
    Value,
    Error,
    Key,
    Independent,
    Extra,
}

impl Field {
    #[inline]
    pub(super) fn named(name: &str) -> Option<Field> {
        Some(match name {
            "type" => Field::Type,
            "f" => Field::F,
            "process" => Field::Process,
            "index" => Field::Index,
            "time" => Field::Time,
            "value" => Field::Value,
            "error" => Field::Error,
            "key" => Field::Key,
            field::INDEPENDENT => Field::Independent,
            field::EXTRA => Field::Extra,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::Document;
    use crate::parts::probable_starts;

    /// Reads a text in parts of about `part_bytes`, and formats the result.
    fn read(text: &str, part_bytes: usize) -> String {
        let document = Document::from(text.as_bytes().to_vec());
        let mut all = Batch::default();
        let end = read_operations(document.all(), part_bytes, Batch::default)
            .try_for_each(|Parsed { base, items, result }| all.append(items, base).and(result));
        format!("{:?} {end:?}", all.raw)
    }

    #[test]
    fn parallel_and_sequential_parsing_give_the_same_operations_and_errors() {
        // Nested maps, discards, comments and strings here look like the start of an operation, so
        // some guessed starts are wrong.
        let operations = "{:index 0 :type :invoke}\n\
            {:index 1 :type :ok :value [{:index 2 :type :ok}]}\n\
            {:index 3 :type :ok :f :read}\n#_\n{:index 4}\n\
            ; {:index 5}\n{:index 6 :type :ok :error \"\n{:index 7}\"}\n{:index 8 :type :ok}";
        for (open, close) in
            [("", ""), ("[", "]"), ("; a list\n(", ")"), ("#_ 1 [", "] #_ 2"), ("[", "")]
        {
            let text = format!("{open}{operations}{close}");
            // Also try the text with each single byte deleted. Most of these variants are
            // malformed.
            let damaged =
                (0..text.len()).map(|position| [&text[..position], &text[position + 1..]].concat());
            for text in damaged.chain([text.clone()]) {
                let whole = read(&text, text.len());
                for part_bytes in [1, 3, 5, 10, 30, 60, 100] {
                    assert_eq!(
                        read(&text, part_bytes),
                        whole,
                        "{text}, in parts of {part_bytes} bytes"
                    );
                }
            }
        }
    }

    #[test]
    fn a_text_with_one_operation_per_line_is_split_into_parts() {
        let text = "{:index 0 :type :ok}\n".repeat(9);
        assert_eq!(probable_starts(text.as_bytes(), 42, b"{:index"), [42, 84, 126, 168]);
        let document = Document::from(text.into_bytes());
        let parts = read_operations(document.all(), 42, Batch::default);
        assert_eq!(
            parts.map(|part| part.items.raw.events.len()).collect::<Vec<_>>(),
            [2, 2, 2, 2, 1]
        );
    }
}
