//! What the probes advise: for each operation, those that should go first.
//!
//! If x must precede y, then x must take effect by the end of y, and y not before the start of x.
//! With these narrower windows, the probes may find more, so they are repeated.
//!
//! A *wildcard* is an optional operation that belongs to no chain and undoes one, like a dequeue
//! that timed out. A chain that is in the way of another gets one, in order of urgency.

use rustc_hash::FxHashSet;

use super::chains::{Chain, Chains, listed_before};
use super::probe::{Prober, Window};
use crate::budget::Exhausted;
use crate::oracle::{INITIAL, Oracle};
use crate::problem::NONE;
use crate::timeline::{Op, OpId};
use crate::values::Values;

/// Maximum number of times that the probes are repeated, and that wildcards are handed out.
const ROUNDS: usize = 6;
const ADOPTIONS: usize = 3;
/// An operation is paired with at most this many that started before it.
const NEIGHBOURS: usize = 512;
/// The number of different wildcards that are tried on a chain.
const WILDCARDS_TRIED: usize = 4;
/// The number of enclosing chains, and of later ones, for which a chain is tried as an obstacle.
const VICTIMS: usize = 3;

/// An operation's place in its chain.
#[derive(Clone, Copy)]
pub(super) struct Membership {
    pub chain: usize,
    /// The change that comes before it.
    pub prior: Option<OpId>,
    pub is_wildcard: bool,
}

pub(super) struct Guide {
    pub chains: Vec<Chain>,
    pub memberships: Vec<Option<Membership>>,
    /// For each operation, those that should go first.
    pub before: Vec<Vec<OpId>>,
    after: Vec<Vec<OpId>>,
    pub windows: Vec<Window>,
    /// Operations of groups and pairs that seem to be illegal.
    pub suspects: Vec<OpId>,
}

/// A chain that needs a wildcard by some level.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Need {
    by: u32,
    chain: usize,
}

impl Guide {
    pub fn new(ops: &[Op], values: &Values, oracle: &mut Oracle<'_>) -> Result<Guide, Exhausted> {
        let listed = listed_before(ops, values, oracle)?;
        let Chains { legal, stuck } = Chains::new(ops, values, &listed, oracle)?;
        let mut guide = Guide::of_chains(ops, &listed, legal.clone(), &[]);
        let is_wildcard = |&op: &OpId| {
            ops[op].is_optional()
                && guide.memberships[op].is_none()
                && !values.is_source(ops[op].call)
        };
        let wildcards: Vec<OpId> = (0..ops.len()).filter(is_wildcard).collect();
        let undoing = undoing_calls(&legal, ops, &wildcards, oracle)?;
        let mut needs = guide.needs(&undoing, ops, values, oracle)?;
        for adoption in 1..=ADOPTIONS {
            let adopted = adopt(&mut needs, &wildcards, &undoing, ops, values);
            guide = Guide::of_chains(ops, &listed, legal.clone(), &adopted);
            guide.narrow(ops, values, oracle)?;
            let mut more = guide.needs(&undoing, ops, values, oracle)?;
            more.retain(|new| needs.iter().all(|old| old.chain != new.chain));
            if more.is_empty() || adoption == ADOPTIONS {
                break;
            }
            needs.extend(more);
        }
        guide.suspects.splice(..0, stuck);
        let Guide { before, windows, .. } = &mut guide;
        before.iter_mut().for_each(|earlier| earlier.sort_by_key(|&op| windows[op].end));
        Ok(guide)
    }

    /// Returns a guide that advises nothing.
    pub fn blank(ops: &[Op]) -> Guide {
        Guide {
            chains: Vec::new(),
            memberships: vec![None; ops.len()],
            before: vec![Vec::new(); ops.len()],
            after: vec![Vec::new(); ops.len()],
            windows: ops.iter().map(|op| Window { start: op.start, end: op.end }).collect(),
            suspects: Vec::new(),
        }
    }

    pub fn bytes(&self) -> usize {
        let edges = self.before.iter().map(Vec::len).sum::<usize>();
        2 * edges * size_of::<OpId>() + self.windows.len() * 4 * size_of::<Membership>()
    }

    /// Returns what follows from each chain alone.
    fn of_chains(
        ops: &[Op],
        listed: &[Vec<OpId>],
        mut chains: Vec<Chain>,
        adopted: &[(Need, OpId)],
    ) -> Guide {
        let mut guide = Guide::blank(ops);
        for &(need, wildcard) in adopted {
            let chain = &mut chains[need.chain];
            chain.links.push(wildcard);
            chain.members.push((wildcard, true));
            chain.last_state = INITIAL;
            guide.windows[wildcard].end = need.by;
        }
        for (number, chain) in chains.iter().enumerate() {
            let (mut prior, mut reads) = (None, Vec::new());
            for &(op, is_change) in &chain.members {
                guide.memberships[op] =
                    Some(Membership { chain: number, prior, is_wildcard: false });
                prior.into_iter().for_each(|prior| guide.order(prior, op));
                if is_change {
                    reads.drain(..).for_each(|read| guide.order(read, op));
                    prior = Some(op);
                } else {
                    reads.push(op);
                }
            }
        }
        for &(_, wildcard) in adopted {
            guide.memberships[wildcard].iter_mut().for_each(|member| member.is_wildcard = true);
        }
        for (op, earlier) in listed.iter().enumerate() {
            earlier.iter().for_each(|&earlier| guide.order(earlier, op));
        }
        Guide { chains, ..guide }
    }

    /// Advises that `first` goes before `second`, unless their windows decide that.
    fn order(&mut self, first: OpId, second: OpId) {
        let (one, other) = (self.windows[first], self.windows[second]);
        if one.end < other.start || other.end < one.start {
            return;
        }
        self.before[second].push(first);
        self.after[first].push(second);
        let mut changed = vec![(first, other.end)];
        while let Some((op, end)) = changed.pop() {
            if (self.windows[op].start..self.windows[op].end).contains(&end) {
                self.windows[op].end = end;
                changed.extend(self.before[op].iter().map(|&earlier| (earlier, end)));
            }
        }
        changed.push((second, one.start));
        while let Some((op, start)) = changed.pop() {
            if self.windows[op].start < start && start <= self.windows[op].end {
                self.windows[op].start = start;
                changed.extend(self.after[op].iter().map(|&later| (later, start)));
            }
        }
    }

    /// Returns the pairs of chains that have concurrent links.
    fn concurrent_pairs(&self, oracle: &mut Oracle<'_>) -> Result<Vec<[usize; 2]>, Exhausted> {
        let mut links: Vec<(u32, u32, usize)> = Vec::new();
        for (number, chain) in self.chains.iter().enumerate() {
            let windows = chain.links.iter().map(|&op| self.windows[op]);
            links.extend(windows.map(|window| (window.start, window.end, number)));
        }
        links.sort_unstable();
        let mut partners: Vec<Vec<u32>> = vec![Vec::new(); self.chains.len()];
        let (mut open, mut count): (Vec<(u32, usize)>, _) = (Vec::new(), 0);
        for (start, end, chain) in links {
            open.retain(|&(end, _)| end >= start);
            for &(_, other) in open.iter().rev().take(NEIGHBOURS) {
                partners[chain.max(other)].push(chain.min(other) as u32);
            }
            count += open.len().min(NEIGHBOURS);
            oracle.spend(open.len())?;
            oracle.check_memory(count * size_of::<[usize; 4]>())?;
            open.push((end, chain));
        }
        let mut pairs = Vec::new();
        for (chain, mut others) in partners.into_iter().enumerate() {
            others.sort_unstable();
            others.dedup();
            let others = others.into_iter().map(|other| other as usize);
            pairs.extend(others.filter(|&other| other != chain).map(|other| [other, chain]));
        }
        Ok(pairs)
    }

    /// Probes all concurrent chains, until that narrows no window.
    fn narrow(
        &mut self,
        ops: &[Op],
        values: &Values,
        oracle: &mut Oracle<'_>,
    ) -> Result<(), Exhausted> {
        let all = self.concurrent_pairs(oracle)?;
        let mut prober = Prober::new(&self.chains, ops, values);
        prober.calibrate(&all, &self.chains, &self.windows, oracle)?;
        let mut pairs = all.clone();
        for round in 0..ROUNDS {
            let windows = self.windows.clone();
            let merges = prober.probe(&pairs, &self.chains, &windows, oracle)?;
            for (pair, merges) in pairs.iter().zip(merges) {
                oracle.spend(1)?;
                match merges {
                    Some(preceding) => self.follow(*pair, &preceding),
                    None if round == 0 => self.suspects.extend(pair.map(|chain| self.last(chain))),
                    None => {}
                }
            }
            let has_changed =
                |chain: &Chain| chain.links.iter().any(|&op| self.windows[op] != windows[op]);
            let changed: Vec<bool> = self.chains.iter().map(has_changed).collect();
            pairs =
                all.iter().copied().filter(|pair| changed[pair[0]] || changed[pair[1]]).collect();
        }
        // A wrong result makes its chain clash with many others.
        self.suspects.sort_unstable();
        let mut runs: Vec<&[OpId]> = self.suspects.chunk_by(|a, b| a == b).collect();
        runs.sort_by_key(|run| std::cmp::Reverse(run.len()));
        self.suspects = runs.into_iter().map(|run| run[0]).collect();
        Ok(())
    }

    fn follow(&mut self, pair: [usize; 2], preceding: &[Vec<u16>; 2]) {
        for side in 0..2 {
            let mut implied = 0;
            for (link, &count) in preceding[side].iter().enumerate() {
                if count > std::mem::replace(&mut implied, count) {
                    let first = self.chains[pair[1 - side]].links[usize::from(count) - 1];
                    let second = self.chains[pair[side]].links[link];
                    let are_apart = self.windows[first].end < self.windows[second].start;
                    if !are_apart && !self.before[second].contains(&first) {
                        self.order(first, second);
                    }
                }
            }
        }
    }

    fn last(&self, chain: usize) -> OpId {
        *self.chains[chain].links.last().expect("a chain has a link")
    }

    /// Returns the chains that a wildcard could undo, and that are in the way of another.
    fn needs(
        &self,
        undoing: &[Option<usize>],
        ops: &[Op],
        values: &Values,
        oracle: &mut Oracle<'_>,
    ) -> Result<Vec<Need>, Exhausted> {
        let first = |chain: usize| self.windows[self.chains[chain].links[0]];
        let last = |chain: usize| self.windows[self.last(chain)];
        let (orphans, mut others): (Vec<usize>, Vec<usize>) =
            (0..self.chains.len()).partition(|&chain| {
                undoing[chain].is_some() && self.chains[chain].last_state != INITIAL
            });
        if orphans.is_empty() {
            return Ok(Vec::new());
        }
        others.sort_by_key(|&chain| last(chain).end);
        let mut pairs = Vec::new();
        for orphan in orphans {
            let from = others.partition_point(|&other| last(other).end <= last(orphan).end);
            let later =
                || others[from..].iter().filter(|&&other| last(other).start > last(orphan).end);
            let enclosing = later().filter(|&&other| first(other).end < first(orphan).start);
            let following = later().filter(|&&other| first(other).start > last(orphan).end);
            let victims = enclosing.take(VICTIMS).chain(following.take(VICTIMS));
            pairs.extend(victims.map(|&other| [orphan, other]));
            oracle.spend(others.len() - from)?;
        }
        let mut prober = Prober::new(&self.chains, ops, values);
        let merges = prober.probe(&pairs, &self.chains, &self.windows, oracle)?;
        let illegal = pairs.iter().zip(merges).filter(|(_, merges)| merges.is_none());
        let mut needs: Vec<Need> =
            illegal.map(|(&[chain, other], _)| Need { by: last(other).end, chain }).collect();
        needs.sort_unstable();
        let mut seen = FxHashSet::default();
        needs.retain(|need| need.by != NONE && seen.insert(need.chain));
        Ok(needs)
    }
}

/// Returns for each chain the position in `wildcards` of one that undoes it.
fn undoing_calls(
    chains: &[Chain],
    ops: &[Op],
    wildcards: &[OpId],
    oracle: &mut Oracle<'_>,
) -> Result<Vec<Option<usize>>, Exhausted> {
    let mut seen = FxHashSet::default();
    let distinct = (0..).zip(wildcards).filter(|&(_, &op)| seen.insert(ops[op].call));
    let tried: Vec<(usize, &OpId)> = distinct.take(WILDCARDS_TRIED).collect();
    oracle.resolve(chains, |oracle, chain| {
        for &(position, &op) in tried.iter().filter(|_| chain.last_state != INITIAL) {
            if oracle.ask(chain.last_state, ops[op].call)? == INITIAL {
                return Some(Some(position));
            }
        }
        Some(None)
    })
}

/// Gives the most urgent need the earliest wildcard of the right shape.
fn adopt(
    needs: &mut [Need],
    wildcards: &[OpId],
    undoing: &[Option<usize>],
    ops: &[Op],
    values: &Values,
) -> Vec<(Need, OpId)> {
    needs.sort_unstable();
    let shape = |op: OpId| values.of(ops[op].call).shape;
    let mut free = wildcards.to_vec();
    let adopt = |&need: &Need| {
        let wanted = shape(wildcards[undoing[need.chain]?]);
        let fits = |&op: &OpId| shape(op) == wanted && ops[op].start <= need.by;
        let at = free.iter().position(fits)?;
        Some((need, free.remove(at)))
    };
    needs.iter().filter_map(adopt).collect()
}
