//! The lines that the harness and an agent exchange: JSON Lines, over whatever carries bytes.
//!
//! ```text
//! → {"hello":{"version":"0.1.0","run_tag":"2a","node":"n1","addresses":{"n1":"10.0.0.1",…},"directory":"/var/tmp/labrys/runs/2a/n1",…}}
//! ← {"welcome":{"incarnation":{"pid":4711,"start_ticks":93218},"undone":[]}}
//! → {"heartbeat":{"received":0}}
//! → {"request":{"id":1,"work":{"host":"daemon"}}}
//! ← "heartbeat"
//! ← {"response":{"id":1,"answer":{"host":{"Ok":null}}}}
//! ```
//!
//! A request is carried out once however often its line arrives, as long as the agent is the same *incarnation*: after a lost
//! connection the harness says everything again that it has no answer to, and the agent answers from memory what it has done
//! already. `received` in a heartbeat lets it forget; what it has forgotten it refuses, should it ever be said again.
//!
//! No line is longer than [`MAXIMUM_LINE_BYTES`]: neither end keeps more of what the other one says.

use std::collections::BTreeMap;
use std::io::{BufRead, ErrorKind, Read};
use std::net::IpAddr;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use labrys_nemesis::{DaemonSpec, FaultReport, HostError, Outcome, ProcessIdentity, Request, RunTag, Signal};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::RunningProcess;

/// No line is longer: 16 MiB, as for the nemesis.
pub const MAXIMUM_LINE_BYTES: u64 = 16 << 20;

/// What an agent is told first, and keeps in its journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentSetup {
    /// Of Labrys. The harness uploads itself, so another one is a mistake.
    pub version: String,
    pub run_tag: RunTag,
    pub node: String,
    /// Where nodes are reached, this one included.
    pub addresses: BTreeMap<String, IpAddr>,
    pub directory: PathBuf,
    /// After so long without a heartbeat the agent heals and ends.
    pub silence_ms: u64,
    /// Clock faults are those of the machine itself, and not of a system that has a clock of its own.
    #[serde(default)]
    pub real_clock: bool,
    /// The node's process, if others have started it: the agent may pause and kill it, and leaves it running.
    pub process: Option<RunningProcess>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ToAgent {
    // The first line of a connection to work with.
    Hello(AgentSetup),
    // The first line of a connection that only wants the agent to end: heal, end what it started, go.
    End { force: bool },
    // All answers to requests up to `received` have arrived.
    Heartbeat { received: u64 },
    Request { id: u64, work: Work },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Work {
    Nemesis(Request),
    Host(HostWork),
    // To heal, end everything it has started, and go.
    Finish { remove: bool },
}

/// The operations of [`labrys_nemesis::Host`], and the listing of files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HostWork {
    // `within_ms`: how long it may take, if it is another time than for most commands.
    Run { program: String, args: Vec<String>, within_ms: Option<u64> },
    StartDaemon(DaemonSpec),
    Daemon,
    ProcessState(ProcessIdentity),
    Signal { process: ProcessIdentity, signal: Signal },
    // A part of a file, as [`Bytes`]; shorter than asked for at its end.
    ReadFile { path: PathBuf, offset: u64, limit: u64 },
    // Write a file as a whole, or append to it.
    WriteFile { path: PathBuf, append: bool, content: Bytes },
    // The files below a directory, relative to it, with their sizes in bytes.
    ListFiles { path: PathBuf },
}

impl HostWork {
    /// Whether it changes anything: what does not may be done at any time.
    pub fn begins_something(&self) -> bool {
        use HostWork::{Run, Signal, StartDaemon, WriteFile};
        matches!(self, Run { .. } | StartDaemon(_) | Signal { .. } | WriteFile { .. })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FromAgent {
    // Which agent it is: one that was started again has forgotten what it had answered. `undone` are the faults that one before it had
    // applied, and that it has undone when it began, with all that is known of them.
    Welcome { incarnation: ProcessIdentity, undone: Vec<FaultReport> },
    // It will not work for whoever says this hello, or cannot.
    Refused { reason: String },
    Heartbeat,
    Response { id: u64, answer: Answer },
    Ended(Ending),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    Nemesis(Outcome),
    // What the method of [`labrys_nemesis::Host`] returns, or what [`HostWork`] says.
    Host(Result<serde_json::Value, HostFailure>),
    Finished(Ending),
}

/// What an agent, or [`super::heal`], left when it ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    /// Faults that were still there and have been undone, in words.
    pub undone: Vec<String>,
    /// Processes of the run that were still there and have been ended, in words.
    pub ended: Vec<String>,
    /// What is still there, in words: empty for a clean machine.
    pub left: Vec<String>,
}

/// A [`HostError`] on its way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum HostFailure {
    Command { command: String, detail: String },
    // Whether it is just not there is what callers ask for.
    File { path: PathBuf, not_found: bool, detail: String },
    Process { pid: i32, detail: String },
}

impl From<HostError> for HostFailure {
    fn from(error: HostError) -> HostFailure {
        match error {
            HostError::Command { command, detail, .. } => HostFailure::Command { command, detail },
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
    pub fn on(self, host: &str) -> HostError {
        let host = host.to_owned();
        match self {
            HostFailure::Command { command, detail } => HostError::Command { host, command, detail },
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

/// `value` as one line, newline included. An error is a path in it that is not UTF-8, which JSON cannot say.
pub fn line(value: &impl Serialize) -> std::io::Result<String> {
    let mut line = serde_json::to_string(value)?;
    line.push('\n');
    Ok(line)
}

/// The next line, without its newline; `None` at the end, where half a line counts for nothing. The error is
/// [`ErrorKind::InvalidData`] if it is longer than `most_bytes` or not UTF-8.
pub fn read_line(reader: &mut (impl BufRead + ?Sized), most_bytes: u64) -> std::io::Result<Option<String>> {
    let invalid = |detail: String| std::io::Error::new(ErrorKind::InvalidData, detail);
    let mut text = Vec::new();
    reader.take(most_bytes + 1).read_until(b'\n', &mut text)?;
    match text.pop() {
        Some(b'\n') => String::from_utf8(text).map(Some).map_err(|error| invalid(error.to_string())),
        Some(_) if text.len() as u64 >= most_bytes => {
            Err(invalid(format!("a line of more than {most_bytes} bytes")))
        }
        _ => Ok(None),
    }
}

/// Calls `note` whenever something has come: a long line on a slow connection is no silence.
pub struct Noting<R, F> {
    pub reader: R,
    pub note: F,
}

impl<R: Read, F: Fn()> Read for Noting<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let length = self.reader.read(buffer)?;
        if length > 0 {
            (self.note)();
        }
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_read_whole_or_not_at_all_and_never_beyond_its_limit() {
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
    fn lines_are_as_documented_and_are_read_back() {
        let request = ToAgent::Request { id: 1, work: Work::Host(HostWork::Daemon) };
        assert_eq!(line(&request).unwrap(), "{\"request\":{\"id\":1,\"work\":{\"host\":\"daemon\"}}}\n");
        assert_eq!(line(&FromAgent::Heartbeat).unwrap(), "\"heartbeat\"\n");
        let content = serde_json::to_value(Bytes(vec![0, 255, 10])).unwrap();
        let response = FromAgent::Response { id: 1, answer: Answer::Host(Ok(content)) };
        let text = line(&response).unwrap();
        assert_eq!(text, "{\"response\":{\"id\":1,\"answer\":{\"host\":{\"Ok\":\"AP8K\"}}}}\n");
        assert_eq!(serde_json::from_str::<FromAgent>(&text).unwrap(), response);
    }

    #[test]
    fn an_error_keeps_its_kind_when_it_is_sent() {
        let error = |kind: ErrorKind| HostError::File {
            host: "here".to_owned(),
            path: "/x".into(),
            source: kind.into(),
        };
        for kind in [ErrorKind::NotFound, ErrorKind::PermissionDenied] {
            let there = HostFailure::from(error(kind)).on("n1");
            let HostError::File { host, source, .. } = &there else { panic!("{there:?}") };
            assert_eq!(
                (host.as_str(), source.kind() == ErrorKind::NotFound),
                ("n1", kind == ErrorKind::NotFound)
            );
        }
    }
}
