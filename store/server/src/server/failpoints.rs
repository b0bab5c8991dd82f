//! Failpoints: named places in a running node at which a command makes whoever passes pause, fail, or end the process.
//!
//! For testing testers: a signal from outside hits a process anywhere, and hardly ever between two lines that matter. After gofail
//! (etcd: `raftBeforeSave`, `raftAfterSave`, `walBeforeSync`, `raftBeforeFollowerSend`) and fail-rs (TiKV), but with no registry of the
//! process: a node has its own, or none. Without it nothing is passed and nothing is paid; with it, a pass of a point for which there is
//! no command is two atomic operations.
//!
//! They are off unless a node is started with `--failpoints`, which the environment must allow
//! ([`FAILPOINTS_VARIABLE`](crate::options::FAILPOINTS_VARIABLE)). Commands come from `labrys-store ctl failpoint`, are served
//! beside the node's own thread, which may be the one that pauses, and are forgotten when the process ends.
//!
//! Nothing of it is in the Raft core or in the state machine: all points are in the threads that carry out what those decide. A correct
//! node bears every action at every point: a pause is a slow thread, an end a crash, and an error is handled where the real one would be.

use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tracing::warn;

use crate::exit::Exit;

/// Ten minutes: for a node, that is for ever.
const LONGEST_PAUSE_MS: u64 = 600_000;

/// Declares the points once: variant, name, who passes there and what an error means.
macro_rules! points {
    ($($variant:ident $name:literal $what:literal)*) => {
        /// A place.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Point {
            $(#[doc = $what] $variant,)*
        }

        impl Point {
            /// All of them, in the order in which a request meets them.
            pub const ALL: &'static [Point] = &[$(Point::$variant,)*];

            /// The name in orders.
            pub fn name(self) -> &'static str {
                match self { $(Point::$variant => $name,)* }
            }
        }
    };
}

points! {
    BeforeIntake "before-intake"
        "The node's thread is awake, and has taken nothing yet of what waits for it; an error ends the node."
    BeforeStep "before-step"
        "It has taken what waits and read the clock, and nothing of it is handled; an error ends the node."
    BeforeVoteReply "before-vote-reply"
        "It is about to answer a candidate, with what it promises already durable; on an error the answer is lost."
    BeforeAppendReply "before-append-reply"
        "It is about to acknowledge entries to its leader, which are durable already; on an error the answer is lost."
    BeforeReadAnswer "before-read-answer"
        "It has read the state for a client, under a lease that was valid, and looks at the clock again afterwards; on an error the read is refused."
    BeforeWriteAnswer "before-write-answer"
        "It has applied a client's write and has not said so; on an error the client does not learn the outcome."
    BeforeWalSync "before-wal-sync"
        "The disk's thread has written to the log and not synced it; an error is that of a failed sync, and ends the node."
    AfterWalSync "after-wal-sync"
        "It has synced the log, and has not reported that yet; an error ends the node all the same."
    BeforeLogRemove "before-log-remove"
        "It is about to remove a segment of the log that a snapshot stands for; an error ends the node."
    BeforeSnapshotRename "before-snapshot-rename"
        "The snapshots' thread has a complete and synced snapshot under a temporary name; an error ends the node."
}

/// There is no such point.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("unknown failpoint `{name}`; failpoints: {}", Point::ALL.iter().map(|point| point.name()).collect::<Vec<_>>().join(", "))]
pub struct UnknownPoint {
    /// What was asked for.
    pub name: String,
}

impl FromStr for Point {
    type Err = UnknownPoint;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let point = Point::ALL.iter().copied().find(|point| point.name() == name);
        point.ok_or_else(|| UnknownPoint { name: name.to_owned() })
    }
}

/// What happens to whoever passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// It waits for so long, or until the command is cleared.
    Pause(Duration),
    /// The process ends at once, with [`Exit::Failpoint`].
    Exit,
    /// It gets an error.
    Error,
}

/// A text that is not an action.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "`{text}` is not an action of a failpoint; actions: `pause MS` (1 to {LONGEST_PAUSE_MS}), `exit`, `error`"
)]
pub struct UnknownAction {
    /// What was given.
    pub text: String,
}

impl FromStr for Action {
    type Err = UnknownAction;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let unknown = || UnknownAction { text: text.to_owned() };
        match text.split_ascii_whitespace().collect::<Vec<_>>()[..] {
            ["exit"] => Ok(Action::Exit),
            ["error"] => Ok(Action::Error),
            ["pause", ms] => {
                let ms: u64 = ms.parse().map_err(|_| unknown())?;
                let is_in_range = (1..=LONGEST_PAUSE_MS).contains(&ms);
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

/// The error that a failpoint gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("a command says that the failpoint `{}` fails", point.name())]
pub struct Reached {
    /// Which.
    pub point: Point,
}

/// What is to be done with the points of a node; also on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Subcommand)]
pub enum FailpointCommand {
    /// List them: what happens there, how often each was passed, and how often the latest command took effect.
    List,
    /// Have the node do something each time that it reaches the place: `pause MS`, `exit` (with exit code 14) or `error`. Replaces an
    /// earlier command for the place.
    Set {
        /// Where.
        point: Point,
        /// What.
        action: Action,
        /// How often [default: until it is cleared].
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        times: Option<u64>,
    },
    /// Nothing happens there any more; what pauses there goes on.
    Clear {
        /// Where [default: anywhere].
        point: Option<Point>,
    },
}

/// A look at a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointStatus {
    /// Which.
    pub point: Point,
    /// What happens to whoever passes next; `None`: nothing.
    pub action: Option<Action>,
    /// How often that will be; `None`: until it is cleared.
    pub times_left: Option<u64>,
    /// How often the point was passed since the start of the process.
    pub passes: u64,
    /// How often the latest command had an effect.
    pub struck: u64,
}

/// The latest command about a point.
#[derive(Clone, Copy, Debug, Default)]
struct Command {
    action: Option<Action>,
    times_left: Option<u64>,
    struck: u64,
    /// Grows with each command: whoever pauses sees that his is over.
    serial: u64,
}

/// What is looked at without a lock.
#[derive(Debug, Default)]
struct Sign {
    passes: AtomicU64,
    /// There may be a command.
    is_set: AtomicBool,
}

const POINTS: usize = Point::ALL.len();

/// The points of a node.
#[derive(Debug, Default)]
pub struct Failpoints {
    signs: [Sign; POINTS],
    commands: Mutex<[Command; POINTS]>,
    changed: Condvar,
}

impl Failpoints {
    fn lock(&self) -> MutexGuard<'_, [Command; POINTS]> {
        self.commands.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Carries a command out.
    pub fn execute(&self, command: FailpointCommand) {
        match command {
            FailpointCommand::List => {}
            FailpointCommand::Set { point, action, times } => {
                self.replace(point, Some(action).filter(|_| times != Some(0)), times);
            }
            FailpointCommand::Clear { point: Some(point) } => self.replace(point, None, None),
            FailpointCommand::Clear { point: None } => {
                Point::ALL.iter().for_each(|point| self.replace(*point, None, None));
            }
        }
    }

    fn replace(&self, point: Point, action: Option<Action>, times_left: Option<u64>) {
        let command = &mut self.lock()[point as usize];
        let struck = if action.is_some() { 0 } else { command.struck };
        *command = Command { action, times_left, struck, serial: command.serial + 1 };
        self.signs[point as usize].is_set.store(action.is_some(), Ordering::Release);
        self.changed.notify_all();
    }

    /// All points, in the order of [`Point::ALL`].
    pub fn list(&self) -> Vec<PointStatus> {
        let commands = self.lock();
        let status = |point: &Point| {
            let Command { action, times_left, struck, .. } = commands[*point as usize];
            let passes = self.signs[*point as usize].passes.load(Ordering::Relaxed);
            PointStatus { point: *point, action, times_left: action.and(times_left), passes, struck }
        };
        Point::ALL.iter().map(status).collect()
    }

    /// Passes a point.
    pub fn pass(&self, point: Point) -> Result<(), Reached> {
        let sign = &self.signs[point as usize];
        sign.passes.fetch_add(1, Ordering::Relaxed);
        if !sign.is_set.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut commands = self.lock();
        let Command { action: Some(action), times_left, serial, .. } = commands[point as usize] else {
            return Ok(());
        };
        let command = &mut commands[point as usize];
        command.struck += 1;
        command.times_left = times_left.map(|times| times.saturating_sub(1));
        if command.times_left == Some(0) {
            command.action = None;
            sign.is_set.store(false, Ordering::Release);
        }
        warn!(event = "failpoint", point = point.name(), action = %action, "a command for this place takes effect");
        match action {
            Action::Error => Err(Reached { point }),
            // Under the lock, so that nobody is told that the command is cleared while it takes effect.
            Action::Exit => std::process::exit(Exit::Failpoint as i32),
            Action::Pause(time) => {
                let is_same = |commands: &mut [Command; POINTS]| commands[point as usize].serial == serial;
                drop(self.changed.wait_timeout_while(commands, time, is_same));
                Ok(())
            }
        }
    }
}

/// Passes a point of a node that may have none.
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
    fn every_name_and_action_is_read_back_and_what_is_none_is_refused_with_those_that_are() {
        for point in Point::ALL {
            assert_eq!(point.name().parse(), Ok(*point));
            assert_eq!(Point::ALL[*point as usize], *point);
        }
        for text in ["pause 1", "pause 600000", "exit", "error"] {
            assert_eq!(text.parse::<Action>().unwrap().to_string(), text);
        }
        for text in ["", "pause", "pause 0", "pause 600001", "pause -1", "pause 1 2", "sleep 3", "exit 1"] {
            assert_eq!(text.parse::<Action>(), Err(UnknownAction { text: text.to_owned() }));
        }
        let refusal = "before-lunch".parse::<Point>().unwrap_err().to_string();
        assert!(refusal.contains("before-lunch") && refusal.contains("before-wal-sync"), "{refusal}");
    }

    #[test]
    fn passes_are_counted_and_an_error_occurs_as_often_as_commanded() {
        let failpoints = Failpoints::default();
        assert_eq!(failpoints.pass(POINT), Ok(()));
        set(&failpoints, Action::Error, Some(2));
        assert_eq!(status(&failpoints).times_left, Some(2));
        let passed: Vec<bool> = (0..4).map(|_| failpoints.pass(POINT).is_ok()).collect();
        assert_eq!(passed, [false, false, true, true]);
        let PointStatus { action, times_left, passes, struck, .. } = status(&failpoints);
        assert_eq!((action, times_left, passes, struck), (None, None, 5, 2));
        assert_eq!(failpoints.pass(Point::BeforeStep), Ok(()), "each point is by itself");

        set(&failpoints, Action::Error, None);
        assert!(failpoints.pass(POINT).is_err() && failpoints.pass(POINT).is_err());
        failpoints.execute(FailpointCommand::Clear { point: Some(POINT) });
        assert_eq!(failpoints.pass(POINT), Ok(()));
        assert_eq!((status(&failpoints).action, status(&failpoints).struck), (None, 2));
        set(&failpoints, Action::Error, Some(0));
        assert_eq!(failpoints.pass(POINT), Ok(()), "not at all is not for ever");
    }

    #[test]
    fn a_pause_ends_when_it_is_cleared() {
        let failpoints = Arc::new(Failpoints::default());
        set(&failpoints, Action::Pause(Duration::from_secs(300)), Some(1));
        let passing = std::thread::spawn({
            let failpoints = Arc::clone(&failpoints);
            move || failpoints.pass(POINT)
        });
        while status(&failpoints).struck == 0 {
            std::thread::yield_now();
        }
        assert!(!passing.is_finished());
        failpoints.execute(FailpointCommand::Clear { point: None });
        assert_eq!(passing.join().unwrap(), Ok(()));
    }
}
