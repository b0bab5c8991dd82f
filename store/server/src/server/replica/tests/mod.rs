//! Three replicas in one thread, with an instantaneous network and disk.

use std::path::PathBuf;

use bytes::Bytes;
use labrys_raft::{
    Entry, LogIndex, Membership, Message, MessageBody, NodeId, Payload, ReadMode, Role, Snapshot,
    SnapshotPoint, Term,
};

use super::*;
use crate::machine::{
    Done, Found, MachineOptions, Reading, SessionId, StepResult, WriteId, Written,
};
use crate::server::ServerOptions;

mod limits;
mod time;

struct Cluster {
    replicas: Vec<Replica>,
    appliers: Vec<Applier>,
    /// The jobs of the nodes whose applier does not run.
    stalled: BTreeMap<usize, Vec<ApplyJob>>,
    now_ms: u64,
    /// The offset of each node's clock.
    ahead_ms: [u64; 3],
    /// A node that gets no ticks.
    paused: Option<usize>,
    cut: Vec<NodeId>,
    replies: BTreeMap<Token, Reply>,
    next_token: u64,
}

fn members() -> Membership {
    Membership::of_voters([NodeId(1), NodeId(2), NodeId(3)])
}

fn replica(id: u64, initial: Membership, defects: Defects) -> (Replica, Applier) {
    let ServerOptions { raft, machine, snapshots, max_data_bytes, .. } =
        ServerOptions::new(id, BTreeMap::new(), PathBuf::new());
    let config = Config {
        initial,
        election_timeout_ms: 100,
        heartbeat_interval_ms: 20,
        lease_reads: false,
        incarnation: 0,
        seed: 5,
        defects,
        ..raft
    };
    let applier = Applier::new(Machine::new(machine, defects), snapshots, defects);
    (Replica::new(config, Recovered::default(), &applier, max_data_bytes, 0).unwrap(), applier)
}

impl Cluster {
    fn new(defects: Defects) -> Cluster {
        let (replicas, appliers) = (1..=3).map(|id| replica(id, members(), defects)).collect();
        Cluster {
            replicas,
            appliers,
            stalled: BTreeMap::new(),
            now_ms: 0,
            ahead_ms: [0; 3],
            paused: None,
            cut: Vec::new(),
            replies: BTreeMap::new(),
            next_token: 1,
        }
    }

    fn input(&mut self, position: usize, inputs: Vec<ReplicaInput>) {
        let mut waiting = vec![(position, inputs)];
        while let Some((position, inputs)) = waiting.pop() {
            let mut outputs = Vec::new();
            if self.stalled.contains_key(&position) {
                self.replicas[position].handle(inputs, &mut outputs);
            } else {
                self.replicas[position].handle_with(
                    &mut self.appliers[position],
                    inputs,
                    &mut outputs,
                );
            }
            for output in outputs {
                match output {
                    ReplicaOutput::Persist(batch) => {
                        waiting.insert(
                            0,
                            (position, vec![ReplicaInput::Persisted { sequence: batch.sequence }]),
                        );
                    }
                    ReplicaOutput::Apply(job) => self.stalled.get_mut(&position).unwrap().push(job),
                    ReplicaOutput::Send(message) => {
                        if !self.cut.contains(&message.from) && !self.cut.contains(&message.to) {
                            let to = usize::try_from(message.to.0).unwrap() - 1;
                            waiting.insert(0, (to, vec![ReplicaInput::Receive(message)]));
                        }
                    }
                    ReplicaOutput::Answer { token, reply } => {
                        self.replies.entry(token).or_insert(reply);
                    }
                    ReplicaOutput::AnswerUnderLease { token, reply, valid_until_ms } => {
                        assert!(self.now_ms < valid_until_ms);
                        self.replies.entry(token).or_insert(reply);
                    }
                    ReplicaOutput::RoleChanged { .. } | ReplicaOutput::MembershipChanged { .. } => {
                    }
                    ReplicaOutput::InvariantBroken { what } => panic!("{what}"),
                    ReplicaOutput::FollowerLostLog { follower, .. } => {
                        panic!("node {follower} lost its log")
                    }
                    other => panic!("unexpected output: {other:?}"),
                }
            }
        }
    }

    fn advance(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / 5 {
            self.now_ms += 5;
            let paused = self.paused;
            for position in (0..3).filter(|position| paused != Some(*position)) {
                let now_ms = self.now_ms + self.ahead_ms[position];
                self.input(position, vec![ReplicaInput::Tick { now_ms }]);
            }
        }
    }

    /// Waits for a leader that is not partitioned, and returns its position.
    fn leader(&mut self) -> usize {
        for _ in 0..100 {
            let leads = |position: &usize| {
                let status = self.replicas[*position].raft().status();
                status.role == Role::Leader && !self.cut.contains(&status.id)
            };
            if let Some(leader) = (0..3).find(leads) {
                return leader;
            }
            self.advance(20);
        }
        panic!("no leader");
    }

    /// Returns each replica's applied index and digest.
    fn digests(&self) -> Vec<(LogIndex, Option<u64>)> {
        let machines = self.appliers.iter().map(Applier::machine);
        machines.map(|machine| (machine.applied(), machine.digest(machine.applied()))).collect()
    }

    fn request(&mut self, position: usize, request: ClientRequest) -> Token {
        let token = Token(self.next_token);
        self.next_token += 1;
        self.input(position, vec![ReplicaInput::Request { token, request }]);
        token
    }

    fn call(&mut self, position: usize, request: ClientRequest) -> Reply {
        let token = self.request(position, request);
        self.advance(100);
        self.replies.get(&token).cloned().expect("a reply within 100 ms")
    }
}

fn write(session: u128, operation: Operation) -> ClientRequest {
    let write_id = WriteId { session: SessionId(session), sequence: 1, established: false };
    ClientRequest::Write(Command { write_id, operation })
}

fn put(session: u128, value: &'static str) -> ClientRequest {
    write(session, Operation::put("x", value))
}

fn cas(session: u128, expected: &'static str, value: &'static str) -> ClientRequest {
    write(
        session,
        Operation::compare_and_set("x", Some(Bytes::from_static(expected.as_bytes())), value),
    )
}

fn get() -> ClientRequest {
    ClientRequest::Read(
        Query::Get { key: Bytes::from_static(b"x"), revision: None },
        ReadMode::ReadIndex,
    )
}

/// Returns whether `reply` reports a single-step write whose result is `expected`.
fn has_result(reply: &Reply, expected: &StepResult) -> bool {
    matches!(
        reply,
        Reply::Ok(Success::Written(Written { done: Done::Step(result), .. })) if result == expected
    )
}

fn value_of(reply: Reply) -> Option<Bytes> {
    match reply {
        Reply::Ok(Success::Read(Reading { found: Found::Value(record), .. })) => {
            record.map(|record| record.value.clone())
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_write_is_applied_everywhere_with_one_digest_and_read_back() {
    let mut cluster = Cluster::new(Defects::NONE);
    let leader = cluster.leader();
    assert!(has_result(&cluster.call(leader, put(1, "1")), &StepResult::Put));
    assert_eq!(value_of(cluster.call(leader, get())), Some(Bytes::from_static(b"1")));
    let digests = cluster.digests();
    assert!(
        digests[0].1.is_some() && digests.iter().all(|digest| *digest == digests[0]),
        "{digests:?}"
    );
}

#[test]
fn a_follower_redirects_to_the_leader() {
    let mut cluster = Cluster::new(Defects::NONE);
    let leader = cluster.leader();
    cluster.advance(50);
    let named = Reply::NotLeader { leader: Some(NodeId(leader as u64 + 1)), address: None };
    for request in [put(1, "1"), get()] {
        assert_eq!(cluster.call((leader + 1) % 3, request), named);
    }
}

#[test]
fn a_leader_that_is_cut_off_serves_neither_writes_nor_reads() {
    let mut cluster = Cluster::new(Defects::NONE);
    let leader = cluster.leader();
    cluster.cut = vec![NodeId(leader as u64 + 1)];
    let write = cluster.request(leader, put(1, "1"));
    let read = cluster.request(leader, get());
    assert!(cluster.replies.is_empty());
    cluster.advance(500);
    let lost = Reply::failed(AttemptError::LeadershipLost, "leadership was lost while it waited");
    assert_eq!([&cluster.replies[&write], &cluster.replies[&read]], [&lost, &lost]);
}

#[test]
fn with_async_replication_ack_a_cut_off_leader_acknowledges_a_write_that_is_then_lost() {
    let mut cluster = Cluster::new(Defects::NONE.with(Defect::AsyncReplicationAck));
    let leader = cluster.leader();
    cluster.cut = vec![NodeId(leader as u64 + 1)];
    let token = cluster.request(leader, put(1, "lost"));
    assert!(has_result(&cluster.replies[&token], &StepResult::Put));
    cluster.advance(500);
    let next = cluster.leader();
    assert_eq!(value_of(cluster.call(next, get())), None);
}

#[test]
fn with_async_replication_ack_a_follower_still_refuses() {
    let mut cluster = Cluster::new(Defects::NONE.with(Defect::AsyncReplicationAck));
    let leader = cluster.leader();
    let reply = cluster.call((leader + 1) % 3, put(1, "1"));
    assert!(matches!(reply, Reply::NotLeader { .. }), "{reply:?}");
}

/// Two clients each send a compare-and-set that expects the same value; both requests reach the
/// leader before either is committed. Returns which have succeeded.
fn swap_twice(defects: Defects) -> [bool; 2] {
    let mut cluster = Cluster::new(defects);
    let leader = cluster.leader();
    cluster.call(leader, put(9, "0"));
    let followers = [1, 2, 3].map(NodeId).into_iter().filter(|id| id.0 != leader as u64 + 1);
    cluster.cut = followers.collect();
    let first = cluster.request(leader, cas(1, "0", "1"));
    let second = cluster.request(leader, cas(2, "0", "2"));
    cluster.cut.clear();
    cluster.advance(200);
    [first, second].map(|token| match &cluster.replies[&token] {
        Reply::Ok(Success::Written(Written { done: Done::Transaction { held, .. }, .. })) => *held,
        other => panic!("{other:?}"),
    })
}

#[test]
fn only_one_of_two_conflicting_swaps_succeeds() {
    assert_eq!(swap_twice(Defects::NONE), [true, false]);
}

#[test]
fn with_unacked_batch_reorder_two_clients_get_each_others_outcome() {
    assert_eq!(swap_twice(Defects::NONE.with(Defect::UnackedBatchReorder)), [false, true]);
}

#[test]
fn with_cas_evaluated_at_propose_both_succeed() {
    assert_eq!(swap_twice(Defects::NONE.with(Defect::CasEvaluatedAtPropose)), [true, true]);
}

#[test]
fn with_local_leader_read_a_cut_off_leader_serves_reads() {
    let mut cluster = Cluster::new(Defects::NONE.with(Defect::LocalLeaderRead));
    let leader = cluster.leader();
    cluster.cut = vec![NodeId(leader as u64 + 1)];
    let token = cluster.request(leader, get());
    assert!(matches!(cluster.replies[&token], Reply::Ok(Success::Read(_))));
}

#[test]
fn with_follower_read_a_follower_that_lags_returns_a_stale_value() {
    let mut cluster = Cluster::new(Defects::NONE.with(Defect::FollowerRead));
    let leader = cluster.leader();
    let follower = (leader + 1) % 3;
    cluster.call(leader, put(1, "old"));
    cluster.cut = vec![NodeId(follower as u64 + 1)];
    cluster.call(leader, put(2, "new"));
    let token = cluster.request(follower, get());
    assert_eq!(value_of(cluster.replies[&token].clone()), Some(Bytes::from_static(b"old")));
}

/// Returns the event for a received snapshot of `entries` entries.
fn received(entries: u64) -> SnapshotEvent {
    let mut machine = Machine::new(MachineOptions::default(), Defects::NONE);
    for index in 1..=entries {
        machine.apply(&Entry { term: Term(1), index: LogIndex(index), payload: Payload::Noop });
    }
    let point = SnapshotPoint { index: LogIndex(entries), term: Term(1), membership: members() };
    SnapshotEvent::Received(Snapshot { point, length_bytes: 10, checksum: 0 }, Box::new(machine))
}

/// Two successive leaders each sent a snapshot, and both become durable before the replica's next
/// step.
#[test]
fn two_snapshots_in_one_batch_are_both_installed() {
    let (mut replica, mut applier) = replica(1, members(), Defects::NONE);
    let mut outputs = Vec::new();
    let tick = ReplicaInput::Tick { now_ms: 1 };
    replica.handle_with(
        &mut applier,
        vec![tick, ReplicaInput::Snapshot(received(5)), ReplicaInput::Snapshot(received(8))],
        &mut outputs,
    );
    let installed = outputs.iter().filter_map(|output| match output {
        ReplicaOutput::SnapshotInstalled { index, .. } => Some(index.0),
        _ => None,
    });
    assert_eq!(installed.collect::<Vec<_>>(), [5, 8]);
    assert_eq!(
        (replica.raft().status().applied, applier.machine().applied()),
        (LogIndex(8), LogIndex(8))
    );
}

fn takes_snapshot(outputs: &[ReplicaOutput]) -> bool {
    outputs.iter().any(|output| matches!(output, ReplicaOutput::Snapshot(SnapshotJob::Take { .. })))
}

/// A joining node cannot take a snapshot until it has applied a configuration.
#[test]
fn requested_snapshot_is_deferred_until_it_is_possible() {
    let (mut replica, mut applier) = replica(4, Membership::default(), Defects::NONE);
    let mut append = |index: u64, payload| {
        let body = MessageBody::Append {
            prev_index: LogIndex(index - 1),
            prev_term: Term(index - 1),
            entries: vec![Entry { term: Term(1), index: LogIndex(index), payload }],
            commit: LogIndex(index),
            round: index,
        };
        let message = Message { from: NodeId(1), to: NodeId(4), term: Term(1), body };
        let mut outputs = Vec::new();
        replica.handle_with(
            &mut applier,
            vec![ReplicaInput::Tick { now_ms: 1 }, ReplicaInput::Receive(message)],
            &mut outputs,
        );
        let persisted = outputs.iter().rev().find_map(|output| match output {
            ReplicaOutput::Persist(batch) => {
                Some(ReplicaInput::Persisted { sequence: batch.sequence })
            }
            _ => None,
        });
        let applied = applier.machine().applied();
        let was_taken = takes_snapshot(&outputs);
        let progress = applier
            .handle(ApplyJob::SaveThrough(applied), 1, &mut |reply| outputs.push(reply))
            .map(ReplicaInput::Applied);
        replica.handle_with(
            &mut applier,
            persisted.into_iter().chain(progress).collect(),
            &mut outputs,
        );
        assert_eq!(takes_snapshot(&outputs), was_taken);
        (applied, was_taken)
    };
    let grown = Membership::of_voters([NodeId(1), NodeId(4)]);
    assert_eq!(append(1, Payload::Noop), (LogIndex(1), false));
    assert_eq!(append(2, Payload::Membership(Box::new(grown))), (LogIndex(2), true));
}
