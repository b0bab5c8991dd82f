//! The protocol of PostgreSQL, version 3, with simple queries: clients of registers.
//!
//! | f | statement | `ok` with | `fail` with `precondition-failed` if |
//! | --- | --- | --- | --- |
//! | `read` | `SELECT` | the value; nil without a row | never |
//! | `write` | `INSERT … ON CONFLICT … DO UPDATE` | the argument | never |
//! | `cas` | `UPDATE … WHERE value = …` | the argument | no row was changed |
//!
//! Other statements can be set, also several with `;` between them. The usual ones need the table
//! `registers (key bigint PRIMARY KEY, value bigint)`. Which errors are `fail`: `is_definite`.

use async_trait::async_trait;
use labrys_harness::system::Variables;
use labrys_history::Value;
use labrys_workloads::clients::is_silent;
use labrys_workloads::register::RegisterOp;
use serde::Deserialize;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::registers::{MAX_REPLY_BYTES, RegisterProtocol, Response, decode, tcp};

pub const NAME: &str = "postgresql";

/// Version 3.0 of the protocol, as a node expects it.
const VERSION: u32 = 3 << 16;

/// The statements whose tags say how many rows they have changed: `INSERT 0 1`, `UPDATE 1`.
const CHANGES: [&str; 4] = ["INSERT", "UPDATE", "DELETE", "MERGE"];

#[derive(Clone, Debug, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct PostgreSql {
    read: String,
    write: String,
    cas: String,
    /// The address of the node that accepts writes. Without it, clients use their own node.
    primary: Option<String>,
    reads: Reads,
    user: String,
    database: String,
    password: String,
}

/// Which node answers reads, if there is a primary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Reads {
    #[default]
    Primary,
    /// The client's own node.
    Own,
}

impl Default for PostgreSql {
    fn default() -> PostgreSql {
        PostgreSql {
            read: "SELECT value FROM registers WHERE key = {key}".to_owned(),
            write: "INSERT INTO registers (key, value) VALUES ({key}, {value}) \
                    ON CONFLICT (key) DO UPDATE SET value = excluded.value"
                .to_owned(),
            cas: "UPDATE registers SET value = {new} WHERE key = {key} AND value = {expected}".to_owned(),
            primary: None,
            reads: Reads::default(),
            user: "postgres".to_owned(),
            database: "postgres".to_owned(),
            password: String::new(),
        }
    }
}

type Connection = BufReader<TcpStream>;

#[async_trait]
impl RegisterProtocol for PostgreSql {
    type Connection = Connection;

    fn check(&self) -> Result<(), String> {
        let first_words =
            self.cas.split(';').filter_map(|statement| statement.split_ascii_whitespace().next());
        let is_change = |word: &&str| CHANGES.iter().any(|change| change.eq_ignore_ascii_case(word));
        match first_words.filter(is_change).count() {
            1 => Ok(()),
            count => Err(format!(
                "`cas` has {count} statements that begin with {}. Use one: only the number of rows that it changes shows whether the key had the \
                 expected value",
                CHANGES.join(", ")
            )),
        }
    }

    fn address(&self, own: &str, op: &RegisterOp) -> String {
        let uses_own = *op == RegisterOp::Read && self.reads == Reads::Own;
        self.primary.clone().filter(|_| !uses_own).unwrap_or_else(|| own.to_owned())
    }

    async fn connect(&self, address: &str) -> Result<Connection, String> {
        let mut connection = BufReader::new(tcp(address).await?);
        let parameters = format!("user\0{}\0database\0{}\0\0", self.user, self.database);
        send(&mut connection, None, &[&VERSION.to_be_bytes()[..], parameters.as_bytes()].concat()).await?;
        loop {
            match receive(&mut connection).await? {
                (b'Z', _) => return Ok(connection),
                (b'E', body) => return Err(format!("{address}: {}", error_in(&body).1)),
                (b'R', body) => match body[..] {
                    // The node accepts the client.
                    [0, 0, 0, 0] => {}
                    [0, 0, 0, 3] => {
                        let password = format!("{}\0", self.password);
                        send(&mut connection, Some(b'p'), password.as_bytes()).await?;
                    }
                    _ => {
                        return Err(format!(
                            "{address} asks for a method of authentication that Labrys does not have. Use `trust` or `password` in pg_hba.conf"
                        ));
                    }
                },
                _ => {}
            }
        }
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
        let Some(variables) = Variables::of_operation(key, op) else { return Ok(Response::Unsupported) };
        let statement = match op {
            RegisterOp::Read => &self.read,
            RegisterOp::Write(_) => &self.write,
            RegisterOp::CompareAndSet { .. } => &self.cas,
        };
        let text = format!("{}\0", variables.fill(statement));
        send(connection, Some(b'Q'), text.as_bytes()).await?;
        let result = receive_result(connection).await?;
        match (result.error, op) {
            (Some((code, error)), _) if is_definite(&code) && !result.has_committed => {
                Ok(Response::Refused(error))
            }
            (Some((_, error)), _) => Err(error),
            (None, RegisterOp::Read) => Ok(Response::Done(result.value)),
            (None, RegisterOp::Write(_)) if result.changed == Some(0) => {
                Ok(Response::Refused("no row was written".to_owned()))
            }
            (None, RegisterOp::Write(_)) => Ok(Response::Done(Value::Nil)),
            (None, RegisterOp::CompareAndSet { .. }) => match result.changed {
                Some(0) => Ok(Response::Mismatch),
                Some(_) => Ok(Response::Done(Value::Nil)),
                None => Err("the node does not say how many rows were changed".to_owned()),
            },
        }
    }
}

/// Whether the statement is rolled back after an error with this SQLSTATE (Appendix A of PostgreSQL's documentation). PostgreSQL rolls back after
/// every error. Other systems with this protocol have errors after which the statement may be committed, e.g. 40003 and XX000.
fn is_definite(code: &str) -> bool {
    const CLASSES: [&str; 7] = ["0A", "22", "23", "25", "42", "53", "55"];
    const CODES: [&str; 3] = ["40001", "40P01", "57P03"];
    CODES.contains(&code) || CLASSES.iter().any(|class| code.starts_with(class))
}

/// What a node says about the statements of an operation.
#[derive(Default)]
struct StatementResult {
    /// The first column of the first row; nil without a row.
    value: Value,
    /// The number of rows that were changed, if there was a statement that changes rows.
    changed: Option<u64>,
    /// Whether a transaction was committed. What comes after it can still fail.
    has_committed: bool,
    /// SQLSTATE and message.
    error: Option<(String, String)>,
}

/// Reads until the node is ready for the next statement. If it closes the connection before, the statement may be committed, whatever error came.
async fn receive_result(connection: &mut Connection) -> Result<StatementResult, String> {
    let mut result = StatementResult::default();
    let (mut has_row, mut has_tag) = (false, false);
    loop {
        match receive(connection).await? {
            (b'Z', _) if !has_tag && result.error.is_none() => {
                return Err("the statement has no result".to_owned());
            }
            (b'Z', _) => return Ok(result),
            (b'E', body) => result.error = Some(error_in(&body)),
            (b'C', body) => {
                let tag = text(&body);
                has_tag = true;
                result.has_committed |= tag == "COMMIT";
                if CHANGES.iter().any(|change| tag.starts_with(change)) {
                    let rows = tag.rsplit(' ').next().and_then(|count| count.parse().ok()).unwrap_or(0);
                    result.changed = Some(result.changed.unwrap_or(0) + rows);
                }
            }
            (b'D', body) if !has_row => {
                result.value = first_column(&body).ok_or("the node sent a malformed row")?;
                has_row = true;
            }
            _ => {}
        }
    }
}

/// The first column of a row: after the number of columns come its length, -1 for NULL, and its text.
fn first_column(row: &[u8]) -> Option<Value> {
    let (length, rest) = row.get(2..)?.split_first_chunk()?;
    match i32::from_be_bytes(*length) {
        -1 => Some(Value::Nil),
        length => Some(decode(&text(rest.get(..usize::try_from(length).ok()?)?))),
    }
}

/// SQLSTATE and message of an error: fields that begin with a letter and end with a zero.
fn error_in(body: &[u8]) -> (String, String) {
    let fields = || body.split(|byte| *byte == 0);
    let field = |kind: u8| fields().find(|field| field.first() == Some(&kind)).map(|field| text(&field[1..]));
    let (code, message) = (field(b'C').unwrap_or_default(), field(b'M').unwrap_or_default());
    let both = format!("{code}: {message}");
    (code, both)
}

/// Text from the node, without the zero that ends it.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned()
}

/// Sends a message. Only the first one of a connection has no kind.
async fn send(connection: &mut Connection, kind: Option<u8>, body: &[u8]) -> Result<(), String> {
    // The length counts itself.
    let length = u32::try_from(body.len() + 4).map_err(|error| error.to_string())?;
    let message: Vec<u8> = kind.into_iter().chain(length.to_be_bytes()).chain(body.iter().copied()).collect();
    connection.write_all(&message).await.map_err(|error| error.to_string())
}

/// The kind and the body of the next message.
async fn receive(connection: &mut Connection) -> Result<(u8, Vec<u8>), String> {
    let kind = connection.read_u8().await.map_err(|error| error.to_string())?;
    let length = connection.read_u32().await.map_err(|error| error.to_string())?;
    let length = usize::try_from(length).ok().and_then(|length| length.checked_sub(4));
    let length =
        length.filter(|length| *length <= MAX_REPLY_BYTES).ok_or("the node sent a malformed message")?;
    let mut body = vec![0; length];
    connection.read_exact(&mut body).await.map_err(|error| error.to_string())?;
    Ok((kind, body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loopback::{
        self, REFUSED, Reaction, TIMED_OUT, UNKNOWN, UNSENT, assert_prefixes, ends, node, outcomes,
        outcomes_at, unused_address,
    };

    fn messages(messages: &[(u8, &str)]) -> Vec<u8> {
        let bytes = messages.iter().flat_map(|(kind, body)| {
            let length = u32::try_from(body.len() + 4).expect("short").to_be_bytes();
            [&[*kind][..], &length[..], body.as_bytes()].concat()
        });
        bytes.collect()
    }

    fn answers(of: &[(u8, &str)]) -> Reaction {
        loopback::answers(messages(of))
    }

    fn accepts() -> Reaction {
        answers(&[(b'R', "\0\0\0\0"), (b'S', "server_version\x0015\0"), (b'Z', "I")])
    }

    fn error(code: &str) -> String {
        format!("SERROR\0C{code}\0Mwhat is wrong\0\0")
    }

    #[tokio::test]
    async fn each_answer_has_the_completion_that_the_documentation_says() {
        let fails = |code: &str| answers(&[(b'E', error(code).as_str()), (b'Z', "I")]);
        let shuts_down = ends(messages(&[(b'E', error("57P01").as_str())]));
        for (reaction, expected) in [
            (
                answers(&[(b'D', "\0\x01\0\0\0\x017"), (b'C', "UPDATE 1\0"), (b'Z', "I")]),
                ["ok 7", "ok 1", "ok [1 2]"],
            ),
            (
                answers(&[(b'C', "UPDATE 0\0"), (b'Z', "I")]),
                ["ok nil", "fail [:refused", "fail :precondition-failed"],
            ),
            (
                answers(&[(b'C', "BEGIN\0"), (b'C', "UPDATE 0\0"), (b'C', "COMMIT\0"), (b'Z', "I")]),
                ["ok nil", "fail [:refused", "fail :precondition-failed"],
            ),
            (answers(&[(b'C', "INSERT 0 1\0"), (b'Z', "I")]), ["ok nil", "ok 1", "ok [1 2]"]),
            (answers(&[(b'C', "COMMIT\0"), (b'E', error("22012").as_str()), (b'Z', "I")]), UNKNOWN),
            (answers(&[(b'C', "SELECT 1\0"), (b'Z', "I")]), ["ok nil", "ok 1", "info [:no-answer"]),
            (fails("25006"), REFUSED),
            (fails("40001"), REFUSED),
            (fails("40003"), UNKNOWN),
            (fails("XX000"), UNKNOWN),
            (shuts_down, UNKNOWN),
            (answers(&[(b'Z', "I")]), UNKNOWN),
            (loopback::answers("hello, world"), UNKNOWN),
            (ends(""), UNKNOWN),
            (answers(&[]), TIMED_OUT),
        ] {
            assert_prefixes(&outcomes::<PostgreSql>("", &[accepts(), reaction]).await, expected);
        }
    }

    #[test]
    fn a_cas_needs_one_statement_that_changes_rows() {
        let check = |cas: &str| PostgreSql { cas: cas.to_owned(), ..PostgreSql::default() }.check();
        assert_eq!(PostgreSql::default().check(), Ok(()));
        assert_eq!(check("BEGIN; update r SET v = {new} WHERE v = {expected}; COMMIT"), Ok(()));
        for wrong in
            ["SELECT set_if({expected}, {new})", "UPDATE r SET v = {new}; INSERT INTO log VALUES (1)"]
        {
            assert!(check(wrong).is_err_and(|problem| problem.contains("Use one")), "{wrong}");
        }
    }

    #[tokio::test]
    async fn nothing_is_sent_before_the_node_accepts_the_client() {
        let is_starting = answers(&[(b'E', error("57P03").as_str())]);
        let needs_scram = answers(&[(b'R', "\0\0\0\x0aSCRAM-SHA-256\0\0")]);
        for reaction in [is_starting, needs_scram, ends("")] {
            assert_prefixes(&outcomes::<PostgreSql>("", &[reaction]).await, UNSENT);
        }
        assert_prefixes(&outcomes::<PostgreSql>("", &[answers(&[])]).await, ["fail :timeout"; 3]);
        assert_prefixes(&outcomes_at::<PostgreSql>("", &unused_address().await).await, UNSENT);
        let asks = answers(&[(b'R', "\0\0\0\x03")]);
        let done = answers(&[(b'C', "UPDATE 1\0"), (b'Z', "I")]);
        let outcomes = outcomes::<PostgreSql>("password = 'x'", &[asks, accepts(), done]).await;
        assert_prefixes(&outcomes, ["ok nil", "ok 1", "ok [1 2]"]);
    }

    #[tokio::test]
    async fn writes_go_to_the_primary_and_reads_where_they_should() {
        let done = answers(&[(b'C', "UPDATE 1\0"), (b'Z', "I")]);
        let primary = node(vec![accepts(), done]).await;
        let own = unused_address().await;
        for (reads, expected) in [("primary", "ok nil"), ("own", "fail [:cannot-connect")] {
            let settings = format!("primary = '{primary}'\nreads = '{reads}'");
            assert_prefixes(
                &outcomes_at::<PostgreSql>(&settings, &own).await,
                [expected, "ok 1", "ok [1 2]"],
            );
        }
    }
}
