//! The commands that need Linux, and the helpers that they share.

pub mod agent;
mod bugs;
pub mod doctor;
pub mod gate;
pub mod heal;
pub mod help;
pub mod inspect;
mod machines;
mod own_test;
pub mod processes;
pub mod progress;
pub mod run_output;
mod series;
pub mod serve;
pub mod shrink;
pub mod sim;
pub mod system;
pub mod test;
mod verdicts;

use labrys_campaign::Tester;

/// Parses a positive count.
pub fn at_least_one(text: &str) -> Result<u64, String> {
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| "use a whole number, at least 1".to_owned())
}

/// Returns a tester that executes each run by starting another `labrys` process.
pub fn tester() -> anyhow::Result<Tester> {
    Ok(Tester::new(std::env::current_exe()?, progress::log))
}
