//! Raises this process's limit of open files to what the clients of a run need.

use anyhow::{Context, Result};
use labrys_config::error::usage;
use labrys_config::{TestConfig, invalid};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The files besides the clients' connections: logs, pipes and the connections of the observer.
const OTHER_FILES: u64 = 256;

/// The files of a client besides a connection to each node, such as the pipes to its program.
const FILES_PER_CLIENT: u64 = 3;

/// Raises the soft limit only as far as is needed, because the nodes inherit it, and some programs
/// try to close every possible descriptor.
///
/// # Errors
/// The hard limit is too low for a connection of each client.
pub(super) fn raise(config: &TestConfig) -> Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).context("reading `ulimit -n`")?;
    let clients = config.threads() as u64;
    let wanted = clients * (config.all_nodes() as u64 + FILES_PER_CLIENT) + OTHER_FILES;
    if hard < clients + OTHER_FILES.min(clients) {
        let problem = format!(
            "{clients} clients need up to {wanted} open files, and the limit is {hard}. Use fewer \
             clients, or raise the limit, as with `ulimit -n {wanted}`"
        );
        return Err(usage(invalid("--concurrency", problem)));
    }
    if soft < wanted {
        setrlimit(Resource::RLIMIT_NOFILE, wanted.min(hard), hard)
            .context("raising `ulimit -n`")?;
    }
    Ok(())
}
