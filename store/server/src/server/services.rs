//! The gRPC handlers. They validate requests and pass them to the node loop.

use std::sync::Arc;
use std::time::{Duration, Instant};

use labrys_raft::{Change, LogIndex, Message, NodeId};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::ClientRequest;
use super::addresses::Addresses;
use super::cluster_id::ClusterId;
use super::connections::{Class, Usage};
use super::disk_thread::DiskQueue;
use super::failpoints::{FailpointCommand, Failpoints, PointStatus};
use super::feed::{Feed, PROGRESS_INTERVAL};
use super::links;
use super::metrics::RequestMetrics;
use super::node_loop::NodeHandle;
use super::oracle::OracleService;
use crate::api::limits::check;
use crate::api::node_server::Node;
use crate::api::{Answer, NodeStatus, SnapshotTaken, TimedRequest, WatchReply, WatchRequest};
use crate::client::AttemptError;
use crate::client::logic::Reply;
use crate::machine::ChangeBatch;
use crate::options::FAILPOINTS_VARIABLE;
use crate::percolator::Timestamp;
use crate::security::Security;

/// Upper bound on a request's timeout.
const MAX_TIMEOUT_MS: u64 = 3_600_000;

/// The state shared by the handlers.
#[derive(Clone)]
pub struct Services {
    pub id: NodeId,
    pub cluster: Arc<ClusterId>,
    pub handle: NodeHandle,
    pub addresses: Addresses,
    pub disk: Arc<DiskQueue>,
    pub requests: Arc<RequestMetrics>,
    pub oracle: Arc<OracleService>,
    /// `None` unless failpoints are enabled.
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
        let address =
            introduction.clone().map(|(peer, claimed)| self.addresses.of(peer).unwrap_or(claimed));
        self.security.admit_peer(request, address.as_deref())?;
        self.cluster.admit_peer(request.metadata())?;
        if let Some((peer, claimed)) = introduction {
            self.addresses.learn_introduced(peer, &claimed);
        }
        Ok(())
    }

    /// Waits until a majority of the voters after a change has shown that it is up. A node that has
    /// just died would still count otherwise.
    async fn await_confirmation(&self, change: &Change, deadline: Instant) -> Result<(), Reply> {
        /// A small part of the interval between heartbeats.
        const POLL_INTERVAL: Duration = Duration::from_millis(5);
        let stopped = || Reply::failed(AttemptError::ShuttingDown, "the node is shutting down");
        let since_ms =
            self.handle.inspect(|node| node.status().uptime_ms).await.ok_or_else(stopped)?;
        let is_in_doubt = |change: Change| {
            self.handle.inspect(move |node| {
                let replica = node.replica();
                replica
                    .raft()
                    .is_in_doubt(&change, since_ms)
                    .map_err(|reason| replica.refusal(reason))
            })
        };
        while Instant::now() < deadline
            && is_in_doubt(change.clone()).await.ok_or_else(stopped)??
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The error is the reply to a request that must not be submitted.
    async fn admit(&self, request: &ClientRequest, deadline: Instant) -> Result<(), Reply> {
        check(request)?;
        if let ClientRequest::Change(change) = request {
            self.await_confirmation(change, deadline).await?;
        }
        Ok(())
    }

    /// Streams changes until the watcher disconnects, the node stops, or the next revision is
    /// compacted.
    async fn send_changes(
        mut feed: Feed,
        request: WatchRequest,
        room: OwnedSemaphorePermit,
        sender: &mpsc::Sender<Result<WatchReply, Status>>,
    ) -> Option<()> {
        feed.add(0, request.range, request.from, false, room).await?;
        let mut reported = None;
        loop {
            // The first batch is sent even if it is empty, so that the watcher has a revision to
            // resume from.
            let batch = tokio::select! {
                next = feed.next() => match next? {
                    (_, Ok(batch)) if batch.revisions.is_empty() && reported.is_some() => continue,
                    (_, Ok(batch)) => batch,
                    (_, Err(first)) => {
                        return sender.send(Ok(WatchReply::Compacted { first })).await.ok();
                    }
                },
                () = tokio::time::sleep(PROGRESS_INTERVAL) => match feed.through() {
                    Some(through) if Some(through) > reported => {
                        ChangeBatch { revisions: Vec::new(), through }
                    }
                    Some(_) | None => continue,
                },
                () = sender.closed() => return None,
            };
            reported = Some(batch.through);
            sender.send(Ok(WatchReply::Changes(batch))).await.ok()?;
            // See `Feed::next`.
            sender.reserve().await.ok()?;
        }
    }
}

#[tonic::async_trait]
impl Node for Services {
    async fn ask(&self, request: Request<TimedRequest>) -> Result<Response<Reply>, Status> {
        self.cluster.admit(request.metadata())?;
        let TimedRequest { request, timeout_ms } = request.into_inner();
        let arrived = Instant::now();
        let deadline = arrived + Duration::from_millis(timeout_ms.min(MAX_TIMEOUT_MS));
        let reply = match self.admit(&request, deadline).await {
            Ok(()) => self.handle.request(request, deadline).await,
            Err(refused) => refused,
        };
        let reply = reply.with_address(|node| self.addresses.of(node));
        self.requests.count(&reply, arrived.elapsed());
        Ok(Response::new(reply))
    }

    type WatchStream = ReceiverStream<Result<WatchReply, Status>>;

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let room = self
            .handle
            .sleepers
            .reserve(&request.get_ref().range)
            .map_err(Status::resource_exhausted)?;
        // At most one batch is buffered while the previous one is sent.
        let (sender, replies) = mpsc::channel(1);
        let feed = Feed::new(self.handle.clone(), Usage::of(request.extensions()));
        tokio::spawn(
            async move { Self::send_changes(feed, request.into_inner(), room, &sender).await },
        );
        Ok(Response::new(ReceiverStream::new(replies)))
    }

    /// Receives a peer's stream of Raft messages.
    async fn deliver(
        &self,
        request: Request<Streaming<Vec<Message>>>,
    ) -> Result<Response<()>, Status> {
        self.admit_peer(&request)?;
        let usage = Usage::of(request.extensions());
        usage.record(Class::Peer);
        let mut batches = request.into_inner();
        while let Some(messages) = batches.message().await? {
            usage.record(Class::Peer);
            if !self.handle.deliver(messages) {
                return Err(shutting_down());
            }
        }
        Ok(Response::new(()))
    }

    async fn status(&self, request: Request<Option<u64>>) -> Result<Response<NodeStatus>, Status> {
        let mut status =
            self.handle.inspect(|node| node.status()).await.ok_or_else(shutting_down)?;
        if let Some(index) = request.into_inner() {
            let digest =
                self.handle.inspect_state(move |state| state.machine().digest(LogIndex(index)));
            status.digest_at_index = digest.await.ok_or_else(shutting_down)?;
        }
        status.leader_address = status.leader.and_then(|leader| self.addresses.of(NodeId(leader)));
        Ok(Response::new(status))
    }

    async fn take_snapshot(
        &self,
        request: Request<bool>,
    ) -> Result<Response<SnapshotTaken>, Status> {
        let index = self.handle.take_snapshot().await.ok_or_else(shutting_down)?.0;
        if request.into_inner() {
            self.disk.shrink().await.map_err(|_| shutting_down())?;
        }
        Ok(Response::new(SnapshotTaken { index, log_bytes: self.disk.log_bytes() }))
    }

    async fn timestamps(&self, count: Request<u32>) -> Result<Response<Answer<Timestamp>>, Status> {
        // A caller that gives up cancels the call, which releases the oracle.
        let deadline = Instant::now() + Duration::from_millis(MAX_TIMEOUT_MS);
        Ok(Response::new(self.oracle.allocate(&self.handle, count.into_inner(), deadline).await))
    }

    /// Does not involve the node loop, which may be paused at a failpoint.
    async fn failpoints(
        &self,
        request: Request<FailpointCommand>,
    ) -> Result<Response<Vec<PointStatus>>, Status> {
        let failpoints = self.failpoints.as_ref().ok_or_else(|| {
            Status::failed_precondition(format!(
                "failpoints are disabled: this node was not started with --failpoints and \
                 {FAILPOINTS_VARIABLE}=1"
            ))
        })?;
        failpoints.execute(request.into_inner());
        Ok(Response::new(failpoints.list()))
    }
}
