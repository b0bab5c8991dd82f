//! gRPC in, gRPC out: checks requests, hands them to the node loop, translates answers.
//!
//! A watch is a task that asks the node for what has changed since the revision that it has got to. Nothing is kept for a watcher but
//! that revision and one batch on its way, so a slow one costs no memory, whatever happens. What it costs is time: when the compaction
//! of old revisions overtakes it, it is told so, with the first revision that is still there, and that is the end of the watch.

use std::sync::Arc;
use std::time::{Duration, Instant};

use labrys_raft::{LogIndex, Message, NodeId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::TlsConnectInfo;
use tonic::{Request, Response, Status, Streaming};

use super::addresses::Addresses;
use super::connections::{Class, Usage};
use super::disk_thread::DiskQueue;
use super::failpoints::{FailpointCommand, Failpoints, PointStatus};
use super::links;
use super::metrics::Answered;
use super::node_loop::NodeHandle;
use crate::api::limits::check;
use crate::api::node_server::Node;
use crate::api::{NodeStatus, SnapshotTaken, TimedRequest, WatchReply, WatchRequest};
use crate::client::logic::Reply;
use crate::machine::Revision;
use crate::options::FAILPOINTS_VARIABLE;
use crate::security::Security;

/// No request waits for longer than this, whatever it says.
const LONGEST_WAIT_MS: u64 = 3_600_000;
/// Most bytes of keys and values in a batch of a watch, though at least one revision.
const BATCH_BYTES: usize = 256 * 1024;
/// Most revisions looked at for a batch.
const BATCH_REVISIONS: usize = 1024;
/// A watcher that is told of nothing is told how far it has got after so many revisions.
const PROGRESS_REVISIONS: u64 = 1024;

/// What a node answers with.
#[derive(Clone)]
pub struct Services {
    pub handle: NodeHandle,
    pub addresses: Addresses,
    pub disk: Arc<DiskQueue>,
    pub answered: Arc<Answered>,
    /// What takes commands, if this node does.
    pub failpoints: Option<Arc<Failpoints>>,
    pub security: Arc<Security>,
}

fn shutting_down() -> Status {
    Status::unavailable("the node is too busy or shutting down")
}

impl Services {
    /// Checks that the caller has a peer's credentials, and then records its address.
    fn admit_peer<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let introduction = links::introduction(request.metadata());
        // A known address takes precedence over the one that the caller claims.
        let address = introduction.clone().map(|(peer, claimed)| self.addresses.of(peer).unwrap_or(claimed));
        let tls = request.extensions().get::<TlsConnectInfo<Arc<Usage>>>();
        let certificates = tls.and_then(TlsConnectInfo::peer_certs).unwrap_or_default();
        self.security.admit_peer(request.metadata(), &certificates, address.as_deref())?;
        if let Some((peer, claimed)) = introduction {
            self.addresses.learn_introduced(peer, &claimed);
        }
        Ok(())
    }

    /// Sends what changes, until the watcher or the node has gone, or what comes next is compacted.
    async fn send_changes(
        &self,
        asked: WatchRequest,
        sender: &mpsc::Sender<Result<WatchReply, Status>>,
    ) -> Option<()> {
        let mut revisions = self.handle.revisions();
        let mut next = self.handle.look(move |node| node.replica().watch_from(asked.from)).await?;
        // Told at once where it begins, so that it can be resumed from there.
        let mut reported: Option<Revision> = None;
        loop {
            revisions.borrow_and_update();
            let range = asked.range.clone();
            let changes = self.handle.look(move |node| {
                node.replica().machine().changes(next, &range, BATCH_REVISIONS, BATCH_BYTES)
            });
            let batch = match changes.await? {
                Err(first) => return sender.send(Ok(WatchReply::Compacted { first })).await.ok(),
                Ok(batch) => batch,
            };
            let through = batch.through;
            let is_caught_up = through < next;
            let is_due =
                reported.is_none_or(|reported| through.0 >= reported.0.saturating_add(PROGRESS_REVISIONS));
            if !batch.revisions.is_empty() || is_due {
                sender.send(Ok(WatchReply::Changes(batch))).await.ok()?;
                reported = Some(through);
            }
            next = through.next();
            if is_caught_up {
                tokio::select! {
                    changed = revisions.changed() => changed.ok()?,
                    () = sender.closed() => return None,
                }
            }
        }
    }
}

#[tonic::async_trait]
impl Node for Services {
    async fn ask(&self, request: Request<TimedRequest>) -> Result<Response<Reply>, Status> {
        let TimedRequest { request, timeout_ms } = request.into_inner();
        let arrived = Instant::now();
        let deadline = arrived + Duration::from_millis(timeout_ms.min(LONGEST_WAIT_MS));
        let reply = match check(&request) {
            Ok(()) => {
                self.handle.request(request, deadline).await.with_address(|node| self.addresses.of(node))
            }
            Err(refused) => refused,
        };
        self.answered.count(&reply, arrived.elapsed());
        Ok(Response::new(reply))
    }

    type WatchStream = ReceiverStream<Result<WatchReply, Status>>;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        // One batch waits at most, while the one before is being sent.
        let (sender, replies) = mpsc::channel(1);
        let services = self.clone();
        tokio::spawn(async move { services.send_changes(request.into_inner(), &sender).await });
        Ok(Response::new(ReceiverStream::new(replies)))
    }

    /// A peer begins a stream of messages. A node that knows no configuration yet learns from this where to answer.
    async fn deliver(&self, request: Request<Streaming<Vec<Message>>>) -> Result<Response<()>, Status> {
        self.admit_peer(&request)?;
        let usage = request.extensions().get::<Arc<Usage>>().cloned();
        let record_use = || usage.iter().for_each(|usage| usage.record(Class::Peer));
        record_use();
        let mut batches = request.into_inner();
        while let Some(messages) = batches.message().await? {
            record_use();
            if !self.handle.deliver(messages) {
                return Err(shutting_down());
            }
        }
        Ok(Response::new(()))
    }

    async fn status(&self, request: Request<Option<u64>>) -> Result<Response<NodeStatus>, Status> {
        let digest_at_index = request.into_inner().map(LogIndex);
        let look = self.handle.look(move |node| node.status(digest_at_index));
        let mut status = look.await.ok_or_else(shutting_down)?;
        status.leader_address = status.leader.and_then(|leader| self.addresses.of(NodeId(leader)));
        Ok(Response::new(status))
    }

    async fn take_snapshot(&self, request: Request<bool>) -> Result<Response<SnapshotTaken>, Status> {
        let index = self.handle.take_snapshot().await.ok_or_else(shutting_down)?.0;
        if request.into_inner() {
            self.disk.shrink().await.map_err(|_| shutting_down())?;
        }
        Ok(Response::new(SnapshotTaken { index, log_bytes: self.disk.log_bytes() }))
    }

    /// Nothing here waits for the node's own thread: it may be the one that pauses.
    async fn failpoints(
        &self,
        request: Request<FailpointCommand>,
    ) -> Result<Response<Vec<PointStatus>>, Status> {
        let failpoints = self.failpoints.as_ref().ok_or_else(|| {
            Status::failed_precondition(format!(
                "this node takes no commands for failpoints: it was not started with --failpoints and {FAILPOINTS_VARIABLE}=1"
            ))
        })?;
        failpoints.execute(request.into_inner());
        Ok(Response::new(failpoints.list()))
    }
}
