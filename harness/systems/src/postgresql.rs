//! Register client for PostgreSQL and compatible systems, over the simple query protocol.
//!
//! | f | statement | `ok` with | `fail` with `precondition-failed` if |
//! | --- | --- | --- | --- |
//! | `read` | `SELECT` | the value; nil if there is no row | never |
//! | `write` | `INSERT … ON CONFLICT … DO UPDATE` | the argument | never |
//! | `cas` | `UPDATE … WHERE value = …` | the argument | no row was changed |
//!
//! The default statements need the table `registers (key bigint PRIMARY KEY, value bigint)`. Each can be replaced by one or more statements
//! separated by `;`. `is_definite` lists the errors that are `fail`.

use std::pin::pin;

use async_trait::async_trait;
use labrys_harness::system::Variables;
use labrys_history::Value;
use labrys_workloads::register::RegisterOp;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio_postgres::{Client, Config, Error, NoTls, SimpleQueryMessage};
use tokio_stream::StreamExt as _;

use crate::registers::{RegisterProtocol, Response, decode, tcp};

pub const NAME: &str = "postgresql";

/// Statements whose row count is the number of rows that they changed.
const MUTATIONS: [&str; 4] = ["INSERT", "UPDATE", "DELETE", "MERGE"];

/// Client settings.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(rename = "Postgresql")]
pub struct PostgreSql {
    /// The query that reads a key.
    read: String,
    /// The statement that writes a key.
    write: String,
    /// The statement that compares and sets a key. It must change no row if the comparison fails.
    cas: String,
    /// Address of the node that accepts writes. Defaults to the client's own node.
    primary: Option<String>,
    reads: Reads,
    /// The role to connect as.
    user: String,
    /// The database to connect to.
    database: String,
    /// The role's password.
    password: String,
}

/// The node that serves reads when `primary` is set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "PostgresqlReads")]
enum Reads {
    /// The primary.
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

pub struct Connection {
    client: Client,
    /// The task that drives the socket. Dropping the set aborts it, which closes the socket even while a query is pending.
    _driver: JoinSet<Result<(), Error>>,
}

#[async_trait]
impl RegisterProtocol for PostgreSql {
    type Connection = Connection;

    fn check(&self) -> Result<(), String> {
        for (name, sql) in [("read", &self.read), ("write", &self.write)] {
            if statements(sql).is_empty() {
                return Err(format!("`{name}` is empty. Use an SQL statement"));
            }
        }
        match statements(&self.cas).into_iter().filter(|statement| is_mutation(statement)).count() {
            1 => Ok(()),
            count => Err(format!(
                "`cas` has {count} statements that begin with {}. Use one: its row count shows whether the key had the expected value",
                MUTATIONS.join(", ")
            )),
        }
    }

    fn address(&self, own: &str, op: &RegisterOp) -> String {
        let uses_own = *op == RegisterOp::Read && self.reads == Reads::Own;
        match &self.primary {
            Some(primary) if !uses_own => primary.clone(),
            _ => own.to_owned(),
        }
    }

    async fn connect(&self, address: &str) -> Result<Connection, String> {
        let mut config = Config::new();
        config.user(&self.user).dbname(&self.database).password(&self.password);
        let connected = config.connect_raw(tcp(address).await?, NoTls).await;
        let (client, connection) = connected.map_err(|error| format!("{address}: {}", describe(&error)))?;
        let mut driver = JoinSet::new();
        driver.spawn(connection);
        Ok(Connection { client, _driver: driver })
    }

    async fn is_open(&self, connection: &mut Connection) -> bool {
        !connection.client.is_closed()
    }

    async fn perform(
        &self,
        connection: &mut Connection,
        key: &str,
        op: &RegisterOp,
    ) -> Result<Response, String> {
        let Some(variables) = Variables::of_operation(key, op) else { return Ok(Response::Unsupported) };
        let sql = variables.fill(match op {
            RegisterOp::Read => &self.read,
            RegisterOp::Write(_) => &self.write,
            RegisterOp::CompareAndSet { .. } => &self.cas,
        });
        let result = query(&connection.client, &sql).await?;
        if let Some(error) = &result.error {
            let is_rolled_back =
                error.code().is_some_and(|code| is_definite(code.code())) && !may_commit_early(&sql);
            return if is_rolled_back {
                Ok(Response::Refused(describe(error)))
            } else {
                Err(describe(error))
            };
        }
        match (op, changed_rows(&sql, &result.row_counts)) {
            (RegisterOp::Read, _) => Ok(Response::Done(result.value.unwrap_or(Value::Nil))),
            (RegisterOp::Write(_), Some(0)) => Ok(Response::Refused("no row was written".to_owned())),
            (RegisterOp::CompareAndSet { .. }, Some(0)) => Ok(Response::Mismatch),
            (RegisterOp::CompareAndSet { .. }, None) => {
                Err("cannot tell how many rows were changed".to_owned())
            }
            _ => Ok(Response::Done(Value::Nil)),
        }
    }
}

/// Returns whether an error with this SQLSTATE (Appendix A of PostgreSQL's documentation) implies a rollback. PostgreSQL rolls back after
/// every error, but compatible systems have errors after which the statement may have committed, e.g. 40003 and XX000.
fn is_definite(code: &str) -> bool {
    const CLASSES: [&str; 7] = ["0A", "22", "23", "25", "42", "53", "55"];
    const CODES: [&str; 3] = ["40001", "40P01", "57P03"];
    CODES.contains(&code) || CLASSES.iter().any(|class| code.starts_with(class))
}

/// Splits `sql` at semicolons. A semicolon in a literal or a comment splits it too, so the server may see fewer statements.
fn statements(sql: &str) -> Vec<&str> {
    sql.split(';').map(str::trim).filter(|statement| !statement.is_empty()).collect()
}

fn is_mutation(statement: &str) -> bool {
    let first_word = statement.split_ascii_whitespace().next().unwrap_or_default();
    MUTATIONS.iter().any(|mutation| mutation.eq_ignore_ascii_case(first_word))
}

/// Returns whether a statement before the last one may commit, in which case an error does not imply a rollback. When in
/// doubt, returns `true`.
fn may_commit_early(sql: &str) -> bool {
    let earlier = statements(sql).into_iter().rev().skip(1);
    let mut words = earlier.flat_map(|statement| statement.split(|c: char| !c.is_ascii_alphabetic()));
    words.any(|word| word.eq_ignore_ascii_case("COMMIT") || word.eq_ignore_ascii_case("END"))
}

/// Returns the number of rows that `sql` changed, or `None` if it has no mutation or the counts do not line up with its statements.
fn changed_rows(sql: &str, row_counts: &[u64]) -> Option<u64> {
    let statements = statements(sql);
    if statements.len() != row_counts.len() {
        return None;
    }
    let mutations = statements.into_iter().zip(row_counts).filter(|(statement, _)| is_mutation(statement));
    mutations.map(|(_, count)| *count).reduce(u64::saturating_add)
}

#[derive(Default)]
struct QueryResult {
    /// First column of the first row.
    value: Option<Value>,
    /// Row count of each completed statement.
    row_counts: Vec<u64>,
    /// The error that the server reported.
    error: Option<Error>,
}

/// Runs `sql` and reads up to `ReadyForQuery`.
///
/// # Errors
/// The connection ended before `ReadyForQuery`, or the reply is malformed. The outcome is then unknown, even if the server had already
/// reported an error.
async fn query(client: &Client, sql: &str) -> Result<QueryResult, String> {
    let mut messages = pin!(client.simple_query_raw(sql).await.map_err(|error| describe(&error))?);
    let mut result = QueryResult::default();
    while let Some(message) = messages.next().await {
        match message {
            Ok(SimpleQueryMessage::Row(row)) if result.value.is_none() => {
                let text = row.try_get(0).map_err(|error| describe(&error))?;
                result.value = Some(text.map_or(Value::Nil, decode));
            }
            Ok(SimpleQueryMessage::CommandComplete(count)) => result.row_counts.push(count),
            Ok(_) => {}
            Err(error) if error.code().is_some() && result.error.is_none() => result.error = Some(error),
            Err(error) => return Err(describe(result.error.as_ref().unwrap_or(&error))),
        }
    }
    if result.row_counts.is_empty() && result.error.is_none() {
        return Err("the statement has no result".to_owned());
    }
    Ok(result)
}

/// Formats a server error as `SQLSTATE: message`, and any other error with its cause.
fn describe(error: &Error) -> String {
    match (error.as_db_error(), std::error::Error::source(error)) {
        (Some(error), _) => format!("{}: {}", error.code().code(), error.message()),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loopback::{
        self, REFUSED, Reaction, TIMED_OUT, UNKNOWN, UNSENT, assert_prefixes, node, outcomes, outcomes_at,
        replies_and_closes, unused_address,
    };

    /// Body of a `RowDescription` with one text column, `v`.
    const ONE_COLUMN: &str = "\0\x01v\0\0\0\0\0\0\0\0\0\0\x19\0\0\0\0\0\0\0\0";

    fn messages(messages: &[(u8, &str)]) -> Vec<u8> {
        let bytes = messages.iter().flat_map(|(kind, body)| {
            let length = u32::try_from(body.len() + 4).expect("short").to_be_bytes();
            [&[*kind][..], &length[..], body.as_bytes()].concat()
        });
        bytes.collect()
    }

    fn replies_with(of: &[(u8, &str)]) -> Reaction {
        loopback::replies_with(messages(of))
    }

    fn accepts() -> Reaction {
        replies_with(&[(b'R', "\0\0\0\0"), (b'S', "server_version\x0015\0"), (b'Z', "I")])
    }

    fn error(code: &str) -> String {
        format!("SERROR\0C{code}\0Mdetails\0\0")
    }

    #[tokio::test]
    async fn replies_map_to_the_documented_outcomes() {
        let fails = |code: &str| replies_with(&[(b'E', error(code).as_str()), (b'Z', "I")]);
        let shuts_down = replies_and_closes(messages(&[(b'E', error("57P01").as_str())]));
        for (reaction, expected) in [
            (
                replies_with(&[
                    (b'T', ONE_COLUMN),
                    (b'D', "\0\x01\0\0\0\x017"),
                    (b'C', "UPDATE 1\0"),
                    (b'Z', "I"),
                ]),
                ["ok 7", "ok 1", "ok [1 2]"],
            ),
            (
                replies_with(&[(b'C', "UPDATE 0\0"), (b'Z', "I")]),
                ["ok nil", "fail [:refused", "fail :precondition-failed"],
            ),
            (replies_with(&[(b'C', "INSERT 0 1\0"), (b'Z', "I")]), ["ok nil", "ok 1", "ok [1 2]"]),
            (replies_and_closes(messages(&[(b'E', error("53100").as_str())])), UNKNOWN),
            (fails("25006"), REFUSED),
            (fails("40001"), REFUSED),
            (fails("40003"), UNKNOWN),
            (fails("XX000"), UNKNOWN),
            (shuts_down, UNKNOWN),
            (replies_with(&[(b'Z', "I")]), UNKNOWN),
            (replies_with(&[(b'h', "ello")]), UNKNOWN),
            (replies_and_closes(""), UNKNOWN),
            (replies_with(&[]), TIMED_OUT),
        ] {
            assert_prefixes(&outcomes::<PostgreSql>("", &[accepts(), reaction]).await, expected);
        }
    }

    #[tokio::test]
    async fn multi_statement_operations_count_only_mutations_and_may_commit_before_an_error() {
        let run = async |sql: &str, reply: &[(u8, &str)]| {
            outcomes::<PostgreSql>(
                &format!("write = '{sql}'\ncas = '{sql}'"),
                &[accepts(), replies_with(reply)],
            )
            .await
        };
        let (begin, commit, ready) = ((b'C', "BEGIN\0"), (b'C', "COMMIT\0"), (b'Z', "I"));
        let (none, one) = ((b'C', "UPDATE 0\0"), (b'C', "UPDATE 1\0"));
        let no_row =
            run("BEGIN; SELECT 1; UPDATE r; COMMIT;", &[begin, (b'C', "SELECT 1\0"), none, commit, ready])
                .await;
        assert_prefixes(&no_row, ["ok nil", "fail [:refused", "fail :precondition-failed"]);
        let miscounted = run("SELECT $$;$$; UPDATE r", &[(b'C', "SELECT 1\0"), one, ready]).await;
        assert_prefixes(&miscounted, ["ok nil", "ok 1", "info [:no-answer"]);
        let conflict = error("40001");
        let conflict = (b'E', conflict.as_str());
        assert_prefixes(&run("BEGIN; UPDATE r; COMMIT", &[begin, one, conflict, ready]).await, REFUSED);
        let after_commit =
            run("BEGIN; UPDATE r; commit; SELECT 1", &[begin, one, commit, conflict, ready]).await;
        assert_prefixes(&after_commit, ["fail", "info [:no-answer", "info [:no-answer"]);
    }

    #[tokio::test]
    async fn the_client_responds_to_a_scram_challenge() {
        let challenge = replies_with(&[(b'R', "\0\0\0\x0aSCRAM-SHA-256\0\0")]);
        // The node sends this only after the client's first SASL message.
        let rejection = replies_with(&[(b'E', error("28P01").as_str())]);
        let outcomes = outcomes::<PostgreSql>("password = 'x'", &[challenge, rejection]).await;
        assert_prefixes(&outcomes, UNSENT);
        assert!(outcomes.iter().all(|outcome| outcome.contains("28P01")), "{outcomes:?}");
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
        let is_starting = replies_with(&[(b'E', error("57P03").as_str())]);
        for reaction in [is_starting, replies_and_closes("")] {
            assert_prefixes(&outcomes::<PostgreSql>("", &[reaction]).await, UNSENT);
        }
        assert_prefixes(&outcomes::<PostgreSql>("", &[replies_with(&[])]).await, ["fail :timeout"; 3]);
        assert_prefixes(&outcomes_at::<PostgreSql>("", &unused_address().await).await, UNSENT);
        let asks_for_password = replies_with(&[(b'R', "\0\0\0\x03")]);
        let done = replies_with(&[(b'C', "UPDATE 1\0"), (b'Z', "I")]);
        let outcomes = outcomes::<PostgreSql>("password = 'x'", &[asks_for_password, accepts(), done]).await;
        assert_prefixes(&outcomes, ["ok nil", "ok 1", "ok [1 2]"]);
    }

    #[tokio::test]
    async fn writes_go_to_the_primary_and_reads_to_the_configured_node() {
        let done = replies_with(&[(b'C', "UPDATE 1\0"), (b'Z', "I")]);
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
