//! How one `labrys` process calls another: a request as JSON on standard input, and replies as JSON
//! Lines on standard output.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use labrys_catalog::system::System;
use labrys_config::error::Error;
use labrys_config::interrupt;
use labrys_sanitize::secrets;
use labrys_testbed::namespaces::{self, Entered, TestNamespaces};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::suite::TestsOfRun;
use crate::under_test::checkup::StepStatus;

/// The time between two reports of progress: often enough for a counter on a terminal to look
/// alive.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// A message from a run in progress to the user.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Message {
    /// The current activity. Replaces the previous progress message.
    Progress(String),
    /// The run with this seed has created its directory. The text names its style, if it has one.
    Began(u64, PathBuf, Option<String>),
    /// Something that has happened.
    Note(String),
    /// A violation. It is printed at once, even among many runs.
    Violation(String),
    /// An error that does not stop the run.
    Warning(String),
    /// The name and the result of a step of `labrys system check`.
    Step(String, StepStatus),
    /// How the tests that drive the cluster have ended.
    Tests(TestsOfRun),
}

/// Receives the messages of a run.
pub type Listener<'a> = &'a (dyn Fn(Message) + Sync);

#[derive(Serialize, Deserialize)]
enum Reply<T> {
    Message(Message),
    Done(Result<T, Error>),
}

/// Starts the program `child` with `command`, which calls [`serve`], and returns its result. Once
/// `is_over` says so, the child is interrupted.
pub(crate) fn call<T: DeserializeOwned>(
    mut child: Command,
    command: &str,
    request: &impl Serialize,
    is_over: &(dyn Fn() -> bool + Sync),
    listener: Listener<'_>,
) -> Result<T> {
    // An argument could hold only 128 KiB, and a named file would outlive a kill.
    let mut input = tempfile::tempfile().context("creating a temporary file")?;
    input.write_all(&serde_json::to_vec(request)?).context("writing a temporary file")?;
    let program = PathBuf::from(child.get_program());
    // Only the user's own command reports to GitHub.
    child.arg(command).envs(secrets::environment()).env_remove("GITHUB_ACTIONS").stdin(input);
    let (result, status) = crate::signals::run_child(&mut child, is_over, |out| {
        receive(BufReader::new(out), listener)
    })
    .with_context(|| format!("starting {}", program.display()))?;
    let Some(result) = result.context("reading from a child process")? else {
        // The signal may have come before the child could handle it.
        interrupt::check()?;
        bail!("`labrys {command}` ended without a result ({status})");
    };
    Ok(result?)
}

/// Passes on the messages in a child's output, and returns its result, if it has one. Any other
/// line, such as a panic, is a warning.
pub(super) fn receive<T: DeserializeOwned>(
    output: impl BufRead,
    listener: Listener<'_>,
) -> io::Result<Option<Result<T, Error>>> {
    let mut result = None;
    for line in output.split(b'\n') {
        let line = line?;
        match serde_json::from_slice(&line) {
            Ok(Reply::Message(message)) => listener(message),
            Ok(Reply::Done(done)) => result = Some(done),
            Err(_) => listener(Message::Warning(String::from_utf8_lossy(&line).into_owned())),
        }
    }
    Ok(result)
}

/// Reads this process's request, and replies with the result of `work`. That is `None` if another
/// process has replied: see [`in_namespaces`].
pub(crate) fn serve<R: DeserializeOwned, T: Serialize>(
    work: impl FnOnce(R) -> Result<Option<T>>,
) -> Result<()> {
    let read = || -> Result<R> {
        let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        input.rewind()?;
        Ok(serde_json::from_slice(io::read_to_string(input)?.as_bytes())?)
    };
    let request = read().context("reading the request, which only another labrys process sends");
    let Some(result) = request.and_then(work).transpose() else { return Ok(()) };
    let masked = |Error { kind, message }| Error { kind, message: secrets::mask(&message) };
    Ok(send(&Reply::Done(result.map_err(Error::from).map_err(masked)))?)
}

/// Calls `work` in new namespaces. Outside them, this fetches the system's images, starts this
/// process again inside, and returns `None` once that has served the same request. This process
/// must have one thread.
pub(crate) fn in_namespaces<T>(
    system: &System,
    work: impl FnOnce(TestNamespaces) -> Result<T>,
) -> Result<Option<T>> {
    if namespaces::test_namespaces()?.is_none() {
        fetch_images(system, &tell)?;
    }
    match namespaces::enter()? {
        Entered::Inside(namespaces) => work(namespaces).map(Some),
        Entered::Finished { was_asked_to_end: true, .. }
        | Entered::Finished { exit_code: 0, .. } => Ok(None),
        Entered::Finished { message: Some(message), .. } => Err(anyhow!(message)),
        Entered::Finished { exit_code, .. } => {
            bail!("the harness ended with exit code {exit_code}")
        }
    }
}

/// Caches the images of a system, which needs the machine's network.
pub(super) fn fetch_images(system: &System, listener: Listener<'_>) -> Result<()> {
    system.fetch_images(false, |name| {
        listener(Message::Note(format!("labrys: note: fetching the image {name}")))
    })
}

/// Sends a message to the caller of this process.
pub(crate) fn tell(message: Message) {
    // This fails only if the caller has died, and this process is then about to be killed.
    let _ = send(&Reply::<()>::Message(message));
}

fn send(reply: &impl Serialize) -> io::Result<()> {
    io::stdout().write_all((serde_json::to_string(reply)? + "\n").as_bytes())
}

/// Calls `work`, and meanwhile `report` a few times a second.
pub(super) fn with_progress<T>(mut report: impl FnMut() + Send, work: impl FnOnce() -> T) -> T {
    let (running, done) = channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while done.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                report();
            }
        });
        let _running = running;
        work()
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use labrys_config::error::ErrorKind;

    use super::*;

    #[test]
    fn an_error_arrives_whole_whatever_it_quotes_and_no_line_is_dropped() {
        let error = Error {
            kind: ErrorKind::Usage,
            message: "Its log:\n{\"Done\":{\"Ok\":0}}\n".to_owned(),
        };
        let output = format!(
            "panicked\n{}\n",
            serde_json::to_string(&Reply::<u8>::Done(Err(error.clone()))).unwrap()
        );
        let messages = Mutex::new(Vec::new());
        let result =
            receive::<u8>(output.as_bytes(), &|message| messages.lock().unwrap().push(message));
        assert_eq!(result.unwrap(), Some(Err(error)));
        assert_eq!(messages.into_inner().unwrap(), [Message::Warning("panicked".to_owned())]);
    }

    #[test]
    fn a_child_that_exits_without_a_result_is_an_error() {
        let error = call::<()>(Command::new("true"), "run", &(), &|| false, &|_| ()).unwrap_err();
        assert_eq!(ErrorKind::of(&error), ErrorKind::Environment);
        assert!(error.to_string().contains("without a result"), "{error}");
    }
}
