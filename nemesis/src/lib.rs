//! Fault injection: fault types, a seeded planner, injectors, and the nemesis process, which undoes all faults even if the
//! harness dies.
//!
//! The life of a fault:
//!
//! 1. The user selects a [`FaultKind`].
//! 2. [`plan`] schedules [`Fault`]s with symbolic targets such as "the leader".
//! 3. [`resolve`] maps a target to nodes and links when the fault starts.
//! 4. [`NemesisClient`] sends the resolved fault from the harness to [`serve`] in the nemesis process.
//! 5. [`Engine`] journals the fault, applies it through an injector and a [`Host`], and verifies that it is applied. Later the engine
//!    undoes the fault and verifies that it is gone.
//! 6. The [`Evidence`] returns to the harness, which records an [`InjectedFault`] in `schedule.jsonl`.
//!
//! [`heal`] undoes faults from the journal alone.
//!
//! Invariants: no host is changed before the intent to apply the fault is durable in the journal. A fault stays outstanding until its undo
//! has been verified on every node. The planner, the resolver and the file formats are pure, which `clippy.toml` enforces.

mod client;
mod commands;
mod cpu_limiter;
mod disk;
mod engine;
mod evidence;
#[cfg(test)]
mod fake;
mod faketime;
mod faults;
mod files;
mod host;
mod journal;
mod kinds;
mod lines;
pub mod machine_clock;
mod outage;
mod packets;
mod planner;
mod poll;
mod protocol;
mod record;
mod replay;
mod resolve;
mod sequences;
mod serve;
mod target;
mod trigger;

pub use client::{ClientError, NemesisClient};
pub use commands::{CommandLine, Commands, Failpoint, FailpointCommands, NodeCommand, NodeCommandName};
pub use cpu_limiter::limit_cpu;
pub use disk::{DiskError, DiskKind, Lost, errors_file, points_file, run_disk, start_disk, stop_disk};
pub use engine::{Engine, Programs, heal};
pub use evidence::{Effect, Evidence, Limit, LimitMechanism, NodeFailure, Observation, Step};
pub use faketime::{ClockMechanism, LIBFAKETIME_FIX, Libfaketime, find_libfaketime};
pub use faults::{
    CLIENTS, ClockChange, Cut, DiskFault, Family, Fault, Link, LinkFault, MembershipChange,
    MemoryLimitRecord, Nodes, OTHER_VERSION, PartitionShape, PlannedCut, PointAction, PowerLoss,
    ResourceFault, RestartData, may_have_run_out_of_memory, memory_limits_file, remove_control_groups,
    try_partition, why_unsupported_by_machine_clock,
};
pub use host::{DaemonSpec, Host, HostError, NETWORK_FILES, ProcessIdentity, ProcessState, Signal};
pub use journal::{BadRunTag, Entry, Journal, JournalError, JournalState, RunTag, read_journal};
pub use kinds::FaultKind;
pub use lines::FileError;
pub use packets::{MAX_BACKLOG_MS, grown_delay_ms, hold_packets};
pub use planner::{MINIMUM_INTERVAL_MS, PlanConfig, Schedule, Scheduled, kinds_without_faults, plan};
pub use poll::Timeouts;
pub use protocol::{ActiveFault, Failure, FaultReport, Outcome, Request};
pub use record::{InjectedFault, ScheduleWriter, read_schedule};
pub use replay::{FaultList, TimedFault};
pub use resolve::{Group, Resolver, View, resolve};
pub use sequences::Window;
pub use serve::{ServeConfig, ignore_terminal_signals, serve, start_high_priority_session};
pub use target::{Quantity, Target, is_reserved};
pub use trigger::{Condition, Trigger, TriggerEvent};
