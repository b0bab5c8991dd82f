//! Explicit-state model checking (Clarke, Grumberg and Peled, *Model Checking*, 1999, chapter 2) of
//! the real Raft core, not of a model of it. Visits every state that a tiny cluster can reach
//! within given bounds. The search is breadth-first, so the counterexample that it finds is as
//! short as possible.
//!
//! # What is explored
//!
//! The nodes are [`labrys_raft`] cores. In every state:
//! - Any non-leader may time out. This covers unbounded clock skew and pauses of any length.
//! - Any in-flight message may be delivered. A link holds one message in each direction, and a
//!   newer message replaces an undelivered one. A message may also never be delivered, which covers
//!   partitions of any shape and length. Duplication and reordering within a link are not covered.
//! - A node may restart from its disk, up to [`Bounds::restarts`] times. A step's writes are atomic
//!   and durable when it ends; torn and unsynced writes are left to the simulator.
//!
//! There are no clients: the only entries are the no-ops that start each term. Leaders send no
//! heartbeats after the first. Pre-vote and check-quorum are off, as in section 5 of the Raft
//! paper, and a message carries at most one entry.
//!
//! # Termination and soundness
//!
//! Only a timeout creates a new term, and no term exceeds [`Bounds::highest_term`]. There are
//! therefore finitely many terms, logs and messages, and so finitely many states. If the search
//! finishes ([`Explored::is_complete`]), Raft's safety properties hold in *every* state that is
//! reachable within the bounds. If a depth limit stops it, they hold in every state up to that
//! depth. Node states are identified by 128 bits of [`labrys_raft::Node::fingerprint`], so
//! the probability of a collision among n node states (n is a few thousand) is n²/2¹²⁹. Cluster
//! states are compared in full.
//!
//! Two reductions shrink the state space. First, nodes are symmetric and timeouts do not depend on
//! IDs, so n1 times out first without loss of generality. Second, a reply that can never affect its
//! receiver is *obsolete*, and is removed from its link. This applies to a reply from an earlier
//! term, a vote that was already counted or whose receiver is no longer a candidate, and a
//! redundant acknowledgement. The second reduction is turned off if an enabled defect could make a
//! node act on a stale reply.
//!
//! # Complexity
//!
//! O(states × actions) lookups. A node's transitions do not depend on the rest of the cluster, so
//! they are computed once for each of the few thousand node states. Each cluster state takes about
//! 100 bytes.

mod cluster;
mod properties;
mod state;

use std::hash::BuildHasher;

use anyhow::ensure;
use hashbrown::HashTable;
use labrys_raft::{Defect, Defects};
use rustc_hash::FxBuildHasher;
use serde::Serialize;

use self::cluster::{Cluster, Stimulus};
use self::state::{Action, MAX_NODES, MAX_TERMS, State};
use crate::trace::{Trace, label_of};

/// Bounds of an exploration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::Args)]
pub struct Bounds {
    /// Number of nodes, 2 or 3
    #[arg(long, default_value_t = Bounds::default().nodes)]
    pub nodes: usize,
    /// Highest election term, 1 to 7
    #[arg(long = "terms", value_name = "TERMS", default_value_t = Bounds::default().highest_term)]
    pub highest_term: u64,
    /// Maximum number of election timeouts [default: as many as the terms allow]
    #[arg(long)]
    pub timeouts: Option<u8>,
    /// Maximum number of restarts
    #[arg(long, default_value_t = Bounds::default().restarts)]
    pub restarts: u8,
    /// Maximum number of steps [default: no limit]
    #[arg(long)]
    pub depth: Option<usize>,
    /// Start with n1 as the leader of term 1, elected by n2, instead of before the first election
    #[arg(long)]
    pub from_leader: bool,
    /// Maximum number of states; each takes about 100 bytes of memory
    #[arg(long, default_value_t = Bounds::default().states)]
    pub states: usize,
}

impl Default for Bounds {
    fn default() -> Bounds {
        Bounds {
            nodes: 3,
            from_leader: false,
            highest_term: 3,
            depth: None,
            timeouts: None,
            restarts: 0,
            states: 20_000_000,
        }
    }
}

/// The result of an exploration.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Explored {
    pub states: usize,
    /// Number of transitions taken, including those to known states.
    pub transitions: u64,
    pub node_states: usize,
    pub messages: usize,
    /// Number of states first reached at each depth, starting at 0.
    pub by_depth: Vec<usize>,
    /// Whether all states within the bounds on terms, timeouts and restarts were visited. False if
    /// a violation or the limit on depth or states stopped the search.
    pub is_complete: bool,
    pub gave_up: bool,
    pub violation: Option<Found>,
}

/// A violation with a shortest counterexample.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Found {
    /// The violated property, or `node-invariants` if the Raft core itself reported a broken
    /// invariant.
    pub property: String,
    /// Description of the violation.
    pub what: String,
    /// Each step, with the resulting state of its node.
    pub steps: Vec<String>,
    /// The steps as a message trace, for a diagram. The steps are placed one millisecond apart.
    #[serde(skip)]
    pub trace: Trace,
}

/// Visits every state within `bounds`, stopping at the first violation. Deterministic.
pub fn explore(bounds: &Bounds, defects: Defects) -> anyhow::Result<Explored> {
    search(bounds, defects, acts_on_stale_replies(defects))
}

fn search(bounds: &Bounds, defects: Defects, keeps_obsolete: bool) -> anyhow::Result<Explored> {
    let Bounds { nodes, highest_term, .. } = *bounds;
    ensure!((2..=MAX_NODES).contains(&nodes), "{nodes} nodes cannot be explored: use 2 or 3");
    ensure!(
        (1..=MAX_TERMS as u64).contains(&highest_term),
        "{highest_term} is out of range for the highest term: use 1 to 7"
    );
    let cluster = Cluster::new(nodes, defects)?;
    let mut first = State::default();
    first.nodes = cluster.initial;
    let mut known = Visited::default();
    known.insert(first, 0, Action::Restart(0));
    let mut search = Search { bounds, keeps_obsolete, cluster, known, transitions: 0 };
    if bounds.from_leader {
        search.elect_first();
    }
    let mut begin = search.known.len() - 1;
    let mut by_depth = vec![1; begin + 1];
    let mut found = None;
    let mut gave_up = false;
    let max_depth = bounds.depth.unwrap_or(usize::MAX);
    while found.is_none() && begin < search.known.len() && by_depth.len() <= max_depth {
        let end = search.known.len();
        if end > bounds.states {
            gave_up = true;
            break;
        }
        found = (begin..end).find_map(|position| search.expand(position));
        by_depth.push(search.known.len() - end);
        begin = end;
    }
    let is_complete = found.is_none() && begin == search.known.len();
    if by_depth.last() == Some(&0) {
        by_depth.pop();
    }
    let violation =
        found.map(|(position, action, violation)| search.explain(position, action, violation));
    let (node_states, messages) = search.cluster.sizes();
    let states = search.known.len();
    let transitions = search.transitions;
    Ok(Explored {
        states,
        transitions,
        node_states,
        messages,
        by_depth,
        is_complete,
        gave_up,
        violation,
    })
}

/// Returns whether a node with these defects may act on a reply from an earlier term.
fn acts_on_stale_replies(defects: Defects) -> bool {
    [Defect::StaleVoteCounted, Defect::StaleAppendReplyCounted, Defect::VoteNotPersisted]
        .into_iter()
        .any(|defect| defects.has(defect))
}

/// Visited states in order of discovery, each with its predecessor and the action taken.
#[derive(Default)]
struct Visited {
    states: Vec<State>,
    from: Vec<(u32, Action)>,
    positions: HashTable<u32>,
}

impl Visited {
    fn len(&self) -> usize {
        self.states.len()
    }

    fn insert(&mut self, state: State, from: usize, action: Action) {
        let hash = |state: &State| FxBuildHasher.hash_one(state);
        let states = &self.states;
        let is_same = |position: &u32| states[*position as usize] == state;
        let entry = self
            .positions
            .entry(hash(&state), is_same, |position| hash(&states[*position as usize]));
        if let hashbrown::hash_table::Entry::Vacant(vacant) = entry {
            vacant.insert(self.states.len() as u32);
            self.states.push(state);
            self.from.push((from as u32, action));
        }
    }

    /// Returns the actions that lead from the initial state to the state at `position`.
    fn path_to(&self, mut position: usize) -> Vec<Action> {
        let mut actions = Vec::new();
        while position != 0 {
            let (from, action) = self.from[position];
            actions.push(action);
            position = from as usize;
        }
        actions.reverse();
        actions
    }
}

/// A property's name and the description of its violation.
type Violated = (String, String);

struct Search<'a> {
    bounds: &'a Bounds,
    /// Whether obsolete replies, which can no longer affect their receiver, stay on their links.
    keeps_obsolete: bool,
    cluster: Cluster,
    known: Visited,
    transitions: u64,
}

impl Search<'_> {
    /// Takes the fixed steps in which n2 elects n1. The search starts from the resulting state.
    fn elect_first(&mut self) {
        let from = 0;
        let to = 1;
        for action in [
            Action::Timeout(0),
            Action::Deliver { from, to },
            Action::Deliver { from: to, to: from },
        ] {
            let position = self.known.len() - 1;
            let state = self.known.states[position];
            if let Ok(next) = self.take(&state, action) {
                self.known.insert(next, position, action);
            }
        }
    }

    /// Takes every enabled action from a state, and returns the first that violates a property.
    fn expand(&mut self, position: usize) -> Option<(usize, Action, Violated)> {
        let state = self.known.states[position];
        for action in self.enabled_actions(&state, position == 0) {
            self.transitions += 1;
            match self.take(&state, action) {
                Ok(next) => self.known.insert(next, position, action),
                Err(violated) => return Some((position, action, violated)),
            }
        }
        None
    }

    fn enabled_actions(&self, state: &State, is_first: bool) -> Vec<Action> {
        let nodes = 0..self.bounds.nodes;
        let mut actions = Vec::new();
        for node in nodes.clone() {
            let view = self.cluster.view(state.nodes[node]);
            let has_timeouts_left =
                self.bounds.timeouts.is_none_or(|timeouts| state.timeouts < timeouts);
            let may_campaign = has_timeouts_left
                && !view.is_leader
                && u64::from(view.term) < self.bounds.highest_term;
            if may_campaign && (!is_first || node == 0) {
                actions.push(Action::Timeout(node as u8));
            }
            if state.restarts < self.bounds.restarts && !is_first {
                actions.push(Action::Restart(node as u8));
            }
            let links = nodes.clone().filter(|from| state.link(*from, node).is_some());
            actions.extend(links.map(|from| Action::Deliver { from: from as u8, to: node as u8 }));
        }
        actions
    }

    /// Returns the state after `action`, or the violation that it causes.
    fn take(&mut self, state: &State, action: Action) -> Result<State, Violated> {
        let mut next = *state;
        let node = action.node();
        let stimulus = match action {
            Action::Timeout(_) => {
                next.timeouts += u8::from(self.bounds.timeouts.is_some());
                Stimulus::Timeout
            }
            Action::Restart(_) => {
                next.restarts += 1;
                Stimulus::Restart
            }
            Action::Deliver { from, .. } => match next.take_from_link(usize::from(from), node) {
                Some(message) => Stimulus::Receive(message),
                None => return Ok(next),
            },
        };
        let outcome = self.cluster.step(state.nodes[node], stimulus);
        next.nodes[node] = outcome.node;
        if let Some(what) = &outcome.violation {
            return Err(("node-invariants".to_owned(), format!("n{} says: {what}", node + 1)));
        }
        for (to, message) in &outcome.sent {
            next.put_on_link(node, *to, *message);
        }
        if !self.keeps_obsolete {
            self.remove_obsolete_replies(&mut next, node);
        }
        properties::check(&self.cluster, &mut next, node, self.bounds.nodes)?;
        Ok(next)
    }

    /// Removes obsolete replies from the links to and from `node`.
    fn remove_obsolete_replies(&mut self, state: &mut State, node: usize) {
        for other in 0..self.bounds.nodes {
            for (from, to) in [(node, other), (other, node)] {
                let message = state.link(from, to);
                if message.is_some_and(|message| self.cluster.is_obsolete(message, state.nodes[to]))
                {
                    state.take_from_link(from, to);
                }
            }
        }
    }

    fn explain(&mut self, position: usize, last: Action, (property, what): Violated) -> Found {
        let mut actions = self.known.path_to(position);
        actions.push(last);
        let mut state = self.known.states[0];
        let mut trace = Trace { is_kept: true, ..Trace::default() };
        let mut on_link = [[None; MAX_NODES]; MAX_NODES];
        let mut steps = Vec::new();
        for (number, action) in actions.into_iter().enumerate() {
            let at_ns = (number as u64 + 1) * 1_000_000;
            let node = action.node();
            let stimulus = match action {
                Action::Timeout(_) => Stimulus::Timeout,
                Action::Restart(_) => Stimulus::Restart,
                Action::Deliver { from, .. } => {
                    if let Some(sent) = on_link[usize::from(from)][node].take() {
                        trace.record_arrival(sent, at_ns);
                    }
                    Stimulus::Receive(state.link(usize::from(from), node).unwrap_or_default())
                }
            };
            let before = self.cluster.view(state.nodes[node]).clone();
            let outcome = self.cluster.step(state.nodes[node], stimulus);
            let after = self.cluster.view(outcome.node).clone();
            if !matches!(stimulus, Stimulus::Receive(_)) || (after.is_leader && !before.is_leader) {
                let label = if after.is_leader {
                    format!("leads term {}", after.term)
                } else {
                    stimulus.to_string()
                };
                trace.record_mark(at_ns, node, &label);
            }
            for (to, message) in &outcome.sent {
                let message = self.cluster.message(*message);
                on_link[node][*to] = Some(trace.record_send(at_ns, node, *to, message));
            }
            let what = match (action, stimulus) {
                (Action::Deliver { from, .. }, Stimulus::Receive(message)) => {
                    format!(
                        "n{} receives from n{}: {}",
                        node + 1,
                        from + 1,
                        label_of(self.cluster.message(message))
                    )
                }
                _ => format!("n{}: {stimulus}", node + 1),
            };
            steps.push(format!("{what} → {after}"));
            // The last step fails, so its successor state does not matter.
            state = self.take(&state, action).unwrap_or(state);
        }
        trace.mark_routine();
        Found { property, what, steps, trace }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_obsolete_replies_loses_no_state() {
        for (nodes, highest_term, restarts) in [(2, 4, 0), (2, 3, 1), (3, 2, 0)] {
            let bounds = Bounds { nodes, highest_term, restarts, ..Bounds::default() };
            let [with, without] = [false, true]
                .map(|keeps| search(&bounds, Defects::NONE, keeps).expect("the bounds are valid"));
            assert_eq!(
                (with.node_states, with.messages),
                (without.node_states, without.messages),
                "{bounds:?}"
            );
            assert!(
                with.states < without.states && with.is_complete && without.is_complete,
                "{bounds:?}"
            );
        }
    }
}
