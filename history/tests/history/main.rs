//! The crate's integration tests, in one binary. `crash` re-executes it.

mod crash;
mod edn;
mod elle_cli;
mod foreign;
mod fuzzed;
mod jepsen_log;
mod json_lines;
mod long_files;
mod malformed;
mod mutations;
mod porcupine;
mod recorder;
mod records;
mod round_trips;
mod shared_histories;
mod strategies;
mod support;
mod values;
mod views;
