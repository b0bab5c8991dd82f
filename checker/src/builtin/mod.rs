//! The fifth layer: the built-in models.
//!
//! Each module imports only from those before it: `violations`, [`declaration`], [`inference`],
//! [`models`], [`transactions`], [`workload_checkers`], [`catalog`].

pub mod catalog;
pub mod declaration;
pub mod inference;
pub mod models;
pub mod transactions;
mod violations;
pub mod workload_checkers;
