//! Runs a test: the isolation it runs in, the testbed of nodes, the system on it, the interpreter that drives clients,
//! and the run directory that keeps what was seen.
//!
//! - [`supervisor`]: the process re-executes itself in namespaces of its own, so that the kernel cleans up after it.
//! - [`testbed`]: the nodes as machines, with a [`labrys_nemesis::Host`] for each; [`agent`]: what acts for us on other machines.
//! - [`system`]: the system under test: how it is described, started, asked and ended.
//! - [`interpreter`]: carries out what generators propose, and records it.
//! - [`config`]: what a test is.
//! - [`faults`]: the harness's side of the nemesis.
//! - [`run_directory`]: where a run keeps its files.
//! - [`doctor`]: what this machine can do, and which faults it does not support; [`memory`]: how much memory it has.
//!
//! - `fail_fast`: checks a history while it is recorded; `liveness`: the check of `--inbound-cut`.
//! - [`runner`]: one test from the testbed to the verdict; [`progress`]: what a person wants to know meanwhile.
//! - [`verdict`]: from a history and the description of its run to the verdict.
//!
//! What it is not: it decides no verdict (`labrys-checker`) and draws nothing (`labrys-reports`).

pub mod agent;
pub mod config;
pub mod doctor;
mod fail_fast;
pub mod faults;
pub mod interpreter;
mod liveness;
pub mod memory;
pub mod progress;
pub mod run_directory;
pub mod runner;
pub mod supervisor;
pub mod system;
pub mod testbed;
pub mod verdict;

mod process;
mod rig;
