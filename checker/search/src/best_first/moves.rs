//! The moves of [`BestFirst`] from one configuration. The parent module proves that skipping some
//! of them loses nothing.

use super::BestFirst;
use super::agenda::Cost;
use super::nodes::{Mark, NodeId, Phase};
use crate::bits::{clear, has, set};
use crate::budget::Exhausted;
use crate::compiled::{CallId, REFUSED, StateId};
use crate::found::Taken;
use crate::problem::Entry;

/// Maximum number of operations that one move tries to hide.
const HIDDEN_LIMIT: usize = 24;

/// What the search has seen a call do. It decides only which shortcuts are worth their steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Behaviour {
    /// It has not changed a state yet, and may be a read.
    Unknown,
    /// It has changed a state, and has not been repeated.
    Changes,
    /// Repeating it was illegal, as for a compare-and-set.
    Conditional,
    /// Repeating it changed nothing, as for a write.
    Idempotent,
    /// Repeating it changed the state again, as for an append.
    Cumulative,
}

impl BestFirst<'_> {
    /// Passes the current completion, or applies its operation. Returns the node's next phase.
    pub(super) fn try_first(&mut self, id: NodeId) -> Result<Phase, Exhausted> {
        let completing = self.window.entries[0];
        let cost = self.nodes[id].cost;
        if !has(self.nodes.done(id), self.entry(completing).slot) {
            self.apply_entry(id, 0, cost)?;
        } else if self.postponable(id).is_none() {
            self.nodes.copy_to(id, &mut self.draft);
            self.pass(completing);
            self.finish_draft(id, None, cost)?;
        }
        Ok(Phase::Others)
    }

    /// Applies each of the other operations in flight, except those that linger.
    pub(super) fn try_others(&mut self, id: NodeId) -> Result<Phase, Exhausted> {
        let cost = self.nodes[id].cost;
        let level = self.nodes[id].level;
        // The agenda prefers newer nodes, so the operation that completes first is applied last.
        for position in (0..self.window.entries.len()).rev() {
            let entry = self.entry(self.window.entries[position]);
            let is_tried = if position == 0 {
                has(self.nodes.done(id), entry.slot)
            } else {
                entry.level < self.lingering_from
            };
            if is_tried {
                self.apply_entry(id, position, cost)?;
            }
        }
        let left = self.costly.partition_point(|one| one.from <= level) as u32;
        Ok(if left == 0 { Phase::Finished } else { Phase::Costly { left, tried: 0 } })
    }

    /// Applies the last of the first `left` costly operations that is a candidate.
    pub(super) fn try_costly(
        &mut self,
        id: NodeId,
        left: u32,
        tried: u32,
        cost: Cost,
    ) -> Result<Phase, Exhausted> {
        let level = self.nodes[id].level;
        let is_candidate =
            |one: &super::Costly| level < one.until && self.is_available(id, one.taken);
        let found = self.costly[..left as usize].iter().rposition(is_candidate);
        self.overhead += u64::from(left - found.unwrap_or(0) as u32) / 8;
        let Some(found) = found else { return Ok(Phase::Finished) };
        match self.costly[found].taken {
            Taken::Crashed(group) => self.apply_crashed(id, group, cost)?,
            Taken::Entry(entry) => {
                let position = self.window.entries.iter().position(|&other| other == entry);
                self.apply_entry(
                    id,
                    position.expect("an entry is in flight until it completes"),
                    cost,
                )?;
            }
        }
        Ok(Phase::Costly { left: found as u32, tried: tried + 1 })
    }

    fn entry(&self, entry: u32) -> Entry {
        self.problem.entries[entry as usize]
    }

    fn is_pure(&self, call: CallId) -> bool {
        self.problem.calls.pure[call as usize]
    }

    /// Returns whether a costly operation that has been invoked can still be applied, and could
    /// matter now.
    fn is_available(&self, id: NodeId, taken: Taken) -> bool {
        let node = &self.nodes[id];
        match taken {
            Taken::Entry(entry) => {
                !has(self.nodes.spent(id), self.entry(entry).slot)
                    && !self.is_pure(self.entry(entry).call)
            }
            Taken::Crashed(number) => {
                let group = &self.problem.groups[number as usize];
                let next = group.arrivals.get(self.nodes.uses.count(node.used, number) as usize);
                let is_observable = |observers: &Vec<bool>| {
                    self.unspent(id).any(|entry| observers[entry.call as usize])
                };
                next.is_some_and(|&arrival| arrival <= node.level)
                    && group.observers.as_ref().is_none_or(is_observable)
            }
        }
    }

    /// Returns the operations in flight that the node has not spent, by completion.
    fn unspent(&self, id: NodeId) -> impl Iterator<Item = Entry> {
        let spent = self.nodes.spent(id);
        self.window
            .entries
            .iter()
            .map(|&entry| self.entry(entry))
            .filter(move |entry| !has(spent, entry.slot))
    }

    /// If a crashed operation led to the node and made nothing done, returns the state before it
    /// and its call.
    fn postponable(&self, id: NodeId) -> Option<(StateId, CallId)> {
        let node = &self.nodes[id];
        let Some(taken @ Taken::Crashed(_)) = node.applied else { return None };
        self.nodes
            .marks(id)
            .is_empty()
            .then(|| (self.nodes[node.parent].state, self.problem.call_of(taken)))
    }

    /// Applies the operation at `position` of the window, unless a rule skips it.
    fn apply_entry(&mut self, id: NodeId, position: usize, cost: Cost) -> Result<(), Exhausted> {
        let number = self.window.entries[position];
        let Entry { call, slot, level, .. } = self.entry(number);
        if self.is_pure(call) || has(self.nodes.spent(id), slot) {
            return Ok(());
        }
        let state = self.nodes[id].state;
        let is_done = has(self.nodes.done(id), slot);
        let next = self.stepper.step(state, call)?;
        if next == REFUSED || (next == state && is_done) {
            return Ok(());
        }
        let takes_precedence =
            |other: Entry| other.call == call && (is_done || !has(self.nodes.done(id), other.slot));
        if self.unspent(id).take_while(|other| other.level < level).any(takes_precedence) {
            return Ok(());
        }
        if let Some((before, crashed)) = self.postponable(id) {
            let without = self.stepper.step(before, call)?;
            if without == next
                || (without != REFUSED && self.stepper.step(without, crashed)? == next)
            {
                return Ok(());
            }
        }
        self.nodes.copy_to(id, &mut self.draft);
        set(&mut self.draft.done, slot);
        if next == state {
            self.draft.marks.push(Mark::Unchanging(number));
            return self.finish_draft(id, None, cost);
        }
        set(&mut self.draft.spent, slot);
        self.draft.state = next;
        if self.may_hide {
            self.hide_before(call, state)?;
        }
        self.finish_draft(id, Some(Taken::Entry(number)), cost)
    }

    fn apply_crashed(&mut self, id: NodeId, group: u32, cost: Cost) -> Result<(), Exhausted> {
        let call = self.problem.groups[group as usize].call;
        let state = self.nodes[id].state;
        if self.unspent(id).any(|entry| entry.call == call) {
            return Ok(());
        }
        let next = self.stepper.step(state, call)?;
        if next == REFUSED || next == state {
            return Ok(());
        }
        if let Some((before, _)) = self.postponable(id)
            && self.stepper.step(before, call)? == next
        {
            return Ok(());
        }
        self.nodes.copy_to(id, &mut self.draft);
        (self.draft.state, self.draft.used) =
            (next, self.nodes.uses.with_one_more(self.draft.used, group));
        self.finish_draft(id, Some(Taken::Crashed(group)), cost)
    }

    /// Marks the operations that `call`, which has led from `state` to the draft's state, would
    /// have overwritten.
    fn hide_before(&mut self, call: CallId, state: StateId) -> Result<(), Exhausted> {
        let mut left = HIDDEN_LIMIT;
        for position in 0..self.window.entries.len() {
            let number = self.window.entries[position];
            let other = self.entry(number);
            let behaviour = self.behaviour[other.call as usize];
            if has(&self.draft.done, other.slot)
                || matches!(behaviour, Behaviour::Unknown | Behaviour::Conditional)
            {
                continue;
            }
            if left == 0 || self.repeated(call, self.draft.state)? != Behaviour::Idempotent {
                break;
            }
            left -= 1;
            let between = self.stepper.step(state, other.call)?;
            if between != REFUSED
                && self.stepper.step(between, call)? == self.draft.state
                && self.repeated(other.call, between)? != Behaviour::Conditional
            {
                set(&mut self.draft.done, other.slot);
                self.draft.marks.push(Mark::Hidden(number));
            }
        }
        Ok(())
    }

    /// Returns what `call` does when it is repeated. The first time, tries that in `after`, a state
    /// to which the call has led.
    fn repeated(&mut self, call: CallId, after: StateId) -> Result<Behaviour, Exhausted> {
        if matches!(self.behaviour[call as usize], Behaviour::Unknown | Behaviour::Changes) {
            self.behaviour[call as usize] = match self.stepper.step(after, call)? {
                REFUSED => Behaviour::Conditional,
                again if again == after => Behaviour::Idempotent,
                _ => Behaviour::Cumulative,
            };
        }
        Ok(self.behaviour[call as usize])
    }

    /// Moves the draft past the completion of `entry`.
    fn pass(&mut self, entry: u32) {
        let slot = self.entry(entry).slot;
        clear(&mut self.draft.done, slot);
        clear(&mut self.draft.spent, slot);
        self.draft.level += 1;
    }

    /// Marks the reads that are legal in the draft, passes the completions that leave no choice,
    /// and adds the result as a node.
    pub(super) fn finish_draft(
        &mut self,
        parent: NodeId,
        applied: Option<Taken>,
        cost: Cost,
    ) -> Result<(), Exhausted> {
        self.overhead += 1 + self.window.entries.len() as u64 / 16;
        self.draft_window.copy_from(&self.window);
        // Entries below this number have been tried in the draft's state.
        let mut untried = if applied.is_some() || self.nodes.is_empty() {
            0
        } else {
            self.problem.arriving(self.nodes[parent].level).end
        };
        loop {
            self.draft_window.move_to(self.draft.level, self.problem);
            self.mark_unchanging(untried)?;
            let Some(&completing) = self.draft_window.entries.first() else { break };
            let Entry { call, slot, .. } = self.entry(completing);
            if !(has(&self.draft.spent, slot)
                || (has(&self.draft.done, slot) && self.is_pure(call)))
            {
                break;
            }
            untried = self.problem.arriving(self.draft.level).end;
            self.pass(completing);
        }
        if let Some(id) = self.nodes.insert(&self.draft, (parent, applied), cost, self.meter)? {
            self.note(id);
        }
        Ok(())
    }

    /// Marks the entries from number `untried` on that are legal in the draft's state and leave it
    /// unchanged.
    fn mark_unchanging(&mut self, untried: u32) -> Result<(), Exhausted> {
        for position in 0..self.draft_window.entries.len() {
            let number = self.draft_window.entries[position];
            let Entry { call, slot, .. } = self.entry(number);
            if number < untried
                || has(&self.draft.done, slot)
                || self.behaviour[call as usize] != Behaviour::Unknown
            {
                continue;
            }
            let next = self.stepper.step(self.draft.state, call)?;
            if next == self.draft.state || (next != REFUSED && self.is_pure(call)) {
                set(&mut self.draft.done, slot);
                self.draft.marks.push(Mark::Unchanging(number));
            } else if next != REFUSED {
                self.behaviour[call as usize] = Behaviour::Changes;
            }
        }
        Ok(())
    }
}
