//! The messages of the control protocol. `docs/control.md` describes it, and
//! `docs/schemas/control.schema.json` is derived from these types.

use std::collections::BTreeMap;
use std::path::PathBuf;

use labrys_faults::types::{Condition, Fault, TriggerEvent};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The version of the protocol. It changes only if existing programs would break.
pub const VERSION: u32 = 1;

/// The variable in which a test finds the path of its socket.
pub const SOCKET_VARIABLE: &str = "LABRYS_CONTROL";

/// A call, and where the program has made it.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct PlacedCall {
    /// The place in a test's source, as `FILE:LINE`. The report shows it.
    pub at: Option<String>,
    /// The call.
    #[serde(flatten)]
    pub call: Call,
}

/// What a program asks of a run. It gets one [`Reply`], once the effect has been verified.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(tag = "call", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Call {
    /// Returns a `Greeting`.
    Hello {
        /// The version that the program speaks.
        protocol: u32,
    },
    /// Returns a list with a `Node` for each node, also for those that are absent.
    Nodes,
    /// Asks the nodes who leads, and returns the names of those that say so, newest term first.
    Leaders,
    /// Begins a fault, and returns a `Begun`.
    Begin {
        /// The fault as in a schedule, without its times.
        fault: ProgramFault,
    },
    /// Ends a fault that this program has begun, unless it has ended.
    End {
        /// The fault's id.
        id: u64,
    },
    /// Ends all faults that this program has begun.
    Heal,
    /// Starts nodes that this program has stopped, that have exited, or that are absent.
    Start(Start),
    /// Stops nodes for good. They are absent until they are started again.
    Remove {
        /// Their names.
        nodes: Vec<String>,
    },
    /// Starts the nodes that this program keeps down, runs the description's `form-cluster`, and
    /// waits until the cluster is ready.
    FormCluster,
    /// Says whether an exit of a node is no crash from now on.
    MayExit {
        /// Its name.
        node: String,
        /// `false` ends the permission. So does the end of the fault or test.
        allowed: bool,
    },
    /// Runs a command without a shell, and returns its standard output.
    Run {
        /// The program and its arguments.
        command: Vec<String>,
        /// The node beside which it runs. By default, it runs in the clients' network.
        node: Option<String>,
        /// Its time limit. The default is `--recovery-timeout`.
        timeout_ms: Option<u64>,
    },
    /// Returns a `LogPart`.
    Log {
        /// The node's name.
        node: String,
        /// The position from which to read. Without it, the text is empty.
        since: Option<u64>,
    },
    /// Waits. Returns the leader's name, the log's line, or else `null`.
    Wait {
        /// What to wait for.
        until: Until,
        /// The deadline. The default is `--recovery-timeout`.
        timeout_ms: Option<u64>,
    },
    /// Adds a step that has just ended to the report of a test.
    Step {
        /// The step in words.
        what: String,
        /// How long it has taken.
        #[serde(default)]
        took_ms: u64,
        /// Why it has failed, if it has.
        error: Option<String>,
    },
    /// Begins one of several tests that share the cluster. Returns whether to run it: not if it has
    /// run on an earlier cluster, or if this one is broken.
    BeginTest {
        /// Its name, which no other has.
        name: String,
    },
    /// Ends that test: heals, waits for the cluster, and checks the history.
    EndTest,
    /// Says how the current test has ended. Without this call, the exit code decides.
    Finish(Finish),
    /// Appends to a text that Labrys passes to the library that has started the test.
    Note {
        /// The next piece of the text.
        text: String,
    },
}

/// How to start nodes. Without `arguments`, `command` and `environment`, they start as they last
/// did. Otherwise the changes apply to the description, and hold for all later starts.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Start {
    /// Their names.
    pub nodes: Vec<String>,
    /// Arguments to add to the command.
    pub arguments: Option<Vec<String>>,
    /// A program and its arguments, in place of the description's.
    pub command: Option<Vec<String>>,
    /// Variables to add to the environment.
    pub environment: Option<BTreeMap<String, String>>,
    /// Whether they switch to their other version, as in an `upgrade`.
    #[serde(default)]
    pub other_version: bool,
    /// Whether the call returns only when they accept connections and, if no fault is active, the
    /// cluster is ready. The default is `true`.
    pub wait: Option<bool>,
}

/// What a program waits for.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(tag = "for", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Until {
    /// One node leads.
    Leader {
        /// Nodes that do not count.
        #[serde(default)]
        other_than: Vec<String>,
        /// The replication group or role, if the system has several.
        group: Option<String>,
    },
    /// A node answers the description's `ready`, or else accepts connections.
    Ready {
        /// Its name.
        node: String,
    },
    /// A node has no process.
    Exit {
        /// Its name.
        node: String,
    },
    /// All nodes are ready, agree on the leader, and have caught up as far as Labrys can see.
    Recovery,
    /// A node logs a line.
    Log {
        /// Its name.
        node: String,
        /// A regular expression that the line contains.
        pattern: String,
        /// The position from which to search.
        #[serde(default)]
        since: u64,
    },
    /// An event occurs from now on.
    Event {
        /// The event, as in a schedule's `after`.
        #[schemars(with = "String")]
        event: TriggerEvent,
    },
    /// A condition holds. For a state that a log line shows, it has been reached during the run.
    State {
        /// The condition, as in a schedule's `while`.
        #[schemars(with = "String")]
        state: Condition,
    },
}

/// The end of a test.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Finish {
    /// Why it has failed, if it has.
    pub failure: Option<TestFailure>,
    /// Anything. Labrys passes it to the library that has started the test.
    #[serde(default)]
    pub report: serde_json::Value,
}

impl Finish {
    /// Takes up a `later` call, which cannot erase a failure or replace the first one.
    pub fn update(&mut self, later: Finish) {
        if self.failure.is_none() {
            *self = later;
        } else if later.failure.is_some() {
            self.report = later.report;
        }
    }
}

/// Why a test has failed.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TestFailure {
    /// The kind of the error, such as `AssertionError`. Replays must fail with the same.
    pub error: String,
    /// What the error says.
    pub message: String,
    /// The places in the test's source that have led to it, as `FILE:LINE`, the innermost last.
    #[serde(default)]
    pub stack: Vec<String>,
}

/// The answer to a [`Call`].
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// What the call returns; `null` if nothing.
    Ok(serde_json::Value),
    /// Why the call has failed.
    Error(CallError),
}

/// Why a call has failed.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CallError {
    /// The kind of the error.
    pub kind: CallErrorKind,
    /// What happened, and what was seen instead.
    pub message: String,
}

/// The kinds of a call's errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CallErrorKind {
    /// A deadline has passed. The call may work later.
    Timeout,
    /// A command or a node has failed. The call may work later.
    Failed,
    /// The call is wrong, or this run cannot perform it.
    Refused,
}

/// What `hello` returns.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Greeting {
    /// The version that Labrys speaks.
    pub protocol: u32,
    /// The name of the test that the run is for; empty if there is none.
    pub test: String,
    /// A seed for the program's random choices. It follows from the run's.
    pub seed: u32,
    /// The default deadline of a wait.
    pub timeout_ms: u64,
    /// The time that a test may take. It begins anew with each `begin-test` and `end-test`.
    pub time_limit_ms: u64,
    /// How much of that is left. The test then has five more seconds to print its stack.
    pub time_left_ms: u64,
}

/// A node of the cluster.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Node {
    /// Its name, such as `n1`.
    pub name: String,
    /// Its IP address.
    pub host: String,
    /// Its client port; 0 if it has none.
    pub port: u16,
    /// `host:port`.
    pub address: String,
    /// Its role; empty in a system without roles.
    pub role: String,
    /// Its replication group; empty in a system without roles.
    pub group: String,
    /// What its process is doing.
    pub state: NodeState,
    /// Its data directory, on its machine.
    pub data: PathBuf,
    /// The program and the arguments with which it starts.
    pub command: Vec<String>,
    /// The values of the description's variables.
    pub variables: BTreeMap<String, String>,
}

/// What a node's process is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// It runs.
    Running,
    /// It is stopped by SIGSTOP.
    Paused,
    /// There is none.
    Down,
    /// The node is a spare, or has been removed.
    Absent,
}

/// A fault that a program begins.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct ProgramFault {
    /// Whether the run may be valid although this fault has no effect.
    #[serde(default)]
    pub optional: bool,
    /// The fault.
    #[serde(flatten)]
    pub fault: Fault,
}

/// What `begin` returns.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Begun {
    /// The fault's id, as in the history.
    pub id: u64,
    /// The nodes on which it is applied.
    pub nodes: Vec<String>,
    /// The fault in words, such as `partition n1 | n2 n3`.
    pub what: String,
}

/// A part of a node's log.
#[derive(Debug, Serialize, JsonSchema)]
pub struct LogPart {
    /// The text, or its last 16 MiB.
    pub text: String,
    /// The position of its end, for a later `since`.
    pub end: u64,
}

/// What a run asks of the program of a fault. It gets one [`Response`], after any number of calls.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "request", rename_all = "kebab-case")]
pub enum Request {
    /// The first request.
    Hello {
        /// The version that Labrys speaks.
        protocol: u32,
        /// The name of the fault that this process is for.
        fault: String,
    },
    /// Begins the fault. It is not active at this time.
    Begin {
        /// The seed of its random choices.
        seed: u32,
        /// The nodes that the fault's target has selected.
        targets: Vec<String>,
    },
    /// Ends the fault. It follows every `begin` that was not declined, and is repeated until it is
    /// `done`.
    End,
}

/// How the program of a fault has dealt with a [`Request`].
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(tag = "outcome", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Response {
    /// It has done what was asked.
    Done {
        /// The nodes that the fault hits. By default, those that its calls have hit.
        nodes: Option<Vec<String>>,
        /// What reports and checkers show as its result.
        result: Option<String>,
    },
    /// It does not begin the fault now.
    Declined {
        /// Why not.
        reason: String,
    },
    /// The cluster has kept it from finishing, as may happen under other faults.
    GaveUp {
        /// What has failed, with a traceback if there is one.
        error: String,
    },
    /// The program is wrong.
    Error {
        /// What has failed, with a traceback if there is one.
        error: String,
    },
}

/// Any line of the protocol, or a value that a call returns.
#[derive(JsonSchema)]
#[serde(untagged)]
#[allow(missing_docs, reason = "documented at the types")]
pub enum ControlMessage {
    Call(PlacedCall),
    Reply(Reply),
    Request(Request),
    Response(Response),
    Greeting(Greeting),
    Nodes(Vec<Node>),
    Begun(Begun),
    LogPart(LogPart),
}

impl CallError {
    pub(super) fn timeout(message: impl ToString) -> CallError {
        CallError { kind: CallErrorKind::Timeout, message: message.to_string() }
    }

    pub(super) fn failed(message: impl ToString) -> CallError {
        CallError { kind: CallErrorKind::Failed, message: message.to_string() }
    }

    /// Returns the error of a call that is wrong.
    pub fn refused(message: impl ToString) -> CallError {
        CallError { kind: CallErrorKind::Refused, message: message.to_string() }
    }
}

impl From<anyhow::Error> for CallError {
    fn from(error: anyhow::Error) -> CallError {
        CallError::failed(format!("{error:#}"))
    }
}

impl From<Result<serde_json::Value, CallError>> for Reply {
    fn from(result: Result<serde_json::Value, CallError>) -> Reply {
        result.map_or_else(Reply::Error, Reply::Ok)
    }
}
