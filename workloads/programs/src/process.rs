//! Starts a program, exchanges lines with it under a deadline, and describes its failures.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use labrys_workloads::keys::KeyPlace;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::workload::Generated;

pub(crate) const PYTHON_HOST: &str = include_str!("../../../sdk/python/labrys/program.py");

/// Python code that reads [`PYTHON_HOST`] from standard input and runs it. It first removes the
/// working directory, which `python3 -c` adds, from the module path, because that directory may be
/// an untrusted run directory.
const PYTHON_BOOT: &str = "import sys; sys.path[:] = filter(None, sys.path); \
                           exec(sys.stdin.buffer.read(int(sys.stdin.buffer.readline())))";

const HELLO: &str = r#"{"request":"hello","protocol":1}"#;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the first response, which includes the program's start.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for a program to report where it hangs, or to exit after it closed its output.
const GRACE_PERIOD: Duration = Duration::from_secs(2);
/// Interval at which a deadline is polled.
const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
/// A response to `step` may have a thousand states.
const MAX_RESPONSE_BYTES: usize = 256 << 20;
/// The longest message of a program that is kept. A traceback has a few thousand characters.
const MAX_MESSAGE_CHARS: usize = 20_000;
const MAX_QUOTED_CHARS: usize = 200;

/// A program failed, or broke the protocol. The message may have several lines, e.g. a traceback.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{0}")]
pub struct ProgramError(String);

/// A [`ProgramError`] whose operation has not been described yet.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Failure {
    #[serde(rename = "error", deserialize_with = "message")]
    pub problem: String,
    #[serde(rename = "error_operation")]
    pub operation: Option<u64>,
}

/// Cuts a message off at [`MAX_MESSAGE_CHARS`].
pub(crate) fn shortened(message: String) -> String {
    match message.char_indices().nth(MAX_MESSAGE_CHARS) {
        Some((end, _)) => format!("{}…", &message[..end]),
        None => message,
    }
}

/// Deserializes a message, [`shortened`].
pub(crate) fn message<'de, D: serde::Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    String::deserialize(from).map(shortened)
}

impl From<String> for Failure {
    fn from(problem: String) -> Failure {
        Failure { problem, operation: None }
    }
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Capability {
    Step,
    Check,
    Generate,
}

/// Data that a model receives only if it asks for it with `include`. It is withheld by default
/// because it slows the check down: operations that differ in this data cannot share cached
/// transitions.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Include {
    Failed,
    Process,
    Time,
    /// For a checker.
    Faults,
    /// For a checker.
    Observations,
}

/// The response to `hello`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Hello {
    pub provides: Vec<Capability>,
    #[serde(default)]
    pub include: Vec<Include>,
    /// Whether a step may start from the state in which an earlier step of the same request ended.
    #[serde(default)]
    pub relative: bool,
    /// False if steps must not be asked twice to see whether the answers agree.
    pub recheck: Option<bool>,
    /// Whether a legal sequence stays legal without all operations that mention some values.
    #[serde(default)]
    pub independent_values: bool,
    /// The built-in model that checks a workload's histories.
    pub model: Option<String>,
    pub ready: Option<Generated>,
    /// Where a workload's operations have keys, apart from `key`.
    pub other_keys: Option<Vec<KeyPlace>>,
}

/// A model, checker or workload in a file. Each check or workload session has a process of its
/// own, or a connection if the file is a socket.
#[derive(Clone, Debug)]
pub struct Program {
    path: PathBuf,
    pub(crate) timeout: Duration,
    pub(crate) hello: Hello,
    /// Additional environment variables of the processes that are started from now on.
    pub environment: Vec<(&'static str, PathBuf)>,
    /// A process that is past `hello`, and is used in place of the next to be started.
    waiting: Arc<Mutex<Option<Process>>>,
}

impl Program {
    /// Runs the program at `path` to ask what it provides.
    ///
    /// # Errors
    /// Fails if it cannot be started or does not respond according to the protocol.
    pub fn load(path: impl AsRef<Path>) -> Result<Program, ProgramError> {
        Ok(Program::load_running(path)?.without_process())
    }

    /// Returns the same program, which shares no process with this one.
    pub(crate) fn without_process(&self) -> Program {
        Program { waiting: Arc::default(), ..self.clone() }
    }

    /// Keeps the `process` of a model for the next check, if it can take other operations under
    /// the same IDs. The protocol does not ask that of a program, but [`PYTHON_HOST`] can, and
    /// Python takes far longer to start than to check a short history.
    pub(crate) fn reuse(&self, process: Process) {
        if self.is_python() {
            *self.waiting.lock().unwrap_or_else(PoisonError::into_inner) = Some(process);
        }
    }

    fn is_python(&self) -> bool {
        self.path.extension().is_some_and(|extension| extension == "py")
    }

    /// Like [`Program::load`], but keeps the process for the first check.
    pub(crate) fn load_running(path: impl AsRef<Path>) -> Result<Program, ProgramError> {
        let program = Program {
            path: path.as_ref().to_owned(),
            timeout: DEFAULT_TIMEOUT,
            hello: Hello::default(),
            environment: Vec::new(),
            waiting: Arc::default(),
        };
        let (process, hello) =
            program.start().map_err(|failure| program.error(failure, |_| None))?;
        Ok(Program { hello, waiting: Arc::new(Mutex::new(Some(process))), ..program })
    }

    /// Sets the time after which a model or workload counts as hung. The default is ten seconds for
    /// each request.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Program {
        Program { timeout, ..self }
    }

    /// Returns the file name, which names the program in verdicts.
    #[must_use]
    pub fn name(&self) -> &str {
        self.path.file_name().and_then(|name| name.to_str()).unwrap_or("program")
    }

    pub(crate) fn provides(&self, capability: Capability) -> bool {
        self.hello.provides.contains(&capability)
    }

    /// Converts `failure` to an error. `describe` formats the operation that the failure names.
    pub(crate) fn error(
        &self,
        failure: Failure,
        describe: impl Fn(u64) -> Option<String>,
    ) -> ProgramError {
        let operation = failure.operation.and_then(describe);
        let on = operation.map(|text| format!(" on {text}")).unwrap_or_default();
        ProgramError(format!("{} failed{on}: {}", self.path.display(), failure.problem))
    }

    pub(crate) fn start(&self) -> Result<(Process, Hello), Failure> {
        if let Some(process) = self.waiting.lock().unwrap_or_else(PoisonError::into_inner).take() {
            return Ok((process, self.hello.clone()));
        }
        let metadata = self.path.metadata().map_err(|error| format!("cannot read it: {error}"))?;
        if metadata.file_type().is_socket() {
            let mut process = Process::connect(&self.path)
                .map_err(|error| format!("cannot connect to it: {error}"))?;
            let hello = process.request(HELLO.to_owned(), START_TIMEOUT)?;
            return Ok((process, hello));
        }
        let (mut command, first_request, hint);
        if self.is_python() {
            command = Command::new("python3");
            // A fixed hash seed keeps the order of sets, and with it the report, the same in every
            // run.
            command.args(["-B", "-c", PYTHON_BOOT]).arg(&self.path).env("PYTHONHASHSEED", "0");
            first_request = format!("{}\n{PYTHON_HOST}{HELLO}", PYTHON_HOST.len());
            hint = "Install python3";
        } else {
            // A bare file name would be looked up in PATH.
            command = Command::new(Path::new(".").join(&self.path));
            first_request = HELLO.to_owned();
            hint = "It must be an executable, or a Python file whose name ends in .py";
        }
        command.envs(self.environment.iter().cloned());
        let mut process =
            Process::spawn(command).map_err(|error| format!("cannot start it: {error}. {hint}"))?;
        let hello = process.request(first_request, START_TIMEOUT)?;
        Ok((process, hello))
    }
}

/// A running program, or a connection to one. A child's standard error is inherited, and the child
/// is killed when this is dropped.
#[derive(Debug)]
pub(crate) struct Process {
    child: Option<Child>,
    input: File,
    output: File,
    buffer: Box<[u8]>,
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // These calls fail only if the child has been reaped already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Process {
    fn spawn(mut command: Command) -> std::io::Result<Process> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let (input, output) =
            child.stdin.take().zip(child.stdout.take()).ok_or(ErrorKind::BrokenPipe)?;
        Process::new(Some(child), input.into(), output.into())
    }

    fn connect(socket: &Path) -> std::io::Result<Process> {
        let stream = UnixStream::connect(socket)?;
        Process::new(None, stream.try_clone()?.into(), stream.into())
    }

    fn new(child: Option<Child>, input: OwnedFd, output: OwnedFd) -> std::io::Result<Process> {
        let process = Process {
            child,
            input: input.into(),
            output: output.into(),
            buffer: vec![0; 1 << 16].into(),
        };
        // A program that does not read its input must not block us beyond the deadline.
        rustix::io::ioctl_fionbio(&process.input, true)?;
        Ok(process)
    }

    /// Sends a request and returns the response. After an error, the process must not be used
    /// again.
    pub fn request<T: DeserializeOwned>(
        &mut self,
        request: String,
        timeout: Duration,
    ) -> Result<T, Failure> {
        let deadline = Instant::now() + timeout;
        let response = self.ask(request, &|| Instant::now() >= deadline)?.transpose()?;
        response.ok_or_else(|| self.interrupt(&format!("it did not answer within {timeout:?}")))
    }

    /// Like [`Process::request`], but returns `None` as soon as `should_stop` returns true. An
    /// error with which the program responds is the inner one. The process remains usable after it.
    pub fn ask<T: DeserializeOwned>(
        &mut self,
        mut request: String,
        should_stop: &dyn Fn() -> bool,
    ) -> Result<Option<Result<T, Failure>>, Failure> {
        request.push('\n');
        Ok(self.exchange(request.as_bytes(), should_stop)?.map(|line| parse(&line)).transpose()?)
    }

    /// Sends SIGUSR1 to a hung program, which asks it to report where it is stuck. Returns
    /// `problem`, followed by that report if any.
    pub fn interrupt(&mut self, problem: &str) -> Failure {
        let Some(child) = &self.child else { return problem.to_owned().into() };
        let _ = kill_process(Pid::from_child(child), Signal::USR1);
        let deadline = Instant::now() + GRACE_PERIOD;
        let line = self.exchange(&[], &|| Instant::now() >= deadline).ok().flatten();
        match line.and_then(|line| serde_json::from_slice::<Failure>(&line).ok()) {
            Some(report) => Failure { problem: format!("{problem}: {}", report.problem), ..report },
            None => problem.to_owned().into(),
        }
    }

    /// Writes `request` and reads one line.
    fn exchange(
        &mut self,
        mut request: &[u8],
        should_stop: &dyn Fn() -> bool,
    ) -> Result<Option<Vec<u8>>, String> {
        let mut line = Vec::new();
        loop {
            let (is_readable, is_writable) = self.wait(!request.is_empty())?;
            if is_readable {
                let length =
                    self.output.read(&mut self.buffer).map_err(|error| error.to_string())?;
                let chunk = &self.buffer[..length];
                if line.len() + length > MAX_RESPONSE_BYTES {
                    return Err(format!(
                        "it printed a line above the limit of {} MiB. Print logs to standard \
                         error, and keep states small",
                        MAX_RESPONSE_BYTES >> 20
                    ));
                }
                line.extend_from_slice(chunk);
                let end = chunk.iter().position(|&byte| byte == b'\n');
                match end {
                    _ if length == 0 => return Err(self.describe_exit()),
                    Some(end) if end + 1 == length && request.is_empty() => return Ok(Some(line)),
                    None => {}
                    Some(_) => return Err(malformed_response(&line, "")),
                }
            } else if is_writable {
                match self.input.write(request) {
                    Ok(length) => request = &request[length..],
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                    Err(_) => return Err(self.describe_exit()),
                }
            }
            if should_stop() {
                return Ok(None);
            }
        }
    }

    /// Waits for at most one tick. Returns whether the output is readable, and whether the input is
    /// writable.
    fn wait(&self, wants_to_write: bool) -> Result<(bool, bool), String> {
        let mut pipes =
            [PollFd::new(&self.output, PollFlags::IN), PollFd::new(&self.input, PollFlags::OUT)];
        match poll(&mut pipes[..1 + usize::from(wants_to_write)], Some(&TICK)) {
            Ok(_) => Ok((!pipes[0].revents().is_empty(), !pipes[1].revents().is_empty())),
            Err(rustix::io::Errno::INTR) => Ok((false, false)),
            Err(error) => Err(error.to_string()),
        }
    }

    fn describe_exit(&mut self) -> String {
        let Some(child) = &mut self.child else { return "it closed the connection".to_owned() };
        let deadline = Instant::now() + GRACE_PERIOD;
        while Instant::now() < deadline {
            if let Ok(Some(status)) = child.try_wait() {
                return format!("it exited without responding ({status})");
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        "it closed its standard input or output".to_owned()
    }
}

/// Returns the response, or the error with which the program responded. Fails if the line is
/// neither.
fn parse<T: DeserializeOwned>(line: &[u8]) -> Result<Result<T, Failure>, String> {
    labrys_workloads::replies::check_nesting(line).map_err(|what| format!("it {what}"))?;
    serde_json::from_slice(line).map(Ok).or_else(|error| {
        // A syntax error adds nothing to the quoted line.
        let why = if error.is_data() { shortened(format!(": {error}")) } else { String::new() };
        serde_json::from_slice(line).map(Err).map_err(|_| malformed_response(line, &why))
    })
}

fn malformed_response(output: &[u8], why: &str) -> String {
    let quoted: String =
        String::from_utf8_lossy(output).trim_end().chars().take(MAX_QUOTED_CHARS).collect();
    format!(
        "it printed `{quoted}`, which is not a valid response to the request{why}. Print logs to \
         standard error"
    )
}
