//! Runs one of the user's tests for the library of its language: once on real nodes, or with
//! several seeds in the simulator. `docs/control.md` describes the exchange.
//!
//! The library names a command that executes just this test. That command runs inside each run,
//! where it drives the cluster.

mod options;
mod outcome;
mod progress;
pub mod terminal;

use anyhow::{Result, anyhow};
use labrys_checker::verdict::Validity;
use labrys_config::date;
use labrys_config::run_directory::RunDirectory;
use labrys_config::shard::Shard;
use labrys_recorded::result::RunResult;
use labrys_run::control::check_version;
use labrys_run::runner::RunRequest;
use schemars::JsonSchema;
use serde::Deserialize;

pub use self::options::Switches;
pub use self::outcome::TestOutcome;
use self::progress::Progress;
use crate::follow_up::Announce;
use crate::{Seeds, Series, SeriesObserver, Tester, random_seed};

/// What a library asks for.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TestRequest {
    /// The version of the control protocol that the library speaks.
    pub protocol: u32,
    /// The name of the test.
    pub name: String,
    /// The command that executes only this test.
    pub command: Vec<String>,
    /// The command with which the user runs only this test.
    pub repeat: Vec<String>,
    /// The keys of a campaign. `_` may stand for `-`, `option` may be a table, and `nemesis` and
    /// `needs` may be single strings.
    pub options: serde_json::Map<String, serde_json::Value>,
    /// Whether the command's program is deleted after the test, so that a replay needs a copy.
    #[serde(default)]
    pub is_temporary: bool,
    /// Whether a test on real nodes reads the standard input of `labrys own-test`, and prints to
    /// its standard error at once.
    #[serde(default)]
    pub is_live: bool,
    /// Whether a debugger may hold the test up for long.
    #[serde(default)]
    pub is_debugged: bool,
}

/// Runs a test. Only the run that has decided a failure keeps its directory.
///
/// # Errors
/// The request is not valid.
pub fn run(
    tester: &Tester,
    request: &TestRequest,
    switches: &Switches,
    announce: Announce<'_>,
) -> Result<TestOutcome> {
    check_version(request.protocol).map_err(|problem| anyhow!(problem))?;
    let mut options = options::of(request, switches)?;
    // The simulator takes the same seeds each time, so that a commit gets the same result.
    let fresh_seed = || if switches.is_simulated { 1 } else { random_seed().0 };
    let first = switches.seed.or(options.seed.map(|seed| seed.0)).unwrap_or_else(fresh_seed);
    let seeds = Seeds::consecutive(first, Some(switches.seeds), Shard::default())?;
    let (config, _) = RunRequest::new(options.clone()).with_seed(first).configure()?;
    let mut switches = switches.clone();
    if switches.is_simulated && config.date == date::tomorrow() {
        // All seeds, and the command that repeats the test, get the same date even after midnight.
        options.date = Some(config.date.clone());
        switches.date = Some(config.date);
    }
    let run_request = RunRequest::new(options);
    let series = Series { keep_going: false, ..Series::of(seeds) };
    let progress = Progress::start(&request.name);
    // On real nodes, the test's own output shows that it is alive.
    let on_progress = |seed, activity: &str| {
        if switches.is_simulated {
            progress.show(seed, activity);
        }
    };
    let observer =
        SeriesObserver { on_progress: &on_progress, announce, ..SeriesObserver::default() };
    let mut runs = tester.run_series(&run_request, &series, &observer);
    let validity = crate::validity_of(&runs);
    let deciding = runs.iter().position(|run| run.is(Validity::Invalid));
    let deciding = deciding.or_else(|| runs.iter().position(|run| !run.is(Validity::Valid)));
    let position = if validity == Validity::Valid {
        runs.iter().position(|run| run.is(Validity::Valid))
    } else {
        deciding.or(runs.len().checked_sub(1))
    };
    let shown = runs.swap_remove(position.ok_or_else(|| anyhow!("the test was interrupted"))?);
    let outcome = TestOutcome::of(request, &switches, &shown, validity == Validity::Valid);
    // An error in tidying up must not replace the outcome.
    let directory_of = |run: &RunResult| RunDirectory::open(run.run_directory.as_deref()?).ok();
    for directory in runs.iter().filter_map(directory_of) {
        let _ = directory.remove();
    }
    if let Some(directory) = directory_of(&shown) {
        let _ = if outcome.passed { directory.remove() } else { directory.make_latest() };
        // That of all this test's runs, if it is empty now.
        let _ = directory.path().parent().map(std::fs::remove_dir);
    }
    Ok(outcome)
}
