//! A gateway's connections to the shards and the oracle.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::GatewayOptions;
use crate::client::logic::Request;
use crate::client::{
    AddressError, AttemptError, ClientOptions, StatusClient, StoreClient, Success, Written,
};
use crate::lock;
use crate::machine::{self, Done, Found, Operation, Reading};
use crate::percolator::coordinator::Cluster;
use crate::percolator::oracle::MAX_BATCH;
use crate::percolator::shard::{Command, Query, Reply};
use crate::percolator::{Error, Timestamp};

/// Upper bound on a request's timeout.
const MAX_TIMEOUT_MS: u64 = 3_600_000;
/// Timeout of the commands that finish a transaction in the background.
const BACKGROUND_TIMEOUT_MS: u64 = 2000;
/// Maximum idle sessions per shard.
const MAX_IDLE_SESSIONS: usize = 256;
/// The backoff while waiting for a lock starts at 1 ms, and doubles at most this many times.
const MAX_DOUBLINGS: u32 = 6;
/// Delay before the next round of attempts, once a request has failed at every node of the oracle.
const ORACLE_BACKOFF: Duration = Duration::from_millis(20);

type Waiter = oneshot::Sender<Timestamp>;

pub(super) struct Backend {
    pub options: GatewayOptions,
    /// The idle sessions of each shard. A session runs one request at a time.
    idle: Vec<Mutex<Vec<StoreClient>>>,
    waiters: mpsc::UnboundedSender<Waiter>,
}

impl Backend {
    pub fn new(options: GatewayOptions) -> Result<Backend, AddressError> {
        let node = |address: &String| StatusClient::with_security(address, &options.security);
        let oracle = options.oracle.iter().map(node).collect::<Result<_, _>>()?;
        let pool = |shard| Ok(Mutex::new(vec![session(&options, shard)?]));
        let idle = (0..options.shards.len()).map(pool).collect::<Result<_, AddressError>>()?;
        let (waiters, queue) = mpsc::unbounded_channel();
        tokio::spawn(fetch_timestamps(
            oracle,
            queue,
            Duration::from_millis(options.attempt_timeout_ms),
        ));
        Ok(Backend { options, idle, waiters })
    }
}

fn session(options: &GatewayOptions, shard: usize) -> Result<StoreClient, AddressError> {
    let attempt_timeout_ms = options.attempt_timeout_ms;
    let security = options.security.clone();
    let client = ClientOptions { attempt_timeout_ms, security, ..ClientOptions::default() };
    StoreClient::connect(options.shards[shard].clone(), 0, client)
}

/// Fetches timestamps from the oracle in batches, one request at a time. Each request serves the
/// callers that were already waiting when it was sent. Timestamps are never prefetched: by the time
/// a cached timestamp is used, another gateway could have acknowledged a commit with a higher one,
/// and a read at the cached timestamp would miss that commit.
async fn fetch_timestamps(
    mut nodes: Vec<StatusClient>,
    mut queue: mpsc::UnboundedReceiver<Waiter>,
    timeout: Duration,
) {
    let mut batch = Vec::new();
    let mut failures = 0;
    while !batch.is_empty() || queue.recv_many(&mut batch, 1).await > 0 {
        let room = MAX_BATCH as usize - batch.len();
        batch.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
        let node = failures % nodes.len();
        if let Ok(first) = nodes[node].timestamps(batch.len() as u32, timeout).await {
            for (waiter, timestamp) in batch.drain(..).zip(first.0..) {
                let _ = waiter.send(Timestamp(timestamp));
            }
            continue;
        }
        failures += 1;
        if failures.is_multiple_of(nodes.len()) {
            tokio::time::sleep(ORACLE_BACKOFF).await;
        }
        batch.retain(|waiter| !waiter.is_closed());
    }
}

/// The cluster as one request sees it, with that request's deadline.
pub(super) struct Call {
    backend: Arc<Backend>,
    deadline: Duration,
}

impl Call {
    pub fn new(backend: &Arc<Backend>, timeout_ms: u64) -> Call {
        let deadline =
            backend.options.clock.elapsed() + Duration::from_millis(timeout_ms.min(MAX_TIMEOUT_MS));
        Call { backend: Arc::clone(backend), deadline }
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_sub(self.backend.options.clock.elapsed())
    }

    async fn perform(&self, shard: usize, request: Request) -> Result<Reply, Error> {
        let unavailable =
            |detail: String| Error::Unavailable(format!("shard {}: {detail}", shard + 1));
        let idle = lock(&self.backend.idle[shard]).pop();
        let session = idle.map_or_else(|| session(&self.backend.options, shard), Ok);
        let mut session = session.map_err(|error| unavailable(error.to_string()))?;
        let result = session.perform(request, self.time_left()).await;
        let mut idle = lock(&self.backend.idle[shard]);
        if idle.len() < MAX_IDLE_SESSIONS {
            idle.push(session);
        }
        match result {
            Ok(Success::Read(Reading { found: Found::Shard(reply), .. }))
            | Ok(Success::Written(Written { done: Done::Shard(reply), .. })) => Ok(reply),
            Ok(other) => Err(unavailable(format!("unexpected reply {other:?}"))),
            Err(error) if error.error == AttemptError::TooLarge => {
                Err(Error::Invalid(error.detail))
            }
            Err(error) => Err(unavailable(format!("{}: {}", error.error, error.detail))),
        }
    }
}

impl Cluster for Call {
    async fn timestamp(&self) -> Result<Timestamp, Error> {
        let (waiter, timestamp) = oneshot::channel();
        let _ = self.backend.waiters.send(waiter);
        let timestamp =
            tokio::time::timeout(self.time_left(), timestamp).await.ok().and_then(Result::ok);
        timestamp
            .ok_or_else(|| Error::Unavailable("no timestamp from the oracle in time".to_owned()))
    }

    async fn read(&self, shard: usize, query: Query) -> Result<Reply, Error> {
        self.perform(shard, Request::Read(machine::Query::Shard(query))).await
    }

    async fn write(&self, shard: usize, command: Command) -> Result<Reply, Error> {
        self.perform(shard, Request::Write(Operation::Shard(command))).await
    }

    fn write_later(&self, shard: usize, command: Command) {
        let call = Call::new(&self.backend, BACKGROUND_TIMEOUT_MS);
        tokio::spawn(async move { call.write(shard, command).await });
    }

    async fn back_off(&self, attempt: u32) {
        tokio::time::sleep(Duration::from_millis(1 << attempt.min(MAX_DOUBLINGS))).await;
    }
}
