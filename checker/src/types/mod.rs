//! The second layer: what a check takes and returns, and the traits that models and checkers
//! implement.

pub mod access;
pub(crate) mod account;
pub(crate) mod anomaly;
pub(crate) mod checker;
pub mod class;
pub(crate) mod earlier;
mod exit_status;
mod figures;
pub mod initial;
pub(crate) mod interval;
pub mod lasting;
pub mod long_run;
pub mod model;
pub mod observer;
pub(crate) mod outage;
pub(crate) mod outage_table;
pub mod spec;
pub mod test_step;
pub mod usage;
mod validity;
pub mod verdict;
pub mod violation;
