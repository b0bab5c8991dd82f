//! Deterministic simulation of the reference store. Network, disks and clocks are simulated in one
//! thread from one seed, so a run is a function of its [`Config`]: it produces a byte-identical
//! history on any machine.
//!
//! This is the store's own test tool, which `cargo xtask store` runs (`cli/`). The `labrys` program
//! does not link it.
//!
//! The logic under test is not reimplemented. The replica, the log, the snapshot files, the client
//! logic, the generators, fault targeting and the checkers are those of real runs.
//!
//! - `run`: the phases of a run, and its result.
//! - `world`: the event loop. `event_queue` orders its events.
//! - `node`: a machine and its process. `clock`, `network` and `environment` model its
//!   surroundings.
//! - `interpreter`, `watches`: generators and clients.
//! - `faults`: the nemesis. `members`: membership changes.
//! - [`scenario`]: scripted runs, without generators or random faults.
//! - [`explore`]: exhaustive model checking of a tiny cluster.
//! - [`oracles`]: safety invariants, checked at every step.
//! - `liveness`: progress checks after all faults are undone.
//! - [`violation`]: what a run violated. [`defects`]: the store's known bugs, and the test
//!   configuration that exposes each.
//! - [`trace`]: the messages between nodes, for a [`diagram`]. [`shrink`]: smaller runs with the
//!   same violation.

mod clock;
mod config;
pub mod defects;
pub mod diagram;
mod environment;
mod event_queue;
pub mod explore;
mod faults;
mod interpreter;
mod liveness;
mod members;
mod network;
mod node;
pub mod oracles;
mod run;
pub mod scenario;
pub mod shrink;
pub mod trace;
pub mod violation;
mod watches;
mod world;

pub use config::{Config, Options, SimulationOptions};
pub use run::{Ended, Simulated, run, simulate};

/// Keeps the panics of the simulated store off standard error. They are part of a verdict, not bugs
/// of this program.
pub fn silence_panics_of_the_store() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !node::is_in_store() {
            print(panic);
        }
    }));
}
