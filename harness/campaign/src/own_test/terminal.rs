//! [`Terminal`]: connects a test on real nodes to the standard streams of this process, so that it
//! can print and be debugged. The processes between the two use their own streams for requests.

use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result};
use labrys_testbed::process::lock;
use nix::sys::signal::{SigSet, Signal};
use tempfile::TempDir;

/// A socket whose client reads our standard input, and writes to our standard error.
pub struct Terminal {
    directory: TempDir,
    /// Held while a test's output is being copied.
    printing: Arc<Mutex<()>>,
}

impl Terminal {
    /// Opens the socket. Its threads end with this process.
    pub fn open() -> Result<Terminal> {
        // Not `TMPDIR`, which may be too long for the path of a socket.
        let directory = tempfile::Builder::new().prefix("labrys-").tempdir_in("/tmp")?;
        let terminal = Terminal { directory, printing: Arc::default() };
        let listener = UnixListener::bind(terminal.path()).context("creating a socket in /tmp")?;
        // Each seed connects anew, but only one thread can read our input.
        let current: Arc<Mutex<Option<UnixStream>>> = Arc::default();
        let printing = Arc::clone(&terminal.printing);
        std::thread::spawn(move || {
            let mut reader = None;
            for mut stream in listener.incoming().flatten() {
                let _printing = lock(&printing);
                *lock(&current) = stream.try_clone().ok();
                if reader.as_ref().is_none_or(std::thread::JoinHandle::is_finished) {
                    let current = Arc::clone(&current);
                    reader = Some(std::thread::spawn(move || pass_input(&current)));
                }
                // An error means that the test or the user has gone.
                let _ = io::copy(&mut stream, &mut io::stderr());
            }
        });
        Ok(terminal)
    }

    /// Returns the path of the socket.
    pub fn path(&self) -> PathBuf {
        self.directory.path().join("terminal")
    }
}

impl Drop for Terminal {
    /// Waits for the last of the test's output.
    fn drop(&mut self) {
        drop(lock(&self.printing));
    }
}

/// Copies our standard input to the current test, until it ends.
fn pass_input(current: &Mutex<Option<UnixStream>>) {
    // In a background job, reading the terminal then fails, instead of stopping the whole job.
    let _ = SigSet::from(Signal::SIGTTIN).thread_block();
    let mut buffer = [0; 4096];
    loop {
        let length = io::stdin().read(&mut buffer).unwrap_or(0);
        let Some(stream) = &mut *lock(current) else { return };
        // These fail if the test has ended.
        let _ = stream.write_all(&buffer[..length]);
        if length == 0 {
            let _ = stream.shutdown(Shutdown::Write);
            return;
        }
    }
}
