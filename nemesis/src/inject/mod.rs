//! The third layer: turns a planned fault into nodes and links when it starts, applies it, and
//! undoes it.
//!
//! From the top: [`serve`](mod@serve) is the nemesis process and [`client`] its other end. The
//! [`engine`] keeps the [`journal`], and runs each [`step`] of a fault with the [`injector`] of its
//! family. Each family has a module, such as [`partition`] or [`pause`].

mod application;
mod client;
mod clock;
mod disk;
pub(crate) mod engine;
mod failpoint;
mod firewall;
mod injector;
mod io_point;
mod journal;
mod kill;
mod links;
mod membership;
mod message;
mod network;
mod partition;
mod pause;
mod power_cut;
mod reboot;
mod resolve;
mod resource;
mod restart;
mod serve;
mod state;
mod step;
mod supervised;
mod traffic;
mod view;

pub use client::{ClientError, NemesisClient};
pub use engine::{Engine, SharedEngine, heal};
pub use firewall::{find_firewall, firewall_traces};
pub use journal::{
    BadRunTag, Entry, Journal, JournalError, JournalState, RunTag, journal_schema, read_journal,
};
pub use links::RuleKind;
pub use message::daemon_hit_at_message;
pub use resolve::{Resolver, resolve};
pub use resource::{
    MemoryLimitRecord, may_have_run_out_of_memory, memory_limits_file, remove_control_groups,
};
pub use restart::OTHER_VERSION;
pub use serve::{ServeConfig, ignore_terminal_signals, serve, start_high_priority_session};
pub use state::Programs;
pub use view::View;
