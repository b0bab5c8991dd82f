//! The same store, workloads, generators, schedules of faults and checkers as on real machines, with network, disks and clocks
//! simulated in one thread, from one seed. A run is a function of its [`TestConfig`](labrys_harness::config::TestConfig): the same
//! history, byte for byte, on any machine.
//!
//! - `run`: the phases of a run, and what comes of it;
//! - `world`: time, machines, links and clients; `agenda`: what will happen;
//! - `node`: a machine and the process on it; `clock`, `network`, `environment`: what it stands on;
//! - `interpreter`, `watches`: generators and the store's client logic;
//! - `faults`: the nemesis; `members`: changes of the cluster's members;
//! - [`scenario`]: exact steps in the place of generators and faults;
//! - [`explore`]: every order in which things can happen to a tiny cluster, instead of one;
//! - [`oracles`]: what must hold at every step;
//! - [`failure`]: in which way a run failed; [`mod@shrink`]: a smaller run that fails in the same way; [`defects`]: what exposes each of the
//!   store's defects;
//! - `liveness`: what must make progress once all faults are undone;
//! - [`trace`]: what passed between the nodes, for a picture.
//!
//! What it is not: a second implementation of anything. The replica, the log, the snapshot files, the client's logic, the
//! generators, the resolution of targets and the checkers are those that real runs use.

mod agenda;
mod clock;
pub mod defects;
mod environment;
pub mod explore;
pub mod failure;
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
mod watches;
mod world;

pub use node::is_in_store;
pub use run::{Ended, Simulated, run};
