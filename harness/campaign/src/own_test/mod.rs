//! Runs one of the user's tests for the library of its language: once on real nodes, or with
//! several seeds in the simulator. `docs/control.md` describes the exchange.
//!
//! The library names a command that executes just this test. That command runs inside each run,
//! where it drives the cluster.

mod options;
mod outcome;
mod progress;
pub mod terminal;

use std::collections::BTreeMap;
use std::sync::Mutex;

use anyhow::{Result, anyhow};
use labrys_checker::verdict::Validity;
use labrys_config::run_directory::RunDirectory;
use labrys_config::shard::Shard;
use labrys_config::{TestOptions, date, interrupt, output};
use labrys_recorded::result::RunResult;
use labrys_run::control::check_version;
use labrys_run::runner::RunRequest;
use labrys_run::suite::TestsOfRun;
use labrys_testbed::process::lock;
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
    /// The name of the test, or of a group of tests that share a cluster.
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

/// Runs a test, or a group of tests that share a cluster. Only the runs that have decided a failure
/// keep their directories.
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
    let mut seeds = Seeds::consecutive(first, Some(switches.seeds), Shard::default())?;
    let (config, _) = RunRequest::new(options.clone()).with_seed(first).configure()?;
    let mut switches = switches.clone();
    if switches.is_simulated && config.date == date::tomorrow() {
        // All seeds, and the command that repeats the test, get the same date even after midnight.
        options.date = Some(config.date.clone());
        switches.date = Some(config.date);
    }
    let progress = Progress::start(&request.name);
    let on_progress = |seed, activity: &str| {
        // On real nodes, the test's own output shows that it is alive.
        if switches.is_simulated {
            progress.show(seed, activity);
        }
    };
    let observer =
        SeriesObserver { on_progress: &on_progress, announce, ..SeriesObserver::default() };
    let mut outcome = TestOutcome::new(request, &switches);
    loop {
        let deciding = Deciding::among(tester, &options, seeds, observer)?;
        outcome.add(request, &switches, &deciding);
        deciding.tidy();
        let has_progressed = !deciding.tests.members.is_empty();
        if !deciding.tests.is_cut_short || !has_progressed || interrupt::received().is_some() {
            break;
        }
        // The remaining tests get a new cluster. After a failure they take only its seed, so that
        // this seed alone repeats all that has happened.
        options.finished_tests = Some(outcome.tests.iter().map(|it| it.name.clone()).collect());
        seeds = if outcome.passed {
            Seeds::consecutive(first, Some(switches.seeds), Shard::default())?
        } else {
            Seeds::consecutive(deciding.run.seed, Some(1), Shard::default())?
        };
    }
    // An error in tidying up must not replace the outcome.
    let _ = output::remove_if_empty(&config.out.join(&config.name));
    Ok(outcome)
}

/// The run that stands for a series: the one that has failed, or else the first.
struct Deciding {
    run: RunResult,
    tests: TestsOfRun,
    /// Whether the whole series is valid.
    has_passed: bool,
}

impl Deciding {
    /// Runs a series, and removes its other runs.
    fn among(
        tester: &Tester,
        options: &TestOptions,
        seeds: Seeds,
        observer: SeriesObserver<'_>,
    ) -> Result<Deciding> {
        let tests_by_seed = Mutex::new(BTreeMap::new());
        let on_tests = |seed, tests| drop(lock(&tests_by_seed).insert(seed, tests));
        let observer = SeriesObserver { on_tests: &on_tests, ..observer };
        let series = Series { keep_going: false, ..Series::of(seeds) };
        let mut runs = tester.run_series(&RunRequest::new(options.clone()), &series, &observer);
        let has_passed = crate::validity_of(&runs) == Validity::Valid;
        let position = if has_passed {
            runs.iter().position(|run| run.is(Validity::Valid))
        } else {
            let invalid = runs.iter().position(|run| run.is(Validity::Invalid));
            let not_valid = runs.iter().position(|run| !run.is(Validity::Valid));
            invalid.or(not_valid).or(runs.len().checked_sub(1))
        };
        let run = runs.swap_remove(position.ok_or_else(|| anyhow!("the test was interrupted"))?);
        for directory in runs.iter().filter_map(directory_of) {
            // An error in tidying up must not replace the outcome.
            let _ = directory.remove();
        }
        let tests = lock(&tests_by_seed).remove(&run.seed).unwrap_or_default();
        Ok(Deciding { run, tests, has_passed })
    }

    fn tidy(&self) {
        if let Some(directory) = directory_of(&self.run) {
            let _ = if self.has_passed { directory.remove() } else { directory.make_latest() };
        }
    }
}

fn directory_of(run: &RunResult) -> Option<RunDirectory> {
    RunDirectory::open(run.run_directory.as_deref()?).ok()
}
