//! Memoized node transitions: each (node state, input) pair is computed once.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher};
use std::rc::Rc;

use hashbrown::HashMap;
use labrys_raft::{
    Config, Defects, Effect, Input, LogIndex, Membership, Message, MessageBody, Node, NodeId,
    Recovered, Role,
};
use rustc_hash::FxBuildHasher;

use super::state::MAX_NODES;

const ELECTION_TIMEOUT_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Stimulus {
    Timeout,
    Receive(u32),
    Restart,
}

impl fmt::Display for Stimulus {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Stimulus::Timeout => "election timeout",
            Stimulus::Receive(_) => "a message",
            Stimulus::Restart => "restart",
        })
    }
}

#[derive(Debug)]
pub(super) struct Outcome {
    pub node: u32,
    pub sent: Vec<(usize, u32)>,
    /// An invariant violation that the Raft core reported itself.
    pub violation: Option<String>,
}

/// The part of a node's state that the properties refer to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct View {
    pub is_leader: bool,
    role: Role,
    pub term: u8,
    pub commit: usize,
    /// The term of each entry.
    pub log: Vec<u8>,
}

impl fmt::Display for View {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = match self.role {
            Role::Follower => "follower",
            Role::PreCandidate | Role::Candidate => "candidate",
            Role::Leader => "leader",
        };
        let log: Vec<String> = self.log.iter().map(u8::to_string).collect();
        let View { term, commit, .. } = self;
        write!(
            formatter,
            "{role} in term {term}, log terms [{}], commitIndex {commit}",
            log.join(" ")
        )
    }
}

struct NodeState {
    node: Node,
    now_ms: u64,
    view: View,
}

/// Interns all node states and messages seen so far.
#[derive(Default)]
pub(super) struct Cluster {
    nodes: usize,
    defects: Defects,
    node_states: Vec<NodeState>,
    by_fingerprint: HashMap<(u64, u64), u32, FxBuildHasher>,
    messages: Vec<Message>,
    by_message: HashMap<Message, u32, FxBuildHasher>,
    outcomes: HashMap<(u32, Stimulus), Rc<Outcome>, FxBuildHasher>,
    /// The initial state of each node.
    pub initial: [u32; MAX_NODES],
}

impl Cluster {
    pub fn new(nodes: usize, defects: Defects) -> anyhow::Result<Cluster> {
        let mut cluster = Cluster { nodes, defects, ..Cluster::default() };
        for node in 0..nodes {
            let config = cluster.config(node as u64 + 1);
            let started = Node::new(config, Recovered::default(), 0)?;
            cluster.initial[node] = cluster.intern_node(started, 0);
        }
        Ok(cluster)
    }

    fn config(&self, id: u64) -> Config {
        Config {
            election_timeout_ms: ELECTION_TIMEOUT_MS,
            heartbeat_interval_ms: 100,
            max_batch_entries: 1,
            max_inflight_batches: 1,
            kept_entries: 1 << 20,
            max_pending: 16,
            pre_vote: false,
            check_quorum: false,
            incarnation: 1,
            defects: self.defects,
            ..Config::new(NodeId(id), Membership::of_voters((1..=self.nodes as u64).map(NodeId)))
        }
    }

    /// Returns the number of distinct node states and of distinct messages.
    pub fn sizes(&self) -> (usize, usize) {
        (self.node_states.len(), self.messages.len())
    }

    pub fn view(&self, node: u32) -> &View {
        &self.node_states[node as usize].view
    }

    pub fn message(&self, message: u32) -> &Message {
        &self.messages[message as usize]
    }

    /// Returns whether `message` is a reply that has no effect on a node in this state or any later
    /// one.
    pub fn is_obsolete(&mut self, message: u32, node: u32) -> bool {
        let view = self.view(node);
        let Message { term, body, .. } = self.message(message);
        let is_late =
            term.0 < u64::from(view.term) || (term.0 == u64::from(view.term) && !view.is_leader);
        match body {
            MessageBody::AppendReply { .. } if is_late => true,
            // If a vote or an acknowledgement has no effect now, it is a duplicate or outdated and
            // cannot have one later either. It therefore suffices to try delivering it now.
            MessageBody::VoteReply { .. } | MessageBody::AppendReply { outcome: Ok(_), .. } => {
                let outcome = self.step(node, Stimulus::Receive(message));
                outcome.node == node && outcome.sent.is_empty() && outcome.violation.is_none()
            }
            _ => false,
        }
    }

    pub fn step(&mut self, node: u32, stimulus: Stimulus) -> Rc<Outcome> {
        if let Some(known) = self.outcomes.get(&(node, stimulus)) {
            return Rc::clone(known);
        }
        let outcome = Rc::new(self.compute(node, stimulus));
        self.outcomes.insert((node, stimulus), Rc::clone(&outcome));
        outcome
    }

    fn compute(&mut self, node: u32, stimulus: Stimulus) -> Outcome {
        let NodeState { node, now_ms, .. } = &self.node_states[node as usize];
        let mut node = node.clone();
        let mut now_ms = *now_ms;
        let mut inputs = VecDeque::new();
        match stimulus {
            Stimulus::Timeout => {
                // Longer than any randomized election timeout.
                now_ms += 3 * ELECTION_TIMEOUT_MS;
                inputs.push_back(Input::Tick { now_ms });
            }
            Stimulus::Receive(message) => {
                inputs.push_back(Input::Receive(self.message(message).clone()))
            }
            Stimulus::Restart => {
                let config = self.config(node.status().id.0);
                if let Ok(started) = Node::new(config, recovered(&node), now_ms) {
                    node = started;
                }
            }
        }
        let mut sent = Vec::new();
        let mut violation = None;
        let mut effects = Vec::new();
        while let Some(input) = inputs.pop_front() {
            node.step(input, &mut effects);
            for effect in effects.drain(..) {
                match effect {
                    Effect::Persist(batch) => {
                        inputs.push_back(Input::Persisted { sequence: batch.sequence })
                    }
                    Effect::Apply { entries } => {
                        let last =
                            entries.last().map(|(entry, _)| Input::Applied { index: entry.index });
                        inputs.extend(last);
                    }
                    Effect::Send(message) => sent.push(message),
                    Effect::InvariantBroken { what } => violation = Some(what),
                    // The rest are informational, or concern snapshots, reads and transfers, which
                    // do not occur here.
                    _ => {}
                }
            }
        }
        let sent = sent
            .into_iter()
            .map(|message| (message.to.0 as usize - 1, self.intern_message(message)));
        let sent = sent.collect();
        Outcome { node: self.intern_node(node, now_ms), sent, violation }
    }

    fn intern_message(&mut self, message: Message) -> u32 {
        let messages = &mut self.messages;
        *self.by_message.entry(message).or_insert_with_key(|message| {
            messages.push(message.clone());
            messages.len() as u32 - 1
        })
    }

    fn intern_node(&mut self, node: Node, now_ms: u64) -> u32 {
        let half = |salt: u64| {
            let mut hasher = DefaultHasher::new();
            (salt, node.status().id).hash(&mut hasher);
            node.fingerprint(&mut hasher);
            hasher.finish()
        };
        let fingerprint = (half(1), half(2));
        let node_states = &mut self.node_states;
        *self.by_fingerprint.entry(fingerprint).or_insert_with(|| {
            let view = view_of(&node);
            node_states.push(NodeState { node, now_ms, view });
            node_states.len() as u32 - 1
        })
    }
}

/// Returns the state that `node` would recover from its disk. Here, all writes are durable by the
/// end of a step, so nothing is lost.
fn recovered(node: &Node) -> Recovered {
    let entries =
        (1..=node.status().last_index.0).filter_map(|index| node.entry(LogIndex(index)).cloned());
    Recovered { hard_state: node.hard_state(), entries: entries.collect(), ..Recovered::default() }
}

fn view_of(node: &Node) -> View {
    let status = node.status();
    let saturating_u8 = |number: u64| u8::try_from(number).unwrap_or(u8::MAX);
    let terms = (1..=status.last_index.0).filter_map(|index| node.term_at(LogIndex(index)));
    View {
        is_leader: status.role == Role::Leader,
        role: status.role,
        term: saturating_u8(status.term.0),
        commit: usize::try_from(status.commit.0).unwrap_or(usize::MAX),
        log: terms.map(|term| saturating_u8(term.0)).collect(),
    }
}
