//! The simulator's integration tests, in one binary.

#![allow(
    clippy::disallowed_methods,
    reason = "only the simulation must not observe the real world"
)]

mod command_line;
#[path = "../../../../tests/common/mod.rs"]
mod common;
mod defects;
mod exploration;
mod runs;
mod scenarios;
mod schedules;
mod shrink;
mod workloads;

use std::path::Path;

use labrys_history::write_json_lines;
use labrys_seed::Seed;
use labrys_store_simulator::{Config, Options, Simulated};

/// Resolves TOML options into a simulated run's configuration.
fn config(toml: &str, seed: u64) -> Config {
    let options = Options::parse(toml, Path::new("test.toml"));
    options.expect("options").resolve(Seed(seed)).expect("a configuration")
}

/// Serializes the history.
fn bytes(simulated: &Simulated) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_json_lines(&mut bytes, simulated.history.events()).expect("written");
    bytes
}
