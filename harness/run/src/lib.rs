//! Runs one test: starts the system under test on a testbed, drives clients and faults, and records
//! the history.
//!
//! The modules form layers. Each one imports only those listed before it.
//!
//! - [`config`]: the options of a test. [`memory`]: the memory limit of this process. [`progress`]:
//!   progress reports.
//! - [`interrupt`]: signals that stop a run early. [`error`]: whose fault an error is. [`output`]:
//!   directories of output.
//! - [`interpreter`]: executes the operations that generators produce, and records them.
//! - [`workload`]: loads the workload, which may be a program.
//! - [`under_test`]: describes, starts, observes and stops the system under test.
//! - [`faults`]: plans faults and drives the nemesis.
//! - [`swarm`]: randomizes unset options from the seed. [`doctor`]: checks this machine's
//!   prerequisites.
//! - [`verdict`]: checks the history of a run. [`run_directory`]: the files of a run. [`archive`]:
//!   the same, packed.
//! - [`runner`]: wires all of this together. [`heal`]: undoes what a killed run has left.
//!
//! The modules that `labrys check` and `labrys report` need too are re-exported from
//! [`labrys_common`]. The machines are in `labrys-testbed`, the checkers in `labrys-checker`, and
//! the reports in `labrys-reports`.

#![cfg(target_os = "linux")]

mod deployment;
pub mod doctor;
pub mod faults;
pub mod heal;
pub mod interpreter;
pub mod interrupt;
mod liveness;
pub mod machines;
pub mod progress;
pub mod reached;
pub mod runner;
pub mod swarm;
pub mod under_test;
pub mod verdict;
pub mod workload;

pub use deployment::only_steps_wall_clocks;
pub use labrys_common::{archive, config, error, memory, output, run_directory};
