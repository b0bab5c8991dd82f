//! The harness's side of the nemesis: a generator that turns a schedule into operations, and a
//! driver that executes and records them.
//!
//! Each fault is two operations of the nemesis thread, `apply` and `undo`. Planned targets are
//! symbolic, such as `leader`, and are resolved to nodes when the fault is applied.

mod budget;
mod driver;
mod due;
mod generator;
mod implied;
mod io_points;
mod kept;
mod link;
mod planned;
mod start;
mod trial_log;
mod triggers;

pub(crate) use budget::OutageBudget;
pub use driver::{FaultDriver, describe};
pub(crate) use driver::{OwnEffect, OwnProgress, UserFaults};
pub(crate) use generator::RunningTrials;
pub use generator::{Action, PlannedFaults, Signals, SkippedFaults, operation, step_of};
pub(crate) use implied::{implied_faults, record_implied};
pub(crate) use kept::kept_faults;
pub use kept::{note_of_kept, pin};
pub use link::{NemesisSetup, serve_nemesis};
pub use planned::{announce, planned, unplanned_faults, without_unplanned_faults};
pub(crate) use planned::{announce_for, possible_faults, promise_of, requested_faults};
pub(crate) use start::{TrialsOnCluster, start_nemesis, start_nemesis_of_check};
pub(crate) use trial_log::TrialLog;
pub(crate) use triggers::{Awaited, Happened};
