//! The second layer: what a check takes and returns, and the traits that models and checkers
//! implement.

pub mod access;
pub(crate) mod account;
pub(crate) mod anomaly;
pub(crate) mod checker;
pub mod class;
mod exit_status;
mod figures;
pub mod initial;
pub(crate) mod interval;
pub mod lasting;
pub mod model;
pub mod observer;
pub(crate) mod outage_table;
pub mod spec;
mod validity;
pub mod verdict;
pub mod violation;
