//! A log of records at the offsets 0, 1, 2, …, like a Kafka partition.
//!
//! The meaning of each operation and its completion:
//!
//! - `send v` → `ok o`, or `ok [o v]`: appends `v` at offset `o`.
//! - `send v` → `ok nil`; `ok v` if `v` is not a number: appends `v` at an unknown offset.
//! - `send v` → `fail`: no effect.
//! - `send v` → `info`: may take effect at any later time.
//! - `poll o`, `poll` → `ok [[o v] …]`: the records from offset `o` (or 0); more may follow.
//! - `poll o`, `poll` → `ok [[o v position] …]`: the records from offset `o` (or 0) up to the end
//!   of the log.
//! - `poll o`, `poll` → `ok []`, `ok nil`: the log had no record at `o`.
//! - `poll` → `fail`, `info`: ignored.
//!
//! A numeric result of `send` is ambiguous: it may be an offset, or just echo the argument. If
//! every such result equals its argument, the model treats them all as echoes, and the offsets as
//! unknown.
//!
//! A watch is recorded as `poll [o position]`, with records of the form `[o v position]`. Unlike a
//! plain poll, it must return every record from `o` on that existed when it took effect. The model
//! ignores the values of `position`.
//!
//! The log is empty by default. Use one key for each topic and partition. If the log begins above
//! offset 0, a poll from an earlier offset starts at its beginning.
//!
//! The forms of `--initial`:
//!
//! - `[v …]`: the log has these records, from offset 0.
//! - `o`: the log is empty, and begins at offset `o`.
//! - `{:first o :next n :records [[o v] …]}`: the log has the offsets from `o` to below `n`. A poll
//!   may return only the listed records of those.

use std::collections::BTreeMap;

use labrys_history::{Operation, Value};
use labrys_sort::InsertAll as _;
use rustc_hash::FxHashSet;

use super::{ModelChoiceError, shape};
use crate::builtin::declaration::{
    Clients, Declaration, Detection, Function, Inference, InitialValue, Keys, Levels, Mode,
    Property, Texts, Time,
};
use crate::linearizable::Linearizable;
use crate::support::persistent::Chain;
use crate::types::class::{Class, ClassCall};
use crate::types::initial::Candidates;
use crate::types::model::{Meaning, Model, ModelError};

pub(crate) static LOG: Declaration = Declaration {
    name: "log",
    description: "records with offsets: send, poll; --initial RECORDS or FIRST-OFFSET \
                  (default: [])",
    functions: &[Function::call(&["send"]), Function::call(&["poll"]).with_mode(Mode::Read)],
    fields: &[],
    keys: Keys::Independent,
    initial: InitialValue::Map,
    inference: Inference::Candidates { candidates, is_plausible, open: None },
    time: Time::Order,
    texts: Texts::Compared,
    clients: Clients::Ignored,
    detection: Detection::IfItFits { only_if: |_| true, yields_to: &[] },
    property: Property::Linearizable {
        start: |initial| Log::with_initial(initial).map(Linearizable::new),
        levels: Levels::None,
    },
    not_checked: &[],
};

/// A call on a log, with its result.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LogCall {
    /// The record, and its offset if known.
    Send(Value, Option<u64>),
    /// The first offset, the records with their offsets, and whether they reach the end of the log.
    Poll(u64, Vec<(u64, Value)>, bool),
}

/// The model `log`. Its state has the records that the history appended.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// The offset at which the log begins.
    first: u64,
    /// The offset of the first record that the history appends.
    base: u64,
    /// The known records below `base`.
    earlier: BTreeMap<u64, Value>,
    /// Whether numeric results of `send` echo the argument instead of giving an offset.
    echoes_argument: bool,
}

impl Log {
    /// Parses `--initial`.
    pub fn with_initial(initial: &Value) -> Result<Log, ModelChoiceError> {
        let expected = "records, such as [1 2], or the first offset";
        Log::parse(initial).ok_or_else(|| LOG.wrong_initial(expected, initial))
    }

    fn parse(initial: &Value) -> Option<Log> {
        let (first, base, earlier) = match initial {
            Value::Nil => (0, 0, BTreeMap::new()),
            Value::Vector(records) | Value::List(records) => {
                (0, records.len() as u64, (0..).zip(records.iter().cloned()).insert_all())
            }
            Value::Map(_) => {
                let records = initial
                    .get("records")?
                    .as_sequence()?
                    .iter()
                    .map(record)
                    .collect::<Option<_>>()?;
                (offset(initial.get("first")?)?, offset(initial.get("next")?)?, records)
            }
            first => (offset(first)?, offset(first)?, BTreeMap::new()),
        };
        (first <= base).then_some(Log { first, base, earlier, echoes_argument: false })
    }

    fn next(&self, log: &Chain<Value>) -> u64 {
        self.base + log.len() as u64
    }

    /// Returns the records from offset `last` down to 0, each `None` if it is not known. `last`
    /// must be below the next offset.
    fn down_from<'l>(
        &'l self,
        log: &'l Chain<Value>,
        last: u64,
    ) -> impl Iterator<Item = Option<&'l Value>> {
        let appended = log.backwards().skip((self.next(log) - 1 - last) as usize).map(Some);
        appended.chain((0..self.base.min(last + 1)).rev().map(|offset| self.earlier.get(&offset)))
    }

    /// Returns whether a poll from `from` can return `polled`. O(number of records after `from`).
    fn is_legal_poll(
        &self,
        log: &Chain<Value>,
        from: u64,
        polled: &[(u64, Value)],
        reaches_end: bool,
    ) -> bool {
        let from = from.max(self.first);
        let next = self.next(log);
        let Some(&(last, _)) = polled.last() else { return from >= next };
        let is_in_order = (from..).zip(polled).all(|(expected, &(offset, _))| offset == expected);
        if !is_in_order || last >= next {
            return false;
        }
        if reaches_end && last + 1 != next {
            return false;
        }
        polled
            .iter()
            .rev()
            .zip(self.down_from(log, last))
            .all(|((_, polled), stored)| Some(polled) == stored)
    }
}

/// Returns the initial logs that may explain `operations`. They differ in their next offset.
///
/// That is at most the least offset of a send. If no send has one, nothing is gained by going
/// beyond the last polled record. Only the sends without an offset can fill the gap up to that
/// bound. Each log begins as late as the polls allow, which makes no poll illegal.
fn candidates(operations: &[Operation<'_>]) -> Candidates {
    let model = Log::default().prepared(operations).unwrap_or_default();
    let mut polled = BTreeMap::new();
    let mut offsets = Vec::new();
    let mut unplaced = 0;
    for (_, call) in operations.iter().filter_map(|operation| model.meaning(operation).ok()?.call())
    {
        match call {
            LogCall::Send(_, Some(offset)) => offsets.push(offset),
            LogCall::Send(_, None) => unplaced += 1,
            LogCall::Poll(_, records, _) => records.into_iter().for_each(|(offset, value)| {
                polled.entry(offset).or_insert(value);
            }),
        }
    }
    let most =
        offsets.into_iter().min().or(polled.keys().next_back().map(|last| last + 1)).unwrap_or(0);
    let sent = sent(operations);
    let likeliest = polled
        .range(..most)
        .find(|(_, value)| sent.contains(value))
        .map_or(most, |(offset, _)| *offset);
    let all = std::iter::once(likeliest).chain((most.saturating_sub(unplaced)..=most).rev());
    Candidates::all(all.filter_map(|next| initial_value(next, &polled)))
}

/// Returns `--initial` for a log that has the `polled` records below the offset `next`; `None` if
/// that offset is out of range.
fn initial_value(next: u64, polled: &BTreeMap<u64, Value>) -> Option<Value> {
    let number = |offset: u64| i64::try_from(offset).ok().map(Value::Int);
    let Some((&first, _)) = polled.range(..next).next() else {
        return if next == 0 { Some(Value::Nil) } else { number(next) };
    };
    let records =
        polled.range(..next).map(|(&at, value)| Some(Value::vector([number(at)?, value.clone()])));
    let records = Value::vector(records.collect::<Option<Vec<_>>>()?);
    Some(Value::fields([("first", number(first)?), ("next", number(next)?), ("records", records)]))
}

/// Returns whether no operation tried to send a record of `initial`. Such a record is more likely a
/// duplicate, or that of a failed send.
fn is_plausible(operations: &[Operation<'_>], initial: &Value) -> bool {
    let sent = sent(operations);
    Log::parse(initial).is_some_and(|log| !log.earlier.values().any(|record| sent.contains(record)))
}

fn sent<'h>(operations: &[Operation<'h>]) -> FxHashSet<&'h Value> {
    operations.iter().filter(|operation| operation.f() == "send").map(Operation::value).collect()
}

/// Parses `[offset value]`, or `[offset value position]`.
fn record(record: &Value) -> Option<(u64, Value)> {
    match record.as_sequence() {
        Some([at, value] | [at, value, _]) => Some((offset(at)?, value.clone())),
        _ => None,
    }
}

fn offset(value: &Value) -> Option<u64> {
    value.as_int().and_then(|offset| u64::try_from(offset).ok())
}

fn send_meaning(
    operation: &Operation,
    echoes_argument: bool,
) -> Result<Meaning<LogCall>, ModelError> {
    let sent = |offset| LogCall::Send(operation.value().clone(), offset);
    let Some(value) = operation.result() else {
        return Ok(shape::of_update(operation, sent(None)));
    };
    let offset = match value.as_sequence() {
        Some([at, record]) if *record == *operation.value() => offset(at),
        _ if echoes_argument => None,
        _ => offset(value),
    };
    let is_acknowledgement =
        matches!(value, Value::Nil | Value::Bool(true)) || value == operation.value();
    if offset.is_none() && !is_acknowledgement {
        return Err(LOG.wrong_result(operation, "an offset, or [offset value]", value));
    }
    Ok(Meaning::Completed(sent(offset)))
}

fn poll_meaning(operation: &Operation) -> Result<Meaning<LogCall>, ModelError> {
    let from = match operation.value() {
        Value::Nil => Some(0),
        value => offset(value.as_sequence().and_then(<[Value]>::first).unwrap_or(value)),
    };
    let from = from.ok_or_else(|| LOG.wrong_argument(operation, "an offset or nil"))?;
    shape::of_result(&LOG, operation, "records [[offset value] …]", |result| {
        let records: &[Value] = if result.is_nil() { &[] } else { result.as_sequence()? };
        let reaches_end =
            records.iter().all(|record| matches!(record.as_sequence(), Some([_, _, _])));
        Some(LogCall::Poll(from, records.iter().map(record).collect::<Option<_>>()?, reaches_end))
    })
}

impl Model for Log {
    type State = Chain<Value>;
    type Call = LogCall;

    fn name(&self) -> &str {
        LOG.name
    }

    fn init(&self) -> Chain<Value> {
        Chain::new()
    }

    fn prepared(&self, operations: &[Operation]) -> Option<Log> {
        let shows_offset = |send: &Operation| {
            send.result().is_some_and(|result| result.as_int().is_some() && result != send.value())
        };
        let mut sends = operations.iter().filter(|operation| operation.f() == "send");
        Some(Log { echoes_argument: !sends.any(shows_offset), ..self.clone() })
    }

    fn meaning(&self, operation: &Operation) -> Result<Meaning<LogCall>, ModelError> {
        match operation.f() {
            "send" => send_meaning(operation, self.echoes_argument),
            "poll" => poll_meaning(operation),
            _ => Err(LOG.unknown_function(operation)),
        }
    }

    fn step(&self, log: &Chain<Value>, call: &LogCall) -> Option<Chain<Value>> {
        match call {
            LogCall::Send(value, offset) => offset
                .is_none_or(|offset| offset == self.next(log))
                .then(|| log.with(value.clone())),
            LogCall::Poll(from, records, reaches_end) => {
                self.is_legal_poll(log, *from, records, *reaches_end).then(|| log.clone())
            }
        }
    }

    fn refusal(&self, log: &Chain<Value>, call: &LogCall) -> String {
        let next = self.next(log);
        let (from, polled) = match call {
            LogCall::Send(_, offset) => {
                let offset = offset.unwrap_or(next);
                return format!(
                    "sent to offset {offset}, but the next offset of the log is {next}"
                );
            }
            LogCall::Poll(from, polled, _) => (self.first.max(*from), polled),
        };
        let Some(&(last, _)) = polled.last() else {
            return format!(
                "polled nothing from offset {from} on, but the next offset of the log is {next}"
            );
        };
        let skipped = (from..).zip(polled).find(|&(expected, &(offset, _))| offset != expected);
        if let Some((expected, (offset, _))) = skipped {
            return format!("polled offset {offset} where {expected} was expected");
        }
        if last >= next {
            return format!("polled offset {last}, but the next offset of the log is {next}");
        }
        let stored = self.down_from(log, last);
        let wrong =
            polled.iter().rev().zip(stored).find(|((_, polled), stored)| Some(polled) != *stored);
        match wrong {
            Some(((offset, polled), None)) => {
                format!("polled {polled} at offset {offset}, which the initial log does not list")
            }
            Some(((offset, polled), Some(stored))) => {
                format!("polled {polled} at offset {offset}, but the log has {stored} there")
            }
            None => format!(
                "polled nothing after offset {last}, but the next offset of the log is {next}"
            ),
        }
    }

    /// The log only grows, so a call that contradicts the records already in the log never becomes
    /// legal.
    fn is_unreachable(&self, log: &Chain<Value>, call: &LogCall) -> bool {
        let next = self.next(log);
        match call {
            LogCall::Send(_, offset) => offset.is_some_and(|offset| offset < next),
            LogCall::Poll(from, records, reaches_end) => {
                match records.partition_point(|&(offset, _)| offset < next) {
                    0 => records.is_empty() && self.first.max(*from) < next,
                    known => !self.is_legal_poll(
                        log,
                        *from,
                        &records[..known],
                        *reaches_end && known == records.len(),
                    ),
                }
            }
        }
    }

    fn class(&self) -> Option<Class> {
        (self.base == 0).then_some(Class::Log)
    }

    fn role<'c>(&self, call: &'c LogCall) -> Option<ClassCall<'c>> {
        Some(match call {
            LogCall::Send(value, offset) => ClassCall::Send(value, *offset),
            LogCall::Poll(from, records, reaches_end) => {
                ClassCall::Poll(*from, records, *reaches_end)
            }
        })
    }

    fn heap_bytes(&self, log: &Chain<Value>) -> usize {
        log.own_bytes()
    }

    fn describe_call(&self, call: &LogCall) -> String {
        match call {
            LogCall::Send(value, Some(offset)) => format!("send {value} → offset {offset}"),
            LogCall::Send(value, None) => format!("send {value} → unknown offset"),
            LogCall::Poll(from, records, _) => {
                let values = records.iter().map(|(offset, value)| format!("{offset}: {value}"));
                format!("poll from {from} → {}", shape::format_list(values))
            }
        }
    }

    fn describe_state(&self, log: &Chain<Value>) -> String {
        let from =
            if self.base > 0 { format!(" from offset {}", self.base) } else { String::new() };
        format!("log{from} = {}", shape::format_list(log.forwards()))
    }
}

#[cfg(test)]
mod tests {
    use labrys_history::{Event, EventKind, History, Process, Value, read_value};
    use labrys_seed::Rng;
    use rand::RngExt as _;

    use crate::builtin::models::testing::{Answer, Called, Object, agrees_with_brute_force};
    use crate::check::CheckConfig;
    use crate::types::verdict::Validity;

    /// A log with `VALUES` distinct records. With `REPEATS`, they are numbers and every `send`
    /// echoes its argument.
    struct Records<const VALUES: usize, const REPEATS: bool = false>;

    impl<const VALUES: usize, const REPEATS: bool> Object for Records<VALUES, REPEATS> {
        type State = Vec<Value>;
        const NAME: &'static str = "log";

        fn start(rng: &mut Rng) -> (Value, Vec<Value>) {
            match rng.random_range(0..4) {
                0 => (Value::vector(vec![Value::string("a")]), vec![Value::string("a")]),
                _ => (Value::Nil, Vec::new()),
            }
        }

        fn call(rng: &mut Rng, process: u64) -> Called {
            let (f, argument) = match rng.random_range(0..6) {
                0..3 => {
                    let number = rng.random_range(0..VALUES);
                    let text = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"][number];
                    ("send", if REPEATS { Value::Int(number as i64) } else { Value::string(text) })
                }
                3 => ("poll", Value::Nil),
                offset => ("poll", Value::Int(offset - 4)),
            };
            Called { process, key: None, f, argument }
        }

        fn answers(state: &Vec<Value>, call: &Called) -> Vec<(Answer, Vec<Value>)> {
            let value = call.argument.clone();
            let offset = |position: usize| Value::Int(position as i64);
            if call.f == "send" {
                let after = [state.as_slice(), std::slice::from_ref(&value)].concat();
                let pair = Value::vector(vec![offset(state.len()), value.clone()]);
                let results = if REPEATS {
                    vec![value]
                } else {
                    vec![offset(state.len()), pair, value, Value::Nil]
                };
                return results
                    .into_iter()
                    .map(|result| (Answer::Ok(result), after.clone()))
                    .collect();
            }
            let from = value.as_int().unwrap_or(0) as usize;
            let available: Vec<Value> = (from..state.len())
                .map(|position| Value::vector(vec![offset(position), state[position].clone()]))
                .collect();
            let least = usize::from(!available.is_empty());
            let position = Value::from("here");
            let with_position = |record: &Value| {
                Value::vector(
                    [record.as_sequence().unwrap(), std::slice::from_ref(&position)].concat(),
                )
            };
            let all: Vec<Value> = available.iter().map(with_position).collect();
            (least..=available.len())
                .map(|number| available[..number].to_vec())
                .chain([all])
                .map(|records| (Answer::Ok(Value::vector(records)), state.clone()))
                .collect()
        }
    }

    #[test]
    fn the_model_agrees_with_brute_force() {
        agrees_with_brute_force::<Records<2>>("poll, send");
    }

    #[test]
    fn the_model_agrees_with_brute_force_on_unique_records() {
        agrees_with_brute_force::<Records<10>>("poll, send");
    }

    #[test]
    fn the_model_agrees_with_brute_force_on_completions_that_repeat_the_argument() {
        agrees_with_brute_force::<Records<4, true>>("poll, send");
    }

    #[test]
    fn a_watch_returns_all_changes_and_a_send_of_a_number_may_repeat_it() {
        let client = Process::Client(0);
        for (sent, polled, expected) in [
            ("[7]", "[[0 7]]", Validity::Valid),
            ("[7 8]", "[[0 7]]", Validity::Valid),
            ("[7 8]", "[[0 7 :there]]", Validity::Invalid),
            ("[7 8]", "[[0 7 :there] [1 8 :here]]", Validity::Valid),
            ("[7]", "[[0 8 :there]]", Validity::Invalid),
            ("[7]", "[]", Validity::Invalid),
        ] {
            let [sent, polled] = [sent, polled].map(|text| read_value(text).expect("EDN"));
            let sends = sent
                .as_sequence()
                .unwrap()
                .iter()
                .map(|value| ("send", value.clone(), value.clone()));
            let operations = sends.chain([("poll", Value::Nil, polled.clone())]);
            let events = operations.flat_map(|(f, argument, result)| {
                [(EventKind::Invoke, f, argument), (EventKind::Ok, f, result)]
            });
            let event = |(index, (kind, f, value))| {
                Event::new(index, index, client.clone(), kind, f, value)
            };
            let history = History::from_validated((0..).zip(events).map(event).collect());
            let config = CheckConfig::linearizable("log", None).expect("a model");
            assert_eq!(config.check(&history).unwrap().validity, expected, "{sent} {polled}");
        }
    }
}
