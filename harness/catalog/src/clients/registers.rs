//! Shared logic of the register clients. A protocol implements [`RegisterProtocol`], and
//! [`protocol`] turns it into a full client.
//!
//! This module maps results to outcomes in the same way for all protocols:
//!
//! | what happened | completion |
//! | --- | --- |
//! | the node executed the operation | `ok` |
//! | there was no connection, so nothing was sent | `fail` |
//! | the node refused the operation before it did anything | `fail` |
//! | the node redirected the client | the outcome at the other node |
//! | anything else | `info`; `fail` for a read, which changes nothing |
//!
//! Each protocol translates its replies into a [`Response`].

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use labrys_config::{ConfigError, invalid};
use labrys_history::{UNREADABLE_REPLY, Value, read_value};
use labrys_workloads::client::error;
use labrys_workloads::register::{PRECONDITION_FAILED, RegisterOp};
use labrys_workloads::{Client, ClientFactory, Op, OpenError, Outcome};
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;

use crate::clients::{Endpoints, Protocol, StatusSource};
use crate::description::Variables;

/// Half of the default operation timeout, so that an unreachable node is reported as such and not
/// as a timeout.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum number of redirects that one operation follows. One normally reaches the leader. The
/// limit ends a loop, and is twice what RFC 9110 (15.4) says that a server may count on.
const MAX_REDIRECTS: usize = 10;

/// Maximum number of idle connections of a client. Redirects can name any number of addresses.
const MAX_IDLE_CONNECTIONS: usize = 64;

/// Maximum size of a reply that a client reads. Far more than a register needs, but a garbled
/// length cannot exhaust the memory.
pub(crate) const MAX_REPLY_BYTES: usize = 1 << 20;

/// The meaning of a node's reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The operation succeeded. Holds the result of a read.
    Done(Value),
    /// A compare-and-set found a value other than the expected one.
    Mismatch,
    /// The operation was rejected without effect, for this reason.
    Refused(String),
    /// The operation was rejected without effect, and should be sent elsewhere.
    Redirected(Redirect),
    /// The reply makes no sense, for this reason. The outcome is unknown.
    Unreadable(String),
    /// The protocol or its settings do not support the operation.
    Unsupported,
}

/// Where a node has sent the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Redirect {
    /// The host and the port.
    pub address: String,
    /// The path and the query to ask for, in a protocol that has them.
    pub path: Option<String>,
    /// Whether the result is to be fetched from there, instead of sending the request again.
    pub is_retrieval: bool,
}

impl Redirect {
    /// Returns a redirect of the same request to another node.
    pub fn to(address: &str) -> Redirect {
        Redirect { address: address.to_owned(), path: None, is_retrieval: false }
    }
}

/// A register protocol. Each node's clients share one instance, which is deserialized from the
/// description's client settings.
#[async_trait]
pub trait RegisterProtocol: DeserializeOwned + Send + Sync + 'static {
    /// A connection to a node.
    type Connection: Send;

    /// Validates the settings beyond what deserialization checks.
    fn check(&self) -> Result<(), String> {
        Ok(())
    }

    /// Returns whether compare-and-set is supported.
    fn has_cas(&self) -> bool {
        true
    }

    /// Tells the protocol the addresses of the nodes other than its own.
    fn note_other_nodes(&mut self, _addresses: Vec<String>) {}

    /// Returns the address to connect to, for a client bound to the node at `own`.
    fn address(&self, own: &str) -> String {
        own.to_owned()
    }

    /// Connects to `address`. No operation is sent.
    async fn connect(&self, address: &str) -> Result<Self::Connection, String>;

    /// Returns the remote address of a connection, if it can differ from the address that was
    /// passed to `connect`.
    fn peer(_connection: &Self::Connection) -> Option<String> {
        None
    }

    /// Returns whether an idle connection can be reused.
    async fn is_open(&self, _connection: &mut Self::Connection) -> bool {
        true
    }

    /// Sends an operation and waits for the reply.
    ///
    /// # Errors
    /// There was no reply, or it leaves the outcome unknown.
    async fn perform(
        &self,
        connection: &mut Self::Connection,
        key: &str,
        op: &RegisterOp,
    ) -> Result<Response, String>;

    /// Like [`RegisterProtocol::perform`], on a connection to the address of `redirect`.
    async fn follow(
        &self,
        connection: &mut Self::Connection,
        key: &str,
        op: &RegisterOp,
        _redirect: &Redirect,
    ) -> Result<Response, String> {
        self.perform(connection, key, op).await
    }

    /// Returns whether the requests have credentials, which only the hosts of the nodes may see.
    fn has_credentials(&self) -> bool {
        false
    }

    /// Whether [`RegisterProtocol::status`] returns a source.
    const HAS_STATUS: bool = false;

    /// Returns a source of the node's status; see [`Protocol::status`].
    fn status(_address: &str, _from: Option<IpAddr>) -> Option<Box<dyn StatusSource>> {
        None
    }
}

/// Builds the protocol `P` from a description's settings, validating them with the variables in
/// `sample`.
pub fn protocol<P: RegisterProtocol>(
    settings: &toml::Value,
    sample: &Variables,
) -> Result<Arc<dyn Protocol>, String> {
    read::<P>(settings, sample)?.check()?;
    Ok(Arc::new(Configured::<P> { settings: settings.clone(), protocol: PhantomData }))
}

fn read<P: RegisterProtocol>(settings: &toml::Value, variables: &Variables) -> Result<P, String> {
    let read: Result<P, toml::de::Error> =
        variables.fill_all(settings.clone(), &crate::description::OPERATION_VARIABLES).try_into();
    read.map_err(|error| error.to_string().trim_end().replace('\n', " "))
}

/// Protocol settings whose variables are filled in separately for each node.
struct Configured<P> {
    settings: toml::Value,
    protocol: PhantomData<fn() -> P>,
}

impl<P: RegisterProtocol> Protocol for Configured<P> {
    fn clients(&self, endpoints: &Endpoints) -> Result<Arc<dyn ClientFactory>, ConfigError> {
        let mut nodes = Vec::new();
        for (address, variables) in endpoints.addresses.iter().zip(&endpoints.variables) {
            let mut protocol = read::<P>(&self.settings, variables)
                .map_err(|problem| invalid("client", problem))?;
            let others = endpoints.addresses.iter().filter(|other| *other != address);
            protocol.note_other_nodes(others.cloned().collect());
            nodes.push((address.clone(), Arc::new(protocol)));
        }
        Ok(Arc::new(Clients { nodes }))
    }

    fn has_status(&self, role: &str) -> bool {
        P::HAS_STATUS && role.is_empty()
    }

    fn status(&self, address: &str, from: Option<IpAddr>) -> Option<Box<dyn StatusSource>> {
        P::status(address, from)
    }
}

struct Clients<P> {
    /// Address and protocol, by node.
    nodes: Vec<(String, Arc<P>)>,
}

#[async_trait]
impl<P: RegisterProtocol> ClientFactory for Clients<P> {
    /// Clients connect lazily, so a connection error becomes a `fail` of the first operation.
    async fn open(&self, _process: u64, node: usize) -> Result<Box<dyn Client>, OpenError> {
        let (own, protocol) = self.nodes[node % self.nodes.len()].clone();
        let hosts = self.nodes.iter().map(|(address, _)| host_of(address)).collect();
        let idle = BTreeMap::new();
        Ok(Box::new(RegisterClient { protocol, own, hosts, idle, last_address: None }))
    }

    fn offers(&self, f: &str) -> bool {
        f != "cas" || self.nodes.iter().all(|(_, protocol)| protocol.has_cas())
    }
}

struct RegisterClient<P: RegisterProtocol> {
    protocol: Arc<P>,
    /// The address of the client's node.
    own: String,
    /// The hosts of all nodes.
    hosts: Vec<String>,
    /// Idle connections by address. A connection is removed from this map while in use, so
    /// cancelling the operation drops and closes it.
    idle: BTreeMap<String, P::Connection>,
    last_address: Option<String>,
}

#[async_trait]
impl<P: RegisterProtocol> Client for RegisterClient<P> {
    async fn invoke(&mut self, op: &Op, timeout: Duration) -> Outcome {
        let fail = |error| Outcome::Fail { error };
        let Some(parsed) = RegisterOp::parse(op) else {
            return fail(Value::keyword("unsupported-operation"));
        };
        let key = op.key.as_ref().map_or_else(String::new, Value::to_string);
        let is_read = parsed == RegisterOp::Read;
        let mut is_sent = false;
        let response =
            tokio::time::timeout(timeout, self.perform(&key, &parsed, &mut is_sent)).await;
        let error = match response {
            Ok(Ok(Response::Done(value))) => {
                return Outcome::Ok(if is_read { value } else { op.value.clone() });
            }
            Ok(Ok(Response::Mismatch)) => return fail(Value::keyword(PRECONDITION_FAILED)),
            Ok(Ok(Response::Unsupported)) => return fail(Value::keyword("unsupported-operation")),
            Ok(Ok(
                Response::Refused(why) | Response::Redirected(Redirect { address: why, .. }),
            )) => return fail(error("refused", &why)),
            Ok(Ok(Response::Unreadable(why))) => error(UNREADABLE_REPLY, &why),
            Ok(Err(why)) => error(if is_sent { "no-answer" } else { "cannot-connect" }, &why),
            Err(_) => Value::keyword("timeout"),
        };
        if is_read || !is_sent { fail(error) } else { Outcome::Info { error } }
    }

    fn last_node(&self) -> Option<&str> {
        self.last_address.as_deref()
    }
}

impl<P: RegisterProtocol> RegisterClient<P> {
    /// Sends an operation, following redirects. `is_sent` is true while a node may be executing it.
    async fn perform(
        &mut self,
        key: &str,
        op: &RegisterOp,
        is_sent: &mut bool,
    ) -> Result<Response, String> {
        let mut address = self.protocol.address(&self.own);
        let mut redirect = None;
        for _ in 0..=MAX_REDIRECTS {
            self.last_address = Some(address.clone());
            let mut connection = self.connection(&address).await?;
            self.last_address = P::peer(&connection).or(self.last_address.take());
            *is_sent = true;
            let response = match &redirect {
                None => self.protocol.perform(&mut connection, key, op).await?,
                Some(redirect) => self.protocol.follow(&mut connection, key, op, redirect).await?,
            };
            if matches!(response, Response::Refused(_) | Response::Unreadable(_)) {
                // Drop the connection, so that the next operation can find a new primary.
                return Ok(response);
            }
            if self.idle.len() == MAX_IDLE_CONNECTIONS {
                self.idle.clear();
            }
            self.idle.insert(address, connection);
            let Response::Redirected(next) = response else { return Ok(response) };
            *is_sent = false;
            address = next.address.clone();
            // Going on without the credentials is no way out: some servers then answer that the key
            // does not exist.
            if self.protocol.has_credentials() && !self.hosts.contains(&host_of(&address)) {
                return Ok(Response::Refused(format!(
                    "redirected to {address}, but the client's credentials are only for the hosts \
                     of the nodes. If that is a node, give its address in this form"
                )));
            }
            redirect = Some(next);
        }
        Ok(Response::Refused(format!("redirected {MAX_REDIRECTS} times, and then to {address}")))
    }

    async fn connection(&mut self, address: &str) -> Result<P::Connection, String> {
        if let Some(mut idle) = self.idle.remove(address)
            && self.protocol.is_open(&mut idle).await
        {
            return Ok(idle);
        }
        self.protocol.connect(address).await
    }
}

/// Returns the host of an address `HOST:PORT`, in lower case.
fn host_of(address: &str) -> String {
    address.rsplit_once(':').map_or(address, |(host, _)| host).to_ascii_lowercase()
}

pub(crate) async fn tcp(address: &str) -> Result<TcpStream, String> {
    let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
    let stream = connected.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
    let stream = stream.map_err(|error| format!("{address}: {error}"))?;
    // Disable Nagle's algorithm, which would delay requests.
    stream.set_nodelay(true).map_err(|error| format!("{address}: {error}"))?;
    Ok(stream)
}

/// Returns the value that a client writes as `text`, since a user's workload may write any. Other
/// text is kept as a string, so that the checker reports it.
pub(crate) fn decode_written(text: &str) -> Value {
    let readings = [serde_json::from_slice(text.as_bytes()).ok(), read_value(text).ok()];
    let is_written =
        |value: &Value| !matches!(value, Value::Symbol(_)) && value.to_string() == text;
    let written = readings.into_iter().flatten().find(is_written);
    written.unwrap_or_else(|| decode(text))
}

/// Parses an integer that is returned as text, and keeps anything else as a string.
pub(crate) fn decode(text: &str) -> Value {
    text.parse().map_or_else(|_| Value::from(text), Value::Int)
}
