//! Implements [`Host`] for a remote machine through its agent.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use labrys_host::{
    DaemonSpec, DataSurvey, FileSearch, Host, HostError, ProcessIdentity, ProcessState, Signal,
    SurveyedData, TextFile, Usage,
};
use serde::de::DeserializeOwned;

use super::connection::{AgentConnection, CallError};
use super::protocol::{Bytes, HostWork, READ_CHUNK_BYTES, Response, Work};

/// Chunk size for writes. It is small to avoid the idle timeout: heartbeats queue behind a chunk,
/// so the agent sends no reply until the whole chunk has arrived.
const WRITE_CHUNK_BYTES: usize = 64 << 10;

/// The harness's end of a connection to an agent, or to `agent heal`.
pub(crate) trait Caller {
    fn node(&self) -> &str;

    fn request(&self, work: Work) -> Result<Response, CallError>;

    /// Returns the files below a remote directory, relative to it, with their sizes in bytes.
    fn list_files(&self, directory: &Path) -> Result<BTreeMap<PathBuf, u64>, HostError> {
        self.call_host("list files", HostWork::ListFiles { path: directory.to_owned() })
    }

    /// Passes the file to `take` in chunks.
    fn read_chunks(
        &self,
        path: &Path,
        mut offset: u64,
        mut take: impl FnMut(&[u8]) -> Result<(), HostError>,
    ) -> Result<(), HostError> {
        loop {
            let work = HostWork::ReadFile { path: path.to_owned(), offset };
            let Bytes(chunk) = self.call_host("read a file", work)?;
            take(&chunk)?;
            offset += chunk.len() as u64;
            if chunk.len() < READ_CHUNK_BYTES {
                return Ok(());
            }
        }
    }

    fn call_host<T: DeserializeOwned>(&self, what: &str, work: HostWork) -> Result<T, HostError> {
        self.ask(what, Work::Host(work))
    }

    /// Returns the value of a [`Response::Host`]. `what` names the request in errors.
    fn ask<T: DeserializeOwned>(&self, what: &str, work: Work) -> Result<T, HostError> {
        let detail = match self.request(work) {
            Ok(Response::Host(Ok(value))) => match serde_json::from_value(value) {
                Ok(value) => return Ok(value),
                Err(error) => format!("malformed response from the agent: {error}"),
            },
            Ok(Response::Host(Err(failure))) => return Err(failure.into_host_error(self.node())),
            Ok(other) => format!("unexpected response from the agent: {other:?}"),
            Err(call_error) => call_error.to_string(),
        };
        Err(HostError::command(self.node(), format!("({what})"), detail))
    }
}

impl Caller for AgentConnection {
    fn node(&self) -> &str {
        &self.setup().node
    }

    fn request(&self, work: Work) -> Result<Response, CallError> {
        self.call(work)
    }
}

impl AgentConnection {
    fn run_command(
        &self,
        within_ms: Option<u64>,
        program: &str,
        args: &[&str],
    ) -> Result<String, HostError> {
        let args = args.iter().map(|arg| (*arg).to_owned()).collect();
        self.call_host(
            "run a command",
            HostWork::Run { program: program.to_owned(), args, within_ms },
        )
    }
}

impl Host for AgentConnection {
    fn name(&self) -> &str {
        &self.setup().node
    }

    fn address(&self) -> IpAddr {
        let setup = self.setup();
        setup.addresses[&setup.node]
    }

    fn run(&self, program: &str, args: &[&str]) -> Result<String, HostError> {
        self.run_command(None, program, args)
    }

    fn run_within(
        &self,
        within: Duration,
        program: &str,
        args: &[&str],
    ) -> Result<String, HostError> {
        let within_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
        self.run_command(Some(within_ms), program, args)
    }

    fn start_daemon(&self, spec: &DaemonSpec) -> Result<ProcessIdentity, HostError> {
        self.call_host("start the daemon", HostWork::StartDaemon(Box::new(spec.clone())))
    }

    fn daemon(&self) -> Result<Option<ProcessIdentity>, HostError> {
        self.call_host("find the daemon", HostWork::FindDaemon)
    }

    fn process_state(&self, process: ProcessIdentity) -> Result<ProcessState, HostError> {
        self.call_host("read the process state", HostWork::ProcessState(process))
    }

    fn signal(&self, process: ProcessIdentity, signal: Signal) -> Result<(), HostError> {
        self.call_host("send a signal", HostWork::Signal { process, signal })
    }

    fn read_file(&self, path: &Path) -> Result<Vec<u8>, HostError> {
        self.read_file_from(path, 0)
    }

    fn read_part(&self, path: &Path, offset: u64, most_bytes: u64) -> Result<Vec<u8>, HostError> {
        let mut content = Vec::new();
        loop {
            let offset = offset + content.len() as u64;
            let work = HostWork::ReadFile { path: path.to_owned(), offset };
            let Bytes(chunk) = self.call_host("read a file", work)?;
            content.extend(&chunk);
            if chunk.len() < READ_CHUNK_BYTES || content.len() as u64 >= most_bytes {
                content.truncate(most_bytes as usize);
                return Ok(content);
            }
        }
    }

    fn read_file_from(&self, path: &Path, offset: u64) -> Result<Vec<u8>, HostError> {
        let mut content = Vec::new();
        self.read_chunks(path, offset, |chunk| {
            content.extend_from_slice(chunk);
            Ok(())
        })?;
        Ok(content)
    }

    fn text_files(&self, search: &FileSearch) -> Result<BTreeMap<PathBuf, TextFile>, HostError> {
        self.call_host("search for text files", HostWork::TextFiles(search.clone()))
    }

    fn survey_data(&self, survey: &DataSurvey) -> Result<SurveyedData, HostError> {
        self.call_host("survey the data directory", HostWork::SurveyData(survey.clone()))
    }

    fn usage(&self, data: &Path) -> Result<Option<Usage>, HostError> {
        self.call_host("measure the node", HostWork::Usage { data: data.to_owned() })
    }

    fn write_file(&self, path: &Path, content: &[u8]) -> Result<(), HostError> {
        // The first chunk creates the file, so it is sent even if it is empty.
        let (first, rest) = content.split_at(content.len().min(WRITE_CHUNK_BYTES));
        let write = |append, chunk: &[u8]| -> Result<(), HostError> {
            let work = HostWork::WriteFile {
                path: path.to_owned(),
                append,
                content: Bytes(chunk.to_vec()),
            };
            self.call_host("write a file", work)
        };
        write(false, first)?;
        rest.chunks(WRITE_CHUNK_BYTES).try_for_each(|chunk| write(true, chunk))
    }
}
