//! Registers with appends, on strings or vectors.
//!
//! If every observed value has only one possible derivation, each append translates to an operation
//! of the [register algorithm](super::register):
//!
//! - An append that is part of a value observed by a completed operation becomes a compare-and-set
//!   from the preceding prefix of that value to the extended one.
//! - An unobserved append becomes a write of a fresh value that is never read.
//!
//! # Correctness
//!
//! A *path* is a base value (the initial one, a write, or the new value of a compare-and-set)
//! followed by appends. The precondition is that every observed value is the result of only one
//! path that the history's operations could form. The paths that completed operations observed, and
//! their prefixes, are *seen*.
//!
//! *From an order of the history to one of the translation.* An observer found the value that its
//! path produces, so the operations of that path were the last changes before the observer. An
//! append happens once, so if two different seen paths end in the same append, there is no order.
//! Hence a seen append always finds the register at the seen path before it, and its
//! compare-and-set is legal. All other appends become writes, which are always legal.
//!
//! *Conversely*, follow an order of the translation. Whenever the translated register holds the
//! value of a path, the original register is at the end of that path: a write starts a path, and
//! each translated append extends it. Whenever the translated register holds the value of an
//! unobserved append, the original is at some path that ends in that append, and no completed
//! operation observes anything until the next write. Appends are legal in every reachable state
//! ([`Kind`]). ∎
//!
//! In the translation, a failed comparison (`CompareUnequal`) is always legal after an unobserved
//! append, because that append writes a fresh value. This is correct only if no path that ends in
//! an append produces the compared value. If such a path exists, this algorithm does not apply.
//!
//! Fewer paths are seen in a prefix of the history, so the translation is repeated for each prefix.
//!
//! O(total length of the observed values × number of distinct append lengths), plus the register
//! algorithm.

use std::cmp::Reverse;

use labrys_history::Value;
use rustc_hash::FxHashMap;

use super::ranks::Ranked;
use super::register::{Call, INITIAL, NONE, Register};
use super::{Answer, RankAlgorithm, Wanted};
use crate::types::class::ClassCall;

/// The ID of any value that the history cannot produce.
const IMPOSSIBLE_VALUE: u32 = INITIAL + 1;
/// Maximum number of distinct lengths of writes or appends. With more, splitting observed values
/// into writes and appends would be too slow.
const LENGTHS_LIMIT: usize = 32;

/// The type of every value that a register with appends can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Strings or nil; strings are appended.
    Texts,
    /// Vectors or nil; elements are appended. If nil can occur, no element is a string, because
    /// appending one to nil gives a string.
    Vectors,
}

impl Kind {
    /// Infers the type from the calls. Returns `None` if an append's legality or meaning could
    /// depend on the state.
    pub fn of<'v>(initial: &'v Value, roles: impl Iterator<Item = ClassCall<'v>>) -> Option<Kind> {
        let mut are_texts = true;
        let mut are_vectors = true;
        let mut has_nil = false;
        let mut record = |written: &Value| {
            are_texts &= matches!(written, Value::String(_) | Value::Nil);
            are_vectors &= matches!(written, Value::Vector(_) | Value::List(_) | Value::Nil);
            has_nil |= written.is_nil();
        };
        record(initial);
        let mut appends_text = false;
        let mut appends_other = false;
        for role in roles {
            match role {
                ClassCall::Write(value) | ClassCall::CompareAndSet { new: value, .. } => {
                    record(value)
                }
                ClassCall::Append(Value::String(_)) => appends_text = true,
                ClassCall::Append(_) => appends_other = true,
                _ => {}
            }
        }
        if are_texts && !appends_other {
            Some(Kind::Texts)
        } else {
            (are_vectors && !(has_nil && appends_text)).then_some(Kind::Vectors)
        }
    }
}

/// A string or a vector, or a slice of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Text<'v> {
    Characters(&'v [u8]),
    Elements(&'v [Value]),
}

impl<'v> Text<'v> {
    fn of(value: &'v Value) -> Option<Text<'v>> {
        match value {
            Value::String(text) => Some(Text::Characters(text.as_bytes())),
            Value::Vector(elements) | Value::List(elements) => Some(Text::Elements(elements)),
            _ => None,
        }
    }

    fn length(self) -> usize {
        match self {
            Text::Characters(characters) => characters.len(),
            Text::Elements(elements) => elements.len(),
        }
    }

    fn part(self, from: usize, length: usize) -> Text<'v> {
        match self {
            Text::Characters(characters) => Text::Characters(&characters[from..from + length]),
            Text::Elements(elements) => Text::Elements(&elements[from..from + length]),
        }
    }
}

/// An index of texts. Each has an ID, and a flag for whether several operations use it.
#[derive(Default)]
struct Texts<'v> {
    numbers: FxHashMap<Text<'v>, (u32, bool)>,
    /// The distinct lengths, sorted.
    lengths: Vec<usize>,
}

impl<'v> Texts<'v> {
    fn lengths_up_to(&self, most: usize) -> &[usize] {
        &self.lengths[..self.lengths.partition_point(|&length| length <= most)]
    }

    fn add(&mut self, text: Text<'v>, number: u32) {
        if let Err(index) = self.lengths.binary_search(&text.length()) {
            self.lengths.insert(index, text.length());
        }
        self.numbers
            .entry(text)
            .and_modify(|(_, is_repeated)| *is_repeated = true)
            .or_insert((number, false));
    }
}

/// A preprocessed history of a register with appends.
pub(super) struct Growing {
    /// Indexed by position. Appends appear as writes of fresh values.
    calls: Vec<Call>,
    /// Each append's position, paired with each path that ends in it.
    appended: Vec<(u32, u32)>,
    /// For each path, the value before its last step; [`NONE`] for a plain write.
    before: Vec<u32>,
}

impl Growing {
    /// Returns `None` if an observed value has several derivations.
    pub fn new<'v>(
        initial: &'v Value,
        roles: impl ExactSizeIterator<Item = Option<ClassCall<'v>>> + Clone,
    ) -> Option<Growing> {
        let kind = Kind::of(initial, roles.clone().flatten())?;
        let mut paths = Paths::new(initial);
        let mut calls = Vec::with_capacity(roles.len());
        for (position, role) in (0..).zip(roles.clone()) {
            // Observed values are resolved below, once all writes are known.
            calls.push(match role? {
                ClassCall::Write(value) => Call::Write(paths.write(value)?),
                ClassCall::Append(value) => Call::Write(paths.append(kind, value, position)?),
                ClassCall::CompareAndSet { expected, new } if expected != new => {
                    Call::CompareAndSet { expected: IMPOSSIBLE_VALUE, new: paths.write(new)? }
                }
                ClassCall::CompareAndSet { .. } | ClassCall::Read(_) => {
                    Call::Read(IMPOSSIBLE_VALUE)
                }
                ClassCall::CompareUnequal(_) => Call::CompareUnequal(IMPOSSIBLE_VALUE),
                _ => return None,
            });
        }
        let written = paths.before.len() as u32;
        for (call, role) in calls.iter_mut().zip(roles) {
            match (call, role?) {
                (
                    Call::Read(value),
                    ClassCall::Read(read) | ClassCall::CompareAndSet { expected: read, .. },
                ) => {
                    *value = paths.observed(read)?;
                }
                (
                    Call::CompareAndSet { expected, new },
                    ClassCall::CompareAndSet { expected: read, .. },
                ) => {
                    *expected = paths.observed(read)?;
                    paths.before[*new as usize] = *expected;
                }
                (Call::CompareUnequal(value), ClassCall::CompareUnequal(read)) => {
                    *value = paths.observed(read)?;
                    if *value >= written {
                        return None;
                    }
                }
                _ => {}
            }
        }
        let mut appended: Vec<(u32, u32)> =
            paths.longer.iter().map(|(&(_, append), &value)| (append, value)).collect();
        appended.sort_unstable();
        Some(Growing { calls, appended, before: paths.before })
    }

    /// Returns for each value whether it is a prefix of a path that a completed operation observed.
    fn seen(&self, ranked: &Ranked) -> Vec<bool> {
        let mut is_seen = vec![false; self.before.len()];
        for (position, &call) in (0..).zip(&self.calls) {
            let (Call::Read(mut value) | Call::CompareAndSet { expected: mut value, .. }) = call
            else {
                continue;
            };
            if ranked.completed(position).is_none() {
                continue;
            }
            while value != NONE && !std::mem::replace(&mut is_seen[value as usize], true) {
                value = self.before[value as usize];
            }
        }
        is_seen
    }
}

impl RankAlgorithm for Growing {
    fn decide(&self, ranked: &Ranked, order: Wanted) -> Option<Answer> {
        let is_seen = self.seen(ranked);
        let mut calls = self.calls.clone();
        for &(position, value) in
            self.appended.iter().filter(|&&(_, value)| is_seen[value as usize])
        {
            let call = &mut calls[position as usize];
            if !matches!(call, Call::Write(_)) {
                return Some(Answer::NonLinearizable(None));
            }
            *call = Call::CompareAndSet { expected: self.before[value as usize], new: value };
        }
        match (Register { calls, values: self.before.len() as u32 }).decide(ranked, order)? {
            // A witness against the translation lacks the reads that the translation rests on.
            Answer::NonLinearizable(_) => Some(Answer::NonLinearizable(None)),
            linearizable @ Answer::Linearizable(_) => Some(linearizable),
        }
    }
}

/// The worklist for splitting an observed value into a write and appends, sorted with the longest
/// prefix first. Each entry has the length of a prefix of the value, a path that produces that
/// prefix, and whether other paths produce it too.
#[derive(Default)]
struct Reached(Vec<(usize, (u32, bool))>);

impl Reached {
    fn add(&mut self, at: usize, path: (u32, bool)) {
        match self.0.binary_search_by_key(&Reverse(at), |&(other, _)| Reverse(other)) {
            Ok(index) => self.0[index].1.1 = true,
            Err(index) => self.0.insert(index, (at, path)),
        }
    }
}

/// The writes and appends of a history, and the paths to its observed values.
struct Paths<'v> {
    writes: Texts<'v>,
    appends: Texts<'v>,
    /// The ID of a write of nil, and whether nil is written more than once.
    nil: Option<(u32, bool)>,
    /// Maps a path and the position of an append to the extended path.
    longer: FxHashMap<(u32, u32), u32>,
    /// See [`Growing::before`].
    before: Vec<u32>,
    observed: FxHashMap<&'v Value, u32>,
    /// The longest observed vector with a unique path, and that path.
    longest: Option<(&'v [Value], u32)>,
}

impl<'v> Paths<'v> {
    fn new(initial: &'v Value) -> Paths<'v> {
        let mut paths = Paths {
            writes: Texts::default(),
            appends: Texts::default(),
            nil: None,
            longer: FxHashMap::default(),
            before: Vec::new(),
            observed: FxHashMap::default(),
            longest: None,
        };
        // These get the IDs INITIAL and IMPOSSIBLE_VALUE.
        paths.record_write(initial);
        paths.before.push(NONE);
        paths
    }

    fn new_value(&mut self, before: u32) -> u32 {
        self.before.push(before);
        self.before.len() as u32 - 1
    }

    fn record_write(&mut self, value: &'v Value) -> u32 {
        let number = self.new_value(NONE);
        match Text::of(value) {
            Some(text) => self.writes.add(text, number),
            None => {
                self.nil = Some((self.nil.map_or(number, |(first, _)| first), self.nil.is_some()))
            }
        }
        number
    }

    /// Registers a write, or the new value of a compare-and-set.
    fn write(&mut self, value: &'v Value) -> Option<u32> {
        let number = self.record_write(value);
        (self.writes.lengths.len() <= LENGTHS_LIMIT).then_some(number)
    }

    /// Registers an append. Returns the ID of a fresh value, which the append writes in the
    /// translation if nothing observes it.
    fn append(&mut self, kind: Kind, value: &'v Value, position: u32) -> Option<u32> {
        let text = match (kind, value) {
            (Kind::Texts, Value::String(text)) => Text::Characters(text.as_bytes()),
            _ => Text::Elements(std::slice::from_ref(value)),
        };
        self.appends.add(text, position);
        let is_decided = text.length() > 0 && self.appends.lengths.len() <= LENGTHS_LIMIT;
        is_decided.then(|| self.new_value(NONE))
    }

    /// Returns the ID of an observed value, or `None` if it has several derivations.
    fn observed(&mut self, value: &'v Value) -> Option<u32> {
        if let Some(&number) = self.observed.get(value) {
            return Some(number);
        }
        let number = match (Text::of(value), self.nil) {
            (Some(Text::Elements(elements)), _) => self.path_to_elements(elements)?,
            (Some(text), _) => self.path_to(text, None)?,
            (None, Some((_, true))) if value.is_nil() => return None,
            (None, Some((number, false))) if value.is_nil() => number,
            (None, _) => IMPOSSIBLE_VALUE,
        };
        self.observed.insert(value, number);
        Some(number)
    }

    /// [`Paths::path_to`] for vectors, which usually extend one another. Each append adds one
    /// element, so if no write is longer than `longest`, every path to an extension of `longest`
    /// passes through the path of `longest`.
    fn path_to_elements(&mut self, elements: &'v [Value]) -> Option<u32> {
        let written = self.writes.lengths.last().copied().unwrap_or(0);
        let known = if elements.len() >= written { self.longest } else { None };
        if let Some((longest, mut path)) = known
            && longest.starts_with(elements)
        {
            for _ in elements.len()..longest.len() {
                path = self.before[path as usize];
            }
            return Some(path);
        }
        let known =
            known.filter(|(longest, _)| longest.len() >= written && elements.starts_with(longest));
        let path = self.path_to(
            Text::Elements(elements),
            known.map(|(longest, path)| (longest.len(), path)),
        )?;
        if path != IMPOSSIBLE_VALUE
            && self.longest.is_none_or(|(longest, _)| longest.len() < elements.len())
        {
            self.longest = Some((elements, path));
        }
        Some(path)
    }

    /// Returns the only path that produces `text`, or `None` if there are several. If given,
    /// `known` is the length of a prefix of `text` and the path to that prefix; every derivation of
    /// `text` must start with that path.
    fn path_to(&mut self, text: Text<'v>, known: Option<(usize, u32)>) -> Option<u32> {
        let length = text.length();
        let mut reached = Reached::default();
        match known {
            Some((at, path)) => reached.add(at, (path, false)),
            None => {
                for &first in self.writes.lengths_up_to(length) {
                    if let Some(&write) = self.writes.numbers.get(&text.part(0, first)) {
                        reached.add(first, write);
                    }
                }
                if let Some(nil) = self.nil
                    && length > 0
                {
                    reached.add(0, nil);
                }
            }
        }
        while let Some((at, (path, is_ambiguous))) = reached.0.pop() {
            if at == length {
                return (!is_ambiguous).then_some(path);
            }
            for &next in self.appends.lengths_up_to(length - at) {
                let Some(&(append, is_repeated)) = self.appends.numbers.get(&text.part(at, next))
                else {
                    continue;
                };
                let before = &mut self.before;
                let longer = *self.longer.entry((path, append)).or_insert_with(|| {
                    before.push(path);
                    before.len() as u32 - 1
                });
                reached.add(at + next, (longer, is_ambiguous || is_repeated));
            }
        }
        Some(IMPOSSIBLE_VALUE)
    }
}
