//! Ways to examine a run: [`Probes`]. None of them changes the execution before its time.
//!
//! Times count from the [origin](crate::control::Request::Origin). A run that sets none is not examined.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use labrys_seed::Seed;
use serde::{Deserialize, Serialize};

/// The most bytes of one call that an [`Effect`] keeps.
pub const KEPT_BYTES: usize = 1024;

/// The most effects that a run keeps. The oldest are dropped, since those next to a violation matter most.
pub const MOST_EFFECTS: usize = 500_000;

/// What to do besides running the program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probes {
    /// Pairs of files on this machine. Throughout the run, programs see the first in place of the second.
    pub substitutes: Vec<(PathBuf, PathBuf)>,
    /// Where the run leaves the execution of its seed.
    pub branch: Option<Branch>,
    /// The period whose [effects](crate::Summary::effects) are recorded.
    pub watch: Option<Watch>,
    /// The stalls of nodes that overlap one of these periods are recorded too.
    pub stalls: Vec<RangeInclusive<Duration>>,
    /// Whether requests to step a clock are ignored.
    pub has_steady_clocks: bool,
    /// When to stop all processes, for [`inspect`](crate::inspect).
    pub stop_at: Option<Duration>,
}

/// A period of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Watch {
    /// These times after the origin.
    Period(RangeInclusive<Duration>),
    /// From [`Request::Prelude`](crate::control::Request::Prelude) to the origin. Times then count from that request.
    Prelude,
}

/// A continuation with another seed or another note.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// When it begins.
    pub at: Duration,
    /// From then on, the source of all choices. `None` keeps the run's own.
    pub seed: Option<Seed>,
    /// From then on, the replies to [`Request::Note`](crate::control::Request::Note).
    pub note: Vec<i64>,
}

/// A call by which a program has tried to change a file or to send something, or a stall. Writes to mapped memory are no calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effect {
    /// When it was made.
    pub at: Duration,
    /// The machine of the calling thread.
    pub machine: Ipv4Addr,
    /// That thread.
    pub thread: i32,
    /// The name of the system call. Empty for a stall between calls.
    pub call: String,
    /// What it acted on.
    pub object: Object,
    /// When it returned, and what: a negated error number if it failed. `None` if its thread was killed first, and for all but files.
    pub result: Option<(Duration, i64)>,
    /// The number of bytes that it was to write.
    pub length: usize,
    /// The first [`KEPT_BYTES`] of them, with one `·` for each stretch that is not text.
    pub text: String,
    /// Whether there is such a stretch.
    pub is_binary: bool,
}

/// What a call acts on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Object {
    /// One file, or two for a rename.
    Files(Vec<PathBuf>),
    /// A connection, or the way of a datagram.
    Link {
        /// The sender's address, if it has one yet.
        from: Option<SocketAddrV4>,
        /// The receiver's.
        to: SocketAddrV4,
        /// What the message is for, if its sender has opened the connection.
        intent: Option<crate::message::Intent>,
    },
    /// A message at which this trap has fired.
    Trap(crate::control::Trap),
    /// Nothing: the thread is held up.
    Stall {
        /// For how long.
        length: Duration,
        /// Where, from the innermost function outwards.
        stack: Vec<Frame>,
    },
}

/// A function that a thread is in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Frame {
    /// Its name, or without symbols, a file and an address such as `server+0x1a2b`.
    pub function: String,
    /// The source file and the line, if the program has debugging information.
    pub source: Option<(String, u32)>,
}

/// Parts of the paths at which the sources of standard libraries and dependencies lie.
const LIBRARIES: [&str; 9] = [
    "/usr/include/",
    "/usr/lib/",
    "/usr/share/",
    "/sysdeps/",
    "/nptl/",
    "/rustc/",
    "/.cargo/",
    "/go/src/",
    "/pkg/mod/",
];

impl Frame {
    /// Returns whether its source is known, and is not that of a library.
    pub fn is_of_user(&self) -> bool {
        self.source.as_ref().is_some_and(|(file, _)| LIBRARIES.iter().all(|part| !file.contains(part)))
    }
}

impl std::fmt::Display for Frame {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.source {
            Some((file, line)) if self.is_of_user() => {
                write!(formatter, "{} ({}:{line})", self.function, file.rsplit('/').next().unwrap_or(file))
            }
            Some(_) | None => formatter.write_str(&self.function),
        }
    }
}
