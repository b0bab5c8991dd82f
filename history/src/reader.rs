//! [`Reader`]: the state of reading a history, and the order of the rules that all formats share.

use std::ops::Range;

use crate::batch::Batch;
use crate::detect::{head, wrapper};
use crate::diagnostic::{Diagnostic, visible};
use crate::document::Span;
use crate::event::MISSING;
use crate::input::Input;
use crate::json::parse_value;
use crate::names::Names;
use crate::options::is_same_name;
use crate::order::{Origin, RawEvents};
use crate::parts::{PART_BYTES, Parsed};
use crate::record::{Interpreter, Used, intervals};
use crate::{
    Event, EventKind, EventRef, Format, OrderBy, Process, ReadOptions, Source, completions, drain,
    functions, keys, normalize, times,
};

fn not_utf8(offset: usize) -> Diagnostic {
    Diagnostic::new(offset, "expected UTF-8. Save the file in that encoding")
}

/// The state of reading. A format parses that `range` of the text and pushes events or records.
pub(crate) struct Reader<'a> {
    input: &'a Input,
    pub(crate) range: Range<usize>,
    pub(crate) options: &'a ReadOptions,
    /// All that was parsed so far.
    pub(crate) batch: Batch,
    pub(crate) source: Source,
    pub(crate) used: &'a Used,
    /// The offset of each file.
    files: Vec<usize>,
    pub(crate) warnings: Vec<Diagnostic>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(input: &'a Input, options: &'a ReadOptions, used: &'a Used) -> Reader<'a> {
        Reader {
            input,
            range: 0..0,
            options,
            batch: Batch::default(),
            source: Source::default(),
            used,
            files: input.files.iter().map(|file| file.range.start).collect(),
            warnings: Vec::new(),
        }
    }

    /// Selects the history within a section of a file, skipping an object around the records.
    pub(crate) fn open(&mut self, file: usize, section: Range<usize>) {
        let start = section.start;
        self.batch.file = file;
        self.range = section;
        let head = head(self.span());
        let Some(wrapper) = wrapper(&head, self.options) else { return };
        self.range = start + wrapper.records.start..start + wrapper.records.end;
        for (name, json) in wrapper.fields {
            if is_same_name(&name, "initial_value") && !self.options.ignore_fields.contains(&name) {
                self.source.initial = parse_value(json, &Names::default());
            } else if !self.options.accepts(&name) {
                self.batch.add_unknown([name.into()], start);
            }
        }
    }

    /// Returns the text to parse.
    pub(crate) fn span(&self) -> Span<'a> {
        self.input.text.span(self.range.clone())
    }

    /// Like [`Reader::span`], but fails unless the input up to its end is UTF-8.
    pub(crate) fn utf8_span(&self) -> Result<Span<'a>, Diagnostic> {
        match self.input.not_utf8 {
            Some(offset) if offset < self.range.end => Err(not_utf8(offset)),
            Some(_) | None => Ok(self.span()),
        }
    }

    /// Loads the input from its very beginning to the end of `range`, as UTF-8. Offsets in the
    /// result are therefore offsets in the whole input.
    pub(crate) fn utf8(&self) -> Result<&'a str, Diagnostic> {
        std::str::from_utf8(&self.input.text()[..self.range.end])
            .map_err(|error| not_utf8(error.valid_up_to()))
    }

    /// Returns a function that makes an empty batch for a part of the open file.
    pub(crate) fn batch_maker(&self) -> impl Fn() -> Batch + Sync + use<> {
        // Growing would copy the columns. Few events take less than 32 bytes of text.
        let events = self.range.len().min(PART_BYTES) / 32;
        let file = self.batch.file;
        move || Batch::of_file(file, events)
    }

    /// Appends the batches of `parts`, up to the first error.
    pub(crate) fn append(
        &mut self,
        mut parts: impl Iterator<Item = Parsed<Batch>>,
    ) -> Result<(), Diagnostic> {
        parts.try_for_each(|Parsed { base, items, result }| {
            self.batch.append(items, base).and(result)
        })
    }

    pub(crate) fn warn(&mut self, offset: usize, message: impl Into<String>) {
        self.warnings.push(Diagnostic::new(offset, message.into()));
    }

    /// Returns whether Labrys wrote the events, so that their functions and results need no
    /// interpretation.
    fn is_verbatim(&self) -> bool {
        self.batch.seen.mark_of_run
    }

    /// Makes the extra field `result` the value of each success that has no other. Our recorders
    /// write a counter's total in that way.
    fn apply_results(&mut self) {
        for (position, origin) in self.batch.raw.origins.iter_mut().enumerate() {
            let event = self.batch.raw.events.at(position);
            if event.kind == EventKind::Ok
                && event.value.is_nil()
                && let Some(result) = event.field("result").cloned()
            {
                self.batch.raw.events.change(position, |event| {
                    event.take_field("result");
                    event.value = result;
                });
                (origin.recorded.result, origin.recorded.result_field) = (true, true);
            }
        }
    }

    /// Orders the pushed events, and normalizes them for the models.
    pub(crate) fn finish(&mut self, format: Format) -> Result<OrderBy, Diagnostic> {
        self.source.format = Some(format);
        self.source.is_jepsen = format.is_jepsen();
        self.source.lacks_time_unit = self.batch.seen.time_without_unit;
        self.source.lacks_clients = self.batch.seen.no_client;
        let embedded = self.source.extract(&mut self.batch.raw.events);
        if self.batch.raw.events.may_have_details() && !self.is_verbatim() && !format.has_records()
        {
            self.apply_details(format, embedded.has_metadata)?;
        }
        if self.batch.unknown().is_some() {
            return Ok(OrderBy::Record);
        }
        self.arrange_times_and_clients(format)?;
        if self.batch.seen.reserved_client && !self.is_verbatim() {
            normalize::rename_reserved_clients(&mut self.batch.raw.events, self.options);
        }
        if !format.has_records() || self.is_verbatim() {
            self.rename_functions();
        }
        self.check_options_apply()?;
        let order_by = self.order(format)?;
        if format.is_jepsen() && !self.is_verbatim() {
            self.source
                .assumptions
                .extend(normalize::remove_remarks(&mut self.batch.raw, self.options));
        }
        self.interpret_results()?;
        Ok(if embedded.is_ordered_by_time {
            self.options.order_by.unwrap_or(OrderBy::Time)
        } else {
            order_by
        })
    }

    /// Gives the extra fields and the errors of the clients' events the meaning that they have in a
    /// record. If the file `has_metadata`, its extra fields were accepted before it was converted.
    fn apply_details(&mut self, format: Format, has_metadata: bool) -> Result<(), Diagnostic> {
        let options = self.options;
        let keeps_extras = (has_metadata || options.keep_fields) && options.fields.is_empty();
        if keeps_extras && !has_metadata && format == Format::JsonLines {
            self.apply_results();
        }
        let events = self.batch.raw.events.iter();
        let mut processes = events.map(|event| event.process).filter(|process| process.is_client());
        let first = processes.next();
        let has_processes =
            first != Some(&Process::Client(0)) || processes.any(|process| Some(process) != first);
        let mut interpreter = Interpreter::new(format, options, self.used);
        for position in 0..self.batch.raw.events.len() {
            let RawEvents { events, origins } = &mut self.batch.raw;
            let Origin { offset, ref mut recorded } = origins[position];
            if events.heads()[position].is_client && !events.details(position).is_empty() {
                let apply = |event: &mut Event| {
                    interpreter.apply_extras(event, recorded, has_processes, keeps_extras)
                };
                let unknown = (events.change(position, apply))
                    .map_err(|refusal| Diagnostic::new(offset, refusal))?;
                self.batch.add_unknown(unknown, offset);
            }
        }
        // An extra field may have named the clients.
        let is_named =
            |event: EventRef<'_>| event.process.is_client() && *event.process != Process::Client(0);
        self.source.lacks_clients &= has_processes || !self.batch.raw.events.iter().any(is_named);
        Ok(())
    }

    /// Converts the times to nanoseconds, and gives each event its process.
    fn arrange_times_and_clients(&mut self, format: Format) -> Result<(), Diagnostic> {
        let are_intervals = self.batch.operations > 0;
        if are_intervals {
            self.check_intervals().map_err(|message| self.batch.raw.error_at(0, message))?;
            if self.options.literal {
                normalize::values_as_results(&mut self.batch.raw);
            }
        }
        // A unit that the file names is believed.
        if !self.batch.fractions.is_empty() || self.source.lacks_time_unit && format.has_records() {
            self.batch.raw.scale_times(&self.batch.fractions);
        }
        if are_intervals {
            return intervals::arrange(&mut self.batch.raw, &self.files, &mut self.source);
        }
        self.batch.raw.separate_all_clients(&self.files, &mut self.source);
        Ok(())
    }

    /// Fails if the times of whole operations, which alone order them, are not chronological.
    fn check_intervals(&self) -> Result<(), &'static str> {
        let times = || self.batch.raw.times(&self.batch.fractions);
        if self.options.order_by == Some(OrderBy::Record) {
            Err("operations with a start and an end are ordered by time. Remove --order-by record")
        } else if self.source.lacks_time_unit && times::mix_units(times()) {
            Err("expected all times in one unit, found Unix times in several. Convert them to one")
        } else if self.batch.seen.time_of_day && times::cross_midnight(times()) {
            Err("expected dates, because these times of day seem to cross midnight")
        } else {
            Ok(())
        }
    }

    /// Puts the events into real-time order, each operation with an invocation and its key.
    fn order(&mut self, format: Format) -> Result<OrderBy, Diagnostic> {
        self.source.untimed +=
            self.batch.raw.events.times_ns().iter().filter(|time| **time == MISSING).count() as u64;
        let lacks_invocations = format != Format::JsonLines
            && normalize::add_invocations(
                &mut self.batch.raw,
                self.source.lacks_clients,
                self.options,
            );
        self.source.lacks_real_time |= lacks_invocations;
        self.split_keys(format)?;
        if self.batch.operations > 0 || lacks_invocations {
            self.sort_by_time()
        } else {
            self.batch.raw.arrange(self.options.order_by, &mut self.source)
        }
    }

    fn rename_functions(&mut self) {
        if !self.is_verbatim() || !self.options.functions.is_empty() {
            self.batch.raw.events.rename_functions(|f| functions::mapped(f, self.options).into());
        }
    }

    /// Fails if the user mapped a field or a function that the file does not have, or to a field
    /// that nothing reads.
    fn check_options_apply(&self) -> Result<(), Diagnostic> {
        let is_read = |to: &str| {
            crate::is_field_name(to) || self.options.model_reads(to) || self.options.keep_fields
        };
        if let Some((from, to)) = self.options.fields.iter().find(|(_, to)| !is_read(to)) {
            let from = visible(from);
            let to = visible(to);
            return Err(Diagnostic::new(
                0,
                format!("--field {from}={to} needs a --model that reads `{to}`"),
            ));
        }
        let used = self.used.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        for (option, names) in
            [("field", &self.options.fields), ("function", &self.options.functions)]
        {
            if let Some(name) = names.keys().find(|name| {
                !used
                    .iter()
                    .chain(self.batch.raw.events.functions())
                    .any(|known| known == *name || functions::standard(known) == Some(name))
            }) {
                let message = format!(
                    "--{option} {0}=… does nothing: the file has no {option} `{0}` that can be \
                     mapped",
                    visible(name)
                );
                return Err(Diagnostic::new(0, message));
            }
        }
        Ok(())
    }

    fn split_keys(&mut self, format: Format) -> Result<(), Diagnostic> {
        // Labrys's own format has a field for the key, so a pair there is just a value.
        let is_detected = || {
            format != Format::JsonLines
                && !self.is_verbatim()
                && keys::must_be_split(&self.batch.raw.events, self.options.literal)
        };
        if !self.options.independent.unwrap_or_else(is_detected) {
            return Ok(());
        }
        self.source.assumptions.push(keys::ASSUMPTION.to_owned());
        keys::split(&mut self.batch.raw.events, self.options.literal)
            .map_err(|(position, message)| self.batch.raw.error_at(position, message))
    }

    fn sort_by_time(&mut self) -> Result<OrderBy, Diagnostic> {
        let order_by = self.batch.raw.sort_by_time()?;
        if let Some((first, last)) = self.batch.raw.events.first().zip(self.batch.raw.events.last())
        {
            self.source.lacks_real_time |= first.time_ns == last.time_ns
                && self.batch.raw.events.iter().any(|event| event.process != first.process);
        }
        if !self.source.lacks_real_time && self.batch.raw.has_coarse_clock() {
            let assumption = "operations that touch in time are concurrent. The clock is so \
                coarse that many do, which can hide violations";
            self.source.assumptions.push(assumption.to_owned());
        }
        Ok(order_by)
    }

    fn interpret_results(&mut self) -> Result<(), Diagnostic> {
        let options = self.options;
        if self.is_verbatim() {
            if !options.outcomes.is_empty() {
                self.batch.raw.events.change_each(
                    |event| event.process.is_client(),
                    |event| completions::apply_outcome(event, options),
                );
            }
            return Ok(());
        }
        let has = |name: &str| self.batch.raw.events.functions().iter().any(|f| f == name);
        let has_drain = has("drain");
        if !options.keep_fields && (has("get") || has("put")) {
            normalize::rename_accessors(&mut self.batch.raw.events);
        }
        let shapes = completions::match_all(&mut self.batch.raw, options)?;
        shapes.check()?;
        self.source.missing = shapes.missing();
        self.source.repeated_numbers = shapes.repeated_numbers();
        if !options.literal && has_drain && drain::expand_drains(&mut self.batch.raw)? {
            self.source.has_drain = true;
            self.source.assumptions.push("a drain dequeued its values in any order".to_owned());
        }
        Ok(())
    }
}
