//! Ways to examine a run: [`Probes`]. None of them changes the execution before its time.
//!
//! Times count from the [origin](crate::control::Request::Origin). A run that sets none is not examined.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use labrys_seed::Seed;
use serde::{Deserialize, Serialize};

/// The most bytes of one call that an [`Effect`] keeps.
pub const KEPT_BYTES: usize = 400;

/// What to do besides running the program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probes {
    /// Where the run leaves the execution of its seed.
    pub branch: Option<Branch>,
    /// The period whose [effects](crate::Summary::effects) are recorded.
    pub watch: Option<Range<Duration>>,
    /// When to stop all processes, for [`inspect`](crate::inspect).
    pub stop_at: Option<Duration>,
}

/// A continuation with another seed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// When it begins.
    pub at: Duration,
    /// From then on, the source of all choices.
    pub seed: Seed,
    /// From then on, the replies to [`Request::Note`](crate::control::Request::Note).
    pub note: Vec<i64>,
}

/// A call by which a program has tried to change a file or to send something. Writes to mapped memory are no calls.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effect {
    /// When it was made.
    pub at: Duration,
    /// The machine of the calling thread.
    pub machine: Ipv4Addr,
    /// The name of the system call.
    pub call: String,
    /// What it acted on.
    pub object: Object,
    /// When it returned, and what: a negated error number if it failed. `None` if its thread was killed first.
    pub result: Option<(Duration, i64)>,
    /// The number of bytes that it was to write.
    pub length: usize,
    /// The first [`KEPT_BYTES`] of them.
    pub bytes: Vec<u8>,
}

/// What a call acts on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Object {
    /// One file, or two for a rename.
    Files(Vec<PathBuf>),
    /// The other end of a connection, or the address of a datagram.
    Peer(SocketAddrV4),
}
