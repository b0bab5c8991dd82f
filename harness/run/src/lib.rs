//! Performs one run: starts the system under test on a testbed, drives clients and faults, records
//! the history, and has it checked.
//!
//! The door is `runner::Runner::run`, which takes a request and returns a result, on any testbed.
//! From the bottom up, the main modules are:
//!
//! - [`recorded`]: the result and the report of a run that is over. Only this module compiles on
//!   every platform, for `labrys report`.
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

pub mod recorded;

#[cfg(target_os = "linux")]
pub mod campaign_file;
#[cfg(target_os = "linux")]
pub mod control;
#[cfg(target_os = "linux")]
mod deployment;
#[cfg(target_os = "linux")]
pub mod doctor;
#[cfg(target_os = "linux")]
pub mod faults;
#[cfg(target_os = "linux")]
pub mod heal;
#[cfg(target_os = "linux")]
mod idle;
#[cfg(target_os = "linux")]
pub mod inspect;
#[cfg(target_os = "linux")]
pub mod interpreter;
#[cfg(target_os = "linux")]
mod liveness;
#[cfg(target_os = "linux")]
pub mod machines;
#[cfg(target_os = "linux")]
pub mod parallel;
#[cfg(target_os = "linux")]
pub mod phases;
#[cfg(target_os = "linux")]
pub mod progress;
#[cfg(target_os = "linux")]
pub mod resolve;
#[cfg(target_os = "linux")]
pub mod runner;
#[cfg(target_os = "linux")]
pub mod signals;
#[cfg(target_os = "linux")]
pub mod suite;
#[cfg(target_os = "linux")]
pub mod swarm;
#[cfg(target_os = "linux")]
pub mod system_check;
#[cfg(target_os = "linux")]
pub mod under_test;
#[cfg(target_os = "linux")]
mod workload;
