//! `cargo xtask defects`: tests Labrys itself. It must find each defect of the reference store, and
//! report no violation in the correct store.

mod default_runs;
mod simulated;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use labrys_bench::table;
use labrys_checker::verdict::Validity;
use labrys_config::{ConfigError, TestOptions, invalid};
use labrys_recorded::result::{RunResult, detection_times};
use labrys_run::parallel::{in_parallel, job_count};
use labrys_run::runner::RunRequest;
use labrys_seed::Seed;
use labrys_store_simulator::defects::{DEFECTS, DefectFile};
use serde_json::json;

use crate::{docs, print_result, tester};

const EXAMPLES: &str = "Examples:
  cargo xtask defects                              real nodes: three seeds per defect, then ten \
    runs of the correct store
  cargo xtask defects --only follower-read --seeds 1
  cargo xtask defects --markdown store/DEFECTS.md   update the table in the documentation
  cargo xtask defects --in-process                 the simulator: takes minutes, and is \
    deterministic
  cargo xtask defects --in-process --only quorum-off-by-one,no-dir-fsync --seeds 1 \
    --no-correct-store
  cargo xtask defects --default-runs               what a user would find: up to an hour

Each testbed supports only some defects; see --list.

Exit codes: 0 all found and no false alarm, 1 otherwise, 254 usage error, 255 a run had no \
    verdict (no file is written then).";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Use the store's own simulator (`cargo xtask store`) in place of real nodes
    #[arg(long)]
    in_process: bool,
    /// Measure which defects default runs of `labrys sim` find with black-box checks, in 60 CPU
    /// seconds each. A miss is no failure
    #[arg(long, conflicts_with_all = ["in_process", "markdown", "jobs", "seeds"])]
    default_runs: bool,
    /// Defects to test, comma-separated; repeatable [default: all that the testbed supports]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Vec<String>,
    /// Number of seeds for each defect
    #[arg(long, value_name = "N", default_value_t = 3)]
    seeds: u64,
    /// The first seed
    #[arg(long, value_name = "U64", default_value_t = 1)]
    first_seed: u64,
    /// Number of runs of the correct store, which must all be valid; with --in-process, this many
    /// per campaign and seed
    #[arg(long, value_name = "N", default_value_t = 10)]
    correct_store_runs: u64,
    /// Do not run the correct store
    #[arg(long)]
    no_correct_store: bool,
    /// Number of concurrent runs. Real nodes expose fewer bugs when starved of CPU [default: 1; in
    /// the simulator, the number of cores]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    jobs: Option<u64>,
    /// With --in-process: save a shrunk run of each defect as DIR/NAME.toml, which
    /// `cargo xtask store sim` can replay
    #[arg(long, value_name = "DIR")]
    schedules: Option<PathBuf>,
    /// Directory for the run directories
    #[arg(long, value_name = "DIR", default_value = "labrys-runs")]
    out: PathBuf,
    /// Write the table into the generated part of this file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["only", "list"])]
    markdown: Option<PathBuf>,
    /// List the defects without testing them
    #[arg(long)]
    list: bool,
    /// Print the results as JSON on standard output
    #[arg(long)]
    json: bool,
}

/// One run on real nodes, or one search in the simulator.
#[derive(Clone, Copy)]
struct Case {
    /// The defect whose campaign runs. `None` is the default test, on real nodes.
    campaign: Option<&'static DefectFile>,
    /// Whether the defect is enabled.
    is_defective: bool,
    /// The seed of the run, or the number from which a search derives its seeds.
    seed: u64,
}

impl Case {
    fn name(self) -> &'static str {
        self.campaign.map_or("default test", DefectFile::name)
    }
}

struct Outcome {
    case: Case,
    result: RunResult,
    runs: u64,
    simulated_s: f64,
    /// The faults, nodes and operations of the shrunk run.
    shrunk: Option<String>,
}

impl Outcome {
    fn describe(&self) -> String {
        let store = if self.case.is_defective { "" } else { " on the correct store" };
        format!("{}{store}, seed {}: {}", self.case.name(), self.result.seed, self.result)
    }
}

/// Prints the results and returns the exit code. If a run ended without a verdict, returns an error
/// after printing, and leaves the documentation unchanged.
pub fn run(arguments: &Arguments) -> anyhow::Result<u8> {
    let files = selected(arguments)?;
    if arguments.list {
        return list(&files, arguments);
    }
    validate(arguments)?;
    if arguments.default_runs {
        return default_runs::run(&files, arguments);
    }
    let cases = cases(&files, arguments)?;
    let jobs =
        job_count(arguments.jobs.or((!arguments.in_process).then_some(1)), cases.len() as u64);
    let outcomes = in_parallel(cases.into_iter(), jobs, |case| perform(case, arguments));
    let (defective, correct): (Vec<_>, Vec<_>) =
        outcomes.into_iter().partition(|outcome| outcome.case.is_defective);
    let table = markdown(&files, &defective, &correct, arguments.in_process);
    let defects = by_defect(&defective)
        .map(|own| json!({ "defect": own[0].case.name(), "runs": results(own) }));
    let json = json!({
        "defects": defects.collect::<Vec<_>>(),
        "correct_store": results(&correct),
        "found": found(&defective),
        "runs": defective.len(),
        "false_alarms": false_alarms(&correct),
    });
    print_result(&table, arguments.json.then_some(&json))?;
    let failed: Vec<_> =
        defective.iter().chain(&correct).filter(|run| run.result.failure.error.is_some()).collect();
    if let Some(first) = failed.first() {
        bail!(
            "{} of the runs ended without a verdict; the first: {}",
            failed.len(),
            first.describe()
        );
    }
    if let Some(file) = &arguments.markdown {
        let flag = if arguments.in_process { " --in-process" } else { "" };
        docs::replace(file, &format!("cargo xtask defects{flag}"), &table)?;
    }
    Ok(u8::from(found(&defective) < defective.len() || false_alarms(&correct) > 0))
}

fn cases(files: &[&'static DefectFile], arguments: &Arguments) -> Result<Vec<Case>, ConfigError> {
    let mut cases = Vec::new();
    let mut add = |campaign: Option<&'static DefectFile>, is_defective: bool, count: u64| {
        if is_defective || !arguments.no_correct_store {
            let seeds = arguments.first_seed..arguments.first_seed + count;
            cases.extend(seeds.map(|seed| Case { campaign, is_defective, seed }));
        }
    };
    if arguments.in_process {
        let simulated: Vec<_> =
            files.iter().copied().filter(|file| file.not_simulated().is_none()).collect();
        for (position, &file) in simulated.iter().enumerate() {
            add(Some(file), true, arguments.seeds);
            // The correct store runs once per distinct campaign.
            if !simulated[..position].iter().any(|other| other.is_simulated_like(file)) {
                add(Some(file), false, arguments.seeds);
            }
        }
    } else {
        for &file in files {
            if file.has_real() {
                add(Some(file), true, arguments.seeds);
            } else if !arguments.only.is_empty() {
                let problem =
                    format!("`{}` has no campaign for real nodes. Add --in-process", file.name());
                return Err(invalid("--only", problem));
            }
        }
        add(None, false, arguments.correct_store_runs);
    }
    if cases.is_empty() {
        return Err(invalid(
            "--only",
            "none of these defects has a simulated campaign. See --list",
        ));
    }
    Ok(cases)
}

fn perform(case: Case, arguments: &Arguments) -> Outcome {
    let of_one_run =
        |result: RunResult| Outcome { case, result, runs: 1, simulated_s: 0.0, shrunk: None };
    let outcome = match case.campaign {
        Some(file) if arguments.in_process => simulated::perform(file, case, arguments),
        _ => run_on_real_nodes(case, &arguments.out).map(of_one_run),
    };
    let outcome = outcome.unwrap_or_else(|error| of_one_run(RunResult::failed(case.seed, &error)));
    eprintln!("{}", outcome.describe());
    outcome
}

fn run_on_real_nodes(case: Case, out: &Path) -> anyhow::Result<RunResult> {
    let options = if let Some(file) = case.campaign {
        let config =
            file.real(Seed(case.seed))?.context("the defect has no campaign for real nodes")?;
        let options = TestOptions::parse(&config.to_toml(), Path::new(file.name()))?;
        // Nothing after the first violation matters.
        TestOptions { fail_fast: Some(true), ..options }
    } else {
        TestOptions { name: Some("correct-store".to_owned()), ..TestOptions::default() }
    };
    let request = RunRequest::new(TestOptions { out: Some(out.to_owned()), ..options });
    Ok(tester().run_quietly(&request.with_seed(case.seed)))
}

/// Rejects options that would run nothing, or would write an incomplete table.
fn validate(arguments: &Arguments) -> Result<(), ConfigError> {
    let has_no_correct_run = arguments.no_correct_store || arguments.correct_store_runs == 0;
    if arguments.seeds == 0 && has_no_correct_run {
        return Err(invalid("--seeds", "there is nothing to run. Use --seeds 1 or more"));
    }
    let runs = arguments.seeds.max(arguments.correct_store_runs);
    if arguments.first_seed.checked_add(runs).is_none_or(|end| end > i64::MAX as u64) {
        return Err(invalid(
            "--first-seed",
            format!("the seeds would exceed the largest one, {}", i64::MAX),
        ));
    }
    if arguments.markdown.is_some() && (arguments.seeds == 0 || has_no_correct_run) {
        let problem = "the table needs runs with and without defects. Use --seeds 1 or more, and \
            remove --no-correct-store";
        return Err(invalid("--markdown", problem));
    }
    Ok(())
}

/// Returns the defects of `--only`, or all.
fn selected(arguments: &Arguments) -> Result<Vec<&'static DefectFile>, ConfigError> {
    if arguments.only.is_empty() {
        return Ok(DEFECTS.iter().collect());
    }
    let find = |name: &String| {
        DefectFile::of(name)
            .ok_or_else(|| invalid("--only", format!("unknown defect `{name}`. See --list")))
    };
    arguments.only.iter().map(find).collect()
}

fn list(files: &[&DefectFile], arguments: &Arguments) -> anyhow::Result<u8> {
    if arguments.json {
        let row = |file: &&DefectFile| {
            json!({
                "defect": file.name(),
                "wrong": file.defect.describe(),
                "exposed_by": file.exposed_by(),
                "source": file.source(),
                "explanation": file.explanation(),
                "has_real_campaign": file.has_real(),
                "not_simulated": file.not_simulated(),
            })
        };
        println!("{}", serde_json::to_string_pretty(&files.iter().map(row).collect::<Vec<_>>())?);
        return Ok(0);
    }
    for file in files {
        let real = if file.has_real() { "yes" } else { "no" };
        println!("{}\n    {}", file.name(), file.defect.describe());
        println!("    exposed by: {}", file.exposed_by());
        println!(
            "    campaign on real nodes: {real}; in the simulator: {}",
            file.not_simulated().map_or("yes".to_owned(), |why| format!("no, because {why}"))
        );
    }
    Ok(0)
}

fn by_defect(defective: &[Outcome]) -> impl Iterator<Item = &[Outcome]> {
    defective.chunk_by(|one, other| one.case.name() == other.case.name())
}

fn results(outcomes: &[Outcome]) -> Vec<RunResult> {
    outcomes.iter().map(|outcome| outcome.result.clone()).collect()
}

fn found(defective: &[Outcome]) -> usize {
    defective.iter().filter(|outcome| outcome.result.is(Validity::Invalid)).count()
}

fn false_alarms(correct: &[Outcome]) -> usize {
    correct
        .iter()
        .filter(|run| run.result.failure.error.is_none() && !run.result.is(Validity::Valid))
        .count()
}

/// Returns a table of `store/DEFECTS.md`.
fn markdown(
    files: &[&DefectFile],
    defective: &[Outcome],
    correct: &[Outcome],
    in_process: bool,
) -> String {
    let mut heading = "defect | found | time to detection, by seed | found by".to_owned();
    if in_process {
        heading += " | runs | shrunk to (faults, nodes, operations)";
    }
    let rows: Vec<_> = by_defect(defective).map(|outcomes| row(outcomes, in_process)).collect();
    let mut text = table::markdown(&heading, &rows);
    let cases = if in_process { "searches" } else { "runs" };
    text += &format!("\n{} of {} {cases} found their defect.", found(defective), defective.len());
    let runs: u64 = correct.iter().map(|outcome| outcome.runs).sum();
    text +=
        &format!(" Runs of the correct store: {runs}, false alarms: {}.\n", false_alarms(correct));
    if in_process {
        let simulated_s = correct.iter().fold(0.0, |sum: f64, outcome| sum + outcome.simulated_s);
        text += &format!("Times are simulated. The correct store ran for {simulated_s:.0} s.\n\n");
        for file in files {
            if let Some(why) = file.not_simulated() {
                text += &format!("- `{}` has no campaign in the simulator: {why}.\n", file.name());
            }
        }
    }
    text
}

/// Formats the outcomes of one defect.
fn row(outcomes: &[Outcome], in_process: bool) -> String {
    let name = outcomes[0].case.name();
    let times = detection_times(&results(outcomes));
    let by: BTreeSet<&str> =
        outcomes.iter().filter_map(|run| run.result.detection.checker.as_deref()).collect();
    let by = by.into_iter().collect::<Vec<_>>().join(", ");
    let mut text = format!("`{name}` | {}/{} | {times} | {by}", found(outcomes), outcomes.len());
    if in_process {
        let runs =
            outcomes.iter().map(|outcome| outcome.runs.to_string()).collect::<Vec<_>>().join(", ");
        text += &format!(" | {runs} | {}", outcomes[0].shrunk.as_deref().unwrap_or("–"));
    }
    text
}
