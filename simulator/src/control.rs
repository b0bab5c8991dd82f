//! Requests from a traced program to the supervisor.
//!
//! A request is a `readlink` of [`PREFIX`] followed by the request as JSON. The reply is the link's
//! target, also JSON. Any language can make this system call, and it takes effect at a
//! deterministic point.
//!
//! Only the first process and its descendants may send requests. A process loses that right
//! permanently, as do its future children, when it executes a file other than the first program,
//! executes anything on another machine, or creates a mount namespace.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The start of the paths that are requests.
pub const PREFIX: &str = "/labrys-simulator/";

/// The maximum number of names in the reply to [`Request::Programs`], which must fit into a path.
pub const MAX_PROGRAMS: usize = 60;

/// A request to the supervisor. The reply is 0, unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the variants document their fields")]
pub enum Request {
    /// Moves the calling thread to the machine with this address, which is created if it is new.
    /// Threads and processes start on the machine of their creator. Each machine has its own ports,
    /// clock and random numbers. Replies with the bits of the address of the thread's former
    /// machine.
    Join(Ipv4Addr),
    /// Impairs the traffic from each address in `from` to each in `to`. Replaces an earlier rule of
    /// the same name.
    Impair { name: String, from: Vec<Ipv4Addr>, to: Vec<Ipv4Addr>, impairment: Impairment },
    /// Replies with the number of segments that the rule has affected. Fails with `ENOENT` if there
    /// is no such rule.
    Affected(String),
    /// Removes the rule, if it exists.
    Repair(String),
    /// Sets the wall clock of a machine to the true time plus `offset_ns`. From now on, all its
    /// clocks gain `drift_ppm` microseconds a second, which must be more than -1,000,000.
    SetClock { machine: Ipv4Addr, offset_ns: i64, drift_ppm: i64 },
    /// Replies with the wall clock of a machine minus the true time, in nanoseconds.
    ClockOffset(Ipv4Addr),
    /// Makes a machine forget its connections without telling its peers, as a power cut does. Its
    /// processes must be stopped, and are to be killed next.
    ForgetConnections(Ipv4Addr),
    /// Replies with a list of what is [missing](crate::Summary::missing) so far.
    Missing,
    /// Replies with the exit code of a process that has ended, or 128 plus the signal that killed
    /// it. Fails with `ENOENT` if it has not.
    ExitOf(i32),
    /// Starts a [device](crate::device) whose output goes to a file, and waits until it is ready or
    /// has ended.
    StartDevice { command: Vec<String>, output: PathBuf },
    /// Sets the mean extra latency of each segment between two nodes, and of each disk sync.
    SetLatency { link_us: u32, sync_us: u32 },
    /// Replies with the answer of the [online checker](crate::Config::online_checker). Nothing runs
    /// meanwhile, and no virtual time passes.
    AskOnlineChecker,
    /// Sends [`Notice::Tick`](crate::device::Notice::Tick) to all devices now.
    Tick,
    /// Marks the start of the part of the workload that precedes [`Request::Origin`]. See
    /// [`Watch::Prelude`](crate::probe::Watch::Prelude).
    Prelude,
    /// Makes the current time the zero from which [probes](crate::probe) measure time.
    Origin,
    /// Replies with the element at this index of [`Branch::note`](crate::probe::Branch::note).
    /// Fails with `ENOENT` if the index is out of range or the branch has not begun.
    Note(usize),
    /// Replies with the machines to which a machine has connected or sent a datagram.
    Peers(Ipv4Addr),
    /// Replies with the [`Activity`] of each machine.
    Changes,
    /// Replies with the bytes of data that other addresses have sent to this one.
    BytesTo(Ipv4Addr),
    /// Says which role the machine with this address has. From now on, the kinds of messages that
    /// it sends to other roles are appended to `log`, each at most once a second. A line is e.g.
    /// `app to db: COMMIT`.
    Role { address: Ipv4Addr, role: String, log: Option<PathBuf> },
    /// From now on, appends each [message](crate::message::Message) between roles to this file, as
    /// a line of JSON. `None` ends that.
    Journal(Option<PathBuf>),
    /// Arms a trap. Of those with the same name, only the first to be reached fires. `Repair`
    /// disarms them.
    Arm(Trap),
    /// Replies with the daemon on which a trap of this name has fired. Fails with `ENOENT` if none
    /// has.
    Fired(String),
    /// Fails with `ENOENT` unless a trap has killed this daemon.
    KilledByTrap(i32),
    /// Declares that the nodes run a standalone command, such as a test suite, and not a server.
    /// Each process then gets breakpoints as soon as it creates a thread, instead of after a
    /// minimum age.
    StandaloneCommand,
    /// Enables deadlock detection for the processes that nodes start from now on. The caller
    /// guarantees that nothing external will wake them. If they all block indefinitely, they get
    /// SIGKILL.
    WatchForDeadlock,
    /// Replies with the stacks of the deadlocked threads, if a deadlock was detected.
    Deadlock,
    /// Replies with the names of the first [`MAX_PROGRAMS`] programs that a standalone command has
    /// executed, in that order.
    Programs,
}

/// Counters of what the processes of a machine have done. They do not count writes, because an
/// added log line must not change what their reader does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[u64; 2]", into = "[u64; 2]")]
pub struct Activity {
    /// How often one of them was scheduled.
    pub turns: u64,
    /// How many of them have exited.
    pub exits: u64,
}

// A reply must fit into a path, so it has no names of fields.
impl From<[u64; 2]> for Activity {
    fn from([turns, exits]: [u64; 2]) -> Activity {
        Activity { turns, exits }
    }
}

impl From<Activity> for [u64; 2] {
    fn from(activity: Activity) -> [u64; 2] {
        [activity.turns, activity.exits]
    }
}

/// A fault that fires when a node sends a certain kind of message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trap {
    /// The name by which requests refer to it.
    pub name: String,
    /// A file of JSON whose `pid` is the node's daemon. Only that process and its descendants are
    /// affected.
    pub daemon_file: PathBuf,
    /// The pattern that the message's name must [match](crate::message::matches).
    pub message: String,
    /// How many such messages pass before it fires.
    pub skipped: u32,
    /// Whether the trap fires after the message is sent, instead of before.
    pub is_after: bool,
    /// What happens.
    pub action: TrapAction,
}

/// What a [`Trap`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrapAction {
    /// The node's processes get SIGKILL.
    Kill,
    /// The node's processes get SIGSTOP.
    Stop,
    /// The connection is reset.
    Reset,
    /// The request gets an error of HTTP in place of its reply. In another protocol, this is a
    /// `Close`.
    Error,
    /// The connection is closed in place of the reply.
    Close,
    /// The connection is closed, and the request arrives only when the trap is repaired.
    Late,
}

impl TrapAction {
    /// Returns whether it fires only at a request, whose reply it replaces.
    pub fn spoils_reply(self) -> bool {
        matches!(self, TrapAction::Error | TrapAction::Close | TrapAction::Late)
    }
}

/// What a rule does to segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Impairment {
    /// Nothing arrives until the rule is removed. TCP retransmits, so it loses no byte unless it
    /// gives up.
    Cut,
    /// Like `Cut`, but connections can still be opened.
    CutData,
    /// Segments arrive late, or not at all.
    Degrade(Degradation),
}

/// How a link is degraded. The bytes of a TCP connection stay in order and arrive once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Degradation {
    /// The minimum extra latency.
    pub min_us: u64,
    /// The maximum extra latency.
    pub max_us: u64,
    /// The time over which the extra latency ramps up from zero.
    pub growth_us: u64,
    /// The bandwidth, or 0 for no limit.
    pub kbit_per_s: u64,
    /// How often a segment is lost. TCP sends it again.
    pub loss_permille: u16,
    /// How often a segment is duplicated.
    pub duplicate_permille: u16,
    /// How often a TCP segment resets its connection.
    pub reset_permille: u16,
}

/// Returns whether this process runs under the supervisor, and may send requests.
pub fn is_inside() -> bool {
    request(&Request::Repair(String::new())).is_ok()
}

/// Sends a request whose reply is a number, and returns that.
///
/// # Errors
/// Fails with `ENOENT` outside the supervisor, with `EPERM` if this process may not send requests,
/// and with `EINVAL` if the request names an unknown machine or an impossible drift.
pub fn request(request: &Request) -> io::Result<i64> {
    reply_to(request)
}

/// Sends [`Request::Missing`].
///
/// # Errors
/// As for [`request`].
pub fn missing() -> io::Result<Vec<String>> {
    reply_to(&Request::Missing)
}

/// Sends [`Request::Deadlock`].
///
/// # Errors
/// As for [`request`].
pub fn deadlock() -> io::Result<Vec<Vec<crate::probe::Frame>>> {
    reply_to(&Request::Deadlock)
}

/// Sends [`Request::Programs`].
///
/// # Errors
/// As for [`request`].
pub fn programs() -> io::Result<Vec<String>> {
    reply_to(&Request::Programs)
}

/// Sends [`Request::Changes`].
///
/// # Errors
/// As for [`request`].
pub fn changes() -> io::Result<BTreeMap<IpAddr, Activity>> {
    reply_to(&Request::Changes)
}

/// Sends [`Request::Peers`].
///
/// # Errors
/// As for [`request`].
pub fn peers(machine: Ipv4Addr) -> io::Result<Vec<Ipv4Addr>> {
    reply_to(&Request::Peers(machine))
}

fn reply_to<T: DeserializeOwned>(request: &Request) -> io::Result<T> {
    let reply = std::fs::read_link(format!("{PREFIX}{}", serde_json::to_string(request)?))?;
    Ok(serde_json::from_slice(reply.to_string_lossy().as_bytes())?)
}
