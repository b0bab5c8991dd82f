//! Groups the operations that share rare values, and orders each group as if it were alone.

use std::hash::{Hash, Hasher};

use rustc_hash::{FxHashMap, FxHashSet, FxHasher};

use crate::budget::Exhausted;
use crate::compiled::{CallId, REFUSED, StateId};
use crate::oracle::{INITIAL, Oracle};
use crate::problem::NONE;
use crate::timeline::{Op, OpId};
use crate::values::{Initially, ValueId, Values};

/// A larger group is not ordered.
const GROUP_LIMIT: usize = 256;
/// A result that lists more sources is not replayed, but trusted if the shorter ones were in order.
const REPLAYED_LIMIT: usize = 24;

/// A legal order of a group, such as a write and its reads, or an enqueue and its dequeue.
#[derive(Clone)]
pub(super) struct Chain {
    /// The changes. Of the reads between two of them, only the first to end and the last to start.
    pub links: Vec<OpId>,
    /// All operations, each with whether it changed the state.
    pub members: Vec<(OpId, bool)>,
    pub last_state: StateId,
}

impl Chain {
    /// Returns a hash that is the same for chains which differ only in their rare values.
    pub fn shape(&self, ops: &[Op], values: &Values) -> u64 {
        let mut numbers: FxHashMap<ValueId, usize> = FxHashMap::default();
        let mut shape = FxHasher::default();
        for call in self.links.iter().map(|&op| values.of(ops[op].call)) {
            (call.shape, call.initially as u8).hash(&mut shape);
            for &value in &call.values {
                let next = numbers.len();
                numbers.entry(value).or_insert(next).hash(&mut shape);
            }
        }
        shape.finish()
    }

    pub fn calls(&self, ops: &[Op]) -> Vec<CallId> {
        self.links.iter().map(|&op| ops[op].call).collect()
    }
}

/// The groups of a history.
pub(super) struct Chains {
    /// Empty if most groups are illegal alone, as with revision numbers.
    pub legal: Vec<Chain>,
    /// The operation at which each of the other groups got stuck.
    pub stuck: Vec<OpId>,
}

/// Returns for each operation those that a result lists directly before it, like appends.
pub(super) fn listed_before(
    ops: &[Op],
    values: &Values,
    oracle: &mut Oracle<'_>,
) -> Result<Vec<Vec<OpId>>, Exhausted> {
    let mut seen = FxHashSet::default();
    let mut lists: Vec<(CallId, Vec<OpId>)> = Vec::new();
    for op in ops.iter().filter(|op| !values.is_source(op.call) && seen.insert(op.call)) {
        let sources = values.of(op.call).values.iter().map(|&value| &values.all[value].sources);
        let mut list: Vec<OpId> = sources.filter(|all| all.len() == 1).map(|all| all[0]).collect();
        list.dedup();
        if list.len() > 1 {
            lists.push((op.call, list));
        }
    }
    // The order matters if the model accepts it, but not with the last two swapped.
    let matters = oracle.resolve(&lists, |oracle, (result, list)| {
        if list.len() > REPLAYED_LIMIT {
            return Some(None);
        }
        let mut calls: Vec<CallId> = list.iter().map(|&op| ops[op].call).collect();
        // An update that reports its result is in its own list.
        calls.extend((!calls.contains(result)).then_some(*result));
        let listed = oracle.replay(calls.iter().copied());
        calls.swap(list.len() - 2, list.len() - 1);
        let swapped = oracle.replay(calls.into_iter());
        Some(Some(listed? != REFUSED && swapped? == REFUSED))
    })?;
    let count = |answer| matters.iter().filter(|&&matters| matters == Some(answer)).count();
    let usually_matters = count(true) > count(false);
    let mut before = vec![Vec::new(); ops.len()];
    for ((_, list), matters) in lists.iter().zip(&matters) {
        for pair in list.windows(2).filter(|_| matters.unwrap_or(usually_matters)) {
            if !before[pair[1]].contains(&pair[0]) {
                before[pair[1]].push(pair[0]);
            }
        }
    }
    Ok(before)
}

impl Chains {
    pub fn new(
        ops: &[Op],
        values: &Values,
        before: &[Vec<OpId>],
        oracle: &mut Oracle<'_>,
    ) -> Result<Chains, Exhausted> {
        let (groups, large): (Vec<_>, Vec<_>) =
            groups(ops, values).into_iter().partition(|group| group.len() <= GROUP_LIMIT);
        let ordered = oracle.resolve(&groups, |oracle, group| order(group, ops, before, oracle))?;
        let mut chains = Chains { legal: Vec::new(), stuck: Vec::new() };
        let (mut in_legal, mut in_illegal) = (0, large.iter().map(Vec::len).sum::<usize>());
        for (group, ordered) in groups.iter().zip(ordered) {
            match ordered {
                Ok(chain) => {
                    in_legal += group.len() - 1;
                    chains.legal.extend((!chain.links.is_empty()).then_some(chain));
                }
                Err(stuck) => {
                    in_illegal += group.len() - 1;
                    chains.stuck.push(stuck);
                }
            }
        }
        if in_legal <= 2 * in_illegal {
            chains.legal.clear();
        }
        Ok(chains)
    }
}

/// Returns the connected components under "shares a rare value", each ascending.
fn groups(ops: &[Op], values: &Values) -> Vec<Vec<OpId>> {
    fn root(parents: &mut [OpId], mut op: OpId) -> OpId {
        while parents[op] != op {
            parents[op] = parents[parents[op]];
            op = parents[op];
        }
        op
    }
    let mut parents: Vec<OpId> = (0..ops.len()).collect();
    let mut first_mention = vec![None; values.all.len()];
    for (id, op) in ops.iter().enumerate() {
        let call = values.of(op.call);
        // A failed compare-and-set does not depend on the write of the value that it expected.
        let depends = call.initially != Initially::Idle || op.is_optional();
        for &value in call.values.iter().filter(|_| depends) {
            let other = root(&mut parents, *first_mention[value].get_or_insert(id));
            let own = root(&mut parents, id);
            parents[own.max(other)] = own.min(other);
        }
    }
    let mut groups = vec![Vec::new(); ops.len()];
    for id in 0..ops.len() {
        groups[root(&mut parents, id)].push(id);
    }
    groups.retain(|group| !group.is_empty());
    groups
}

/// Orders `group` greedily, or returns the operation that found no place. See [`Oracle::resolve`].
fn order(
    group: &[OpId],
    ops: &[Op],
    before: &[Vec<OpId>],
    oracle: &mut Oracle<'_>,
) -> Option<Result<Chain, OpId>> {
    let mut rest = group.to_vec();
    rest.sort_by_key(|&op| ops[op].end);
    let mut chain = Chain { links: Vec::new(), members: Vec::new(), last_state: INITIAL };
    let mut reads: Vec<OpId> = Vec::new();
    while let Some(&due) = rest.first().filter(|&&due| ops[due].end != NONE) {
        let state = chain.last_state;
        let is_ready = |op: &&OpId| {
            ops[**op].start <= ops[due].end && !before[**op].iter().any(|op| rest.contains(op))
        };
        let steps: Vec<_> =
            rest.iter().filter(is_ready).map(|&op| (op, oracle.ask(state, ops[op].call))).collect();
        let steps: Vec<(OpId, StateId)> =
            steps.into_iter().map(|(op, next)| Some((op, next?))).collect::<Option<_>>()?;
        let known = reads.len();
        let is_read = |&&(op, next): &&(OpId, StateId)| next == state && !ops[op].is_optional();
        reads.extend(steps.iter().filter(is_read).map(|&(op, _)| op));
        if reads.len() > known {
            rest.retain(|op| !reads[known..].contains(op));
            continue;
        }
        let Some(&(change, next)) =
            steps.iter().find(|&&(_, next)| next != REFUSED && next != state)
        else {
            return Some(Err(due));
        };
        add_reads(&mut chain, &std::mem::take(&mut reads), ops);
        chain.links.push(change);
        chain.members.push((change, true));
        chain.last_state = next;
        rest.retain(|&op| op != change);
    }
    add_reads(&mut chain, &reads, ops);
    Some(Ok(chain))
}

fn add_reads(chain: &mut Chain, reads: &[OpId], ops: &[Op]) {
    let first = reads.iter().copied().min_by_key(|&op| ops[op].end);
    let last = reads.iter().copied().max_by_key(|&op| ops[op].start);
    chain.links.extend(first.into_iter().chain(last.filter(|_| last != first)));
    chain.members.extend(reads.iter().map(|&op| (op, false)));
}
