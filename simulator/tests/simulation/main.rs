//! The tests of the simulator, in one binary. `schedules` replays the files of `tests/schedules`.

mod defects;
mod exploration;
mod runs;
mod scenarios;
mod schedules;
mod shrink;
mod workloads;

use std::path::Path;

use labrys_harness::config::{TestConfig, TestOptions};
use labrys_history::write_json_lines;
use labrys_seed::Seed;
use labrys_simulator::Simulated;

/// The run that these options describe.
fn config(toml: &str, seed: u64) -> TestConfig {
    let options = TestOptions::parse(&format!("testbed = \"sim\"\n{toml}"), Path::new("test.toml"));
    options.expect("options").resolve(Seed(seed)).expect("a configuration")
}

/// The history as it is written.
fn bytes(simulated: &Simulated) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_json_lines(&mut bytes, simulated.history.events()).expect("written");
    bytes
}
