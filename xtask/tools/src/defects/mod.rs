//! `cargo xtask defects`: tests Labrys itself. It must find each defect of the reference store, and report no violation in the correct
//! store.

mod simulated;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use labrys_campaign::{RunResult, detection_times, in_parallel, job_count};
use labrys_checker::verdict::Validity;
use labrys_harness::config::{ConfigError, TestOptions, invalid};
use labrys_seed::Seed;
use labrys_store_simulator::defects::{DEFECTS, DefectFile};
use serde_json::{Value, json};

use crate::{docs, print_result, runner};

const EXAMPLES: &str = "\
Examples:
  cargo xtask defects                              real nodes: three seeds per defect, then ten runs of the correct store
  cargo xtask defects --only follower-read --seeds 1
  cargo xtask defects --markdown docs/defects.md   update the table in the documentation
  cargo xtask defects --in-process                 the simulator: takes minutes, and is deterministic
  cargo xtask defects --in-process --only quorum-off-by-one,no-dir-fsync --seeds 1 --no-correct-store

Each testbed supports only some defects; see --list.

Exit codes: 0 all found and no false alarm, 1 otherwise, 254 usage error, 255 a run had no verdict (no file is written then).";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Use the store's own simulator (`cargo xtask store`) in place of real nodes
    #[arg(long)]
    in_process: bool,
    /// Defects to test, comma-separated; repeatable [default: all that the testbed supports]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    only: Vec<String>,
    /// Number of seeds for each defect
    #[arg(long, value_name = "N", default_value_t = 3)]
    seeds: u64,
    /// The first seed
    #[arg(long, value_name = "U64", default_value_t = 1)]
    first_seed: u64,
    /// Number of runs of the correct store, which must all be valid; with --in-process, this many per campaign and seed
    #[arg(long, value_name = "N", default_value_t = 10)]
    correct_store_runs: u64,
    /// Do not run the correct store
    #[arg(long)]
    no_correct_store: bool,
    /// With --in-process: simulated time to spend on each defect and seed
    #[arg(long, value_name = "DURATION", default_value = "600s", value_parser = humantime::parse_duration)]
    budget: Duration,
    /// Number of concurrent runs. Real nodes expose fewer bugs when starved of CPU [default: 1; in the simulator, the number of cores]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    jobs: Option<u64>,
    /// With --in-process: do not shrink failing runs
    #[arg(long)]
    no_shrink: bool,
    /// With --in-process: save a shrunk run of each defect as DIR/NAME.toml, which `cargo xtask store sim` can replay
    #[arg(long, value_name = "DIR", conflicts_with = "no_shrink")]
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

impl Arguments {
    /// Returns the number of threads for `tasks` tasks.
    fn jobs(&self, tasks: u64) -> u64 {
        job_count(self.jobs.or((!self.in_process).then_some(1)), tasks)
    }

    /// The seeds of the searches for each defect.
    fn defect_seeds(&self) -> impl Iterator<Item = u64> {
        (0..self.seeds).map(|offset| self.first_seed + offset)
    }

    /// The seeds of the runs of the correct store.
    fn correct_seeds(&self) -> impl Iterator<Item = u64> {
        let runs = if self.no_correct_store { 0 } else { self.correct_store_runs };
        (0..runs).map(|offset| self.first_seed + offset)
    }
}

pub fn run(arguments: &Arguments) -> anyhow::Result<u8> {
    let files = selected(arguments)?;
    if arguments.list {
        return list(&files, arguments);
    }
    validate(arguments)?;
    if arguments.in_process { simulated::run(&files, arguments) } else { run_campaigns(&files, arguments) }
}

type Exposed = (&'static DefectFile, Vec<RunResult>);

fn run_campaigns(files: &[&'static DefectFile], arguments: &Arguments) -> anyhow::Result<u8> {
    if let (Some(file), false) = (files.iter().find(|file| !file.has_real()), arguments.only.is_empty()) {
        let name = file.name();
        return Err(
            invalid("--only", format!("`{name}` has no campaign for real nodes. Add --in-process")).into()
        );
    }
    let files: Vec<&'static DefectFile> = files.iter().copied().filter(|file| file.has_real()).collect();
    let of_defects = files.iter().flat_map(|file| arguments.defect_seeds().map(|seed| (Some(*file), seed)));
    let tasks: Vec<_> = of_defects.chain(arguments.correct_seeds().map(|seed| (None, seed))).collect();
    let runs = in_parallel(tasks.iter(), arguments.jobs(tasks.len() as u64), |&(file, seed)| {
        let result = run_campaign(file, seed, &arguments.out);
        let line = format!("{} seed {seed}: {result}", file.map_or("correct store", DefectFile::name));
        eprintln!("{line}");
        (result, line)
    });
    let without_verdict = runs.iter().filter(|(result, _)| result.error.is_some());
    let failed: Vec<String> = without_verdict.map(|(_, line)| line.clone()).collect();
    let mut runs = runs.into_iter().map(|(result, _)| result);
    let exposed = |file| (file, runs.by_ref().take(arguments.defect_seeds().count()).collect());
    let defects: Vec<Exposed> = files.into_iter().map(exposed).collect();
    let correct: Vec<RunResult> = runs.collect();
    let (found, runs, false_alarms) = counts(&defects, &correct);
    let of_defect = |(file, runs): &Exposed| {
        let repeat = format!("cargo xtask defects --only {} --seeds 1 --first-seed", file.name());
        let command = format!("{repeat} {} --no-correct-store", arguments.first_seed);
        json!({ "defect": file.name(), "explanation": file.explanation(), "command": command, "runs": runs })
    };
    let results = json!({
        "defects": defects.iter().map(of_defect).collect::<Vec<_>>(),
        "correct_store": correct,
        "found": found,
        "runs": runs,
        "false_alarms": false_alarms,
    });
    let passed = found == runs && false_alarms == 0;
    conclude(arguments, "cargo xtask defects", &markdown(&defects, &correct), &results, &failed, passed)
}

/// Returns three counts: the runs that found their defect, all runs with a defect, and the false alarms on the correct store.
fn counts(defects: &[Exposed], correct: &[RunResult]) -> (usize, usize, usize) {
    let runs = || defects.iter().flat_map(|(_, runs)| runs);
    let is_alarm = |run: &&RunResult| run.error.is_none() && !run.is(Validity::Valid);
    let found = runs().filter(|run| run.is(Validity::Invalid)).count();
    (found, runs().count(), correct.iter().filter(is_alarm).count())
}

/// Prints the results and returns the exit code. With `--markdown`, also updates the table in the documentation. If a run ended without a
/// verdict, returns an error after printing, and leaves the documentation unchanged.
fn conclude(
    arguments: &Arguments,
    command: &str,
    table: &str,
    results: &Value,
    failed: &[String],
    passed: bool,
) -> anyhow::Result<u8> {
    print_result(table, arguments.json.then_some(results))?;
    if let Some(first) = failed.first() {
        bail!("{} of the runs ended without a verdict; the first: {first}", failed.len());
    }
    if let Some(file) = &arguments.markdown {
        docs::replace(file, command, table)?;
    }
    Ok(u8::from(!passed))
}

/// Rejects options that would run nothing, or would write an incomplete table.
fn validate(arguments: &Arguments) -> Result<(), ConfigError> {
    let has_no_correct_run = arguments.no_correct_store || arguments.correct_store_runs == 0;
    if arguments.seeds == 0 && has_no_correct_run {
        return Err(invalid("--seeds", "there is nothing to run. Use --seeds 1 or more".to_owned()));
    }
    let runs = arguments.seeds.max(arguments.correct_store_runs);
    if arguments.first_seed.checked_add(runs).is_none_or(|end| end > i64::MAX as u64) {
        return Err(invalid("--first-seed", format!("the seeds would exceed the largest one, {}", i64::MAX)));
    }
    if arguments.markdown.is_some() && (arguments.seeds == 0 || has_no_correct_run) {
        let problem = "the table needs runs with and without defects. Use --seeds 1 or more, and remove --no-correct-store";
        return Err(invalid("--markdown", problem.to_owned()));
    }
    Ok(())
}

/// Returns the defects of `--only`, or all.
fn selected(arguments: &Arguments) -> Result<Vec<&'static DefectFile>, ConfigError> {
    if arguments.only.is_empty() {
        return Ok(DEFECTS.iter().collect());
    }
    let find = |name: &String| {
        DefectFile::of(name).ok_or_else(|| invalid("--only", format!("unknown defect `{name}`. See --list")))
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

/// Runs the real-node campaign of a defect, or the correct store.
fn run_campaign(defect: Option<&DefectFile>, seed: u64, out: &Path) -> RunResult {
    let Some(defect) = defect else {
        return run_real(
            TestOptions { name: Some("correct-store".to_owned()), ..TestOptions::default() },
            seed,
            out,
        );
    };
    let campaign = || -> anyhow::Result<TestOptions> {
        let config = defect.real(Seed(seed))?.context("the defect has no campaign for real nodes")?;
        Ok(TestOptions::parse(&config.to_toml(), Path::new(defect.name()))?)
    };
    match campaign() {
        // Nothing after the first violation matters.
        Ok(options) => run_real(TestOptions { fail_fast: Some(true), ..options }, seed, out),
        Err(error) => RunResult::failed(seed, &error),
    }
}

fn run_real(options: TestOptions, seed: u64, out: &Path) -> RunResult {
    runner().run_recorded(&TestOptions { out: Some(out.to_owned()), ..options }, seed)
}

/// The table of `docs/defects.md`.
fn markdown(defects: &[Exposed], correct: &[RunResult]) -> String {
    let mut text = String::from(
        "| defect | found | time to detection, by seed | found by |\n| --- | --- | --- | --- |\n",
    );
    for (file, runs) in defects {
        let found = runs.iter().filter(|run| run.is(Validity::Invalid)).count();
        let by: BTreeSet<&str> = runs.iter().filter_map(|run| run.detected_by.as_deref()).collect();
        text.push_str(&format!(
            "| `{}` | {found}/{} | {} | {} |\n",
            file.name(),
            runs.len(),
            detection_times(runs),
            by.into_iter().collect::<Vec<_>>().join(", ")
        ));
    }
    let (found, runs, false_alarms) = counts(defects, correct);
    text.push_str(&format!("\n{found} of {runs} runs found their defect."));
    if !correct.is_empty() {
        let count = correct.len();
        text.push_str(&format!(" Runs of the correct store: {count}, false alarms: {false_alarms}."));
    }
    text + "\n"
}
