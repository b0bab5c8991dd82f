//! Failpoints: named points in the code where a node can be made to pause, fail or exit.
//!
//! They exist to test consistency testers. Some bugs appear only if a node pauses or crashes at one
//! exact point, which an external signal almost never hits.
//!
//! The design follows gofail (etcd: `raftBeforeSave`, `raftAfterSave`, `walBeforeSync`,
//! `raftBeforeFollowerSend`) and fail-rs (TiKV), but the registry is per node instead of per
//! process. Failpoints cost nothing while they are disabled. When they are enabled, passing an
//! unarmed failpoint costs two atomic operations.
//!
//! `--failpoints` enables them, if the environment allows it
//! ([`FAILPOINTS_VARIABLE`](crate::options::FAILPOINTS_VARIABLE)). Commands come from
//! `labrys-store ctl failpoint` and are not persisted. They are served outside the node loop, so
//! they work even while a failpoint has paused the loop.
//!
//! All failpoints are in the I/O threads, none in the Raft core or the state machine. A correct
//! node tolerates every action at every point: a pause is a slow thread, an exit is a crash, and an
//! injected error is handled like a real one.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex};
use std::time::Duration;

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tracing::warn;

use crate::exit::Exit;
use crate::lock;

/// Maximum length of a pause: ten minutes, which is longer than any test needs.
const MAX_PAUSE_MS: u64 = 600_000;

/// Declares each failpoint with its variant and name.
macro_rules! points {
    ($($(#[$doc:meta])* $variant:ident $name:literal)*) => {
        /// A failpoint.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Point {
            $($(#[$doc])* $variant,)*
        }

        impl Point {
            /// All failpoints, in the order in which a request reaches them.
            pub const ALL: &'static [Point] = &[$(Point::$variant,)*];

            /// Returns the name used in commands.
            pub fn name(self) -> &'static str {
                match self { $(Point::$variant => $name,)* }
            }
        }
    };
}

points! {
    /// The node loop has woken up but not yet read its queue. An error stops the node.
    BeforeIntake "before-intake"
    /// The node loop has read its queue and the clock, but handled nothing yet. An error stops the
    /// node.
    BeforeStep "before-step"
    /// A vote reply is about to be sent, with the vote already durable. An error drops the reply.
    BeforeVoteReply "before-vote-reply"
    /// An append reply is about to be sent, with its entries already durable. An error drops the
    /// reply.
    BeforeAppendReply "before-append-reply"
    /// A read has been evaluated; a lease read has yet to recheck the clock. An error refuses the
    /// read.
    BeforeReadAnswer "before-read-answer"
    /// A write has been applied but not acknowledged. An error leaves the client with an unknown
    /// outcome.
    BeforeWriteAnswer "before-write-answer"
    /// The disk thread has written to the log but not synced it. An error acts as a failed sync and
    /// stops the node.
    BeforeWalSync "before-wal-sync"
    /// The disk thread has synced the log but not reported it. An error stops the node.
    AfterWalSync "after-wal-sync"
    /// The disk thread is about to delete a compacted segment. An error stops the node.
    BeforeLogRemove "before-log-remove"
    /// The snapshot thread has synced a checkpoint, and its manifest under a temporary name. An
    /// error stops the node.
    BeforeSnapshotRename "before-snapshot-rename"
}

impl FromStr for Point {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let point = Point::ALL.iter().copied().find(|point| point.name() == name);
        let names: Vec<&str> = Point::ALL.iter().map(|point| point.name()).collect();
        point.ok_or_else(|| format!("unknown failpoint `{name}`; failpoints: {}", names.join(", ")))
    }
}

/// The effect of an armed failpoint on the thread that reaches it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// The thread blocks for this long, or until the failpoint is cleared.
    Pause(Duration),
    /// The process exits immediately with [`Exit::Failpoint`].
    Exit,
    /// The operation fails.
    Error,
}

impl FromStr for Action {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let actions = format!("`pause MS` (1 to {MAX_PAUSE_MS}), `exit`, `error`");
        let unknown = || format!("`{text}` is not a failpoint action; actions: {actions}");
        match text.split_ascii_whitespace().collect::<Vec<_>>()[..] {
            ["exit"] => Ok(Action::Exit),
            ["error"] => Ok(Action::Error),
            ["pause", ms] => {
                let ms: u64 = ms.parse().map_err(|_| unknown())?;
                let is_in_range = (1..=MAX_PAUSE_MS).contains(&ms);
                is_in_range.then(|| Action::Pause(Duration::from_millis(ms))).ok_or_else(unknown)
            }
            _ => Err(unknown()),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Pause(time) => write!(formatter, "pause {}", time.as_millis()),
            Action::Exit => formatter.write_str("exit"),
            Action::Error => formatter.write_str("error"),
        }
    }
}

/// The error that a failpoint injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("error injected at the failpoint `{}`", point.name())]
pub struct Reached {
    /// The failpoint that fired.
    pub point: Point,
}

/// A failpoint command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Subcommand)]
pub enum FailpointCommand {
    /// List the failpoints with their actions, and how often each was reached and fired.
    List,
    /// Arm a failpoint, replacing its previous action.
    Set {
        /// The failpoint's name.
        point: Point,
        /// `pause MS`, `exit` (with exit code 14) or `error`.
        action: Action,
        /// How many times to fire [default: until cleared].
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        times: Option<u64>,
    },
    /// Disarm a failpoint, and resume any thread that is paused there.
    Clear {
        /// The failpoint's name [default: all].
        point: Option<Point>,
    },
}

/// The state of a failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointStatus {
    /// The failpoint.
    pub point: Point,
    /// The armed action, if any.
    pub action: Option<Action>,
    /// Remaining firings; `None` for unlimited.
    pub times_left: Option<u64>,
    /// How often the failpoint was reached since the process started.
    pub passes: u64,
    /// How often the latest command has fired.
    pub hits: u64,
}

/// The latest command for a failpoint.
#[derive(Clone, Copy, Debug, Default)]
struct Command {
    action: Option<Action>,
    times_left: Option<u64>,
    hits: u64,
    /// Incremented by each command, so that a paused thread notices the change.
    serial: u64,
}

/// The lock-free fast path of a failpoint.
#[derive(Debug, Default)]
struct FastPath {
    passes: AtomicU64,
    /// False if no action is armed, in which case `pass` need not take the lock.
    is_set: AtomicBool,
}

const POINTS: usize = Point::ALL.len();

/// The failpoint registry of a node.
#[derive(Debug, Default)]
pub struct Failpoints {
    fast_paths: [FastPath; POINTS],
    commands: Mutex<[Command; POINTS]>,
    changed: Condvar,
}

impl Failpoints {
    /// Executes a command.
    pub fn execute(&self, command: FailpointCommand) {
        match command {
            FailpointCommand::List => {}
            FailpointCommand::Set { point, action, times } => {
                self.replace(point, if times == Some(0) { None } else { Some(action) }, times);
            }
            FailpointCommand::Clear { point: Some(point) } => self.replace(point, None, None),
            FailpointCommand::Clear { point: None } => {
                Point::ALL.iter().for_each(|point| self.replace(*point, None, None));
            }
        }
    }

    fn replace(&self, point: Point, action: Option<Action>, times_left: Option<u64>) {
        let command = &mut lock(&self.commands)[point as usize];
        let hits = if action.is_some() { 0 } else { command.hits };
        *command = Command { action, times_left, hits, serial: command.serial + 1 };
        self.fast_paths[point as usize].is_set.store(action.is_some(), Ordering::Release);
        self.changed.notify_all();
    }

    /// Returns the state of all failpoints, in the order of [`Point::ALL`].
    pub fn list(&self) -> Vec<PointStatus> {
        let commands = lock(&self.commands);
        let status = |point: &Point| {
            let Command { action, times_left, hits, .. } = commands[*point as usize];
            let passes = self.fast_paths[*point as usize].passes.load(Ordering::Relaxed);
            PointStatus { point: *point, action, times_left: action.and(times_left), passes, hits }
        };
        Point::ALL.iter().map(status).collect()
    }

    /// Evaluates a failpoint: performs its action, if it is armed.
    pub fn pass(&self, point: Point) -> Result<(), Reached> {
        let fast_path = &self.fast_paths[point as usize];
        fast_path.passes.fetch_add(1, Ordering::Relaxed);
        if !fast_path.is_set.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut commands = lock(&self.commands);
        let Command { action: Some(action), times_left, serial, .. } = commands[point as usize]
        else {
            return Ok(());
        };
        let command = &mut commands[point as usize];
        command.hits += 1;
        command.times_left = times_left.map(|times| times.saturating_sub(1));
        if command.times_left == Some(0) {
            command.action = None;
            fast_path.is_set.store(false, Ordering::Release);
        }
        warn!(event = "failpoint", point = point.name(), action = %action, "failpoint fired");
        match action {
            Action::Error => Err(Reached { point }),
            // Exits under the lock, so that a concurrent `clear` cannot report success just before
            // the process exits.
            Action::Exit => std::process::exit(Exit::Failpoint as i32),
            Action::Pause(time) => {
                let is_same =
                    |commands: &mut [Command; POINTS]| commands[point as usize].serial == serial;
                drop(self.changed.wait_timeout_while(commands, time, is_same));
                Ok(())
            }
        }
    }
}

/// Evaluates a failpoint if failpoints are enabled.
pub fn pass(failpoints: Option<&Failpoints>, point: Point) -> Result<(), Reached> {
    failpoints.map_or(Ok(()), |failpoints| failpoints.pass(point))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    const POINT: Point = Point::BeforeIntake;

    fn status(failpoints: &Failpoints) -> PointStatus {
        failpoints.list().into_iter().find(|status| status.point == POINT).unwrap()
    }

    fn set(failpoints: &Failpoints, action: Action, times: Option<u64>) {
        failpoints.execute(FailpointCommand::Set { point: POINT, action, times });
    }

    #[test]
    fn names_and_actions_round_trip_and_invalid_ones_are_rejected() {
        for point in Point::ALL {
            assert_eq!(point.name().parse(), Ok(*point));
            assert_eq!(Point::ALL[*point as usize], *point);
        }
        for text in ["pause 1", "pause 600000", "exit", "error"] {
            assert_eq!(text.parse::<Action>().unwrap().to_string(), text);
        }
        for text in
            ["", "pause", "pause 0", "pause 600001", "pause -1", "pause 1 2", "sleep 3", "exit 1"]
        {
            let refusal = text.parse::<Action>().unwrap_err();
            assert!(
                refusal.starts_with(&format!("`{text}` is not a failpoint action")),
                "{refusal}"
            );
        }
        let refusal = "before-lunch".parse::<Point>().unwrap_err();
        assert!(
            refusal.contains("before-lunch") && refusal.contains("before-wal-sync"),
            "{refusal}"
        );
    }

    #[test]
    fn hits_are_counted_and_errors_fire_the_requested_number_of_times() {
        let failpoints = Failpoints::default();
        assert_eq!(failpoints.pass(POINT), Ok(()));
        set(&failpoints, Action::Error, Some(2));
        assert_eq!(status(&failpoints).times_left, Some(2));
        let passed: Vec<bool> = (0..4).map(|_| failpoints.pass(POINT).is_ok()).collect();
        assert_eq!(passed, [false, false, true, true]);
        let PointStatus { action, times_left, passes, hits, .. } = status(&failpoints);
        assert_eq!((action, times_left, passes, hits), (None, None, 5, 2));
        assert_eq!(failpoints.pass(Point::BeforeStep), Ok(()), "failpoints are independent");

        set(&failpoints, Action::Error, None);
        assert!(failpoints.pass(POINT).is_err() && failpoints.pass(POINT).is_err());
        failpoints.execute(FailpointCommand::Clear { point: Some(POINT) });
        assert_eq!(failpoints.pass(POINT), Ok(()));
        assert_eq!((status(&failpoints).action, status(&failpoints).hits), (None, 2));
        set(&failpoints, Action::Error, Some(0));
        assert_eq!(failpoints.pass(POINT), Ok(()), "zero times does not mean unlimited");
    }

    #[test]
    fn a_pause_ends_when_it_is_cleared() {
        let failpoints = Arc::new(Failpoints::default());
        set(&failpoints, Action::Pause(Duration::from_secs(300)), Some(1));
        let passing = std::thread::spawn({
            let failpoints = Arc::clone(&failpoints);
            move || failpoints.pass(POINT)
        });
        while status(&failpoints).hits == 0 {
            std::thread::yield_now();
        }
        assert!(!passing.is_finished());
        failpoints.execute(FailpointCommand::Clear { point: None });
        assert_eq!(passing.join().unwrap(), Ok(()));
    }
}
