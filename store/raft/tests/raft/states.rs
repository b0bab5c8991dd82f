//! Fingerprints distinguish exactly the states that exhaustive exploration must distinguish.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher};

use labrys_raft::{
    Config, Input, LogIndex, Message, MessageBody, Node, NodeId, ReadMode, Recovered, Sequence,
    Term, Token,
};

use crate::cluster::config;

pub fn fingerprint(node: &Node) -> u64 {
    let mut hasher = DefaultHasher::new();
    node.fingerprint(&mut hasher);
    hasher.finish()
}

fn new(now_ms: u64) -> Node {
    let config = Config { lease_reads: true, ..config(1, 3) };
    Node::new(config, Recovered::default(), now_ms).expect("a valid configuration")
}

fn receive(from: u64, term: u64, body: MessageBody) -> Input {
    Input::Receive(Message { from: NodeId(from), to: NodeId(1), term: Term(term), body })
}

/// Returns inputs that take a new node through an election, a commit, a read and a transfer.
fn inputs(start_ms: u64) -> Vec<Input> {
    let tick = |ms| Input::Tick { now_ms: start_ms + ms };
    vec![
        tick(1),
        tick(200),
        receive(2, 1, MessageBody::PreVoteReply { granted: true }),
        Input::Persisted { sequence: Sequence(1) },
        receive(2, 1, MessageBody::VoteReply { granted: true }),
        Input::Persisted { sequence: Sequence(2) },
        receive(2, 1, MessageBody::AppendReply { round: 1, outcome: Ok(LogIndex(0)) }),
        receive(2, 1, MessageBody::AppendReply { round: 1, outcome: Ok(LogIndex(1)) }),
        Input::Applied { index: LogIndex(1) },
        tick(210),
        Input::Read { token: Token(1), mode: ReadMode::ReadIndex },
        Input::TransferLeadership { token: Token(2), target: Some(NodeId(3)) },
        tick(230),
        tick(430),
    ]
}

#[test]
fn every_input_that_changes_something_changes_the_fingerprint() {
    let mut node = new(0);
    let mut seen = BTreeSet::from([fingerprint(&node)]);
    for input in inputs(0) {
        let what = format!("{input:?}");
        node.step(input, &mut Vec::new());
        assert!(seen.insert(fingerprint(&node)), "{what}");
    }
}

#[test]
fn fingerprint_is_independent_of_the_clock_origin() {
    let mut early = new(0);
    let mut late = new(1_000_000);
    for (early_input, late_input) in inputs(0).into_iter().zip(inputs(1_000_000)) {
        early.step(early_input, &mut Vec::new());
        late.step(late_input, &mut Vec::new());
        assert_eq!(fingerprint(&early), fingerprint(&late));
    }
}

#[test]
fn fingerprint_caps_ages_at_the_horizon() {
    let after_silence = |ms: u64| {
        let mut node = new(0);
        inputs(0).into_iter().take(9).for_each(|input| node.step(input, &mut Vec::new()));
        // Without replies, the leader steps down.
        node.step(Input::Tick { now_ms: 200 + ms }, &mut Vec::new());
        (node.status().role, fingerprint(&node))
    };
    assert_eq!(after_silence(1000), after_silence(5000));
    assert_ne!(after_silence(50), after_silence(1000));
}
