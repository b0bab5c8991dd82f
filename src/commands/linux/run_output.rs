//! What `labrys test` and `labrys sim` print and write about a single run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use labrys_catalog::system::System;
use labrys_checker::coverage::Gap;
use labrys_checker::verdict::{Anomaly, Validity};
use labrys_checker::violation::Violation;
use labrys_config::files::from_here;
use labrys_config::run_directory::RunDirectory;
use labrys_config::{Sweep, TestConfig, TestOptions, interrupt};
use labrys_faults::types::Family;
use labrys_recorded::result::{RunResult, line_of_trials, never_covered, outages_of};
use labrys_recorded::runs::{self, RecordedRun};
use labrys_reports::outages;
use labrys_reports::{scope, summary};
use labrys_run::campaign_file::CampaignFile;
use labrys_run::doctor::missing_families;
use labrys_run::swarm::Style;
use labrys_sanitize::shell;
use labrys_seed::Seed;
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
    #[serde(flatten)]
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

pub fn print_defects(config: &TestConfig) {
    if !config.defect.is_empty() {
        eprintln!("defects enabled: {}", config.defect.join(", "));
    }
}

/// Returns the configuration of the run that is reported for `config`. A sweep reports one of its
/// own.
pub fn as_performed(config: TestConfig, run: &RunDirectory) -> anyhow::Result<TestConfig> {
    if !config.has_command() || !config.capabilities().replays {
        return Ok(config);
    }
    Ok(TestConfig { groups: config.groups, ..run.read_config()? })
}

/// Prints how far a sweep has come, unless its verdict says so.
pub fn print_sweep(result: &RunResult) {
    if let Some(swept) = &result.in_campaign.sweep
        && !result.is(Validity::Valid)
    {
        println!("sweep: {swept}");
    }
}

/// Prints the fault families that randomized runs leave out because this machine lacks their
/// prerequisites.
pub fn print_missing_faults(options: &TestOptions, config: &TestConfig, system: &System) {
    let given = options.clone().or(system.description.defaults.clone());
    let are_randomized =
        options.swarm == Some(true) && given.nemesis.is_none() && given.faults.is_none();
    if config.capabilities().is_local && are_randomized {
        let missing = missing_families(system, config.testbed);
        let missing = missing.iter().filter(|family| config.capabilities().can_inject(**family));
        let names = missing.map(Family::to_string).collect::<Vec<_>>().join(", ");
        if !names.is_empty() {
            eprintln!("{names} faults are not available on this machine: see `labrys doctor`");
        }
    }
}

/// Prints the caveats of a series once: what all its valid runs assume and leave untested.
pub fn print_caveats(runs: &[RunResult], system: &System) {
    for swept in runs.iter().filter_map(|run| run.in_campaign.sweep.as_ref()) {
        print!("{}", swept.remarks());
    }
    let not_covered = never_covered(runs);
    print!(
        "{}",
        scope::line("assumed", runs.first().map_or(&[][..], |run| &run.scope.assumptions))
    );
    print!("{}", scope::line("not covered", &not_covered));
    print!("{}", line_of_trials(runs));
    print!("{}", line_of_styles(runs));
    print!("{}", outages::text_table("outages", &outages_of(runs)));
    let advice = system.description.states.iter().find_map(|(name, state)| {
        let gap = Gap::StatesNotReached { states: vec![name.clone()] }.to_string();
        not_covered.contains(&gap.as_str()).then_some((name, state.needs.as_ref()?))
    });
    if let Some((name, needs)) = advice {
        println!("next    to reach `{name}`, try {needs}");
    }
}

/// Returns a line with the styles of the runs, and the changes of leader that they have seen.
pub fn line_of_styles(runs: &[RunResult]) -> String {
    let mut styles: BTreeMap<Style, Vec<Seed>> = BTreeMap::new();
    let mut leader_changes = None;
    for directory in runs.iter().filter_map(|run| run.directory().ok()) {
        if let Ok(config) = directory.read_config()
            && let Some(style) = Style::of(&config)
        {
            styles.entry(style).or_default().push(config.seed);
        }
        let coverage = directory.read_verdict().ok().and_then(|verdict| verdict.coverage);
        if let Some(changes) = coverage.and_then(|coverage| coverage.leader_changes) {
            *leader_changes.get_or_insert(0) += changes;
        }
    }
    let words = |(style, seeds): (&Style, &Vec<Seed>)| match seeds.iter().map(|seed| seed.0).min() {
        Some(first) if styles.len() > 1 => {
            format!("{} with {style} (first: seed {first})", seeds.len())
        }
        Some(_) | None => format!("{} with {style}", seeds.len()),
    };
    let styles: Vec<_> = styles.iter().map(words).collect();
    let changes = leader_changes.map(|count| match count {
        1 => "1 change of leader".to_owned(),
        count => format!("{count} changes of leader"),
    });
    scope::line("runs", &styles) + &scope::line("seen", changes.as_slice())
}

/// After a few valid runs like `config`, suggests more seeds.
pub fn print_more_seeds(options: &TestOptions, config: &TestConfig, runs: usize) {
    let what = if config.sweep == Sweep::WHOLE {
        "random faults then follow the sweep"
    } else if config.is_standalone_command() {
        "each seed tests another schedule"
    } else {
        "each seed tests other faults, clients and options"
    };
    if options.swarm == Some(true) && runs < RECOMMENDED_RUNS {
        println!("next    --test-count {RECOMMENDED_RUNS}: {what}");
    }
}

/// Writes the index of the runs in `out`, and prints its path. The runs' verdicts do not depend on
/// the index, so a failure to write it is only a warning.
pub fn write_index(out: &Path) {
    match runs::write_index(out, &runs::find(out)) {
        Ok(index) => println!("index   {}", from_here(index)),
        Err(error) => warning!("{error:#}"),
    }
}

/// Prints the summary of one run: its verdict as soon as that is known, and the rest at its end.
#[derive(Default)]
pub struct RunPrinter<'a> {
    /// The campaign file that the run has come from. An identical replay gets a brief summary.
    file: Option<&'a CampaignFile>,
    /// Whether the JSON is still to be printed.
    owes_json: bool,
    /// The directory of the run whose verdict has been printed, and the text.
    announced: Option<(PathBuf, String)>,
}

impl<'a> RunPrinter<'a> {
    pub fn new(file: Option<&'a CampaignFile>, json: bool) -> RunPrinter<'a> {
        RunPrinter { file, owes_json: json, announced: None }
    }

    pub fn has_announced(&self) -> bool {
        self.announced.is_some()
    }

    /// Prints the verdict of a run that is still being repeated. If this fails,
    /// [`RunPrinter::report`] prints all of it, or fails too.
    pub fn announce(
        &mut self,
        config: &TestConfig,
        directory: &RunDirectory,
    ) -> Result<(), Failure> {
        let mut run = RecordedRun::read(config, directory)?;
        // The repetitions may be halfway through these. The command goes with the other links.
        run.description.story = None;
        run.description.violations.iter_mut().for_each(|found| found.needs_clock_step = false);
        run.description.command.clear();
        let is_brief = self.file.is_some_and(|file| file.has_shown_violations(&run));
        let summary = if is_brief { summary::brief } else { summary::text };
        let text = summary(&run.inputs(), None, exit::colour());
        if run.verdict.validity == Validity::Invalid {
            interrupt::keep_violation();
        }
        print!("{text}");
        self.announced = Some((directory.path().to_owned(), text));
        self.print_json(&run, directory)?;
        eprintln!("repeating the run to learn more. Ctrl-C skips that, and keeps the verdict");
        Ok(())
    }

    /// Prints what has not been announced of a finished run, and returns the verdict's exit code.
    pub fn report(
        &mut self,
        config: &TestConfig,
        directory: &RunDirectory,
        pipeline: Option<&mut Pipeline<'_>>,
    ) -> Outcome {
        let run = RecordedRun::read(config, directory)?;
        if let Some(pipeline) = pipeline {
            pipeline.add(run.suite());
        }
        let is_brief = self.file.is_some_and(|file| file.has_shown(&run));
        let summary = if is_brief { summary::brief } else { summary::text };
        let page = run.page().is_file().then(|| from_here(run.page()));
        let text = summary(&run.inputs(), page.as_deref().map(Path::new), exit::colour());
        match &self.announced {
            Some((path, shown)) if path == directory.path() => {
                print!("{}", additions(shown, &text))
            }
            Some(_) | None => print!("{text}"),
        }
        if page.is_none() {
            warning!("the report is missing. `labrys report` writes it, or says why it cannot");
        }
        self.print_json(&run, directory)?;
        print_next_steps(config, directory, &run);
        Ok(exit::of(run.verdict.validity))
    }

    fn print_json(
        &mut self,
        run: &RecordedRun<'_>,
        directory: &RunDirectory,
    ) -> Result<(), Failure> {
        if std::mem::take(&mut self.owes_json) {
            print_json(&RunSummary::of(run, directory))?;
        }
        Ok(())
    }
}

/// Warns if a verdict could not be announced.
pub fn warn_of(announced: Result<(), Failure>) {
    if let Err(failure) = announced {
        warning!("{}", failure.message());
    }
}

/// Returns the lines that `whole` has besides those of `shown`, which it has in the same order.
fn additions(shown: &str, whole: &str) -> String {
    let mut shown = shown.split_inclusive('\n').peekable();
    whole.split_inclusive('\n').filter(|line| shown.next_if_eq(line).is_none()).collect()
}

fn print_next_steps(config: &TestConfig, directory: &RunDirectory, run: &RecordedRun<'_>) {
    // The advice below is for faults that Labrys chooses.
    if run.verdict.validity == Validity::Invalid && !config.has_own_test() {
        let is_of_test = |violation: &Violation| {
            matches!(violation.id.anomaly, Some(Anomaly::FailedTest | Anomaly::FailedCommand))
        };
        if !config.has_finally() && Violation::all(&run.verdict).iter().any(is_of_test) {
            println!(
                "next    if the tests do not retry, they fail under any fault. Then add --finally \
                 COMMAND, which checks your promise after the recovery"
            );
        }
        if config.sweep == Sweep::OFF {
            println!("next    labrys shrink {}", shell::path(from_here(directory.path())));
        }
    }
}

impl RunSummary {
    fn of(run: &RecordedRun<'_>, directory: &RunDirectory) -> RunSummary {
        let RunResult { seed, detection, .. } = run.result();
        let validity = run.verdict.validity;
        let deciding = run
            .verdict
            .checks
            .iter()
            .find(|check| check.validity == validity && !check.reason.is_empty());
        RunSummary {
            schema: 1,
            validity,
            reason: deciding.map(|check| check.reason.clone()).unwrap_or_default(),
            seed,
            run_directory: directory.path().display().to_string(),
            report: run.page().display().to_string(),
            detected_after_s: detection.after_s,
            detected_by: detection.checker,
        }
    }
}
