//! Serves etcd's v3 API, by translating its requests to those of the state machine.
//!
//! etcd's clients expect any node to serve any request. So a follower forwards writes to the
//! leader, and serves reads after asking it for the commit index. These clients have no sessions,
//! so a write is sent again only if it has certainly not been executed.

mod cluster;
mod errors;
mod kv;
mod leases;
mod ranges;
mod watch;

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use labrys_raft::ReadMode;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::ClientRequest;
use super::node_loop::NodeLoop;
use super::services::Services;
use crate::api::TimedRequest;
use crate::api::etcd::ResponseHeader;
use crate::api::limits::check;
use crate::client::logic::Reply;
use crate::client::transport::{Connection, Remote, from_status};
use crate::client::{AttemptError, Success};
use crate::lock;
use crate::machine::{Command, Machine, Operation, Query, Reading, Revision, WriteId, Written};

/// etcd's own limits, with its default options.
const TIMEOUT: Duration = Duration::from_secs(7);
pub const MAX_MESSAGE_BYTES: usize = 2 * 1024 * 1024;

/// A small part of an election.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A stream whose client [needs a leader](needs_leader) ends after so long without one, as in etcd.
const MAX_LEADERLESS: Duration = Duration::from_secs(3);

type Answer<T> = Result<Response<T>, Status>;

#[derive(Clone)]
pub struct Etcd {
    node: Arc<Services>,
    /// The address of the leader to which the last write went, and the connection.
    leader: Arc<Mutex<Option<(String, Connection)>>>,
    backups: Arc<Semaphore>,
}

impl Etcd {
    pub fn new(node: Services) -> Etcd {
        Etcd {
            node: Arc::new(node),
            leader: Arc::default(),
            backups: Arc::new(Semaphore::new(cluster::MAX_BACKUPS)),
        }
    }

    /// Refuses a call at once if its client needs a leader, and this node knows none.
    pub fn admit(&self, call: Request<()>) -> Result<Request<()>, Status> {
        if needs_leader(&call) && self.node.handle.leadership().leader.is_none() {
            return Err(errors::no_leader());
        }
        Ok(call)
    }

    fn header(&self, revision: Revision) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.node.cluster.get().unwrap_or(0),
            member_id: self.node.id.0,
            revision: revision.0.cast_signed(),
            raft_term: self.node.handle.leadership().term,
        }
    }

    /// Looks at this node's view of Raft, which may be stale.
    async fn inspect<T: Send + 'static>(
        &self,
        look: impl FnOnce(&mut NodeLoop) -> T + Send + 'static,
    ) -> Result<(ResponseHeader, T), Status> {
        let seen =
            self.node.handle.inspect(|node| (node.replica().progress().revision, look(node)));
        let (revision, seen) = seen.await.ok_or_else(errors::stopped)?;
        Ok((self.header(revision), seen))
    }

    /// Looks at this node's state machine, which may be stale.
    async fn inspect_state<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Machine) -> T + Send + 'static,
    ) -> Result<(ResponseHeader, T), Status> {
        let seen = self
            .node
            .handle
            .inspect_state(|state| (state.machine().revision(), look(state.machine())));
        let (revision, seen) = seen.await.ok_or_else(errors::stopped)?;
        Ok((self.header(revision), seen))
    }

    /// Waits until this node has applied all writes that have been acknowledged.
    async fn catch_up(&self) -> Result<(), Status> {
        self.read(Query::Revision, ReadMode::ReadIndex).await.map(drop)
    }

    async fn read(&self, query: Query, mode: ReadMode) -> Result<Reading, Status> {
        match self.perform(ClientRequest::Read(query, mode)).await? {
            Success::Read(reading) => Ok(reading),
            _ => Err(errors::mismatch()),
        }
    }

    async fn write(&self, operation: Operation) -> Result<Written, Status> {
        match self
            .perform(ClientRequest::Write(Command { write_id: WriteId::NONE, operation }))
            .await?
        {
            Success::Written(written) => Ok(written),
            _ => Err(errors::mismatch()),
        }
    }

    async fn perform(&self, request: ClientRequest) -> Result<Success, Status> {
        let arrived = Instant::now();
        let deadline = arrived + TIMEOUT;
        let attempts = async {
            loop {
                let reply = self.attempt(&request, deadline).await;
                if !should_retry(&request, &reply) {
                    return reply;
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        let reply = match check(&request) {
            Ok(()) => tokio::time::timeout(TIMEOUT, attempts)
                .await
                .unwrap_or_else(|_| Reply::failed(AttemptError::Timeout, "")),
            Err(refused) => refused,
        };
        self.node.requests.count(&reply, arrived.elapsed());
        errors::success_of(reply)
    }

    async fn attempt(&self, request: &ClientRequest, deadline: Instant) -> Reply {
        let Services { handle, addresses, .. } = &*self.node;
        let reply =
            handle.request(request.clone(), deadline).await.with_address(|node| addresses.of(node));
        let Reply::NotLeader { address: Some(leader), .. } = reply else { return reply };
        if let ClientRequest::Read(query, _) = request {
            return handle
                .request(ClientRequest::Read(query.clone(), ReadMode::Follower), deadline)
                .await;
        }
        let mut reply = self.forward(request.clone(), leader, deadline).await;
        let _reservation = handle.reply_memory.admit(&mut reply);
        // As in etcd, the node that has acknowledged a write shows it to stale reads, and not to
        // later watches.
        if let Reply::Ok(Success::Written(written)) = &reply {
            // The read brings the commit index sooner than the next heartbeat would.
            if !handle.has_applied(written.index) {
                handle
                    .request(ClientRequest::Read(Query::Revision, ReadMode::Follower), deadline)
                    .await;
            }
            handle.await_applied(written.index).await;
        }
        reply
    }

    async fn forward(&self, request: ClientRequest, leader: String, deadline: Instant) -> Reply {
        let Some(mut connection) = self.connection_to(leader) else {
            return Reply::failed(AttemptError::CannotConnect, "the leader's address is invalid");
        };
        let left = deadline.saturating_duration_since(Instant::now());
        let mut call = Request::new(TimedRequest { request, timeout_ms: left.as_millis() as u64 });
        self.node.cluster.insert_into(call.metadata_mut());
        connection.ask(call).await.map_or_else(|status| from_status(&status), Response::into_inner)
    }

    fn connection_to(&self, address: String) -> Option<Connection> {
        let mut leader = lock(&self.leader);
        if leader.as_ref().is_none_or(|(known, _)| *known != address) {
            let connection = Remote::new(&address, &self.node.security).ok()?.connect_lazily();
            *leader = Some((address, connection));
        }
        leader.as_ref().map(|(_, connection)| connection.clone())
    }
}

/// Returns whether the client would rather try another node than wait at one that is cut off. Go's
/// `WithRequireLeader` says so.
fn needs_leader<T>(call: &Request<T>) -> bool {
    call.metadata().get("hasleader").is_some_and(|value| value == "true")
}

/// Returns whether a change of the leader has made an attempt fail, and it has had no effect.
fn should_retry(request: &ClientRequest, reply: &Reply) -> bool {
    use AttemptError::{CannotConnect, LeadershipLost, Superseded, Transferring};
    match reply {
        Reply::NotLeader { .. }
        | Reply::Failed { error: CannotConnect | Superseded | Transferring, .. } => true,
        Reply::Failed { error: LeadershipLost, .. } => matches!(request, ClientRequest::Read(..)),
        Reply::Failed { .. } | Reply::Ok(_) => false,
    }
}
