//! The gateway of the sharded store: a gRPC service that runs the [`Coordinator`] for clients. It
//! has no durable state, and any request of a transaction may go to any gateway.
//!
//! - `begin`: returns a timestamp, to use as a snapshot or as a unique id
//! - `read`: returns a page of a range at a snapshot
//! - `commit`: writes atomically, unless a written key has changed since the snapshot
//!
//! [`crate::client::GatewayClient`] is the client.

mod backend;

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};
use tracing::{debug, info};

use crate::api::gateway_server::{self, GatewayServer};
use crate::api::limits::MAX_MESSAGE_BYTES;
use crate::api::{CommitRequest, ReadRequest};
use crate::client::AddressError;
use crate::client::transport::chain;
use crate::percolator::coordinator::{Cluster as _, Coordinator, Settings};
use crate::percolator::{Error, Page, Timestamp};
use crate::security::Security;
use crate::server::clock::Clock;
use crate::server::connections::{self, Connections, Listener};
use backend::{Backend, Call};

/// Timeout of one round of garbage collection.
const COLLECTION_TIMEOUT_MS: u64 = 10_000;
/// How often the collector reads the clock.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The configuration of a gateway.
#[derive(Clone, Debug)]
pub struct GatewayOptions {
    /// The addresses of the oracle's nodes.
    pub oracle: Vec<String>,
    /// The addresses of each shard's nodes. There must be one more shard than there are keys in
    /// `settings.splits`.
    pub shards: Vec<Vec<String>>,
    /// The settings of the transaction protocol.
    pub settings: Settings,
    /// How long to wait for one node before trying the next.
    pub attempt_timeout_ms: u64,
    /// Credentials, used both to serve clients and to connect to the oracle and the shards.
    pub security: Security,
    /// The clock for deadlines and the interval of garbage collection.
    pub clock: Clock,
}

/// A gateway.
#[derive(Clone)]
pub struct Gateway(Arc<Backend>);

impl Gateway {
    /// Creates a gateway on the current tokio runtime. It connects on first use.
    pub fn new(options: GatewayOptions) -> Result<Gateway, AddressError> {
        Backend::new(options).map(Arc::new).map(Gateway)
    }

    /// Serves clients and collects garbage until an error occurs.
    pub async fn serve(self, socket: TcpListener) -> Result<(), String> {
        let security = self.0.options.security.clone();
        let mut server = security.server().map_err(|error| chain(&error))?;
        // Clients get half of the usual connection limit. The other half is left for the gateway's
        // own connections to the shards.
        let limit = connections::default_limit().map_err(|error| chain(&error))?.div_ceil(2);
        let listener = Listener { socket, connections: Connections::new(limit) };
        let service = GatewayServer::new(self.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let service = InterceptedService::new(service, move |call| {
            connections::admit_client(&security, call)
        });
        tokio::select! {
            ended = server.add_service(service).serve_with_incoming(listener.incoming()) => {
                ended.map_err(|error| chain(&error))
            }
            () = self.collect_garbage() => Ok(()),
        }
    }

    fn coordinator(&self, timeout_ms: u64) -> Coordinator<'_, Call> {
        Coordinator { cluster: Call::new(&self.0, timeout_ms), settings: &self.0.options.settings }
    }

    /// Runs a round of garbage collection every `retention_ms / 2`. Every gateway does this, which
    /// is safe even if their rounds overlap.
    async fn collect_garbage(&self) {
        let GatewayOptions { clock, settings, .. } = &self.0.options;
        let mut due_ms = settings.retention_ms / 2;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if clock.elapsed_ms() >= due_ms {
                match self.coordinator(COLLECTION_TIMEOUT_MS).collect_garbage().await {
                    Ok(safe_point) => {
                        info!(
                            event = "collected",
                            safe_point = safe_point.0,
                            "collected old versions"
                        )
                    }
                    Err(error) => debug!(%error, "garbage collection is postponed"),
                }
                due_ms = clock.elapsed_ms().saturating_add(settings.retention_ms / 2);
            }
        }
    }
}

type Answer<T> = Result<Response<Result<T, Error>>, Status>;

#[tonic::async_trait]
impl gateway_server::Gateway for Gateway {
    async fn begin(&self, timeout_ms: Request<u64>) -> Answer<Timestamp> {
        Ok(Response::new(Call::new(&self.0, timeout_ms.into_inner()).timestamp().await))
    }

    async fn read(&self, request: Request<ReadRequest>) -> Answer<Page> {
        let ReadRequest { range, snapshot, timeout_ms } = request.into_inner();
        Ok(Response::new(self.coordinator(timeout_ms).read(range, snapshot).await))
    }

    async fn commit(&self, request: Request<CommitRequest>) -> Answer<Timestamp> {
        let gateway = self.clone();
        let CommitRequest { snapshot, writes, timeout_ms } = request.into_inner();
        // Run the commit in its own task. Otherwise a client that disconnects would cancel it
        // halfway, and leave its locks behind.
        let commit =
            tokio::spawn(
                async move { gateway.coordinator(timeout_ms).commit(snapshot, writes).await },
            );
        commit.await.map(Response::new).map_err(|error| Status::internal(error.to_string()))
    }
}
