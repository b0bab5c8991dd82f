//! Turns the standard fields of a record into an event or an operation.

use super::outcome::is_unset;
use super::{Content, FieldKind, Interpreter, NAMES, Record};
use crate::completions::ARGUMENT;
use crate::diagnostic::visible;
use crate::event::unsigned;
use crate::foreign::{ForeignEvent, Recorded};
use crate::functions::{argument_of, can_be_transaction, is_update, mapped, only_returns};
use crate::times::{self, Time};
use crate::{EventKind, Format, Outcome, Process, Refusal, Remedy, Text, Value, code, is_read};

impl Interpreter<'_> {
    /// Returns the event or the operation in `record`.
    pub(super) fn content(&mut self, record: &mut Record) -> Result<Content, Refusal> {
        let options = self.options;
        let is_operation = record.has(FieldKind::Start) || !record.has(FieldKind::Type);
        let f = self.take_function(record);
        let mut ending = record.take_ending(&f, options)?;
        // A model of the user's own sees all of a record.
        if !options.literal && matches!(ending.outcome.kind(), EventKind::Fail | EventKind::Info) {
            record.check_failure(&mut ending, &f, options)?;
        }
        // This is how elle-cli reads Jepsen's histories, whose times are nanoseconds.
        let is_in_ns = record.is_jepsen && record.has(FieldKind::Index);
        let mut event = ForeignEvent {
            kind: Some(ending.outcome.kind()),
            error: ending.error,
            key: record.take(FieldKind::Key),
            process: self.take_process(record)?,
            extra: std::mem::take(&mut record.extra),
            recorded: Recorded {
                success: ending.says_ok,
                expected: record.has(FieldKind::Expected),
                time_without_unit: !is_in_ns
                    && (record.lacks_unit(FieldKind::Start) || record.lacks_unit(FieldKind::Time)),
                time_of_day: record.get(FieldKind::Start).is_some_and(times::is_time_of_day),
                ..Recorded::default()
            },
            f: Some(f.clone()),
            ..ForeignEvent::default()
        };
        if let Some(node) = record.take(FieldKind::Node) {
            event.extra.push((arcstr::literal!("node"), node));
        }
        let value = record.take_value(&f)?;
        let looks_like_transaction = || {
            !options.literal && value.as_ref().is_some_and(|value| can_be_transaction(&f, value))
        };
        let is_transaction = f == "txn" || f.is_empty() || looks_like_transaction();
        if is_transaction {
            // It may have its results in `value`.
            record.standard[FieldKind::Result as usize].take_if(|result| result.is_nil());
        }
        let result = record.take_result(&f, value.as_ref(), &mut event)?;
        let value_is_result = !is_operation
            || only_returns(&f)
            || matches!(&*f, "batch" | "list" | "remove")
            || is_transaction;
        event.recorded.argument =
            value.as_ref().is_some_and(|value| !value.is_nil() || self.format != Format::Csv);
        event.recorded.result = result.is_some() || value.is_some() && value_is_result;
        event.recorded.result_field = result.is_some();
        let value = value.unwrap_or_default();
        let content = if is_operation {
            self.operation(record, event, value, result)?
        } else {
            self.event(record, event, value, result)?
        };
        match record.standard.iter().position(|field| !matches!(field, None | Some(Value::Nil))) {
            Some(unused) => Err(format!(
                "the field `{}` means nothing in this {}",
                NAMES[unused].0.name(),
                visible(&f)
            )
            .into()),
            None => Ok(content),
        }
    }

    fn event(
        &self,
        record: &mut Record,
        mut event: ForeignEvent,
        value: Value,
        result: Option<Value>,
    ) -> Result<Content, Refusal> {
        if let Some(index) = record.take(FieldKind::Index) {
            // Jepsen writes a negative index for an event that has none.
            event.index = unsigned(&index);
            if event.index.is_none() && index.as_int().is_none() {
                return Err(
                    format!("expected an index: an integer, found {}", visible(index)).into()
                );
            }
        }
        event.time = record.take_time(FieldKind::Time)?.map(|(time, _)| time);
        event.value = match result {
            None => value,
            Some(Value::Nil) if event.kind != Some(EventKind::Ok) || self.options.literal => value,
            Some(_) if event.kind == Some(EventKind::Invoke) => {
                return Err("expected an invocation without a `result`".into());
            }
            Some(result) => {
                if !value.is_nil() && !self.options.literal {
                    event.extra.push((ARGUMENT.into(), value));
                }
                result
            }
        };
        Ok(Content::Event(event))
    }

    fn operation(
        &self,
        record: &mut Record,
        mut completion: ForeignEvent,
        value: Value,
        result: Option<Value>,
    ) -> Result<Content, Refusal> {
        let (start, end) = self.take_interval(record)?;
        if completion.kind == Some(EventKind::Invoke) {
            return Err(
                "expected an invocation to have a `type` and a `time`, and no `start`".into()
            );
        }
        let f = completion.f.as_deref().unwrap_or_default();
        let shows_success = || {
            let has_value = !value.is_nil() && value.as_text() != Some("");
            let value_is_result = has_value && !self.options.literal && only_returns(f);
            let has_result = result.as_ref().is_some_and(|result| !result.is_nil());
            completion.recorded.success || value_is_result || has_result
        };
        if end.is_none() && completion.kind == Some(EventKind::Ok) && shows_success() {
            return Err(
                "expected the `end` of this operation, because it has a result or succeeded".into(),
            );
        }
        if self.options.literal {
            completion
                .extra
                .extend(record.take(FieldKind::Index).map(|index| ("index".into(), index)));
        }
        record.given.extend(completion.extra.iter().cloned());
        completion.extra.append(&mut record.returned);
        let (argument, value) = match result {
            Some(Value::Nil) if is_update(f) && !self.options.literal => {
                completion.recorded.result_field = false;
                (value.clone(), value)
            }
            Some(result) => (value, result),
            None if self.options.literal => (value, Value::Nil),
            None => (argument_of(f, &value), value),
        };
        let given = std::mem::take(&mut record.given);
        Ok(Content::Operation {
            completion: ForeignEvent { value, time: end, ..completion },
            start,
            argument,
            given,
        })
    }

    /// Returns the function under the name that models use. It is empty if the record has none.
    fn take_function(&mut self, record: &mut Record) -> Text {
        let Some(name) = record.take(FieldKind::F) else { return Text::default() };
        if let Some(f) = self.functions.get(&name) {
            return f.clone();
        }
        self.mark_used(&code(&name));
        let f = self.names.intern(mapped(&code(&name), self.options));
        self.functions.insert(name, f.clone());
        f
    }

    fn take_process(&self, record: &mut Record) -> Result<Option<Process>, String> {
        let Some(name) = record.take(FieldKind::Process) else { return Ok(None) };
        let named = name.as_name().map(|name| Process::called(name, &self.names));
        let process = named.or_else(|| unsigned(&name).map(Process::Client));
        process.map(Some).ok_or_else(|| {
            format!("expected a process: an integer from 0 or a name, found {}", visible(&name))
        })
    }

    /// Returns the start and the end, which is `None` if the operation never ended.
    fn take_interval(&self, record: &mut Record) -> Result<(Time, Option<Time>), Refusal> {
        record.standard[FieldKind::End as usize].take_if(|end| *end == Value::Int(i64::MAX));
        let has_zone = |role| record.get(role).and_then(times::has_zone);
        if has_zone(FieldKind::Start)
            .zip(has_zone(FieldKind::End))
            .is_some_and(|(start, end)| start != end)
        {
            return Err("expected a time zone in both the start and the end, or in neither".into());
        }
        let (start, start_has_unit) = record
            .take_time(FieldKind::Start)?
            .ok_or("expected a `type`, such as `invoke` or `ok`, or a `start` and an `end`")?;
        // A start and an end without units share one, unless they are Unix times of different
        // magnitudes.
        let is_alike = |end: Time| {
            start.number() < 1e9 || end.number() < 100.0 * start.number() || end.number() > 9e18
        };
        let end = match (record.take_time(FieldKind::End)?, record.take_time(FieldKind::Duration)?)
        {
            (None, None) => return Ok((start, None)),
            (Some((end, has_unit)), _)
                if has_unit == start_has_unit && (has_unit || is_alike(end)) =>
            {
                end
            }
            (None, Some((duration, true))) if start_has_unit => {
                Time::Whole(start.in_ns(1).saturating_add(duration.in_ns(1)))
            }
            _ if !start_has_unit => return Err(self.missing_unit(FieldKind::Start)),
            (Some(_), _) => return Err(self.missing_unit(FieldKind::End)),
            (None, Some(_)) => return Err(self.missing_unit(FieldKind::Duration)),
        };
        Ok((start, Some(end)))
    }

    fn missing_unit(&self, role: FieldKind) -> Refusal {
        let field = self.name_without_unit(role);
        let message =
            format!("expected the name `{}` to have a unit: ns, us, ms or s", visible(&field));
        Refusal { message, remedy: Some(Remedy::NameUnit { field, standard: role.name() }) }
    }
}

impl Record {
    /// Returns whether the record has this time, and neither its name nor its value gives a unit.
    fn lacks_unit(&self, role: FieldKind) -> bool {
        self.units_ns[role as usize] == 0
            && self.get(role).is_some_and(|time| !times::has_unit(time))
    }

    /// Returns a time, unless it is missing or negative, and whether its unit is known. If it is,
    /// the time is in nanoseconds.
    fn take_time(&mut self, role: FieldKind) -> Result<Option<(Time, bool)>, String> {
        let Some(value) = self.take(role) else { return Ok(None) };
        let time = Time::of(&value).ok_or_else(|| {
            let is_number = |text: &str| text.replace([',', '.'], "").parse::<f64>().is_ok();
            let advice = match value.as_text() {
                Some(text) if text.contains(',') && is_number(text) => {
                    ". Write numbers with a decimal point instead of a decimal comma, and without \
                     separators of thousands"
                }
                Some(_) | None => "",
            };
            let found = visible(&value);
            format!("expected in `{}` {}, found {found}{advice}", role.name(), times::EXPECTED)
        })?;
        Ok(time.map(|time| match (self.units_ns[role as usize], times::has_unit(&value)) {
            (unit_ns @ 1.., false) => (Time::Whole(time.in_ns(unit_ns.into())), true),
            (_, has_unit) => (time, has_unit),
        }))
    }

    /// Returns `value`, or the fields that stand for it in the function `f`.
    fn take_value(&mut self, f: &str) -> Result<Option<Value>, String> {
        let is_set = |role| self.get(role).is_some_and(|value| !value.is_nil());
        let or_value = |role| {
            if is_set(role) || !self.has(FieldKind::Value) { role } else { FieldKind::Value }
        };
        let has_pair = self.get(FieldKind::Value).and_then(Value::as_sequence).is_some();
        let value_is_new = self.has(FieldKind::Expected) && is_set(FieldKind::Value) && !has_pair;
        let roles: &[FieldKind] = match f {
            "cas" if is_set(FieldKind::Expected) || is_set(FieldKind::New) || value_is_new => {
                &[FieldKind::Expected, or_value(FieldKind::New)]
            }
            "cas" if is_set(FieldKind::To) => &[FieldKind::From, FieldKind::To],
            "transfer" if is_set(FieldKind::From) => {
                &[FieldKind::From, FieldKind::To, or_value(FieldKind::Amount)]
            }
            _ if is_set(FieldKind::Amount)
                && ["add", "increment", "decrement"].contains(&f.trim_end_matches("-and-get")) =>
            {
                return Ok(self.take(FieldKind::Amount));
            }
            _ => return Ok(self.take(FieldKind::Value)),
        };
        let part = |&role: &FieldKind| {
            self.take(role).ok_or_else(|| {
                format!("this {f} has no `{}`. Record it, as null if there is none", role.name())
            })
        };
        let parts: Vec<Value> = roles.iter().map(part).collect::<Result<_, _>>()?;
        Ok(Some(if f == "cas" {
            Value::vector(parts)
        } else {
            Value::fields(["from", "to", "amount"].into_iter().zip(parts))
        }))
    }

    /// Returns the result. `"found": false` makes a read an observation of absence.
    fn take_result(
        &mut self,
        f: &str,
        value: Option<&Value>,
        event: &mut ForeignEvent,
    ) -> Result<Option<Value>, String> {
        let result = self.take(FieldKind::Result);
        if !(is_read(f) || f == "contains") {
            return Ok(result);
        }
        let seen = result.as_ref().or(value).unwrap_or(&Value::Nil);
        match self.take_flag(FieldKind::Found)? {
            Some(found)
                if f == "contains"
                    && result
                        .as_ref()
                        .is_none_or(|result| result.is_nil() || *result == Value::Bool(found)) =>
            {
                return Ok(Some(Value::Bool(found)));
            }
            None => {}
            Some(_) if event.kind != Some(EventKind::Ok) => {}
            Some(true) if is_read(f) && !seen.is_nil() => {}
            Some(false) if is_read(f) && is_unset(seen) => {
                (event.kind, event.error) =
                    (Some(EventKind::Fail), Some(Outcome::NotFound.name().into()))
            }
            Some(found) => {
                return Err(format!("`found` is {found}, but the result is {}", visible(seen)));
            }
        }
        Ok(result)
    }
}
