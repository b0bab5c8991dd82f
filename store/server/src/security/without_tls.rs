//! Replaces `tls.rs` in a build without the feature `tls`.

use tonic::transport::{self, Endpoint, Server};
use tonic::{Request, Status};

use super::{SecurityError, SecurityFiles};

/// Always plaintext.
#[derive(Clone, Default)]
pub struct Tls;

impl Tls {
    /// Refuses every flag that asks for TLS.
    pub fn load(files: &SecurityFiles) -> Result<Tls, SecurityError> {
        let flags = [
            ("tls-ca", &files.tls_ca),
            ("tls-certificate", &files.tls_certificate),
            ("tls-key", &files.tls_key),
        ];
        for (flag, file) in flags {
            if let Some(file) = file {
                let problem =
                    "this build has no TLS. Build Labrys with its default features".to_owned();
                return Err(SecurityError { flag, file: file.clone(), problem });
            }
        }
        Ok(Tls)
    }

    pub fn server(&self) -> Result<Server, transport::Error> {
        Ok(Server::builder())
    }

    pub fn endpoint(&self, address: &str) -> Result<Endpoint, transport::Error> {
        Endpoint::from_shared(format!("http://{address}"))
    }

    pub fn admit_peer<T>(
        &self,
        _request: &Request<T>,
        _address: Option<&str>,
    ) -> Result<(), Status> {
        Ok(())
    }
}
