//! The steps of [`JustInTime`] between two completions: extending a configuration by operations in
//! flight.

use super::frontier::Configuration;
use super::{Item, JustInTime, Move, Options};
use crate::bits::{Bits, append, clear, difference, has, intersection, set, union};
use crate::budget::{Account, Exhausted};
use crate::compiled::{CallId, REFUSED, StateId};
use crate::crashed::CrashSetId;
use crate::crashed::UNCOUNTED;
use crate::found::Taken;
use crate::problem::{Group, NONE};

impl<const W: usize> JustInTime<'_, W> {
    /// Records a configuration in which all legal pure operations are done. `slot` holds the
    /// operation that completes at this level, and `was_done` says whether it was done before the
    /// last step. The configuration survives the level if that operation is done, unless it was
    /// done before and is still available, in which case an ancestor has already survived. The
    /// configuration is queued for extension if it is new and that operation is not yet done or is
    /// still available.
    pub(super) fn reach(
        &mut self,
        configuration: Configuration<W>,
        slot: u32,
        was_done: bool,
        before: Option<StateId>,
    ) {
        let is_done = has(&configuration.done, slot);
        let is_available = has(&configuration.available, slot);
        if is_done && !(was_done && is_available) {
            self.survivors.insert(configuration, &self.crash_sets);
        }
        if (is_available || !is_done) && self.seen.insert(configuration, &self.crash_sets) {
            append(&mut self.items, Item { number: (self.seen.members.len() - 1) as u32, before });
        }
    }

    pub(super) fn extend(
        &mut self,
        item: Item,
        slot: u32,
        account: &mut Account<'_>,
    ) -> Result<(), Exhausted> {
        let from = self.seen.members[item.number as usize];
        if !self.is_feasible(from.state) {
            return Ok(());
        }
        let options = self.options(from.state);
        for number in options.start..options.end {
            self.check_if_due(account)?;
            let step = self.moves[number];
            self.steps += 1;
            if item.before.is_some_and(|before| {
                self.compiled.step(before, self.problem.call_of(step.taken)) == step.next
            }) {
                continue;
            }
            match step.taken {
                Taken::Entry(entry) => {
                    if should_try(&from, &step) {
                        self.take(&from, entry, &step, options, slot);
                    }
                }
                Taken::Crashed(group) => self.take_crashed(&from, group, &step, slot),
            }
        }
        Ok(())
    }

    /// Returns whether the completing operation is legal in some state reachable from `state`. This
    /// over-approximates: operations in flight and crashed ones may repeat. Always `true` unless
    /// the state space is small.
    fn is_feasible(&mut self, state: StateId) -> bool {
        if !self.facts.has_few_states {
            return true;
        }
        if let Some(is_feasible) = self.options(state).is_feasible {
            return is_feasible;
        }
        let completing = self.problem.completes[self.level as usize];
        let call = self.problem.entries[completing as usize].call;
        let mut reached = vec![state];
        let mut next = 0;
        let is_feasible = loop {
            let Some(&state) = reached.get(next) else { break false };
            let options = self.options(state);
            let is_known = options.is_feasible == Some(true);
            if is_known || self.compiled.step(state, call) != REFUSED {
                break true;
            }
            for step in &self.moves[options.start..options.end] {
                if !reached.contains(&step.next) {
                    reached.push(step.next);
                }
            }
            next += 1;
        };
        self.options
            .get_mut(&state)
            .expect("the options of `state` were cached above")
            .is_feasible = Some(is_feasible);
        is_feasible
    }

    fn take(
        &mut self,
        from: &Configuration<W>,
        entry: u32,
        step: &Move<W>,
        options: Options<W>,
        slot: u32,
    ) {
        let mut to = *from;
        set(&mut to.done, step.slot);
        clear(&mut to.available, step.slot);
        to.state = step.next;
        if step.next != from.state {
            to.done = union(&to.done, &self.options(step.next).pure);
        }
        if !step.is_blind_write {
            to.path = self.paths.push(from.path, Taken::Entry(entry), self.level, NONE);
            return self.reach(to, slot, has(&from.done, slot), None);
        }
        to.done = union(&to.done, &intersection(&self.blind_writes, &to.available));
        let mut is_alone = true;
        for number in options.start..options.end {
            let other = self.moves[number];
            let Taken::Entry(hidden) = other.taken else { continue };
            if !has(&to.done, other.slot) && should_try(from, &other) {
                is_alone = false;
                let mut to = to;
                set(&mut to.done, other.slot);
                to.path = self.paths.push(from.path, Taken::Entry(entry), self.level, hidden);
                self.reach(to, slot, has(&from.done, slot), None);
            }
        }
        if is_alone {
            to.path = self.paths.push(from.path, Taken::Entry(entry), self.level, NONE);
            self.reach(to, slot, has(&from.done, slot), None);
        }
    }

    fn take_crashed(&mut self, from: &Configuration<W>, group: u32, step: &Move<W>, slot: u32) {
        if intersection(&step.equal, &from.available) != [0; W] {
            return;
        }
        let Some(used) = self.with_one_more(from.used, group) else { return };
        let pure = self.options(step.next).pure;
        let is_useful = step.enables_crashed
            || intersection(&step.enables, &from.available) != [0; W]
            || difference(&pure, &from.done) != [0; W];
        if !is_useful {
            return;
        }
        let mut to = *from;
        (to.used, to.state) = (used, step.next);
        to.done = union(&to.done, &pure);
        let before = (to.done == from.done).then_some(from.state);
        to.path = self.paths.push(from.path, Taken::Crashed(group), self.level, NONE);
        self.reach(to, slot, has(&from.done, slot), before);
    }

    /// Returns `used` with one more use of `group`, or `None` if the group is used up.
    fn with_one_more(&mut self, used: CrashSetId, group: u32) -> Option<CrashSetId> {
        let (number, arrivals) = if self.counted[group as usize] {
            (group, &self.problem.groups[group as usize].arrivals)
        } else if self.counts_total {
            (UNCOUNTED, &self.uncounted_arrivals)
        } else {
            return Some(used);
        };
        let next = arrivals.get(self.crash_sets.used(used, number) as usize);
        next.is_some_and(|&arrival| arrival <= self.level)
            .then(|| self.crash_sets.with_one_more(used, number))
    }

    /// Returns the legal steps from `state` at the current level. Cached.
    pub(super) fn options(&mut self, state: StateId) -> Options<W> {
        if let Some(&options) = self.options.get(&state) {
            return options;
        }
        let start = self.moves.len();
        let mut pure = [0; W];
        for &entry in &self.pure {
            let entry = self.problem.entries[entry as usize];
            if self.compiled.step(state, entry.call) != REFUSED {
                set(&mut pure, entry.slot);
            }
        }
        for position in 0..self.in_flight.len() {
            let number = self.in_flight[position];
            let entry = self.problem.entries[number as usize];
            let next = self.compiled.step(state, entry.call);
            if next != REFUSED {
                let equal = self.equal(&self.in_flight[..position], entry.call);
                self.moves.push(Move {
                    taken: Taken::Entry(number),
                    next,
                    slot: entry.slot,
                    is_blind_write: self.facts.blind_writes[entry.call as usize],
                    equal,
                    enables: [0; W],
                    enables_crashed: false,
                });
            }
        }
        for group in 0..self.problem.groups.len() {
            if self.problem.groups[group].arrivals[0] > self.level {
                break;
            }
            self.add_crashed(state, group as u32);
        }
        let options = Options { pure, start, end: self.moves.len(), is_feasible: None };
        self.options.insert(state, options);
        options
    }

    fn equal(&self, entries: &[u32], call: CallId) -> Bits<W> {
        entries.iter().fold([0; W], |mut bits, &entry| {
            let entry = &self.problem.entries[entry as usize];
            if entry.call == call {
                set(&mut bits, entry.slot);
            }
            bits
        })
    }

    fn add_crashed(&mut self, state: StateId, group: u32) {
        let Group { call, ref observers, .. } = self.problem.groups[group as usize];
        let call_of = |entry: u32| self.problem.entries[entry as usize].call;
        if let Some(observers) = observers
            && !self
                .pure
                .iter()
                .chain(&self.in_flight)
                .any(|&entry| observers[call_of(entry) as usize])
        {
            return;
        }
        let next = self.compiled.step(state, call);
        if next == REFUSED || next == state {
            return;
        }
        // Stop at the first group that this step enables, because each call of `is_enabled` may
        // create a new state.
        let mut invoked_groups =
            self.problem.groups.iter().take_while(|group| group.arrivals[0] <= self.level);
        let enables_crashed =
            invoked_groups.any(|other| self.compiled.is_enabled(state, next, other.call));
        let mut enables = [0; W];
        if !enables_crashed {
            for &entry in &self.in_flight {
                let entry = self.problem.entries[entry as usize];
                if self.compiled.is_enabled(state, next, entry.call) {
                    set(&mut enables, entry.slot);
                }
            }
        }
        let equal = self.equal(&self.in_flight, call);
        let taken = Taken::Crashed(group);
        self.moves.push(Move {
            taken,
            next,
            slot: 0,
            is_blind_write: false,
            equal,
            enables,
            enables_crashed,
        });
    }
}

/// Returns whether an operation in flight is available and no equal one takes precedence.
fn should_try<const W: usize>(from: &Configuration<W>, step: &Move<W>) -> bool {
    let earlier = intersection(&step.equal, &from.available);
    let is_done = has(&from.done, step.slot);
    has(&from.available, step.slot)
        && if is_done || step.is_blind_write {
            earlier == [0; W]
        } else {
            difference(&earlier, &from.done) == [0; W]
        }
}
