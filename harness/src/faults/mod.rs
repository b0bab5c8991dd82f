//! The harness's side of the nemesis: a plan as a generator of operations, and the driver that carries them out through the
//! nemesis process and records what came of them.
//!
//! A planned fault is two operations of the nemesis thread, `apply` and `undo`; what is planned is symbolic, and is resolved
//! to nodes when its `apply` is carried out.

mod budget;
mod driver;
mod generator;
mod link;
mod planned;

pub(crate) use budget::OutageBudget;
pub use driver::{FaultDriver, NemesisSetup, describe};
pub use generator::{Action, PlannedFaults, Signals, Unmet, operation, step_of};
pub(crate) use link::NemesisProcess;
pub use planned::{coverage, planned, unplanned_faults, without_unplanned_faults};
