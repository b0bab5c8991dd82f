//! Reads recorded runs: the [`result`] of each, its [`violations`], and its report and the index of
//! many ([`runs`]).
//!
//! This is the work of `labrys report`. The crate starts no run, and does not need Linux.

pub mod result;
pub mod runs;
pub mod violations;
