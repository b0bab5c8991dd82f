//! Interprets register and map operations, and resolves the writer of each value read.

use labrys_history::{Completion, Operation, Value};
use rustc_hash::FxHashMap;

use super::super::accesses::{Accesses, Read};
use super::super::explain::Describe;
use super::super::history::{INITIAL, NONE, end_of, initial_value, sessions_of};
use crate::builtin::declaration::{Declaration, Keys};
use crate::builtin::models::{Map, MapStep, Register, RegisterCall};
use crate::types::initial::Initial;
use crate::types::model::{Model, ModelError};
use crate::types::verdict::InvolvedTransaction;

/// An operation's access to a key.
struct Call {
    key: u32,
    /// Whether it certainly took effect.
    is_known: bool,
    read: Option<Value>,
    written: Option<Value>,
    /// The writer of the value read, [`INITIAL`], or [`NONE`].
    source: u32,
}

/// The operations of a history.
pub(super) struct Calls<'h> {
    operations: Vec<Operation<'h>>,
    /// Indexed by operation; `None` if the model ignores it.
    calls: Vec<Option<Call>>,
    keys: Vec<Value>,
    /// Operations that read a value that was never written.
    pub unwritten: Vec<u32>,
}

impl<'h> Calls<'h> {
    /// Interprets `operations` with `model`.
    ///
    /// # Errors
    /// Fails if the model cannot interpret an operation, or a value is written twice to one key.
    pub fn read(
        model: &Declaration,
        initial: &Initial,
        operations: Vec<Operation<'h>>,
    ) -> Result<Calls<'h>, ModelError> {
        let steps = meanings(model, initial, &operations)?;
        let mut calls =
            Calls { operations, calls: Vec::new(), keys: Vec::new(), unwritten: Vec::new() };
        let mut key_numbers: FxHashMap<Value, u32> = FxHashMap::default();
        let mut initial_values: Vec<Value> = Vec::new();
        let mut writers: FxHashMap<(u32, Value), u32> = FxHashMap::default();
        let held = |key: &Value| {
            if model.keys == Keys::Independent {
                initial.of(Some(key))
            } else {
                initial_value(initial, key)
            }
        };
        for (position, step) in (0..).zip(steps) {
            let operation = &calls.operations[position as usize];
            let Some((is_known, step)) = step else {
                calls.calls.push(None);
                continue;
            };
            let (read, written) = match step.action {
                RegisterCall::Read(value) => (Some(value), None),
                RegisterCall::Write(value) => (None, Some(value)),
                RegisterCall::Cas { expected, new } if expected == new => (Some(expected), None),
                RegisterCall::Cas { expected, new } => (Some(expected), Some(new)),
                RegisterCall::CasUnequal(_) => (found_instead(operation), None),
                RegisterCall::Append(_) => {
                    let expected = "a read, a write or a cas of a whole value";
                    return Err(model.wrong_argument(operation, expected));
                }
            };
            let key = *key_numbers.entry(step.key).or_insert_with_key(|key| {
                initial_values.push(held(key));
                calls.keys.push(key.clone());
                calls.keys.len() as u32 - 1
            });
            if let Some(value) = &written {
                let twice = |before: &str| {
                    let expected =
                        format!("each value written only once, and not {value}, which {before}");
                    model.wrong_argument(operation, &expected)
                };
                if *value == initial_values[key as usize] {
                    return Err(twice("was the initial value"));
                }
                if let Some(other) = writers.insert((key, value.clone()), position) {
                    let event = calls.operations[other as usize].invoke_index();
                    return Err(twice(&format!("event {event} writes too")));
                }
            }
            calls.calls.push(Some(Call { key, is_known, read, written, source: NONE }));
        }
        let is_initial_known = *initial != Initial::Unknown;
        calls.find_sources(&writers, is_initial_known.then_some(initial_values));
        Ok(calls)
    }

    /// Resolves the writer of each read. `given` holds the initial values, if they are given.
    /// Otherwise, a key's initial value is the first value read from it that has no writer.
    fn find_sources(&mut self, writers: &FxHashMap<(u32, Value), u32>, given: Option<Vec<Value>>) {
        let mut held: Vec<Option<Value>> = match given {
            Some(values) => values.into_iter().map(Some).collect(),
            None => vec![None; self.keys.len()],
        };
        for call in self.calls.iter_mut().flatten() {
            if let Some(value) = &call.read {
                call.source = writers.get(&(call.key, value.clone())).copied().unwrap_or(INITIAL);
            }
        }
        let took_effect = self.took_effect();
        for ((position, call), operation) in (0..).zip(&mut self.calls).zip(&self.operations) {
            let Some(Call { key, read: Some(value), source, .. }) = call else { continue };
            if *source != INITIAL || !took_effect[position as usize] {
                continue;
            }
            if operation.has_failed() && held[*key as usize].as_ref() != Some(&*value) {
                // The value in a failed operation's completion may not be one that it read, e.g.
                // `false`, so ignore it.
                *source = NONE;
                continue;
            }
            let held = held[*key as usize].get_or_insert_with(|| value.clone());
            if *held != *value {
                self.unwritten.push(position);
            }
        }
    }

    /// Returns whether some read of an unwritten value cannot have seen a failed write either.
    pub fn shows_earlier_state(&self) -> bool {
        let mut failed_at: FxHashMap<(&Value, &Value), u64> = FxHashMap::default();
        for operation in &self.operations {
            if let Some(write) = failed_write(operation) {
                failed_at.entry(write).or_insert(operation.invoked_at());
            }
        }
        self.unwritten.iter().any(|&reader| {
            let Some(Call { key, read: Some(value), .. }) = &self.calls[reader as usize] else {
                return false;
            };
            let failed_at = failed_at.get(&(&self.keys[*key as usize], value));
            failed_at.is_none_or(|at| Some(*at) > self.operations[reader as usize].completed_at())
        })
    }

    /// Returns whether some operation completed before the writer of the value that it read was
    /// invoked.
    pub fn reads_before_write(&self) -> bool {
        (0..).zip(&self.operations).any(|(reader, read)| {
            let write = self.operations.get(self.source(reader) as usize);
            write
                .zip(read.completed_at())
                .is_some_and(|(write, read_at)| read_at < write.invoked_at())
        })
    }

    /// Returns each operation's completion time; see [`end_of`].
    pub fn ends(&self) -> Vec<u64> {
        self.operations.iter().map(end_of).collect()
    }

    /// Returns the writer of the value that `operation` read, [`INITIAL`], or [`NONE`].
    fn source(&self, operation: u32) -> u32 {
        self.calls[operation as usize].as_ref().map_or(NONE, |call| call.source)
    }

    /// Returns for each operation whether it took effect: it was acknowledged, or its value was
    /// read.
    fn took_effect(&self) -> Vec<bool> {
        let is_known = |call: &Option<Call>| call.as_ref().is_some_and(|call| call.is_known);
        let mut took_effect: Vec<bool> = self.calls.iter().map(is_known).collect();
        let known = (0..).zip(&took_effect).filter(|(_, is_known)| **is_known);
        let mut observed: Vec<u32> = known.map(|(operation, _)| self.source(operation)).collect();
        while let Some(writer) = observed.pop() {
            if took_effect.get(writer as usize) == Some(&false) {
                took_effect[writer as usize] = true;
                observed.push(self.source(writer));
            }
        }
        took_effect
    }

    /// Returns the reads-from relation.
    pub fn accesses(&self) -> Accesses {
        let (sessions, count) = sessions_of(&self.operations);
        let mut accesses = Accesses::new(count, self.keys.len());
        for ((session, call), took_effect) in
            sessions.into_iter().zip(&self.calls).zip(self.took_effect())
        {
            let (Some(call), true) = (call, took_effect) else {
                accesses.push(session, false, &[], &[]);
                continue;
            };
            let read = [Read { key: call.key, writer: call.source }];
            let key = [call.key];
            let reads: &[Read] = if call.source == NONE { &[] } else { &read };
            let writes: &[u32] = if call.written.is_none() { &[] } else { &key };
            accesses.push(session, call.is_known, reads, writes);
        }
        accesses
    }
}

/// Returns the key (or nil) and the value of a failed write.
fn failed_write<'h>(operation: &Operation<'h>) -> Option<(&'h Value, &'h Value)> {
    if !operation.has_failed() || !matches!(operation.f(), "write" | "w" | "put") {
        return None;
    }
    Some(match (operation.key(), operation.value().as_sequence()) {
        (None, Some([key, value])) => (key, value),
        (key, _) => (key.unwrap_or(&Value::Nil), operation.value()),
    })
}

/// Returns the value that a failed cas found, if its result reports one rather than echoing the
/// argument.
fn found_instead(operation: &Operation<'_>) -> Option<Value> {
    match operation.completion() {
        Completion::Fail { value, .. } if !value.is_nil() && value.as_sequence().is_none() => {
            Some(value.clone())
        }
        Completion::Ok { .. } | Completion::Fail { .. } | Completion::Info { .. } => None,
    }
}

/// Whether an operation certainly took effect, and its access; `None` if the model ignores it.
type SessionCall = Option<(bool, MapStep)>;

/// Interprets each operation. A single register has the key nil.
fn meanings(
    model: &Declaration,
    initial: &Initial,
    operations: &[Operation<'_>],
) -> Result<Vec<SessionCall>, ModelError> {
    let held = initial.of(None);
    if model.keys == Keys::Independent {
        let register = Register::with_cas(held);
        let step = |operation: &Operation<'_>| -> Result<SessionCall, ModelError> {
            let key = operation.key().cloned().unwrap_or_default();
            let call = register.meaning(operation)?.call();
            Ok(call.map(|(is_known, action)| (is_known, MapStep { key, action })))
        };
        return operations.iter().map(step).collect();
    }
    let map = Map::new(&held);
    let map = map.prepared(operations).unwrap_or(map);
    let step = |operation: &Operation<'_>| -> Result<SessionCall, ModelError> {
        let Some((is_known, mut steps)) = map.meaning(operation)?.call() else { return Ok(None) };
        match (steps.pop(), steps.is_empty()) {
            (Some(step), true) => Ok(Some((is_known, step))),
            _ => Err(model.wrong_argument(operation, "a single read, write or cas")),
        }
    };
    operations.iter().map(step).collect()
}

impl Describe for Calls<'_> {
    fn operation(&self, operation: u32) -> InvolvedTransaction {
        let position = operation as usize;
        let operation = &self.operations[position];
        let description = self.calls[position].as_ref().map_or_else(String::new, |call| {
            let key = match &self.keys[call.key as usize] {
                Value::Nil => String::new(),
                key => format!(" {key}"),
            };
            let end = if call.is_known { "" } else { " (outcome unknown)" };
            match (&call.read, &call.written) {
                (Some(expected), Some(new)) => format!("cas{key} {expected} → {new}{end}"),
                (Some(value), None) => format!("read{key} → {value}{end}"),
                (None, Some(value)) => format!("write{key} {value}{end}"),
                (None, None) => format!("{}{key}", operation.f()),
            }
        });
        let completion = operation.completion().index();
        InvolvedTransaction {
            operation: operation.invoke_index(),
            completion,
            steps: vec![description],
        }
    }

    fn recorded(&self, operation: u32) -> &Operation<'_> {
        &self.operations[operation as usize]
    }

    fn key(&self, key: u32) -> &Value {
        &self.keys[key as usize]
    }

    fn value(&self, operation: u32, _: u32) -> &Value {
        let call = self.calls[operation as usize].as_ref();
        call.and_then(|call| call.written.as_ref()).unwrap_or(&Value::Nil)
    }
}
