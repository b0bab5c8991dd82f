//! Isolation: the process re-executes itself in namespaces of its own, so that nothing it does can be left behind.
//!
//! Three processes, of which the user sees one:
//!
//! ```text
//! supervisor   what the user started; stays outside, forwards signals, relays the exit code
//!   └─ init    PID 1 of new user, mount, network, PID, UTS and IPC namespaces; reaps orphans, forwards signals
//!        └─ harness   /proc/self/exe again, with the same arguments: here `enter` says `Inside`
//! ```
//!
//! Whichever of them dies, in whatever way, takes the others along: init asks for SIGKILL at the supervisor's death
//! (`PR_SET_PDEATHSIG`) and ends when the harness does, and when the PID 1 of a PID namespace ends the kernel kills
//! everything else in it (`pid_namespaces(7)`) and then drops the mounts, links, addresses and packet filter rules that
//! nobody refers to any more. A process that is privileged already skips the user namespace.
//!
//! Init and the harness are a process group of their own, so that Ctrl-C reaches the supervisor only, and the harness once,
//! through the chain. Ctrl-Z stops the supervisor only: a test whose clock is stopped would be worth nothing.
//!
//! What it is not: a sandbox. The file system and the terminal are the host's, and the code inside is trusted.

mod error;
mod init;
mod namespaces;
mod outside;

use std::ffi::OsString;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

pub use error::NoNamespaces;
pub use init::ORPHANS_FILE;
pub use namespaces::{Namespaces, namespace_inode};

/// The environment variable by which the harness knows that it is inside; holds a `Marker` as JSON.
pub const MARKER_VARIABLE: &str = "LABRYS_ISOLATION";

/// What [`enter`] found or did.
#[derive(Debug)]
pub enum Entered {
    /// This process is the harness, inside.
    Inside(TestNamespaces),
    /// This process is the supervisor, and the harness has come to its end.
    Finished {
        /// What to exit with.
        exit_code: u8,
        /// One sentence for the user if the harness did not end by itself.
        message: Option<String>,
        /// Somebody asked for an early end: a signal was passed on to the harness.
        was_asked_to_end: bool,
    },
}

/// What the supervisor tells the harness about the world outside.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Marker {
    user_namespace: bool,
    outside: Namespaces,
}

/// Proof that this process is inside: whoever configures networks or mounts asks for it, and only this module makes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestNamespaces {
    marker: Marker,
    inside: Namespaces,
}

impl TestNamespaces {
    /// The namespaces of the supervisor, which must never be changed.
    pub fn outside(&self) -> &Namespaces {
        &self.marker.outside
    }

    /// The namespaces that this process was in when it entered.
    pub fn inside(&self) -> &Namespaces {
        &self.inside
    }

    /// Whether there is a user namespace of our own, that is, whether the user was not privileged.
    pub fn has_user_namespace(&self) -> bool {
        self.marker.user_namespace
    }
}

/// Enters the isolation: outside, starts init and the harness and stays until they end; inside, says so. The harness gets these `arguments`, or those of
/// this process.
///
/// To be called first thing in `main`, before any thread is started. If it fails, nothing is left behind.
pub fn enter(arguments: Option<Vec<OsString>>) -> Result<Entered> {
    if let Some(namespaces) = test_namespaces()? {
        return Ok(Entered::Inside(namespaces));
    }
    outside::run(arguments)
}

/// The isolation that this process is in, if it is: also for processes that the harness started, like the nemesis. An error if only the environment
/// claims it.
pub fn test_namespaces() -> Result<Option<TestNamespaces>> {
    let Some(text) = std::env::var_os(MARKER_VARIABLE) else { return Ok(None) };
    let is_false = || {
        format!("the environment variable {MARKER_VARIABLE} is set, but this process is not inside. Unset it")
    };
    let marker: Marker = serde_json::from_slice(text.as_encoded_bytes()).with_context(is_false)?;
    let inside = Namespaces::of_this_process()?;
    for (what, mine, outer) in [
        ("network", inside.network, marker.outside.network),
        ("mount", inside.mount, marker.outside.mount),
        ("PID", inside.pid, marker.outside.pid),
    ] {
        ensure!(mine != outer, "{}: the {what} namespace is still the one outside", is_false());
    }
    Ok(Some(TestNamespaces { marker, inside }))
}

/// Whether this process may make namespaces and configure networks as it is: `CAP_SYS_ADMIN` and `CAP_NET_ADMIN`.
pub fn is_privileged() -> Result<bool> {
    const NET_ADMIN: u32 = 12;
    const SYS_ADMIN: u32 = 21;
    let effective = namespaces::status_mask("CapEff")?;
    Ok(effective & (1 << NET_ADMIN) != 0 && effective & (1 << SYS_ADMIN) != 0)
}
