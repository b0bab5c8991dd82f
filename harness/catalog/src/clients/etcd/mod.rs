//! Register client and node status for the etcd v3 gRPC API.
//!
//! | f | call | `ok` with | `fail` with `precondition-failed` if |
//! | --- | --- | --- | --- |
//! | `read` | range | the value; nil if the key does not exist | never |
//! | `write` | put | the argument | never |
//! | `cas` | transaction | the argument | the key had another value |
//!
//! If a `cas` expects nil, the key must not exist.
//!
//! A client talks to a single node. `is_definite` lists the errors that are `fail`.

mod client;

use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use labrys_history::Value;
use labrys_workloads::register::RegisterOp;
use schemars::JsonSchema;
use serde::Deserialize;
use tonic::transport::Endpoint;
use tonic::{Code, Status};

use crate::clients::registers::{CONNECT_TIMEOUT, RegisterProtocol, Response, decode_written};
use crate::clients::{NodeStatus, StatusSource};

pub use client::Client;

/// The name of the protocol.
pub const NAME: &str = "etcd";

/// Connects to the node at `address`, optionally from the local address `from`.
async fn connect(address: &str, from: Option<IpAddr>) -> Result<Client, String> {
    let endpoint =
        Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
    let endpoint = endpoint.tcp_nodelay(true).connect_timeout(CONNECT_TIMEOUT).local_address(from);
    endpoint
        .connect()
        .await
        .map(Client::new)
        .map_err(|error| format!("{address}: {}", with_cause(&error)))
}

fn with_cause(error: &dyn std::error::Error) -> String {
    std::iter::successors(error.source(), |cause| cause.source())
        .last()
        .map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}

/// Client settings.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Etcd {
    reads: Reads,
}

/// How reads are served.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "EtcdReads")]
enum Reads {
    /// Confirmed by a quorum.
    #[default]
    Linearizable,
    /// Served locally by the contacted node, and possibly stale.
    Serializable,
}

#[async_trait]
impl RegisterProtocol for Etcd {
    type Connection = Client;

    async fn connect(&self, address: &str) -> Result<Client, String> {
        connect(address, None).await
    }

    async fn perform(
        &self,
        client: &mut Client,
        key: &str,
        op: &RegisterOp,
    ) -> Result<Response, String> {
        self.request(client, Bytes::copy_from_slice(key.as_bytes()), op).await.or_else(|status| {
            let detail = format!("{:?}: {}", status.code(), status.message());
            if is_definite(&status) { Ok(Response::Refused(detail)) } else { Err(detail) }
        })
    }

    const HAS_STATUS: bool = true;

    fn status(address: &str, from: Option<IpAddr>) -> Option<Box<dyn StatusSource>> {
        Some(Box::new(Source { address: address.to_owned(), from, client: None }))
    }
}

/// Returns whether `status` is an error that etcd reports only before it proposes the request to
/// Raft (see `api/v3rpc/rpctypes/error.go` and `server/v3_server.go`). After any other error a
/// write may still take effect.
fn is_definite(status: &Status) -> bool {
    match status.code() {
        Code::InvalidArgument => true,
        // "Database space exceeded" has the same code, and can follow an applied write. etcd's own
        // client also tells the two errors apart by the exact message.
        Code::ResourceExhausted => status.message() == "etcdserver: too many requests",
        _ => false,
    }
}

impl Etcd {
    async fn request(
        &self,
        client: &mut Client,
        key: Bytes,
        op: &RegisterOp,
    ) -> Result<Response, Status> {
        Ok(match op {
            RegisterOp::Read => {
                let found = client.get(key, self.reads == Reads::Serializable).await?;
                Response::Done(
                    found.map_or(Value::Nil, |value| {
                        decode_written(&String::from_utf8_lossy(&value))
                    }),
                )
            }
            RegisterOp::Write(value) => {
                client.put(key, encode(value)).await?;
                Response::Done(Value::Nil)
            }
            RegisterOp::CompareAndSet { expected, new } => {
                let expected = (*expected != Value::Nil).then(|| encode(expected));
                let has_succeeded = client.compare_and_set(key, expected, encode(new)).await?;
                if has_succeeded { Response::Done(Value::Nil) } else { Response::Mismatch }
            }
        })
    }
}

fn encode(value: &Value) -> Bytes {
    Bytes::from(value.to_string())
}

/// Polls a node's status. It reports etcd's store revisions in place of log indexes; a revision
/// means the same on all nodes.
struct Source {
    address: String,
    from: Option<IpAddr>,
    client: Option<Client>,
}

#[async_trait]
impl StatusSource for Source {
    async fn status(
        &mut self,
        digest_at: Option<u64>,
        timeout: Duration,
    ) -> Result<NodeStatus, String> {
        let timed = tokio::time::timeout(timeout, self.request(digest_at)).await;
        let result = timed.unwrap_or_else(|_| Err(format!("{} did not respond", self.address)));
        if result.is_err() {
            self.client = None;
        }
        result
    }
}

impl Source {
    async fn request(&mut self, digest_at: Option<u64>) -> Result<NodeStatus, String> {
        let failed = |status: Status| format!("{}: {}", self.address, status.message());
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(connect(&self.address, self.from).await?),
        };
        let status = client.status().await.map_err(failed)?;
        let header = status.header.unwrap_or_default();
        let revision = u64::try_from(header.revision).unwrap_or(0);
        let digest = match digest_at.map(i64::try_from) {
            // An error means that the node has not reached this revision.
            Some(Ok(revision)) => {
                let hashed = client.hash(revision).await.ok();
                // Hashes are not comparable between nodes that compacted at different revisions, so
                // report one only if this node has never compacted.
                hashed
                    .filter(|found| found.compact_revision <= 0)
                    .map(|found| format!("{:08x}", found.hash))
            }
            _ => None,
        };
        let leader = (status.leader != 0).then_some(status.leader);
        Ok(NodeStatus {
            member: header.member_id,
            // The node's term is that of its last applied entry and lags behind the leader's, so it
            // is not comparable.
            term: 0,
            leader,
            newest_term_led: leader.map_or(0, |_| status.raft_term),
            committed: revision,
            applied: revision,
            digest,
            ..NodeStatus::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::loopback::{UNSENT, assert_prefixes, outcomes_at, unused_address};

    #[test]
    fn only_errors_before_a_proposal_are_definite() {
        assert!(is_definite(&Status::resource_exhausted("etcdserver: too many requests")));
        assert!(!is_definite(&Status::unavailable("etcdserver: request timed out")));
        assert!(!is_definite(&Status::unavailable("etcdserver: leader changed")));
        assert!(!is_definite(&Status::resource_exhausted(
            "etcdserver: mvcc: database space exceeded"
        )));
        assert!(!is_definite(&Status::unknown("etcdserver: too many requests")));
        assert!(!is_definite(&Status::deadline_exceeded("no answer")));
    }

    #[test]
    fn written_values_round_trip_and_foreign_values_are_preserved() {
        assert_eq!(
            decode_written(&String::from_utf8_lossy(&encode(&Value::Int(-3)))),
            Value::Int(-3)
        );
        assert_eq!(decode_written("x"), Value::from("x"));
        for json in [r#""v2""#, r#""7""#, "[1, \"a\"]", r#"{"a": [true]}"#, "1.5"] {
            let value: Value = serde_json::from_str(json).unwrap();
            assert_eq!(decode_written(&String::from_utf8_lossy(&encode(&value))), value);
        }
    }

    #[tokio::test]
    async fn an_operation_that_could_not_be_sent_is_fail() {
        assert_prefixes(&outcomes_at::<Etcd>("", &unused_address().await).await, UNSENT);
    }
}
