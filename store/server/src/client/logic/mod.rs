//! The client as a state machine without I/O. Operations, replies and ticks go in; attempts and one
//! completion come out. Both the tonic transport and the simulator drive it.
//!
//! - It runs one operation at a time, with sequential attempts. All attempts of a write carry the
//!   same [`WriteId`]. Membership changes and transfers have no `WriteId` to deduplicate them, so
//!   they are not retried after an indefinite error.
//! - Every attempt has a unique [`RequestId`]. A reply is ignored unless it has the id of the
//!   current attempt.
//! - A timed-out attempt closes its connection ([`Action::Abandon`]), so that no late reply arrives
//!   on it.
//! - The client starts with its preferred node and stays with any node that serves it, unless
//!   `begins_at_preferred` is set. When a node names the leader, the client goes there at once.
//!   After most other errors it tries the next node, with exponential backoff. It tracks one node
//!   for reads and one for writes, so a node that wrongly serves reads keeps getting them, and its
//!   bug stays visible.
//! - [`super::errors`] defines when a failure is definite.

mod attempt;
#[cfg(test)]
mod tests;

use labrys_raft::ReadMode;

use super::errors::{AttemptError, ClientError};
use crate::machine::{Command, SessionId, WriteId};
use crate::security::Security;
use crate::server::ClientRequest;

pub use attempt::{Action, Attempt, Event, Reply, Request, RequestId, Success};

/// Maximum known nodes, including those learned from leader hints.
const MAX_NODES: usize = 64;
/// Initial retry backoff. It doubles after each failure.
const FIRST_BACKOFF_MS: u64 = 5;
/// Upper bound on the retry backoff.
const MAX_BACKOFF_MS: u64 = 50;

/// Client configuration.
#[derive(Clone, Debug)]
pub struct ClientOptions {
    /// Timeout of each attempt.
    pub attempt_timeout_ms: u64,
    /// The session id, which must be unique over the cluster's lifetime. Random if `None`.
    pub session: Option<u128>,
    /// Credentials, used by the transport.
    pub security: Security,
    /// How reads are served. With `Follower` and `Local`, any node can serve them, so they normally
    /// go to the preferred node.
    pub read_mode: ReadMode,
    /// Whether each operation starts at the preferred node instead of the node that served the
    /// previous operation.
    pub begins_at_preferred: bool,
}

impl Default for ClientOptions {
    fn default() -> Self {
        ClientOptions {
            attempt_timeout_ms: 1000,
            session: None,
            security: Security::default(),
            read_mode: ReadMode::ReadIndex,
            begins_at_preferred: false,
        }
    }
}

#[derive(Debug)]
enum Phase {
    Sent { request: RequestId, node: usize, deadline_ms: u64 },
    Waiting { until_ms: u64 },
}

#[derive(Debug)]
struct Running {
    request: Request,
    deadline_ms: u64,
    phase: Phase,
    attempts: u32,
    /// Redirections since the last backoff.
    hops: usize,
    backoff_ms: u64,
    /// Whether an earlier attempt may have taken effect.
    in_doubt: bool,
    last_error: (AttemptError, String),
}

impl Running {
    fn is_read(&self) -> bool {
        matches!(self.request, Request::Read(_))
    }

    /// Membership changes and transfers are not deduplicated, so they cannot be retried after an
    /// attempt whose outcome is unknown.
    fn is_retryable(&self) -> bool {
        !self.in_doubt || matches!(self.request, Request::Read(_) | Request::Write(_))
    }
}

/// The client's state machine.
#[derive(Debug)]
pub struct ClientLogic {
    nodes: Vec<String>,
    preferred: usize,
    options: ClientOptions,
    session: SessionId,
    established: bool,
    sequence: u64,
    next_request: u64,
    read_node: usize,
    write_node: usize,
    last_node: Option<usize>,
    retried_writes: u64,
    running: Option<Running>,
}

impl ClientLogic {
    /// Creates a client that tries `nodes[preferred % nodes.len()]` first. Panics if `nodes` is
    /// empty.
    pub fn new(
        nodes: Vec<String>,
        preferred: usize,
        session: SessionId,
        options: ClientOptions,
    ) -> ClientLogic {
        assert!(!nodes.is_empty(), "a client needs a node");
        let preferred = preferred % nodes.len();
        ClientLogic {
            nodes,
            preferred,
            options,
            session,
            established: false,
            sequence: 0,
            next_request: 1,
            read_node: preferred,
            write_node: preferred,
            last_node: None,
            retried_writes: 0,
            running: None,
        }
    }

    /// Returns the addresses of the known nodes. A node's position is its index in this list.
    pub fn nodes(&self) -> &[String] {
        &self.nodes
    }

    /// Returns the position of the node that the most recent attempt was sent to.
    pub fn last_node(&self) -> Option<usize> {
        self.last_node
    }

    /// Returns how often a write was retried after an indefinite error. These retries exercise the
    /// store's deduplication.
    pub fn retried_writes(&self) -> u64 {
        self.retried_writes
    }

    /// Starts an operation that completes by `deadline_ms`. If another operation is still running,
    /// it is cancelled: it gets no `Action::Complete`, and its sequence number is not reused.
    pub fn begin(
        &mut self,
        now_ms: u64,
        request: Request,
        deadline_ms: u64,
        actions: &mut Vec<Action>,
    ) {
        if let Some(Running { phase: Phase::Sent { node, .. }, .. }) = self.running.take() {
            actions.push(Action::Abandon { node });
        }
        if let Request::Write(_) = request {
            self.sequence += 1;
        }
        if self.options.begins_at_preferred {
            (self.read_node, self.write_node) = (self.preferred, self.preferred);
        }
        self.running = Some(Running {
            request,
            deadline_ms,
            phase: Phase::Waiting { until_ms: now_ms },
            attempts: 0,
            hops: 0,
            backoff_ms: FIRST_BACKOFF_MS,
            in_doubt: false,
            last_error: (AttemptError::NotSent, "no time was left".to_owned()),
        });
        self.handle(now_ms, Event::Tick, actions);
    }

    /// Returns the time of the next required tick, if an operation is running.
    pub fn wake_at_ms(&self) -> Option<u64> {
        self.running.as_ref().map(|running| match running.phase {
            Phase::Sent { deadline_ms, .. } => deadline_ms,
            Phase::Waiting { until_ms } => until_ms.min(running.deadline_ms),
        })
    }

    /// Handles an event and appends the resulting actions.
    pub fn handle(&mut self, now_ms: u64, event: Event, actions: &mut Vec<Action>) {
        let Some(mut running) = self.running.take() else { return };
        let done = match event {
            Event::Tick => self.tick(now_ms, &mut running, actions),
            Event::Reply { request, reply } => match running.phase {
                Phase::Sent { request: expected, node, .. } if expected == request => {
                    self.on_reply(now_ms, &mut running, node, reply, actions)
                }
                // A late reply to an abandoned attempt.
                Phase::Sent { .. } | Phase::Waiting { .. } => None,
            },
        };
        match done {
            Some(result) => actions.push(Action::Complete(result)),
            None => self.running = Some(running),
        }
    }

    fn tick(
        &mut self,
        now_ms: u64,
        running: &mut Running,
        actions: &mut Vec<Action>,
    ) -> Option<Result<Success, ClientError>> {
        match running.phase {
            Phase::Sent { deadline_ms, .. } if now_ms < deadline_ms => None,
            Phase::Sent { node, .. } => {
                actions.push(Action::Abandon { node });
                self.failed(
                    now_ms,
                    running,
                    node,
                    AttemptError::Timeout,
                    "no answer in time".to_owned(),
                )
            }
            Phase::Waiting { .. } if now_ms >= running.deadline_ms => Some(Err(failure(running))),
            Phase::Waiting { until_ms } if now_ms < until_ms => None,
            Phase::Waiting { .. } => {
                self.send(now_ms, running, actions);
                None
            }
        }
    }

    fn send(&mut self, now_ms: u64, running: &mut Running, actions: &mut Vec<Action>) {
        let request = RequestId(self.next_request);
        self.next_request += 1;
        running.attempts += 1;
        let timeout_ms = self.options.attempt_timeout_ms.min(running.deadline_ms - now_ms).max(1);
        let node = *self.node_for(running.is_read());
        self.last_node = Some(node);
        let body = match &running.request {
            Request::Read(query) => ClientRequest::Read(query.clone(), self.options.read_mode),
            Request::Write(operation) => {
                self.retried_writes += u64::from(running.in_doubt);
                let write_id = WriteId {
                    session: self.session,
                    sequence: self.sequence,
                    established: self.established,
                };
                ClientRequest::Write(Command { write_id, operation: operation.clone() })
            }
            Request::Change(change) => ClientRequest::Change(change.clone()),
            Request::Transfer(target) => ClientRequest::Transfer(*target),
        };
        running.phase = Phase::Sent { request, node, deadline_ms: now_ms + timeout_ms };
        actions.push(Action::Send(Attempt { request, node, body, timeout_ms }));
    }

    fn on_reply(
        &mut self,
        now_ms: u64,
        running: &mut Running,
        node: usize,
        reply: Reply,
        actions: &mut Vec<Action>,
    ) -> Option<Result<Success, ClientError>> {
        match reply {
            Reply::Ok(success) if success.matches(&running.request) => {
                self.established |= success.proves_session();
                Some(Ok(success))
            }
            Reply::Ok(success) => {
                actions.push(Action::Abandon { node });
                let detail = format!("the reply does not match the request: {success:?}");
                self.failed(now_ms, running, node, AttemptError::MismatchedReply, detail)
            }
            Reply::NotLeader { address, .. } => {
                self.redirected(now_ms, running, node, address, actions)
            }
            Reply::Failed { error, detail } => {
                if loses_connection(error) {
                    actions.push(Action::Abandon { node });
                }
                self.failed(now_ms, running, node, error, detail)
            }
        }
    }

    /// Returns the position of `address`. An unknown address is added, because the cluster may have
    /// grown. Returns `None` if the address is unknown and the list is full.
    fn position_of(&mut self, address: &str) -> Option<usize> {
        if self.nodes.len() < MAX_NODES && !self.nodes.iter().any(|known| known == address) {
            self.nodes.push(address.to_owned());
        }
        self.nodes.iter().position(|known| known == address)
    }

    fn redirected(
        &mut self,
        now_ms: u64,
        running: &mut Running,
        node: usize,
        address: Option<String>,
        actions: &mut Vec<Action>,
    ) -> Option<Result<Success, ClientError>> {
        let hinted = address.as_ref().and_then(|address| self.position_of(address));
        let detail = match &address {
            Some(address) => format!("{} names {address} as the leader", self.nodes[node]),
            None => format!("{} knows no leader", self.nodes[node]),
        };
        let (Some(leader), true) =
            (hinted.filter(|leader| *leader != node), running.hops < self.nodes.len())
        else {
            return self.failed(now_ms, running, node, AttemptError::NotLeader, detail);
        };
        running.hops += 1;
        running.last_error = (AttemptError::NotLeader, detail);
        *self.node_for(running.is_read()) = leader;
        if now_ms >= running.deadline_ms {
            return Some(Err(failure(running)));
        }
        self.send(now_ms, running, actions);
        None
    }

    /// Handles a failed attempt by failing the operation or scheduling a retry.
    fn failed(
        &mut self,
        now_ms: u64,
        running: &mut Running,
        node: usize,
        error: AttemptError,
        detail: String,
    ) -> Option<Result<Success, ClientError>> {
        running.last_error = (error, detail);
        running.in_doubt |= !error.is_definite();
        if matches!(error, AttemptError::SessionExpired | AttemptError::SequencePassed) {
            self.renew_session();
        }
        if is_final(error) || !running.is_retryable() || now_ms >= running.deadline_ms {
            return Some(Err(failure(running)));
        }
        if !stays_with_node(error) {
            *self.node_for(running.is_read()) = (node + 1) % self.nodes.len();
        }
        running.hops = 0;
        running.phase = Phase::Waiting { until_ms: now_ms + running.backoff_ms };
        running.backoff_ms = (running.backoff_ms * 2).min(MAX_BACKOFF_MS);
        None
    }

    fn node_for(&mut self, is_read: bool) -> &mut usize {
        if is_read { &mut self.read_node } else { &mut self.write_node }
    }

    /// Starts a new session. Its id is a hash of the old id, so it is as unlikely to collide as a
    /// random id.
    fn renew_session(&mut self) {
        self.session = SessionId(xxhash_rust::xxh3::xxh3_128(&self.session.0.to_le_bytes()));
        self.established = false;
    }
}

fn failure(running: &Running) -> ClientError {
    let (error, detail) = running.last_error.clone();
    // A read changes nothing, so its failure is always definite.
    let definite = running.is_read() || (!running.in_doubt && error.is_definite());
    ClientError { definite, error, detail, attempts: running.attempts }
}

/// Returns whether a retry would fail in the same way.
fn is_final(error: AttemptError) -> bool {
    matches!(
        error,
        AttemptError::SessionExpired
            | AttemptError::SequencePassed
            | AttemptError::ReplyForgotten
            | AttemptError::TooLarge
            | AttemptError::NoSpace
            | AttemptError::Malformed
            | AttemptError::Unauthenticated
    )
}

/// Returns whether to retry on the same node.
fn stays_with_node(error: AttemptError) -> bool {
    matches!(
        error,
        AttemptError::Overloaded
            | AttemptError::Superseded
            | AttemptError::DeadlineExpired
            | AttemptError::Transferring
            | AttemptError::NotYet
            | AttemptError::LeaseOver
    )
}

/// Returns whether the connection should be dropped after this error.
fn loses_connection(error: AttemptError) -> bool {
    matches!(
        error,
        AttemptError::CannotConnect
            | AttemptError::ConnectionLost
            | AttemptError::Timeout
            | AttemptError::MismatchedReply
            | AttemptError::Status
    )
}
