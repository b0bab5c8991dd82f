//! The simulator's integration tests, in one binary.

mod defects;
mod exploration;
mod runs;
mod scenarios;
mod schedules;
mod workloads;

use std::path::Path;

use labrys_harness::config::{TestConfig, TestOptions};
use labrys_history::write_json_lines;
use labrys_seed::Seed;
use labrys_store_simulator::Simulated;

/// Resolves TOML options into a simulated run's configuration.
fn config(toml: &str, seed: u64) -> TestConfig {
    let options = TestOptions::parse(&format!("testbed = \"sim\"\n{toml}"), Path::new("test.toml"));
    options.expect("options").resolve(Seed(seed)).expect("a configuration")
}

/// Serializes the history.
fn bytes(simulated: &Simulated) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_json_lines(&mut bytes, simulated.history.events()).expect("written");
    bytes
}
