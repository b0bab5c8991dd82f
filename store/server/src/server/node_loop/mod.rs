//! The node loop: reads batches of inputs from one bounded queue, and performs the replica's
//! outputs in order.
//!
//! Every batch starts with a tick. A node that was paused, suspended or starved of CPU therefore
//! notices the lost time before it handles anything else, and steps down or refuses instead of
//! serving stale state.
//!
//! When the queue is full, client requests fail definitely and peer messages are dropped.

mod apply_thread;
mod handle;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, sync_channel};
use std::time::{Duration, Instant};

use labrys_raft::{
    Defect, Defects, LogIndex, Message, MessageBody, NodeId, Role, Sequence, Term, Token,
};
use tokio::sync::watch;
use tracing::{error, info, warn};

use super::addresses::Addresses;
use super::clock::Clock;
use super::disk_thread::DiskQueue;
use super::failpoints::{self, Failpoints, Point, Reached};
use super::links::Link;
use super::replica::{Applier, Replica, ReplicaInput, ReplicaOutput, SnapshotJob};
use super::reply_memory::{ReplyMemory, Reservation};
use super::run::Fatal;
use super::watches::Sleepers;
use crate::api::{LeaderChange, NodeStatus};
use crate::client::logic::Reply;
use crate::client::{AttemptError, Success};

use apply_thread::{ApplyInput, ApplyThread};
pub use handle::NodeHandle;
use handle::{LoopInput, ReplySender};

/// Capacity of the queue.
const QUEUE_INPUTS: usize = 8192;
/// Maximum inputs per step.
const BATCH_INPUTS: usize = 512;
/// Number of leader changes to keep for the status.
const KEPT_LEADER_CHANGES: usize = 32;

/// Starts a link to a node. Returns `None` for an invalid address, or while the cluster's id is
/// unknown.
pub type Connect = Box<dyn Fn(NodeId, &str) -> Option<Link> + Send>;

pub struct NodeLoop {
    node: NodeParts,
    queue: Receiver<LoopInput>,
    links: BTreeMap<NodeId, Link>,
    persisted: Sequence,
    next_token: u64,
    waiting: HashMap<Token, ReplySender>,
    /// Those of the replies in `outputs`.
    reservations: HashMap<Token, Reservation>,
    applier: Sender<ApplyInput>,
    applied: watch::Sender<LogIndex>,
    leadership: watch::Sender<LeaderChange>,
    snapshot_index: watch::Sender<LogIndex>,
    leader_changes: VecDeque<LeaderChange>,
    inputs: Vec<ReplicaInput>,
    outputs: Vec<ReplicaOutput>,
}

/// The components that the loop drives.
pub struct NodeParts {
    pub id: NodeId,
    /// The replica. Its time 0 must be the moment at which `clock` started.
    pub replica: Replica,
    pub disk: Arc<DiskQueue>,
    pub addresses: Addresses,
    pub connect: Connect,
    pub snapshots: Sender<SnapshotJob>,
    /// Maximum pending requests, including those that are with the applier.
    pub max_pending: usize,
    /// Maximum interval between ticks.
    pub tick_interval: Duration,
    /// With any defect enabled, an invariant violation is logged instead of fatal.
    pub defects: Defects,
    pub clock: Clock,
    /// `None` unless failpoints are enabled.
    pub failpoints: Option<Arc<Failpoints>>,
}

impl Drop for NodeLoop {
    fn drop(&mut self) {
        let _ = self.applier.send(ApplyInput::Stop);
    }
}

impl NodeLoop {
    pub fn new(node: NodeParts, applier: Applier) -> (NodeLoop, ApplyThread, NodeHandle) {
        let (sender, queue) = sync_channel(QUEUE_INPUTS);
        let status = node.replica.raft().status();
        let sleepers = Sleepers::new(applier.machine().revision());
        let (to_applier, jobs) = std::sync::mpsc::channel();
        let apply_thread = ApplyThread {
            applier,
            queue: jobs,
            node_loop: sender.clone(),
            sleepers: sleepers.clone(),
            clock: node.clock.clone(),
            reply_memory: ReplyMemory::default(),
        };
        let node_loop = NodeLoop {
            node,
            queue,
            links: BTreeMap::new(),
            persisted: Sequence(0),
            next_token: 1,
            waiting: HashMap::new(),
            reservations: HashMap::new(),
            applier: to_applier.clone(),
            applied: watch::Sender::new(status.applied),
            leadership: watch::Sender::new(LeaderChange { term: status.term.0, leader: None }),
            snapshot_index: watch::Sender::new(status.snapshot),
            leader_changes: VecDeque::new(),
            inputs: Vec::new(),
            outputs: Vec::new(),
        };
        let handle = NodeHandle {
            queue: sender,
            applier: to_applier,
            sleepers,
            reply_memory: apply_thread.reply_memory.clone(),
            applied: node_loop.applied.subscribe(),
            leadership: node_loop.leadership.subscribe(),
            snapshot_index: node_loop.snapshot_index.subscribe(),
        };
        (node_loop, apply_thread, handle)
    }

    /// Runs until it is stopped or hits a fatal error.
    pub fn run(mut self) -> Result<(), Fatal> {
        self.connect_all();
        let mut next_tick = Instant::now();
        loop {
            let first =
                self.queue.recv_timeout(next_tick.saturating_duration_since(Instant::now()));
            next_tick = Instant::now() + self.node.tick_interval;
            // With this defect, the clock is read here, before the batch is collected, so the tick
            // misses any later pause. The whole step uses that stale time, including a follower's
            // promise not to vote while the leader's lease lasts.
            let awake_ms =
                self.node.defects.has(Defect::LeaseReadAfterPause).then(|| self.now_ms());
            self.pass(Point::BeforeIntake)?;
            self.inputs.push(ReplicaInput::Tick { now_ms: 0 });
            let persisted = self.node.disk.persisted();
            if persisted > self.persisted {
                self.persisted = persisted;
                self.inputs.push(ReplicaInput::Persisted { sequence: persisted });
            }
            let mut stop = matches!(first, Err(RecvTimeoutError::Disconnected));
            let mut next = first.ok();
            let mut has_yielded = false;
            while let Some(input) = next.take() {
                stop |= self.take(input);
                if stop || self.inputs.len() >= BATCH_INPUTS {
                    break;
                }
                next = self.queue.try_recv().ok();
                // Under load, the sender that woke this thread has more to queue. Yielding once
                // merges several batches into one, which saves 13 to 23 % of CPU time with 64
                // clients, and costs nothing when idle.
                if next.is_none() && !has_yielded {
                    has_yielded = true;
                    std::thread::yield_now();
                    next = self.queue.try_recv().ok();
                }
            }
            // Read the clock after collecting the batch, so that the tick includes any pause up to
            // now. This also ensures that a follower's promise not to vote during the leader's
            // lease starts no earlier than the arrival of the leader's message.
            self.inputs[0] =
                ReplicaInput::Tick { now_ms: awake_ms.unwrap_or_else(|| self.now_ms()) };
            self.pass(Point::BeforeStep)?;
            self.node.replica.handle(self.inputs.drain(..), &mut self.outputs);
            let applied = self.node.replica.progress().applied;
            self.applied.send_if_modified(|index| std::mem::replace(index, applied) != applied);
            self.perform()?;
            // Publish the snapshot index only after the outputs that result from the snapshot, such
            // as log compaction, have been issued.
            let snapshot = self.node.replica.raft().status().snapshot;
            self.snapshot_index
                .send_if_modified(|index| std::mem::replace(index, snapshot) != snapshot);
            if stop {
                // Returning drops the reply channels, which tells the waiting clients that the node
                // has shut down.
                return Ok(());
            }
        }
    }

    fn now_ms(&self) -> u64 {
        self.node.clock.elapsed_ms()
    }

    fn pass(&self, point: Point) -> Result<(), Reached> {
        failpoints::pass(self.node.failpoints.as_deref(), point)
    }

    /// Adds an input to the batch. Returns true if it asks the loop to stop.
    fn take(&mut self, input: LoopInput) -> bool {
        match input {
            // Read the clock for each request, which may have arrived after the batch began.
            LoopInput::Client { deadline, client, .. } if deadline <= Instant::now() => {
                let detail = "the deadline passed while the request was queued";
                let _ = client.send((Reply::failed(AttemptError::DeadlineExpired, detail), None));
            }
            LoopInput::Client { client, .. } if client.is_closed() => {}
            LoopInput::Client { client, .. } if self.waiting.len() >= self.node.max_pending => {
                let detail = "too many requests are waiting";
                let _ = client.send((Reply::failed(AttemptError::Overloaded, detail), None));
            }
            LoopInput::Client { request, client, .. } => {
                let token = Token(self.next_token);
                self.next_token += 1;
                self.waiting.insert(token, client);
                self.inputs.push(ReplicaInput::Request { token, request });
            }
            LoopInput::Peer(messages) => {
                self.inputs.extend(messages.into_iter().map(ReplicaInput::Receive))
            }
            LoopInput::Inspect(inspect) => inspect(self),
            LoopInput::Snapshot(event) => self.inputs.push(ReplicaInput::Snapshot(event)),
            LoopInput::Applied { progress, replies, reservations } => {
                self.reservations.extend(reservations);
                self.inputs.extend(progress.into_iter().map(ReplicaInput::Applied));
                self.outputs.extend(replies);
            }
            LoopInput::Wake => {}
            LoopInput::Stop => return true,
        }
        false
    }

    /// Replies to a request, unless the client is gone or, with a defect enabled, the request
    /// already got a reply.
    fn send_reply(&mut self, token: Token, reply: Reply) {
        let reservation = self.reservations.remove(&token);
        if let Some(client) = self.waiting.remove(&token) {
            let _ = client.send((reply, reservation));
        }
    }

    pub(super) fn replica(&mut self) -> &mut Replica {
        &mut self.node.replica
    }

    /// Returns the number of pending requests.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the node's status, without the leader's address and `digest_at_index`.
    pub(super) fn status(&self) -> NodeStatus {
        let replica = &self.node.replica;
        let progress = self.node.replica.progress();
        let raft = replica.raft().status();
        NodeStatus {
            node: raft.id.0,
            role: raft.role,
            term: raft.term.0,
            leader: raft.leader.map(|leader| leader.0),
            leader_address: None,
            first_index: raft.first_index.0,
            last_index: raft.last_index.0,
            commit_index: raft.commit.0,
            applied_index: raft.applied.0,
            snapshot_index: raft.snapshot.0,
            digest: progress.digest,
            digest_at_index: None,
            uptime_ms: self.now_ms(),
            leader_changes: self.leader_changes.iter().copied().collect(),
            key_count: progress.key_count as u64,
            membership: replica.raft().membership().clone(),
            membership_index: replica.raft().membership_index().0,
        }
    }

    /// Evaluates the failpoint for a read or write reply, which may replace it with an error.
    fn apply_reply_failpoint(&self, reply: Reply) -> Reply {
        let point = match reply {
            Reply::Ok(Success::Read(_)) => Point::BeforeReadAnswer,
            Reply::Ok(Success::Written(_)) => Point::BeforeWriteAnswer,
            _ => return reply,
        };
        match self.pass(point) {
            Ok(()) => reply,
            Err(_) => Reply::failed(AttemptError::UnknownRefusal, "error injected at a failpoint"),
        }
    }

    /// Updates the links to match the address book. A link is started as soon as its address is
    /// known, because messages sent before it connects are lost.
    fn connect_all(&mut self) {
        let addresses = self.node.addresses.all();
        self.links.retain(|node, _| addresses.contains_key(node));
        for (node, address) in addresses {
            if node != self.node.id && !self.links.contains_key(&node) {
                self.links.extend((self.node.connect)(node, &address).map(|link| (node, link)));
            }
        }
    }

    /// Sends a message. If the recipient has no link, updates the links first, because it may have
    /// just announced its address.
    fn send(&mut self, message: Message) {
        let point = match message.body {
            MessageBody::VoteReply { .. } => Some(Point::BeforeVoteReply),
            MessageBody::AppendReply { .. } => Some(Point::BeforeAppendReply),
            _ => None,
        };
        if point.is_some_and(|point| self.pass(point).is_err()) {
            return; // Simulates a lost message.
        }
        if !self.links.contains_key(&message.to) {
            self.connect_all();
        }
        if let Some(link) = self.links.get(&message.to) {
            link.send(message);
        }
    }

    fn perform(&mut self) -> Result<(), Fatal> {
        let mut outputs = std::mem::take(&mut self.outputs);
        let mut end = Ok(());
        let mut jobs = Vec::new();
        for output in outputs.drain(..) {
            match output {
                ReplicaOutput::Persist(batch) => self.node.disk.push(batch),
                ReplicaOutput::Apply(job) => jobs.push(job),
                ReplicaOutput::CompactLog { up_to } => self.node.disk.compact(up_to),
                // The snapshot thread exits early only on a failure, which it has reported.
                ReplicaOutput::Snapshot(job) => drop(self.node.snapshots.send(job)),
                ReplicaOutput::SnapshotInstalled { index, length_bytes } => info!(
                    event = "snapshot_installed",
                    node = self.node.id.0,
                    index = index.0,
                    bytes = length_bytes,
                    "installed a snapshot"
                ),
                ReplicaOutput::Send(message) => self.send(message),
                ReplicaOutput::MembershipChanged { membership } => {
                    let node = self.node.id.0;
                    let configuration = membership.to_string();
                    info!(event = "membership", node, configuration, "the membership changed");
                    self.node.addresses.learn_members(&membership);
                    self.connect_all();
                }
                ReplicaOutput::AnswerUnderLease { token, reply, valid_until_ms } => {
                    let reply = self.apply_reply_failpoint(reply);
                    // Check the lease after the read: the process may have been paused since the
                    // last tick.
                    let is_valid = self.now_ms() < valid_until_ms;
                    self.send_reply(token, if is_valid { reply } else { Reply::lease_expired() });
                }
                ReplicaOutput::Answer { token, reply } => {
                    let reply = self.apply_reply_failpoint(reply);
                    self.send_reply(token, reply);
                }
                ReplicaOutput::RoleChanged { term, role, leader } => {
                    self.role_changed(term, role, leader)
                }
                ReplicaOutput::RemovedFromCluster => warn!(
                    "this node was removed from the cluster; it can be stopped and its data \
                     directory deleted"
                ),
                ReplicaOutput::FollowerLostLog { follower, acknowledged } => error!(
                    event = "follower_lost_log",
                    node = self.node.id.0,
                    follower = follower.0,
                    acknowledged = acknowledged.0,
                    "a follower lost acknowledged entries; was its data directory wiped? They \
                     will be resent, but the commits and elections that it took part in are no \
                     longer safe"
                ),
                ReplicaOutput::InvariantBroken { what } => {
                    let fatal = self.node.defects.is_empty();
                    error!(
                        event = "invariant_broken",
                        node = self.node.id.0,
                        fatal,
                        what,
                        "Raft invariant violated"
                    );
                    if fatal {
                        end = Err(Fatal::InvariantBroken { what });
                    }
                }
            }
        }
        if !jobs.is_empty() {
            // That thread exits early only on a failure, which it has reported.
            let _ = self.applier.send(ApplyInput::Jobs(jobs));
        }
        self.outputs = outputs;
        end
    }

    fn role_changed(&mut self, term: Term, role: Role, leader: Option<NodeId>) {
        let node = self.node.id.0;
        if role == Role::Leader {
            info!(event = "leader", node, term = term.0, "became leader");
        } else {
            let role = serde_json::json!(role);
            let leader = leader.map(|leader| leader.0);
            let role = role.as_str();
            info!(
                event = "role",
                node,
                term = term.0,
                role,
                leader,
                "changed role, term or leader"
            );
        }
        let change = LeaderChange { term: term.0, leader: leader.map(|leader| leader.0) };
        if self.leader_changes.back() != Some(&change) {
            if self.leader_changes.len() == KEPT_LEADER_CHANGES {
                self.leader_changes.pop_front();
            }
            self.leader_changes.push_back(change);
            self.leadership.send_replace(change);
        }
    }
}
