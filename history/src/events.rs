//! [`Events`]: the one form in which a list of events is held, from its reader to its report.
//!
//! A pass over millions of events is limited by the speed of the memory, and most passes want only
//! one or two fields. So each field is a column of its own. Processes and functions are numbers,
//! and a column that a history does not use takes no memory. An event takes 36 bytes if it has
//! neither a key nor details, and its index is its position.

use std::fmt;
use std::hash::{BuildHasher as _, Hash};

use hashbrown::HashTable;
use rustc_hash::FxBuildHasher;

use crate::{Details, Event, EventKind, EventRef, Process, Text, Value};

/// What [`EventRef::details`] refers to if an event has none.
static NO_DETAILS: Details = Details::NONE;

/// A list of events, stored by column. An element goes in as an [`Event`], and comes out as an
/// [`EventRef`].
#[derive(Clone, Default)]
pub struct Events {
    heads: Vec<Head>,
    times_ns: Vec<u64>,
    values: Vec<Value>,
    /// The index of each event minus its position, which is 0 in most histories.
    shifts: Rare<u64>,
    keys: Rare<Option<Value>>,
    details: Rare<Details>,
    processes: Numbered<Process>,
    functions: Numbered<Text>,
}

/// Who did what in an event. Equal numbers mean equal processes or functions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    /// A position in [`Events::processes`].
    pub process: u32,
    /// A position in [`Events::functions`].
    pub f: u32,
    pub kind: EventKind,
    pub is_client: bool,
}

impl Head {
    #[inline]
    pub fn is_invocation(self) -> bool {
        self.is_client && self.kind == EventKind::Invoke
    }
}

impl Events {
    /// Returns an empty list with room for `count` events.
    pub(crate) fn with_capacity(count: usize) -> Events {
        Events {
            heads: Vec::with_capacity(count),
            times_ns: Vec::with_capacity(count),
            values: Vec::with_capacity(count),
            shifts: Rare(Vec::with_capacity(count)),
            ..Events::default()
        }
    }

    /// Returns the number of events.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.heads.len()
    }

    /// Returns whether there is no event.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    /// Returns the event at `position`.
    ///
    /// # Panics
    /// Panics if there are not that many.
    #[must_use]
    #[inline(always)]
    pub fn at(&self, position: usize) -> EventRef<'_> {
        let head = self.heads[position];
        EventRef {
            index: self.index(position),
            time_ns: self.times_ns[position],
            process: &self.processes()[head.process as usize],
            kind: head.kind,
            f: &self.functions()[head.f as usize],
            key: self.key(position),
            value: &self.values[position],
            details: self.details(position),
        }
    }

    /// Returns the first event.
    #[must_use]
    pub fn first(&self) -> Option<EventRef<'_>> {
        self.iter().next()
    }

    /// Returns the last event.
    #[must_use]
    pub fn last(&self) -> Option<EventRef<'_>> {
        self.iter().next_back()
    }

    /// Returns the events, in order.
    #[must_use]
    #[inline]
    pub fn iter(&self) -> Iter<'_> {
        Iter { events: self, positions: 0..self.len() }
    }

    /// Returns a copy of each event.
    #[must_use]
    pub fn to_vec(&self) -> Vec<Event> {
        self.iter().map(EventRef::to_event).collect()
    }

    /// Returns the time of each event, in nanoseconds.
    #[must_use]
    #[inline]
    pub fn times_ns(&self) -> &[u64] {
        &self.times_ns
    }

    /// Appends an event. There must be fewer than 2³², which would take 150 GB.
    #[inline]
    pub(crate) fn push(&mut self, event: Event) {
        let Event { index, time_ns, process, kind, f, key, value, details } = event;
        let position = self.len();
        assert!(position < u32::MAX as usize, "a position must fit in 32 bits");
        let is_client = process.is_client();
        let process = self.processes.number(process);
        self.heads.push(Head { process, f: self.functions.number(f), kind, is_client });
        self.times_ns.push(time_ns);
        self.values.push(value);
        self.set_index(position, index);
        self.keys.set(position, key);
        self.details.set(position, details);
    }

    /// Appends the events of `other`.
    pub(crate) fn append(&mut self, mut other: Events) {
        let before = self.len();
        assert!(before + other.len() <= u32::MAX as usize, "a position must fit in 32 bits");
        for position in 0..other.len() {
            self.set_index(before + position, other.index(position));
        }
        let processes = self.processes.number_all(other.processes);
        let functions = self.functions.number_all(other.functions);
        self.heads.extend(other.heads.iter().map(|&head| Head {
            process: processes[head.process as usize],
            f: functions[head.f as usize],
            ..head
        }));
        self.times_ns.append(&mut other.times_ns);
        self.values.append(&mut other.values);
        self.keys.append(before, other.keys);
        self.details.append(before, other.details);
    }

    /// Applies `change` to each event that `is_chosen`.
    pub(crate) fn change_each(
        &mut self,
        is_chosen: impl Fn(EventRef<'_>) -> bool,
        mut change: impl FnMut(&mut Event),
    ) {
        for position in 0..self.len() {
            if is_chosen(self.at(position)) {
                self.change(position, &mut change);
            }
        }
    }

    /// Applies `change` to the event at `position`, and returns its result.
    #[inline]
    pub(crate) fn change<T>(&mut self, position: usize, change: impl FnOnce(&mut Event) -> T) -> T {
        let mut event = self.take(position);
        let result = change(&mut event);
        self.put(position, event);
        result
    }

    /// Moves the event at `position` out. Its place has no data until one is [put](Events::put)
    /// there.
    #[inline(always)]
    pub(crate) fn take(&mut self, position: usize) -> Event {
        let head = self.heads[position];
        Event {
            index: self.index(position),
            time_ns: self.times_ns[position],
            process: self.processes()[head.process as usize].clone(),
            kind: head.kind,
            f: self.functions()[head.f as usize].clone(),
            key: self.keys.take(position),
            value: std::mem::take(&mut self.values[position]),
            details: self.details.take(position),
        }
    }

    /// Replaces the event at `position`.
    #[inline(always)]
    pub(crate) fn put(&mut self, position: usize, event: Event) {
        let Event { index, time_ns, process, kind, f, key, value, details } = event;
        let head = self.heads[position];
        if process != self.processes()[head.process as usize] {
            self.set_process(position, process);
        }
        if !Text::ptr_eq(&f, &self.functions()[head.f as usize]) {
            self.heads[position].f = self.functions.number(f);
        }
        self.heads[position].kind = kind;
        self.times_ns[position] = time_ns;
        self.values[position] = value;
        self.set_index(position, index);
        self.keys.set(position, key);
        self.details.set(position, details);
    }

    /// Keeps only the events at `positions`, which must be distinct, in that order.
    pub(crate) fn select(&mut self, positions: &[u32]) {
        let shift = |(to, &from): (u64, &u32)| self.index(from as usize).wrapping_sub(to);
        let shifts = Rare((0..).zip(positions).map(shift).collect());
        self.select_and_renumber(positions);
        self.shifts = shifts;
    }

    /// Like [`Events::select`], but the index of each event becomes its new position.
    pub(crate) fn select_and_renumber(&mut self, positions: &[u32]) {
        self.renumber();
        self.keys.select(self.len(), positions);
        self.details.select(self.len(), positions);
        self.heads = positions.iter().map(|&from| self.heads[from as usize]).collect();
        select(&mut self.times_ns, positions);
        select(&mut self.values, positions);
    }

    /// Frees the spare capacity.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.heads.shrink_to_fit();
        self.times_ns.shrink_to_fit();
        self.values.shrink_to_fit();
        self.shifts.shrink_to_fit();
        self.keys.shrink_to_fit();
        self.details.shrink_to_fit();
        self.processes.all.shrink_to_fit();
        self.functions.all.shrink_to_fit();
    }

    #[inline]
    pub(crate) fn heads(&self) -> &[Head] {
        &self.heads
    }

    /// Returns the processes by number. One whose events have all changed is still among them.
    #[inline]
    pub(crate) fn processes(&self) -> &[Process] {
        &self.processes.all
    }

    /// Returns the functions by number, likewise.
    #[inline]
    pub(crate) fn functions(&self) -> &[Text] {
        &self.functions.all
    }

    #[inline]
    pub(crate) fn process(&self, position: usize) -> &Process {
        &self.processes()[self.heads[position].process as usize]
    }

    #[inline]
    pub(crate) fn f(&self, position: usize) -> &Text {
        &self.functions()[self.heads[position].f as usize]
    }

    #[inline]
    pub(crate) fn index(&self, position: usize) -> u64 {
        self.shifts.0.get(position).unwrap_or(&0).wrapping_add(position as u64)
    }

    #[inline]
    pub(crate) fn key(&self, position: usize) -> Option<&Value> {
        self.keys.0.get(position)?.as_ref()
    }

    #[inline]
    pub(crate) fn value(&self, position: usize) -> &Value {
        &self.values[position]
    }

    #[inline]
    pub(crate) fn details(&self, position: usize) -> &Details {
        self.details.0.get(position).unwrap_or(&NO_DETAILS)
    }

    /// Returns whether an event has had an error or extra fields. O(1).
    pub(crate) fn may_have_details(&self) -> bool {
        !self.details.0.is_empty()
    }

    #[inline]
    pub(crate) fn times_ns_mut(&mut self) -> &mut [u64] {
        &mut self.times_ns
    }

    #[inline]
    pub(crate) fn set_index(&mut self, position: usize, index: u64) {
        self.shifts.set(position, index.wrapping_sub(position as u64));
    }

    /// Makes the index of each event its position.
    pub(crate) fn renumber(&mut self) {
        self.shifts = Rare::default();
    }

    pub(crate) fn set_process(&mut self, position: usize, process: Process) {
        self.heads[position].is_client = process.is_client();
        self.heads[position].process = self.processes.number(process);
    }

    pub(crate) fn set_kind(&mut self, position: usize, kind: EventKind) {
        self.heads[position].kind = kind;
    }

    /// Gives the clients' events the function that `renamed` returns for theirs.
    pub(crate) fn rename_functions(&mut self, renamed: impl Fn(&Text) -> Text) {
        let names: Vec<Text> = self.functions().iter().map(renamed).collect();
        if names == self.functions() {
            return;
        }
        let numbers: Vec<u32> = names.into_iter().map(|f| self.functions.number(f)).collect();
        for head in self.heads.iter_mut().filter(|head| head.is_client) {
            head.f = numbers[head.f as usize];
        }
    }
}

/// Keeps only the elements at `positions`, which must be distinct, in that order.
pub(crate) fn select<T: Default>(column: &mut Vec<T>, positions: &[u32]) {
    *column = positions.iter().map(|&from| std::mem::take(&mut column[from as usize])).collect();
}

impl PartialEq for Events {
    fn eq(&self, other: &Events) -> bool {
        self.iter().eq(other)
    }
}

impl Eq for Events {}

impl fmt::Debug for Events {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self).finish()
    }
}

impl From<Vec<Event>> for Events {
    fn from(list: Vec<Event>) -> Events {
        let mut events = Events::with_capacity(list.len());
        list.into_iter().for_each(|event| events.push(event));
        events.shrink_to_fit();
        events
    }
}

impl<'e> IntoIterator for &'e Events {
    type Item = EventRef<'e>;
    type IntoIter = Iter<'e>;

    fn into_iter(self) -> Iter<'e> {
        self.iter()
    }
}

/// The iterator of [`Events::iter`].
#[derive(Clone)]
pub struct Iter<'e> {
    events: &'e Events,
    positions: std::ops::Range<usize>,
}

impl<'e> Iterator for Iter<'e> {
    type Item = EventRef<'e>;

    #[inline(always)]
    fn next(&mut self) -> Option<EventRef<'e>> {
        Some(self.events.at(self.positions.next()?))
    }

    fn nth(&mut self, skipped: usize) -> Option<EventRef<'e>> {
        Some(self.events.at(self.positions.nth(skipped)?))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.positions.size_hint()
    }
}

impl DoubleEndedIterator for Iter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        Some(self.events.at(self.positions.next_back()?))
    }
}

impl ExactSizeIterator for Iter<'_> {}

/// A column that may end before the events do. The missing elements have the default value.
#[derive(Clone, Default)]
struct Rare<T>(Vec<T>);

impl<T: Default + PartialEq> Rare<T> {
    #[inline(always)]
    fn set(&mut self, position: usize, element: T) {
        if let Some(place) = self.0.get_mut(position) {
            *place = element;
        } else if element != T::default() {
            self.0.resize_with(position, T::default);
            self.0.push(element);
        }
    }

    #[inline]
    fn take(&mut self, position: usize) -> T {
        self.0.get_mut(position).map_or_else(T::default, std::mem::take)
    }

    /// Appends `other` to a column of `length` events.
    fn append(&mut self, length: usize, mut other: Rare<T>) {
        if !other.0.is_empty() {
            self.0.resize_with(length, T::default);
            self.0.append(&mut other.0);
        }
    }

    /// Applies [`select`] to a column of `length` events.
    fn select(&mut self, length: usize, positions: &[u32]) {
        if !self.0.is_empty() {
            self.0.resize_with(length, T::default);
            select(&mut self.0, positions);
        }
    }

    fn shrink_to_fit(&mut self) {
        let last = self.0.iter().rposition(|element| *element != T::default());
        self.0.truncate(last.map_or(0, |last| last + 1));
        self.0.shrink_to_fit();
    }
}

/// Distinct values, numbered in order of their first appearance.
#[derive(Clone)]
struct Numbered<T> {
    all: Vec<T>,
    /// The positions in `all`, by the hash of the value there.
    numbers: HashTable<u32>,
}

impl<T> Default for Numbered<T> {
    fn default() -> Numbered<T> {
        Numbered { all: Vec::new(), numbers: HashTable::new() }
    }
}

impl<T: Eq + Hash> Numbered<T> {
    #[inline]
    fn number(&mut self, value: T) -> u32 {
        let Numbered { all, numbers } = self;
        let hash = FxBuildHasher.hash_one(&value);
        if let Some(number) = numbers.find(hash, |&number| all[number as usize] == value) {
            return *number;
        }
        let number = u32::try_from(all.len()).expect("each belongs to an event");
        all.push(value);
        numbers.insert_unique(hash, number, |&other| FxBuildHasher.hash_one(&all[other as usize]));
        number
    }

    /// Returns the number that each value of `other` has here.
    fn number_all(&mut self, other: Numbered<T>) -> Vec<u32> {
        other.all.into_iter().map(|value| self.number(value)).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Few fields are set, so that the rare columns end in all places.
    fn event() -> impl Strategy<Value = Event> {
        let rare = || proptest::option::weighted(0.2, (0..3_i64).prop_map(Value::Int));
        let index = prop_oneof![0..4_u64, Just(u64::MAX)];
        let process = prop_oneof![(0..3_u64).prop_map(Process::Client), Just(Process::nemesis())];
        let kind = prop_oneof![Just(EventKind::Invoke), Just(EventKind::Ok)];
        (index, 0..9_u64, process, kind, "[ab]", rare(), rare(), rare()).prop_map(
            |(index, time_ns, process, kind, f, key, value, error)| {
                let event = Event::new(index, time_ns, process, kind, f, value.unwrap_or_default());
                Event { key, ..event.with_error(error) }
            },
        )
    }

    proptest! {
        #[test]
        fn columns_behave_like_a_list(
            first in vec(event(), 0..5),
            second in vec(event(), 1..5),
            (changed, replacement) in (0..10_usize, event()),
            order in Just((0..10).collect::<Vec<u32>>()).prop_shuffle(),
        ) {
            let mut events = Events::from(first.clone());
            events.append(second.clone().into());
            let mut list = [first, second].concat();
            prop_assert_eq!(events.to_vec(), list.clone());

            let position = changed % list.len();
            let replace = |event: &mut Event| std::mem::replace(event, replacement.clone());
            prop_assert_eq!(events.change(position, replace), replace(&mut list[position]));
            prop_assert_eq!(events.to_vec(), list.clone());

            let is_kept = |position: &u32| (*position as usize) < list.len();
            let kept: Vec<u32> = order.into_iter().skip(2).filter(is_kept).collect();
            events.select(&kept);
            events.shrink_to_fit();
            let list: Vec<Event> = kept.iter().map(|&at| list[at as usize].clone()).collect();
            prop_assert_eq!(events.to_vec(), list.clone());
            let are_clients = list.iter().map(|event| event.process.is_client());
            prop_assert!(events.heads().iter().map(|head| head.is_client).eq(are_clients));
        }
    }
}
