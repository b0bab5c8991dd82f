//! [`Probes`]: instrumentation for diagnosing a run. The execution is unchanged until a probe takes
//! effect.
//!
//! Times are relative to the [origin](crate::control::Request::Origin). If a run sets no origin,
//! they are never reached.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use labrys_seed::Seed;
use serde::{Deserialize, Serialize};

/// The maximum length of the data in an [`Effect`]. It trades detail in reports against memory.
pub const KEPT_BYTES: usize = 1024;

/// The maximum number of effects kept, which bounds memory. The oldest are dropped, since those
/// next to a violation matter most.
pub const MAX_EFFECTS: usize = 500_000;

/// What to do besides running the program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probes {
    /// Pairs of files on this machine. Throughout the run, programs see the first in place of the
    /// second.
    pub substitutes: Vec<(PathBuf, PathBuf)>,
    /// The point at which the run diverges from the original execution.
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
    /// From [`Request::Prelude`](crate::control::Request::Prelude) to the origin. Times then count
    /// from that request.
    Prelude,
}

/// A deliberate divergence: the run repeats the original execution up to a given time, and
/// continues with another seed or other parameters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// When it begins.
    pub at: Duration,
    /// From then on, the source of all choices. `None` keeps the run's own.
    pub seed: Option<Seed>,
    /// Parameters for the traced program, which can read them with
    /// [`Request::Note`](crate::control::Request::Note) once the branch has begun.
    pub note: Vec<i64>,
}

/// A recorded event: a system call that tried to change a file or send data, or a stall. Writes
/// through memory mappings are not recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effect {
    /// When it was made.
    pub at: Duration,
    /// The machine of the calling thread.
    pub machine: Ipv4Addr,
    /// The ID of the calling thread.
    pub thread: i32,
    /// The name of the system call. Empty for a stall between calls.
    pub call: String,
    /// What it acted on.
    pub object: Object,
    /// The time at which the call returned, and its result or negated error number. `None` if the
    /// thread was killed first, or the call is not on a file.
    pub result: Option<(Duration, i64)>,
    /// The number of bytes that it was to write.
    pub length: usize,
    /// The first [`KEPT_BYTES`] of the data, with each sequence of non-text bytes replaced by `·`.
    pub text: String,
    /// Whether any bytes were replaced in `text`.
    pub is_binary: bool,
}

/// What a call acts on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Object {
    /// One file, or two for a rename.
    Files(Vec<PathBuf>),
    /// The endpoints of a connection or a datagram.
    Link {
        /// The sender's address, if it has one yet.
        from: Option<SocketAddrV4>,
        /// The receiver's address.
        to: SocketAddrV4,
        /// What the message is for, if its sender has opened the connection.
        intent: Option<crate::message::Intent>,
    },
    /// A message at which this trap has fired.
    Trap(crate::control::Trap),
    /// No object: the effect is a stall.
    Stall {
        /// The duration of the stall.
        length: Duration,
        /// The thread's stack, innermost frame first.
        stack: Vec<Frame>,
    },
}

/// A stack frame.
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
        self.source
            .as_ref()
            .is_some_and(|(file, _)| LIBRARIES.iter().all(|part| !file.contains(part)))
    }
}

impl std::fmt::Display for Frame {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.source {
            Some((file, line)) if self.is_of_user() => {
                write!(
                    formatter,
                    "{} ({}:{line})",
                    self.function,
                    file.rsplit('/').next().unwrap_or(file)
                )
            }
            Some(_) | None => formatter.write_str(&self.function),
        }
    }
}
