//! Chooses the next move of the guided search.

use rustc_hash::FxHashSet;

use super::Guided;
use super::tree::Tree;
use crate::budget::Exhausted;
use crate::compiled::{CallId, REFUSED, StateId};
use crate::timeline::OpId;

/// The greatest number of moves, and of states, in a look ahead.
const DEPTH: usize = 6;
const STATES: usize = 400;
/// The number of spare operations that a look ahead tries.
const SPARE: usize = 48;
/// The number of operations that have not started, but are considered before a wildcard is used.
const COMING: usize = 512;

impl Guided<'_> {
    fn call(&self, op: OpId) -> CallId {
        self.tree.timeline.ops[op].call
    }

    /// Returns each of `ops` with the state that it leads to from the current one.
    fn row(&mut self, ops: Vec<OpId>) -> Result<Vec<(OpId, StateId)>, Exhausted> {
        let steps: Vec<_> = ops.iter().map(|&op| (self.tree.node().state, self.call(op))).collect();
        Ok(ops.into_iter().zip(self.oracle.all(&steps)?).collect())
    }

    fn is_blocked(&self, op: OpId) -> bool {
        self.guide.before[op].iter().any(|&earlier| !self.tree.is_done[earlier])
    }

    /// Returns the pending operations that may be waiting for the current state, the most urgent
    /// first. The others begin a chain, or wait for another operation of theirs.
    fn waiting(&self) -> Vec<OpId> {
        let is_waiting = |&op: &OpId| match self.guide.memberships[op].map(|member| member.prior) {
            Some(Some(prior)) => self.tree.is_done[prior],
            Some(None) => !self.values.is_source(self.call(op)),
            None => true,
        };
        self.by_urgency(self.tree.pending.iter().copied().filter(is_waiting))
    }

    fn by_urgency(&self, ops: impl Iterator<Item = OpId>) -> Vec<OpId> {
        let mut ops: Vec<OpId> = ops.collect();
        ops.sort_by_key(|&op| self.guide.windows[op].end);
        ops
    }

    /// Places the reads that fit. Returns the row of the operations that are still waiting.
    pub(super) fn settle(&mut self) -> Result<Vec<(OpId, StateId)>, Exhausted> {
        let state = self.tree.node().state;
        loop {
            self.oracle.spend(self.tree.pending.len())?;
            let mut row = self.row(self.waiting())?;
            let level = self.tree.node().level;
            let ops = &self.tree.timeline.ops;
            let is_read = |&mut (op, next): &mut (OpId, StateId)| {
                next == state && !self.oracle.was_seen_to_change(ops[op].call)
            };
            let reads: Vec<_> = row.extract_if(.., is_read).collect();
            reads.into_iter().for_each(|(read, _)| self.tree.place(read));
            if self.tree.node().level == level {
                return Ok(row);
            }
        }
    }

    /// Returns the operation that is due, or else what should go before it.
    pub(super) fn target(&self, due: OpId) -> OpId {
        let mut path = vec![due];
        loop {
            let op = path[path.len() - 1];
            let is_open = |earlier: &&OpId| {
                let is_wildcard = self.guide.memberships[**earlier].is_some_and(|m| m.is_wildcard);
                self.tree.is_ready(**earlier) && !is_wildcard && !path.contains(earlier)
            };
            match self.guide.before[op].iter().find(is_open) {
                Some(&earlier) => path.push(earlier),
                None => return op,
            }
        }
    }

    /// Returns the advised move. `row` is the result of [`Guided::settle`].
    pub(super) fn advised(
        &mut self,
        due: OpId,
        row: &[(OpId, StateId)],
    ) -> Result<Option<OpId>, Exhausted> {
        let refused = row.iter().filter(|&&(_, next)| next == REFUSED).map(|&(op, _)| op);
        let mut refused: Vec<OpId> = refused.collect();
        if let Some(op) = self.continuation(row, &refused)? {
            return Ok(Some(op));
        }
        let target = self.target(due);
        let is_legal = self.oracle.step(self.tree.node().state, self.call(target))? != REFUSED;
        let has_chains = !self.guide.chains.is_empty();
        if is_legal && (has_chains || refused.is_empty()) {
            return Ok(Some(target));
        }
        // Without chains, nothing warns of a move that makes a waiting operation impossible. So
        // those are served first.
        let mut helpers = self.waiting();
        helpers.retain(|&op| !self.is_blocked(op));
        if has_chains {
            refused.retain(|&op| !self.is_blocked(op));
            refused.push(target);
        }
        let found = self.look_ahead(&helpers, &refused)?;
        if found.is_some() || is_legal {
            return Ok(found.or(Some(target)));
        }
        let mut spare: Vec<OpId> = self.tree.spare().take(SPARE).collect();
        spare.reverse();
        helpers.extend(spare);
        if let Some(op) = self.look_ahead(&helpers, &refused)? {
            return Ok(Some(op));
        }
        let others = self.tree.pending.iter().copied().filter(|&op| !self.is_blocked(op));
        let others = self.by_urgency(others.filter(|op| !helpers.contains(op)));
        let steps = self.row(others)?;
        let steps = steps.into_iter().filter(|&(_, next)| next != REFUSED).collect();
        Ok(self.most_enabling(steps, &[target])?.map(|(op, _)| op))
    }

    /// Returns a legal operation of a chain that has begun. Finishing it frees the object.
    fn continuation(
        &mut self,
        row: &[(OpId, StateId)],
        refused: &[OpId],
    ) -> Result<Option<OpId>, Exhausted> {
        let current = self.tree.last_move().and_then(|op| self.guide.memberships[op]);
        let mut wildcards = Vec::new();
        for &(op, next) in row.iter().filter(|&&(_, next)| next != REFUSED) {
            let Some(member) = self.guide.memberships[op] else { continue };
            // A source is legal in many states, so that alone does not show that its turn has come.
            let is_its_turn = !self.values.is_source(self.call(op))
                || current.is_some_and(|current| current.chain == member.chain);
            if member.is_wildcard {
                wildcards.push((op, next));
            } else if member.prior.is_some() && is_its_turn && !self.is_blocked(op) {
                return Ok(Some(op));
            }
        }
        wildcards.retain(|&(op, _)| !self.is_blocked(op));
        match self.most_enabling(wildcards, refused)? {
            Some((op, next)) if !self.spoils(next)? => Ok(Some(op)),
            Some(_) | None => Ok(None),
        }
    }

    /// Returns whether some chain could go on in the current state, now or later, but not in
    /// `next`.
    fn spoils(&mut self, next: StateId) -> Result<bool, Exhausted> {
        let Tree { timeline, pending, is_done, .. } = &self.tree;
        let coming = (timeline.started_by(self.tree.node().level)..is_done.len()).take(COMING);
        let goes_on = |&op: &OpId| {
            let prior = self.guide.memberships[op].and_then(|member| member.prior);
            prior.is_some_and(|prior| is_done[prior]) && !timeline.ops[op].is_optional()
        };
        let row = self.row(pending.iter().copied().chain(coming).filter(goes_on).collect())?;
        let legal = row.into_iter().filter(|&(_, after)| after != REFUSED);
        let steps: Vec<_> = legal.map(|(op, _)| (next, self.call(op))).collect();
        Ok(self.oracle.all(&steps)?.contains(&REFUSED))
    }

    /// Returns the first of the `ends` in whose state most of the `goals` are legal, if any is.
    fn most_enabling<T>(
        &mut self,
        ends: Vec<(T, StateId)>,
        goals: &[OpId],
    ) -> Result<Option<(T, StateId)>, Exhausted> {
        let calls = || goals.iter().map(|&goal| self.call(goal));
        let steps: Vec<_> =
            ends.iter().flat_map(|&(_, state)| calls().map(move |call| (state, call))).collect();
        let answers = self.oracle.all(&steps)?;
        let enabled = answers.chunks(goals.len().max(1));
        let enabled = enabled.map(|row| row.iter().filter(|&&next| next != REFUSED).count());
        let useful = ends.into_iter().zip(enabled).filter(|&(_, enabled)| enabled > 0);
        Ok(useful.min_by_key(|&(_, enabled)| std::cmp::Reverse(enabled)).map(|(end, _)| end))
    }

    /// Returns the first move of a shortest sequence of `helpers` after which one of the `goals` is
    /// legal.
    fn look_ahead(&mut self, helpers: &[OpId], goals: &[OpId]) -> Result<Option<OpId>, Exhausted> {
        let state = self.tree.node().state;
        let is_change = |op: &OpId| self.oracle.was_seen_to_change(self.call(*op));
        let (mut helpers, untried): (Vec<OpId>, Vec<OpId>) =
            helpers.iter().partition(|op| is_change(op));
        let untried = self.row(untried)?.into_iter();
        helpers.extend(
            untried.filter(|&(_, next)| next != REFUSED && next != state).map(|(op, _)| op),
        );
        let mut seen: FxHashSet<StateId> = [state, REFUSED].into_iter().collect();
        let mut layer: Vec<(Vec<OpId>, StateId)> = vec![(Vec::new(), state)];
        for _ in 0..DEPTH {
            let mut tried: Vec<(&[OpId], OpId)> = Vec::new();
            let mut steps = Vec::new();
            for (path, state) in &layer {
                for &op in helpers.iter().filter(|op| !path.contains(op)) {
                    tried.push((path, op));
                    steps.push((*state, self.call(op)));
                }
            }
            steps.truncate(4 * STATES);
            let reached = tried.into_iter().zip(self.oracle.all(&steps)?);
            let new = reached.filter(|&(_, next)| seen.len() < STATES && seen.insert(next));
            layer = new.map(|((path, op), next)| ([path, &[op]].concat(), next)).collect();
            let firsts = layer.iter().map(|(path, state)| (path[0], *state)).collect();
            if let Some((op, _)) = self.most_enabling(firsts, goals)? {
                return Ok(Some(op));
            }
            if seen.len() >= STATES {
                break;
            }
        }
        Ok(None)
    }

    /// Returns all legal moves, the likeliest first.
    pub(super) fn alternatives(&mut self) -> Result<Vec<OpId>, Exhausted> {
        let mut ops = self.by_urgency(self.tree.pending.iter().copied());
        ops.sort_by_key(|&op| self.is_blocked(op));
        ops.extend(self.tree.spare());
        let mut calls = FxHashSet::default();
        ops.retain(|&op| calls.insert(self.call(op)));
        let state = self.tree.node().state;
        let is_move = |&(op, next): &(OpId, StateId)| {
            next != REFUSED && (next != state || !self.tree.timeline.ops[op].is_optional())
        };
        let steps: Vec<_> = ops.iter().map(|&op| (state, self.call(op))).collect();
        let row = ops.iter().copied().zip(self.oracle.all(&steps)?);
        Ok(row.filter(is_move).map(|(op, _)| op).collect())
    }
}
