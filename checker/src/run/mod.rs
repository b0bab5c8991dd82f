//! The fourth layer: the checkers that need no model, because they judge the run and its nodes.

pub mod availability;
pub mod coverage;
mod earlier;
pub mod invariants;
pub mod nodes;
pub(crate) mod simulator_gap;
pub mod statistics;
pub(crate) mod usage;
