//! Register client for HTTP/1.1 APIs, driven by request templates.
//!
//! | f | `ok` with | `fail` with `precondition-failed` if |
//! | --- | --- | --- |
//! | `read` | the value in the body | never |
//! | `write` | the argument | never |
//! | `cas` | the argument | the status is 412, by default |
//!
//! A `read` returns nil if the value is null or empty, or if the status is 404.
//!
//! `default_meaning` maps statuses to outcomes; the `statuses` setting overrides it. Redirects are
//! followed as RFC 9110 (15.4) says.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{
    ACCEPT, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, LOCATION, TRANSFER_ENCODING,
};
use hyper::http::response::Parts;
use hyper::{HeaderMap, Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use labrys_history::Value;
use labrys_workloads::register::RegisterOp;
use schemars::JsonSchema;
use serde::Deserialize;
use url::{Position, Url};

use crate::clients::registers::{
    MAX_REPLY_BYTES, Redirect, RegisterProtocol, Response, decode, decode_written, tcp,
};
use crate::description::{Login, Variables};

pub const NAME: &str = "http";

/// Maximum length of a response body quoted in an error. Enough for a message, without copying a
/// whole error page into the history.
const MAX_QUOTED_BYTES: usize = 200;

/// Client settings. A request template is `METHOD PATH BODY`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Http {
    /// The request that reads `{key}`.
    read: String,
    /// The request that writes `{value}` to `{key}`.
    write: String,
    /// The request that changes `{key}` from `{expected}` to `{new}`. If unset, runs contain no
    /// compare-and-set.
    cas: Option<String>,
    /// JSON pointer (RFC 6901) to the value in a read's response, e.g. `/node/value` or `/{key}`.
    /// Empty means the whole body.
    #[serde(default)]
    value: String,
    /// Headers of every request.
    #[serde(default)]
    headers: BTreeMap<String, String>,
    /// The meanings of status codes, where they differ from those of RFC 9110.
    #[serde(default)]
    statuses: BTreeMap<String, Meaning>,
    /// That of the description.
    #[serde(default)]
    #[schemars(skip)]
    login: Login,
}

/// The meaning of an HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum Meaning {
    /// The operation succeeded.
    Ok,
    /// The key does not exist. A read returns nil; other operations count as rejected.
    Missing,
    /// The key has a different value. For a compare-and-set this is a mismatch; other operations
    /// count as rejected.
    PreconditionFailed,
    /// The request should be sent to the URL in the `Location` header.
    Redirect,
    /// The operation was rejected without effect.
    Fail,
    /// The outcome is unknown.
    Info,
}

/// Returns the meaning of `status` according to RFC 9110.
fn default_meaning(status: StatusCode, op: &RegisterOp) -> Meaning {
    match status.as_u16() {
        302 | 303 if *op == RegisterOp::Read => Meaning::Redirect,
        // 202 is accepted but not yet executed. 302 and 303 can follow a successful update. Many
        // servers send 408 while they are still working.
        202 | 302 | 303 | 408 => Meaning::Info,
        200..=299 => Meaning::Ok,
        301 | 307 | 308 => Meaning::Redirect,
        404 => Meaning::Missing,
        412 => Meaning::PreconditionFailed,
        400..=499 => Meaning::Fail,
        _ => Meaning::Info,
    }
}

pub struct Connection {
    address: String,
    requests: SendRequest<Full<Bytes>>,
}

#[async_trait]
impl RegisterProtocol for Http {
    type Connection = Connection;

    fn check(&self) -> Result<(), String> {
        if let Some(wrong) =
            self.statuses.keys().find(|status| status.parse::<StatusCode>().is_err())
        {
            return Err(format!("`{wrong}` in `statuses` is not an HTTP status"));
        }
        if !self.value.is_empty() && !self.value.starts_with('/') {
            return Err(format!("`value` must be a JSON pointer. Write `/{}`", self.value));
        }
        let cas = RegisterOp::CompareAndSet { expected: Value::Int(0), new: Value::Int(0) };
        for op in [RegisterOp::Read, RegisterOp::Write(Value::Int(0)), cas] {
            self.request("localhost", "0", &op)?;
        }
        Ok(())
    }

    fn has_cas(&self) -> bool {
        self.cas.is_some()
    }

    async fn connect(&self, address: &str) -> Result<Connection, String> {
        let stream = self.login.secure(tcp(address).await?).await;
        let stream = TokioIo::new(stream.map_err(|error| error.to_string())?);
        let opened = handshake::<_, Full<Bytes>>(stream).await;
        let (requests, connection) = opened.map_err(|error| error.to_string())?;
        // The task ends when `requests` is dropped or the node closes the connection. Its result
        // can be ignored, because a request in flight gets the error too.
        tokio::spawn(connection);
        Ok(Connection { address: address.to_owned(), requests })
    }

    async fn is_open(&self, connection: &mut Connection) -> bool {
        connection.requests.ready().await.is_ok()
    }

    async fn perform(
        &self,
        connection: &mut Connection,
        key: &str,
        op: &RegisterOp,
    ) -> Result<Response, String> {
        self.send(connection, key, op, None).await
    }

    async fn follow(
        &self,
        connection: &mut Connection,
        key: &str,
        op: &RegisterOp,
        redirect: &Redirect,
    ) -> Result<Response, String> {
        self.send(connection, key, op, Some(redirect)).await
    }

    fn has_credentials(&self) -> bool {
        self.login.authorization().is_some()
            || self.headers.keys().any(|name| is_credential_header(name))
    }
}

/// Returns whether a header may hold a credential. Any name may, as `X-Vault-Token` shows, except
/// for two that only describe the content.
pub(crate) fn is_credential_header(name: &str) -> bool {
    ![ACCEPT, CONTENT_TYPE].iter().any(|plain| name.eq_ignore_ascii_case(plain.as_str()))
}

/// The request to which a response belongs.
struct Sent<'a> {
    key: &'a str,
    op: &'a RegisterOp,
    /// The URL, against which a relative `Location` is resolved.
    url: String,
    /// See [`Redirect::is_retrieval`].
    is_retrieval: bool,
}

impl Http {
    /// Sends the request for `op`, as `redirect` has changed it, and waits for the response.
    async fn send(
        &self,
        connection: &mut Connection,
        key: &str,
        op: &RegisterOp,
        redirect: Option<&Redirect>,
    ) -> Result<Response, String> {
        let Some(mut request) = self.request(&connection.address, key, op)? else {
            return Ok(Response::Unsupported);
        };
        if let Some(path) = redirect.and_then(|redirect| redirect.path.as_ref()) {
            match path.parse() {
                Ok(uri) => *request.uri_mut() = uri,
                Err(error) => return Ok(Response::Refused(format!("`Location`: {error}"))),
            }
        }
        let is_retrieval = redirect.is_some_and(|redirect| redirect.is_retrieval);
        if is_retrieval {
            *request.method_mut() = Method::GET;
            *request.body_mut() = Full::default();
            request.headers_mut().remove(CONTENT_TYPE);
            request.headers_mut().remove(CONTENT_LENGTH);
        }
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let scheme = if self.login.ca.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}{path}", connection.address);
        let sent = Sent { key, op, url, is_retrieval };
        let response = match connection.requests.send_request(request).await {
            Err(error) if error.is_parse() => return Ok(Response::Unreadable(error.to_string())),
            response => response.map_err(|error| error.to_string())?,
        };
        let (head, body) = response.into_parts();
        match Limited::new(body, MAX_REPLY_BYTES).collect().await {
            Ok(body) => self.interpret(&sent, &head, &body.to_bytes()),
            Err(error) if error.is::<LengthLimitError>() => Ok(Response::Unreadable(format!(
                "{}, with a body of more than {MAX_REPLY_BYTES} bytes",
                head.status
            ))),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Builds the request for `op`, or returns `None` if it has no template.
    fn request(
        &self,
        host: &str,
        key: &str,
        op: &RegisterOp,
    ) -> Result<Option<Request<Full<Bytes>>>, String> {
        let template = match op {
            RegisterOp::Read => Some(&self.read),
            RegisterOp::Write(_) => Some(&self.write),
            RegisterOp::CompareAndSet { .. } => self.cas.as_ref(),
        };
        let (Some(template), Some(variables)) = (template, Variables::of_operation(key, op)) else {
            return Ok(None);
        };
        let mut parts = template.splitn(3, ' ').map(|part| variables.fill(part));
        let mut part = || parts.next().unwrap_or_default();
        let mut request = Request::builder().method(part().as_str()).uri(part()).header(HOST, host);
        if let Some(authorization) = self.login.authorization() {
            request = request.header(AUTHORIZATION, authorization);
        }
        for (name, value) in &self.headers {
            request = request.header(name, variables.fill(value));
        }
        request.body(Full::new(Bytes::from(part()))).map(Some).map_err(|error| {
            format!(
                "`{template}`: {error}. Write METHOD PATH BODY, e.g. `PUT /kv/{{key}} {{value}}`"
            )
        })
    }

    /// Interprets an HTTP response.
    fn interpret(&self, sent: &Sent<'_>, head: &Parts, body: &[u8]) -> Result<Response, String> {
        let op = sent.op;
        let status = head.status;
        let headers = &head.headers;
        let configured = self.statuses.get(status.as_str()).copied();
        let meaning = configured.unwrap_or_else(|| default_meaning(status, op));
        let detail = format!("{status}: {}", quoted(body));
        match (meaning, op) {
            (Meaning::Ok, RegisterOp::Read)
                if body.is_empty() && !is_delimited(status, headers) =>
            {
                Err(format!(
                    "{status} without a body and without `Content-Length`: the connection may \
                     have been cut"
                ))
            }
            (Meaning::Ok, RegisterOp::Read) => match self.value_in(body, sent.key) {
                Ok(value) => Ok(Response::Done(value)),
                // Some systems report an ordinary error as JSON with the status 200.
                Err(why) if serde_json::from_slice::<serde_json::Value>(body).is_ok() => Err(why),
                Err(why) => Ok(Response::Unreadable(why)),
            },
            (Meaning::Ok, _) | (Meaning::Missing, RegisterOp::Read) => {
                Ok(Response::Done(Value::Nil))
            }
            (Meaning::PreconditionFailed, RegisterOp::CompareAndSet { .. }) => {
                Ok(Response::Mismatch)
            }
            (Meaning::Redirect, _) => {
                let Some(location) = headers.get(LOCATION) else {
                    return Ok(Response::Refused(detail));
                };
                let is_retrieval =
                    sent.is_retrieval || (status == StatusCode::SEE_OTHER && configured.is_none());
                Ok(match resolve(&sent.url, &String::from_utf8_lossy(location.as_bytes())) {
                    Ok(redirect) => Response::Redirected(Redirect { is_retrieval, ..redirect }),
                    Err(why) => Response::Refused(format!(
                        "{status} to `{}`: {why}",
                        quoted(location.as_bytes())
                    )),
                })
            }
            (Meaning::Missing | Meaning::PreconditionFailed | Meaning::Fail, _) => {
                Ok(Response::Refused(detail))
            }
            (Meaning::Info, _) => Err(detail),
        }
    }

    fn value_in(&self, body: &[u8], key: &str) -> Result<Value, String> {
        let mut variables = Variables::default();
        variables.set("key", key.replace('~', "~0").replace('/', "~1"));
        let pointer = variables.fill(&self.value);
        let text = String::from_utf8_lossy(body).trim().to_owned();
        let whole = serde_json::from_slice(text.as_bytes())
            .unwrap_or_else(|_| serde_json::Value::String(text.clone()));
        match whole.pointer(&pointer) {
            Some(serde_json::Value::Null) => Ok(Value::Nil),
            Some(serde_json::Value::String(value)) if value.is_empty() => Ok(Value::Nil),
            // The quotes of a whole body are those that were written, or the server's own.
            Some(serde_json::Value::String(value)) if text.starts_with('"') => Ok(decode(value)),
            Some(serde_json::Value::String(value)) => Ok(decode_written(value)),
            Some(value) => {
                let text = value.to_string();
                Ok(serde_json::from_slice(text.as_bytes()).unwrap_or_else(|_| decode(&text)))
            }
            None => Err(format!("`{pointer}` is not in `{}`", quoted(body))),
        }
    }
}

/// Returns whether the status or the headers say where the body ends. If they do not, the body ends
/// when the connection closes, and truncation cannot be detected.
fn is_delimited(status: StatusCode, headers: &HeaderMap) -> bool {
    status == StatusCode::NO_CONTENT
        || headers.contains_key(CONTENT_LENGTH)
        || headers.contains_key(TRANSFER_ENCODING)
}

/// Returns the start of some text from a node, for an error.
fn quoted(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(MAX_QUOTED_BYTES)]).trim().to_owned()
}

/// Resolves `location`, which may be relative, against the URL of the request.
fn resolve(base: &str, location: &str) -> Result<Redirect, String> {
    let base = Url::parse(base).map_err(|error| error.to_string())?;
    let url = base.join(location).map_err(|error| error.to_string())?;
    let (true, Some(host), Some(port)) =
        (url.scheme() == base.scheme(), url.host_str(), url.port_or_known_default())
    else {
        return Err(if base.scheme() == "http" {
            "the built-in client speaks only plain HTTP, unless `login` has a `ca`".to_owned()
        } else {
            "the built-in client speaks only HTTPS, because `login` has a `ca`".to_owned()
        });
    };
    // A URL without even a `/` names only a node. Asking that for its root would give a 404, which
    // means that the key is absent.
    let names_only_a_node = location
        .split_once("://")
        .is_some_and(|(start, rest)| start == url.scheme() && !rest.contains(['/', '?']));
    let resource = if names_only_a_node { &base } else { &url };
    let path = resource[Position::BeforePath..Position::AfterQuery].to_owned();
    Ok(Redirect { path: Some(path), ..Redirect::to(&format!("{host}:{port}")) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::loopback::{
        REFUSED, Reaction, TIMED_OUT, UNKNOWN, UNREADABLE, UNSENT, assert_prefixes, node, outcomes,
        outcomes_at, recording_node, replies_and_closes, replies_with, unused_address,
    };

    const SETTINGS: &str =
        "read = 'GET /{key}'\nwrite = 'PUT /{key} {value}'\ncas = 'PUT /{key} [{expected}, {new}]'";

    fn response(status: &str, body: &str) -> Reaction {
        replies_with(format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len()))
    }

    #[tokio::test]
    async fn replies_map_to_the_documented_outcomes() {
        for (reaction, expected) in [
            (response("200 OK", "7\n"), ["ok 7", "ok 1", "ok [1 2]"]),
            (response("204 No Content", ""), ["ok nil", "ok 1", "ok [1 2]"]),
            (response("202 Accepted", ""), UNKNOWN),
            (response("302 Found", ""), ["fail [:refused", "info [:no-", "info [:no-"]),
            (response("303 See Other", ""), ["fail [:refused", "info [:no-", "info [:no-"]),
            (response("307 Temporary Redirect", ""), REFUSED),
            (response("404 Not Found", ""), ["ok nil", "fail [:refused", "fail [:refused"]),
            (response("408 Request Timeout", ""), UNKNOWN),
            (response("409 Conflict", ""), REFUSED),
            (
                response("412 Precondition Failed", ""),
                ["fail [:r", "fail [:r", "fail :precondition-failed"],
            ),
            (response("500 Internal Server Error", ""), UNKNOWN),
            (response("503 Service Unavailable", ""), UNKNOWN),
            (replies_with("hello\r\n\r\n"), UNREADABLE),
            (response("200 OK", &"7".repeat(MAX_REPLY_BYTES + 1)), UNREADABLE),
            (response(&format!("200 OK\r\na: {}", "b".repeat(MAX_REPLY_BYTES)), ""), UNREADABLE),
            (replies_and_closes("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n7"), UNKNOWN),
            (replies_and_closes("HTTP/1.0 200 OK\r\n\r\n7"), ["ok 7", "ok 1", "ok [1 2]"]),
            (
                replies_and_closes("HTTP/1.0 200 OK\r\n\r\n"),
                ["fail [:no-answer", "ok 1", "ok [1 2]"],
            ),
            (replies_and_closes(""), UNKNOWN),
            (replies_with(""), TIMED_OUT),
        ] {
            assert_prefixes(&outcomes::<Http>(SETTINGS, &[reaction]).await, expected);
        }
        assert_prefixes(&outcomes_at::<Http>(SETTINGS, &unused_address().await).await, UNSENT);
    }

    #[labrys_prerequisites::capped(64)]
    #[tokio::test]
    async fn an_endless_reply_is_unreadable() {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

        for start in ["HTTP/1.0 200 OK\r\n\r\n", "HTTP/1.1 200 OK\r\na: "] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
            let address = listener.local_addr().expect("an address").to_string();
            tokio::spawn(async move {
                while let Ok((mut stream, _)) = listener.accept().await {
                    tokio::spawn(async move {
                        stream.read_u8().await?;
                        stream.write_all(start.as_bytes()).await?;
                        tokio::io::copy(&mut tokio::io::repeat(b'7'), &mut stream).await
                    });
                }
            });
            assert_prefixes(&outcomes_at::<Http>(SETTINGS, &address).await, UNREADABLE);
        }
    }

    #[tokio::test]
    async fn settings_override_statuses_and_the_value_pointer() {
        let own =
            "\nvalue = '/node/value'\nstatuses = { 409 = 'precondition-failed', 503 = 'fail' }";
        let settings = format!("{SETTINGS}{own}");
        for (reaction, expected) in [
            (response("200 OK", r#"{"node": {"value": "7"}}"#), ["ok 7", "ok 1", "ok [1 2]"]),
            (
                response("200 OK", r#"{"error": "no leader"}"#),
                ["fail [:no-answer", "ok 1", "ok [1 2]"],
            ),
            (response("200 OK", "}{"), ["fail [:unreadable-reply", "ok 1", "ok [1 2]"]),
            (response("409 Conflict", ""), ["fail [:r", "fail [:r", "fail :precondition-failed"]),
            (response("503 Service Unavailable", ""), REFUSED),
        ] {
            assert_prefixes(&outcomes::<Http>(&settings, &[reaction]).await, expected);
        }
        let without_cas = "read = 'GET /{key}'\nwrite = 'PUT /{key} {value}'";
        let outcomes = outcomes::<Http>(without_cas, &[response("200 OK", "7")]).await;
        assert_prefixes(&outcomes, ["ok 7", "ok 1", "fail :unsupported-operation"]);
    }

    #[labrys_prerequisites::capped(64)]
    #[tokio::test]
    async fn the_client_follows_a_bounded_number_of_redirects() {
        let redirect = |to: &str| redirect(307, &format!("http://{to}/3"));
        let other = node(vec![response("200 OK", "7")]).await;
        assert_prefixes(
            &outcomes::<Http>(SETTINGS, &[redirect(&other)]).await,
            ["ok 7", "ok 1", "ok [1 2]"],
        );
        let away = redirect(&unused_address().await);
        assert_prefixes(&outcomes::<Http>(SETTINGS, &[away]).await, UNSENT);
        // Each node redirects to the previous one.
        let mut nodes = vec![other];
        for number in 0..11 {
            let next = node(vec![redirect(&nodes[number])]).await;
            nodes.push(next);
        }
        assert_prefixes(
            &outcomes_at::<Http>(SETTINGS, &nodes[10]).await,
            ["ok 7", "ok 1", "ok [1 2]"],
        );
        assert_prefixes(&outcomes_at::<Http>(SETTINGS, &nodes[11]).await, REFUSED);
    }

    #[test]
    fn a_location_is_resolved_as_in_rfc_3986() {
        // The first rows are from its section 5.4.
        for (location, address, path) in [
            ("g", "a:80", "/b/c/g"),
            ("/g", "a:80", "/g"),
            ("?y", "a:80", "/b/c/d;p?y"),
            ("g?y#s", "a:80", "/b/c/g?y"),
            ("../../../g", "a:80", "/g"),
            ("//g", "g:80", "/"),
            ("HTTP://[::1]:81/g%2Fh", "[::1]:81", "/g%2Fh"),
            ("http://g:81", "g:81", "/b/c/d;p?q"),
        ] {
            let redirect = resolve("http://a/b/c/d;p?q", location).expect(location);
            assert_eq!((&*redirect.address, redirect.path.as_deref()), (address, Some(path)));
        }
        for location in ["https://a/g", "file:///g", "http://["] {
            assert!(resolve("http://a/b", location).is_err(), "{location}");
        }
    }

    fn redirect(status: u16, location: &str) -> Reaction {
        response(&format!("{status} Elsewhere\r\nlocation: {location}"), "")
    }

    #[tokio::test]
    async fn a_redirect_changes_the_url_and_only_303_changes_the_method() {
        let settings = "read = 'POST /kv/{key} all'\nwrite = 'PUT /kv/{key} {value}'";
        for (status, read, is_write_repeated) in [
            (301, "POST", true),
            (302, "POST", false),
            (303, "GET", false),
            (307, "POST", true),
            (308, "POST", true),
        ] {
            let (other, requests) =
                recording_node(vec![redirect(307, "b?c"), response("200 OK", "7")]).await;
            let first = redirect(status, &format!("http://{other}/blobs/a"));
            let write = if is_write_repeated { "ok 1" } else { "info" };
            assert_prefixes(&outcomes::<Http>(settings, &[first]).await, ["ok 7", write, "fail"]);
            let mut expected = Vec::new();
            for path in ["/blobs/a", "/blobs/b?c"] {
                let head = format!("{path} HTTP/1.1\r\nhost: {other}\r\n");
                let body = if read == "GET" { "\r\n" } else { "content-length: 3\r\n\r\nall" };
                expected.push(format!("{read} {head}{body}"));
                if is_write_repeated {
                    expected.push(format!("PUT {head}content-length: 1\r\n\r\n1"));
                }
            }
            let mut requests = requests.lock().expect("no panic").clone();
            requests.sort();
            expected.sort();
            assert_eq!(requests, expected, "{status}");
        }
    }

    #[tokio::test]
    async fn credentials_follow_a_redirect_only_to_the_host_of_a_node() {
        let settings = format!("{SETTINGS}\nheaders = {{ Authorization = 'Bearer a' }}");
        let (other, requests) = recording_node(vec![response("200 OK", "7")]).await;
        let stranger =
            redirect(307, &format!("http://{}/", other.replace("127.0.0.1", "localhost")));
        assert_prefixes(&outcomes::<Http>(&settings, &[stranger]).await, REFUSED);
        assert!(requests.lock().expect("no panic").is_empty());
        let same_host = redirect(307, &format!("http://{other}/"));
        assert_prefixes(&outcomes::<Http>(&settings, &[same_host]).await, ["ok 7", "ok", "ok"]);
    }

    #[test]
    fn invalid_settings_are_refused() {
        let problem = |settings: &str| {
            let settings: Http = toml::from_str(settings).expect(settings);
            settings.check().expect_err("refused")
        };
        let wrong = problem("read = 'GET'\nwrite = 'PUT /{key} {value}'");
        assert!(wrong.starts_with("`GET`: "), "{wrong}");
        let wrong = problem(&format!("{SETTINGS}\nstatuses = {{ 4xx = 'fail' }}"));
        assert!(wrong.starts_with("`4xx` in `statuses`"), "{wrong}");
    }
}
