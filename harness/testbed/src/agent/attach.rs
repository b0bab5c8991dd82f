//! [`attach`]: the remote end of a connection. Finds or starts the agent of a directory, and relays
//! bytes until either side closes.
//!
//! The agent receives the listening socket as its standard input, so there is no window in which it
//! is not listening: connections wait in the backlog until it accepts them.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::event::{PollFd, PollFlags, poll};

use super::{LOG, SOCKET};

/// Time allowed for flushing the agent's final output.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Relays standard input and output to the agent of `directory` until either side closes.
///
/// If there is no agent, starts one by running this executable with the command-line arguments in
/// `serve`. The agent gets the listening socket as its standard input.
pub fn attach(directory: &Path, serve: &[String]) -> Result<()> {
    let stream = find_or_start(directory, serve)?;
    let owned = |fd: std::os::fd::BorrowedFd<'_>| fd.try_clone_to_owned().map(File::from);
    let input = owned(std::io::stdin().as_fd());
    let output = owned(std::io::stdout().as_fd());
    let relayed = input.and_then(|input| relay(stream, input, output?));
    relayed.context("relaying the connection")
}

/// Relays until the agent closes the connection and its final output is flushed. Gives up on that
/// output after `FLUSH_TIMEOUT`: otherwise a parent process that keeps the pipe open without
/// reading it would keep this process alive forever.
fn relay(
    stream: UnixStream,
    input: impl Read + Send + 'static,
    output: impl Write + Send + 'static,
) -> std::io::Result<()> {
    let to_agent = stream.try_clone()?;
    let from_agent = stream.try_clone()?;
    let (done, is_done) = channel();
    thread::Builder::new().name("to-agent".to_owned()).spawn(move || {
        copy(input, &to_agent);
        // The harness disconnected. Shutting down the socket ends this process. The agent keeps
        // running and waits for a new connection.
        let _ = to_agent.shutdown(std::net::Shutdown::Both);
    })?;
    let all_written = done.clone();
    thread::Builder::new().name("from-agent".to_owned()).spawn(move || {
        copy(&from_agent, output);
        let _ = all_written.send(RelayEvent::Written);
    })?;
    thread::Builder::new().name("hang-up".to_owned()).spawn(move || {
        // `poll` always reports a hang-up, even with no flags. Retry on EINTR.
        while poll(&mut [PollFd::new(&stream, PollFlags::empty())], None).unwrap_or(0) == 0 {}
        let _ = done.send(RelayEvent::HungUp);
    })?;
    if let Ok(RelayEvent::HungUp) = is_done.recv() {
        let _ = is_done.recv_timeout(FLUSH_TIMEOUT);
    }
    Ok(())
}

enum RelayEvent {
    /// The agent's output is flushed, or cannot be written.
    Written,
    /// Either side closed the socket.
    HungUp,
}

/// Copies until end of input or any error.
fn copy(mut from: impl Read, mut to: impl Write) {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let length = match from.read(&mut buffer) {
            Ok(0) => return,
            Ok(length) => length,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(_) => return,
        };
        if to.write_all(&buffer[..length]).is_err() {
            return;
        }
    }
}

fn find_or_start(directory: &Path, serve: &[String]) -> Result<UnixStream> {
    // The lock keeps two connections from starting two agents.
    let locked = std::fs::create_dir_all(directory).and_then(|()| File::open(directory));
    let locked = locked.and_then(|lock| lock.lock().map(|()| lock));
    let lock = locked.with_context(|| directory.display().to_string())?;
    if let Some(stream) = connect(directory)? {
        return Ok(stream);
    }
    let socket = directory.join(SOCKET);
    // Remove a stale socket. If that fails, `bind` reports the problem.
    let _ = std::fs::remove_file(&socket);
    let listener =
        UnixListener::bind(socket_path(&lock)).with_context(|| socket.display().to_string())?;
    let log = directory.join(LOG);
    let opened = OpenOptions::new().create(true).append(true).open(&log);
    let opened = opened.and_then(|errors| Ok((errors.try_clone()?, errors)));
    let (output, errors) = opened.with_context(|| log.display().to_string())?;
    let mut command = Command::new("/proc/self/exe");
    command
        .args(serve)
        .current_dir("/")
        .stdin(OwnedFd::from(listener))
        .stdout(output)
        .stderr(errors);
    // The agent outlives this process and is reaped by init.
    drop(command.spawn().context("starting the agent")?);
    connect(directory)?.with_context(|| format!("{}: the agent is not listening", socket.display()))
}

/// Connects to the agent of `directory`. Returns `None` if none is listening.
pub(super) fn connect(directory: &Path) -> Result<Option<UnixStream>> {
    match File::open(directory).and_then(|handle| UnixStream::connect(socket_path(&handle))) {
        Ok(stream) => Ok(Some(stream)),
        Err(error)
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) =>
        {
            Ok(None)
        }
        Err(error) => Err(error).with_context(|| directory.join(SOCKET).display().to_string()),
    }
}

/// Returns a short path to the socket: the kernel limits socket paths to 107 bytes.
fn socket_path(handle: &File) -> std::path::PathBuf {
    Path::new("/proc/self/fd").join(handle.as_raw_fd().to_string()).join(SOCKET)
}

/// Returns the listening socket that [`attach`] passed as standard input.
pub fn take_listener() -> Result<UnixListener> {
    let taken = std::io::stdin().as_fd().try_clone_to_owned().map(UnixListener::from);
    let listener = taken.and_then(|listener| listener.local_addr().map(|_| listener));
    listener.context("taking the socket from standard input")
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Stuck;

    impl Write for Stuck {
        fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
            loop {
                std::thread::park();
            }
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn relay_exits_with_the_agent_even_if_output_is_blocked() {
        let (ours, agents) = UnixStream::pair().expect("a pair");
        let (input, _held_open) = UnixStream::pair().expect("a pair");
        let (done, is_done) = channel();
        std::thread::spawn(move || done.send(relay(ours, input, Stuck).is_ok()));
        (&agents).write_all(b"final output").expect("written");
        drop(agents);
        assert_eq!(is_done.recv_timeout(Duration::from_secs(20)), Ok(true));
    }

    #[test]
    fn final_output_is_flushed_before_the_connection_closes() {
        let (ours, agents) = UnixStream::pair().expect("a pair");
        let (input, mut harness) = UnixStream::pair().expect("a pair");
        let output = input.try_clone().expect("the socket is cloned");
        let relaying = std::thread::spawn(move || relay(ours, input, output));
        harness.write_all(b"question\n").expect("written");
        let mut received = [0; 9];
        (&agents).read_exact(&mut received).expect("read");
        assert_eq!(&received, b"question\n");
        (&agents).write_all(b"answer").expect("written");
        drop(agents);
        relaying.join().expect("no panic").expect("the relay succeeds");
        let mut message = [0; 6];
        harness.read_exact(&mut message).expect("read");
        assert_eq!(&message, b"answer");
    }
}
