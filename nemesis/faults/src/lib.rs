//! Faults as data ([`types`]), and the planner that decides from a seed which of them happen and
//! when ([`plan`]).
//!
//! `labrys-nemesis` injects them. Unlike it, this crate does not need Linux, so the configuration
//! of a run can be read on macOS too.

#[cfg(test)]
mod fake;
pub mod input;
pub mod lines;
pub mod plan;
pub mod types;
