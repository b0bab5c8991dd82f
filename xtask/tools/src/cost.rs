//! `cargo xtask bench sim`: what a simulated run costs, by program, and compared with the same run
//! on real nodes.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use labrys_bench::{Report, table};
use labrys_run::runner::RunRequest;
use labrys_simulator::Cost;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

const SHOWN_PROGRAMS: usize = 4;

#[derive(clap::Args)]
pub struct Options {
    /// The systems, by name or path
    #[arg(default_values = ["etcd", "redis", "example"])]
    systems: Vec<String>,
    /// The options of each run
    #[arg(
        long,
        allow_hyphen_values = true,
        default_value = "--seed 1 --swarm false --time-limit 10s --rate 100 --nemesis-interval 2s"
    )]
    options: String,
}

/// Returns a table in Markdown, with a row for each system.
pub fn measure(options: &Options) -> Result<Report> {
    let heading = "system | real nodes, CPU s | simulated, CPU s | ratio | stops, thousands | \
        seconds by program (starts)";
    let mut rows = Vec::new();
    let mut results = Vec::new();
    for system in &options.systems {
        eprintln!("measuring {system}");
        let out = tempfile::tempdir()?;
        let real_s = cpu_s(&["--system", system], options, out.path())?;
        let simulated_s = cpu_s(&["--testbed=sim", "--system", system], options, out.path())?;
        let costs: BTreeMap<String, Cost> =
            serde_json::from_slice(&std::fs::read(out.path().join("latest/internal/costs.json"))?)?;
        let stops = costs.values().map(|cost| cost.stops).sum::<u64>() / 1000;
        let mut costs: Vec<_> = costs.into_iter().collect();
        costs.sort_by_key(|(_, cost)| std::cmp::Reverse(cost.time));
        let shown = |(name, cost): &(String, Cost)| {
            format!("{name} {:.1} ({})", cost.time.as_secs_f64(), cost.starts)
        };
        let account = costs.iter().take(SHOWN_PROGRAMS).map(shown).collect::<Vec<_>>().join(", ");
        results.push(
            serde_json::json!({ "system": system, "real_s": real_s, "simulated_s": simulated_s }),
        );
        let ratio = simulated_s / real_s;
        rows.push(format!(
            "{system} | {real_s:.1} | {simulated_s:.1} | {ratio:.1} × | {stops} | {account}"
        ));
    }
    Ok(Report { results: results.into(), table: table::markdown(heading, &rows), is_wrong: false })
}

/// Performs a run, and returns the CPU time of all its processes.
fn cpu_s(arguments: &[&str], options: &Options, out: &Path) -> Result<f64> {
    let before_s = cpu_of_children_s()?;
    let flags = arguments.iter().copied().chain(options.options.split_whitespace());
    crate::tester().run_quietly(&RunRequest::for_measuring(flags, out)?).directory()?;
    Ok(cpu_of_children_s()? - before_s)
}

/// Returns the CPU time of all descendants that have been waited for.
pub fn cpu_of_children_s() -> Result<f64> {
    let used = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok((used.user_time() + used.system_time()).num_milliseconds() as f64 / 1e3)
}
