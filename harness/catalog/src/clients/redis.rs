//! Register client for the Redis protocol (RESP2).
//!
//! | f | command | `ok` with | `fail` with `precondition-failed` if |
//! | --- | --- | --- | --- |
//! | `read` | `GET` | the value; nil if the key does not exist | never |
//! | `write` | `SET` | the argument | never |
//! | `cas` | a script that compares and sets | the argument | the reply is 0 or nil |
//!
//! The commands are configurable. Clients connect to the primary that their own node or a Sentinel
//! names. `classify_error` lists the errors that are `fail`.

use async_trait::async_trait;
use labrys_history::Value;
use labrys_workloads::clients::is_silent;
use labrys_workloads::register::RegisterOp;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::clients::registers::{
    CONNECT_TIMEOUT, MAX_REPLY_BYTES, Redirect, RegisterProtocol, Response, decode_written, tcp,
};
use crate::description::Variables;

pub const NAME: &str = "redis";

const COMPARE_AND_SET: &str = "if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end \
     redis.call('SET', KEYS[1], ARGV[2]) return 1";

/// Client settings.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Redis {
    /// The command that reads `{key}`.
    read: Vec<String>,
    /// The command that writes `{value}` to `{key}`.
    write: Vec<String>,
    /// The command that changes `{key}` from `{expected}` to `{new}`.
    cas: Vec<String>,
    /// Address of a Sentinel. If unset, clients ask their own node for the primary.
    sentinel: Option<String>,
    /// The primary's name in the Sentinel configuration.
    primary_name: String,
    /// Whether the client of a replica goes to the primary, or stays and may read stale values.
    reads: Reads,
    /// Whether all workloads use redis-py's driver for Redis Cluster.
    #[allow(dead_code, reason = "the choice of the driver has read it")]
    cluster: bool,
    /// The user for `AUTH`.
    user: Option<String>,
    /// If set, each connection to a node starts with `AUTH`.
    password: Option<String>,
    /// The other nodes, among which the client of a replica looks for the primary.
    #[serde(skip)]
    candidates: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(inline)]
enum Reads {
    Primary,
    Own,
}

impl Default for Redis {
    fn default() -> Redis {
        let command = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        Redis {
            read: command(&["GET", "{key}"]),
            write: command(&["SET", "{key}", "{value}"]),
            cas: command(&["EVAL", COMPARE_AND_SET, "1", "{key}", "{expected}", "{new}"]),
            sentinel: None,
            primary_name: "mymaster".to_owned(),
            reads: Reads::Primary,
            cluster: false,
            user: None,
            password: None,
            candidates: Vec::new(),
        }
    }
}

type Connection = BufReader<TcpStream>;

impl Redis {
    async fn log_in(&self, mut connection: Connection) -> Result<Connection, String> {
        let Some(password) = &self.password else { return Ok(connection) };
        let command = [Some("AUTH".to_owned()), self.user.clone(), Some(password.clone())];
        match call(&mut connection, &command.into_iter().flatten().collect::<Vec<_>>()).await? {
            Reply::Error(error) => Err(format!("cannot log in: {error}")),
            _ => Ok(connection),
        }
    }

    async fn open(&self, address: &str) -> Result<Connection, String> {
        self.log_in(BufReader::new(tcp(address).await?)).await
    }

    /// Returns a connection to the primary. That is `own` unless its node is a replica, or if all
    /// nodes are.
    async fn go_to_primary(&self, mut own: Connection) -> Result<Connection, String> {
        let Some(named) = primary_of(&mut own).await? else { return Ok(own) };
        // In containers, the nodes know each other by other addresses than the clients do.
        let (first, others): (Vec<_>, Vec<_>) =
            self.candidates.iter().partition(|address| **address == named);
        let mut fallback = Ok(own);
        for address in first.into_iter().chain(others) {
            let ask = async {
                let mut other = self.open(address).await?;
                Ok::<_, String>(primary_of(&mut other).await?.is_none().then_some(other))
            };
            // A paused node accepts the connection.
            match tokio::time::timeout(CONNECT_TIMEOUT, ask).await {
                Ok(Ok(Some(primary))) => return Ok(primary),
                Ok(Ok(None)) => {}
                Ok(Err(problem)) => fallback = Err(problem),
                Err(_) => fallback = Err(format!("{address} does not say whether it is primary")),
            }
        }
        fallback
    }
}

/// Returns the address of the node's primary, if it is a replica.
async fn primary_of(connection: &mut Connection) -> Result<Option<String>, String> {
    let info = match call(connection, &["INFO", "replication"].map(str::to_owned)).await? {
        Reply::Text(info) => info,
        Reply::Error(error) if error.starts_with("BUSY ") => return Err(error),
        // The server does not know the command, or does not allow it.
        Reply::Error(_) | Reply::Nil | Reply::List(_) | Reply::Garbled(_) | Reply::TooLong => {
            return Ok(None);
        }
    };
    // Kvrocks has only the heading while it loads a full sync.
    if info.trim() == "# Replication" {
        return Err("the node does not know its role yet".to_owned());
    }
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name));
    let primary = field("master_host:").zip(field("master_port:"));
    Ok(primary.map(|(host, port)| format!("{host}:{port}")))
}

#[async_trait]
impl RegisterProtocol for Redis {
    type Connection = Connection;

    /// A server that needs commands of its own may not survive an unexpected one.
    fn note_other_nodes(&mut self, addresses: Vec<String>) {
        let usual = Redis::default();
        let has_usual_commands =
            self.read == usual.read && self.write == usual.write && self.cas == usual.cas;
        if has_usual_commands && self.reads == Reads::Primary {
            self.candidates = addresses;
        }
    }

    fn address(&self, own: &str) -> String {
        self.sentinel.clone().unwrap_or_else(|| own.to_owned())
    }

    /// Connects to `address`. If that is a Sentinel or a replica, connects to the primary that it
    /// names instead.
    async fn connect(&self, address: &str) -> Result<Connection, String> {
        let mut connection = BufReader::new(tcp(address).await?);
        if self.sentinel.as_deref() != Some(address) {
            connection = self.log_in(connection).await?;
            if !self.candidates.is_empty() {
                connection = self.go_to_primary(connection).await?;
            }
            return Ok(connection);
        }
        let command =
            ["SENTINEL", "get-master-addr-by-name", &self.primary_name].map(str::to_owned);
        match call(&mut connection, &command).await? {
            Reply::List(host_and_port) => self.open(&host_and_port.join(":")).await,
            other => Err(format!(
                "Sentinel at {address} does not know `{}`: {other:?}",
                self.primary_name
            )),
        }
    }

    fn peer(connection: &Connection) -> Option<String> {
        connection.get_ref().peer_addr().ok().map(|address| address.to_string())
    }

    async fn is_open(&self, connection: &mut Connection) -> bool {
        is_silent(connection).await
    }

    async fn perform(
        &self,
        connection: &mut Connection,
        key: &str,
        op: &RegisterOp,
    ) -> Result<Response, String> {
        let Some(variables) = Variables::of_operation(key, op) else {
            return Ok(Response::Unsupported);
        };
        let (command, is_cas) = match op {
            RegisterOp::Read => (&self.read, false),
            RegisterOp::Write(_) => (&self.write, false),
            RegisterOp::CompareAndSet { .. } => (&self.cas, true),
        };
        match call(connection, &variables.fill_line(command)).await? {
            Reply::Error(error) => classify_error(&error),
            Reply::Nil if is_cas => Ok(Response::Mismatch),
            Reply::Text(text) if is_cas && text == "0" => Ok(Response::Mismatch),
            Reply::Nil => Ok(Response::Done(Value::Nil)),
            Reply::Text(text) => Ok(Response::Done(decode_written(&text))),
            Reply::List(items) => Ok(Response::Unreadable(format!(
                "unexpected array reply of {} elements",
                items.len()
            ))),
            Reply::Garbled(line) => {
                Ok(Response::Unreadable(format!("`{line:.200}` is not a reply")))
            }
            Reply::TooLong => Ok(Response::Unreadable(format!(
                "the reply is above the limit of {} MiB",
                MAX_REPLY_BYTES >> 20
            ))),
        }
    }
}

/// Classifies an error reply by its code. Redis returns the listed codes before it changes anything
/// (`processCommand` in `src/server.c` and `scriptCall` in `src/script.c`). After any other error,
/// including the generic `ERR`, a write may have taken effect, because scripts and Redis-compatible
/// systems can return errors of their own at any point.
fn classify_error(error: &str) -> Result<Response, String> {
    const DEFINITE_ERRORS: [&str; 11] = [
        "BUSY ",
        "CLUSTERDOWN ",
        "LOADING ",
        "MASTERDOWN ",
        "MISCONF ",
        "NOAUTH ",
        "NOPERM ",
        "NOREPLICAS ",
        "OOM ",
        "READONLY ",
        "TRYAGAIN ",
    ];
    // `MOVED SLOT ADDRESS`
    if let ["MOVED", _, address] = error.split(' ').collect::<Vec<_>>()[..] {
        return Ok(Response::Redirected(Redirect::to(address)));
    }
    if DEFINITE_ERRORS.iter().any(|code| error.starts_with(code)) {
        Ok(Response::Refused(error.to_owned()))
    } else {
        Err(error.to_owned())
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Reply {
    Nil,
    /// A string or an integer.
    Text(String),
    /// An array of strings.
    List(Vec<String>),
    Error(String),
    /// A line that is not the start of any RESP reply.
    Garbled(String),
    /// More than [`MAX_REPLY_BYTES`] in all.
    TooLong,
}

async fn call(connection: &mut Connection, command: &[String]) -> Result<Reply, String> {
    let words = command.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    let request = format!("*{}\r\n{}", command.len(), words.collect::<String>());
    connection.write_all(request.as_bytes()).await.map_err(|error| error.to_string())?;
    let mut limited = connection.take(MAX_REPLY_BYTES as u64);
    match read_reply(&mut limited).await {
        Err(_) if limited.limit() == 0 => Ok(Reply::TooLong),
        reply => reply,
    }
}

/// A connection that ends where the reply has reached its limit.
type Limited<'a> = tokio::io::Take<&'a mut Connection>;

async fn read_reply(connection: &mut Limited<'_>) -> Result<Reply, String> {
    let head = read_line(connection).await?;
    let (kind, rest) = head.split_at_checked(1).unwrap_or_default();
    match (kind, rest.parse::<usize>()) {
        ("+" | ":", _) => Ok(Reply::Text(rest.to_owned())),
        ("-", _) => Ok(Reply::Error(rest.to_owned())),
        ("$" | "*", _) if rest == "-1" => Ok(Reply::Nil),
        ("$" | "*", Ok(length)) if length > MAX_REPLY_BYTES => Ok(Reply::TooLong),
        ("$", Ok(length)) => Ok(Reply::Text(read_bulk_string(connection, length).await?)),
        ("*", Ok(count)) => {
            let mut items = Vec::new();
            for _ in 0..count {
                let head = read_line(connection).await?;
                match head.strip_prefix('$').and_then(|length| length.parse().ok()) {
                    Some(length) if length > MAX_REPLY_BYTES => return Ok(Reply::TooLong),
                    Some(length) => items.push(read_bulk_string(connection, length).await?),
                    // Arrays do not nest in any reply that this client expects.
                    None => return Ok(Reply::Garbled(head)),
                }
            }
            Ok(Reply::List(items))
        }
        _ => Ok(Reply::Garbled(head)),
    }
}

/// Reads a line, and returns it without its CRLF.
async fn read_line(connection: &mut Limited<'_>) -> Result<String, String> {
    let mut line = Vec::new();
    connection.read_until(b'\n', &mut line).await.map_err(|error| error.to_string())?;
    let text = line
        .strip_suffix(b"\r\n")
        .ok_or("the connection was closed, or a line of the reply lacks its CRLF")?;
    Ok(String::from_utf8_lossy(text).into_owned())
}

async fn read_bulk_string(connection: &mut Limited<'_>, length: usize) -> Result<String, String> {
    let mut bytes = vec![0; length + "\r\n".len()];
    connection.read_exact(&mut bytes).await.map_err(|error| error.to_string())?;
    Ok(String::from_utf8_lossy(&bytes[..length]).into_owned())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use labrys_workloads::Op;

    use super::*;
    use crate::clients::loopback::{
        REFUSED, TIMED_OUT, UNKNOWN, UNREADABLE, UNSENT, assert_prefixes, endpoints,
        format_outcome, node, outcomes, outcomes_at, replies_and_closes, replies_with,
        unused_address,
    };
    use crate::clients::registers::protocol;

    #[tokio::test]
    async fn replies_map_to_the_documented_outcomes() {
        for (reaction, expected) in [
            (replies_with("$1\r\n7\r\n"), ["ok 7", "ok 1", "ok [1 2]"]),
            (replies_with("$-1\r\n"), ["ok nil", "ok 1", "fail :precondition-failed"]),
            (replies_with(":0\r\n"), ["ok 0", "ok 1", "fail :precondition-failed"]),
            (replies_with("-READONLY You can't write against a read only replica.\r\n"), REFUSED),
            (replies_with("-LOADING Redis is loading the dataset in memory\r\n"), REFUSED),
            (replies_with("-ERR the proposal timed out\r\n"), UNKNOWN),
            (replies_with("-ERR unknown command in the second step\r\n"), UNKNOWN),
            (replies_with("hello\r\n"), UNREADABLE),
            (replies_with("$many\r\n"), UNREADABLE),
            (replies_with("$99999999\r\n"), UNREADABLE),
            (replies_with("+".repeat(MAX_REPLY_BYTES)), UNREADABLE),
            (replies_with("*1\r\n".repeat(999)), UNREADABLE),
            (replies_and_closes("$5\r\n12"), UNKNOWN),
            (replies_and_closes(""), UNKNOWN),
            (replies_with(""), TIMED_OUT),
        ] {
            assert_prefixes(&outcomes::<Redis>("", &[reaction]).await, expected);
        }
        assert_prefixes(&outcomes_at::<Redis>("", &unused_address().await).await, UNSENT);
    }

    #[tokio::test]
    async fn nothing_is_sent_after_a_refused_password() {
        let refusal = replies_with("-WRONGPASS invalid username-password pair\r\n");
        assert_prefixes(&outcomes::<Redis>("password = 'guess'", &[refusal]).await, UNSENT);
    }

    #[tokio::test]
    async fn the_client_follows_moved_redirects() {
        let other = node(vec![replies_with(":1\r\n")]).await;
        let moved = replies_with(format!("-MOVED 3999 {other}\r\n"));
        assert_prefixes(&outcomes::<Redis>("", &[moved]).await, ["ok 1", "ok 1", "ok [1 2]"]);
        let moved = replies_with(format!("-MOVED 3999 {}\r\n", unused_address().await));
        assert_prefixes(&outcomes::<Redis>("", &[moved]).await, UNSENT);
    }

    #[tokio::test]
    async fn the_client_of_a_replica_goes_to_the_primary() {
        let primary = node(vec![replies_with(":2\r\n"); 2]).await;
        let (host, port) = primary.split_once(':').expect("a port");
        let info = format!("role:slave\r\nmaster_host:{host}\r\nmaster_port:{port}\r\n");
        let of_replica = |info: &str| replies_with(format!("${}\r\n{info}\r\n", info.len()));
        let in_container = info.replace(host, "primary.invalid");
        let own_value = replies_with(":1\r\n");
        for (settings, reactions, expected) in [
            ("", vec![of_replica(&info), own_value.clone()], "ok 2"),
            ("", vec![of_replica(&in_container), own_value.clone()], "ok 2"),
            ("", vec![replies_with("$11\r\nrole:master\r\n"), own_value.clone()], "ok 1"),
            ("", vec![replies_with("-ERR unknown command\r\n"), own_value.clone()], "ok 1"),
            ("reads = 'own'", vec![own_value.clone()], "ok 1"),
            ("read = ['FETCH', '{key}']", vec![own_value], "ok 1"),
        ] {
            let mut nodes = endpoints(&node(reactions).await);
            nodes.addresses.push(primary.clone());
            nodes.variables.push(Variables::default());
            let table = toml::Value::Table(settings.parse().unwrap());
            let protocol = protocol::<Redis>(&table, &Variables::default()).unwrap();
            let mut client = protocol.clients(&nodes).unwrap().open(0, 0).await.unwrap();
            let read = Op::new("read", Value::Nil).on_key(Value::Int(3));
            let outcome = format_outcome(&mut *client, &read, Duration::from_secs(60)).await;
            assert_eq!(outcome, expected, "{settings}");
        }
    }

    #[tokio::test]
    async fn nothing_is_sent_until_the_sentinel_names_the_primary() {
        let primary = node(vec![replies_with(":1\r\n")]).await;
        let (host, port) = primary.split_once(':').expect("a port");
        let named = format!("*2\r\n${}\r\n{host}\r\n${}\r\n{port}\r\n", host.len(), port.len());
        for (reaction, expected) in [
            (replies_with(named), ["ok 1", "ok 1", "ok [1 2]"]),
            (replies_with("*-1\r\n"), UNSENT),
            (replies_and_closes(""), UNSENT),
            (replies_with(""), ["fail :timeout"; 3]),
        ] {
            let settings = format!("sentinel = '{}'", node(vec![reaction]).await);
            assert_prefixes(
                &outcomes_at::<Redis>(&settings, &unused_address().await).await,
                expected,
            );
        }
    }
}
