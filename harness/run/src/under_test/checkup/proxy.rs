//! [`Proxy`]: a transparent TCP proxy between the clients and all nodes, which can drop replies.
//!
//! iptables redirects the connections, so it does not matter how a client learns an address: from
//! its arguments, from a list of seeds, or from the cluster. The observer's address is exempt, and
//! the proxy connects from there.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, ensure};
use labrys_testbed::OBSERVER_ADDRESS;
use labrys_testbed::namespaces::test_namespaces;
use labrys_testbed::process::lock;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

use crate::under_test::Cluster;

/// Intercepts new connections to the nodes' ports until it is dropped.
pub(super) struct Proxy {
    state: Arc<State>,
    tasks: JoinSet<()>,
}

#[derive(Debug, Default)]
struct State {
    /// The number of replies still to drop.
    to_lose: AtomicU64,
    lost: AtomicU64,
    /// Whether anything from a node has reached a client.
    has_forwarded: AtomicBool,
    /// The nodes that a client has connected to.
    reached: Mutex<BTreeSet<usize>>,
}

impl Proxy {
    /// Starts a proxy that forwards everything. Fails if the kernel has no NAT.
    pub async fn start(cluster: &Cluster) -> Result<Proxy> {
        test_namespaces()?
            .context("refusing to configure a network outside the test's namespaces")?;
        let mut proxy = Proxy { state: Arc::default(), tasks: JoinSet::new() };
        for node in 0..cluster.node_names().len() {
            let target: SocketAddr = cluster.client_address(node).parse()?;
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let address = target.ip();
            let port = target.port();
            let own_port = listener.local_addr()?.port();
            nat(&format!(
                "-A OUTPUT -p tcp ! -s {OBSERVER_ADDRESS} -d {address} --dport {port} -j REDIRECT \
                 --to-ports {own_port}"
            ))?;
            let state = Arc::clone(&proxy.state);
            proxy.tasks.spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok((client, _)) = listener.accept().await {
                    lock(&state.reached).insert(node);
                    connections.spawn(forward(client, target, Arc::clone(&state)));
                }
            });
        }
        Ok(proxy)
    }

    /// Stops listening, so that all connections are refused.
    pub async fn refuse_connections(&mut self) {
        self.tasks.shutdown().await;
    }

    /// Drops the replies to the next `count` requests, each along with its connection.
    pub fn lose(&self, count: u64) {
        self.state.to_lose.store(count, Relaxed);
    }

    /// Returns the number of replies that were dropped.
    pub fn lost(&self) -> u64 {
        self.state.lost.load(Relaxed)
    }

    /// Returns the nodes that a client has connected to.
    pub fn reached(&self) -> BTreeSet<usize> {
        lock(&self.state.reached).clone()
    }

    pub fn has_forwarded(&self) -> bool {
        self.state.has_forwarded.load(Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // If this fails, so does the next step.
        let _ = nat("-F OUTPUT");
    }
}

fn nat(rule: &str) -> Result<()> {
    let output = Command::new("iptables")
        .args(["-w", "-t", "nat"])
        .args(rule.split(' '))
        .output()
        .context("iptables")?;
    ensure!(
        output.status.success(),
        "iptables -t nat: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}

async fn forward(
    mut client: TcpStream,
    target: SocketAddr,
    state: Arc<State>,
) -> std::io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((OBSERVER_ADDRESS, 0).into())?;
    let mut node = socket.connect(target).await?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_node, mut to_node) = node.split();
    // A server greeting on a new connection is not a reply.
    let is_asked = AtomicBool::new(false);
    let requests = async {
        let mut buffer = vec![0; 1 << 16];
        while let length @ 1.. = from_client.read(&mut buffer).await? {
            is_asked.store(state.to_lose.load(Relaxed) > 0, Relaxed);
            to_node.write_all(&buffer[..length]).await?;
        }
        Ok(())
    };
    let replies = async {
        let mut buffer = vec![0; 1 << 16];
        while let length @ 1.. = from_node.read(&mut buffer).await? {
            if is_asked.load(Relaxed)
                && state.to_lose.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok()
            {
                state.lost.fetch_add(1, Relaxed);
                break;
            }
            state.has_forwarded.store(true, Relaxed);
            to_client.write_all(&buffer[..length]).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = requests => result,
        result = replies => result,
    }
}
