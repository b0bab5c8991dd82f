//! Drives [`ClientLogic`] over tonic: connections, clocks and error translation.
//!
//! A connection is opened by the first request to its node, and dropped when the logic abandons it.
//! Operations are cancel-safe: if one is cancelled, the next operation drops the connection that it
//! was using, and never reuses its sequence number.

use std::collections::btree_map::{BTreeMap, Entry};
use std::error::Error;
use std::time::{Duration, Instant};

use thiserror::Error;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::errors::{AttemptError, ClientError};
use super::logic::{Action, Attempt, ClientLogic, ClientOptions, Event, Reply, Request, Success};
use crate::api::TimedRequest;
use crate::api::limits::{MAX_MESSAGE_BYTES, check};
use crate::api::node_client::NodeClient;
use crate::machine::{Operation, Query, Reading, SessionId, Written};
use crate::random;
use crate::security::{Security, Token, hint};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// HTTP/2 keepalive interval. A watch has no deadline, so it needs pings to detect a paused or
/// unreachable node. Pings are also sent on idle connections, because a watch that waits for
/// changes looks idle.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// The connection is dropped if a ping gets no reply within this time.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// An invalid node address.
#[allow(missing_docs, reason = "the other fields are self-explanatory")]
#[derive(Debug, Error)]
#[error("`{address}` is not an address of the form host:port: {detail}")]
pub struct AddressError {
    pub address: String,
    pub detail: String,
}

/// A client session. It runs one operation at a time.
pub struct StoreClient {
    logic: ClientLogic,
    security: Security,
    /// The open connections, by the position of their node.
    connections: BTreeMap<usize, Connection>,
    started: Instant,
}

/// A connection to a node.
pub(crate) type Connection = NodeClient<AuthenticatedChannel>;

/// A channel that adds the token to each call.
pub(crate) type AuthenticatedChannel = InterceptedService<Channel, Token>;

/// The endpoint and credentials for a node.
#[derive(Clone)]
pub(crate) struct Remote {
    endpoint: Endpoint,
    token: Token,
}

impl Remote {
    /// Parses `address` (`host:port`) without connecting.
    pub(crate) fn new(address: &str, security: &Security) -> Result<Remote, AddressError> {
        let bad = |detail: String| AddressError { address: address.to_owned(), detail };
        let has_port = |(host, port): (&str, &str)| !host.is_empty() && port.parse::<u16>().is_ok();
        if !address.rsplit_once(':').is_some_and(has_port) {
            return Err(bad("no port".to_owned()));
        }
        let endpoint = security
            .endpoint(address)
            .map_err(|error| bad(chain(&error)))?
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true);
        Ok(Remote { endpoint, token: security.token() })
    }

    /// Parses a non-empty list of addresses.
    pub(super) fn all(nodes: &[String], security: &Security) -> Result<Vec<Remote>, AddressError> {
        if nodes.is_empty() {
            let detail = "the list of nodes is empty".to_owned();
            return Err(AddressError { address: String::new(), detail });
        }
        nodes.iter().map(|node| Remote::new(node, security)).collect()
    }

    /// Adjusts the endpoint's settings.
    pub(crate) fn map(self, change: impl FnOnce(Endpoint) -> Endpoint) -> Remote {
        Remote { endpoint: change(self.endpoint), ..self }
    }

    pub(crate) async fn connect(&self) -> Result<Connection, tonic::transport::Error> {
        Ok(self.connection(self.endpoint.connect().await?))
    }

    /// Returns a connection that is established by its first call.
    pub(crate) fn connect_lazily(&self) -> Connection {
        self.connection(self.endpoint.connect_lazy())
    }

    /// Like [`Remote::connect_lazily`], for any service.
    pub(super) fn lazy_channel(&self) -> AuthenticatedChannel {
        InterceptedService::new(self.endpoint.connect_lazy(), self.token.clone())
    }

    fn connection(&self, channel: Channel) -> Connection {
        let service = InterceptedService::new(channel, self.token.clone());
        NodeClient::new(service).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }
}

/// Returns a random session id.
pub(crate) fn random_session() -> u128 {
    u128::from(random()) << 64 | u128::from(random())
}

impl StoreClient {
    /// Creates a client for `nodes` (`host:port`) that tries `nodes[preferred % nodes.len()]`
    /// first. It connects on first use.
    pub fn connect(
        nodes: Vec<String>,
        preferred: usize,
        options: ClientOptions,
    ) -> Result<StoreClient, AddressError> {
        let security = options.security.clone();
        Remote::all(&nodes, &security)?; // Only to check the addresses.
        let session = SessionId(options.session.unwrap_or_else(random_session));
        let logic = ClientLogic::new(nodes, preferred, session, options);
        Ok(StoreClient { logic, security, connections: BTreeMap::new(), started: Instant::now() })
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the address that the most recent attempt was sent to.
    pub fn last_address(&self) -> Option<&str> {
        Some(&self.logic.nodes()[self.logic.last_node()?])
    }

    /// See [`ClientLogic::retried_writes`].
    pub fn retried_writes(&self) -> u64 {
        self.logic.retried_writes()
    }

    /// Runs a request to completion. Returns within `timeout` plus one backoff.
    pub async fn perform(
        &mut self,
        request: Request,
        timeout: Duration,
    ) -> Result<Success, ClientError> {
        let mut actions = Vec::new();
        let now_ms = self.now_ms();
        let deadline_ms =
            now_ms.saturating_add(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        self.logic.begin(now_ms, request, deadline_ms, &mut actions);
        loop {
            let mut attempt = None;
            for action in actions.drain(..) {
                match action {
                    Action::Send(send) => attempt = Some(send),
                    Action::Abandon { node } => drop(self.connections.remove(&node)),
                    Action::Complete(result) => return result,
                }
            }
            let event = match attempt {
                Some(attempt) => self.attempt(attempt).await,
                None => {
                    let wake_at_ms = self.logic.wake_at_ms().unwrap_or(deadline_ms);
                    tokio::time::sleep(Duration::from_millis(
                        wake_at_ms.saturating_sub(self.now_ms()),
                    ))
                    .await;
                    Event::Tick
                }
            };
            self.logic.handle(self.now_ms(), event, &mut actions);
        }
    }

    /// Runs a query.
    pub async fn read(&mut self, query: Query, timeout: Duration) -> Result<Reading, ClientError> {
        match self.perform(Request::Read(query), timeout).await? {
            Success::Read(reading) => Ok(reading),
            other => unreachable!("unexpected result of a read: {other:?}"),
        }
    }

    /// Runs a write operation.
    pub async fn write(
        &mut self,
        operation: Operation,
        timeout: Duration,
    ) -> Result<Written, ClientError> {
        match self.perform(Request::Write(operation), timeout).await? {
            Success::Written(written) => Ok(written),
            other => unreachable!("unexpected result of a write: {other:?}"),
        }
    }

    async fn attempt(&mut self, attempt: Attempt) -> Event {
        let request = attempt.request;
        let timeout = Duration::from_millis(attempt.timeout_ms);
        let exchanged = tokio::time::timeout(timeout, self.exchange(attempt)).await;
        let timed_out = |_| Reply::failed(AttemptError::Timeout, "no answer in time");
        let mut reply = exchanged.unwrap_or_else(timed_out);
        if let Reply::NotLeader { address, .. } = &mut reply {
            // Ignore a malformed leader hint.
            *address =
                address.take().filter(|address| Remote::new(address, &self.security).is_ok());
        }
        Event::Reply { request, reply }
    }

    async fn exchange(&mut self, attempt: Attempt) -> Reply {
        // Check the limits before sending, so that an oversized request fails definitely. The node
        // would reject it with a gRPC status, which counts as indefinite.
        if let Err(refused) = check(&attempt.body) {
            return refused;
        }
        let connection = match self.connections.entry(attempt.node) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(empty) => {
                let remote = Remote::new(&self.logic.nodes()[attempt.node], &self.security)
                    .expect("`connect` or `attempt` has checked the address");
                match remote.connect().await {
                    Ok(connection) => empty.insert(connection),
                    Err(error) => return Reply::failed(AttemptError::CannotConnect, chain(&error)),
                }
            }
        };
        let timed_request = TimedRequest { request: attempt.body, timeout_ms: attempt.timeout_ms };
        connection
            .ask(timed_request)
            .await
            .map_or_else(|status| from_status(&status), tonic::Response::into_inner)
    }
}

/// Formats an error with its chain of causes, and with advice if there is any.
pub(crate) fn chain(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    let text = causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"));
    match hint(&text) {
        Some(hint) => format!("{text} ({hint})"),
        None => text,
    }
}

pub(crate) fn from_status(status: &Status) -> Reply {
    Reply::failed(error_of(status), chain(status))
}

/// Translates a gRPC status into an attempt error.
pub(super) fn error_of(status: &Status) -> AttemptError {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    match status.code() {
        _ if causes.any(|cause| cause.is::<tonic::ConnectError>()) => AttemptError::CannotConnect,
        Code::Unauthenticated => AttemptError::Unauthenticated,
        Code::DeadlineExceeded | Code::Cancelled => AttemptError::Timeout,
        Code::Unavailable | Code::Unknown => AttemptError::ConnectionLost,
        _ => AttemptError::Status,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unauthenticated_is_a_definite_grpc_status() {
        for code in (0..=16).map(Code::from_i32) {
            let Reply::Failed { error, .. } = from_status(&Status::new(code, "")) else {
                panic!("{code}")
            };
            assert_eq!(error.is_definite(), code == Code::Unauthenticated, "{error}");
        }
    }

    #[test]
    fn addresses_are_validated_before_connecting() {
        let connect = |nodes| StoreClient::connect(nodes, 0, ClientOptions::default());
        for bad in ["", "localhost", "a:b", ":1", "a b:1", "host:99999"] {
            assert!(connect(vec![bad.to_owned()]).is_err(), "{bad}");
        }
        assert!(connect(Vec::new()).is_err());
    }

    #[test]
    fn random_sessions_differ() {
        let sessions: std::collections::BTreeSet<u128> =
            (0..1000).map(|_| random_session()).collect();
        assert_eq!(sessions.len(), 1000);
    }

    #[tokio::test]
    async fn a_refused_connection_is_definite() {
        // A port that was free a moment ago and that nobody listens on.
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut client =
            StoreClient::connect(vec![free.to_string()], 0, ClientOptions::default()).unwrap();
        let error =
            client.write(Operation::put("k", "v"), Duration::from_millis(50)).await.unwrap_err();
        assert_eq!((error.error, error.definite), (AttemptError::CannotConnect, true), "{error}");
    }
}
