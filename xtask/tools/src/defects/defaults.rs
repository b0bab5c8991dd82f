//! `cargo xtask defects --defaults`: checks that the randomized options of `labrys test` find each defect without hints, and that the
//! correct store passes the same runs.
//!
//! A search runs the store with one defect on successive seeds, until a run finds the defect. Each search has its own range of seeds and
//! two results: one with all checks, and one with only the black-box checks, which are all that apply to a system that exposes no
//! internal state.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Instant;

use anyhow::bail;
use indicatif::ProgressBar;
use labrys_campaign::{RunResult, in_parallel};
use labrys_checker::invariants::RECOVERY;
use labrys_checker::verdict::Validity;
use labrys_checker::{Checker as _, inside_of};
use labrys_harness::config::{Checks, TestConfig, TestOptions, invalid};
use labrys_harness::run_directory::RunDirectory;
use labrys_seed::Seed;
use labrys_store_simulator::defects::{DefectFile, seed_of};
use labrys_store_simulator::{Options, failure, simulate};
use serde::Serialize;
use serde_json::json;

use super::{Arguments, conclude, run_real};

/// The default maximum number of runs in a search on real nodes. That many take five minutes.
const RUNS: u64 = 10;
/// The default maximum number of runs in a search in the simulator.
const RUNS_SIMULATED: u64 = 1_000;
/// Maximum number of runs in a search with black-box checks. Some defects are invisible to clients, and their searches would take most of
/// the time.
const RUNS_BLACK_BOX: u64 = 100;

/// Reported instead of a checker name if the nodes did not recover; see [`is_stuck`].
const NO_RECOVERY: &str = "no recovery";

/// The two settings of `--checks` for which each search reports a result.
const CHECKS: [Checks; 2] = [Checks::All, Checks::BlackBox];

#[derive(Serialize)]
struct DefectResult {
    defect: &'static str,
    is_held_out: bool,
    /// If the simulator cannot express the defect, the reason.
    not_simulated: Option<&'static str>,
    /// If no client history can show the defect, the reason.
    hidden_from_clients: Option<&'static str>,
    /// Searches with all checks.
    all: Vec<Search>,
    /// Searches with black-box checks.
    black_box: Vec<Search>,
}

impl DefectResult {
    /// Returns the first error of each search in which no run had a verdict. Such a search suggests a problem with the machine.
    fn without_any_verdict(&self) -> impl Iterator<Item = String> {
        let searches = self.all.iter().filter(|search| search.errors.len() as u64 == search.runs);
        let errors = searches.filter_map(|search| search.errors.first());
        errors.map(|Alarm { seed, reason }| format!("{}, seed {seed}: {reason}", self.defect))
    }
}

#[derive(Default, Serialize)]
struct Search {
    /// The seeds of the runs derive from this.
    number: u64,
    /// Number of runs, up to and including the one that found the defect.
    runs: u64,
    /// Total duration of these runs.
    seconds: f64,
    found: Option<Found>,
    /// Runs without a verdict. They count as misses and do not end the search, because the defect itself can be the cause: it may prevent
    /// a fault from being undone.
    errors: Vec<Alarm>,
}

#[derive(Serialize)]
struct Found {
    seed: u64,
    /// The property or checker that the run violates.
    by: String,
}

/// The results of running the correct store with the same randomized options.
#[derive(Default, Serialize)]
struct CorrectStore {
    runs: u64,
    false_alarms: Vec<Alarm>,
    /// Runs that could not be decided.
    unknown: Vec<Alarm>,
}

#[derive(Serialize)]
struct Alarm {
    seed: u64,
    reason: String,
}

pub fn run(files: &[&'static DefectFile], arguments: &Arguments) -> anyhow::Result<u8> {
    if arguments.markdown.is_some() && !arguments.held_out {
        return Err(invalid("--markdown", "the table has all defects. Add --held-out".to_owned()).into());
    }
    let is_wanted =
        |file: &&&DefectFile| arguments.held_out || !arguments.only.is_empty() || !file.is_held_out();
    let files: Vec<&'static DefectFile> = files.iter().filter(is_wanted).copied().collect();
    let started = Instant::now();
    let defects = search_all(&files, arguments);
    let mut failed: Vec<String> = defects.iter().flat_map(DefectResult::without_any_verdict).collect();
    let correct_store = run_correct_store(arguments, &mut failed);
    let is_found = |defect: &DefectResult| {
        is_found_by_all(&defect.all)
            && (defect.hidden_from_clients.is_some() || is_found_by_all(&defect.black_box))
    };
    let mut searched = defects.iter().filter(|defect| defect.not_simulated.is_none());
    let passed = (arguments.seeds == 0 || searched.all(is_found)) && correct_store.false_alarms.is_empty();
    let results = json!({
        "schema": 1,
        "defects": defects,
        "correct_store": correct_store,
        "failed": failed,
        "wall_s": started.elapsed().as_secs_f64(),
    });
    let command =
        format!("cargo xtask defects --defaults{}", if arguments.in_process { " --in-process" } else { "" });
    conclude(arguments, &command, &markdown(&defects, &correct_store), &results, &failed, passed)
}

/// Returns the options that a user would type: only the defect and `--checks`.
fn simulated_options(defect: Option<&DefectFile>, checks: Checks) -> Options {
    Options::from(TestOptions {
        swarm: Some(true),
        checks: Some(checks),
        defect: defect.map(|file| vec![file.name().to_owned()]),
        ..TestOptions::default()
    })
}

/// Runs one search for each defect and starting seed.
fn search_all(files: &[&'static DefectFile], arguments: &Arguments) -> Vec<DefectResult> {
    let is_simulated = arguments.in_process;
    let result = |file: &&'static DefectFile| DefectResult {
        defect: file.name(),
        is_held_out: file.is_held_out(),
        not_simulated: if is_simulated { file.not_simulated() } else { None },
        hidden_from_clients: file.hidden_from_clients(),
        all: Vec::new(),
        black_box: Vec::new(),
    };
    let mut results: Vec<DefectResult> = files.iter().map(result).collect();
    let searched = (0..files.len()).filter(|position| results[*position].not_simulated.is_none());
    let tasks: Vec<(usize, u64)> = searched
        .flat_map(|position| arguments.defect_seeds().map(move |number| (position, number)))
        .collect();
    let runs = arguments.runs.unwrap_or(if is_simulated { RUNS_SIMULATED } else { RUNS });
    let bar = ProgressBar::new(tasks.len() as u64);
    let searches = in_parallel(tasks.iter(), arguments.jobs(tasks.len() as u64), |&(position, number)| {
        let file = files[position];
        let black_box_runs = if file.hidden_from_clients().is_some() { 0 } else { runs.min(RUNS_BLACK_BOX) };
        let searches = search(number, [runs, black_box_runs], |seed, wanted| {
            if is_simulated {
                simulated_run(file, seed, wanted)
            } else {
                real_run(file, seed, &arguments.out)
            }
        });
        for (checks, search) in CHECKS.into_iter().zip(&searches).filter(|(_, search)| search.runs > 0) {
            bar.suspend(|| print_search(file.name(), checks, search));
        }
        bar.inc(1);
        searches
    });
    bar.finish_and_clear();
    for (&(position, _), [all, black_box]) in tasks.iter().zip(searches) {
        let result = &mut results[position];
        result.all.push(all);
        result.black_box.extend(Some(black_box).filter(|search| search.runs > 0));
    }
    results
}

/// The result of a run under one of the two settings in [`CHECKS`].
#[derive(Clone)]
struct Observation {
    /// Time to the violation, or the length of the run.
    seconds: f64,
    /// The property or checker that the run violates.
    violates: Option<String>,
}

/// Runs successive seeds until each setting in [`CHECKS`] has found the defect or used up its entry of `max_runs`. The second argument of
/// `run` says which settings still need a result.
fn search(
    number: u64,
    max_runs: [u64; 2],
    run: impl Fn(Seed, [bool; 2]) -> anyhow::Result<[Observation; 2]>,
) -> [Search; 2] {
    let mut searches = CHECKS.map(|_| Search { number, ..Search::default() });
    for seed in (0..).map(|run| seed_of(number, run)) {
        let wanted = [0, 1].map(|of| searches[of].found.is_none() && searches[of].runs < max_runs[of]);
        if !wanted.contains(&true) {
            break;
        }
        let observed = run(seed, wanted);
        for (of, search) in searches.iter_mut().enumerate().filter(|(of, _)| wanted[*of]) {
            search.runs += 1;
            match observed.as_ref().map(|observed| observed[of].clone()) {
                Ok(Observation { seconds, violates }) => {
                    search.seconds += seconds;
                    search.found = violates.map(|by| Found { seed: seed.0, by });
                }
                Err(error) => search.errors.push(Alarm { seed: seed.0, reason: format!("{error:#}") }),
            }
        }
    }
    searches
}

/// Simulates one seed. With all checks, a violation of an internal invariant stops the run, possibly before clients notice anything. So
/// if that run finds a violation, the black-box result needs a second run. Otherwise one run gives both results.
fn simulated_run(file: &DefectFile, seed: Seed, wanted: [bool; 2]) -> anyhow::Result<[Observation; 2]> {
    let run = |checks: Checks| -> anyhow::Result<Observation> {
        let simulated = simulate(&simulated_options(Some(file), checks).resolve(seed)?)?;
        let violates = failure::first(&simulated.verdict, None).map(|failure| failure.id.checker);
        Ok(Observation { seconds: simulated.simulated.as_secs_f64(), violates })
    };
    let first = run(if wanted[0] { Checks::All } else { Checks::BlackBox })?;
    let needs_second_run = wanted == [true; 2] && first.violates.is_some();
    let second = if needs_second_run { run(Checks::BlackBox)? } else { first.clone() };
    Ok([first, second])
}

/// Runs one seed on real nodes. The black-box result counts only the checkers that do not inspect the nodes.
fn real_run(file: &DefectFile, seed: Seed, out: &Path) -> anyhow::Result<[Observation; 2]> {
    let defect = Some(vec![file.name().to_owned()]);
    let options = TestOptions {
        system: file.system(),
        swarm: Some(true),
        defect,
        fail_fast: Some(true),
        ..TestOptions::default()
    };
    let child = run_real(options, seed.0, out);
    if let Some(error) = child.error {
        bail!(error);
    }
    let is_stuck = is_stuck(&child);
    Ok(CHECKS.map(|checks| {
        let counts = |checker: &&str| checks == Checks::All || inside_of(checker).is_none();
        let by = child
            .violates
            .iter()
            .map(|failure| failure.id.checker.as_str())
            .find(counts)
            .or(is_stuck.then_some(NO_RECOVERY));
        // A run records only the time of its first violation. If that came from a checker that does not count here, use the length of the
        // whole run instead.
        let is_first = by.is_some() && child.detected_by.as_deref().is_some_and(|first| counts(&first));
        let seconds = if is_first { child.detected_after_s } else { None };
        let whole_s = TestConfig::defaults().time_limit.as_secs_f64();
        Observation { seconds: seconds.unwrap_or(whole_s), violates: by.map(str::to_owned) }
    }))
}

/// Returns whether real nodes failed to recover. The verdict is then unknown, because a slow machine can be the cause. But a user would look
/// for a bug, so it counts as a detection, or as a false alarm on the correct store.
fn is_stuck(run: &RunResult) -> bool {
    let verdict =
        run.run_directory.as_ref().and_then(|path| RunDirectory::open(path).ok()?.read_verdict().ok());
    let mut checks = verdict.iter().flat_map(|verdict| &verdict.checks);
    checks.any(|check| check.checker == RECOVERY.name() && check.validity == Validity::Unknown)
}

fn print_search(defect: &str, checks: Checks, search: &Search) {
    let Search { number, runs, found, errors, .. } = search;
    let how = if checks == Checks::All { "" } else { ", black boxes" };
    for Alarm { seed, reason } in errors {
        eprintln!("{defect} {number}{how}: no verdict with seed {seed}: {reason}");
    }
    match found {
        Some(Found { seed, by }) => {
            eprintln!("{defect} {number}{how}: found in run {runs} (seed {seed}) by {by}");
        }
        None => eprintln!("{defect} {number}{how}: NOT FOUND in {runs} runs"),
    }
}

fn simulate_correct_store(seed: u64) -> anyhow::Result<RunResult> {
    let config = simulated_options(None, Checks::All).resolve(Seed(seed))?;
    Ok(RunResult::of_verdict(&config.test, &simulate(&config)?.verdict))
}

impl CorrectStore {
    fn add(&mut self, run: RunResult) {
        self.runs += u64::from(run.validity.is_some());
        let alarms = match run.validity {
            None | Some(Validity::Valid) => return,
            Some(Validity::Invalid) => &mut self.false_alarms,
            Some(Validity::Unknown) if is_stuck(&run) => &mut self.false_alarms,
            Some(Validity::Unknown) => &mut self.unknown,
        };
        let reason = run.violates.first().map_or(run.reason, ToString::to_string);
        eprintln!("correct store, seed {}: {reason}", run.seed);
        alarms.push(Alarm { seed: run.seed, reason });
    }
}

fn run_correct_store(arguments: &Arguments, failed: &mut Vec<String>) -> CorrectStore {
    let seeds: Vec<u64> = arguments.correct_seeds().collect();
    let options =
        TestOptions { swarm: Some(true), name: Some("correct-store".to_owned()), ..TestOptions::default() };
    let runs = in_parallel(seeds.iter(), arguments.jobs(seeds.len() as u64), |&seed| {
        let run = if arguments.in_process {
            simulate_correct_store(seed).unwrap_or_else(|error| RunResult::failed(seed, &error))
        } else {
            run_real(options.clone(), seed, &arguments.out)
        };
        eprintln!("correct store, seed {seed}: {run}");
        run
    });
    let mut store = CorrectStore::default();
    for run in runs {
        failed.extend(run.error.as_ref().map(|error| format!("correct store, seed {}: {error}", run.seed)));
        store.add(run);
    }
    store
}

fn is_found_by_all(searches: &[Search]) -> bool {
    !searches.is_empty() && searches.iter().all(|search| search.found.is_some())
}

/// The table of `docs/results.md`.
fn markdown(defects: &[DefectResult], correct_store: &CorrectStore) -> String {
    let mut text = String::new();
    let groups = [("Defects that the defaults may be tuned to", false), ("Held-out defects", true)];
    for (title, is_held_out) in groups {
        let defects = || defects.iter().filter(move |defect| defect.is_held_out == is_held_out);
        let count = defects().count();
        // With `--seeds 0`, only the correct store runs.
        if defects().all(|defect| defect.all.is_empty()) {
            continue;
        }
        let visible = defects().filter(|defect| defect.hidden_from_clients.is_none()).count();
        let found = |of: fn(&DefectResult) -> &Vec<Search>| {
            defects().filter(|defect| is_found_by_all(of(defect))).count()
        };
        let _ = write!(
            text,
            "**{title}.** Found from every seed: {} of {count}; with black boxes: {} of the {visible} that clients can see.\n\n\
             | defect | found | runs | seconds of the runs | black boxes: found | runs | seconds of the runs | by |\n\
             | --- | --- | --- | --- | --- | --- | --- | --- |\n",
            found(|defect| &defect.all),
            found(|defect| &defect.black_box),
        );
        defects().for_each(|defect| text.push_str(&row(defect)));
        text.push('\n');
    }
    let CorrectStore { runs, false_alarms, unknown } = correct_store;
    if *runs > 0 {
        let _ = writeln!(
            text,
            "The correct store with the same defaults: {runs} runs, false alarms: {}, unknown: {}.",
            false_alarms.len(),
            unknown.len()
        );
    }
    text
}

fn row(defect: &DefectResult) -> String {
    let columns = |searches: &[Search]| {
        let each = |of: &dyn Fn(&Search) -> String| {
            let of_found = |search: &Search| match search.found {
                Some(_) => of(search),
                None => "–".to_owned(),
            };
            searches.iter().map(of_found).collect::<Vec<_>>().join("; ")
        };
        if searches.is_empty() {
            return "– | – | –".to_owned();
        }
        let found = searches.iter().filter(|search| search.found.is_some()).count();
        let runs = each(&|search| search.runs.to_string());
        let seconds = each(&|search| format!("{:.0}", search.seconds));
        format!("{found}/{} | {runs} | {seconds}", searches.len())
    };
    let seen = defect.black_box.iter().chain(&defect.all).find_map(|search| search.found.as_ref());
    let by = match (seen, defect.not_simulated) {
        (Some(found), _) => found.by.as_str(),
        (None, Some(why)) => why,
        (None, None) => "–",
    };
    let searches = defect.black_box.iter().chain(&defect.all);
    let errors: BTreeSet<u64> = searches.flat_map(|search| &search.errors).map(|error| error.seed).collect();
    let errors =
        if errors.is_empty() { String::new() } else { format!("; runs without a verdict: {}", errors.len()) };
    let hidden = if defect.not_simulated.is_none() { defect.hidden_from_clients } else { None };
    let hidden = hidden.map(|why| format!("; hidden from clients: {why}")).unwrap_or_default();
    format!(
        "| `{}` | {} | {} | {by}{hidden}{errors} |\n",
        defect.defect,
        columns(&defect.all),
        columns(&defect.black_box)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(runs: u64, by: Option<&str>) -> Search {
        let found = by.map(|by| Found { seed: 7, by: by.to_owned() });
        Search { number: 1, runs, seconds: 29.6 * runs as f64, found, errors: Vec::new() }
    }

    #[test]
    fn the_table_reports_the_defects_that_were_held_out_separately() {
        let result = |defect, is_held_out, all, black_box| DefectResult {
            defect,
            is_held_out,
            not_simulated: None,
            hidden_from_clients: None,
            all: vec![all],
            black_box: vec![black_box],
        };
        let defects = [
            result("seen", false, search(1, Some("election-safety")), search(3, Some("linearizable"))),
            result("unseen", true, search(2, Some("log-matching")), search(9, None)),
        ];
        let correct_store = CorrectStore { runs: 5, ..CorrectStore::default() };
        let text = markdown(&defects, &correct_store);
        let (tuned, held_out) = text.split_once("Held-out defects").expect("both groups");
        assert!(tuned.contains("| `seen` | 1/1 | 1 | 30 | 1/1 | 3 | 89 | linearizable |\n"), "{text}");
        assert!(
            tuned.contains("every seed: 1 of 1; with black boxes: 1 of the 1 that clients can see."),
            "{text}"
        );
        assert!(held_out.contains("| `unseen` | 1/1 | 2 | 59 | 0/1 | – | – | log-matching |\n"), "{text}");
        assert!(held_out.contains("5 runs, false alarms: 0, unknown: 0."), "{text}");
    }

    #[test]
    fn a_search_goes_on_with_black_boxes_after_an_oracle_has_found_the_defect() {
        // The number of runs until each of `CHECKS` finds the defect.
        let runs_until = |firsts: [u64; 2]| {
            let run = |seed: Seed, _| {
                let shows = |first| (seed.0 >= seed_of(1, first).0).then(|| "checker".to_owned());
                Ok(firsts.map(|first| Observation { seconds: 1.0, violates: shows(first) }))
            };
            let searches = super::search(1, [500, RUNS_BLACK_BOX], run);
            searches.map(|search| (search.runs, search.found.map(|found| found.seed)))
        };
        assert_eq!(runs_until([0, 4]), [(1, Some(1_000_000)), (5, Some(1_000_004))]);
        assert_eq!(runs_until([300, 300]), [(301, Some(1_000_300)), (RUNS_BLACK_BOX, None)]);
        assert_eq!(runs_until([500, 500]), [(500, None), (RUNS_BLACK_BOX, None)]);
    }

    #[test]
    fn a_run_without_a_verdict_counts_and_the_search_goes_on() {
        let run = |seed: Seed, _| {
            if seed == seed_of(1, 0) {
                Err(anyhow::anyhow!("a fault could not be undone"))
            } else {
                Ok(CHECKS.map(|_| Observation { seconds: 1.0, violates: Some("checker".to_owned()) }))
            }
        };
        let [all, black_box] = super::search(1, [5, 0], run);
        assert_eq!((all.runs, all.errors.len(), all.found.is_some(), black_box.runs), (2, 1, true, 0));
    }

    #[test]
    fn about_a_third_of_the_defects_is_held_out() {
        let files = &*labrys_store_simulator::defects::DEFECTS;
        let count = files.iter().filter(|file| file.is_held_out()).count();
        assert!((files.len() / 5..=files.len() / 2).contains(&count), "{count} of {}", files.len());
    }
}
