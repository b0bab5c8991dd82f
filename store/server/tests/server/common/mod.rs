//! An in-process cluster on ephemeral loopback ports.

pub mod process;

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use bytes::Bytes;
use labrys_raft::{Defects, Role};
use labrys_store::client::{ClientError, ClientOptions, NodeStatus, StatusClient, StoreClient};
use labrys_store::machine::{Found, Operation, Query};
use labrys_store::server::{Server, ServerOptions};
use tempfile::TempDir;

/// Timeout for every wait; generous, for slow machines.
pub const TIMEOUT: Duration = Duration::from_secs(30);

pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.unwrap().block_on(future)
}

/// Returns a client of one node.
pub fn client(address: &str) -> StoreClient {
    StoreClient::connect(vec![address.to_owned()], 0, ClientOptions::default()).unwrap()
}

/// Shorthands for requests about one key.
pub trait GetAndPut {
    /// Returns the value of `key`, or `None` if it does not exist.
    async fn get(
        &mut self,
        key: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Option<Bytes>, ClientError>;

    /// Sets `key`.
    async fn put(
        &mut self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<(), ClientError>;
}

impl GetAndPut for StoreClient {
    async fn get(
        &mut self,
        key: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<Option<Bytes>, ClientError> {
        match self.read(Query::Get { key: key.into(), revision: None }, timeout).await?.found {
            Found::Value(record) => Ok(record.map(|record| record.value.clone())),
            other => unreachable!("the latest revision is always readable: {other:?}"),
        }
    }

    async fn put(
        &mut self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        timeout: Duration,
    ) -> Result<(), ClientError> {
        self.write(Operation::put(key, value), timeout).await.map(drop)
    }
}

pub async fn status(address: &str, digest_at_index: Option<u64>) -> Option<NodeStatus> {
    let mut client = StatusClient::new(address).unwrap();
    client.status(digest_at_index, Duration::from_secs(2)).await.ok()
}

/// Waits until the statuses of all nodes satisfy `wanted`, and returns them.
pub async fn wait_for_statuses(
    addresses: &[&String],
    wanted: impl Fn(&[NodeStatus]) -> bool,
) -> Vec<NodeStatus> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut statuses = Vec::new();
        for address in addresses {
            statuses.extend(status(address, None).await);
        }
        if statuses.len() == addresses.len() && wanted(&statuses) {
            return statuses;
        }
        assert!(Instant::now() < deadline, "timed out waiting for the nodes: {statuses:?}");
        tokio::task::yield_now().await;
    }
}

/// Waits until all nodes agree on a leader, and returns its id and term.
pub async fn leader_of(addresses: &[&String]) -> (u64, u64) {
    let agree = |statuses: &[NodeStatus]| {
        let leads = |status: &&NodeStatus| status.role == Role::Leader;
        let leader = statuses.iter().find(leads).map(|status| status.node);
        leader.is_some() && statuses.iter().all(|status| status.leader == leader)
    };
    let statuses = wait_for_statuses(addresses, agree).await;
    (statuses[0].leader.unwrap(), statuses[0].term)
}

pub struct Cluster {
    pub directory: TempDir,
    pub peers: BTreeMap<u64, String>,
    pub nodes: BTreeMap<u64, Server>,
    adjust: Box<dyn Fn(&mut ServerOptions)>,
}

impl Cluster {
    pub fn start(count: u64) -> Cluster {
        Cluster::start_adjusted(count, |_| {})
    }

    pub fn start_with(count: u64, defects: Defects) -> Cluster {
        Cluster::start_adjusted(count, move |options| options.raft.defects = defects)
    }

    /// Starts a cluster whose options are modified by `adjust`.
    pub fn start_adjusted(count: u64, adjust: impl Fn(&mut ServerOptions) + 'static) -> Cluster {
        let listeners: BTreeMap<u64, TcpListener> =
            (1..=count).map(|id| (id, TcpListener::bind("127.0.0.1:0").unwrap())).collect();
        let peers = listeners
            .iter()
            .map(|(id, listener)| (*id, listener.local_addr().unwrap().to_string()))
            .collect();
        let directory = tempfile::tempdir().unwrap();
        let mut cluster =
            Cluster { directory, peers, nodes: BTreeMap::new(), adjust: Box::new(adjust) };
        for (id, listener) in listeners {
            cluster.start_on(id, listener, cluster.peers.clone(), false);
        }
        cluster
    }

    fn start_on(
        &mut self,
        id: u64,
        listener: TcpListener,
        peers: BTreeMap<u64, String>,
        join: bool,
    ) {
        let data_dir = self.directory.path().join(format!("node-{id}"));
        let mut options = ServerOptions::new(id, peers, data_dir);
        (options.join, options.raft.seed) = (join, 11);
        (self.adjust)(&mut options);
        self.nodes.insert(id, Server::start(listener, &options).unwrap());
    }

    /// Starts a node that knows only its own address, and that stays idle until it is added to the
    /// cluster.
    pub fn join(&mut self, id: u64) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let own = BTreeMap::from([(id, listener.local_addr().unwrap().to_string())]);
        self.start_on(id, listener, own.clone(), true);
        self.peers.extend(own);
    }

    /// Restarts a node on its old port, waiting until the port is free.
    pub fn restart(&mut self, id: u64) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match TcpListener::bind(&self.peers[&id]) {
                Ok(listener) => return self.start_on(id, listener, self.peers.clone(), false),
                Err(error) => {
                    assert!(Instant::now() < deadline, "the port of node {id} is not free: {error}")
                }
            }
            std::thread::yield_now();
        }
    }

    /// Drops a node, which simulates a crash.
    pub fn kill(&mut self, id: u64) {
        self.nodes.remove(&id);
    }

    pub fn addresses(&self) -> Vec<String> {
        self.peers.values().cloned().collect()
    }

    pub fn client(&self, preferred: usize) -> StoreClient {
        StoreClient::connect(self.addresses(), preferred, ClientOptions::default()).unwrap()
    }

    fn running(&self) -> Vec<&String> {
        self.nodes.keys().map(|id| &self.peers[id]).collect()
    }

    /// Waits until the running nodes agree on a leader.
    pub async fn leader(&self) -> u64 {
        leader_of(&self.running()).await.0
    }

    /// Waits until the running nodes have applied the same index, asserts that their digests match,
    /// and returns their statuses.
    pub async fn settled(&self) -> Vec<NodeStatus> {
        let are_equal = |statuses: &[NodeStatus]| {
            let applied = statuses[0].applied_index;
            statuses
                .iter()
                .all(|status| (status.applied_index, status.last_index) == (applied, applied))
        };
        let statuses = wait_for_statuses(&self.running(), are_equal).await;
        assert!(statuses.iter().all(|status| status.digest == statuses[0].digest), "{statuses:?}");
        statuses
    }
}
