//! Turns the standard fields of a record into an event or an operation.

use super::field::UNITS;
use super::{Content, Field, Interpreter, Interval, Others, Record, Role, meanings};
use crate::answers::is_read_by_a_model;
use crate::diagnostic::visible;
use crate::event::unsigned;
use crate::foreign::ForeignEvent;
use crate::functions::{argument_of, mapped, only_returns, standard, stores_argument};
use crate::normalize::NODE;
use crate::options::argument;
use crate::proposal::{Need, Proposal};
use crate::results::{ARGUMENT, Places};
use crate::times::{self, Time};
use crate::{EventKind, Outcome, Process, ReadOptions, Text, Value, code, is_read};

/// A time, and whether its unit is known. If it is, the time is in nanoseconds.
type Timestamp = (Time, bool);

impl Interpreter {
    /// Returns the event or operation in `record`. If the user must add an option before it can be read, notes that need and returns
    /// `None`.
    pub(super) fn content(
        &mut self,
        mut record: Record,
        kept: &[(Text, Value)],
        others: Others,
        options: &ReadOptions,
    ) -> Result<Option<Content>, String> {
        let is_operation = record.get(Role::Start).is_some() || record.get(Role::Type).is_none();
        let states_outcome =
            [Role::Type, Role::Status, Role::Ok].iter().any(|role| record.get(*role).is_some());
        let f = self.function(&mut record, options);
        if is_operation {
            self.find_ambiguous_nulls(&mut record, f.as_deref().unwrap_or_default(), options);
        }
        let Some((outcome, error)) = self.outcome(&mut record, f.as_deref().unwrap_or_default(), options)?
        else {
            return Ok(None);
        };
        let mut event = ForeignEvent {
            kind: Some(outcome.kind()),
            f,
            error,
            key: record.take(Role::Key),
            ..ForeignEvent::default()
        };
        if let Some(name) = record.take(Role::Process) {
            let expected =
                || format!("expected a process: an integer from 0 or a name, found {}", visible(&name));
            let named = name.as_name().map(|name| Process::called(name, |name| self.names.intern(name)));
            event.process =
                Some(named.or_else(|| unsigned(&name).map(Process::Client)).ok_or_else(expected)?);
        }
        let f = event.f.clone().unwrap_or_default();
        // Jepsen defines what its own records mean, and a model of the user's own sees all of a record.
        let is_free_form = others == Others::Refused && !options.literal;
        if is_free_form && outcome == Outcome::Fail {
            self.settle_failure(&record, &mut event, &f, options);
        }
        let has_value = record.get(Role::Value).is_some();
        event.places = Places {
            argument: has_value,
            result: record.get(Role::Result).is_some()
                || has_value
                    && outcome == Outcome::Ok
                    && (only_returns(&f) || matches!(&*f, "" | "list" | "remove")),
            expected: record.get(Role::Expected).or(record.get(Role::From)).is_some(),
            new: &*f == "cas" && record.get(Role::New).or(record.get(Role::To)).is_some(),
        };
        let argument = record.take_argument(&f);
        let result = record.take_result(&f, argument.as_ref(), &mut event)?;
        // A returned count that happens to equal the argument would be mistaken for an echo of the argument. A refused `cas` may return
        // the value that it found, and a value contradicts a status that says there is none.
        let is_unread = |result: &Value| match event.kind {
            Some(EventKind::Ok) => result.as_int().is_some() && returns_count(&f, argument.as_ref()),
            _ => {
                is_free_form
                    && (&*f == "cas" && outcome == Outcome::PreconditionFailed
                        || is_read(&f) && outcome == Outcome::NotFound && states_outcome)
                    && !matches!(result, Value::Nil | Value::Bool(false) | Value::Int(0))
                    && result.as_text() != Some("")
                    && options.outcome(result).is_none()
            }
        };
        if let Some(result) = result.as_ref().filter(|result| is_unread(result))
            && !(options.keep_fields || options.ignore_fields.contains(&format!("{f}:result")))
        {
            let mut need = meanings::result(&f, result, options);
            // The record has its outcome already.
            need.meanings.retain(|meaning| !matches!(meaning, Proposal::Outcome(..)));
            self.need(need);
            return Ok(None);
        }
        if let Some((name, ..)) = &record.standard[Role::Node as usize]
            && is_free_form
            && (is_operation || outcome == Outcome::Invoke)
            && event.process.as_ref().is_none_or(Process::is_client)
            && event.key.is_none()
            && !matches!(&*f, "txn" | "transfer")
            && !options.fields.contains_key(&**name)
        {
            let problem = format!("this operation has no key, so `{name}` may name its object or its server");
            self.need(Need::new(
                problem,
                [NODE, "key"].map(|role| Proposal::Field(name.to_string(), role.to_owned())),
            ));
        }
        event.extra.extend(record.take(Role::Node).map(|node| (NODE.into(), node)));
        event.extra.extend(std::mem::take(&mut record.extra).into_iter().chain(kept.iter().cloned()));
        let has_result = result.as_ref().is_some_and(|result| !result.is_nil());
        let displaced =
            (has_result && !options.literal).then(|| (ARGUMENT.into(), argument.clone().unwrap_or_default()));
        let content = if is_operation {
            self.take_row_number(&mut record, &mut event, options);
            let Some((start, end)) = self.interval(&mut record)? else { return Ok(None) };
            if end.is_none() && event.kind == Some(EventKind::Ok) && (states_outcome || has_result) {
                return Err(
                    "expected the `end` of this operation, because it has a result or succeeded".to_owned()
                );
            }
            let mut given = std::mem::take(&mut record.given);
            given.extend(event.extra.iter().cloned());
            event.extra.extend(record.returned.drain(..).chain(displaced));
            // A read may have its result in `value`.
            let (argument, value) = if options.literal && (result.is_some() || !only_returns(&f)) {
                (argument.unwrap_or_default(), result.unwrap_or_default())
            } else {
                argument_and_result(&f, argument, result)?
            };
            Content::Operation(Interval {
                argument,
                given,
                completion: ForeignEvent { value, ..event },
                start,
                end,
            })
        } else {
            event.extra.extend(displaced);
            event.index = record.take(Role::Index).map(|index| index_of(&index)).transpose()?.flatten();
            event.time = record.take_time(Role::Time)?.map(|(time, _)| time);
            event.value = match (outcome, argument, result.filter(|result| !result.is_nil())) {
                (Outcome::Invoke, _, Some(_)) => {
                    return Err("expected an invocation without a `result`".to_owned());
                }
                (_, _, Some(result)) => result,
                (_, argument, None) => argument.unwrap_or_default(),
            };
            Content::Event(event)
        };
        for (name, field, value) in
            record.standard.into_iter().flatten().filter(|(.., value)| !value.is_nil())
        {
            self.note_unused(&name, field.role, &value, &f, options);
        }
        Ok(Some(content))
    }

    /// Notes a need if the reason of a failure contradicts it, as a timeout does, or is unknown and may be an observation. The reason is
    /// the error, or else a result in words.
    fn settle_failure(&mut self, record: &Record, event: &mut ForeignEvent, f: &str, options: &ReadOptions) {
        if let Some(result) = record.get(Role::Result)
            && (result.as_text().is_some_and(|text| !text.is_empty())
                || f == "cas" && *result == Value::Bool(false))
        {
            event.error.get_or_insert_with(|| result.clone());
        }
        let Some(reason) = &event.error else { return };
        let text = code(reason);
        let may_observe = only_returns(f)
            || matches!(f, "" | "add" | "cas" | "contains" | "delete" | "remove")
            || matches!(f, "create" | "list" | "put" | "write") && !options.model_fields.is_empty();
        // A code may stand in a sentence, as in `i/o timeout`.
        let mut codes = text.split(|c: char| !c.is_alphabetic()).filter_map(Outcome::of_code);
        match options.outcome(reason).or_else(|| codes.find(|code| *code == Outcome::Info && !is_read(f))) {
            _ if is_read_by_a_model(f, &text) || options.outcomes.contains_key(&text) => {}
            Some(Outcome::Info) if !is_read(f) => {
                let problem = format!(
                    "this operation is marked as failed, but {} says that it may have taken effect",
                    visible(reason)
                );
                let meanings =
                    [Outcome::Info, Outcome::Fail].map(|outcome| Proposal::Outcome(text.clone(), outcome));
                self.need(Need::new(problem, meanings));
            }
            None if may_observe => match options.outcomes.get("*") {
                Some(outcome) if outcome.is_observation() => event.error = Some(outcome.name().into()),
                Some(_) => {}
                None => self.need(meanings::outcome(reason, f, false)),
            },
            _ => {}
        }
    }

    /// Removes the index of a whole operation, which says nothing about real time. One that repeats is no row number, and may be a key.
    fn take_row_number(&mut self, record: &mut Record, event: &mut ForeignEvent, options: &ReadOptions) {
        let Some((name, _, index)) = record.standard[Role::Index as usize].take() else { return };
        if options.literal {
            event.extra.push(("index".into(), index));
        } else if !self.seen.indices.insert(index) {
            let problem =
                format!("several operations have the same `{}`, so it does not number them", visible(&name));
            let meanings =
                [Proposal::Field(name.to_string(), "key".to_owned()), Proposal::Ignore(name.to_string())];
            self.need(Need::new(problem, meanings));
        }
    }

    /// Notes a standard field that means nothing in its record, e.g. `from` in a read.
    fn note_unused(&mut self, name: &str, role: Role, value: &Value, f: &str, options: &ReadOptions) {
        // Other functions may need the field.
        let ignored = if role.is_function_specific() { format!("{f}:{name}") } else { name.to_owned() };
        if options.ignore_fields.contains(&ignored) {
            return;
        }
        let is_result = role == Role::Value || role == Role::Found && *value == Value::Bool(true);
        let problem = format!("no built-in model reads the field `{}` of a {}", visible(name), visible(f));
        self.need(Need::new(problem, (!is_result).then_some(Proposal::Ignore(ignored))));
    }

    /// Proposes options if a missing or null field may carry a meaning, judging by the other records. There are two cases: a record has no
    /// status although others of its function say `ok`, or a write has a null `expected` although other records omit that field.
    fn find_ambiguous_nulls(&mut self, record: &mut Record, f: &str, options: &ReadOptions) {
        let status = record.get(Role::Status);
        let is_ok = status.is_some_and(|status| options.outcome(status) == Some(Outcome::Ok))
            || matches!(record.get(Role::Ok), Some(Value::Bool(true) | Value::Int(1)));
        let is_empty = |role: Role| record.get(role).is_none_or(|value| value.as_text() == Some(""));
        let is_blank = [Role::Type, Role::Status, Role::Error, Role::Ok, Role::Found, Role::Unknown]
            .into_iter()
            .all(is_empty)
            && ![Role::End, Role::Duration].into_iter().all(is_empty);
        if let Some(outcome) = options.outcomes.get("")
            && is_blank
        {
            let field = Field { role: Role::Status, unit_ns: None };
            record.standard[Role::Status as usize] = Some(("status".into(), field, outcome.name().into()));
        } else if let Some(seen) = self.seen.statuses.get_mut(f) {
            *seen = (seen.0 || is_ok, seen.1 || is_blank);
            if *seen == (true, true) {
                self.need(meanings::outcome(&"".into(), f, false));
            }
        } else {
            self.seen.statuses.insert(f.to_owned(), (is_ok, is_blank));
        }
        match &record.standard[Role::Expected as usize] {
            Some((name, _, Value::Nil)) if matches!(f, "put" | "write") => {
                let ignored = format!("{f}:{name}");
                if !options.ignore_fields.contains(&ignored) {
                    self.seen.null_expected = Some(ignored);
                }
            }
            field => self.seen.no_expected |= field.is_none(),
        }
        if let Some(name) = self.seen.null_expected.clone()
            && self.seen.no_expected
        {
            let problem =
                "a write has null as its expected value, which may mean \"only if the key is absent\"";
            self.need(Need::new(problem, [Proposal::Ignore(name)]));
        }
    }

    /// Returns the function under the name that models use.
    fn function(&mut self, record: &mut Record, options: &ReadOptions) -> Option<Text> {
        let name = record.take(Role::F)?;
        let notes = &mut self.notes;
        let f = self.functions.entry(name).or_insert_with_key(|name| {
            let name = code(name);
            notes.push(super::Note::Used(name.as_str().into()));
            mapped(&name, options).into()
        });
        Some(f.clone())
    }

    /// Returns the outcome and the error; `None` if the user must first map a type, status or error.
    ///
    /// If the type or status says `fail` or `info`, that is the outcome, and the error can only refine it. Otherwise an error, an unknown
    /// status or `"ok": false` means that the operation did not succeed. The first of these that is present must then be a standard code,
    /// or be mapped by the user.
    fn outcome(
        &mut self,
        record: &mut Record,
        f: &str,
        options: &ReadOptions,
    ) -> Result<Option<(Outcome, Option<Value>)>, String> {
        let type_name = record.standard[Role::Type as usize].as_ref().map(|(name, ..)| name.clone());
        let [kind, status, error] = [Role::Type, Role::Status, Role::Error].map(|role| record.take(role));
        let is_set = |value: &Value| {
            !matches!(value, Value::Bool(false) | Value::Int(0)) && value.as_text() != Some("")
        };
        let status = status.filter(|status| status.as_text() != Some(""));
        let error = error.filter(|error| is_set(error) && options.outcome(error) != Some(Outcome::Ok));
        let ok = record.take_flag(Role::Ok)?;
        let not_ok = ok.filter(|ok| !ok).map(Value::Bool);
        let is_unknown = record.take_flag(Role::Unknown)? == Some(true);
        if let Some(kind) = kind.as_ref().filter(|kind| options.outcome(kind).is_none()) {
            let is_function = f.is_empty() && standard(&code(kind)).is_some();
            let name = type_name.unwrap_or_default();
            self.need(if is_function {
                Need::new(
                    format!("`{name}` holds a function instead of `invoke` or an outcome"),
                    [Proposal::Field(name.to_string(), "f".to_owned())],
                )
            } else {
                meanings::outcome(kind, f, true)
            });
            return Ok(None);
        }
        let [kind_outcome, status_outcome, error_outcome] =
            [&kind, &status, &error].map(|value| value.as_ref().and_then(|value| options.outcome(value)));
        let says_ok = ok == Some(true) || [kind_outcome, status_outcome].contains(&Some(Outcome::Ok));
        if says_ok && is_unknown {
            return Err("expected success or an unknown outcome, found both. Drop the field that is wrong with --ignore-field".to_owned());
        }
        let contradicts_success = |error: &&Value| {
            matches!(options.outcome(error), Some(Outcome::Fail | Outcome::Info))
                && !options.outcomes.contains_key(&code(error))
        };
        if let Some(error) = error.iter().chain(&status).find(contradicts_success)
            && says_ok
        {
            let option = argument("outcome", &format!("{}=info", code(error)));
            return Err(format!(
                "expected no error in a record that reports success, found {}. If the error is right, add {option}",
                visible(error)
            ));
        }
        // A server that answers every exception with 500 also does so for a missing key.
        if let (Some(Value::Int(500)), Some(error), true) = (&status, &error, is_read(f) && !options.literal)
        {
            match options
                .outcomes
                .get(&code(error))
                .or(options.outcomes.get("*"))
                .copied()
                .or(error_outcome.filter(|it| !it.is_observation()))
            {
                Some(Outcome::NotFound) => {
                    return Ok(Some((Outcome::NotFound, Some(Outcome::NotFound.name().into()))));
                }
                Some(_) => {}
                None => self.need(meanings::outcome(error, f, false)),
            }
        }
        let is_failure = |outcome: &Outcome| !matches!(outcome, Outcome::Ok | Outcome::Return);
        let failed_status =
            if status_outcome.is_none_or(|outcome| is_failure(&outcome)) { status.as_ref() } else { None };
        // A semaphore that is `unavailable` has answered, unlike a server. Only the status tells which is meant.
        let is_ambiguous = |error: &Value| {
            failed_status.is_some()
                && error_outcome == Some(Outcome::Info)
                && is_read_by_a_model(f, &code(error))
        };
        let outcome = match kind_outcome.filter(is_failure).or(status_outcome.filter(is_failure)) {
            _ if is_unknown => Outcome::Info,
            Some(Outcome::Fail) => {
                status_outcome.filter(|status| status.is_observation()).unwrap_or(Outcome::Fail)
            }
            Some(outcome) => outcome,
            None => match error
                .as_ref()
                .filter(|error| !is_ambiguous(error))
                .or(failed_status)
                .or(not_ok.as_ref())
            {
                None => Outcome::Ok,
                Some(reason) => {
                    let flag_outcome = || not_ok.as_ref().and_then(|flag| options.outcome(flag));
                    let any_outcome = || options.outcomes.get("*").copied();
                    let Some(outcome) = options.outcome(reason).or_else(flag_outcome).or_else(any_outcome)
                    else {
                        self.need(meanings::outcome(reason, f, false));
                        return Ok(None);
                    };
                    outcome
                }
            },
        };
        let is_code = |status: &Value| status.as_name().and_then(EventKind::named).is_none();
        let reason = error.or_else(|| failed_status.filter(|status| is_code(status)).cloned());
        Ok(Some((
            outcome,
            if outcome.is_observation() && !(options.literal && reason.is_some()) {
                Some(outcome.name().into())
            } else {
                reason
            },
        )))
    }

    /// Returns the start and the end, which is `None` if the operation never ended. Returns `None` if a unit is missing.
    fn interval(&mut self, record: &mut Record) -> Result<Option<(Time, Option<Time>)>, String> {
        if record.get(Role::End) == Some(&Value::Int(i64::MAX)) {
            record.take(Role::End);
        }
        let names = record.standard.each_ref().map(|field| field.as_ref().map(|(name, ..)| name.clone()));
        let Some((start, start_has_unit)) = record.take_time(Role::Start)? else {
            return Err("expected a `type`, such as `invoke` or `ok`, or a `start` and an `end`. Map other names with --field NAME=start".to_owned());
        };
        let (end, duration) = (record.take_time(Role::End)?, record.take_time(Role::Duration)?);
        let (role, (time, has_unit)) = match (end, duration) {
            (Some(end), _) => (Role::End, end),
            (None, Some(duration)) => (Role::Duration, duration),
            (None, None) => return Ok(Some((start, None))),
        };
        // A start and an end without units share a unit, unless they are Unix times of different magnitudes. No such assumption is made for
        // a duration, whose unit often differs from that of the start.
        let share_unit = role == Role::End
            && !start_has_unit
            && !has_unit
            && (start.number() < 1e9 || time.number() < 100.0 * start.number() || time.number() > 9e18);
        if !(share_unit || start_has_unit && has_unit) {
            let (role, time) = if start_has_unit { (role, time) } else { (Role::Start, start) };
            let name = names[role as usize].as_deref().unwrap_or_default();
            let in_unit = |unit: &str| Proposal::Field(name.to_owned(), format!("{}_{unit}", role.name()));
            // A Unix time shows its unit.
            let is_unix_time = |unit_ns: u64| {
                role != Role::Duration && (1e18..4e18).contains(&(time.number() * unit_ns as f64))
            };
            let units = match UNITS.iter().find(|(_, unit_ns)| is_unix_time(*unit_ns)) {
                Some((unit, _)) => vec![in_unit(unit)],
                None => ["ms", "us", "ns", "s"].map(in_unit).to_vec(),
            };
            self.need(Need::new(format!("the unit of `{}` is unknown", visible(name)), units));
            return Ok(None);
        }
        let end =
            if role == Role::End { time } else { Time::Whole(start.in_ns(1).saturating_add(time.in_ns(1))) };
        Ok(Some((start, Some(end))))
    }
}

/// Returns whether an integer result of `f` would be a count.
fn returns_count(f: &str, argument: Option<&Value>) -> bool {
    matches!(f, "add" | "increment" | "decrement")
        || f == "remove" && argument.is_some_and(|member| !member.is_nil())
}

/// Parses an index. Jepsen writes a negative index for an event that has none.
fn index_of(value: &Value) -> Result<Option<u64>, String> {
    let index = unsigned(value).map(Some).or(value.as_int().map(|_| None));
    index.ok_or_else(|| format!("expected an index: an integer, found {}", visible(value)))
}

/// Returns the values of an operation's two events. Without a `result`, the `value` serves as both.
fn argument_and_result(
    f: &str,
    argument: Option<Value>,
    result: Option<Value>,
) -> Result<(Value, Value), String> {
    if stores_argument(f) && argument.is_none() {
        return Err(format!("expected the `value` of this {f}"));
    }
    let argument = argument.unwrap_or_default();
    Ok(match result.filter(|result| !result.is_nil()) {
        Some(result) => (argument, result),
        None if only_returns(f) || matches!(f, "" | "txn") => (argument_of(f, &argument), argument),
        None if f == "contains" || f.ends_with("-and-get") => (argument, Value::Nil),
        None => (argument.clone(), argument),
    })
}

impl Record {
    fn take_flag(&mut self, role: Role) -> Result<Option<bool>, String> {
        match self.standard[role as usize].take() {
            None => Ok(None),
            Some((_, _, Value::Bool(flag))) => Ok(Some(flag)),
            Some((_, _, Value::Int(flag @ (0 | 1)))) => Ok(Some(flag == 1)),
            Some((name, _, other)) => {
                Err(format!("expected true or false in `{name}`, found {}", visible(other)))
            }
        }
    }

    /// Returns a time; `None` if it is missing or negative.
    fn take_time(&mut self, role: Role) -> Result<Option<Timestamp>, String> {
        let Some((name, field, value)) = self.standard[role as usize].take() else { return Ok(None) };
        let time = Time::of(&value)
            .ok_or_else(|| format!("expected in `{name}` {}, found {}", times::EXPECTED, visible(&value)))?;
        Ok(time.map(|time| match field.unit_ns {
            Some(unit_ns) if !times::has_unit(&value) => (Time::Whole(time.in_ns(unit_ns)), true),
            _ => (time, times::has_unit(&value)),
        }))
    }

    /// Returns the argument, which for some functions is spread over several fields.
    fn take_argument(&mut self, f: &str) -> Option<Value> {
        let has_value = self.get(Role::Value).is_some_and(|value| !value.is_nil());
        match f {
            "cas" if self.get(Role::New).is_some() || self.get(Role::Expected).is_some() => {
                let expected = self.take(Role::Expected).unwrap_or_default();
                Some(Value::vector([expected, self.take(Role::New).or_else(|| self.take(Role::Value))?]))
            }
            "cas" if self.get(Role::To).is_some() => {
                Some(Value::vector([self.take(Role::From).unwrap_or_default(), self.take(Role::To)?]))
            }
            "transfer" if self.get(Role::From).is_some() => {
                let amount = self.take(Role::Amount).or_else(|| self.take(Role::Value));
                let parts =
                    [("from", self.take(Role::From)?), ("to", self.take(Role::To)?), ("amount", amount?)];
                Some(Value::fields(parts))
            }
            _ if !has_value
                && ["add", "increment", "decrement"].contains(&f.trim_end_matches("-and-get")) =>
            {
                self.take(Role::Amount)
            }
            _ => self.take(Role::Value),
        }
    }

    /// Returns the result. `"found": false` makes the operation an observation of absence, whatever zero value accompanies it.
    fn take_result(
        &mut self,
        f: &str,
        argument: Option<&Value>,
        event: &mut ForeignEvent,
    ) -> Result<Option<Value>, String> {
        let is_ok = event.kind == Some(EventKind::Ok);
        let found = if is_read(f) || f == "contains" { self.take_flag(Role::Found)? } else { None };
        let contains = if f == "contains" { found.map(Value::Bool) } else { None };
        let result = self.take(Role::Result).or(contains);
        match &result {
            _ if !is_ok => {}
            None if f == "contains" && self.get(Role::End).or(self.get(Role::Duration)).is_some() => {
                return Err("expected the `result` of this contains: true or false".to_owned());
            }
            _ if f == "contains" => {}
            _ if found == Some(false) => {
                (event.kind, event.error) = (Some(EventKind::Fail), Some(Outcome::NotFound.name().into()))
            }
            _ if found == Some(true) && result.iter().chain(argument).all(Value::is_nil) => {
                return Err(format!("expected the value that this {f} found, in `result`"));
            }
            _ => {}
        }
        Ok(result)
    }
}
