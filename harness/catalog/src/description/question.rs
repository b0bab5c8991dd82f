//! [`Question`]: how a description finds out whether a node is ready, or leads.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use regex::bytes::Regex;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;
use tokio::time::timeout;

use super::Login;

/// A reply that has begun is complete after this long without further bytes. A longer time
/// tolerates slower nodes, but delays each negative answer.
const SILENCE: Duration = Duration::from_millis(200);
/// Far more than a status needs. It bounds the memory if a node never stops sending.
const MAX_REPLY_BYTES: u64 = 1 << 20;

/// A question to a node, whose answer is yes or no.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "expected a command such as [\"my-ctl\", \"status\"], or requests: [{ send = \
                 \"…\", expect = \"…\" }]"
)]
pub enum Question {
    /// A command that must succeed on the node.
    Command(Vec<String>),
    /// Requests that must all get the expected reply. They start no process, and so cost far less.
    Requests(Vec<Request>),
}

/// A request to a node over TCP.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Request {
    /// The port. Default: the one for clients.
    pub port: Option<u16>,
    /// The text to send. Default: nothing, for a server that speaks first.
    #[serde(default)]
    pub send: String,
    /// In place of `send`, a path to ask for with HTTP, as the user of `login`. The status must be
    /// 2xx.
    pub get: Option<String>,
    /// A regular expression that must match somewhere in the reply. Optional with `get`.
    #[serde(default)]
    pub expect: String,
    /// Whether to use the TLS of `login`, if that has a `ca`. Default: unless there is a `port`.
    pub tls: Option<bool>,
}

impl Question {
    /// Returns its command, if it is one.
    pub fn command(&self) -> Option<&Vec<String>> {
        match self {
            Question::Command(words) => Some(words),
            Question::Requests(_) => None,
        }
    }
}

impl Request {
    pub(super) fn check(&self) -> Result<(), &'static str> {
        match &self.get {
            None if self.expect.is_empty() => Err("a request needs `expect`, or `get`"),
            Some(_) if !self.send.is_empty() => Err("a request has either `get` or `send`"),
            Some(path) if !path.starts_with('/') => Err("`get` is a path, such as `/health`"),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the first line of what it sends, which has no credentials of `login`.
    pub fn first_line(&self) -> String {
        match &self.get {
            Some(path) => format!("GET {path}"),
            None => self.send.lines().next().unwrap_or_default().to_owned(),
        }
    }

    /// Sends the request to the node at `address`, from the address `from` if given. Fails unless
    /// the reply is as expected.
    pub async fn perform(&self, address: &str, from: Option<IpAddr>, login: &Login) -> Result<()> {
        let mut address = tokio::net::lookup_host(address).await?.next().context("no such host")?;
        address.set_port(self.port.unwrap_or(address.port()));
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if let Some(from) = from {
            socket.bind(SocketAddr::new(from, 0))?;
        }
        let has_tls = self.tls.unwrap_or(self.port.is_none());
        let plain = Login::default();
        let stream = socket.connect(address).await?;
        let mut stream = if has_tls { login } else { &plain }.secure(stream).await?;
        let mut expected = vec![Regex::new(&self.expect)?];
        if let Some(path) = &self.get {
            let mut request = format!("GET {path} HTTP/1.0\r\nHost: {address}\r\n");
            request.extend(login.authorization().map(|it| format!("Authorization: {it}\r\n")));
            stream.write_all((request + "\r\n").as_bytes()).await?;
            expected.push(Regex::new(r"^HTTP/1\.. 2")?);
        } else {
            stream.write_all(self.send.as_bytes()).await?;
        }
        stream.flush().await?;
        let mut stream = stream.take(MAX_REPLY_BYTES);
        let mut reply = Vec::with_capacity(4096);
        stream.read_buf(&mut reply).await?;
        while !expected.iter().all(|pattern| pattern.is_match(&reply)) {
            if !matches!(timeout(SILENCE, stream.read_buf(&mut reply)).await, Ok(Ok(1..))) {
                bail!("the reply was `{}`", labrys_sanitize::text::line(reply.escape_ascii()));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_reply_decides_although_the_connection_stays_open() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = Some(listener.local_addr().unwrap().port());
        for (role, leads) in [("master", true), ("replica", false)] {
            let echo = async {
                let (mut reader, mut writer) = listener.accept().await.unwrap().0.into_split();
                tokio::io::copy(&mut reader, &mut writer).await.unwrap();
            };
            let request = Request {
                port,
                send: format!("role:{role}\n"),
                expect: ":master\n".to_owned(),
                get: None,
                tls: None,
            };
            let login = Login::default();
            let (answer, ()) = tokio::join!(request.perform("127.0.0.1:1", None, &login), echo);
            assert_eq!(answer.is_ok(), leads, "{answer:?}");
        }
    }
}
