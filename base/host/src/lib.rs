//! The machine of one node: the [`Host`] trait, and the data that crosses it.
//!
//! Testbeds implement [`Host`]. The harness starts nodes through it, and the nemesis injects faults
//! through it, so neither needs to know where a node runs.

mod commands;
mod daemon;
mod data_survey;
mod faketime;
mod host;
mod network;
mod placeholders;
pub mod proc;
mod process;
mod text_files;
mod usage;

pub use commands::{
    CommandLine, Commands, Failpoint, FailpointCommands, MembershipCommands, NodeCommand,
    NodeCommandName, Verify,
};
pub use daemon::{DAEMON_FILE, DaemonSpec, as_user};
pub use data_survey::{DataSurvey, SurveyedData};
pub use faketime::{
    ClockMechanism, FakeTime, Jump, LIBFAKETIME_FIX, Libfaketime, bypass_reason, find_libfaketime,
    is_go,
};
pub use host::{CLIENTS, Host, HostError, NETWORK_FILES};
pub use network::{Firewall, SharedNetwork};
pub use placeholders::{escape, expand, variables_in};
pub use process::{ProcessIdentity, ProcessState, Signal};
pub use text_files::{FileSearch, TextFile};
pub use usage::Usage;

/// Returns a function that tells how much of `within` is left, counted from now.
pub fn countdown(within: std::time::Duration) -> impl Fn() -> std::time::Duration {
    let began = std::time::Instant::now();
    move || within.saturating_sub(began.elapsed())
}
