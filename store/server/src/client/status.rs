//! Requests to a single node: status, snapshots, failpoints and timestamps.

use std::net::IpAddr;
use std::time::Duration;

use thiserror::Error;
use tonic::{Response, Status};

use super::transport::{AddressError, Connection, Remote, chain};
use crate::api::{NodeStatus, SnapshotTaken};
use crate::percolator::Timestamp;
use crate::security::Security;
use crate::server::failpoints::{FailpointCommand, PointStatus};

/// A request to a node failed.
#[allow(missing_docs, reason = "the fields are self-explanatory")]
#[derive(Debug, Error)]
#[error("the request to {address} failed: {detail}")]
pub struct StatusError {
    pub address: String,
    pub detail: String,
}

/// A client for one node. It reuses its connection until a request fails.
pub struct StatusClient {
    address: String,
    remote: Remote,
    connection: Option<Connection>,
}

impl StatusClient {
    /// Creates a client for `address` (`host:port`). It connects on first use.
    pub fn new(address: &str) -> Result<StatusClient, AddressError> {
        StatusClient::with_security(address, &Security::default())
    }

    /// Like [`StatusClient::new`], with credentials.
    pub fn with_security(address: &str, security: &Security) -> Result<StatusClient, AddressError> {
        let remote = Remote::new(address, security)?;
        Ok(StatusClient { address: address.to_owned(), remote, connection: None })
    }

    /// Binds outgoing connections to the local address `local`.
    #[must_use]
    pub fn from_address(self, local: IpAddr) -> StatusClient {
        let remote = self.remote.map(|endpoint| endpoint.local_address(Some(local)));
        StatusClient { address: self.address, remote, connection: None }
    }

    /// Returns the node's status, including the digest at `digest_at_index` if that is given.
    pub async fn status(
        &mut self,
        digest_at_index: Option<u64>,
        timeout: Duration,
    ) -> Result<NodeStatus, StatusError> {
        let mut connection = self.connection();
        self.complete(connection.status(digest_at_index), timeout).await
    }

    /// Makes the node take a snapshot, and waits until it is durable. With `shrinks_log`, the node
    /// also deletes the log segments that the snapshot covers. Even if this returns an error, the
    /// node may still complete the snapshot.
    pub async fn take_snapshot(
        &mut self,
        shrinks_log: bool,
        timeout: Duration,
    ) -> Result<SnapshotTaken, StatusError> {
        let mut connection = self.connection();
        self.complete(connection.take_snapshot(shrinks_log), timeout).await
    }

    /// Executes a failpoint command and returns the state of all failpoints. Fails unless the node
    /// was started with `--failpoints`.
    pub async fn failpoints(
        &mut self,
        command: FailpointCommand,
        timeout: Duration,
    ) -> Result<Vec<PointStatus>, StatusError> {
        let mut connection = self.connection();
        self.complete(connection.failpoints(command), timeout).await
    }

    /// Allocates `count` consecutive timestamps and returns the first. Fails unless the node leads
    /// its group.
    pub async fn timestamps(
        &mut self,
        count: u32,
        timeout: Duration,
    ) -> Result<Timestamp, StatusError> {
        let mut connection = self.connection();
        self.complete(connection.timestamps(count), timeout).await?.map_err(|error| StatusError {
            address: self.address.clone(),
            detail: error.to_string(),
        })
    }

    fn connection(&mut self) -> Connection {
        self.connection.get_or_insert_with(|| self.remote.connect_lazily()).clone()
    }

    /// Waits for the reply to `call`, and drops the connection if none comes.
    async fn complete<T>(
        &mut self,
        call: impl Future<Output = Result<Response<T>, Status>>,
        timeout: Duration,
    ) -> Result<T, StatusError> {
        let detail = match tokio::time::timeout(timeout, call).await {
            Ok(Ok(reply)) => return Ok(reply.into_inner()),
            // The status itself would show its cause as a dump of structs.
            Ok(Err(status)) => chain(std::error::Error::source(&status).unwrap_or(&status)),
            Err(_) => "no answer in time".to_owned(),
        };
        self.connection = None;
        Err(StatusError { address: self.address.clone(), detail })
    }
}
