//! Isolation: the process re-executes itself in new namespaces, so that a test can leave nothing
//! behind.
//!
//! There are three processes:
//!
//! ```text
//! parent       what the user started; stays outside, forwards signals, relays the exit code
//!   └─ init    PID 1 of new user, mount, network, PID, UTS and IPC namespaces; reaps orphans,
//!        │     forwards signals
//!        └─ harness   /proc/self/exe again, with the same arguments: here `enter` returns `Inside`
//! ```
//!
//! If any of them dies, so do the others. Init asks the kernel to send it SIGKILL when the parent
//! dies (`PR_SET_PDEATHSIG`), and exits when the harness does. When PID 1 exits, the kernel kills
//! every process in its namespace (`pid_namespaces(7)`), and then frees the mounts, links,
//! addresses and iptables rules. If the parent is privileged, no user namespace is created.
//!
//! Init and the harness form their own process group. Ctrl-C therefore reaches only the parent,
//! which forwards it exactly once. Ctrl-Z stops only the parent, because suspending a test would
//! invalidate it.
//!
//! This is not a sandbox: the file system and the terminal are the host's, and the code inside is
//! trusted.

mod error;
mod init;
mod inodes;
mod outside;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde::{Deserialize, Serialize};

pub use error::NoNamespaces;
pub(crate) use inodes::status_mask;
pub use inodes::{Namespaces, namespace_inode};

/// The environment variable that tells the harness it is inside the namespaces. Holds a `Marker` as
/// JSON.
pub const MARKER_VARIABLE: &str = "LABRYS_ISOLATION";

/// The result of [`enter`].
#[derive(Debug)]
pub enum Entered {
    /// This process is the harness, inside the namespaces.
    Inside(TestNamespaces),
    /// This process is the parent, and the harness has exited.
    Finished {
        /// The exit code to relay.
        exit_code: u8,
        /// A message for the user if the harness or init was killed.
        message: Option<String>,
        /// Whether a termination signal was forwarded to the harness.
        was_asked_to_end: bool,
    },
}

/// Describes the host's namespaces to the harness.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Marker {
    user_namespace: bool,
    outside: Namespaces,
}

/// Proof that this process is inside the test's namespaces. Code that configures networks or mounts
/// requires it, and only this module can create it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestNamespaces {
    marker: Marker,
    inside: Namespaces,
}

impl TestNamespaces {
    /// Returns the parent's namespaces, which must never be modified.
    pub fn outside(&self) -> &Namespaces {
        &self.marker.outside
    }

    /// Returns the test's namespaces.
    pub fn inside(&self) -> &Namespaces {
        &self.inside
    }

    /// Returns whether a user namespace was created, which is the case for an unprivileged user.
    pub fn has_user_namespace(&self) -> bool {
        self.marker.user_namespace
    }

    /// Makes the directory `source` appear at the new directory `target` too.
    pub fn bind(&self, source: &Path, target: &Path) -> Result<()> {
        std::fs::create_dir(target).with_context(|| target.display().to_string())?;
        mount(Some(source), target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)
            .with_context(|| format!("mounting {}", source.display()))
    }

    /// Calls `work`, and meanwhile makes `directories` appear empty. What it writes there is lost.
    /// Another process may have removed some of them.
    pub fn while_covering<T>(
        &self,
        directories: &[PathBuf],
        work: impl FnOnce() -> T,
    ) -> Result<T> {
        let for_each = |change: fn(&Path) -> nix::Result<()>| {
            directories.iter().try_for_each(|directory| match change(directory) {
                Err(Errno::ENOENT) => Ok(()),
                result => result.with_context(|| format!("hiding {}", directory.display())),
            })
        };
        for_each(|path| mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), None::<&str>))?;
        let result = work();
        for_each(|path| match umount2(path, MntFlags::MNT_DETACH) {
            // It has been removed and created again.
            Err(Errno::EINVAL) => Ok(()),
            result => result,
        })?;
        Ok(result)
    }
}

/// Enters the test's namespaces. Outside, this starts init and the harness, and blocks until they
/// exit. Inside, it returns immediately. The harness gets this process's arguments.
///
/// Call it at the start of `main`, before any thread is spawned. On failure, nothing is left
/// behind.
pub fn enter() -> Result<Entered> {
    if let Some(namespaces) = test_namespaces()? {
        return Ok(Entered::Inside(namespaces));
    }
    outside::run()
}

/// Returns the test's namespaces if this process is inside them. This also works in children of the
/// harness, such as the nemesis. Fails if the marker variable is set outside them.
pub fn test_namespaces() -> Result<Option<TestNamespaces>> {
    let Some(text) = std::env::var_os(MARKER_VARIABLE) else { return Ok(None) };
    let stale_marker = || {
        format!(
            "the environment variable {MARKER_VARIABLE} is set, but this process is not inside a \
             test's namespaces. Unset it"
        )
    };
    let marker: Marker =
        serde_json::from_slice(text.as_encoded_bytes()).with_context(stale_marker)?;
    let inside = Namespaces::of_this_process()?;
    for (what, mine, outer) in [
        ("network", inside.network, marker.outside.network),
        ("mount", inside.mount, marker.outside.mount),
        ("PID", inside.pid, marker.outside.pid),
    ] {
        ensure!(mine != outer, "{}: the {what} namespace is still the one outside", stale_marker());
    }
    Ok(Some(TestNamespaces { marker, inside }))
}

/// Returns whether this process has `CAP_SYS_ADMIN` and `CAP_NET_ADMIN`, and so needs no user
/// namespace.
pub fn is_privileged() -> Result<bool> {
    const NET_ADMIN: u32 = 12;
    const SYS_ADMIN: u32 = 21;
    let effective = inodes::status_mask("CapEff")?;
    Ok(effective & (1 << NET_ADMIN) != 0 && effective & (1 << SYS_ADMIN) != 0)
}
