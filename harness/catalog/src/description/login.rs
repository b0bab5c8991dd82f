//! [`Login`]: how clients, and the requests of `ready` and `leads`, are let in.

use std::io;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::Variables;
use super::paths::within_own_directory;

/// The credentials of the built-in clients, and of the requests of `ready` and `leads`. Files are
/// in PEM, on this machine, and may be relative to the description.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// The user. For S3, the access key.
    pub user: Option<String>,
    /// The password, which is masked. For S3, the secret key.
    pub password: Option<String>,
    /// The file with the nodes' certificate or its authority. It turns TLS on. The names in a
    /// certificate are not checked, because Labrys chooses the nodes' addresses.
    pub ca: Option<String>,
    /// The file with the client's own certificate, if the nodes ask for one.
    pub certificate: Option<String>,
    /// The file with the private key of that certificate.
    pub key: Option<String>,
}

/// A connection, with or without TLS.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl Login {
    /// Returns its values.
    pub fn texts(&self) -> impl Iterator<Item = &String> {
        [&self.user, &self.password, &self.ca, &self.certificate, &self.key].into_iter().flatten()
    }

    /// Returns it with the variables of a node.
    pub fn filled(&self, variables: &Variables) -> Login {
        let fill = |text: &Option<String>| text.as_ref().map(|text| variables.fill(text));
        Login {
            user: fill(&self.user),
            password: fill(&self.password),
            ca: fill(&self.ca),
            certificate: fill(&self.certificate),
            key: fill(&self.key),
        }
    }

    pub(super) fn check(&self) -> Result<(), String> {
        if self.certificate.is_some() != self.key.is_some() {
            return Err("`login` needs both `certificate` and `key`, or neither".to_owned());
        }
        if self.certificate.is_some() && self.ca.is_none() {
            return Err("`login.certificate` needs TLS. Name the nodes' `ca` too".to_owned());
        }
        Ok(())
    }

    /// Resolves the paths that are relative to the description, which is in `directory`.
    pub(super) fn anchor(&mut self, directory: &Path) {
        for path in [&mut self.ca, &mut self.certificate, &mut self.key].into_iter().flatten() {
            let relative = within_own_directory(path).unwrap_or(path);
            // Another variable, such as `{shared}`, is an absolute path.
            if !relative.starts_with('{') {
                *path = directory.join(relative).to_string_lossy().into_owned();
            }
        }
    }

    /// Returns the value of HTTP's header `Authorization`, if there is a user or a password.
    pub(crate) fn authorization(&self) -> Option<String> {
        let [user, password] = [&self.user, &self.password].map(|it| it.as_deref().unwrap_or(""));
        if user.is_empty() && password.is_empty() {
            return None;
        }
        Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))))
    }

    /// Begins TLS on a new connection, if there is a `ca`.
    pub(crate) async fn secure(&self, stream: TcpStream) -> io::Result<Box<dyn Stream>> {
        match &self.ca {
            None => Ok(Box::new(stream)),
            #[cfg(feature = "tls")]
            Some(ca) => Ok(Box::new(super::tls::connect(self, ca, stream).await?)),
            #[cfg(not(feature = "tls"))]
            Some(_) => Err(io::Error::other("this build has no TLS. Build with default features")),
        }
    }
}
