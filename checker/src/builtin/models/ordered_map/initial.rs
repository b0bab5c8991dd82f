//! Infers the initial state of an ordered map.

use std::collections::BTreeMap;

use labrys_history::{Operation, Value};

use super::{Keys, OrderedMap, OrderedStep, Store};
use crate::builtin::inference::{self, Belief};
use crate::linearizable::Linearizable;
use crate::support::persistent::Entries;
use crate::types::initial::{Candidates, never_observed};
use crate::types::model::{Meaning, Model};

fn prepared(operations: &[Operation<'_>]) -> OrderedMap {
    let map = OrderedMap { initial: Entries::new(), is_partitioned: false };
    map.prepared(operations).unwrap_or(map)
}

/// Guesses the entries that were found before any operation, even a failed one, began to put them,
/// and before their keys were overwritten.
pub(super) fn candidates(operations: &[Operation<'_>]) -> Candidates {
    let map = prepared(operations);
    // For each key, the values that were put, with the times of the invocation and of a successful
    // completion.
    let mut puts: BTreeMap<Value, Vec<(Value, u64, Option<u64>)>> = BTreeMap::new();
    let mut sightings = Vec::new();
    let mut deleted_ranges = Vec::new();
    for operation in operations {
        let began = operation.invoked_at();
        let ended = operation.completed_at();
        if operation.has_failed()
            && let Some(key) = operation.key()
        {
            puts.entry(key.clone()).or_default().push((operation.value().clone(), began, None));
        }
        let Some((is_completed, steps)) = map.meaning(operation).ok().and_then(Meaning::call)
        else {
            continue;
        };
        for step in steps {
            match step {
                OrderedStep::Put(key, value) => {
                    puts.entry(key).or_default().push((
                        value,
                        began,
                        if is_completed { ended } else { None },
                    ));
                }
                OrderedStep::Read(_, _, found) => {
                    sightings.extend(found.into_iter().map(|entry| (entry, began, ended)))
                }
                OrderedStep::Delete(Keys::One(key), 1.., _) => {
                    sightings.push(((key, None), began, ended))
                }
                OrderedStep::Delete(keys, least, _) => deleted_ranges.push((keys, least, ended)),
            }
        }
    }
    let mut initial: BTreeMap<Value, Option<Value>> = BTreeMap::new();
    for ((key, seen), began, ended) in sightings {
        let accounts_for_it = |(value, put_began, put_ended): &(Value, u64, Option<u64>)| {
            let may_be_source = seen.as_ref().map_or(!value.is_nil(), |seen| seen == value);
            may_be_source && Some(*put_began) <= ended || put_ended.is_some_and(|at| at < began)
        };
        if !puts.get(&key).is_some_and(|puts| puts.iter().any(accounts_for_it)) {
            let value = initial.entry(key).or_default();
            *value = value.take().or(seen);
        }
    }
    // A delete that counts more keys than had been put does not name them. Any will do as a guess.
    let deletes_more = |(keys, least, ended): &(Keys, usize, Option<u64>)| {
        let put_before = puts.iter().filter(|(key, puts)| {
            keys.includes(key) && puts.iter().any(|(_, began, _)| Some(*began) <= *ended)
        });
        put_before.take(*least).count() < *least
    };
    if initial.is_empty()
        && let Some((keys, ..)) = deleted_ranges.into_iter().find(deletes_more)
    {
        initial.insert(Region { keys, last: None }.interval().0, None);
    }
    let entries: Vec<_> = initial
        .into_iter()
        .map(|(key, value)| (key, value.unwrap_or_else(never_observed)))
        .collect();
    Candidates::guesses((!entries.is_empty()).then(|| Value::map(entries)))
}

pub(super) fn open(operations: &[Operation<'_>]) -> Linearizable {
    let nothing = Knowledge { cells: Entries::new(), regions: Vec::new() };
    inference::open(prepared(operations), nothing, |knowledge, call| learn(knowledge, call))
}

/// What is known about one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Cell {
    Absent,
    /// The key exists. Its value is `None` if only a `list` has shown the key.
    Present(Option<Value>),
}

/// The keys that a step has seen completely.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Region {
    keys: Keys,
    /// The last key of a read that reached its limit.
    last: Option<Value>,
}

impl Region {
    fn contains(&self, key: &Value) -> bool {
        self.keys.includes(key) && self.last.as_ref().is_none_or(|last| key <= last)
    }

    /// Returns the region as a half-open interval; the end is `None` if there is none.
    fn interval(&self) -> (Value, Option<Value>) {
        let just_after = |key: &Value| match key {
            Value::String(text) => Value::string(format!("{text}\0")),
            other => other.clone(),
        };
        let (start, end) = match &self.keys {
            Keys::One(key) => (key.clone(), Some(just_after(key))),
            Keys::Range(start, end) => (start.clone(), Some(end.clone())),
            Keys::Prefix(prefix) if prefix.is_empty() => (Value::Nil, None),
            Keys::Prefix(prefix) => {
                let mut end = prefix.clone();
                let next = end.pop().and_then(|last| (last..=char::MAX).nth(1));
                end.push(next.unwrap_or(char::MAX));
                (prefix.as_str().into(), Some(end.into()))
            }
        };
        (start, self.last.as_ref().map(just_after).or(end))
    }
}

/// What the steps so far have done to an unknown map, and revealed about it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Knowledge {
    cells: Entries<Value, Cell>,
    /// The regions in which all keys without a cell are absent.
    regions: Vec<Region>,
}

impl Knowledge {
    fn cell(&self, key: &Value) -> Option<&Cell> {
        let is_in_region = || self.regions.iter().any(|region| region.contains(key));
        self.cells.get(key).or_else(|| is_in_region().then_some(&Cell::Absent))
    }

    /// Returns the keys in `region` that are known to exist.
    fn present(&self, region: &Region) -> Vec<Value> {
        let is_present = |cell: &Cell| *cell != Cell::Absent;
        if let Keys::One(key) = &region.keys {
            return if self.cells.get(key).is_some_and(is_present) {
                vec![key.clone()]
            } else {
                Vec::new()
            };
        }
        let cells =
            self.cells.iter().filter(|(key, cell)| is_present(cell) && region.contains(key));
        cells.map(|(key, _)| key.clone()).collect()
    }

    /// Returns how many keys `region` may have besides those that are known to exist.
    fn room(&self, region: &Region) -> usize {
        if let Keys::One(key) = &region.keys {
            return usize::from(self.cell(key).is_none());
        }
        let (mut covered_until, end) = region.interval();
        let mut known: Vec<_> = self.regions.iter().map(Region::interval).collect();
        known.sort_unstable();
        for (start, known_end) in known {
            if start > covered_until {
                break;
            }
            let Some(known_end) = known_end else { return 0 };
            covered_until = covered_until.max(known_end);
        }
        if end.is_some_and(|end| end <= covered_until) { 0 } else { usize::MAX }
    }

    fn set(&mut self, key: &Value, cell: Cell) {
        self.cells = self.cells.with(key.clone(), cell);
    }

    /// Records that `region` has no other keys than those that are known to exist.
    fn close(&mut self, region: Region) {
        if let Keys::One(key) = &region.keys {
            if !self.cells.contains(key) {
                self.set(key, Cell::Absent);
            }
        } else if !self.regions.contains(&region) {
            self.regions.push(region);
        }
    }

    fn after_read(
        mut self,
        keys: &Keys,
        limit: usize,
        found: &[(Value, Option<Value>)],
    ) -> Option<Knowledge> {
        let last = found.get(limit - 1).map(|(key, _)| key.clone());
        let region = Region { keys: keys.clone(), last };
        for (key, seen) in found {
            let value = match self.cell(key) {
                None => seen.clone(),
                Some(Cell::Present(held)) if held.is_none() || seen.is_none() || held == seen => {
                    held.clone().or_else(|| seen.clone())
                }
                Some(Cell::Present(_) | Cell::Absent) => return None,
            };
            self.set(key, Cell::Present(value));
        }
        let is_complete = self.present(&region).iter().eq(found.iter().map(|(key, _)| key));
        self.close(region);
        is_complete.then_some(self)
    }

    fn after(mut self, step: &OrderedStep) -> Option<Knowledge> {
        match step {
            OrderedStep::Read(keys, limit, found) => return self.after_read(keys, *limit, found),
            OrderedStep::Put(key, Value::Nil) => self.set(key, Cell::Absent),
            OrderedStep::Put(key, value) => self.set(key, Cell::Present(Some(value.clone()))),
            OrderedStep::Delete(keys, least, most) => {
                let region = Region { keys: keys.clone(), last: None };
                let present = self.present(&region);
                if present.len() > *most
                    || present.len().saturating_add(self.room(&region)) < *least
                {
                    return None;
                }
                present.iter().for_each(|key| self.set(key, Cell::Absent));
                self.close(region);
            }
        }
        Some(self)
    }
}

fn learn(knowledge: &Knowledge, call: &[OrderedStep]) -> Vec<Belief<Store, Knowledge>> {
    let after = call.iter().try_fold(knowledge.clone(), Knowledge::after);
    after.map(Belief::Partial).into_iter().collect()
}
