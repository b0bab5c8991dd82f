//! Fault injection: fault types, a seeded planner, injectors, and the nemesis process, which undoes all faults even if the
//! harness dies.
//!
//! The crate has three layers, and each imports only from those before it: `types` (faults as data), `plan` (which faults, and when)
//! and `inject` (on which nodes, and how). Injectors control helper processes, which have modules of their own: `disk`, `packets`,
//! `cpu_limiter` and [`machine_clock`].
//!
//! The life of a fault:
//!
//! 1. The user selects a [`FaultKind`].
//! 2. [`plan`](fn@plan) schedules [`Fault`]s with symbolic targets such as "the leader".
//! 3. [`resolve`] maps a target to nodes and links when the fault starts.
//! 4. [`NemesisClient`] sends the resolved fault from the harness to [`serve`] in the nemesis process.
//! 5. [`Engine`] journals the fault, applies it through an injector and a [`Host`](labrys_host::Host), and verifies that it is applied. Later the engine
//!    undoes the fault and verifies that it is gone.
//! 6. The [`Evidence`] returns to the harness, which records an [`InjectedFault`] in `schedule.jsonl`.
//!
//! [`heal`] undoes faults from the journal alone.
//!
//! Invariants: no host is changed before the intent to apply the fault is durable in the journal. A fault stays outstanding until its undo
//! has been verified on every node. The planner, the resolver and the file formats are pure, which `clippy.toml` enforces.

mod connections;
mod cpu_limiter;
mod disk;
#[cfg(test)]
mod fake;
mod files;
mod inject;
mod lines;
pub mod machine_clock;
mod packets;
mod plan;
mod poll;
pub mod seccomp;
mod tap;
mod types;

pub use cpu_limiter::limit_cpu;
pub use disk::{DiskError, errors_file, points_file, run_disk, start_disk, stop_disk, with_syncs_reported};
pub use inject::{
    BadRunTag, ClientError, Engine, Entry, Journal, JournalError, JournalState, MemoryLimitRecord,
    NemesisClient, OTHER_VERSION, Programs, Resolver, RuleKind, RunTag, ServeConfig, SharedEngine, View,
    daemon_hit_at_message, find_firewall, firewall_traces, heal, ignore_terminal_signals,
    may_have_run_out_of_memory, memory_limits_file, read_journal, remove_control_groups, resolve, serve,
    start_high_priority_session, why_unsupported_by_machine_clock,
};
pub use lines::FileError;
pub use packets::{MAX_BACKLOG_MS, grown_delay_ms, hold_packets};
pub use plan::{
    FaultKind, FaultList, LeftOut, MINIMUM_INTERVAL_MS, Plan, PlanConfig, TimedFault, Window, plan,
};
pub use poll::Timeouts;
pub use types::{
    ActiveFault, ClockChange, Condition, Cut, DiskFault, DiskKind, Effect, Evidence, Failure, Family, Fault,
    FaultReport, Group, InjectedFault, Limit, LimitMechanism, Link, LinkFault, Lost, MembershipChange,
    MessageAction, MessagePoint, NodeFailure, Nodes, Observation, Outcome, PartitionShape, PlannedCut,
    PointAction, PowerLoss, Quantity, Request, ResourceFault, RestartData, Schedule, ScheduleWriter,
    Scheduled, Step, Target, Trigger, TriggerEvent, is_reserved, read_schedule,
};
