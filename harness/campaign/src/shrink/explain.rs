//! The runs that find the cause of a simulated violation. [`cause`] chooses them.

use std::fs;
use std::path::Path;

use anyhow::Context;
use labrys_checker::observer::applied_faults;
use labrys_checker::violation::{Violation, ViolationId};
use labrys_config::TestConfig;
use labrys_config::files::write_file;
use labrys_config::run_directory::RunDirectory;
use labrys_recorded::runs;
use labrys_reports::cause::{Cause, Suspect};
use labrys_run::parallel::{in_parallel, job_count};
use labrys_run::runner::{Continuation, Experiment};

use super::executor::{detected_ns, take_outcome};
use super::fault_lists::{explicit, schedule};
use super::shrinker::STEP_SHARE;
use super::{Limits, Reproduced, Shrinker, Size, cause};

/// The cause of a violation, and the simulated run to which it refers.
#[allow(missing_docs, reason = "the field names are self-explanatory")]
pub struct Explained {
    pub cause: Cause,
    pub run: RunDirectory,
}

impl Shrinker<'_> {
    /// Finds the cause of a simulated run's violation, and logs each result as soon as it is known,
    /// the cheapest first. Unless `start` is the `original` run, it is saved in `kept`. The cause
    /// is added to the reports of both. Afterwards `start` has fewer and milder faults, if those
    /// still cause the violation.
    ///
    /// # Errors
    /// Fails if the violation does not recur, or files cannot be written.
    pub fn explain(
        &mut self,
        start: &mut Reproduced,
        kept: &Path,
        original: Option<&Path>,
    ) -> anyhow::Result<Explained> {
        let config = start.config.clone();
        let violation = start.failed.violation.clone();
        let log = self.executor.tester.log;
        let original = original.map(RunDirectory::open).transpose()?;
        let run = match &original {
            Some(original) if start.is_original => original.clone(),
            Some(_) | None => {
                let run = self.executor.experiment(
                    &config,
                    Experiment::default(),
                    Some(&violation.id),
                )?;
                let run = keep(&run, kept, &config)?;
                self.tell_story(&run, &violation);
                run
            }
        };
        let (mut cause, ids) = suspects(&violation.id, &run)?;
        log(match (ids.is_empty(), &cause.fixed_fault) {
            (true, None) => "Faults\n  No fault came before the violation.",
            (true, Some(_)) => "Faults\n  No scheduled fault came before the violation.",
            (false, _) => "Faults, the latest first",
        });
        let all = schedule(&run)?;
        let pins: Vec<_> = all
            .iter()
            .filter_map(|fault| Some(labrys_run::faults::pin(fault.id, &fault.resolved.point()?)))
            .collect();
        let tell = |fault: &Suspect| log(&fault.to_string());
        let perform = |batch: &[Continuation]| self.continued(&config, &violation.id, &pins, batch);
        cause::screen(&mut cause.faults, &ids, &perform, &tell);
        self.executor.allow(STEP_SHARE);
        let perform = |batch: &[Continuation]| self.continued(&config, &violation.id, &pins, batch);
        cause::confirm(&mut cause.faults, &ids, &perform, &tell);

        self.executor.allow(STEP_SHARE);
        let is_suspect = |id| {
            cause
                .faults
                .iter()
                .zip(&ids)
                .any(|(suspect, its_id)| *its_id == id && suspect.fails_without != Some(true))
        };
        let fewer = all.iter().filter(|fault| is_suspect(fault.id)).cloned().collect();
        cause.assumption = self.simplify(start, [explicit(&config, fewer), explicit(&config, all)]);
        if let Some(assumption) = &cause.assumption {
            log(&format!("  {assumption}"));
        }

        self.executor.allow(STEP_SHARE);
        log("Moment");
        cause::find_moment(&mut cause, &|batch| self.continued(&config, &violation.id, &[], batch));
        log(&format!("  {}", cause.describe_moment()));
        add_to_report(&run, &cause)?;
        if let Some(original) = original
            && !start.is_original
            && let Ok(below) = run.path().strip_prefix(original.path())
        {
            let report = Some(format!("../{}/report/index.html", below.display()));
            add_to_report(&original, &Cause { report, ..cause.clone() })?;
        }
        Ok(Explained { cause, run })
    }

    /// Replaces `start` by the first of `candidates` that reproduces the violation, and makes its
    /// power cuts milder. Returns the disk behaviour that the violation depends on.
    fn simplify(&mut self, start: &mut Reproduced, candidates: [TestConfig; 2]) -> Option<String> {
        let report = &mut |_: &Size, _| ();
        let mut search = self.search(start, Limits::default(), report);
        for candidate in candidates {
            if candidate == search.best || search.accept(candidate).ok()? {
                break;
            }
        }
        let assumption = search.soften();
        (start.config, start.failed) = (search.best, search.failed);
        assumption.ok()?
    }

    /// Performs continuations of `config`, as [`cause::Perform`] describes. Each also keeps the
    /// `pins`.
    fn continued(
        &self,
        config: &TestConfig,
        violation: &ViolationId,
        pins: &[u64],
        batch: &[Continuation],
    ) -> Vec<Option<bool>> {
        in_parallel(batch.iter(), job_count(None, batch.len() as u64), |continuation| {
            if !self.executor.may_start() {
                return None;
            }
            let mut continuation = continuation.clone();
            continuation.kept.extend(pins);
            let experiment =
                Experiment { continuation: Some(continuation), ..Experiment::default() };
            let outcome = self
                .executor
                .experiment(config, experiment, None)
                .and_then(|run| take_outcome(config, &run));
            if self.executor.is_stopped() {
                return None;
            }
            let (_, violations) = outcome
                .inspect_err(|error| self.executor.tester.warn(&format!("{error:#}")))
                .ok()?;
            Some(violations.iter().any(|failed| failed.violation.id.is_alike(violation)))
        })
    }
}

/// Returns when the violation shows in `run`, the faults before that, and their IDs.
fn suspects(id: &ViolationId, run: &RunDirectory) -> anyhow::Result<(Cause, Vec<u64>)> {
    let history = run.read_history()?;
    let verdict = run.read_verdict()?;
    let schedule = schedule(run)?;
    let violation = Violation::all(&verdict).into_iter().find(|violation| violation.id == *id);
    let violation =
        violation.context("the run does not replay: the violation did not reproduce")?;
    let end_ns = history.events().last().map_or(0, |event| event.time_ns);
    let shown_ns = detected_ns(&violation, &history, &verdict).unwrap_or(end_ns);
    let mut cause = Cause { violation: violation.message, shown_ns, ..Cause::default() };
    let mut ids = Vec::new();
    for applied in applied_faults(&history).into_iter().filter(|it| it.began_ns <= shown_ns) {
        let Some(fault) = schedule.iter().find(|fault| Some(fault.id) == applied.id) else {
            continue;
        };
        let what = fault.resolved.to_string();
        if fault.planned.is_none() {
            cause.fixed_fault = Some(what);
            continue;
        }
        let (from_ns, to_ns) = (applied.began_ns, applied.undo_ns.unwrap_or(end_ns));
        cause.faults.push(Suspect { what, from_ns, to_ns, ..Suspect::default() });
        ids.push(fault.id);
    }
    Ok((cause, ids))
}

/// Moves a run of `config` to `kept`, where it replaces an earlier run that was explained, but
/// nothing else.
fn keep(run: &RunDirectory, kept: &Path, config: &TestConfig) -> anyhow::Result<RunDirectory> {
    let named = || kept.display().to_string();
    if RunDirectory::open(kept)
        .is_ok_and(|earlier| earlier.cause().is_file() || earlier.story().is_file())
    {
        fs::remove_dir_all(kept).with_context(named)?;
    }
    fs::rename(run.path(), kept).with_context(named)?;
    labrys_config::output::mark_run(kept).with_context(named)?;
    let run = RunDirectory::open(kept)?;
    // Its own output directory was a temporary one.
    write_file(
        &run.config(),
        TestConfig { out: config.out.clone(), ..run.read_config()? }.to_toml(),
    )?;
    Ok(run)
}

fn add_to_report(run: &RunDirectory, cause: &Cause) -> anyhow::Result<()> {
    write_file(&run.cause(), serde_json::to_vec_pretty(cause)?)?;
    runs::RecordedRun::read(&run.read_config()?, run)?.write_report()
}
