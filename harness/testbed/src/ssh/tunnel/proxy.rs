//! Connections through `ssh -D`, which speaks SOCKS 5 (RFC 1928).

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use labrys_config::inventory::Login;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::agent::CONNECT_TIMEOUT;
use crate::process::{end_with_this_thread, eventually, lock};
use crate::ssh::command::{Patience, SSH, options};
use crate::ssh::configuration::Configuration;

/// Time for a connection from the far end of ssh. It allows for one lost SYN.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// With our [`options`], ssh gives up on a silent server after this time.
const NOTICE_TIME: Duration = Duration::from_secs(6);

/// Pause between probes of ssh or of a silent port. It trades wasted probes against noticing a
/// change late.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A machine from which connections are made.
pub(super) struct Route {
    arguments: Vec<String>,
    /// The SOCKS socket of the ssh process. It is unlinked, so nothing else can use it and no file
    /// is left behind.
    socket: Mutex<Option<OwnedFd>>,
    /// For each time that ssh exited or stalled, the earliest moment at which that may have
    /// happened.
    pub breaks: Arc<Mutex<Vec<Instant>>>,
}

/// Returns the routes to a machine for which the user's ssh configuration has `ProxyJump` or
/// `ProxyCommand`.
///
/// The jump host comes first, because NAT may apply only to connections from outside. The machine
/// itself comes next, because the jump host may be allowed nothing but ssh. A direct connection is
/// never tried: a private address may be somebody else's here.
pub(super) fn jump_routes(login: &Login, configuration: &Configuration) -> Vec<Route> {
    let itself = Route::new(login, &[&login.target]);
    match configuration.get("proxyjump") {
        Some(hops) => match hops.rsplit_once(',') {
            Some((earlier, last)) => {
                vec![
                    Route::new(&Login::default(), &["-J", earlier, &format!("ssh://{last}")]),
                    itself,
                ]
            }
            None => vec![Route::new(&Login::default(), &[&format!("ssh://{hops}")]), itself],
        },
        None if configuration.get("proxycommand").is_some() => vec![itself],
        None => Vec::new(),
    }
}

impl Route {
    /// Creates the route of an ssh command line that ends with `rest`.
    pub fn new(login: &Login, rest: &[&str]) -> Route {
        let rest = rest.iter().map(|word| (*word).to_owned());
        // A stalled tunnel must end soon, because the system is not to blame for that outage.
        let configuration = Configuration::of(login);
        let connect = configuration.first_patience().connect;
        let patience = Patience { connect, ..configuration.later_patience() };
        let arguments = patience.options().into_iter().chain(options(login)).chain(rest).collect();
        Route { arguments, socket: Mutex::default(), breaks: Arc::default() }
    }

    pub fn connect(&self, target: SocketAddr) -> io::Result<OwnedFd> {
        let mut proxy = self.open()?;
        match request(&mut proxy, target).map_err(|error| error.kind()) {
            Ok(()) => Ok(proxy.into()),
            Err(ErrorKind::WouldBlock) => Err(Errno::TIMEDOUT.into()),
            // ssh hangs up without saying why.
            Err(_) => Err(Errno::CONNREFUSED.into()),
        }
    }

    /// Connects to ssh, and starts it first if it is not running.
    fn open(&self) -> io::Result<UnixStream> {
        let mut socket = lock(&self.socket);
        if let Some(Ok(proxy)) = socket.as_ref().map(connect) {
            return Ok(proxy);
        }
        connect(socket.insert(self.start()?))
    }

    fn start(&self) -> io::Result<OwnedFd> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("socks");
        let mut ssh = Command::new(SSH);
        ssh.args(["-N", "-o", "ExitOnForwardFailure=no", "-o", "LogLevel=ERROR", "-D"])
            .arg(&path)
            .args(&self.arguments);
        let keeper = std::thread::Builder::new().spawn(move || {
            match end_with_this_thread(&mut ssh).output() {
                Ok(output) => {
                    tracing::warn!(
                        "a tunnel has ended: {}",
                        String::from_utf8_lossy(&output.stderr).trim()
                    )
                }
                Err(error) => tracing::warn!(%error, "cannot start a tunnel"),
            }
        })?;
        eventually(CONNECT_TIMEOUT, || keeper.is_finished() || UnixStream::connect(&path).is_ok());
        let socket = rustix::fs::open(&path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
            .map_err(|_| Errno::HOSTUNREACH)?;
        let watched = socket.try_clone()?;
        let breaks = Arc::clone(&self.breaks);
        std::thread::Builder::new().spawn(move || {
            while connect(&watched).and_then(|mut proxy| greet(&mut proxy)).is_ok() {
                std::thread::sleep(RETRY_DELAY);
            }
            lock(&breaks).push(Instant::now() - NOTICE_TIME);
        })?;
        Ok(socket)
    }
}

fn connect(socket: &OwnedFd) -> io::Result<UnixStream> {
    UnixStream::connect(format!("/proc/self/fd/{}", socket.as_raw_fd()))
}

fn greet(proxy: &mut UnixStream) -> io::Result<()> {
    const WITHOUT_LOGIN: [u8; 3] = [5, 1, 0];
    proxy.set_read_timeout(Some(ANSWER_TIMEOUT))?;
    proxy.write_all(&WITHOUT_LOGIN)?;
    proxy.read_exact(&mut [0; 2])
}

fn request(proxy: &mut UnixStream, target: SocketAddr) -> io::Result<()> {
    const CONNECT: [u8; 3] = [5, 1, 0];
    greet(proxy)?;
    let address = match target.ip() {
        IpAddr::V4(address) => [&[1], &address.octets()[..]].concat(),
        IpAddr::V6(address) => [&[4], &address.octets()[..]].concat(),
    };
    proxy.write_all(&[&CONNECT[..], &address, &target.port().to_be_bytes()].concat())?;
    let mut reply = [0; 10];
    proxy.read_exact(&mut reply)?;
    if reply[1] != 0 {
        return Err(ErrorKind::ConnectionRefused.into());
    }
    proxy.set_read_timeout(None)
}
