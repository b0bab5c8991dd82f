//! Authentication: optional mutual TLS and bearer tokens, loaded from files at startup. A node uses
//! the same files both when it accepts connections and when it connects to its peers.
//!
//! - TLS (1.2 and 1.3, by rustls): each side presents a certificate signed by the CA. The client
//!   also verifies the server's DNS name or IP address. A build without the feature `tls` refuses
//!   the flags of TLS.
//! - Token: each call carries `authorization: Bearer TOKEN` (RFC 6750, section 2.1), which the node
//!   checks before it reads the request. Without TLS, the token is visible on the network.
//!
//! Raft traffic also needs a peer's credentials: see [`Security::admit_peer`]. Clients have no
//! roles: any admitted client may make every call except delivering Raft messages.

#[cfg_attr(not(feature = "tls"), path = "without_tls.rs")]
mod tls;

use std::fmt;
use std::path::{Path, PathBuf};

use clap::Args;
use subtle::ConstantTimeEq;
use thiserror::Error;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::transport::{self, Endpoint, Server};
use tonic::{Request, Status};

use self::tls::Tls;

const AUTHORIZATION: &str = "authorization";
const PEER_AUTHORIZATION: &str = "labrys-peer-authorization";

/// The TLS and token flags, shared by nodes and `ctl`.
#[derive(Args, Clone, Debug, Default)]
pub struct SecurityFiles {
    /// Certificate to present, in PEM, followed by its intermediates.
    #[arg(long, value_name = "FILE", requires = "tls_key", requires = "tls_ca")]
    pub tls_certificate: Option<PathBuf>,
    /// The private key of the certificate, in PEM.
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    pub tls_key: Option<PathBuf>,
    /// CA that signs the other side's certificate, in PEM. Enables TLS.
    #[arg(long, value_name = "FILE")]
    pub tls_ca: Option<PathBuf>,
    /// File with a token that every call must carry.
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
}

/// A credentials file cannot be used.
#[allow(missing_docs, reason = "the other fields are self-explanatory")]
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("--{flag} {file}: {problem}")]
pub struct SecurityError {
    pub flag: &'static str,
    pub file: PathBuf,
    pub problem: String,
}

/// Loaded credentials. The default has neither TLS nor a token.
#[derive(Clone, Default)]
pub struct Security {
    tls: Tls,
    token: Token,
    peer_token: Token,
}

impl fmt::Debug for Security {
    /// Omits the secrets.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Security(…)")
    }
}

impl Security {
    /// Loads and validates the files, so that errors surface before the first connection.
    pub fn load(files: &SecurityFiles) -> Result<Security, SecurityError> {
        let tls = Tls::load(files)?;
        let token = Token::load("token-file", files.token_file.as_deref(), AUTHORIZATION)?;
        Ok(Security { tls, token, peer_token: Token::default() })
    }

    /// Loads the token that Raft traffic must carry, if `file` is given.
    pub fn with_peer_token(self, file: Option<&Path>) -> Result<Security, SecurityError> {
        Ok(Security {
            peer_token: Token::load("peer-token-file", file, PEER_AUTHORIZATION)?,
            ..self
        })
    }

    /// Returns a server builder, with TLS if it is configured.
    pub fn server(&self) -> Result<Server, transport::Error> {
        self.tls.server()
    }

    /// Returns the endpoint for `address` (`host:port`), with TLS if it is configured.
    pub fn endpoint(&self, address: &str) -> Result<Endpoint, transport::Error> {
        self.tls.endpoint(address)
    }

    /// Returns the token that a client adds to its calls.
    pub fn token(&self) -> Token {
        self.token.clone()
    }

    /// Returns the token that a node adds to its Raft traffic.
    pub fn peer_token(&self) -> Token {
        self.peer_token.clone()
    }

    /// Rejects a call that lacks the configured token.
    pub fn admit(&self, request: Request<()>) -> Result<Request<()>, Status> {
        self.token.verify(request.metadata(), "token", "--token-file")?;
        Ok(request)
    }

    /// Rejects Raft traffic from a caller that lacks the peer credentials, if any are configured.
    ///
    /// The call must carry the peer token. Under TLS, the caller must also present a chain that
    /// this node would accept if it connected to the caller's `address`: valid for that host, and
    /// not restricted to client authentication.
    pub fn admit_peer<T>(&self, request: &Request<T>, address: Option<&str>) -> Result<(), Status> {
        self.peer_token.verify(request.metadata(), "peer token", "--peer-token-file")?;
        self.tls.admit_peer(request, address)
    }
}

/// An optional bearer token, with the name of the header that carries it.
#[derive(Clone, Default)]
pub struct Token(Option<(&'static str, MetadataValue<Ascii>)>);

impl Token {
    fn load(
        flag: &'static str,
        file: Option<&Path>,
        header: &'static str,
    ) -> Result<Token, SecurityError> {
        let Some((file, text)) = file.zip(read(flag, file, "")?) else {
            return Ok(Token::default());
        };
        let secret = text.trim();
        let is_word = !secret.is_empty() && secret.bytes().all(|byte| byte.is_ascii_graphic());
        let value = format!("Bearer {secret}").parse::<MetadataValue<Ascii>>();
        let Some(mut value) = value.ok().filter(|_| is_word) else {
            let problem = "a token must be one word of visible ASCII characters".to_owned();
            return Err(SecurityError { flag, file: file.to_owned(), problem });
        };
        // Keeps the token out of debug output and HPACK tables.
        value.set_sensitive(true);
        Ok(Token(Some((header, value))))
    }

    pub(crate) fn insert_into(&self, metadata: &mut MetadataMap) {
        if let Some((header, value)) = &self.0 {
            metadata.insert(*header, value.clone());
        }
    }

    /// Checks that `metadata` carries this token. The comparison is constant-time, so timing
    /// reveals only the token's length.
    fn verify(&self, metadata: &MetadataMap, name: &str, flag: &str) -> Result<(), Status> {
        let Some((header, expected)) = &self.0 else { return Ok(()) };
        let problem = match metadata.get(*header) {
            Some(given) if given.as_encoded_bytes().ct_eq(expected.as_encoded_bytes()).into() => {
                return Ok(());
            }
            Some(_) => format!("wrong {name}: it does not match this node's {flag}"),
            None => format!("missing {name}: this node requires `{header}: Bearer TOKEN` ({flag})"),
        };
        Err(Status::unauthenticated(problem))
    }
}

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        self.insert_into(request.metadata_mut());
        Ok(request)
    }
}

/// Reads the file given for `flag`, and checks that it contains `marker`.
fn read(
    flag: &'static str,
    file: Option<&Path>,
    marker: &str,
) -> Result<Option<String>, SecurityError> {
    let Some(file) = file else { return Ok(None) };
    let problem = match std::fs::read_to_string(file) {
        Ok(text) if text.contains(marker) => return Ok(Some(text)),
        Ok(_) => format!("it does not contain `{marker}`"),
        Err(error) => error.to_string(),
    };
    Err(SecurityError { flag, file: file.to_owned(), problem })
}

/// Returns advice for a TLS handshake error.
pub fn hint(error: &str) -> Option<&'static str> {
    const HINTS: [(&str, &str); 6] = [
        ("InvalidContentType", "the other side uses plaintext. Start it with --tls-certificate"),
        (
            "CertificateRequired",
            "the other side requires a certificate. Give --tls-certificate and --tls-key",
        ),
        ("UnknownIssuer", "the CA in --tls-ca has not signed the certificate of the other side"),
        (
            "UnknownCA",
            "the CA of the other side has not signed the certificate in --tls-certificate",
        ),
        ("NotValidForName", "the other side's certificate is not valid for its address"),
        // An HTTP/2 client reads a TLS alert as the beginning of a frame.
        ("FRAME_SIZE_ERROR", "the other side may require TLS. Give --tls-ca"),
    ];
    HINTS.iter().find(|(sign, _)| error.contains(sign)).map(|(_, hint)| *hint)
}
