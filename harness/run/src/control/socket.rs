//! [`ControlSocket`]: serves the calls of a test.

use std::io::{self, BufReader};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use labrys_testbed::process::lock;
use tokio::net::UnixListener;
use tokio::task::JoinHandle;

use super::protocol::{CallError, Finish, Reply};
use super::{Control, Scope, Session, lines};
use crate::faults::FaultDriver;

/// Each run on this machine has a `/run` of its own. The run's directory would not do, because the
/// path of a socket has at most 107 bytes.
const PATH: &str = "/run/labrys-control";

/// A socket on which a test makes calls, until this is dropped. All connections share one scope, so
/// a library can open one for each call, and needs no lock.
pub struct ControlSocket {
    served: Arc<Served>,
    listener: JoinHandle<()>,
}

struct Served {
    control: Arc<Control>,
    driver: FaultDriver,
    scope: Scope,
    has_been_called: AtomicBool,
    is_closed: AtomicBool,
}

impl ControlSocket {
    /// Must be called within the runtime.
    pub(crate) fn open(control: Arc<Control>, driver: FaultDriver) -> Result<ControlSocket> {
        let listener = UnixListener::bind(PATH).context(PATH)?;
        let served = Arc::new(Served {
            control,
            driver,
            scope: Scope::default(),
            has_been_called: false.into(),
            is_closed: false.into(),
        });
        let listener = tokio::spawn(accept(listener, Arc::clone(&served)));
        Ok(ControlSocket { served, listener })
    }

    /// Returns the path of the socket.
    pub fn path(&self) -> &'static Path {
        Path::new(PATH)
    }

    /// Returns how the test says that it has ended, or `None` if it has made no call at all.
    pub fn finish(&self) -> Option<Finish> {
        let has_been_called = self.served.has_been_called.load(Ordering::Relaxed);
        has_been_called.then(|| lock(&self.served.scope.finish).clone().unwrap_or_default())
    }

    /// Ends the run early, because the test has failed.
    pub fn stop_run(&self) {
        self.served.control.stop.request();
    }
}

impl Drop for ControlSocket {
    /// The faults that the test has left are healed with all others, and its excuses hold until the
    /// end, so that the recovery restarts the nodes that have used one.
    fn drop(&mut self) {
        self.served.is_closed.store(true, Ordering::Relaxed);
        self.listener.abort();
    }
}

async fn accept(listener: UnixListener, served: Arc<Served>) {
    while let Ok((stream, _)) = listener.accept().await {
        let served = Arc::clone(&served);
        // An error means that the test has gone, which its exit shows.
        tokio::task::spawn_blocking(move || served.converse(&stream.into_std()?));
    }
}

impl Served {
    fn converse(&self, stream: &UnixStream) -> io::Result<()> {
        stream.set_nonblocking(false)?;
        let session = Session { control: &self.control, driver: &self.driver, scope: &self.scope };
        let mut input = BufReader::new(stream);
        loop {
            let call = match lines::read(&mut input) {
                Ok(Some(call)) if !self.is_closed.load(Ordering::Relaxed) => call,
                Ok(_) => return Ok(()),
                Err(error) => {
                    return lines::write(stream, &Reply::Error(CallError::refused(error)));
                }
            };
            self.has_been_called.store(true, Ordering::Relaxed);
            lines::write(stream, &session.answer(call))?;
        }
    }
}
