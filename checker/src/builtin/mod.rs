//! The fifth layer: the built-in models.
//!
//! Each module imports only from those before it: [`declaration`], [`inference`], [`models`],
//! [`transactions`], [`workload_checkers`], [`catalog`].

pub mod catalog;
pub mod declaration;
pub mod inference;
pub mod models;
pub mod transactions;
pub mod workload_checkers;
