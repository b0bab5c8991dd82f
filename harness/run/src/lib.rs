//! Performs one run: starts the system under test on a testbed, drives clients and faults, records
//! the history, and has it checked.
//!
//! The door is `runner::Runner::run`, which takes a request and returns a result, on any testbed.
//! From the bottom up, the main modules are:
//!
//! - `signals`: passes Ctrl-C on. `progress`: progress reports. `parallel`: a parallel map.
//! - `interpreter`: executes the operations that generators produce, and records them.
//! - `workload`: loads the workload, which may be a program.
//! - `under_test`: starts, observes and stops the system under test.
//! - `faults`: plans faults, and has the one door through which they begin and end.
//! - `control`: lets the user's own faults and tests use that door, and drive the cluster.
//! - `suite`: how the user's own commands take part. `labrys-suites` implements it.
//! - `swarm`: randomizes unset options from the seed. `doctor`: checks this machine's
//!   prerequisites. `resolve`: completes the options with both.
//! - `phases`: wires all of this together. `heal`: undoes what a killed run has left.
//! - `runner`: performs those phases in a process of their own, or in the simulator.
//! - `campaign_file`, `inspect` and `system_check`: further ways to ask for a run.

#![cfg(target_os = "linux")]

pub mod campaign_file;
pub mod control;
mod deployment;
pub mod doctor;
pub mod faults;
pub mod heal;
mod idle;
pub mod inspect;
pub mod interpreter;
mod liveness;
pub mod machines;
pub mod parallel;
pub mod phases;
pub mod progress;
pub mod resolve;
pub mod runner;
pub mod signals;
pub mod suite;
pub mod swarm;
pub mod system_check;
pub mod under_test;
mod workload;

pub use deployment::only_steps_wall_clocks;
