//! A model over interned calls and states, for the inner loop of a search.
//!
//! Calls are interned during preprocessing, and states when a search first reaches them.
//! Transitions are cached in a table of limited size. A larger table would not help, because a
//! lookup that misses the CPU cache is no faster than calling the model.

use std::hash::BuildHasher;

use hashbrown::HashTable;
use rustc_hash::FxBuildHasher;

use crate::bits::append;
use crate::budget::Pace;
use crate::machine::{Call, Machine, State};

/// Index of a call in its partition.
pub type CallId = u32;
/// Index of a state in its search.
pub type StateId = u32;

/// Returned by [`Compiled::step`] for an illegal call.
pub(crate) const REFUSED: StateId = u32::MAX;
/// Returned by [`Compiled::try_step`] for a call that can never become legal
/// ([`Machine::is_unreachable`]).
pub(crate) const UNREACHABLE: StateId = u32::MAX - 1;
/// A table entry that has not been computed.
const NOT_CACHED: StateId = u32::MAX - 2;
/// The search checks its budget every so many steps. This much model work counts as one step, so
/// that calls of the model bring the check forward: at the default interval, it comes after 64
/// calls or 2 MiB of states.
pub(crate) const WORK_PER_STEP: u64 = 1 << 4;
/// The work of one call of the model, besides that for the size of its state. The model may be
/// slow.
const WORK_PER_CALL: u64 = 1 << 8;
/// Maximum number of cached transitions, 4 bytes each.
const TABLE_LIMIT: usize = 1 << 20;

#[derive(Debug, Default)]
pub struct Calls {
    pub calls: Vec<Call>,
    /// [`Machine::is_pure`] for each call.
    pub pure: Vec<bool>,
}

pub struct Compiled<'m> {
    model: &'m dyn Machine,
    calls: &'m Calls,
    pub states: Vec<State>,
    /// State IDs with their hashes, so that no state is hashed twice.
    ids: HashTable<(u64, StateId)>,
    /// `table[state * calls + call]`, for the states that have a row.
    table: Vec<StateId>,
    /// Sum of [`Machine::heap_bytes`] over all states.
    heap_bytes: usize,
    /// Work done by the model so far, in units of [`Pace`].
    pub work: u64,
    /// Calls of the model so far.
    pub steps: u64,
    /// Maximum length of `table`.
    table_limit: usize,
}

impl<'m> Compiled<'m> {
    /// Interns the initial state as state 0.
    pub fn new(model: &'m dyn Machine, calls: &'m Calls) -> Self {
        Self::with_table_limit(model, calls, TABLE_LIMIT)
    }

    /// Like [`Compiled::new`], but caches at most `table_limit` transitions.
    pub fn with_table_limit(model: &'m dyn Machine, calls: &'m Calls, table_limit: usize) -> Self {
        let mut compiled = Compiled {
            model,
            calls,
            states: Vec::new(),
            ids: HashTable::new(),
            table: Vec::new(),
            heap_bytes: 0,
            work: 0,
            steps: 0,
            table_limit,
        };
        compiled.intern(model.init());
        compiled
    }

    /// Returns the state after `call`, or `REFUSED`.
    #[inline]
    pub fn step(&mut self, state: StateId, call: CallId) -> StateId {
        match self.try_step(state, call) {
            UNREACHABLE => REFUSED,
            next => next,
        }
    }

    /// Like [`Compiled::step`], but distinguishes `UNREACHABLE` from `REFUSED`.
    #[inline]
    pub fn try_step(&mut self, state: StateId, call: CallId) -> StateId {
        let position = state as usize * self.calls.calls.len() + call as usize;
        match self.table.get(position) {
            Some(&NOT_CACHED) => {
                let next = self.compute(state, call);
                self.table[position] = next;
                next
            }
            Some(&next) => next,
            None => self.compute(state, call),
        }
    }

    fn compute(&mut self, state: StateId, call: CallId) -> StateId {
        let next = self.model.step(&self.states[state as usize], &self.calls.calls[call as usize]);
        let bytes = self.model.heap_bytes(next.as_ref().unwrap_or(&self.states[state as usize]));
        self.work += WORK_PER_CALL + Pace::units_of_bytes(bytes) as u64;
        self.steps += 1;
        match next {
            Some(next) if next == self.states[state as usize] => state,
            Some(next) => self.intern(next),
            None if self
                .model
                .is_unreachable(&self.states[state as usize], &self.calls.calls[call as usize]) =>
            {
                UNREACHABLE
            }
            None => REFUSED,
        }
    }

    pub fn intern(&mut self, state: State) -> StateId {
        let hash = FxBuildHasher.hash_one(&state);
        let states = &self.states;
        let is_equal =
            |&(other, id): &(u64, StateId)| other == hash && states[id as usize] == state;
        if let Some(&(_, id)) = self.ids.find(hash, is_equal) {
            return id;
        }
        let id =
            StateId::try_from(self.states.len()).expect("fewer than 2^32 states fit in memory");
        assert!(id < NOT_CACHED, "state IDs overflowed");
        self.heap_bytes += self.model.heap_bytes(&state);
        append(&mut self.states, state);
        self.ids.insert_unique(hash, (hash, id), |&(hash, _)| hash);
        let entries = self.table.len() + self.calls.calls.len();
        if entries <= self.table_limit && entries == self.states.len() * self.calls.calls.len() {
            self.table.resize(entries, NOT_CACHED);
        }
        id
    }

    /// Returns whether `call` is legal in `next`, with a different outcome than in `state`.
    pub fn is_enabled(&mut self, state: StateId, next: StateId, call: CallId) -> bool {
        let after = self.step(next, call);
        after != REFUSED && self.step(state, call) != after
    }

    #[inline]
    pub fn is_pure(&self, call: CallId) -> bool {
        self.calls.pure[call as usize]
    }

    /// Returns the approximate memory in use.
    pub fn bytes(&self) -> usize {
        self.states.capacity() * size_of::<State>()
            // While the table grows, the old allocation is live too.
            + 3 * self.ids.allocation_size() / 2
            + self.table.capacity() * size_of::<StateId>()
            + self.heap_bytes
    }
}

/// If the states total more than this many bytes, they are dropped on a background thread. Freeing
/// millions of small allocations takes seconds, which would overrun the time limit. Smaller
/// searches are freed at once, so that under a low memory limit no memory lingers on another
/// thread.
const BACKGROUND_DROP_BYTES: usize = 128 << 20;

impl Drop for Compiled<'_> {
    fn drop(&mut self) {
        if self.bytes() > BACKGROUND_DROP_BYTES {
            let states = std::mem::take(&mut self.states);
            // If the thread cannot be spawned, the states are dropped here with the closure.
            let _ = std::thread::Builder::new().spawn(move || drop(states));
        }
    }
}
