//! Runs one test: starts the system under test on a testbed, drives clients and faults, and records the history.
//!
//! The modules form layers. Each one imports only those listed before it.
//!
//! - [`config`]: the options of a test. [`memory`]: the memory limit of this process. [`progress`]: progress reports.
//! - [`interrupt`]: signals that stop a run early. [`error`]: whose fault an error is. [`output`]: directories of output.
//! - [`interpreter`]: executes the operations that generators produce, and records them.
//! - [`workload`]: loads the workload, which may be a program.
//! - [`under_test`]: describes, starts, observes and stops the system under test.
//! - [`faults`]: plans faults and drives the nemesis.
//! - [`swarm`]: randomizes unset options from the seed. [`doctor`]: checks this machine's prerequisites.
//! - [`verdict`]: checks the history of a run. [`run_directory`]: the files of a run. [`archive`]: the same, packed.
//! - [`runner`]: wires all of this together. [`heal`]: undoes what a killed run has left.
//!
//! The machines are in `labrys-testbed`, the checkers in `labrys-checker`, and the reports in `labrys-reports`.

pub mod archive;
pub mod config;
mod deployment;
pub mod doctor;
pub mod error;
mod fail_fast;
pub mod faults;
pub mod heal;
pub mod interpreter;
pub mod interrupt;
mod liveness;
pub mod machines;
pub mod memory;
pub mod output;
pub mod progress;
pub mod reached;
pub mod run_directory;
pub mod runner;
pub mod swarm;
pub mod under_test;
pub mod verdict;
pub mod workload;

pub use deployment::only_steps_wall_clocks;
