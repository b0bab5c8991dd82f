//! What `labrys test` and `labrys sim` print and write about a single run.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use labrys_campaign::files::from_here;
use labrys_campaign::{first_violation, runs};
use labrys_checker::verdict::{Validity, Verdict};
use labrys_harness::config::{TestConfig, TestOptions, TestbedKind};
use labrys_harness::doctor::missing_families;
use labrys_harness::run_directory::RunDirectory;
use labrys_harness::swarm;
use labrys_harness::system::System;
use labrys_history::{History, ReadOptions, read_history};
use labrys_nemesis::Fault;
use labrys_reports::ci::Suite;
use labrys_reports::{Inputs, RunDescription, summary};
use schemars::JsonSchema;
use serde::Serialize;

use crate::exit::{self, Failure, Outcome};
use crate::output::print_json;
use crate::pipeline::Pipeline;

/// The number of runs to suggest.
const RECOMMENDED_RUNS: usize = 10;

/// The result of a single run.
#[derive(Serialize, JsonSchema)]
pub(crate) struct RunSummary {
    /// The version of this object's schema.
    schema: u32,
    validity: Validity,
    /// Why the run is invalid or unknown. Usually empty if it is valid.
    reason: String,
    /// The seed of the run.
    seed: u64,
    /// The path of the run directory.
    run_directory: String,
    /// The path of the HTML report.
    report: String,
    /// Seconds from the start of the run until the first violation appeared in the history.
    detected_after_s: Option<f64>,
    /// The checker that found the first violation.
    detected_by: Option<String>,
}

/// Creates the run directory and prints its path and the enabled defects.
pub fn create_directory(config: &TestConfig) -> Result<RunDirectory, Failure> {
    if let Err(error) = labrys_systems::bugs::known(&config.system) {
        warning!("known bugs will not be recognized: {error}");
    }
    let directory = RunDirectory::create(&config.out, &config.name, SystemTime::now(), config.seed)?;
    directory.write_config(config)?;
    eprintln!("seed {}  {}", config.seed, directory.path().display());
    print_defects(config);
    Ok(directory)
}

pub fn print_defects(config: &TestConfig) {
    if !config.defect.is_empty() {
        eprintln!("defects enabled: {}", config.defect.join(", "));
    }
}

/// Prints the options that were randomized from the seed.
pub fn print_randomized(options: &TestOptions, config: &TestConfig, system: &System) {
    let drawn = given_to_swarm(options, system).map(|given| swarm::describe_randomized(&given, config));
    if let Some(drawn) = drawn.filter(|drawn| !drawn.is_empty()) {
        eprintln!("randomized from seed {}: {drawn}", config.seed);
    }
}

/// Prints the fault families that randomized runs leave out because this machine lacks their prerequisites.
pub fn print_missing_faults(options: &TestOptions, config: &TestConfig, system: &System) {
    let are_randomized = |given: TestOptions| given.nemesis.is_none() && given.faults.is_none();
    if config.testbed == TestbedKind::Netns && given_to_swarm(options, system).is_some_and(are_randomized) {
        for family in missing_families(system, TestbedKind::Netns) {
            eprintln!("{family} faults are not available on this machine: see `labrys doctor`");
        }
    }
}

/// Prints the coverage of runs: the states of the system that they reached, and the I/O points (file operations and messages) that faults
/// have targeted.
pub fn print_reached(runs: &[TestConfig], system: &System) {
    labrys_harness::reached::describe(runs, &system.description).iter().for_each(|line| println!("{line}"));
    let io_points = runs.first().map(labrys_harness::faults::io_point_coverage).unwrap_or_default();
    let has_points = |run: &TestConfig| {
        let mut faults =
            labrys_harness::faults::planned(run).into_iter().flat_map(|plan| plan.schedule.faults);
        faults.any(|planned| matches!(planned.fault, Fault::IoPoint { .. } | Fault::Message { .. }))
    };
    if !io_points.is_empty() && runs.iter().any(has_points) {
        println!("I/O points so far: {}", io_points.join(", "));
    }
}

/// After valid runs, suggests more seeds if those would test more.
pub fn print_more_seeds(options: &TestOptions, runs: &[TestConfig], system: &System) {
    let Some(given) = given_to_swarm(options, system) else { return };
    let not_drawn = swarm::not_drawn(&given, runs, &system.description);
    let others = if not_drawn.is_empty() {
        String::new()
    } else {
        format!(". Other seeds add {}", not_drawn.join("; "))
    };
    if runs.len() < RECOMMENDED_RUNS {
        println!(
            "next    {} --test-count {RECOMMENDED_RUNS}: each seed tests different faults, clients and options{others}",
            if runs.len() == 1 { "add" } else { "raise it to" }
        );
    } else if !not_drawn.is_empty() {
        println!("next    raise --test-count: other seeds add {}", not_drawn.join("; "));
    }
}

/// Returns the options that the user or the system's defaults have fixed, or `None` if randomization is off.
fn given_to_swarm(options: &TestOptions, system: &System) -> Option<TestOptions> {
    (options.swarm == Some(true)).then(|| options.clone().or(system.description.defaults.clone()))
}

/// Writes the index of the runs in `out`, and prints its path. The runs' verdicts do not depend on the index, so a failure to write it is
/// only a warning.
pub fn write_index(out: &Path) {
    match runs::write_index(out, &runs::find(out)) {
        Ok(index) => println!("index   {}", from_here(index)),
        Err(error) => warning!("{error:#}"),
    }
}

/// Writes the HTML report of a finished run, prints its summary, and returns the verdict's exit code.
pub fn report(
    config: &TestConfig,
    directory: &RunDirectory,
    json: bool,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    let run = RecordedRun::read(config, directory)?;
    let page = runs::write_report(config, directory, &run.inputs())?;
    print!("{}", summary::text(&run.inputs(), Some(Path::new(&from_here(&page))), exit::colour()));
    pipeline.add(run.suite());
    if json {
        run.print_json()?;
    }
    if run.verdict.validity == Validity::Invalid {
        println!("next    labrys shrink {}", from_here(directory.path()));
    }
    Ok(exit::of(run.verdict.validity))
}

/// A finished run, loaded from its directory.
pub struct RecordedRun<'a> {
    config: &'a TestConfig,
    directory: &'a RunDirectory,
    description: RunDescription,
    history: History,
    verdict: Verdict,
}

impl<'a> RecordedRun<'a> {
    pub fn read(config: &'a TestConfig, directory: &'a RunDirectory) -> anyhow::Result<RecordedRun<'a>> {
        let history = read_history(directory.history(), &ReadOptions::default())?.history;
        let (description, verdict) = (runs::describe(config, directory), directory.read_verdict()?);
        Ok(RecordedRun { config, directory, description, history, verdict })
    }

    /// Returns the results for CI.
    pub fn suite(&self) -> Suite {
        Suite::of(&self.inputs(), Some(&self.page()))
    }

    /// Returns what its reports are made from.
    pub fn inputs(&self) -> Inputs<'_> {
        Inputs { history: &self.history, verdict: &self.verdict, run: &self.description }
    }

    fn page(&self) -> PathBuf {
        self.directory.report().join("index.html")
    }

    fn print_json(&self) -> Result<(), Failure> {
        let verdict = &self.verdict;
        let detected = first_violation(&self.history, verdict);
        let mut deciding = verdict.checks.iter().filter(|check| check.validity == verdict.validity);
        let reason =
            deciding.find(|check| !check.reason.is_empty()).map_or("", |check| check.reason.as_str());
        print_json(&RunSummary {
            schema: 1,
            validity: verdict.validity,
            reason: reason.to_owned(),
            seed: self.config.seed.0,
            run_directory: self.directory.path().display().to_string(),
            report: self.page().display().to_string(),
            detected_after_s: detected.as_ref().map(|(time_ns, _)| *time_ns as f64 / 1e9),
            detected_by: detected.map(|(_, checker)| checker.to_owned()),
        })
    }
}
