//! One module per command, and the helpers that they share.

pub mod agent;
mod asked;
mod bugs;
pub mod check;
pub mod completions;
pub mod convert;
pub mod doctor;
mod explore;
pub mod gate;
pub mod heal;
pub mod man;
pub mod processes;
pub mod question;
pub mod report;
mod run_output;
pub mod scenario;
mod series;
pub mod shrink;
pub mod sim;
pub mod system;
pub mod test;

use labrys_campaign::Runner;
use labrys_campaign::files::from_here;
use labrys_harness::config::TestConfig;
use labrys_harness::run_directory::RunDirectory;
use labrys_history::{Format, OrderBy};
use labrys_reports::RunDescription;

pub fn format_named(name: &str) -> Result<Format, String> {
    let known = || Format::names(Format::ALL);
    Format::named(name).ok_or_else(|| format!("unknown format `{name}`. Formats: {}", known()))
}

/// Parses a positive count.
pub fn at_least_one(text: &str) -> Result<u64, String> {
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| "use a whole number, at least 1".to_owned())
}

pub fn order_named(name: &str) -> Result<OrderBy, String> {
    let known = OrderBy::NAMED.iter().find(|(known, _)| *known == name);
    known.map(|(_, order_by)| *order_by).ok_or_else(|| "use record or time".to_owned())
}

pub fn describe_run(config: &TestConfig, directory: &RunDirectory) -> RunDescription {
    let table: toml::Table = config.to_toml().parse().unwrap_or_default();
    let plain = |value: &toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let messages = directory.messages().exists();
    let link = ("Messages before the violation".to_owned(), "../messages.svg".to_owned());
    RunDescription {
        files: messages.then_some(link).into_iter().collect(),
        name: config.name.clone(),
        history: from_here(directory.history()),
        started: directory.started(),
        seed: Some(config.seed.0),
        // A relative path also works among the artifacts of a CI job.
        command: format!(
            "labrys test {}",
            shlex::try_quote(&from_here(directory.config())).unwrap_or_default()
        ),
        concurrency: Some(config.threads() as u64),
        configuration: table.iter().map(|(name, value)| (name.clone(), plain(value))).collect(),
        versions: vec![
            ("labrys".to_owned(), env!("CARGO_PKG_VERSION").to_owned()),
            ("kernel".to_owned(), kernel()),
        ],
    }
}

/// Returns a runner that starts this program for real runs.
fn runner() -> anyhow::Result<Runner> {
    Ok(Runner { program: std::env::current_exe()?, log: |line| eprintln!("{line}"), checksums: false })
}

fn kernel() -> String {
    std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned()
}
