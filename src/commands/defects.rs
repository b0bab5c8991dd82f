//! `labrys defects`: tests Labrys itself. It must find each defect of the reference store, and nothing in the correct store.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use labrys_checker::verdict::Validity;
use labrys_harness::config::{NETNS, SIMULATOR};
use labrys_seed::Seed;
use labrys_simulator::defects::{DEFECTS, DefectFile};
use serde_json::{Value, json};

use crate::commands::at_least_one;
use crate::commands::child_run::RunResult;
use crate::commands::in_parallel::{in_parallel, jobs};
use crate::commands::{defects_by_defaults, defects_in_simulator, generated_part};
use crate::exit::{Failure, Outcome};
use crate::output::print_json;

const EXAMPLES: &str = "\
Examples:
  labrys defects                              test with real nodes: three seeds for each defect, then ten runs of the correct store
  labrys defects --only follower-read --seeds 1
  labrys defects --markdown docs/defects.md   write the table into the documentation
  labrys defects --testbed sim                test in the simulator: takes minutes, and always gives the same result
  labrys defects --testbed sim --only quorum-off-by-one,no-dir-fsync --seeds 1 --no-correct-store
  labrys defects --defaults --testbed sim     test what `labrys sim` finds without any option
  labrys defects --defaults --testbed sim --set-aside --correct-store-runs 10000 --markdown docs/results.md

Each testbed supports only some of the defects; --list shows which.

Exit codes: 0 all found and no false alarm, 1 otherwise, 254 wrong usage, 255 a run ended without a verdict; then no file is written.";

#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// Where the nodes run: netns (processes in namespaces on this machine) or sim (the simulator)
    #[arg(long, value_name = "NAME", default_value = NETNS, value_parser = [NETNS, SIMULATOR])]
    pub(super) testbed: String,
    /// Defects to test, comma-separated; repeatable [default: all that the testbed supports]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) only: Vec<String>,
    /// Search with the options that `labrys test` draws, and not with a campaign for each defect: shows what the defaults find
    #[arg(long, conflicts_with_all = ["budget", "no_shrink", "schedules"])]
    pub(super) defaults: bool,
    /// With --defaults: test also the defects that are set aside. The defaults must not be tuned to them
    #[arg(long, requires = "defaults")]
    pub(super) set_aside: bool,
    /// With --defaults: largest number of runs for each defect and seed [default: 10 on real nodes, 1000 in the simulator]; with black
    /// boxes at most 100
    #[arg(long, value_name = "N", requires = "defaults", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub(super) runs: Option<u64>,
    /// Number of seeds for each defect
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub(super) seeds: u64,
    /// The first seed
    #[arg(long, value_name = "U64", default_value_t = 1)]
    pub(super) first_seed: u64,
    /// Number of runs of the correct store, which must all be valid; with --testbed sim for each campaign and seed
    #[arg(long, value_name = "N", default_value_t = 10)]
    pub(super) correct_store_runs: u64,
    /// Do not run the correct store
    #[arg(long)]
    pub(super) no_correct_store: bool,
    /// With --testbed sim: simulated time to spend on each defect and seed
    #[arg(long, value_name = "DURATION", default_value = "600s", value_parser = humantime::parse_duration)]
    pub(super) budget: Duration,
    /// Number of runs at the same time. Real nodes that share too few cores are slow, and show less [default: 1; in the simulator, the number of cores]
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    jobs: Option<u64>,
    /// With --testbed sim: do not reduce the failing runs to smaller ones
    #[arg(long)]
    pub(super) no_shrink: bool,
    /// With --testbed sim: directory for one reduced run of each defect, NAME.toml, for `labrys sim`
    #[arg(long, value_name = "DIR", conflicts_with = "no_shrink")]
    pub(super) schedules: Option<PathBuf>,
    /// Directory in which the run directories are created
    #[arg(long, value_name = "DIR", default_value = "labrys-runs")]
    pub(super) out: PathBuf,
    /// Write the table into the generated part of this file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["only", "list"])]
    pub(super) markdown: Option<PathBuf>,
    /// List the defects, and test nothing
    #[arg(long)]
    pub(super) list: bool,
    /// Print the results as JSON on standard output
    #[arg(long)]
    pub(super) json: bool,
}

impl Arguments {
    /// How many of so many tasks to perform at the same time.
    pub(super) fn jobs(&self, tasks: u64) -> u64 {
        jobs(self.jobs.or((self.testbed != SIMULATOR).then_some(1)), tasks)
    }

    /// The seeds of the searches for each defect.
    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        (0..self.seeds).map(|offset| self.first_seed + offset)
    }

    /// The seeds of the runs of the correct store.
    pub(super) fn correct_seeds(&self) -> impl Iterator<Item = u64> {
        let runs = if self.no_correct_store { 0 } else { self.correct_store_runs };
        (0..runs).map(|offset| self.first_seed + offset)
    }
}

pub fn run(arguments: &Arguments) -> Outcome {
    let files = chosen(arguments)?;
    if arguments.list {
        return list(&files, arguments);
    }
    refuse_to_run_nothing(arguments)?;
    match (arguments.defaults, arguments.testbed == SIMULATOR) {
        (true, _) => defects_by_defaults::run(&files, arguments),
        (false, true) => defects_in_simulator::run(&files, arguments),
        (false, false) => run_campaigns(&files, arguments),
    }
}

type Exposed = (&'static DefectFile, Vec<RunResult>);

fn run_campaigns(files: &[&'static DefectFile], arguments: &Arguments) -> Outcome {
    if let (Some(file), false) = (files.iter().find(|file| !file.has_real()), arguments.only.is_empty()) {
        let name = file.name();
        return Err(Failure::usage(anyhow!(
            "--only: `{name}` has no campaign with real nodes. Add --testbed sim"
        )));
    }
    let files: Vec<&'static DefectFile> = files.iter().copied().filter(|file| file.has_real()).collect();
    let of_defects = files.iter().flat_map(|file| arguments.numbers().map(|seed| (Some(*file), seed)));
    let tasks: Vec<_> = of_defects.chain(arguments.correct_seeds().map(|seed| (None, seed))).collect();
    let runs = in_parallel(tasks.iter(), arguments.jobs(tasks.len() as u64), |&(file, seed)| {
        let result = one_run(file, seed, &arguments.out);
        let line =
            format!("{} seed {seed}: {}", file.map_or("correct store", DefectFile::name), result.in_words());
        eprintln!("{line}");
        (result, line)
    });
    let without_verdict = runs.iter().filter(|(result, _)| result.error.is_some());
    let failed: Vec<String> = without_verdict.map(|(_, line)| line.clone()).collect();
    let mut runs = runs.into_iter().map(|(result, _)| result);
    let exposed = |file| (file, runs.by_ref().take(arguments.numbers().count()).collect());
    let defects: Vec<Exposed> = files.into_iter().map(exposed).collect();
    let correct: Vec<RunResult> = runs.collect();
    let (found, runs, false_alarms) = counts(&defects, &correct);
    let of_defect = |(file, runs): &Exposed| {
        let repeat = format!("labrys defects --only {} --seeds 1 --first-seed", file.name());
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
    let is_right = found == runs && false_alarms == 0;
    conclude(arguments, "labrys defects", &markdown(&defects, &correct), &results, &failed, is_right)
}

/// Runs that found their defect, of all; and runs of the correct store that were not valid.
fn counts(defects: &[Exposed], correct: &[RunResult]) -> (usize, usize, usize) {
    let runs = || defects.iter().flat_map(|(_, runs)| runs);
    let is_alarm = |run: &&RunResult| run.error.is_none() && !run.is(Validity::Valid);
    let found = runs().filter(|run| run.is(Validity::Invalid)).count();
    (found, runs().count(), correct.iter().filter(is_alarm).count())
}

/// Prints the results, and writes the table into the page. If a run ended without a verdict, the page stays as it is, and the first of
/// these runs is the error.
pub(super) fn conclude(
    arguments: &Arguments,
    command: &str,
    table: &str,
    results: &Value,
    failed: &[String],
    is_right: bool,
) -> Outcome {
    println!("\n{table}");
    if let Some(file) = arguments.markdown.as_ref().filter(|_| failed.is_empty()) {
        generated_part::replace(file, command, table)?;
    }
    if arguments.json {
        print_json(results)?;
    }
    match failed.first() {
        None => Ok(u8::from(!is_right)),
        Some(first) => Err(Failure::environment(anyhow!(
            "{} of the runs ended without a verdict; the first: {first}",
            failed.len()
        ))),
    }
}

/// Refuses options with which no run would take place, or with which a table would be incomplete.
fn refuse_to_run_nothing(arguments: &Arguments) -> Result<(), Failure> {
    let has_no_correct_run = arguments.no_correct_store || arguments.correct_store_runs == 0;
    if arguments.seeds == 0 && has_no_correct_run {
        return Err(Failure::usage(anyhow!(
            "--seeds: 0 seeds and no run of the correct store leave nothing to run. Use --seeds 1 or more"
        )));
    }
    // The largest seed that a run can record.
    let most_runs = arguments.seeds.max(arguments.correct_store_runs);
    if arguments.first_seed.checked_add(most_runs).is_none_or(|end| end > i64::MAX as u64) {
        return Err(Failure::usage(anyhow!(
            "--first-seed: {most_runs} seeds from {} on exceed the largest seed, {}. Use a smaller --first-seed",
            arguments.first_seed,
            i64::MAX
        )));
    }
    if arguments.markdown.is_some() && (arguments.seeds == 0 || has_no_correct_run) {
        return Err(Failure::usage(anyhow!(
            "--markdown: the table needs runs with defects and runs of the correct store. Use --seeds 1 or more, and remove \
             --no-correct-store"
        )));
    }
    Ok(())
}

/// The defects that were asked for; if none was, all that the testbed can expose, or that `--list` is to name.
fn chosen(arguments: &Arguments) -> Result<Vec<&'static DefectFile>, Failure> {
    if arguments.only.is_empty() {
        return Ok(DEFECTS.iter().collect());
    }
    let find = |name: &String| {
        let known = || DEFECTS.iter().map(DefectFile::name).collect::<Vec<_>>().join(", ");
        DefectFile::of(name)
            .ok_or_else(|| Failure::usage(anyhow!("--only: unknown defect `{name}`; known: {}", known())))
    };
    arguments.only.iter().map(find).collect()
}

fn list(files: &[&DefectFile], arguments: &Arguments) -> Outcome {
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
        print_json(&files.iter().map(row).collect::<Vec<_>>())?;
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

fn one_run(defect: Option<&DefectFile>, seed: u64, out: &Path) -> RunResult {
    let Some(defect) = defect else {
        return RunResult::of(&["--name", "correct-store", "--swarm", "false"].map(str::to_owned), seed, out);
    };
    let written = tempfile::tempdir().map_err(anyhow::Error::from).and_then(|directory| {
        let campaign = defect.real(Seed(seed))?.context("a defect without a campaign on real nodes")?;
        let file = directory.path().join(format!("{}.toml", defect.name()));
        std::fs::write(&file, campaign.to_toml())?;
        Ok((directory, file))
    });
    match written {
        // What comes after the first violation adds nothing to the table.
        Ok((_directory, file)) => {
            RunResult::of(&[file.to_string_lossy().into_owned(), "--fail-fast".to_owned()], seed, out)
        }
        Err(error) => RunResult::failed(seed, &error),
    }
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
            times(runs),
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

/// The times until the violation of each run was complete: `2.0 s, –`.
pub(super) fn times(runs: &[RunResult]) -> String {
    let time =
        |run: &RunResult| run.detected_after_s.map_or("–".to_owned(), |after| format!("{after:.1} s"));
    runs.iter().map(time).collect::<Vec<_>>().join(", ")
}
