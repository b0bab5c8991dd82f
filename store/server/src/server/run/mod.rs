//! Startup and shutdown of a node.

mod errors;
mod from_backup;
mod options;
mod restore;

use std::collections::BTreeMap;
use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use labrys_raft::{LogIndex, NodeId};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tonic::service::InterceptorLayer;
use tower::layer::layer_fn;
use tracing::{info, warn};

use super::addresses::Addresses;
use super::clock::Clock;
use super::cluster_id::ClusterId;
use super::connections::{self, Connections, Listener};
use super::data_dir::{self, Identity, OpenedDirectory};
use super::disk_thread::{self, DiskQueue};
use super::etcd::{self, Etcd};
use super::failpoints::{FailpointCommand, Failpoints};
use super::links;
use super::metrics;
use super::node_loop::{Connect, NodeHandle, NodeLoop, NodeParts};
use super::oracle::OracleService;
use super::replica::Replica;
use super::reply_memory::CountReplies;
use super::services::Services;
use super::snapshot_thread;
use crate::api::etcd::services::cluster_server::ClusterServer;
use crate::api::etcd::services::health_server::HealthServer;
use crate::api::etcd::services::k_v_server::KVServer;
use crate::api::etcd::services::lease_server::LeaseServer;
use crate::api::etcd::services::maintenance_server::MaintenanceServer;
use crate::api::etcd::services::watch_server::WatchServer;
use crate::api::limits::MAX_MESSAGE_BYTES;
use crate::api::node_server::NodeServer;
use crate::client::transport::{Remote, chain};
use crate::database::catch_failure;
use crate::disk::{Disk, RealDisk};

pub use errors::{Fatal, StartError};
pub use from_backup::create_from_backup;
pub use options::ServerOptions;
pub(crate) use restore::restore_or_migrate;
pub use restore::{Restored, restore};

/// How long in-flight calls may take to finish during shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(300);
/// Maximum concurrent calls per connection; further ones wait at the client.
const MAX_STREAMS: u32 = 1024;
/// Size of the HTTP/2 flow-control window, enough for several batches of log entries.
const WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// A running node. Dropping it without calling `stop` simulates a crash. Unlike a real crash, the
/// drop waits for the node's threads to exit.
pub struct Server {
    handle: NodeHandle,
    disk: Arc<DiskQueue>,
    threads: Vec<JoinHandle<()>>,
    serving: tokio::task::JoinHandle<()>,
    shutdown: Option<oneshot::Sender<()>>,
    /// Set to cancel long-running jobs.
    ending: Arc<AtomicBool>,
    failpoints: Option<Arc<Failpoints>>,
    fatal: mpsc::UnboundedReceiver<Fatal>,
    _lock: File,
}

impl Server {
    /// Starts a node that serves on `listener`, on the current tokio runtime and four threads of
    /// its own.
    pub fn start(
        listener: std::net::TcpListener,
        options: &ServerOptions,
    ) -> Result<Server, StartError> {
        let clock = clock(options);
        let id = options.raft.id;
        let failpoints = options.failpoints.then(Arc::<Failpoints>::default);
        if failpoints.is_some() {
            let event = "failpoints";
            warn!(event, node = id.0, "failpoints are enabled");
        }
        let security = &options.security;
        options.peers.values().try_for_each(|address| Remote::new(address, security).map(drop))?;
        let initial_members = if options.join { BTreeMap::new() } else { options.peers.clone() };
        let OpenedDirectory { mut identity, lock, .. } =
            data_dir::open(&options.data_dir, id, &initial_members, options.cluster_id)?;
        let mut options = options.clone();
        options.set_initial_members(&identity.members);
        let open_disk = || -> Result<Box<dyn Disk>, StartError> {
            let disk =
                RealDisk::open(&options.data_dir).map_err(system("open the data directory"))?;
            Ok(Box::new(disk.with_failpoints(failpoints.clone())))
        };
        let Restored { wal, replica, applier, store, entries } =
            restore_or_migrate(&open_disk, &options, identity.has_log)?;
        identity.note_log(&options.data_dir)?;
        if !identity.has_initial_members(&initial_members) {
            check_members(&identity, &replica, &initial_members)?;
        }
        let cluster = Arc::new(ClusterId::new(identity, options.data_dir.clone()));
        let term = replica.raft().status().term.0;
        let snapshot = replica.raft().status().snapshot.0;

        let address = listener.local_addr().map_err(system("use the listening socket"))?;
        let (listener, metrics_listener) = listeners(listener, &options)?;

        let (fatal_sender, fatal) = mpsc::unbounded_channel();
        let disk = Arc::<DiskQueue>::default();
        let peers = options.peers.iter().map(|(id, address)| (NodeId(*id), address.clone()));
        let addresses = Addresses::new(peers.collect());
        addresses.learn_members(replica.raft().membership());
        let (snapshots, jobs) = std::sync::mpsc::channel();
        let parts = NodeParts {
            id,
            replica,
            disk: Arc::clone(&disk),
            snapshots,
            addresses: addresses.clone(),
            connect: connector(&options, Arc::clone(&cluster)),
            tick_interval: Duration::from_millis((options.raft.heartbeat_interval_ms / 4).max(1)),
            defects: options.raft.defects,
            clock: clock.clone(),
            failpoints: failpoints.clone(),
            max_pending: options.raft.max_pending,
        };
        let (node_loop, apply_thread, handle) = NodeLoop::new(parts, applier);
        let mut threads = Vec::new();
        let disk_queue = Arc::clone(&disk);
        let wake_handle = handle.clone();
        threads.push(spawn("disk", fatal_sender.clone(), move || {
            disk_thread::run(wal, &disk_queue, || wake_handle.wake()).map_err(Fatal::from)
        })?);
        let ending = Arc::new(AtomicBool::new(false));
        let is_ending = Arc::clone(&ending);
        let event_handle = handle.clone();
        threads.push(spawn("snapshot", fatal_sender.clone(), move || {
            Ok(snapshot_thread::run(id, store, &jobs, &event_handle, &is_ending)?)
        })?);
        threads.push(spawn("apply", fatal_sender.clone(), move || Ok(apply_thread.run()?))?);
        threads.push(spawn("node", fatal_sender.clone(), move || node_loop.run())?);

        let (shutdown, shutdown_requested) = oneshot::channel();
        let services = Services {
            id,
            cluster,
            handle: handle.clone(),
            addresses,
            disk: Arc::clone(&disk),
            requests: Arc::default(),
            oracle: Arc::new(OracleService::new(clock.clone(), options.raft.defects)),
            failpoints: failpoints.clone(),
            security: Arc::new(options.security),
        };
        let serving = async move {
            let result = tokio::select! {
                result = serve(listener, &services, shutdown_requested) => result,
                result = serve_metrics(metrics_listener, &services) => result,
            };
            if let Err(detail) = result {
                let _ = fatal_sender.send(Fatal::Serve { detail });
            }
        };
        let serving = tokio::spawn(serving);
        let startup_ms = clock.elapsed().as_secs_f64() * 1000.0;
        info!(
            event = "listening",
            node = id.0,
            address = %address,
            snapshot,
            entries,
            term,
            startup_ms,
            "serving"
        );
        let shutdown = Some(shutdown);
        Ok(Server {
            handle,
            disk,
            threads,
            serving,
            shutdown,
            ending,
            failpoints,
            fatal,
            _lock: lock,
        })
    }

    /// Waits for a fatal error.
    pub async fn failed(&mut self) -> Fatal {
        match self.fatal.recv().await {
            Some(fatal) => fatal,
            // The threads were stopped without an error.
            None => std::future::pending().await,
        }
    }

    /// Shuts down gracefully: fails pending requests and flushes the log.
    pub async fn stop(mut self) -> Result<(), Fatal> {
        self.stop_threads();
        if let Some(shutdown) = self.shutdown.take() {
            let _ = shutdown.send(());
        }
        let _ = tokio::time::timeout(SHUTDOWN_GRACE, &mut self.serving).await;
        self.fatal.try_recv().map_or(Ok(()), Err)
    }

    /// Tells all threads to stop, including those paused at a failpoint.
    fn stop_threads(&self) {
        self.ending.store(true, Ordering::Relaxed);
        if let Some(failpoints) = &self.failpoints {
            failpoints.execute(FailpointCommand::Clear { point: None });
        }
        self.handle.stop();
        self.disk.stop();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.serving.abort();
        if self.shutdown.is_some() {
            self.disk.abandon();
        }
        self.stop_threads();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// Spawns a thread that reports its error or panic on `fatal`.
fn spawn(
    name: &'static str,
    fatal: mpsc::UnboundedSender<Fatal>,
    body: impl FnOnce() -> Result<(), Fatal> + Send + 'static,
) -> Result<JoinHandle<()>, StartError> {
    let run = move || {
        let failure = match catch_unwind(AssertUnwindSafe(|| catch_failure(body)?)) {
            Ok(Ok(())) => return,
            Ok(Err(failure)) => failure,
            Err(_) => Fatal::Panicked { thread: name },
        };
        let _ = fatal.send(failure);
    };
    let spawned = std::thread::Builder::new().name(format!("labrys-{name}")).spawn(run);
    spawned.map_err(system("start a thread"))
}

/// Returns a function that wraps the operating system's refusal of `action`.
fn system(action: &'static str) -> impl Fn(std::io::Error) -> StartError {
    move |source| StartError::System { action, source }
}

fn clock(options: &ServerOptions) -> Clock {
    let event = "clock_faults";
    let node = options.raft.id.0;
    if let Some(file) = &options.clock_file {
        warn!(event, node, file = %file.display(), "clock fault injection is enabled");
        return Clock::start_injected(file);
    }
    if options.wall_clock {
        warn!(event, node, "using the wall clock instead of a monotonic clock");
        return Clock::start_wall();
    }
    Clock::start()
}

/// Handles a `--peers` whose ids differ from the recorded initial members. If the log or a snapshot
/// contains a configuration, that configuration defines the quorum, and the difference is only
/// logged. Otherwise the difference is an error.
fn check_members(
    identity: &Identity,
    replica: &Replica,
    requested: &BTreeMap<u64, String>,
) -> Result<(), StartError> {
    if replica.raft().membership_index() == LogIndex(0)
        && replica.raft().status().snapshot == LogIndex(0)
    {
        return Err(data_dir::other_members(identity, requested).into());
    }
    info!(
        event = "peers_give_addresses_only",
        node = identity.node.0,
        configuration = %replica.raft().membership(),
        "--peers differs from this node's initial members; using the configuration in the log"
    );
    Ok(())
}

/// Returns a function that starts the link to a peer on the current tokio runtime.
fn connector(options: &ServerOptions, cluster: Arc<ClusterId>) -> Connect {
    let runtime = tokio::runtime::Handle::current();
    let address = options.peers.get(&options.raft.id.0).cloned().unwrap_or_default();
    let security = options.security.clone();
    let own = links::Introduction {
        node: options.raft.id,
        address,
        peer_token: security.peer_token(),
        cluster,
    };
    Box::new(move |peer, address| {
        own.cluster.get()?;
        let _entered = runtime.enter();
        Some(links::start(peer, Remote::new(address, &security).ok()?, own.clone()))
    })
}

/// Returns the gRPC listener and the optional metrics listener, which share one connection limit.
fn listeners(
    grpc: std::net::TcpListener,
    options: &ServerOptions,
) -> Result<(Listener, Option<Listener>), StartError> {
    let limit = connections::default_limit().map_err(system("read the file descriptor limit"))?;
    let connections = Connections::new(limit);
    let limited = |socket: std::net::TcpListener| {
        socket.set_nonblocking(true)?;
        Ok(Listener {
            socket: TcpListener::from_std(socket)?,
            connections: Arc::clone(&connections),
        })
    };
    let grpc = limited(grpc).map_err(system("use the listening socket"))?;
    let metrics = options
        .metrics_listen
        .as_ref()
        .map(|address| limited(std::net::TcpListener::bind(address)?));
    Ok((grpc, metrics.transpose().map_err(system("listen on --metrics-listen"))?))
}

async fn serve_metrics(listener: Option<Listener>, services: &Services) -> Result<(), String> {
    match listener {
        Some(listener) => {
            metrics::serve(listener, services.clone()).await.map_err(|error| chain(&error))
        }
        None => std::future::pending().await,
    }
}

/// Serves clients and peers until shutdown or an error.
async fn serve(
    listener: Listener,
    services: &Services,
    shutdown_requested: oneshot::Receiver<()>,
) -> Result<(), String> {
    let node = NodeServer::new(services.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let security = Arc::clone(&services.security);
    let server = security.server().map_err(|error| chain(&error))?;
    let etcd = Etcd::new(services.clone());
    let memory = services.handle.reply_memory.clone();
    let door = etcd.clone();
    let admit = move |call| door.admit(connections::admit_client(&security, call)?);
    server
        .layer(InterceptorLayer::new(admit))
        .layer(layer_fn(move |routes| CountReplies { routes, memory: memory.clone() }))
        .max_concurrent_streams(Some(MAX_STREAMS))
        .http2_keepalive_interval(Some(Duration::from_secs(5)))
        .http2_keepalive_timeout(Some(Duration::from_secs(10)))
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .add_service(node)
        .add_service(KVServer::new(etcd.clone()).max_decoding_message_size(etcd::MAX_MESSAGE_BYTES))
        .add_service(
            WatchServer::new(etcd.clone()).max_decoding_message_size(etcd::MAX_MESSAGE_BYTES),
        )
        .add_service(LeaseServer::new(etcd.clone()))
        .add_service(ClusterServer::new(etcd.clone()))
        .add_service(MaintenanceServer::new(etcd.clone()))
        .add_service(HealthServer::new(etcd))
        .serve_with_incoming_shutdown(listener.incoming(), async {
            let _ = shutdown_requested.await;
        })
        .await
        .map_err(|error| chain(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panicking_thread_is_fatal_with_exit_code_9_and_a_clean_exit_is_not() {
        let (sender, mut fatal) = mpsc::unbounded_channel();
        spawn("disk", sender.clone(), || panic!("a bug")).unwrap().join().unwrap();
        let panicked = fatal.try_recv().unwrap();
        assert_eq!(crate::exit::Exit::from(&panicked) as u8, 9);
        assert_eq!(panicked.to_string(), "the disk thread panicked; this is a bug");
        spawn("disk", sender, || Ok(())).unwrap().join().unwrap();
        assert!(fatal.try_recv().is_err());
    }
}
