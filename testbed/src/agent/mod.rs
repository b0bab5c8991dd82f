//! The agent: what acts for Labrys on a machine that is reached over a connection that may break, and undoes everything when
//! it receives nothing any more.
//!
//! ```text
//!   harness ══ ssh ══► attach (copies bytes) ── agent.sock ──► agent ──► nemesis engine, journal
//!                                                                └────► the machine: daemon, files, commands
//! ```
//!
//! - `protocol`: the lines that are exchanged.
//! - [`serve`]: the agent itself. It outlives a connection, takes the next one, and is a dead man's switch: without a heartbeat for
//!   ten seconds it undoes all faults, ends the daemon, and goes. Its parts: `link` (what is said to the latest connection), `memory` (each
//!   request once), `gate` (nothing begins after its end), `machine` (what is done on the machine).
//! - [`attach`]: what a connection runs: it finds the agent of a directory, or starts it, and copies bytes.
//! - `AgentConnection`: the harness's end, over any `Transport`, closed by its `ConnectionWatch` when nothing is received;
//!   it is the machine at the other end as a host, too; `Agents`: all agents of a run as one nemesis.
//! - [`heal`]: what is done where an agent has died before it could: from its journal alone.
//!
//! What it is not: it opens no connection (`crate::ssh`'s affair) and decides nothing about a test.
//!
//! Everything of a node is in its directory: `journal.jsonl`, `agent.sock`, `agent.log`, and what [`crate::LocalHost`]
//! keeps. Everything that the agent starts has `MARK` in its environment, by which leftovers are found whoever has lost sight
//! of them.

mod agents;
mod attach;
#[cfg(test)]
mod bench;
mod connection;
mod connection_watch;
mod ending;
mod gate;
mod link;
mod machine;
mod memory;
pub(crate) mod protocol;
mod remote_host;
mod serve;
mod this_machine;

use std::net::IpAddr;
use std::path::Path;

use labrys_nemesis::{DaemonSpec, Host, HostError, ProcessIdentity, ProcessState, Signal};

pub use agents::Agents;
pub use attach::{attach, take_listener};
pub(crate) use connection::{AgentConnection, Channel, NoChannel, OPENS_WITHIN, Transport};
pub(crate) use connection_watch::ConnectionWatch;
pub use ending::heal;
pub use protocol::Ending;
pub use serve::serve;
pub(crate) use this_machine::KEEPERS;
pub use this_machine::ThisMachine;

/// The environment variable of everything that an agent starts: the directory of its node.
pub(crate) const MARK: &str = "LABRYS_AGENT_DIRECTORY";

/// After so long without a heartbeat an agent heals and ends.
pub(crate) const SILENCE_MS: u64 = 10_000;

/// Its files in the directory of its node.
const JOURNAL: &str = "journal.jsonl";
const SOCKET: &str = "agent.sock";
const LOG: &str = "agent.log";
/// Who the agent is, for whoever finds it stuck.
const IDENTITY: &str = "agent.json";
/// Why the agent has ended. No other one is started where this is.
const ENDED: &str = "ended.txt";

/// Another node, as an agent knows it: by name and address, and on a machine that is not its own.
struct Elsewhere {
    name: String,
    address: IpAddr,
}

impl Elsewhere {
    fn refuse<T>(&self) -> Result<T, HostError> {
        Err(HostError::Command {
            host: self.name.clone(),
            command: "(anything)".to_owned(),
            detail: "it is another machine, which has an agent of its own".to_owned(),
        })
    }
}

impl Host for Elsewhere {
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
