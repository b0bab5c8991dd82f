//! The files that hold a daemon's state. They are files because the harness and the nemesis are
//! separate processes that both operate on the same node.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;
use std::time::Duration;

use labrys_host::{HostError, ProcessIdentity};

use super::LocalHost;
use crate::lifecycle::{DAEMON, LIFECYCLE, LifecycleEvent, read_if_present};
use crate::process::{self, wait_for};

/// Time to wait for the lock that serializes daemon starts.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

impl LocalHost {
    /// Returns a function that turns an I/O error into an error about `path` on this host.
    pub(crate) fn file_error(&self, path: &Path) -> impl FnOnce(io::Error) -> HostError {
        move |source| HostError::File { host: self.name.clone(), path: path.to_owned(), source }
    }

    pub(super) fn record(&self, event: &LifecycleEvent) -> Result<(), HostError> {
        let path = self.directory.join(LIFECYCLE);
        process::append_json_line(&path, event).map_err(self.file_error(&path))
    }

    /// Takes the lock that keeps two processes from both starting a daemon.
    pub(super) fn lock(&self) -> Result<File, HostError> {
        let path = self.directory.join("daemon.lock");
        let lock = || -> io::Result<File> {
            let file = OpenOptions::new().create(true).append(true).open(&path)?;
            let locked = wait_for(LOCK_TIMEOUT, || match file.try_lock() {
                Ok(()) => Ok(Some(())),
                Err(TryLockError::WouldBlock) => Ok(None),
                Err(TryLockError::Error(source)) => Err(source),
            })?;
            locked.ok_or(ErrorKind::TimedOut)?;
            Ok(file)
        };
        lock().map_err(self.file_error(&path))
    }

    pub(super) fn record_daemon(&self, daemon: ProcessIdentity) -> Result<(), HostError> {
        let path = self.directory.join(DAEMON);
        let content = serde_json::to_vec(&daemon).expect("two numbers serialize");
        process::write_atomically(&path, &content).map_err(self.file_error(&path))
    }

    pub(super) fn recorded_daemon(&self) -> Result<Option<ProcessIdentity>, HostError> {
        let path = self.directory.join(DAEMON);
        let content = read_if_present(self, &path)?;
        let recorded = (!content.is_empty()).then(|| serde_json::from_slice(&content)).transpose();
        recorded.map_err(io::Error::from).map_err(self.file_error(&path))
    }
}

/// Appends the content of `file`, if it has any, to `archive` as whole lines, and empties `file`.
/// Renaming would not do, because `file` may be mounted in a container.
pub(super) fn move_content(file: &Path, archive: &Path) -> io::Result<()> {
    let Ok(mut content) = File::open(file) else { return Ok(()) };
    if content.metadata()?.len() == 0 {
        return Ok(());
    }
    let mut archive = OpenOptions::new().create(true).append(true).open(archive)?;
    io::copy(&mut content, &mut archive)?;
    archive.write_all(b"\n")?;
    std::fs::write(file, "")
}
