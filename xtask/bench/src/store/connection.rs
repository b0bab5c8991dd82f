//! A client connection to one node of the reference store or of etcd. Both use the same gRPC library.
//!
//! It bypasses the client libraries, with their retries and leader discovery, so that both systems get the same load.

use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use labrys_catalog::etcd;
use labrys_store::api::{TimedRequest, node_client::NodeClient};
use labrys_store::client::logic::Reply;
use labrys_store::machine::{Command, Operation, Query, SessionId, WriteId};
use labrys_store::raft::ReadMode;
use labrys_store::server::ClientRequest;
use tonic::transport::{Channel, Endpoint};

use super::system::System;

pub(super) enum Connection {
    /// The reference store, with the ID of the client's last write: its session and sequence number.
    Store(NodeClient<Channel>, WriteId),
    Etcd(etcd::Client),
}

impl Connection {
    /// Connects to a node. `client` must be unique for the lifetime of the cluster.
    pub async fn open(system: System, address: &str, client: u128) -> anyhow::Result<Connection> {
        let channel = channel(address).await?;
        Ok(match system {
            System::LabrysStore => {
                let write_id = WriteId { session: SessionId(client), sequence: 0, established: false };
                Connection::Store(NodeClient::new(channel), write_id)
            }
            System::Etcd => Connection::Etcd(etcd::Client::new(channel)),
        })
    }

    /// A replicated, durable write.
    pub async fn put(&mut self, key: Bytes, value: Bytes) -> anyhow::Result<()> {
        match self {
            Connection::Store(client, write_id) => {
                write_id.established = write_id.sequence > 0;
                write_id.sequence += 1;
                let command = Command { write_id: *write_id, operation: Operation::put(key, value) };
                send(client, ClientRequest::Write(command)).await
            }
            Connection::Etcd(client) => {
                client.put(key, value).await?;
                Ok(())
            }
        }
    }

    /// A linearizable read.
    pub async fn get(&mut self, key: Bytes) -> anyhow::Result<()> {
        match self {
            Connection::Store(client, _) => {
                let query = Query::Get { key, revision: None };
                send(client, ClientRequest::Read(query, ReadMode::ReadIndex)).await
            }
            Connection::Etcd(client) => {
                client.get(key, false).await?;
                Ok(())
            }
        }
    }
}

async fn send(client: &mut NodeClient<Channel>, request: ClientRequest) -> anyhow::Result<()> {
    match client.ask(TimedRequest { request, timeout_ms: u64::MAX }).await?.into_inner() {
        Reply::Ok(_) => Ok(()),
        other => bail!("refused: {other:?}"),
    }
}

async fn channel(address: &str) -> anyhow::Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    Ok(endpoint.tcp_nodelay(true).connect_timeout(Duration::from_secs(1)).connect().await?)
}
