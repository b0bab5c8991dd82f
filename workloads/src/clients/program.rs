//! Clients that are external programs. They read operations from stdin and write completions to
//! stdout, as JSON Lines.
//!
//! ```text
//! → {"id":7,"process":3,"f":"write","key":0,"value":4,"timeout_ms":1000}
//! ← {"id":7,"type":"ok"}
//! ```
//!
//! Each open client has its own running program, which handles one operation at a time. When the
//! client is closed, the program returns to its node's pool for another client to reuse. If an
//! operation times out, the program returns to the pool only after its late reply, which is
//! discarded. If no reply comes within ten seconds after the timeout, the program is killed.
//! `docs/clients.md` is the guide for authors.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use labrys_history::{Value, with_exact_numbers};
use labrys_sanitize::{output, secrets};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};

use super::is_silent;
use crate::client::error;
use crate::{Client, ClientFactory, Op, OpenError, Outcome};

/// How long to wait for a late reply before killing the program.
const LATE_REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of programs starting at once per node; further clients wait. Without a limit,
/// every timeout starts another program, and the starting programs compete for the CPU until none
/// replies in time.
const MAX_STARTING: usize = 2;

/// A program counts as starting until its first reply, but at most this long. Without this limit,
/// programs that are blocked on a paused node would keep further programs from starting, and few
/// requests would be waiting when the node resumes.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// The command that starts a client for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProgramCommand {
    /// The node's address, for messages.
    pub address: String,
    /// The program and its arguments.
    pub command: Vec<String>,
}

/// A factory for clients that are external programs.
#[derive(Debug)]
pub struct Programs {
    /// One command per node.
    commands: Vec<ProgramCommand>,
    /// Working directory of the programs.
    directory: PathBuf,
    /// File that receives their stderr.
    log_file: PathBuf,
    /// Per node: the idle programs, and a semaphore with [`MAX_STARTING`] permits.
    pools: Vec<(Idle, Arc<Semaphore>)>,
    late_failure: LateFailure,
    /// Additional environment variables.
    pub environment: Vec<(&'static str, OsString)>,
    /// A variable that names a file for the program's own output, and the directory of these files.
    /// Each program gets a new one.
    pub own_file: Option<(&'static str, PathBuf)>,
    /// Determines the result of an `ok` reply that has no value. If set, the result is the
    /// operation's argument, as the built-in workloads expect. Otherwise it is nil.
    pub echoes_arguments: bool,
}

type Idle = watch::Sender<Vec<Running>>;

/// How a program failed after its operation had timed out. The next operation reports it, because a
/// crash can hide a violation.
type LateFailure = watch::Sender<Option<String>>;

/// A running client program.
#[derive(Debug)]
struct Running {
    /// Killed when dropped.
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    /// ID of the last request.
    id: u64,
    /// Dropped on the first reply, which releases the program's start permit.
    starting: Option<oneshot::Sender<()>>,
}

/// An operation as sent to the program.
#[derive(Serialize)]
struct Request<'a> {
    id: u64,
    process: u64,
    f: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a Value>,
    value: &'a Value,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    fields: BTreeMap<&'a str, &'a Value>,
    timeout_ms: u64,
}

/// A completion as printed by the program.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Completion {
    /// The request's ID, if the program echoes it.
    id: Option<u64>,
    #[serde(rename = "type")]
    kind: CompletionKind,
    /// The result of an `ok`; see [`Programs::echoes_arguments`].
    value: Option<Value>,
    error: Option<Value>,
    /// See [`Client::last_node`].
    node: Option<String>,
    fields: Option<BTreeMap<String, Value>>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum CompletionKind {
    Ok,
    Fail,
    Info,
}

impl Programs {
    /// Creates a factory with one command per node. The programs' stderr is appended to `log_file`.
    pub fn new(commands: Vec<ProgramCommand>, directory: PathBuf, log_file: PathBuf) -> Programs {
        let pool = |_| (Idle::default(), Arc::new(Semaphore::new(MAX_STARTING)));
        Programs {
            pools: commands.iter().map(pool).collect(),
            late_failure: LateFailure::default(),
            commands,
            directory,
            log_file,
            environment: Vec::new(),
            own_file: None,
            echoes_arguments: true,
        }
    }

    /// Returns an idle program or starts a new one, whichever is possible first.
    async fn next(&self, node: usize) -> std::io::Result<Running> {
        let (idle, permits) = &self.pools[node];
        let mut returned = idle.subscribe();
        loop {
            let mut taken = None;
            // Return `false` so that no other waiter is woken.
            idle.send_if_modified(|idle| {
                taken = idle.pop();
                false
            });
            if let Some(running) = taken {
                return Ok(running);
            }
            tokio::select! {
                biased;
                _ = returned.changed() => {}
                Ok(permit) = Arc::clone(permits).acquire_owned() => return self.start(node, permit),
            }
        }
    }

    fn start(&self, node: usize, permit: OwnedSemaphorePermit) -> std::io::Result<Running> {
        let log = output::open(&self.log_file)?;
        let mut words = self.commands[node].command.iter();
        let program = words.next().ok_or(std::io::ErrorKind::InvalidInput)?;
        let mut command = Command::new(program);
        secrets::withhold_private(command.as_std_mut());
        command
            .args(words)
            .envs(self.environment.iter().cloned())
            .current_dir(&self.directory)
            .kill_on_drop(true);
        if let Some((variable, directory)) = &self.own_file {
            static STARTED: AtomicU64 = AtomicU64::new(0);
            std::fs::create_dir_all(directory)?;
            command.env(
                variable,
                directory.join(format!("{}.jsonl", STARTED.fetch_add(1, Ordering::Relaxed))),
            );
        }
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn()?;
        let (starting, started) = oneshot::channel();
        tokio::spawn(async move {
            let _ = tokio::time::timeout(START_TIMEOUT, started).await;
            drop(permit);
        });
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (input, output) = pipes.ok_or(std::io::ErrorKind::BrokenPipe)?;
        Ok(Running {
            child,
            input,
            output: BufReader::new(output),
            id: 0,
            starting: Some(starting),
        })
    }
}

#[async_trait]
impl ClientFactory for Programs {
    async fn open(&self, process: u64, node: usize) -> Result<Box<dyn Client>, OpenError> {
        let running = self.next(node).await.map_err(|error| {
            let ProgramCommand { address, command } = &self.commands[node];
            let detail = format!("`{}`: {error}", command.join(" "));
            OpenError { process, address: address.clone(), detail }
        })?;
        Ok(Box::new(ProgramClient {
            process,
            running: Some(running),
            idle: self.pools[node].0.clone(),
            late_failure: self.late_failure.clone(),
            last_node: None,
            echoes_arguments: self.echoes_arguments,
        }))
    }
}

struct ProgramClient {
    process: u64,
    /// `None` while a reply is outstanding.
    running: Option<Running>,
    idle: Idle,
    late_failure: LateFailure,
    last_node: Option<String>,
    echoes_arguments: bool,
}

impl Drop for ProgramClient {
    fn drop(&mut self) {
        if let Some(running) = self.running.take() {
            self.idle.send_modify(|idle| idle.push(running));
        }
    }
}

impl Running {
    /// Returns whether the program has printed an unsolicited line, which would be mistaken for the
    /// next reply.
    async fn has_unsolicited_output(&mut self) -> bool {
        // An empty buffer means EOF, which the next request will detect.
        !is_silent(&mut self.output).await && !self.output.buffer().is_empty()
    }
}

#[async_trait]
impl Client for ProgramClient {
    async fn invoke(&mut self, op: &Op, timeout: Duration) -> Outcome {
        if let Some(problem) = self.late_failure.send_replace(None) {
            let detail = format!("after an earlier operation had timed out, {problem}");
            return Outcome::Info { error: error("client-failed", &detail) };
        }
        let Some(mut running) = self.running.take() else {
            return Outcome::Info {
                error: error("client-ended", "the program did not answer the last operation"),
            };
        };
        if running.has_unsolicited_output().await {
            let detail = "the program printed more than one line for an operation, and is replaced";
            // The operation was not sent, but return `info` anyway, so that this client is
            // replaced. After `fail`, the process would keep using it, although it no longer has a
            // program.
            return Outcome::Info { error: error("client-failed", detail) };
        }
        running.id += 1;
        let request = Request {
            id: running.id,
            process: self.process,
            f: &op.f,
            key: op.key.as_ref(),
            value: &op.value,
            fields: op.fields.iter().map(|(name, value)| (&**name, value)).collect(),
            timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
        };
        let mut line = match serde_json::to_vec(&request) {
            Ok(line) => line,
            Err(problem) => {
                return Outcome::Fail { error: error("unsupported-value", &problem.to_string()) };
            }
        };
        line.push(b'\n');
        // Run in this task: spawning one per operation would cost as much as a fast program's round
        // trip.
        let mut pending = Box::pin(async move {
            let reply = round_trip(&mut running, &line).await;
            running.starting = None;
            (running, reply)
        });
        match tokio::time::timeout(timeout, &mut pending).await {
            Ok((running, Ok(mut reply))) => {
                self.running = Some(running);
                self.last_node = reply.node.take();
                outcome_of(reply, self.echoes_arguments.then_some(&op.value))
            }
            // The program may have sent the operation before it failed.
            Ok((_, Err(problem))) => Outcome::Info { error: error("client-failed", &problem) },
            Err(_) => {
                let idle = self.idle.clone();
                let late_failure = self.late_failure.clone();
                tokio::spawn(async move {
                    match tokio::time::timeout(LATE_REPLY_TIMEOUT, pending).await {
                        // Discard the late reply and return the program to the pool.
                        Ok((running, Ok(_))) => idle.send_modify(|idle| idle.push(running)),
                        Ok((_, Err(problem))) => drop(late_failure.send_replace(Some(problem))),
                        Err(_) => {}
                    }
                });
                Outcome::Info { error: Value::keyword("timeout") }
            }
        }
    }

    fn last_node(&self) -> Option<&str> {
        self.last_node.as_deref()
    }
}

/// The longest reply. The final read of a set with a million elements takes a tenth of it.
const MAX_REPLY_BYTES: u64 = 64 << 20;

/// How much of a malformed reply an error quotes. Each such error is in the history.
const MAX_QUOTED_CHARS: usize = 2_000;

/// Sends a request and waits for its reply.
async fn round_trip(running: &mut Running, line: &[u8]) -> Result<Completion, String> {
    if let Err(problem) = running.input.write_all(line).await {
        return Err(describe_exit(running, &problem.to_string()).await);
    }
    let mut reply = String::new();
    match (&mut running.output).take(MAX_REPLY_BYTES).read_line(&mut reply).await {
        Ok(length) if length as u64 == MAX_REPLY_BYTES && !reply.ends_with('\n') => {
            let limit_mib = MAX_REPLY_BYTES >> 20;
            return Err(format!("the program printed a line above the limit of {limit_mib} MiB"));
        }
        Ok(0) => return Err(describe_exit(running, "it closed its standard output").await),
        Ok(_) => {}
        Err(problem) => return Err(describe_exit(running, &problem.to_string()).await),
    }
    crate::replies::check_nesting(reply.as_bytes())
        .map_err(|what| format!("the program {what}"))?;
    let parsed: Completion = serde_json::from_slice(&with_exact_numbers(reply.as_bytes()))
        .map_err(|problem| {
            // Syntax errors add nothing to the quoted line.
            let why = if problem.is_data() { format!(": {problem}") } else { String::new() };
            let line: String = reply.trim_end().chars().take(MAX_QUOTED_CHARS).collect();
            format!("the program printed `{line}`, which is not a completion{why}")
        })?;
    match parsed.id {
        Some(id) if id != running.id => Err(format!(
            "the program replied to operation {id} instead of operation {}",
            running.id
        )),
        _ => Ok(parsed),
    }
}

/// Describes how the program exited, or reports `otherwise` if it is still running.
async fn describe_exit(running: &mut Running, otherwise: &str) -> String {
    const EXIT_TIMEOUT: Duration = Duration::from_secs(1);
    match tokio::time::timeout(EXIT_TIMEOUT, running.child.wait()).await {
        Ok(Ok(status)) => format!("the program ended: {status}"),
        _ => format!("the program does not answer: {otherwise}"),
    }
}

fn outcome_of(reply: Completion, default: Option<&Value>) -> Outcome {
    let error = reply.error.unwrap_or(Value::Nil);
    let outcome = match reply.kind {
        CompletionKind::Ok => {
            Outcome::Ok(reply.value.or_else(|| default.cloned()).unwrap_or_default())
        }
        CompletionKind::Fail => Outcome::Fail { error },
        CompletionKind::Info => Outcome::Info { error },
    };
    match reply.fields.filter(|fields| !fields.is_empty()) {
        Some(fields) => Outcome::WithFields(
            Box::new(outcome),
            fields.into_iter().map(|(name, value)| (name.into(), value)).collect(),
        ),
        None => outcome,
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    /// Returns a factory for a shell program that runs `body` for each input line, available as
    /// `$line`.
    fn factory(directory: &std::path::Path, body: &str) -> Programs {
        let script = format!("while read -r line; do {body}; done");
        let command = ["sh", "-c", &script].map(str::to_owned).to_vec();
        let commands = vec![ProgramCommand { address: "n1".to_owned(), command }];
        Programs::new(commands, directory.to_owned(), directory.join("log"))
    }

    async fn outcomes(body: &str, ops: &[Op]) -> Vec<Outcome> {
        let directory = tempfile::tempdir().expect("a directory");
        let programs = factory(directory.path(), body);
        let mut outcomes = Vec::new();
        for op in ops {
            let mut client = programs.open(0, 0).await.expect("sh starts");
            outcomes.push(client.invoke(op, Duration::from_secs(10)).await);
        }
        outcomes
    }

    fn read() -> Op {
        Op::new("read", Value::Nil).on_key(Value::Int(3))
    }

    #[tokio::test]
    async fn a_program_gets_operations_and_its_answers_are_completions() {
        let echo = r#"printf '{"type":"ok","value":%s}\n' "$line""#;
        let [Outcome::Ok(seen)] = &outcomes(echo, &[read()]).await[..] else { panic!("not ok") };
        let expected = r#"{"id":1,"process":0,"f":"read","key":3,"value":null,"timeout_ms":10000}"#;
        assert_eq!(
            serde_json::to_value(seen).unwrap(),
            serde_json::from_str::<serde_json::Value>(expected).unwrap()
        );

        let cas = Op::new("cas", Value::vector(vec![Value::Int(1), Value::Int(2)]));
        let fail = r#"echo '{"type":"fail","error":"precondition-failed"}'"#;
        let failed = Outcome::Fail { error: Value::from("precondition-failed") };
        assert_eq!(outcomes(fail, std::slice::from_ref(&cas)).await, [failed]);
        assert_eq!(
            outcomes(r#"echo '{"type":"ok"}'"#, std::slice::from_ref(&cas)).await,
            [Outcome::Ok(cas.value)]
        );
    }

    #[tokio::test]
    async fn a_program_that_answers_is_kept_and_one_that_does_not_is_replaced() {
        // Replies with the number of requests that this program has received.
        let count = r#"n=$((n+1)); echo "{\"type\":\"ok\",\"value\":$n}""#;
        let ok = |number| Outcome::Ok(Value::Int(number));
        assert_eq!(outcomes(count, &[read(), read()]).await, [ok(1), ok(2)]);
        // Every instance exits instead of replying.
        let dies = outcomes("exit 3", &[read(), read()]).await;
        for outcome in dies {
            let Outcome::Info { error } = outcome else { panic!("{outcome:?}") };
            assert!(error.to_string().contains("exit status: 3"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_late_reply_is_discarded_and_its_program_reused() {
        let directory = tempfile::tempdir().expect("a directory");
        let wait = directory.path().join("wait");
        std::fs::write(&wait, "").expect("written");
        // Holds its first reply until the file is removed.
        let body = concat!(
            "while [ -e wait ]; do sleep 0.01; done; ",
            r#"n=$((n+1)); echo "{\"type\":\"ok\",\"value\":$n}""#
        );
        let programs = factory(directory.path(), body);
        let mut client = programs.open(0, 0).await.expect("sh starts");
        let late = client.invoke(&read(), Duration::from_millis(1)).await;
        assert_eq!(late, Outcome::Info { error: Value::keyword("timeout") });
        drop(client);
        std::fs::remove_file(&wait).expect("removed");
        programs.pools[0]
            .0
            .subscribe()
            .wait_for(|idle| !idle.is_empty())
            .await
            .expect("the pool is alive");
        let mut client = programs.open(1, 0).await.expect("an idle program is available");
        assert_eq!(
            client.invoke(&read(), Duration::from_secs(10)).await,
            Outcome::Ok(Value::Int(2))
        );
    }

    #[tokio::test]
    async fn a_crash_after_the_timeout_is_reported_by_the_next_operation() {
        let directory = tempfile::tempdir().expect("a directory");
        let programs = factory(directory.path(), "until [ -e crash ]; do sleep 0.01; done; exit 3");
        let mut client = programs.open(0, 0).await.expect("sh starts");
        let late = client.invoke(&read(), Duration::from_millis(1)).await;
        assert_eq!(late, Outcome::Info { error: Value::keyword("timeout") });
        std::fs::write(directory.path().join("crash"), "").expect("written");
        programs
            .late_failure
            .subscribe()
            .wait_for(Option::is_some)
            .await
            .expect("the pool is alive");
        let mut client = programs.open(1, 0).await.expect("sh starts");
        let next = client.invoke(&read(), Duration::from_secs(10)).await;
        let Outcome::Info { error } = next else { panic!("{next:?}") };
        assert!(
            labrys_history::is_lost_result(&error) && error.to_string().contains("timed out"),
            "{error}"
        );
    }

    /// Returns clients that hold all start permits, and the pending `open` of one more client.
    /// Pauses tokio's clock.
    async fn with_waiting_client(
        programs: &Programs,
    ) -> (Vec<Box<dyn Client>>, impl Future<Output = Result<Box<dyn Client>, OpenError>>) {
        tokio::time::pause();
        let mut starting = Vec::new();
        for _ in 0..MAX_STARTING {
            starting.push(programs.open(0, 0).await.expect("sh starts"));
        }
        let mut next = programs.open(1, 0);
        assert!(
            timeout(START_TIMEOUT / 4, &mut next).await.is_err(),
            "more than `MAX_STARTING` programs have started"
        );
        (starting, next)
    }

    #[tokio::test]
    async fn a_waiting_client_takes_a_program_that_becomes_idle() {
        let directory = tempfile::tempdir().expect("a directory");
        let programs = factory(directory.path(), ":");
        let (mut starting, next) = with_waiting_client(&programs).await;
        starting.pop();
        let _client = timeout(START_TIMEOUT / 4, next).await.expect("woken").expect("a program");
        assert!(programs.pools[0].0.borrow().is_empty());
    }

    #[tokio::test]
    async fn a_waiting_client_starts_a_program_when_others_are_silent_for_too_long() {
        let directory = tempfile::tempdir().expect("a directory");
        let programs = factory(directory.path(), ":");
        let (_silent, next) = with_waiting_client(&programs).await;
        timeout(START_TIMEOUT, next).await.expect("a permit").expect("a program");
    }

    #[tokio::test]
    async fn a_waiting_client_starts_a_program_when_another_answers_or_ends() {
        for body in [r#"echo '{"type":"ok"}'"#, "exit"] {
            let directory = tempfile::tempdir().expect("a directory");
            let programs = factory(directory.path(), body);
            let (mut starting, next) = with_waiting_client(&programs).await;
            // A running blocking task stops the paused clock from auto-advancing, so no timeout
            // fires, however long the program takes in real time.
            let (replied, has_replied) = oneshot::channel::<()>();
            let clock_blocker = tokio::task::spawn_blocking(|| has_replied.blocking_recv().ok());
            starting[0].invoke(&read(), START_TIMEOUT).await;
            drop(replied);
            clock_blocker.await.expect("no panic");
            timeout(START_TIMEOUT / 4, next).await.expect("a permit").expect("a program");
            tokio::time::resume();
        }
    }

    #[tokio::test]
    async fn an_extra_reply_is_not_attributed_to_the_next_operation() {
        let twice = r#"echo '{"type":"ok","value":1}
{"type":"ok","value":2}'"#;
        let [first, second, third] = &outcomes(twice, &[read(), read(), read()]).await[..] else {
            panic!("expected three outcomes")
        };
        assert_eq!(first, &Outcome::Ok(Value::Int(1)));
        assert!(matches!(second, Outcome::Info { .. }), "{second:?}");
        assert_eq!(third, &Outcome::Ok(Value::Int(1)), "a new program handles the third operation");
    }

    #[tokio::test]
    async fn malformed_or_mismatched_replies_are_info() {
        for wrong in ["echo hello", r#"echo '{"id":7,"type":"ok"}'"#, r#"echo '{"type":"done"}'"#] {
            let [outcome] = &outcomes(wrong, &[read()]).await[..] else {
                panic!("expected one outcome")
            };
            assert!(matches!(outcome, Outcome::Info { .. }), "{wrong}: {outcome:?}");
        }
    }
}
