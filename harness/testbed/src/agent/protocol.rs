//! The protocol between the harness and an agent: JSON Lines over any byte stream.
//!
//! A request is executed at most once per *incarnation*, that is, per agent process. After a
//! reconnect the harness resends all unanswered requests, and the agent replies from its cache to
//! those that it has already executed. Each heartbeat from the harness acknowledges the responses
//! up to the request ID `received`. The agent then discards those responses, and rejects their
//! requests if they arrive again.
//!
//! Neither end buffers a line longer than [`MAX_LINE_BYTES`].

use std::collections::BTreeMap;
use std::io::{BufRead, ErrorKind, Read};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use labrys_config::inventory::RunningProcess;
pub use labrys_faults::lines::render as line;
use labrys_faults::types::{FaultReport, Outcome, Request};
use labrys_host::{DaemonSpec, HostError, ProcessIdentity, Signal};
use labrys_nemesis::RunTag;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::examine::Needs;

/// Maximum line length: 16 MiB, as in the nemesis protocol.
pub const MAX_LINE_BYTES: u64 = 16 << 20;

/// Chunk size for reads. In base64, it is well below [`MAX_LINE_BYTES`]. It can be large, because
/// every byte that arrives resets the idle timeout, even on a slow connection.
pub const READ_CHUNK_BYTES: usize = 1 << 20;

/// The settings that the harness sends in the handshake. The agent also stores them in its journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentSetup {
    /// The harness's version of Labrys. An agent from the release for another architecture refuses
    /// if its own differs.
    pub version: String,
    pub run_tag: RunTag,
    pub node: String,
    /// The addresses of all nodes, including this one.
    pub addresses: BTreeMap<String, IpAddr>,
    pub directory: PathBuf,
    /// The agent cleans up and exits after this long without a heartbeat.
    pub silence_ms: u64,
    /// Whether clock faults change the machine's clock rather than only the clock that the daemon
    /// sees.
    #[serde(default)]
    pub real_clock: bool,
    /// The node's process, if it is managed externally. The agent may pause and kill it, but leaves
    /// it running at the end.
    pub process: Option<RunningProcess>,
    /// Whether the machine has other nodes or the controller too. Link faults then act in the
    /// network namespace of `process`.
    #[serde(default)]
    pub shares_host: bool,
}

impl AgentSetup {
    /// Returns what this agent answers on its node's ports during the preflight.
    pub fn greeting(&self) -> String {
        format!("labrys {}\n", self.directory.display())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ToAgent {
    // The first message of a normal connection.
    Hello(AgentSetup),
    // The only message of a connection from `labrys heal`: clean up and exit. Unless `force` is
    // set, the agent refuses while its harness is connected.
    Heal { force: bool },
    // Acknowledges the responses to all requests up to `received`.
    Heartbeat { received: u64 },
    Request { id: u64, work: Work },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    Nemesis(Request),
    Host(HostWork),
    Preflight(PreflightWork),
    // Reboots the machine if its boot ID is still `boot`. The request is resent after the reboot,
    // and the new agent responds.
    Reboot { boot: String },
    // Sent by the harness at the end of the run: clean up and exit. With `remove`, also delete the
    // node's directory.
    ShutDown { remove: bool },
}

/// Questions about the machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PreflightWork {
    // Returns an `Examination`.
    Examine(Needs),
    // Listens on exactly these ports, and answers each connection with the agent's greeting.
    Greet { ports: Vec<u16> },
    // Returns the result of `reach`.
    Reach { address: SocketAddr, greeting: String },
    // Returns the `SharedNetwork` of the running node that serves this port.
    Network { port: u16 },
    // Returns whether the clients of this port evidently do not reach the node's process.
    IsBypassed { port: u16 },
}

/// The operations of [`labrys_host::Host`], plus file listing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HostWork {
    // `within_ms` overrides the default command timeout.
    Run { program: String, args: Vec<String>, within_ms: Option<u64> },
    StartDaemon(Box<DaemonSpec>),
    FindDaemon,
    ProcessState(ProcessIdentity),
    Signal { process: ProcessIdentity, signal: Signal },
    // Returns a chunk of a file as [`Bytes`]. A short chunk means end of file.
    ReadFile { path: PathBuf, offset: u64 },
    // Replaces a file, or appends to it.
    WriteFile { path: PathBuf, append: bool, content: Bytes },
    // The files below a directory, relative to it, with their sizes in bytes.
    ListFiles { path: PathBuf },
    TextFiles(labrys_host::FileSearch),
    SurveyData(labrys_host::DataSurvey),
    Usage { data: PathBuf },
}

impl HostWork {
    /// Returns whether this operation may change the machine. Read-only operations are allowed
    /// during shutdown.
    pub fn is_mutating(&self) -> bool {
        use HostWork::{Run, Signal, StartDaemon, WriteFile};
        matches!(self, Run { .. } | StartDaemon(_) | Signal { .. } | WriteFile { .. })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FromAgent {
    // `incarnation` identifies the agent process: if it has changed, the agent was restarted and
    // has lost its cached responses. `undone` reports the faults of the previous incarnation, which
    // this one undid at startup. `boot` changes when the machine restarts.
    Welcome { incarnation: ProcessIdentity, boot: String, undone: Vec<FaultReport> },
    // The agent rejects the handshake, or gives up later.
    Refused { reason: String },
    Heartbeat,
    Response { id: u64, answer: Response },
    // The response to `ToAgent::Heal`.
    Healed(CleanupReport),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Response {
    Nemesis(Outcome),
    // The return value of the [`labrys_host::Host`] method, or the result documented on
    // [`HostWork`].
    Host(Result<serde_json::Value, HostFailure>),
    // The response to `Work::ShutDown`.
    CleanedUp(CleanupReport),
}

/// The result of cleaning up a machine, by an agent or by [`super::heal`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanupReport {
    /// Descriptions of the faults that were undone.
    pub undone: Vec<String>,
    /// Descriptions of the processes that were stopped.
    pub ended: Vec<String>,
    /// Descriptions of whatever could not be cleaned up. Empty if the machine is clean.
    pub left: Vec<String>,
}

/// The serializable form of [`HostError`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum HostFailure {
    Command { command: String, detail: String, exit_code: Option<i32> },
    // Callers need to distinguish a missing file from other errors.
    File { path: PathBuf, not_found: bool, detail: String },
    Process { pid: i32, detail: String },
}

impl From<HostError> for HostFailure {
    fn from(error: HostError) -> HostFailure {
        match error {
            HostError::Command { command, detail, exit_code, .. } => {
                HostFailure::Command { command, detail, exit_code }
            }
            HostError::Process { pid, detail, .. } => HostFailure::Process { pid, detail },
            HostError::File { path, source, .. } => HostFailure::File {
                path,
                not_found: source.kind() == ErrorKind::NotFound,
                detail: source.to_string(),
            },
        }
    }
}

impl HostFailure {
    /// Converts the failure back into the error of the host named `host`.
    pub fn into_host_error(self, host: &str) -> HostError {
        let host = host.to_owned();
        match self {
            HostFailure::Command { command, detail, exit_code } => {
                HostError::Command { host, command, detail, exit_code }
            }
            HostFailure::Process { pid, detail } => HostError::Process { host, pid, detail },
            HostFailure::File { path, not_found, detail } => {
                let kind = if not_found { ErrorKind::NotFound } else { ErrorKind::Other };
                HostError::File { host, path, source: std::io::Error::new(kind, detail) }
            }
        }
    }
}

/// Bytes, as base64 in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bytes(pub Vec<u8>);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map(Bytes).map_err(serde::de::Error::custom)
    }
}

/// Reads the next line, without its newline. Returns `None` at end of input, discarding a partial
/// line. Fails with [`ErrorKind::InvalidData`] if the line is longer than `max_bytes` or not UTF-8.
pub fn read_line(
    reader: &mut (impl BufRead + ?Sized),
    max_bytes: u64,
) -> std::io::Result<Option<String>> {
    let invalid = |detail: String| std::io::Error::new(ErrorKind::InvalidData, detail);
    let mut text = Vec::new();
    reader.take(max_bytes + 1).read_until(b'\n', &mut text)?;
    match text.pop() {
        Some(b'\n') => {
            String::from_utf8(text).map(Some).map_err(|error| invalid(error.to_string()))
        }
        Some(_) if text.len() as u64 >= max_bytes => {
            Err(invalid(format!("a line of more than {max_bytes} bytes")))
        }
        _ => Ok(None),
    }
}

/// A reader that calls `on_activity` whenever data arrives, so that a long line on a slow
/// connection does not cause a timeout.
pub struct ActivityReader<R, F> {
    pub reader: R,
    pub on_activity: F,
}

impl<R: Read, F: Fn()> Read for ActivityReader<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let length = self.reader.read(buffer)?;
        if length > 0 {
            (self.on_activity)();
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_line_discards_partial_lines_and_enforces_the_limit() {
        let read = |mut text: &[u8]| {
            let line = read_line(&mut text, 4);
            (line.map_err(|error| error.to_string()), text.len())
        };
        assert_eq!(read(b"abcd\ne"), (Ok(Some("abcd".to_owned())), 1));
        assert_eq!(read(b"\n"), (Ok(Some(String::new())), 0));
        assert_eq!(read(b"abc"), (Ok(None), 0), "half a line");
        assert_eq!(read(b""), (Ok(None), 0));
        assert_eq!(read(b"abcdefgh"), (Err("a line of more than 4 bytes".to_owned()), 3));
        assert!(read(b"\xff\n").0.is_err());
    }

    #[test]
    fn messages_round_trip_in_the_documented_format() {
        let request = ToAgent::Request { id: 1, work: Work::Host(HostWork::FindDaemon) };
        assert_eq!(
            line(&request).unwrap(),
            "{\"request\":{\"id\":1,\"work\":{\"host\":\"find-daemon\"}}}\n"
        );
        assert_eq!(line(&FromAgent::Heartbeat).unwrap(), "\"heartbeat\"\n");
        let content = serde_json::to_value(Bytes(vec![0, 255, 10])).unwrap();
        let response = FromAgent::Response { id: 1, answer: Response::Host(Ok(content)) };
        let text = line(&response).unwrap();
        assert_eq!(text, "{\"response\":{\"id\":1,\"answer\":{\"host\":{\"Ok\":\"AP8K\"}}}}\n");
        assert_eq!(serde_json::from_str::<FromAgent>(&text).unwrap(), response);
    }

    #[test]
    fn not_found_survives_serialization() {
        let error = |kind: ErrorKind| HostError::File {
            host: "here".to_owned(),
            path: "/x".into(),
            source: kind.into(),
        };
        for kind in [ErrorKind::NotFound, ErrorKind::PermissionDenied] {
            let received = HostFailure::from(error(kind)).into_host_error("n1");
            let HostError::File { host, source, .. } = &received else { panic!("{received:?}") };
            assert_eq!(
                (host.as_str(), source.kind() == ErrorKind::NotFound),
                ("n1", kind == ErrorKind::NotFound)
            );
        }
    }
}
