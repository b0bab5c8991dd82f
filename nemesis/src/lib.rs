//! Fault injection: injectors, and the nemesis process, which undoes all faults even if the
//! harness dies.
//!
//! Faults as data and their planner are in [`labrys_faults`]. The module `inject`
//! decides on which nodes they happen, and how. Injectors control helper processes, which have
//! modules of their own: `disk`, `packets`, `cpu_limiter` and [`machine_clock`].
//!
//! The life of a fault:
//!
//! 1. The user selects a [`FaultKind`](labrys_faults::plan::FaultKind).
//! 2. [`plan`](labrys_faults::plan::plan) schedules faults with targets such as "the leader".
//! 3. [`resolve`] maps a target to nodes and links when the fault starts.
//! 4. [`NemesisClient`] sends the resolved fault from the harness to [`serve`] in the nemesis
//!    process.
//! 5. [`Engine`] journals the fault, applies it through an injector and a
//!    [`Host`](labrys_host::Host), and verifies that it is applied. Later the engine undoes the
//!    fault and verifies that it is gone.
//! 6. The [`Evidence`](labrys_faults::types::Evidence) returns to the harness, which records the
//!    fault in `schedule.jsonl`.
//!
//! [`heal`] undoes faults from the journal alone.
//!
//! Invariants: no host is changed before the intent to apply the fault is durable in the journal. A
//! fault stays outstanding until its undo has been verified on every node. The planner, the
//! resolver and the file formats are pure, which `clippy.toml` enforces.

#![cfg(target_os = "linux")]

mod connections;
mod cpu_limiter;
mod disk;
mod disk_use;
#[cfg(test)]
mod fake;
mod files;
mod inject;
pub mod machine_clock;
mod packets;
mod poll;
pub mod seccomp;
mod tap;

pub use cpu_limiter::limit_cpu;
pub use disk::{
    DiskError, Layout, describe_disk, errors_file, parse_point, points_file, run_disk, start_disk,
    stop_disk, with_syncs_reported,
};
pub use disk_use::{DiskUse, disk_use};
pub use inject::{
    BadRunTag, ClientError, Engine, Entry, Journal, JournalError, JournalState, MemoryLimitRecord,
    NemesisClient, OTHER_VERSION, Programs, Resolver, RuleKind, RunTag, ServeConfig, SharedEngine,
    View, daemon_hit_at_message, find_firewall, firewall_traces, heal, ignore_terminal_signals,
    journal_schema, may_have_run_out_of_memory, memory_limits_file, read_journal,
    remove_control_groups, resolve, serve, start_high_priority_session,
};
pub use packets::{MAX_BACKLOG_MS, grown_delay_ms, hold_packets};
pub use poll::Timeouts;
pub use tap::Tap;
