//! The harness's side of the connection to the nemesis process. Its calls are blocking, which is
//! enough because requests are rare and complete quickly.
//!
//! If the client owns its writer, dropping the client closes the connection. The nemesis then
//! undoes all faults.

use std::io::{BufRead, Write};

use labrys_faults::lines;
use labrys_faults::types::{Failure, Fault, FaultReport, Nodes, Outcome, Request};
use thiserror::Error;

/// A request to the nemesis failed.
#[derive(Debug, Error)]
#[allow(missing_docs, reason = "the error messages document the variants")]
pub enum ClientError {
    #[error("{0}")]
    Refused(Failure),
    #[error("the connection to the nemesis failed: {0}")]
    Connection(#[from] std::io::Error),
    /// The nemesis exited. Its journal lists the faults that may still be active.
    #[error("the nemesis exited before it responded")]
    NemesisExited,
    #[error("malformed response from the nemesis: {0}")]
    MalformedResponse(String),
}

/// A connection to a nemesis process.
#[derive(Debug)]
pub struct NemesisClient<R, W> {
    reader: R,
    writer: W,
}

impl<R: BufRead, W: Write> NemesisClient<R, W> {
    /// Creates a client from the nemesis's standard output and standard input.
    pub fn new(reader: R, writer: W) -> Self {
        NemesisClient { reader, writer }
    }

    /// Applies a fault.
    ///
    /// # Errors
    /// See [`ClientError`]. [`Failure::left_behind`] says whether the fault may be active despite
    /// the error.
    pub fn apply(
        &mut self,
        fault_id: u64,
        resolved: Fault<Nodes>,
    ) -> Result<FaultReport, ClientError> {
        self.request_one(&Request::Apply { fault_id, resolved })
    }

    /// Undoes a fault.
    pub fn undo(&mut self, fault_id: u64) -> Result<FaultReport, ClientError> {
        self.request_one(&Request::Undo { fault_id })
    }

    fn request_one(&mut self, request: &Request) -> Result<FaultReport, ClientError> {
        let report = self.call(request)?.pop();
        report.ok_or_else(|| {
            ClientError::MalformedResponse("the fault's report is missing".to_owned())
        })
    }

    /// Sends a request and waits for the response.
    pub fn call(&mut self, request: &Request) -> Result<Vec<FaultReport>, ClientError> {
        self.writer.write_all(lines::render(request)?.as_bytes())?;
        self.writer.flush()?;
        let mut response = String::new();
        if self.reader.read_line(&mut response)? == 0 {
            return Err(ClientError::NemesisExited);
        }
        let outcome: Outcome = serde_json::from_slice(response.as_bytes())
            .map_err(|error| ClientError::MalformedResponse(format!("{error} in {response:?}")))?;
        outcome.map_err(ClientError::Refused)
    }
}
