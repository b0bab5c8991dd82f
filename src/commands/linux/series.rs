//! A series of runs of `labrys test` or `labrys sim`: its options, progress and summary.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use labrys_campaign::list::write_list;
use labrys_campaign::{
    Ledger, Seeds, Series, SeriesObserver, Subject, SweepLimits, Tester, first_seed, is_sweep,
    validity_of,
};
use labrys_checker::verdict::Validity;
use labrys_config::run_directory::RunDirectory;
use labrys_config::shard::Shard;
use labrys_config::{TestOptions, interrupt};
use labrys_recorded::result::RunResult;
use labrys_recorded::runs;
use labrys_reports::ci::Suite;
use labrys_reports::runs::{Group, RunSummary, counts, groups, violations};
use labrys_run::runner::{RunRequest, configure};
use labrys_seed::Seed;
use labrys_testbed::process::lock;
use serde_json::{Value, json};

use super::verdicts::Verdicts;
use super::{at_least_one, progress, run_output};
use crate::exit::{self, Failure, Outcome};
use crate::output::print_json;
use crate::pipeline::{Pipeline, after_writing};

/// The options that every command with many runs has.
#[derive(Clone, clap::Args)]
pub struct Limits {
    /// Number of runs, with consecutive seeds
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    pub test_count: Option<u64>,
    /// Start runs until this time is spent, e.g. 10m. Runs in progress finish
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub budget: Option<Duration>,
    /// Number of concurrent runs [default: 1; in the simulator, one per core]
    #[arg(long, value_name = "N", value_parser = at_least_one)]
    pub jobs: Option<u64>,
    /// Run only a part of the seeds, e.g. 3/10 on the third of ten machines
    #[arg(long, value_name = "K/N")]
    pub shard: Option<Shard>,
    /// Continue the same command after an interruption
    ///
    /// Its results are kept, and its machines are cleaned up
    #[arg(long)]
    pub resume: bool,
}

#[derive(Clone, clap::Args)]
pub struct SeriesArguments {
    #[command(flatten)]
    limits: Limits,
    /// Run one seed N times, and count the invalid runs
    ///
    /// Real nodes behave differently each time
    #[arg(
        long,
        value_name = "N",
        conflicts_with_all = ["test_count", "shard"],
        value_parser = at_least_one
    )]
    repeat: Option<u64>,
    /// Do not stop at the first invalid run
    #[arg(long)]
    keep_going: bool,
}

impl SeriesArguments {
    /// Returns whether several runs are requested.
    pub fn is_series(&self, may_sweep: bool) -> anyhow::Result<bool> {
        let Limits { test_count, budget, jobs, shard, resume } = self.limits;
        if test_count.is_none() && budget.is_none() && self.repeat.is_none() {
            let unused = [
                ("--jobs", jobs > Some(1) && !may_sweep),
                ("--shard", shard.is_some()),
                ("--keep-going", self.keep_going),
                ("--resume", resume),
            ];
            for (option, is_given) in unused {
                ensure!(
                    !is_given,
                    "{option} needs several runs. Add --test-count or --budget, or remove it"
                );
            }
            return Ok(false);
        }
        Ok(true)
    }

    /// Returns the limits of a sweep that starts now.
    pub fn sweep_limits(&self, budget: Option<Duration>) -> SweepLimits {
        let keep_going = self.keep_going;
        SweepLimits {
            jobs: self.limits.jobs,
            shard: self.limits.shard.unwrap_or_default(),
            deadline: budget.and_then(|budget| Instant::now().checked_add(budget)),
            goes_on_after: Arc::new(move |_| keep_going),
        }
    }

    /// Returns the arguments for a request that is a sweep. That is one run for each shard, unless
    /// more are asked for.
    pub fn for_sweep(&self) -> SeriesArguments {
        let mut arguments = self.clone();
        let has_other_limit = self.limits.budget.is_some() || self.repeat.is_some();
        let implies_series = self.limits.shard.is_some() || self.keep_going;
        if implies_series && !has_other_limit {
            arguments.limits.test_count.get_or_insert(self.limits.shard.unwrap_or_default().count);
        }
        arguments
    }

    fn seeds(&self, first: u64) -> Result<Seeds, Failure> {
        match self.repeat {
            Some(count) => Ok(Seeds::repeated(first, count)),
            None => Seeds::consecutive(
                first,
                self.limits.test_count,
                self.limits.shard.unwrap_or_default(),
            )
            .map_err(Failure::usage),
        }
    }

    /// Returns the series and its ledger. `options` become those with which a resumed one began.
    fn open(
        &self,
        options: &mut TestOptions,
        earlier_swarm: Option<bool>,
    ) -> Result<(Series, Arc<Ledger>), Failure> {
        let Limits { test_count, budget, jobs, shard, resume } = self.limits;
        if !options.capabilities().is_local && jobs > Some(1) {
            return Err(Failure::usage(anyhow!(
                "--jobs: the machines can host only one run at a time"
            )));
        }
        let count = test_count.unwrap_or(if budget.is_some() { u64::MAX } else { 1 });
        let seed = first_seed(options, count, shard.is_some());
        self.seeds(seed.0)?;
        let (config, _) = configure(options, seed).map_err(Failure::usage)?;
        let earlier = TestOptions { swarm: earlier_swarm, ..options.clone() };
        let subject = Subject {
            out: &config.out,
            name: &config.name,
            campaigns: [(config.name.clone(), options.clone())].into(),
            earlier_campaigns: [(config.name.clone(), earlier)].into(),
            selection: format!("{shard:?} {}", self.repeat.is_some()),
            seed: seed.0,
            budget,
            resume,
        };
        let ledger = Ledger::open(subject, progress::log).map_err(Failure::of)?;
        options.clone_from(ledger.options(&config.name));
        let keep_going = self.keep_going || self.repeat.is_some();
        Ok((
            Series {
                seeds: self.seeds(ledger.seed)?,
                budget: ledger.budget_left(),
                jobs,
                keep_going,
            },
            Arc::new(ledger),
        ))
    }
}

/// Runs a series. Prints the details of its worst run, and then a summary with the distinct
/// violations. `earlier_swarm` is `swarm` for [`Subject::earlier_campaigns`].
pub fn run(
    request: &RunRequest,
    earlier_swarm: Option<bool>,
    arguments: &SeriesArguments,
    json: bool,
    pipeline: &mut Pipeline<'_>,
) -> Outcome {
    let request = &mut request.clone();
    // A frequent violation would otherwise end each run before a rare one shows.
    if arguments.keep_going {
        request.options.fail_fast.get_or_insert(false);
    }
    let is_sweep = is_sweep(&request.options);
    if is_sweep && arguments.repeat.is_some() {
        return Err(Failure::usage(anyhow!(
            "--repeat: a sweep is the same each time. Remove the option"
        )));
    }
    let (series, ledger) = arguments.open(&mut request.options, earlier_swarm)?;
    let options = &request.options;
    let first_seed = series.seeds.clone().next().unwrap_or_default();
    let (first, system) = configure(options, Seed(first_seed)).map_err(Failure::usage)?;
    run_output::print_defects(&first);
    run_output::print_missing_faults(options, &first, &system);
    let mut tester = pipeline.tester()?.with_ledger(&ledger);
    tester.sweep = arguments.sweep_limits(series.budget);
    let options = &if is_sweep { options.clone().with_scheduled_faults() } else { options.clone() };
    let verdicts = Mutex::new(Verdicts::new(&series, options));
    execute(&tester, request, &series, &first.name, &ledger, pipeline, &verdicts);
    let notes = ledger.conclude();
    let runs = ledger.results(&first.name);
    let elapsed = ledger.spent();
    let validity = validity_of(&runs);
    // The first invalid run, or else the first unknown one.
    let worst = runs.iter().find(|run| validity != Validity::Valid && run.is(validity));
    // A run that was interrupted before it began has no directory.
    let recorded = worst.and_then(|run| Some((run.seed, run.run_directory.as_deref()?)));
    let (directory, written) =
        match recorded.map(|(seed, path)| lock(&verdicts).show(seed, path)).transpose() {
            Ok(directory) => (directory, Ok(())),
            Err(failure) => (None, Err(failure.error)),
        };
    pipeline.add(runs::suite(&first.name, runs.iter().map(runs::case).collect(), validity));
    let summaries: Vec<RunSummary> =
        runs.iter().flat_map(directories).filter_map(runs::recorded).collect();
    let shown = directory.as_ref().and_then(|directory| runs::recorded(directory.path()));
    let others = violations(&summaries, shown.as_ref().and_then(|run| run.violations.first()));
    print!("\n{}\n{others}{notes}", summary_line(&runs, elapsed));
    if validity == Validity::Valid {
        run_output::print_caveats(&runs, &system);
        run_output::print_more_seeds(options, &first, runs.len());
    } else if !validity.counts() {
        println!("{}", runs::TOO_MANY_MISSED);
    } else if runs.len() > 2 {
        print!("{}", run_output::line_of_styles(&runs));
    }
    let campaign = directory.as_ref().map(RunDirectory::campaign);
    match write_list(&first.out.join(&first.name), options, campaign.as_deref(), &runs) {
        Ok(()) => {
            run_output::write_index(&first.out);
            ledger.close();
        }
        Err(error) => warning!("{error:#}"),
    }
    if json {
        print_json(&to_json(&runs, &summaries, first_seed, elapsed, directory.as_ref()))?;
    }
    let failed = runs.iter().find_map(|run| Some((run, run.failure.error.as_ref()?)));
    let outcome = match failed {
        Some((run, error)) if validity != Validity::Invalid && interrupt::received().is_none() => {
            let code = if run.failure.is_usage_error { exit::USAGE } else { exit::ENVIRONMENT };
            Err(Failure { code, error: anyhow!("seed {}: {error}", run.seed) })
        }
        Some(_) | None => Ok(exit::of(validity)),
    };
    after_writing(written, outcome)
}

/// Shows the progress. After each run, saves the results and prints a line.
fn execute(
    tester: &Tester,
    request: &RunRequest,
    series: &Series,
    name: &str,
    ledger: &Ledger,
    pipeline: &Pipeline<'_>,
    verdicts: &Mutex<Verdicts>,
) {
    let save = || {
        if pipeline.is_wanted() {
            ledger.save(|| {
                let cases = ledger.results(name).iter().map(runs::case).collect();
                pipeline.save(vec![Suite::of_campaign(name, cases)])
            });
        }
    };
    save();
    let progress = progress::Campaign::start(series.seeds.remaining(), series.budget);
    let observer = SeriesObserver {
        announce: &|run| progress::suspend(|| lock(verdicts).announce(run)),
        on_result: &|run| {
            save();
            progress::suspend(|| lock(verdicts).finish(run));
            if !series.stops_at(run) {
                progress.add(run);
            }
        },
        ..SeriesObserver::default()
    };
    tester.run_series(request, series, &observer);
}

/// Returns the directory of a run, and those of the other violations of its sweep.
fn directories(run: &RunResult) -> BTreeSet<&Path> {
    run.violates
        .iter()
        .filter_map(|violation| run.directory_of(&violation.id))
        .chain(run.run_directory.as_deref())
        .collect()
}

/// For example: `20 runs in 3.1 s, seeds 1 to 20: 1 invalid, 19 valid`.
fn summary_line(runs: &[RunResult], elapsed: Duration) -> String {
    let interrupted =
        interrupt::received().map(|signal| format!(" ({signal})")).unwrap_or_default();
    let (Some(first), Some(last)) = (runs.first(), runs.last()) else {
        return format!("No run started{interrupted}");
    };
    let seeds = if first.seed == last.seed {
        format!("seed {}", first.seed)
    } else {
        format!("seeds {} to {}", first.seed, last.seed)
    };
    let rows =
        runs.iter().map(|run| RunSummary { validity: run.validity, ..RunSummary::default() });
    let counts = counts(&rows.collect::<Vec<_>>());
    let plural = if runs.len() == 1 { "" } else { "s" };
    format!(
        "{} run{plural} in {:.1} s, {seeds}: {counts}{interrupted}",
        runs.len(),
        elapsed.as_secs_f64()
    )
}

fn to_json(
    runs: &[RunResult],
    summaries: &[RunSummary],
    first_seed: u64,
    elapsed: Duration,
    shown: Option<&RunDirectory>,
) -> Value {
    let not_valid = runs.iter().filter(|run| run.validity > Some(Validity::Valid));
    let errors = runs
        .iter()
        .filter_map(|run| Some(format!("seed {}: {}", run.seed, run.failure.error.as_ref()?)));
    let of_group = |Group { violation, smallest, members, .. }| {
        let seeds: Vec<_> = members.iter().map(|position| summaries[*position].seed).collect();
        json!({ "violation": violation, "seeds": seeds, "command": smallest.command })
    };
    json!({
        "schema": 1,
        "violations": groups(summaries).into_iter().map(of_group).collect::<Vec<_>>(),
        "validity": validity_of(runs).name(),
        "unknown_kind": validity_of(runs).unknown_kind(),
        "first_seed": first_seed,
        "runs": runs.len(),
        "wall_s": elapsed.as_secs_f64(),
        "runs_not_valid": not_valid.collect::<Vec<_>>(),
        "errors": errors.collect::<Vec<_>>(),
        "run_directory": shown.map(|directory| directory.path().display().to_string()),
    })
}
