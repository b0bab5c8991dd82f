//! [`History`]: a list of events, and its view as operations.

use std::cmp::Ordering;
use std::convert::Infallible;
use std::sync::OnceLock;

use rustc_hash::FxHashMap;

use crate::index::Index;
use crate::{
    Event, EventRef, Events, Operation, OrderBy, Problem, Process, Source, Text, Value, validate,
};

/// A validated list of events, in the order in which they happened.
#[derive(Clone, Debug, Default)]
pub struct History {
    events: Events,
    order_by: OrderBy,
    source: Source,
    index: OnceLock<Index>,
}

/// Histories are equal regardless of their source.
impl PartialEq for History {
    fn eq(&self, other: &History) -> bool {
        self.order_by == other.order_by && self.events == other.events
    }
}

impl Eq for History {}

impl History {
    /// Creates a history from events that are known to satisfy the [invariants](crate), e.g. those
    /// of a recorder.
    #[must_use]
    pub fn from_validated(events: Vec<Event>) -> History {
        History { events: events.into(), ..History::default() }
    }

    /// Returns a history with the same order and source, but with `events`, which must keep the
    /// invariants.
    #[must_use]
    pub fn with_events(&self, events: Vec<Event>) -> History {
        self.with_columns(events.into())
    }

    /// See [`History::with_events`].
    pub(crate) fn with_columns(&self, events: Events) -> History {
        History {
            events,
            order_by: self.order_by,
            source: self.source.clone(),
            index: OnceLock::new(),
        }
    }

    /// Returns a copy in which `change` is applied to each event that `is_chosen`. It must keep
    /// the invariants.
    #[must_use]
    pub fn rewritten(
        &self,
        is_chosen: impl Fn(EventRef<'_>) -> bool,
        change: impl FnMut(&mut Event),
    ) -> History {
        let mut events = self.events.clone();
        events.change_each(is_chosen, change);
        self.with_columns(events)
    }

    pub(crate) fn with_source(self, source: Source) -> History {
        History { source, ..self }
    }

    /// Returns the facts about the history's file that affect its verdict.
    #[must_use]
    pub fn source(&self) -> &Source {
        &self.source
    }

    /// Sets the source of the real-time order. With [`OrderBy::Time`], operations of different
    /// clients whose timestamps tie are concurrent.
    #[must_use]
    pub fn ordered_by(mut self, order_by: OrderBy) -> History {
        self.order_by = order_by;
        self
    }

    /// Shifts the timestamps so that the first event is at 0, if they count from an epoch at least
    /// a day earlier, such as 1970 or boot. Does nothing if the order of the events is ambiguous.
    #[must_use]
    pub fn timed_from_start(mut self) -> History {
        const DAY_NS: u64 = 86_400_000_000_000;
        let start_ns = self.events.first().map_or(0, |event| event.time_ns);
        if start_ns >= DAY_NS && !self.source.is_order_ambiguous {
            self.events.times_ns_mut().iter_mut().for_each(|time_ns| *time_ns -= start_ns);
        }
        self
    }

    /// Returns the source of the real-time order. It is [`OrderBy::Time`] only if timestamps tie in
    /// a way that no ordering of the list of events can express.
    #[must_use]
    #[inline]
    pub fn order_by(&self) -> OrderBy {
        self.order_by
    }

    /// Validates `events`. The error has the position of the first event that violates an
    /// invariant.
    pub fn new(events: Vec<Event>) -> Result<History, (usize, Problem)> {
        History::from_columns(events.into())
    }

    /// See [`History::new`].
    pub(crate) fn from_columns(events: Events) -> Result<History, (usize, Problem)> {
        let index = validated_index(&events)?;
        Ok(History { events, index: index.into(), ..History::default() })
    }

    /// Returns the event with this index. O(log n), and O(1) if the indices count from 0.
    #[must_use]
    pub fn event(&self, index: u64) -> Option<EventRef<'_>> {
        // Indices ascend, so none is less than its position.
        let mut low = 0;
        let mut high = self.events.len().min(usize::try_from(index).ok()?.saturating_add(1));
        let mut probe = high.checked_sub(1)?;
        while low < high {
            match self.events.index(probe).cmp(&index) {
                Ordering::Equal => return Some(self.events.at(probe)),
                Ordering::Less => low = probe + 1,
                Ordering::Greater => high = probe,
            }
            probe = low.midpoint(high);
        }
        None
    }

    /// Returns the events, in order.
    #[must_use]
    #[inline]
    pub fn events(&self) -> &Events {
        &self.events
    }

    /// Returns the client operations in invocation order. O(n) time, and 16 bytes per operation.
    #[must_use]
    pub fn operations(&self) -> Vec<Operation<'_>> {
        self.each_operation().collect()
    }

    /// Like [`History::operations`], without allocating. The events are paired only once.
    pub fn each_operation(&self) -> impl ExactSizeIterator<Item = Operation<'_>> + Clone {
        self.index().pairs.iter().map(|&pair| Operation::new(self, pair))
    }

    /// Returns the functions of the operations, each once.
    #[must_use]
    pub fn functions(&self) -> &[Text] {
        &self.index().functions
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| {
            let Ok(index) = Index::of(&self.events, |_, _| Ok::<(), Infallible>(()));
            index
        })
    }

    /// Returns whether some operation has an independent key.
    #[must_use]
    pub fn has_keys(&self) -> bool {
        self.index().has_keys
    }

    /// Returns the clients' events that are failures, or have an error or extra fields.
    pub fn detailed_events(&self) -> impl Iterator<Item = EventRef<'_>> + Clone {
        self.index().detailed.iter().map(|&position| self.events.at(position as usize))
    }

    /// Groups the client operations by independent key. Keys and operations are in invocation
    /// order, and operations without a key are under `None`. O(n).
    #[must_use]
    pub fn by_key(&self) -> Vec<(Option<&Value>, Vec<Operation<'_>>)> {
        if !self.has_keys() && !self.index().pairs.is_empty() {
            return vec![(None, self.operations())];
        }
        let mut groups: Vec<(Option<&Value>, Vec<Operation<'_>>)> = Vec::new();
        let mut positions: FxHashMap<Option<&Value>, usize> = FxHashMap::default();
        for operation in self.each_operation() {
            let position = *positions.entry(operation.key()).or_insert(groups.len());
            if position == groups.len() {
                groups.push((operation.key(), Vec::new()));
            }
            groups[position].1.push(operation);
        }
        groups
    }

    /// Returns the events of [`Process::NEMESIS`] or [`Process::OBSERVER`], in order.
    pub fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = EventRef<'a>> {
        let others = self.index().others.iter().map(|&position| self.events.at(position as usize));
        others.filter(move |event| matches!(event.process, Process::Named(n) if &**n == name))
    }
}

fn validated_index(events: &Events) -> Result<Index, (usize, Problem)> {
    let mut last = None;
    Index::of(events, |position, invoked| {
        let event = events.at(position);
        let open = invoked.map(|invoked| (events.index(invoked), events.f(invoked)));
        validate::check(event, last.replace((event.index, event.time_ns)), open)
            .map_err(|problem| (position, problem))
    })
}
