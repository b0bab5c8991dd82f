//! Runs the model on all ways to merge two chains, to learn which operations must go first.

use std::rc::Rc;

use rustc_hash::FxHashMap;

use super::chains::Chain;
use crate::budget::Exhausted;
use crate::compiled::{CallId, REFUSED, StateId};
use crate::oracle::{INITIAL, Oracle};
use crate::timeline::Op;
use crate::values::Values;

/// A probe with more configurations than this is abandoned.
const NODES_LIMIT: usize = 1_024;
/// The number of pairs on which stand-ins are compared with the real chains.
const SAMPLE: usize = 48;
/// The number of pairs that are probed side by side.
const BATCH: usize = 1 << 12;

/// The first and the last level at which an operation can take effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Window {
    pub start: u32,
    pub end: u32,
}

/// For each of two chains, and each of its links: how many links of the other chain precede it.
pub(super) type Preceding = [Vec<u16>; 2];

/// What all legal merges of two chains have in common, or `None` if there is none.
pub(super) type Merges = Option<Rc<Preceding>>;

/// The chains whose calls are used, and what real time requires of them.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Question {
    chains: [usize; 2],
    /// [`Preceding`], concatenated.
    preceding: Vec<u16>,
}

/// Probes pairs of chains.
///
/// Most models treat chains alike that differ only in their values, or look only at which value is
/// greater. So the chains with the least and the greatest value of each shape stand in for the
/// others, and few probes need the model at all.
pub(super) struct Prober {
    calls: Vec<Vec<CallId>>,
    /// For each chain, the rank of its first value, and its least and greatest stand-in.
    ranks: Vec<usize>,
    stand_ins: Vec<[usize; 2]>,
    known: FxHashMap<Question, Merges>,
}

impl Prober {
    pub fn new(chains: &[Chain], ops: &[Op], values: &Values) -> Prober {
        let calls: Vec<Vec<CallId>> = chains.iter().map(|chain| chain.calls(ops)).collect();
        let mut by_value: Vec<usize> = (0..chains.len()).collect();
        by_value.sort_by_key(|&chain| {
            values.of(calls[chain][0]).values.first().map(|&value| &values.all[value].mention)
        });
        let shapes: Vec<u64> = chains.iter().map(|chain| chain.shape(ops, values)).collect();
        let mut ranks = vec![0; chains.len()];
        let mut extremes: FxHashMap<u64, [usize; 2]> = FxHashMap::default();
        for (rank, &chain) in by_value.iter().enumerate() {
            ranks[chain] = rank;
            extremes.entry(shapes[chain]).or_insert([chain; 2])[1] = chain;
        }
        let stand_ins = shapes.iter().map(|shape| extremes[shape]).collect();
        Prober { calls, ranks, stand_ins, known: FxHashMap::default() }
    }

    /// Does without stand-ins if they give another answer for some of `pairs`.
    pub fn calibrate(
        &mut self,
        pairs: &[[usize; 2]],
        chains: &[Chain],
        windows: &[Window],
        oracle: &mut Oracle<'_>,
    ) -> Result<(), Exhausted> {
        let sample: Vec<_> = pairs.iter().copied().step_by(1 + pairs.len() / SAMPLE).collect();
        let by_stand_ins = self.probe(&sample, chains, windows, oracle)?;
        let themselves = (0..chains.len()).map(|chain| [chain; 2]).collect();
        let stand_ins = std::mem::replace(&mut self.stand_ins, themselves);
        if self.probe(&sample, chains, windows, oracle)? == by_stand_ins {
            self.stand_ins = stand_ins;
        }
        Ok(())
    }

    pub fn probe(
        &mut self,
        pairs: &[[usize; 2]],
        chains: &[Chain],
        windows: &[Window],
        oracle: &mut Oracle<'_>,
    ) -> Result<Vec<Merges>, Exhausted> {
        let mut all = Vec::with_capacity(pairs.len());
        let mut question = Question { chains: [0; 2], preceding: Vec::new() };
        for batch in pairs.chunks(BATCH) {
            all.extend(oracle.resolve(batch, |oracle, &[one, other]| {
                let is_less = usize::from(self.ranks[one] < self.ranks[other]);
                question.chains =
                    [self.stand_ins[one][1 - is_less], self.stand_ins[other][is_less]];
                question.preceding.clear();
                for (own, others) in [(one, other), (other, one)] {
                    let others = &chains[others].links;
                    question.preceding.extend(chains[own].links.iter().map(|&op| {
                        let precedes = |&other: &usize| windows[other].end < windows[op].start;
                        others.iter().rposition(precedes).map_or(0, |last| last as u16 + 1)
                    }));
                }
                if let Some(known) = self.known.get(&question) {
                    return Some(known.clone());
                }
                let calls = question.chains.map(|chain| &*self.calls[chain]);
                let merges =
                    merge(calls, question.preceding.split_at(calls[0].len()).into(), oracle)?;
                self.known.insert(question.clone(), merges.clone());
                Some(merges)
            })?);
            oracle.check_memory(self.known.len() * 4 * size_of::<Question>())?;
        }
        Ok(all)
    }
}

/// A configuration of a probe: how many links of each chain are applied, and the state.
type Node = ([u16; 2], StateId);

/// See [`Oracle::resolve`].
fn merge(calls: [&[CallId]; 2], by_time: [&[u16]; 2], oracle: &mut Oracle<'_>) -> Option<Merges> {
    let mut nodes: Vec<Node> = vec![([0, 0], INITIAL)];
    // Each move is from a node, with a link of one side, to a node.
    let mut moves: Vec<(usize, usize, usize)> = Vec::new();
    let mut layer = 0..1;
    for _ in 0..calls[0].len() + calls[1].len() {
        let mut is_known = true;
        for (from, side) in layer.clone().flat_map(|from| [(from, 0), (from, 1)]) {
            let (mut done, state) = nodes[from];
            let link = usize::from(done[side]);
            if link == calls[side].len() || done[1 - side] < by_time[side][link] {
                continue;
            }
            let next = oracle.ask(state, calls[side][link]);
            is_known &= next.is_some();
            let Some(next) = next.filter(|&next| next != REFUSED) else { continue };
            done[side] += 1;
            let known = nodes[layer.end..].iter().position(|&node| node == (done, next));
            moves.push((from, side, known.map_or(nodes.len(), |at| layer.end + at)));
            nodes.extend(known.is_none().then_some((done, next)));
        }
        if !is_known {
            return None;
        }
        if nodes.len() > NODES_LIMIT {
            return Some(Some(Rc::new(by_time.map(<[u16]>::to_vec))));
        }
        layer = layer.end..nodes.len();
    }
    let mut can_finish: Vec<bool> = (0..nodes.len()).map(|node| layer.contains(&node)).collect();
    let mut preceding: Preceding = calls.map(|calls| vec![u16::MAX; calls.len()]);
    for (from, side, to) in moves.into_iter().rev() {
        if can_finish[to] {
            can_finish[from] = true;
            let (done, _) = nodes[from];
            let least = &mut preceding[side][usize::from(done[side])];
            *least = done[1 - side].min(*least);
        }
    }
    Some(can_finish[0].then(|| Rc::new(preceding)))
}
