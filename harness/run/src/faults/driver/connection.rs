//! [`Connection`]: sends requests to the nemesis.

use std::io::ErrorKind;
use std::sync::{PoisonError, RwLock};
use std::time::{Duration, Instant};

use labrys_faults::types::{FaultReport, Request};
use labrys_nemesis::ClientError;
use labrys_testbed::FaultLink;

/// The connection to the nemesis; `None` after shutdown.
pub(super) struct Connection(RwLock<Option<Box<dyn FaultLink>>>);

impl Connection {
    pub fn new(nemesis: Box<dyn FaultLink>) -> Connection {
        Connection(RwLock::new(Some(nemesis)))
    }

    /// Sends a request. A nemesis that times out is killed, because its late response could be
    /// mistaken for the response to the next request.
    pub fn request(&self, request: Request) -> Result<Vec<FaultReport>, ClientError> {
        let sent_at = Instant::now();
        let response = match &*self.0.read().unwrap_or_else(PoisonError::into_inner) {
            Some(nemesis) => nemesis.request(request),
            None => return Err(ClientError::NemesisExited),
        };
        if let Err(ClientError::Connection(error)) = &response
            && error.kind() == ErrorKind::WouldBlock
            && let Some(nemesis) = self.take()
        {
            // If killing the nemesis fails, the kernel kills it when the test's namespaces are
            // destroyed.
            let _ = nemesis.finish(Duration::ZERO);
            let detail = format!("no response for {:.1} s", sent_at.elapsed().as_secs_f64());
            return Err(ClientError::Connection(std::io::Error::new(ErrorKind::TimedOut, detail)));
        }
        response
    }

    pub fn take(&self) -> Option<Box<dyn FaultLink>> {
        self.0.write().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Sends a request about one fault. A response without a report is an error, because the
    /// fault's outcome would be unknown.
    pub fn request_one(&self, request: Request) -> Result<FaultReport, ClientError> {
        let report = self.request(request)?.pop();
        report.ok_or_else(|| {
            ClientError::MalformedResponse("the response has no report of the fault".to_owned())
        })
    }
}
