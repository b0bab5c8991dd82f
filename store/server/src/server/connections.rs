//! Bounds the number of inbound connections, so that they cannot use up the file descriptors that
//! the log, the snapshots and the outbound links need.
//!
//! A node at the limit keeps accepting: refusing would let idle connections lock out clients and
//! peers. Each new connection evicts the least recently used connection of the most populous
//! [`Class`]. A flood of one class therefore evicts only its own members, and never the few peer
//! connections.
//!
//! Complexity: O(log connections) per accept below the limit, O(connections) at the limit.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::{Stream, stream};
use nix::sys::resource::{Resource, getrlimit};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tonic::transport::server::Connected;
use tonic::{Extensions, Request, Status};
use tracing::debug;

use crate::lock;
use crate::security::Security;

/// Upper bound on the connection limit. It keeps memory use bounded when the file descriptor limit
/// is high.
const MAX_CONNECTIONS: usize = 16_384;
/// Delay after a failed `accept`. The connection stays in the backlog, so an immediate retry would
/// spin.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(20);
/// How long a stranger gets to read why it was refused.
const LINGER: Duration = Duration::from_secs(1);

/// Returns the connection limit for this process: three quarters of its file descriptors.
pub fn default_limit() -> io::Result<usize> {
    let (soft, _) = getrlimit(Resource::RLIMIT_NOFILE)?;
    Ok(usize::try_from(soft / 4 * 3).unwrap_or(usize::MAX).clamp(1, MAX_CONNECTIONS))
}

/// The most privileged use of a connection so far.
#[derive(Clone, Copy, Debug)]
pub enum Class {
    /// No authenticated call. Includes all metrics connections.
    Anonymous,
    Client,
    Peer,
}

/// The class and last use of one connection. Request handlers find it among the request's
/// extensions.
#[derive(Debug)]
pub struct Usage {
    class: AtomicU8,
    last_used: AtomicU64,
    /// Logical clock shared by all connections.
    clock: Arc<AtomicU64>,
    /// Dropping it closes the connection.
    keep_open: Mutex<Option<oneshot::Sender<()>>>,
}

impl Usage {
    /// Returns that of the connection on which a request has come.
    pub fn of(extensions: &Extensions) -> Arc<Usage> {
        Arc::clone(extensions.get().expect("each connection is from a `Listener`"))
    }

    pub fn close(&self) {
        lock(&self.keep_open).take();
    }

    /// Marks the connection as just used, and promotes it to at least `class`.
    pub fn record(&self, class: Class) {
        self.class.fetch_max(class as u8, Ordering::Relaxed);
        self.last_used.store(self.clock.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
    }
}

/// Checks the token of a call, and counts its connection as a client's.
pub fn admit_client(security: &Security, call: Request<()>) -> Result<Request<()>, Status> {
    let call = security.admit(call)?;
    if let Some(usage) = call.extensions().get::<Arc<Usage>>() {
        usage.record(Class::Client);
    }
    Ok(call)
}

/// The inbound connections of all listeners of a node.
pub struct Connections {
    open: Mutex<BTreeMap<u64, Arc<Usage>>>,
    permits: Arc<Semaphore>,
    clock: Arc<AtomicU64>,
}

impl Connections {
    pub fn new(limit: usize) -> Arc<Connections> {
        let permits = Arc::new(Semaphore::new(limit));
        Arc::new(Connections { open: Mutex::default(), permits, clock: Arc::default() })
    }

    /// Registers `stream`. At the limit, first evicts another connection and waits until its socket
    /// is closed.
    async fn admit(self: &Arc<Self>, stream: TcpStream) -> Connection {
        let permit = match Arc::clone(&self.permits).try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => {
                self.evict();
                Arc::clone(&self.permits)
                    .acquire_owned()
                    .await
                    .expect("the semaphore is never closed")
            }
        };
        let id = self.clock.fetch_add(1, Ordering::Relaxed);
        let class = AtomicU8::new(Class::Anonymous as u8);
        let clock = Arc::clone(&self.clock);
        let (keep_open, evicted) = oneshot::channel();
        let keep_open = Mutex::new(Some(keep_open));
        let usage = Arc::new(Usage { class, last_used: AtomicU64::new(id), clock, keep_open });
        lock(&self.open).insert(id, Arc::clone(&usage));
        let connections = Arc::clone(self);
        Connection(Some(Admitted { stream, id, usage, evicted, connections, _permit: permit }))
    }

    fn evict(&self) {
        let mut open = lock(&self.open);
        // Indexed by class: its size, and the last use and id of its least recently used
        // connection.
        let mut classes = [(0_usize, (u64::MAX, u64::MAX)); 3];
        for (id, usage) in open.iter() {
            let (size, oldest) = &mut classes[usize::from(usage.class.load(Ordering::Relaxed))];
            *size += 1;
            *oldest = (*oldest).min((usage.last_used.load(Ordering::Relaxed), *id));
        }
        // `max_by_key` returns the last maximum, so on a tie the less privileged class loses a
        // connection.
        if let Some((_, (_, id))) = classes.iter().rev().max_by_key(|(size, _)| *size)
            && let Some(usage) = open.remove(id)
        {
            debug!("connection limit reached; evicting a connection");
            usage.close();
        }
    }
}

/// A TCP listener whose connections count against a shared limit.
pub struct Listener {
    pub socket: TcpListener,
    pub connections: Arc<Connections>,
}

impl Listener {
    async fn next(&self) -> (Connection, SocketAddr) {
        loop {
            match self.socket.accept().await {
                Ok((stream, address)) => {
                    // Fails only for a connection that is already broken, which its first read
                    // reports.
                    let _ = stream.set_nodelay(true);
                    return (self.connections.admit(stream).await, address);
                }
                Err(error) => {
                    debug!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    /// Returns the endless stream of accepted connections, in the form that tonic serves.
    pub fn incoming(self) -> impl Stream<Item = io::Result<Connection>> {
        stream::unfold(
            self,
            |listener| async move { Some((Ok(listener.next().await.0), listener)) },
        )
    }
}

impl axum::serve::Listener for Listener {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        self.next().await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

/// An inbound connection. After eviction all its I/O fails, which makes the server drop it.
pub struct Connection(
    /// `None` only while it is dropped.
    Option<Admitted>,
);

/// A socket that counts against the limit.
struct Admitted {
    stream: TcpStream,
    id: u64,
    usage: Arc<Usage>,
    evicted: oneshot::Receiver<()>,
    connections: Arc<Connections>,
    /// Declared after `stream`, so that it is released only after the socket is closed.
    _permit: OwnedSemaphorePermit,
}

impl Admitted {
    /// Returns the socket unless the connection was evicted. Registers the task to be woken by an
    /// eviction.
    fn socket(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        if self.evicted.is_terminated() || Pin::new(&mut self.evicted).poll(context).is_ready() {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "evicted at a limit of the node",
            ));
        }
        Ok(Pin::new(&mut self.stream))
    }

    /// Discards what the other side sends until it closes, or until an eviction. Closing with
    /// unread data would reset the connection, and a client whose write then fails never reads the
    /// TLS alert that says why it was refused.
    async fn linger(mut self) {
        let mut nowhere = tokio::io::sink();
        let drained = async {
            self.stream.shutdown().await?;
            tokio::io::copy(&mut self.stream, &mut nowhere).await
        };
        tokio::select! {
            _ = tokio::time::timeout(LINGER, drained) => {}
            _ = &mut self.evicted => {}
        }
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        lock(&self.connections.open).remove(&self.id);
    }
}

impl Connection {
    fn admitted(&self) -> &Admitted {
        self.0.as_ref().expect("it is not being dropped")
    }

    fn socket(&mut self, context: &mut Context<'_>) -> io::Result<Pin<&mut TcpStream>> {
        self.0.as_mut().expect("it is not being dropped").socket(context)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let is_refused = |admitted: &mut Admitted| {
            admitted.usage.class.load(Ordering::Relaxed) == Class::Anonymous as u8
                && !admitted.evicted.is_terminated()
        };
        if let Some(admitted) = self.0.take_if(is_refused)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(admitted.linger());
        }
    }
}

impl Connected for Connection {
    type ConnectInfo = Arc<Usage>;

    fn connect_info(&self) -> Arc<Usage> {
        Arc::clone(&self.admitted().usage)
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.socket(context)?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.socket(context)?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket(context)?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.admitted().stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket(context)?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket(context)?.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    /// Opens a connection of `class`, served by a task that reads until an error. Returns its id
    /// and the client's end.
    async fn open(listener: &Listener, class: Class) -> (u64, TcpStream) {
        let client = TcpStream::connect(listener.socket.local_addr().unwrap()).await.unwrap();
        let (mut connection, _) = listener.next().await;
        connection.admitted().usage.record(class);
        let id = connection.admitted().id;
        tokio::spawn(async move { connection.read_u8().await });
        (id, client)
    }

    #[tokio::test]
    async fn a_flood_evicts_the_least_recently_used_connections_of_its_own_class() {
        for flood in [Class::Anonymous, Class::Client] {
            let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let listener = Listener { socket, connections: Connections::new(8) };
            let peer = open(&listener, Class::Peer).await;
            let client = open(&listener, Class::Client).await;
            let mut flooding = Vec::new();
            for _ in 0..20 {
                if matches!(flood, Class::Client) {
                    lock(&listener.connections.open)[&client.0].record(Class::Client);
                }
                flooding.push(open(&listener, flood).await);
            }
            let newest = flooding[14..].iter().map(|(id, _)| *id);
            let expected: Vec<u64> = [peer.0, client.0].into_iter().chain(newest).collect();
            assert_eq!(
                lock(&listener.connections.open).keys().copied().collect::<Vec<_>>(),
                expected
            );
            assert!(flooding[0].1.read_u8().await.is_err(), "an evicted connection is closed");
        }
    }
}
