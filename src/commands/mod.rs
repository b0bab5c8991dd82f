//! One module per command, and the helpers that they share.

pub mod agent;
mod bugs;
pub mod check;
pub mod completions;
pub mod convert;
pub mod doctor;
mod fix;
pub mod gate;
pub mod heal;
pub mod inspect;
mod kept_programs;
pub mod man;
pub mod processes;
mod reading;
pub mod report;
pub mod run_output;
mod series;
pub mod serve;
mod setting;
pub mod shrink;
pub mod sim;
mod steps;
pub mod supervised;
pub mod system;
pub mod test;

use labrys_campaign::Runner;
use labrys_history::Format;

pub fn format_named(name: &str) -> Result<Format, String> {
    let known = || Format::names(Format::ALL);
    Format::named(name).ok_or_else(|| format!("unknown format `{name}`. Formats: {}", known()))
}

fn read_json<T: serde::de::DeserializeOwned>(file: &std::path::Path) -> Option<T> {
    serde_json::from_slice(&std::fs::read(file).ok()?).ok()
}

/// Parses a positive count.
pub fn at_least_one(text: &str) -> Result<u64, String> {
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| "use a whole number, at least 1".to_owned())
}

/// Returns a runner that executes each run by starting another `labrys` process.
fn runner() -> anyhow::Result<Runner> {
    Ok(Runner {
        program: std::env::current_exe()?,
        log: crate::progress::log,
        replayed: setting::replayed(),
        seen: None,
    })
}
