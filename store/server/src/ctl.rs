//! `labrys-store ctl`: a command-line client for operators, scripts and the nemesis. It has only
//! what etcdctl cannot do.
//!
//! Each verb prints the store's reply as one JSON object on stdout. If the store executes the
//! command, the exit code is 0, even for a negative result such as a missing key. If the command
//! fails, one line on stderr gives the reason, and the exit code says whether the operation may
//! have taken effect: see [`crate::exit`].

use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand};
use labrys_raft::{Change, Membership, NodeId, ReadMode};
use serde_json::{Value, json};
use thiserror::Error;

use crate::api::NodeStatus;
use crate::client::logic::Request;
use crate::client::{
    AddressError, ClientError, ClientOptions, GatewayClient, StatusClient, StatusError,
    StoreClient, Success, Written,
};
use crate::exit::Exit;
use crate::machine::{Found, Operation, Query, Revision};
use crate::percolator::{self, KeyRange, Timestamp};
use crate::security::{Security, SecurityError, SecurityFiles};
use crate::server::failpoints::{FailpointCommand, PointStatus};

/// The arguments of `ctl`.
#[derive(Debug, Args)]
pub struct CtlArguments {
    /// Node addresses; the client finds the leader among them. Single-node commands use the first.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', required = true)]
    pub endpoints: Vec<String>,
    /// Timeout for the operation.
    #[arg(long, value_name = "MS", default_value_t = 5000)]
    pub timeout_ms: u64,
    /// List the members as seen by the endpoint instead of the leader.
    #[arg(long)]
    pub only: bool,
    /// TLS and token options.
    #[command(flatten)]
    pub security: SecurityFiles,
    /// The command to run.
    #[command(subcommand)]
    pub verb: Verb,
}

/// The commands of `ctl`.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Read a key in a chosen read mode.
    Get {
        /// The key.
        key: String,
        /// One of log, read-index, follower, lease or local (may be stale).
        #[arg(long, value_name = "MODE", default_value = "read-index")]
        read_mode: ReadMode,
    },
    /// Set a key in a session, which makes retries safe.
    Put {
        /// The key.
        key: String,
        /// The value.
        value: String,
    },
    /// Discard all but the latest revisions.
    Compact {
        /// Number of revisions before the latest to keep readable.
        #[arg(long, value_name = "NUMBER", default_value_t = 0)]
        keep: u64,
    },
    /// List or change the cluster's members.
    #[command(
        subcommand,
        after_help = "Examples:
  labrys-store ctl --endpoints 10.0.0.1:7000 members list
  labrys-store --join --id 4 --peers 4=10.0.0.4:7000 --data-dir /var/lib/labrys   (on the new \
            machine)
  labrys-store ctl --endpoints 10.0.0.1:7000 members add 4 10.0.0.4:7000
  labrys-store ctl --endpoints 10.0.0.1:7000 members promote 4
  labrys-store ctl --endpoints 10.0.0.1:7000 members replace --promote 5 --remove 2"
    )]
    Members(MembersVerb),
    /// Transfer leadership to another node.
    TransferLeader {
        /// The new leader [default: the most up-to-date voter].
        id: Option<u64>,
    },
    /// Print the node's role, term, leader, log indexes and state digest.
    Status,
    /// Take a snapshot on the node.
    Snapshot,
    /// Take a snapshot on the node and delete the log segments that it covers.
    Defrag,
    /// Make the node pause, fail or exit at a failpoint. Requires a node started with --failpoints.
    #[command(subcommand)]
    Failpoint(FailpointCommand),
    /// Run a transaction on the sharded store. The endpoints are gateways.
    #[command(subcommand)]
    Txn(TxnVerb),
}

/// The transactions on the sharded store.
#[derive(Debug, Subcommand)]
pub enum TxnVerb {
    /// Read keys from one snapshot.
    Get {
        /// The keys.
        #[arg(required = true)]
        keys: Vec<String>,
    },
    /// Read a range of keys from one snapshot.
    Scan {
        /// The first key.
        #[arg(default_value = "")]
        start: String,
        /// The key before which to stop [default: none].
        end: Option<String>,
    },
    /// Set and delete keys atomically.
    Write {
        /// KEY=VALUE sets a key; KEY alone deletes it.
        #[arg(required = true, value_name = "KEY[=VALUE]")]
        writes: Vec<String>,
        /// Fail if one of the keys has changed since this snapshot of an earlier read [default: a
        /// new snapshot].
        #[arg(long, value_name = "TIMESTAMP")]
        snapshot: Option<u64>,
    },
    /// Print a new timestamp.
    Timestamp,
}

/// The membership commands.
#[derive(Debug, Subcommand)]
pub enum MembersVerb {
    /// List the members.
    List,
    /// Add a learner. Start its node with --join.
    Add {
        /// The new id, which must be above `last_id` in the output of `list`.
        id: u64,
        /// The new node's address.
        #[arg(value_name = "HOST:PORT")]
        address: String,
    },
    /// Promote a learner to voter once it has caught up.
    Promote {
        /// The learner's id.
        id: u64,
    },
    /// Remove a member, whose id can never be reused. Stop its process afterwards.
    Remove {
        /// The member's id.
        id: u64,
    },
    /// Make several changes at once, using joint consensus.
    Replace {
        /// Learners to promote.
        #[arg(long, value_name = "ID,…", value_delimiter = ',')]
        promote: Vec<u64>,
        /// Members to remove.
        #[arg(long, value_name = "ID,…", value_delimiter = ',')]
        remove: Vec<u64>,
        /// Voters to demote to learners.
        #[arg(long, value_name = "ID,…", value_delimiter = ',')]
        demote: Vec<u64>,
    },
}

/// A `ctl` command failed.
#[allow(missing_docs, reason = "the error messages document the variants")]
#[derive(Debug, Error)]
pub enum CtlError {
    #[error(transparent)]
    Security(#[from] SecurityError),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Node(#[from] StatusError),
    #[error(transparent)]
    Transaction(#[from] percolator::Error),
    #[error("cannot print the reply: {0}")]
    Output(#[from] std::io::Error),
}

impl From<&CtlError> for Exit {
    fn from(error: &CtlError) -> Exit {
        match error {
            CtlError::Security(_) | CtlError::Address(_) => Exit::Usage,
            CtlError::Client(ClientError { definite: true, .. }) => Exit::DidNotHappen,
            CtlError::Client(ClientError { definite: false, .. }) => Exit::MayHaveHappened,
            CtlError::Transaction(error) if error.is_definite() => Exit::DidNotHappen,
            CtlError::Transaction(_) => Exit::MayHaveHappened,
            CtlError::Node(_) | CtlError::Output(_) => Exit::Other,
        }
    }
}

/// Runs a command and prints the reply.
pub async fn run(arguments: CtlArguments) -> Result<(), CtlError> {
    let CtlArguments { endpoints, timeout_ms, only, security, verb } = arguments;
    let security = Security::load(&security)?;
    let timeout = Duration::from_millis(timeout_ms);
    let connect = |options| {
        let options = ClientOptions { security: security.clone(), ..options };
        StoreClient::connect(endpoints.clone(), 0, options)
    };
    // A membership change or transfer cannot be retried after an attempt times out, so an attempt
    // may use the whole timeout.
    let single_attempt =
        || ClientOptions { attempt_timeout_ms: timeout_ms, ..ClientOptions::default() };
    let node_at = |address: &str| StatusClient::with_security(address, &security);
    let mut node = node_at(&endpoints[0])?;
    let output = match verb {
        Verb::Get { key, read_mode } => {
            let mut client = connect(ClientOptions { read_mode, ..ClientOptions::default() })?;
            let reading =
                client.read(Query::Get { key: key.into(), revision: None }, timeout).await?;
            let value = match &reading.found {
                Found::Value(Some(record)) => json!(String::from_utf8_lossy(&record.value)),
                _ => Value::Null,
            };
            json!({ "value": value, "revision": reading.revision, "compacted": reading.compacted })
        }
        Verb::Put { key, value } => written(
            &connect(ClientOptions::default())?.write(Operation::put(key, value), timeout).await?,
        ),
        Verb::Compact { keep } => {
            let mut client = connect(ClientOptions::default())?;
            let latest = client.read(Query::Revision, timeout).await?.revision;
            let compact = Operation::Compact { revision: Revision(latest.0.saturating_sub(keep)) };
            written(&client.write(compact, timeout).await?)
        }
        Verb::Members(verb) => match verb.change() {
            Some(change) => {
                changed(connect(single_attempt())?.perform(Request::Change(change), timeout).await?)
            }
            None => {
                let status = node.status(None, timeout).await?;
                let leader =
                    if only { None } else { status.leader_address.as_deref().map(node_at) };
                let leader_status = match leader.transpose()? {
                    Some(mut leader) => leader.status(None, timeout).await.ok(),
                    None => None,
                };
                members(&leader_status.unwrap_or(status))
            }
        },
        Verb::TransferLeader { id } => changed(
            connect(single_attempt())?.perform(Request::Transfer(id.map(NodeId)), timeout).await?,
        ),
        Verb::Txn(verb) => {
            transact(GatewayClient::connect(&endpoints, &security)?, verb, timeout).await?
        }
        Verb::Status => json!(node.status(None, timeout).await?),
        Verb::Snapshot => json!(node.take_snapshot(false, timeout).await?),
        Verb::Defrag => json!(node.take_snapshot(true, timeout).await?),
        Verb::Failpoint(command) => {
            let points = node.failpoints(command, timeout).await?;
            json!({ "failpoints": points.iter().map(failpoint).collect::<Vec<_>>() })
        }
    };
    writeln!(std::io::stdout(), "{output}")?;
    Ok(())
}

async fn transact(
    mut client: GatewayClient,
    verb: TxnVerb,
    timeout: Duration,
) -> Result<Value, CtlError> {
    let deadline = tokio::time::Instant::now() + timeout;
    let snapshot = match verb {
        TxnVerb::Write { snapshot: Some(snapshot), .. } => Timestamp(snapshot),
        _ => client.begin(deadline).await?,
    };
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let mut values = serde_json::Map::new();
    match verb {
        TxnVerb::Timestamp => return Ok(json!({ "timestamp": snapshot })),
        TxnVerb::Write { writes, .. } => {
            let parse = |write: String| match write.split_once('=') {
                Some((key, value)) => (key.to_owned().into(), Some(value.to_owned().into())),
                None => (write.into(), None),
            };
            let committed =
                client.commit(snapshot, writes.into_iter().map(parse).collect(), deadline).await?;
            return Ok(json!({ "committed": committed }));
        }
        TxnVerb::Get { keys } => {
            for key in keys {
                let value = client.get(&key.clone().into(), snapshot, deadline).await?;
                values.insert(key, json!(value.as_ref().map(text)));
            }
        }
        TxnVerb::Scan { start, end } => {
            let range = KeyRange { start: start.into(), end: end.map(Bytes::from) };
            let rows = client.scan(range, snapshot, deadline).await?;
            values.extend(rows.iter().map(|(key, value)| (text(key), json!(text(value)))));
        }
    }
    Ok(json!({ "snapshot": snapshot, "values": values }))
}

fn written(written: &Written) -> Value {
    json!({ "revision": written.revision, "index": written.index })
}

fn changed(success: Success) -> Value {
    match success {
        Success::MembershipChanged { index } => json!({ "index": index }),
        Success::Transferred { leader } => json!({ "leader": leader }),
        other => unreachable!("unexpected result of a cluster change: {other:?}"),
    }
}

fn members(status: &NodeStatus) -> Value {
    let Membership { voters, outgoing, addresses, last_id, .. } = &status.membership;
    let member = |id: NodeId| {
        let role = if voters.contains(&id) {
            "voter"
        } else if outgoing.contains(&id) {
            "outgoing-voter"
        } else {
            "learner"
        };
        json!({ "id": id, "address": addresses.get(&id).map_or("", String::as_str), "role": role })
    };
    json!({
        "node": status.node,
        "leader": status.leader,
        "members": status.membership.members().into_iter().map(member).collect::<Vec<_>>(),
        "joint": status.membership.is_joint(),
        "index": status.membership_index,
        "committed": status.membership_index <= status.commit_index,
        "last_id": last_id,
    })
}

fn failpoint(status: &PointStatus) -> Value {
    json!({
        "name": status.point.name(),
        "action": status.action.map(|action| action.to_string()),
        "times_left": status.times_left,
        "passes": status.passes,
        "hits": status.hits,
    })
}

impl MembersVerb {
    /// Returns the requested change, or `None` for `list`.
    fn change(self) -> Option<Change> {
        let ids = |ids: Vec<u64>| ids.into_iter().map(NodeId).collect();
        Some(match self {
            MembersVerb::List => return None,
            MembersVerb::Add { id, address } => Change::AddLearner { id: NodeId(id), address },
            MembersVerb::Promote { id } => Change::Promote { id: NodeId(id) },
            MembersVerb::Remove { id } => Change::Remove { id: NodeId(id) },
            MembersVerb::Replace { promote, remove, demote } => {
                Change::Joint { promote: ids(promote), remove: ids(remove), demote: ids(demote) }
            }
        })
    }
}
