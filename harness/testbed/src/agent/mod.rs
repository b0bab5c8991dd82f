//! The agent: runs commands and injects faults on a remote machine, and undoes everything if it
//! loses contact with the harness.
//!
//! ```text
//!   harness ══ ssh ══► attach (copies bytes) ── agent.sock ──► agent ──► nemesis engine, journal
//!                                                                └────► the machine: daemon,
//!                                                                       files, commands
//! ```
//!
//! - `protocol`: the messages between harness and agent.
//! - [`serve`]: the agent itself. It survives lost connections, and acts as a dead man's switch:
//!   after ten seconds without a heartbeat it undoes all faults, stops the daemon and exits. It is
//!   built from `link` (writes to the latest connection), `dedup` (at-most-once execution), `gate`
//!   (rejects work during shutdown) and `machine` (executes host operations).
//! - [`attach`]: the remote command of each connection. It finds or starts the agent, and relays
//!   bytes.
//! - `AgentConnection`: the harness's end, over any `Transport`, with a `Watchdog` that closes idle
//!   connections. It implements [`Host`].
//! - [`Agents`]: all agents of a run, acting as one nemesis.
//! - [`heal`]: cleans up after an agent that died, using only its journal.
//!
//! A node's directory holds all of the agent's state: `journal.jsonl`, `agent.sock`, `agent.log`,
//! and the files of [`crate::LocalHost`]. Every process that the agent starts has `AGENT_MARKER` in
//! its environment, so leftover processes can always be found.

mod agents;
mod attach;
mod boot;
mod cleanup;
mod connection;
mod dedup;
pub(crate) mod examine;
mod external;
mod gate;
mod link;
mod machine;
pub(crate) mod protocol;
mod remote_host;
mod serve;
mod system_clock;
#[cfg(test)]
mod test_support;
mod watchdog;

use std::net::IpAddr;
use std::path::Path;

use labrys_host::{DaemonSpec, Host, HostError, ProcessIdentity, ProcessState, Signal};

use crate::running_process::AGENT_MARKER;

pub use agents::Agents;
pub use attach::{attach, take_listener};
pub use cleanup::{heal, serve_healing};
pub use connection::MachineOutage;
pub(crate) use connection::{
    AgentConnection, CONNECT_TIMEOUT, CallError, Channel, ConnectError, Transport,
};
pub use external::VANISHED;
pub use protocol::CleanupReport;
pub(crate) use remote_host::Caller;
pub use serve::serve;
pub use system_clock::ThisMachine;
pub(crate) use watchdog::Watchdog;

/// An agent cleans up and exits after this long without a heartbeat. A shorter time would undo
/// faults sooner after the harness dies, but leave less time to reconnect.
pub(crate) const HEARTBEAT_TIMEOUT_MS: u64 = 10_000;

/// The agent's files in the node's directory.
pub(crate) const JOURNAL: &str = "journal.jsonl";
const SOCKET: &str = "agent.sock";
const LOG: &str = "agent.log";
/// The agent's process identity, so that a stuck agent can be killed.
const IDENTITY: &str = "agent.json";
/// Why the agent exited. No new agent starts in a directory that has this file.
const EXIT_REASON: &str = "ended.txt";

/// Another node, of which an agent knows only the name and address. Every operation on it fails.
struct RemotePeer {
    name: String,
    address: IpAddr,
}

impl RemotePeer {
    fn refuse<T>(&self) -> Result<T, HostError> {
        let detail = "this node is on another machine, which has its own agent";
        Err(HostError::command(&self.name, "(anything)", detail))
    }
}

impl Host for RemotePeer {
    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> IpAddr {
        self.address
    }

    fn run(&self, _: &str, _: &[&str]) -> Result<String, HostError> {
        self.refuse()
    }

    fn start_daemon(&self, _: &DaemonSpec) -> Result<ProcessIdentity, HostError> {
        self.refuse()
    }

    fn daemon(&self) -> Result<Option<ProcessIdentity>, HostError> {
        self.refuse()
    }

    fn process_state(&self, _: ProcessIdentity) -> Result<ProcessState, HostError> {
        self.refuse()
    }

    fn signal(&self, _: ProcessIdentity, _: Signal) -> Result<(), HostError> {
        self.refuse()
    }

    fn read_file(&self, _: &Path) -> Result<Vec<u8>, HostError> {
        self.refuse()
    }

    fn write_file(&self, _: &Path, _: &[u8]) -> Result<(), HostError> {
        self.refuse()
    }
}
